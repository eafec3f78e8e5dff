//! `deploy/compose`, in a network namespace, with images that are made of the programs of this machine.

use super::{DEPLOY, VERSION, package};
use flotilla_tests::{dockerd::Dockerd, http::Client, netns::Network, process::run, tool, wait_for};
use std::{
    process::Command,
    sync::atomic::{AtomicBool, Ordering},
    time::Duration,
};

const LIMIT: Duration = Duration::from_secs(180);

/// `image NAME PROGRAM COMMAND` makes an image of a program and its libraries. `healthy SERVICE` waits for a container.
const FUNCTIONS: &str = r#"
image() {
    root=$(mktemp -d -p .)
    install -D "$2" "$root/program"
    ldd "$2" | sed -nE 's|^\s(.* => )?(/[^ ]+) \(0x.*|\2|p' | while read -r library; do install -D "$library" "$root/lib/${library##*/}"; done
    ln -s lib "$root/lib64"
    tar -C "$root" -c . | docker import --change "CMD [\"/program\", $3]" - "$1"
}
healthy() {
    until docker exec "test_$1_1" flotilla ready; do sleep 0.5; done
}
"#;

#[tokio::test]
#[ignore = "needs root, busybox, docker, docker-compose, garage, haproxy, htpasswd, ip, iptables, nc"]
async fn all_nodes_are_made_anew_under_load_and_the_balancer_starts_without_one() {
    let garage = tool("garage");
    let (dir, network) = (tempfile::tempdir().unwrap(), Network::new(1).unwrap());
    let engine = Dockerd::start_in(&network.runner(0), &[]).await.unwrap();
    let sh = async |script: &str| {
        let mut command = Command::new("bash");
        command.args(["-euc", &format!("{FUNCTIONS}{script}")]).current_dir(dir.path());
        command.env("DOCKER_HOST", engine.host()).env("DOCKER_CONFIG", dir.path().join("docker"));
        command.env("COMPOSE_FILE", format!("{DEPLOY}/compose/compose.yml")).env("COMPOSE_PROJECT_NAME", "test");
        run(command.env("COMPOSE_HTTP_TIMEOUT", "180"), LIMIT).await.unwrap()
    };
    sh(&format!(
        r#"docker load --input {}
        docker tag flotilla:{VERSION} flotilla
        docker-compose --profile monitoring config >all.yml
        image "$(grep -o 'haproxy:[0-9.]*' all.yml)" "$(command -v haproxy)" '"-db", "-f", "/usr/local/etc/haproxy/haproxy.cfg"'
        image "$(grep -o 'dxflrs/garage:.*' all.yml)" {} '"server"'
        docker-compose up --detach || {{ docker-compose logs; exit 1; }}
        for node in node1 node2 node3; do healthy $node; done"#,
        package(dir.path(), "image").await.display(),
        garage.display()
    ))
    .await;
    let client = Client::new([format!("{}:5000", network.address(0))]);
    let is_served = async || wait_for("the balancer", LIMIT, || async { client.get("/v2/").await.ok() }).await;
    is_served().await;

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
        sh("for node in node1 node2 node3; do docker-compose up --detach --no-deps --force-recreate $node; healthy $node; done").await;
        is_done.store(true, Ordering::Relaxed);
    };
    assert!(tokio::join!(load, renew).0 > 10);

    sh("docker-compose stop node3; docker-compose restart --timeout 0 balancer").await;
    is_served().await;
    client.push_image("team/app", "v2", "without a node").await.unwrap();
    // The second run of the setup keeps keys and bucket.
    sh("docker-compose up --detach; healthy node3").await;
    client.get("/v2/team/app/manifests/v2").await.unwrap();
    sh("docker-compose kill; docker-compose down --volumes").await;
    engine.stop().await.unwrap();
}
