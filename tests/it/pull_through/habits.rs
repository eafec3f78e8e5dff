//! Upstreams with the habits of real ones. A second registry has the content, and a mock in front of it adds the habit.

use super::{LIMIT, pull, registry};
use base64::{Engine as _, prelude::BASE64_STANDARD};
use bytes::Bytes;
use flotilla_tests::{
    cluster::Cluster,
    http::{OCI_MANIFEST, Response, digest_of, empty, full},
    mock::{Asked, Mock, Reply, forward, header, reply},
    wait_for,
};
use futures_util::{StreamExt as _, future::join_all, stream};
use http::Method;
use http_body_util::StreamBody;
use parking_lot::Mutex;
use serde_json::json;
use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    sync::Arc,
    time::{Duration, Instant},
};

const TAG: &str = "/v2/org/app/manifests/v1";
const LOGIN: &str = "  username: ann\n  password: secret\n";

/// Answers a request, or changes it before it is passed on.
type Habit = Box<dyn FnMut(&mut Asked) -> Option<Reply> + Send>;

/// A cache whose upstream has `org/app:v1`.
struct Scene {
    origin: Cluster,
    front: Mock,
    habit: Arc<Mutex<Habit>>,
    cache: Cluster,
    /// Digest of the image.
    image: String,
}

impl Scene {
    async fn start(keys: &str) -> Self {
        Self::start_with(1, None, keys).await
    }

    /// With `name`, the upstream has this host, and the mock is the proxy for all hosts.
    async fn start_with(nodes: usize, name: Option<&str>, keys: &str) -> Self {
        let origin = Cluster::builder().nodes(1).start().await.unwrap();
        let image = origin.client().push_image("org/app", "v1", "first").await.unwrap();
        let habit = Arc::new(Mutex::new(Box::new(|_: &mut Asked| None) as Habit));
        let (address, current) = (origin.nodes[0].http.clone(), habit.clone());
        let front = Mock::start(move |mut asked| {
            let (own, address) = (current.lock()(&mut asked), address.clone());
            async move { if let Some(own) = own { own } else { forward(address, asked).await } }
        });
        let front = front.await.unwrap();
        let section = format!("proxy:\n  remoteurl: http://{}\n  recheck: 0s\n{keys}", name.unwrap_or(&front.address));
        let mut cache = Cluster::builder().nodes(nodes).sections(&section).prepare().unwrap();
        for node in &mut cache.nodes {
            node.environment = vec![("HTTP_PROXY".into(), front.url.clone()), ("NO_PROXY".into(), "none.test".into())];
            node.start().unwrap();
        }
        cache.wait_ready().await;
        Self { origin, front, habit, cache, image }
    }

    fn behave(&self, habit: impl FnMut(&mut Asked) -> Option<Reply> + Send + 'static) {
        *self.habit.lock() = Box::new(habit);
    }

    async fn get(&self, path: &str) -> Response {
        self.cache.client().send(Method::GET, path).await.unwrap()
    }

    async fn pull(&self, repository: &str, reference: &str) {
        pull(&registry(&self.cache.addresses()), repository, reference).await.unwrap();
    }

    /// Waits until the cache has stored this number of blobs.
    async fn stores(&self, blobs: u64) {
        wait_for("the blobs", LIMIT, || async {
            let verified = self.cache.nodes[0].ask(&["verify", "--json"]).await;
            (serde_json::from_str::<serde_json::Value>(&verified).unwrap()["blobs"] == blobs).then_some(())
        })
        .await;
    }
}

fn path(asked: &Asked) -> &str {
    asked.uri().path()
}

fn is_pull(asked: &Asked) -> bool {
    asked.method() == Method::GET && path(asked).contains("/manifests/")
}

fn basic(password: &str) -> String {
    format!("Basic {}", BASE64_STANDARD.encode(format!("ann:{password}")))
}

