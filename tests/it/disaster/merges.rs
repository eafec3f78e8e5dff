//! The merge of a blob that came in chunks, with two stores: during a pull through a stateless node, and with `kill -9`.

use super::*;
use crate::{accidents::archived, garage, on_garage, stateless::push_in_chunks};
use bytes::Bytes;
use flotilla_tests::{
    http::path_of,
    mock::{Asked, forward},
    stateless::Stateless,
};
use http::Method;
use std::{
    future::pending,
    sync::atomic::{AtomicBool, Ordering},
};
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

    // The stateless node gets the layout of the chunks, and a signed URL for one of them, which it uses after the swap. Its
    // requests for the other chunks arrive after the swap.
    let (signed, is_signed) = watch::channel(None);
    let (swapped, is_swapped) = watch::channel(false);
    let is_for_block = |asked: &Asked| asked.uri().path().contains("_flotilla/blocks");
    let address = member.http.clone();
    let has_asked = AtomicBool::new(false);
    let hold_blocks = move |asked: Asked| {
        let mut is_swapped = is_swapped.clone();
        let address = address.clone();
        let signed = signed.clone();
        let is_first = is_for_block(&asked) && !has_asked.swap(true, Ordering::Relaxed);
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
        assert!(layer.chunks(3_000_000).any(|pushed| chunk == pushed));
        swapped.send_replace(true);
    };
    let client = stateless.client();
    let (answer, ()) = tokio::join!(client.get(&path), merge);
    assert!(answer.unwrap().body == layer);
    assert_eq!(stateless.fetched("relay").await, 0);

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
