//! Scans and the trust rules, with control over time. `tests/it/trust` has the real Trivy and cosign.

mod documents;
mod ranking;
mod reports;
mod scanners;
mod signatures;
mod states;
mod usage_days;
mod ways;

use super::{
    accounts::{Stage, basic},
    *,
};
use crate::admin::testing::TestOperator;
use flotilla_metadata::state::invariants;
use flotilla_proto::{
    admin::access::Plan,
    metadata::{FEATURE_LEVEL, SAFE_ACCESS_LEVEL},
    time::rfc3339,
};
use serde_json::{Value, json};
use std::time::Duration;

const OPEN: &str = "groups: {ops: [bob]}\nrules: [{repositories: '**', users: $all, rights: [push, delete]}]";
const DATABASE: &str = "2025-01-01T00:00:00Z";
const HOUR: Duration = Duration::from_secs(3_600);

/// An open registry with a scanner.
struct Site {
    stage: Stage,
    scanner: String,
    /// The beginning of each policy.
    open: String,
}

fn finding(id: &str, severity: &str, fixed: Option<&str>) -> Value {
    json!({"id": id, "package": "openssl", "installed": "3.0", "severity": severity, "fixed": fixed})
}

/// The message of a refusal.
#[track_caller]
fn blocked(answer: Answer) -> String {
    let answer = answer.expect(403);
    assert_eq!(answer.code(), "UNTRUSTED");
    answer.json()["errors"][0]["message"].as_str().unwrap().to_owned()
}

impl Site {
    async fn new(keys: &str) -> Self {
        Self::at_level(keys, FEATURE_LEVEL).await
    }

    async fn at_level(keys: &str, level: u32) -> Self {
        let stage = Stage::at_level(&["ann", "bob"], level).await;
        // Below this level, a registry with `auth` does not let anonymous clients push to `**`.
        let open = if level < SAFE_ACCESS_LEVEL { OPEN.replace("**", "prod/**") } else { OPEN.to_owned() };
        stage.apply(&format!("{open}\n{keys}")).await;
        Self { scanner: basic("scanner", &stage.robot("scanner", &["prod/**:scan"]).await), stage, open }
    }

    async fn apply(&self, keys: &str) {
        self.stage.apply(&format!("{}\n{keys}", self.open)).await;
    }

    async fn plan(&self, keys: &str) -> Plan {
        let cluster = &self.stage.cluster;
        let text = format!("{}\n{keys}", self.open);
        let (plan, record) = cluster.access.management().unwrap().plan_with_record(&text).await.unwrap();
        TestOperator::new(cluster.registries[0].clone()).with_trust(plan, None, record).await.unwrap().into()
    }

    async fn push(&self, name: &str, tag: &str) -> Digest {
        self.stage.cluster.push_image(name, tag, format!("{name}:{tag}").as_bytes()).await.0
    }

    /// Pushes an index of these manifests.
    async fn push_index(&self, name: &str, tag: &str, children: &[Digest]) -> Digest {
        let platform = json!({"os": "linux", "architecture": tag});
        let entry = |digest: &Digest| json!({"mediaType": MANIFEST, "digest": digest.to_string(), "size": 1, "platform": platform});
        let body =
            json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": Vec::from_iter(children.iter().map(entry))})
                .to_string();
        let path = format!("/v2/{name}/manifests/{tag}");
        self.stage.cluster.send(Method::PUT, &path, &[("content-type", INDEX)], body.clone()).await.expect(201);
        digest_of(body.as_bytes())
    }

    async fn pull(&self, name: &str, reference: impl std::fmt::Display) -> Answer {
        self.stage.cluster.get(&format!("/v2/{name}/manifests/{reference}")).await
    }

    async fn post(&self, path: &str, body: Value) -> Answer {
        self.stage.post(&self.scanner, path, body).await
    }

    async fn report(&self, name: &str, digest: Digest, findings: Value) {
        let report = json!({"digest": digest.to_string(), "database": DATABASE, "findings": findings});
        assert_eq!(self.post(&format!("scans/{name}@{digest}"), report).await.expect(200).json()["recorded"], true);
    }

    async fn api(&self, path: &str) -> Value {
        self.stage.cluster.get(&format!("/api/v1/{path}")).await.expect(200).json()
    }

    async fn page(&self, path: &str) -> String {
        String::from_utf8(self.stage.cluster.get(&format!("/ui/{path}")).await.expect(200).body.into()).unwrap()
    }

    fn empty_trash(&self) {
        self.pass(48 * HOUR);
        self.stage.cluster.metadata.apply(Command::PurgeTrash(wire::PurgeTrash { limit: 100 })).unwrap();
    }

