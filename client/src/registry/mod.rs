//! Push and pull with any registry that implements the OCI distribution specification.
//!
//! * [`Registry`]: its addresses and credentials. It answers challenges (`401`) and follows redirects, but never sends
//!   credentials to another server.
//! * [`Manifest`]: [`Registry::head_manifest`] and [`Registry::get_manifest`].
//! * [`Blob`]: a download ([`Registry::get_blob`]) that continues after a broken connection and verifies the content.
//! * [`Registry::tags`] and [`Registry::referrers`] return complete lists.
//! * [`Error`] tells refusals with status and headers ([`Error::refusal`]) from failed connections and failed logins.
//!
//! With several addresses, each request goes to the next one, like with a load balancer without sticky sessions. Only downloads
//! are continued; nothing else is retried here, see [`crate::retry`].

mod blob;
mod challenge;
mod credentials;
mod digest;
mod docker;
mod large_blob;
mod lists;
mod login;
mod once;
mod pull;
mod push;
mod redirected;

pub use blob::Blob;
pub use credentials::Credentials;
pub use digest::digest_of;
pub use lists::Referrer;
pub(crate) use lists::is_referrers_list;
pub(crate) use pull::ACCEPT;
pub use pull::Manifest;
pub use push::Upload;

use crate::{
    Error,
    error::Refusal,
    http::{Answer, Body, Client, Guard, Reply, Settings},
};
use http::{
    HeaderMap, HeaderValue, Method, Request, StatusCode, Uri,
    header::{ACCEPT_ENCODING, AUTHORIZATION, HeaderName, USER_AGENT},
    uri::{Authority, Scheme},
};
use login::{Area, Login};
use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering},
};

/// Maximum size of response bodies that are read into memory. It is larger than the manifest limit of all registries.
pub const ANSWER_BYTES_MAX: usize = 32 << 20;
/// Header by which a Flotilla tells this client that it takes part in the exchange between sites.
pub const SITE: HeaderName = HeaderName::from_static("flotilla-site");
/// Maximum number of redirects of a read.
const REDIRECTS_MAX: usize = 5;
const AGENT: HeaderValue = HeaderValue::from_static(concat!("flotilla/", env!("CARGO_PKG_VERSION")));

/// A registry with one or several addresses. Cheap to clone; clones share their connections and tokens.
#[derive(Clone, Debug)]
pub struct Registry(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    client: Client,
    /// Scheme and authority of each address.
    bases: Vec<(Scheme, Authority)>,
    /// Path of the addresses, without a slash at its end; usually empty.
    prefix: String,
    next: AtomicUsize,
    access: Access,
    /// For the registries to which this one redirects.
    anonymous: Arc<Login>,
    /// Sent with each request.
    headers: HeaderMap,
    is_site: AtomicBool,
}

#[derive(Clone, Debug)]
enum Access {
    /// This `Authorization` is sent with each request. Marked as sensitive, so that debug output does not contain it.
    Fixed(HeaderValue),
    /// No `Authorization` is sent.
    None,
    /// Challenges are answered.
    Login(Arc<Login>),
}

impl Registry {
    /// Creates an anonymous client for the registry at `base`, such as `http://127.0.0.1:5000`. Does not open a connection yet.
    pub fn new(base: &str) -> Result<Self, Error> {
        Self::with(base, Credentials::Anonymous, Settings::default())
    }

    /// Creates a client with credentials for the registry at `base`. `settings` are those of its connections, except for
    /// `redirects_max`.
    pub fn with(base: &str, credentials: Credentials, settings: Settings) -> Result<Self, Error> {
        Self::build(&[base], credentials, settings, None)
    }

    /// Creates a client for a registry with several addresses. Requests use them in turn, even those of one upload.
    pub fn spread(bases: &[impl AsRef<str>], credentials: Credentials, settings: Settings) -> Result<Self, Error> {
        Self::build(bases, credentials, settings, None)
    }

    /// Like [`Registry::with`], for a registry that is not trusted with the choice of further servers.
    pub fn guarded(
        base: &str,
        credentials: Credentials,
        settings: Settings,
        guard: Arc<dyn Guard>,
    ) -> Result<Self, Error> {
        Self::build(&[base], credentials, settings, Some(guard))
    }

    fn build(
        bases: &[impl AsRef<str>],
        credentials: Credentials,
        settings: Settings,
        guard: Option<Arc<dyn Guard>>,
    ) -> Result<Self, Error> {
        let parsed = bases.iter().map(|base| origin(base.as_ref())).collect::<Result<Vec<_>, _>>()?;
        let Some((_, _, prefix)) = parsed.first().cloned() else {
            return Err(Error::Address { url: String::new(), reason: "no address was given" });
        };
        if let Some(other) = parsed.iter().position(|(_, _, path)| *path != prefix) {
            let reason = "all addresses of a registry must have the same path";
            return Err(Error::Address { url: bases[other].as_ref().to_owned(), reason });
        }
        let client = Client::guarded(Settings { redirects_max: REDIRECTS_MAX, ..settings }, guard)?;
        let bases: Vec<_> = parsed.into_iter().map(|(scheme, authority, _)| (scheme, authority)).collect();
        let access = Access::Login(Arc::new(Login::new(client.clone(), &bases[0], credentials)));
        Ok(Self(Arc::new(Inner {
            anonymous: Arc::new(Login::new(client.clone(), &bases[0], Credentials::Anonymous)),
            client,
            bases,
            prefix,
            next: AtomicUsize::new(0),
            access,
            headers: HeaderMap::new(),
            is_site: AtomicBool::new(false),
        })))
    }

