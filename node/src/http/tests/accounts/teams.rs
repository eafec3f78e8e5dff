//! The robots of teams, and the people who receive their secrets.

use super::*;
use crate::auth::{self, Audience, Caller, Push, robots::Manager};
use flotilla_proto::admin::{access::EditRobot, accounts::BlockAccount};

const TEAMS: &str = r#"
groups: {team-pay: [ann, cy], team-web: [bob], admins: [root]}
rules:
  - {repositories: ["{team}/**"], users: ["@team-{team}"], rights: [manage]}
  - {repositories: ["{team}/**"], users: ["@team-{team}"], rights: [push]}
  - {repositories: ["base/**"], users: [$authenticated], rights: [pull]}
  - {repositories: ["shared/**"], users: ["@team-pay"], rights: [pull]}
  - {repositories: ["web/**"], users: [ann], rights: [pull]}
  - {repositories: ["**"], users: ["@admins"], rights: [manage, push]}
"#;

fn user(name: &str) -> String {
    basic(name, "secret")
}

fn credentials(answer: Answer) -> String {
    let robot = answer.expect(200).json();
    basic(robot["name"].as_str().unwrap(), robot["secret"].as_str().unwrap())
}

impl Stage {
    async fn with_teams() -> Self {
        let stage = Self::new(&["ann", "bob", "cy", "root"]).await;
        stage.apply(TEAMS).await;
        stage
    }

    async fn create(&self, by: &str, name: &str, allow: &[&str]) -> Answer {
        self.post(&user(by), "robots", json!({"name": name, "allow": allow})).await
    }

    /// A robot as users created it below feature level 5. Returns its credentials.
    async fn create_without_team(&self, by: &str, name: &str, allow: &str) -> String {
        let secret = self.create(by, name, &[allow]).await.expect(200).json()["secret"].take();
        let in_team = format!("pay/{name}");
        let mut robot = self.cluster.metadata.view().unwrap().robot(&in_team).unwrap().unwrap();
        robot.team = None;
        let stored = robot.secret.as_mut().unwrap();
        stored.receiver = None;

        let delete = wire::SetRobot { name: in_team, expected: stored.hash.clone(), robot: None };
        let create = wire::SetRobot { name: name.to_owned(), robot: Some(robot), ..Default::default() };
        for command in [delete, create] {
            self.cluster.metadata.apply(Command::SetRobot(command)).unwrap();
        }
        basic(name, secret.as_str().unwrap())
    }

    async fn rotate(&self, authorization: &str, name: &str) -> Answer {
        self.post(authorization, "robots/rotate", json!({ "name": name })).await
    }

    async fn caller(&self, authorization: &str) -> Caller {
        self.cluster.access.caller(Some(authorization), None).await.unwrap()
    }

    /// The folders from which a caller pulls. Lists must agree.
    async fn reach(&self, authorization: &str) -> String {
        let scope = self.cluster.access.policy().listing(&self.caller(authorization).await).unwrap().scope();
        let mut folders = Vec::new();
        for folder in ["base", "pay", "shared", "web"] {
            let repository = format!("{folder}/x");
            let pulls = self.pull(authorization, &repository).await.status == 404;
            assert_eq!(scope.contains(&repository), pulls, "{folder}");
            folders.extend(pulls.then_some(folder));
        }
        folders.join(" ")
    }

    async fn sets_tag(&self, authorization: &str, tag: &str) -> bool {
        let grant =
            self.cluster.access.policy().grant::<Push>(&self.caller(authorization).await, &"pay/api".parse().unwrap());
        grant.is_ok_and(|grant| grant.has_tag(tag))
    }

    /// Applies a policy, and returns the warnings of its plan.
    async fn change_policy(&self, text: &str) -> String {
        let warnings = self.cluster.access.management().unwrap().plan(text).await.unwrap().warnings;
        self.apply(text).await;
        warnings.join("\n")
    }

    async fn manager(&self, name: &str) -> Manager {
        Manager::of(&self.cluster.access.policy(), &self.caller(&user(name)).await).unwrap()
    }

    async fn edit(&self, manager: &Manager, name: &str, allow: &[&str]) -> Result<(), auth::Error> {
        let request =
            EditRobot { name: name.to_owned(), allow: allow.iter().map(ToString::to_string).collect(), replaces: None };
        self.cluster.access.robots().unwrap().edit(manager, request).await.map(drop)
    }

