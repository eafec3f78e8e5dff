//! Logins. A registry answers a request without permission with a challenge: it wants a password, or the token of a token
//! server. Tokens are kept for each repository until they end.

use super::{
    AGENT,
    challenge::{Bearer, Challenge},
    credentials::{self, Credentials, IDENTITY_TOKEN_USER},
    once::Once,
    refused,
};
use crate::{
    Error,
    http::{Body, Client, Reply},
};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use http::{
    HeaderValue, Method, Request, StatusCode, Uri,
    header::{AUTHORIZATION, CONTENT_TYPE, USER_AGENT},
    uri::{Authority, Scheme},
};
use parking_lot::{Mutex, MutexGuard};
use serde::de::Error as _;
use serde_json::Value;
use std::{
    collections::HashMap,
    fmt, io,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, timeout};

/// Longest wait for a token.
const TOKEN_TIMEOUT: Duration = Duration::from_secs(30);
const TOKEN_BYTES_MAX: usize = 1 << 20;
/// Lifetime in seconds of a token whose server does not state it, as specified.
const TOKEN_LIFE: u64 = 60;
const DAY: u64 = 24 * 60 * 60;
/// Shortest time between two runs of a credential helper that status 403 causes. Usually it only means a missing permission.
const RERUN: Duration = Duration::from_secs(10);
/// Maximum number of sessions. Beyond it, all are forgotten, which costs one more challenge for each repository.
const SESSIONS_MAX: usize = 10_000;

/// Part of a registry for which one token is used.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct Area {
    repository: String,
    actions: &'static str,
    /// Source of a mount, for which the token must be valid, too.
    from: Option<String>,
}

impl Area {
    /// Area of a request. For a path in an unusual form, it only covers fewer requests.
    pub(super) fn of(method: &Method, path: &str) -> Self {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let from = query.split('&').find_map(|pair| pair.strip_prefix("from=")).map(str::to_owned);
        let parts = ["/blobs/", "/manifests/", "/tags/", "/referrers/"];
        let end = parts.iter().filter_map(|part| path.rfind(part)).max().unwrap_or_default();
        let actions = match *method {
            Method::GET | Method::HEAD => "pull",
            Method::DELETE => "delete",
            _ => "pull,push",
        };
        Self { repository: path[..end].trim_start_matches("/v2/").to_owned(), actions, from }
    }

    fn scope(&self) -> String {
        format!("repository:{}:{}", self.repository, self.actions)
    }
}

/// `Authorization` header of a login.
#[derive(Clone)]
pub(super) struct Authorization {
    /// Marked as sensitive, so that debug output does not contain it.
    pub(super) value: HeaderValue,
    /// `None` if it has no end.
    until: Option<Instant>,
    /// The password, if it is an identity token.
    refresh_token: Option<Arc<str>>,
}

impl Authorization {
    fn new(text: &str, life: Option<Duration>) -> Result<Self, Error> {
        let mut value = HeaderValue::from_str(text).map_err(|error| Error::Request(error.into()))?;
        value.set_sensitive(true);
        Ok(Self { value, until: life.and_then(|life| Instant::now().checked_add(life)), refresh_token: None })
    }

    fn password(username: &str, password: &str, life: Option<Duration>) -> Result<Self, Error> {
        let basic = Self::new(&format!("Basic {}", STANDARD.encode(format!("{username}:{password}"))), life)?;
        Ok(Self { refresh_token: (username == IDENTITY_TOKEN_USER).then(|| password.into()), ..basic })
    }

    /// True if it has not ended, and is not the one that was refused.
    fn is_good(&self, refused: Option<&HeaderValue>) -> bool {
        self.until.is_none_or(|until| Instant::now() < until) && refused != Some(&self.value)
    }
}

/// Last challenge for an area, and the token that answers it.
pub(super) struct Session {
    challenge: Challenge,
    token: Once<Authorization>,
}

/// Logs in to one registry.
pub(super) struct Login {
    client: Client,
    server: Authority,
    is_encrypted: bool,
    credentials: Credentials,
    /// Password from the credential helper, if it has one.
    helper: Once<Option<Authorization>>,
    /// Time at which status 403 has last made the helper run.
    rerun: Mutex<Option<Instant>>,
    sessions: Mutex<HashMap<Area, Arc<Session>>>,
    /// True if the tokens for reads ask for `push`, too.
    pub(super) expects_pushes: AtomicBool,
}

impl fmt::Debug for Login {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login").field("credentials", &self.credentials).finish_non_exhaustive()
    }
}

impl Login {
    pub(super) fn new(client: Client, (scheme, server): &(Scheme, Authority), credentials: Credentials) -> Self {
        let (server, is_encrypted) = (server.clone(), *scheme == Scheme::HTTPS);
        Self {
            client,
            server,
            is_encrypted,
            credentials,
            helper: Once::default(),
            rerun: Mutex::default(),
            sessions: Mutex::default(),
            expects_pushes: AtomicBool::new(false),
        }
    }

    /// Session of an area, if the registry has sent a challenge for it.
    pub(super) fn session(&self, area: &Area) -> Option<Arc<Session>> {
        self.sessions().get(area).cloned()
    }

