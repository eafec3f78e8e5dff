//! Blobs that come in chunks and their merge, with two stores: during a pull through a stateless node, with `kill -9`, and while a
//! large object is on its way to the second store.

use super::*;
use crate::{accidents::archived, garage, on_garage, stateless::push_in_chunks};
use bytes::Bytes;
use flotilla_tests::{
    http::{path_of, with_digest},
    mock::{Asked, forward},
    stateless::Stateless,
};
use http::Method;
use std::future::pending;
use tokio::sync::watch;

const LAYER_BYTES: u64 = 7 << 20;

async fn wait_for_redirect(node: &Node, path: &str) -> String {
    wait_for("a redirect", LIMIT, || async {
        let answer = node.client().send(Method::GET, path).await.unwrap().expect(307).ok()?;
        Some(path_of(answer.header("location")))
    })
    .await
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_merged_blob_is_redirected_copied_and_restored() {
    let store = garage().await;
    let second = tempfile::tempdir().unwrap();
    let sections = format!("backup: {{store: {}}}\n", directory(second.path()));
    let mut cluster = on_garage(&store).await.nodes(1).redirects().sections(&sections).start().await.unwrap();
    let member = &cluster.nodes[0];

    // The pause holds the merge back.
    member.ask(&["gc", "pause", "a test"]).await;
    let layer = Bytes::from_iter((0..LAYER_BYTES).map(|offset| (offset % 251) as u8));
    let path = push_in_chunks(&member.client(), &layer, 3_000_000).await;

    // One stateless node has the blob before the swap.
    let early = Stateless::start(&cluster.addresses(), 1).await.unwrap();
    assert!(early.client().get(&path).await.unwrap().body == layer);

    // Another gets a signed URL for the first block, which it uses after the swap. Its other requests arrive after the swap.
    let (signed, is_signed) = watch::channel(None);
    let (swapped, is_swapped) = watch::channel(false);
    let is_for_block = |asked: &Asked| asked.uri().path().contains("_flotilla/blocks");
    let address = member.http.clone();
    let hold_blocks = move |asked: Asked| {
        let mut is_swapped = is_swapped.clone();
        let address = address.clone();
        let signed = signed.clone();
        let is_first = is_for_block(&asked) && asked.uri().path().ends_with(".0");
        async move {
            if is_for_block(&asked) && !is_first {
                is_swapped.wait_for(|is_swapped| *is_swapped).await.unwrap();
            }
            let answer = forward(address, asked).await;
            if is_first {
                signed.send_replace(Some(path_of(answer.headers()["location"].to_str().unwrap())));
                is_swapped.wait_for(|is_swapped| *is_swapped).await.unwrap();
            }
            answer
        }
    };
    let proxy = Mock::start(hold_blocks).await.unwrap();
    let stateless = Stateless::start(std::slice::from_ref(&proxy.address), 1).await.unwrap();
    let merge = async {
        let url_of_chunk = wait_for("a signed URL", LIMIT, || ready(is_signed.borrow().clone())).await;
        member.ask(&["gc", "resume"]).await;
        wait_for_redirect(member, &path).await;
        let chunk = Client::new([store.s3.clone()]).get(&url_of_chunk).await.unwrap().body;
        assert!(chunk == layer.slice(..3_000_000));
        swapped.send_replace(true);
    };
    let client = stateless.client();
    let (answer, ()) = tokio::join!(client.get(&path), merge);
    assert!(answer.unwrap().body == layer);
    assert_eq!(stateless.fetched("relay").await, 0);

    assert!(early.client().get(&path).await.unwrap().body == layer);
    assert_eq!(early.nodes[0].metric("flotilla_stateless_fetched_bytes_total").await, LAYER_BYTES as f64);

    // The store would answer these in another way.
    let etag = format!("\"{}\"", digest_of(&layer));
    for (fields, status) in [
        (vec![("if-match", etag.as_str())], 200),
        (vec![("range", "bytes=9-"), ("if-range", etag.as_str())], 206),
        (vec![("range", "bytes=9-"), ("if-range", "\"other\"")], 200),
        (vec![("range", "bytes=99999999-")], 416),
    ] {
        let answer = member.client().send_body(Method::GET, &path, &fields, full(Bytes::new())).await.unwrap();
        assert_eq!(answer.status, status, "{fields:?}");
    }

    let copy = wait_for("the copy in the second store", LIMIT, || object(second.path(), LAYER_BYTES)).await;
    assert!(fs::read(copy).unwrap() == layer);

    archived(member).await;
    cluster.nodes[0].stop().await.unwrap();
    cluster.wipe(0).unwrap();
    cluster.nodes[0].environment.push(("REGISTRY_STORAGE_REDIRECT_MERGERATE".to_owned(), "off".to_owned()));
    cluster.restart(0).await.unwrap();

    let signed = wait_for_redirect(&cluster.nodes[0], &path).await;
    assert!(Client::new([store.s3.clone()]).get(&signed).await.unwrap().body == layer);
    cluster.nodes[0].ask(&["verify", "--hash"]).await;
}

/// The request of a merge that the stores never answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stall {
    BeforeWrite,
    AfterWrite,
    BeforeReplica,
}

