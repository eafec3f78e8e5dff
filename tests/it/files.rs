//! Files as people save them, and text as people type it. The slips in a configuration are in `config::tests::slips`.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use flotilla_tests::{
    cluster::{Cluster, Node, operator},
    http::{OCI_MANIFEST, Response, digest_of, full, manifest},
    wait_for,
};
use http::Method;
use std::{fs, path::PathBuf, process::Command, time::Duration};

const LIMIT: Duration = Duration::from_secs(30);
/// Of the password `secret`.
const HASH: &str = "$2y$04$KCS4BpyY8w6OuOPuy6q5x.DJfaWj3Op/cYYkDFtr1Up4xpK2QjFqG";
const MARK: &[u8] = b"\xef\xbb\xbf";

/// The text as `>` writes it in Windows PowerShell.
fn powershell(text: &str) -> Vec<u8> {
    format!("\u{feff}{}", text.replace('\n', "\r\n")).encode_utf16().flat_map(u16::to_le_bytes).collect()
}

/// A node with a text log that was not started, and its password file. `DIR` in `sections` is its folder.
fn prepare(users: &[u8], sections: &str) -> (Cluster, PathBuf) {
    let sections = format!("auth: {{htpasswd: {{realm: r, path: DIR/users}}}}\n{sections}");
    let cluster = Cluster::builder().nodes(1).sections(&sections).prepare().unwrap();
    let (config, file) = (&cluster.nodes[0].config, cluster.dir().join("users"));
    let text = fs::read_to_string(config).unwrap().replace("formatter: json", "formatter: text");
    fs::write(config, powershell(&text.replace("DIR", cluster.dir().to_str().unwrap()))).unwrap();
    fs::write(&file, users).unwrap();
    (cluster, file)
}

async fn start(users: &[u8], sections: &str) -> (Cluster, PathBuf) {
    let (mut cluster, file) = prepare(users, sections);
    cluster.restart(0).await.unwrap();
    (cluster, file)
}

async fn send(node: &Node, user: &str, method: Method, path: &str, body: &str) -> Response {
    let login = format!("Basic {}", STANDARD.encode(format!("{user}:secret")));
    let headers = [("content-type", OCI_MANIFEST), ("authorization", &login)];
    let headers = &headers[..if user.is_empty() { 1 } else { 2 }];
    node.client().send_body(method, path, headers, full(Bytes::from(body.to_owned()))).await.unwrap()
}

async fn logs_in(node: &Node, user: &str) -> bool {
    send(node, user, Method::GET, "/v2/", "").await.status == 200
}

async fn push(node: &Node, user: &str, tag: &str) {
    let config = digest_of(b"{}");
    send(node, user, Method::POST, &format!("/v2/team/app/blobs/uploads/?digest={config}"), "{}")
        .await
        .expect(201)
        .unwrap();
    send(node, user, Method::PUT, &format!("/v2/team/app/manifests/{tag}"), &manifest(&config, 2, &[]))
        .await
        .expect(201)
        .unwrap();
}

async fn until_status(node: &Node, text: &str) {
    wait_for(text, LIMIT, || async { node.ask(&["status"]).await.lines().next()?.contains(text).then_some(()) }).await;
}

#[tokio::test]
async fn every_way_to_save_the_password_file_takes_effect() {
    let line = |user: &str| format!("{user}:{HASH}\n");
    let (cluster, file) = start(&[MARK, line("first").replace('\n', "\r\n").as_bytes()].concat(), "").await;
    let (node, mut before) = (&cluster.nodes[0], "first");
    assert!(logs_in(node, before).await);
    for (user, bytes) in [
        ("comment", [b"# J\xf6rg has left\n", line("comment").as_bytes()].concat()),
        ("third", line("third").replace('\n', ":Ann Smith\n").into_bytes()),
        ("jörg", [b"j\xf6rg", line("").as_bytes()].concat()),
        ("wide", powershell(&line("wide"))),
        ("last", [b"\xff\x00\xfe\n".repeat(400_000), line("last").into_bytes()].concat()),
    ] {
        fs::write(&file, bytes).unwrap();
        wait_for("the removed user to be refused", LIMIT, || async { (!logs_in(node, before).await).then_some(()) })
            .await;
        wait_for(user, LIMIT, || async { logs_in(node, user).await.then_some(()) }).await;
        before = user;
    }
    assert!(node.log_text().len() < 100_000, "one warning is enough for all bad lines");

    // Nobody logs in from here on.
    fs::File::options().write(true).open(&file).unwrap().set_len(3 << 30).unwrap();
    until_status(node, "a changed file could not be reloaded").await;
    until_status(node, "the limit is 64 MiB").await;
    fs::write(&file, line("first")).unwrap();
    until_status(node, "healthy").await;
}

