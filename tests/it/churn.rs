//! No acknowledged content is lost while a site suffers faults and garbage collection runs, and no garbage is left.

use crate::garage;
use flotilla_tests::{
    bucket::Store,
    churn::{self, Ended, GC_SECTION, Plan, faults, report::Report, site::Site, worker::GIVEN_UP},
    cluster::{Cluster, Node, Storage},
    faulty_s3::{Fault, FaultyS3, Rates, operation::Operation},
    garage::Garage,
    haproxy::Haproxy,
    netns::Network,
    wait_for,
};
use std::time::Duration;

/// Largest share (one in this many) of pushes over the deadline, of reads without a response, and of objects given up after a
/// lost response. Most faults concern one node of four, with pauses between them. A higher share must have other causes, and
/// such a run would say little about collection.
const SHARE_MAX: u64 = 5;
/// Minimum duration of the run with a faulty store. Many of its blobs are multipart uploads, since most faults concern those.
const FAULTS: Duration = Duration::from_secs(90);
/// Minimum number of pushes for each planned second. They leave about twice as much garbage as a run must collect.
const PUSHES_A_SECOND: u64 = 5;
/// A run with faults needs one for this number of planned seconds.
const SECONDS_A_FAULT: u64 = 30;

/// A number from the environment.
pub fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().and_then(|text| text.parse().ok())
}

/// Duration of the load: `FLOTILLA_CHURN_SECONDS`, else 60 s; 1800 before a release.
fn length() -> Duration {
    Duration::from_secs(number("FLOTILLA_CHURN_SECONDS").unwrap_or(60))
}

/// Longest rest of a client: `FLOTILLA_CHURN_REST_MS`, else 200 ms. With 0, a run takes all cores of a small machine.
pub fn rest_max() -> Duration {
    Duration::from_millis(number("FLOTILLA_CHURN_REST_MS").unwrap_or(200))
}

/// Seed of the run: `FLOTILLA_CHURN_SEED`, else a new one.
pub fn seed() -> u64 {
    let seed = number("FLOTILLA_CHURN_SEED").unwrap_or_else(rand::random);
    println!("FLOTILLA_CHURN_SEED={seed}");
    seed
}

/// Starts the nodes; abandoned uploads expire during the run.
pub async fn start(site: &mut Site) {
    let cluster = &mut site.cluster;
    for node in &mut cluster.nodes {
        node.environment.push(("REGISTRY_STORAGE_MAINTENANCE_UPLOADPURGING_AGE".to_owned(), "30s".to_owned()));
    }
    // Three nodes form the cluster, and others join it.
    for node in &mut cluster.nodes[..3] {
        node.start().unwrap();
    }
    cluster.wait_ready().await;
    for spare in 3..cluster.nodes.len() {
        cluster.restart(spare).await.unwrap();
    }
    // Until the leader has written the configured delays to the log, the default ones of a day apply to all deletions.
    let node = &cluster.nodes[0];
    wait_for("the delays to hold", Duration::from_secs(60), || async {
        let status = churn::gc_status(node).await.ok()?;
        (status["delays"]["grace_ms"] == 30_000).then_some(())
    })
    .await;
}

/// Makes the nodes merge each blob that comes in chunks. No client of the test is in the network that is redirected.
fn merge_chunks(site: &mut Site) {
    for node in &mut site.cluster.nodes {
        for (key, value) in [("DISABLE", "false"), ("ABOVE", "0B"), ("NETWORKS", "[192.0.2.0/24]")] {
            node.environment.push((format!("REGISTRY_STORAGE_REDIRECT_{key}"), value.to_owned()));
        }
    }
}

