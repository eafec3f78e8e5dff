//! The public HTTP server of a stateless node. It answers probes and its peers, and passes all other requests on to a member.

use super::{
    AccessLog, Client, Limits, Metrics, Origin, Origins, admission,
    audit::Who,
    body::{Body, RequestBody},
    connection::client::Connection,
    error::{self, Error, Refusal},
    exchange::{Exchange, in_own_task},
    forwarded, headers, ops,
    record::Record,
    route::{Route, is_read},
    v2::{
        blobs::{self, Source},
        blocks,
        endpoint::{Endpoint, PathError},
    },
};
use crate::{
    auth::{NotVerified, TOKEN_PATHS},
    health::Health,
    registry,
    stateless::{
        self, MemberRequest, Relayed, RelayedBody, RemoteBlob, RequestContent, StatelessNode,
        protocol::{self, ASKER, BlocksTarget, PEER, Part, REFERRAL, STATELESS},
    },
};
use bytes::Bytes;
use flotilla_base::{
    lifecycle::{Lifecycle, Readiness},
    limits::{Admission, FREE_BYTES_MAX},
};
use futures_util::TryStreamExt as _;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, header, request::Parts};
use hyper::body::Incoming;
use std::{io, sync::Arc};
use tokio::sync::watch;
use tracing::debug;

/// Headers that are about one connection, and are not passed on (RFC 9110 §7.6.1).
const HOP_BY_HOP: [HeaderName; 8] = [
    header::CONNECTION,
    HeaderName::from_static("keep-alive"),
    header::PROXY_AUTHORIZATION,
    header::TE,
    header::TRAILER,
    header::TRANSFER_ENCODING,
    header::UPGRADE,
    header::EXPECT,
];

/// The components and settings of the server.
pub(crate) struct StatelessServer {
    pub(crate) node: Arc<StatelessNode>,
    pub(crate) admission: Arc<Admission>,
    pub(crate) readiness: watch::Receiver<Readiness>,
    pub(crate) health: Health,
    pub(crate) metrics: Metrics,
    pub(crate) access_log: AccessLog,
    pub(crate) origins: Origins,
    /// Added to every response that does not have them from the member.
    pub(crate) headers: HeaderMap,
    pub(crate) limits: Limits,
    pub(crate) lifecycle: Lifecycle,
}

impl StatelessServer {
    /// Answers one request. As at a member, a client that disconnects right after the last byte of a write does not cancel it.
    pub(crate) async fn handle(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        if is_read(request.method()) {
            return self.respond(request).await;
        }
        in_own_task(&self.lifecycle.clone(), self.respond(request)).await
    }

    async fn respond(self: Arc<Self>, request: Request<Incoming>) -> Response<Body> {
        let (mut head, incoming) = request.into_parts();
        let connection = head.extensions.get::<Connection>().copied().unwrap_or_default();
        let (client, origin) = self.origins.of(&head.uri, &head.headers, connection);
        if let Some(address) = client {
            head.extensions.insert(Client(address));
        }
        let mut exchange = Exchange::new(&head, incoming, self.limits.progress);

        let route = route(head.uri.path());
        let id = format!("{:016x}", rand::random::<u64>());
        let nobody = Who::default();
        let record = Record::begin(&self.metrics, &self.access_log, &head, &route, &id, &nobody);

        let mut response = match exchange.check_head(&route, None) {
            Some(refusal) => error::respond(&refusal),
            None => record.instrument(self.answer(&head, &route, &exchange.body, &origin)).await,
        };
        if exchange.body.is_malformed() {
            // The request to the member has broken off, but that is the client's fault.
            response = error::respond(&Refusal::Malformed.into());
        }
        let outcome = exchange.complete(&mut response).await;

        let fields = response.headers_mut();
        // The member's id stays, because its audit log and its events have that one.
        let id_for_client = fields.entry(headers::REQUEST_ID).or_insert_with(|| headers::value(&id)).clone();
        // A member protects tokens and pages with headers that no configuration may replace.
        let missing = self.headers.iter().filter(|(name, _)| !fields.contains_key(*name));
        let missing: HeaderMap = missing.map(|(name, value)| (name.clone(), value.clone())).collect();
        fields.extend(missing);
        exchange.close_if_needed(&mut response, &self.readiness.borrow(), &self.health);
        if head.method == Method::HEAD {
            *response.body_mut() = Body::Empty;
        }

        record.finish(id_for_client.to_str().unwrap_or(&id), outcome, response.body_mut());
        response
    }

