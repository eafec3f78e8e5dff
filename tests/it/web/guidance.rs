//! The page and the commands warn before a tag gets a blocked image, and show users their rights and contacts.

use super::{Site, column, page};
use crate::access::apply;
use flotilla_tests::{
    cluster::{Cluster, operator},
    http::full,
};
use http::Method;
use serde_json::{Value, json};
use std::process::{Command, Stdio};

const POLICY: &str = r#"
contact: "<b>help</b> & more"
groups: {pay: [bob]}
rules:
  - {repositories: "**", users: $all, rights: push}
  - {repositories: ["dev/**", "prod/**"], users: "@pay", rights: own}
"#;

/// Runs a command that must succeed as bob. Returns all that it prints.
fn as_bob(site: &Site, arguments: &str) -> String {
    let mut command = Command::new(operator());
    command.args(arguments.split(' ')).args(["--registry", &format!("http://{}", site.cluster.nodes[0].http)]);
    let output =
        command.env("FLOTILLA_USERNAME", "bob").env("FLOTILLA_PASSWORD", "secret").stdin(Stdio::null()).output();
    let output = output.unwrap();
    assert!(output.status.success(), "{arguments}: {output:?}");
    String::from_utf8([output.stderr, output.stdout].concat()).unwrap()
}

async fn post(site: &Site, cookie: &str, path: &str, form: String) -> (u16, String) {
    let headers = [("cookie", cookie), ("sec-fetch-site", "same-origin")];
    let answer = site.cluster.client().send_body(Method::POST, path, &headers, full(form.into())).await.unwrap();
    (answer.status.as_u16(), String::from_utf8(answer.body.into()).unwrap())
}

#[tokio::test]
async fn users_are_warned_of_a_blocked_image_and_learn_whom_to_ask() {
    let site = Site::prepare(Cluster::builder().nodes(1), "").start().await;
    let client = site.cluster.client();
    apply(&site.cluster.nodes[0], POLICY).await;
    for label in ["old", "new"] {
        client.push_image("dev/app", label, label).await.unwrap();
        as_bob(&site, &format!("tag dev/app:{label} prod/app:latest --replace"));
    }
    let history: Value = serde_json::from_str(&as_bob(&site, "history prod/app:latest --json")).unwrap();
    let [new, old] = [0, 1].map(|position| history[position]["digest"].as_str().unwrap());
    let text = format!("blocked: [{{digest: '{old}', reason: leaked}}]");
    site.operate("bob", "ApplyNamespace", json!({"namespace": "prod", "text": text, "replaces": 0}))
        .await
        .expect(200)
        .unwrap();
    let bob = site.sign_in("bob").await;
    let contact = "action=contact&version=1&contact=%23prod".to_owned();
    assert_eq!(post(&site, &bob, "/ui/-/namespaces/prod/members", contact).await.0, 303);

    let warning = "will be blocked by the namespace prod: leaked";
    let promotion = format!("digest={old}&repository=prod/app&tag=next");
    assert!(post(&site, &bob, "/ui/-/tag/dev/app", promotion.clone()).await.1.contains(warning));
    assert!(!as_bob(&site, "tags prod/app").contains("next"));
    assert_eq!(post(&site, &bob, "/ui/-/tag/dev/app", promotion + "&confirmed=prod/app:next").await.0, 303);

    for (path, words) in [
        ("prod/app:latest", ">blocked<"),
        ("prod/app:latest", "current tags: next"),
        (&format!("-/rollback/prod/app?tag=latest&from={new}&to={old}"), warning),
        ("prod/app:next", "Namespace contact: #prod"),
        ("-/me", "through @pay"),
        ("-/cluster", "Registry contact: &lt;b&gt;help&lt;/b&gt; &amp; more"),
    ] {
        let html = page(&client, &bob, path).await.1;
        assert!(html.contains(words), "{path}: {html}");
    }
    for (arguments, words) in [
        ("history prod/app:latest", "blocked"),
        ("tag dev/app:old prod/other:v1 --yes", warning),
        ("rollback prod/app:latest --yes", warning),
        ("access me", "group: @pay"),
        ("access me", "pull,push,delete,manage,own  the rules of the registry, through @pay  #prod"),
    ] {
        let printed = as_bob(&site, arguments);
        assert!(printed.contains(words), "{arguments}: {printed}");
    }
    assert!(!as_bob(&site, "tag dev/app:old dev/other:v1").contains("warning"));
}