    /// Returns a client that sends this `Authorization` header with each request, such as `Basic …` or `Bearer …`.
    pub fn authorized(&self, authorization: &str) -> Result<Self, Error> {
        let mut value = HeaderValue::from_str(authorization).map_err(|error| Error::Request(error.into()))?;
        value.set_sensitive(true);
        Ok(Self(Arc::new(Inner { access: Access::Fixed(value), ..self.copy() })))
    }

    /// Returns a client that speaks only HTTP/2 to the registry, and to the servers that it redirects to.
    #[must_use]
    pub fn http2(&self) -> Self {
        Self(Arc::new(Inner { client: self.0.client.http2(), ..self.copy() }))
    }

    /// Returns a client that adds a header to each request.
    pub fn with_header(&self, name: HeaderName, value: &str) -> Result<Self, Error> {
        let mut inner = self.copy();
        inner.headers.insert(name, HeaderValue::from_str(value).map_err(|error| Error::Request(error.into()))?);
        Ok(Self(Arc::new(inner)))
    }

    /// Returns a client that sends the password with each request, if there is one, and asks for no token.
    pub async fn with_password(&self) -> Result<Self, Error> {
        let Access::Login(login) = &self.0.access else { return Ok(self.clone()) };
        let access = login.basic().await?.map_or(Access::None, |basic| Access::Fixed(basic.value));
        Ok(Self(Arc::new(Inner { access, ..self.copy() })))
    }

    /// True if an answer has had the header [`SITE`].
    pub fn is_site(&self) -> bool {
        self.0.is_site.load(Ordering::Relaxed)
    }

    /// The name of the service in the challenge for an anonymous client, if the registry uses tokens.
    pub(crate) async fn token_service(&self) -> Result<Option<String>, Error> {
        let answer = self.send(&Method::GET, "/v2/", &[], None, Body::empty()).await?.read(ANSWER_BYTES_MAX).await?;
        let challenge = challenge::Challenge::of(&answer.headers);

        // The caller remembers the result, so the error page of a proxy must not count as one.
        let is_error_page = answer.status.is_client_error() && challenge.is_none();
        if answer.status.is_server_error() || answer.status == StatusCode::TOO_MANY_REQUESTS || is_error_page {
            return Err(refused(Method::GET, "/v2/", &answer));
        }
        Ok(match challenge {
            Some((challenge::Challenge::Bearer(bearer), _)) => Some(bearer.service),
            Some((challenge::Challenge::Basic, _)) | None => None,
        })
    }

    pub(crate) fn is_unreachable_redirect(&self, error: &Error) -> bool {
        matches!(error, Error::Connect { address, .. } if self.0.bases.iter().all(|(_, own)| own.as_str() != address))
    }

    pub(crate) fn expect_pushes(&self) {
        if let Access::Login(login) = &self.0.access {
            login.expects_pushes.store(true, Ordering::Relaxed);
        }
    }

    fn copy(&self) -> Inner {
        let Inner { client, bases, prefix, access, headers, .. } = &*self.0;
        Inner {
            client: client.clone(),
            bases: bases.clone(),
            prefix: prefix.clone(),
            next: AtomicUsize::new(0),
            access: access.clone(),
            anonymous: self.0.anonymous.clone(),
            headers: headers.clone(),
            is_site: AtomicBool::new(false),
        }
    }

