//! `/api/v1/`: credentials, challenges and errors are those of `/v2/`, and reads are linearizable.

use super::{
    Call,
    call::json,
    field,
    target::{Read, Target},
};
use crate::auth::{Caller, Resource};
use crate::http::error::{self, Error};
use crate::http::{body::Body, challenge, query::Query, route::is_read, v2::endpoint::PathError};
use crate::web::assets::OPENAPI;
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
    if path == "openapi.json" && is_read(&call.head.method) {
        return Ok(json(&*OPENAPI));
    }
    let target = Target::of_api(path)?;
    let caller = call.front.caller(call.head, call.who).await;
    let error = match async { run(call, &caller.clone()?, &target).await }.await {
        Ok(response) => return Ok(response),
        Err(error) => error,
    };
    call.audit_denial(&error, target.repository(), None).await;
    if !error::is_about_caller(&error) {
        return Err(error);
    }
    let action = if matches!(target, Target::Change(..)) { "delete" } else { "pull" };
    let wanted = target.repository().map_or_else(Resource::catalog, |name| Resource::repository(name, &[action]));
    Ok(challenge::respond(&error, call.front.access(), call.origin, &[wanted], caller.as_ref().ok()))
}

async fn run(call: &Call<'_>, caller: &Caller, target: &Target) -> Result<Response<Body>, Error> {
    match target {
        Target::Stored(..) => Err(PathError::NotFound.into()),
        Target::Read(_) if !is_read(&call.head.method) => Err(Error::Method { allow: "GET, HEAD" }),
        Target::Read(read) => {
            // The state of the cluster matters most when it has no leader. Strangers are refused without a wait.
            if !matches!(read, Read::Cluster) && call.front.access().policy().admits(caller) {
                call.web.browser.confirm().await?;
            }
            call.read(caller, read, Query::of(&call.head.uri), None).await
        }
        Target::Change(..) if call.head.method != Method::POST => Err(Error::Method { allow: "POST" }),
        // Browsers remember passwords, and some registries need none.
        Target::Change(..) if call.is_from_our_page() == Some(false) => Err(Error::ForeignPage),
        Target::Change(change, name) => {
            call.delete_grant(caller, name)?;
            if !field(call.head, "content-type").is_some_and(|kind| kind.starts_with("application/json")) {
                return Err(Error::Parameter("the header Content-Type must be application/json"));
            }
            let body = serde_json::from_slice(&call.body().await?);
            let References { references } =
                body.map_err(|_| Error::Parameter(r#"expected a body like {"references": ["v1"]}"#))?;
            Ok(json(&BTreeMap::from([("results", call.change(caller, *change, name, references, None).await?)])))
        }
    }
}
