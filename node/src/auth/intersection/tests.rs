use super::*;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

fn record(namespace: Option<&str>, text: &str) -> wire::Policy {
    Document::read_for(namespace, text).unwrap_or_else(|mistakes| panic!("{text}: {mistakes:?}")).record(text, 1)
}

fn permissions(policy: &str, pay: &str) -> Permissions {
    Permissions {
        policy: record(None, policy),
        documents: [("pay".to_owned(), record(Some("pay"), pay))].into(),
        sources_of_people: ["ldap".to_owned()].into(),
    }
}

/// The result is read back from its texts, as after `policy get` and `policy apply`.
fn intersection(own: &Permissions, other: &Permissions) -> Permissions {
    let mut result = own.clone();
    for Reduced { namespace, record: reduced, .. } in own.intersect(other) {
        let read_back = record(namespace.as_deref(), &reduced.text);
        match namespace {
            Some(name) => _ = result.documents.insert(name, read_back),
            None => result.policy = read_back,
        }
    }
    result
}

const CALLERS: [&str; 5] = ["$all", "ann", "bob", "eve", "@ldap:team-pay"];
const REPOSITORIES: [&str; 4] = ["pay/api", "pay/web", "ops/api", "ann/api"];

/// Everything that the callers above may do.
fn allowed(permissions: &Permissions) -> BTreeSet<String> {
    let rules = permissions.rules();
    let mut allowed = BTreeSet::new();
    for caller in CALLERS {
        let meant = super::rules::Callers::of(caller, &permissions.sources_of_people);
        allowed.extend(rules.is_admin(meant.as_identity()).then(|| format!("{caller} admin")));
        for repository in REPOSITORIES {
            for right in [Right::Pull, Right::Push, Right::Delete, Right::Own] {
                for reason in rules.reasons(meant.as_identity(), right, repository) {
                    let tags: &[&str] = if reason.holds_for_all_tags(right) { &["v1", "dev"] } else { &["dev"] };
                    allowed.extend(tags.iter().map(|tag| format!("{caller} {} {repository}:{tag}", right.as_str())));
                }
            }
        }
    }
    allowed
}

fn some<'a>(rng: &mut StdRng, choices: &[&'a str]) -> Vec<&'a str> {
    let count = rng.random_range(1..=2);
    choices.choose_multiple(rng, count).copied().collect()
}

fn random_rule(rng: &mut StdRng, patterns: &[&str]) -> Value {
    let users = some(rng, &["ann", "bob", "@dev", "@ops", "@ldap:team-pay"]);
    let (repositories, rights) = (some(rng, patterns), some(rng, &["pull", "push", "delete"]));
    match rng.random_range(0..8) {
        0 => json!({"repositories": repositories, "users": "$all", "rights": "pull"}),
        1 => json!({"repositories": repositories, "users": "$authenticated", "rights": rights}),
        2 => json!({"repositories": "pay/**", "users": users, "rights": "own"}),
        3 => json!({"repositories": repositories, "users": users, "rights": "push", "tags": "dev"}),
        4 if patterns.contains(&"**") => {
            json!({"repositories": "{name}/**", "users": some(rng, &["{name}", "@ldap:team-{name}"]), "rights": rights})
        }
        _ => json!({"repositories": repositories, "users": users, "rights": rights}),
    }
}

fn random_permissions(rng: &mut StdRng) -> Permissions {
    let rules = Vec::from_iter((0..3).map(|_| random_rule(rng, &["**", "pay/**", "pay/api", "*/api"])));
    let groups = json!({"dev": some(rng, &["ann", "bob", "@ops"]), "ops": some(rng, &["bob", "eve", "@dev"])});
    let policy = json!({
        "rules": rules, "groups": groups, "admins": some(rng, &["ann", "@dev", "@ops"]), "owners": {"public": rng.random_bool(0.5)},
    });
    let pay = json!({"rules": [random_rule(rng, &["pay/**", "pay/api"])]});
    permissions(&policy.to_string(), &pay.to_string())
}

#[test]
fn the_result_never_allows_more_than_either_state() {
    for seed in 0..2_000 {
        let mut rng = StdRng::seed_from_u64(seed);
        let (own, mut other) = (random_permissions(&mut rng), random_permissions(&mut rng));
        assert!(own.intersect(&own).is_empty(), "seed {seed}");

        // Most changes leave some rules as they are.
        other.policy.rules.extend(own.policy.rules.iter().filter(|_| rng.random_bool(0.5)).cloned());
        let by_both = &allowed(&own) & &allowed(&other);
        let too_much = &allowed(&intersection(&own, &other)) - &by_both;
        assert!(too_much.is_empty(), "seed {seed}: {too_much:?}");
    }
}

