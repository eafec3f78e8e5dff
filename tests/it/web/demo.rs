//! `flotilla dev --demo`, and the pages from which an admin and an owner run it.

use super::{OURS, browser::flaws_of, page};
use crate::access::basic;
use flotilla_tests::{
    browser::{Browser, ENTER, Habit},
    cluster::server,
    dev::Dev,
    dockerd::Dockerd,
    http::{Client, full},
    process::run,
    wait_for,
};
use http::Method;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};
use std::{collections::BTreeSet, process::Command, time::Duration};

const LIMIT: Duration = Duration::from_secs(60);

/// Returns the status and the answer of an operation.
async fn operate(dev: &Dev, authorization: &str, operation: &str, request: Value) -> (u16, Value) {
    let headers = [("content-type", "application/json"), ("authorization", authorization)];
    let path = format!("/api/v1/operations/{operation}");
    let client = Client::new([dev.listen.clone()]);
    let answer = client.send_body(Method::POST, &path, &headers, full(request.to_string().into())).await.unwrap();
    (answer.status.as_u16(), serde_json::from_slice(&answer.body).unwrap())
}

async fn ask(dev: &Dev, user: &str, operation: &str, request: Value) -> Value {
    let (status, answer) = operate(dev, &basic(user, "demo"), operation, request).await;
    assert_eq!(status, 200, "{operation}: {answer}");
    answer
}

async fn sign_in(browser: &Browser, dev: &Dev, user: &str) {
    browser.open(&format!("http://{}/ui/-/sign-in", dev.listen)).await;
    browser.fill("[name=user]", user).await;
    browser.fill("[name=password]", &format!("demo{ENTER}")).await;
    browser.see("header .me", user).await;
}

#[tokio::test]
#[ignore = "needs chromium"]
async fn an_admin_runs_the_demo_without_a_terminal_and_without_javascript() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(&folder.path().join("data"), &["--demo"]).await.unwrap();
    println!("the demo was ready after {:.1?}", dev.took);
    let browser = &Browser::start(Habit::NoScript).await.unwrap();
    sign_in(browser, &dev, "admin").await;
    browser.see("h1", "Overview").await;
    browser.see("li:has(.bad)", "prod/checkout:1.2.0").await;
    browser.see("li:has(.meter.full)", "ml").await;
    browser.see("h2", "earlier days are sample data").await;

    create_and_delete_a_team(browser, &dev).await;
    block_the_leaver(browser, &dev).await;

    browser.press("header a", "Vulnerabilities").await;
    browser.press(".tabs a", "By CVE").await;
    browser.press("td a", "CVE-2099-1001").await;
    browser.see("tbody tr:first-child", "running in sample-cluster").await;

    change_the_policy_and_take_it_back(browser, &dev).await;
    edit_a_rule_and_create_a_robot(browser, &dev).await;

    let victim = dev.description().unwrap().nodes.remove(2);
    kill_process(Pid::from_raw(victim.pid).unwrap(), Signal::KILL).unwrap();
    wait_for("the dead node on the first page", LIMIT, || async {
        browser.open(&format!("http://{}/ui/", dev.listen)).await;
        let text = browser.run("return document.body.innerText").await.to_string();
        ["The cluster has", "2 of 3", "Largest namespaces"].iter().all(|words| text.contains(words)).then_some(())
    })
    .await;
    browser.press("header a", "Repositories").await;
    browser.see("td", "Sample: the payments API").await;
    browser.see(".sign", "problem").await;
    dev.stop().await.unwrap();
}

