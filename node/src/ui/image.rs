//! Page of an image or artifact, and of its manifest and configuration.

use super::{
    Frame, findings,
    frame::{command, label, suffix, tab},
    markdown, trust,
    words::{ago, by, command_line, count, number, pull, short, size},
};
use crate::{browse::Document, trust::report::is_link};
use flotilla_client::text::visible;
use flotilla_proto::{
    admin::pullers::Pullers,
    browse::{Config, Content, Image, Model},
};
use maud::{Markup, html};
use std::collections::BTreeMap;

/// Number of accounts that the page names.
const PULLERS_MAX: usize = 20;

/// The whole page. Only owners and admins get `pullers`.
pub(crate) fn page(frame: &Frame, image: &Image, pullers: Option<&Pullers>) -> Markup {
    let (name, shown) = (&image.repository, image.content.as_ref());
    let (label, suffix) = (label(image.tag.as_deref(), &image.digest), suffix(image.tag.as_deref(), &image.digest));
    let (page, kind) = (format!("{name}{suffix}"), shown.map_or("image", |shown| &shown.kind));
    let digest = shown.map_or(&image.digest, |shown| &shown.digest);
    let platform = image
        .platforms
        .iter()
        .find(|platform| platform.digest == *digest)
        .map_or(short(digest), |platform| &platform.name);
    let content = html! {
        div.head {
            div {
                (frame.crumbs(name, true))
                h1 { span.soft { (name.rsplit('/').next().unwrap_or(name)) (suffix[..1]) } (label) }
                p.facts {
                    (kind) " · pushed " b { (ago(image.pushed.at)) } " by " b { (by(&image.pushed)) }
                    @if let Some(shown) = shown { " · " b.num { (size(shown.size)) } }
                    @if let Some(state) = &image.state { (trust::marks(state)) }
                }
            }
            (command(&frame.pull(shown.map(|shown| shown.client).unwrap_or_default(), name, &suffix)))
        }
        @if !image.platforms.is_empty() {
            nav.tabs aria-label="Platforms" { @for platform in &image.platforms {
                @let is_shown = shown.is_some_and(|shown| shown.digest == platform.digest);
                @let state = platform.state.as_ref().filter(|_| image.platforms.len() > 1);
                @let text = html! { span { (platform.name) @if let Some(state) = state { (trust::warnings(state)) } } };
                (tab(text, &format!("?platform={}", platform.digest), is_shown))
            } }
        }
        @if let Some(state) = &image.state { (trust::notice(frame, state)) }
        div.two {
            div.stack {
                @if let Some(known) = &image.trust { (trust::scan(frame, known, platform, &findings::report_page(name, digest))) }
                @if kind == "chart" {
                    p.card.text { a href=(frame.path(&format!("-/chart/{name}@{digest}"))) { "View chart README and values" } }
                }
                @if let Some(shown) = shown {
                    @if let Some(model) = &shown.model { (model_facts(model)) }
                    (layers(frame, name, shown))
                    @if let Some(card) = shown.model.as_ref().and_then(|model| model.card.as_ref()) {
                        section.card { h2 { "Model card" } (markdown::render(card)) }
                    }
                    @if let Some(config) = &shown.config {
                        @if kind == "image" { (runs(config)) }
                        (pairs("Labels", &config.labels))
                    } @else if kind == "image" {
                        p.card.text { "The image config is missing, invalid or larger than 1 MiB, or the blob store is unreachable." }
                    }
                } @else if image.is_quarantined() {
                    p.card.text { "The layers and the configuration are hidden while this digest is blocked." }
                } @else {
                    p.card.text { "The manifest for this platform is missing or cannot be displayed." }
                }
                (pairs("Annotations", &image.annotations))
            }
            div.stack {
                @if let Some(known) = &image.trust { (trust::rulings(known, platform)) }
                (holders(frame, image))
                @if let Some(pullers) = pullers { (pulled_by(pullers)) }
                (history(frame, image))
                (attached(frame, image))
                section.card { h2 { "Details" } dl {
                    dt { "Digest" } dd { code { (image.digest) } }
                    @if let Some(shown) = shown.filter(|shown| shown.digest != image.digest) {
                        dt { "Platform" } dd { code { (shown.digest) } }
                    }
                    dt { "Type" } dd { (shown.filter(|_| kind != "image").map_or(&image.media_type, |it| &it.artifact_type)) }
                    dt { "Last pull" } dd { (pull(image.pulled)) }
                    dt { "Raw" }
                    dd { ul.links { @for (text, digest) in documents(image) {
                        li { a href=(frame.path(&format!("-/raw/{name}@{digest}"))) { (text) } }
                    } } }
                } }
                @if frame.pushes || frame.user.is_some() {
                    @let query = [("digest", image.digest.as_str()), ("tag", image.tag.as_deref().unwrap_or_default())];
                    div.buttons { a.btn href=(frame.query(&format!("-/tag/{name}"), &query)) { "Tag or promote…" } }
                }
                @if frame.deletes && !image.kept.as_ref().is_some_and(|kept| kept.immutable) {
                    form.buttons method="post" action=(frame.path(&format!("-/deletion/{name}"))) data-asks {
                        input type="hidden" name="reference" value={ @if let Some(tag) = &image.tag { (tag) "@" } (image.digest) };
                        button.btn.remove { "Delete" }
                    }
                }
            }
        }
    };
    frame.page(&page, &content)
}

