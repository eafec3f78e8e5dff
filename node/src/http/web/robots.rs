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
    operator::{ChangedRobot, RobotAuthority},
    web::{Frame, robots},
};
use flotilla_proto::admin::{
    access::{CreateRobot, Credentials, DeleteRobot, RotateRobot},
    ask::Ask,
};
use http::{Response, StatusCode};
use serde_json::json;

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
                Ask::CreateRobot(self.json(r#"expected a body like {"name": "ci", "allow": ["pay/**:pull"]}"#).await?)
            }
            RobotAction::Rotate => {
                Ask::RotateRobot(self.json(r#"expected a body like {"name": "ci", "overlap": "1d"}"#).await?)
            }
            RobotAction::Delete => Ask::DeleteRobot(self.json(r#"expected a body like {"name": "ci"}"#).await?),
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
            RobotAction::All => Some(Ask::CreateRobot(typed.clone())),
            RobotAction::Delete if field("sure").is_none() => {
                return Ok(html(StatusCode::OK, robots::deletion(frame, &name)));
            }
            RobotAction::Delete => Some(Ask::DeleteRobot(DeleteRobot { name })),
            RobotAction::Rotate if field("overlap").is_none() => {
                return Ok(html(StatusCode::OK, robots::rotation(frame, &name)));
            }
            RobotAction::Rotate => Some(Ask::RotateRobot(RotateRobot { name, overlap: field("overlap"), life })),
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
        ask: Ask,
        auth: Option<&'static str>,
    ) -> Result<Option<Credentials>, Error> {
        let (event, typed_name, allow) = match &ask {
            Ask::CreateRobot(asked) => ("create", &asked.name, asked.allow.as_slice()),
            Ask::RotateRobot(asked) => ("rotate", &asked.name, &[][..]),
            Ask::DeleteRobot(asked) => ("delete", &asked.name, &[][..]),
            _ => return Err(Error::NoManager),
        };
        let result = self.make_change(caller, ask.clone()).await;

        let name = result.as_ref().map_or(typed_name, |changed| &changed.full_name);
        let status = result.as_ref().map_or_else(|error| error::classify(error).0, |_| StatusCode::OK);
        let act = Act { event, status, repository: None, reference: None, auth };
        self.write_audit(|id| audit::robot_line(self.head, self.who, id, &act, name, allow)).await;
        Ok(result?.credentials)
    }

    async fn make_change(&self, caller: &Caller, ask: Ask) -> Result<ChangedRobot, Error> {
        let user = self.sender_of(caller, &ask, None).await?;
        let authority = RobotAuthority::of(&user.policy, &user.caller, &ask).ok_or(Error::NoManager)?;
        Ok(authority.change(self.front.access(), ask).await?)
    }
}