async fn create_and_delete_a_team(browser: &Browser, dev: &Dev) {
    browser.press("header a", "Namespaces").await;
    browser.fill("#create [name=namespace]", &format!("pay{ENTER}")).await;
    browser.see(".note", "assign its owners under “Manage”").await;

    browser.open(&format!("http://{}/ui/-/namespaces", dev.listen)).await;
    for (field, text) in [("namespace", "games"), ("owners", "developer"), ("quota", "5GB")] {
        browser.fill(&format!("#create [name={field}]"), text).await;
    }
    browser.press("#create button", "Create").await;
    browser.press("a.btn", "All namespaces").await;
    assert_eq!(ask(dev, "developer", "GetNamespace", json!({"namespace": "games"})).await["quota"], 5_000_000_000_u64);

    browser.press("[aria-label='Manage games']", "Manage").await;
    browser.press("button", "Preview deletion").await;
    browser.see("h1", "Preview").await;
    assert_eq!(ask(dev, "developer", "ListNamespaces", json!({})).await, json!(["games"]));
    browser.press("button", "Apply").await;
    browser.see("h1", "Changes applied").await;
    assert_eq!(ask(dev, "developer", "ListNamespaces", json!({})).await, json!([]));
}

async fn block_the_leaver(browser: &Browser, dev: &Dev) {
    let created = ask(dev, "leaver", "CreateRobot", json!({"name": "own", "allow": ["pay/**:pull"]})).await;
    let logins = [basic("leaver", "demo"), basic("pay/own", created["secret"].as_str().unwrap())];
    for login in &logins {
        assert_eq!(operate(dev, login, "GetCaller", json!({})).await.0, 200);
    }

    browser.press("header a", "Admin").await;
    browser.fill("input[name=account]", "admin").await;
    browser.fill("[name=reason]", &format!("a slip{ENTER}")).await;
    browser.press(".danger", "Block").await;
    browser.see(".note", "your own account").await;
    assert_eq!(browser.run("return document.querySelector('[name=reason]').value").await, "a slip");

    browser.fill("input[name=account]", &format!("-who{ENTER}")).await;
    browser.see("h1", "Block admin-who?").await;
    browser.press(".danger", "Block").await;
    browser.see(".note", "account not found; to block it anyway, select “Block even if the account").await;

    browser.press("li a", "leaver").await;
    browser.see("li:has(.warn)", "sample-ci").await;
    browser.fill("[name=reason]", "<i>has left").await;
    browser.press("[type=checkbox]", "").await;
    browser.press(".remove", "Block").await;
    browser.press(".danger", "Block").await;
    browser.see("dd", "<i>has left").await;
    for login in &logins {
        wait_for("the block", LIMIT, || async {
            (operate(dev, login, "GetCaller", json!({})).await.0 == 401).then_some(())
        })
        .await;
    }
}

async fn change_the_policy_and_take_it_back(browser: &Browser, dev: &Dev) {
    let has_quota = async || ask(dev, "admin", "GetPolicy", json!({})).await["text"].to_string().contains("quotas");
    browser.press("header a", "Admin").await;
    browser.press(".tabs a", "Policy").await;
    // The key "page down" leads to the end of the text.
    browser.fill("textarea", &("\u{e00f}".repeat(5) + "quotas: [{namespace: sandbox, bytes: 1GiB}]")).await;
    browser.press("button", "Preview changes").await;
    browser.see("li:has(.good)", "sandbox has a quota of").await;
    assert!(!has_quota().await);
    browser.press("button", "Apply").await;
    browser.see("li", "by admin").await;
    assert!(has_quota().await);

    browser.press("li a", "Version 1").await;
    browser.see(".note", "is not the active policy").await;
    let policy = ask(dev, "admin", "GetPolicy", json!({})).await;
    let of_colleague = format!("auditors: [developer]\n{}", policy["text"].as_str().unwrap());
    ask(dev, "admin", "ApplyPolicy", json!({"text": of_colleague, "replaces": 2})).await;
    browser.press("button", "Preview changes").await;
    browser.see(".note", "Version 3 was applied while you were editing").await;
    browser.press("button", "Back").await;
    browser.press("button", "Preview changes").await;
    browser.see("li:has(.bad)", "sandbox has a quota of").await;
    browser.press("button", "Apply").await;
    browser.see("li a", "Version 4").await;
    assert!(!has_quota().await);
    assert!(ask(dev, "admin", "GetPolicy", json!({})).await["text"].to_string().contains("auditors: [developer]"));
}

