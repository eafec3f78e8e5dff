//! The endpoint for other Flotilla clusters. `GET` tells that it exists, and `POST` takes a request of `site.proto`.

use super::{
    HttpServer, Origin,
    audit::{self, Act, Who},
    body::{Body, RequestBody},
    error::{self, Error},
    request_info::{self, RequestId},
    v2::endpoint::PathError,
};
use crate::{
    auth::{Caller, Role},
    registry,
    replication::sites::{MESSAGE_BYTES_MAX, Visitor},
};
use flotilla_client::{registry::SITE, transfer::PUSHED};
use flotilla_proto::wire::{
    metadata as wire,
    site::{self, request::Kind},
};
use http::{HeaderMap, HeaderValue, Method, Response, StatusCode, header, request::Parts};
use prost::{
    Message as _,
    encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field},
};

/// Maximum number of fields in a request that is not from an admin. An empty one has two bytes, and takes hundreds in memory.
const FIELDS_MAX: usize = 400_000;
/// No message of `site.proto` is nested deeper.
const DEPTH_MAX: usize = 8;

/// True for a request of `flotillactl`, or of the cache or a rule of another cluster.
pub(super) fn is_flotilla(asked: &HeaderMap) -> bool {
    asked.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"flotilla/"))
}

/// Tells a cache or a rule that this endpoint may exist.
pub(super) fn announce(asked: &HeaderMap, response: &mut Response<Body>) {
    if is_flotilla(asked) {
        response.headers_mut().insert(SITE, HeaderValue::from_static("1"));
    }
}

/// The pairing and the epoch that a rule names in its requests for images.
pub(super) fn replicated(asked: &HeaderMap) -> Option<wire::Replicated> {
    let (pairing, epoch) = asked.get(SITE)?.to_str().ok()?.split_once(' ')?;
    Some(wire::Replicated { pairing: pairing.to_owned(), epoch: epoch.parse().ok()?, follows: None })
}

/// Number of the texts and messages within a message, or somewhat more.
fn count_fields(mut bytes: &[u8], depth: usize) -> usize {
    let mut count = 0;
    while depth < DEPTH_MAX
        && count <= FIELDS_MAX
        && let Ok((tag, kind)) = decode_key(&mut bytes)
    {
        if kind == WireType::LengthDelimited {
            let length = decode_varint(&mut bytes).ok().and_then(|length| usize::try_from(length).ok());
            let Some((field, rest)) = length.and_then(|length| bytes.split_at_checked(length)) else { break };
            count += 1 + count_fields(field, depth + 1);
            bytes = rest;
        } else if skip_field(kind, tag, &mut bytes, DecodeContext::default()).is_err() {
            break;
        }
    }
    count
}

pub(super) async fn answer(
    http_server: &HttpServer,
    head: &Parts,
    body: &RequestBody,
    origin: &Origin<'_>,
    who: &Who,
) -> Result<Response<Body>, Error> {
    // Behind a proxy that drops our headers, tags would lose their times.
    if http_server.access().has_external_tokens() || !head.headers.contains_key(PUSHED) {
        return Err(PathError::NotFound.into());
    }
    let mut response = Response::new(Body::Empty);
    response.headers_mut().insert(SITE, HeaderValue::from_static("1"));
    match head.method {
        Method::GET | Method::HEAD => return Ok(response),
        Method::POST => {}
        _ => return Err(Error::Method { allow: "GET, HEAD, POST" }),
    }
    let audit = async |act: Act<'_>| {
        let id = head.extensions.get::<RequestId>().map_or("", |id| &id.0);
        if let Some(audit) = &http_server.setup().audit
            && let Some(line) = audit::web_line(head, who, id, &act)
        {
            audit.write(line).await;
        }
    };
    let caller = match admit(http_server, head, who).await {
        Err(error) if error::is_about_caller(&error) => {
            audit(Act {
                event: "denied",
                status: error::classify(&error).0,
                repository: None,
                reference: None,
                auth: None,
            })
            .await;
            return Err(error);
        }
        caller => caller?,
    };
    let policy = http_server.access().policy();
    let bytes = body
        .collect(MESSAGE_BYTES_MAX)
        .await
        .map_err(|_| Error::Parameter("the body is larger than 32 MiB, or ended early"))?;
    if policy.role(&caller) != Role::Admin && count_fields(&bytes, 0) > FIELDS_MAX {
        return Err(Error::Parameter("the request has too many fields"));
    }
    let request =
        site::Request::decode(bytes).map_err(|_| registry::Error::Invalid("the body is no request of a site"))?;
    let change = match &request.kind {
        Some(Kind::Remove(asked)) => Some((
            if asked.reference.contains(':') { "delete" } else { "untag" },
            asked.repository.parse().ok(),
            asked.reference.parse().ok(),
        )),
        Some(Kind::PutAccess(_)) => Some(("replicate", None, None)),
        _ => None,
    };
    let visitor = Visitor::Account { request: Box::new(request_info::describe(head, &caller, origin)), policy, caller };
    let answer = http_server.sites().answer(visitor, request).await.map_err(Error::from);
    if let Some((event, repository, reference)) = change {
        let status = answer.as_ref().map_or_else(|error| error::classify(error).0, |_| StatusCode::OK);
        audit(Act { event, status, repository: repository.as_ref(), reference: reference.as_ref(), auth: None }).await;
    }
    *response.body_mut() = Body::Full(Some(answer?));
    Ok(response)
}

/// A token is for single repositories, so the caller sends its password. It needs no challenge for that, so a caller without one
/// has the rights that the policy gives to everybody.
async fn admit(http_server: &HttpServer, head: &Parts, who: &Who) -> Result<Caller, Error> {
    let caller = http_server.caller(head, who).await?;
    if !http_server.access().policy().admits(&caller) || caller.claims().is_some() {
        return Err(Error::Unauthenticated);
    }
    http_server.enter(head, &caller, None).await?;
    Ok(caller)
}
