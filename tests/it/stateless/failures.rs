//! No failure of another server or of the disk fails a pull through a stateless node.

use super::*;
use flotilla_tests::{
    mock::{Asked, Mock, forward, header, reply},
    relay::{Line, Relay},
};
use rustix::process::Signal;
use serde_json::json;
use std::{
    fs,
    os::unix::fs::FileExt as _,
    sync::atomic::{AtomicU32, Ordering},
};

/// Pulls a manifest and a blob through each of the nodes at once.
async fn roll_out(nodes: &[Node], blob: &str) {
    let one = async |node: &Node| {
        node.client().get("/v2/team/app/manifests/v1").await.unwrap();
        pull(node, blob).await;
    };
    join_all(nodes.iter().map(one)).await;
}

/// Like [`roll_out`], with a `fault` as soon as the first bytes have reached one of the nodes.
async fn roll_out_with(nodes: &[Node], blob: &str, fault: impl FnOnce()) {
    let fetched = "flotilla_stateless_fetched_bytes_total";
    let before = nodes[0].metric(fetched).await;
    let strike = async {
        nodes[0].wait_metric(fetched, |bytes| bytes > before).await;
        fault();
    };
    tokio::join!(roll_out(nodes, blob), strike);
}

#[tokio::test]
async fn pulls_survive_two_failures_at_once_and_the_loss_of_the_majority() {
    let mut cluster = Cluster::builder().start().await.unwrap();
    let mut stateless = Stateless::start(&cluster.addresses(), 5).await.unwrap();
    cluster.client().push_image("team/app", "v1", "v1").await.unwrap();
    let mut blobs = Vec::new();
    for seed in 0..5 {
        blobs.push(push(&cluster.client(), seed, 12 * MIB).await);
    }
    let leader = cluster.leader().await;
    let follower = (leader + 1) % 3;
    let (alive, victims) = stateless.nodes.split_at_mut(3);

    // The bytes flow when these die.
    roll_out_with(alive, &blobs[0], || {
        victims[0].kill();
        cluster.nodes[follower].kill();
    })
    .await;
    cluster.restart(follower).await.unwrap();

    // These keep their connections open, and answer nothing.
    victims[1].process().signal(Signal::STOP);
    cluster.nodes[follower].process().signal(Signal::STOP);
    roll_out(alive, &blobs[1]).await;
    cluster.nodes[follower].process().signal(Signal::CONT);
    cluster.wait_ready().await;

    let leader = cluster.leader().await;
    roll_out_with(alive, &blobs[2], || cluster.nodes[leader].kill()).await;

    cluster.nodes[(leader + 1) % 3].kill();
    let survivor = cluster.nodes[(leader + 2) % 3].client();
    wait_for("pulls without a leader", PATIENCE, || async {
        let answer = survivor.get("/v2/team/app/manifests/v1").await.ok()?;
        answer.headers.contains_key("flotilla-degraded-read").then_some(())
    })
    .await;
    roll_out(alive, &blobs[3]).await;

    // A peer that has returned gets its share again.
    victims[0].start().unwrap();
    victims[1].process().signal(Signal::CONT);
    for node in alive.iter() {
        node.wait_metric(r#"flotilla_stateless_servers{kind="peer",state="ready"}"#, |ready| ready == 4.0).await;
    }

    cluster.nodes[(leader + 2) % 3].kill();
    let refusal = get(&alive[0], &blobs[0], &[]).await.expect(503).unwrap();
    assert!(String::from_utf8_lossy(&refusal.body).contains("no cluster member responded"), "{refusal:?}");
    wait_for("the node to be unready", PATIENCE, || async { (!alive[0].is_ready().await).then_some(()) }).await;
}

#[tokio::test]
async fn wrong_peers_and_damaged_copies_cause_no_wrong_byte() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let liar = Mock::start(|_| async { reply(200, &[], vec![7; MIB as usize + 4]) }).await.unwrap();
    let add_liar = |config: &mut Value| config["stateless"]["peers"].as_array_mut().unwrap().push(json!(liar.address));
    let mut stateless = Stateless::prepare(&cluster.addresses(), 1, add_liar).unwrap();
    stateless.start_all().await.unwrap();
    let node = &stateless.nodes[0];

    // The liar owns about half of the blocks.
    let blob = push(&cluster.client(), 1, 24 * MIB).await;
    pull(node, &blob).await;
    node.wait_log("a block does not match its checksum").await;
    assert_eq!([stateless.fetched("peer").await, stateless.fetched("member").await], [0, 24 * MIB]);

    for copy in wait_for_cached_blocks(&node.data, 24).await {
        fs::File::options().write(true).open(copy).unwrap().write_all_at(b"wrong", MIB / 2).unwrap();
    }
    pull(node, &blob).await;
    assert_eq!(stateless.fetched("member").await, 48 * MIB);

    // An operator may delete the whole directory.
    fs::remove_dir_all(&node.data).unwrap();
    wait_for("new copies", PATIENCE, || async {
        pull(node, &blob).await;
        (crate::hot::files(node).len() == 24).then_some(())
    })
    .await;
}

