//! Results that follow their digest, whole reports, searches and events.

use super::*;
use crate::trust::findings;
use flotilla_proto::wire::metadata::EventKind;

/// A hundred high findings, and then a low one in another package.
pub(super) fn many() -> Value {
    let last = json!({"id": "CVE-2099-500", "package": "zlib", "installed": "1", "severity": "low", "fixed": "2"});
    (0..100).map(|number| finding(&format!("A-{number}"), "high", None)).chain([last]).collect()
}

impl Site {
    /// Pushes the same image to any repository.
    async fn copy(&self, name: &str) -> Digest {
        self.stage.cluster.push_image(name, "v1", b"same").await.0
    }

    /// Stores a result as the releases below feature level 5 did.
    fn store_without_report(&self, name: &str, digest: Digest, found: Value) {
        let view = self.stage.cluster.metadata.view().unwrap();
        let id = view.repository(&name.parse().unwrap()).unwrap().unwrap().id;
        let now = view.cluster().unwrap();
        let found = serde_json::from_value(found).unwrap();
        let summary = findings::summarize(found, view.findings(id, &digest).unwrap().as_ref(), &now);
        let scan = wire::Scan {
            version: view.scan(id, &digest).unwrap().unwrap_or_default().version + 1,
            at_wall: now.wall,
            database_wall: flotilla_proto::time::parse(DATABASE).unwrap(),
            counts: findings::counts(&summary),
            ..Default::default()
        };
        let record = wire::RecordScan {
            repository_id: id.as_bytes().to_vec().into(),
            digest: digest.to_bytes().into(),
            scan: Some(scan),
            findings: Some(summary),
            ..Default::default()
        };
        self.stage.cluster.metadata.apply(Command::RecordScan(record)).unwrap();
    }

    pub(super) async fn found(&self, path: &str) -> Vec<String> {
        let page = self.api(path).await;
        page["images"].as_array().unwrap().iter().map(|case| case["repository"].as_str().unwrap().to_owned()).collect()
    }
}

#[tokio::test]
async fn a_result_follows_its_digest_within_the_scope_of_its_scanner() {
    let site = Site::new("trust: [{repositories: '**', severity: high, newfindings: 72h}]").await;
    let digest = site.copy("prod/stage").await;
    site.report("prod/stage", digest, json!([])).await;
    site.copy("prod/early").await;
    site.copy("dev/app").await;
    site.pull("prod/early", "v1").await.expect(200);
    site.pass(HOUR);
    assert!(blocked(site.pull("dev/app", "v1").await).contains("not been scanned"));

    site.report("prod/stage", digest, many()).await;
    site.pass(71 * HOUR);
    site.copy("prod/late").await;
    for status in [200, 403] {
        for name in ["prod/stage", "prod/early", "prod/late"] {
            site.pull(name, "v1").await.expect(status);
        }
        site.pass(HOUR);
    }
    assert_eq!(site.found("findings").await, ["prod/early", "prod/late", "prod/stage"]);

    // The scanner of one repository clears no other, and cannot make a finding look new there.
    let narrow = basic("narrow", &site.stage.robot("narrow", &["prod/stage:scan"]).await);
    let clean = json!({"digest": digest.to_string(), "database": DATABASE, "findings": []});
    site.stage.post(&narrow, &format!("scans/prod/stage@{digest}"), clean).await.expect(200);
    site.copy("prod/next").await;
    blocked(site.pull("prod/next", "v1").await);
    site.report("prod/stage", digest, many()).await;
    site.pull("prod/stage", "v1").await.expect(200);
    for name in ["prod/early", "prod/late", "prod/next"] {
        blocked(site.pull(name, "v1").await);
        site.stage.cluster.remove(&format!("/v2/{name}/manifests/{digest}")).await.expect(202);
    }
    site.copy("prod/last").await;
    assert!(blocked(site.pull("prod/last", "v1").await).contains("A-0"));
    site.stage.is_consistent();
}

#[tokio::test]
async fn equal_reports_are_stored_once_and_go_with_their_last_image() {
    let site = Site::new("").await;
    let digests = [site.push("prod/a", "v1").await, site.push("prod/b", "v1").await];
    let blobs = site.keys(0x20);
    let reversed = many().as_array().unwrap().iter().rev().cloned().collect();
    tokio::join!(site.report("prod/a", digests[0], many()), site.report("prod/b", digests[1], reversed));
    assert_eq!([site.keys(0xc4), site.keys(0x20)], [1, blobs + 1]);
    let state = site.stage.cluster.metadata.snapshot();
    assert!(state.iter().all(|(key, value)| key[0] != 0xc1 || value.len() < 100));
    site.stage.is_consistent();

    site.report("prod/a", digests[0], json!([])).await;
    assert_eq!(site.api(&format!("reports/prod/b@{}", digests[1])).await["findings"][100]["package"], "zlib");
    site.stage.cluster.remove(&format!("/v2/prod/b/manifests/{}", digests[1])).await.expect(202);
    site.empty_trash();
    assert_eq!([site.keys(0xc4), site.keys(0x20)], [0, blobs]);
    site.stage.is_consistent();
}

