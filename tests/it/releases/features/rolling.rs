//! A rolling upgrade of three nodes with all features of a release. Clients use each feature through HAProxy all the time, and repeat
//! no request.

use super::*;
use crate::{
    access::people::directory::{open_ldap, own},
    lifecycle::replace,
};
use anyhow::{Result, ensure};
use flotilla_tests::{
    cluster::Cluster,
    directory::Directory,
    haproxy::Haproxy,
    http::{Client, Response, full, path_of},
    mock::{Mock, reply},
};
use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    task::JoinSet,
    time::{MissedTickBehavior, interval},
};

/// Time between two rounds of a client.
const PACE: Duration = Duration::from_millis(250);
/// Rounds that each client makes before the next step of the upgrade.
const ROUNDS_PER_STEP: u64 = 8;
/// A second replication rule copies this repository; the one of [`replication`] is paused.
const REPLICATED: &str = "ci/replicated";
/// Retention keeps the last two tags of this repository.
const RETAINED: &str = "ci/retained";

/// The kinds of clients. Each uses other features in its rounds.
#[derive(Clone, Copy, Debug)]
enum Work {
    Replicated,
    Retained,
    Scanned,
    Cached,
    Adopted,
    Refused,
    Robot,
    DirectoryUser,
    Logins,
    Page,
}

const ALL_WORK: [Work; 10] = [
    Work::Replicated,
    Work::Retained,
    Work::Scanned,
    Work::Cached,
    Work::Adopted,
    Work::Refused,
    Work::Robot,
    Work::DirectoryUser,
    Work::Logins,
    Work::Page,
];

struct Clients {
    balancer: Client,
    /// The upstream of the cache.
    upstream: Client,
    /// Credentials of a robot that may pull through the cache.
    puller: String,
    facts: Facts,
    /// Completed rounds, in the order of [`Work`].
    rounds: [AtomicU64; ALL_WORK.len()],
    is_done: AtomicBool,
}

impl Clients {
    async fn repeat(self: Arc<Self>, work: Work) {
        let mut pace = interval(PACE);
        pace.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !self.is_done.load(Ordering::SeqCst) {
            pace.tick().await;
            if let Err(error) = self.do_round(work, self.rounds_of(work)).await {
                panic!("{work:?}, round {}: {error:#}", self.rounds_of(work));
            }
            self.rounds[work as usize].fetch_add(1, Ordering::SeqCst);
        }
    }

    fn rounds_of(&self, work: Work) -> u64 {
        self.rounds[work as usize].load(Ordering::SeqCst)
    }

    async fn wait_for_more_rounds(&self) {
        let before = ALL_WORK.map(|work| self.rounds_of(work));
        wait_for("further rounds of each client", LIMIT, || async {
            ALL_WORK.iter().all(|&work| self.rounds_of(work) >= before[work as usize] + ROUNDS_PER_STEP).then_some(())
        })
        .await;
    }

