//! An admin and a new colleague use the pages for local users in chromium.

use super::browser::flaws_of;
use crate::access::{apply, basic, get};
use flotilla_tests::{
    browser::{Browser, ENTER, Habit},
    cluster::Cluster,
    dockerd::{Dockerd, clis},
    haproxy::Haproxy,
    images::Layout,
    stateless::Stateless,
    wait::PATIENCE,
    wait_for,
};
use serde_json::{Value, json};

const POLICY: &str = "admins: [ann]\nrules: [{repositories: ['team/**'], users: [eve], rights: [push, manage]}]";

async fn sign_in(browser: &Browser, base: &str, user: &str, password: &str) {
    browser.open(&format!("{base}/ui/-/sign-in")).await;
    browser.fill("[name=user]", user).await;
    browser.fill("[name=password]", &format!("{password}{ENTER}")).await;
}

#[tokio::test]
#[ignore = "needs root, axe-core, chromium, docker, haproxy"]
async fn an_admin_adds_a_user_who_chooses_a_password_pushes_and_is_removed() {
    let cluster = Cluster::builder().sections(crate::access::users::ENABLED).start().await.unwrap();
    let stateless = Stateless::start(&cluster.addresses(), 1).await.unwrap();
    let balancer = Haproxy::start_shipped(&cluster.nodes).await.unwrap();
    let base = format!("http://{}", balancer.listen);
    let created = cluster.nodes[0].ask(&["user", "add", "ann", "--permanent", "--json"]).await;
    let created: Value = serde_json::from_str(&created).unwrap();
    apply(&cluster.nodes[0], POLICY).await;

    let admin = Browser::start(Habit::Mouse).await.unwrap();
    sign_in(&admin, &base, "ann", created["password"].as_str().unwrap()).await;
    admin.press("nav a", "Admin").await;
    admin.press("nav a", "Local users").await;
    admin.see("h1", "Local users").await;
    let mut flaws = flaws_of(&admin, "users").await;
    admin.fill("input[type=text][name=name]", &format!("eve{ENTER}")).await;
    admin.see("h2", "Initial password for eve").await;
    let initial = admin.run("return document.querySelector('.copy code').textContent").await;
    let initial = initial.as_str().unwrap();

    let eve = Browser::start(Habit::Mouse).await.unwrap();
    sign_in(&eve, &base, "eve", initial).await;
    eve.see("h1", "Choose a new password").await;
    flaws.extend(flaws_of(&eve, "password").await);
    eve.fill("[name=password]", initial).await;
    eve.fill("[name=new_password]", "a + b & c").await;
    eve.fill("[name=repeated]", &format!("a + b & c{ENTER}")).await;
    eve.see("header", "Sign out").await;

    let engine = Dockerd::start().await.unwrap();
    let cli = clis().remove(0).0;
    let image = format!("{}/team/hello:v1", balancer.listen);
    let dir = cluster.dir();
    let tar = Layout::image(&dir.join("image"), 18, &[10_000]).unwrap().archive(&dir.join("files.tar")).await.unwrap();
    let login = ["login", "-u", "eve", "-p", "a + b & c", &balancer.listen];
    for arguments in [&["import", tar.to_str().unwrap(), &image][..], &login, &["push", &image]] {
        engine.docker(&cli, arguments).await.unwrap();
    }
    engine.stop().await.unwrap();

    eve.press("nav a", "Robots").await;
    eve.fill("[name=name]", "ci").await;
    eve.fill("[name=repositories]", &format!("team/**{ENTER}")).await;
    eve.press("a", "Back to robot accounts").await;
    eve.press("a", "Edit").await;
    eve.see("h1", "Permissions for team/ci").await;
    flaws.extend(flaws_of(&eve, "edit-robot").await);
    eve.fill("textarea", " team/hello:push").await;
    eve.press("button", "Save").await;
    eve.see("li code", "team/hello:push").await;
    assert!(flaws.is_empty(), "{flaws:#?}");

    admin.press("a", "Back to users").await;
    admin.press("[aria-label='Remove: eve']", "Remove").await;
    admin.see("li", "rule 1 of the policy").await;
    admin.press(".danger", "Remove").await;
    admin.see("main", "the local user was removed").await;
    for node in cluster.nodes.iter().chain(&stateless.nodes) {
        let is_denied =
            || async { get(node, &basic("eve", "a + b & c"), "/v2/team/hello/tags/list").await.expect(401).ok() };
        wait_for("the denial", PATIENCE, is_denied).await;
    }
    eve.open(&format!("{base}/ui/")).await;
    eve.see("h1", "Sign in").await;

    // The page of the removed user offers only the steps that can succeed.
    let actions = "return [...document.querySelectorAll('main form button')].map(button => button.innerText)";
    assert_eq!(admin.run(actions).await, json!(["Revoke secrets"]));
    admin.open(&format!("{base}/ui/-/robots")).await;
    admin.see("li", "It can only pull, because eve has lost their access").await;

    let account = format!("{base}/ui/-/admin/accounts?account=");
    apply(&cluster.nodes[0], "admins: [ann]\nrules: []").await;
    admin.open(&format!("{account}eve")).await;
    admin.press("button", "Revoke secrets").await;
    admin.press(".danger", "Revoke secrets").await;
    admin.press("button", "Release name").await;
    admin.press(".danger", "Release name").await;
    admin.see("h1", "Local users").await;
    admin.open(&format!("{account}nobody")).await;
    admin.see("main", "not found").await;
    assert!(!admin.run("return document.title").await.to_string().contains("Conflict"));
}
