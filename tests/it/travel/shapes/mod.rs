//! A property test for content. Each seed makes images of unusual but legal shapes (`generate`), and each test sends them along one
//! route. Afterwards the result must serve what was pushed (`model`), or the operation must have reported what is missing.
//!
//! All seeds of a test share its nodes, and the name of a repository tells its seed. `FLOTILLA_CONTENT_SEEDS` sets their number, and
//! `FLOTILLA_CONTENT_SEED` runs a single one.

mod generate;
mod model;
mod purges;

use super::*;
use flotilla_proto::oci::attachment::named_after;
use generate::Round;
use model::{Fact, Model, Repository};
use std::{collections::BTreeSet, ops::RangeInclusive};

const SEEDS: u64 = 16;
const ACCEPTS_SPARSE: &str = "validation: {manifests: {indexes: {platforms: none}}}\n";

fn seeds() -> RangeInclusive<u64> {
    let number = |variable: &str| std::env::var(variable).ok().map(|text| text.parse::<u64>().unwrap());
    match number("FLOTILLA_CONTENT_SEED") {
        Some(seed) => seed..=seed,
        None => 1..=number("FLOTILLA_CONTENT_SEEDS").unwrap_or(SEEDS),
    }
}

fn model() -> Model {
    Model::of(seeds())
}

async fn registry(sections: &str) -> Cluster {
    Cluster::builder().nodes(1).sections(&format!("{ACCEPTS_SPARSE}{sections}")).start().await.unwrap()
}

async fn filled(model: &Model) -> Cluster {
    let source = registry("").await;
    model.push_all(&source.client()).await;
    source
}

#[track_caller]
fn assert_none(violations: &[String]) {
    assert!(violations.is_empty(), "{} violations:\n{}", violations.len(), violations.join("\n"));
}

/// Runs `flotillactl`. The error has all that it printed.
async fn run(node: &Node, arguments: &[&str]) -> Result<(), String> {
    let ended = node.operate(arguments, LIMIT).await.unwrap();
    let printed = String::from_utf8_lossy(&[ended.stdout, ended.stderr].concat()).into_owned();
    ended.status.success().then_some(()).ok_or_else(|| format!("{}: {printed}", arguments.join(" ")))
}

/// `direction` is `to` or `from`. `expected` is what the target must have.
async fn replicate(direction: &str, is_foreign: bool, more: Value, expected: fn(&Repository) -> BTreeSet<Fact>) {
    let model = model();
    let other = registry("").await;
    let front = foreign(&other.nodes[0], |_| None).await;
    let address = if is_foreign { &front.address } else { &other.nodes[0].http };
    let rule = with(json!({"name": "west", direction: format!("http://{address}"), "repositories": ["**"]}), &more);
    let own = registry(&format!("replication: {}\n", json!({"rules": [rule]}))).await;
    let (source, target) = if direction == "to" { (&own, &other) } else { (&other, &own) };

    // The rule has more to copy with each seed.
    let limit = LIMIT / 2 * (seeds().count() as u64).div_ceil(SEEDS) as u32;
    let is_idle = || async { first_rule(&own.nodes[0]).await.filter(|rule| rule["waiting"] == 0) };
    for round in [Round::First, Round::Second] {
        model.push(&source.client(), round).await;
        begin_comparison(&own.nodes[0]).await;
        wait_for("the rule to end", limit, is_idle).await;
    }
    assert_none(&model.violations(&target.client(), "", expected).await);
}

#[tokio::test]
async fn a_replica_gets_everything_by_a_push_rule() {
    replicate("to", false, json!({}), Repository::everything).await;
}

#[tokio::test]
async fn a_replica_gets_everything_by_a_pull_rule() {
    replicate("from", false, json!({}), Repository::everything).await;
}

#[tokio::test]
async fn a_replica_gets_everything_by_a_rule_that_filters_tags() {
    replicate("to", false, json!({"except": ["no-such-tag"]}), Repository::everything).await;
}

#[tokio::test]
async fn a_standby_gets_everything() {
    replicate("to", false, json!({"failover": true}), Repository::everything).await;
}

#[tokio::test]
async fn a_foreign_target_gets_everything() {
    replicate("to", true, json!({}), Repository::everything).await;
}

