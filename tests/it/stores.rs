//! Real stores, shared directories, and buckets that refuse or bill. `FLOTILLA_STORES` lists the real stores to try.

use crate::garage;
use flotilla_tests::{
    bucket::Store,
    cluster::{Cluster, Node, Storage},
    http::{Client, Noise, digest_of, full, manifest, path_of},
    mock::{Asked, Mock, Reply, forward, reply},
    ports,
    process::{Process, run},
    wait_for,
};
use http::Method;
use std::{
    path::{Path, PathBuf},
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

const LIMIT: Duration = Duration::from_secs(120);
const SHORT: &str =
    "gc: {unsafedelays: true, grace: 20s, promise: 15s, deletedelay: 1s, sweepdelay: 20s, breaker: 'off'}\n";

#[tokio::test]
#[ignore = "needs minio"]
async fn real_stores_serve_a_cluster_without_versioning() {
    on_real_stores("plain").await;
}

#[tokio::test]
#[ignore = "needs minio"]
async fn real_stores_serve_a_cluster_with_versioning() {
    on_real_stores("versioned").await;
}

async fn on_real_stores(bucket: &str) {
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/lib/store.sh");
    for kind in std::env::var("FLOTILLA_STORES").as_deref().unwrap_or("minio").split_whitespace() {
        let (dir, ports) = (tempfile::tempdir().unwrap(), [(); 8].map(|()| ports::free().to_string()));
        let mut serve = Command::new("sh");
        serve.args([script, "serve", kind]).arg(dir.path()).args(&ports);
        let _server = Process::start(kind, &mut serve, &dir.path().join("log")).unwrap();
        run(Command::new("sh").args([script, "buckets", &ports[0]]), LIMIT).await.unwrap();
        let storage = |number: u8| Storage::S3 {
            endpoint: format!("127.0.0.1:{}", ports[0]),
            bucket: format!("{bucket}-{number}"),
            access_key: "testkey".to_owned(),
            secret_key: "testsecret123".to_owned(),
        };
        // Two clusters, because short delays also shorten the archive.
        tokio::join!(push_pull_and_collect(storage(1)), restore_a_long_archive(storage(2)));
    }
}

async fn push_pull_and_collect(storage: Storage) {
    let store = Store::of(&storage, None);
    let cluster = Cluster::builder().storage(storage).redirects().sections(SHORT).start().await.unwrap();
    let (client, layer) = (cluster.client(), Noise::new(29, 17 << 20));
    let (digest, config) = (layer.digest(), digest_of(b"{}"));
    client.push_blob("team/app", &digest, layer.body()).await.unwrap();
    client.push_blob("team/app", &config, full("{}".into())).await.unwrap();
    client
        .put_manifest("team/app", "v1", manifest(&config, 2, &[(digest.clone(), 17 << 20)]).as_bytes())
        .await
        .unwrap();
    client.push_blob("team/app", &digest_of(b"garbage"), full("garbage".into())).await.unwrap();
    let lengths = async || {
        let objects = store.objects().await.unwrap().into_iter().filter(|(key, _)| key != "flotilla.json");
        objects.map(|(_, length)| length).collect::<std::collections::BTreeSet<_>>()
    };
    assert_eq!(lengths().await, [2, 7, 17 << 20].into());
    wait_for("the collection", LIMIT, || async { (lengths().await == [2, 17 << 20].into()).then_some(()) }).await;
    let redirect =
        client.send(Method::GET, &format!("/v2/team/app/blobs/{digest}")).await.unwrap().expect(307).unwrap();
    let location = redirect.header("location");
    let bytes = Client::new(location.split('/').nth(2)).get(&path_of(location)).await.unwrap().body;
    assert_eq!(digest_of(&bytes), digest);
    cluster.nodes[1].ask(&["verify", "--hash"]).await;
    cluster.nodes[1].wait_healthy().await;
}

async fn restore_a_long_archive(storage: Storage) {
    let store = Store::of(&storage, None);
    let mut cluster = Cluster::builder().storage(storage).sections("backup: {sync: true}\n").start().await.unwrap();
    let client = cluster.client();
    client.push_image("team/app", "v0", "first").await.unwrap();
    let image = client.get("/v2/team/app/manifests/v0").await.unwrap().body;
    for number in 1..=1_030 {
        client.put_manifest("team/app", &format!("v{number}"), &image).await.unwrap();
    }
    let before = client.get("/v2/team/app/tags/list").await.unwrap().body;
    cluster.nodes.iter_mut().for_each(Node::kill);
    assert!(store.archive().await.unwrap().keys().filter(|key| key.contains("/log/")).count() > 1_000);
    for number in 0..3 {
        cluster.wipe(number).unwrap();
        cluster.nodes[number].start().unwrap();
    }
    cluster.wait_ready().await;
    assert_eq!(client.get("/v2/team/app/tags/list").await.unwrap().body, before);
    cluster.nodes[0].ask(&["verify"]).await;
}

/// A mount of bindfs.
struct Mount(PathBuf, Process);

impl Drop for Mount {
    fn drop(&mut self) {
        self.1.kill();
        _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

#[tokio::test]
#[ignore = "needs root, bindfs, fuse"]
async fn nodes_share_a_directory_whose_mounts_remember_missing_files() {
    let (dir, mut mounts) = (tempfile::tempdir().unwrap(), Vec::new());
    let shared = dir.path().join("shared");
    std::fs::create_dir_all(shared.join("mounted")).unwrap();
    let mut cluster = Cluster::builder().storage(Storage::Directory("/SHARED/store".into())).prepare().unwrap();
    for (number, node) in cluster.nodes.iter_mut().enumerate() {
        let (point, mut bindfs) = (dir.path().join(number.to_string()), Command::new("bindfs"));
        std::fs::create_dir(&point).unwrap();
        bindfs.args(["-f", "-o", "negative_timeout=30"]).args([&shared, &point]);
        mounts.push(Mount(point.clone(), Process::start("bindfs", &mut bindfs, &dir.path().join("log")).unwrap()));
        wait_for("the mount", LIMIT, || async { point.join("mounted").exists().then_some(()) }).await;
        let text = std::fs::read_to_string(&node.config).unwrap().replace("/SHARED", point.to_str().unwrap());
        std::fs::write(&node.config, text).unwrap();
    }
    cluster.nodes.iter_mut().for_each(|node| node.start().unwrap());
    cluster.wait_ready().await;
    for round in 0..30 {
        // Each mount learns that the folders of the next blobs are missing.
        let (objects, blob) =
            (Store::Directory(shared.join("store")).objects().await.unwrap(), format!("blob {round}"));
        for hour in objects.keys().filter_map(|key| Path::new(key).ancestors().nth(2)).take(1) {
            for (mount, shard) in mounts.iter().flat_map(|mount| (0..=255).map(move |shard| (mount, shard))) {
                _ = mount.0.join("store").join(hour).join(format!("{shard:02x}")).exists();
            }
        }
        let digest = digest_of(blob.as_bytes());
        cluster.nodes[round % 3].client().push_blob("team/app", &digest, full(blob.clone().into())).await.unwrap();
        for node in &cluster.nodes {
            assert_eq!(node.client().get(&format!("/v2/team/app/blobs/{digest}")).await.unwrap().body, blob);
        }
    }
    cluster.nodes[2].ask(&["verify", "--hash"]).await;
    cluster.nodes.iter_mut().for_each(Node::kill);
}

/// A new bucket behind a mock that answers the requests for which `rule` has a response.
async fn behind(
    store: &flotilla_tests::garage::Garage,
    rule: impl Fn(&Asked) -> Option<Reply> + Send + Sync + 'static,
) -> (Storage, Mock) {
    let address = store.s3.clone();
    let front = Mock::start(move |asked| {
        let (own, address) = (rule(&asked), address.clone());
        async move { if let Some(own) = own { own } else { forward(address, asked).await } }
    });
    let (front, mut storage) = (front.await.unwrap(), Storage::garage(store).await.unwrap());
    if let Storage::S3 { endpoint, .. } = &mut storage {
        endpoint.clone_from(&front.address);
    }
    (storage, front)
}

fn error(status: u16, code: &str) -> Reply {
    reply(
        status,
        &[("x-amz-bucket-region", "eu-north-1")],
        format!("<Error><Code>{code}</Code><Message>no</Message></Error>"),
    )
}

#[tokio::test]
#[ignore = "needs garage"]
async fn messages_name_the_missing_permission_and_the_right_region() {
    let store = garage().await;
    for (status, code, advice) in
        [(301, "PermanentRedirect", "is in eu-north-1"), (403, "AccessDenied", "s3:ListBucket")]
    {
        let (storage, _front) = behind(&store, move |_| Some(error(status, code))).await;
        let mut cluster = Cluster::builder().nodes(1).storage(storage).prepare().unwrap();
        cluster.nodes[0].start().unwrap();
        cluster.nodes[0].wait_log(advice).await;
    }
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_trial_write_finds_a_refusal_before_any_client() {
    let store = garage().await;
    let refuses = Arc::new(AtomicBool::new(true));
    let is_on = refuses.clone();
    let rule = move |asked: &Asked| {
        let is_part = asked.uri().query().is_some_and(|query| query.contains("partNumber"));
        (is_part && is_on.load(Ordering::Relaxed)).then(|| error(403, "AccessDenied"))
    };
    let (storage, _front) = behind(&store, rule).await;
    let cluster = Cluster::builder().nodes(1).storage(storage.clone()).start().await.unwrap();
    let status = async || cluster.nodes[0].operate(&["status", "--check"], LIMIT).await.unwrap();
    wait_for("the problem", LIMIT, || async {
        String::from_utf8_lossy(&status().await.stdout).contains("s3:PutObject").then_some(())
    })
    .await;
    refuses.store(false, Ordering::Relaxed);
    wait_for("its end", LIMIT, || async { status().await.status.success().then_some(()) }).await;
    assert!(Store::of(&storage, Some(&store.s3)).archive().await.unwrap().keys().all(|key| !key.contains("trial")));
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_drill_does_not_take_an_error_of_the_store_for_damage() {
    let store = garage().await;
    let fails = Arc::new(AtomicBool::new(false));
    let is_on = fails.clone();
    let rule = move |asked: &Asked| {
        (is_on.load(Ordering::Relaxed) && asked.uri().to_string().contains("%2Flog%2F")).then(|| error(503, "SlowDown"))
    };
    let (storage, _front) = behind(&store, rule).await;
    let mut cluster =
        Cluster::builder().nodes(1).storage(storage).sections("backup: {sync: true}\n").start().await.unwrap();
    cluster.client().push_image("team/app", "v1", "first").await.unwrap();
    cluster.nodes[0].stop().await.unwrap();
    fails.store(true, Ordering::Relaxed);
    let (code, said) = cluster.nodes[0].command("restore", &["--drill"]).await;
    assert!(code != 0 && said.contains("unavailable") && !said.contains("--at"), "{code}: {said}");
}

/// Prints the figure in docs/storage.md. `FLOTILLA_IDLE_SECONDS` is the length of the measurement.
#[tokio::test]
#[ignore = "needs garage"]
async fn idle_nodes_send_few_requests() {
    let store = garage().await;
    let (storage, front) = behind(&store, |_| None).await;
    let cluster = Cluster::builder().storage(storage).start().await.unwrap();
    cluster.client().push_image("team/app", "v1", "first").await.unwrap();
    // The first seconds have the work of the start.
    let window = Duration::from_secs(crate::churn::number("FLOTILLA_IDLE_SECONDS").unwrap_or(20));
    tokio::time::sleep(Duration::from_secs(10)).await;
    let (_, began) = (front.seen(), Instant::now());
    tokio::time::sleep(window).await;
    let (seen, seconds) = (front.seen(), began.elapsed().as_secs_f64());
    let is_dear = |asked: &&Asked| {
        asked.method() != Method::GET || asked.uri().query().is_some_and(|query| query.contains("prefix"))
    };
    let [all, dear] = [seen.len(), seen.iter().filter(is_dear).count()].map(|count| count as f64 / seconds);
    println!("in 30 days: {:.2} million requests, of which {:.2} million write or list", all * 2.592, dear * 2.592);
    // A busy machine can delay the leader, whose followers then look, too.
    assert!(all < if flotilla_tests::is_timed() { 2.0 } else { 4.0 }, "{all} requests a second");
}

#[tokio::test]
#[ignore = "needs garage"]
async fn followers_answer_for_a_leader_that_cannot_write() {
    let store = garage().await;
    let (storage, is_cut) =
        (Storage::garage(&store).await.unwrap(), [(); 3].map(|()| Arc::new(AtomicBool::new(false))));
    let (mut cluster, mut fronts) = (Cluster::builder().storage(storage).prepare().unwrap(), Vec::new());
    let (stranger, direct) = (Node::new(cluster.dir(), 9), std::fs::read_to_string(&cluster.nodes[0].config).unwrap());
    let data = [&cluster.nodes[0], &stranger].map(|node| node.data.to_str().unwrap().to_owned());
    std::fs::write(&stranger.config, direct.replace(&data[0], &data[1])).unwrap();
    for (node, is_cut) in cluster.nodes.iter_mut().zip(is_cut.clone()) {
        let rule = move |asked: &Asked| {
            (asked.method() == Method::PUT && is_cut.load(Ordering::Relaxed)).then(|| error(403, "AccessDenied"))
        };
        let (_, front) = behind(&store, rule).await;
        std::fs::write(&node.config, std::fs::read_to_string(&node.config).unwrap().replace(&store.s3, &front.address))
            .unwrap();
        fronts.push(front);
        node.start().unwrap();
    }
    cluster.wait_ready().await;
    wait_for("an archive", LIMIT, || async { (stranger.command("restore", &["--drill"]).await.0 == 0).then_some(()) })
        .await;
    is_cut[cluster.leader().await].store(true, Ordering::Relaxed);
    let (code, said) = stranger.command("restore", &[]).await;
    assert!(code != 0 && said.contains("--force"), "{code}: {said}");
}