#[tokio::test]
async fn a_result_returns_from_the_trash_and_a_damaged_report_is_due_again() {
    let site = Site::new("trust: [{repositories: '**', severity: high, unscanned: allow}]").await;
    let cluster = &site.stage.cluster;
    let digest = site.copy("prod/a").await;
    site.report("prod/a", digest, many()).await;
    for change in ["delete", "undelete"] {
        site.stage
            .post(&basic("ann", "secret"), &format!("{change}/prod/a"), json!({"references": [digest.to_string()]}))
            .await
            .expect(200);
        site.stage.is_consistent();
    }
    assert!(blocked(site.pull("prod/a", "v1").await).contains("A-0"));
    assert!(site.drain(DATABASE, json!("")).await.is_empty());

    let report = cluster.metadata.snapshot().keys().find(|key| key[0] == 0xc4).unwrap()[1..].to_vec();
    let segment_list = cluster
        .metadata
        .view()
        .unwrap()
        .blob_anywhere(&Digest::from_bytes(&report).unwrap())
        .unwrap()
        .unwrap()
        .segment_list;
    cluster.metadata.apply(Command::MarkSuspect(wire::MarkSuspect { digest: report.into(), segment_list })).unwrap();
    assert!(site.post("scans", json!({"database": DATABASE, "cursor": ""})).await.json()["image"].is_string());
    site.report("prod/a", digest, many()).await;
    assert_eq!(cluster.metadata.view().unwrap().cluster().unwrap().suspects, 0);
    site.stage.is_consistent();
}

#[tokio::test]
async fn a_search_covers_whole_reports_with_running_images_first_and_only_visible_ones() {
    let site = Site::new("").await;
    for name in ["prod/a", "prod/a/b", "prod/ab", "prod/z"] {
        let digest = site.push(name, "v1").await;
        site.push_index(name, "all", &[digest]).await;
        site.report(name, digest, many()).await;
    }
    site.push("prod/z", "unscanned").await;
    let reporter = basic("kube", &site.stage.robot("kube", &["**:report"]).await);
    site.stage.post(&reporter, "running/east", json!({"images": ["prod/z:all"]})).await.expect(200);
    for path in [
        "findings",
        "findings/cve-2099-500",
        "findings/ZLIB",
        "findings/zli",
        "findings/none,%20A%E2%80%917",
        "findings/A-7",
        "findings?fixable=true",
    ] {
        assert_eq!(site.found(path).await, ["prod/z", "prod/a", "prod/a/b", "prod/ab"], "{path}");
    }
    assert_eq!(site.found("findings?namespace=prod/a").await, ["prod/a", "prod/a/b"]);
    for path in ["findings/zlip", "findings/zlib?severity=high", "findings?severity=critical"] {
        let page = site.api(path).await;
        assert_eq!(
            json!([page["images"], page["uncertain"], page["unscanned"], page["next"]]),
            json!([[], 0, 1, null])
        );
    }

    for number in 0..100 {
        let name = format!("prod/n{number}");
        let digest = site.copy(&name).await;
        if number == 0 {
            site.report(&name, digest, many()).await;
        }
    }
    let next = site.api("findings").await["next"].as_str().unwrap().to_owned();
    assert_eq!(site.found(&format!("findings?cursor={next}")).await, ["prod/n96", "prod/n97", "prod/n98", "prod/n99"]);

    let hidden = site.copy("prod/n0").await;
    site.stage.apply("rules: [{repositories: prod/ab, users: $all, rights: pull}]").await;
    assert_eq!(site.found("findings/zlib").await, ["prod/ab"]);
    assert_eq!(site.api("findings?namespace=prod/z").await, site.api("findings?namespace=none").await);
    site.stage.cluster.get(&format!("/api/v1/reports/prod/n0@{hidden}")).await.expect(401);
    site.stage.cluster.get(&format!("/api/v1/reports/prod/ab@{hidden}")).await.expect(404);
}

