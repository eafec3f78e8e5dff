//! Costs of backup, events, the cache, the policy, the web page, an adoption and a new member. These measurements need the machine for themselves, so only
//! `tests/run.sh costs` runs them. Each prints all of its figures, and then fails if one has become worse by a half. A speed is always
//! a ratio to a baseline from the same test, so that a slow machine passes.

mod findings;
mod pages;
mod teams;

use crate::{
    access::apply,
    garage, on_garage,
    stateless::Secured,
    storage::store_of,
    web::{Site, page},
};
use flotilla_proto::audit::{self, End, Line};
use flotilla_tests::{
    bucket::Store,
    cluster::{Cluster, Node, Storage},
    http::{Client, digest_of, full, manifest},
    process::run,
    receiver::{Reaction, Receiver},
    upstream::Debian,
    wait_for,
};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    hint::black_box,
    process::Command,
    time::{Duration, Instant},
};

const LIMIT: Duration = Duration::from_secs(900);

/// Names of the figures that are above their limits.
#[derive(Default)]
struct Results(Vec<&'static str>);

impl Results {
    /// A ratio of two measurements, and its usual value in `benches/README.md`.
    fn ratio(&mut self, name: &'static str, value: f64, usual: f64) {
        self.add(name, value, usual * 1.5);
    }

    /// Like [`Self::ratio`], for a figure that we want to improve. Missing the goal is reported, but is no failure.
    fn ratio_with_goal(&mut self, name: &'static str, value: f64, usual: f64, goal: f64) {
        self.ratio(name, value, usual);
        if value > goal {
            println!("Goal missed: {name} should be at most {goal:.2}");
        }
    }

    /// A figure with a limit of its own, which is at least half above its usual value.
    fn add(&mut self, name: &'static str, value: f64, limit: f64) {
        println!("{name}: {value:.2} (limit {limit:.2})");
        self.0.extend((!(..=limit).contains(&value)).then_some(name));
    }

    fn check(self) {
        assert!(self.0.is_empty(), "above their limits: {:?}", self.0);
    }
}

fn quantile(mut values: Vec<f64>, percent: usize) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() * percent / 100]
}

async fn seconds<T>(work: impl Future<Output = T>) -> f64 {
    let begun = Instant::now();
    work.await;
    begun.elapsed().as_secs_f64()
}

async fn single(sections: &str) -> Cluster {
    Cluster::builder().nodes(1).sections(sections).start().await.unwrap()
}

/// Runs `flotilla-load` against a node, and returns the figure at a path of its result.
async fn load(address: &str, arguments: &str, figure: &str) -> f64 {
    load_at(&format!("http://{address}"), arguments, figure).await
}

async fn load_at(url: &str, arguments: &str, figure: &str) -> f64 {
    let mut command = Command::new(flotilla_tests::programs::built("flotilla-load"));
    command.args(["run", "--url", url]).args(arguments.split(' '));
    let outcome: Value = serde_json::from_str(&run(&mut command, LIMIT).await.unwrap()).unwrap();
    outcome.pointer(figure).and_then(Value::as_f64).unwrap()
}

/// CPU time for an operation with these sections, as a multiple of that without them. The speed of a shared machine changes within
/// seconds, so this is the median of many short turns, on several pairs of new nodes.
async fn cpu_ratio(sections: &str, scenario: &str) -> f64 {
    cpu_ratio_of(async || [single("").await, single(sections).await], scenario).await
}

/// The same for the second node of a pair, as a multiple of the first. `scenario` can have further arguments.
async fn cpu_ratio_of(pair: impl AsyncFn() -> [Cluster; 2], scenario: &str) -> f64 {
    let mut ratios = Vec::new();
    for _ in 0..4 {
        let mut clusters = pair().await;
        for turn in 0..14 {
            let mut cpu = [0.0; 2];
            for side in [turn % 2, 1 - turn % 2] {
                let node = &mut clusters[side].nodes[0];
                let arguments =
                    format!("--scenario {scenario} --warmup 0.05 --seconds 0.3 --pid {}", node.process().pid());
                cpu[side] = load(&node.http, &arguments, "/cpu_us_per_op").await;
            }
            ratios.push(cpu[1] / cpu[0]);
        }
    }
    quantile(ratios, 50)
}