    /// Session for the login that `reply` asks for; `None` if another login cannot change the response. `sent` is the
    /// authorization of the request.
    pub(super) fn challenged(&self, area: &Area, reply: &Reply, sent: Option<&Authorization>) -> Option<Arc<Session>> {
        let known = self.session(area);
        match reply.status {
            StatusCode::UNAUTHORIZED => {
                let (mut challenge, is_denied) = Challenge::of(&reply.headers)?;
                if let Challenge::Bearer(bearer) = &mut challenge
                    && bearer.scopes.is_empty()
                    && !area.repository.is_empty()
                {
                    bearer.scopes.push(area.scope());
                }
                match known.filter(|known| known.challenge == challenge) {
                    // The token is valid, but the user has no permission.
                    Some(_) if is_denied && sent.is_some() => None,
                    Some(known) => Some(known),
                    None => Some(self.begin(area, challenge)),
                }
            }
            // The response of Amazon's public registry to an expired token.
            StatusCode::BAD_REQUEST if sent.is_some() => known,
            // The response of Amazon ECR to an expired password.
            StatusCode::FORBIDDEN if sent.is_some() && self.doubt_helper() => known,
            _ => None,
        }
    }

    /// True if `reply` to a request without a login may hide a private repository. Some registries only challenge at `/v2/`.
    pub(super) fn may_be_hidden(&self, area: &Area, reply: &Reply) -> bool {
        !matches!(self.credentials, Credentials::Anonymous)
            && !area.repository.is_empty()
            && !reply.redirected
            && matches!(reply.status.as_u16(), 401 | 403 | 404)
    }

    /// Session for the login that `root`, a response to `/v2/`, asks for.
    pub(super) fn challenged_at_root(&self, area: &Area, root: &Reply) -> Option<Arc<Session>> {
        let (mut challenge, _) = Challenge::of(&root.headers).filter(|_| !root.redirected)?;
        if let Challenge::Bearer(bearer) = &mut challenge {
            bearer.scopes = vec![area.scope()];
        }
        Some(self.begin(area, challenge))
    }

    /// Forgets the password of the credential helper, unless that was done a moment ago. True if it does.
    fn doubt_helper(&self) -> bool {
        let mut rerun = self.rerun.lock();
        let is_due =
            matches!(self.credentials, Credentials::Helper { .. }) && rerun.is_none_or(|at| at.elapsed() >= RERUN);
        if is_due {
            *rerun = Some(Instant::now());
            self.helper.forget();
        }
        is_due
    }

    /// Authorization for a session, other than `refused`; `None` if there is no other.
    pub(super) async fn authorize(
        self: &Arc<Self>,
        session: &Session,
        refused: Option<&Authorization>,
    ) -> Result<Option<Authorization>, Error> {
        let refused = refused.map(|refused| &refused.value);
        let found = match &session.challenge {
            Challenge::Basic => self.password(self.server.as_str(), refused).await,
            Challenge::Bearer(bearer) => {
                let fetch = || {
                    let login = self.clone();
                    let bearer = self.widened(bearer);
                    async move { login.token(&bearer).await }
                };
                session.token.get(|token| token.is_good(refused), fetch).await.map(Some)
            }
        };
        match found {
            Ok(found) => Ok(found.filter(|found| refused != Some(&found.value))),
            // Some token servers issue no token for a repository that does not exist or is private.
            Err(error) if self.is_denial(&error) => Ok(None),
            Err(source) => Err(Error::Login { address: self.server.to_string(), source }),
        }
    }

    /// The request for a token. One with several scopes is for a mount, whose source needs only `pull`.
    fn widened(&self, bearer: &Bearer) -> Bearer {
        let mut bearer = bearer.clone();
        if let [scope] = bearer.scopes.as_mut_slice()
            && scope.ends_with(":pull")
            && self.expects_pushes.load(Ordering::Relaxed)
        {
            scope.push_str(",push");
        }
        bearer
    }

    /// Authorization with the password itself; `None` without credentials.
    pub(super) async fn basic(&self) -> Result<Option<Authorization>, Error> {
        let found = self.password(self.server.as_str(), None).await;
        found.map_err(|source| Error::Login { address: self.server.to_string(), source })
    }

    /// True if the token server would issue tokens for other repositories.
    fn is_denial(&self, error: &Error) -> bool {
        let is_anonymous = matches!(self.credentials, Credentials::Anonymous);
        matches!(error.status(), Some(StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN | StatusCode::NOT_FOUND))
            || is_anonymous && is_unauthorized(error)
    }

    /// Password for `host`, if there are credentials.
    async fn password(&self, host: &str, refused: Option<&HeaderValue>) -> Result<Option<Authorization>, Arc<Error>> {
        match &self.credentials {
            Credentials::Anonymous => Ok(None),
            Credentials::Password { username, password } => {
                Ok(Some(Authorization::password(username, password, None)?))
            }
            Credentials::Helper { command, lifetime } => {
                let (command, host, lifetime) = (command.clone(), host.to_owned(), *lifetime);
                let fetch = || async move {
                    let Some(secret) = credentials::ask(&command, &host).await? else { return Ok(None) };
                    Ok::<_, Arc<Error>>(Some(Authorization::password(&secret.username, &secret.secret, lifetime)?))
                };
                self.helper
                    .get(|password| password.as_ref().is_some_and(|password| password.is_good(refused)), fetch)
                    .await
            }
        }
    }

