//! The operations of the table of requests, for the API and for the forms of the page.

use super::{
    Call,
    call::{Failure, Writer, html},
    see_other,
    ui::AUTH,
};
use crate::{
    admin::{ExplainObstacle, Reply, User},
    auth::{
        self, Caller, Obstacle, Role,
        plan::{DocumentPlan, OwnershipEffects},
    },
    http::{
        audit::Act,
        body::Body,
        error::{self, Error},
        headers,
        query::Query,
        request_info,
        v2::endpoint::PathError,
    },
    registry,
    ui::{Frame, Markup, sentences},
};
use flotilla_proto::admin::{
    access::Plan,
    ask::{Ask, Request},
    operations::Operation,
    ownership::NamespaceChange,
};
use http::{Response, StatusCode};
use serde_json::{Map, Value};

/// Largest request, and its message. The largest document fits, also with its escapes.
pub(super) const LIMIT: (usize, &str) = (256 << 10, "the body is larger than 256 KiB");
/// The same for admins and auditors, who send the policy.
pub(super) const ROLE_LIMIT: (usize, &str) = (4 << 20, "the body is larger than 4 MiB");

/// True if the answer is a secret. Then the source of a person is asked again first.
pub(super) fn gives_secret(operation: Operation) -> bool {
    matches!(operation.name, "CreateRobot" | "RotateRobot" | "AddUser" | "ResetPassword")
}

fn internal(cause: impl ToString) -> Error {
    registry::Error::Internal(cause.to_string()).into()
}

impl Call<'_> {
    pub(super) async fn operation_as_json(
        &self,
        caller: &Caller,
        operation: Operation,
    ) -> Result<Response<Body>, Error> {
        let limit = if self.http_server.access().policy().role(caller) == Role::User { LIMIT } else { ROLE_LIMIT };
        let mut fields: Map<String, Value> = self.json_within(limit, "expected a JSON object").await?;
        fields.insert("ask".to_owned(), operation.name.into());
        let ask = serde_json::from_value(fields.into())
            .map_err(|error| auth::Error::Invalid(format!("invalid request: {:.300}", error.to_string())))?;
        let reply = self.operate(caller, ask, None, Obstacle::to_string).await?;
        Ok(headers::json(reply.into_json().map_err(internal)?))
    }

    /// The caller of an operation, with the newest policy.
    pub(super) async fn sender_of(
        &self,
        caller: &Caller,
        ask: &Ask,
        auth: Option<&'static str>,
    ) -> Result<User, Error> {
        let access = self.http_server.access();
        // Strangers are refused without a wait. For all others, a right that was just given or taken counts.
        let is_stranger = *caller == Caller::Anonymous && !access.policy().admits(caller);
        // The status matters most when there is no leader.
        if !is_stranger && !matches!(ask, Ask::GetStatus(_)) {
            self.web.browser.confirm().await?;
        }
        Ok(User {
            caller: if gives_secret(ask.operation()) { access.afresh(caller).await? } else { caller.clone() },
            policy: access.newest_policy(),
            request: request_info::describe(self.head, caller, self.origin),
            auth: auth.unwrap_or(caller.method()),
        })
    }

    pub(super) async fn operate(
        &self,
        caller: &Caller,
        ask: Ask,
        auth: Option<&'static str>,
        explain: ExplainObstacle,
    ) -> Result<Reply, Error> {
        let operators = self.http_server.operators().ok_or(PathError::NotFound)?;
        let access = self.http_server.access();
        let is_anonymous = *caller == Caller::Anonymous;
        let user = self.sender_of(caller, &ask, auth).await?;
        match operators.answer_user(user, ask, explain).await {
            Err(registry::Error::Forbidden(_)) if is_anonymous && access.checks_credentials() => {
                Err(Error::Unauthenticated)
            }
            Err(denied @ registry::Error::Forbidden(_)) => {
                self.audit(Act {
                    event: "denied",
                    status: StatusCode::FORBIDDEN,
                    repository: None,
                    reference: None,
                    auth,
                })
                .await;
                Err(denied.into())
            }
            answer => Ok(answer?),
        }
    }
}

