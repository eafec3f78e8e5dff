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
    program, wait_for,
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

/// The machines are loopback addresses, and each has a folder below `machines` as its `/etc/flotilla`.
fn on_loopback(script: &str) -> String {
    let scp =
        r#"scp() { local to=${*: -1}; to=${to%%:*}; to=machines/${to#root@}; mkdir -p $to; cp -p "${@:2:$#-2}" $to; }"#;
    format!("{scp}\n{}", script.replace("node-", "127.0.0.").replace(".example", ""))
}

fn new_node(place: &Place, number: usize) -> Node {
    let mut node = Node::new(place.dir.path(), number);
    node.cluster = node.cluster.replace("127.0.0.1", &format!("127.0.0.{number}"));
    node
}

/// Gives the node the configuration of its machine, with free ports.
fn configure(place: &Place, node: &Node, peers: &[String]) -> serde_json::Value {
    let folder = place.path(&format!("machines/{}", node.cluster.split(':').next().unwrap()));
    let text = fs::read_to_string(format!("{folder}/config.yml")).unwrap();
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
    fs::write(&node.config, config.to_string()).unwrap();
    config
}

/// Steps 1 to 3.
async fn start_nodes(book: &Book, place: &Place, minio: &Minio) -> Vec<Node> {
    fs::write(place.path("environment"), book.block("environment")).unwrap();

    let prepare = book.block("prepare").replace("node-", "127.0.0.").replace(".example", "");
    let prepare = format!("{prepare} --endpoint http://{}", minio.address());
    let from_pipe = prepare.replace("--environment environment", "--environment /dev/stdin");
    place.sh(&format!("umask 077; cat environment | {from_pipe}")).await.unwrap();
    place.sh(&prepare).await.expect_err("it must not replace the CA");

    place.sh(&on_loopback(book.block("copy"))).await.unwrap();
    place.sh("grep -q AWS_ACCESS_KEY_ID machines/127.0.0.3/environment").await.unwrap();
    let modes = "cd machines/127.0.0.2; echo $(stat -c %a node.key environment config.yml *.pem)";
    assert_eq!(place.sh(modes).await.unwrap().trim(), "600 600 644 644 644");

    let variables = book.block("environment").lines().map(|line| line.strip_suffix("=…").unwrap());
    let variables = variables.map(|name| (name, if name.contains("SECRET") { "testsecret123" } else { "testkey" }));
    let variables: Vec<_> = variables.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    variables.iter().for_each(|(name, value)| place.set(name, value));

    let mut nodes = Vec::from_iter((1..=3).map(|number| new_node(place, number)));
    let peers = Vec::from_iter(nodes.iter().map(|node| node.cluster.clone()));
    for node in &mut nodes {
        let config = configure(place, node, &peers);
        for pointer in ["/storage/s3", "/backup/store/s3"] {
            let bucket = config.pointer(pointer).unwrap();
            minio.create_bucket(bucket["bucket"].as_str().unwrap()).unwrap();
        }
        place.sh(&format!("flotilla config check {}", node.config.display())).await.unwrap();
        node.environment.clone_from(&variables);
    }
    nodes.iter_mut().for_each(|node| node.start().unwrap());
    work_on_node(place, &nodes[0]);
    fs::copy(&nodes[0].config, place.path("etc/config.yml")).unwrap();
    follow(place, book.block("status")).await;
    nodes
}

/// The end of step 3. Afterwards, `flotillactl` uses the cluster port of `node`, as it does on the workstation.
async fn connect_from_workstation(book: &Book, place: &Place, node: &Node) {
    place.stands_for("node-1.example:5100", &node.cluster);
    // An empty variable counts as not set.
    place.set("FLOTILLA_DATA", "");
    place.sh(&format!("{}\nenv | grep ^FLOTILLA_ >exported", book.block("connect"))).await.unwrap();

    // Each command runs in a new shell, so the exported variables must be passed on.
    let exported = fs::read_to_string(place.path("exported")).unwrap();
    for (name, value) in exported.lines().filter_map(|line| line.split_once('=')) {
        place.set(name, value);
    }
    follow(place, book.block("status")).await;
}

/// Makes `flotillactl` use the socket of `node`, as it does on that machine.
fn work_on_node(place: &Place, node: &Node) {
    place.set("FLOTILLA_ADDRESS", "");
    place.set("FLOTILLA_DATA", node.data.to_str().unwrap());
}

/// The first part of step 5. Bob chooses his password with `flotillactl`.
async fn add_users(book: &Book, place: &Place) {
    let printed = place.sh(book.block("users")).await.unwrap();
    let initial = printed.lines().rev().find_map(|line| line.strip_prefix("password:")).unwrap().trim();
    fs::write(place.path("bobs-password"), "b:öb's own\n").unwrap();
    let change =
        format!("(echo {initial}; cat bobs-password) | flotillactl user passwd -u bob --password-stdin {REGISTRY}");
    place.sh(&change).await.unwrap();
}