/// Times of pushes of small images, for two registries that take turns.
async fn push_times(clients: [Client; 2], pushes: usize) -> [Vec<f64>; 2] {
    let mut times = [Vec::new(), Vec::new()];
    for number in 0..pushes {
        let label = rand::random::<u64>().to_string();
        for side in [number % 2, 1 - number % 2] {
            let push = async { clients[side].push_image("team/app", "v1", &label).await.unwrap() };
            times[side].push(seconds(push).await);
        }
    }
    times
}

fn mib(node: &mut Node) -> f64 {
    (node.process().rss() >> 20) as f64
}

#[tokio::test]
async fn the_cache_does_not_slow_down_local_images() {
    let mut results = Results::default();
    let proxy = "proxy: {remoteurl: 'http://127.0.0.1:9', local: ['bench/**']}\n";
    results.ratio("CPU of a manifest GET beside the cache", cpu_ratio(proxy, "manifest-tag").await, 1.0);
    results.check();
}

#[tokio::test]
async fn a_stateless_node_starts_at_once_and_adds_little() {
    let mut results = Results::default();
    let mut site = Secured::start(1, 2).await;
    let login = format!("--ca {} --user ann --password secret", site.authority.file("ca.crt"));
    let node = &mut site.stateless.nodes[0];

    node.kill();
    let start = async {
        node.start().unwrap();
        wait_for("the node", LIMIT, || async { node.is_ready().await.then_some(()) }).await;
    };
    results.add("seconds until it is ready", seconds(start).await, 1.0);

    let [member_url, url] = [&site.cluster.nodes[0], &*node].map(|node| format!("https://{}", node.http));
    let one_client = format!("--scenario manifest-tag --concurrency 1 --warmup 0.1 --seconds 0.5 {login}");
    let mut direct = Vec::new();
    let mut passed_on = Vec::new();
    for _ in 0..7 {
        direct.push(load_at(&member_url, &one_client, "/latency_us/p50").await);
        passed_on.push(load_at(&url, &one_client, "/latency_us/p50").await);
    }
    let [direct, passed_on] = [direct, passed_on].map(|times| quantile(times, 50));
    println!("a manifest GET takes {direct:.0} µs at the member, and {passed_on:.0} µs through the node");
    results.ratio("time of a manifest GET, compared with the member", passed_on / direct, 2.2);

    let rollout = "--scenario image-pull --layers 4 --size 8MiB --objects 1 --concurrency 200 --count 200";
    load_at(&url, &format!("{rollout} --no-warmup --seconds 600 {login}"), "/ops").await;
    results.add("peak MiB with 200 clients", (node.process().peak_rss() >> 20) as f64, 300.0);
    results.check();
}

/// Both hash the line once, so the ratio is similar with and without SHA extensions.
#[tokio::test]
async fn chaining_a_line_of_the_audit_log_costs_as_much_as_verifying_it() {
    const LINES: u32 = 20_000;
    let line = format!("{{\"event\":\"push\",\"time\":\"{:300}\"}}\n", "now");
    let mut end = End::default();
    let mut chained = Vec::new();

    let mut ratios = Vec::new();
    for _ in 0..51 {
        let chain = async {
            for _ in 0..LINES {
                chained.clear();
                end.append(line.as_bytes(), &mut chained);
            }
        };
        let chain_seconds = seconds(chain).await;

        let verify = async {
            for _ in 0..LINES {
                black_box((Line::parse(&chained).unwrap(), audit::hash(&chained)));
            }
        };
        ratios.push(chain_seconds / seconds(verify).await);
    }

    let mut results = Results::default();
    results.ratio("time to chain a line, compared with verifying it", quantile(ratios, 50), 1.0);
    results.check();
}

#[tokio::test]
async fn events_cost_little() {
    let mut results = Results::default();
    results.ratio("CPU of a push with the feed", cpu_ratio("events: {enabled: true}\n", "push").await, 1.0);
    // This receiver lets the events wait in their queue, which shows the cost without their delivery.
    let silent = Receiver::start(|| Reaction::Ignore).await.unwrap();
    results.ratio(
        "CPU of a manifest GET that queues an event",
        cpu_ratio(&silent.section(""), "manifest-tag").await,
        1.0,
    );
    let receiver = Receiver::start(|| Reaction::Accept).await.unwrap();
    results.ratio("CPU of a push with deliveries", cpu_ratio(&receiver.section(""), "push").await, 1.1);
    results.ratio(
        "CPU of a manifest GET with its delivery",
        cpu_ratio(&receiver.section(""), "manifest-tag").await,
        1.4,
    );
    results.check();
}

