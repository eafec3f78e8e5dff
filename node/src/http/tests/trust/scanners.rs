//! The requests of scanners.

use super::*;
use crate::trust;
use std::collections::BTreeSet;

impl Site {
    /// Reports on all images that are due, and returns their names.
    pub(super) async fn drain(&self, database: &str, mut cursor: Value) -> BTreeSet<String> {
        let mut all = BTreeSet::new();
        loop {
            let due = self.post("scans", json!({"database": database, "cursor": cursor})).await.expect(200).json();
            cursor = due["next"].clone();
            match due["image"].as_str() {
                Some(image) => {
                    let report =
                        json!({"digest": image.split_once('@').unwrap().1, "database": database, "findings": []});
                    self.post(&format!("scans/{image}"), report).await.expect(200);
                    assert!(all.insert(image.to_owned()));
                }
                None if cursor.is_null() => return all,
                None => {}
            }
        }
    }
}

#[tokio::test]
async fn each_image_is_due_once_for_each_database() {
    let site = Site::new("trust: [{repositories: '**', severity: high}]").await;
    let mut images = BTreeSet::new();
    for name in ["prod/a", "prod/a-b", "prod/a/b"] {
        let children = [site.push(name, "amd").await, site.push(name, "arm").await];
        site.push_index(name, "all", &children).await;
        images.extend(children.map(|digest| format!("{name}@{digest}")));
    }
    site.push("dev/a", "v1").await;
    site.pass(HOUR);
    let problem = || {
        let view = site.stage.cluster.metadata.view().unwrap();
        trust::problem(&view, &site.stage.cluster.registries[0].trust().rules(&view, "").unwrap().policy)
    };
    assert_eq!((site.keys(0xc2), problem().is_some()), (0, true));
    assert_eq!((site.drain(DATABASE, Value::Null).await.len(), problem()), (0, None));
    assert_eq!(site.drain(DATABASE, json!("")).await, images);
    let new = site.push("prod/b", "v1").await;
    assert_eq!(site.drain(DATABASE, Value::Null).await, [format!("prod/b@{new}")].into());
    assert!(site.drain("2024-01-01", json!("")).await.is_empty());
    site.stage.cluster.send(Method::DELETE, &format!("/v2/prod/b/manifests/{new}"), &[], "").await.expect(202);
    assert_eq!(site.drain("2025-02-01", json!("")).await, images);
    site.empty_trash();
    site.push("prod/b", "v2").await;
    assert_eq!([0xc0, 0xc1, 0xc2].map(|table| site.keys(table)), [6, 6, 1]);
    assert_eq!(invariants::violations(&*site.stage.cluster.metadata.snapshot()).unwrap(), [""; 0]);
}

#[tokio::test]
async fn a_failure_is_tried_again_later_and_replaces_no_result() {
    let site = Site::new("trust: [{repositories: '**', severity: high}]").await;
    let digest = site.push("prod/a", "v1").await;
    let fail = async |database: &str| {
        let report = json!({"digest": digest.to_string(), "database": database, "failure": "no space"});
        site.post(&format!("scans/prod/a@{digest}"), report).await.expect(200).json()["recorded"] == true
    };
    let is_due = async || site.post("scans", json!({"database": DATABASE})).await.json()["image"].is_string();
    for seconds in [10, 20] {
        assert!(fail(DATABASE).await);
        site.pass(Duration::from_secs(seconds - 1));
        assert!(!is_due().await);
        site.pass(Duration::from_secs(1));
        assert!(is_due().await);
    }
    assert!(blocked(site.pull("prod/a", "v1").await).contains("its scan has failed (no space)"));
    site.report("prod/a", digest, json!([])).await;
    assert!(!fail(DATABASE).await && fail("2025-02-01").await);
    site.pull("prod/a", "v1").await.expect(200);
}

