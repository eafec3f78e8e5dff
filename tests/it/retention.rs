//! Immutable tags, quotas and retention on real nodes, with real clients.

use crate::{
    access::apply,
    auth_docs::{Book, Place},
};
use flotilla_tests::{
    cluster::{Cluster, Node},
    containerd::Containerd,
    dockerd::{Dockerd, clis},
    faketime::Clock,
    http::{Client, OCI_MANIFEST, Response, digest_of, full, manifest},
    images::Layout,
    wait_for,
};
use futures_util::future::join_all;
use http::Method;
use serde_json::{Value, json};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const LIMIT: Duration = Duration::from_secs(120);
const OPEN: &str = "rules: [{repositories: '**', users: $all, rights: [push, delete]}]";

/// Repeats a request until a node decides it, as clients do.
async fn decided(client: &Client, method: Method, path: &str, body: &str) -> Response {
    wait_for(path, LIMIT, || async {
        let answer =
            client.send_body(method.clone(), path, &[("content-type", OCI_MANIFEST)], full(body.to_owned().into()));
        answer.await.ok().filter(|answer| !answer.status.is_server_error())
    })
    .await
}

/// Uploads a config, and returns the manifest of an image with it; `None` if the namespace is full.
async fn upload(client: &Client, repository: &str, config: &str) -> Option<String> {
    let digest = digest_of(config.as_bytes());
    let answer =
        decided(client, Method::POST, &format!("/v2/{repository}/blobs/uploads/?digest={digest}"), config).await;
    is_accepted(&answer).then(|| manifest(&digest, config.len() as u64, &[]))
}

fn is_accepted(answer: &Response) -> bool {
    assert!([201, 403].contains(&answer.status.as_u16()), "{:?}", answer.body);
    answer.status == 201
}

async fn put(client: &Client, repository: &str, reference: &str, body: &str) -> bool {
    is_accepted(&decided(client, Method::PUT, &format!("/v2/{repository}/manifests/{reference}"), body).await)
}

async fn tags(client: &Client, repository: &str) -> Vec<String> {
    let list = decided(client, Method::GET, &format!("/v2/{repository}/tags/list"), "").await;
    serde_json::from_value(serde_json::from_slice::<Value>(&list.body).unwrap()["tags"].take()).unwrap_or_default()
}

async fn ask_json(node: &Node, arguments: &[&str]) -> Value {
    serde_json::from_str(&node.ask(&[arguments, &["--json"]].concat()).await).unwrap()
}

/// Kills the leader each time that `progress` has passed a mark.
async fn kill_leaders(cluster: &mut Cluster, progress: &Cell<usize>, marks: [usize; 2]) {
    let mut leader = cluster.leader().await;
    for mark in marks {
        wait_for("progress", LIMIT, || async { (progress.get() >= mark).then_some(()) }).await;
        cluster.nodes[leader].kill();
        let killed = std::mem::replace(&mut leader, cluster.leader().await);
        cluster.restart(killed).await.unwrap();
    }
}

