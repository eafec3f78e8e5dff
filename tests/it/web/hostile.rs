//! Images whose texts and sizes are meant to harm the page or its readers.

use super::*;

const MARKUP: &str = r#""'><script>alert(1)</script><img src=//evil.test onerror=alert(1)>"#;

/// Pushes the image `hostile:markup`.
pub(super) async fn push_markup(site: &Site) -> Value {
    let long = MARKUP.repeat(9);
    let mut pairs: Value = (0..100).map(|n| (format!("z{n}{long}"), long.as_str())).collect();
    (pairs["a"], pairs["b"], pairs["c"]) =
        ("javascript:alert(1)".into(), r#"https://x.test/"onclick="alert(1)"#.into(), "w".repeat(999).into());
    let config = json!({
        "os": MARKUP, "architecture": MARKUP, "history": vec![json!({"created_by": long}); 100],
        "config": {"Cmd": vec![&long; 100], "Env": vec![&long; 100], "User": long, "WorkingDir": long, "Labels": pairs, "ExposedPorts": pairs},
    });
    let (config, layer) =
        (site.blob("hostile", CONFIG, config.to_string()).await, site.blob("hostile", "text/html", MARKUP).await);
    let subject = site
        .manifest("hostile", "markup", json!({"config": config, "layers": vec![&layer; 100], "annotations": pairs}))
        .await;
    site.manifest(
        "hostile",
        "attached",
        json!({"artifactType": MARKUP, "config": layer, "layers": [], "subject": subject}),
    )
    .await;
    layer
}

#[tokio::test]
async fn hostile_images_are_shown_as_text_or_cut() {
    let mut site = Site::of(1).await;
    let layer = push_markup(&site).await;
    let annotations: Value = (0..330_000).map(|n| (n.to_string(), "")).collect();
    let mut child =
        site.manifest("hostile", "large", json!({"config": layer, "layers": [], "annotations": annotations})).await;
    child["platform"] = json!({"os": MARKUP, "architecture": MARKUP});
    site.manifest("hostile", "index", json!({"manifests": vec![child; 5_000]})).await;
    site.manifest("hostile", "layers", json!({"config": layer, "layers": vec![&layer; 9_999]})).await;
    for (tag, config) in [("text", MARKUP.to_owned()), ("deep", "[".repeat(900_000)), ("huge", " ".repeat(100_000_000))]
    {
        site.manifest("hostile", tag, json!({"config": site.blob("hostile", CONFIG, config).await, "layers": []}))
            .await;
    }
    let (long, config) = ("n".repeat(255), site.blob(&"n".repeat(255), CONFIG, "{}").await);
    for n in 0..100 {
        site.manifest(&long, &format!("{n:0128}"), json!({"config": config, "layers": []})).await;
    }
    let (cookie, client, before) =
        (site.sign_in("ann").await, site.cluster.client(), site.cluster.nodes[0].process().peak_rss());
    let tags = ["markup", "attached", "large", "index", "layers", "text", "deep", "huge"];
    let images =
        tags.iter().flat_map(|tag| [format!("images/hostile:{tag}"), format!("deletion/hostile?reference={tag}")]);
    let lists =
        ["tags/hostile", "untagged/hostile", "repositories?q=%22%3E%3Cimg", &format!("tags/{long}")].map(str::to_owned);
    for path in images.chain(lists) {
        let (status, html) = page(&client, &cookie, &format!("-/{path}")).await;
        assert!(status == 200 && html.len() < 100_000, "{path}: {status}, {} bytes", html.len());
        for danger in ["<script>", "<img", "\"javascript:", "\"onclick"] {
            assert!(!html.contains(danger), "{path}: {danger}");
        }
        site.api(&path).await;
    }
    for tag in tags {
        let image = site.api(&format!("images/hostile:{tag}")).await;
        for digest in [&image["digest"], &image["content"]["config_digest"]].into_iter().filter_map(Value::as_str) {
            let (status, html) = page(&client, &cookie, &format!("-/raw/hostile@{digest}")).await;
            assert!(status == 200 && html.len() < 500_000 && !html.contains("<img"), "{tag}: {status}, {}", html.len());
        }
    }
    let grown = site.cluster.nodes[0].process().peak_rss().saturating_sub(before) >> 20;
    assert!(grown < 50, "{grown} MiB");
    until_page_has(&client, &cookie, "hostile:markup", "&lt;script&gt;alert(1)").await;
    until_page_has(&client, &cookie, "hostile:layers", "9,935 more layers").await;
    let (status, html) = page(&client, &cookie, "%3Cimg%20src=x%3E:%3Cimg").await;
    assert!(status == 400 && !html.contains("<img"), "{status}");
    let blob = site
        .send("ann", Method::GET, &format!("/v2/hostile/blobs/{}", layer["digest"].as_str().unwrap()), "", "")
        .await;
    assert_eq!(
        ["content-type", "x-content-type-options"].map(|name| blob.header(name)),
        ["application/octet-stream", "nosniff"]
    );
}
