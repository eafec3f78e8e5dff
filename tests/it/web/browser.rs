//! A person uses the page in chromium.

use super::*;
use flotilla_tests::{
    authority::Authority,
    browser::{Browser, ENTER, Habit},
    dockerd::{Dockerd, clis},
    haproxy::Haproxy,
    images::Layout,
    nginx::Nginx,
    ports, tool,
};

/// Directives of nginx that end TLS.
pub(super) fn tls(authority: &Authority) -> String {
    format!("ssl_certificate {}; ssl_certificate_key {};", authority.file("tls.crt"), authority.file("tls.key"))
}

pub(super) async fn sign_in(browser: &Browser, base: &str) {
    browser.open(&format!("{base}/")).await;
    browser.fill("[name=user]", "ann").await;
    browser.fill("[name=password]", &format!("secret{ENTER}")).await;
    browser.see("header", "Sign out").await;
}

/// Signs in, searches, looks at an image, copies its command, deletes it, puts it back and signs out.
async fn tour(browser: &Browser, site: &Site, base: &str) {
    let (has_script, host) = (browser.habit != Habit::NoScript, base.split('/').nth(2).unwrap());
    let status = async || site.send("ann", Method::GET, "/v2/team/hello/manifests/v1", "", "").await.status;
    sign_in(browser, base).await;
    assert_eq!(browser.run("return document.documentElement.matches('.script')").await, has_script);
    match has_script {
        true => browser.keys("/m/hel").await,
        false => browser.fill(".find input", &format!("m/hel{ENTER}")).await,
    }
    browser.see("mark", "m/hel").await;
    browser.press("td a", "team/hello").await;
    browser.press("td a", "v1").await;
    let command = format!("docker pull {host}/team/hello:v1");
    for text in ["by ann", "linux/amd64", "/hello --loud", &command] {
        browser.see("main", text).await;
    }
    if has_script {
        browser.press(".copy button", "").await;
        browser.see("#said", "Copied").await;
        browser.keys("/").await;
        browser.paste().await;
        browser.see("h1", "Images").await;
        browser.see("main", &command).await;
        browser.see(".plain", "team/hello v1").await;
    }
    browser.open(&format!("{base}/ui/team/hello")).await;
    browser.press("td [type=checkbox]", "").await;
    browser.press("button", "Delete selected").await;
    browser.see(if has_script { "dialog" } else { "main" }, "restore it within 24 hours").await;
    browser.press(".danger", "Delete").await;
    browser.see("main", "deleted by ann").await;
    assert_eq!(status().await, 404);
    browser.press("td button", "Restore").await;
    browser.see("td a", "v1").await;
    assert_eq!(status().await, 200);
    browser.press("button", "Sign out").await;
    browser.see("h1", "Sign in").await;
    let requests = browser.requests().await;
    assert!(requests.len() > 10 && requests.iter().all(|url| url.starts_with(base)), "{requests:?}");
    assert_eq!(browser.console().await, [""; 0]);
}

