//! Random documents of the namespace `prod` change nothing outside of it, weaken no rule of the policy, and cost others little.

use super::*;
use crate::auth::Author;
use flotilla_proto::admin::namespaces::ApplyNamespace;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use rustix::time::{ClockId, clock_gettime};
use std::collections::{BTreeMap, BTreeSet};

const REPOSITORIES: [&str; 6] = ["prod/a", "prod/b/c", "prod", "prod2/a", "web/a", "web/prod/a"];
const TAGS: [&str; 4] = ["v1", "pr-1", "pr-2", "main"];
const INSIDE: [&str; 5] = ["prod/**", "prod/*", "prod/a", "prod/b/**", "prod/**a"];
const ESCAPES: [&str; 9] =
    ["**", "prod", "prod**", "prod*/a", "*/a", "web/**", "prod/../web/a", "**/prod/a", "{user}/**"];

struct Writer {
    random: StdRng,
    digests: Vec<String>,
}

impl Writer {
    fn new() -> Self {
        let seed = std::env::var("FLOTILLA_SEED").map_or_else(|_| rand::random(), |seed| seed.parse().unwrap());
        println!("FLOTILLA_SEED={seed}");
        Self { random: StdRng::seed_from_u64(seed), digests: Vec::new() }
    }

    fn one<T: Clone>(&mut self, choices: &[T]) -> T {
        choices.choose(&mut self.random).unwrap().clone()
    }

    /// Up to two items. A share `wide` of them has a pattern that leaves the namespace.
    fn list(&mut self, wide: f64, item: impl Fn(&mut Self) -> Value) -> Value {
        let length = self.random.random_range(0..=2);
        let mut with_pattern = || {
            let patterns: &[&str] = if self.random.random_bool(wide) { &ESCAPES } else { &INSIDE };
            let mut item = item(self);
            item["repositories"] = self.one(patterns).into();
            item
        };
        (0..length).map(|_| with_pattern()).collect()
    }

    fn document(&mut self, wide: f64) -> Value {
        let until = rfc3339(flotilla_metadata::clock::wall_ms() + 30 * 86_400_000)[..10].to_owned();
        let digest = self.one(&self.digests.clone());
        let path = if self.random.random_bool(wide) { "web" } else { self.one(&["prod", "prod/a"]) };
        json!({
            "rules": self.list(wide, |it| json!({
                "users": it.one(&["bob", "@ops", "$authenticated", "$all"]), "rights": it.one(&["pull", "pull", "push", "delete", "manage", "own"]),
            })),
            "immutable": self.list(wide, |it| json!({"tags": it.one(&["v*", "*1"]), "except": it.one(&["v1", "none"])})),
            "retention": self.list(wide, |it| {
                let (key, value) = it.one(&[("last", json!(1)), ("last", json!(3)), ("pushed", json!("1h")), ("pushed", json!("9d"))]);
                json!({"tags": it.one(&["*", "pr-*"]), "except": it.one(&["pr-1", "none"]), key: value})
            }),
            "quotas": [{"namespace": path, "bytes": self.one(&["1MiB", "2MiB", "3MiB"])}],
            "trust": self.list(wide, |it| json!({
                "severity": it.one(&["low", "high", "critical"]), "mode": it.one(&["block", "block", "warn"]), "exempt": it.one(&["ann", "bob", "bob"]),
            })),
            "exceptions": self.list(wide, |it| {
                let (key, value) = it.one(&[("finding", "CVE-2099-0001"), ("digest", &digest)]);
                json!({key: value, "until": until, "reason": "tests"})
            }),
            "blocked": [{"digest": self.one(&self.digests.clone()), "reason": "tests"}],
        })
    }

    /// Rules for `prod` near the limits, or beyond them. Some apply to everybody.
    fn costly_rules(&mut self) -> Value {
        let long = format!("prod/**{}*N", "a*".repeat(110));
        let pattern = self.one(&["prod/N", "prod/*N*", "prod/{u}/N", &long]);
        let user = self.one(&["uN", "@ldap:N", "{u}", "@ldap:{u}", "bob", "$authenticated"]);
        let numbered = |text: &str, count| Vec::from_iter((0..count).map(|n: usize| text.replace('N', &n.to_string())));

        let rule = json!({
            "repositories": numbered(pattern, self.one(&[1, 5, 100, 100, 3_000])),
            "users": numbered(user, self.one(&[1, 5, 3_000])),
            "rights": self.one(&["pull", "manage"]),
        });
        let most_copies = (50_000 / rule.to_string().len()).max(1);
        json!({"rules": vec![rule; self.one(&[1, most_copies])]})
    }
}

