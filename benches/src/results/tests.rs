use super::*;

/// A report in which Flotilla's manifest GETs have this p99 in one phase of ten seconds.
fn report(phase: Phase, p99_ms: f64) -> Report {
    let stats = OperationStats {
        count: 400,
        p50_ms: 1.0,
        p90_ms: 2.0,
        p99_ms,
        max_ms: 2_000.0,
        max_ms_by_second: BTreeMap::from([(0, 3.0), (1, 2_000.0)]),
        ..OperationStats::default()
    };
    let resources = Resources { cpu_seconds: 5.0, blobs_deleted: Some(9_000), ..Resources::default() };
    let result = PhaseResult {
        seconds: 10.0,
        operations: BTreeMap::from([(Operation::ManifestGet, stats)]),
        resources: Some(resources),
        killed_at_second: None,
    };

    let mut report = Report::new(7, BTreeMap::new());
    report.registries.push(RegistryResult {
        name: "flotilla".to_owned(),
        phases: BTreeMap::from([(phase, result)]),
        ..RegistryResult::default()
    });
    report
}

fn only_result(report: &mut Report) -> &mut PhaseResult {
    report.registries[0].phases.values_mut().next().unwrap()
}

fn with_error(phase: Phase, kind: &str) -> Report {
    let mut report = report(phase, 5.0);
    only_result(&mut report).operations.values_mut().next().unwrap().errors.insert(kind.to_owned(), 3);
    report
}

/// The markdown without the padding of its cells.
fn unpadded(markdown: &str) -> String {
    markdown.split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

#[test]
fn a_written_report_reads_back() {
    let directory = tempfile::tempdir().unwrap();
    let written = report(Phase::Gc, 1_600.0);

    Output::new(&directory.path().join("v0.4")).unwrap().write(&written).unwrap();

    let read = Report::read(&directory.path().join("v0.4.json")).unwrap();
    assert_eq!(read.to_text(), written.to_text());
    assert!(Report::read(&directory.path().join("v0.4.html")).is_err());
    assert!(Output::new(&directory.path().join("missing/report")).is_err());
}

#[test]
fn a_comparison_has_both_figures_and_their_ratio() {
    let mut new = report(Phase::Gc, 16.0);
    new.seed = 8;

    let text = unpadded(&compare(&report(Phase::Gc, 1_600.0), &new).unwrap());

    assert!(text.contains("| manifest-get | 1.00 → 1.00 | 1600 → 16.0 | 0.010 |"), "{text}");
    assert!(text.contains("| blobs deleted per second | 900 → 900 | 1.000 |"), "{text}");
    assert!(text.contains("| seed | 7 | 8 |"), "{text}");
    assert!(!text.contains("| machine |"), "{text}");
}

#[test]
fn a_comparison_names_the_phases_that_only_one_report_has() {
    let steady = report(Phase::Steady, 5.0);
    let gc = report(Phase::Gc, 5.0);
    let mut both = steady.clone();
    both.registries[0].phases.extend(gc.registries[0].phases.clone());

    assert!(compare(&both, &steady).unwrap().contains("Only in the old report: flotilla, gc."));
    assert!(compare(&steady, &both).unwrap().contains("Only in the new report: flotilla, gc."));
    assert!(compare(&steady, &gc).is_err());
}

#[test]
fn the_page_has_plots_and_figures_and_escapes_text() {
    let mut report = report(Phase::Gc, 1_600.0);
    report.registries[0].version = Some("<script>".to_owned());

    let page = page::render(&report).unwrap();

    assert_eq!(page.matches("<svg").count(), 2);
    assert!(page.contains(">1600<") && page.contains("during garbage collection"));
    assert!(!page.contains("<script") && !page.contains("src=") && !page.contains("href="));
}

#[test]
fn a_phase_without_operations_renders() {
    let mut report = report(Phase::Steady, 5.0);
    only_result(&mut report).operations.clear();

    assert!(page::render(&report).is_ok());
}

#[test]
fn errors_and_a_saturated_machine_are_pointed_out() {
    let mut report = with_error(Phase::Steady, "status_503");
    only_result(&mut report).resources.as_mut().unwrap().machine_busy = 0.95;

    let text = report.to_text();

    assert!(text.contains("3 of 400 manifest-get failed with status_503"), "{text}");
    assert!(text.contains("nearly saturated"), "{text}");
}

#[test]
fn a_failover_excuses_errors_but_not_lost_data() {
    assert!(with_error(Phase::Failover, "status_503").check().is_ok());
    assert!(with_error(Phase::Failover, "status_404").check().is_err());
    assert!(with_error(Phase::Failover, "bytes_differ").check().is_err());
    assert!(with_error(Phase::Gc, "status_503").check().is_err());
}
