//! The operations that change robots. `/api/v1/robots` and the page of robots send the same requests here, and keep their own
//! statuses and audit lines.

use super::access::STATELESS;
use crate::auth::{
    Access, Caller, Error, Policy,
    robots::{Manager, Robot},
};
use flotilla_proto::admin::{access::Credentials, ask::Ask};
use std::sync::Arc;

pub(crate) struct ChangedRobot {
    pub(crate) full_name: String,
    /// `None` after a deletion.
    pub(crate) credentials: Option<Credentials>,
}

/// The permission with which a robot is changed.
pub(crate) enum RobotAuthority {
    Manager(Manager),
    /// A robot, which may only rotate its own secret.
    Itself(Arc<Robot>),
}

impl RobotAuthority {
    /// The meaning of `Need::Manage` in the table of requests; `None` if the caller does not meet it.
    pub(crate) fn of(policy: &Policy, caller: &Caller, ask: &Ask) -> Option<Self> {
        match (ask, caller) {
            (Ask::RotateRobot(_), Caller::Robot(robot)) => Some(Self::Itself(robot.clone())),
            _ => Manager::of(policy, caller).map(Self::Manager),
        }
    }

    /// Answers `CreateRobot`, `RotateRobot` or `DeleteRobot`.
    pub(crate) async fn change(&self, access: &Access, ask: Ask) -> Result<ChangedRobot, Error> {
        let robots = access.robots().ok_or_else(|| Error::Conflict(STATELESS.to_owned()))?;
        let credentials = match (self, ask) {
            (Self::Itself(robot), Ask::RotateRobot(asked)) => robots.rotate_own(access, robot, asked).await?,
            (Self::Manager(manager), Ask::RotateRobot(asked)) => robots.rotate(manager, asked).await?,
            (Self::Manager(manager), Ask::CreateRobot(asked)) => robots.create(manager, asked).await?,
            (Self::Manager(manager), Ask::DeleteRobot(asked)) => {
                let full_name = robots.full_name(manager, &asked.name).await?;
                robots.delete(manager, &full_name).await?;
                return Ok(ChangedRobot { full_name, credentials: None });
            }
            _ => return Err(Error::Invalid("this request changes no robot".to_owned())),
        };
        Ok(ChangedRobot { full_name: credentials.robot.full_name(), credentials: Some(credentials) })
    }
}