/// The tasks of `routine-tasks.md` that need the folder of `cluster prepare`, while a client pulls. Returns the new node.
async fn routine_tasks(book: &Book, place: &Place, nodes: &[Node]) -> Node {
    let get = format!("curl -fsSL -o /dev/null -u ci-pay:$(cat secret) https://{REGISTRY}/v2/pay/api");
    let layer = format!(
        "skopeo inspect --raw --creds ci-pay:$(cat secret) docker://{REGISTRY}/pay/api:v1 | jq -r '.layers[0].digest'"
    );
    let pulls = format!("layer=$({layer}); until [ -e done ]; do {get}/manifests/v1; {get}/blobs/$layer; done");

    let tasks = async {
        let certificate = async || place.sh("cat machines/127.0.0.2/node.pem").await.unwrap();
        let before = certificate().await;
        place.sh(&on_loopback(book.block("renew"))).await.unwrap();
        assert_ne!(certificate().await, before);
        nodes[1].wait_log("serving the changed certificate").await;

        place.sh(&on_loopback(book.block("add-host"))).await.unwrap();
        let mut new = new_node(place, 4);
        let peers = Vec::from_iter(nodes[..2].iter().chain([&new]).map(|node| node.cluster.clone()));
        assert_eq!(configure(place, &new, &peers)["cluster"]["zone"], "zone-c");
        new.environment.clone_from(&nodes[0].environment);
        new.start().unwrap();
        new.wait_log("readiness: Ready").await;

        place.stands_for("node-3.example:5100", &nodes[2].cluster);
        place.sh(book.block("replace")).await.unwrap();
        nodes[2].wait_log("was removed from the cluster").await;
        follow(place, book.block("status")).await;
        fs::write(place.path("done"), "").unwrap();
        new
    };
    tokio::join!(tasks, async { place.sh(&pulls).await.unwrap() }).0
}

#[tokio::test]
#[ignore = "needs root, curl, docker, haproxy, jq, minio, prometheus, skopeo"]
async fn the_way_to_production_works() {
    let pages =
        ["production.md", "routine-tasks.md", "policy.md", "retention.md", "trust.md", "migrate-from-harbor.md"];
    let book = Book::chapter(&pages, "production");
    let place = Place::new();
    place.set("PATH", &format!("{}:{}", operator().parent().unwrap().display(), std::env::var("PATH").unwrap()));
    let minio = Minio::start().await.unwrap();
    let nodes = start_nodes(&book, &place, &minio).await;
    connect_from_workstation(&book, &place, &nodes[0]).await;

    let authority = Authority::new().unwrap();
    fs::copy(authority.file("ca.crt"), place.path("etc/ca.crt")).unwrap();
    let balancer = Haproxy::start_shipped_with_tls(&nodes, &authority).await.unwrap();
    place.stands_for(REGISTRY, &balancer.listen);
    let _trusted = authority.trusted_for(&balancer.listen).unwrap();
    let prepared = fs::read_to_string(place.path("cluster/haproxy.cfg")).unwrap();
    fs::write(place.path("check.cfg"), prepared.replace("/etc/haproxy/registry.pem", &authority.file("haproxy.pem")))
        .unwrap();
    place.sh(&format!("{} -c -f check.cfg", program("haproxy").display())).await.unwrap();

    add_users(&book, &place).await;
    fs::write(place.path("policy.yml"), book.block("policy")).unwrap();
    follow(&place, book.block("apply")).await;
    place.sh(book.block("robot")).await.unwrap();

    let engine = Dockerd::start().await.unwrap();
    place.set("DOCKER_HOST", engine.host());
    place.sh("head -c 3600000 /dev/urandom >data; tar -c data | docker import - alpine").await.unwrap();
    place.sh(book.block("push")).await.unwrap();
    wait_for("the push in the audit log", LIMIT, || async {
        place.sh("grep robot:ci-pay machines/*/audit.log | grep pay/api").await.ok()
    })
    .await;
    let anonymous = format!("curl -sS -o /dev/null -w '%{{http_code}}' https://{REGISTRY}/v2/pay/api/tags/list");
    assert_eq!(place.sh(&anonymous).await.unwrap(), "401");

    fs::copy(format!("{ROOT}/deploy/prometheus/alerts.yml"), place.path("alerts.yml")).unwrap();
    fs::write(place.path("prometheus.yml"), book.block("prometheus")).unwrap();
    assert!(place.sh("promtool check config prometheus.yml").await.unwrap().contains("rules found"));

    work_on_node(&place, &nodes[0]);
    follow(&place, book.block("drill")).await;

    let checked = place.sh(book.block("doctor")).await.unwrap();
    assert!(checked.contains("from the bucket") && checked.contains("as ci-pay"), "{checked}");
    let _successor = routine_tasks(&book, &place, &nodes).await;
    usual_tasks(&book, &place).await;
    refusals_of_skopeo(&place).await;
    engine.stop().await.unwrap();
    book.close();
}

async fn usual_tasks(book: &Book, place: &Place) {
    place.sh(book.block("add-user")).await.unwrap();
    edit_policy(place, "[bob]", "[bob, eve]");
    follow(place, book.block("join")).await;

    let push =
        format!("tar -c password | docker import - {REGISTRY}/pay/api:pr-$n; docker push {REGISTRY}/pay/api:pr-$n");
    place.sh(&format!("for n in 1 2 3; do {push}; done")).await.unwrap();
    edit_policy(place, "pushed: 14d, pulled: 30d", "last: 1");
    follow(place, book.block("retention")).await;
    wait_for("the tags in the trash", LIMIT, || async {
        let trash = place.sh("flotillactl trash pay/api").await.unwrap();
        (trash.contains("pr-1") && trash.contains("pr-2")).then_some(())
    })
    .await;

    place.sh(&format!("echo Harbor12345secret > old-secret; {}", book.block("harbor-robot"))).await.unwrap();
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
