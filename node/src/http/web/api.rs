//! `/api/v1/`: credentials, challenges and the format of errors are those of `/v2/`, and reads are linearizable.

use super::{
    Call,
    call::json,
    operations,
    target::{Read, RobotAction, Target},
};
use crate::{
    auth::{Caller, Resource, sso::Freshness},
    http::{
        body::Body,
        challenge,
        error::{self, Error},
        query::Query,
        refusal::RefusedRequest,
        route::is_read,
        v2::endpoint::PathError,
    },
};
use flotilla_metadata::backup;
use flotilla_proto::admin::Refused;
use http::{Method, Response};
use serde::Deserialize;
use std::collections::BTreeMap;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct References {
    references: Vec<String>,
}

/// Answers a request for the path after `/api/v1/`.
pub(in crate::http) async fn answer(call: &Call<'_>, path: &str) -> Result<Response<Body>, Error> {
    // `/v2/` has fewer codes.
    route(call, path).await.map_err(|error| match error {
        Error::Parameter(problem) => Refused::Invalid(problem.to_owned()).into(),
        Error::Registry(error) => error.refusal().map_or(Error::Registry(error), Error::Operation),
        error => error,
    })
}

async fn route(call: &Call<'_>, path: &str) -> Result<Response<Body>, Error> {
    if path == "openapi.json" && is_read(&call.head.method) {
        return Ok(json(&*operations::OPENAPI));
    }
    if path == "password" {
        return match call.head.method {
            Method::POST if call.is_from_our_page() == Some(false) => Err(Error::ForeignPage),
            Method::POST => backup::fail_if_missing(call.password_as_json()).await,
            _ => Err(Error::Method { allow: "POST" }),
        };
    }
    let target = Target::of_api(path)?;
    let gives_secret = call.head.method == Method::POST
        && matches!(target, Target::Robots(RobotAction::All | RobotAction::Rotate))
        || matches!(target, Target::Operation(operation) if operation.returns_secret);
    let freshness = if gives_secret { Freshness::Now } else { Freshness::Recent };
    let caller = call.http_server.caller_as_of(call.head, call.who, freshness).await;
    let error = match backup::fail_if_missing(async { run(call, &caller.clone()?, &target).await }).await {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };
    call.audit_denial(&error, target.repository(), None).await;
    // No token would help with operations, robots, logins, scans or reports.
    if !error::is_about_caller(&error)
        || matches!(
            target,
            Target::Robots(_)
                | Target::Logins
                | Target::EndLogin
                | Target::Scan(_)
                | Target::Running(_)
                | Target::Operation(_)
        )
    {
        return Err(error);
    }
    let actions: &[&str] = match target {
        Target::Change(..) => &["delete"],
        // A token gets those of them that the account has.
        Target::Read(Read::Untagged(_) | Read::Deleted(_) | Read::Deletion(_)) => &["pull", "push", "delete"],
        _ => &["pull"],
    };
    let wanted = target.repository().map_or_else(Resource::catalog, |name| Resource::repository(name, actions));
    let request = RefusedRequest {
        http_server: call.http_server,
        head: call.head,
        origin: call.origin,
        caller: caller.as_ref().ok(),
        repository: target.repository(),
    };
    Ok(challenge::respond(&error, &request, &[wanted]))
}

async fn run(call: &Call<'_>, caller: &Caller, target: &Target) -> Result<Response<Body>, Error> {
    call.http_server.enter(call.head, caller, target.repository()).await?;
    match target {
        Target::Stored(..) | Target::Work(_) => Err(PathError::NotFound.into()),
        Target::Read(_) | Target::Logins if !is_read(&call.head.method) => Err(Error::Method { allow: "GET, HEAD" }),
        Target::Read(read) => {
            // The state of the cluster matters most when it has no leader. Strangers are refused without a wait.
            if !matches!(read, Read::Cluster) && call.http_server.access().policy().admits(caller) {
                call.web.browser.confirm().await?;
            }
            call.read(caller, read, Query::of(&call.head.uri), None).await
        }
        Target::Robots(RobotAction::All) if is_read(&call.head.method) => {
            call.robots_as_json(caller, RobotAction::All).await
        }
        Target::Robots(RobotAction::All) if call.head.method != Method::POST => {
            Err(Error::Method { allow: "GET, HEAD, POST" })
        }
        Target::Change(..)
        | Target::Robots(_)
        | Target::EndLogin
        | Target::Scan(_)
        | Target::Running(_)
        | Target::Operation(_)
            if call.head.method != Method::POST =>
        {
            Err(Error::Method { allow: "POST" })
        }
        // Browsers remember passwords, and some registries need none.
        Target::Change(..)
        | Target::Robots(_)
        | Target::EndLogin
        | Target::Scan(_)
        | Target::Running(_)
        | Target::Operation(_)
            if call.is_from_our_page() == Some(false) =>
        {
            Err(Error::ForeignPage)
        }
        Target::Operation(operation) => call.operation_as_json(caller, operation).await,
        Target::Robots(action) => call.robots_as_json(caller, *action).await,
        Target::Scan(None) => call.due_scan(caller).await,
        Target::Scan(Some((name, digest))) => call.record_scan(caller, name, *digest).await,
        Target::Running(source) => call.report_running(caller, source).await,
        Target::Logins => call.logins_as_json(caller).await,
        Target::EndLogin => call.end_login_as_json(caller).await,
        Target::Change(change, name) => {
            call.delete_grant(caller, name)?;
            let References { references } = call.json(r#"expected a body like {"references": ["v1"]}"#).await?;
            let results = call.change(caller, *change, name, (references, Vec::new()), None).await?;
            Ok(json(&BTreeMap::from([("results", results)])))
        }
    }
}
