//! The steps at which a request is admitted: once its caller is known, and once its response is.

use super::{
    Client, HttpServer,
    body::{Body, RequestBody},
    connection::windows::SentAhead,
    error::Error,
    route::{Route, is_read},
    v2::endpoint::Endpoint,
};
use crate::auth::{Caller, Pull};
use flotilla_base::limits::{Admission, CONNECTION_BYTES, Class, FREE_BYTES_MAX, Pass, Refusal, network_of};
use flotilla_proto::oci::RepositoryName;
use futures_util::StreamExt as _;
use http::{Response, request::Parts};
use std::{net::IpAddr, sync::Arc};

/// Seconds after which a refused client should try again, unless its rate needs more.
const RETRY_SECONDS: u64 = 5;

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Self {
        let seconds = match refusal {
            Refusal::Short(_) => RETRY_SECONDS,
            Refusal::Rate(rate) => RETRY_SECONDS.max(rate.period_ms / rate.requests / 1_000),
        };
        Self::TooManyRequests { reason: refusal.to_string(), seconds }
    }
}

pub(super) fn pass(admission: &Arc<Admission>, head: &Parts, route: &Route) -> Arc<Pass> {
    let class = match route {
        _ if !is_read(&head.method) => Class::Push,
        Route::Endpoint(Endpoint::Tags(_) | Endpoint::Catalog, _) | Route::Search | Route::Ui(_) | Route::Api(_) => {
            Class::List
        }
        _ => Class::Pull,
    };
    let sent_ahead = head.extensions.get::<SentAhead>().map_or(0, |bytes| bytes.0.into());
    Pass::new(admission, class, sent_ahead, head.extensions.get::<Client>().map(|client| client.0))
}

/// Assigns the current request to the address of its client, where its account is not known.
pub(super) fn enter_by_address(head: &Parts, repository: Option<&str>) {
    if let Some(pass) = Pass::current() {
        pass.identify(address(head).into(), repository);
    }
}

impl HttpServer {
    /// Assigns the current request to its caller, and waits for the caller's rate.
    pub(super) async fn enter(
        &self,
        head: &Parts,
        caller: &Caller,
        repository: Option<&RepositoryName>,
    ) -> Result<(), Error> {
        let Some(pass) = Pass::current() else { return Ok(()) };
        let name = caller.name().filter(|name| !name.is_empty()).map_or_else(|| address(head).into(), Arc::from);
        pass.identify(name, repository.map(RepositoryName::as_str));
        let policy = self.access().policy();
        // Clients that have a login first ask without it, to get the challenge.
        let gets_challenge = || {
            *caller == Caller::Anonymous && repository.is_some_and(|name| policy.grant::<Pull>(caller, name).is_err())
        };
        if let Some(rate) = policy.rate(caller).filter(|_| !gets_challenge()) {
            pass.keep_to(rate).await?;
        }
        if let Some((holder, rate)) = self.access().rate_of_holder(caller) {
            pass.keep_to_shared(&format!("robots of {holder}").into(), rate).await?;
        }
        Ok(())
    }
}

fn address(head: &Parts) -> String {
    match head.extensions.get::<Client>().map(|client| network_of(client.0)) {
        Some(IpAddr::V4(address)) => address.to_string(),
        Some(IpAddr::V6(network)) => format!("{network}/64"),
        None => "(unix socket)".to_owned(),
    }
}

impl RequestBody {
    /// Waits for the memory to receive the body, of which at most `kept` bytes are held at a time.
    pub(super) async fn reserve(&self, kept: u64) -> Result<(), Refusal> {
        let Some(pass) = Pass::current() else { return Ok(()) };
        let bytes = kept.max(pass.sent_ahead()).min(self.length().unwrap_or(u64::MAX));
        if bytes > FREE_BYTES_MAX { pass.receive(bytes).await } else { Ok(()) }
    }

    /// The same for the bytes of a blob.
    pub(super) async fn reserve_upload(&self) -> Result<(), Refusal> {
        self.reserve(CONNECTION_BYTES).await
    }
}

/// Charges the response to a read. If the request has failed after a refusal, that becomes its error.
pub(super) async fn leave(
    pass: Arc<Pass>,
    head: &Parts,
    result: Result<Response<Body>, Error>,
) -> Result<Response<Body>, Error> {
    let mut response = result.map_err(|error| pass.refusal().map_or(error, Error::from))?;
    *response.body_mut() = match std::mem::replace(response.body_mut(), Body::Empty) {
        Body::Stream { stream, left } => Body::Stream { stream: pass.send_stream(stream, left).await?.boxed(), left },
        Body::Full(Some(bytes)) if is_read(&head.method) => Body::Full(Some(pass.send_bytes(bytes)?)),
        body => body,
    };
    Ok(response)
}