/// A request for a page that consists of operations. Only a `POST` can make a change, and `ui` has checked where it comes from.
pub(super) struct Page<'a> {
    pub(super) call: &'a Call<'a>,
    pub(super) caller: &'a Caller,
    pub(super) frame: &'a Frame,
    pub(super) form: Query<'a>,
    pub(super) is_post: bool,
}

impl Page<'_> {
    async fn operate(&self, ask: Ask) -> Result<Reply, Error> {
        if ask.changes() && !self.is_post {
            return Err(Error::Method { allow: "POST" });
        }
        self.call.operate(self.caller, ask, AUTH, sentences::obstacle).await
    }

    pub(super) async fn ask<R: Request>(&self, request: R) -> Result<R::Answer, Error> {
        let json = self.operate(request.into()).await?.into_json().map_err(internal)?;
        serde_json::from_slice(&json).map_err(internal)
    }

    /// Like [`Page::ask`], but returns the typed plan.
    pub(super) async fn ask_for_plan(&self, request: impl Request<Answer = Plan>) -> Result<DocumentPlan, Error> {
        match self.operate(request.into()).await? {
            Reply::Plan(plan) => Ok(*plan),
            _ => Err(internal("the operation has no typed plan")),
        }
    }

    /// Like [`Page::ask`], but returns the typed effects.
    pub(super) async fn ask_for_effects(
        &self,
        request: impl Request<Answer = NamespaceChange>,
    ) -> Result<OwnershipEffects, Error> {
        match self.operate(request.into()).await? {
            Reply::Ownership(effects) => Ok(effects),
            _ => Err(internal("the operation has no typed effects")),
        }
    }

    /// A field of the form, without the spaces at its ends.
    pub(super) fn field(&self, name: &str) -> String {
        self.form.get(name).unwrap_or_default().trim().to_owned()
    }

    pub(super) fn number(&self, name: &str) -> Result<u64, Error> {
        self.field(name).parse().map_err(|_| Error::Parameter("the form is incomplete; reload the page and try again"))
    }

    pub(super) fn go_to(&self, page: &str) -> Response<Body> {
        see_other(&self.frame.path(page))
    }

    /// Writes a page, away from the threads that serve pulls. `write` gets the message of the `error`, which the form has caused.
    pub(super) async fn show(
        &self,
        error: Option<Error>,
        write: impl FnOnce(&Frame, Option<&str>) -> Markup + Send + 'static,
    ) -> Result<Response<Body>, Error> {
        let writer = self.writer(error, write)?;
        Ok(self.call.web.browser.finish(writer).await?)
    }

    /// The same for a page with the Markdown of a user. That can take long, so it waits for the caller's turn.
    pub(super) async fn show_in_turn(
        &self,
        error: Option<Error>,
        write: impl FnOnce(&Frame, Option<&str>) -> Markup + Send + 'static,
    ) -> Result<Response<Body>, Error> {
        let writer = self.writer(error, write)?;
        Ok(self.call.web.browser.in_turn(writer).await?)
    }

    fn writer(
        &self,
        error: Option<Error>,
        write: impl FnOnce(&Frame, Option<&str>) -> Markup + Send + 'static,
    ) -> Result<Writer, Error> {
        let failure = match error {
            Some(error) if error::is_about_caller(&error) => return Err(error),
            error => error.as_ref().map(Failure::of),
        };
        let status = failure.as_ref().map_or(StatusCode::OK, |failure| failure.status);
        let frame = self.frame.clone();
        let write = move || html(status, write(&frame, failure.as_ref().map(|failure| failure.message.as_str())));
        Ok(Box::new(write))
    }
}
