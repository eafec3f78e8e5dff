//! Certificates from pebble, the test authority of Let's Encrypt, for three nodes behind a TCP balancer.

mod rules;

use flotilla_tests::{
    authority::Authority,
    cluster::Cluster,
    haproxy::Haproxy,
    ports,
    process::{Process, run},
    relay::{Line, Relay},
    wait_for,
};
use serde_json::json;
use std::{collections::BTreeSet, process::Command, time::Duration};

const LIMIT: Duration = Duration::from_secs(120);

struct Site {
    cluster: Cluster,
    balancer: Haproxy,
    /// The way from the authority to the balancer.
    way: Relay,
    pebble: Process,
    _authority: Authority,
}

fn port(address: &str) -> u16 {
    address.rsplit_once(':').unwrap().1.parse().unwrap()
}

impl Site {
    /// Starts an authority whose certificates last `seconds`. The nodes do not run yet.
    async fn new(seconds: u32) -> Self {
        let (authority, listen, management) = (Authority::new().unwrap(), ports::address(), ports::address());
        let section = format!(
            "  tls:\n    letsencrypt: {{hosts: [localhost], email: ops@example.com, directoryurl: 'https://{listen}/dir'}}\n"
        );
        let mut cluster = Cluster::builder().http_section(&section).prepare().unwrap();
        for node in &mut cluster.nodes {
            node.environment.push(("SSL_CERT_FILE".to_owned(), authority.file("ca.crt")));
        }
        let balancer = Haproxy::start_tcp(&cluster.addresses()).await.unwrap();
        let way = Relay::start(&balancer.listen).await.unwrap();
        let settings = json!({"pebble": {
            "listenAddress": listen, "managementListenAddress": management, "tlsPort": port(&way.listen), "httpPort": 0,
            "certificate": authority.file("tls.crt"), "privateKey": authority.file("tls.key"), "certificateValidityPeriod": seconds,
        }});
        let file = cluster.dir().join("pebble.json");
        std::fs::write(&file, settings.to_string()).unwrap();
        let mut command = Command::new("pebble");
        command.arg("-config").arg(file);
        command.envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0"), ("PEBBLE_AUTHZREUSE", "0")]);
        let pebble = Process::start("pebble", &mut command, &cluster.dir().join("pebble.log")).unwrap();
        let root = wait_for("pebble", LIMIT, || async {
            let url = format!("https://{management}/roots/0");
            run(
                Command::new("curl").args(["-sf", "--noproxy", "*", "--cacert", &authority.file("ca.crt"), &url]),
                LIMIT,
            )
            .await
            .ok()
        })
        .await;
        std::fs::write(cluster.dir().join("root.pem"), root).unwrap();
        Self { cluster, balancer, way, pebble, _authority: authority }
    }

    async fn start(&mut self) {
        self.cluster.nodes.iter_mut().for_each(|node| node.start().unwrap());
        self.cluster.wait_ready().await;
    }

    /// Makes a request that trusts only the authority. Returns the serial number of the certificate.
    async fn request(&self, address: &str) -> anyhow::Result<String> {
        let mut curl = Command::new("curl");
        curl.args(["-fsS", "--noproxy", "*", "-w", "%{certs}", "--cacert"]).arg(self.cluster.dir().join("root.pem"));
        let printed = run(curl.arg(format!("https://localhost:{}/v2/", port(address))), LIMIT).await?;
        Ok(printed.lines().find(|line| line.starts_with("Serial Number:")).unwrap().to_owned())
    }

    /// Waits until all nodes have one certificate, and returns its serial number.
    async fn certificate(&self) -> String {
        wait_for("one certificate on all nodes", LIMIT, || async {
            let mut serials = BTreeSet::new();
            for node in &self.cluster.nodes {
                serials.insert(self.request(&node.http).await.ok()?);
            }
            serials.pop_first().filter(|_| serials.is_empty())
        })
        .await
    }

    fn count(&self, text: &str) -> usize {
        self.pebble.log_text().matches(text).count()
    }
}

#[tokio::test]
#[ignore = "needs curl, haproxy, pebble"]
async fn one_certificate_survives_a_killed_leader_and_ten_restarts() {
    let mut site = Site::new(7_776_000).await;
    site.way.set(Line::Silent);
    site.start().await;
    let leader = site.cluster.leader().await;
    wait_for("the validation", LIMIT, || async { (site.count("Starting 3 validations") > 0).then_some(()) }).await;
    site.cluster.nodes[leader].kill();
    site.cluster.leader().await;
    site.way.set(Line::FAST);
    site.cluster.restart(leader).await.unwrap();
    let (serial, orders) = (site.certificate().await, site.count("Added order"));
    assert_eq!(site.count("Issued certificate"), 1);

    for number in 0..7 {
        site.cluster.nodes[number % 3].kill();
        site.cluster.restart(number % 3).await.unwrap();
        assert_eq!(site.request(&site.cluster.nodes[number % 3].http).await.unwrap(), serial);
    }
    site.cluster.nodes.iter_mut().for_each(|node| node.kill());
    site.start().await;
    assert_eq!((site.certificate().await, site.count("Added order")), (serial.clone(), orders));

    // The archive has no keys, so a restored cluster needs a new account and a new certificate.
    for number in 0..3 {
        site.cluster.nodes[number].kill();
        site.cluster.wipe(number).unwrap();
    }
    site.start().await;
    assert_ne!(site.certificate().await, serial);
    assert_eq!((site.count("Issued certificate"), site.count("There are now 2 accounts")), (2, 1));
}

#[tokio::test]
#[ignore = "needs curl, haproxy, pebble"]
async fn a_renewal_fails_no_request() {
    let mut site = Site::new(60).await;
    site.start().await;
    let first = site.certificate().await;
    // Each node presents the new certificate to some of the last requests.
    let mut renewed = 0;
    while renewed < 30 {
        renewed += usize::from(site.request(&site.balancer.listen).await.unwrap() != first);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert_ne!(site.certificate().await, first);
    assert_eq!(site.count("There are now 2 accounts"), 0);
}

#[tokio::test]
#[ignore = "needs curl, haproxy, pebble"]
async fn status_says_why_the_authority_refuses() {
    let mut site = Site::new(7_776_000).await;
    drop(std::mem::replace(&mut site.way, Relay::start(&site.balancer.listen).await.unwrap()));
    site.start().await;
    wait_for("the reason", LIMIT, || async {
        let status = site.cluster.nodes[0].ask(&["status"]).await;
        (status.contains("cannot obtain a certificate for localhost") && status.contains("port 443")).then_some(())
    })
    .await;
    assert_eq!(site.count("Issued certificate"), 0);
}
