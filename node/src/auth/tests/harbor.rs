//! Members and robots from Harbor.

use super::*;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_client::harbor::{
    settings::Settings,
    translate::{self, Naming, People, Report},
};
use flotilla_metadata::clock;
use flotilla_proto::{
    admin::access::{ImportRobot, Password, RotateRobot},
    browse::Time,
};
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

const ROBOT: &str = "robot$pay+ci";
/// Harbor's own example of its hash is for this password, with the salt `salt`.
const SECRET: &str = "content";
const HASH: &str = "83d3d6f3e7cacb040423adf7ced63d21";
const PROJECTS: [&str; 2] = ["pay", "pay-x"];

fn request(allow: Vec<String>, expires: Option<Time>) -> ImportRobot {
    ImportRobot {
        name: ROBOT.to_owned(),
        allow,
        expires,
        hash: Password(HASH.to_owned()),
        salt: Password("salt".to_owned()),
        ..Default::default()
    }
}

async fn import(access: &Access, allow: Vec<String>, expires: Option<Time>) -> Result<bool, Error> {
    access.robots().unwrap().import(&Manager::of_operator(), request(allow, expires)).await
}

async fn log_in(access: &Access, secret: &str) -> Result<Caller, NotVerified> {
    access.caller(Some(&format!("Basic {}", STANDARD.encode(format!("{ROBOT}:{secret}")))), None).await
}

#[tokio::test]
async fn an_imported_secret_works_until_it_expires_or_is_rotated() {
    let allow = || vec!["pay/**:pull".to_owned()];

    let access = &open_registry(FEATURE_LEVEL);
    import(access, allow(), None).await.unwrap();
    assert_eq!(log_in(access, SECRET).await.unwrap().name(), Some("robot:robot$pay+ci"));
    assert!(matches!(log_in(access, HASH).await, Err(NotVerified::Wrong)));

    import(access, allow(), Some(Time(clock::wall_ms() - 1))).await.unwrap();
    assert!(matches!(log_in(access, SECRET).await, Err(NotVerified::Ended(_))));

    import(access, allow(), None).await.unwrap();
    for (overlap, old_works) in [("1h", true), ("0", false)] {
        let rotation = RotateRobot { name: ROBOT.to_owned(), overlap: Some(overlap.to_owned()), ..Default::default() };
        let rotated = access.robots().unwrap().rotate(&Manager::of_operator(), rotation).await.unwrap();
        assert!(!import(access, allow(), None).await.unwrap());
        log_in(access, &rotated.secret).await.unwrap();
        assert_eq!(log_in(access, SECRET).await.is_ok(), old_works);
    }
}

#[tokio::test]
async fn a_dry_run_tells_if_an_import_would_change_the_robot() {
    const DAY_MS: u64 = 24 * 3_600_000;

    let access = &open_registry(FEATURE_LEVEL);
    let robots = access.robots().unwrap();
    let end = clock::wall_ms() + 30 * DAY_MS;
    let imported = request(vec!["pay/**:pull".to_owned()], Some(Time(end)));
    assert!(robots.import(&Manager::of_operator(), imported.clone()).await.unwrap());

    for (next, is_change) in [
        (imported.clone(), false),
        (ImportRobot { allow: vec!["pay/**:pull,push".to_owned()], ..imported.clone() }, true),
        (ImportRobot { hash: Password("0".repeat(32)), ..imported.clone() }, true),
        (ImportRobot { salt: Password("other".to_owned()), ..imported.clone() }, true),
        (ImportRobot { expires: Some(Time(end + DAY_MS)), ..imported.clone() }, true),
        (ImportRobot { expires: None, ..imported.clone() }, true),
        (ImportRobot { namespace: Some("pay".to_owned()), ..imported.clone() }, true),
    ] {
        let check = ImportRobot { dry_run: true, ..next };
        assert_eq!(robots.import(&Manager::of_operator(), check.clone()).await.unwrap(), is_change, "{check:?}");
    }
    assert!(robots.import(&Manager::of_operator(), imported).await.unwrap(), "a repetition is no refusal");
}

