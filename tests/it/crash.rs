//! The power fails at any moment, for one node or for all of them and the store. Disks then lose what was not synced, or keep a
//! part of it. No acknowledged content may be lost.

use crate::churn::{churn, number, rest_max, seed, start};
use flotilla_tests::{
    bucket::Store,
    churn::{GC_SECTION, Plan, faults::Fault, report::Report, site::Site},
    cluster::Cluster,
};
use std::time::Duration;

/// Number of power failures: `FLOTILLA_CRASHES`, else 10; 1000 before a release.
fn crashes() -> u64 {
    number("FLOTILLA_CRASHES").unwrap_or(10)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root, fuse, haproxy"]
async fn nothing_promised_is_lost_wherever_the_power_fails() {
    let plan = Plan {
        workers: 6,
        rest_max: rest_max(),
        length: Duration::ZERO,
        seed: seed(),
        faults: &[Fault::PowerLoss, Fault::Blackout, Fault::BrokenDisk],
        faults_min: crashes(),
        pause_max: Duration::from_millis(500),
        huge_in: 200,
    };
    let mut site = Site::from(Cluster::builder().sections(GC_SECTION).prepare().unwrap());
    site.add_disks().unwrap();
    start(&mut site).await;
    let store = Store::of(&site.cluster.storage, None);
    let lacks = |report: &Report| {
        let steps = ["pushes done", "images pulled and verified"];
        steps.into_iter().find(|step| report.of(step) < plan.faults_min).map(str::to_owned)
    };
    churn(plan, site, store, lacks, || {}).await;
}
