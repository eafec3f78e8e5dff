//! Tests of the policy as a document, and of its way into force.

mod harbor;

use super::{document::Document, robots::Manager, *};
use flotilla_base::config::from_yaml;
use flotilla_metadata::local::LocalStore;
use flotilla_proto::admin::Refused;
use flotilla_proto::{
    admin::access::{CheckAccess, CreateRobot},
    metadata::FEATURE_LEVEL,
};
use std::sync::Arc;

const FIRST: &str =
    "# Ours\ngroups: {team-pay: [ann]}\nrules:\n  - {repositories: '{t}/**', users: '@team-{t}', rights: push} # why\n";

fn open_registry(level: u32) -> Access {
    let metadata = Arc::new(LocalStore::at_level(level));
    Access::open().with_state(metadata, None)
}

#[test]
fn users_lose_the_full_access_of_an_earlier_release_only_with_the_feature_level() {
    for (level, has_access) in [(1, false), (7, true), (8, false)] {
        let metadata = Arc::new(LocalStore::at_level(level));
        let access = Access::new(Policy::authenticated(), None, None).with_users_who_need_rules(true);
        let policy = access.with_state(metadata, Some(1)).policy();
        assert_eq!(policy.admits(&Caller::User("ann".into())), has_access, "level {level}");
    }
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
        ("rules: []\ngroups: {a: ['@{b}']}".to_owned(), "`@{b}` is not a user or a group"),
        ("rules: []\nrobots: {maxlive: 1d}".to_owned(), "did you mean `maxlife`?"),
        ("rules: []\nrobots: {maxlife: never}".to_owned(), "`maxlife` is not a duration"),
        ("rules: []\nrobots: 90d".to_owned(), "robots: expected a map"),
        ("rules: [x]".to_owned(), "rule 1: expected a map"),
        (users("[@release]"), "values with `@`, `*` or `{` need quotes"),
        (users("[]"), "rule 1: `users` is missing"),
        (users("[1.10]"), "1.1 is not a valid name; write it in quotes"),
        (users("['$everybody']"), "use $all, $authenticated"),
        (users("['robot:ci']"), "only the rights of its own list"),
        (users("['@team-*']"), "has a star"),
        (users("['@{a}-{b}']"), "in several ways"),
        (users("['@{a']"), "is not a valid name"),
        (
            rule("repositories: '{a}/**', users: ['@{a}', ann], rights: pull"),
            "the repositories have {a}, but `ann` does not",
        ),
        (rule("repositories: Pay/**, users: ann, rights: pull"), "`Pay/**` is not a valid repository pattern"),
        (rule("repositories: pay/../x/*, users: ann, rights: pull"), "is not a valid repository pattern"),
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
    let management = access.management().unwrap();
    let configured = management.policy().await.unwrap().text;
    assert!(configured.starts_with("version: 0\n") && configured.contains(r#"users: ["$all"]"#), "{configured}");
    assert!(management.plan(&configured).await.unwrap().changes.is_empty());

    let plan = management.apply(None, FIRST, 0, None).await.unwrap();
    assert_eq!((plan.version, plan.changes.len(), plan.warnings.len()), (1, 3, 2), "{plan:?}");
    let got = management.policy().await.unwrap().text;
    assert_eq!(got, format!("version: 1\n{FIRST}"));
    assert!(matches!(
        management.apply(None, FIRST, 0, None).await,
        Err(Error::Obstacle(super::Obstacle::PolicyReplaced(0)))
    ));
    assert!(!management.plan(FIRST).await.unwrap().is_new);

    let [mine, theirs] = ["bob", "eve"].map(|user| got.replace("ann", user));
    assert_eq!(
        management.apply(None, &mine, 1, None).await.unwrap().changes,
        ["- group team-pay: ann", "+ group team-pay: bob"]
    );
    let [again, late] = [management.plan(&mine).await.unwrap(), management.plan(&theirs).await.unwrap()];
    assert!(!again.is_new && again.mistakes.is_empty() && !late.is_new, "{again:?}");
    assert_eq!(late.mistakes[0].problem, "the file was made from version 1, but version 2 is in force");
    assert!(matches!(management.apply(None, &theirs, 2, None).await, Err(Error::Refused(Refused::Invalid(_)))));

    // What is printed can be applied, whatever the layout was.
    for (version, text) in (2..).zip([r#"{"version": 2, "rules": []}"#, "---\n  rules: []\n  groups: {'x y': ['ä\"']}"])
    {
        management.apply(None, text, version, None).await.unwrap();
        let plan = management.plan(&management.policy().await.unwrap().text).await.unwrap();
        assert!(plan.version == version + 1 && !plan.is_new && plan.mistakes.is_empty(), "{plan:?}");
    }
}

#[tokio::test]
async fn a_check_names_the_rule_and_the_group() {
    let access = open_registry(FEATURE_LEVEL);
    let management = access.management().unwrap();
    management.apply(None, FIRST, 0, None).await.unwrap();
    let check = async |user: &str, groups: &[&str]| {
        let (user, groups) = (user.to_owned(), groups.iter().map(|group| (*group).to_owned()).collect());
        management
            .check(
                Audience::Operator,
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
    assert!(matches!(check("robot:none", &[]).await, Err(Error::Refused(Refused::NotFound(_)))));
    assert!(matches!(check("ci:job", &["team-pay"]).await, Err(Error::Refused(Refused::Invalid(_)))));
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
        ("https://agent.buildkite.com", "claims: {build_branch: main}", false),
        ("https://agent.buildkite.com", "claims: {sub: 'organization:*'}", false),
        ("https://agent.buildkite.com", "claims: {sub: 'organization:acme:*'}", true),
        ("https://accounts.google.com", "claims: {email_verified: true}", false),
        ("https://accounts.google.com", "claims: {google.compute_engine.project_id: acme}", true),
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

#[test]
fn a_mistake_in_a_source_of_people_stops_the_start() {
    let load = |rest: &str| from_yaml(&format!("{{storage: filesystem, {rest}}}"), []);
    let ldap = |more: &str| format!("auth: {{ldap: {{userbase: 'ou=a, DC=b,dc=c', {more}}}}}");
    let secure = |more: &str| ldap(&format!("urls: 'ldaps://dc.test', {more}"));
    let oidc = |more: &str| format!("auth: {{oidc: {{clientid: r, {more}}}}}");
    let own = "issuer: 'https://sso.test'";
    let config = load(&secure("userfilter: '(&(a=b)(|(mail={user})(uid={user})))'")).unwrap().config;
    let settings = config.ldap.as_ref().unwrap();
    assert_eq!((settings.group_base.as_str(), settings.name_attribute.as_str()), ("DC=b,dc=c", "mail"));
    assert!(config.access.tokens.is_some() && config.permissions().starts_with("users may do nothing until"));
    for valid in
        ["urls: 'ldap://localhost'", "urls: 'ldap://dc.test', starttls: true", "urls: 'ldap://dc.test', insecure: true"]
    {
        load(&ldap(valid)).unwrap();
    }
    load(&oidc("issuer: 'https://accounts.google.com', claims: {hd: a.test}")).unwrap();
    for (text, expected) in [
        ("auth: {ldap: }".to_owned(), "auth.ldap.userbase"),
        ("auth: {oidc: {}}".to_owned(), "auth.oidc.issuer"),
        (ldap("urls: 'ldap://dc.test'"), "in clear text"),
        (ldap("urls: ['ldaps://dc.test', 'dc2.test']"), "with a host"),
        (ldap("urls: 'ldaps://dc.test/dc=c'"), "no path"),
        (secure("binddn: a"), "a name and a password"),
        (secure("binddn: a, password: ''"), "a name and a password"),
        (secure("userfilter: '(uid=%s)'"), "compares no attribute"),
        (secure("groupfilter: '(objectClass=group)'"), "everybody would be in all groups"),
        (secure("filter: x"), "unknown setting"),
        (secure("bindpw: hidden"), "***"),
        (oidc(&format!("{own}, claims: ")), "expected a map"),
        (oidc(&format!("{own}, parameters: [state=1]")), "sets `state` itself"),
        (oidc(&format!("{own}, parameters: [consent]")), "is not a valid parameter"),
        (oidc(&format!("{own}, outage: 1m")), "locked out"),
        (secure("name: robot"), "name of a source"),
        (secure("life: 30"), "expected a duration"),
        (secure("outage: 1m"), "locked out"),
        (secure("userbase: x"), "more than once"),
        (
            secure("") + ", access: {rules: [{repositories: a, users: ann, rights: pull}]}",
            "only name users of a password file",
        ),
        (secure("").replace("auth:", "auht:"), "looks like `auth.ldap`"),
        ("auth: , ldap: {userbase: x}".to_owned(), "looks like `auth.ldap`"),
        (format!("oidc: {{clientid: r, {own}}}"), "looks like `auth.oidc`"),
        (oidc("issuer: 'http://sso.test'"), "https"),
        (oidc("issuer: 'https://accounts.google.com'"), "anybody can get an account"),
        (oidc(&format!("{own}, hd: a.test")), "below `claims`"),
        (oidc(&format!("{own}, claims: [hd]")), "expected a map"),
        (oidc(own) + ", ui: {enabled: false}", "web UI"),
        (secure(&format!("name: a}}, oidc: {{name: a, clientid: r, {own}")), "another source has this name"),
    ] {
        let said = load(&text).err().map(|mistakes| mistakes.to_string()).unwrap_or_default();
        assert!(said.contains(expected), "{text}: {said}");
    }
    let broken = load(&secure("userfilter: '(&(uid={user})'")).unwrap().config;
    assert!(Sso::open(&broken).is_err_and(|error| format!("{error:#}").contains("is not a valid LDAP filter")));
}

#[tokio::test]
async fn exclusions_and_classes_only_work_in_rules_for_tags() {
    for rule in [
        "repositories: '**', exceptrepositories: a, tags: '*'",
        "repositories: 'a?', tags: '*'",
        "repositories: a, tags: '[0-9]'",
    ] {
        let text = format!("rules: []\nimmutable: [{{{rule}}}]");
        open_registry(7).management().unwrap().apply(None, &text, 0, None).await.unwrap();
    }

    for text in [
        "rules: [{repositories: 'a?', users: ann, rights: pull}]",
        "rules: [{repositories: a, users: ann, rights: push, tags: 'v[0-9]+'}]",
        "rules: []\nimmutable: [{repositories: a, tags: 'v[0-9'}]",
        "rules: []\nimmutable: [{repositories: a, tags: 'v[0-9]+'}]",
    ] {
        open_registry(7).management().unwrap().apply(None, text, 0, None).await.unwrap_err();
    }
}

#[tokio::test]
async fn version_ranges_wait_for_level_8() {
    for text in [
        "rules: [{repositories: a, users: ann, rights: push, tags: '*', except: '^1'}]",
        "rules: []\nimmutable: [{repositories: a, tags: '>=1.0.0'}]",
        "rules: []\nretention: [{repositories: a, tags: '*', except: '~1.2', last: 3}]",
    ] {
        let error = open_registry(7).management().unwrap().apply(None, text, 0, None).await.unwrap_err();
        assert!(error.to_string().contains("needs feature level 8"), "{error}");
        open_registry(8).management().unwrap().apply(None, text, 0, None).await.unwrap();
    }
}
