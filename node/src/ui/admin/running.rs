//! The sources that report running images, and the last report of one.

use super::AdminPage;
use crate::ui::words::{ago, count};
use flotilla_client::text::visible;
use flotilla_proto::admin::running::Source;
use maud::{Markup, html};

const ROWS_MAX: usize = 200;
const ABOUT: &str = "Retention and garbage collection keep the images that a cluster or host reports as running.";

impl AdminPage<'_> {
    pub(crate) fn running_sources(&self, sources: &[Source]) -> Markup {
        let content = html! { section.card { h2 { "Sources" } ul.plain {
            @for source in sources { li {
                div {
                    a href=(self.link(&[("source", &source.name)])) { (source.name) }
                    small {
                        (count(source.references, "reference"))
                        @if let Some(heard) = source.heard { "; last report " (ago(heard)) }
                        @if !source.by.is_empty() { " by " (visible(&source.by)) }
                    }
                }
                @if source.silent { span.tag.bad { "overdue" } }
            } }
            @if sources.is_empty() { li { span {
                "No source has sent a report. See " a href=(self.frame.path("docs/running.md")) { "the manual" } " to set one up."
            } } }
        } } };
        self.write("Running images", ABOUT, &content)
    }

    pub(crate) fn running_images(&self, source: &str, filter: &str, images: &[String]) -> Markup {
        let found = Vec::from_iter(images.iter().filter(|image| image.contains(filter)));
        let hidden = found.len().saturating_sub(ROWS_MAX) as u64;
        let content = html! { div.card {
            form.bar.filter action=(self.link(&[])) {
                input type="hidden" name="source" value=(source);
                input type="text" name="text" value=(filter) aria-label="Filter by name" placeholder="Filter by name";
                button.btn { "Filter" }
            }
            ul.plain {
                @for image in found.iter().take(ROWS_MAX) { li { span { a href=(self.frame.path(image)) { (image) } } } }
                @if found.is_empty() { li { "No images found." } }
                @if hidden > 0 { li.soft { "Use the filter to find " (count(hidden, "more image")) "." } }
            }
        } };
        self.write(&format!("Images running in {source}"), ABOUT, &content)
    }
}
