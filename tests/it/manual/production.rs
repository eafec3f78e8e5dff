//! Runs `docs/production.md`, and then the usual tasks of other pages on that cluster. Only addresses and paths are replaced.

use super::{OF_DOCKER, OF_SKOPEO, ROOT};
use crate::{
    auth_docs::{Book, Place},
    runbooks::page::steps_of_block,
};
use flotilla_tests::{
    authority::Authority,
    cluster::{Node, operator},
    dockerd::{Dockerd, clis},
    haproxy::Haproxy,
    minio::Minio,
    netns::Network,
    wait_for,
};
use serde_json::json;
use std::{fs, time::Duration};

const LIMIT: Duration = Duration::from_secs(120);
const REGISTRY: &str = "registry.example.com";

/// Runs the commands of a block, and compares what they print with it.
async fn follow(place: &Place, block: &str) {
    for step in steps_of_block(block) {
        // `trust why` exits with 1 for a blocked image.
        let run = async || place.sh(&format!("{} 2>&1 || true", step.command)).await.unwrap();
        if step.is_question() {
            wait_for(&step.command, LIMIT, || async { step.missing(&run().await).is_none().then_some(()) }).await;
        } else {
            let printed = run().await;
            assert_eq!(step.missing(&printed), None, "{}\n{printed}", step.command);
        }
    }
}

fn edit_policy(place: &Place, old: &str, new: &str) {
    let text = fs::read_to_string(place.path("policy.yml")).unwrap();
    assert!(text.contains(old), "{old}");
    fs::write(place.path("policy.yml"), text.replace(old, new)).unwrap();
}

/// Steps 1 to 3.
async fn start_nodes(book: &Book, place: &Place, minio: &Minio) -> Vec<Node> {
    place.sh(book.block("users")).await.unwrap();
    place.sh("htpasswd -iB htpasswd eve < password").await.unwrap();
    fs::write(place.path("environment"), book.block("environment")).unwrap();

    let prepare = book.block("prepare").replace("node-", "127.0.0.").replace(".example", "");
    let prepare = format!("{prepare} --endpoint http://{}", minio.address());
    let from_pipe = prepare.replace("--users htpasswd", "--users /dev/stdin");
    place.sh(&format!("umask 077; cat htpasswd | {from_pipe}")).await.unwrap();
    place.sh(&prepare).await.expect_err("it must not replace the CA");

    place.sh("cmp htpasswd cluster/127.0.0.3/htpasswd").await.unwrap();
    let modes = "cd cluster/127.0.0.2; echo $(stat -c %a node.key environment config.yml htpasswd *.pem)";
    assert_eq!(place.sh(modes).await.unwrap().trim(), "600 600 644 644 644 644");
    place.sh("cp cluster/127.0.0.1/htpasswd /etc/flotilla/").await.unwrap();

    let variables = book.block("environment").lines().map(|line| line.strip_suffix("=…").unwrap());
    let variables = variables.map(|name| (name, if name.contains("SECRET") { "testsecret123" } else { "testkey" }));
    let variables: Vec<_> = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    variables.iter().for_each(|(name, value)| place.set(name, value));

    let mut nodes = Vec::from_iter((1..=3).map(|number| Node::new(place.dir.path(), number)));
    for (number, node) in (1..).zip(&mut nodes) {
        node.cluster = node.cluster.replace("127.0.0.1", &format!("127.0.0.{number}"));
    }
    let peers = Vec::from_iter(nodes.iter().map(|node| node.cluster.clone()));
    for (number, node) in (1..).zip(&mut nodes) {
        let folder = place.path(&format!("cluster/127.0.0.{number}"));
        let text = fs::read_to_string(format!("{folder}/config.yml")).unwrap();
        let text = text.replace("/etc/flotilla/htpasswd", &place.path("etc/htpasswd"));
        let text = text.replace("/etc/flotilla", &folder).replace("/var/log/flotilla", &folder);
        let mut config: serde_json::Value = serde_yaml_ng::from_str(&text).unwrap();
        for (pointer, value) in [
            ("/http/addr", json!(node.http)),
            ("/http/debug/addr", json!(node.ops)),
            ("/http/trustedproxies", json!(["127.0.0.1"])),
            ("/cluster/addr", json!(node.cluster)),
            ("/cluster/advertise", json!(node.cluster)),
            ("/cluster/peers", json!(peers)),
        ] {
            *config.pointer_mut(pointer).expect(pointer) = value;
        }
        config["cluster"]["datadir"] = json!(node.data);
        for pointer in ["/storage/s3", "/backup/store/s3"] {
            let bucket = config.pointer(pointer).unwrap();
            minio.create_bucket(bucket["bucket"].as_str().unwrap()).unwrap();
        }
        fs::write(&node.config, config.to_string()).unwrap();
        place.sh(&format!("flotilla config check {}", node.config.display())).await.unwrap();
        node.environment.clone_from(&variables);
    }
    nodes.iter_mut().for_each(|node| node.start().unwrap());
    place.set("FLOTILLA_DATA", nodes[0].data.to_str().unwrap());
    fs::copy(&nodes[0].config, place.path("etc/config.yml")).unwrap();
    follow(place, book.block("status")).await;
    nodes
}