    async fn answer(&self, head: &Parts, route: &Route, body: &RequestBody, origin: &Origin<'_>) -> Response<Body> {
        let pass = admission::pass(&self.admission, head, route);
        let result = pass.scope(self.dispatch(head, route, body, origin)).await;
        admission::leave(pass, head, result).await.unwrap_or_else(|error| {
            let response = error::respond(&error);
            error::report(&error, response.status());
            response
        })
    }

    async fn dispatch(
        &self,
        head: &Parts,
        route: &Route,
        body: &RequestBody,
        origin: &Origin<'_>,
    ) -> Result<Response<Body>, Error> {
        // Probes are refused, too, so that such an address never counts as a ready member.
        if head.headers.contains_key(STATELESS) {
            return Err(Error::Loop);
        }
        if let Route::Probe(path) = route {
            return ops::probe(path, &self.readiness, &self.health).ok_or(PathError::NotFound.into());
        }

        admission::enter_by_address(head, route.repository());
        match route {
            Route::Blocks(target) => Box::pin(self.answer_peer(head, target)).await,
            _ => Box::pin(self.relay(head, route, body, origin)).await,
        }
    }

    async fn relay(
        &self,
        head: &Parts,
        route: &Route,
        body: &RequestBody,
        origin: &Origin<'_>,
    ) -> Result<Response<Body>, Error> {
        let request = MemberRequest {
            method: head.method.clone(),
            target: head.uri.path_and_query().map_or("/", |target| target.as_str()).to_owned(),
            headers: headers_for_member(head, origin),
            content: content_of(head, route, body).await?,
        };
        let Relayed { status, mut headers, body } = self.node.relay(request).await.map_err(without_member)?;
        remove_hop_by_hop(&mut headers);

        let mut response = Response::new(match body {
            RelayedBody::Whole(bytes) if bytes.is_empty() => Body::Empty,
            RelayedBody::Whole(bytes) => Body::Full(Some(bytes)),
            RelayedBody::Stream { stream, length } => Body::Stream { stream, left: length },
            RelayedBody::Blob(blob) => return send_blob(head, blob, headers).await,
        });
        *response.status_mut() = status;
        *response.headers_mut() = headers;
        super::refusal::set_status_line(&mut response);
        Ok(response)
    }

    async fn answer_peer(&self, head: &Parts, target: &BlocksTarget) -> Result<Response<Body>, Error> {
        if head.method != Method::GET {
            return Err(Error::Method { allow: "GET" });
        }
        // Nodes that know one node by different addresses could wait for each other, or for themselves.
        let address = head.headers.get(PEER).and_then(|address| address.to_str().ok());
        if !address.is_some_and(|address| self.node.is_peer_at(address)) {
            return Err(Error::NotThatPeer);
        }

        let Part::Block(block) = &target.part else { return Err(PathError::NotFound.into()) };

        let blob = match self.node.blob_for_peer(target, protocol::ticket_of(&head.headers)).await {
            Ok(blob) => blob,
            Err(stateless::Error::Status(StatusCode::UNAUTHORIZED)) => return Err(NotVerified::Wrong.into()),
            Err(stateless::Error::Status(StatusCode::GONE)) => return Ok(blocks::gone()),
            Err(error) => return Err(without_member(error)),
        };

        let Some(range) = blob.offer().range_of(block) else { return Ok(blocks::gone()) };

        // The askers that arrive while this node fetches the block are placed together, which spreads their load more evenly.
        let asker = protocol::value_in(&head.headers, &ASKER);
        let _held_block = match asker.is_some_and(|asker| self.node.try_defer(block, asker)) {
            true => Some(blob.hold_block(range.clone()).await.map_err(registry::Error::from)?),
            false => None,
        };

        if let Some(parent) = asker.and_then(|asker| self.node.refer(block, asker)) {
            let mut referral = Response::new(Body::Empty);
            *referral.status_mut() = StatusCode::TEMPORARY_REDIRECT;
            referral.headers_mut().insert(REFERRAL, headers::value(parent.to_string()));
            return Ok(referral);
        }

        let stream = blob.read(range.clone()).await.map_err(registry::Error::from)?;
        Ok(blocks::block_response(stream, &range))
    }
}