    fn keys(&self, table: u8) -> usize {
        self.stage.cluster.metadata.snapshot().keys().filter(|key| key[0] == table).count()
    }

    fn pass(&self, time: Duration) {
        self.stage.cluster.metadata.advance(time).unwrap();
        self.stage.cluster.metadata.advance_wall(time);
    }
}

#[tokio::test]
async fn findings_block_new_pulls_unless_they_are_new_or_excepted() {
    let rule = "trust: [{repositories: 'prod/**', severity: high, fixable: true, newfindings: 72h, exempt: ['@ops', 'robot:ci']}]";
    let site = Site::new(rule).await;
    let (api, web, cluster) =
        (site.push("prod/api", "v1").await, site.push("prod/web", "v1").await, &site.stage.cluster);
    let harmless = [finding("CVE-1", "critical", None), finding("CVE-2", "medium", Some("3.1"))];
    let all = json!([harmless[0], harmless[1], finding("CVE-3", "high", Some("3.2"))]);
    site.report("prod/api", api, all.clone()).await;
    site.report("prod/web", web, json!(harmless)).await;
    let sentence = "blocks this image: CVE-3 (high) in openssl 3.0, fixed in 3.2; see http://registry/ui/prod/api@";
    assert_eq!(blocked(site.pull("prod/api", "v1").await), format!("trust rule 1 {sentence}{api}"));
    cluster.send(Method::HEAD, "/v2/prod/api/manifests/v1", &[], "").await.expect(200);
    let ci = basic("ci", &site.stage.robot("ci", &["prod/**:pull"]).await);
    for (caller, warns) in [(basic("bob", "secret"), true), (ci, true), (site.scanner.clone(), false)] {
        let answer = site.stage.get(&caller, "/v2/prod/api/manifests/v1").await.expect(200);
        assert_eq!(answer.field("warning").contains("for others: CVE-3"), warns);
    }
    blocked(site.stage.get(&basic("ann", "secret"), "/v2/prod/api/manifests/v1").await);

    site.pass(HOUR);
    site.report("prod/web", web, all).await;
    let until = rfc3339(cluster.metadata.view().unwrap().cluster().unwrap().wall + 100 * 3_600_000);
    site.apply(&format!(
        "{rule}\nexceptions: [{{repositories: prod/api, finding: cve-3, until: '{until}', reason: unused}}]"
    ))
    .await;
    for (hours, statuses) in [(71, [200, 200]), (1, [200, 403]), (27, [200, 403]), (1, [403, 403])] {
        site.pass(hours * HOUR);
        assert_eq!([site.pull("prod/api", "v1").await.status, site.pull("prod/web", "v1").await.status], statuses);
    }
    site.apply("trust: [{repositories: 'prod/**', severity: low, mode: warn}]").await;
    let answer = site.pull("prod/api", "v1").await.expect(200);
    assert!(
        answer
            .field("warning")
            .contains("would block this image: CVE-1 (critical) in openssl 3.0, without a fix, and 2 more")
    );
    site.apply("").await;
    assert_eq!(site.pull("prod/api", "v1").await.expect(200).field("warning"), "");
}

#[tokio::test]
async fn only_a_young_image_waits_for_its_first_result_and_only_for_a_scanner_that_may_run() {
    let site = Site::new(
        "trust: [{repositories: prod/api, severity: high}, {repositories: prod/web, severity: high, unscanned: allow}]",
    )
    .await;
    let digest = site.push("prod/api", "v1").await;
    let mut pull = std::pin::pin!(site.pull("prod/api", "v1"));
    assert!(tokio::time::timeout(Duration::from_millis(300), &mut pull).await.is_err());
    site.report("prod/api", digest, json!([])).await;
    pull.await.expect(200);
    site.push("prod/api", "v2").await;
    site.pass(HOUR / 6);
    let old = tokio::time::timeout(Duration::from_secs(15), site.pull("prod/api", "v2")).await.unwrap();
    assert!(blocked(old).contains("not been scanned"));
    site.pass(HOUR);
    site.push("prod/api", "v3").await;
    site.push("prod/web", "v3").await;
    let pulls = async { (site.pull("prod/api", "v3").await, site.pull("prod/web", "v3").await) };
    let (api, web) = tokio::time::timeout(Duration::from_secs(15), pulls).await.unwrap();
    assert!(blocked(api).contains("not been scanned") && web.status == 200);
}

