//! The manual at `/ui/docs/`.

use super::{LIMIT, Site, browser::flaws_of, page, until_page_has};
use flotilla_tests::{
    browser::{Browser, ENTER, Habit},
    wait_for,
};

const SUMMARY: &str = include_str!("../../../docs/SUMMARY.md");

fn all_pages() -> impl Iterator<Item = &'static str> {
    SUMMARY.lines().filter_map(|line| line.split_once("](")?.1.strip_suffix(')'))
}

#[tokio::test]
async fn the_manual_is_served_without_a_login_and_without_a_quorum() {
    let mut site = Site::of(3).await;
    site.image("docs/website", "v1", "amd64", 1).await;
    let cookie = site.sign_in("ann").await;
    let leader = site.cluster.leader().await;
    let client = &site.cluster.nodes[leader].client();

    // A namespace with the same name stays reachable.
    let repository = until_page_has(client, &cookie, "docs/website", "v1").await;
    assert!(repository.contains("href=\"/ui/-/repositories/docs\""), "{repository}");
    assert!(page(client, &cookie, "-/repositories/docs").await.1.contains("/ui/docs/website"));

    site.cluster.nodes[(leader + 1) % 3].kill();
    site.cluster.nodes[(leader + 2) % 3].kill();
    let cluster = until_page_has(client, &cookie, "-/cluster", "href=\"/ui/docs/runbooks/README.md").await;
    assert!(!cluster.contains("<!--"), "{cluster}");
    wait_for("a page without a leader", LIMIT, || async {
        let html = page(client, &cookie, "-/cluster").await.1;
        (html.contains("Quorum is lost") && !html.contains(">leader<")).then_some(())
    })
    .await;

    for name in all_pages().chain([""]) {
        let (status, html) = page(client, "", &format!("docs/{name}")).await;
        assert!(status == 200 && html.contains("<h1 id="), "{name}: {status}");
    }
    assert_eq!(page(client, "", "docs/topology.svg").await.0, 200);

    let (_, found) = page(client, "", "docs/?q=xyzzy+%3Cb%3E").await;
    assert!(found.contains("No section") && !found.contains("<b>"), "{found}");
    let (_, found) = page(client, "", "docs/?q=imagepullbackoff").await;
    assert!(found.contains("/ui/docs/troubleshooting.md#imagepullbackoff"), "{found}");
}

/// `FLOTILLA_PICTURES` makes it check every page.
#[tokio::test]
#[ignore = "needs axe-core, chromium"]
async fn the_manual_is_accessible() {
    let browser = Browser::start(Habit::Mouse).await.unwrap();
    let site = Site::of(1).await;
    let base = format!("http://{}/ui", site.cluster.nodes[0].http);
    let checks_all = std::env::var_os("FLOTILLA_PICTURES").is_some();
    let is_checked = |name: &&str| checks_all || ["README.md", "production.md", "limits.md"].contains(name);

    let mut flaws = Vec::new();
    for name in all_pages().filter(is_checked) {
        browser.open(&format!("{base}/docs/{name}")).await;
        flaws.extend(flaws_of(&browser, &format!("manual-{}", name.replace(['/', '.'], "-"))).await);
    }

    browser.fill("[name=q]", &format!("manifest unknown{ENTER}")).await;
    browser.see("h1", "Search results").await;
    flaws.extend(flaws_of(&browser, "manual-search").await);
    flaws.extend(browser.console().await);
    assert!(flaws.is_empty(), "{flaws:#?}");
}
