//! The soak test: an hour of the benchmark's mix on members, stateless nodes and two stores, with retention, purges, revocations,
//! renames and applies from Git. It starts on the last release, upgrades node by node, and then kills a node every few minutes.
//! `tests/run.sh deep soak` runs it, and `FLOTILLA_SOAK_MINUTES` changes its length.
//!
//! Time is divided into rounds. Each runs the mix and has one event in it, which directly follows the changes of an administrator.
//! Then it checks every push that was acknowledged, and every access that was ever revoked.

mod admin;
mod load;
mod usage;

use super::*;
use crate::access::basic;
use admin::Admin;
use flotilla_tests::{minio::Minio, process::run, stateless::Stateless};
use load::{Image, Mixes, Tolerance};
use usage::Usage;

const ROUND: Duration = Duration::from_secs(90);
/// Deleted data must leave both stores several times within the test, so minutes stand for days.
const SECTIONS: &str = "
auth: {local: {enabled: true}}
gc: {unsafedelays: true, grace: 40s, promise: 30s, deletedelay: 30s, sweepdelay: 60s, breaker: 'off'}
events: {enabled: true, keep: 2m}
backup: {deletedelay: 1m, store: {filesystem: {rootdirectory: SECOND}}}
";
/// An image outlasts the round in which it was pushed. The tags of the mix are random, and one in 64 is kept for good.
const POLICY: &str = r#"rules: [{repositories: ["base/**"], users: [$authenticated], rights: [pull]}]
retention: [{repositories: ["**"], tags: ["*"], except: [load-00*, load-01*, load-02*, load-03*], pushed: 3m}]
undo: 40s
"#;
const KEPT_TAGS: [&str; 4] = ["load-00", "load-01", "load-02", "load-03"];
/// The robot account of the mixes.
const LOAD_ROBOT: &str = "load";
/// The member and the stateless node that are never killed. A restart would hide their leaks.
const SURVIVOR: usize = 0;

struct Site {
    cluster: Cluster,
    stateless: Stateless,
    second_store: tempfile::TempDir,
    load_secret: String,
}

#[tokio::test]
#[ignore = "needs haproxy, minio, releases"]
async fn an_hour_of_load_with_an_upgrade_and_crashes_loses_nothing_and_levels_off() {
    let minutes: u64 = std::env::var("FLOTILLA_SOAK_MINUTES").map_or(60, |text| text.parse().unwrap());
    let minio = Minio::start().await.unwrap();
    let mut site = Site::start(&minio, PREVIOUS).await;
    let mut admin = Admin::start(&site).await;
    let balancers = [
        Haproxy::start_shipped(&site.cluster.nodes).await.unwrap(),
        Haproxy::start_shipped(&site.stateless.nodes).await.unwrap(),
    ];

    let mut kept: Vec<Image> = Vec::new();
    let mut last_round: Vec<Image> = Vec::new();
    let mut usage = Vec::new();
    for round in 0..minutes * 60 / ROUND.as_secs() {
        let mixes = Mixes::start(&balancers, &site.load_secret, ROUND).await;
        if round > 0 {
            admin.make_changes(&site, round).await;
        }

        let is_crash = round > 0 && round % 2 == 0;
        match round {
            0 => site.upgrade(&balancers[1]).await,
            _ if is_crash => site.crash(round / 2).await,
            _ => site.purge(&last_round).await,
        }

        last_round = mixes.finish(if is_crash { Tolerance::Interruptions } else { Tolerance::None }).await;
        load::assert_all_pull(&site.cluster.client().with_authorization(&site.login()), &last_round).await;
        admin.assert_changes_hold(&site).await;
        kept.extend(last_round.iter().filter(|image| is_kept(image)).cloned());

        usage.push(Usage::of(&mut site).await);
        println!("round {round}: {} images; {}", last_round.len(), usage.last().unwrap());
    }

    assert!(!kept.is_empty());
    load::assert_all_pull(&site.stateless.client().with_authorization(&site.login()), &kept).await;
    site.assert_intact().await;
    usage::assert_levels_off(&usage);
}

fn is_kept(image: &Image) -> bool {
    KEPT_TAGS.iter().any(|start| image.tag.starts_with(start))
}

