//! The plan of a policy or of a namespace's document.

use super::{
    Frame, sentences,
    words::{ago, count, short, size, until},
};
use crate::{
    auth::plan::{Change, DocumentPlan},
    warning::Warning,
};
use flotilla_proto::admin::retention::{Removal, Removals};
use maud::{Markup, html};

/// Number of items that each list shows at first.
const SHOWN_MAX: usize = 200;

/// It belongs into the form that applies the plan, because it has the field that confirms the removals.
pub(super) fn effects(frame: &Frame, plan: &DocumentPlan) -> Markup {
    html! {
        (changes(frame, &plan.changes, &plan.warnings))
        @if let Some(removals) = &plan.removals { (removed(removals, &plan.caused_removals)) }
        @if let Some(blocks) = &plan.blocks {
            section.card {
                h2 { "Blocks " @if !blocks.is_complete { "at least " } (count(blocks.count, "additional image")) }
                @let unlisted = blocks.count.saturating_sub(blocks.listed.len() as u64);
                @if blocks.count > 0 { ul.plain {
                    @for image in &blocks.listed { li { (image) } }
                    @if unlisted > 0 { li.soft { (not_listed(unlisted)) } }
                } }
            }
        }
    }
}

pub(super) fn changes(frame: &Frame, changes: &[Change], warnings: &[Warning]) -> Markup {
    html! {
        @for warning in warnings { p.note.warn { (sentences::message(frame, &warning.to_string())) } }
        section.card { h2 { "Changes" } ul.plain {
            @for change in changes { li { span { (sentences::change(change)) } } }
            @if changes.is_empty() { li { "No changes." } }
        } }
    }
}

/// Lists the removals that the change has `caused`, and only counts the rest of `all`.
fn removed(all: &Removals, caused: &Removals) -> Markup {
    let now = format!(
        "Deletes {} of {} and {} now ({})",
        caused.tags,
        count(caused.all_tags, "tag"),
        count(caused.untagged, "untagged image"),
        size(caused.bytes)
    );
    let later = format!("Deletes {} more later, unless they are pushed again or retained by then", caused.later);
    let now_anyway = all.now().saturating_sub(caused.now());
    let later_anyway = all.later.saturating_sub(caused.later);

    // The number exempts all rules from the circuit breaker. An unrelated change must not do that in passing.
    let causes_any = caused.now() + caused.later > 0;
    let confirmation = all.number.filter(|_| all.needs_number || causes_any);
    html! {
        @if let Some(number) = confirmation { input type="hidden" name="removes" value=(number); }
        @if caused.recently_pulled > 0 { p.note.bad { (caused.recently_pulled) " of these were pulled in the last two days and may be in use." } }
        @for name in &caused.emptied { p.note.bad { "This deletes all tags in " (name) "." } }
        @for name in &caused.emptied_later { p.note.warn { "Without new pushes, this will eventually delete all tags in " (name) "." } }
        @if caused.now() > 0 { (list(&now, caused.listed.iter().chain(&caused.listed_untagged).collect(), caused.now())) }
        @if caused.later > 0 { (list(&later, caused.listed_later.iter().collect(), caused.later)) }
        @if !causes_any { p.soft { "This change causes no deletions." } }
        @if now_anyway + later_anyway > 0 { p.soft {
            "With or without this change, the existing retention rules delete " (now_anyway) " now and " (later_anyway) " later, "
            "counting tags and untagged images."
            @if confirmation.is_some() { " Applying it also confirms those deletions." }
        } }
    }
}

/// `listed` has the first of `total` removals.
fn list(title: &str, mut listed: Vec<&Removal>, total: u64) -> Markup {
    let unlisted = total.saturating_sub(listed.len() as u64);
    let folded = listed.split_off(listed.len().min(SHOWN_MAX));
    html! {
        section.card { h2 { (title) } ul.plain {
            @for removal in listed { li { div {
                (image_name(removal))
                small {
                    "by rule " (removal.rule) @if removal.namespace.is_none() { " of the registry policy" }
                    @if let Some(at) = removal.at { ", in " (until(at)) }
                    @if let Some(pulled) = removal.pulled { "; last pulled " (ago(pulled)) }
                }
            } } }
            @if !folded.is_empty() { li { details {
                summary { "Show " (folded.len()) " more" }
                pre.text { @for removal in folded { (image_name(removal)) "\n" } }
            } } }
            @if unlisted > 0 { li.soft { (not_listed(unlisted)) } }
        } }
    }
}

fn image_name(removal: &Removal) -> Markup {
    html! { (removal.repository) @if removal.tag.is_empty() { "@" (short(&removal.digest)) } @else { ":" (removal.tag) } }
}

fn not_listed(number: u64) -> String {
    format!("{number} more are not listed. To see them, preview the rule for fewer repositories or tags at a time.")
}