#[test]
fn everyday_edits_take_away_nothing_else() {
    let policy = |groups: &str, rules: &str| permissions(&format!("groups: {groups}\nrules: {rules}"), "rules: []");
    let rule = |repositories: &str, users: &str, rights: &str| {
        format!("[{{repositories: {repositories}, users: {users}, rights: {rights}}}]")
    };
    let before = policy("{dev: [ann, bob]}", &rule("'pay/**'", "['@dev', eve]", "[push, delete]"));
    for after in [
        policy("{dev: [ann]}", &rule("'pay/**'", "['@dev', eve]", "[push, delete]")),
        policy("{dev: [ann, bob]}", &rule("'pay/**'", "'@dev'", "[push, delete]")),
        policy("{dev: [ann, bob]}", &rule("'pay/**'", "['@dev', eve]", "pull")),
        policy("{dev: [ann, bob]}", &rule("pay/api", "['@dev', eve]", "[push, delete]")),
        policy("{devs: [ann, bob]}", &rule("'**'", "['@devs', eve]", "push")),
        policy("{}", &rule("'**'", "$authenticated", "[push, delete]")),
        policy("{dev: [ann], ops: [bob]}", &rule("'pay/**'", "['@dev', '@ops']", "push")),
        policy("{}", &rule("'**'", "$all", "pull")),
        permissions("rules: []", &format!("rules: {}", rule("'pay/**'", "[ann, eve]", "push"))),
    ] {
        let by_both = &allowed(&before) & &allowed(&after);
        assert_eq!(allowed(&intersection(&before, &after)), by_both, "{}", after.policy.text);
    }
}

#[test]
fn narrower_users_tags_and_roles_are_kept() {
    let before = "admins: [ann]\nrules: [{repositories: '**', users: $authenticated, rights: push, tags: [dev, rc]}]";
    let after =
        "auditors: [ann]\nrules: [{repositories: '**', users: ['@ldap:team-pay', 'ci:job'], rights: push, tags: dev}]";
    let result = intersection(&permissions(before, "rules: []"), &permissions(after, "rules: []")).policy;

    let expected = "auditors: [ann]\nrules: [{repositories: '**', users: '@ldap:team-pay', rights: push, tags: dev}]";
    assert_eq!(lines(&result), lines(&record(None, expected)));
}

#[test]
fn a_robot_keeps_the_secrets_and_permissions_of_both_records() {
    let secret =
        |byte: u8, until_mono| wire::RobotSecret { hash: vec![byte; 32].into(), until_mono, ..Default::default() };
    let cluster = wire::Cluster { mono: 1_000, ..Default::default() };
    let mut robot = wire::Robot {
        allow: vec!["pay/**:pull,push".to_owned(), "ops/**:pull".to_owned()],
        secret: Some(secret(2, None)),
        former: Some(secret(1, Some(2_000))),
        ..Default::default()
    };
    let rotated = wire::Robot {
        allow: vec!["**:pull".to_owned(), "pay/api:push,delete".to_owned()],
        secret: Some(secret(3, None)),
        former: Some(secret(2, Some(9_500))),
        ..Default::default()
    };

    assert_eq!(intersect_robot(&mut robot, &cluster, &rotated, 9_000).len(), 3);
    assert_eq!(robot.allow, ["pay/**:pull", "ops/**:pull", "pay/api:push"]);
    assert_eq!(robot.secret, Some(secret(2, Some(1_500))));
    assert_eq!(robot.former.unwrap().until_mono, Some(0));
}

#[test]
fn a_withdrawn_signer_or_exception_does_not_return() {
    let [old, new] = [(); 2].map(|()| rcgen::KeyPair::generate().unwrap().public_key_pem());
    let exception =
        json!({"repositories": ["pay/**"], "finding": "CVE-2026-1", "until": "2030-01-01", "reason": "unused"});
    let state = |first_key: &str, signers_of_pay: &[&str], exceptions: &[&Value]| {
        let rules = [
            json!({"repositories": ["pay/**"], "severity": "high", "signedby": signers_of_pay, "exempt": ["ann"]}),
            json!({"repositories": ["web/**"], "signedby": ["second"], "exempt": ["ann"]}),
        ];
        let keys = json!({"first": first_key, "second": new});
        permissions(
            &json!({"rules": [], "keys": keys, "trust": rules, "exceptions": exceptions}).to_string(),
            "rules: []",
        )
    };
    let trust = |permissions: &Permissions| permissions.policy.trust.clone().unwrap();
    let signers =
        |own, other| Vec::from_iter(trust(&intersection(own, other)).rules.iter().map(|it| it.signed_by.join(",")));

    let only_old = state(&old, &["first"], &[&exception]);
    let both = state(&old, &["first", "second"], &[]);
    let old_is_unused = state(&old, &["second"], &[]);
    let old_is_replaced = state(&new, &["first"], &[]);
    assert_eq!(signers(&both, &old_is_unused), ["second", "second"]);
    assert_eq!(signers(&only_old, &old_is_replaced), ["revoked", "second"]);
    assert_eq!(signers(&only_old, &both), ["first", "second"]);
    assert!(trust(&intersection(&only_old, &both)).exceptions.is_empty());

    // A standby repeats the intersection, and must come to rest.
    assert!(intersection(&only_old, &old_is_replaced).intersect(&old_is_replaced).is_empty());
    for other in [&only_old, &permissions("rules: []", "rules: []")] {
        assert_eq!(trust(&intersection(&only_old, other)), trust(&only_old));
    }
}