    /// The warnings about expiring secrets that a user gets.
    async fn warnings(&self, name: &str) -> String {
        let robots = self.cluster.access.robots().unwrap();
        robots.record_uses().await.unwrap();
        robots.expiring(&self.manager(name).await).await.unwrap().join("\n")
    }

    async fn lost_permissions(&self) -> String {
        let access = &self.cluster.access;
        let list = access.robots().unwrap().list(access, &Manager::of_operator()).await.unwrap();
        list.robots.into_iter().filter_map(|robot| robot.lost_permissions).collect()
    }

    async fn problems(&self) -> String {
        let robots = self.cluster.access.robots().unwrap();
        robots.record_uses().await.unwrap();
        let leavers = self.cluster.access.leaver_problems().await.unwrap();
        [leavers.secrets, robots.problems(&self.cluster.access).await.unwrap(), robots.former_secrets_in_use()]
            .concat()
            .join("\n")
    }
}

#[tokio::test]
async fn each_team_has_its_own_names_and_none_that_the_policy_uses() {
    let stage = Stage::with_teams().await;
    stage.robot("mirror", &["pay/**:pull"]).await;
    stage.apply(&format!("{TEAMS}ignorepulls: ['robot:ci', 'robot:pay/scan', 'robot:mirror']")).await;
    for (by, team) in [("ann", "pay"), ("bob", "web")] {
        let robot = credentials(stage.create(by, "ci", &[&format!("{team}/**:pull")]).await);
        let caller = stage.caller(&robot).await;
        assert_eq!(caller.name().unwrap(), format!("robot:{team}/ci"));
        assert!(stage.cluster.access.policy().counts_pulls(&caller));
        assert_eq!(stage.reach(&robot).await, team);
    }
    for (by, name, allow, status) in
        [("ann", "scan", "pay/**:pull", 403), ("ann", "web/x", "pay/**:pull", 400), ("root", "ci", "**:pull", 403)]
    {
        stage.create(by, name, &[allow]).await.expect(status);
    }
    for (by, name, status) in [
        ("cy", "ci", 200),
        ("bob", "pay/ci", 404),
        ("root", "ci", 409),
        ("root", "web/ci", 200),
        ("ann", "mirror", 403),
    ] {
        stage.rotate(&user(by), name).await.expect(status);
    }
    stage.post(&user("bob"), "robots/delete", json!({"name": "ci"})).await.expect(200);
    stage.is_consistent();
}

#[tokio::test]
async fn a_robot_has_no_more_than_its_team_has_now() {
    let stage = Stage::with_teams().await;
    // ann pulls from `web` in person.
    stage.create("ann", "ci", &["pay/**:push", "web/**:pull"]).await.expect(403);
    stage.create("ann", "ci", &["shared/**:pull", "pay/**:push"]).await.expect(200);
    // The wider rights of an administrator do not pass to the robot.
    let robot = credentials(stage.rotate(&user("root"), "ci").await);
    assert_eq!(stage.change_policy(&TEAMS.replace("ann, cy", "cy")).await, "");
    assert_eq!(stage.reach(&robot).await, "base pay shared");
    assert!(stage.sets_tag(&robot, "latest").await);

    let stricter = TEAMS.replace("[push]", "[push], tags: ['*'], except: [latest]");
    assert!(stage.change_policy(&stricter).await.contains("robot:pay/ci loses all or a part of pay/**:push"));
    assert!(!stage.sets_tag(&robot, "latest").await && stage.sets_tag(&robot, "v1").await);
    stage.apply(&TEAMS.replace("shared/**", "shared/other")).await;
    assert_eq!(stage.reach(&robot).await, "base pay");

    assert!(stage.change_policy(&TEAMS.replace("team-", "crew-")).await.contains("robot:pay/ci loses"));
    assert_eq!(stage.reach(&robot).await, "base");
    assert!(stage.lost_permissions().await.contains("its team has lost"));
    let robot = credentials(stage.rotate(&user("cy"), "ci").await);
    assert_eq!(stage.lost_permissions().await, "");
    assert_eq!(stage.reach(&robot).await, "base pay shared");
    stage.apply(&TEAMS.replace("team-", "crew-").replace("[ann, cy]", "[]")).await;
    assert_eq!(stage.reach(&robot).await, "base");
}