/// Names and digests of the documents that make up an image.
fn documents(image: &Image) -> Vec<(&'static str, &str)> {
    let shown = image.content.as_ref();
    let index = shown.is_none_or(|shown| shown.digest != image.digest).then_some(&image.digest);
    let config = shown.and_then(|shown| shown.config_digest.as_ref());
    let all = [("Index", index), ("Manifest", shown.map(|shown| &shown.digest)), ("Configuration", config)];
    all.into_iter().filter_map(|(text, digest)| Some((text, digest?.as_str()))).collect()
}

/// A manifest or a configuration as it is stored.
pub(crate) fn document(frame: &Frame, repository: &str, digest: &str, document: &Document) -> Markup {
    let title = if document.is_manifest { "Manifest" } else { "Configuration" };
    let content = html! {
        div.head {
            div {
                (frame.crumbs(repository, true))
                h1 { (title) " " span.soft { (short(digest)) } }
                p.facts { code { (digest) } " · " b { (size(document.size)) } }
            }
            a.btn href=(download(frame, repository, digest)) download={ (title.to_lowercase()) ".json" } { "Download" }
        }
        @if !document.is_whole { p.note.warn { "This file is too large to display in full. Download it to see the complete content." } }
        @if !document.text.is_empty() {
            pre.card { code { @for line in document.text.lines() { (visible(line)) "\n" } } }
        }
    };
    frame.page(&format!("{title} {}", short(digest)), &content)
}

fn download(frame: &Frame, repository: &str, digest: &str) -> String {
    frame.path(&format!("-/download/{repository}@{digest}"))
}

fn layers(frame: &Frame, repository: &str, content: &Content) -> Markup {
    let hidden = content.layer_count - content.layers.len();
    html! {
        section.card {
            h2 { (if content.model.is_some() { "Files " } else { "Layers " }) span.soft { (number(content.layer_count as u64)) " · " (size(content.size)) } }
            ol.layers { @for layer in &content.layers { li {
                div {
                    code { (layer.description) }
                    small {
                        code { (short(&layer.digest)) }
                        @if let Some(others @ 1..) = layer.other_repositories { " · also in " (count(others, "other repository")) }
                        @if !matches!(content.kind.as_str(), "image" | "build cache") {
                            " · " a href=(download(frame, repository, &layer.digest)) download=(layer.file_name.as_deref().unwrap_or(short(&layer.digest))) { "Download" }
                        }
                    }
                }
                svg.meter.wide aria-hidden="true" {
                    rect width={ ((layer.size / (content.size / 100 + 1)).max(1)) "%" } height="6" {}
                }
                span.num { (size(layer.size)) }
            } } }
            @if hidden > 0 { p.bar.soft { "and " (count(hidden as u64, "more layer")) } }
        }
    }
}

fn model_facts(model: &Model) -> Markup {
    let rows = [
        ("Format", &model.format),
        ("Architecture", &model.architecture),
        ("Parameters", &model.parameters),
        ("Quantization", &model.quantization),
    ];
    html! {
        section.card { h2 { "Model" } dl {
            @for (name, value) in rows { @if !value.is_empty() { dt { (name) } dd { (value) } } }
            dt { "License" } dd { @if model.license.is_empty() { span.soft { "not stated" } } @else { (model.license) } }
        } }
    }
}

fn runs(config: &Config) -> Markup {
    let (command, ports) = (command_line(&config.command), config.ports.join(", "));
    let user = if config.user.is_empty() { "root" } else { &config.user };
    let rows =
        [("Command", command.as_str()), ("User", user), ("Working directory", &config.directory), ("Ports", &ports)];
    html! {
        section.card { h2 { "Runtime configuration" } dl {
            @for (name, value) in rows { @if !value.is_empty() { dt { (name) } dd { code { (value) } } } }
            @if !config.environment.is_empty() {
                dt { "Environment" }
                dd { details { summary { "Variables" } @for variable in &config.environment { p { code { (variable) } } } } }
            }
        } }
    }
}