#[tokio::test]
async fn a_report_stays_text_on_the_page_and_in_the_csv() {
    let site = Site::new("").await;
    let digest = site.push("prod/a", "v1").await;
    let odd = json!({"id": "=1+1", "package": "@scope/a", "installed": " -1", "severity": "critical", "fixed": null,
        "title": "<i>\"ü\",\r\n=2", "link": "javascript:alert(1)"});
    let plain = identity::with(
        finding("CVE-1", "low", Some("3.1")),
        &json!({"title": "Overflow", "link": "https://a.test/?\"x"}),
    );
    site.report("prod/a", digest, json!([plain, odd])).await;
    assert_eq!(site.found("findings/a").await, ["prod/a"]);
    let path = format!("-/reports/prod/a@{digest}");
    let html = site.page(&path).await;
    assert!(
        html.contains("&lt;i&gt;")
            && html.contains(r#"href="https://a.test/?&quot;x""#)
            && !html.contains("javascript")
    );
    let rows = [
        r#""'@scope/a","' -1","'=1+1","critical","","<i>""ü"",\r\n=2","""#,
        r#""openssl","3.0","CVE-1","low","3.1","Overflow","https://a.test/?""x""#,
    ];
    for (filter, expected) in
        [("", &rows[..]), ("severity=high", &rows[..1]), ("fixable=true", &rows[1..]), ("text=OVER", &rows[1..])]
    {
        assert_eq!(Vec::from_iter(site.page(&format!("{path}?format=csv&{filter}")).await.lines().skip(1)), expected);
    }
    for query in ["format=xml", "severity=bad", "fixable=1"] {
        site.stage.cluster.get(&format!("/ui/{path}?{query}")).await.expect(400);
    }
}

#[tokio::test]
async fn a_result_of_level_4_keeps_its_times_until_the_next_scan_completes_it() {
    let site = Site::at_level("trust: [{repositories: '**', severity: high, newfindings: 2h}]", 4).await;
    let digest = site.push("prod/a", "v1").await;
    site.store_without_report("prod/a", digest, json!([]));
    site.pass(HOUR);
    site.store_without_report("prod/a", digest, many());

    let level = flotilla_proto::metadata::MINIMUM_LEVEL;
    site.stage.cluster.metadata.apply(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level })).unwrap();
    assert_eq!(site.api("findings/zlib").await["uncertain"], 1);
    assert!(site.post("scans", json!({"database": DATABASE, "cursor": ""})).await.json()["image"].is_string());
    assert_eq!(site.api(&format!("reports/prod/a@{digest}")).await["unlisted"], 1);
    site.pass(HOUR);
    site.report("prod/a", digest, many()).await;
    assert_eq!(site.found("findings/zlib").await, ["prod/a"]);
    site.pull("prod/a", "v1").await.expect(200);
    site.pass(HOUR);
    blocked(site.pull("prod/a", "v1").await);
}

#[tokio::test]
async fn each_new_finding_and_each_new_block_is_one_event() {
    let rule = "trust: [{repositories: '**', severity: high, newfindings: 2h}]";
    let site = Site::new(rule).await;
    let cluster = &site.stage.cluster;
    let settings = Some(wire::EventSettings { on: true, keep_ms: u64::MAX, bytes_max: u64::MAX });
    cluster
        .metadata
        .apply(Command::ConfigureEvents(wire::ConfigureEvents { settings, endpoints: Vec::new() }))
        .unwrap();
    let mut seen = 0;
    let mut news = async || {
        cluster.registries[0].trust().announce_blocks(&mut String::new()).await.unwrap();
        let state = cluster.metadata.snapshot();
        let events = state
            .iter()
            .filter(|(key, _)| key[0] == 0x80)
            .map(|(_, value)| prost::Message::decode(&value[..]).unwrap());
        let events =
            events.filter(|event: &wire::Event| [EventKind::NewFinding, EventKind::BlockImage].contains(&event.kind()));
        let details: Vec<_> = events.skip(seen).map(|event| event.detail).collect();
        seen += details.len();
        details.join("|")
    };
    let digest = site.push("prod/a", "v1").await;
    assert_eq!(news().await, "");
    for (severity, is_news) in [("medium", true), ("medium", false), ("low", false), ("high", true)] {
        site.report("prod/a", digest, json!([finding("CVE-1", severity, None)])).await;
        site.pass(HOUR);
        assert_eq!(
            news().await,
            format!("CVE-1 ({severity}) in openssl 3.0, without a fix").repeat(usize::from(is_news))
        );
    }
    site.pass(HOUR);
    assert_eq!(news().await, "trust rule 1: CVE-1 (high) in openssl 3.0, without a fix");
    assert_eq!(news().await, "");
    site.apply("").await;
    assert_eq!(news().await, "");
    site.apply(&format!("blocked: [{{digest: '{digest}', reason: malware}}]")).await;
    assert_eq!(news().await, "the policy: malware");
    cluster.remove(&format!("/v2/prod/a/manifests/{digest}")).await.expect(202);
    site.stage.is_consistent();
}
