//! The figures of a report as tables, and their markdown.

use super::{Measured, Operation, OperationStats, Phase, PhaseResult, Report};
use crate::suite::figure;
use clap::ValueEnum as _;

const MIB: f64 = (1 << 20) as f64;
/// From this share of busy time on, waits for a core are a large part of the latencies.
const MACHINE_BUSY_MAX: f64 = 0.8;

pub(super) struct Table {
    pub head: Vec<String>,
    pub rows: Vec<Vec<String>>,
    /// The first columns have text and are aligned left. The others have numbers.
    pub text_columns: usize,
}

impl Table {
    pub(super) fn new(head: &[&str], text_columns: usize) -> Self {
        Self { head: head.iter().map(|cell| (*cell).to_owned()).collect(), rows: Vec::new(), text_columns }
    }

    /// Markdown with padded cells, so that it is also readable in a terminal.
    pub(super) fn to_markdown(&self) -> String {
        let all_rows = || std::iter::once(&self.head).chain(&self.rows);
        let width_of = |column: usize| all_rows().map(|row| row[column].chars().count()).fold(3, usize::max);
        let widths: Vec<usize> = (0..self.head.len()).map(width_of).collect();

        let line = |cells: &Vec<String>| {
            let padded = cells.iter().zip(&widths).enumerate().map(|(column, (cell, width))| {
                if column < self.text_columns { format!("{cell:<width$}") } else { format!("{cell:>width$}") }
            });
            format!("| {} |", padded.collect::<Vec<_>>().join(" | "))
        };
        let rule = widths.iter().enumerate().map(|(column, width)| {
            if column < self.text_columns { "-".repeat(*width) } else { "-".repeat(width - 1) + ":" }
        });

        let mut lines: Vec<String> = all_rows().map(line).collect();
        lines.insert(1, line(&rule.collect()));
        lines.join("\n")
    }
}

impl Report {
    /// The tables of all phases, as markdown.
    pub(crate) fn to_text(&self) -> String {
        let mut blocks = Vec::new();
        for phase in Phase::value_variants() {
            let results = self.results_of(*phase);
            if results.is_empty() {
                continue;
            }

            blocks.push(format!("## {}", phase.title()));
            blocks.push(latencies(&results).to_markdown());
            blocks.extend(resources(&results).as_ref().map(Table::to_markdown));
            blocks.extend(warnings(&results));
        }
        blocks.join("\n\n")
    }

    /// Names and values that identify the run.
    pub(super) fn facts(&self) -> Vec<(String, String)> {
        let mut facts = vec![("machine".to_owned(), self.machine.to_string())];
        facts.extend(self.commit.clone().map(|commit| ("commit".to_owned(), commit)));
        facts.push(("load generator".to_owned(), self.generator.clone()));
        for registry in &self.registries {
            facts.extend(registry.version.clone().map(|version| (registry.name.clone(), version)));
        }
        facts.push(("seed".to_owned(), self.seed.to_string()));
        facts.extend(self.settings.iter().map(|(name, value)| (name.replace('_', " "), value.clone())));
        facts.extend(self.aborted.clone().map(|error| ("aborted".to_owned(), error)));
        facts
    }
}

impl OperationStats {
    pub(super) fn failed(&self) -> u64 {
        self.errors.values().sum()
    }
}

impl PhaseResult {
    /// The resource figures with their labels. Counters are rates, so that phases of different lengths can be compared.
    pub(super) fn resource_figures(&self) -> Vec<(&'static str, Option<f64>)> {
        let Some(resources) = &self.resources else { return Vec::new() };
        let per_second = |count: u64| count as f64 / self.seconds;
        let percent_of_core = |cpu_seconds: f64| 100.0 * cpu_seconds / self.seconds;
        let content_bytes: u64 = self.operations.values().map(|stats| stats.bytes).sum();

        vec![
            ("CPU of the nodes (% of a core)", Some(percent_of_core(resources.cpu_seconds))),
            ("peak memory of the nodes (MiB)", Some(resources.peak_memory_bytes as f64 / MIB)),
            ("fsyncs per second", resources.disk.map(|disk| per_second(disk.fsyncs))),
            ("synced pages per second", resources.disk.map(|disk| per_second(disk.synced_pages))),
            ("disk I/Os per second", resources.disk.map(|disk| per_second(disk.ios))),
            ("bucket requests per second", Some(per_second(resources.bucket_requests.values().sum()))),
            ("blobs deleted per second", resources.blobs_deleted.map(per_second)),
            ("content transferred (MiB per second)", Some(per_second(content_bytes) / MIB)),
            ("CPU of the bucket (% of a core)", Some(percent_of_core(resources.bucket_cpu_seconds))),
            ("CPU of the load generator (% of a core)", Some(percent_of_core(resources.generator_cpu_seconds))),
            ("CPU of the whole machine (% busy)", Some(100.0 * resources.machine_busy)),
        ]
    }
}

/// A row for each operation and registry.
pub(super) fn latencies(results: &[Measured<'_>]) -> Table {
    let head = ["operation", "registry", "count", "p50 (ms)", "p90 (ms)", "p99 (ms)", "max (ms)", "retries", "errors"];
    let mut table = Table::new(&head, 2);
    for operation in Operation::value_variants() {
        for measured in results {
            let Some(stats) = measured.result.operations.get(operation) else { continue };

            let mut row = vec![operation.to_string(), measured.name.to_owned(), stats.count.to_string()];
            row.extend([stats.p50_ms, stats.p90_ms, stats.p99_ms, stats.max_ms].map(figure));
            row.extend([stats.retries.to_string(), stats.failed().to_string()]);
            table.rows.push(row);
        }
    }
    table
}

/// A column for each registry; `None` if the servers were not watched.
pub(super) fn resources(results: &[Measured<'_>]) -> Option<Table> {
    let mut table = Table::new(&["resource"], 1);
    table.head.extend(results.iter().map(|measured| measured.name.to_owned()));

    let columns: Vec<_> = results.iter().map(|measured| measured.result.resource_figures()).collect();
    for (index, (label, _)) in columns.first()?.iter().enumerate() {
        let values: Vec<Option<f64>> = columns.iter().map(|column| column.get(index)?.1).collect();
        if values.iter().any(Option::is_some) {
            let cells = values.into_iter().map(|value| value.map_or("n/a".to_owned(), figure));
            table.rows.push(std::iter::once((*label).to_owned()).chain(cells).collect());
        }
    }
    (!table.rows.is_empty()).then_some(table)
}

/// Sentences about errors, and about figures that cannot be trusted.
pub(super) fn warnings(results: &[Measured<'_>]) -> Vec<String> {
    let mut warnings = Vec::new();
    for Measured { name, result, .. } in results {
        for (operation, stats) in &result.operations {
            for (kind, count) in &stats.errors {
                warnings.push(format!("{name}: {count} of {} {operation} failed with {kind}.", stats.count));
            }
        }

        let is_saturated = result.resources.as_ref().is_some_and(|used| used.machine_busy > MACHINE_BUSY_MAX);
        if is_saturated {
            warnings
                .push(format!("{name}: the machine was nearly saturated, so the latencies include waits for a core."));
        }
    }
    warnings
}