#[tokio::test]
async fn a_certificate_is_read_in_every_encoding_and_a_wrong_one_is_a_problem() {
    let tls = "http: {tls: {certificate: DIR/tls.crt, key: DIR/tls.key}}\n";
    let (mut cluster, _) = prepare(format!("ann:{HASH}\n").as_bytes(), tls);
    let made = rcgen::generate_simple_self_signed(vec!["localhost".to_owned()]).unwrap();
    let certificate = cluster.dir().join("tls.crt");
    fs::write(&certificate, [MARK, made.cert.pem().as_bytes()].concat()).unwrap();
    fs::write(cluster.dir().join("tls.key"), powershell(&made.signing_key.serialize_pem())).unwrap();
    cluster.restart(0).await.unwrap();
    fs::write(&certificate, "nothing").unwrap();
    until_status(&cluster.nodes[0], "tls.crt: the file has no certificate").await;
    fs::write(&certificate, powershell(&made.cert.pem())).unwrap();
    until_status(&cluster.nodes[0], "healthy").await;
}

#[tokio::test]
async fn rules_that_are_all_commented_out_deny_everything() {
    let rules = "access:\n  rules:\n#   - {repositories: ['**'], users: [ann], rights: [push]}\n";
    let (cluster, _) = start(format!("ann:{HASH}").as_bytes(), rules).await;
    let node = &cluster.nodes[0];
    send(node, "ann", Method::POST, "/v2/team/app/blobs/uploads/", "").await.expect(401).unwrap();
    node.wait_log("access: access.rules is empty, so nobody may do anything").await;
}

#[tokio::test]
async fn anonymous_visitors_see_no_login_names() {
    let rules = "access:\n  rules:\n    - {repositories: ['**'], users: [$all], rights: [pull]}\n    \
                 - {repositories: ['**'], users: [annabel], rights: [push, delete]}\n";
    let (cluster, _) = start(format!("annabel:{HASH}").as_bytes(), rules).await;
    let node = &cluster.nodes[0];
    for tag in ["v1", "gone"] {
        push(node, "annabel", tag).await;
    }
    send(node, "annabel", Method::DELETE, "/v2/team/app/manifests/gone", "").await.expect(202).unwrap();
    for path in ["/api/v1/untagged/team/app", "/api/v1/deleted/team/app"] {
        send(node, "", Method::GET, path, "").await.expect(401).unwrap();
    }

    let api = ["repositories", "repositories/team", "tags/team/app", "images/team/app:v1"];
    let pages = ["", "team/app", "team/app:v1"];
    for path in api.map(|path| format!("/api/v1/{path}")).into_iter().chain(pages.map(|path| format!("/ui/{path}"))) {
        let text = async |user| {
            String::from_utf8(send(node, user, Method::GET, &path, "").await.expect(200).unwrap().body.into()).unwrap()
        };
        let anonymous = text("").await;
        assert!(anonymous.contains("a user") && !anonymous.contains("annabel"), "{path}: {anonymous}");
        assert!(path.starts_with("/ui/") || text("annabel").await.contains("annabel"), "{path}");
    }
}

#[tokio::test]
async fn names_and_reasons_are_shown_and_not_obeyed() {
    let name = "e\x1b[2K\u{9b}\u{202e}ve";
    let (cluster, _) = start(format!("{name}:{HASH}").as_bytes(), "events: {enabled: true}\n").await;
    let node = &cluster.nodes[0];
    push(node, name, "v1").await;
    let digest = digest_of(manifest(&digest_of(b"{}"), 2, &[]).as_bytes());
    let reason = "ticket 17\nsecond line\x1b[2K";
    let mut printed = Vec::new();
    for command in [&["events"][..], &["why", &digest], &["gc", "pause", reason], &["gc", "status"]] {
        printed.extend([node.ask(command).await, node.ask(&[command, &["--json"]].concat()).await]);
    }
    let status: serde_json::Value = serde_json::from_str(printed.last().unwrap()).unwrap();
    assert_eq!(status["reason"], reason);
    printed.push(node.wait_log("ticket").await);
    for text in printed {
        assert!(text.contains("[2K") && !text.contains(['\x1b', '\u{9b}', '\u{202e}']), "{text}");
        assert!(!text.contains("\nsecond line"), "{text}");
    }

    // As in `flotillactl status | head -1`.
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let ended = Command::new(operator()).args(["status", "--data"]).arg(&node.data).stdout(writer).output().unwrap();
    assert_eq!(String::from_utf8_lossy(&ended.stderr), "");
}
