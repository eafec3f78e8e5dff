//! Three machines on MinIO behind `deploy/haproxy.cfg`, with TLS, tokens, robots, a `signedby` rule, a cache and a webhook.

use super::clients::Clients;
use crate::access::apply;
use flotilla_tests::{
    authority::Authority,
    cluster::{Cluster, Node},
    haproxy::Haproxy,
    http::Client,
    images::Layout,
    minio::Minio,
    netns::Network,
    receiver::{Reaction, Receiver},
    upstream::Upstream,
    wait::{PATIENCE, saw},
    wait_for,
};
use serde_json::{Value, json};

pub const ALL: [usize; 3] = [0, 1, 2];
pub const REPOSITORY: &str = "prod/app";
pub const BY_TAG: &str = "prod/app:stable";
pub const UNSIGNED: &str = "prod/app:unsigned";
pub const CACHED: &str = "hub.example/library/base:v1";

/// The nodes, and the servers that they use.
pub struct Machines {
    pub cluster: Cluster,
    pub network: Network,
    pub minio: Minio,
    /// Address at which the nodes reach MinIO.
    pub bucket: String,
    upstream: Upstream,
    webhook: Receiver,
}

impl Machines {
    /// Starts everything but the nodes.
    pub async fn prepare() -> Self {
        let minio = Minio::start().await.unwrap();
        let upstream = Upstream::start().await.unwrap();
        let webhook = Receiver::start(|| Reaction::Accept).await.unwrap();
        let mut network = Network::new(ALL.len()).unwrap();
        let bucket = network.forward(&minio.address()).await.unwrap();
        let hub = network.forward(&upstream.listen).await.unwrap();
        let hook = network.forward(&webhook.address).await.unwrap();
        let sections = format!(
            "proxy: {{upstreams: [{{name: hub.example, remoteurl: 'http://{hub}'}}]}}\n\
             notifications: {{endpoints: [{{name: tests, url: 'http://{hook}/hook'}}]}}\n"
        );
        let mut cluster = Cluster::builder()
            .hosts(network.addresses())
            .storage(Minio::storage(&bucket))
            .redirects()
            .cluster_section(&network.section().unwrap())
            .sections(&sections)
            .prepare()
            .unwrap();
        for (number, node) in cluster.nodes.iter_mut().enumerate() {
            node.runner = network.runner(number);
            // The default: nodes send small blobs themselves.
            node.environment.push(("REGISTRY_STORAGE_REDIRECT_ABOVE".to_owned(), "256KiB".to_owned()));
        }
        Self { cluster, network, minio, bucket, upstream, webhook }
    }
}

/// A running registry with a signed, an unsigned and a cached image.
pub struct Site {
    pub clients: Clients,
    balancer: Haproxy,
    pub machines: Machines,
    /// Digest of [`BY_TAG`].
    pub digest: String,
    /// Digest of [`CACHED`].
    pub cached_digest: String,
}

impl Site {
    pub async fn start(mut machines: Machines) -> Self {
        let cluster = &mut machines.cluster;
        cluster.nodes.iter_mut().for_each(|node| node.start().unwrap());
        cluster.wait_ready().await;
        let authority = Authority::new().unwrap();
        let balancer = Haproxy::start_shipped_with_tls(&cluster.nodes, &authority).await.unwrap();

        // With a rule for `$all`, clients use tokens.
        let node = &cluster.nodes[0];
        let mut policy = json!({"rules": [{"repositories": "public/**", "users": "$all", "rights": ["pull"]}]});
        apply(node, policy.to_string()).await;
        let pusher = robot(node, "ci", "**:pull,push").await;
        let puller = robot(node, "kubelet", "**:pull").await;
        let clients = Clients::start(&balancer.listen, &authority, pusher, puller).await;
        policy["keys"] = json!({"release": clients.generate_key().await});
        policy["trust"] = json!([{"repositories": "prod/**", "signedby": ["release"], "exempt": "robot:ci"}]);
        apply(node, policy.to_string()).await;

        let cached = Layout::image(&cluster.dir().join("cached"), 0, &[1 << 10]).unwrap();
        machines.upstream.push("library/base", "v1", &cached).await.unwrap();
        clients.pull(CACHED, &cached.digest).await;
        clients.push(UNSIGNED).await.unwrap();
        let mut site = Self { clients, balancer, machines, digest: String::new(), cached_digest: cached.digest };
        site.release().await;
        site
    }

    pub fn node(&mut self, number: usize) -> &mut Node {
        &mut self.machines.cluster.nodes[number]
    }

    /// Kills these nodes if they run, and starts them without waiting.
    pub fn restart(&mut self, nodes: &[usize]) {
        nodes.iter().for_each(|&number| self.node(number).kill());
        nodes.iter().for_each(|&number| self.node(number).start().unwrap());
    }

    /// Moves [`BY_TAG`] to a new signed image. So the next outage has an image that no node has served, and an outdated one.
    pub async fn release(&mut self) {
        self.digest = self.clients.push(BY_TAG).await.unwrap();
        self.clients.sign(&format!("{REPOSITORY}@{}", self.digest)).await;
        wait_for("the webhook of the push", PATIENCE, || async {
            let deliveries = self.machines.webhook.deliveries();
            deliveries.iter().any(|delivery| delivery.event["target"]["digest"] == self.digest).then_some(())
        })
        .await;
        self.machines.cluster.wait_equal_hash().await;
    }

    /// True if the balancer uses exactly these nodes.
    pub fn balances_over(&self, nodes: &[usize]) -> bool {
        let used = ALL.map(|number| self.balancer.uses(number));
        saw(format_args!("the balancer uses {used:?}"));
        used == ALL.map(|number| nodes.contains(&number))
    }

    /// Waits until all nodes are healthy and in service.
    pub async fn wait_healthy(&self) {
        for node in &self.machines.cluster.nodes {
            wait_for("a ready node", PATIENCE, || async {
                let answer = Client::new([&node.ops]).get("/readyz").await.ok()?;
                answer.body.starts_with(b"ready").then_some(())
            })
            .await;
            node.wait_healthy().await;
        }
        wait_for("all nodes in the balancer", PATIENCE, || async { self.balances_over(&ALL).then_some(()) }).await;
    }

    /// Waits until the status of each node has a problem that contains `text`.
    pub async fn wait_problem(&self, text: &str) {
        for node in &self.machines.cluster.nodes {
            wait_for(&format!("a problem with {text:?}"), PATIENCE, || async {
                let status = node.operate(&["status"], PATIENCE).await.ok()?;
                let status = String::from_utf8_lossy(&status.stdout);
                status.lines().any(|line| line.starts_with("problem") && line.contains(text)).then_some(())
            })
            .await;
        }
    }
}

/// Creates a robot, and returns `name:secret`.
async fn robot(node: &Node, name: &str, rights: &str) -> String {
    let created = node.ask(&["robot", "create", name, "--allow", rights, "--json"]).await;
    let created: Value = serde_json::from_str(&created).unwrap();
    format!("{name}:{}", created["secret"].as_str().unwrap())
}
