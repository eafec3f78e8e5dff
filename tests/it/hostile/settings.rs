//! Clusters with other settings: without deletes, and with redirects to the store.
//!
//! Advisories about tokens and their keys are in `external_tokens.rs` and beside the code that verifies them. There are no
//! default passwords (CVE-2026-4404, CVE-2019-17444), no users made by a request (CVE-2019-16097) and no right to create only
//! (CVE-2026-31801). Those about upstreams are in `pull_through/habits.rs`.

use super::*;
use crate::garage;
use flotilla_tests::cluster::Storage;

/// CVE-2026-41888: what a switch forbids was allowed for another verb or another spelling. The read-only mode is in
/// `operators.rs`.
#[tokio::test]
async fn without_deletes_nothing_can_be_deleted() {
    let mut cluster = Cluster::builder().prepare().unwrap();
    for node in &mut cluster.nodes {
        let text = std::fs::read_to_string(&node.config).unwrap();
        let text = text.replace("delete:\n    enabled: true", "delete:\n    enabled: false");
        std::fs::write(&node.config, text).unwrap();
        node.start().unwrap();
    }
    cluster.wait_ready().await;
    let run = Run::on(cluster, "").await;
    let digest = digest_of(run.image.as_bytes());
    let there = ["/v2/team/app/manifests/v1".to_owned(), format!("/v2/team/app/manifests/{digest}"), run.layer_path()];
    let absent = ["/v2/team/app/manifests/none", "/v2/none/manifests/v1", &format!("/v2/none/blobs/{digest}")];
    let off = || no(405, "UNSUPPORTED");
    for path in there.iter().map(String::as_str).chain(absent) {
        for fields in ["", "If-Match: *", "X-Forwarded-For: 127.0.0.1", "Authorization: Basic YWRtaW46"] {
            run.ask(delete(path).with(fields), off()).await;
        }
        run.ask(delete(format!("{path}?force=true&digest={digest}")).body("{}"), off()).await;
    }
    for path in &there {
        for odd in [format!("{path}/"), format!("/{path}"), format!("{path}%2f"), format!("{path};x")] {
            run.ask(delete(odd), any([308, 400, 404])).await;
        }
        for (part, odd) in [("/v2/", "/V2/"), ("/v2/", "/v2//"), ("/v2/", "/v2/./"), ("team/app", "team%2fapp")] {
            run.ask(delete(path.replacen(part, odd, 1)), any([308, 400, 404])).await;
        }
        for method in "delete Delete POST PATCH PURGE BAN MOVE".split(' ') {
            run.ask(request(format!("{method} {path}")).with("X-HTTP-Method-Override: DELETE"), off()).await;
        }
        run.everywhere(get(path), yes(200)).await;
    }
    // Giving up an upload of one's own is no delete, nor is a push that moves a tag.
    run.ask(delete(run.open("team/app").await), yes(204)).await;
    let moved = image("");
    run.ask(put_as(OCI_MANIFEST, "team/app moved", &moved), yes(201)).await;
    run.ask(put_as(OCI_MANIFEST, "team/app moved", &run.image), yes(201)).await;
    run.ask(get(format!("/v2/team/app/manifests/{}", digest_of(moved.as_bytes()))), yes(200).body(&moved)).await;
    run.finish().await;
}

/// Presigned redirects: of one key, for a short time, none for what is missing, and never in a log.
#[tokio::test]
#[ignore = "needs garage"]
async fn a_redirect_opens_one_blob_for_a_short_time() {
    let store = garage().await;
    let storage = Storage::garage(&store).await.unwrap();
    let mut cluster = Cluster::builder().storage(storage).redirects().start().await.unwrap();
    let bytes = vec![b'r'; 100_000];
    let digest = digest_of(&bytes);
    let exchange =
        async |address: &str, request: Request| Wire::connect(address).await.unwrap().exchange(&request).await.unwrap();
    let push = post(format!("/v2/team/app/blobs/uploads/?digest={digest}")).body(&bytes);
    assert_eq!(exchange(&cluster.nodes[0].http, push).await.status, 201);
    let mut secrets = vec![store.secret_key.clone(), "X-Amz-Signature".to_owned()];
    for node in &cluster.nodes {
        let path = format!("/v2/team/app/blobs/{digest}");
        let answer = exchange(&node.http, get(&path).with("X-Forwarded-Host: evil")).await;
        let (location, query) =
            (answer.field("location"), answer.field("location").split_once('?').unwrap_or_default().1);
        let parameter = |name: &str| query.split('&').find_map(|pair| pair.strip_prefix(name)).unwrap_or_default();
        let target = location.strip_prefix(&format!("http://{}", store.s3)).unwrap_or_default();
        assert!(answer.status == 307 && target.starts_with('/') && !target.contains(".."), "{answer:?}");
        assert!((1..=1200).contains(&parameter("X-Amz-Expires=").parse::<u64>().unwrap()), "{location}");
        secrets.push(parameter("X-Amz-Signature=").to_owned());
        let direct = async |method: &str, target: &str| {
            let head = format!("{method} {target} HTTP/1.1\r\nHost: {}\r\nContent-Length: 0\r\n\r\n", store.s3);
            exchange(&store.s3, raw(head)).await
        };
        assert!(direct("GET", target).await.body == bytes);
        // Of another key, with another method or a changed word it opens nothing.
        let (key, expires) = (target.replacen('?', "x?", 1), target.replace("X-Amz-Expires=", "X-Amz-Expires=9"));
        for (method, target) in [("PUT", target), ("DELETE", target), ("GET", &key), ("GET", &expires)] {
            let status = direct(method, target).await.status;
            assert!((400..500).contains(&status), "{method} {target}: {status}");
        }
        for (request, status) in [
            (get(format!("/v2/team/app/blobs/{}", digest_of(b"missing"))), 404),
            (get(format!("/v2/none/blobs/{digest}")), 404),
            (head(&path), 200),
        ] {
            let answer = exchange(&node.http, request).await;
            assert_eq!((answer.status, answer.has("location")), (status, false));
        }
    }
    for node in &mut cluster.nodes {
        let log = node.process().log_text();
        assert!(secrets.iter().all(|secret| !secret.is_empty() && !log.contains(secret)), "a secret in the log");
    }
}