#[tokio::test]
async fn an_edit_keeps_the_secret_and_gives_no_more_than_the_editor_and_the_team_have() {
    let stage = Stage::with_teams().await;
    stage.robot("mirror", &["pay/**:pull"]).await;
    let robot = credentials(stage.create("ann", "ci", &["pay/**:pull"]).await);
    let ann = stage.manager("ann").await;
    let bob = stage.manager("bob").await;
    let operator = Manager::of_operator();
    for (manager, name, allow, reason) in [
        (&ann, "ci", &["pay/**:delete"][..], "you are missing the permission `delete`"),
        (&ann, "ci", &["pay/**:pull", "web/**:pull"], "your team may not pull"),
        (&ann, "mirror", &["pay/**:push"], "only an operator"),
        (&bob, "pay/ci", &["web/**:pull"], "no robot"),
        (&stage.manager("root").await, "pay/ci", &["web/**:pull"], "another namespace"),
        (&operator, "pay/ci", &["pay/**:own"], "the permission `own`"),
        (&operator, "pay/ci", &["pay/**:pull", "web/**:pull"], "team is missing the permission `pull`"),
    ] {
        let error = stage.edit(manager, name, allow).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{allow:?}: {error}");
    }
    assert_eq!(stage.reach(&robot).await, "pay");

    let before = stage.cluster.metadata.view().unwrap().robot("pay/ci").unwrap().unwrap();
    stage.edit(&ann, "ci", &["pay/**:pull", "shared/**:pull"]).await.unwrap();
    assert_eq!(stage.reach(&robot).await, "pay shared");

    // A rotation that has read the record before the edit.
    let expected = before.secret.clone().unwrap().hash;
    let change = wire::SetRobot { name: "pay/ci".to_owned(), expected, robot: Some(before.clone()) };
    let stale = wire::UpdateRobot { change: Some(change), expected_allow: before.allow };
    stage.cluster.metadata.apply(Command::UpdateRobot(stale)).unwrap();
    assert_eq!(stage.reach(&robot).await, "pay shared");
    stage.is_consistent();
}

#[tokio::test]
async fn a_robot_does_not_give_its_creator_or_editor_the_tags_of_a_colleague() {
    let stage = Stage::with_teams().await;
    let policy = r#"
rules:
  - {repositories: ["pay/**"], users: [ann, bob], rights: [manage]}
  - {repositories: ["pay/**"], users: [ann], rights: [push], tags: ["dev-*"]}
  - {repositories: ["pay/**"], users: [bob], rights: [push]}
"#;
    stage.apply(policy).await;
    stage.create("ann", "ci", &["pay/**:push"]).await.expect(403);
    stage.create("ann", "ci", &["pay/**:pull"]).await.expect(200);
    stage.edit(&stage.manager("ann").await, "ci", &["pay/**:push"]).await.unwrap_err();
    stage.create("bob", "release", &["pay/**:push"]).await.expect(200);
}

#[tokio::test]
async fn a_robot_from_before_the_upgrade_keeps_its_name_and_its_rights() {
    let stage = Stage::with_teams().await;
    let robot = stage.create_without_team("ann", "ci", "pay/**:push").await;
    assert_eq!(stage.change_policy(TEAMS).await, "");
    assert!(stage.change_policy("rules: []").await.contains("robot:ci has no team, and keeps pay/**:push"));
    assert_eq!(stage.caller(&robot).await.name(), Some("robot:ci"));
    assert_eq!(stage.reach(&robot).await, "pay");
    stage.rotate(&robot, "ci").await.expect(401);
}

