//! `deploy/compose`, in a network namespace, with images that are made of the programs of this machine.

use super::{DEPLOY, VERSION, package};
use flotilla_tests::{
    dockerd::Dockerd,
    http::{Client, Noise, digest_of},
    netns::Network,
    process::run,
    tool, wait_for,
};
use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(180);

/// `image NAME PROGRAM COMMAND` makes an image of a program and its libraries. `healthy SERVICE` waits for a container.
/// `up` starts all services. `in_volumes SCRIPT` runs a script in Garage's metadata directory, with `/secrets` mounted.
const FUNCTIONS: &str = r#"
image() {
    root=$(mktemp -d -p .)
    install -D "$2" "$root/${2##*/}"
    ldd "$2" | sed -nE 's|^\s(.* => )?(/[^ ]+) \(0x.*|\2|p' | while read -r library; do install -D "$library" "$root/lib/${library##*/}"; done
    ln -s lib "$root/lib64"
    tar -C "$root" -c . | docker import --change "CMD [\"/${2##*/}\", $3]" - "$1"
}
healthy() {
    until docker exec "test_$1_1" flotilla ready; do sleep 0.5; done
}
up() {
    docker-compose up --detach || { docker-compose logs; exit 1; }
    for node in node1 node2 node3; do healthy $node; done
}
in_volumes() {
    docker run --rm --network none -v test_secrets:/secrets -v test_garage:/var/lib/garage \
        --workdir /var/lib/garage/meta --entrypoint sh flotilla -euc "$1"
}
"#;

const UPGRADE: &str = r#""$(dirname "$COMPOSE_FILE")/upgrade-garage.sh""#;

/// The compose project, on a docker engine of its own.
struct Project {
    // Declared first, so that it stops before its network is removed.
    dockerd: Dockerd,
    network: Network,
    dir: TempDir,
}

impl Project {
    /// Starts the engine and loads the images.
    async fn prepare() -> Self {
        let garage = tool("garage");
        let network = Network::new(1).unwrap();
        let dockerd = Dockerd::start_in(&network.runner(0), &[]).await.unwrap();
        let project = Self { dockerd, network, dir: TempDir::new().unwrap() };

        let image = package(project.dir.path(), "image").await;
        let load_images = format!(
            r#"docker load --input {}
            docker tag flotilla:{VERSION} flotilla
            docker-compose --profile monitoring config >all.yml
            image "$(grep -o 'haproxy:[0-9.]*' all.yml)" "$(command -v haproxy)" '"-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"'
            image "$(grep -o 'dxflrs/garage:.*' all.yml)" {} '"server"'"#,
            image.display(),
            garage.display()
        );
        project.sh(&load_images).await;
        project
    }

    async fn attempt(&self, script: &str) -> anyhow::Result<String> {
        let mut command = Command::new("bash");
        command.args(["-euc", &format!("{FUNCTIONS}{script}")]).current_dir(self.dir.path());
        command.env("DOCKER_HOST", self.dockerd.host()).env("DOCKER_CONFIG", self.dir.path().join("docker"));
        command.env("COMPOSE_FILE", format!("{DEPLOY}/compose/compose.yml")).env("COMPOSE_PROJECT_NAME", "test");
        // The clients of the test are outside of the engine's network namespace.
        command.env("FLOTILLA_PUBLISH", "5000");
        // The container names of Compose v1, even if upgrade-garage.sh finds v2.
        command.env("COMPOSE_COMPATIBILITY", "true");
        run(command.env("COMPOSE_HTTP_TIMEOUT", "180"), LIMIT).await
    }

    async fn sh(&self, script: &str) -> String {
        self.attempt(script).await.unwrap()
    }

    /// Waits until the load balancer serves requests.
    async fn connect(&self) -> Client {
        let client = Client::new([format!("{}:5000", self.network.address(0))]);
        wait_for("the balancer", LIMIT, || async { client.get("/v2/").await.ok() }).await;
        client
    }

    async fn database_engine(&self) -> String {
        let line = self.sh("in_volumes 'grep ^db_engine /secrets/garage.toml'").await;
        line.split('"').nth(1).unwrap().to_owned()
    }