/// Runs the plan on a started site and checks the result.
pub async fn churn(
    plan: Plan,
    mut site: Site,
    store: Store,
    lacks: impl Fn(&Report) -> Option<String>,
    at_the_end: impl FnOnce(),
) -> Ended {
    let balancer = Haproxy::start(&site.cluster.addresses()).await.unwrap();
    let ended = churn::run(plan, &mut site, &balancer.listen, lacks).await.unwrap();
    at_the_end();
    let report = &ended.world.report;
    println!("{report}");
    let checked = ended.check(&site.cluster, &store).await;
    println!("{}", summary(&ended));
    assert!(report.violations().is_empty(), "{:#?}", report.violations());
    checked.unwrap();
    site.cluster.wait_equal_hash().await;
    // This comes last, so that even a run that did too little shows whether anything was lost.
    assert_eq!(
        report.of(faults::INCOMPLETE),
        0,
        "nothing was lost, but the run did too little; see \"still lacks\" above"
    );
    let should_merge = |node: &Node| node.environment.iter().any(|(key, _)| key.ends_with("REDIRECT_NETWORKS"));
    let has_merged = |node: &Node| node.log_text().contains("merged the chunks");
    assert_eq!(site.cluster.nodes.iter().any(has_merged), site.cluster.nodes.iter().any(should_merge));
    ended
}

fn summary(ended: &Ended) -> String {
    let (of, collected) = (|what| ended.world.report.of(what), |what| ended.collection.of(what));
    format!(
        "CHURN {} s: {} faults; {} of {} pushes ({} over the deadline), {} pulls, {} deletes of manifests and tags, {} \
         of repositories; attempts: {} answered 5xx, {} not answered; {} things given up; {} requests on shared tags; \
         collected: {} blobs, {} manifests, {} objects deleted, {} strays, {} hours swept; {} uploads aborted by the \
         sweep; {} verifications under load; {} violations",
        ended.length.as_secs(),
        of(faults::HAPPENED),
        of("pushes done"),
        of("pushes begun"),
        of("pushes over the deadline"),
        of("images pulled and verified"),
        of("tags deleted") + of("manifests deleted"),
        of("repositories deleted"),
        of("attempts answered 5xx or 429"),
        of("attempts without an answer"),
        of(GIVEN_UP),
        ended.checked,
        collected("blobs_collected"),
        collected("manifests_removed"),
        collected("objects_deleted"),
        collected("strays_deleted"),
        collected("hours_swept"),
        collected("uploads_aborted"),
        of("verifications under load"),
        ended.world.report.violations().len(),
    )
}

/// Activity that a run needs to be meaningful, and has not had yet.
fn lacks_activity(plan: &Plan, report: &Report) -> Option<String> {
    if report.of("pushes done") < PUSHES_A_SECOND * plan.length.as_secs() {
        return Some("pushes".to_owned());
    }
    if !plan.faults.is_empty() && report.of(faults::HAPPENED) * SECONDS_A_FAULT < plan.length.as_secs() {
        return Some("faults".to_owned());
    }
    let steps = [
        "images pushed again",
        "indexes pushed",
        "referrers pushed",
        "blobs mounted",
        "blobs skipped after HEAD",
        "tags moved or added",
        "tags deleted",
        "manifests deleted",
        "repositories deleted",
        "uploads abandoned or cancelled",
        "images pulled and verified",
        "tags undeleted",
        "manifests undeleted",
        "verifications under load",
        "policies applied",
        "scans recorded",
        "collection paused by the operator",
    ];
    steps.into_iter().find(|step| report.of(step) == 0).map(str::to_owned)
}

/// A fault that the store has not had yet.
fn lacks_fault(proxy: &FaultyS3) -> Option<String> {
    let counters = proxy.counters();
    if let Some(fault) = Fault::ALL.into_iter().find(|fault| counters.of_fault(*fault) == 0) {
        return Some(format!("the fault {fault:?}"));
    }
    // Uploads that the server does not know about: one created before the upload that it completes, and one after it.
    let is_missing = |fault: &Fault| !counters.faults.contains_key(&(Operation::CreateMultipartUpload, *fault));
    [Fault::LostAnswer, Fault::Twice].into_iter().find(is_missing).map(|fault| format!("an upload with {fault:?}"))
}

