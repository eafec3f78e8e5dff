//! Finding images, and moving through long lists.

use super::*;
use flotilla_tests::browser::{Browser, Habit};

#[tokio::test]
async fn the_search_finds_what_people_paste_and_only_what_they_may_see() {
    let site = Site::of(1).await;
    site.fill().await;
    site.image("ghcr.io/payments/web", "v1", "amd64", 7).await;
    site.image("deadbeef", "v1", "amd64", 8).await;
    let (client, ann, bob) = (site.cluster.client(), site.sign_in("ann").await, site.sign_in("bob").await);
    let search =
        async |cookie: &str, text: &str| page(&client, cookie, &format!("?q={}", text.replace(' ', "+"))).await.1;
    let image = site.api("images/platform/ingress:v1").await;
    let [digest, layer] = [&image, &image["content"]["layers"][1]].map(|part| part["digest"].as_str().unwrap());
    for (text, link) in [
        (&digest[7..19], "platform/ingress:v1"),
        (&digest[..14], "platform/ingress:v1"),
        (&layer[7..19], "platform/ingress:v1"),
        (&format!("registry.example.com/platform/ingress@{digest}"), "platform/ingress:v1"),
        ("platform/ingress:v1", "platform/ingress:v1"),
        ("ingress:v", "platform/ingress:v1"),
        ("docker pull 127.0.0.1:5000/platform/ingress:v1", "platform/ingress:v1"),
        ("oci://registry.example.com/Platform/ingress", "platform/ingress"),
        ("ghcr.io/payments/web:v1", "ghcr.io/payments/web:v1"),
        ("deadbeef", "deadbeef"),
    ] {
        let link = format!("href=\"/ui/{link}\"");
        assert!(search(&ann, text).await.contains(&link), "{text}");
        assert!(!search(&bob, text).await.contains(&link), "{text}");
    }
    let found = search(&bob, "payments/api:2.14").await;
    assert_eq!(["2.14.0", "2.14.1", "2.13.7"].map(|tag| found.contains(&format!("api:{tag}\""))), [true, true, false]);
    assert!(search(&ann, "payments/api:none").await.contains("No image that you have access to"));
    assert!(page(&client, &ann, &format!("platform/ingress?q={}", &digest[7..19])).await.1.contains("ingress:v1\""));

    // The raw documents need the same right.
    let config = image["content"]["config_digest"].as_str().unwrap();
    for (digest, text) in [(digest, "\n  &quot;schemaVersion&quot;: 2"), (config, "&quot;/usr/bin/api&quot;")] {
        let [raw, download] = ["raw", "download"].map(|form| format!("-/{form}/platform/ingress@{digest}"));
        assert!(page(&client, &ann, "platform/ingress:v1").await.1.contains(&raw));
        assert!(page(&client, &ann, &raw).await.1.contains(text), "{raw}");
        assert_eq!(digest_of(page(&client, &ann, &download).await.1.as_bytes()), digest);
        for path in [raw, download] {
            assert_eq!([page(&client, &bob, &path).await.0, page(&client, "", &path).await.0], [403, 303]);
        }
        assert_eq!(
            page(&client, &bob, &format!("-/download/payments/api@{}", image["digest"].as_str().unwrap())).await.0,
            404
        );
    }
}

#[tokio::test]
#[ignore = "needs chromium"]
async fn a_long_list_is_counted_goes_back_and_selects_all() {
    let browser = Browser::start(Habit::Mouse).await.unwrap();
    let site = Site::of(1).await;
    let (name, base) = (site.crowd().await, format!("http://{}", site.cluster.nodes[0].http));
    browser::sign_in(&browser, &base).await;
    let lines = "const text = document.createRange(); text.selectNodeContents(document.querySelector('td.user'));
        return text.getClientRects().length";
    browser.screen(1280, "light").await;
    assert_eq!(browser.run(lines).await, 1, "the name of the user is not broken");
    browser.open(&format!("{base}/ui/{name}")).await;
    browser.see(".copy", &format!("{name}:latest")).await;
    for (link, place) in [("Next", "101–200"), ("Next", "201–300"), ("Previous", "101–200"), ("Previous", "1–100")]
    {
        browser.press(".pages a", link).await;
        let text = format!("{place} of 300");
        let shown = || async {
            (browser.run("return document.querySelector('.pages span')?.textContent").await == text).then_some(())
        };
        wait_for(&text, LIMIT, shown).await;
    }
    browser.fill("main [type=search]", "pr-01").await;
    browser.see(".pages", "1–10 of 10").await;
    browser.see(".copy", &format!("{name}:PR-01")).await;
    browser.press("[data-all]", "").await;
    browser.press("button", "Delete selected").await;
    browser.see("dialog", "Delete 10 images").await;
    browser.press(".danger", "Delete").await;
    browser.see("main", "deleted by ann").await;
    browser.see(".pages", "1–10 of 10").await;
    assert_eq!(site.api(&format!("tags/{name}")).await["repository"]["tags"], 290);
}
