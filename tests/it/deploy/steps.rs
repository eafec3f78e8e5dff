//! A running cluster gets one feature after another. Behind each of three proxies, docker and containerd go on working.

use crate::access::apply;
use flotilla_tests::{
    cluster::Cluster,
    containerd::Containerd,
    dockerd::{Dockerd, clis},
    haproxy::Haproxy,
    images::Layout,
    nginx::Nginx,
    ports,
    wait::PATIENCE,
    wait_for,
};
use serde_json::{Value, json};
use std::fs;

struct Site {
    docker: Dockerd,
    containerd: Containerd,
    /// HAProxy, nginx with only `/v2/`, and nginx that checks passwords.
    proxies: [String; 3],
    cluster: Cluster,
    policy: Value,
    /// Further images that ann can pull, beside those that she pushes.
    known_images: Vec<&'static str>,
}

async fn nginx(port: u16, cluster: &Cluster, directives: &str) -> Nginx {
    let servers = cluster.addresses().join(" max_fails=0; server ");
    let location =
        format!("location /v2/ {{ {directives} proxy_pass http://nodes; proxy_set_header Host $http_host; }}");
    let text = format!(
        "events {{}}\nhttp {{ upstream nodes {{ server {servers} max_fails=0; }} server {{ listen 127.0.0.1:{port}; {location} }} }}"
    );
    Nginx::run(port, &text).await.unwrap()
}

impl Site {
    async fn docker(&self, arguments: &str) {
        self.docker.docker(&clis()[0].0, &Vec::from_iter(arguments.split(' '))).await.unwrap();
    }

    async fn fetch(&self, arguments: &str) {
        let command = format!("content fetch --plain-http {arguments}");
        self.containerd.ctr(&Vec::from_iter(command.split(' '))).await.unwrap();
    }

    /// Pushes a new image through each proxy, and pulls it with both clients.
    async fn check(&self, step: &str) {
        println!("after: {step}");
        self.cluster.wait_equal_hash().await;
        for node in &self.cluster.nodes {
            // This also makes the node read the newest policy.
            node.ask(&["policy", "get"]).await;
        }

        let tar = self.cluster.dir().join("files.tar");
        for (number, proxy) in self.proxies.iter().enumerate() {
            let new = format!("team/app:{step}-{number}");
            self.docker(&format!("login -u ann -p secret {proxy}")).await;
            self.docker(&format!("import {} {proxy}/{new}", tar.display())).await;
            self.docker(&format!("push {proxy}/{new}")).await;
            self.docker(&format!("rmi {proxy}/{new}")).await;
            for image in self.known_images.iter().copied().chain([new.as_str()]) {
                self.docker(&format!("pull {proxy}/{image}")).await;
                self.fetch(&format!("--user ann:secret {proxy}/{image}")).await;
            }
        }
        for proxy in &self.proxies[..2] {
            self.fetch(&format!("{proxy}/public/os:v1")).await;
        }
    }

    async fn set(&mut self, key: &str, value: Value) -> String {
        self.policy[key] = value;
        apply(&self.cluster.nodes[0], self.policy.to_string()).await
    }

    fn configure(&self, key: &str, value: &Value) {
        for node in &self.cluster.nodes {
            fs::write(&node.config, format!("{}{key}: {value}\n", fs::read_to_string(&node.config).unwrap())).unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "needs root, docker, containerd, haproxy, nginx"]
async fn each_further_feature_leaves_the_clients_working() {
    let cluster = Cluster::builder().start().await.unwrap();
    let hub = Cluster::builder().nodes(1).start().await.unwrap();
    let users = cluster.dir().join("users");
    fs::write(&users, format!("ann:{}\n", bcrypt::hash("secret", 4).unwrap())).unwrap();
    let tar = Layout::image(&cluster.dir().join("image"), 80, &[1_000]).unwrap();
    let tar = tar.archive(&cluster.dir().join("files.tar")).await.unwrap();

    let haproxy = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
    let [narrow, guarded] = [ports::free(), ports::free()];
    let _narrow = nginx(narrow, &cluster, "").await;
    let _guarded =
        nginx(guarded, &cluster, &format!("auth_basic registry; auth_basic_user_file {};", users.display())).await;
    let public = json!({"repositories": "public/**", "users": "$all", "rights": "pull"});
    let mut site = Site {
        docker: Dockerd::start().await.unwrap(),
        containerd: Containerd::start().await.unwrap(),
        proxies: [haproxy.listen.clone(), format!("127.0.0.1:{narrow}"), format!("127.0.0.1:{guarded}")],
        cluster,
        policy: json!({"rules": [{"repositories": "**", "users": "$all", "rights": ["push", "delete"]}, public]}),
        known_images: Vec::new(),
    };
    for image in [format!("{}/public/os:v1", haproxy.listen), format!("{}/library/tool:v1", hub.nodes[0].http)] {
        site.docker(&format!("import {} {image}", tar.display())).await;
        site.docker(&format!("push {image}")).await;
    }
    site.check("nothing").await;

    let plan = site.set("retention", json!([{"repositories": "**", "tags": "pr-*", "last": 10}])).await;
    assert!(!plan.contains("log in"), "{plan}");
    site.check("retention").await;

    site.set("quotas", json!([{"namespace": "team", "bytes": "1GB"}])).await;
    site.check("quota").await;

    site.configure("auth", &json!({"htpasswd": {"realm": "tests", "path": users}}));
    for number in 0..3 {
        site.cluster.restart(number).await.unwrap();
    }
    wait_for("the balancer", PATIENCE, || async { (0..3).all(|number| haproxy.uses(number)).then_some(()) }).await;
    site.check("users").await;

    let private = json!({"repositories": "**", "users": "ann", "rights": "push"});
    site.set("rules", json!([private])).await;
    let plan = site.set("rules", json!([private, public])).await;
    assert!(plan.contains("tokens from /v2/token"), "{plan}");
    site.check("public").await;

    site.configure(
        "proxy",
        &json!({"upstreams": [{"name": "hub.test", "remoteurl": format!("http://{}", hub.nodes[0].http)}]}),
    );
    for node in &site.cluster.nodes {
        wait_for("the cache", PATIENCE, || async {
            node.operate(&["proxy", "status"], PATIENCE).await.ok().filter(|ended| ended.status.success())
        })
        .await;
    }
    site.known_images.push("hub.test/library/tool:v1");
    site.check("cache").await;

    site.cluster.nodes[0].ask(&["robot", "create", "scanner", "--allow", "**:scan"]).await;
    site.check("robots").await;

    site.set("trust", json!([{"repositories": "team/**", "severity": "critical", "unscanned": "allow"}])).await;
    site.check("trust").await;
    site.docker.stop().await.unwrap();
}
