//! Tests of the policy as a document, and of its way into force.

use super::{document::Document, robots::Manager, *};
use crate::{
    config::from_yaml,
    metadata::{Command, local::LocalStore},
};
use flotilla_proto::{
    admin::access::{CheckAccess, CreateRobot},
    metadata::FEATURE_LEVEL,
    wire::metadata as wire,
};
use std::sync::Arc;

const FIRST: &str =
    "# Ours\ngroups: {team-pay: [ann]}\nrules:\n  - {repositories: '{t}/**', users: '@team-{t}', rights: push} # why\n";

fn open_registry(level: u32) -> Access {
    let metadata = Arc::new(LocalStore::new());
    metadata.apply(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level })).unwrap();
    Access::open().with_state(metadata)
}

#[test]
fn each_mistake_is_named_with_its_place_and_its_fix() {
    let rule = |fields: &str| format!("rules: [{{{fields}}}]");
    let users = |users: &str| rule(&format!("repositories: a, rights: pull, users: {users}"));
    for (text, expected) in [
        (String::new(), "rules: expected a list of at most 5000 rules; write"),
        ("rules:\n# - none".to_owned(), "`rules: []` to deny everything"),
        ("rules: []\nrules: []".to_owned(), "`rules` is there more than once"),
        ("rules: []\n---\nrules: []".to_owned(), "second document"),
        ("rules: []\ngroup: {}".to_owned(), "the file: unknown key `group`; did you mean `groups`?"),
        ("rules: []\nversion: two".to_owned(), "version: expected a number"),
        ("rules: []\ngroups: [a]".to_owned(), "groups: expected a map"),
        ("rules: []\ngroups: {'ci:a': [ann]}".to_owned(), "group ci:a: this cannot be the name"),
        ("rules: []\ngroups: {a: ['@b']}".to_owned(), "`@b` is no user"),
        ("rules: [x]".to_owned(), "rule 1: expected a map"),
        (users("[@release]"), "values with `@`, `*` or `{` need quotes"),
        (users("[]"), "rule 1: `users` is missing"),
        (users("[1.10]"), "1.1 is no name; write it in quotes"),
        (users("['$everybody']"), "use $all, $authenticated"),
        (users("['robot:ci']"), "only the rights of its own list"),
        (users("['@team-*']"), "has a star"),
        (users("['@{a}-{b}']"), "in several ways"),
        (users("['@{a']"), "is no name"),
        (
            rule("repositories: '{a}/**', users: ['@{a}', ann], rights: pull"),
            "the repositories have {a}, but `ann` does not",
        ),
        (rule("repositories: Pay/**, users: ann, rights: pull"), "`Pay/**` is no pattern"),
        (rule("repositories: pay/../x/*, users: ann, rights: pull"), "is no pattern"),
        (rule("repositories: a, users: ann, rights: Push"), "did you mean `push`?"),
        (rule("repositories: a, users: $all, rights: manage"), "anonymous clients cannot"),
    ] {
        let mistakes = Document::read(&text).unwrap_err();
        let said: Vec<_> = mistakes.iter().map(|it| format!("{}: {}; {}", it.place, it.problem, it.fix)).collect();
        assert!(said.len() == 1 && said[0].contains(expected), "{text}: {said:#?}");
    }
    assert_eq!(Document::read("rules: [{repositories: A, user: ann, rights: [pul]}, x]").unwrap_err().len(), 5);
}

