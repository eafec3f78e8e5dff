//! The habits of ollama. It needs a URL in the `Location` of an upload. It also needs `Location` in the response to the `GET` of a
//! blob, and then reads the blob there in ranges, without credentials.

use super::{
    HttpServer,
    audit::Who,
    body::Body,
    error::Error,
    headers,
    origin::Origin,
    query::{Query, escape},
    route::is_read,
    v2::endpoint::Endpoint,
};
use crate::{
    auth::{Caller, NotVerified, Pull, Tickets, token::own},
    registry,
};
use flotilla_proto::oci::{Digest, RepositoryName};
use http::{HeaderMap, Response, StatusCode, header, request::Parts};

/// Parameter of the query that has a ticket.
const TICKET: &str = "ticket";

pub(super) fn is_client(fields: &HeaderMap) -> bool {
    fields.get(header::USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"ollama/"))
}

/// True if the request asks where to read a blob. It must not be redirected: ollama would follow to a store on the same host, and
/// find no `Location` there.
pub(super) fn asks_for_location(fields: &HeaderMap) -> bool {
    is_client(fields) && !fields.contains_key(header::RANGE)
}

/// Adds the URL of a blob to the response with its content. It has a ticket unless everybody may pull.
pub(super) async fn add_location(
    http_server: &HttpServer,
    origin: &Origin<'_>,
    caller: &Caller,
    (name, digest): (&RepositoryName, Digest),
    response: &mut Response<Body>,
) -> Result<(), Error> {
    // Otherwise a ticket could be exchanged for a new one without an end.
    if response.status() != StatusCode::OK || Tickets::is_holder(caller) {
        return Ok(());
    }
    let access = http_server.access();
    let mut location = origin.path(&format!("/v2/{name}/blobs/{digest}"));
    if access.policy().grant::<Pull>(&Caller::Anonymous, name).is_err() {
        let Some(tickets) = access.tickets() else { return Ok(()) };
        let ticket = tickets.issue(access, caller, name, digest).await.map_err(|error| match error {
            own::Error::Metadata(error) => Error::from(error),
            own::Error::TooLarge => registry::Error::Invalid("the caller has too many groups for a ticket").into(),
        })?;
        location = format!("{location}?{TICKET}={}", escape(&ticket));
        response.headers_mut().insert(header::CACHE_CONTROL, headers::NO_STORE);
    }
    response.headers_mut().insert(header::LOCATION, headers::value(location));
    Ok(())
}

/// The caller of a request that reads a blob with a ticket. `None` for all other requests.
pub(super) async fn ticket_holder(
    http_server: &HttpServer,
    head: &Parts,
    endpoint: &Endpoint,
    who: &Who,
) -> Option<Result<Caller, NotVerified>> {
    let Endpoint::Blob(_, digest) = endpoint else { return None };
    let ticket = Query::of(&head.uri).get(TICKET).filter(|_| is_read(&head.method))?;
    let holder = Box::pin(http_server.access().tickets()?.holder(http_server.access(), &ticket, *digest)).await;
    Some(holder.inspect(|caller| who.is(caller)))
}