#[tokio::test]
async fn a_receiver_that_never_answers_harms_nobody() {
    const PUSHES: usize = 5_000;
    let (mut results, receiver) = (Results::default(), Receiver::start(|| Reaction::Ignore).await.unwrap());
    let sections = receiver.section("") + "events: {size: 1MiB}\n";
    let (mut plain, mut hooked) = (single("").await, single(&sections).await);
    let [without, with] = push_times([plain.client(), hooked.client()], PUSHES).await.map(|times| quantile(times, 99));
    let (plain, hooked) = (&mut plain.nodes[0], &mut hooked.nodes[0]);
    results.ratio("p99 of pushes with a dead receiver", with / without, 1.0);
    results.add("MiB of further memory", mib(hooked) - mib(plain), 20.0);
    results.add("MiB of stored events", hooked.metric("flotilla_events_bytes").await / f64::from(1 << 20), 1.0);
    assert!(hooked.metric("flotilla_events_dropped_total").await > 0.0, "the limit was not reached");
    let more = hooked.metric("flotilla_raft_log_bytes").await - plain.metric("flotilla_raft_log_bytes").await;
    results.add("bytes in the log for an event", more / (PUSHES * 2) as f64, 400.0);
    results.check();
}

#[tokio::test]
#[ignore = "needs docker-registry, garage"]
async fn a_push_that_waits_for_the_archive_is_faster_than_one_to_registry_2() {
    let store = garage().await;
    let theirs = Debian::start_on(Some(Storage::garage(&store).await.unwrap()), "").await.unwrap();
    let ours = on_garage(&store).await.nodes(1).sections("backup: {sync: true}\n").start().await.unwrap();
    let times = push_times([ours.client(), Client::new([theirs.listen.clone()])], 50).await;
    let (mut results, [ours, theirs]) = (Results::default(), times.map(|times| quantile(times, 50)));
    results.add("time of a push with backup.sync, compared with registry:2", ours / theirs, 0.5);
    results.check();
}

/// A second cluster, whose store stays, shows the usual speed and memory.
#[tokio::test]
#[ignore = "needs garage"]
async fn manifests_are_pushed_while_the_store_is_away_for_ten_minutes() {
    let mut store = garage().await;
    let mut clusters = [on_garage(&store).await.nodes(1).start().await.unwrap(), single("").await];
    let (config, mut times) = (digest_of(b"{}"), [Vec::new(), Vec::new()]);
    for cluster in &clusters {
        cluster.client().push_blob("team/app", &config, full("{}".into())).await.unwrap();
    }
    store.process().signal(Signal::STOP);
    let (mut pace, body) = (tokio::time::interval(Duration::from_millis(50)), manifest(&config, 2, &[]));
    for number in 0..12_000 {
        pace.tick().await;
        for side in [number % 2, 1 - number % 2] {
            let (client, tag) = (clusters[side].client(), format!("v{number}"));
            let push = async { client.put_manifest("team/app", &tag, body.as_bytes()).await.unwrap() };
            times[side].push(seconds(push).await);
        }
    }
    let (mut results, [away, usual]) = (Results::default(), times.map(|times| quantile(times, 50)));
    results.ratio("time of a push while the store is away", away / usual, 1.0);
    results.add("MiB of further memory", mib(&mut clusters[0].nodes[0]) - mib(&mut clusters[1].nodes[0]), 20.0);
    let node = &clusters[0].nodes[0];
    let last = node.status().await.unwrap().applied_index;
    store.process().signal(Signal::CONT);
    let archived = wait_for("the archive", LIMIT, || async {
        let status: Value = serde_json::from_str(&node.ask(&["backup", "status", "--json"]).await).unwrap();
        (status["spans"].as_array()?.last()?["to"]["index"].as_u64()? >= last).then_some(())
    });
    // This is a deadline, not a speed: the pause between two attempts must not have grown with the outage.
    results.add("seconds until the archive is up to date", seconds(archived).await, 10.0);
    results.check();
}

/// A node with a million manifests, which are also in its archive.
struct Million {
    cluster: Cluster,
    /// Time that the state machine needed to write them.
    seeding_seconds: f64,
}