#[tokio::test]
#[ignore = "needs root, chromium, docker, haproxy, nginx"]
async fn an_image_is_found_deleted_and_put_back_in_every_way() {
    let mut browser = Browser::start(Habit::Mouse).await.unwrap();
    let engine = Dockerd::start().await.unwrap();
    let mut site = Site::of(3).await;
    let balancer = Haproxy::start_shipped(&site.cluster.nodes).await.unwrap();
    let (cli, image, dir) = (clis().remove(0).0, format!("{}/team/hello:v1", balancer.listen), site.dir.path());
    let tar = Layout::image(&dir.join("image"), 18, &[10_000]).unwrap().archive(&dir.join("files.tar")).await.unwrap();
    let import = ["import", "-c", r#"CMD ["/hello", "--loud"]"#, tar.to_str().unwrap(), &image];
    for arguments in [&import[..], &["login", "-u", "ann", "-p", "secret", &balancer.listen], &["push", &image]] {
        engine.docker(&cli, arguments).await.unwrap();
    }
    let cookie = site.sign_in("ann").await;
    for node in &site.cluster.nodes {
        assert!(page(&node.client(), &cookie, "team/hello:v1").await.1.contains("by <b>ann"));
    }
    engine.stop().await.unwrap();

    let base = format!("http://{}", balancer.listen);
    tour(&browser, &site, &base).await;
    tour(&browser, &site, &base.replace("127.0.0.1", "registry.test")).await;
    tour(&Browser::start(Habit::NoScript).await.unwrap(), &site, &base).await;
    browser.habit = Habit::Keyboard;
    tour(&browser, &site, &base).await;

    // Below a prefix, behind a proxy that ends TLS and does not say so.
    for node in &mut site.cluster.nodes {
        node.kill();
        node.environment.push(("REGISTRY_HTTP_PREFIX".to_owned(), "/registry/".to_owned()));
    }
    (site.prefix, browser.habit) = ("/registry", Habit::Mouse);
    let (site, port, authority) = (site.start().await, ports::free(), Authority::new().unwrap());
    let balancer = Haproxy::start_shipped(&site.cluster.nodes).await.unwrap();
    let pass =
        format!("location /registry/ {{ proxy_pass http://{}; proxy_set_header Host $http_host; }}", balancer.listen);
    let _proxy = Nginx::start(port, &(tls(&authority) + &pass)).await.unwrap();
    tour(&browser, &site, &format!("https://registry.test:{port}/registry")).await;
}

/// The findings of axe on the open page. With `FLOTILLA_PICTURES`, it also writes pictures of the page to this folder.
pub(super) async fn flaws_of(browser: &Browser, name: &str) -> Vec<String> {
    let check = "const sideways = document.documentElement.scrollWidth > document.documentElement.clientWidth;
        return axe.run({preload: false, resultTypes: ['violations']}).then(result => result.violations
            .map(rule => `${rule.id}: ${rule.nodes[0].html}`).concat(sideways ? ['scrolls sideways'] : []))";
    browser.run(&std::fs::read_to_string(tool("axe")).unwrap()).await;
    let mut flaws = Vec::new();
    for (width, scheme) in [(390, "dark"), (390, "light"), (1280, "dark"), (1280, "light")] {
        browser.screen(width, scheme).await;
        let found = browser.run(check).await;
        flaws.extend(found.as_array().unwrap().iter().map(|flaw| format!("{name} {width} {scheme}: {flaw}")));
        if let Ok(folder) = std::env::var("FLOTILLA_PICTURES") {
            std::fs::write(format!("{folder}/{name}-{width}-{scheme}.png"), browser.picture().await).unwrap();
        }
    }
    flaws
}

#[tokio::test]
#[ignore = "needs axe-core, chromium"]
async fn all_pages_are_accessible_light_and_dark_narrow_and_wide() {
    let browser = Browser::start(Habit::Mouse).await.unwrap();
    let site =
        Site::prepare(Cluster::builder().http_section("  host: https://registry.example.com\n"), "").start().await;
    let digest = format!("?q={}", hostile::push_markup(&site).await["digest"].as_str().unwrap());
    let crowd = site.crowd().await;
    site.fill().await;
    let raw = format!("-/raw/payments/api@{}", site.api("images/payments/api").await["digest"].as_str().unwrap());
    let (base, mut flaws) = (format!("http://{}", site.cluster.nodes[0].http), Vec::new());
    sign_in(&browser, &base).await;
    for (name, path) in [
        ("repositories", ""),
        ("search", "payments/?q=api"),
        ("digest", &digest),
        ("repository", "payments/api"),
        ("crowd", &crowd),
        ("raw", &raw),
        ("untagged", "-/untagged/payments/api"),
        ("deleted", "-/deleted/payments/api"),
        ("image", "payments/api:2.14.1"),
        ("dialog", "payments/api:2.14.1"),
        ("question", "-/deletion/payments/api?reference=latest"),
        ("hostile", "hostile:markup"),
        ("cluster", "-/cluster"),
        ("sign-in", "-/sign-in"),
        ("missing", "none"),
    ] {
        assert_eq!(browser.console().await, [""; 0], "before {name}");
        browser.open(&format!("{base}/ui/{path}")).await;
        if name == "dialog" {
            browser.press("button", "Delete").await;
            browser.see("dialog", "This also deletes these tags: latest").await;
        }
        flaws.extend(flaws_of(&browser, name).await);
    }
    assert!(flaws.is_empty(), "{flaws:#?}");
}

#[tokio::test]
#[ignore = "needs axe-core, chromium"]
async fn the_pages_of_a_team_are_accessible() {
    let browser = Browser::start(Habit::Mouse).await.unwrap();
    let (site, absent) = (Site::of(1).await, format!("http://{}", ports::address()));
    let base = format!("http://{}", site.cluster.nodes[0].http);
    sign_in(&browser, &base).await;
    site.name_owners(&[&absent]).await;
    site.fill().await;
    let chart = site.write_markdown().await;
    site.manifest("payments/old", "v1", json!({"manifests": []})).await;
    parse(site.operate("bob", "DeleteRepository", json!({"name": "payments/old"})).await);
    parse(site.operate("bob", "CreateRobot", json!({"name": "ci", "allow": ["payments/**:push"]})).await);
    let document = json!({
        "rules": [
            {"repositories": "payments/**", "users": ["kim", "<img src=x>"], "rights": ["push"]},
            {"repositories": "payments/chart", "users": "$all", "rights": "pull"},
        ],
        "immutable": [{"repositories": "payments/**", "tags": "v*"}],
        "quotas": [{"namespace": "payments", "bytes": 260_000}],
        "trust": [{"repositories": "payments/prod", "severity": "high"}],
    });
    site.own("ApplyNamespace", json!({"text": document.to_string(), "replaces": 0})).await;
    site.own("AddWebhook", json!({"name": "team-chat", "url": absent, "chat": true})).await;
    site.own("TestWebhook", json!({"name": "team-chat"})).await;
    let latest = site.api("images/payments/api:latest").await;
    let digest = latest["digest"].as_str().unwrap();
    let tabs = ["members", "visibility", "robots", "immutable", "trust", "webhooks", "activity", "retention"];
    let pages = [
        ("namespaces", "-/namespaces".to_owned()),
        ("chart", chart),
        ("about", "-/about/payments/api".to_owned()),
        ("tag", format!("-/tag/payments/api?digest={digest}")),
        ("rollback", format!("-/rollback/payments/api?tag=latest&from={digest}&to={digest}")),
        ("delete-repository", "-/delete-repository/payments/api".to_owned()),
        ("undelete-repository", "-/undelete-repository/payments/old".to_owned()),
    ];
    let mut flaws = Vec::new();
    for (name, path) in pages.into_iter().chain(tabs.map(|tab| (tab, format!("-/namespaces/payments/{tab}")))) {
        browser.open(&format!("{base}/ui/{path}")).await;
        flaws.extend(flaws_of(&browser, name).await);
    }
    for preset in ["Keep the last 10 builds", "Expire pull request builds", "Delete unused images", "Clean up untagged"]
    {
        browser.press(".presets a", preset).await;
        browser.see(".presets [aria-current]", preset).await;
        browser.press("#retention button", "Preview").await;
        browser.see("li:has(.good)", "payments/**").await;
        browser.press("a.btn", "Cancel").await;
    }

    browser.press(".tabs a", "Webhooks").await;
    for answer in ["Cancel", "Delete"] {
        browser.press(".remove", "Delete").await;
        browser.see("h1", "Delete the webhook team-chat?").await;
        flaws.extend(flaws_of(&browser, "confirmation").await);
        browser.press(".question .btn", answer).await;
    }
    browser.see("main", "no webhook").await;

    browser.press(".tabs a", "Retention").await;
    browser.fill("#retention [name=tags]", "2.*").await;
    browser.fill("#retention [name=last]", &format!("1{ENTER}")).await;
    browser.see("h1", "Preview").await;
    flaws.extend(flaws_of(&browser, "preview").await);
    flaws.extend(browser.console().await);
    assert!(flaws.is_empty(), "{flaws:#?}");
}
