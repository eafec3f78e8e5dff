//! The built-in token service. It implements the token authentication of the distribution project.
//!
//! Only workloads and users of the directory get refresh tokens, which they send by OAuth2 `POST`. With one, docker forgets the
//! password, and the kubelet cannot use docker's file any more. Other kinds of `POST` get 405, after which containerd uses `GET`. `issued_at` is omitted
//! on purpose: clients then count a token's lifetime from the time they received it, so that wrong clocks do not matter.

use super::{
    audit::Who,
    body::{Body, RequestBody},
    error::Error,
    headers,
    http_server::{HttpServer, authorization},
    query::Query,
};
use crate::auth::{
    self, Caller, NotVerified, Pull,
    sso::Freshness,
    token::{Proof, Resource, granted, own},
};
use flotilla_metadata as metadata;
use flotilla_proto::admin::Refused;
use http::{Method, Response, header, request::Parts};
use serde::Serialize;
use tracing::warn;

/// Maximum number of scopes in one request.
const SCOPES_MAX: usize = 100;
/// Largest form in bytes.
const FORM_BYTES_MAX: usize = 64 << 10;
const OTHER_METHOD: Error = Error::Method { allow: "GET, HEAD" };

#[derive(Serialize)]
struct Answer<'a> {
    token: &'a str,
    /// The same token under its OAuth2 name.
    access_token: &'a str,
    expires_in: u64,
    #[serde(skip_serializing_if = "Option::is_none")]
    refresh_token: Option<String>,
}

/// Issues a token for the requested scopes that the caller is allowed to use. If there are none, the token is empty, as with
/// other token services; the registry then reports which permission is missing.
pub(crate) async fn answer(
    http_server: &HttpServer,
    issuer: &own::Issuer,
    head: &Parts,
    body: &RequestBody,
    who: &Who,
) -> Result<Response<Body>, Error> {
    let (caller, mut asked, refresh_token) = match head.method {
        Method::GET | Method::HEAD => {
            // A token is not accepted as credentials here: otherwise it could be renewed forever.
            if authorization(head).is_some_and(|field| !is_basic(field)) {
                return Err(NotVerified::Wrong.into());
            }
            let query = Query::of(&head.uri);
            let stays = head.method == Method::GET && query.get("offline_token").is_some_and(|value| value == "true");
            let asked = scopes(&query)?;
            let caller = match authorization(head) {
                Some(credentials) if !stays && is_public_pull(http_server, &asked) => {
                    caller_or_anonymous(http_server, head, credentials, who).await?
                }
                _ => {
                    http_server.caller_as_of(head, who, if stays { Freshness::Now } else { Freshness::Recent }).await?
                }
            };
            let (caller, refresh_token) =
                if stays { begin_login(http_server, caller, who).await? } else { (caller, None) };
            (caller, asked, refresh_token)
        }
        Method::POST => {
            let form = body.collect(FORM_BYTES_MAX).await.map_err(|_| OTHER_METHOD)?;
            let form = String::from_utf8_lossy(&form);
            let form = Query::of_form(&form);
            (resume_login(http_server, form, who).await?, scopes(&form)?, None)
        }
        _ => return Err(OTHER_METHOD),
    };
    http_server.rename(&mut asked);
    asked.extend(pulls_of_new_names(http_server, &asked));
    let policy = http_server.access().policy();
    let access = granted(&asked, &policy, &caller);
    let proof = http_server.access().proof(&caller, &policy, &access);
    if let Some(Proof::Password { .. }) = proof {
        // The proof may be that of a password which was set after the check. A repeated check is answered from memory.
        http_server.access().caller(authorization(head), http_server.client(head)).await?;
    }
    let issued = match issuer.issue_for(caller.name(), proof, access).await {
        Ok(issued) => issued,
        Err(own::Error::TooLarge) => return Err(Error::TooManyScopes),
        Err(own::Error::Metadata(error)) => return Err(error.into()),
    };
    let own::Issued { token, expires_in } = &issued;
    let body = Answer { token, access_token: token, expires_in: expires_in.as_secs(), refresh_token };
    Ok(headers::json(serde_json::to_vec(&body).unwrap_or_default()))
}