#[tokio::test]
async fn only_scanners_post_results_and_only_sound_ones() {
    let site = Site::new("trust: [{repositories: '**', severity: high, unscanned: allow}]").await;
    let (digest, other) = (site.push("prod/a", "v1").await, site.push("dev/a", "v1").await);
    let index = site.push_index("prod/a", "all", &[digest]).await;
    let report = |digest: Digest, fields: Value| {
        identity::with(json!({"digest": digest.to_string(), "database": DATABASE, "findings": []}), &fields)
    };
    let (path, sound) = (format!("scans/prod/a@{digest}"), report(digest, json!({})));
    let token = site
        .stage
        .get(&site.scanner, "/auth/token?scope=repository:prod/a:pull,push,scan,*&scope=registry:catalog:*")
        .await;
    let token = format!("Bearer {}", token.expect(200).json()["token"].as_str().unwrap());
    let pusher = basic("ci", &site.stage.robot("ci", &["**:pull,push,delete"]).await);
    for caller in [basic("ann", "secret"), pusher, token] {
        site.stage.post(&caller, &path, sound.clone()).await.expect(401);
        site.stage.post(&caller, "scans", json!({"database": DATABASE})).await.expect(401);
    }
    let json = [("content-type", "application/json")];
    site.stage.cluster.send(Method::POST, &format!("/api/v1/{path}"), &json, sound.to_string()).await.expect(401);
    site.post(&format!("scans/dev/a@{other}"), report(other, json!({}))).await.expect(401);
    site.post(&format!("scans/prod/a@{other}"), report(other, json!({}))).await.expect(404);
    site.post(&format!("scans/prod/a@{index}"), report(index, json!({}))).await.expect(400);
    let one = finding("CVE-1", "high", None);
    for (fields, words) in [
        (json!({"digest": other.to_string()}), "another image"),
        (json!({"database": "2999-01-01"}), "future"),
        (json!({"findings": [identity::with(one.clone(), &json!({"title": "x".repeat(257)}))]}), "256 bytes"),
        (json!({"failure": "both"}), "either"),
        (json!({"findings": vec![one.clone(); 20_001]}), "20,000"),
        (json!({"findings": [finding(&"x".repeat(129), "high", None)]}), "128 bytes"),
        (json!({"findings": [finding("CVE-1", "severe", None)]}), "expected a body"),
        (json!({"failure": "x".repeat(8 << 20)}), "8 MiB"),
    ] {
        let answer = site.post(&path, report(digest, fields)).await.expect(400).json().to_string();
        assert!(answer.contains(words), "{answer}");
    }
    assert_eq!(site.keys(0xc0), 0);
}

#[tokio::test]
async fn the_text_of_a_result_stays_text_and_is_found() {
    let site = Site::new("trust: [{repositories: '**', severity: high, exempt: bob}]").await;
    let (digest, large, cluster) =
        (site.push("prod/a", "v1").await, site.push("prod/b", "v1").await, &site.stage.cluster);
    let text = "<b>\"ü\r\nX: \u{1b}[2J";
    let odd = json!({"id": text, "package": text, "installed": text, "severity": "critical", "fixed": text});
    site.report("prod/a", digest, json!([odd, finding("CVE-2099-1", "low", None)])).await;
    site.report("prod/b", large, (0..150).map(|n| finding(&format!("A-{n}"), "high", None)).collect()).await;
    let said = blocked(site.pull("prod/a", "v1").await);
    assert!(said.contains(r#"<b>"ü\r\nX: \u001b[2J"#) && !said.contains(char::is_control), "{said}");
    let exempt = site.stage.get(&basic("bob", "secret"), "/v2/prod/a/manifests/v1").await.expect(200);
    assert_eq!((exempt.field("warning").matches('"').count(), exempt.field("x")), (2, ""));
    let image = cluster.get("/api/v1/images/prod/a:v1").await.expect(200).json();
    assert_eq!(
        [&image["trust"]["scan"]["findings"][0]["package"], &image["trust"]["rules"][0]["outcome"]],
        [text, "blocks"]
    );
    assert_eq!(cluster.get("/api/v1/tags/prod/b").await.expect(200).json()["images"][0]["findings"]["high"], 150);
    let found = cluster.get("/api/v1/findings/cve-2099-1").await.expect(200).json();
    assert_eq!(
        json!([found["images"][0]["repository"], found["images"][1], found["uncertain"]]),
        json!(["prod/a", null, 0])
    );
    for (page, words) in [
        ("prod/a:v1", "&lt;b&gt;"),
        ("prod/a", "1 critical"),
        ("prod/b:v1", "View 150 vulnerabilities"),
        ("?q=CVE-2099-1", "CVE-2099-1 (low) in openssl"),
        ("-/findings/%3Cb%3E%22%C3%BC%0D%0AX%3A%20%1B%5B2J", "(critical) in &lt;b&gt;"),
    ] {
        let html = String::from_utf8(cluster.get(&format!("/ui/{page}")).await.expect(200).body.into()).unwrap();
        assert!(html.contains(words) && !html.contains("<b>\"") && !html.contains('\u{1b}'), "{page}: {html}");
    }
    site.stage.apply("rules: [{repositories: prod/b, users: $all, rights: pull}]").await;
    assert_eq!(cluster.get("/api/v1/findings/CVE-2099-1").await.expect(200).json()["images"], json!([]));
}

#[tokio::test]
async fn a_scanner_keeps_no_image_and_an_unchanged_result_writes_little() {
    let site = Site::new("").await;
    let (digest, cluster) = (site.push("prod/a", "v1").await, &site.stage.cluster);
    site.stage.get(&site.scanner, "/v2/prod/a/manifests/v1").await.expect(200);
    assert_eq!(cluster.registries[0].pulls().record(&cluster.registries[0], None).await.unwrap(), 0);
    let findings: Value = (0..500).map(|n| finding(&format!("A-{n}"), "high", None)).collect();
    site.report("prod/a", digest, findings.clone()).await;
    site.pass(HOUR);
    let before = cluster.metadata.snapshot();
    site.report("prod/a", digest, findings).await;
    let after = cluster.metadata.snapshot();
    let changed = after.iter().filter(|(key, value)| key[0] >= 0xc0 && before.get(*key) != Some(*value));
    assert!((1..100).contains(&changed.map(|(key, value)| key.len() + value.len()).sum::<usize>()));
}