    /// Asks the token server for a token.
    async fn token(&self, bearer: &Bearer) -> Result<Authorization, Arc<Error>> {
        let uri = bearer.uri()?;
        let host = uri.authority().map(Authority::as_str).unwrap_or_default();
        let password = if self.client.trusts(&uri) { self.password(host, None).await? } else { None };
        if password.is_some() && self.is_encrypted && uri.scheme() != Some(&Scheme::HTTPS) {
            let reason = "the registry names a token server without TLS, which must not get the password";
            return Err(Arc::new(Error::Address { url: bearer.realm.clone(), reason }));
        }
        let first = self.ask(bearer, password.as_ref()).await;
        let is_doubtful = |error: &Error| {
            is_unauthorized(error) || error.status() == Some(StatusCode::FORBIDDEN) && self.doubt_helper()
        };
        let Some(password) = password.filter(|_| first.as_ref().is_err_and(is_doubtful)) else { return Ok(first?) };
        // The password of a credential helper can expire.
        match self.password(host, Some(&password.value)).await? {
            Some(other) if other.value != password.value => Ok(self.ask(bearer, Some(&other)).await?),
            _ => Ok(first?),
        }
    }

    async fn ask(&self, bearer: &Bearer, password: Option<&Authorization>) -> Result<Authorization, Error> {
        if let Some(refresh_token) = password.and_then(|password| password.refresh_token.as_deref()) {
            let request = Request::post(&bearer.realm).header(CONTENT_TYPE, "application/x-www-form-urlencoded");
            match self.fetch_token(request, Bytes::from(bearer.refresh_form(refresh_token)).into()).await {
                // A token server without OAuth2 may take it as a password.
                Err(error)
                    if matches!(error.status(), Some(StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED)) => {}
                answered => return answered,
            }
        }

        let mut request = Request::get(bearer.uri()?);
        if let Some(password) = password {
            request = request.header(AUTHORIZATION, &password.value);
        }
        self.fetch_token(request, Body::empty()).await
    }

    async fn fetch_token(&self, request: http::request::Builder, body: Body) -> Result<Authorization, Error> {
        let request = request.header(USER_AGENT, AGENT).body(body).map_err(Error::Request)?;
        let method = request.method().clone();
        let uri: Uri = request.uri().clone();
        let exchange = async { self.client.send(request).await?.read(TOKEN_BYTES_MAX).await };
        let late = |late| Error::exchange(uri.authority().unwrap_or(&self.server), io::Error::from(late));
        let answer = timeout(TOKEN_TIMEOUT, exchange).await.map_err(late)??;
        if answer.status != StatusCode::OK {
            return Err(refused(method, &uri.to_string(), &answer));
        }
        // Parsed in two steps, because an error for an unexpected type could contain the token.
        let json = |source| Error::Json { request: format!("{method} {uri}"), source };
        let body: Value = serde_json::from_slice(&answer.body).map_err(json)?;
        let mut tokens = ["token", "access_token"].into_iter().filter_map(|key| body[key].as_str());
        let token = tokens.find(|token| !token.is_empty());
        let token = token.ok_or_else(|| json(serde_json::Error::missing_field("token")))?;
        // Renewed before its end, so that a request that was just sent is still accepted.
        let life = Duration::from_secs(body["expires_in"].as_u64().unwrap_or(TOKEN_LIFE).min(DAY)) * 9 / 10;
        Authorization::new(&format!("Bearer {token}"), Some(life))
    }

    /// Session for a challenge. Requests that get the same one at the same time share it, and so its token.
    fn begin(&self, area: &Area, challenge: Challenge) -> Arc<Session> {
        let mut sessions = self.sessions();
        if let Some(begun) = sessions.get(area).filter(|begun| begun.challenge == challenge) {
            return begun.clone();
        }
        let session = Arc::new(Session { challenge, token: Once::default() });
        if sessions.len() >= SESSIONS_MAX {
            sessions.clear();
        }
        sessions.insert(area.clone(), session.clone());
        session
    }

    fn sessions(&self) -> MutexGuard<'_, HashMap<Area, Arc<Session>>> {
        self.sessions.lock()
    }
}

fn is_unauthorized(error: &Error) -> bool {
    error.status() == Some(StatusCode::UNAUTHORIZED)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::Settings;

    #[tokio::test]
    async fn requests_that_get_the_same_challenge_at_once_share_its_token() {
        let client = Client::new(Settings::default()).expect("a client");
        let server = (Scheme::HTTP, Authority::from_static("registry.test"));
        let login = Login::new(client, &server, Credentials::Anonymous);
        let area = Area::of(&Method::GET, "/v2/a/b/tags/list");
        let [first, second] = [(), ()].map(|()| login.begin(&area, Challenge::Basic));
        assert!(Arc::ptr_eq(&first, &second));
    }
}