async fn million() -> Million {
    // The seeded objects contain only zeros, so they must not be hashed.
    let mut cluster = single("gc: {scrub: 1, recount: off, rehash: off}\nbackup: {enabled: false}\n").await;
    cluster.nodes[0].stop().await.unwrap();
    let mut seed = Command::new(flotilla_tests::programs::built("seed"));
    seed.args("metadata --live 1000000 --objects 1000000 --per-manifest 1 --config".split(' '));
    seed.arg(&cluster.nodes[0].config);
    let output = run(&mut seed, LIMIT).await.unwrap();
    println!("{output}");

    // The baseline of a restore leaves out the objects, because a restore writes none.
    let printed = output.lines().find_map(|line| line.strip_prefix("seconds for the metadata: "));
    let seeding_seconds = printed.expect("seed prints the time of the metadata").parse().expect("a number of seconds");

    restart(&mut cluster, "1h").await;
    wait_for("the first snapshot", LIMIT, || async {
        cluster.nodes[0].ask(&["backup", "status", "--json"]).await.contains("\"snapshot\"").then_some(())
    })
    .await;
    Million { cluster, seeding_seconds }
}

/// Restarts the only node with this `backup.window`.
async fn restart(cluster: &mut Cluster, window: &str) {
    let keys = [("REGISTRY_BACKUP_ENABLED", "true"), ("REGISTRY_BACKUP_WINDOW", window)];
    cluster.nodes[0].environment = keys.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
    cluster.nodes[0].stop().await.unwrap();
    cluster.restart(0).await.unwrap();
    wait_for_store_comparison(&cluster.nodes[0]).await;
}