/// All that the rules say about a repository.
#[derive(Debug, Default, PartialEq)]
struct Effects {
    rights: BTreeSet<String>,
    immutable: BTreeSet<&'static str>,
    blocked: BTreeSet<&'static str>,
    quotas: BTreeMap<String, u64>,
    /// The tags that retention names, each with true if it goes.
    goes: BTreeMap<String, bool>,
}

impl Site {
    async fn effects(&self, repository: &str) -> Effects {
        let (cluster, name) = (&self.stage.cluster, repository.parse().unwrap());
        let mut effects = Effects::default();
        let policy = cluster.access.newest_policy();
        for authorization in [None, Some(basic("bob", "secret"))] {
            let caller = cluster.access.caller(authorization.as_deref(), None).await.unwrap();
            let who = caller.name().unwrap_or("anonymous");
            effects.rights.extend(policy.permitted(&caller, &name).iter().map(|right| format!("{who} {right:?}")));
            effects.rights.extend(
                policy.listing(&caller).filter(|all| all.scope().contains(repository)).map(|_| format!("{who} lists")),
            );
        }
        let view = cluster.metadata.view().unwrap();
        let rules = cluster.registries[0].rules(&view, repository).unwrap();
        for tag in TAGS {
            effects.immutable.extend(rules.immutable(&view, repository, tag).map(|_| tag));
            let answer = self.stage.get(&basic("ann", "secret"), &format!("/v2/{repository}/manifests/{tag}")).await;
            if answer.status != 200 {
                blocked(answer);
                effects.blocked.insert(tag);
            }
        }
        effects.quotas.extend(rules.quotas_of(repository).into_iter().map(|quota| (quota.namespace, quota.bytes)));
        let decisions =
            rules.decisions(&view, (repository, &view.repository(&name).unwrap().unwrap()), &|_| true).unwrap();
        effects.goes.extend(
            decisions.iter().map(|decision| (decision.tag.name.clone(), decision.is_due(view.mono().unwrap()))),
        );
        effects
    }

    async fn apply_document(&self, text: String) -> Result<Plan, crate::auth::Error> {
        let management = self.stage.cluster.access.management().unwrap();
        let plan = management.plan_namespace("prod", &text, Author::Operator).await.unwrap().plan;
        let removes = plan.removals.and_then(|removals| removals.number);
        let request = ApplyNamespace { namespace: "prod".to_owned(), text, replaces: plan.version, removes };
        management.apply_namespace(request, None, Author::Operator).await
    }

