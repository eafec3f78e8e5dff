//! A policy in its second version. The archive also has the first one.

use super::*;

pub(super) const FIRST: &str = r#"# Each team pushes to its own namespace.
groups:
  release: ["oidc:carl"]
rules:
  - {repositories: ["ci/**", "kept/**", "old/**", "prod/**", "shared/**"], users: [$all], rights: [push, delete]}
  - {repositories: ["{team}/**"], users: ["@oidc:team-{team}", "@ci:{team}"], rights: [push]}
  - {repositories: ["pay/**"], users: ["@release", admin], rights: [delete, manage]}
"#;
/// The keys that the second version adds.
const ADDED: &str = r#"immutable:
  - {repositories: ["kept/**"], tags: ["v*"]}
retention:
  - {repositories: ["ci/**"], tags: ["build-*"], last: 2}
  - {repositories: ["kept/**"], tags: [latest], pushed: 14d, pulled: 30d}
quotas:
  - {namespace: kept/full, bytes: 10}
undo: 30d
trust:
  - {repositories: ["prod/**"], severity: critical}
exceptions:
  - {repositories: [prod/excepted], finding: CVE-2099-0001, until: 2999-01-01, reason: not reachable}
"#;

/// Writes a policy to a file, and returns its name for `flotillactl`.
pub(super) fn write(site: &Registry, text: &str) -> String {
    let file = site.scratch_file("policy");
    fs::write(&file, text).unwrap();
    file.file_name().unwrap().display().to_string()
}

pub(super) async fn apply_first(site: &Site) {
    site.run(&format!("policy apply {}", write(site, FIRST))).await;
    site.push("kept/app", "v1", "released").await;
}

pub(super) async fn apply_second(site: &Site) {
    site.run(&format!("policy apply {} --remove 2", write(site, &format!("{FIRST}{ADDED}")))).await;
}

async fn assert_in_force(site: &Site, version: u64, text: &str) {
    let policy = site.ask("policy get").await;
    assert_eq!(policy["version"], version);
    assert!(policy["text"].as_str().unwrap().ends_with(text), "{policy}");
    site.get("/v2/pay/api/tags/list").await.expect(401).unwrap();
    assert_eq!(site.ask("access check oidc:carl pay/api delete").await["allowed"], true);
    assert_eq!(site.ask("access check oidc:ann pay/api delete").await["allowed"], false);
}

pub(super) async fn check_first(site: &Site) {
    assert_in_force(site, 1, FIRST).await;
    site.push("kept/app", "v1", "not immutable yet").await;
}

/// Checks the second version, and replaces it with a third.
pub(super) async fn check(site: &Site) {
    assert_in_force(site, 2, &format!("{FIRST}{ADDED}")).await;
    for (repository, reason) in [("kept/app", "is immutable"), ("kept/full", "quota")] {
        let refusal = site.node().client().push_image(repository, "v1", "other").await.unwrap_err();
        assert!(refusal.to_string().contains(reason), "{refusal}");
    }
    site.run(&format!("policy apply {}", write(site, &format!("version: 2\n{FIRST}")))).await;
    assert_in_force(site, 3, FIRST).await;
}
