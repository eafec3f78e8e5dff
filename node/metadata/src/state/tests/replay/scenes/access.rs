//! Logins, the policy, robots and quotas.

use super::*;

/// The logins of a person and of a workload expire, and one is revoked.
pub(super) fn logins(log: &mut Recorder) {
    let mut ids = Vec::new();
    for (name, person) in [("ci:build", None), ("ci:deploy", None), ("ann", Some(wire::Person::default()))] {
        let id = wire::LoginId { random: log.new_id(), until_mono: 4 * TICK_MS };
        let login = Some(wire::Login { name: name.to_owned(), ..Default::default() });
        log.request(Command::BeginLogin(wire::BeginLogin {
            id: Some(id.clone()),
            login,
            person,
            ..Default::default()
        }));
        ids.push(id);
    }
    log.upgrade();
    log.request(Command::RevokeLogins(wire::RevokeLogins { ids: ids[..1].to_vec() }));
}

/// A policy with owners starts the activity of namespaces, which then records a push and the edit of a robot.
pub(super) fn owners_and_robots(log: &mut Recorder) {
    let owner = wire::PolicyRule {
        repositories: vec!["team/**".to_owned()],
        users: vec!["ann".to_owned()],
        rights: vec!["own".to_owned()],
        ..Default::default()
    };
    log.set_policy(wire::Policy { rules: vec![owner], ..Default::default() });
    log.push(APP, &image("one"), &["v1"]);

    let secret = wire::RobotSecret { hash: vec![1; 32].into(), ..Default::default() };
    for (expected, allow) in [(Default::default(), "team/**:pull"), (secret.hash.clone(), "team/**:push")] {
        let robot = wire::Robot { allow: vec![allow.to_owned()], secret: Some(secret.clone()), ..Default::default() };
        log.request(Command::SetRobot(wire::SetRobot { name: "team/ci".to_owned(), expected, robot: Some(robot) }));
    }
}

/// Uploads without a manifest, under the quota of a namespace's document and under that of the policy.
pub(super) fn quotas(log: &mut Recorder) {
    let with_quota = |namespace: &str| {
        let quotas = vec![wire::Quota { namespace: namespace.to_owned(), bytes: 1_000 }];
        wire::Policy { version: 1, keep: Some(wire::KeepRules { quotas, ..Default::default() }), ..Default::default() }
    };

    let document = Some(with_quota("team"));
    log.request(Command::SetNamespace(wire::SetNamespace { name: "team".to_owned(), document, ..Default::default() }));
    log.upload(APP, "loose");

    log.set_policy(with_quota("shop"));
    log.upload("shop/app", "also loose");
    log.push("shop/app", &image("one"), &["v1"]);
}
