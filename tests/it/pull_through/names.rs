//! Names and permissions: which upstream is asked, and that no content or password goes where it does not belong.

use super::{LIMIT, download, pull, registry, section, transfers};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_proto::oci::{Digest, RepositoryName};
use flotilla_tests::{
    cluster::Cluster,
    http::{digest_of, full, manifest},
    images::Layout,
    token_server::User,
    upstream::{Behavior, Upstream},
};
use http::Method;
use std::fs;
use tempfile::TempDir;

const PASSWORD: &str = "a-password-of-the-upstream";

/// Starts an upstream with an image.
async fn upstream(users: Option<Vec<User>>, repository: &str, seed: u64) -> (Upstream, Layout) {
    let started = match users {
        Some(users) => Upstream::start_private(users).await,
        None => Upstream::start().await,
    };
    let (upstream, dir) = (started.unwrap(), TempDir::new().unwrap());
    let layout = Layout::image(dir.path(), seed, &[20_000, 30_000]).unwrap();
    upstream.push(repository, "v1", &layout).await.unwrap();
    (upstream, layout)
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn one_image_of_an_upstream_has_several_names_and_is_fetched_once() {
    let (hub, _) = upstream(None, "library/app", 168).await;
    let (other, _) = upstream(None, "org/app", 169).await;
    let (stranger, _) = upstream(None, "library/app", 170).await;
    let upstreams = [("docker.io", &hub), ("ghcr.test", &other)];
    let upstreams = upstreams.map(|(name, upstream)| format!("{{name: {name}, remoteurl: '{}'}}", upstream.url()));
    let keys = format!("  local: [team/**]\n  upstreams: [{}]\n", upstreams.join(", "));
    let cluster = Cluster::builder().sections(&section(&hub, &keys)).start().await.unwrap();
    let (clients, client) = (registry(&cluster.addresses()), cluster.client());
    pull(&clients, "library/app", "v1").await.unwrap();
    pull(&clients, "ghcr.test/org/app", "v1").await.unwrap();
    hub.seen();
    other.seen();
    pull(&clients, "docker.io/library/app", "v1").await.unwrap();
    for path in ["/v2/library/app/manifests/v1?ns=docker.io", "/v2/org/app/manifests/v1?ns=ghcr.test"] {
        client.get(path).await.unwrap();
    }
    assert!(hub.seen().iter().chain(&other.seen()).all(|request| request.method == Method::HEAD));

    // An address in `ns` is not contacted. One on loopback means this registry.
    for (ns, status) in [(stranger.listen.as_str(), 200), ("stranger.test", 404)] {
        client
            .send(Method::GET, &format!("/v2/library/app/manifests/v1?ns={ns}"))
            .await
            .unwrap()
            .expect(status)
            .unwrap();
    }
    assert!(stranger.seen().is_empty());

    // Names of upstreams refuse pushes, as in registry:2.
    for repository in ["library/app", "docker.io/library/app", "ghcr.test/org/app", "new"] {
        let path = format!("/v2/{repository}/blobs/uploads/");
        client.send(Method::POST, &path).await.unwrap().expect(405).unwrap();
        let path = format!("/v2/{repository}/manifests/v1");
        client.send_body(Method::PUT, &path, &[], full("{}".into())).await.unwrap().expect(405).unwrap();
    }
    client.push_image("team/app", "v1", "local").await.unwrap();
    client.get("/v2/team/app/manifests/v1").await.unwrap();
    assert!(hub.seen().iter().all(|request| !request.path.contains("team/app")));
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn rules_hold_for_every_name_of_an_image() {
    let (hub, layout) = upstream(None, "library/app", 175).await;
    // The second rule has the short name, which rules never mean.
    let keys = format!(
        "  upstreams: [{{name: docker.io, remoteurl: '{}'}}]\naccess:\n  rules:\n    \
         - {{repositories: ['docker.io/open/**'], users: [$all], rights: [pull]}}\n    \
         - {{repositories: ['library/**'], users: [$all], rights: [pull]}}\n",
        hub.url()
    );
    let cluster = Cluster::builder().nodes(1).sections(&section(&hub, &keys)).start().await.unwrap();
    let (client, blob) = (cluster.client(), &layout.blobs[0].0);
    hub.seen();
    for (name, query) in [("library/app", ""), ("docker.io/library/app", ""), ("library/app", "?ns=docker.io")] {
        for part in ["manifests/v1", "tags/list", &format!("blobs/{blob}"), &format!("referrers/{blob}")] {
            let status = client.send(Method::GET, &format!("/v2/{name}/{part}{query}")).await.unwrap().status;
            assert!([401, 403].contains(&status.as_u16()), "{name}/{part}{query}: {status}");
        }
    }
    assert!(hub.seen().is_empty());
    client.send(Method::GET, "/v2/open/absent/manifests/v1").await.unwrap().expect(404).unwrap();
    assert!(!hub.seen().is_empty());
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn credentials_only_go_to_their_upstream() {
    let ann = User::new("ann", PASSWORD).may("repository:library/*", &["pull"]);
    let (hub, _) = upstream(Some(vec![ann]), "library/app", 171).await;
    // This one would accept the same password.
    let ann = User::new("ann", PASSWORD).may("repository:org/*", &["pull"]);
    let (curious, _) = upstream(Some(vec![ann]), "org/app", 174).await;
    let (other, _) = upstream(None, "org/app", 172).await;
    hub.behave(Behavior { redirects: true, ..Behavior::default() });
    let keys = format!(
        "  username: ann\n  password: {PASSWORD}\n  upstreams: [{{name: ghcr.test, remoteurl: '{}'}}, \
         {{name: curious.test, remoteurl: '{}'}}]\n",
        other.url(),
        curious.url()
    );
    let cluster = Cluster::builder().sections(&section(&hub, &keys)).start().await.unwrap();
    let clients = registry(&cluster.addresses());
    pull(&clients, "library/app", "v1").await.unwrap();
    pull(&clients, "ghcr.test/org/app", "v1").await.unwrap();
    pull(&clients, "curious.test/org/app", "v1").await.expect_err("it got the password");
    assert!(curious.seen().iter().any(|request| request.status == 401));
    let seen = hub.seen();
    let redirected: Vec<_> = seen.iter().filter(|request| request.is_store).collect();
    // A manifest, a config and two layers.
    assert_eq!(redirected.iter().filter(|request| request.is_fetch()).count(), 4, "{seen:?}");
    assert!(redirected.iter().all(|request| request.authorization.is_none()), "{seen:?}");
    assert!(other.seen().iter().all(|request| request.authorization.is_none()));
    let issued = hub.tokens.as_ref().map(|tokens| tokens.issued()).unwrap();
    assert!((1..=6).contains(&issued), "{issued} tokens for one repository on three nodes");
    for node in &cluster.nodes {
        let (log, basic) = (node.log_text(), STANDARD.encode(format!("ann:{PASSWORD}")));
        let tokens = seen.iter().filter_map(|request| request.authorization.as_ref()?.strip_prefix("Bearer "));
        assert!(tokens.chain([PASSWORD, &basic]).all(|secret| !log.contains(secret)));
    }
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn a_blob_that_the_cluster_has_is_shared_only_if_the_upstream_has_it_too() {
    let (hub, layout) = upstream(None, "library/app", 173).await;
    let cluster = Cluster::builder().sections(&section(&hub, "  local: [team/**]\n")).start().await.unwrap();
    let (clients, client) = (registry(&cluster.addresses()), cluster.client());
    let secret = digest_of(b"secret");
    client.push_blob("team/secret", &secret, full("secret".into())).await.unwrap();
    let (shared, size) = &layout.blobs[0];
    let noise = hub.registry.open_blob(&"library/app".parse().unwrap(), &shared.parse().unwrap()).await.unwrap();
    let bytes = noise.read(usize::try_from(*size).unwrap()).await.unwrap().body;
    client.push_blob("team/app", shared, full(bytes.clone())).await.unwrap();

    // The manifest of the upstream names a blob that only the cluster has.
    let evil: RepositoryName = "library/evil".parse().unwrap();
    let digest: Digest = secret.parse().unwrap();
    hub.registry.push_blob(&evil, &digest, bytes::Bytes::from("secret").into()).await.unwrap();
    let document = manifest(&secret, 6, &[]);
    let media_type = flotilla_tests::http::OCI_MANIFEST;
    hub.registry.put_manifest(&evil, &"v1".parse().unwrap(), media_type, document.into()).await.unwrap();
    hub.registry.delete_blob(&evil, &digest).await.unwrap();
    clients.get_manifest(&evil, &"v1".parse().unwrap()).await.unwrap();
    let error = clients.open_blob(&evil, &digest).await.expect_err("the upstream does not have it");
    assert_eq!(error.status().map(|status| status.as_u16()), Some(404), "{error}");

    // The upstream proves by the bytes that it has a pushed blob. For its further repositories, its word is enough.
    let twin: RepositoryName = "library/twin".parse().unwrap();
    let shared: Digest = shared.parse().unwrap();
    hub.registry.push_blob(&twin, &shared, bytes.into()).await.unwrap();
    hub.seen();
    pull(&clients, "library/app", "v1").await.unwrap();
    flotilla_tests::wait_for("the cached blob", LIMIT, || async {
        cluster.nodes[0].ask(&["why", &shared.to_string()]).await.contains("in 2 repositories").then_some(())
    })
    .await;
    download(&clients, &twin, &shared).await.unwrap();
    let seen = hub.seen();
    let fetches = |repository: &str| transfers(&seen).get(format!("/v2/{repository}/blobs/{shared}").as_str()).copied();
    assert_eq!([fetches("library/app"), fetches("library/twin")], [Some(1), None]);
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn an_upstream_does_not_take_the_place_of_a_pushed_repository() {
    let (hub, _) = upstream(None, "team/app", 174).await;
    let mut cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let digest = cluster.client().push_image("team/app", "v1", "local").await.unwrap();
    let node = &mut cluster.nodes[0];
    node.stop().await.unwrap();
    let before = fs::read_to_string(&node.config).unwrap();
    fs::write(&node.config, format!("{before}{}", section(&hub, ""))).unwrap();
    cluster.restart(0).await.unwrap();
    let node = &cluster.nodes[0];
    node.wait_log("their names belong to an upstream: team/app").await;
    assert_eq!(node.client().get("/v2/team/app/manifests/v1").await.unwrap().header("docker-content-digest"), digest);
    node.client().send(Method::POST, "/v2/team/app/blobs/uploads/").await.unwrap().expect(405).unwrap();
    fs::write(&node.config, format!("{before}{}", section(&hub, "  local: [team/**]\n"))).unwrap();
    cluster.restart(0).await.unwrap();
    cluster.client().get("/v2/team/app/manifests/v1").await.unwrap();
}