    async fn do_round(&self, work: Work, round: u64) -> Result<()> {
        let label = format!("{work:?} {round}");
        match work {
            Work::Replicated => {
                let digest = self.balancer.push_image(REPLICATED, &format!("r{round}"), &label).await?;
                self.pull(&[], REPLICATED, &format!("r{round}"), &digest).await?;
            }
            Work::Retained => {
                let digest = self.balancer.push_image(RETAINED, &format!("build-{round}"), &label).await?;
                self.pull(&[], RETAINED, &format!("build-{round}"), &digest).await?;
            }
            Work::Scanned => {
                let digest = self.balancer.push_image("prod/rolling", "latest", &label).await?;
                let result = json!({"digest": digest, "database": scans::DATABASE, "findings": []}).to_string();
                let headers = [("authorization", &*self.facts.robots.scanner), ("content-type", "application/json")];
                self.send(Method::POST, &format!("/api/v1/scans/prod/rolling@{digest}"), &headers, result)
                    .await?
                    .expect(200)?;
                self.pull(&[], "prod/rolling", "latest", &digest).await?;
            }
            Work::Cached => {
                let digest = self.upstream.push_image("app", &format!("r{round}"), &label).await?;
                self.pull(&[("authorization", &self.puller)], "hub.test/app", &format!("r{round}"), &digest).await?;
            }
            Work::Adopted => {
                self.balancer.get("/v2/old/app/manifests/unchanged").await?;
            }
            Work::Refused => {
                self.balancer.send(Method::GET, "/v2/prod/blocked/manifests/v1").await?.expect(403)?;
                self.balancer.send(Method::DELETE, "/v2/kept/app/manifests/v1").await?.expect(403)?;
                self.balancer.send(Method::POST, "/v2/kept/full/blobs/uploads/").await?.expect(403)?;
                self.balancer.send(Method::GET, "/v2/pay/api/tags/list").await?.expect(401)?;
            }
            Work::Robot => self.begin_and_cancel_upload(&self.facts.robots.after_rotation, "pay/api").await?,
            Work::DirectoryUser => self.begin_and_cancel_upload(&own("bob"), "ci/app").await?,
            Work::Logins => {
                // One node names the token service, and another one is asked.
                let challenge = self.balancer.send(Method::GET, "/v2/").await?.expect(401)?;
                let realm = path_of(challenge.header("www-authenticate").split('"').nth(1).unwrap());
                for secret in [&self.facts.logins.job, &self.facts.logins.client] {
                    let form =
                        format!("grant_type=refresh_token&refresh_token={secret}&scope=repository:pay/api:pull,push");
                    let answer = json_of(self.send(Method::POST, &realm, &[], form).await?);
                    let token = format!("Bearer {}", answer["access_token"].as_str().unwrap());
                    self.begin_and_cancel_upload(&token, "pay/api").await?;
                }
            }
            Work::Page => {
                let headers = [("cookie", &*self.facts.logins.cookie)];
                self.send(Method::GET, "/ui/-/logins", &headers, String::new()).await?.expect(200)?;
            }
        }
        Ok(())
    }

    async fn send(&self, method: Method, path: &str, headers: &[(&str, &str)], body: String) -> Result<Response> {
        self.balancer.send_body(method, path, headers, full(body.into())).await
    }

    /// Pulls a manifest by its tag, and its config.
    async fn pull(&self, headers: &[(&str, &str)], repository: &str, tag: &str, digest: &str) -> Result<()> {
        let path = format!("/v2/{repository}/manifests/{tag}");
        let manifest = self.send(Method::GET, &path, headers, String::new()).await?.expect(200)?;
        ensure!(manifest.header("docker-content-digest") == digest, "{repository}:{tag} is another image");
        let config = json_of(manifest)["config"]["digest"].take();
        let path = format!("/v2/{repository}/blobs/{}", config.as_str().unwrap());
        self.send(Method::GET, &path, headers, String::new()).await?.expect(200)?;
        Ok(())
    }

    async fn begin_and_cancel_upload(&self, authorization: &str, repository: &str) -> Result<()> {
        let headers = [("authorization", authorization)];
        let path = format!("/v2/{repository}/blobs/uploads/");
        let begun = self.send(Method::POST, &path, &headers, String::new()).await?.expect(202)?;
        self.send(Method::DELETE, &path_of(begun.header("location")), &headers, String::new()).await?.expect(204)?;
        Ok(())
    }
}

