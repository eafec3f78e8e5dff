//! Robot accounts.

use super::prelude::*;
use crate::{
    admin::context::Sender,
    auth::{
        Caller, Obstacle,
        robots::{self, Manager, Robots},
    },
    retention::patterns,
};
use flotilla_proto::admin::access::{
    self, CheckPatterns, CreateRobot, Credentials, DeleteRobot, EditRobot, ImportRobot, ListExpiringRobots, ListRobots,
    Robot, RotateRobot,
};

impl Handler for ListRobots {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Manage];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<access::Robots> {
        Ok(robots(context)?.list(context.access(), &manager(context)?).await?)
    }
}

impl Handler for ListExpiringRobots {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Manage];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Vec<String>> {
        Ok(robots(context)?.expiring(&manager(context)?).await?)
    }
}

impl Handler for CreateRobot {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Manage];
    const EFFECT: Effect<Self> = Effect::Changes(|request| robot_event("create", &request.name, &request.allow));
    const RETURNS_SECRET: bool = true;

    async fn run(self, context: &Context) -> Result<Credentials> {
        ensure_rules_are_chosen(context).await?;
        Ok(robots(context)?.create(&manager(context)?, self).await?)
    }
}

impl Handler for ImportRobot {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> =
        Effect::Changes(|request| robot_event("create", &request.name, &request.allow).dry_run(request.dry_run));

    async fn run(self, context: &Context) -> Result<bool> {
        // A migration checks its robots before it applies the first policy.
        if !self.dry_run {
            ensure_rules_are_chosen(context).await?;
        }
        // Its secret looks like any password, so the name alone decides whose it is.
        if context.access().is_in_file(&self.name).await {
            refuse!(
                AlreadyExists,
                "there is a local user or a line of the password file with the name {}: remove it first",
                self.name
            );
        }
        Ok(robots(context)?.import(&manager(context)?, self).await?)
    }
}

impl Handler for EditRobot {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Manage];
    const EFFECT: Effect<Self> = Effect::Changes(|request| robot_event("edit", &request.name, &request.allow));

    async fn run(self, context: &Context) -> Result<Robot> {
        Ok(robots(context)?.edit(&manager(context)?, self).await?)
    }
}

impl Handler for RotateRobot {
    const PERMISSIONS: &[Requirement<Self>] = permissions![ManageOrRobot];
    const EFFECT: Effect<Self> = Effect::Changes(|request| robot_event("rotate", &request.name, &[]));
    const RETURNS_SECRET: bool = true;

    async fn run(self, context: &Context) -> Result<Credentials> {
        Ok(match context.restricted_user().map(|user| &user.caller) {
            Some(Caller::Robot(itself)) => robots(context)?.rotate_own(context.access(), itself, self).await?,
            _ => robots(context)?.rotate(&manager(context)?, self).await?,
        })
    }
}

/// The JSON response is `null`. The REST route writes the name into its audit line.
pub(crate) struct DeletedRobot {
    pub(crate) full_name: String,
}

impl From<DeletedRobot> for () {
    fn from(_: DeletedRobot) {}
}

impl Handler<DeletedRobot> for DeleteRobot {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Manage];
    const EFFECT: Effect<Self> = Effect::Changes(|request| robot_event("delete", &request.name, &[]).deletion());

    async fn run(self, context: &Context) -> Result<DeletedRobot> {
        let manager = manager(context)?;
        let full_name = robots(context)?.full_name(&manager, &self.name).await?;
        robots(context)?.delete(&manager, &full_name).await?;
        Ok(DeletedRobot { full_name })
    }
}

/// Warns about the patterns of a robot that match no repository.
impl Handler for CheckPatterns {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Login, List];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Vec<String>> {
        let scope = context.listing()?.scope();
        let view = context.view().await?;
        let check = move || patterns::of_permissions(&view, &self.repositories, &|name| scope.contains(name));
        Ok(spawn_blocking(check).await??)
    }
}

fn robots(context: &Context) -> Result<&Robots> {
    context.access().robots().ok_or_else(Error::no_metadata)
}

/// The sender's permission to see and change robots.
pub(super) fn manager(context: &Context) -> Result<Manager> {
    match &context.sender {
        Sender::Operator(_) => Ok(Manager::of_operator()),
        // An auditor gets here only for reads.
        Sender::User(user) if !context.is_restricted => Ok(Manager::of_admin(user.caller.clone())),
        Sender::User(user) => Manager::of(&user.policy, &user.caller)
            .ok_or_else(|| Error::Forbidden("the caller manages no repository".to_owned())),
    }
}

/// The first robot of an open registry would close it for all other clients, so the operator has to choose rules first.
async fn ensure_rules_are_chosen(context: &Context) -> Result<()> {
    let has_policy = context.management()?.policy().await?.version > 0;
    if !has_policy && !context.access().checks_credentials() {
        return Err(Obstacle::RobotNeedsPolicy.into());
    }
    Ok(())
}

fn robot_event(name: &'static str, robot: &str, allow: &[String]) -> AuditEvent {
    let robot = robots::is_any_name(robot).then(|| robot.to_owned());
    AuditEvent { robot, allow: robots::valid(allow), ..AuditEvent::about("robot", name) }
}