#[tokio::test]
async fn members_of_an_earlier_release_do_not_disturb_the_blocks_of_a_new_one() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let blob = push(&cluster.client(), 1, 4 * MIB).await;

    // 0.3.0 takes an unknown wish for one for bytes, and earlier releases ignore the header.
    for knows_header in [true, false] {
        let address = cluster.nodes[0].http.clone();
        let as_earlier_release = move |mut asked: Asked| {
            let knows_path = !asked.uri().path().contains("_flotilla/blocks");
            asked.headers_mut().remove("flotilla-stateless");
            let answer = forward(address.clone(), asked);
            async move {
                let mut answer = if knows_path { answer.await } else { reply(404, &[], "") };
                if knows_header {
                    answer.headers_mut().insert("flotilla-stateless", "bytes".parse().unwrap());
                }
                answer
            }
        };
        let old = Mock::start(as_earlier_release).await.unwrap();
        let stateless = Stateless::start(&[old.address.clone(), cluster.nodes[0].http.clone()], 1).await.unwrap();
        let node = &stateless.nodes[0];

        wait_for("a pull with each member", PATIENCE, || async {
            pull(node, &blob).await;
            (stateless.fetched("member").await > 0 && stateless.fetched("relay").await > 0).then_some(())
        })
        .await;
        assert_eq!(stateless.fetched("member").await, 4 * MIB);
        assert_eq!(node.metric("flotilla_stateless_failures_total").await, 0.0);
    }
}

#[tokio::test]
async fn a_download_whose_ticket_ends_gets_a_new_one_or_the_rest_from_a_member() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let blob = push(&cluster.client(), 1, 4 * MIB).await;

    for (ending_tickets, in_blocks, relayed) in [(1, 4 * MIB, 0), (u32::MAX, MIB, 3 * MIB)] {
        let address = cluster.nodes[0].http.clone();
        let tickets = AtomicU32::new(0);
        let end_tickets_after_first_block = move |mut asked: Asked| {
            if asked.uri().path().contains("/blobs/") {
                tickets.fetch_add(1, Ordering::SeqCst);
            }
            let is_later_use = asked.uri().path().contains("_flotilla/blocks") && !asked.uri().path().ends_with(".0");
            if is_later_use && tickets.load(Ordering::SeqCst) <= ending_tickets {
                asked.headers_mut().insert("authorization", "Bearer ended".parse().unwrap());
            }
            forward(address.clone(), asked)
        };
        let member = Mock::start(end_tickets_after_first_block).await.unwrap();
        let stateless = Stateless::start(std::slice::from_ref(&member.address), 1).await.unwrap();

        pull(&stateless.nodes[0], &blob).await;
        // A block that was fetched ahead is fetched again if its reader has ended before it arrived.
        assert!(stateless.fetched("member").await >= in_blocks);
        assert_eq!(stateless.fetched("relay").await, relayed);
    }
}

