//! The page and the commands warn before a tag gets a blocked image, and show users their rights and contacts.

use super::{Site, page};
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