/// Waits until a new leader has listed the whole store in search of lost objects, which would disturb a measurement.
async fn wait_for_store_comparison(leader: &Node) {
    let passes = || leader.metric(r#"flotilla_workers_passes_total{worker="store_comparison",result="ok"}"#);

    // The current pass may have begun before the election, so only the one after it is certain to be late enough.
    let wanted = passes().await + 2.0;
    wait_for("the comparison of the store", LIMIT, || async { (passes().await >= wanted).then_some(()) }).await;

    assert!(!leader.log_text().contains("has lost objects"), "the seeded store is incomplete");
}

/// Starts a node, and waits until it serves the last of the million manifests.
async fn start_with_million(node: &mut Node) {
    node.start().unwrap();
    wait_for("the node", LIMIT, || async { node.is_ready().await.then_some(()) }).await;
    node.client().get("/v2/seed/r9999/manifests/t999999").await.unwrap();
}

/// Lets the only node lose its disk, and returns the seconds until it has restored the million manifests.
async fn restore(cluster: &mut Cluster) -> f64 {
    cluster.nodes[0].stop().await.unwrap();
    cluster.wipe(0).unwrap();
    seconds(start_with_million(&mut cluster.nodes[0])).await
}

/// p99 of pushes and pulls during 20 seconds, in microseconds.
async fn mixed_p99(address: &str) -> f64 {
    load(address, "--scenario mixed --rate 400 --seconds 20", "/latency_us/p99").await
}

/// The keys of all snapshot parts in the metadata backup.
async fn snapshot_parts(cluster: &Cluster) -> BTreeSet<String> {
    // A listing of the whole store would include the million blobs.
    let backup = Store::Directory(store_of(cluster).join("backup")).objects().await.unwrap();
    backup.into_keys().filter(|key| key.contains("/snapshot/")).collect()
}

/// Makes the only node start a snapshot, and measures [`mixed_p99`] while it is written.
async fn p99_during_snapshot(cluster: &mut Cluster) -> f64 {
    let older = snapshot_parts(cluster).await;

    // With such a short window, the next snapshot follows soon. Unlike the first one, it is written at the usual rate.
    restart(cluster, "10s").await;
    let at_start = wait_for("the first part of a snapshot", LIMIT, || async {
        Some(snapshot_parts(cluster).await).filter(|parts| !parts.is_subset(&older))
    })
    .await;

    let p99 = mixed_p99(&cluster.nodes[0].http).await;

    let at_end = snapshot_parts(cluster).await;
    let has_progressed = !at_end.is_subset(&at_start);
    let has_finished = at_end.difference(&older).any(|key| key.contains("-last-"));
    assert!(has_progressed, "no part of the snapshot was written during the measurement");
    assert!(!has_finished, "the snapshot was complete before the end of the measurement");
    p99
}

#[tokio::test]
async fn a_million_manifests_are_archived_and_restored() {
    let mut results = Results::default();
    let Million { mut cluster, seeding_seconds } = million().await;
    let address = cluster.nodes[0].http.clone();
    let mut ratios = Vec::new();
    for _ in 0..3 {
        let usual = mixed_p99(&address).await;
        ratios.push(p99_during_snapshot(&mut cluster).await / usual);
        restart(&mut cluster, "1h").await;
        println!("p99 without a snapshot: {usual} µs; ratios so far: {ratios:.2?}");
    }
    results.ratio("p99 while a snapshot is written", quantile(ratios, 50), 1.1);

    let restore_seconds = restore(&mut cluster).await;
    println!("written in {seeding_seconds:.0} s, restored in {restore_seconds:.0} s");
    results.add("time of a restore, compared with writing the manifests", restore_seconds / seeding_seconds, 0.6);
    results.check();
}

/// A single p99 depends on a few slow writes to the disk, so this is the median of five joins.
#[tokio::test]
async fn a_node_joins_beside_a_million_manifests() {
    let mut results = Results::default();
    let mut cluster = million().await.cluster;
    // The seeded manifests are not in the log. After a restore, a new node gets a snapshot instead.
    let restore_seconds = restore(&mut cluster).await;
    println!("restored in {restore_seconds:.0} s");
    wait_for_store_comparison(&cluster.nodes[0]).await;

    let address = cluster.nodes[0].http.clone();
    let mut slowest = 0.0_f64;
    let mut baselines = Vec::new();
    let mut during_joins = Vec::new();
    for _ in 0..5 {
        let (usual, new) = (mixed_p99(&address).await, cluster.add().unwrap());
        // It stands for a node on another machine, so it has another disk, and only gets the CPU time that is left.
        let (disk, mut node) = (tempfile::tempdir_in("/dev/shm").unwrap(), cluster.nodes.remove(new));
        node.data = disk.path().to_owned();
        node.environment.push(("REGISTRY_CLUSTER_DATADIR".to_owned(), node.data.display().to_string()));
        node.runner = ["chrt", "--idle", "0"].map(str::to_owned).into();
        let (joined, during) = tokio::join!(seconds(start_with_million(&mut node)), mixed_p99(&address));
        println!("ready after {joined:.1} s; p99 {during} µs, usually {usual} µs");
        assert!(!node.log_text().contains("no quorum"), "a wrong reason for the wait: {}", node.log_text());
        baselines.push(usual);
        during_joins.push(during);
        slowest = slowest.max(joined);
        let members = cluster.nodes[0].status().await.unwrap().members;
        let learner = members.iter().find(|member| member["voter"] == false).unwrap();
        node.kill();
        cluster.nodes[0].ask(&["node", "remove", &learner["id"].to_string()]).await;
    }
    results.ratio("time of the slowest join, compared with a restore", slowest / restore_seconds, 0.9);

    // The end of one round can disturb the baseline of the next. A slow baseline would let any join pass.
    let quietest_baseline = baselines.into_iter().fold(f64::INFINITY, f64::min);
    results.ratio_with_goal("p99 while a node joins", quantile(during_joins, 50) / quietest_baseline, 2.5, 1.8);
    results.check();
}

#[tokio::test]
async fn ten_minutes_at_full_load_cause_no_election() {
    let cluster = Cluster::builder().start().await.unwrap();
    let leader = &cluster.nodes[cluster.leader().await];
    let term = leader.status().await.unwrap().term;
    let rate = load(&leader.http, "--scenario mixed --concurrency 32 --seconds 600", "/ops_per_second").await;
    println!("{rate:.0} operations per second");
    assert_eq!(leader.status().await.unwrap().term, term);
}

#[tokio::test]
async fn an_adoption_takes_time_in_proportion_and_limited_memory() {
    let (mut figures, mut results) = (Vec::new(), Results::default());
    for tags in [10_000, 100_000] {
        // On a disk, the kernel may keep the small tree in its cache and not the large one, which then takes twice as long a tag.
        let memory = tempfile::tempdir_in("/dev/shm").unwrap();
        let store = flotilla_tests::cluster::Storage::Directory(memory.path().to_owned());
        let mut cluster = crate::adoption::with_old_tree(Cluster::builder().nodes(1).storage(store), tags);
        cluster.nodes[0].start().unwrap();
        let node = &cluster.nodes[0];
        let first = seconds(wait_for("the pass", LIMIT, || async { node.is_ready().await.then_some(()) })).await;
        let second = seconds(node.ask(&["adopt", "run"])).await;
        let peak = cluster.nodes[0].process().peak_rss() as f64 / f64::from(1 << 20);
        println!("{tags} tags: first pass {first:.1} s, second pass {second:.1} s, {peak:.0} MiB");
        figures.push((first, peak));
    }
    results.ratio("time for ten times the tags", figures[1].0 / figures[0].0, 10.0);
    results.add("memory for 100,000 tags, MiB", figures[1].1, 400.0);
    results.check();
}
