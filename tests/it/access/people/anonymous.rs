//! An anonymous client walks every route of every listener, in each shipped configuration. The routes that change state are those
//! of `routes` and `operations`, whose tables are checked against the router, like the one here.

use super::{operations::PUBLIC, routes, *};
use flotilla_proto::admin::requests::AdminRequest;
use flotilla_tests::{process::run, programs::operator};
use std::{collections::BTreeSet, fs, path::Path, process::Command};

/// The tag of the private image. No request names it, so no response may.
const SECRET_TAG: &str = "unannounced";

const ENUMS: [(&str, &[&str]); 3] = [
    ("node/src/http/route.rs", &["Route"]),
    ("node/src/http/v2/endpoint.rs", &["Endpoint"]),
    ("node/src/http/web/target.rs", &["Target", "Read", "Form", "Work"]),
];

/// Variants that only lead to those of another enum, or have no `GET`.
const WITHOUT_READ: &str = "Route::Ui Route::Api Route::Endpoint Route::Site Route::Blocks Target::Read Target::Change \
    Target::Stored Target::Work Target::Operation Target::Scan Target::Running Target::EndLogin Endpoint::Uploads";

/// The variant, and a path. `PAGE` stands for both the API and the web UI.
const READS: &str = "
    Route::Root /
    Route::Probe /readyz
    Route::Token /v2/token?scope=repository:pay/api:pull
    Route::Search /v1/search?q=pay
    Route::Moved //v2/pay/api/tags/list
    Route::Nothing /none
    Endpoint::Base /v2/
    Endpoint::Catalog /v2/_catalog
    Endpoint::Discover /v2/pay/api/_oci/ext/discover
    Endpoint::Tags /v2/pay/api/tags/list
    Endpoint::Referrers /v2/pay/api/referrers/IMAGE
    Endpoint::Manifest /v2/pay/api/manifests/IMAGE
    Endpoint::Blob /v2/pay/api/blobs/LAYER
    Endpoint::Upload /v2/pay/api/blobs/uploads/00000000-0000-0000-0000-000000000000
    Read::Repositories PAGE/repositories
    Read::Digest PAGE/digests/LAYER
    Read::Affected PAGE/findings/CVE-2099-0001
    Read::Report PAGE/reports/pay/api@IMAGE
    Read::Tags PAGE/tags/pay/api
    Read::Untagged PAGE/untagged/pay/api
    Read::Deleted PAGE/deleted/pay/api
    Read::Image PAGE/images/pay/api@IMAGE
    Read::Deletion PAGE/deletion/pay/api?reference=IMAGE
    Read::Cluster PAGE/cluster
    Target::Robots PAGE/robots
    Target::Logins PAGE/logins
    Form::Page /ui/-/raw/pay/api@IMAGE
    Form::Download /ui/-/download/pay/api@LAYER
    Work::Overview /ui/-/overview
    Work::Admin /ui/-/admin/policy
    Work::OwnAccess /ui/-/me
    Work::EditRobot /ui/-/robots/edit?name=ci
    Work::Namespaces /ui/-/namespaces
    Work::Namespace /ui/-/namespaces/pay
    Work::About /ui/-/about/pay/api
    Work::DeleteRepository /ui/-/delete-repository/pay/api
    Work::UndeleteRepository /ui/-/undelete-repository/pay/api
    Work::Tag /ui/-/tag/pay/api?digest=IMAGE
    Work::Rollback /ui/-/rollback/pay/api?tag=v1&from=IMAGE&to=IMAGE
    Work::Chart /ui/-/chart/pay/api@IMAGE";

/// The reads that succeed for everybody. A token without a login has no permission.
const OPEN_READS: [&str; 3] = ["Route::Root", "Route::Probe", "Route::Token"];