/// A pull of a former name needs the permission for the new one.
fn pulls_of_new_names(http_server: &HttpServer, asked: &[Resource]) -> Vec<Resource> {
    let pulls = asked.iter().filter(|it| it.kind == "repository" && it.actions.iter().any(|action| action == "pull"));
    let renamed = pulls.filter_map(|resource| http_server.registry().renamed(&resource.name.parse().ok()?));
    renamed.map(|name| Resource::repository(&name, &["pull"])).collect()
}

/// True if there are scopes, and all are pulls that need no login. `docker login` asks for none.
fn is_public_pull(http_server: &HttpServer, asked: &[Resource]) -> bool {
    let policy = http_server.access().policy();
    let is_public = |name| policy.grant::<Pull>(&Caller::Anonymous, &http_server.stored_name(name)).is_ok();
    let is_for_everybody = |resource: &Resource| {
        resource.kind == "repository" && resource.actions == ["pull"] && resource.name.parse().is_ok_and(is_public)
    };
    !asked.is_empty() && asked.iter().all(is_for_everybody)
}

/// Credentials that were valid here once are still refused, so that their user learns the reason.
async fn caller_or_anonymous(
    http_server: &HttpServer,
    head: &Parts,
    credentials: &str,
    who: &Who,
) -> Result<Caller, NotVerified> {
    let access = http_server.access();
    let is_docker = head.headers.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"docker/"));
    match access.caller_of_public_pull(credentials, http_server.client(head), is_docker).await {
        Ok(caller) => {
            who.is(&caller);
            Ok(caller)
        }
        Err(error) => {
            who.claims_to_be(access.known_name(credentials).await);
            if matches!(error, NotVerified::Ended(_)) { Err(error) } else { Ok(Caller::Anonymous) }
        }
    }
}

/// Gives a workload or a person a login and its refresh token. If the cluster takes no more logins, or has no leader, a workload
/// keeps its identity token. A person gets an error, because docker would store the password.
async fn begin_login(http_server: &HttpServer, caller: Caller, who: &Who) -> Result<(Caller, Option<String>), Error> {
    let Some(logins) = http_server.access().logins() else { return Ok((caller, None)) };
    let begun = match &caller {
        // A login buys no other one, or it would never end.
        _ if caller.login().is_some() => {
            who.has_login(caller.login());
            return Ok((caller, None));
        }
        Caller::Person(person) => logins.begin_for_client(person).await?,
        Caller::Workload(workload) => match logins.begin_for_workload(workload).await {
            Err(auth::Error::Refused(Refused::Conflict(reason) | Refused::Outdated(reason))) => {
                warn!("a workload gets no login, so its access ends with its identity token: {reason}");
                return Ok((caller, None));
            }
            Err(auth::Error::Metadata(metadata::Error::NoQuorum(_))) => return Ok((caller, None)),
            begun => begun?,
        },
        _ => return Ok((caller, None)),
    };
    who.has_login(Some(&begun.id));
    Ok((logins.verify(&begun.secret).await?, Some(begun.secret)))
}

/// The caller of a refresh token.
async fn resume_login(http_server: &HttpServer, form: Query<'_>, who: &Who) -> Result<Caller, Error> {
    let is_refresh = form.get("grant_type").is_some_and(|kind| kind == "refresh_token");
    let logins = http_server.access().logins().filter(|_| is_refresh).ok_or(OTHER_METHOD)?;
    http_server.access().ensure_caught_up().await?;
    let verified = logins.verify(&form.get("refresh_token").unwrap_or_default()).await;
    let caller = verified.inspect_err(|_| who.claims_to_be(None))?;
    who.has_login(caller.login());
    who.is(&caller);
    Ok(caller)
}

fn is_basic(field: &str) -> bool {
    field.trim().split_once(' ').is_some_and(|(scheme, _)| scheme.eq_ignore_ascii_case("basic"))
}

/// Scopes from all `scope` parameters. One parameter can hold several, separated by spaces or plus signs. Invalid scopes are
/// ignored.
fn scopes(query: &Query<'_>) -> Result<Vec<Resource>, Error> {
    let mut scopes = Vec::new();
    let mut seen = 0;
    for parameter in query.all("scope") {
        for scope in parameter.split([' ', '+']).filter(|scope| !scope.is_empty()) {
            seen += 1;
            if seen > SCOPES_MAX {
                return Err(Error::TooManyScopes);
            }
            scopes.extend(Resource::parse(scope));
        }
    }
    Ok(scopes)
}