    async fn set_database_engine(&self, engine: &str) {
        self.sh(&format!(r#"in_volumes 'sed -Ei "s/lmdb|sqlite/{engine}/" /secrets/garage.toml'"#)).await;
    }

    async fn remove(self) {
        self.sh("docker-compose kill; docker-compose down --volumes").await;
        self.dockerd.stop().await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root, busybox, docker, docker-compose, garage, haproxy, htpasswd, ip, iptables, nc"]
async fn all_nodes_are_made_anew_under_load_and_the_balancer_starts_without_one() {
    let project = Project::prepare().await;
    project.sh("up").await;
    assert_eq!(project.database_engine().await, "lmdb");
    let client = project.connect().await;

    let is_done = AtomicBool::new(false);
    let load = async {
        let mut pushes = 0;
        while !is_done.load(Ordering::Relaxed) {
            let digest = client.push_image("team/app", "v1", &pushes.to_string()).await.unwrap();
            assert_eq!(client.get("/v2/team/app/manifests/v1").await.unwrap().header("docker-content-digest"), digest);
            pushes += 1;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        pushes
    };
    let renew = async {
        project.sh("for node in node1 node2 node3; do docker-compose up --detach --no-deps --force-recreate $node; healthy $node; done").await;
        is_done.store(true, Ordering::Relaxed);
    };
    assert!(tokio::join!(load, renew).0 > 10);

    project.sh("docker-compose stop node3; docker-compose restart --timeout 0 balancer").await;
    project.connect().await;
    client.push_image("team/app", "v2", "without a node").await.unwrap();
    // The second run of the setup keeps keys and bucket.
    project.sh("docker-compose up --detach; healthy node3").await;
    client.get("/v2/team/app/manifests/v2").await.unwrap();
    project.remove().await;
}

/// Pushes a layer as soon as the store is up, and returns its digest.
async fn push_layer(client: &Client, seed: u64) -> String {
    let layer = || Noise::new(seed, 2 << 20);
    let digest = layer().digest();
    wait_for("a push", LIMIT, || async { client.push_blob("team/app", &digest, layer().body()).await.ok() }).await;
    digest
}

#[tokio::test]
#[ignore = "needs root, busybox, docker, docker-compose, garage, haproxy, htpasswd, ip, iptables, nc"]
async fn garage_is_upgraded_from_sqlite_despite_an_interruption() {
    let project = Project::prepare().await;
    let setup = "docker-compose run --rm -T secrets";

    // An installation with SQLite keeps working, and is told about the upgrade.
    project.sh(setup).await;
    project.set_database_engine("sqlite").await;
    let log = project.sh("up; docker-compose logs secrets").await;
    assert!(log.contains("upgrade-garage.sh"), "{log}");
    let client = project.connect().await;
    let mut layers = vec![push_layer(&client, 1).await];

    // Changing only the setting would start Garage with an empty database.
    project.set_database_engine("lmdb").await;
    let error = project.attempt(setup).await.unwrap_err().to_string();
    assert!(error.contains("metadata is in SQLite"), "{error}");
    project.set_database_engine("sqlite").await;

    // A directory in place of the new configuration file stops the upgrade at its last step.
    project.sh("in_volumes 'mkdir /secrets/garage.new'").await;
    project.attempt(UPGRADE).await.unwrap_err();
    project.sh("in_volumes 'test -s db.lmdb/data.mdb; rmdir /secrets/garage.new'").await;
    assert_eq!(project.database_engine().await, "sqlite");

    // This layer is missing from the first conversion. The kill leaves it in SQLite's write-ahead log.
    project.sh("docker start test_store_1").await;
    layers.push(push_layer(&client, 2).await);
    project.sh("docker-compose kill store").await;
    let checksums = "in_volumes 'sha256sum db.sqlite*'";
    let old_database = project.sh(checksums).await;

    project.sh(UPGRADE).await;
    assert_eq!(project.database_engine().await, "lmdb");
    layers.push(push_layer(&client, 3).await);

    // Another run must not convert the outdated SQLite database again.
    project.sh(UPGRADE).await;
    assert_eq!(project.sh(checksums).await, old_database);

    // Unlike a pull, `verify` cannot be served from the blob cache.
    project.sh("docker exec test_node1_1 flotillactl verify --hash").await;
    for digest in layers {
        let layer = client.get(&format!("/v2/team/app/blobs/{digest}")).await.unwrap();
        assert_eq!(digest_of(&layer.body), digest);
    }
    project.remove().await;
}
