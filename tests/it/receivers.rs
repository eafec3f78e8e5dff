//! Receivers of webhooks as people write them.

use flotilla_tests::{
    cluster::Cluster,
    mock::{Mock, reply},
    wait_for,
};
use parking_lot::Mutex;
use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

const LIMIT: Duration = Duration::from_secs(60);

#[tokio::test]
async fn a_receiver_gets_one_request_at_a_time_and_endpoints_may_share_a_name() {
    let (open, most) = (Arc::new(AtomicU32::new(0)), Arc::new(AtomicU32::new(0)));
    let (counts, together) = ((open, most.clone()), Arc::new(tokio::sync::Barrier::new(4)));
    let slow = Mock::start(move |_| {
        let (open, most) = counts.clone();
        async move {
            most.fetch_max(open.fetch_add(1, Ordering::SeqCst) + 1, Ordering::SeqCst);
            // The work of the receiver.
            tokio::time::sleep(Duration::from_millis(100)).await;
            open.fetch_sub(1, Ordering::SeqCst);
            reply(200, &[], "")
        }
    });
    let groups = Arc::new(AtomicU32::new(0));
    let formed = groups.clone();
    let parallel = Mock::start(move |_| {
        let (together, formed) = (together.clone(), formed.clone());
        async move {
            formed.fetch_add(together.wait().await.is_leader().into(), Ordering::SeqCst);
            reply(200, &[], "")
        }
    });
    let (slow, parallel) = (slow.await.unwrap(), parallel.await.unwrap());
    let endpoint = |url: &str, more| format!("{{name: hook, url: '{url}', timeout: 1m{more}}}");
    let endpoints = [endpoint(&slow.url, ""), endpoint(&parallel.url, ", concurrency: 4")].join(", ");
    let cluster = Cluster::builder().nodes(1).sections(&format!("notifications: {{endpoints: [{endpoints}]}}\n"));
    let (cluster, names) = (cluster.start().await.unwrap(), (0..8).map(|number| format!("team/app{number}")));
    let client = &cluster.client();
    let push_and_pull = |name: String| async move {
        client.push_image(&name, "v1", &name).await.unwrap();
        client.get(&format!("/v2/{name}/manifests/v1")).await.unwrap();
    };
    futures_util::future::join_all(names.map(push_and_pull)).await;
    let seen = Mutex::new(Vec::new());
    wait_for("all events", LIMIT, || async {
        seen.lock().extend(slow.seen());
        (seen.lock().len() >= 24 && groups.load(Ordering::SeqCst) > 0).then_some(())
    })
    .await;
    assert_eq!((most.load(Ordering::SeqCst), seen.lock().len()), (1, 24));
}