#[tokio::test]
async fn secrets_have_a_limited_life_and_their_end_is_announced() {
    let stage = Stage::with_teams().await;
    stage.robot("spare", &["pay/**:pull"]).await;
    stage.create("ann", "unused", &["pay/**:pull"]).await.expect(200);
    let plan = stage.change_policy(&format!("{TEAMS}robots: {{maxlife: 4d}}")).await;
    assert!(plan.contains("robot:spare lasts longer") && plan.contains("robot:pay/unused lasts longer"), "{plan}");
    for life in ["never", "5d"] {
        stage.post(&user("ann"), "robots/rotate", json!({"name": "unused", "life": life})).await.expect(403);
    }
    stage.rotate(&user("ann"), "unused").await.expect(200);
    let first = credentials(stage.create("ann", "ci", &["pay/**:pull"]).await);
    assert_eq!(stage.reach(&first).await, "pay");
    assert_eq!(stage.problems().await, "");
    stage.cluster.metadata.advance(HOUR * 73).unwrap();
    assert_eq!(stage.warnings("cy").await, "the robot pay/ci is in use, and its secret expires in 23 hours");
    assert_eq!([stage.warnings("bob").await, stage.problems().await], ["", ""]);
    let robots = stage.cluster.access.robots().unwrap();
    assert_eq!([robots.warn_teams().await.unwrap(), robots.warn_teams().await.unwrap()], [1, 0]);

    stage.rotate(&first, "unused").await.expect(403);
    stage.post(&first, "robots/rotate", json!({"name": "ci", "life": "2d"})).await.expect(403);
    stage.rotate(&bearer(&stage.login(&first).await), "ci").await.expect(401);
    let second = credentials(stage.rotate(&first, "ci").await);
    stage.rotate(&first, "ci").await.expect(403);
    assert_eq!(stage.problems().await, "");
    stage.cluster.metadata.advance(HOUR * 20).unwrap();
    assert_eq!(stage.reach(&first).await, stage.reach(&second).await);
    assert!(stage.problems().await.contains("still uses the previous secret of the robot pay/ci"));
    stage.cluster.metadata.advance(HOUR * 76).unwrap();
    assert!(stage.warnings("ann").await.contains("pay/ci was in use, and its secret has expired"));
    assert_eq!(robots.warn_teams().await.unwrap(), 1);
    stage.is_consistent();
}

#[tokio::test]
async fn a_blocked_user_of_the_password_file_is_out_and_their_secrets_are_known() {
    let stage = Stage::with_teams().await;
    let management = stage.cluster.access.management().unwrap();
    let of_operator = basic("deploy", &stage.robot("deploy", &["pay/api:pull"]).await);
    stage.apply(&format!("{TEAMS}admins: [ann]")).await;
    stage.rotate(&user("ann"), "deploy").await.expect(200);
    stage.apply(TEAMS).await;
    let robot = credentials(stage.rotate(&credentials(stage.create("ann", "ci", &["pay/**:push"]).await), "ci").await);
    let token = bearer(&stage.login(&user("ann")).await);
    let cookie = sign_in(&stage.cluster, "ann").await;
    let page = async |cookie: &str| stage.cluster.send(Method::GET, "/ui/-/robots", &[("cookie", cookie)], "").await;

    let mut block = BlockAccount { account: "anne".to_owned(), ..Default::default() };
    assert!(management.block(block.clone()).await.unwrap_err().to_string().contains("--force"));
    block.account = "ann".to_owned();
    let secrets = management.block(block.clone()).await.unwrap().secrets;
    let secrets: Vec<_> = secrets.iter().map(|secret| (secret.robot.as_str(), secret.is_former)).collect();
    assert_eq!(secrets, [("deploy", false), ("pay/ci", false), ("pay/ci", true)]);
    for caller in [&user("ann"), &token] {
        assert_eq!(message(stage.pull(caller, "pay/api").await), "an operator has blocked this account");
    }
    page(&cookie).await.expect(303);
    stage.cluster.send(Method::POST, "/ui/-/sign-in", &[OURS], "user=ann&password=secret").await.expect(403);
    stage.rotate(&robot, "ci").await.expect(403);
    assert_eq!(stage.problems().await.matches("ann has lost their access").count(), secrets.len());
    let states: Vec<_> =
        management.accounts("").await.unwrap().accounts.into_iter().map(|account| account.state).collect();
    assert_eq!(states, ["blocked", "active", "active", "active"]);
    let entries = management.who("pay/api".parse().unwrap(), Audience::Operator).await.unwrap().entries;
    let entries: Vec<_> = entries.iter().map(|entry| format!("{} {}", entry.who, entry.number.unwrap_or(0))).collect();
    assert_eq!(
        entries.join(", "),
        "@team-pay 1, @team-pay 2, @admins 6, robot:deploy 0, robot:pay/ci 1, robot:pay/ci 2, cy 1, cy 2, root 6"
    );

    block.ends_secrets = true;
    management.block(block).await.unwrap();
    stage.pull(&robot, "pay/api").await.expect(401);
    stage.pull(&of_operator, "pay/api").await.expect(404);
    assert!(management.release("ann").await.unwrap_err().to_string().contains("still has ann"));
    management.unblock("ann").await.unwrap();
    page(&cookie).await.expect(303);
    page(&sign_in(&stage.cluster, "ann").await).await.expect(200);
    stage.is_consistent();
}