async fn edit_a_rule_and_create_a_robot(browser: &Browser, dev: &Dev) {
    browser.open(&format!("http://{}/ui/-/namespaces/pay/immutable", dev.listen)).await;
    browser.press("a.btn", "Edit").await;
    browser.see("#immutable h2", "Edit").await;
    browser.fill("#immutable [name=except]", &format!("1.0.0{ENTER}")).await;
    browser.see("li:has(.good)", "no one can overwrite or delete tags matching 1.* except 1.0.0").await;
    browser.press("button", "Apply").await;
    browser.see("h1", "Settings for pay").await;
    let rules = &ask(dev, "owner", "GetNamespace", json!({"namespace": "pay"})).await["document"]["immutable"];
    assert_eq!(*rules, json!([{"repositories": ["pay/**"], "tags": ["1.*"], "except": ["1.0.0"]}]));

    browser.press("header a", "Robots").await;
    browser.see("li", "sample-scanner").await;
    browser.fill("input[name=name]", "builder").await;
    browser.fill("[name=repositories]", "shop/**").await;
    browser.press("[type=checkbox][value=push]", "").await;
    browser.press("button", "Create").await;
    browser.press("a", "Back to robot accounts").await;
    browser.see("li", "shop/**:pull,push").await;
}

#[tokio::test]
#[ignore = "needs axe-core, chromium"]
async fn the_pages_of_an_admin_are_accessible() {
    let folder = tempfile::tempdir().unwrap();
    let other = Dev::start(&folder.path().join("other"), &["--nodes", "1"]).await.unwrap();
    let url = format!("http://{}", other.listen);
    let settings = json!({
        "proxy": {"upstreams": [{"name": "vendor.example", "remoteurl": url}]},
        "replication": {"rules": [{"name": "west", "to": url, "repositories": ["prod/**"]}]},
    });
    let config = folder.path().join("settings.yml");
    std::fs::write(&config, settings.to_string()).unwrap();
    let flags = ["--demo", "--nodes", "1", "--config", config.to_str().unwrap()];
    let dev = Dev::start(&folder.path().join("data"), &flags).await.unwrap();
    let browser = Browser::start(Habit::Mouse).await.unwrap();
    sign_in(&browser, &dev, "admin").await;

    let mut flaws = Vec::new();
    for (name, path) in [
        ("overview", "overview"),
        ("marks", "repositories/prod"),
        ("table", "namespaces"),
        ("ownership", "admin/ownership?namespace=pay"),
        ("accounts", "admin"),
        ("account", "admin?account=leaver"),
        ("policy", "admin/policy"),
        ("cache", "admin/cache"),
        ("replication", "admin/replication"),
        ("storage", "admin/storage?compare=yes"),
        ("collection", "admin/collection"),
        ("events", "admin/events?repository=pay/api"),
        ("cves", "findings?by=cve"),
        ("me", "me"),
    ] {
        browser.open(&format!("http://{}/ui/-/{path}", dev.listen)).await;
        flaws.extend(browser.console().await);
        flaws.extend(flaws_of(&browser, name).await);
    }
    assert!(flaws.is_empty(), "{flaws:#?}");
    dev.stop().await.unwrap();
    other.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "needs root, docker"]
async fn the_tour_of_the_demo_works_as_it_is_printed() {
    let folder = tempfile::tempdir().unwrap();
    let dev = Dev::start(&folder.path().join("the demo's data"), &["--demo"]).await.unwrap();
    let dockerd = Dockerd::start().await.unwrap();
    let place = crate::auth_docs::Place::new();
    place.set("DOCKER_HOST", dockerd.host());

    let tour = dev.output();
    let commands = Vec::from_iter(tour.lines().filter_map(|line| line.strip_prefix("     ")));
    assert_eq!(commands.len(), 9, "{tour}");

    let mut printed = String::new();
    for command in commands {
        let is_denied = command.contains("/prod/checkout:");
        let script = if is_denied { format!("! {command} 2>&1") } else { command.to_owned() };
        let output = place.sh(&script).await.unwrap();
        assert!(!is_denied || output.contains("log4j-core"), "{output}");
        printed += &output;
    }
    assert_eq!(printed.matches("v1: digest: sha256:").count(), 2, "{printed}");
    dockerd.stop().await.unwrap();
    dev.stop().await.unwrap();
}