#[tokio::test]
async fn a_proxy_before_the_members_is_not_asked_to_compress() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let address = cluster.nodes[0].http.clone();
    let proxy = Mock::start(move |asked| forward(address.clone(), asked)).await.unwrap();
    let stateless = Stateless::start(std::slice::from_ref(&proxy.address), 1).await.unwrap();

    let blob = push(&cluster.client(), 1, 1_000).await;
    get(&stateless.nodes[0], &blob, &[("accept-encoding", "gzip")]).await.expect(200).unwrap();
    let for_offer = proxy.seen().into_iter().find(|asked| asked.uri().path() == blob).unwrap();
    assert_eq!(header(&for_offer, "accept-encoding"), "identity");
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_full_disk_fails_no_pull() {
    const NO_ROOM: &str = "the disk has too little free space for the blob cache";
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    cluster.client().push_image("team/app", "v1", "v1").await.unwrap();
    let mut stateless = Stateless::prepare(&cluster.addresses(), 2, |_| {}).unwrap();
    let disk = flotilla_tests::tmpfs::Tmpfs::mount(&stateless.nodes[0].data, 32).unwrap();
    stateless.start_all().await.unwrap();

    // The node has looked at the disk before it was full, and looks again during the pulls.
    crate::faults::fill(&disk.path().join("other"));
    for seed in 0..3 {
        roll_out(&stateless.nodes, &push(&cluster.client(), seed, 8 * MIB).await).await;
    }

    // A node that starts on a full disk never tries to write, so no failed write tells the operator.
    let node = &mut stateless.nodes[0];
    node.kill();
    _ = std::fs::remove_dir_all(disk.path().join("blobcache"));
    crate::faults::fill(&disk.path().join("more"));
    let warnings = node.log_text().matches(NO_ROOM).count();
    node.start().unwrap();
    node.wait_log_count(NO_ROOM, warnings + 1).await;
}

#[tokio::test]
async fn a_response_that_breaks_off_goes_on_with_the_same_content() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let line = Relay::start(&cluster.nodes[0].http).await.unwrap();
    // Without a place for a small blob, the node passes the member's bytes on.
    let without_copies = |config: &mut Value| config["blobcache"] = json!({"memory": "off"});
    let mut stateless = Stateless::prepare(std::slice::from_ref(&line.listen), 1, without_copies).unwrap();
    stateless.start_all().await.unwrap();
    let node = &stateless.nodes[0];

    let blob = push(&cluster.client(), 1, 250_000).await;
    line.break_every(80_000, 2);
    pull(node, &blob).await;
    assert_eq!((line.breaks_left(), stateless.fetched("relay").await), (0, 250_000));

    let index = |text: &str| {
        let annotations = json!({"text": text.repeat(300_000)});
        json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [], "annotations": annotations}).to_string()
    };
    const INDEX: &str = "application/vnd.oci.image.index.v1+json";
    const TAG: &str = "/v2/team/app/manifests/large";
    let put = async |text: &str| {
        let body = full(index(text).into());
        cluster
            .client()
            .send_body(Method::PUT, TAG, &[("content-type", INDEX)], body)
            .await
            .unwrap()
            .expect(201)
            .unwrap();
    };
    put("a").await;
    line.break_every(100_000, 1);
    assert_eq!(node.client().get(TAG).await.unwrap().body, index("a"));
    assert_eq!(line.breaks_left(), 0);

    // The halves of two manifests are never joined.
    line.hold_after(100_000);
    let move_tag = async {
        line.wait_held().await;
        put("b").await;
        line.break_every(50_000, 1);
        line.set(Line::FAST);
    };
    let client = node.client();
    let (answer, ()) = tokio::join!(client.get(TAG), move_tag);
    assert!(answer.is_err_and(|_| line.breaks_left() == 0));
}

#[tokio::test]
async fn a_node_that_stops_finishes_its_requests() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let line = Relay::start(&cluster.nodes[0].http).await.unwrap();
    let mut stateless = Stateless::start(std::slice::from_ref(&line.listen), 1).await.unwrap();
    let blob = push(&cluster.client(), 1, 4 * MIB).await;
    let client = stateless.client();
    let node = &mut stateless.nodes[0];

    line.hold_after(MIB);
    let stop = async {
        line.wait_held().await;
        node.process().signal(Signal::TERM);
        wait_for("the port to close", PATIENCE, || async { node.client().get("/livez").await.err() }).await;
        assert!(!node.is_ready().await);
        line.set(Line::FAST);
    };
    let (answer, ()) = tokio::join!(client.get(&blob), stop);
    assert!(blob.ends_with(&digest_of(&answer.unwrap().body)));
    assert!(node.process().wait(PATIENCE).await.unwrap().success());
}
