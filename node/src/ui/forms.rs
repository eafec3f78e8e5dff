//! Pages that ask a question or report a failure.

use super::{
    Frame, confirmation,
    frame::label,
    words::{count, size, until},
};
use crate::ui::form_id;
use flotilla_client::words::short;
use flotilla_proto::browse::{Deletion, Doomed};
use maud::{Markup, html};

/// Path after `/ui/` that leads to the OpenID provider.
pub(crate) const PROVIDER: &str = "-/provider";

/// The ways into the registry.
pub(crate) struct Ways<'a> {
    /// True if there are users with passwords.
    pub has_passwords: bool,
    /// Title of the OpenID provider, if there is one.
    pub provider: Option<&'a str>,
    /// True if anonymous readers can see anything.
    pub has_public: bool,
}

/// Asks for user and password, or offers the provider. `failure` is the reason why the last attempt failed.
pub(crate) fn sign_in(frame: &Frame, ways: &Ways<'_>, failure: Option<&str>) -> Markup {
    let content = html! {
        form.card.question method="post" action=(frame.sign_in()) {
            h1 { "Sign in" }
            @if let Some(failure) = failure { p.note.bad role="alert" { (failure) } }
            @if let Some(title) = ways.provider {
                // A link, because the page's policy allows no form to lead to another site.
                a.btn.main href=(frame.query(PROVIDER, &[("next", &frame.here)])) { "Sign in with " (title) }
                @if ways.has_passwords { p.soft { "Or sign in with a password:" } }
            }
            @if ways.has_passwords {
                label {
                    "Username"
                    input type="text" name="user" autocomplete="username" autocapitalize="none" spellcheck="false" required
                        autofocus[ways.provider.is_none()];
                }
                label { "Password" input type="password" name="password" autocomplete="current-password" required; }
                button.btn.main[ways.provider.is_none()] { "Sign in" }
                p.soft { "Use the same credentials as for " code { "docker login " (frame.host) } }
            }
            @if ways.has_public { p { a href=(frame.path("")) { "Browse public repositories" } } }
        }
    };
    frame.page("Sign in", &content)
}

