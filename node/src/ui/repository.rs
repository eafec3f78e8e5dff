//! Pages of daily work in a repository: its description, a new tag, a rollback, a chart, and its deletion.

use super::{
    Frame,
    frame::alert,
    lists, markdown,
    words::{ago, by, count, sentence, short, size, until},
};
use crate::ui::form_id;
use flotilla_client::text::visible;
use flotilla_proto::{
    admin::{
        repositories::{Chart, Description, RepositoryContent},
        retention::{DeletedRepository, Rollback},
    },
    browse::Repository,
    oci::{Digest, RepositoryName, Tag},
};
use maud::{Markup, html};

/// `draft` is the text that could not be saved, with the version that it would replace.
pub(crate) fn about(
    frame: &Frame,
    repository: &Repository,
    description: &Description,
    draft: Option<&Description>,
    failure: Option<&str>,
) -> Markup {
    let name = &repository.name;
    let page = format!("-/about/{name}");
    let edited = draft.unwrap_or(description);
    let content = html! {
        @if description.text.trim().is_empty() {
            p.text.soft { "This repository has no description." }
        } @else {
            (markdown::render(&description.text))
        }
        @if frame.pushes || draft.is_some() {
            form.text method="post" action=(frame.path(&page)) {
                (form_id::field())
                (alert(frame, failure))
                details open[draft.is_some()] {
                    summary { "Edit description" }
                    input type="hidden" name="version" value=(edited.version);
                    label { "Markdown" textarea name="text" rows="12" { "\n" (edited.text) } }
                    button.btn.main { "Save" }
                }
            }
        }
        @if frame.deletes || frame.settings_of.is_some() {
            div.bar.buttons {
                (frame.settings_button())
                @if frame.deletes { a.btn.remove href=(frame.path(&format!("-/delete-repository/{name}"))) { "Delete repository" } }
            }
        }
    };
    lists::repository(frame, repository, &page, None, &content)
}

/// A page that asks before a change.
fn question(frame: &Frame, title: &str, action: &str, back: &str, fields: &Markup, button: &Markup) -> Markup {
    let content = html! {
        form.card.question method="post" action=(frame.path(action)) {
            (form_id::field())
            h1 { (title) }
            (fields)
            div.buttons { a.btn href=(frame.path(back)) { "Cancel" } (button) }
        }
    };
    frame.page(title, &content)
}

/// The content of the question about the deletion of a repository.
pub(crate) struct DeletionQuestion {
    pub(crate) repository: Repository,
    /// True if some of its images are reported as running.
    pub(crate) runs: bool,
    /// Set if the question is asked again.
    pub(crate) shown_before: Option<RepositoryContent>,
    pub(crate) typed_name: String,
}

pub(crate) fn deletion(frame: &Frame, asked: &DeletionQuestion, failure: Option<&str>) -> Markup {
    let DeletionQuestion { repository, runs, shown_before, typed_name } = asked;
    let name = &repository.name;
    let content = RepositoryContent::from(repository);
    let figures = |content: &RepositoryContent| format!("{}, {}", count(content.tags, "tag"), size(content.size));
    let fields = html! {
        (alert(frame, failure))
        @if let Some(before) = shown_before.filter(|before| *before != content) {
            p.note.warn {
                "Before: " (figures(&before)) ". Now: " (figures(&content)) ". "
                "Last push: " (ago(content.pushed)) " by " (visible(&by(&repository.pushed))) ". "
                a href=(frame.path(name)) { "Review its tags" } "."
            }
        }
        @if *runs { p.note.bad { "Images from this repository are running. New containers may fail to start." } }
        p { "The repository (" (figures(&content)) ") is moved to the trash. Pulls fail immediately." }
        @for (field, value) in [("tags", content.tags), ("size", content.size), ("pushed", content.pushed.0)] {
            input type="hidden" name=(field) value=(value);
        }
        label {
            "Type the repository name to confirm"
            input type="text" name="name" value=(typed_name) autocomplete="off" spellcheck="false" required;
        }
    };
    question(
        frame,
        &format!("Delete {name}?"),
        &format!("-/delete-repository/{name}"),
        name,
        &fields,
        &html! { button.btn.danger { "Delete" } },
    )
}

pub(crate) fn deleted(frame: &Frame, deleted: &DeletedRepository, failure: Option<&str>) -> Markup {
    let name = &deleted.name;
    let fields = html! { (alert(frame, failure)) p { "You can restore it within " (until(deleted.until)) "." } };
    question(
        frame,
        &format!("{name} was deleted"),
        &format!("-/undelete-repository/{name}"),
        "",
        &fields,
        &html! { button.btn.main { "Restore" } },
    )
}

