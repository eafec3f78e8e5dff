//! A store that serves reads, but rejects writes.

use super::{ctl, healthy, says};
use flotilla_tests::{
    cluster::{Cluster, Storage},
    gcs::{self, Gcs},
    http::{Noise, full},
    mock::{Asked, Mock},
};
use http::Method;
use serde_json::json;
use std::{
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
};

#[tokio::test]
async fn a_single_node_reports_a_store_that_rejects_large_writes_or_all() {
    let size_limit = Arc::new(AtomicUsize::new(usize::MAX));
    let answer = {
        let bucket = Gcs::default();
        let size_limit = size_limit.clone();
        move |asked: Asked| {
            let is_rejected = asked.method() == Method::PUT && asked.body().len() >= size_limit.load(Ordering::Relaxed);
            let reply = if is_rejected { gcs::error(403, "OverTheLimit") } else { bucket.answer(&asked) };
            ready(reply.map(full))
        }
    };
    let server = Mock::start(answer).await.unwrap();
    let driver = json!({"bucket": gcs::BUCKET, "credentials": Gcs::key(&server.address)});

    // Without the archive, whose own writes would fail too.
    let builder = Cluster::builder().nodes(1).sections("backup: {enabled: false}\n");
    let cluster = builder.storage(Storage::Other(format!("gcs: {driver}"))).start().await.unwrap();
    let node = &cluster.nodes[0];
    let push_layer = async || {
        let layer = Noise::new(1, 100_000);
        node.client().push_blob("team/app", &layer.digest(), layer.body()).await
    };
    healthy(node).await;

    size_limit.store(50_000, Ordering::Relaxed);
    push_layer().await.unwrap_err();
    node.client().push_image("team/app", "small", "small").await.unwrap();
    let (code, page) = ctl(node, &["status", "--check"]).await;
    assert!(code == 1 && page.contains("has rejected a write") && page.contains("OverTheLimit"), "{page}");

    // The node's own test writes keep this problem up to date, so it ends without another push.
    size_limit.store(0, Ordering::Relaxed);
    push_layer().await.unwrap_err();
    says(node, "problems", "cannot write to the blob store").await;
    size_limit.store(usize::MAX, Ordering::Relaxed);
    healthy(node).await;
}