#[tokio::test]
async fn the_owners_of_a_namespace_manage_the_robots_of_its_project() {
    let access = &open_registry(FEATURE_LEVEL);
    let rules =
        "[{repositories: 'pay/**', users: ann, rights: own}, {repositories: 'web/**', users: bob, rights: own}]";
    let policy = format!("rules: {rules}");
    access.management().unwrap().apply(None, &policy, 0, None).await.unwrap();
    let robots = access.robots().unwrap();
    let manager = |user: &str| Manager::of(&access.newest_policy(), &Caller::User(user.into())).unwrap();
    let rotation = || RotateRobot { name: ROBOT.to_owned(), overlap: None, ..Default::default() };
    let of_project = |allow: &str| {
        let mut request = request(vec![allow.to_owned()], None);
        request.namespace = Some("pay".to_owned());
        request
    };

    import(access, vec!["pay/**:pull".to_owned()], None).await.unwrap();
    assert!(robots.rotate(&manager("ann"), rotation()).await.is_err(), "a system robot");
    assert!(robots.import(&Manager::of_operator(), of_project("**:pull")).await.is_err());

    robots.import(&Manager::of_operator(), of_project("pay/**:pull,push")).await.unwrap();
    let robot = log_in(access, SECRET).await.unwrap();
    assert!(!access.newest_policy().may_act_for_site(&robot, Right::Push));
    assert!(robots.rotate(&manager("bob"), rotation()).await.is_err());
    let rotated = robots.rotate(&manager("ann"), rotation()).await.unwrap();
    log_in(access, &rotated.secret).await.unwrap();

    // With its secret, an owner would get what the policy gives to this name.
    access
        .management()
        .unwrap()
        .apply(None, &format!("{policy}\nignorepulls: ['robot:{ROBOT}']"), 1, None)
        .await
        .unwrap();
    assert!(robots.rotate(&manager("ann"), rotation()).await.is_err());
    robots.delete(&manager("ann"), ROBOT).await.unwrap();
}

#[tokio::test]
async fn a_robot_with_a_capital_prefix_and_many_projects_is_imported_whole() {
    let access = &open_registry(FEATURE_LEVEL);
    let mut request = request(Vec::from_iter((0..103).map(|number| format!("team-{number}/**:pull"))), None);
    request.name = "Robot-many".to_owned();
    let robots = access.robots().unwrap();

    for (dry_run, expected) in [(true, vec![]), (false, vec![103])] {
        request.dry_run = dry_run;
        robots.import(&Manager::of_operator(), request.clone()).await.unwrap();
        let listed = robots.list(access, &Manager::of_operator()).await.unwrap().robots;
        assert_eq!(Vec::from_iter(listed.iter().map(|robot| robot.allow.len())), expected);
    }
}