    /// The median CPU time of the process for a request of bob. A `#` in its path becomes a new name each time.
    async fn cost(&self, path: &str) -> Duration {
        let cpu_time = || Duration::try_from(clock_gettime(ClockId::ProcessCPUTime)).unwrap();
        let mut times = Vec::new();
        for number in 0..21 {
            let before = cpu_time();
            let answer = self.stage.get(&basic("bob", "secret"), &path.replace('#', &number.to_string())).await;
            times.push(cpu_time().saturating_sub(before));
            answer.expect(200);
        }
        times.sort();
        times[times.len() / 2]
    }
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "measures CPU time: use --release")]
async fn no_document_makes_the_requests_of_another_team_much_dearer() {
    let mut writer = Writer::new();
    let [plain, burdened] = [Site::new("").await, Site::new("").await];
    for site in [&plain, &burdened] {
        for repository in REPOSITORIES {
            site.push(repository, "v1").await;
        }
        site.stage.apply("rules: [{repositories: 'web/**', users: bob, rights: own}]").await;
    }

    let mut accepted = 0;
    while accepted < 20 {
        let document = writer.costly_rules().to_string();
        if burdened.apply_document(document.clone()).await.is_err() {
            continue;
        }
        accepted += 1;

        for path in [
            "/v2/web/a/manifests/v1",
            "/auth/token?scope=repository:web/#:push",
            "/v2/_catalog",
            "/api/v1/repositories",
            "/api/v1/robots",
        ] {
            let ratio = burdened.cost(path).await.div_duration_f64(plain.cost(path).await);
            println!("{ratio:.1} {path}");
            assert!(ratio < 5.0, "{path} is {ratio:.1} times as dear under {document:.600}");
        }
    }
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
async fn no_owner_reaches_beyond_the_namespace_or_weakens_the_policy() {
    let site = Site::new("").await;
    let mut writer = Writer::new();
    for tag in TAGS {
        // All repositories have the same images.
        for repository in REPOSITORIES {
            let digest = site.stage.cluster.push_image(repository, tag, tag.as_bytes()).await.0;
            writer.digests.push(digest.to_string());
            if repository.starts_with("prod/") {
                site.report(repository, digest, json!([finding("CVE-2099-0001", "high", None)])).await;
            }
        }
    }
    site.pass(48 * HOUR);
    let management = site.stage.cluster.access.management().unwrap();
    let mut changes = [0; 5];
    for _ in 0..60 {
        site.apply_document("rules: []".to_owned()).await.unwrap();
        let mut policy = writer.document(0.3);
        policy["groups"] = json!({"ops": ["bob"]});
        policy["rules"].as_array_mut().unwrap().push(json!({"repositories": "**", "users": "ann", "rights": "pull"}));
        let plan = management.plan(&policy.to_string()).await.unwrap();
        if !plan.mistakes.is_empty() {
            continue;
        }
        management
            .apply(None, &policy.to_string(), plan.version, plan.removals.and_then(|removals| removals.number))
            .await
            .unwrap();
        let mut without = Vec::new();
        for repository in REPOSITORIES {
            without.push(site.effects(repository).await);
        }
        for _ in 0..12 {
            let document = writer.document(0.05);
            if site.apply_document(document.to_string()).await.is_err() {
                continue;
            }
            for (repository, before) in REPOSITORIES.into_iter().zip(&without) {
                let after = site.effects(repository).await;
                let case = format!("{repository}\n{policy}\n{document}\n{before:?}\n{after:?}");
                assert!(repository.starts_with("prod/") || after == *before, "{case}");
                assert!(after.rights.is_superset(&before.rights), "{case}");
                assert!(after.rights.difference(&before.rights).all(|right| right.starts_with("bob")), "{case}");
                assert!(
                    after.immutable.is_superset(&before.immutable) && after.blocked.is_superset(&before.blocked),
                    "{case}"
                );
                assert!(before.quotas.iter().all(|(path, bytes)| after.quotas[path] <= *bytes), "{case}");
                let is_kept = |tag: &str| before.goes.get(tag) == Some(&false) || before.immutable.contains(tag);
                assert!(!after.goes.iter().any(|(tag, goes)| *goes && is_kept(tag)), "{case}");
                let differs = [
                    after.rights != before.rights,
                    after.immutable != before.immutable,
                    after.blocked != before.blocked,
                    after.quotas != before.quotas,
                    after.goes.iter().any(|(tag, goes)| *goes && !before.goes.contains_key(tag)),
                ];
                changes.iter_mut().zip(differs).for_each(|(count, differs)| *count += usize::from(differs));
            }
        }
    }
    println!("changes of each kind: {changes:?}");
    assert!(!changes.contains(&0), "the documents had too little effect");
    site.stage.is_consistent();
}

#[tokio::test]
async fn a_plan_says_which_rule_of_the_policy_overrides_that_of_an_owner() {
    let site = Site::new("").await;
    for number in 0..4 {
        site.push("prod/a", &format!("pr-{number}")).await;
    }
    let rule = |keeps: &str| format!("retention: [{{repositories: 'prod/**', tags: 'pr-*', {keeps}}}]");
    let management = site.stage.cluster.access.management().unwrap();
    site.apply(&rule("last: 10")).await;

    for (keeps, expected) in [("last: 1", Some("rule 1 of the policy keeps 3 tags")), ("last: 20", None)] {
        let warnings = management.plan_namespace("prod", &rule(keeps), Author::Operator).await.unwrap().plan.warnings;
        assert_eq!(warnings.len(), usize::from(expected.is_some()), "{warnings:?}");
        assert!(expected.is_none_or(|words| warnings[0].to_string().contains(words)), "{warnings:?}");
    }
}
