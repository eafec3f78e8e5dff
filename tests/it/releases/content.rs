//! The content of a registry for an upgrade: tags, an index, a referrer, trash and an open upload.

use super::*;
use bytes::Bytes;
use flotilla_tests::http::{Client, OCI_MANIFEST, digest_of, full, manifest, path_of, with_digest};
use http::Method;

const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &[u8] = br#"{"architecture":"amd64","os":"linux","config":{"Cmd":["sh"]}}"#;
const UPLOAD: [&[u8]; 2] = [b"begun before the upgrade, ", b"and finished after it"];

/// More than two blocks. It is pushed in two chunks.
pub(super) fn layer() -> Vec<u8> {
    (0..2_200_000_u32).map(|at| (at % 251) as u8).collect()
}

/// An image that differs from all with another `name`.
pub(super) fn image(name: &str) -> Value {
    let layer = layer();
    let image = manifest(&digest_of(CONFIG), CONFIG.len() as u64, &[(digest_of(&layer), layer.len() as u64)]);
    let mut image: Value = serde_json::from_str(&image).unwrap();
    image["annotations"] = json!({ "name": name });
    image
}

pub(super) fn digest(document: &Value) -> String {
    digest_of(document.to_string().as_bytes())
}

fn descriptor(document: &Value) -> Value {
    json!({"mediaType": document["mediaType"], "digest": digest(document), "size": document.to_string().len()})
}

fn index() -> Value {
    let mut child = descriptor(&image("child"));
    child["platform"] = json!({"architecture": "amd64", "os": "linux"});
    json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [child]})
}

fn referrer() -> Value {
    let mut referrer = image("signature");
    (referrer["artifactType"], referrer["subject"]) = ("example/signature".into(), descriptor(&image("one")));
    referrer
}

/// Manifests that stay, each with its reference.
fn kept() -> [(String, Value); 5] {
    let by_digest = |document: Value| (digest(&document), document);
    let by_tag = |tag: &str, document: Value| (tag.to_owned(), document);
    [
        by_tag("v1", image("one")),
        by_tag("latest", image("one")),
        by_digest(image("child")),
        by_tag("multi", index()),
        by_digest(referrer()),
    ]
}

async fn send(client: &Client, method: Method, path: &str, kind: &str, bytes: &[u8], status: u16) -> String {
    let (headers, body) = ([("content-type", kind)], full(Bytes::copy_from_slice(bytes)));
    let answer = client.send_body(method, path, &headers, body).await.unwrap();
    path_of(answer.expect(status).unwrap().header("location"))
}

async fn patch(client: &Client, location: &str, bytes: &[u8]) -> String {
    send(client, Method::PATCH, location, "application/octet-stream", bytes, 202).await
}

/// Pushes the content. Returns the location of the open upload.
pub(super) async fn fill(client: &Client) -> String {
    client.push_blob("team/app", &digest_of(CONFIG), full(CONFIG.into())).await.unwrap();
    let (layer, mut location) = (layer(), client.open_upload("team/app").await.unwrap());
    for chunk in layer.chunks(1_500_000) {
        location = patch(client, &location, chunk).await;
    }
    send(client, Method::PUT, &with_digest(&location, &digest_of(&layer)), "application/octet-stream", b"", 201).await;
    let deleted = [("gone", image("gone")), ("untagged", image("one"))].map(|(tag, image)| (tag.to_owned(), image));
    for (reference, document) in kept().into_iter().chain(deleted) {
        let (path, kind) = (format!("/v2/team/app/manifests/{reference}"), document["mediaType"].as_str().unwrap());
        send(client, Method::PUT, &path, kind, document.to_string().as_bytes(), 201).await;
    }
    for reference in [digest(&image("gone")), "untagged".to_owned()] {
        send(client, Method::DELETE, &format!("/v2/team/app/manifests/{reference}"), OCI_MANIFEST, b"", 202).await;
    }
    patch(client, &client.open_upload("team/app").await.unwrap(), UPLOAD[0]).await
}

async fn get(client: &Client, path: &str) -> Bytes {
    client.get(&format!("/v2/team/app/{path}")).await.unwrap().body
}

/// Asserts that everything but the trash and the upload is served.
pub(super) async fn check(client: &Client) {
    for (reference, document) in kept() {
        assert_eq!(get(client, &format!("manifests/{reference}")).await, document.to_string(), "{reference}");
    }
    for blob in [CONFIG, &layer()] {
        assert!(get(client, &format!("blobs/{}", digest_of(blob))).await == blob);
    }
    let referrers = get(client, &format!("referrers/{}", digest(&image("one")))).await;
    let referrers: Value = serde_json::from_slice(&referrers).unwrap();
    assert_eq!(referrers["manifests"][0]["digest"], digest(&referrer()));
}

/// Asserts that the deleted manifest and the deleted tag are gone, and can be restored.
pub(super) async fn restore_trash(node: &Node) {
    let client = node.client();
    let gone = format!("team/app@{}", digest(&image("gone")));
    for (what, tag, name) in [(gone.as_str(), "gone", "gone"), ("team/app:untagged", "untagged", "one")] {
        client.send(Method::GET, &format!("/v2/team/app/manifests/{tag}")).await.unwrap().expect(404).unwrap();
        node.ask(&["undelete", what]).await;
        assert_eq!(get(&client, &format!("manifests/{tag}")).await, image(name).to_string());
    }
}

pub(super) async fn finish_upload(client: &Client, location: &str) {
    let whole = UPLOAD.concat();
    let end = with_digest(location, &digest_of(&whole));
    send(client, Method::PUT, &end, "application/octet-stream", UPLOAD[1], 201).await;
    assert_eq!(get(client, &format!("blobs/{}", digest_of(&whole))).await, whole);
}

/// Damages the layer in a directory in a way that the checksums of the first releases miss.
pub(super) async fn assert_two_flipped_bits_are_found(cluster: &Cluster) {
    let digest = digest_of(&layer());
    let why = answer(&cluster.nodes[0], &["why", &digest]).await;
    let file = cluster.dir().join("store").join(why["blob"]["objects"][0].as_str().unwrap());
    let mut bytes = fs::read(&file).unwrap();
    (bytes[7], bytes[135]) = (bytes[7] ^ 0x80, bytes[135] ^ 0x80);
    fs::write(&file, bytes).unwrap();
    assert!(cluster.client().get(&format!("/v2/team/app/blobs/{digest}")).await.is_err());
}