/// The distribution API cannot list untagged manifests.
#[tokio::test]
async fn a_mirror_of_a_foreign_registry_gets_all_that_tags_reach() {
    replicate("from", true, json!({}), Repository::tagged).await;
}

#[tokio::test]
async fn copy_and_promotion_bring_all_that_a_tag_reaches() {
    let model = model();
    let (source, target) = tokio::join!(registry(""), registry(""));
    let node = &source.nodes[0];
    let client = source.client();
    model.push_all(&client).await;

    let mut violations = Vec::new();
    for (name, repository) in &model.repositories {
        for tag in repository.tags.keys() {
            let [from, to] = [node, &target.nodes[0]].map(|node| format!("{}/{name}:{tag}", node.http));
            violations.extend(run(node, &["copy", &from, &to]).await.err());
            violations.extend(run(node, &["tag", &format!("{name}:{tag}"), &format!("prod/{name}:{tag}")]).await.err());
        }
    }
    violations.extend(model.violations(&target.client(), "", Repository::tagged).await);
    violations.extend(model.violations(&client, "prod/", Repository::tagged).await);
    assert_none(&violations);
}

#[tokio::test]
async fn a_copy_to_a_target_without_sparse_indexes_is_whole_or_names_the_setting() {
    let model = model();
    let (source, strict) = tokio::join!(filled(&model), alone());
    let node = &source.nodes[0];

    let mut violations = Vec::new();
    for (name, repository) in &model.repositories {
        for (tag, digest) in &repository.tags {
            let [from, to] = [node, &strict.nodes[0]].map(|node| format!("{}/{name}:{tag}", node.http));
            match (run(node, &["copy", &from, &to]).await, repository.is_sparse(*digest)) {
                (Err(report), true) if report.contains("validation.manifests.indexes.platforms") => {}
                (Err(report), _) => violations.push(report),
                (Ok(()), true) => violations.push(format!("{name}:{tag} is sparse, and its copy succeeds")),
                (Ok(()), false) => {
                    for fact in repository.reached_from(vec![*digest]) {
                        violations.extend(fact.check(&strict.client(), name).await.err());
                    }
                }
            }
        }
    }
    assert_none(&violations);
}

/// Exports all tags of some repositories to `path`, and imports that below `prefix`. Returns the reports of failed commands.
async fn carry(source: &Node, names: &[&String], path: &str, target: &Node, prefix: &str) -> Vec<String> {
    let names: Vec<String> = names.iter().map(|name| format!("{}/{name}", source.http)).collect();
    let export = ["export", "--all-tags", "-o", path].into_iter().chain(names.iter().map(String::as_str));
    let exported = run(source, &Vec::from_iter(export)).await;
    let imported = run(source, &["import", path, &format!("{}/{prefix}", target.http)]).await;
    exported.err().into_iter().chain(imported.err()).collect()
}

#[tokio::test]
async fn export_and_import_bring_all_tags() {
    let model = model();
    let (source, target) = tokio::join!(filled(&model), registry(""));
    let apps = Vec::from_iter(model.repositories.keys().filter(|name| name.ends_with("/app")));
    let folder = format!("{}/layout/", source.dir().display());

    let mut violations = carry(&source.nodes[0], &apps, &folder, &target.nodes[0], "").await;
    for name in apps {
        let app = &model.repositories[name];
        for fact in app.without_lists(app.tagged()) {
            violations.extend(fact.check(&target.client(), name).await.err());
        }
    }
    assert_none(&violations);
}

#[tokio::test]
async fn export_and_import_bring_the_signatures_in_another_repository() {
    let model = model();
    let (source, target) = tokio::join!(filled(&model), registry(""));
    let file = format!("{}/seed.tar", source.dir().display());
    let names = Vec::from_iter(model.repositories.keys());

    let mut violations = Vec::new();
    for of_one_seed in names.chunk_by(|one, other| one.split('/').next() == other.split('/').next()) {
        violations.extend(carry(&source.nodes[0], of_one_seed, &file, &target.nodes[0], "vendor").await);
    }
    // A layout does not record the repository of a referrer, so the target lists those of both repositories.
    let expected = |repository: &Repository| {
        let mut facts = repository.without_lists(repository.everything());
        facts.retain(|fact| !matches!(fact, Fact::Referrers(..)));
        facts
    };
    violations.extend(model.violations(&target.client(), "vendor/", expected).await);
    assert_none(&violations);
}

