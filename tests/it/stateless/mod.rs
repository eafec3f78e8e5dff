//! Stateless nodes: where their bytes come from, and that the members decide each request. `failures` has what can go wrong,
//! `networks` slow links and bad peers, `upstreams` the pull-through cache, and `simulation` large groups.

mod failures;
mod networks;
mod simulation;
mod upstreams;

use crate::{
    access::{apply, basic},
    garage,
    hot::push,
    on_garage,
};
use bytes::Bytes;
use flotilla_tests::{
    authority::Authority,
    cluster::{Cluster, Node},
    dev::Dev,
    http::{Client, Noise, Response, digest_of, empty, full, path_of, with_digest},
    login::Login,
    stateless::Stateless,
    wait::{PATIENCE, wait_for_cached_blocks},
    wait_for,
};
use futures_util::future::join_all;
use http::Method;
use serde_json::Value;
use std::sync::Arc;
use tempfile::{NamedTempFile, TempDir};

const MIB: u64 = 1 << 20;

/// The password file of ann and bob, and its section.
fn users() -> (NamedTempFile, String) {
    let passwords = NamedTempFile::new().unwrap();
    let hash = bcrypt::hash("secret", 4).unwrap();
    std::fs::write(&passwords, format!("ann:{hash}\nbob:{hash}\n")).unwrap();
    let auth = format!("auth: {{htpasswd: {{realm: tests, path: {}}}}}\n", passwords.path().display());
    (passwords, auth)
}

/// Members and stateless nodes with TLS, tokens, and a policy that admits only the user of `login`.
pub struct Secured {
    pub cluster: Cluster,
    pub stateless: Stateless,
    pub login: Arc<Login>,
    pub authority: Authority,
    _passwords: NamedTempFile,
}

impl Secured {
    pub async fn start(members: usize, stateless_nodes: usize) -> Self {
        let authority = Authority::new().unwrap();
        let (passwords, auth) = users();
        let cluster = Cluster::builder().nodes(members).http_section(&authority.section()).sections(&auth);
        let cluster = cluster.start().await.unwrap();
        apply(&cluster.nodes[0], "rules: [{repositories: '**', users: ann, rights: [pull, push, delete]}]").await;

        // A member gives out tokens as soon as it has the policy.
        let stranger = Login::new(&authority, "bob", "secret").unwrap();
        for member in &cluster.nodes {
            wait_for("the policy", PATIENCE, || async {
                let answer = member.client().with_login(&stranger).send(Method::GET, "/v2/app/tags/list").await.ok()?;
                answer.expect(401).ok()
            })
            .await;
        }

        let stateless = Stateless::start_with_tls(&cluster.addresses(), stateless_nodes, &authority).await.unwrap();
        let login = Login::new(&authority, "ann", "secret").unwrap();
        Self { cluster, stateless, login, authority, _passwords: passwords }
    }
}

/// Pushes a blob in chunks without ranges, and returns its path.
pub async fn push_in_chunks(client: &Client, layer: &Bytes, chunk_bytes: usize) -> String {
    let mut upload = client.open_upload("team/app").await.unwrap();
    for chunk in layer.chunks(chunk_bytes) {
        let answer = client.send_body(Method::PATCH, &upload, &[], full(layer.slice_ref(chunk))).await.unwrap();
        upload = path_of(answer.expect(202).unwrap().header("location"));
    }
    client.send(Method::PUT, &with_digest(&upload, &digest_of(layer))).await.unwrap().expect(201).unwrap();
    format!("/v2/team/app/blobs/{}", digest_of(layer))
}

pub async fn pull(node: &Node, path: &str) {
    assert!(path.ends_with(&digest_of(&node.client().get(path).await.unwrap().body)), "{path}");
}

/// Pulls a blob in ranges of `chunk` bytes, so that no response has all of it.
async fn pull_in_ranges(node: &Node, path: &str, size: u64, chunk: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    for start in (0..size).step_by(chunk as usize) {
        let range = format!("bytes={start}-{}", start + chunk - 1);
        bytes.extend_from_slice(&get(node, path, &[("range", &range)]).await.expect(206).unwrap().body);
    }
    bytes
}