#[tokio::test]
async fn a_document_keeps_its_comments_and_replaces_only_its_version() {
    let access = open_registry(FEATURE_LEVEL);
    let steward = access.steward().unwrap();
    let configured = steward.policy().await.unwrap().text;
    assert!(configured.starts_with("version: 0\n") && configured.contains(r#"users: ["$all"]"#), "{configured}");
    assert!(steward.plan(&configured).await.unwrap().changes.is_empty());

    let plan = steward.apply(FIRST, 0).await.unwrap();
    assert_eq!((plan.version, plan.changes.len(), plan.warnings.len()), (1, 3, 1), "{plan:?}");
    let got = steward.policy().await.unwrap().text;
    assert_eq!(got, format!("version: 1\n{FIRST}"));
    assert!(matches!(steward.apply(FIRST, 0).await, Err(Error::Conflict(_))));
    assert!(!steward.plan(FIRST).await.unwrap().is_new);

    let [mine, theirs] = ["bob", "eve"].map(|user| got.replace("ann", user));
    assert_eq!(steward.apply(&mine, 1).await.unwrap().changes, ["- group team-pay: ann", "+ group team-pay: bob"]);
    let [again, late] = [steward.plan(&mine).await.unwrap(), steward.plan(&theirs).await.unwrap()];
    assert!(!again.is_new && again.mistakes.is_empty() && !late.is_new, "{again:?}");
    assert_eq!(late.mistakes[0].problem, "the file was made from version 1, but version 2 is in force");
    assert!(matches!(steward.apply(&theirs, 2).await, Err(Error::Invalid(_))));

    // What is printed can be applied, whatever the layout was.
    for (version, text) in (2..).zip([r#"{"version": 2, "rules": []}"#, "---\n  rules: []\n  groups: {'x y': ['ä\"']}"])
    {
        steward.apply(text, version).await.unwrap();
        let plan = steward.plan(&steward.policy().await.unwrap().text).await.unwrap();
        assert!(plan.version == version + 1 && !plan.is_new && plan.mistakes.is_empty(), "{plan:?}");
    }
}

#[tokio::test]
async fn a_check_names_the_rule_and_the_group() {
    let access = open_registry(FEATURE_LEVEL);
    let steward = access.steward().unwrap();
    steward.apply(FIRST, 0).await.unwrap();
    let check = async |user: &str, groups: &[&str]| {
        let (user, groups) = (user.to_owned(), groups.iter().map(|group| (*group).to_owned()).collect());
        steward
            .check(
                CheckAccess { user, groups, action: "pull".to_owned(), repository: String::new() },
                &"pay/api".parse().unwrap(),
            )
            .await
    };
    let verdict = check("ann", &[]).await.unwrap();
    assert_eq!(
        (verdict.allowed, verdict.number, verdict.group.as_deref(), verdict.notes.len()),
        (true, Some(1), Some("team-pay"), 1)
    );
    assert!(matches!(check("robot:none", &[]).await, Err(Error::Unknown(_))));
    assert!(matches!(check("ci:job", &["team-pay"]).await, Err(Error::Invalid(_))));
}

#[tokio::test]
async fn a_robot_closes_a_node_whose_configuration_is_open_for_good() {
    let access = open_registry(FEATURE_LEVEL);
    assert!(access.policy().admits(&Caller::Anonymous) && access.password_challenge().is_none());
    let (robots, manager) = (access.robots().unwrap(), Manager::of_operator());
    robots
        .create(&manager, CreateRobot { name: "a".to_owned(), allow: vec!["a:pull".to_owned()], life: None })
        .await
        .unwrap();
    robots.delete(&manager, "a").await.unwrap();
    assert!(!access.policy().admits(&Caller::Anonymous) && access.password_challenge().is_some());
}

#[tokio::test]
async fn an_older_cluster_is_told_to_upgrade() {
    let refused = open_registry(3).steward().unwrap().apply(FIRST, 0).await.unwrap_err();
    assert!(refused.to_string().contains("flotillactl cluster upgrade"), "{refused}");
}

#[test]
fn a_source_must_say_whose_jobs_it_accepts() {
    let (github, own) = ("https://token.actions.githubusercontent.com", "https://ci.example.com");
    let load = |sources: String| from_yaml(&format!("{{storage: filesystem, auth: {{workloads: [{sources}]}}}}"), []);
    let source = |issuer: &str, rest: &str| format!("{{name: ci, audience: r, issuer: '{issuer}', {rest}}}");
    for (issuer, rest, is_valid) in [
        (github, "claims: {repository_owner_id: 1}", true),
        (github, "claims: {sub: 'repo:acme/*'}", true),
        (own, "claims: {sub: 'system:serviceaccount:*'}", true),
        ("http://127.0.0.1:1", "claims: {a: b}", true),
        (github, "", false),
        (github, "claim: {repository_owner_id: 1}", false),
        (github, "claims: {ref: refs/heads/main}", false),
        (github, "claims: {sub: 'repo:*'}", false),
        (github, "claims: {repository: 'acme*'}", false),
        (own, "claims: {}", false),
        (own, "claims: {a: b}, ref: main", false),
        (own, "claims: {a: b, a: c}", false),
        (own, "claims: {aud: r}", false),
        (own, "claims: {a: '*'}", false),
        (own, "claims: {a: []}", false),
        (own, "claims: {a: ''}", false),
        (own, "claims: {a: b}, groups: ['{a']", false),
        (own, "claims: {a: b}, user: {sub}", false),
        ("http://ci.example.com", "claims: {a: b}", false),
    ] {
        let loaded = load(source(issuer, rest));
        assert_eq!(loaded.is_ok(), is_valid, "{issuer} {rest}: {:?}", loaded.err());
    }
    let good = source(own, "claims: {a: b}");
    assert!(load(good.clone()).unwrap().config.access.tokens.is_some());
    for wrong in [String::new(), format!("{good}, {good}"), good.replace("name: ci", "name: robot"), "x".to_owned()] {
        assert!(load(wrong.clone()).is_err(), "{wrong}");
    }
}