/// Paths that only tell callers who they are. Without `auth`, they need no login.
const ABOUT_CALLER: [&str; 3] = ["/ui/-/me", "/api/v1/operations/GetCaller", "/api/v1/operations/GetOwnAccess"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

fn reads() -> Vec<(&'static str, &'static str)> {
    let reads: Vec<(&str, &str)> = READS.lines().filter_map(|line| line.trim().split_once(' ')).collect();

    let mut declared = BTreeSet::new();
    for (file, names) in ENUMS {
        let source = fs::read_to_string(root().join(file)).unwrap();
        declared.extend(names.iter().flat_map(|name| routes::variants(&source, name)));
    }
    let known = reads.iter().map(|(variant, _)| *variant).chain(WITHOUT_READ.split_whitespace());
    assert_eq!(declared, known.map(str::to_owned).collect(), "each route needs a row");
    reads
}

/// A registry that was open, and has a private image.
struct Registry {
    cluster: Cluster,
    image: String,
    layer: String,
}

impl Registry {
    async fn start() -> Self {
        let cluster = Cluster::builder().nodes(1).sections("events: {enabled: true}\n").start().await.unwrap();
        let client = cluster.client();
        let image = client.push_image("pay/api", SECRET_TAG, "private").await.unwrap();
        client.push_image("pay/api", "v1", "private").await.unwrap();
        client.push_image("pay/spare", "v1", "private").await.unwrap();
        let manifest = client.get("/v2/pay/api/manifests/v1").await.unwrap();
        let manifest: Value = serde_json::from_slice(&manifest.body).unwrap();
        Self { cluster, image, layer: manifest["config"]["digest"].as_str().unwrap().to_owned() }
    }

    /// Restarts it with those sections of a configuration that decide about access.
    async fn configure(mut self, config: &str) -> Self {
        let config: Value = serde_yaml_ng::from_str(config).unwrap();
        let file = &self.cluster.nodes[0].config;
        let mut text = fs::read_to_string(file).unwrap();
        for section in ["auth", "access", "ui", "api"].into_iter().filter(|section| config.get(section).is_some()) {
            text += &format!("{section}: {}\n", config[section]);
        }
        fs::write(file, text).unwrap();
        self.cluster.nodes[0].stop().await.unwrap();
        self.cluster.restart(0).await.unwrap();
        self
    }

    /// Each request with its body, and true if it may succeed.
    fn requests(&self) -> Vec<(String, Vec<u8>, bool)> {
        let mut requests = Vec::new();
        for (variant, path) in reads() {
            let path = path.replace("IMAGE", &self.image).replace("LAYER", &self.layer);
            for path in BTreeSet::from(["/api/v1", "/ui/-"].map(|start| path.replace("PAGE", start))) {
                requests.push((format!("GET {path}"), Vec::new(), OPEN_READS.contains(&variant)));
            }
        }
        requests.extend(routes::rows().into_iter().map(|row| (row.request, row.body, false)));

        let public: Value = serde_yaml_ng::from_str(PUBLIC).unwrap();
        for name in AdminRequest::NAMES {
            requests.push((format!("POST /api/v1/operations/{name}"), public[name][1].to_string().into(), false));
        }
        requests
    }

    /// Fails unless each request whose path is `walked` is refused and shows nothing, and the metrics port changes nothing.
    async fn assert_closed(&self, proxy_fields: &[(&str, &str)], is_walked: impl Fn(&str) -> bool) {
        let node = &self.cluster.nodes[0];
        let state = async || [node.ask(&["events", "--json"]).await, node.ask(&["policy", "get"]).await];
        let before = state().await;

        let has_auth = fs::read_to_string(&node.config).unwrap().contains("\nauth: ");
        let mut flaws = Vec::new();
        let own_fields =
            [("content-type", "application/json"), ("sec-fetch-site", "same-origin"), ("flotilla-pushed", "?")];
        let fields = [&own_fields[..], proxy_fields].concat();
        for (request, body, may_succeed) in self.requests() {
            let (method, path) = request.split_once(' ').unwrap();
            if !is_walked(path) {
                continue;
            }
            let client = node.client();
            let answer = client.send_body(method.parse().unwrap(), path, &fields, full(body.into())).await.unwrap();
            let is_absent =
                ["no such endpoint", "Page not found", "through a proxy"].iter().any(|it| text(&answer).contains(it));
            let is_refused = routes::is_refusal(&answer) || is_absent || answer.status == 301;
            let may_succeed = may_succeed || !has_auth && ABOUT_CALLER.contains(&path);
            if !is_refused && !may_succeed || text(&answer).contains(SECRET_TAG) {
                flaws.push(format!("{request}: {} {:.200}", answer.status, text(&answer)));
            }
        }

        // The metrics port has no table, so each path that its source names is tried.
        let source = fs::read_to_string(root().join("node/src/http/ops.rs")).unwrap();
        let named = source.split('"').filter(|part| part.starts_with('/') && !part.contains(' '));
        for path in named.chain(["/metrics", "/debug/health/down"]) {
            for method in [Method::GET, Method::POST, Method::PUT, Method::DELETE] {
                let answer = Client::new([node.ops.clone()]).send(method.clone(), path).await.unwrap();
                if answer.status.is_success() && method != Method::GET || text(&answer).contains("pay/") {
                    flaws.push(format!("{method} {path} at the metrics port: {}", answer.status));
                }
            }
        }

        assert!(flaws.is_empty(), "{flaws:#?}");
        assert!(node.is_ready().await);
        assert_eq!(state().await, before);
    }
}

/// Fails unless a node with the access settings of this configuration refuses everything to anonymous clients.
pub async fn assert_closed(config: &str) {
    Registry::start().await.configure(config).await.assert_closed(&[], |_| true).await;
}

#[tokio::test]
async fn a_prepared_cluster_is_closed() {
    let dir = TempDir::new().unwrap();
    let arguments = "cluster prepare out a.example --bucket b --region r";
    run(Command::new(operator()).args(arguments.split(' ')).current_dir(&dir), LIMIT).await.unwrap();
    assert_closed(&fs::read_to_string(dir.path().join("out/a.example/config.yml")).unwrap()).await;
}

#[tokio::test]
async fn a_registry_that_gains_auth_is_closed_whatever_policy_it_had() {
    let registry = Registry::start().await;
    let node = &registry.cluster.nodes[0];
    let with_retention = node.ask(&["policy", "get"]).await + "retention: [{repositories: ['**'], untagged: 30d}]\n";
    apply(node, with_retention.clone()).await;

    let file = registry.cluster.dir().join("users");
    fs::write(&file, format!("ann:{}\n", bcrypt::hash("secret", 4).unwrap())).unwrap();
    let registry = registry.configure(&json!({"auth": {"htpasswd": {"path": file}}}).to_string()).await;
    registry.assert_closed(&[], |_| true).await;

    let node = &registry.cluster.nodes[0];
    assert!(may_pull(node, &basic("ann", "secret")).await);
    node.wait_log("applies to `$authenticated` instead of `$all`").await;
    let shown = node.ask(&["policy", "get"]).await;
    assert!(shown.contains("$authenticated") && !shown.contains("$all"), "{shown}");

    // An edit of the old file does not open it again.
    fs::write(&file, with_retention.replace("version: 0", "version: 1") + "contact: ann\n").unwrap();
    let refused = node.operate(&["policy", "apply", &file.display().to_string()], LIMIT).await.unwrap();
    let message = String::from_utf8([refused.stdout, refused.stderr].concat()).unwrap();
    assert!(!refused.status.success() && message.contains("write `$authenticated`"), "{message}");
}

#[tokio::test]
async fn the_image_has_nothing_that_bypasses_a_proxy_for_v2() {
    let config = fs::read_to_string(root().join("deploy/image/config.yml")).unwrap();
    let registry = Registry::start().await.configure(&config).await;
    for proxy_fields in [[("x-forwarded-for", "192.0.2.7")], [("host", "registry.example.com")]] {
        registry.assert_closed(&proxy_fields, |path| !path.starts_with("/v2/")).await;
    }

    // Without a proxy, it has its web UI.
    let node = &registry.cluster.nodes[0];
    assert!(text(&get(node, "", "/ui/pay/api").await).contains(SECRET_TAG));

    let registry = registry.configure("ui: {enabled: true}").await;
    let client = registry.cluster.client();
    let through_proxy =
        async |path| client.send_body(Method::GET, path, &[("via", "1.1 proxy")], empty()).await.unwrap();
    assert_eq!(through_proxy("/ui/pay/api").await.status, 200);
    assert!(text(&through_proxy("/api/v1/repositories").await).contains("`api.enabled: true`"));
}

#[test]
fn the_package_and_the_compose_example_listen_only_on_loopback() {
    let read = |file: &str| serde_yaml_ng::from_str::<Value>(&fs::read_to_string(root().join(file)).unwrap()).unwrap();
    let package = read("deploy/systemd/config.yml");
    let mut addresses = vec![&package["http"]["addr"], &package["http"]["debug"]["addr"], &package["cluster"]["addr"]];

    let compose = read("deploy/compose/compose.yml");
    let services = compose["services"].as_object().unwrap().values();
    addresses.extend(services.filter_map(|service| service["ports"].as_array()).flatten());

    assert_eq!(addresses.len(), 6);
    for address in addresses {
        let address = address.as_str().unwrap().trim_start_matches("${FLOTILLA_PUBLISH:-");
        assert!(address.starts_with("127.0.0.1:") || address.starts_with("localhost:"), "{address}");
    }
}