/// The habit of a registry whose token server is at `realm`, and accepts `password`.
fn with_tokens(asked: &Asked, realm: &str, password: &str) -> Option<Reply> {
    match (path(asked), header(asked, "authorization")) {
        ("/token", login) if login == basic(password) => Some(reply(200, &[], r#"{"token": "good"}"#)),
        ("/token", _) => Some(reply(401, &[], "")),
        (_, "Bearer good") => None,
        _ => Some(reply(401, &[("www-authenticate", &format!(r#"Bearer realm="{realm}/token",service="up""#))], "")),
    }
}

fn text(response: &Response) -> String {
    format!("{} {}", response.status.as_u16(), String::from_utf8_lossy(&response.body))
}

#[tokio::test]
async fn containerd_uses_a_mirror_of_the_hub_and_finds_own_images_under_other_names() {
    let scene = Scene::start("  local: [team/**]\n").await;
    let client = scene.cache.client();
    client.push_image("team/app", "v1", "own").await.unwrap();
    client.get(&format!("{TAG}?ns=docker.io")).await.unwrap();
    client.get("/v2/team/app/manifests/v1?ns=localhost%3A5001").await.unwrap();
    assert!(text(&scene.get(&format!("{TAG}?ns=other.test")).await).contains("proxy.aliases"));
    scene.cache.nodes[0].wait_log("proxy.upstreams").await;
}

#[tokio::test]
async fn a_cached_image_outlives_a_404_unless_deletes_are_followed() {
    for follows in [false, true] {
        let scene = Scene::start(&format!("  followdeletes: {follows}\n")).await;
        scene.pull("org/app", "v1").await;
        scene.stores(1).await;
        scene.behave(|_| Some(reply(404, &[], "no backend")));
        for path in [TAG, "/v2/org/app/tags/list"] {
            assert!(scene.get(path).await.expect(200).unwrap().headers.contains_key("warning"));
        }
        scene.behave(|_| None);
        let manifest = format!("/v2/org/app/manifests/{}", scene.image);
        scene.origin.client().send(Method::DELETE, &manifest).await.unwrap().expect(202).unwrap();
        let expected = if follows { 404 } else { 200 };
        scene.get(TAG).await.expect(expected).unwrap();
        scene.behave(|_| Some(reply(503, &[], "")));
        scene.get(TAG).await.expect(expected).unwrap();
    }
}

#[tokio::test]
async fn an_absence_ends_with_recheck_and_is_served_by_all_nodes_during_an_outage() {
    let scene = Scene::start_with(3, None, "").await;
    let (first, referrers) = (scene.cache.nodes[0].client(), format!("/v2/org/app/referrers/{}", scene.image));
    for (tag, status) in [("v2", 404), ("v1.sig", 404), ("v2", 200)] {
        if status == 200 {
            scene.origin.client().push_image("org/app", tag, tag).await.unwrap();
        }
        first.send(Method::HEAD, &format!("/v2/org/app/manifests/{tag}")).await.unwrap().expect(status).unwrap();
    }
    let before = first.get(&referrers).await.unwrap();
    scene.behave(|_| Some(reply(503, &[], "")));
    for node in &scene.cache.nodes {
        // A node that is slow to answer is passed over.
        let during = wait_for("the last answer", LIMIT, || async { node.client().get(&referrers).await.ok() }).await;
        assert!(during.body == before.body && during.headers.contains_key("warning"));
        node.client().send(Method::GET, "/v2/org/app/manifests/v1.sig").await.unwrap().expect(404).unwrap();
    }
    scene.get(&format!("/v2/org/app/referrers/{}", digest_of(b"never asked"))).await.expect(503).unwrap();
}

#[tokio::test]
async fn a_moved_tag_keeps_its_index_for_outages_until_each_platform_was_pulled() {
    let scene = Scene::start("").await;
    let publish = async |version: &str| {
        let (origin, mut parts) = (scene.origin.client(), Vec::new());
        for architecture in ["amd64", "arm64"] {
            let tag = format!("{version}-{architecture}");
            let digest = origin.push_image("org/app", &tag, &tag).await.unwrap();
            let size = origin.get(&format!("/v2/org/app/manifests/{tag}")).await.unwrap().body.len();
            let platform = json!({"os": "linux", "architecture": architecture});
            parts.push(json!({"mediaType": OCI_MANIFEST, "digest": digest, "size": size, "platform": platform}));
        }
        let kind = "application/vnd.oci.image.index.v1+json";
        let index = Bytes::from(json!({"schemaVersion": 2, "mediaType": kind, "manifests": parts}).to_string());
        let put = origin.send_body(Method::PUT, TAG, &[("content-type", kind)], full(index.clone())).await;
        put.unwrap().expect(201).unwrap();
        (index, parts)
    };
    let (old, parts) = publish("old").await;
    scene.get(TAG).await;
    for part in parts {
        scene.pull("org/app", part["digest"].as_str().unwrap()).await;
    }
    let (new, parts) = publish("new").await;
    for (blobs, part, expected) in [(3, &parts[1], &old), (4, &parts[0], &new)] {
        scene.behave(|_| None);
        assert_eq!(scene.get(TAG).await.body, new);
        scene.pull("org/app", part["digest"].as_str().unwrap()).await;
        scene.stores(blobs).await;
        scene.get(TAG).await;
        scene.behave(|_| Some(reply(404, &[], "")));
        assert_eq!(scene.get(TAG).await.body, *expected);
    }
}

#[tokio::test]
async fn a_limit_pauses_only_what_was_refused() {
    let scene = Scene::start("").await;
    for (repository, headers) in [("one", &[][..]), ("two", &[("retry-after", "600")])] {
        scene.behave(move |asked| path(asked).contains(repository).then(|| reply(429, headers, "")));
        scene.get(&format!("/v2/{repository}/tags/list")).await.expect(429).unwrap();
        scene.pull("org/app", "v1").await;
    }
    // The pull limit of Docker Hub: the layers of a manifest that was served are still sent.
    scene.origin.client().push_image("org/paid", "v1", "paid").await.unwrap();
    scene.get("/v2/org/paid/manifests/v1").await.expect(200).unwrap();
    scene.behave(|asked| is_pull(asked).then(|| reply(429, &[("ratelimit-remaining", "0;w=21600")], "")));
    scene.origin.client().push_image("org/app", "v1", "moved").await.unwrap();
    assert!(scene.get(TAG).await.headers.contains_key("warning"));
    assert!(scene.cache.nodes[0].ask(&["proxy", "status"]).await.contains("no more pulls of manifests for now"));
    scene.pull("org/paid", "v1").await;
}

#[tokio::test]
async fn pulls_take_turns_if_the_upstream_permits_one_a_second() {
    let scene = Scene::start("").await;
    let names = ["org/a", "org/b", "org/c", "org/d", "org/e", "org/f"];
    for name in names {
        scene.origin.client().push_image(name, "v1", name).await.unwrap();
    }
    let mut last = None::<Instant>;
    scene.behave(move |asked| {
        if is_pull(asked) && last.is_some_and(|last| last.elapsed() < Duration::from_secs(1)) {
            return Some(reply(429, &[], ""));
        }
        last = if is_pull(asked) { Some(Instant::now()) } else { last };
        None
    });
    join_all(names.map(|name| scene.pull(name, "v1"))).await;
}

#[tokio::test]
async fn status_403_runs_the_credential_helper_again_but_not_each_time() {
    let dir = tempfile::tempdir().unwrap();
    let (helper, runs) = (dir.path().join("helper"), dir.path().join("runs"));
    let script = format!(
        "#!/bin/sh\necho >>{0}\nprintf '{{\"Username\":\"ann\",\"Secret\":\"%s\"}}' $(wc -l <{0})\n",
        runs.display()
    );
    fs::write(&helper, script).unwrap();
    fs::set_permissions(&helper, fs::Permissions::from_mode(0o755)).unwrap();
    let scene = Scene::start(&format!("  exec: {{command: {}}}\n", helper.display())).await;
    for valid in ["1", "2"] {
        scene.behave(move |asked| match header(asked, "authorization") {
            "" => Some(reply(401, &[("www-authenticate", r#"Basic realm="up""#)], "")),
            login => (login != basic(valid) || path(asked).contains("private")).then(|| reply(403, &[], "")),
        });
        assert!(!scene.get(TAG).await.expect(200).unwrap().headers.contains_key("warning"));
    }
    let began = Instant::now();
    for _ in 0..10 {
        scene.get("/v2/org/private/tags/list").await;
    }
    assert!(fs::read(&runs).unwrap().len() as u64 <= 3 + began.elapsed().as_secs() / 10);
}

#[tokio::test]
async fn a_rejected_password_is_named_and_rarely_sent_again() {
    for has_tokens in [true, false] {
        let scene = Scene::start(LOGIN).await;
        let realm = scene.front.url.clone();
        scene.behave(move |asked| match has_tokens {
            true => with_tokens(asked, &realm, "new"),
            false => Some(reply(401, &[("www-authenticate", r#"Basic realm="up""#)], "")),
        });
        for number in 0..10 {
            let answer = text(&scene.get(&format!("/v2/org/app{number}/manifests/v1")).await);
            assert!(answer.starts_with("502") && answer.contains("rejects the login"), "{answer}");
        }
        let sent = scene.front.seen().iter().filter(|asked| header(asked, "authorization") == basic("secret")).count();
        assert!((1..=3).contains(&sent), "{sent}");
    }
}

#[tokio::test]
async fn a_challenge_only_at_the_root_is_found_and_one_denial_shuts_nothing() {
    let scene = Scene::start(LOGIN).await;
    let realm = scene.front.url.clone();
    scene.behave(move |asked| match with_tokens(asked, &realm, "secret") {
        Some(_) if asked.uri().query().is_some_and(|query| query.contains("private")) => Some(reply(401, &[], "")),
        Some(_) if path(asked).starts_with("/v2/org") => Some(reply(404, &[], "")),
        usual => usual,
    });
    scene.get("/v2/org/private/manifests/v1").await.expect(404).unwrap();
    scene.pull("org/app", "v1").await;
}

#[tokio::test]
async fn upstreams_without_head_or_digests_and_with_relative_redirects_are_cached() {
    let scene = Scene::start("").await;
    for status in [404, 405, 501] {
        let name = format!("org/app{status}");
        scene.origin.client().push_image(&name, "v1", &name).await.unwrap();
        scene.behave(move |asked| {
            let (folder, last) = path(asked).rsplit_once('/').unwrap();
            if asked.method() == Method::HEAD || folder.ends_with("manifests") && last != "v1" {
                return Some(reply(if asked.method() == Method::HEAD { status } else { 404 }, &[], ""));
            }
            if folder.ends_with("blobs") || folder.ends_with("referrers") {
                let location = format!("../files/{last}?note=a b");
                return Some(reply(if folder.ends_with("blobs") { 307 } else { 501 }, &[("location", &location)], ""));
            }
            *asked.uri_mut() = path(asked).replace("/files/", "/blobs/").parse().unwrap();
            None
        });
        scene.pull(&name, "v1").await;
        scene.get(&format!("/v2/{name}/referrers/{}", scene.image)).await.expect(200).unwrap();
    }
    assert!(scene.front.seen().iter().all(|asked| header(asked, "accept-encoding") == "identity"));
}

#[tokio::test]
async fn the_end_of_a_new_layer_does_not_wait_for_its_beginning() {
    let (scene, layer) = (Scene::start("").await, Bytes::from_iter((0..2_000_000_u32).map(|at| (at % 251) as u8)));
    scene.origin.client().push_blob("org/app", &digest_of(&layer), full(layer.clone())).await.unwrap();
    let first = layer.slice(..1_000);
    scene.behave(move |asked| {
        let stalled = stream::iter([Ok(http_body::Frame::data(first.clone()))]).chain(stream::pending());
        let whole = reply(200, &[("content-length", "2000000")], "");
        header(asked, "range")
            .is_empty()
            .then(|| whole.map(|_| http_body_util::BodyExt::boxed(StreamBody::new(stalled))))
    });
    let (client, blob) = (scene.cache.client(), format!("/v2/org/app/blobs/{}", digest_of(&layer)));
    let end = client.send_body(Method::GET, &blob, &[("range", "bytes=-51")], empty()).await.unwrap();
    assert_eq!(end.expect(206).unwrap().body, layer[layer.len() - 51..]);
    assert!(scene.front.seen().iter().any(|asked| header(asked, "range") == "bytes=1999949-1999999"));
}

/// CVE-2026-33540. The names under `.test` are never resolved: the mock answers for them as their proxy.
#[tokio::test]
async fn an_upstream_cannot_send_the_password_to_another_domain() {
    for is_listed in [false, true] {
        let listed = if is_listed { "sso.other.test" } else { "" };
        let scene =
            Scene::start_with(1, Some("registry.far.test"), &format!("{LOGIN}  trustedhosts: [{listed}]\n")).await;
        for (name, host, is_trusted) in [("a", "auth.far.test", true), ("b", "sso.other.test", is_listed)] {
            scene.behave(move |asked| with_tokens(asked, &format!("http://{host}"), "secret"));
            scene.get(&format!("/v2/org/{name}/tags/list")).await;
            let seen = scene.front.seen();
            let asked = seen.iter().filter(|asked| asked.uri().host() == Some(host));
            let logins: Vec<_> = asked.map(|asked| header(asked, "authorization") == basic("secret")).collect();
            assert!(!logins.is_empty() && logins.iter().all(|is_sent| *is_sent == is_trusted), "{host}: {logins:?}");
        }
    }
}

/// CVE-2026-32591
#[tokio::test]
async fn an_upstream_elsewhere_cannot_send_the_node_to_its_own_machine() {
    let inner = Mock::start(async |_| reply(404, &[], "")).await.unwrap();
    for (listed, is_listed) in [("", false), ("127.0.0.1", true)] {
        let scene = Scene::start_with(1, Some("far.test"), &format!("  trustedhosts: [{listed}]\n")).await;
        for as_token_server in [false, true] {
            let url = inner.url.clone();
            scene.behave(move |asked| match as_token_server {
                true => with_tokens(asked, &url, "secret"),
                false => Some(reply(307, &[("location", &url)], "")),
            });
            let answer = text(&scene.get(TAG).await);
            assert_eq!(
                (answer.contains("must not be used"), inner.seen().is_empty()),
                (!is_listed, !is_listed),
                "{answer}"
            );
        }
    }
}

#[tokio::test]
async fn pages_of_firewalls_and_proxies_are_neither_images_nor_rejected_passwords() {
    let scene = Scene::start(LOGIN).await;
    scene.pull("org/app", "v1").await;
    for (status, kind) in [(200, "text/html"), (200, "application/json"), (403, "text/html"), (407, "text/plain")] {
        scene.behave(move |_| Some(reply(status, &[("content-type", kind)], r#"{"status": "closed"}"#)));
        let cached = scene.get(TAG).await;
        assert!(digest_of(&cached.body) == scene.image && cached.headers.contains_key("warning"), "{status} {kind}");
        scene.get("/v2/org/app/manifests/v2").await.expect(502).unwrap();
        scene.behave(|_| None);
        assert!(!scene.get(TAG).await.headers.contains_key("warning"));
    }
}

#[tokio::test]
async fn an_absence_from_before_a_tag_was_cached_is_no_deletion() {
    let (scene, new) = (Scene::start_with(3, None, "  followdeletes: true\n").await, "/v2/org/app/manifests/v2");
    scene.cache.nodes[2].client().send(Method::GET, new).await.unwrap().expect(404).unwrap();
    scene.origin.client().push_image("org/app", "v2", "second").await.unwrap();
    scene.cache.nodes[0].client().get(new).await.unwrap();
    scene.behave(|_| Some(reply(503, &[], "")));
    for node in &scene.cache.nodes {
        node.client().get(new).await.unwrap();
    }
}