    /// Sends any request, and returns the response with any status and an unread body. `path` starts with a slash and is sent
    /// unchanged. If the registry responds with a challenge, logs in and sends the request again, unless its body is a stream.
    ///
    /// # Errors
    /// [`Error::Login`] if the login failed. Without suitable credentials, the challenge is returned.
    pub async fn open(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, &str)],
        body: impl Into<Body>,
    ) -> Result<Reply, Error> {
        let body = body.into();
        let login = match &self.0.access {
            Access::Fixed(value) => return self.send(&method, path, headers, Some(value), body).await,
            Access::None => return self.send(&method, path, headers, None, body).await,
            Access::Login(login) => login,
        };
        let area = Area::of(&method, path);
        let known = match login.session(&area) {
            Some(session) => login.authorize(&session, None).await?,
            None => None,
        };
        let again = body.copy();
        let reply = self.send(&method, path, headers, known.as_ref().map(|known| &known.value), body).await?;
        let Some(body) = again else { return Ok(reply) };
        // The credentials are not for servers to which the registry redirects.
        if reply.redirected {
            return Ok(reply);
        }
        let mut session = login.challenged(&area, &reply, known.as_ref());
        if session.is_none() && known.is_none() && login.may_be_hidden(&area, &reply) {
            let root = self.send(&Method::GET, "/v2/", &[], None, Body::empty()).await?;
            session = login.challenged_at_root(&area, &root);
            root.discard().await;
        }
        let Some(session) = session else { return Ok(reply) };
        let Some(fresh) = login.authorize(&session, known.as_ref()).await? else { return Ok(reply) };
        reply.discard().await;
        self.send(&method, path, headers, Some(&fresh.value), body).await
    }

    async fn send(
        &self,
        method: &Method,
        path: &str,
        headers: &[(HeaderName, &str)],
        authorization: Option<&HeaderValue>,
        body: Body,
    ) -> Result<Reply, Error> {
        let (scheme, authority) = self.turn();
        // Paths from `Location` and `Link` headers have the prefix already.
        let prefix: &str = if path.starts_with(self.0.prefix.as_str()) { "" } else { &self.0.prefix };
        let uri = Uri::builder().scheme(scheme.clone()).authority(authority.clone());
        let uri = uri.path_and_query(format!("{prefix}{path}")).build().map_err(Error::Request)?;
        let mut request = Request::builder().method(method.clone()).uri(uri);
        if !self.0.headers.contains_key(USER_AGENT) {
            request = request.header(USER_AGENT, AGENT);
        }
        for (name, value) in headers {
            request = request.header(name, *value);
        }
        for (name, value) in &self.0.headers {
            request = request.header(name, value);
        }
        // Without this header, a server may compress, and then no digest matches.
        if headers.iter().all(|(name, _)| name != ACCEPT_ENCODING) {
            request = request.header(ACCEPT_ENCODING, "identity");
        }
        if let Some(value) = authorization {
            request = request.header(AUTHORIZATION, value);
        }
        let reply = self.0.client.send(request.body(body).map_err(Error::Request)?).await?;
        if reply.headers.contains_key(SITE) {
            self.0.is_site.store(true, Ordering::Relaxed);
        }
        if reply.redirected {
            return Box::pin(self.log_in_after_redirect(method, headers, reply)).await;
        }
        Ok(reply)
    }

    /// Like [`Registry::open`], but also reads the body, up to [`ANSWER_BYTES_MAX`] bytes.
    pub async fn raw(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, &str)],
        body: impl Into<Body>,
    ) -> Result<Answer, Error> {
        self.open(method, path, headers, body).await?.read(ANSWER_BYTES_MAX).await
    }

    /// Checks with `GET /v2/` that the registry responds. end-1
    pub async fn ping(&self) -> Result<(), Error> {
        self.expect(Method::GET, "/v2/", &[], Body::empty(), StatusCode::OK).await.map(drop)
    }

    /// Sends a request that must succeed with exactly `status`. Any other status is [`Error::Refused`].
    async fn expect(
        &self,
        method: Method,
        path: &str,
        headers: &[(HeaderName, &str)],
        body: Body,
        status: StatusCode,
    ) -> Result<Answer, Error> {
        let answer = self.raw(method.clone(), path, headers, body).await?;
        if answer.status == status { Ok(answer) } else { Err(refused(method, path, &answer)) }
    }

    fn turn(&self) -> &(Scheme, Authority) {
        let bases = &self.0.bases;
        &bases[self.0.next.fetch_add(1, Ordering::Relaxed) % bases.len()]
    }
}

impl From<()> for Body {
    fn from((): ()) -> Self {
        Self::empty()
    }
}

pub(crate) fn refused(method: Method, path: &str, answer: &Answer) -> Error {
    Error::Refused(Box::new(Refusal::of(method, path.to_owned(), answer)))
}

/// Scheme, authority and path of an address; the path has no slash at its end.
fn origin(text: &str) -> Result<(Scheme, Authority, String), Error> {
    let uri = parse_uri(text)?;
    let path = uri.path().trim_end_matches('/').to_owned();
    let parts = uri.into_parts();
    let bad = |reason| Error::Address { url: text.to_owned(), reason };
    match (parts.scheme, parts.authority) {
        (_, Some(authority)) if authority.as_str().contains('@') => {
            // Errors are logged, so this one must not contain the password.
            Err(Error::Address { url: authority.host().to_owned(), reason: "it must not contain a user or password" })
        }
        (Some(scheme), Some(authority)) if [Scheme::HTTP, Scheme::HTTPS].contains(&scheme) => {
            Ok((scheme, authority, path))
        }
        (_, None) => Err(bad("it has no host")),
        _ => Err(bad("it must start with http:// or https://")),
    }
}

fn parse_uri(text: &str) -> Result<Uri, Error> {
    text.parse().map_err(|_| Error::Address { url: text.to_owned(), reason: "it is not a URL" })
}

/// Text of a required header.
fn required<'a>(headers: &'a HeaderMap, name: &'static str, request: &str) -> Result<&'a str, Error> {
    let value = headers.get(name).and_then(|value| value.to_str().ok());
    value.ok_or_else(|| Error::Header { request: request.to_owned(), name })
}

#[cfg(test)]
mod tests;