#[tokio::test]
async fn immutable_tags_and_quotas_hold_while_leaders_are_killed() {
    let mut cluster = Cluster::builder().start().await.unwrap();
    let keys = "immutable: [{repositories: '**', tags: 'v*'}]\nquotas: [{namespace: pay, bytes: 100000}]";
    apply(&cluster.nodes[0], format!("{OPEN}\n{keys}")).await;
    let (client, progress, seen) = (&cluster.client(), &Cell::new(0), &RefCell::new(BTreeMap::<_, BTreeSet<_>>::new()));
    let writers = (0..32).map(async |writer| {
        let body = upload(client, "app", &format!("writer {writer}")).await.unwrap();
        for tag in (0..100).map(|n| format!("v{n}")) {
            let own = put(client, "app", &tag, &body).await.then(|| digest_of(body.as_bytes()));
            let now = decided(client, Method::HEAD, &format!("/v2/app/manifests/{tag}"), "").await.expect(200).unwrap();
            seen.borrow_mut()
                .entry(tag)
                .or_default()
                .extend(own.into_iter().chain([now.header("docker-content-digest").into()]));
            progress.set(progress.get() + 1);
        }
    });
    tokio::join!(join_all(writers), kill_leaders(&mut cluster, progress, [300, 2_000]));
    assert!(seen.borrow().len() == 100 && seen.borrow().values().all(|digests| digests.len() == 1), "{seen:?}");

    progress.set(0);
    let push = async |n: usize| {
        let (repository, tag) = (format!("pay/app{}", n % 5), format!("build-{n}"));
        let body = upload(client, &repository, &format!("{n:01000}")).await?;
        progress.set(progress.get() + 1);
        put(client, &repository, &tag, &body).await.then(|| (repository, digest_of(body.as_bytes())))
    };
    let clients = (0..64).map(async |n| [push(n).await, push(64 + n).await, push(128 + n).await]);
    let (accepted, ()) = tokio::join!(join_all(clients), kill_leaders(&mut cluster, progress, [30, 90]));
    let accepted: Vec<_> = accepted.into_iter().flatten().flatten().collect();
    let mut stored = 0;
    for n in 0..5 {
        stored += tags(client, &format!("pay/app{n}")).await.len();
    }
    let usage = ask_json(&cluster.nodes[1], &["usage", "pay"]).await;
    assert_eq!((accepted.len(), stored, &usage["total"]["bytes"]), (100, 100, &json!(100_000)));
    let (repository, digest) = &accepted[0];
    decided(client, Method::DELETE, &format!("/v2/{repository}/manifests/{digest}"), "").await.expect(202).unwrap();
    assert!(push(500).await.is_some() && push(501).await.is_none());
    cluster.nodes[2].ask(&["verify"]).await;
    cluster.wait_equal_hash().await;
}