async fn get(node: &Node, path: &str, headers: &[(&str, &str)]) -> Response {
    node.client().send_body(Method::GET, path, headers, empty()).await.unwrap()
}

#[tokio::test]
async fn a_node_that_has_the_bytes_refuses_what_the_members_refuse() {
    let (_passwords, auth) = users();
    let cluster = Cluster::builder().nodes(1).sections(&auth).start().await.unwrap();
    let member = &cluster.nodes[0];
    let stateless = Stateless::start(&cluster.addresses(), 2).await.unwrap();
    let node = &stateless.nodes[0];

    apply(member, "rules: [{repositories: '**', users: $all, rights: [push]}]").await;
    let image = node.client().push_image("team/app", "v1", "v1").await.unwrap();
    let blob = push(&node.client(), 1, 2 * MIB).await;
    let other_blob = push(&node.client(), 2, MIB).await;
    pull(node, &blob).await;

    let rules = "rules: [{repositories: '**', users: [ann, bob], rights: [pull]}]";
    apply(member, format!("{rules}\nblocked: [{{digest: '{image}', reason: malware}}]")).await;
    let [ann, bob] = ["ann", "bob"].map(|user| basic(user, "secret"));
    let status = async |user: &str, path: &str| get(node, path, &[("authorization", user)]).await.status.as_u16();
    member.ask(&["account", "block", "bob"]).await;
    assert_eq!(status(&ann, "/v2/team/app/manifests/v1").await, 403);
    assert_eq!([status(&ann, &blob).await, status(&bob, &blob).await], [200, 401]);
    get(node, &blob, &[]).await.expect(401).unwrap();

    // The refusal of a large upload arrives, although the member does not read it.
    let upload =
        node.client().send_body(Method::POST, "/v2/team/app/blobs/uploads/", &[], Noise::new(3, MIB).body()).await;
    upload.unwrap().expect(401).unwrap();

    // A peer, or a member, gives a block only for the ticket of that blob.
    let offer_of = async |path: &str| -> Value {
        let answer = get(member, path, &[("authorization", &ann), ("flotilla-stateless", "offer")]).await;
        serde_json::from_slice(&answer.body).unwrap()
    };
    let offer = offer_of(&blob).await;
    let other_offer = offer_of(&other_blob).await;
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let part = |last: &str| format!("/v2/_flotilla/blocks/team/app/{}/{last}", text(&offer["digest"]));
    let block = |offer: &Value, offset: u64| part(&format!("{}.{offset}", text(&offer["id"])));
    let [ticket, other_ticket] = [&offer, &other_offer].map(|offer| format!("Bearer {}", text(&offer["ticket"])));
    let ask = async |server: &Node, path: &str, credentials: &str| {
        let headers = [("authorization", credentials), ("flotilla-peer", &node.http), ("range", "bytes=0-9")];
        get(server, path, &headers).await.status.as_u16()
    };
    get(node, &other_blob, &[("authorization", &ann)]).await.expect(200).unwrap();
    for server in [node, member] {
        for (credentials, status) in [(ticket.as_str(), 200), (&other_ticket, 401), (&ann, 401), ("Bearer x", 401)] {
            assert_eq!(ask(server, &block(&offer, MIB), credentials).await, status);
        }
        for no_block in [block(&other_offer, 0), block(&offer, 1), block(&offer, 2 * MIB)] {
            assert_eq!(ask(server, &no_block, &ticket).await, 410, "{no_block}");
        }
    }

    assert_eq!(status(&ticket, &blob).await, 401);

    member.ask(&["repository", "delete", "--yes", "--purge", "team/app"]).await;
    assert_eq!([status(&ann, &blob).await, ask(member, &block(&offer, 0), &ticket).await], [404, 410]);
}

