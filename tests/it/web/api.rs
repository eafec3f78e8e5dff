//! Content of the answers. The client also compares each of them with the OpenAPI document.

use super::*;
use crate::{garage, on_garage};
use flotilla_tests::in_time;
use rustix::process::Signal;

impl Site {
    /// A field of all items of a list that is read in pages of `n`.
    pub(super) async fn all(&self, path: &str, n: usize, (list, field): (&str, &str)) -> Value {
        let (mut all, mut cursor) = (Vec::new(), Some(String::new()));
        while let Some(after) = cursor {
            let page = self.api(&format!("{path}&n={n}&cursor={after}")).await;
            all.extend(column(&page[list], field).as_array().unwrap().clone());
            cursor = page["next"].as_str().map(str::to_owned);
        }
        all.into()
    }
}

#[tokio::test]
async fn lists_and_images_say_what_was_pushed() {
    let site = Site::of(1).await;
    site.fill().await;
    let (repositories, tags) = (("repositories", "name"), ("images", "tag"));
    for (path, list, wanted) in [
        ("repositories?", repositories, json!(["payments/api", "charts/api", "platform/ingress"])),
        ("repositories?order=name&q=S/AP", repositories, json!(["charts/api", "payments/api"])),
        ("repositories/platform?", repositories, json!(["platform/ingress"])),
        ("repositories?", ("folders", "name"), json!(["charts/", "payments/", "platform/"])),
        ("tags/payments/api?", tags, json!(["2.14.1", "latest", "2.14.0", "2.13.7"])),
        ("tags/payments/api?", ("images", "same_as"), json!([null, "2.14.1", null, null])),
        ("tags/payments%2Fapi?order=name&q=.14", tags, json!(["2.14.0", "2.14.1"])),
        ("tags/payments/api?q=late", ("images", "platforms"), json!([["linux/amd64", "linux/arm64"]])),
        ("tags/charts/api?", ("images", "kind"), json!(["chart"])),
        ("untagged/payments/api?", tags, json!([null])),
        ("deleted/payments/api?", ("items", "tag"), json!(["2.12.0"])),
    ] {
        for n in [1, 100] {
            assert_eq!(site.all(path, n, list).await, wanted, "{path}");
        }
    }
    // The request of the example for Terraform.
    let example =
        include_str!("../../../docs/web.md").split("url = \"https://registry.example.com/api/v1/").nth(1).unwrap();
    let image = site.api(example.split('"').next().unwrap()).await;
    let pulled = site.send("ann", Method::GET, "/v2/payments/api/manifests/2.14.1", "", "").await;
    assert_eq!(image["digest"], digest_of(&pulled.body));
    let layers = &image["content"]["layers"];
    assert_eq!(column(layers, "description"), json!(["ADD rootfs.tar /", "COPY api /usr/bin/"]));
    assert_eq!(column(layers, "other_repositories"), json!([1, 0]));
    assert_eq!(image["content"]["config"]["command"], json!(["/usr/bin/api", "serve"]));
    assert_eq!((column(&image["attached"], "kind"), &image["pushed"]["by"]), (json!(["signature"]), &json!("ann")));
    let arm =
        site.api(&format!("images/payments/api?platform={}", image["platforms"][1]["digest"].as_str().unwrap())).await;
    assert_eq!(column(&arm["content"]["layers"], "size"), json!([28_000, 46_000]));
    let found = site.api(&format!("digests/{}", layers[1]["digest"].as_str().unwrap())).await;
    assert_eq!(column(&column(&found["images"], "index"), "tag"), json!(["2.14.1"]));

    // Each documented path exists.
    let node = &site.cluster.nodes[0];
    crate::access::apply(node, node.ask(&["policy", "get"]).await.replace("delete]", "delete, manage, scan, report]"))
        .await;
    let post = async |path: &str, body: Value| {
        parse(site.send("ann", Method::POST, &format!("/api/v1/{path}"), "application/json", body.to_string()).await)
    };
    for (path, methods) in site.api("openapi.json").await["paths"].as_object().unwrap() {
        let path = path[1..].replace("{name}", "payments/api").replace("{image}", "payments/api:latest");
        let path = path.replace("{finding}", "CVE-2099-0001");
        match methods.get("post") {
            // `access::people::operations` calls each of these.
            Some(_) if path.starts_with("operations/") => {}
            // `access::people` has the users for whom these succeed.
            post if path.starts_with("logins") => {
                let method = if post.is_some() { Method::POST } else { Method::GET };
                site.send("ann", method, &format!("/api/v1/{path}"), "application/json", "").await.expect(401).unwrap();
            }
            // `access::users` has a registry with local users.
            Some(_) if path == "password" => {
                let body = json!({"name": "ann", "password": "secret", "new_password": "another secret"}).to_string();
                site.send("ann", Method::POST, "/api/v1/password", "application/json", body).await.expect(405).unwrap();
            }
            Some(_) if path.starts_with("robots") => {
                let name = path.replace('/', "-");
                post("robots", json!({"name": name, "allow": ["payments/**:pull"]})).await;
                match path.as_str() {
                    "robots" => site.api(&path).await,
                    _ => post(&path, json!({ "name": name })).await,
                };
            }
            Some(_) if path.starts_with("running") => {
                assert_eq!(post("running/prod", json!({"images": ["payments/api"]})).await["protected"], 1);
            }
            Some(_) if path == "scans" => drop(post(&path, json!({"database": "2025-01-01"})).await),
            _ if path.starts_with("scans") || path.starts_with("reports") => {
                let digest = image["content"]["digest"].as_str().unwrap();
                let finding = json!({"id": "CVE-2099-0001", "package": "zlib", "installed": "1", "severity": "low", "fixed": null});
                let system = json!({"name": "debian 8", "coverage": "endoflife"});
                let report =
                    json!({"digest": digest, "database": "2025-01-01", "findings": [finding], "system": system});
                post(&format!("scans/payments/api@{digest}"), report).await;
                assert_eq!(site.api(&format!("reports/payments/api@{digest}")).await["system"], system);
                assert_eq!(site.api("findings/zlib").await["images"][0]["state"]["scan"], "endoflife");
            }
            Some(_) => drop(site.change(&path, &["none"]).await),
            None => drop(site.api(&format!("{}?reference=latest", path.replace("{digest}", &digest_of(b"")))).await),
        }
    }
    for (path, status) in [
        ("cluster", 401),
        ("tags/charts/api", 401),
        ("tags/payments/none", 404),
        ("tags/A", 400),
        ("repositories?cursor=x", 400),
        ("none", 404),
    ] {
        site.send("bob", Method::GET, &format!("/api/v1/{path}"), "", "").await.expect(status).unwrap();
    }

    // So many are no longer sorted, but taken from the index.
    let names: Vec<_> = (100..310).map(|n| format!("many/r{n}")).collect();
    for name in names.iter().rev() {
        site.manifest(name, "v1", json!({"manifests": []})).await;
    }
    site.manifest(&names[7], "v2", json!({"manifests": []})).await;
    assert_eq!(
        site.all("repositories/many?", 100, repositories).await,
        json!([&names[7..8], &names[..7], &names[8..]].concat())
    );
}