/// The target of a request, as far as a node can tell that does not know `http.prefix`. Only members decide what a path means.
/// Here it chooses the labels of metrics, the class of admission, and whether a `POST` may be repeated.
fn route(path: &str) -> Route {
    if let Some(target) = BlocksTarget::parse(path) {
        return Route::Blocks(target);
    }
    let is_token_path = TOKEN_PATHS.iter().any(|known| path.ends_with(known));
    let after = |start: &str| path.find(start).map(|at| &path[at..]);
    match path {
        "/" => Route::Root,
        _ => match after("/v2/").map(Endpoint::parse) {
            Some(Ok(endpoint)) => Route::Endpoint(endpoint, None),
            Some(Err(_)) if is_token_path => Route::Token,
            Some(Err(error)) => Route::Nothing(error),
            None if after("/api/v1/").is_some() => Route::Api(String::new()),
            None if after("/ui/").is_some() => Route::Ui(String::new()),
            None if path.ends_with("/livez") => Route::Probe("/livez"),
            None if path.ends_with("/readyz") => Route::Probe("/readyz"),
            None if is_token_path => Route::Token,
            None => Route::Nothing(PathError::NotFound),
        },
    }
}

/// The client's headers, with its address and its scheme. `Host` stays, so that the URLs in the response lead back to this node.
fn headers_for_member(head: &Parts, origin: &Origin<'_>) -> HeaderMap {
    let mut fields = head.headers.clone();
    remove_hop_by_hop(&mut fields);
    // The body states its own length.
    fields.remove(header::CONTENT_LENGTH);
    // A proxy before the members would compress offers, and drop the lengths by which a response can be continued.
    fields.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    fields.insert(header::HOST, headers::value(origin.authority));

    let client = head.extensions.get::<Client>().map(|client| client.0);
    forwarded::replace(&mut fields, client, origin.realm_scheme());
    fields
}

fn remove_hop_by_hop(fields: &mut HeaderMap) {
    let lists = fields.get_all(header::CONNECTION).iter().filter_map(|value| value.to_str().ok());
    let named: Vec<HeaderName> = lists.flat_map(|list| list.split(',')).flat_map(|name| name.trim().parse()).collect();
    for name in HOP_BY_HOP.into_iter().chain(named) {
        fields.remove(name);
    }
}

async fn content_of(head: &Parts, route: &Route, body: &RequestBody) -> Result<RequestContent, Error> {
    if is_read(&head.method) {
        return Ok(RequestContent::Repeatable(Bytes::new()));
    }
    // containerd begins a pull with a `POST` for its token.
    let is_small = body.length().is_some_and(|length| length <= FREE_BYTES_MAX);
    if matches!(route, Route::Token) && is_small {
        let form = body.collect(FREE_BYTES_MAX as usize).await;
        return Ok(RequestContent::Repeatable(form.map_err(|_| Refusal::Malformed)?));
    }

    body.reserve_upload().await?;
    let length = body.length();
    let body = body.clone();
    let stream = move || flotilla_client::http::Body::stream(body.clone().map_err(io::Error::other), length);
    Ok(RequestContent::Once(Arc::new(stream)))
}

/// Sends a blob that a member has allowed. `of_member` are the headers of its response with the offer.
async fn send_blob(head: &Parts, blob: RemoteBlob, mut of_member: HeaderMap) -> Result<Response<Body>, Error> {
    let size = blob.offer().size;
    let wanted = blobs::wanted(&head.headers, &blob.offer().digest, size);
    let mut response = match blobs::send(Source::Remote(blob), size, wanted, None).await {
        // A browser can read this error only with the member's headers for CORS.
        Err(error @ Error::RangeNotSatisfiable { .. }) => error::respond(&error),
        sent => sent?,
    };

    // The member has added one last value of `Cache-Control`, which is only for the offer.
    let mut cache_control: Vec<HeaderValue> = of_member.get_all(header::CACHE_CONTROL).iter().cloned().collect();
    cache_control.pop();
    if !response.status().is_success() {
        cache_control.clear();
    }

    // Length and type are now those of the bytes. All other headers of the member stay.
    of_member.remove(header::CONTENT_LENGTH);
    of_member.extend(std::mem::take(response.headers_mut()));
    of_member.remove(header::CACHE_CONTROL);
    for value in cache_control {
        of_member.append(header::CACHE_CONTROL, value);
    }
    *response.headers_mut() = of_member;
    Ok(response)
}

/// The error for a client whose request no member has answered. The cause may name addresses, so it is only logged.
fn without_member(error: stateless::Error) -> Error {
    debug!("no member has answered: {}", error::with_causes(&error));
    match error {
        stateless::Error::Loop => Error::Loop,
        _ => Error::NoMember,
    }
}