#[tokio::test]
async fn the_pull_through_cache_serves_everything() {
    let model = model();
    let upstream = filled(&model).await;
    let cache = registry(&format!("proxy: {{remoteurl: 'http://{}'}}\n", upstream.nodes[0].http)).await;
    for _cold_and_warm in 0..2 {
        assert_none(&model.violations(&cache.client(), "", Repository::everything).await);
    }
}

#[tokio::test]
async fn garbage_collection_deletes_nothing_that_is_reached() {
    let model = model();
    let gc = "gc: {unsafedelays: true, grace: 2s, promise: 1s, deletedelay: 1s, deleteuntagged: 2s, breaker: 'off'}\n";
    let cluster = registry(gc).await;
    let (node, client) = (&cluster.nodes[0], cluster.client());

    // The pushes take longer than this grace period. The untagged image comes last, so all else is due before it.
    node.ask(&["gc", "pause", "pushes"]).await;
    model.push_all(&client).await;
    let layer = push_large(&client, "unused", "v1", 1, 10).await;
    delete(&client, "unused", "v1").await;
    node.ask(&["gc", "resume"]).await;
    wait_for("the layer of the untagged image to be collected", LIMIT, || async {
        node.ask(&["gc", "run"]).await;
        (!printed(node, &format!("why {layer}")).await.contains("unused")).then_some(())
    })
    .await;

    assert_none(&model.violations(&client, "", Repository::everything).await);
    node.ask(&["verify"]).await;
}

#[tokio::test]
async fn an_untagged_rule_plans_to_delete_nothing_that_is_reached() {
    let model = model();
    let cluster = filled(&model).await;
    let client = cluster.client();
    let untagged = client.push_image("unused", "v1", "unused").await.unwrap();
    delete(&client, "unused", "v1").await;

    let file = cluster.dir().join("policy.yml").display().to_string();
    std::fs::write(&file, "rules: []\nretention: [{repositories: '**', untagged: 7d}]").unwrap();
    let plan = cluster.nodes[0].ask(&["policy", "plan", &file, "--json"]).await;
    assert!(plan.contains(&untagged), "{plan}");
    let facts =
        model.repositories.iter().flat_map(|(name, it)| it.everything().into_iter().map(move |fact| (name, fact)));
    let planned =
        facts.filter(|(_, fact)| matches!(fact, Fact::Manifest(digest) if plan.contains(&digest.to_string())));
    assert_none(&Vec::from_iter(planned.map(|(name, fact)| format!("{name}: the plan deletes {fact:?}"))));
}

#[tokio::test]
async fn an_undelete_brings_back_all_that_was_deleted() {
    let model = model();
    let cluster = filled(&model).await;
    let node = &cluster.nodes[0];

    let mut violations = Vec::new();
    for (name, repository) in &model.repositories {
        let is_image = |tag: &str, target| named_after(tag).is_none_or(|named| named == target);
        for (tag, _) in repository.tags.iter().filter(|(tag, target)| is_image(tag, **target)) {
            let image = format!("{name}:{tag}");
            violations.extend(run(node, &["delete", "--image", &image]).await.err());
            assert_eq!(pull(&cluster.client(), name, tag).await, 404, "{violations:?}");
            violations.extend(run(node, &["undelete", &image]).await.err());
        }
        violations.extend(run(node, &["repository", "delete", name, "--yes"]).await.err());
        violations.extend(run(node, &["repository", "undelete", name]).await.err());
    }
    violations.extend(model.violations(&cluster.client(), "", Repository::everything).await);
    assert_none(&violations);
    node.ask(&["verify"]).await;
}

#[tokio::test]
async fn a_restore_brings_back_everything() {
    let model = model();
    let mut cluster = filled(&model).await;
    cluster.nodes[0].stop().await.unwrap();
    cluster.wipe(0).unwrap();
    let (code, printed) = cluster.nodes[0].command("restore", &[]).await;
    assert_eq!(code, 0, "{printed}");
    cluster.restart(0).await.unwrap();
    assert_none(&model.violations(&cluster.client(), "", Repository::everything).await);
}