#[tokio::test]
async fn deletes_do_what_their_question_says_and_are_audited() {
    let site = Site::prepare(Cluster::builder().nodes(1), "audit: {enabled: true}\n").start().await;
    site.fill().await;
    let image = site.api("images/payments/api").await;
    let [index, child] = [&image, &image["content"]].map(|manifest| manifest["digest"].as_str().unwrap());
    let question = site.api("deletion/payments/api?reference=latest").await;
    assert_eq!(question["images"][0]["other_tags"], json!(["2.14.1"]));
    // The own layers of both platforms, and the only config for arm64.
    let config = image["content"]["size"].as_u64().unwrap() - 28_000 - 45_000;
    assert_eq!(question["freed"], 45_000 + 46_000 + config);

    let (moved, tags) = (format!("2.14.0@{index}"), || site.all("tags/payments/api?order=name", 9, ("images", "tag")));
    let errors = site.change("delete/payments/api", &[child, &moved, "none", index]).await;
    assert!(errors[0]["message"].as_str().unwrap().contains("payments/api:2.14.1"), "{errors:?}");
    assert_eq!(column(&errors.into(), "code"), json!(["CONFLICT", "OUTDATED", "MANIFEST_UNKNOWN", null]));
    assert_eq!(tags().await, json!(["2.13.7", "2.14.0"]));
    let deleted = site.all("deleted/payments/api?", 1, ("items", "deleted")).await;
    assert_eq!(column(&deleted, "by"), json!(["ann", "ann", "ann", "ann"]));
    let errors =
        site.change("undelete/payments/api", &["latest", "2.14.1", index, "none", &format!("2.12.0@{index}")]).await;
    assert_eq!(column(&errors.into(), "code"), json!([null, null, null, "NOT_FOUND", "OUTDATED"]));
    for (user, media_type, status) in [("bob", "application/json", 401), ("ann", "text/plain", 400)] {
        site.send(user, Method::POST, "/api/v1/delete/payments/api", media_type, r#"{"references":["latest"]}"#)
            .await
            .expect(status)
            .unwrap();
    }
    assert_eq!(tags().await, json!(["2.13.7", "2.14.0", "2.14.1", "latest"]));
    site.sign_in("kim").await;
    for line in [
        r#""untag","outcome":"ok","status":200,"user":"ann","auth":"basic""#,
        r#""delete","outcome":"refused","status":409,"user":"ann""#,
        r#""undelete","outcome":"ok","status":200,"user":"ann""#,
        r#""denied","outcome":"refused","status":401,"user":"bob""#,
        r#""login","outcome":"ok","status":303,"user":"kim","auth":"page""#,
    ] {
        site.cluster.nodes[0].wait_log(line).await;
    }
    site.cluster.nodes[0].ask(&["verify"]).await;
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_list_remembers_platforms_and_does_not_wait_for_a_store_that_hangs() {
    let mut store = garage().await;
    // The copy of a pushed config would answer in place of the store.
    let site = Site::prepare(on_garage(&store).await.nodes(1), "blobcache: {memory: off}\n").start().await;
    let platforms = || site.all("tags/app?order=name", 9, ("images", "platforms"));
    site.image("app", "a", "amd64", 1).await;
    wait_for("the platform", LIMIT, || async { (platforms().await == json!([["linux/amd64"]])).then_some(()) }).await;
    site.image("app", "b", "arm64", 1).await;
    store.process().signal(Signal::STOP);
    let began = std::time::Instant::now();
    assert_eq!(platforms().await, json!([["linux/amd64"], []]));
    println!("the list took {:?}", began.elapsed());
    assert!(began.elapsed() < in_time(Duration::from_millis(300)));
}

#[tokio::test]
async fn page_and_api_can_be_switched_off_or_made_read_only() {
    let mut cluster = Cluster::builder().nodes(1).start().await.unwrap();
    let client = cluster.client();
    client.push_image("app", "v1", "x").await.unwrap();
    for (name, value, statuses) in [
        ("UI_ENABLED", "false", [200, 404, 200]),
        ("API_ENABLED", "false", [303, 200, 404]),
        ("STORAGE_MAINTENANCE_READONLY_ENABLED", "true", [303, 200, 200]),
    ] {
        cluster.nodes[0].kill();
        cluster.nodes[0].environment = vec![(format!("REGISTRY_{name}"), value.to_owned())];
        cluster.restart(0).await.unwrap();
        assert!(client.get("/").await.unwrap().body.is_empty());
        for (path, status) in ["/", "/ui/-/cluster", "/api/v1/cluster"].into_iter().zip(statuses) {
            let answer = client.send_body(Method::GET, path, &[("accept", "text/html")], full("".into())).await;
            assert_eq!(answer.unwrap().status, status, "{name} {path}");
        }
    }
    assert!(!until_page_has(&client, "", "app", "is read-only").await.contains("Delete selected"));
    assert_eq!(
        client.send_body(Method::POST, "/ui/-/delete/app", &[OURS], full("reference=v1".into())).await.unwrap().status,
        405
    );
}

#[tokio::test]
async fn attachments_are_named_by_their_type_and_pages_have_strict_headers() {
    let site = Site::of(1).await;
    let subject = site.image("app", "v1", "amd64", 1).await;
    let empty = site.blob("app", "application/vnd.oci.empty.v1+json", "{}").await;
    let by_cosign = format!("{}.sig", subject["digest"].as_str().unwrap().replace(':', "-"));
    site.manifest("app", &by_cosign, json!({"config": empty, "layers": [empty]})).await;
    for kind in ["application/spdx+json", "application/vnd.slsa.provenance+json", "application/x.other"] {
        site.manifest("app", "", json!({"artifactType": kind, "config": empty, "layers": [], "subject": subject}))
            .await;
    }
    let (bundle, predicate) = ("application/vnd.dev.sigstore.bundle.v0.3+json", "https://example.test/tested/v1");
    let about = json!({"dev.sigstore.bundle.predicateType": predicate});
    site.manifest(
        "app",
        "",
        json!({"artifactType": bundle, "config": empty, "layers": [], "subject": subject, "annotations": about}),
    )
    .await;
    let config = site.blob("app", "application/vnd.buildkit.cacheconfig.v0", "{}").await;
    site.manifest("app", "cache", json!({"config": config, "layers": [empty]})).await;
    assert_eq!(site.api("tags/app?q=cache").await["images"][0]["kind"], "build cache");
    let attached = column(&site.api("images/app:v1").await["attached"], "kind");
    let mut kinds: Vec<_> = attached.as_array().unwrap().iter().map(|kind| kind.as_str().unwrap()).collect();
    kinds.sort_unstable();
    assert_eq!(kinds, ["SBOM", "artifact", "attestation", "provenance", "signature"]);
    assert_eq!(site.api("tags/app?q=v1").await["images"][0]["attached"], json!(kinds));

    let (fields, form) = ([OURS, ("origin", "https://registry.test")], full("user=ann&password=secret".into()));
    let answer = site.cluster.client().send_body(Method::POST, "/ui/-/sign-in", &fields, form).await.unwrap();
    assert!(answer.header("set-cookie").ends_with("; HttpOnly; SameSite=Lax; Secure"));
    let policy = answer.header("content-security-policy");
    assert!(policy.starts_with("default-src 'none';") && !policy.contains("unsafe"), "{policy}");
}

#[tokio::test]
async fn the_page_is_off_if_only_a_token_server_knows_the_users() {
    let authority = flotilla_tests::authority::Authority::new().unwrap();
    let token =
        format!("realm: 'https://auth.test', service: s, issuer: i, rootcertbundle: {}", authority.file("tls.crt"));
    let cluster =
        Cluster::builder().nodes(1).sections(&format!("auth: {{token: {{{token}}}}}\n")).start().await.unwrap();
    assert_eq!(page(&cluster.client(), "", "").await.0, 404);
    cluster.nodes[0].wait_log("the web UI is disabled").await;
}
