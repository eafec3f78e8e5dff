//! The page *Findings*: a search for vulnerabilities by image, by CVE or by package.

use super::{
    Frame,
    findings::{self, PATH, filtered, report_page},
    frame::tab,
    trust,
    words::{count, number, sentence},
};
use crate::browse::Filter;
use flotilla_client::{
    findings::{extent, gaps},
    text::visible,
};
use flotilla_metadata::clock;
use flotilla_proto::{
    admin::findings::{FindingGroup, Grouping, Ranking, SearchFindings},
    trust::{Case, Counts, Severity},
};
use maud::{Markup, html};

const VIEWS: [(Grouping, &str); 3] =
    [(Grouping::Image, "By image"), (Grouping::Cve, "By CVE"), (Grouping::Package, "By package")];

pub(crate) fn page(frame: &Frame, request: &SearchFindings, ranking: &Ranking) -> Markup {
    let filter = Filter::of_search(request);
    let namespace = request.namespace.as_str();
    let same_search = |by: Grouping, more: &[(&str, &str)]| {
        filtered(frame, PATH, &filter, &[&[("namespace", namespace), ("by", by.as_str())], more].concat())
    };
    let further_fields = html! {
        input type="text" name="namespace" value=(namespace) aria-label="Namespace" placeholder="Namespace";
        input type="hidden" name="by" value=(request.by.as_str());
    };
    let gaps = gaps(&ranking.coverage);

    let content = html! {
        div.head {
            div {
                h1 { "Vulnerabilities" @if !namespace.is_empty() { " in " (namespace) } }
                p.facts { (sentence(&extent(&ranking.coverage, clock::wall_ms()))) }
            }
            div.buttons { @for format in ["json", "csv"] {
                a.btn href=(same_search(request.by, &[("format", format)])) download={ "findings." (format) } {
                    "Export " (format.to_uppercase())
                }
            } }
        }
        div.stack {
            @if !gaps.is_empty() { ul.note.warn { @for gap in &gaps { li { (sentence(gap)) } } } }
            section.card {
                h2 {
                    (count(ranking.totals.total(), "affected image")) " "
                    span.soft { "· " (number(ranking.running)) " running · grouped by highest matching severity" }
                }
                (totals(ranking.totals))
            }
            div {
                nav.tabs aria-label="Views" { @for (by, text) in VIEWS { (tab(text, &same_search(by, &[]), by == request.by)) } }
                div.card {
                    (findings::form(frame, PATH, &filter, "Filter by CVE ID or package", &further_fields))
                    (image_table(frame, &filter, &ranking.images))
                    (group_table(frame, request, &ranking.groups))
                    @if ranking.totals.total() == 0 {
                        p.text { "No matching vulnerabilities in the searched images. Packages without vulnerabilities are not indexed." }
                    }
                    @if let Some(next) = &ranking.next {
                        p.bar { a.btn rel="next" href=(same_search(request.by, &[("cursor", next)])) { "Next page" } }
                    }
                }
            }
        }
    };
    frame.page("Vulnerabilities", &content)
}

/// Numbers of images by severity.
pub(super) fn totals(images: Counts) -> Markup {
    html! {
        div.four {
            p { b { (number(images.critical)) } span class=(trust::tone(Severity::Critical)) { "critical" } }
            p { b { (number(images.high)) } span class=(trust::tone(Severity::High)) { "high" } }
            p { b { (number(images.medium)) } span.tag { "medium" } }
            p { b { (number(images.low + images.unknown)) } span.tag { "low or unknown" } }
        }
    }
}

pub(super) fn image_table(frame: &Frame, filter: &Filter, cases: &[Case]) -> Markup {
    html! {
        @if !cases.is_empty() {
            table {
                thead { tr { th scope="col" { "Image" } th scope="col" { "Most severe match" } } }
                tbody { @for case in cases { (image_row(frame, filter, case)) } }
            }
        }
    }
}

fn image_row(frame: &Frame, filter: &Filter, Case { holder, finding, state }: &Case) -> Markup {
    let report = filtered(frame, &report_page(&holder.repository, &holder.image.digest), filter, &[]);
    html! {
        tr {
            td.name {
                (holder.repository) " " (frame.link(&holder.repository, &holder.image))
                @if let Some(index) = &holder.index { ", part of " (frame.link(&holder.repository, index)) }
                @if let Some(state) = state {
                    (trust::marks(state))
                    @if !state.runs.is_empty() { small { "running in " (state.runs.join(", ")) } }
                }
            }
            td.user { (visible(&finding.to_string())) small { a href=(report) { "View report" } } }
        }
    }
}

fn group_table(frame: &Frame, request: &SearchFindings, groups: &[FindingGroup]) -> Markup {
    let images_with = |name: &str| {
        let filter = Filter { text: name.to_owned(), ..Filter::of_search(request) };
        filtered(frame, PATH, &filter, &[("namespace", &request.namespace)])
    };
    html! {
        @if !groups.is_empty() {
            table {
                thead { tr {
                    th scope="col" { @if request.by == Grouping::Package { "Package" } @else { "Vulnerability" } }
                    th scope="col" { "Severity" }
                    th.num scope="col" { "Images" }
                    th.num scope="col" { "Running" }
                } }
                tbody { @for FindingGroup { name, finding, images, running } in groups { tr {
                    td.name { a href=(images_with(name)) { (visible(name)) } small { (visible(&finding.to_string())) } }
                    td { span class=(trust::tone(finding.severity)) { (finding.severity) } }
                    td.num title=(images) { (number(images.total())) }
                    td.num { (number(*running)) }
                } } }
            }
        }
    }
}