/// Asks what to delete. The answer `what` names the fields that count. They have digests, so a tag that moves meanwhile stays, and
/// so does an image whose tags change. The question about such an image `is_repeated`.
pub(crate) fn deletion(frame: &Frame, repository: &str, deletion: &Deletion, is_repeated: bool) -> Markup {
    fn name(image: &Doomed) -> &str {
        label(image.selected_tags.first().map(String::as_str), &image.digest)
    }
    fn mutable_tags(image: &Doomed) -> impl Iterator<Item = &String> {
        image.selected_tags.iter().filter(|tag| !image.immutable_tags.contains(tag))
    }
    let tags: Vec<&str> = deletion.images.iter().flat_map(mutable_tags).map(String::as_str).collect();
    let (free, held): (Vec<_>, Vec<_>) = deletion
        .images
        .iter()
        .filter(|image| image.immutable_tags.is_empty())
        .partition(|image| image.indexes.is_empty());
    let others: Vec<&str> = free.iter().flat_map(|image| &image.other_tags).map(String::as_str).collect();
    let unnamed = free.iter().map(|image| image.other_tag_count).sum::<u64>().saturating_sub(others.len() as u64);
    let title = match deletion.images.as_slice() {
        [image] if tags.len() <= 1 => format!("Delete {} from {repository}?", name(image)),
        _ => format!("Delete the selected items from {repository}?"),
    };
    let content = html! {
        form.card.question id="deletion" method="post" action=(frame.path(&format!("-/delete/{repository}"))) {
            (form_id::field())
            h1 { (title) }
            @if is_repeated {
                p.note.warn role="alert" {
                    "Not deleted yet: tags were added or moved after you were asked."
                    @for image in &deletion.images {
                        " The image " (short(&image.digest)) " now has "
                        @if image.other_tags.is_empty() { "no tag" } @else { (count(image.other_tag_count, "tag")) } "."
                    }
                }
            }
            @if let [image] = deletion.images.as_slice() { p.soft { "Image " code { (short(&image.digest)) } } }
            @for image in deletion.images.iter().filter(|image| !image.runs.is_empty()) {
                p.note.bad { (name(image)) " is running in " (image.runs.join(", ")) ". New containers may fail to start." }
            }
            @if !tags.is_empty() {
                label.choice {
                    input type="radio" name="what" value="tag" checked;
                    span { "Delete only the " @if tags.len() == 1 { "tag " } @else { "tags " } (tags.join(", ")) }
                    small { "The image remains available under its other tags or as an untagged image." }
                }
                @for image in &deletion.images { @for tag in mutable_tags(image) {
                    input type="hidden" name="tag" value={ (tag) "@" (image.digest) };
                } }
            }
            @if !free.is_empty() {
                label.choice {
                    input type="radio" name="what" value="image" checked[tags.is_empty()];
                    span {
                        @if free.len() == 1 { "Delete the image" } @else { "Delete " (count(free.len() as u64, "image")) }
                        @if !others.is_empty() { ". This also deletes these tags: " (others.join(", ")) }
                        @if unnamed > 0 { " and " (count(unnamed, "more tag")) }
                    }
                    small {
                        "Frees up to " (size(deletion.freed))
                        @if let Some(at) = deletion.freed_at { " in " (until(at)) } @else { " after garbage collection resumes" }
                        ". Its platforms, signatures and SBOMs are also deleted, unless another image or tag needs them. "
                        "Layers shared with other images are kept."
                    }
                }
                @for image in &free {
                    input type="hidden" name="image" value=(image.digest);
                    input type="hidden" name="tags_version" value=(image.tags_version);
                }
            }
            @for tag in deletion.images.iter().flat_map(|image| &image.immutable_tags) {
                p.note.warn { "The tag " (tag) " is immutable, so neither it nor its image can be deleted." }
            }
            @for image in &held { p.note.warn {
                "The image " (name(image)) " cannot be deleted. First delete the index that references it:"
                @for index in &image.indexes { " " (frame.link(repository, index)) }
            } }
            @let is_possible = !tags.is_empty() || !free.is_empty();
            @if is_possible { p.soft { "You can restore it within " (until(deletion.until)) "." } }
            @if is_possible {
                (confirmation::buttons(&frame.path(repository), "Delete"))
            } @else {
                div.buttons { a.btn href=(frame.path(repository)) data-close { "Close" } }
            }
        }
    };
    frame.page(&title, &content)
}

/// Says that `what` is in the trash, with a button that sends the `reference` to the page `action`, and a link to `back`.
pub(crate) fn in_trash(frame: &Frame, what: &str, action: &str, reference: Option<&str>, back: &str) -> Markup {
    let title = format!("{what} was deleted");
    let content = html! {
        form.card.question method="post" action=(frame.path(action)) {
            (form_id::field())
            h1 { (title) }
            p { "It is still in the trash, so you can restore it." }
            @if let Some(reference) = reference { input type="hidden" name="reference" value=(reference); }
            div.buttons { a.btn href=(frame.path(back)) { "Cancel" } button.btn.main { "Restore" } }
        }
    };
    frame.page(&title, &content)
}

/// Says what went wrong, with a link to a page.
pub(crate) fn failure(frame: &Frame, title: &str, reasons: &[String], back: &str) -> Markup {
    let content = html! {
        div.card.question {
            h1 { (title) }
            @for reason in reasons { p { (super::words::message(reason)) } }
            (frame.contacts())
            p { a href=(frame.path(if back.is_empty() { frame.list_page() } else { back })) { "Back to " @if back.is_empty() { "repositories" } @else { (back) } } }
        }
    };
    frame.page(title, &content)
}
