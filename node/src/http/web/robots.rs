//! Robots on the page and in the API, for users with the right `manage`.

use super::{
    Call,
    call::{Failure, html, json},
    see_other,
    target::RobotAction,
};
use crate::{
    auth::{
        Caller, NotVerified,
        robots::{Manager, Robots},
    },
    http::{
        audit::{self, Act},
        body::Body,
        error::{self, Error},
        query::Query,
        route::is_read,
    },
    web::{Frame, robots},
};
use flotilla_proto::admin::access::{CreateRobot, Credentials, DeleteRobot, RotateRobot};
use http::{Response, StatusCode};
use serde_json::json;

enum Change {
    Create(CreateRobot),
    Rotate(RotateRobot),
    Delete(DeleteRobot),
}

impl Call<'_> {
    /// Answers a request to the API.
    pub(super) async fn robots_as_json(&self, caller: &Caller, action: RobotAction) -> Result<Response<Body>, Error> {
        let rotates_itself =
            action == RobotAction::Rotate && matches!(caller, Caller::Robot(robot) if robot.has_team());
        if !rotates_itself {
            let (all, manager) = self.manager(caller)?;
            if action == RobotAction::All && is_read(&self.head.method) {
                return Ok(json(&all.list(&manager).await?));
            }
        }
        let change = match action {
            RobotAction::All => {
                Change::Create(self.json(r#"expected a body like {"name": "ci", "allow": ["pay/**:pull"]}"#).await?)
            }
            RobotAction::Rotate => {
                Change::Rotate(self.json(r#"expected a body like {"name": "ci", "overlap": "1d"}"#).await?)
            }
            RobotAction::Delete => Change::Delete(self.json(r#"expected a body like {"name": "ci"}"#).await?),
        };
        Ok(self.change_robot(caller, change, None).await?.map_or_else(|| json(&json!({})), |given| json(&given)))
    }

    /// Answers a request for the page. `form` is set for a `POST`.
    pub(super) async fn robots_as_page(
        &self,
        caller: &Caller,
        action: RobotAction,
        form: Option<Query<'_>>,
        frame: &Frame,
    ) -> Result<Response<Body>, Error> {
        let (all, manager) = self.manager(caller)?;
        let field = |name: &str| Some(form?.get(name)?.trim().to_owned()).filter(|text| !text.is_empty());
        let (name, life) = (field("name").unwrap_or_default(), field("life"));
        let allow =
            field("allow").unwrap_or_default().replace(", ", ",").split_whitespace().map(str::to_owned).collect();
        let typed = CreateRobot { name: name.clone(), allow, life: life.clone() };
        let change = match action {
            _ if form.is_none() => None,
            RobotAction::All => Some(Change::Create(typed.clone())),
            RobotAction::Delete if field("sure").is_none() => {
                return Ok(html(StatusCode::OK, robots::deletion(frame, &name)));
            }
            RobotAction::Delete => Some(Change::Delete(DeleteRobot { name })),
            RobotAction::Rotate if field("overlap").is_none() => {
                return Ok(html(StatusCode::OK, robots::rotation(frame, &name)));
            }
            RobotAction::Rotate => Some(Change::Rotate(RotateRobot { name, overlap: field("overlap"), life })),
        };
        let mut failure = None;
        if let Some(change) = change {
            match self.change_robot(caller, change, Some("page")).await {
                Ok(Some(given)) => return Ok(html(StatusCode::OK, robots::secret(frame, &given))),
                Ok(None) => return Ok(see_other(&frame.path(robots::PATH))),
                Err(Error::NotVerified(NotVerified::Ended(reason))) => return Ok(self.sign_in_again(frame, reason)),
                Err(error) => failure = Some(Failure::of(&error)),
            }
        }
        let typed = if action == RobotAction::All { typed } else { CreateRobot::default() };
        let (list, message) = (all.list(&manager).await?, failure.as_ref().map(|failure| failure.message.as_str()));
        let page = robots::page(frame, &list, &manager.patterns(), &typed, message);
        Ok(html(failure.map_or(StatusCode::OK, |failure| failure.status), page))
    }

    fn manager(&self, caller: &Caller) -> Result<(&Robots, Manager), Error> {
        let access = self.front.access();
        access.robots().zip(Manager::of(&access.policy(), caller)).ok_or(Error::NoManager)
    }

    /// Makes a change, and writes it to the audit log. Returns the new secret, if there is one.
    async fn change_robot(
        &self,
        caller: &Caller,
        change: Change,
        auth: Option<&'static str>,
    ) -> Result<Option<Credentials>, Error> {
        let (event, mut name, allow) = match &change {
            Change::Create(asked) => ("create", asked.name.clone(), asked.allow.clone()),
            Change::Rotate(asked) => ("rotate", asked.name.clone(), Vec::new()),
            Change::Delete(asked) => ("delete", asked.name.clone(), Vec::new()),
        };
        let result = self.make_change(caller, change).await.map(|(full_name, given)| {
            name = full_name;
            given
        });
        let status = result.as_ref().map_or_else(|error| error::classify(error).0, |_| StatusCode::OK);
        let act = Act { event, status, repository: None, reference: None, auth };
        self.write_audit(|id| audit::robot_line(self.head, self.who, id, &act, &name, &allow)).await;
        result
    }

    /// Returns the full name of the robot, and its new secret.
    async fn make_change(&self, caller: &Caller, change: Change) -> Result<(String, Option<Credentials>), Error> {
        let access = self.front.access();
        let given = match (change, caller) {
            (Change::Rotate(asked), Caller::Robot(robot)) => {
                access.robots().ok_or(Error::NoManager)?.rotate_own(access, robot, asked).await?
            }
            (Change::Rotate(asked), _) => {
                let (all, manager) = self.manager(&access.afresh(caller).await?)?;
                all.rotate(&manager, asked).await?
            }
            (Change::Create(asked), _) => {
                let (all, manager) = self.manager(&access.afresh(caller).await?)?;
                all.create(&manager, asked).await?
            }
            (Change::Delete(asked), _) => {
                let (all, manager) = self.manager(caller)?;
                let name = all.full_name(&manager, &asked.name).await?;
                all.delete(&manager, &name).await?;
                return Ok((name, None));
            }
        };
        Ok((given.robot.full_name(), Some(given)))
    }
}
