//! The state of an image as marks, and the parts of its page about rules and its scan.

use super::{
    Frame, findings,
    words::{ago, vulnerabilities},
};
use flotilla_client::text::visible;
use flotilla_proto::{
    admin::namespaces::of_document,
    trust::{Admission, ImageState, Outcome, Ruling, ScanState, Severity, System, Trust},
};
use maud::{Markup, html};

/// Number of findings on the page of an image.
const SHOWN_MAX: usize = 5;

pub(super) fn tone(severity: Severity) -> &'static str {
    match severity {
        Severity::Critical => "tag bad",
        Severity::High => "tag warn",
        Severity::Medium | Severity::Low | Severity::Unknown => "tag",
    }
}

/// The marks for all that is wrong with an image.
pub(super) fn warnings(state: &ImageState) -> Markup {
    let is_blocked = state.pull == Admission::Blocked;
    html! {
        @if state.pull != Admission::Served {
            " " span.tag.bad[is_blocked].warn[!is_blocked] title=[&state.reason] { (state.pull) }
        }
        @if let Some((severity, number)) = state.findings.and_then(|counts| counts.present().next()) {
            " " span class=(tone(severity)) title=[state.findings] { (number) " " (severity) }
        }
        @if let Some(scan) = state.scan.filter(|scan| *scan != ScanState::Scanned) { " " span.tag.warn { (scan) } }
    }
}

/// All marks of an image. None is green unless it is served.
pub(super) fn marks(state: &ImageState) -> Markup {
    let is_served = state.pull == Admission::Served;
    html! {
        (warnings(state))
        @if state.is_clean() { " " span.tag.good[is_served] { "no vulnerabilities" } }
        @for signer in &state.signed_by { " " span.tag.good[is_served] { "signed by " (visible(signer)) } }
        @if state.immutable { " " span.tag { "immutable" } }
        @if !state.runs.is_empty() { " " span.tag title=(state.runs.join(", ")) { "running" } }
    }
}

/// The reason why an image is not simply served.
pub(super) fn notice(frame: &Frame, state: &ImageState) -> Markup {
    let reason = state.reason.as_deref().unwrap_or_default();
    match state.pull {
        Admission::Served => html! {},
        Admission::Warned => html! { p.note.warn { "Pulls trigger a warning from " (reason) } },
        Admission::Unknown => html! { p.note.warn { "Pulls may fail: " (reason) } },
        Admission::Blocked => html! { p.note.bad { "New pulls are blocked by " (reason) (frame.contacts()) } },
    }
}

/// The verdicts of the rules about one platform.
pub(super) fn rulings(trust: &Trust, platform: &str) -> Markup {
    html! {
        @if !trust.rules.is_empty() {
            section.card { h2 { "Trust " span.soft { (platform) } } ul.plain { @for ruling in &trust.rules { li { div {
                @if ruling.rule == Ruling::BLOCKED_DIGEST { "The policy" } @else { "Rule " (ruling.rule) }
                (of_document(ruling.namespace.as_deref())) " "
                span.tag.bad[ruling.outcome == Outcome::Blocks].warn[ruling.outcome == Outcome::Warns]
                    .good[ruling.outcome == Outcome::Passes] { (ruling.outcome) }
                small { (ruling.reason) }
            } } } } }
        }
    }
}

/// The reasons why a scan may lack findings.
pub(super) fn gaps(failure: Option<&str>, system: Option<&System>) -> Markup {
    html! {
        @if let Some(failure) = failure { p.note.warn { "The last scan failed: " (visible(failure)) } }
        @if let Some(gap) = system.and_then(System::gap) { p.note.warn { "Results may be incomplete: " (visible(&gap)) "." } }
    }
}

/// The last scan of one platform. `report` is the page with all its findings.
pub(super) fn scan(frame: &Frame, trust: &Trust, platform: &str, report: &str) -> Markup {
    html! {
        (gaps(trust.failure.as_deref(), trust.scan.as_ref().and_then(|scan| scan.system.as_ref())))
        @if let Some(scan) = &trust.scan {
            @let all = scan.findings.len() as u64 + scan.unlisted;
            section.card {
                h2 { "Vulnerabilities " span.soft { (platform) " · " @if all > 0 { (scan.counts) } @else { "none reported" } } }
                ul.plain {
                    @for finding in scan.findings.iter().take(SHOWN_MAX) { li { div { (findings::brief(frame, finding)) } } }
                    li {
                        span.soft { "Scanned " (ago(scan.at)) ", vulnerability database updated " (ago(scan.database)) "." }
                        @if all > 0 { a.btn href=(frame.path(report)) { "View " (vulnerabilities(all)) } }
                    }
                }
            }
        }
    }
}
