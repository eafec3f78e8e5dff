//! Calls the handlers of admin operations: for `/api/v1/operations`, for the REST routes, and for the forms of the web UI.

use super::{
    Call,
    call::{Failure, Writer, html},
    see_other,
    ui::AUTH,
};
use crate::{
    admin::{self, ExplainObstacle, Handler, Invocation, OPERATIONS, Operation, User},
    auth::{self, Caller, Obstacle, Role},
    http::{
        audit::Act,
        body::Body,
        error::{self, Error},
        headers,
        query::Query,
        request_info,
    },
    registry,
    ui::{Frame, Markup, assets, sentences},
};
use flotilla_metadata as metadata;
use flotilla_proto::admin::Refused;
use flotilla_proto::admin::requests::AdminRequest;
use http::{Response, StatusCode};
use serde_json::{Map, Value};
use std::sync::LazyLock;

/// Largest request, and its message. The largest document fits, also with its escapes.
pub(super) const LIMIT: (usize, &str) = (256 << 10, "the body is larger than 256 KiB");
/// The same for admins and auditors, who send the policy.
pub(super) const ROLE_LIMIT: (usize, &str) = (4 << 20, "the body is larger than 4 MiB");

/// Description of `/api/v1`.
pub(super) static OPENAPI: LazyLock<Value> = LazyLock::new(|| {
    let mut document = assets::openapi();
    for operation in OPERATIONS.iter().filter(|operation| operation.is_public) {
        let path = format!("/operations/{}", operation.name);
        document["paths"][path]["post"]["description"] = operation.describe_permissions().into();
    }
    document
});

/// The error of an operation, of a REST route or of a form.
pub(super) fn http_error(error: admin::Error, explain: ExplainObstacle) -> Error {
    if let Some(refusal) = error.refusal_in_words_of(explain) {
        return refusal.into();
    }
    let error = match error {
        admin::Error::Incomplete { cause, .. } => return http_error(*cause, explain),
        admin::Error::Registry(error) => error,
        admin::Error::Metadata(error) => error.into(),
        admin::Error::Busy => registry::Error::Busy,
        admin::Error::Failed(cause) => {
            let known =
                cause.downcast().or_else(|cause| cause.downcast::<metadata::Error>().map(registry::Error::from));
            known.unwrap_or_else(|cause| registry::Error::Internal(format!("{cause:#}")))
        }
        other => registry::Error::Internal(other.describe()),
    };
    error.into()
}

impl Call<'_> {
    pub(super) async fn operation_as_json(
        &self,
        caller: &Caller,
        operation: &Operation,
    ) -> Result<Response<Body>, Error> {
        let limit = if self.http_server.access().policy().role(caller) == Role::User { LIMIT } else { ROLE_LIMIT };
        let mut fields: Map<String, Value> = self.json_within(limit, "expected a JSON object").await?;
        fields.insert("ask".to_owned(), operation.name.into());
        let request: AdminRequest = serde_json::from_value(fields.into()).map_err(|error| {
            auth::Error::Refused(Refused::Invalid(format!("invalid request: {:.300}", error.to_string())))
        })?;
        Ok(headers::json(self.operate(caller, request.into(), None, Obstacle::to_string).await?))
    }

    /// The caller as a user of the admin API, under the newest policy that this node has.
    pub(super) fn user(&self, caller: &Caller, auth: Option<&'static str>) -> User {
        let policy = self.http_server.access().newest_policy();
        User {
            caller: caller.clone(),
            role: policy.role(caller),
            policy,
            request: request_info::describe(self.head, caller, self.origin),
            auth: auth.unwrap_or(caller.method()),
            submit: self.submit(),
        }
    }

    /// The caller as a user of `operation`. A right that was just given or taken counts.
    pub(super) async fn confirmed_user(
        &self,
        caller: &Caller,
        operation: &Operation,
        auth: Option<&'static str>,
    ) -> Result<User, Error> {
        let access = self.http_server.access();
        // Strangers are refused without a wait.
        let is_stranger = *caller == Caller::Anonymous && !access.policy().admits(caller);
        if !is_stranger && operation.needs_leader {
            self.web.browser.confirm().await?;
        }
        let caller = if operation.returns_secret { access.afresh(caller).await? } else { caller.clone() };
        Ok(self.user(&caller, auth))
    }

    pub(super) async fn operate<T: Send + 'static>(
        &self,
        caller: &Caller,
        invocation: Invocation<T>,
        auth: Option<&'static str>,
        explain: ExplainObstacle,
    ) -> Result<T, Error> {
        let user = self.confirmed_user(caller, &invocation.operation, auth).await?;
        match self.web.admin.call(user, invocation).await {
            Err(admin::Error::Forbidden(_))
                if *caller == Caller::Anonymous && self.http_server.access().checks_credentials() =>
            {
                Err(Error::Unauthenticated)
            }
            Err(denied @ admin::Error::Forbidden(_)) => {
                self.audit(Act {
                    event: "denied",
                    status: StatusCode::FORBIDDEN,
                    repository: None,
                    reference: None,
                    auth,
                })
                .await;
                Err(http_error(denied, explain))
            }
            result => result.map_err(|error| http_error(error, explain)),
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
    pub(super) async fn ask<T: Send + 'static>(&self, request: impl Handler<T>) -> Result<T, Error> {
        let invocation = Invocation::of(request);
        if invocation.changes() && !self.is_post {
            return Err(Error::Method { allow: "POST" });
        }
        self.call.operate(self.caller, invocation, AUTH, sentences::obstacle).await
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::{fs, path::Path};

    fn references(value: &Value) -> Vec<&str> {
        match value {
            Value::Object(fields) => fields.values().flat_map(references).chain(value["$ref"].as_str()).collect(),
            Value::Array(items) => items.iter().flat_map(references).collect(),
            _ => Vec::new(),
        }
    }

    #[test]
    fn the_openapi_document_of_the_manual_is_fresh() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../docs/openapi.yaml");
        let document = serde_yaml_ng::to_string(&*OPENAPI).unwrap();
        let text = format!("# Generated. Every node serves the same document at /api/v1/openapi.json.\n{document}");
        if std::env::var_os("FLOTILLA_WRITE_DOCS").is_some() {
            fs::write(&path, &text).unwrap();
        }
        assert!(fs::read_to_string(&path).unwrap() == text, "run with FLOTILLA_WRITE_DOCS=1");
    }

    #[test]
    fn each_reference_has_its_target_and_each_path_its_subject() {
        let all = references(&OPENAPI);
        assert!(all.len() > 500);
        for reference in all {
            assert!(OPENAPI.pointer(&reference[1..]).is_some(), "{reference}");
        }
        for (path, methods) in OPENAPI["paths"].as_object().unwrap() {
            assert!(methods.as_object().unwrap().values().all(|method| method["tags"][0].is_string()), "{path}");
        }
    }
}
