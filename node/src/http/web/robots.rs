//! Robots on the page and in the API, for users with the right `manage`.

use super::{
    Call,
    call::{Failure, html, json},
    operations::{Page, http_error},
    see_other,
    target::RobotAction,
    ui::AUTH,
};
use crate::{
    admin::{self, Handler, Invocation, User},
    auth::{
        Caller, NotVerified, Obstacle, Role,
        robots::{Manager, Robots},
    },
    http::{
        audit::{self, Act},
        body::Body,
        error::{self, Error},
        query::Query,
        route::is_read,
    },
    ui::{
        Frame,
        robots::{self, PermissionsForm, RobotForm},
        sentences,
    },
};
use flotilla_proto::admin::{
    Refused,
    access::{CheckPatterns, CreateRobot, Credentials, DeleteRobot, ListExpiringRobots, ListRobots, RotateRobot},
};
use http::{Response, StatusCode};
use serde_json::json;

const GONE: &str = "this robot account no longer exists; reload the list";

enum RobotChange {
    Create(CreateRobot),
    Rotate(RotateRobot),
    Delete(DeleteRobot),
}

impl Call<'_> {
    /// Answers a request to the API.
    pub(super) async fn robots_as_json(&self, caller: &Caller, action: RobotAction) -> Result<Response<Body>, Error> {
        let rotates_itself =
            action == RobotAction::Rotate && matches!(caller, Caller::Robot(robot) if robot.has_team());
        if action == RobotAction::All && is_read(&self.head.method) {
            return Ok(json(&self.manage_robots(caller, ListRobots {}, None).await?));
        }
        // Strangers get no line in the audit log.
        if !rotates_itself {
            self.manager(caller)?;
        }
        let change = match action {
            RobotAction::All => RobotChange::Create(
                self.json(r#"expected a body like {"name": "ci", "allow": ["pay/**:pull"]}"#).await?,
            ),
            RobotAction::Rotate => {
                RobotChange::Rotate(self.json(r#"expected a body like {"name": "ci", "overlap": "1d"}"#).await?)
            }
            RobotAction::Delete => RobotChange::Delete(self.json(r#"expected a body like {"name": "ci"}"#).await?),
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
        let is_admin = self.http_server.access().policy().role(caller) == Role::Admin;
        let (all, manager) = self.manager(caller)?;
        let field = |name: &str| Some(form?.get(name)?.trim().to_owned()).filter(|text| !text.is_empty());
        let name = field("name").unwrap_or_default();
        let typed = match form {
            Some(form) if action == RobotAction::All => {
                RobotForm::read(|name| field(name).unwrap_or_default(), form.all("right").collect())
            }
            _ => RobotForm::default(),
        };
        // A short name could mean the robot of any team, once the operator's robot with that name is gone.
        if is_admin && form.is_some() && action != RobotAction::All && all.full_name(&manager, &name).await? != name {
            return Err(Error::Parameter(GONE));
        }
        let mut failure = None;
        let change = match action {
            _ if form.is_none() => None,
            RobotAction::All => match typed.request() {
                Ok(request) => Some(RobotChange::Create(request)),
                Err(mistake) => {
                    failure = Some(Failure::of(&Refused::Invalid(mistake).into()));
                    None
                }
            },
            RobotAction::Delete if field("sure").is_none() => {
                return Ok(html(StatusCode::OK, robots::deletion(frame, &name)));
            }
            RobotAction::Delete => Some(RobotChange::Delete(DeleteRobot { name })),
            RobotAction::Rotate if field("overlap").is_none() => {
                let mut listed = self.manage_robots(caller, ListRobots {}, AUTH).await?.robots.into_iter();
                let robot = listed
                    .find(|robot| robot.full_name() == name || robot.name == name)
                    .ok_or(Error::Parameter(GONE))?;
                return Ok(html(StatusCode::OK, robots::rotation(frame, &robot)));
            }
            RobotAction::Rotate => {
                let overlap = field("overlap").filter(|choice| choice != crate::ui::robots::KEEP_PREVIOUS);
                let keep_previous = overlap.is_none();
                let request =
                    RotateRobot { name, overlap, keep_previous, life: field("life"), replaces: field("replaces") };
                Some(RobotChange::Rotate(request))
            }
        };
        if let Some(change) = change {
            let new_entries =
                if let RobotChange::Create(request) = &change { request.allow.clone() } else { Vec::new() };
            match self.change_robot(caller, change, AUTH).await {
                Ok(Some(given)) => {
                    let warnings = self.check_patterns(caller, &new_entries).await;
                    return Ok(html(StatusCode::OK, robots::secret(frame, &given, &warnings)));
                }
                Ok(None) => return Ok(see_other(&frame.path(robots::PATH))),
                Err(Error::NotVerified(NotVerified::Ended(reason))) => return Ok(self.sign_in_again(frame, reason)),
                Err(error) => failure = Some(Failure::of(&error)),
            }
        }
        let message = failure.as_ref().map(|failure| failure.message.as_str());
        let list = self.manage_robots(caller, ListRobots {}, AUTH).await?;
        let expiring = self.manage_robots(caller, ListExpiringRobots::default(), AUTH).await?;
        let page = robots::page(frame, &list, &manager.patterns(), &typed, message, &expiring);
        Ok(html(failure.map_or(StatusCode::OK, |failure| failure.status), page))
    }

    /// Warnings about patterns that match no repository. The robot exists by now, so an error must not hide its secret.
    async fn check_patterns(&self, caller: &Caller, allow: &[String]) -> Vec<String> {
        let check = CheckPatterns {
            repositories: allow.iter().filter_map(|entry| Some(entry.split_once(':')?.0.to_owned())).collect(),
        };

        self.operate(caller, Invocation::of(check), AUTH, sentences::obstacle).await.unwrap_or_default()
    }

    fn manager(&self, caller: &Caller) -> Result<(&Robots, Manager), Error> {
        let access = self.http_server.access();
        let policy = access.policy();
        let manager = match policy.role(caller) {
            Role::Admin => Some(Manager::of_admin(caller.clone())),
            Role::Auditor | Role::User => Manager::of(&policy, caller),
        };
        access.robots().zip(manager).ok_or(Error::NoManager)
    }

    /// Makes a change, and writes it to the audit log. Returns the new secret, if there is one.
    async fn change_robot(
        &self,
        caller: &Caller,
        change: RobotChange,
        auth: Option<&'static str>,
    ) -> Result<Option<Credentials>, Error> {
        let (event, typed_name, allow) = match &change {
            RobotChange::Create(request) => ("create", request.name.clone(), request.allow.clone()),
            RobotChange::Rotate(request) => ("rotate", request.name.clone(), Vec::new()),
            RobotChange::Delete(request) => ("delete", request.name.clone(), Vec::new()),
        };
        let with_name = |credentials: Credentials| (credentials.robot.full_name(), Some(credentials));
        let result = match change {
            RobotChange::Create(request) => self.manage_robots(caller, request, auth).await.map(with_name),
            RobotChange::Rotate(request) => self.manage_robots(caller, request, auth).await.map(with_name),
            RobotChange::Delete(request) => {
                self.manage_robots(caller, request, auth).await.map(|deleted| (deleted.full_name, None))
            }
        };

        let name = result.as_ref().map_or(&typed_name, |(full_name, _)| full_name);
        let status = result.as_ref().map_or_else(|error| error::classify(error).0, |_| StatusCode::OK);
        let act = Act { event, status, repository: None, reference: None, auth };
        self.write_audit(|id| audit::robot_line(self.head, self.who, id, &act, name, &allow)).await;
        Ok(result?.1)
    }

    /// Runs an operation about robots.
    async fn manage_robots<T: Send + 'static>(
        &self,
        caller: &Caller,
        request: impl Handler<T>,
        auth: Option<&'static str>,
    ) -> Result<T, Error> {
        let invocation = Invocation::of(request);
        let user = self.confirmed_user(caller, &invocation.operation, auth).await?;
        // At `/api/v1/robots`, an admin who has `manage` acts for a team.
        let acts_as_admin = user.role == Role::Admin && (auth == AUTH || !user.policy.manages(caller));
        let role = if acts_as_admin { Role::Admin } else { Role::User };
        self.web.admin.call_from_route(User { role, ..user }, invocation).await.map_err(|error| match error {
            admin::Error::Forbidden(_) => Error::NoManager,
            error if auth == AUTH => http_error(error, sentences::obstacle),
            error => http_error(error, Obstacle::to_string),
        })
    }
}

impl Page<'_> {
    /// The warnings about the reader's robots. A reader who manages none has none.
    pub(super) async fn expiring_robots(&self) -> Result<Vec<String>, Error> {
        if self.frame.manages { self.ask(ListExpiringRobots::default()).await } else { Ok(Vec::new()) }
    }

    pub(super) async fn edit_robot(&self) -> Result<Response<Body>, Error> {
        let mut form = PermissionsForm::read(|field| self.field(field));
        if !self.is_post {
            form.rebase(self.permissions_of(&form.name).await?);
            return self.show(None, move |frame, _| form.page(frame, None)).await;
        }

        let request = form.request();
        if let Err(error) = self.ask(request.clone()).await {
            // This refusal names the difference, so the user may now overwrite it.
            if matches!(error, Error::Operation(Refused::Outdated(_))) {
                form.rebase(self.permissions_of(&form.name).await?);
            }
            return self.show(Some(error), move |frame, failure| form.page(frame, failure)).await;
        }

        let warnings = self.call.check_patterns(self.caller, &request.allow).await;
        if warnings.is_empty() {
            return Ok(self.go_to(&form.list_path()));
        }
        self.show(None, move |frame, _| robots::edited(frame, &request.name, &warnings)).await
    }

    async fn permissions_of(&self, full_name: &str) -> Result<Vec<String>, Error> {
        let listed = self.ask(ListRobots {}).await?.robots.into_iter().find(|robot| robot.full_name() == full_name);
        Ok(listed.ok_or(Error::Parameter(GONE))?.allow)
    }
}