#[tokio::test]
async fn the_demo_stays_on_this_machine_continues_after_a_stop_and_shows_owners_only_their_own() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    Dev::start(&data, &["--demo", "--nodes", "1"]).await.unwrap().stop().await.unwrap();
    for flags in [&["--demo"][..], &[]] {
        let mut exposed = Command::new(server());
        exposed.args(["dev", "--listen", "0.0.0.0:0", "--data"]).arg(&data).args(flags);
        assert!(format!("{:#}", run(&mut exposed, LIMIT).await.unwrap_err()).contains("--expose-demo"));
    }

    let dev = Dev::start(&data, &[]).await.unwrap();
    let of_admin = ask(&dev, "admin", "GetOverview", json!({})).await;
    assert_eq!([&of_admin["health"]["status"]["repositories"], &of_admin["security"]["findings"]["critical"]], [30, 9]);
    let of_owner = ask(&dev, "owner", "GetOverview", json!({})).await;
    assert_eq!(
        json!([of_owner["health"], of_owner["nearly_full"], of_owner["security"]["blocked_running"]]),
        json!([null, [], []])
    );
    assert_eq!(of_owner["security"]["findings"]["critical"], 6);
    let pushes = |overview: &Value| {
        overview["days"].as_array().unwrap().iter().map(|day| day["pushes"].as_u64().unwrap()).sum::<u64>()
    };
    assert!((1..pushes(&of_admin)).contains(&pushes(&of_owner)));
    assert_eq!(pushes(&ask(&dev, "developer", "GetOverview", json!({})).await), 0);

    // `$all` has only one repository, and the policy gives `admin` its rights.
    let members = ask(&dev, "owner", "ListMembers", json!({"namespace": "pay"})).await;
    let names =
        Vec::from_iter(members["entries"].as_array().unwrap().iter().map(|entry| entry["who"].as_str().unwrap()));
    assert!(["$all", "admin", "developer", "owner"].iter().all(|name| names.contains(name)), "{names:?}");
    let filter = json!({"namespace": "pay", "event": "push", "text": "API:PR-"});
    assert_eq!(ask(&dev, "owner", "GetActivity", filter).await["entries"].as_array().unwrap().len(), 5);

    every_tab_works(&dev).await;
    dev.stop().await.unwrap();
}

async fn every_tab_works(dev: &Dev) {
    let client = Client::new([dev.listen.clone()]);
    let form = full("user=admin&password=demo".into());
    let answer = client.send_body(Method::POST, "/ui/-/sign-in", &[OURS], form).await.unwrap().expect(303).unwrap();
    let cookie = answer.header("set-cookie").split(';').next().unwrap();

    let mut tabs = BTreeSet::new();
    for path in ["-/admin", "-/namespaces/pay", "pay/api"] {
        let html = page(&client, cookie, path).await.1;
        for bar in html.split("<nav class=\"tabs\"").skip(1) {
            let links = bar.split("</nav>").next().unwrap().split("href=\"/ui/").skip(1);
            tabs.extend(links.map(|link| link.split('"').next().unwrap().to_owned()));
        }
    }
    for tab in &tabs {
        let (status, html) = page(&client, cookie, tab).await;
        assert!(status == 200 && !html.contains("role=\"alert\""), "{tab}: {status} {html}");
    }

    // These tabs have a form only if their feature is enabled.
    for (tab, action) in [("-/admin/users", "add"), ("-/namespaces/pay/webhooks", "add-webhook")] {
        assert!(tabs.contains(tab), "{tabs:?}");
        let html = page(&client, cookie, tab).await.1;
        assert!(html.contains(&format!("value=\"{action}\"")), "{tab}: {html}");
    }
}