#[tokio::test]
async fn the_secrets_of_a_removed_user_and_a_robot_without_rights_are_problems() {
    let mut stage = Stage::with_teams().await;
    stage.create_without_team("ann", "old", "pay/**:pull").await;
    let robot = credentials(stage.create("ann", "ci", &["pay/**:push", "base/**:pull"]).await);
    stage.pull(&robot, "pay/api").await.expect(404);
    stage.apply(&TEAMS.replace("@team-{team}", "@taem-{team}")).await;
    assert_eq!(
        stage.problems().await,
        "the robot pay/ci is in use, but the policy no longer grants its permissions to its team"
    );
    stage.apply(TEAMS).await;

    stage.rotate(&user("cy"), "ci").await.expect(200);
    let without_ann = Access::new(Policy::authenticated(), Some(passwords(&["cy"])), None);
    stage.cluster.access = Arc::new(without_ann.with_state(stage.cluster.metadata.clone(), None));
    assert_eq!(stage.problems().await.matches("ann has lost their access").count(), 2);
    let refusal = stage.cluster.access.management().unwrap().release("ann").await.unwrap_err();
    assert!(refusal.to_string().contains("a secret of the robot old that still works"));
    stage.cluster.metadata.advance(HOUR * 25).unwrap();
    assert_eq!(
        stage.problems().await,
        "ann has lost their access, but has received a secret of the robot old that still works"
    );
}

#[tokio::test]
async fn the_problems_of_one_team_hide_neither_a_leaver_nor_another_team() {
    let stage = Stage::with_teams().await;
    for (creator, name, team) in [("ann", "a", "pay"), ("ann", "b", "pay"), ("bob", "c", "web")] {
        let robot = credentials(stage.create(creator, name, &[&format!("{team}/**:push")]).await);
        stage.reach(&robot).await;
    }
    stage.apply("rules: [{repositories: '**', users: root, rights: pull}]").await;
    let block = BlockAccount { account: "bob".to_owned(), ..Default::default() };
    stage.cluster.access.management().unwrap().block(block).await.unwrap();

    let problems = stage.problems().await;
    let starts: Vec<_> = problems.lines().map(|line| &line[..15]).collect();
    assert_eq!(starts, ["bob has lost th", "the robot pay/a", "the robot web/c", "the robot pay/b"]);
}

#[tokio::test(start_paused = true)]
async fn the_robots_of_a_user_share_her_rate_unless_they_have_their_own() {
    let stage = Stage::with_teams().await;
    let mut robots = Vec::new();
    for (by, name) in [("ann", "one"), ("ann", "two"), ("ann", "free"), ("cy", "three"), ("cy", "four")] {
        robots.push(credentials(stage.create(by, name, &["pay/**:pull"]).await));
    }
    let rates =
        "[{users: ann, requests: 1/h}, {users: 'robot:pay/free', requests: unlimited}, {users: $all, requests: 1/h}]";
    stage.apply(&format!("{TEAMS}rates: {rates}")).await;

    for (robot, status) in robots.iter().zip([404, 429, 404, 404, 404]) {
        stage.pull(robot, "pay/api").await.expect(status);
    }
}

#[tokio::test]
async fn a_rule_for_everybody_shows_an_owner_no_strangers() {
    let stage = Stage::with_teams().await;
    stage.create("bob", "layoffs", &["web/**:push"]).await.expect(200);
    stage
        .apply(&format!("{TEAMS}  - {{repositories: pay/api, users: ['@{{g}}', $authenticated], rights: pull}}"))
        .await;
    let management = stage.cluster.access.management().unwrap();

    for (audience, sees_strangers) in [(Audience::Owner, false), (Audience::Operator, true)] {
        let repository = "pay/api".parse().unwrap();
        let check = async |user: &str| {
            let asked = json!({"user": user, "repository": "pay/api", "action": "pull"});
            management.check(audience, serde_json::from_value(asked).unwrap(), &repository).await
        };
        assert_eq!(check("robot:web/layoffs").await.is_ok(), sees_strangers);
        assert_eq!(check("bob").await.unwrap().group.is_some(), sees_strangers);

        let list = format!("{:?}", management.who(repository, audience).await.unwrap().entries);
        assert!(list.contains("\"cy\""), "{list}");
        assert_eq!(["bob", "team-web", "layoffs"].map(|name| list.contains(name)), [sees_strangers; 3], "{list}");
    }
}