impl Site {
    async fn start(minio: &Minio, release: Release) -> Self {
        let old = built(release).join("bin/flotilla");
        let second_store = tempfile::tempdir().unwrap();
        let sections = SECTIONS.replace("SECOND", second_store.path().to_str().unwrap());
        let builder = Cluster::builder().storage(Minio::storage(&minio.address())).sections(&sections);
        let mut cluster = builder.prepare().unwrap();
        cluster.nodes.iter_mut().for_each(|node| node.program.clone_from(&old));
        start_all(&mut cluster).await;

        let policy = cluster.dir().join("policy.yml");
        fs::write(&policy, POLICY).unwrap();
        operate(&cluster, &format!("policy apply {}", policy.display())).await;
        let robot = operate(&cluster, &format!("robot create {LOAD_ROBOT} --allow **:pull,push")).await;
        let load_secret = robot["secret"].as_str().unwrap().to_owned();

        let small_cache = |config: &mut Value| config["blobcache"] = json!({"disk": "256MiB"});
        let mut stateless = Stateless::prepare(&cluster.addresses(), 2, small_cache).unwrap();
        stateless.nodes.iter_mut().for_each(|node| node.program.clone_from(&old));
        stateless.start_all().await.unwrap();
        Self { cluster, stateless, second_store, load_secret }
    }

    /// The `Authorization` header of an account that may pull and push everywhere.
    fn login(&self) -> String {
        basic(LOAD_ROBOT, &self.load_secret)
    }

    async fn upgrade(&mut self, stateless_balancer: &Haproxy) {
        for number in 0..self.cluster.nodes.len() {
            replace(&mut self.cluster, number, server()).await;
        }
        for (number, node) in self.stateless.nodes.iter_mut().enumerate() {
            node.stop().await.unwrap();
            node.program = server();
            restart_stateless(node).await;

            // There are only two, so the other one must keep serving until the load balancer has noticed.
            wait_for("the load balancer", LIMIT, || async { stateless_balancer.uses(number).then_some(()) }).await;
        }

        let node = &self.cluster.nodes[SURVIVOR];
        if answer(node, &["status"]).await["feature_level"] != FEATURE_LEVEL {
            until_problem(node, "flotillactl cluster upgrade").await;
            node.ask(&["cluster", "upgrade"]).await;
        }
        assert_eq!(answer(node, &["status"]).await["feature_level"], FEATURE_LEVEL);
    }

    /// Kills the leader, a follower or a stateless node, in turn.
    async fn crash(&mut self, turn: u64) {
        let (leader, victim) = match turn % 3 {
            1 => (1, 1),
            2 => (SURVIVOR, 2),
            _ => {
                self.stateless.nodes[1].kill();
                return restart_stateless(&mut self.stateless.nodes[1]).await;
            }
        };

        if self.cluster.leader().await != leader {
            self.cluster.nodes[SURVIVOR].ask(&["node", "transfer", &self.cluster.nodes[leader].cluster]).await;
        }
        self.cluster.nodes[victim].kill();
        self.cluster.leader().await;
        self.cluster.restart(victim).await.unwrap();
    }

    /// Purges one live image and the trash, from both stores.
    async fn purge(&self, live: &[Image]) {
        let node = &self.cluster.nodes[SURVIVOR];
        let Image { repository, digest, .. } = live.iter().rfind(|image| !is_kept(image)).unwrap();
        node.ask(&["delete", "--purge", "--yes", &format!("{repository}@{digest}")]).await;
        node.ask(&["gc", "purge", "--yes"]).await;
        node.ask(&["store", "purge", "--yes"]).await;

        let client = node.client().with_authorization(&self.login());
        let pulled = client.send(Method::GET, &format!("/v2/{repository}/manifests/{digest}")).await;
        assert_eq!(pulled.unwrap().status, 404);
    }

    async fn assert_intact(&self) {
        let node = &self.cluster.nodes[SURVIVOR];
        self.cluster.wait_equal_hash().await;
        assert_eq!(answer(node, &["verify", "--hash"]).await["differences_all"], 0);
        assert_eq!(answer(node, &["gc", "status"]).await["mode"], "on");

        node.ask(&["store", "status", "--wait"]).await;
        for drill in [&["--drill", "--hash"][..], &["--drill", "--hash", "--second"]] {
            let (code, printed) = node.command("restore", drill).await;
            assert_eq!(code, 0, "{printed}");
        }
    }
}

/// Runs the `flotillactl` of the version that the nodes have now, and returns its JSON.
async fn operate(cluster: &Cluster, command: &str) -> Value {
    let node = &cluster.nodes[SURVIVOR];
    let mut program = Command::new(node.program.with_file_name("flotillactl"));
    let printed = run(program.args(command.split(' ')).args(["--json", "--data"]).arg(&node.data), LIMIT).await;
    serde_json::from_str(&printed.unwrap()).unwrap()
}

async fn restart_stateless(node: &mut Node) {
    node.start().unwrap();
    wait_for("the stateless node", LIMIT, || async { node.is_ready().await.then_some(()) }).await;
}