#[tokio::test]
async fn members_get_the_clients_scheme_and_its_real_address() {
    let cluster = Cluster::builder().nodes(1).http_section("  trustedproxies: [127.0.0.1]\n  prefix: /r/\n");
    let (_passwords, auth) = users();
    let cluster = cluster.sections(&format!("{auth}access: {{tokens: {{enabled: true}}, rules: []}}\n"));
    let cluster = cluster.start().await.unwrap();
    let stateless = Stateless::start(&cluster.addresses(), 1).await.unwrap();
    let node = &stateless.nodes[0];

    let forged = [("x-forwarded-for", "203.0.113.9"), ("x-forwarded-host", "evil"), ("x-forwarded-proto", "https")];
    let answer = get(node, "/r/v2/", &forged).await.expect(401).unwrap();
    let realm = format!("realm=\"https://{}/r/v2/token\"", node.http);
    assert!(answer.header("www-authenticate").contains(&realm), "{answer:?}");

    let log = cluster.nodes[0].wait_log("/r/v2/").await;
    assert!(!log.contains("203.0.113.9"), "{log}");
    node.wait_log(answer.header("x-request-id")).await;

    let _connection = crate::crowds::send(&node.http, 77, "GET /r/v2/", "").await;
    cluster.nodes[0].wait_log("127.0.0.77").await;
}

#[tokio::test]
async fn the_headers_of_a_blob_are_those_of_a_member() {
    let cluster = Cluster::builder().nodes(1).http_section("  headers: {Cache-Control: [private]}\n");
    let cluster = cluster.start().await.unwrap();
    let member = &cluster.nodes[0];
    let stateless = Stateless::start(&cluster.addresses(), 1).await.unwrap();
    let blob = push(&cluster.client(), 1, 1_000).await;

    for fields in [&[][..], &[("range", "bytes=5-9")], &[("if-none-match", "*")], &[("user-agent", "ollama/1")]] {
        let [direct, mut passed_on] = [get(member, &blob, fields).await, get(&stateless.nodes[0], &blob, fields).await];
        for name in ["date", "x-request-id"] {
            passed_on.headers.insert(name, direct.headers[name].clone());
        }
        assert_eq!((passed_on.status, passed_on.headers, passed_on.body), (direct.status, direct.headers, direct.body));
    }

    get(&stateless.nodes[0], &blob, &[("range", "bytes=5000-")]).await.expect(416).unwrap();

    // Whatever is configured, no cache may take an offer for the blob.
    let answer = get(member, &blob, &[("flotilla-stateless", "offer")]).await;
    assert!(answer.headers.get_all("cache-control").iter().any(|value| value == "no-store"));
}

#[tokio::test]
async fn the_status_and_the_web_ui_show_the_fleet() {
    let cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let member = &cluster.nodes[0];
    let stateless = Stateless::start(&cluster.addresses(), 2).await.unwrap();
    let blob = push(&cluster.client(), 1, MIB).await;
    join_all(stateless.nodes.iter().map(|node| pull(node, &blob))).await;

    let expected = format!("2 (2 × {}) · 50 % of the bytes came from peers", env!("CARGO_PKG_VERSION"));
    wait_for("the reports", PATIENCE, || async { member.ask(&["status"]).await.contains(&expected).then_some(()) })
        .await;
    let page = member.client().get("/ui/-/cluster").await.unwrap();
    assert!(String::from_utf8_lossy(&page.body).contains(&expected), "{page:?}");

    let invented = r#"{"version": "<b>", "is_isolated": true}"#;
    get(member, "/readyz", &[("flotilla-report", invented)]).await.expect(200).unwrap();
    let page = member.client().get("/ui/-/cluster").await.unwrap();
    let page = String::from_utf8_lossy(&page.body);
    assert!(page.contains("1 × &lt;b&gt;") && page.contains("cannot reach most of its peers"), "{page}");
    let status: Value = serde_json::from_str(&member.ask(&["status", "--json"]).await).unwrap();
    assert!(status["stateless"]["nodes"] == 3 && !status["problems"].to_string().contains("peers"), "{status}");
}

