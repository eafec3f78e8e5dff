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

/// Number of items in each list.
const SHOWN_MAX: usize = 200;

/// It belongs into the form that applies the plan, because it has the field that confirms the removals.
pub(super) fn effects(frame: &Frame, plan: &DocumentPlan) -> Markup {
    html! {
        (changes(frame, &plan.changes, &plan.warnings))
        @if let Some(removals) = &plan.removals { (removed(removals)) }
        @if let Some(blocks) = &plan.blocks {
            section.card {
                h2 { "Blocks " @if !blocks.is_complete { "at least " } (count(blocks.count, "additional image")) }
                @if blocks.count > 0 { ul.plain { @for image in blocks.listed.iter().take(SHOWN_MAX) { li { (image) } } } }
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

fn removed(removals: &Removals) -> Markup {
    let now = format!(
        "Deletes {} of {} and {} now ({})",
        removals.tags,
        count(removals.all_tags, "tag"),
        count(removals.untagged, "untagged image"),
        size(removals.bytes)
    );
    let later = format!("Deletes {} more later, unless they are pushed again or retained by then", removals.later);
    html! {
        @if let Some(number) = removals.number { input type="hidden" name="removes" value=(number); }
        @if removals.recently_pulled > 0 { p.note.bad { (removals.recently_pulled) " of these were pulled in the last two days and may be in use." } }
        @for name in &removals.emptied { p.note.bad { "This deletes all tags in " (name) "." } }
        @for name in &removals.emptied_later { p.note.warn { "Without new pushes, this will eventually delete all tags in " (name) "." } }
        (list(&now, removals.listed.iter().chain(&removals.listed_untagged), removals.now()))
        @if removals.later > 0 { (list(&later, removals.listed_later.iter(), removals.later)) }
    }
}

fn list<'a>(title: &str, listed: impl Iterator<Item = &'a Removal>, all: u64) -> Markup {
    html! {
        section.card { h2 { (title) } ul.plain {
            @for removal in listed.take(SHOWN_MAX) { li { div {
                (removal.repository) @if removal.tag.is_empty() { "@" (short(&removal.digest)) } @else { ":" (removal.tag) }
                small {
                    "by rule " (removal.rule) @if removal.namespace.is_none() { " of the registry policy" }
                    @if let Some(at) = removal.at { ", in " (until(at)) }
                    @if let Some(pulled) = removal.pulled { "; last pulled " (ago(pulled)) }
                }
            } } }
            @if all == 0 { li.soft { "Nothing to delete." } }
            @if all > SHOWN_MAX as u64 { li.soft { "and " (all - SHOWN_MAX as u64) " more" } }
        } }
    }
}