#[tokio::test]
#[ignore = "needs root, curl, docker, haproxy, htpasswd, jq, minio, prometheus, skopeo"]
async fn the_way_to_production_works() {
    let pages = ["production.md", "policy.md", "retention.md", "trust.md", "migrate-from-harbor.md"];
    let book = Book::chapter(&pages, "production");
    let place = Place::new();
    place.set("PATH", &format!("{}:{}", operator().parent().unwrap().display(), std::env::var("PATH").unwrap()));
    let minio = Minio::start().await.unwrap();
    let nodes = start_nodes(&book, &place, &minio).await;

    let authority = Authority::new().unwrap();
    fs::copy(authority.file("ca.crt"), place.path("etc/ca.crt")).unwrap();
    let balancer = Haproxy::start_shipped_with_tls(&nodes, &authority).await.unwrap();
    place.stands_for(REGISTRY, &balancer.listen);
    let _trusted = authority.trusted_for(&balancer.listen).unwrap();
    fs::write(place.path("policy.yml"), book.block("policy")).unwrap();
    follow(&place, book.block("apply")).await;

    let engine = Dockerd::start().await.unwrap();
    place.set("DOCKER_HOST", engine.host());
    place.sh("head -c 3600000 /dev/urandom >data; tar -c data | docker import - alpine").await.unwrap();
    place.sh(book.block("push")).await.unwrap();
    wait_for("the push in the audit log", LIMIT, || async {
        place.sh("grep robot:ci-pay cluster/*/audit.log | grep pay/api").await.ok()
    })
    .await;
    let anonymous = format!("curl -sS -o /dev/null -w '%{{http_code}}' https://{REGISTRY}/v2/pay/api/tags/list");
    assert_eq!(place.sh(&anonymous).await.unwrap(), "401");

    fs::copy(format!("{ROOT}/deploy/prometheus/alerts.yml"), place.path("alerts.yml")).unwrap();
    fs::write(place.path("prometheus.yml"), book.block("prometheus")).unwrap();
    assert!(place.sh("promtool check config prometheus.yml").await.unwrap().contains("rules found"));
    follow(&place, book.block("drill")).await;

    usual_tasks(&book, &place).await;
    refusals_of_skopeo(&place).await;
    engine.stop().await.unwrap();
    book.close();
}

