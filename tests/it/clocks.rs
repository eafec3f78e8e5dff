//! The wall clock of one node jumps a day ahead, then a day back, while its monotonic clock is correct: nothing may expire early,
//! and no work may stop.

use flotilla_tests::{
    churn::gc_status,
    cluster::{Cluster, Node},
    faketime::Clock,
    http::{digest_of, empty, full, path_of, with_digest},
    wait_for,
};
use http::Method;
use std::time::Duration;

/// Shorter than the jumps of the clock (one day), and much longer than the test. The replicated clock advances in steps of 5 s.
const GC_SECTION: &str = "gc:\n  unsafedelays: true\n  grace: 12h\n  promise: 6h\n  deletedelay: 6h\n  sweepdelay: 6h\n  deleteuntagged: 12h\n";
const LIMIT: Duration = Duration::from_secs(60);
/// Longer than the whole test, shorter than any of the delays.
const TEST_MAX_MS: u64 = 20 * 60 * 1000;

/// Current date of a node, from its log. The `Date` header is not usable: hyper caches it and keeps it when the clock goes back.
async fn day(node: &Node) -> Option<String> {
    node.client().send(Method::GET, "/v2/").await.ok()?;
    let log = node.log_text();
    let (_, last) = log.rsplit_once("\"timestamp\":\"")?;
    last.get(..10).map(str::to_owned)
}

async fn mono(cluster: &Cluster, node: usize) -> u64 {
    gc_status(&cluster.nodes[node]).await.unwrap()["mono"].as_u64().unwrap()
}

#[tokio::test]
#[ignore = "needs libfaketime"]
async fn nothing_expires_early_when_the_wall_clock_of_a_node_jumps_by_a_day() {
    let mut cluster = Cluster::builder().sections(GC_SECTION).prepare().unwrap();
    let clocks: Vec<Clock> = cluster.nodes.iter_mut().map(Clock::of).collect();
    for node in &mut cluster.nodes {
        node.start().unwrap();
    }
    cluster.wait_ready().await;
    let client = cluster.client();

    // Everything that can expire: an unreferenced blob, an upload, an untagged manifest, and a deleted one.
    let lone = b"named by no manifest";
    client.push_blob("team/app", &digest_of(lone), full(lone.as_slice().into())).await.unwrap();
    let upload = client.open_upload("team/app").await.unwrap();
    let answer =
        client.send_body(Method::PATCH, &upload, &[], full("first, ".into())).await.unwrap().expect(202).unwrap();
    let mut upload = path_of(answer.header("location"));
    let mut content = String::from("first, ");
    let untagged = client.push_image("team/app", "moved", "untagged").await.unwrap();
    client.push_image("team/app", "moved", "tagged").await.unwrap();
    let deleted = client.push_image("team/app", "deleted", "deleted").await.unwrap();
    client.send(Method::DELETE, &format!("/v2/team/app/manifests/{deleted}")).await.unwrap().expect(202).unwrap();
    let begun = mono(&cluster, 0).await;

    // The leader, whose clock drives the replicated clock, and a follower.
    let leader = cluster.leader().await;
    for node in [leader, (leader + 1) % 3] {
        let (jumping, steady) = (&cluster.nodes[node], &cluster.nodes[(node + 1) % 3]);
        for offset in ["+1d", "-1d", "+0"] {
            clocks[node].set(offset);
            wait_for("the clock to be seen", LIMIT, || async {
                let (theirs, ours) = (day(jumping).await?, day(steady).await?);
                ((theirs == ours) == (offset == "+0")).then_some(())
            })
            .await;
            // Two steps of the replicated clock after the jump, so that anything that expires early would be gone.
            let before = mono(&cluster, node).await;
            wait_for("replicated time to go on", LIMIT, || async {
                (mono(&cluster, node).await > before + 10_000).then_some(())
            })
            .await;
            for path in
                [format!("blobs/{}", digest_of(lone)), format!("manifests/{untagged}"), "manifests/moved".to_owned()]
            {
                client.get(&format!("/v2/team/app/{path}")).await.unwrap();
            }
            let piece = format!("{node} {offset}, ");
            content.push_str(&piece);
            let answer =
                client.send_body(Method::PATCH, &upload, &[], full(piece.into())).await.unwrap().expect(202).unwrap();
            upload = path_of(answer.header("location"));
        }
    }
    let digest = digest_of(content.as_bytes());
    client.send_body(Method::PUT, &with_digest(&upload, &digest), &[], empty()).await.unwrap().expect(201).unwrap();
    assert_eq!(client.get(&format!("/v2/team/app/blobs/{digest}")).await.unwrap().body, content.as_bytes());
    let undelete = ["undelete", &format!("team/app@{deleted}")];
    let answer = cluster.nodes[leader].operate(&undelete, LIMIT).await.unwrap();
    assert!(answer.status.success(), "undelete: {}", String::from_utf8_lossy(&answer.stderr));
    client.get("/v2/team/app/manifests/deleted").await.unwrap();
    let passed = mono(&cluster, 0).await - begun;
    assert!(passed < TEST_MAX_MS, "replicated time went on by {passed} ms");
    cluster.wait_equal_hash().await;
}