/// The fields of the form for a new tag.
pub(crate) struct NewTag {
    pub(crate) source: String,
    pub(crate) digest: Digest,
    pub(crate) repository: String,
    pub(crate) tag: String,
    pub(crate) replace: bool,
    /// Set if the image would be blocked there. Sending the same target again confirms it.
    pub(crate) warning: Option<String>,
    /// The digest of another image that has the tag. Only that image is replaced when the same target is sent again.
    pub(crate) present: Option<String>,
}

impl NewTag {
    pub(crate) fn target(&self) -> String {
        format!("{}:{}", self.repository, self.tag)
    }

    /// The first mistake in the fields. `own_host` is the address of this registry.
    pub(crate) fn mistake(&self, own_host: &str) -> Option<String> {
        let repository = self.repository.as_str();

        // Without a port, a host is also a valid start of a name. So only the registry's own host is recognized then.
        let without_scheme = repository.split_once("://").map_or(repository, |(_, rest)| rest);
        if let Some((first, rest)) = without_scheme.split_once('/')
            && (without_scheme != repository || first.contains(':') || first.eq_ignore_ascii_case(own_host))
        {
            return Some(format!("enter the repository without a host: `{rest}`"));
        }
        if let Some((name, _)) = repository.split_once('@') {
            return Some(format!("enter the repository without a digest: `{name}`"));
        }
        if let Some((name, tag)) = repository.split_once(':') {
            return Some(format!("enter only `{name}` in “Repository”, and `{tag}` in “Tag”"));
        }

        if let Err(error) = repository.parse::<RepositoryName>() {
            return Some(match repository.to_lowercase().parse::<RepositoryName>() {
                Ok(lower_case) => format!("a repository name must be in lower case: `{lower_case}`"),
                Err(_) => format!("“{repository}” is not a valid repository: {error}"),
            });
        }
        self.tag.parse::<Tag>().err().map(|error| format!("“{}” is not a valid tag: {error}", self.tag))
    }
}

pub(crate) fn tag(frame: &Frame, typed: &NewTag, failure: Option<&str>) -> Markup {
    let NewTag { source, digest, repository, tag, replace, warning, present } = typed;
    let target = typed.target();
    let fields = html! {
        (alert(frame, failure))
        @if let Some(warning) = warning {
            p.note.bad role="alert" { (sentence(warning)) }
            input type="hidden" name="confirmed" value=(target);
        }
        @if let Some(present) = present {
            p.note.warn { (target) " now points to " a href=(frame.path(&format!("{repository}@{present}"))) { code { (short(present)) } } "." }
            input type="hidden" name="present" value={ (target) "@" (present) };
        }
        input type="hidden" name="digest" value=(digest);
        label {
            "Repository"
            input type="text" name="repository" value=(repository) spellcheck="false" required;
            small { "To promote the image, enter a different repository. All platforms and signatures are copied." }
        }
        label { "Tag" input type="text" name="tag" value=(tag) spellcheck="false" required; }
        label { input type="checkbox" name="replace" checked[*replace]; " Replace the tag if it exists" }
    };
    let title = format!("Tag {source}@{}", short(&digest.to_string()));
    question(
        frame,
        &title,
        &format!("-/tag/{source}"),
        &format!("{source}@{digest}"),
        &fields,
        &html! { button.btn.main { "Tag image" @if warning.is_some() { " anyway" } } },
    )
}

pub(crate) fn rollback(
    frame: &Frame,
    Rollback { repository, tag, from, to }: &Rollback,
    warning: Option<&str>,
) -> Markup {
    let fields = html! {
        @if let Some(warning) = warning { p.note.bad { (sentence(warning)) } }
        p { "The tag will point to " code { (short(to)) } " instead of " code { (short(from)) } ". You can undo this with another rollback." }
        @for (name, value) in [("tag", tag), ("from", from), ("to", to)] { input type="hidden" name=(name) value=(value); }
    };
    let image = format!("{repository}:{tag}");
    question(
        frame,
        &format!("Roll back {image}?"),
        &format!("-/rollback/{repository}"),
        &image,
        &fields,
        &html! { button.btn.danger { "Roll back" } },
    )
}

pub(crate) fn chart(frame: &Frame, repository: &str, digest: &str, chart: &Chart) -> Markup {
    let content = html! {
        div.head { div { (frame.crumbs(repository, true)) h1 { "Chart " span.soft { (short(digest)) } } } a.btn href="#values" { "Values" } }
        @if chart.is_cut { p.note.warn { "A file is too large to display and was truncated." } }
        div.stack {
            section.card {
                h2 { "README" }
                @if let Some(text) = &chart.readme { (markdown::render(text)) } @else { p.text.soft { "This chart has no README." } }
            }
            section.card id="values" {
                h2 { "Values" }
                @if let Some(text) = &chart.values {
                    pre.text { code { @for line in text.lines() { (visible(line)) "\n" } } }
                } @else {
                    p.text.soft { "This chart has no values file." }
                }
            }
        }
    };
    frame.page(&format!("Chart {repository}"), &content)
}