/// Checks that the faults did not hide too much of the run.
fn is_churn(plan: &Plan, ended: &Ended) {
    let report = &ended.world.report;
    let (begun, late) = (report.of("pushes begun"), report.of("pushes over the deadline"));
    assert!(late * SHARE_MAX <= begun, "{late} of {begun} pushes took longer than the promise allows for");
    let (pulls, silent) = (report.of("images pulled and verified"), report.of("reads without an answer"));
    assert!(silent * SHARE_MAX <= pulls, "{silent} reads had no answer, and only {pulls} pulls had");
    let (done, given_up) = (report.of("pushes done"), report.of(GIVEN_UP));
    assert!(given_up * SHARE_MAX <= done, "{given_up} things were given up, and only {done} pushes done");
    let (blobs, objects) = (ended.collection.of("blobs_collected"), ended.collection.of("objects_deleted"));
    let planned = plan.length.as_secs();
    assert!(blobs >= planned && objects >= blobs, "only {blobs} blobs were collected and {objects} objects deleted");
}

/// A site of four nodes, with every kind of fault.
async fn fragile(garage: &Garage) -> (Site, Store) {
    let mut storage = Storage::garage(garage).await.unwrap();
    let mut network = Network::new(4).unwrap();
    let Storage::S3 { endpoint, .. } = &mut storage else { unreachable!("a bucket") };
    *endpoint = network.forward(endpoint).await.unwrap();
    let builder =
        Cluster::builder().sections(GC_SECTION).hosts(network.addresses()).cluster_section(&network.section().unwrap());
    let store = Store::of(&storage, Some(&garage.s3));
    let mut cluster = builder.storage(storage).prepare().unwrap();
    cluster.add().unwrap();
    let mut site = Site::from(cluster);
    site.join(network);
    site.add_disks().unwrap();
    site.add_clocks();
    merge_chunks(&mut site);
    start(&mut site).await;
    (site, store)
}

/// `FLOTILLA_CHURN_FAULTS` is the smallest number of faults; 1000 before a release. `FLOTILLA_CHURN_PAUSE` is the longest pause
/// between two of them, in seconds.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs root, fuse, garage, haproxy, ip, iptables, libfaketime"]
async fn nothing_promised_is_lost_while_a_site_suffers_faults_and_collection_runs() {
    let garage = garage().await;
    let plan = Plan {
        workers: 12,
        rest_max: rest_max(),
        length: length(),
        seed: seed(),
        faults: faults::Fault::ALL,
        faults_min: number("FLOTILLA_CHURN_FAULTS").unwrap_or(0),
        pause_max: Duration::from_secs(number("FLOTILLA_CHURN_PAUSE").unwrap_or(6)),
        huge_in: 120,
    };
    let (site, store) = fragile(&garage).await;
    let lacks = |report: &Report| lacks_activity(&plan, report);
    let ended = churn(plan, site, store, lacks, || {}).await;
    is_churn(&plan, &ended);
    assert!(garage.requests().await.unwrap().create > 0, "the store saw no upload in parts");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs garage, haproxy"]
async fn nothing_promised_is_lost_on_a_store_that_fails() {
    let garage = garage().await;
    let plan = Plan {
        workers: 8,
        rest_max: rest_max(),
        length: (length() / 5).max(FAULTS),
        seed: seed(),
        faults: &[],
        faults_min: 0,
        pause_max: Duration::from_secs(1),
        huge_in: 25,
    };
    let (proxy, storage) = behind_faults(&garage, plan.seed).await;
    // The final check reads the store directly, without the proxy.
    let store = Store::of(&storage, Some(&garage.s3));
    let mut site = Site::from(Cluster::builder().storage(storage).sections(GC_SECTION).prepare().unwrap());
    start(&mut site).await;
    proxy.set(Rates::some());
    let lacks = |report: &Report| lacks_activity(&plan, report).or(lacks_fault(&proxy));
    let ended = churn(plan, site, store, lacks, || {
        proxy.set(Rates::none());
        println!("{}", proxy.counters());
    })
    .await;
    is_churn(&plan, &ended);
}

async fn behind_faults(garage: &Garage, seed: u64) -> (FaultyS3, Storage) {
    let proxy = FaultyS3::start(&garage.s3, seed).await.unwrap();
    let Storage::S3 { bucket, access_key, secret_key, .. } = Storage::garage(garage).await.unwrap() else {
        unreachable!()
    };
    let storage = Storage::S3 { endpoint: proxy.listen.clone(), bucket, access_key, secret_key };
    (proxy, storage)
}
