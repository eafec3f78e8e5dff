//! Runs the settings and commands of `docs/pull-through.md`: with the upstreams, and again without them.

use crate::auth_docs::{Book, Place, hosts};
use flotilla_tests::{
    containerd::Containerd,
    dockerd::Dockerd,
    images::Layout,
    netns::Network,
    token_server::User,
    upstream::{Behavior, Upstream},
};
use serde_json::{Value, json};

/// Repository on Docker Hub. It does not exist there, so only the cache can have it.
const HUB: &str = "flotilla-example/nginx";

#[tokio::test]
#[ignore = "needs root, containerd, docker, docker-registry, htpasswd, ip, iptables, podman, skopeo"]
async fn what_the_guide_to_the_cache_shows_works() {
    let users = vec![User::new("ann", "secret").may(&format!("repository:{HUB}"), &["pull"])];
    let hub = Upstream::start_private(users).await.unwrap();
    let ghcr = Upstream::start().await.unwrap();
    let (book, place) = (Book::open(&["pull-through.md"]), Place::new());
    for (upstream, repository, tag, seed) in [(&hub, HUB, "1.29", 175), (&ghcr, "org/app", "v1", 176)] {
        let layout = Layout::image(&place.dir.path().join(tag), seed, &[400_000, 1_000]).unwrap();
        upstream.push(repository, tag, &layout).await.unwrap();
    }
    std::fs::write(place.path("etc/hub-password"), "secret\n").unwrap();
    // podman reads it if DOCKER_CONFIG is set.
    std::fs::create_dir_all(place.path("docker")).unwrap();
    std::fs::write(place.path("docker/config.json"), "{}").unwrap();
    place.sh("htpasswd -iB -c /etc/flotilla/htpasswd ann < password").await.unwrap();
    place.stands_for("library/nginx", HUB);
    place.stands_for("pull nginx", &format!("pull {HUB}"));
    place.stands_for("https://registry-1.docker.io", &hub.url());
    place.stands_for("https://ghcr.io", &ghcr.url());
    // The name follows from the address, which is another one here.
    let name = format!("  upstreams:\n    - {{name: docker.io, remoteurl: {}}}\n", hub.url());
    let proxy = book.block("proxy").replace("  upstreams:\n", &name);
    let cache = place.serve(&format!("{proxy}\n{}", book.block("access").replace("library/**", HUB))).await;

    // docker cannot reach the real Docker Hub.
    let mut network = Network::new(1).unwrap();
    let outside = network.isolate(0, &cache.address).unwrap();
    let clients = Clients { book: &book, place: &place, network: &network, here: &cache.address, outside: &outside };
    clients.pull(false).await;
    for upstream in [&hub, &ghcr] {
        upstream.seen();
        upstream.behave(Behavior { off: true, ..Behavior::default() });
    }
    clients.pull(true).await;
    assert!([&hub, &ghcr].iter().all(|upstream| upstream.seen().iter().all(|request| request.status == 0)));
    let push = "podman push --tls-verify=false --creds ann:secret ghcr.io/org/app:v1 registry.example.com/team/app:v1";
    place.sh(push).await.unwrap();

    std::fs::write(place.path("config.toml"), place.put_right(book.block("containerd-config"))).unwrap();
    let shown = place.sh("containerd --config config.toml config dump").await.unwrap();
    assert!(shown.contains(&format!("config_path = \"{}\"", place.path("hosts"))), "{shown}");
    book.close();
}

struct Clients<'a> {
    book: &'a Book,
    place: &'a Place,
    network: &'a Network,
    /// Address of the cache.
    here: &'a str,
    /// Its address for the hosts of the network.
    outside: &'a str,
}

impl Clients<'_> {
    /// Pulls with all clients, which have no content before. In a CI job, the mirror is an argument of docker.
    async fn pull(&self, in_job: bool) {
        self.docker(in_job).await;
        self.place.stands_for("https://registry.example.com", &format!("http://{}", self.here));
        self.place.stands_for("registry.example.com", self.here);
        self.containerd().await;
        self.podman().await;
    }

    async fn docker(&self, in_job: bool) {
        self.place.stands_for("https://registry.example.com", &format!("http://{}", self.outside));
        self.place.stands_for("registry.example.com", self.outside);
        // The cache has no TLS here.
        let job = self.book.yaml("gitlab")["build"].clone();
        let mirror = self.place.put_right(job["services"][0]["command"][0].as_str().unwrap());
        let insecure = format!("--insecure-registry={}", self.outside);
        let mut config: Value = serde_json::from_str(&self.place.put_right(self.book.block("daemon-json"))).unwrap();
        config["insecure-registries"] = json!([self.outside]);
        let file = self.place.path("daemon.json");
        std::fs::write(&file, config.to_string()).unwrap();
        let arguments = if in_job { [mirror.as_str(), &insecure] } else { ["--config-file", &file] };
        let engine = Dockerd::start_in(&self.network.runner(0), &arguments).await.unwrap();
        self.place.set("DOCKER_HOST", engine.host());
        self.place.sh(job["script"][0].as_str().unwrap()).await.unwrap();
        self.place.sh(&format!("docker rmi -f {HUB}:1.29")).await.unwrap();
        self.place.sh(self.book.block("docker")).await.unwrap();
        engine.stop().await.unwrap();
    }

    async fn containerd(&self) {
        hosts(self.place, "_default", self.book.block("hosts-toml")).unwrap();
        let daemon = Containerd::start().await.unwrap();
        self.place.set("CONTAINERD_ADDRESS", &daemon.socket());
        self.place.sh(self.book.block("ctr")).await.unwrap();
        daemon.stop().await.unwrap();
    }

    async fn podman(&self) {
        let conf = self.place.put_right(self.book.block("registries-conf"));
        let mirror = format!("location = \"{}/", self.here);
        let conf = conf.replace(&mirror, &format!("insecure = true\n{mirror}"));
        // skopeo has no variable for this file, and looks in the home folder.
        let file = self.place.path(".config/containers/registries.conf");
        std::fs::create_dir_all(self.place.path(".config/containers")).unwrap();
        std::fs::write(&file, conf).unwrap();
        self.place.set("CONTAINERS_REGISTRIES_CONF", &file);
        self.place.sh("podman rmi --all --force || true").await.unwrap();
        self.place.sh(self.book.block("podman")).await.unwrap();
        self.place.sh("podman pull ghcr.io/org/app:v1").await.unwrap();
    }
}
