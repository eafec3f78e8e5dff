//! Compares two reports.

use super::{PhaseResult, Report, tables::Table};
use crate::suite::figure;
use anyhow::{Result, ensure};
use std::collections::{BTreeMap, BTreeSet};

/// Markdown with the differences in the setup, and the figures of each registry and phase that both reports have.
pub(crate) fn compare(old: &Report, new: &Report) -> Result<String> {
    let mut blocks = Vec::new();
    let mut unmatched = Vec::new();
    for registry in &old.registries {
        for (phase, old_result) in &registry.phases {
            let Some(new_result) = find(new, &registry.name, *phase) else {
                unmatched.push(format!("Only in the old report: {}, {phase}.", registry.name));
                continue;
            };

            blocks.push(format!("## {}: {}", registry.name, phase.title()));
            blocks.push(latencies(old_result, new_result).to_markdown());
            blocks.extend(resources(old_result, new_result).as_ref().map(Table::to_markdown));
        }
    }
    ensure!(!blocks.is_empty(), "the reports have no registry and phase in common");

    for registry in &new.registries {
        for phase in registry.phases.keys().filter(|phase| find(old, &registry.name, **phase).is_none()) {
            unmatched.push(format!("Only in the new report: {}, {phase}.", registry.name));
        }
    }

    let differences = differences(old, new);
    if !differences.rows.is_empty() {
        blocks.insert(0, format!("## Differences in the setup\n\n{}", differences.to_markdown()));
    }
    blocks.extend(unmatched);
    Ok(blocks.join("\n\n"))
}

fn find<'a>(report: &'a Report, name: &str, phase: super::Phase) -> Option<&'a PhaseResult> {
    report.registries.iter().find(|registry| registry.name == name)?.phases.get(&phase)
}

fn differences(old: &Report, new: &Report) -> Table {
    let old = BTreeMap::from_iter(old.facts());
    let new = BTreeMap::from_iter(new.facts());
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();

    let mut table = Table::new(&["", "old", "new"], 3);
    for name in names.into_iter().filter(|name| old.get(*name) != new.get(*name)) {
        // The error of an aborted run may continue with the tail of a log.
        let cell = |value: Option<&String>| value.and_then(|text| text.lines().next()).unwrap_or("n/a").to_owned();
        table.rows.push(vec![name.clone(), cell(old.get(name)), cell(new.get(name))]);
    }
    table
}

fn latencies(old: &PhaseResult, new: &PhaseResult) -> Table {
    let mut table = Table::new(&["operation", "p50 (ms)", "p99 (ms)", "p99, new / old", "max (ms)", "errors"], 1);
    for (operation, old) in &old.operations {
        let Some(new) = new.operations.get(operation) else { continue };
        table.rows.push(vec![
            operation.to_string(),
            change(old.p50_ms, new.p50_ms),
            change(old.p99_ms, new.p99_ms),
            ratio(old.p99_ms, new.p99_ms),
            change(old.max_ms, new.max_ms),
            format!("{} → {}", old.failed(), new.failed()),
        ]);
    }
    table
}

fn resources(old: &PhaseResult, new: &PhaseResult) -> Option<Table> {
    let mut table = Table::new(&["resource", "old → new", "new / old"], 1);
    for ((label, old), (_, new)) in old.resource_figures().into_iter().zip(new.resource_figures()) {
        if let (Some(old), Some(new)) = (old, new) {
            table.rows.push(vec![label.to_owned(), change(old, new), ratio(old, new)]);
        }
    }
    (!table.rows.is_empty()).then_some(table)
}

fn change(old: f64, new: f64) -> String {
    format!("{} → {}", figure(old), figure(new))
}

fn ratio(old: f64, new: f64) -> String {
    if old > 0.0 { format!("{:.3}", new / old) } else { "n/a".to_owned() }
}
