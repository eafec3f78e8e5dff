//! The report as one HTML page, without scripts or external files.

use super::{
    Phase, Report, plots,
    tables::{self, Table},
};
use anyhow::Result;
use clap::ValueEnum as _;
use maud::{DOCTYPE, Markup, PreEscaped, html};

const STYLE: &str = "
body { font: 15px/1.5 system-ui, sans-serif; color: #222; background: #fff; max-width: 920px; margin: 2em auto; padding: 0 1em }
h2 { margin-top: 2em; border-bottom: 1px solid #ccc }
table { border-collapse: collapse; margin: 1em 0 }
th, td { padding: 2px 10px; border-bottom: 1px solid #e4e4e4; text-align: left; vertical-align: top }
.number { text-align: right; font-variant-numeric: tabular-nums }
.warning { border-left: 4px solid #d55e00; padding-left: 0.7em; white-space: pre-wrap }
svg { max-width: 100%; height: auto }
";

pub(super) fn render(report: &Report) -> Result<String> {
    let phases = Phase::value_variants().iter().map(|phase| section(report, *phase)).collect::<Result<Vec<_>>>()?;
    let page = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                title { "Registry benchmark" }
                style { (PreEscaped(STYLE)) }
            }
            body {
                h1 { "Registry benchmark" }
                @if report.aborted.is_some() {
                    p.warning { "The run was aborted, so this report is incomplete." }
                }
                table {
                    @for (name, value) in report.facts() {
                        tr { th { (name) } td { (value) } }
                    }
                }
                p {
                    "Latency counts from when an operation was due, and includes retries and failed operations. "
                    "A blob push is a POST, a PATCH and a PUT; upload-start is its POST alone. "
                    "Figures of the nodes are sums of all nodes."
                }
                @for registry in report.registries.iter().filter(|registry| !registry.notes.is_empty()) {
                    h3 { "Notes on " (registry.name) }
                    ul { @for note in &registry.notes { li { (note) } } }
                }
                @for phase in phases { (phase) }
            }
        }
    };
    Ok(page.into_string())
}

fn section(report: &Report, phase: Phase) -> Result<Markup> {
    let results = report.results_of(phase);
    if results.is_empty() {
        return Ok(html! {});
    }

    Ok(html! {
        h2 { (phase.title()) }
        @for warning in tables::warnings(&results) { p.warning { (warning) } }
        (PreEscaped(plots::percentiles(&results)?))
        @if phase != Phase::Docker { (PreEscaped(plots::timeline(&results)?)) }
        (table(&tables::latencies(&results)))
        @if let Some(resources) = tables::resources(&results) { (table(&resources)) }
    })
}

fn table(table: &Table) -> Markup {
    let is_number = |column: usize| column >= table.text_columns;
    html! {
        table {
            tr { @for (column, cell) in table.head.iter().enumerate() { th.number[is_number(column)] { (cell) } } }
            @for row in &table.rows {
                tr { @for (column, cell) in row.iter().enumerate() { td.number[is_number(column)] { (cell) } } }
            }
        }
    }
}
