//! Many images travel at once, and only their tags keep an order.

use super::*;
use std::sync::Arc;
use tokio::sync::watch;

const IMAGES: usize = 12;

/// Pushes the images, the one with the last name first. Returns their tags in this order.
async fn fill(client: &Client, repository: &str) -> Vec<String> {
    let tags: Vec<String> = (0..IMAGES).rev().map(|number| format!("v{number:02}")).collect();
    for tag in &tags {
        client.push_image(repository, tag, tag).await.unwrap();
    }
    tags
}

/// A proxy that holds the requests with this method for manifests by digest, until those of all images have arrived. The first
/// download passes: a client sends it alone, to learn if the registry has quota left.
async fn gate(node: &Node, method: Method) -> Mock {
    let (address, arrived) = (node.http.clone(), Arc::new(watch::Sender::new(0)));
    let answer = move |asked: Asked| {
        let is_held = asked.method() == method && asked.uri().path().contains("/manifests/sha256:");
        arrived.send_modify(|count| *count += usize::from(is_held));
        let is_held = is_held && (method != Method::GET || *arrived.borrow() > 1);
        let (address, mut count) = (address.clone(), arrived.subscribe());
        async move {
            count.wait_for(|count| !is_held || *count >= IMAGES).await.unwrap();
            forward(address, asked).await
        }
    };
    Mock::start(answer).await.unwrap()
}

#[tokio::test]
async fn a_rule_copies_the_backlog_of_a_repository_at_once() {
    let target = alone().await;
    let gate = gate(&target.nodes[0], Method::PUT).await;
    let home = with_rules(1, to(&gate.address, json!({}))).start().await.unwrap();
    until_printed(&home.nodes[0], "replication status", "up to date").await;

    fill(&home.client(), "app").await;
    until_same((&home.client(), "app"), (&target.client(), "app")).await;
    let is_manifest = |asked: &&Asked| asked.method() == Method::PUT && asked.uri().path().contains("/manifests/");
    assert_eq!(gate.seen().iter().filter(is_manifest).count(), 2 * IMAGES, "none has timed out at the gate");
}

#[tokio::test]
async fn export_and_import_move_all_images_at_once_and_report_them_in_order() {
    let cluster = alone().await;
    let (node, client) = (&cluster.nodes[0], cluster.client());
    let mut tags = fill(&client, "app").await;
    tags.sort();
    let (reads, writes) = (gate(node, Method::GET).await, gate(node, Method::PUT).await);
    let place = shell(&reads.url, &writes.url);

    for command in ["export registry.example.com/app --all-tags -o all.tar", "import all.tar registry.internal/new"] {
        let summary: Value =
            serde_json::from_str(&place.sh(&format!("flotillactl {command} --json")).await.unwrap()).unwrap();
        let names = summary["images"].as_array().unwrap().iter().map(|image| image["name"].as_str().unwrap());
        assert_eq!(names.map(|name| name.rsplit(':').next().unwrap()).collect::<Vec<_>>(), tags, "{command}");
    }
    assert_eq!(super::tags(&client, "new/app").await, super::tags(&client, "app").await);
}

#[tokio::test]
async fn copy_with_all_tags_keeps_the_push_times_and_the_signatures() {
    let cluster = alone().await;
    let (node, client) = (&cluster.nodes[0], cluster.client());
    fill(&client, "pay/api").await;
    let path = "/v2/pay/api/manifests/v00";
    let image = client.get(path).await.unwrap();
    let undated = [("content-type", image.header("content-type")), ("flotilla-pushed", "9999-01-01T00:00:00.000Z")];
    client.send_body(Method::PUT, path, &undated, full(image.body.clone())).await.unwrap().expect(201).unwrap();
    let signed = tags(&client, "pay/api").await.unwrap()["v03"].replace(':', "-");
    client.push_image("pay/api", &format!("{signed}.sig"), "signature").await.unwrap();
    let gate = gate(node, Method::GET).await;
    let place = shell(&gate.url, &gate.url);

    let printed = place.sh("flotillactl copy registry.example.com/pay/api registry.example.com/billing/api --all-tags");
    assert!(printed.await.unwrap().contains("12 images done, 0 failed; sent 0 blobs"));
    assert_eq!(tags(&client, "billing/api").await, tags(&client, "pay/api").await);
    let times = async |repository: &str| {
        let listed: Vec<Value> =
            serde_json::from_str(&node.ask(&["tags", repository, "--all", "--json"]).await).unwrap();
        listed
            .iter()
            .map(|image| (image["tag"].to_string(), image["pushed"]["at"].to_string()))
            .collect::<BTreeMap<_, _>>()
    };
    assert_eq!(times("billing/api").await, times("pay/api").await);
    for (tag, mark) in [("v00", "1"), ("v01", "")] {
        let path = format!("/v2/billing/api/manifests/{tag}");
        let head = client.send_body(Method::HEAD, &path, &[("flotilla-pushed", "?")], empty()).await.unwrap();
        assert_eq!(head.expect(200).unwrap().header("flotilla-time-unknown"), mark, "{tag}");
    }

    let refused = place.sh("flotillactl copy registry.example.com/pay/api registry.example.com/b:v1 --all-tags").await;
    assert!(refused.unwrap_err().to_string().contains("without a tag"));
}