#[tokio::test]
async fn the_suggested_commands_fit_the_reader_and_the_list() {
    let rule = "    - {repositories: ['team-b/**'], users: [bob], rights: [push]}\n";
    let site = Site::prepare(Cluster::builder().nodes(1), rule).start().await;
    let (client, host) = (site.cluster.client(), &site.cluster.nodes[0].http);
    let (ann, bob) = (site.sign_in("ann").await, site.sign_in("bob").await);

    let first_page = page(&client, &bob, "").await.1;
    let image = format!("{host}/team-b/my-app:v1");
    for command in [format!("login {host}"), format!("tag my-app {image}"), format!("push {image}")] {
        assert!(first_page.contains(&format!("<code>docker {command}</code>")), "{command}: {first_page}");
    }
    site.send("bob", Method::POST, "/v2/team-b/my-app/blobs/uploads/", "", "").await.expect(202).unwrap();

    // Both may pull from this folder, but only ann may push to it.
    site.image("payments/api", "v1", "amd64", 1).await;
    assert!(page(&client, &ann, "payments/").await.1.contains(&format!("docker push {host}/payments/my-app:v1")));
    let (status, of_reader) = page(&client, &bob, "payments/").await;
    assert!(status == 200 && !of_reader.contains("docker push"), "{of_reader}");

    site.image("payments/api", "latest", "amd64", 2).await;
    for (path, tag) in [("payments/api", "latest"), ("payments/api?q=v1", "v1")] {
        let html = page(&client, &bob, path).await.1;
        assert!(html.contains(&format!("<code>docker pull {host}/payments/api:{tag}</code>")), "{html}");
    }
}

#[tokio::test]
async fn each_platform_and_each_artifact_of_an_index_is_listed_once() {
    let site = Site::of(1).await;
    let name = "payments/api";
    let linux = site.image(name, "", "amd64", 1).await;
    let mut entries = vec![linux.clone()];
    for (size, version) in [(2, "10.0.17763.1"), (3, "10.0.20348.1")] {
        let mut windows = site.image(name, "", "amd64", size).await;
        windows["platform"] = json!({"os": "windows", "architecture": "amd64", "os.version": version});
        entries.push(windows);
    }

    let config = site.blob(name, "application/vnd.amazon.soci.index.v2+json", "{}").await;
    let mut soci = site.manifest(name, "", json!({"config": config, "layers": []})).await;
    soci["platform"] = linux["platform"].clone();
    soci["annotations"] = json!({"com.amazon.soci.image-manifest-digest": linux["digest"]});

    // With `oci-artifact=true`, BuildKit's attestation is both a referrer and an entry of the index.
    let empty = site.blob(name, "application/vnd.oci.empty.v1+json", "{}").await;
    let artifact_type = "application/vnd.docker.attestation.manifest.v1+json";
    let referrer = json!({"artifactType": artifact_type, "config": empty, "layers": [], "subject": linux});
    let mut attestation = site.manifest(name, "", referrer).await;
    attestation["platform"] = json!({"os": "unknown", "architecture": "unknown"});
    attestation["annotations"] = json!({"vnd.docker.reference.digest": linux["digest"]});
    entries.extend([soci, attestation]);
    site.manifest(name, "v1", json!({"manifests": entries})).await;

    let platforms = ["linux/amd64", "windows/amd64:10.0.17763.1", "windows/amd64:10.0.20348.1"];
    let artifacts = json!(["SOCI index", "attestation"]);
    let image = site.api("images/payments/api:v1").await;
    assert_eq!(column(&image["platforms"], "name"), json!(platforms));
    assert_eq!(column(&image["attached"], "kind"), artifacts);
    assert_eq!(site.api("tags/payments/api").await["images"][0]["attached"], artifacts);

    let tags = as_bob(&site, "tags payments/api");
    assert!(tags.contains(&format!("{} ", platforms.join(","))), "{tags}");
    let inspected = as_bob(&site, "inspect payments/api:v1 --platform windows/amd64");
    assert!(inspected.contains("10.0.17763.1 (shown below)"), "{inspected}");
}