fn pairs(title: &str, pairs: &BTreeMap<String, String>) -> Markup {
    // A text that was cut is not ASCII, so it is no link.
    html! {
        @if !pairs.is_empty() {
            section.card { h2 { (title) } dl { @for (name, value) in pairs {
                dt { (name) }
                dd { @if is_link(value) { a href=(value) rel="noreferrer nofollow" { (value) } } @else { (value) } }
            } } }
        }
    }
}

fn pulled_by(Pullers { pullers, count: all, .. }: &Pullers) -> Markup {
    let hidden = all.saturating_sub(PULLERS_MAX as u64);
    html! {
        section.card { h2 { "Pulled by" } ul.plain {
            @for puller in pullers.iter().take(PULLERS_MAX) { li { span { b { (puller.account) } " " (ago(puller.at)) } } }
            @if hidden > 0 { li { span { (count(hidden, "more account")) ": see " code { "flotillactl pullers" } } } }
            @if pullers.is_empty() { li.soft { "No pull was recorded in the last 90 days." } }
        } }
    }
}

fn holders(frame: &Frame, image: &Image) -> Markup {
    let (name, hidden) = (&image.repository, image.tag_count.saturating_sub(image.tags.len() as u64));
    html! {
        section.card { h2 { "Referenced by" } ul.plain {
            @for tag in &image.tags { li { span { "Tag " a href={ (frame.path(name)) ":" (tag) } { (tag) } } } }
            @if hidden > 0 { li { (count(hidden, "more tag")) } }
            @for index in &image.indexes { li { span { "Index " (frame.link(name, index)) } } }
            @if let Some(subject) = &image.subject { li { span { "Attached to " (frame.link(name, subject)) } } }
            @if !image.runs.is_empty() { li { span { "Running in " b { (image.runs.join(", ")) } } } }
            @if let Some(kept) = &image.kept {
                li { span { b { (image.tag.as_deref().unwrap_or("No tag")) } ": " (kept.reason) "." } }
            }
            li.soft {
                @if image.tags.is_empty() && image.indexes.is_empty() && image.subject.is_none() {
                    @if image.runs.is_empty() && image.kept.is_none() { "No references. " }
                    "The image can be pulled by digest until it is deleted or garbage collected."
                } @else {
                    "The image is kept as long as any of these references exists."
                }
            }
        } }
    }
}

fn history(frame: &Frame, image: &Image) -> Markup {
    html! {
        @if !image.history.is_empty() {
            section.card { h2 { "Tag history" } ul.plain { @for former in &image.history { li { div {
                @if former.exists {
                    a href={ (frame.path(&image.repository)) "@" (former.digest) } { code { (short(&former.digest)) } }
                } @else {
                    code { (short(&former.digest)) } " (deleted)"
                }
                @if let Some(known) = image.former_images.get(&former.digest) {
                    @if let Some(state) = &known.state { (trust::marks(state)) }
                    @if !known.tags.is_empty() { small { "current tags: " (known.tags.join(", ")) } }
                }
                small { "pushed " (ago(former.set.at)) " by " (by(&former.set)) }
            }
                @let can_return = frame.pushes && former.exists && former.digest != image.digest;
                @if let Some(tag) = image.tag.as_ref().filter(|_| can_return && !image.kept.as_ref().is_some_and(|kept| kept.immutable)) {
                    @let query = [("tag", tag.as_str()), ("from", &image.digest), ("to", &former.digest)];
                    a.btn href=(frame.query(&format!("-/rollback/{}", image.repository), &query))
                        aria-label={ "Roll back to " (short(&former.digest)) } { "Roll back" }
                }
            } } } }
        }
    }
}

fn attached(frame: &Frame, image: &Image) -> Markup {
    html! {
        section.card { h2 { "Attached artifacts" } ul.plain {
            @for item in &image.attached { li {
                div {
                    a href={ (frame.path(&image.repository)) "@" (item.digest) } { (item.kind) }
                    small { (item.artifact_type) }
                }
                @if let Some(sbom) = &item.sbom {
                    @let file = format!("sbom-{}.json", short(&image.digest));
                    a.btn href=(download(frame, &image.repository, sbom)) download=(file) { "Download SBOM" }
                }
            } }
            li.soft { @if image.attached.is_empty() { "No attached artifacts." } @else { "A signature has been verified only if the image shows a “signed by” badge." } }
        } }
    }
}