fn random_harbor(rng: &mut StdRng) -> Settings {
    let mut pick = |choices: &[&'static str]| *choices.choose(rng).unwrap();
    let mut permission = |_| {
        let access = json!({
            "resource": pick(&["repository", "repository", "artifact", "*"]),
            "action": pick(&["pull", "pull", "push", "delete", "list", "*"]),
            "effect": pick(&["", "", "allow", "deny"]),
        });
        let kind = pick(&["project", "project", "system"]);
        let namespace = if kind == "system" { "/" } else { pick(&["pay", "pay-x", "*"]) };
        json!({"kind": kind, "namespace": namespace, "access": [access]})
    };
    let permissions = Vec::from_iter((0..6).map(&mut permission));
    let robot = json!({"name": ROBOT, "level": pick(&["system", "project"]), "permissions": permissions});

    let projects = PROJECTS.map(|name| {
        let mut member = |_| {
            let name = ["ann", "bob", "$all", "$authenticated", "{any}", "*", "@ann", " ann", "ldap:ann"].choose(rng);
            json!({"entity_name": name, "entity_type": (["u", "u", "g"].choose(rng)), "role_id": rng.random_range(1..7)})
        };
        let members = Vec::from_iter((0..6).map(&mut member));
        json!({"name": name, "metadata": {"public": rng.random_bool(0.2).to_string()}, "details": {"members": members}})
    });
    serde_json::from_value(json!({"auth_mode": "db_auth", "system_robots": [robot], "projects": projects})).unwrap()
}

/// Harbor's decision.
fn harbor_permits(harbor: &Settings, who: &str, project: usize, action: &str) -> bool {
    let project = &harbor.projects[project];
    let roles: &[u64] = match action {
        "pull" if project.is_public() => return true,
        "pull" => &[1, 2, 3, 4, 5],
        "push" => &[1, 2, 4],
        "delete" => &[1, 4],
        "manage" | "own" => &[1],
        _ => &[],
    };
    if who != ROBOT {
        let is_of_database = !who.contains(':');
        return project.details.members.iter().any(|member| {
            is_of_database && member.entity_type == "u" && member.entity_name == who && roles.contains(&member.role_id)
        });
    }

    let robot = &harbor.system_robots[0];
    let mut is_allowed = false;
    for permission in &robot.permissions {
        let access = &permission.access[0];
        let is_about_project =
            permission.kind == "project" && ["*", &project.name].contains(&permission.namespace.as_str());
        if !is_about_project || access.resource == "artifact" || !roles.contains(&4) {
            continue;
        }
        let is_named = access.action == action || access.action == "*";
        if is_named && access.effect == "deny" {
            return false;
        }
        is_allowed |= is_named || robot.level == "project" && access.action == "push" && action == "pull";
    }
    is_allowed
}

/// Returns the callers that exist.
async fn apply_translation(access: &Access, harbor: &Settings) -> Vec<&'static str> {
    let sso = People { harbor, naming: &Naming::default() };
    let mut rules: Vec<Value> = Vec::new();
    for project in &harbor.projects {
        let namespace = translate::project(harbor, project, &sso, 0, &mut Report::default());
        rules.extend(json!(namespace.document)["rules"].as_array().unwrap().clone());
        rules.extend(
            namespace
                .extras
                .owners
                .iter()
                .map(|owner| json!({"repositories": project.everything(), "users": owner, "rights": "own"})),
        );
    }
    access.management().unwrap().apply(None, &json!({"rules": rules}).to_string(), 0, None).await.unwrap();

    let mut callers = vec!["ann", "bob", "eve", "ldap:ann", "$anonymous"];
    let allow = translate::robot_allow_list(harbor, &harbor.system_robots[0], &mut Report::default());
    if !allow.is_empty() {
        import(access, allow, None).await.unwrap();
        callers.push(ROBOT);
    }
    callers
}

#[tokio::test]
async fn a_translation_gives_no_right_that_harbor_did_not() {
    let mut rights_of_robots = 0;
    for seed in 0..300 {
        let harbor = random_harbor(&mut StdRng::seed_from_u64(seed));
        let access = open_registry(FEATURE_LEVEL);
        for who in apply_translation(&access, &harbor).await {
            for (number, project) in PROJECTS.into_iter().enumerate() {
                for action in ["pull", "push", "delete", "manage", "own", "scan", "report"] {
                    let question =
                        CheckAccess { user: who.to_owned(), action: action.to_owned(), ..Default::default() };
                    let repository = format!("{project}/a/b").parse().unwrap();
                    let here = access
                        .management()
                        .unwrap()
                        .check(crate::auth::Audience::Operator, question, &repository)
                        .await
                        .unwrap()
                        .allowed;
                    let there = harbor_permits(&harbor, who, number, action);

                    // Only a robot that may not pull loses rights.
                    assert!(here == there || who == ROBOT && !here, "seed {seed}: {who} {action} {project}");
                    rights_of_robots += u32::from(here && who == ROBOT);
                }
            }
        }
    }
    assert!(rights_of_robots > 300, "{rights_of_robots}");
}