#[tokio::test]
async fn a_plan_names_the_images_that_only_the_new_rules_block() {
    let site = Site::new("trust: [{repositories: prod/old, severity: critical}]").await;
    for (name, severity) in [("prod/old", "critical"), ("prod/api", "critical"), ("prod/web", "low")] {
        site.report(name, site.push(name, "v1").await, json!([finding("CVE-1", severity, None)])).await;
    }
    assert!(site.plan("trust: [{repositories: prod/old, severity: critical}]").await.blocks.is_none());
    let rules =
        "trust: [{repositories: 'prod/**', severity: high, exempt: scanner}, {repositories: none, severity: low}]
exceptions: [{repositories: prod/api, finding: CVE-1, until: 2020-01-01, reason: old}]";
    let Plan { blocks, warnings, .. } = site.plan(rules).await;
    let blocks = blocks.unwrap();
    assert!(blocks.count == 1 && blocks.is_complete && blocks.listed[0].starts_with("prod/api:v1@"), "{blocks:?}");
    let expected =
        ["the robot is called `robot:scanner`", "rule 2 matches no existing repository", "exception 1 has expired"];
    assert!(
        warnings.len() == 3 && warnings.iter().zip(expected).all(|(said, words)| said.contains(words)),
        "{warnings:?}"
    );
}

#[tokio::test]
async fn mistakes_are_named_and_a_policy_survives_being_written_anew() {
    let (site, key) = (Site::new("").await, rcgen::KeyPair::generate().unwrap());
    let keys = format!("keys: {{release: {}}}", json!(key.public_key_pem()));
    let unsupported = rcgen::KeyPair::generate_for(&rcgen::PKCS_ED25519).unwrap().public_key_pem();
    let rule = |fields: &str| format!("{keys}\ntrust: [{{repositories: a, {fields}}}]");
    let exception = |fields: &str| format!("exceptions: [{{repositories: a, {fields}}}]");
    for (text, problem) in [
        (rule("exempt: ann"), "asks for nothing"),
        (rule("severity: critcal"), "unknown value"),
        (rule("severity: high, fixable: maybe"), "unknown value"),
        (rule("severity: high, mode: null"), "unknown value"),
        (rule("severity: high, newfindings: 72"), "not a duration"),
        (rule("severity: high, exempt: $all"), "not a valid name"),
        (rule("signedby: release"), "nobody could sign"),
        (rule("signedby: [], exempt: ann"), "needs 1 to 10"),
        (rule("signedby: relase, exempt: ann"), "has no `relase`"),
        (rule("signedby: release, exempt: ann, unscanned: allow"), "no effect"),
        (exception("digest: 'sha256:12', until: 2030-01-01, reason: x"), "not a whole digest"),
        (exception(&format!("finding: CVE-1, digest: '{}', until: 2030-01-01, reason: x", digest_of(b""))), "both"),
        (format!("blocked: [{{digest: '{}'}}]", digest_of(b"")), "`reason` is missing"),
        (rule("signedby: release, exempt: ann, endoflife: block"), "no effect"),
        ("keys: {ci: {root: a, issuer: b, identity: c}}".to_owned(), "`roots` has no `a`"),
        ("roots: {a: '{}'}".to_owned(), "trusted root"),
        (exception("finding: CVE-1, reason: x"), "must end"),
        (exception("finding: CVE-1, until: never, reason: x"), "must end"),
        (exception("finding: 'CVE-*', until: 2030-01-01, reason: x"), "not a single id"),
        (exception("finding: CVE-1, until: 2030-01-01"), "`reason` is missing"),
        (format!("keys: {{release: {}}}", json!(key.serialize_pem())), "one public key"),
        (format!("keys: {{release: {}}}", json!(unsupported)), "one public key"),
        (format!("keys: {{release: {}}}", json!(key.public_key_pem().repeat(2))), "one public key"),
    ] {
        let mistakes = site.plan(&text).await.mistakes;
        assert!(mistakes.len() == 1 && mistakes[0].problem.contains(problem), "{text}: {mistakes:?}");
    }
    let all = json!({"rules": [], "keys": {"a b": format!("\u{feff}{}", key.public_key_pem().replace('\n', " "))},
        "trust": [{"repositories": "a", "severity": "HIGH", "fixable": true, "newfindings": "36h", "unscanned": "allow",
            "signedby": "a b", "exempt": "@ops", "mode": "warn", "uncovered": "block", "endoflife": "block"}],
        "blocked": [{"digest": digest_of(b"a").to_string(), "reason": "a: b"}],
        "exceptions": [{"repositories": "a", "digest": digest_of(b"b").to_string(), "until": "2030-01-01", "reason": "x"},
            {"repositories": "a", "finding": "CVE-1", "until": "2030-01-01", "reason": "it's \"fine\": {}"}]});
    site.stage.apply(&all.to_string()).await;
    let written = site.stage.cluster.access.management().unwrap().policy().await.unwrap().text;
    assert_eq!(
        crate::auth::document::trust_rules(&written).unwrap(),
        crate::auth::document::trust_rules(&all.to_string()).unwrap()
    );
}