/// Fills a cluster of `old_server`, and upgrades it to this version and its feature level.
pub(in crate::releases) async fn upgrade(old_server: &Path) {
    let directory = Directory::open_ldap().await.unwrap();
    let other = Cluster::builder().nodes(1).start().await.unwrap();
    let receiver = Mock::start(|_| std::future::ready(reply(200, &[], ""))).await.unwrap();
    let mut site = Site::prepare_with(old_server, 3, |sections| {
        let other_url = format!("http://{}", other.nodes[0].http);
        let rule = json!({"name": "working", "to": other_url, "repositories": [REPLICATED]});
        sections["replication"]["rules"].as_array_mut().unwrap().push(rule);
        sections["auth"]["ldap"] = open_ldap(&directory, json!({}));
        sections["proxy"] = json!({"upstreams": [{"name": "hub.test", "remoteurl": other_url}]});
        sections["notifications"] = json!({"endpoints": [{"name": "deploy", "url": receiver.url}]});
    })
    .await;
    let facts = fill(&mut site).await;

    let balancer = Haproxy::start_shipped(&site.cluster.nodes).await.unwrap();
    let clients = Arc::new(Clients {
        balancer: Client::new([&balancer.listen]),
        upstream: other.client(),
        puller: robots::credentials(&site, "robot create puller --allow hub.test/**:pull").await,
        facts,
        rounds: Default::default(),
        is_done: AtomicBool::new(false),
    });
    let load = JoinSet::from_iter(ALL_WORK.map(|work| clients.clone().repeat(work)));
    let steps = async {
        for number in 0..3 {
            clients.wait_for_more_rounds().await;
            replace(&mut site.cluster, number, server()).await;
        }
        clients.wait_for_more_rounds().await;
        site.until("cluster upgrade", |upgrade| upgrade["level"] == FEATURE_LEVEL).await;
        clients.wait_for_more_rounds().await;
        clients.is_done.store(true, Ordering::SeqCst);
    };
    tokio::join!(load.join_all(), steps);
    println!("{} rounds, none failed", ALL_WORK.iter().map(|&work| clients.rounds_of(work)).sum::<u64>());

    wait_for_copies_and_events(&other, &receiver, clients.rounds_of(Work::Replicated)).await;
    let last = clients.rounds_of(Work::Retained) - 1;
    let kept = json!(BTreeSet::from([format!("build-{}", last - 1), format!("build-{last}")]));
    wait_for("the work of retention", LIMIT, || async { (site.tags(RETAINED).await == kept).then_some(()) }).await;

    let mut facts = Arc::into_inner(clients).unwrap().facts;
    site.run("robot delete puller").await;
    // The run of retention has grown.
    facts.reports.remove("retention status");
    // The load has pushed images, with and without a scan. These two fields count them.
    let search = facts.reports.get_mut("trust find CVE-2099-0002").unwrap().as_object_mut().unwrap();
    search.remove("unscanned");
    search.remove("coverage");
    // The check of the paused rule expects a target without its earlier copy.
    site.target.client().send(Method::DELETE, "/v2/shared/app/manifests/copied").await.unwrap().expect(202).unwrap();
    check_features(&site, &facts, Opening::Upgrade).await;
    site.cluster.wait_equal_hash().await;
}

/// Waits until each of the `pushes` to [`REPLICATED`] has reached the other registry and the webhook.
async fn wait_for_copies_and_events(other: &Cluster, receiver: &Mock, pushes: u64) {
    let pushed: BTreeSet<String> = (0..pushes).map(|round| format!("r{round}")).collect();
    wait_for("all copies", LIMIT, || async {
        let list = other.client().get(&format!("/v2/{REPLICATED}/tags/list")).await.ok()?;
        (json_of(list)["tags"] == json!(pushed)).then_some(())
    })
    .await;

    let unreported = parking_lot::Mutex::new(pushed);
    wait_for("all events", LIMIT, || async {
        let mut unreported = unreported.lock();
        for request in receiver.seen() {
            let event = serde_json::from_slice::<Value>(request.body()).unwrap()["events"][0].take();
            if event["action"] == "push" && event["target"]["repository"] == REPLICATED {
                unreported.remove(event["target"]["tag"].as_str().unwrap_or_default());
            }
        }
        unreported.is_empty().then_some(())
    })
    .await;
}
