//! The overview: the first page of an admin, and the same about their namespaces for owners.

use super::{
    Frame,
    charts::{self, Series},
    findings,
    namespace::table::{growth, quota_bar},
    ranking, sample_history, sentences,
    words::{ago, count, message, number, sentence, size},
};
use flotilla_client::findings::gaps;
use flotilla_proto::{
    admin::{
        Severity,
        overview::{Backups, Day, GROWTH_DAYS, Health, NamespaceUsage, Overview, Security},
    },
    browse::Time,
};
use maud::{Markup, html};

/// Its path after `/ui/`.
pub(super) const PATH: &str = "-/overview";
const SERIES: [Series; 3] = [
    Series { title: "Storage", value: |day| day.bytes, format: size },
    Series { title: "Pulls", value: |day| day.pulls, format: number },
    Series { title: "Pushes", value: |day| day.pushes, format: number },
];

pub(crate) fn page(frame: &Frame, overview: &Overview, expiring_robots: &[String]) -> Markup {
    let content = html! {
        div.head { div {
            h1 { "Overview" }
            p.facts { @if let Some(Health { status, .. }) = &overview.health {
                b { (count(status.repositories, "repository")) } " · " b { (size(status.blob_bytes)) } " stored"
            } @else {
                "Showing the namespaces that you own."
            } }
        } }
        div.stack {
            // Admins find their own robots among the problems, and need not see those of every team.
            @match &overview.health {
                Some(state) => (health(frame, state)),
                None => (super::robots::expiry_warnings(frame, expiring_robots)),
            }
            (security(frame, &overview.security))
            (history(&overview.days))
            div.three {
                (namespaces(frame, "Largest namespaces", &overview.largest, |usage| html! { (size(usage.used)) }))
                (namespaces(frame, &format!("Fastest growing ({GROWTH_DAYS} days)"), &overview.growing, growth))
                (namespaces(frame, "Near quota limit", &overview.nearly_full, quota_bar))
            }
            p.soft {
                "Namespace sizes are quota usage, which counts a layer once for each repository that uses it."
                @if overview.health.is_some() {
                    " The stored total and the Storage page count each layer once, and include deleted images until garbage collection removes them."
                }
            }
        }
    };
    Frame { here: PATH.to_owned(), ..frame.clone() }.page("Overview", &content)
}

fn health(frame: &Frame, Health { status, backups, replication }: &Health) -> Markup {
    let answering = status.members.iter().filter(|member| !super::cluster::is_silent(member)).count();
    let of_rules = replication.rules.iter().map(|rule| format!("{}: {}", rule.name, rule.state()));
    let sites: Vec<String> =
        of_rules.chain(replication.sites.iter().map(|site| format!("{}: role {}", site.id, site.role))).collect();
    html! {
        @for problem in &status.problems {
            @let is_critical = problem.severity == Severity::Critical;
            p.note.bad[is_critical].warn[!is_critical] {
                b { (sentences::message(frame, &sentence(&problem.text))) } br; "Next step: " (sentences::message(frame, &problem.next_step))
            }
        }
        @if let Some(failure) = &backups.failure { p.note.warn { "Backup status is unavailable: " (message(failure)) } }
        section.card {
            h2 {
                "Health "
                @if status.problems.is_empty() { span.tag.good { "no problems" } }
                @else { span.tag.bad { (count(status.problems.len() as u64, "problem")) } }
            }
            div.four {
                p { b { (answering) " of " (status.members.len()) } a href=(frame.path("-/cluster")) { "nodes" } " up" }
                (copies(backups))
                p {
                    b { @if sites.is_empty() { "none" } @else { (replication.rules.len().max(replication.sites.len())) } }
                    a href=(frame.path("-/admin/replication")) { "replication" }
                    @for site in &sites { small { (site) } }
                }
            }
        }
    }
}

fn copies(backups: &Backups) -> Markup {
    let absent = if backups.failure.is_some() { "unknown" } else { "none" };
    html! {
        p {
            b { @if let Some(moment) = backups.restorable { (ago(moment)) } @else { (absent) } }
            "latest restore point"
        }
        p { @match &backups.second_store {
            None => { b { (absent) } "second store" }
            Some(second) => @match second.last.as_ref().filter(|_| second.is_whole) {
                Some(moment) => { b { (ago(Time(moment.wall))) } "latest complete copy in the second store" }
                None => {
                    b { "not confirmed" } "complete copy in the second store"
                    small { (size(second.copied_bytes)) " of " (size(second.all_bytes)) " copied" }
                }
            },
        } }
    }
}

fn security(frame: &Frame, security: &Security) -> Markup {
    html! {
        div.halves {
            section.card {
                h2 { "Images by highest severity " span.soft { "updated " (ago(security.counted)) } }
                @if let Some(coverage) = &security.coverage {
                    (ranking::totals(security.findings))
                    p.bar.soft {
                        span { (count(coverage.scanned, "image")) " scanned." @for gap in gaps(coverage) { " " (sentence(&gap)) } }
                        a.btn href=(frame.query(findings::PATH, &[("by", "cve")])) { "Vulnerabilities" }
                    }
                } @else {
                    p.text { "No vulnerability data. No images have been scanned yet." }
                }
            }
            section.card { h2 { "Blocked images in use" } ul.plain {
                @for blocked in &security.blocked_running { li { div {
                    a href=(frame.path(&blocked.image)) { (blocked.image) } " " span.tag.bad { "blocked" }
                    " " span.soft { "running in " (blocked.runs.join(", ")) }
                    small { (blocked.reason) }
                } } }
                @if security.may_have_more_blocked { li.warn { "This list may be incomplete." } }
                @else if security.blocked_running.is_empty() { li.soft { "No blocked images are reported as running." } }
            } }
        }
    }
}

fn history(recorded: &[Day]) -> Markup {
    let Some((first, newest)) = recorded.first().zip(recorded.last()) else {
        return html! { p.card.text.soft { "No data yet. Charts appear after the first push." } };
    };
    let mut days = sample_history::before(first);
    let has_samples = !days.is_empty();
    days.extend_from_slice(recorded);

    html! {
        section.card {
            h2 {
                "Last 90 days " span.soft { "recorded since " (charts::date(first.start)) }
                @if has_samples { " " span.tag.warn { "earlier days are sample data" } }
            }
            div.three.text { @for series in &SERIES { div {
                p.facts { (series.title) " today: " b { ((series.format)((series.value)(newest))) } }
                (charts::bars(series, &days))
            } } }
            details.numbers {
                summary { "Show data" }
                table {
                    thead { tr { th scope="col" { "Day (UTC)" } @for series in &SERIES { th.num scope="col" { (series.title) } } } }
                    tbody { @for day in days.iter().rev() { tr {
                        td { (charts::date(day.start)) }
                        @for series in &SERIES { td.num { ((series.format)((series.value)(day))) } }
                    } } }
                }
            }
        }
    }
}

fn namespaces(frame: &Frame, title: &str, ranked: &[NamespaceUsage], figure: fn(&NamespaceUsage) -> Markup) -> Markup {
    html! {
        section.card { h2 { (title) } ul.plain {
            @for usage in ranked { li {
                span { a href=(frame.path(&format!("-/namespaces/{}", usage.name))) { (usage.name) } }
                span.num { (figure(usage)) }
            } }
            @if ranked.is_empty() { li.soft { "No namespaces to show." } }
        } }
    }
}
