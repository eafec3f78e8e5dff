//! The storage breakdown, and the namespaces or repositories that hold the most.

use super::AdminPage;
use crate::ui::{
    Frame, sentences,
    words::{ago, count, number, sentence, size},
};
use flotilla_proto::admin::storage::{Comparison, GetStorage, Storage};
use maud::{Markup, html};

/// Number of namespaces or repositories on the page.
const HOLDERS_MAX: usize = 100;
const ABOUT: &str = "Storage usage by category, and when space is reclaimed.";

impl AdminPage<'_> {
    pub(crate) fn storage(&self, asked: &GetStorage, storage: &Storage) -> Markup {
        let content = html! {
            @if storage.pending { p.note.warn {
                "Storage usage is being calculated. Reload this page in a minute. If this persists, check "
                a href=(self.frame.path("-/cluster")) { "Cluster" } " for problems with the blob store."
            } }
            @if let Some(measured) = storage.measured {
                section.card {
                    h2 { (size(storage.bytes)) " in the blob store" }
                    (categories(self.frame, storage))
                    p.bar.soft {
                        span { "Measured " (ago(measured)) ". Each layer is counted in the first category that references it." }
                        @if !asked.compare { a.btn href=(self.link(&[("compare", "yes"), ("namespace", &asked.namespace)])) { "Compare with blob store" } }
                    }
                }
                @if let Some(found) = &storage.comparison { (comparison(self.frame, found)) }
                (self.holders(&asked.namespace, storage))
            }
        };
        self.write("Storage", ABOUT, &content)
    }

    /// Takes the place of the breakdown if that has failed.
    pub(crate) fn storage_failure(&self, reason: &str) -> Markup {
        let content = html! { section.card {
            h2 { "Storage usage is unavailable" }
            div.text {
                p.note.bad role="alert" { (sentences::message(self.frame, &sentence(reason))) }
                p {
                    "This page needs to list the blob store. If the store is failing, pushes and pulls may fail too. "
                    a href=(self.frame.path("-/cluster")) { "Cluster" } " shows the known problems and their next steps."
                }
                p { a.btn href=(self.link(&[])) { "Try again" } }
            }
        } };
        self.write("Storage", ABOUT, &content)
    }

    fn holders(&self, namespace: &str, storage: &Storage) -> Markup {
        let hidden = storage.more_holders + storage.holders.len().saturating_sub(HOLDERS_MAX) as u64;
        let kind = if namespace.is_empty() { "Namespace" } else { "Repository" };
        html! { section.card {
            h2 { @if namespace.is_empty() { "Usage by namespace" } @else { "Repositories in " (namespace) } }
            table {
                thead { tr { th scope="col" { (kind) } th.num scope="col" { "Exclusive" } th.num scope="col" { "Shared" } } }
                tbody { @for holder in storage.holders.iter().take(HOLDERS_MAX) { tr {
                    td { @if namespace.is_empty() {
                        a href=(self.link(&[("namespace", &holder.name)])) { (holder.name) }
                    } @else { (holder.name) } }
                    td.num { (size(holder.exclusive_bytes)) }
                    td.num { (size(holder.shared_bytes)) }
                } } }
            }
            p.bar.soft {
                "Deleting an entry frees only its exclusive storage. Shared storage is also used by others."
                " Quota usage can be higher, because it counts a layer once for each repository that uses it."
                @if hidden > 0 { " " (number(hidden)) " smaller entries are not shown." }
            }
        } }
    }
}

/// A bar chart with a row for each category.
fn categories(frame: &Frame, storage: &Storage) -> Markup {
    let percent = |bytes: u64| (u128::from(bytes) * 100).div_ceil(u128::from(storage.bytes.max(1)));
    html! { ul.plain.shares { @for category in &storage.categories { li {
        div {
            b { (category.title) }
            small { (sentences::message(frame, &category.freed)) }
            @if category.bytes > 0 { small { "To reclaim it sooner: " (sentences::message(frame, &category.sooner)) } }
        }
        svg.meter aria-hidden="true" { rect width={ (percent(category.bytes)) "%" } height="100%" {} }
        span.num { (size(category.bytes)) }
    } } } }
}

fn comparison(frame: &Frame, comparison: &Comparison) -> Markup {
    html! { section.card {
        h2 { "The blob store contains " (size(comparison.listed_bytes)) }
        ul.plain {
            @for remainder in &comparison.remainders { li {
                div { (count(remainder.objects, "object")) ": " (sentences::message(frame, &remainder.text)) }
                span.num { (size(remainder.bytes)) }
            } }
            @if comparison.missing_bytes > 0 { li.bad {
                div { "Missing from the blob store (recently deleted, or lost). Check with " code { "flotillactl verify" } "." }
                span.num { (size(comparison.missing_bytes)) }
            } }
            @for note in &comparison.notes { li.soft { span { (sentences::message(frame, &sentence(note))) } } }
        }
    } }
}
