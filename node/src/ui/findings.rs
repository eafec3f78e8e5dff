//! The report of one image as a page and as CSV, and the parts that it shares with `ranking`.

use super::{
    Frame, trust,
    words::{ago, count, short, vulnerabilities},
};
use crate::{browse::Filter, trust::report::is_link};
use flotilla_client::{
    findings::{CSV_START, csv_row},
    text::visible,
};
use flotilla_proto::trust::{DetailedFinding, Finding, FindingList, Severity, System};
use maud::{Markup, html};

pub(super) const PATH: &str = "-/findings";
/// Number of findings in the table of a report.
const ROWS_MAX: usize = 1_000;

pub(super) fn report_page(repository: &str, digest: &str) -> String {
    format!("-/reports/{repository}@{digest}")
}

/// Path of a page with a filter and further values.
pub(super) fn filtered(frame: &Frame, page: &str, filter: &Filter, more: &[(&str, &str)]) -> String {
    let fixable = if filter.is_fixable { "true" } else { "" };
    let values =
        [("text", filter.text.as_str()), ("severity", filter.least.map_or("", Severity::as_str)), ("fixable", fixable)];
    frame.query(page, &[&values, more].concat())
}

pub(super) fn form(frame: &Frame, page: &str, filter: &Filter, hint: &str, more: &Markup) -> Markup {
    html! {
        form.bar.filter action=(frame.path(page)) {
            input type="text" name="text" value=(visible(&filter.text)) aria-label=(hint) placeholder=(hint);
            (more)
            select.btn name="severity" aria-label="Minimum severity" {
                option value="" { "All severities" }
                @for severity in Severity::ALL[1..].iter().rev() {
                    option value=(severity) selected[filter.least == Some(*severity)] { (severity) " or higher" }
                }
            }
            label { input type="checkbox" name="fixable" value="true" checked[filter.is_fixable]; " Fixable only" }
            button.btn { "Filter" }
        }
    }
}

/// Link to the images with this finding or package.
fn search(frame: &Frame, text: &str) -> Markup {
    html! { a href=(frame.query(PATH, &[("text", text)])) title="Find all affected images" { (visible(text)) } }
}

/// A finding in two lines.
pub(super) fn brief(frame: &Frame, finding: &Finding) -> Markup {
    html! {
        (search(frame, &finding.id)) " " span class=(trust::tone(finding.severity)) { (finding.severity) }
        small {
            (visible(&finding.package)) " " (visible(&finding.installed))
            @if let Some(fixed) = &finding.fixed { " · fixed in " (visible(fixed)) } @else { " · no fix" }
            @if let Some(seen) = finding.seen { " · first seen " (ago(seen)) }
        }
    }
}

pub(crate) fn report(frame: &Frame, filter: &Filter, list: &FindingList) -> Markup {
    let page = &report_page(&list.repository, &list.digest);
    let label = short(&list.digest);
    let (shown, hidden) = list.findings.split_at(list.findings.len().min(ROWS_MAX));
    let packages = shown.chunk_by(|one, next| {
        one.finding.package == next.finding.package && one.finding.installed == next.finding.installed
    });
    let content = html! {
        div.head {
            div {
                (frame.crumbs(&list.repository, true))
                h1 { "Vulnerabilities in " a href={ (frame.path(&list.repository)) "@" (list.digest) } { (label) } }
                p.facts {
                    @if list.counts.present().next().is_some() { b { (list.counts) } " · " }
                    @for system in list.system.iter().filter(|system| !system.name.is_empty()) { (visible(&system.name)) " · " }
                    "scanned " (ago(list.at)) ", vulnerability database updated " (ago(list.database))
                }
            }
            div.buttons { @for format in ["json", "csv"] {
                a.btn href=(filtered(frame, page, filter, &[("format", format)])) download={ "findings-" (label) "." (format) } {
                    "Export " (format.to_uppercase())
                }
            } }
        }
        (trust::gaps(list.failure.as_deref(), list.system.as_ref()))
        div.card {
            (form(frame, page, filter, "Filter by ID, package or title", &html! {}))
            @if shown.is_empty() {
                p.text { "No matching vulnerabilities were reported." }
            } @else {
                table {
                    thead { tr { @for text in ["Vulnerability", "Severity", "Fixed in"] { th scope="col" { (text) } } } }
                    @for findings in packages { (package_rows(frame, findings)) }
                }
            }
            @if !hidden.is_empty() { p.bar.soft { "Use a filter or export the report to see " (count(hidden.len() as u64, "more result")) "." } }
            @if list.unlisted > 0 { p.bar.soft { (not_kept(list.unlisted)) "." } }
        }
    };
    frame.page(&format!("Vulnerabilities in {label}"), &content)
}

fn not_kept(unlisted: u64) -> String {
    format!("The full report is missing or unreadable, so this list omits {}", vulnerabilities(unlisted))
}

/// The findings of one package; there is at least one.
fn package_rows(frame: &Frame, findings: &[DetailedFinding]) -> Markup {
    let Finding { package, installed, .. } = &findings[0].finding;
    html! {
        tbody {
            tr { th.group scope="rowgroup" colspan="3" {
                (search(frame, package)) " " (visible(installed)) " · " (vulnerabilities(findings.len() as u64))
            } }
            @for DetailedFinding { finding, title, link, .. } in findings { tr {
                td.name {
                    (search(frame, &finding.id))
                    small {
                        (visible(title.as_deref().unwrap_or_default())) " "
                        @for link in link.iter().filter(|link| is_link(link)) { a href=(link) rel="noreferrer nofollow" { "Advisory" } }
                    }
                }
                td { span class=(trust::tone(finding.severity)) { (finding.severity) } }
                td.user { @if let Some(fixed) = &finding.fixed { (visible(fixed)) } @else { span.soft { "no fix" } } }
            } }
        }
    }
}

/// The findings by RFC 4180, with the mark by which spreadsheets recognize UTF-8.
pub(crate) fn csv(list: &FindingList) -> String {
    let mut text = format!("{CSV_START}package,installed,id,severity,fixed,title,link\r\n");
    let mut add = |fields: [&str; 7]| text += &csv_row(&fields);
    for DetailedFinding { finding, title, link, .. } in &list.findings {
        let [fixed, title, link] = [&finding.fixed, title, link].map(|text| text.as_deref().unwrap_or_default());
        add([&finding.package, &finding.installed, &finding.id, finding.severity.as_str(), fixed, title, link]);
    }
    let gaps = [
        (list.unlisted > 0).then(|| not_kept(list.unlisted)),
        list.system.as_ref().and_then(System::gap).map(|gap| format!("Results may be incomplete: {gap}")),
        list.failure.as_ref().map(|failure| format!("The last scan failed: {failure}")),
    ];
    for gap in gaps.iter().flatten() {
        add(["", "", "", "", "", gap, ""]);
    }
    text
}