#[tokio::test]
#[ignore = "needs root, docker, skopeo"]
async fn docker_and_skopeo_print_the_reason() {
    let engine = Dockerd::start().await.unwrap();
    let (cluster, place) = (Cluster::builder().nodes(1).start().await.unwrap(), Place::new());
    let (node, cli) = (&cluster.nodes[0], clis().pop().unwrap().0);
    for repository in ["app", "full"] {
        node.client().push_image(repository, "v1", "first").await.unwrap();
    }
    let keys = "immutable: [{repositories: app, tags: 'v*'}]\nquotas: [{namespace: full, bytes: 1}, {namespace: small, bytes: 9}]";
    apply(node, format!("{OPEN}\n{keys}")).await;
    let layout = Layout::image(&cluster.dir().join("image"), 5, &[3_000]).unwrap();
    place.sh("tar -cf root.tar password").await.unwrap();
    for (repository, reason) in [
        ("app", "the tag app:v1 is immutable"),
        ("full", "the quota of full is used up: it uses 17 of its 1 bytes"),
        ("small", "the quota of small would be exceeded by this image"),
    ] {
        let image = format!("{}/{repository}:v1", node.http);
        engine.docker(&cli, &["import", &place.path("root.tar"), &image]).await.unwrap();
        let copy =
            format!("skopeo --insecure-policy copy --dest-tls-verify=false {} docker://{image}", layout.source());
        for refused in [engine.docker(&cli, &["push", &image]).await, place.sh(&copy).await] {
            let said = format!("{:#}", refused.unwrap_err());
            assert!(said.contains(reason), "{said}");
        }
    }
    engine.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, containerd, libfaketime"]
async fn retention_spares_what_is_used_or_young_and_is_undone_across_leaders() {
    let containerd = Containerd::start().await.unwrap();
    let gc = "gc: {unsafedelays: true, grace: 4s, promise: 2s, deletedelay: 1s, sweepdelay: 10s}\n";
    let mut cluster = Cluster::builder().sections(gc).prepare().unwrap();
    let clocks: Vec<Clock> = cluster.nodes.iter_mut().map(Clock::of).collect();
    cluster.nodes.iter_mut().for_each(|node| node.start().unwrap());
    cluster.wait_ready().await;
    let (client, book, place) =
        (&cluster.client(), Book::chapter(&["retention.md", "policy.md"], "keeping"), Place::new());
    apply(&cluster.nodes[0], format!("{}\n{}", book.block("tags"), book.block("policy"))).await;
    apply(&cluster.nodes[0], format!("{OPEN}\nretention: [{{repositories: used, tags: '*', pulled: 1000d}}]")).await;

    let mut digests = BTreeMap::new();
    for tag in ["containerd", "pod", "unused"] {
        digests.insert(tag, client.push_image("used", tag, tag).await.unwrap());
    }
    let before = client.push_image("young", "latest", "before").await.unwrap();
    client.push_image("young", "latest", "after").await.unwrap();
    for n in 0..20 {
        let body = upload(client, "ci", &format!("build {n}")).await.unwrap();
        let names: Vec<_> = (0..100).map(|tag| format!("tag=build-{n}-{tag}")).collect();
        assert!(put(client, "ci", &format!("{}?{}", digest_of(body.as_bytes()), names.join("&")), &body).await);
    }
    let registry = cluster.nodes[0].http.clone();
    let image = format!("{registry}/used:containerd");
    let fetch = async || containerd.ctr(&["content", "fetch", "--plain-http", &image]).await.unwrap();
    fetch().await;
    let by_digest = format!("/v2/used/manifests/{}", digests["pod"]);
    let pull_by_digest = async || decided(client, Method::HEAD, &by_digest, "").await.expect(200).unwrap();

    // From here on, containerd has the image, and only asks `HEAD`.
    let rules = "retention:
  - {repositories: used, tags: '*', pulled: 20s}
  - {repositories: young, tags: '*', pushed: 1d}
  - {repositories: ci, tags: 'build-*', last: 100}";
    std::fs::write(place.path("policy.yml"), format!("{OPEN}\n{rules}\nundo: 1h")).unwrap();
    clocks.iter().for_each(|clock| clock.set("+30d"));
    let (file, node) = (&place.path("policy.yml"), &cluster.nodes[1]);
    wait_for("the unused tag to be due", LIMIT, || async {
        pull_by_digest().await;
        (ask_json(node, &["policy", "plan", file]).await["removals"]["tags"] == 1_901).then_some(())
    })
    .await;
    let plan = node.ask(&["policy", "plan", file]).await;
    assert!(plan.contains("remove used:unused  ") && plan.contains("apply it with --remove 1901"), "{plan}");
    assert_eq!(node.operate(&["policy", "apply", file], LIMIT).await.unwrap().status.code(), Some(1));
    node.ask(&["policy", "apply", file, "--remove", "1901"]).await;
    let mono = async |node: &Node| ask_json(node, &["gc", "status"]).await["mono"].as_u64().unwrap();
    // Without further pulls, both would go 20 s after the policy, and the worker is some seconds behind.
    let end = mono(node).await + 35_000;
    wait_for("the time of the rule", LIMIT, || async {
        fetch().await;
        pull_by_digest().await;
        (mono(node).await > end && tags(client, "ci").await.len() == 100).then_some(())
    })
    .await;
    assert_eq!(tags(client, "used").await, ["containerd", "pod"]);
    assert!(node.ask(&["why", "young:latest"]).await.contains("retention rule 2 keeps it for another 24 hours"));
    let unused = format!("/v2/used/manifests/{}", digests["unused"]);
    decided(client, Method::GET, &unused, "").await.expect(404).unwrap();

    let leader = cluster.leader().await;
    cluster.nodes[leader].kill();
    cluster.restart(leader).await.unwrap();
    let node = &cluster.nodes[leader];
    assert_eq!(ask_json(node, &["retention", "status"]).await["runs"][0]["run"], 1);
    node.ask(&["retention", "undo", "1"]).await;
    assert_eq!(tags(client, "ci").await.len(), 2_000);
    decided(client, Method::GET, &unused, "").await.expect(200).unwrap();
    client.get(&format!("/v2/ci/blobs/{}", digest_of(b"build 0"))).await.unwrap();
    node.ask(&["rollback", "young:latest"]).await;
    assert_eq!(ask_json(node, &["history", "young"]).await[0]["digest"], before);
    node.ask(&["verify"]).await;
    book.close();
    containerd.stop().await.unwrap();
}
