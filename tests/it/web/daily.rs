//! Daily work on the page: tags, descriptions, charts, orders, and the deletion of a repository.

use super::*;
use flotilla_tests::process::run;
use std::process::Command;

const MARKDOWN: &str = "# Payments API\n\nTakes **orders**. See [the guide](https://wiki.example.com/api), not [this](javascript:alert(1)).\n\n\
    | value | default |\n|---|---|\n| `replicas` | 2 |\n\n```sh\nhelm install api oci://registry.example.com/payments/chart --version 1.0.0\n```\n\n\
    <script>alert(1)</script>\n\n![badge](https://tracker.test/a.png)\n";

impl Site {
    /// Describes `payments/api`, and pushes a chart with the same text. Returns the path of its page.
    pub(super) async fn write_markdown(&self) -> String {
        parse(
            self.operate(
                "bob",
                "SetDescription",
                json!({"repository": "payments/api", "text": MARKDOWN, "replaces": 0}),
            )
            .await,
        );
        let dir = self.dir.path();
        std::fs::create_dir(dir.join("api")).unwrap();
        std::fs::write(dir.join("api/README.md"), MARKDOWN).unwrap();
        std::fs::write(dir.join("api/values.yaml"), "replicas: 2 # <script>alert(1)</script>\n").unwrap();
        run(Command::new("tar").args(["czf", "api.tgz", "api"]).current_dir(dir), LIMIT).await.unwrap();
        let (name, archive) = ("payments/chart", std::fs::read(dir.join("api.tgz")).unwrap());
        let config =
            self.blob(name, "application/vnd.cncf.helm.config.v1+json", r#"{"name":"api","version":"1.0.0"}"#).await;
        let layer = self.blob(name, "application/vnd.cncf.helm.chart.content.v1.tar+gzip", archive).await;
        let chart = self.manifest(name, "1.0.0", json!({"config": config, "layers": [layer]})).await;
        format!("-/chart/{name}@{}", chart["digest"].as_str().unwrap())
    }
}

#[tokio::test]
async fn forms_work_only_from_the_page_itself_and_markdown_is_harmless() {
    let site = Site::of(1).await;
    site.name_owners(&[]).await;
    site.fill().await;
    let (client, cookie) = (site.cluster.client(), site.sign_in("bob").await);
    for path in [&site.write_markdown().await, "-/about/payments/api"] {
        let html = page(&client, &cookie, path).await.1;
        assert!(html.contains("<strong>orders</strong>") && html.contains("&lt;script&gt;alert"), "{html}");
        assert!(
            ["<script>alert", "href=\"javascript", "src=\"https"].iter().all(|markup| !html.contains(markup)),
            "{html}"
        );
    }
    let digest =
        async |image: &str| site.api(&format!("images/payments/{image}")).await["digest"].as_str().unwrap().to_owned();
    let (signed, plain) = (digest("api:2.14.1").await, digest("api:2.14.0").await);
    for (path, form) in [
        ("namespaces/payments/members", "action=member&version=0&users=eve&rights=owner&repositories=**".to_owned()),
        ("about/payments/api", "version=1&text=new".to_owned()),
        ("tag/payments/api", format!("digest={signed}&repository=payments/prod&tag=v1")),
        ("tag/payments/api", format!("digest={plain}&repository=payments/prod&tag=v1&replace=on")),
        ("rollback/payments/prod", format!("tag=v1&from={plain}&to={signed}")),
        ("delete-repository/payments/prod", "name=payments/prod".to_owned()),
        ("undelete-repository/payments/prod", String::new()),
    ] {
        let before = site.own("GetActivity", json!({})).await;
        for foreign in
            [("sec-fetch-site", "cross-site"), ("sec-fetch-site", "same-site"), ("origin", "http://other.test")]
        {
            let (path, fields) = (format!("/ui/-/{path}"), [foreign, ("cookie", &cookie)]);
            client
                .send_body(Method::POST, &path, &fields, full(form.clone().into()))
                .await
                .unwrap()
                .expect(403)
                .unwrap();
        }
        assert_eq!(page(&client, &cookie, &format!("-/{path}?{form}")).await.0, 200, "{path}");
        assert_eq!(site.own("GetActivity", json!({})).await, before, "{path}");
        site.submit(0, &cookie, path, &form).await.expect(303).unwrap();
        assert_ne!(site.own("GetActivity", json!({})).await, before, "{path}");
    }
    let promoted = site.api("images/payments/prod:v1").await;
    assert_eq!((&promoted["digest"], column(&promoted["attached"], "kind")), (&json!(signed), json!(["signature"])));
    let refused = digest("api:2.13.7").await;
    site.submit(0, &cookie, "tag/payments/api", &format!("digest={refused}&repository=payments/prod&tag=v1"))
        .await
        .expect(409)
        .unwrap();
    site.send("ann", Method::GET, &format!("/v2/payments/prod/manifests/{refused}"), "", "").await.expect(404).unwrap();
    site.send("bob", Method::POST, "/api/v1/operations/DeleteRepository", "text/plain", r#"{"name":"payments/api"}"#)
        .await
        .expect(400)
        .unwrap();
    site.cluster.nodes[0].ask(&["verify"]).await;
}

#[tokio::test]
async fn lists_sort_by_version_size_and_last_pull_and_pulls_are_counted() {
    let mut site = Site::of(1).await;
    for (tag, size) in [("1.2.0", 2_000), ("1.10.0", 1_000), ("1.9.0", 3_000)] {
        site.image("app", tag, "amd64", size).await;
    }
    let index = async |site: &Site| site.cluster.nodes[0].status().await.unwrap().applied_index;
    let before = index(&site).await;
    for _ in 0..200 {
        site.send("ann", Method::GET, "/v2/app/manifests/1.10.0", "", "").await.expect(200).unwrap();
    }
    assert!(index(&site).await < before + 50, "pulls write to the log");
    site.cluster.nodes[0].stop().await.unwrap();
    let site = site.start().await;
    assert_eq!(site.api("tags/app").await["repository"]["pulls"], 200);
    let tags = async |order: &str| site.all(&format!("tags/app?order={order}"), 2, ("images", "tag")).await;
    assert_eq!(tags("version").await, json!(["1.2.0", "1.9.0", "1.10.0"]));
    assert_eq!(tags("size").await, json!(["1.9.0", "1.2.0", "1.10.0"]));
    assert_eq!(tags("pulled").await[0], "1.10.0");
}