#[tokio::test]
async fn a_node_that_reaches_itself_says_so() {
    let mut stateless = Stateless::prepare(&[], 1, |config| {
        config["stateless"]["members"] = format!("http://{}", config["http"]["addr"].as_str().unwrap()).into();
    })
    .unwrap();
    let node = &mut stateless.nodes[0];
    node.start().unwrap();

    wait_for("the reason", PATIENCE, || async {
        let answer = node.client().send(Method::GET, "/readyz").await.ok()?.expect(503).unwrap();
        String::from_utf8_lossy(&answer.body).contains("stateless.members leads to a stateless node").then_some(())
    })
    .await;
    let answer = get(node, "/v2/", &[]).await.expect(508).unwrap();
    assert!(String::from_utf8_lossy(&answer.body).contains("must name only members"), "{answer:?}");

    let (code, said) = node.command("repair", &[]).await;
    assert!(code == 2 && said.contains("configuration of a member"), "{said}");
    node.stop().await.unwrap();
}

#[tokio::test]
async fn dev_puts_stateless_nodes_before_its_members() {
    let dir = TempDir::new().unwrap();
    let data = dir.path().join("data");
    let dev = Dev::start(&data, &["--nodes", "1", "--stateless", "2"]).await.unwrap();
    let client = Client::new([dev.listen.clone()]);
    let blob = push(&client, 1, MIB).await;
    for _ in 0..2 {
        assert!(blob.ends_with(&digest_of(&client.get(&blob).await.unwrap().body)));
    }

    for node in ["stateless-1", "stateless-2"] {
        wait_for_cached_blocks(&data.join(node).join("cache"), 1).await;
    }
    dev.stop().await.unwrap();
}

/// On a busy machine, a peer would be slow enough for a hedge, which fetches a block twice.
mod deadlines {
    use super::*;

    #[tokio::test]
    #[ignore = "needs garage"]
    async fn the_bucket_and_the_members_send_a_layer_once_for_all_nodes() {
        let mut store = garage().await;
        let mut cluster = on_garage(&store).await.nodes(1).redirects().prepare().unwrap();
        cluster.nodes[0].environment.push(("REGISTRY_STORAGE_REDIRECT_MERGERATE".to_owned(), "off".to_owned()));
        cluster.restart(0).await.unwrap();
        let stateless = Stateless::start(&cluster.addresses(), 7).await.unwrap();

        // Two objects. The first one ends within a block, so from there on no stored checksum fits a block of the blob.
        let layer = Bytes::from_iter((0..9 * MIB).map(|offset| (offset % 251) as u8));
        let path = push_in_chunks(&stateless.client(), &layer, 6_000_000).await;
        join_all(stateless.nodes.iter().map(|node| pull(node, &path))).await;
        let sources = join_all(["bucket", "peer", "member", "relay"].map(|source| stateless.fetched(source))).await;
        assert_eq!(sources, [5 * MIB, 6 * 9 * MIB, 4 * MIB, 0]);

        store.process().kill();
        for node in &stateless.nodes {
            let part = get(node, &path, &[("range", "bytes=5999990-6000009")]).await.expect(206).unwrap();
            assert_eq!(part.body, layer.slice(5_999_990..6_000_010));
        }
    }

    #[tokio::test]
    async fn machines_that_pull_nothing_carry_one_copy_at_most() {
        let cluster = Cluster::builder().nodes(1).start().await.unwrap();
        let stateless = Stateless::start(&cluster.addresses(), 12).await.unwrap();
        let (puller, others) = stateless.nodes.split_first().unwrap();
        pull(puller, &push(&cluster.client(), 1, 16 * MIB).await).await;

        let fetched = join_all(others.iter().map(|node| node.metric("flotilla_stateless_fetched_bytes_total"))).await;
        assert!(fetched.iter().sum::<f64>() <= (16 * MIB) as f64, "{fetched:?}");
        assert_eq!(stateless.fetched("member").await, 16 * MIB);
    }
}