async fn usual_tasks(book: &Book, place: &Place) {
    edit_policy(place, "[bob]", "[bob, eve]");
    follow(place, book.block("join")).await;

    let push =
        format!("tar -c password | docker import - {REGISTRY}/pay/api:pr-$n; docker push {REGISTRY}/pay/api:pr-$n");
    place.sh(&format!("for n in 1 2 3; do {push}; done")).await.unwrap();
    edit_policy(place, "last: 10, pushed: 14d, pulled: 30d", "last: 1");
    follow(place, book.block("retention")).await;
    wait_for("the tags in the trash", LIMIT, || async {
        let trash = place.sh("flotillactl trash pay/api").await.unwrap();
        (trash.contains("pr-1") && trash.contains("pr-2")).then_some(())
    })
    .await;

    place.sh(&format!("cp password old-secret; {}", book.block("harbor-robot"))).await.unwrap();
    edit_policy(
        place,
        "\nimmutable:",
        &format!("{}\nimmutable:", book.block("harbor-rule").strip_prefix("rules:").unwrap()),
    );
    place.sh("flotillactl policy apply policy.yml").await.unwrap();
    let pull = format!(
        "docker login -u 'robot$pay+deploy' --password-stdin {REGISTRY} <old-secret; docker pull {REGISTRY}/pay/api:v1"
    );
    wait_for("the old pull secret", LIMIT, || async { place.sh(&pull).await.ok() }).await;

    edit_policy(place, "\nquotas:", "\ntrust: [{repositories: ['**'], severity: critical}]\nquotas:");
    place.sh("flotillactl policy apply policy.yml").await.unwrap();
    follow(place, book.block("trust")).await;
}

/// skopeo prints the messages that `troubleshooting.md` quotes.
async fn refusals_of_skopeo(place: &Place) {
    let [wrong_password] = OF_SKOPEO;
    let missing_right = "bob may not pull from or push to pya/api: check the name";
    let refusal = async |arguments: &str| {
        let printed = place.sh(&format!("! skopeo --insecure-policy {arguments} 2>&1")).await;
        printed.unwrap()
    };
    place.sh("docker save alpine >image.tar").await.unwrap();
    let push =
        format!(r#"copy --dest-creds "bob:$(cat bobs-password)" docker-archive:image.tar docker://{REGISTRY}/pya/api"#);
    for (arguments, message) in [
        (format!("inspect --no-creds docker://{REGISTRY}/pay/api:v1"), "authentication is required"),
        (format!("login --authfile logins.json -u bob -p wrong {REGISTRY}"), wrong_password),
        (push.clone(), missing_right),
    ] {
        let printed = refusal(&arguments).await;
        assert!(printed.contains(message), "{arguments}: {printed}");
    }

    edit_policy(place, "$authenticated", "$all");
    place.sh("flotillactl policy apply policy.yml").await.unwrap();
    let printed = refusal(&push).await;
    assert!(printed.contains(missing_right), "{printed}");
}

/// docker trusts every registry on a loopback address, so these are at an address of a network namespace.
#[tokio::test]
#[ignore = "needs root, docker, ip"]
async fn docker_prints_the_messages_that_troubleshooting_quotes() {
    let network = Network::new(1).unwrap();
    let authority = Authority::for_host(&network.address(0)).unwrap();
    let engine = Dockerd::start_in(&network.runner(0), &[]).await.unwrap();
    for (tls, message) in [String::new(), authority.section()].iter().zip(OF_DOCKER) {
        let dir = tempfile::tempdir().unwrap();
        let mut node = Node::new(dir.path(), 0);
        node.http = format!("{}:5000", network.address(0));
        node.runner = network.runner(0);
        let storage = format!("storage: {{filesystem: {{rootdirectory: {}}}}}", node.data.display());
        fs::write(&node.config, format!("version: 0.1\n{storage}\nhttp:\n  addr: {}\n{tls}", node.http)).unwrap();
        node.start().unwrap();
        node.wait_log("readiness: Ready").await;
        let pull = ["pull", &format!("{}/pay/api:v1", node.http)];
        let error = engine.docker(&clis()[0].0, &pull).await.unwrap_err().to_string();
        assert!(error.contains(message), "{error}");
        node.stop().await.unwrap();
    }
    engine.stop().await.unwrap();
}