/// Only a merged object is this large.
const MERGED_BYTES: usize = 300_000;

/// Passes requests on to Garage. It sets `planned` to `None` when it has reached that stall.
async fn stalling_proxy(garage: String, second_bucket: String, planned: watch::Sender<Option<Stall>>) -> Mock {
    let answer = move |asked: Asked| {
        let is_for_second = asked.uri().path().starts_with(&format!("/{second_bucket}/"));
        let is_due =
            |stall: &Stall| asked.body().len() >= MERGED_BYTES && is_for_second == (*stall == Stall::BeforeReplica);
        let stall = planned.borrow().filter(is_due);
        let request = forward(garage.clone(), asked);
        let planned = planned.clone();
        async move {
            match stall {
                None => return request.await,
                Some(Stall::AfterWrite) => assert_eq!(request.await.status(), 200),
                Some(Stall::BeforeWrite | Stall::BeforeReplica) => {}
            }
            planned.send_replace(None);
            pending().await
        }
    };
    Mock::start(answer).await.unwrap()
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_merge_that_is_killed_at_any_step_loses_and_leaks_nothing() {
    let store = garage().await;
    let mut first = Storage::garage(&store).await.unwrap();
    let mut second = Storage::garage(&store).await.unwrap();
    let Storage::S3 { bucket: second_bucket, .. } = second.clone() else { unreachable!("a bucket") };
    let planned = watch::Sender::new(None);
    let proxy = stalling_proxy(store.s3.clone(), second_bucket, planned.clone()).await;
    for storage in [&mut first, &mut second] {
        let Storage::S3 { endpoint, .. } = storage else { unreachable!("a bucket") };
        endpoint.clone_from(&proxy.address);
    }

    let bucket = Store::of(&first, Some(&store.s3));
    let sections = format!(
        "backup: {{store: {}}}\ngc: {{unsafedelays: true, deletedelay: 5s, sweepdelay: 10s}}\n",
        driver_of(&second)
    );
    let mut cluster = Cluster::builder().nodes(1).storage(first).redirects().sections(&sections).prepare().unwrap();
    cluster.nodes[0].environment.push(("REGISTRY_STORAGE_MAINTENANCE_UPLOADPURGING_AGE".to_owned(), "30s".to_owned()));
    cluster.restart(0).await.unwrap();

    // The last kill comes after the swap, before the chunks are deleted.
    let mut paths = Vec::new();
    for (byte, stall) in
        (0..).zip([Some(Stall::BeforeWrite), Some(Stall::AfterWrite), Some(Stall::BeforeReplica), None])
    {
        planned.send_replace(stall);
        let layer = Bytes::from(vec![byte; MERGED_BYTES]);
        let path = push_in_chunks(&cluster.client(), &layer, MERGED_BYTES / 3).await;
        match stall {
            Some(stall) => {
                wait_for(&format!("{stall:?}"), LIMIT, || ready(planned.borrow().is_none().then_some(()))).await
            }
            None => _ = wait_for_redirect(&cluster.nodes[0], &path).await,
        }

        cluster.nodes[0].kill();
        cluster.restart(0).await.unwrap();
        cluster.nodes[0].ask(&["verify", "--hash"]).await;
        paths.push(path);
    }

    for path in &paths {
        wait_for_redirect(&cluster.nodes[0], path).await;
    }
    wait_for("one object for each blob", LIMIT, || async {
        let mut objects = bucket.objects().await.unwrap();
        // The others are the marker and the like.
        objects.retain(|_, length| *length >= MERGED_BYTES as u64 / 3);
        objects.into_values().eq([MERGED_BYTES as u64; 4]).then_some(())
    })
    .await;
    cluster.nodes[0].ask(&["verify", "--hash"]).await;
}

/// A node whose second store stalls the writes of objects with [`MERGED_BYTES`].
struct SlowCopy {
    cluster: Cluster,
    second: Bucket,
    /// Number of such writes that have begun.
    writes: watch::Sender<usize>,
    /// Writes with a number up to this one stall.
    stalls_up_to: watch::Sender<usize>,
    _first: Bucket,
    _proxy: Mock,
}

impl SlowCopy {
    async fn start() -> Self {
        let first = Bucket::start().await;
        let second = Bucket::start().await;
        let writes = watch::Sender::new(0);
        let stalls_up_to = watch::Sender::new(usize::MAX);

        let answer = {
            let address = second.server.address.clone();
            let writes = writes.clone();
            let stalls_up_to = stalls_up_to.clone();
            move |asked: Asked| {
                let number = (asked.body().len() == MERGED_BYTES).then(|| {
                    writes.send_modify(|writes| *writes += 1);
                    *writes.borrow()
                });
                let mut stalls_up_to = stalls_up_to.subscribe();
                let request = forward(address.clone(), asked);
                async move {
                    if let Some(number) = number {
                        _ = stalls_up_to.wait_for(|last| number > *last).await;
                    }
                    request.await
                }
            }
        };
        let proxy = Mock::start(answer).await.unwrap();
        let mut driver = second.driver_with_root("/second");
        driver["gcs"]["credentials"] = gcs::Gcs::key(&proxy.address);

        let mut cluster = Cluster::builder().nodes(1).redirects().prepare().unwrap();
        start_with(&mut cluster, &first.driver_with_root("/first"), Some(&driver)).await;
        cluster.nodes[0].ask(&["store", "status", "--wait"]).await;
        Self { cluster, second, writes, stalls_up_to, _first: first, _proxy: proxy }
    }

    async fn wait_for_writes(&self, count: usize) {
        wait_for("a stalled write", LIMIT, || ready((*self.writes.borrow() >= count).then_some(()))).await;
    }

    /// Fails unless the latest restore point of the second store has this many blobs, and all their bytes.
    async fn assert_restorable(&self, blobs: usize) {
        let (code, page) = self.cluster.nodes[0].command("restore", &["--second", "--drill", "--hash"]).await;
        assert!(code == 0 && page.contains(&format!("{blobs} blobs")), "{page}");
    }
}

#[tokio::test]
async fn the_object_of_a_merge_does_not_hold_up_the_copy() {
    let site = SlowCopy::start().await;
    let node = &site.cluster.nodes[0];
    let path = push_in_chunks(&node.client(), &Bytes::from(vec![1; MERGED_BYTES]), MERGED_BYTES / 3).await;
    site.wait_for_writes(1).await;

    push(&node.client(), "v1", 1_001).await;
    copied(node).await;
    assert!(!site.second.has_object_of(MERGED_BYTES as u64));
    site.assert_restorable(3).await;

    site.stalls_up_to.send_replace(0);
    wait_for_redirect(node, &path).await;
    copied(node).await;
    site.assert_restorable(3).await;
}

#[tokio::test]
async fn a_commit_is_not_archived_before_a_chunk_that_the_former_leader_left_behind() {
    let mut site = SlowCopy::start().await;
    let client = site.cluster.client();
    let layer = Bytes::from(vec![1; MERGED_BYTES]);
    let upload = client.open_upload("team/app").await.unwrap();
    let answer = client.send_body(Method::PATCH, &upload, &[], full(layer.clone())).await.unwrap();
    let upload = path_of(answer.expect(202).unwrap().header("location"));
    site.wait_for_writes(1).await;

    // The archive passes the chunk, so the next leader does not find it in the log.
    push(&client, "v1", 1_001).await;
    copied(&site.cluster.nodes[0]).await;
    site.cluster.nodes[0].kill();
    site.cluster.restart(0).await.unwrap();
    site.wait_for_writes(2).await;

    let node = &site.cluster.nodes[0];
    let client = node.client();
    client.send(Method::PUT, &with_digest(&upload, &digest_of(&layer))).await.unwrap().expect(201).unwrap();

    // Later objects are copied, but the archive stays before the commit.
    push(&client, "v2", 1_002).await;
    wait_for("the later layer", LIMIT, || ready(site.second.has_object_of(1_002).then_some(()))).await;
    wait_for("a lag", LIMIT, || async {
        (stores(node).await["second"]["lag_ms"].as_u64() > Some(2_500)).then_some(())
    })
    .await;
    site.assert_restorable(2).await;
    assert_eq!(*site.writes.borrow(), 2, "the commit must not start another copy of the chunk");

    site.stalls_up_to.send_replace(1);
    copied(node).await;
    site.assert_restorable(5).await;
}
