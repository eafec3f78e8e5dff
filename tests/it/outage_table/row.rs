//! The checks of one row. They wait until the nodes and the balancer have noticed the outage; then each client has one attempt.

use super::site::{ALL, BY_TAG, CACHED, REPOSITORY, Site, UNSIGNED};
use anyhow::Result;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_tests::{
    http::{OCI_MANIFEST, empty},
    in_time, is_timed,
    wait::PATIENCE,
    wait_for,
};
use http::Method;
use std::time::{Duration, Instant};

/// Time from the start of an outage to the end of a pull by tag.
const TAGS_WITHIN: Duration = Duration::from_secs(15);

/// The kind of answers that a row expects for tags.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Reads {
    Current,
    /// With the header `Flotilla-Degraded-Read`.
    Degraded,
}

pub struct Row {
    began: Instant,
}

impl Row {
    /// Starts the clock of an outage.
    pub fn begin(name: &str) -> Self {
        println!("{name}");
        Self { began: Instant::now() }
    }

    /// Exactly these nodes stay in service, and new clients pull by tag, by digest and from the cache.
    pub async fn serves_pulls(&self, site: &Site, nodes: &[usize], reads: Reads) {
        wait_in_service(site, nodes, &[reads]).await;
        site.clients.pull(BY_TAG, &site.digest).await;
        let took = self.began.elapsed();
        println!("  pulled by tag after {took:.1?} ({reads:?})");
        assert!(took < in_time(TAGS_WITHIN), "the pull by tag ended after {took:?}");
        site.clients.pull(&format!("{REPOSITORY}@{}", site.digest), &site.digest).await;
        site.clients.pull(CACHED, &site.cached_digest).await;
        enforces_the_policy(site).await;
    }

    /// All nodes stay in service, and confirm an image to the containerd that has pulled it last. A new client gets no layers.
    pub async fn serves_clients_that_have_the_image(&self, site: &Site) {
        wait_in_service(site, &ALL, &[Reads::Current, Reads::Degraded]).await;
        let login = Some(site.clients.puller.as_str());
        for image in [BY_TAG, &format!("{REPOSITORY}@{}", site.digest)] {
            assert_eq!(site.clients.fetch(image, login).await.unwrap(), site.digest);
        }
        println!("  confirmed the client's image after {:.1?}", self.began.elapsed());
        site.clients.copy(BY_TAG, login).await.unwrap_err();
        enforces_the_policy(site).await;
    }

    /// No node leaves the balancer in the time in which one with a fault of its own must leave.
    pub async fn keeps_all_nodes(&self, site: &Site) {
        wait_for("the nodes to notice the outage", PATIENCE, || async {
            // A node that is short of CPU may be unready for a moment.
            assert!(site.balances_over(&ALL) || !is_timed(), "a node left after {:?}", self.began.elapsed());
            (self.began.elapsed() > TAGS_WITHIN).then_some(())
        })
        .await;
    }

    pub async fn takes_pushes(&self, site: &Site) {
        let digest = site.clients.push("team/app:new").await.unwrap();
        println!("  pushed after {:.1?}", self.began.elapsed());
        site.clients.pull("team/app:new", &digest).await;
    }

    pub async fn refuses_pushes(&self, site: &Site, reason: &str) {
        let began = Instant::now();
        assert_refused(site.clients.push("team/app:refused").await, reason);
        println!("  refused a push in {:.1?}", began.elapsed());
    }

    /// The cause has ended, and the cluster returns to normal without a command.
    pub async fn heals(self, site: &mut Site) {
        let began = Instant::now();
        site.wait_healthy().await;
        wait_in_service(site, &ALL, &[Reads::Current]).await;
        println!("  healed in {:.1?}", began.elapsed());
        site.release().await;
    }
}

/// Waits until two nodes resolve the tag in the same way, and returns that way.
pub async fn settled_reads(site: &Site, [first, second]: [usize; 2]) -> Reads {
    wait_for("two nodes that resolve the tag", PATIENCE, || async {
        let reads = resolve_tag(site, first).await?;
        (resolve_tag(site, second).await? == reads).then_some(reads)
    })
    .await
}

/// Waits until the balancer uses exactly these nodes, and each of them resolves the tag in one of these ways.
async fn wait_in_service(site: &Site, nodes: &[usize], accepted: &[Reads]) {
    wait_for(&format!("{accepted:?} reads on the nodes {nodes:?}"), PATIENCE, || async {
        for &number in nodes {
            if !accepted.contains(&resolve_tag(site, number).await?) {
                return None;
            }
        }
        site.balances_over(nodes).then_some(())
    })
    .await;
}

/// Asks one node for the tag. The node may be unavailable, but it must never give a wrong answer.
async fn resolve_tag(site: &Site, number: usize) -> Option<Reads> {
    let node = &site.machines.cluster.nodes[number];
    let path = format!("/v2/{}", BY_TAG.replace(':', "/manifests/"));
    let login = format!("Basic {}", STANDARD.encode(&site.clients.puller));
    let headers = [("authorization", login.as_str()), ("accept", OCI_MANIFEST)];
    let answer = node.client().send_body(Method::HEAD, &path, &headers, empty()).await.ok()?;
    if answer.status == 503 {
        return None;
    }
    let answer = answer.expect(200).unwrap();
    assert_eq!(answer.header("docker-content-digest"), site.digest);
    let reads = if answer.headers.contains_key("flotilla-degraded-read") { Reads::Degraded } else { Reads::Current };
    node.is_ready().await.then_some(reads)
}

/// An unsigned image and an anonymous client are refused.
async fn enforces_the_policy(site: &Site) {
    let clients = &site.clients;
    assert_refused(clients.copy(UNSIGNED, Some(&clients.puller)).await, "no signature by");
    assert_refused(clients.fetch(UNSIGNED, Some(&clients.puller)).await, "403 Forbidden");
    assert_refused(clients.copy(BY_TAG, None).await, "denied");
    assert_refused(clients.fetch(BY_TAG, None).await, "you are not logged in, and may not pull from prod/app");
}

#[track_caller]
fn assert_refused(result: Result<String>, reason: &str) {
    let error = format!("{:#}", result.unwrap_err());
    assert!(error.contains(reason), "expected {reason:?} in {error}");
}
