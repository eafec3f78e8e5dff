//! Robots as configuration files describe them: with their permissions, and without secrets.

use super::{
    Allowed, IMPORTED_ALLOWED_MAX,
    changes::{add_secret, life_ms},
    is_any_name, is_of_operator,
    manager::refuse_ownership,
};
use crate::auth::{document::span, plan::Change, records::Error};
use flotilla_metadata::clock;
use flotilla_proto::{admin::access::LIFE, refuse, wire::metadata as wire};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// In all methods, `life_limit_ms` is `robots.maxlife` of the policy, or 0.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields, expecting = "a map like {allow: [\"pay/**:pull\"]}")]
pub(crate) struct DeclaredRobot {
    allow: Vec<String>,
    /// The lifetime of each new secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    life: Option<String>,
}

/// A lifetime of 0 has no end.
fn limited(life_ms: u64, life_limit_ms: u64) -> u64 {
    [life_ms, life_limit_ms].into_iter().filter(|ms| *ms > 0).min().unwrap_or(0)
}

fn life_text(life_ms: u64) -> String {
    if life_ms == 0 { "never".to_owned() } else { span(life_ms) }
}

impl DeclaredRobot {
    pub(crate) fn of(record: &wire::Robot, life_limit_ms: u64) -> Result<Self, Error> {
        let life = limited(record.life_ms, life_limit_ms);
        let is_default = life == limited(life_ms(LIFE)?, life_limit_ms);
        Ok(Self { allow: record.allow.clone(), life: (!is_default).then(|| life_text(life)) })
    }

    /// Checks the robot with this full name, and writes its permissions as they are stored.
    pub(crate) fn checked(self, name: &str) -> Result<Self, Error> {
        if !is_any_name(name) {
            refuse!(
                Invalid,
                "the name of a robot has lower-case letters and digits, with `-`, `_` or `.` between them"
            );
        }
        let allowed = Allowed::parse_list(&self.allow, IMPORTED_ALLOWED_MAX)?;
        if name.contains('/') {
            refuse_ownership(&allowed)?;
        }
        self.life_ms(0)?;
        Ok(Self { allow: allowed.iter().map(ToString::to_string).collect(), ..self })
    }

    fn life_ms(&self, life_limit_ms: u64) -> Result<u64, Error> {
        let life = life_ms(self.life.as_deref().unwrap_or(LIFE))?;
        if self.life.is_some() && limited(life, life_limit_ms) != life {
            refuse!(Invalid, "the policy limits the life of a secret to {}", span(life_limit_ms));
        }
        Ok(limited(life, life_limit_ms))
    }

    /// Whoever reviews the file of a team does not expect it to reach the images of others.
    pub(crate) fn warnings(&self, name: &str) -> Vec<String> {
        let Some((namespace, _)) = name.split_once('/') else { return Vec::new() };
        let outside = self.allow.iter().filter(|entry| !entry.starts_with(&format!("{namespace}/")));
        outside.map(|entry| format!("the robot {name} has a permission outside its namespace: {entry}")).collect()
    }

    /// The line of a plan.
    pub(crate) fn describe(&self, name: &str) -> String {
        let life = self.life.as_ref().map(|life| format!(" (life: {life})")).unwrap_or_default();
        format!("robot {name}: {}{life}", self.allow.join(" "))
    }

    /// The step that creates the robot, and its secret.
    pub(crate) fn create(
        &self,
        name: &str,
        life_limit_ms: u64,
        receiver: wire::Receiver,
        cluster: &wire::Cluster,
    ) -> Result<(wire::SetRobot, String), Error> {
        let mut robot = wire::Robot {
            allow: self.allow.clone(),
            life_ms: self.life_ms(life_limit_ms)?,
            created_wall: clock::wall_ms(),
            of_namespace: name.contains('/'),
            ..wire::Robot::default()
        };
        let secret = add_secret(&mut robot, receiver, cluster);
        Ok((wire::SetRobot { name: name.to_owned(), robot: Some(robot), ..Default::default() }, secret))
    }

    /// The step that changes an existing robot, with the lines of the plan; `None` if it is as declared. Its secret stays.
    pub(crate) fn update(
        &self,
        name: &str,
        before: &wire::Robot,
        life_limit_ms: u64,
    ) -> Result<Option<(wire::UpdateRobot, Vec<Change>)>, Error> {
        let life_ms = self.life_ms(life_limit_ms)?;
        let has_same_permissions = BTreeSet::from_iter(&self.allow) == BTreeSet::from_iter(&before.allow);
        if has_same_permissions && life_ms == limited(before.life_ms, life_limit_ms) {
            return Ok(None);
        }
        let mut robot = wire::Robot { allow: self.allow.clone(), life_ms, ..before.clone() };
        if !is_of_operator(before) {
            refuse_ownership(&Allowed::of(&robot))?;
        }

        let mut changes =
            vec![Change::removes(Self::of(before, life_limit_ms)?.describe(name)), Change::adds(self.describe(name))];
        // A robot that a user has created has no more than its team. The file, which an admin applies, may grant more.
        if !has_same_permissions && robot.team.take().is_some() {
            robot.of_namespace = name.contains('/');
            changes.push(Change::removes(format!("the limit of robot {name} to the permissions of its team")));
        }

        let expected = before.secret.clone().unwrap_or_default().hash;
        let change = Some(wire::SetRobot { name: name.to_owned(), expected, robot: Some(robot) });
        Ok(Some((wire::UpdateRobot { change, expected_allow: before.allow.clone() }, changes)))
    }
}
