//! Signing in to the web page and out of it: by a password, or at the OpenID provider.

use super::{
    Call,
    call::{Failure, html},
    field, see_other,
    target::Target,
    ui::AUTH,
};
use crate::{
    auth::{
        Begun, Caller, Login, Logins, NotVerified, Person, StoredLogins,
        local_users::MUST_CHANGE,
        sso::{Callback, Freshness, Provider, SignInError},
    },
    http::{audit::Act, body::Body, error::Error, headers, query::Query, v2::endpoint::PathError},
    ui::{Frame, forms, password},
};
use http::{Response, StatusCode, header};
use std::{sync::Arc, time::Duration};
use tracing::{info, warn};

pub(super) const SIGN_IN: &str = "-/sign-in";
pub(super) const SIGN_OUT: &str = "-/sign-out";
/// The path to which the provider sends the browser back.
pub(super) const CALLBACK: &str = "-/callback";
const COOKIE: &str = "flotilla_login";
/// Time in which a person must finish the sign-in at the provider.
const FLOW_LIFE: Duration = Duration::from_secs(15 * 60);
/// Longest path to return to in bytes. It must fit into a cookie.
const NEXT_BYTES_MAX: usize = 1_024;

/// The reader of a page.
pub(super) struct Reader {
    pub(super) caller: Caller,
    /// Set for a user of the password file.
    login: Option<Login>,
}

/// Status and text of a sign-in that has failed.
type Refusal = (StatusCode, String);

fn not_now() -> Refusal {
    (StatusCode::SERVICE_UNAVAILABLE, "Sign-in is temporarily unavailable. Try again in a moment.".to_owned())
}

fn refusal(error: NotVerified) -> Refusal {
    match error {
        NotVerified::Wrong => (StatusCode::FORBIDDEN, "Invalid username or password.".to_owned()),
        NotVerified::Ended(reason) => (StatusCode::FORBIDDEN, format!("Sign-in failed: {reason}.")),
        NotVerified::Source(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("Sign-in failed: {reason}.")),
        NotVerified::Busy | NotVerified::Token(_) | NotVerified::Unavailable => not_now(),
    }
}

/// The details are for the operator, because they name the provider's addresses and the required claims.
fn refusal_of_provider(error: &SignInError) -> Refusal {
    match error {
        SignInError::Refused(_) => info!("OIDC sign-in (auth.oidc) rejected: {error}"),
        _ => warn!("OIDC sign-in (auth.oidc) failed: {error}"),
    }
    let (status, text) = match error {
        SignInError::Refused(_) => (StatusCode::FORBIDDEN, "The registry rejected this sign-in."),
        SignInError::TooManyGroups => (StatusCode::FORBIDDEN, "Your account is in too many groups to sign in."),
        SignInError::Away(_) => (StatusCode::SERVICE_UNAVAILABLE, "The identity provider is unavailable."),
    };
    (status, format!("{text} An operator can find details in the registry log."))
}

/// The page to return to. It is always below `/ui/` of this registry.
pub(super) fn next(text: Option<String>) -> String {
    let is_page = |next: &String| {
        next.bytes().all(|byte| byte.is_ascii_graphic())
            && Target::of_page(next.split('?').next().unwrap_or_default()).is_ok()
    };
    text.filter(is_page).unwrap_or_default()
}

/// Each sign-in has its own cookie, so that several tabs work.
fn flow_cookie(state: &str) -> String {
    format!("flotilla_sign_in_{}", hex::encode(state.bytes().take(6).collect::<Vec<_>>()))
}

impl Call<'_> {
    /// True if anybody can sign in.
    pub(super) fn has_users(&self) -> bool {
        self.has_passwords() || self.provider().is_some()
    }

    fn has_passwords(&self) -> bool {
        self.web.logins.is_some() && self.http_server.access().known_users().is_some()
            || self.http_server.access().sso().has_passwords()
    }

    fn provider(&self) -> Option<&Provider> {
        self.http_server.access().sso().provider()
    }

    /// The reader whose login is in the cookie; without a valid one, an anonymous reader.
    pub(super) async fn reader(&self) -> Result<Reader, NotVerified> {
        let (access, nobody) = (self.http_server.access(), Reader { caller: Caller::Anonymous, login: None });
        let Some(cookie) = self.cookie(COOKIE) else { return Ok(nobody) };
        if let Some(logins) = access.logins().filter(|_| StoredLogins::is_secret(cookie)) {
            return match logins.verify_cookie(cookie).await {
                Ok(caller) => Ok(Reader { caller, login: None }),
                Err(NotVerified::Wrong | NotVerified::Ended(_) | NotVerified::Source(_)) => Ok(nobody),
                Err(error) => Err(error),
            };
        }
        let Some((logins, users)) = self.web.logins.as_ref().zip(access.known_users()) else { return Ok(nobody) };
        let login = logins.check(users, cookie).await?.filter(|login| access.admit_user(login.user.clone()).is_ok());
        Ok(login.map_or(nobody, |login| Reader { caller: Caller::User(login.user.clone()), login: Some(login) }))
    }

    /// Shows the form, or with `typed` verifies it.
    pub(super) async fn sign_in(&self, frame: &Frame, typed: Option<Query<'_>>) -> Response<Body> {
        if !self.has_users() {
            return see_other(&frame.path(&frame.here));
        }
        let Some(typed) = typed else { return self.form(frame, None) };
        let [user, password] = ["user", "password"].map(|name| typed.get(name).unwrap_or_default());
        self.sign_in_with(frame, &user, &password).await
    }

    pub(super) async fn sign_in_with(&self, frame: &Frame, user: &str, password: &str) -> Response<Body> {
        let cookie = self.by_password(user, password).await;
        if cookie.is_err() {
            self.who.claims_to_be(self.http_server.access().known_user(user.to_owned()).await);
        }

        let must_change = cookie.as_ref().is_err_and(|refused| *refused == refusal(MUST_CHANGE));
        let response = self.conclude(frame, cookie).await;
        if must_change {
            see_other(&frame.query(password::PATH, &[("user", user), ("next", &frame.here)]))
        } else {
            response
        }
    }

    /// The value and the life of the cookie for a password.
    async fn by_password(&self, user: &str, password: &str) -> Result<(String, Duration), Refusal> {
        let (access, client) = (self.http_server.access(), self.http_server.client(self.head));
        access.ensure_caught_up().await.map_err(refusal)?;
        if let Some(person) = access.person(user, password, client, Freshness::Now).await {
            return self.begin(person.map_err(refusal)?, None).await;
        }
        let (logins, users) =
            self.web.logins.as_ref().zip(access.known_users()).ok_or_else(|| refusal(NotVerified::Wrong))?;
        let token = logins.begin(users, user, password, client).await.map_err(refusal)?;
        self.who.is(&access.admit_user(user.into()).map_err(refusal)?);
        Ok((token, Logins::LIFE))
    }

    async fn begin(&self, person: Arc<Person>, callback: Option<&Callback>) -> Result<(String, Duration), Refusal> {
        self.who.is(&Caller::Person(person.clone()));
        let begun = self.http_server.access().logins().ok_or_else(not_now)?.begin_for_page(&person, callback).await;
        let Begun { id, secret, life } = begun.map_err(|error| {
            let Failure { status, message, .. } = Failure::of(&error.into());
            (status, format!("Sign-in failed: {message}."))
        })?;
        self.who.has_login(Some(&id));
        Ok((secret, life))
    }

    /// Sends the browser to the provider.
    pub(super) async fn leave_for_provider(&self, frame: &Frame) -> Result<Response<Body>, Error> {
        let (url, secret) = match self.provider().ok_or(PathError::NotFound)?.begin(&self.callback_url(frame)).await {
            Ok(begun) => begun,
            Err(error) => return Ok(self.form(frame, Some(refusal_of_provider(&error)))),
        };
        let next = hex::encode(if frame.here.len() <= NEXT_BYTES_MAX { frame.here.as_str() } else { "" });
        let cookie = format!("{}={secret}.{next}", flow_cookie(&Provider::state(&secret)));
        Ok(self.set_cookie(see_other(&url), &cookie, &frame.path(CALLBACK), FLOW_LIFE))
    }

    /// Answers a browser that returns from the provider.
    pub(super) async fn return_from_provider(
        &self,
        frame: &mut Frame,
        query: Query<'_>,
    ) -> Result<Response<Body>, Error> {
        let (provider, state) = (self.provider().ok_or(PathError::NotFound)?, query.get("state").unwrap_or_default());
        let (name, url) = (flow_cookie(&state), self.callback_url(frame));
        let (secret, back) = self.cookie(&name).and_then(|cookie| cookie.split_once('.')).unwrap_or_default();
        frame.here = next(hex::decode(back).ok().and_then(|bytes| String::from_utf8(bytes).ok()));
        let cookie = match query.get("code") {
            _ if secret.is_empty() || Provider::state(secret) != state => {
                let text = "This sign-in has expired, or was started in another browser or at another URL. Try again.";
                Err((StatusCode::FORBIDDEN, text.to_owned()))
            }
            None => {
                let said = query.get("error_description").or_else(|| query.get("error")).unwrap_or_default();
                Err((StatusCode::FORBIDDEN, format!("The identity provider denied the sign-in: {said:.300}")))
            }
            Some(code) => {
                let callback = Callback { secret: secret.to_owned(), state, code, issuer: query.get("iss"), url };
                match self.http_server.access().sign_in(provider, &callback).await {
                    Ok(person) => self.begin(Arc::new(person), Some(&callback)).await,
                    Err(error) => Err(refusal_of_provider(&error)),
                }
            }
        };
        let response = self.conclude(frame, cookie).await;
        Ok(self.set_cookie(response, &format!("{name}="), &frame.path(CALLBACK), Duration::ZERO))
    }

    fn callback_url(&self, frame: &Frame) -> String {
        self.origin.realm_host() + &frame.path(CALLBACK)
    }

    async fn conclude(&self, frame: &Frame, cookie: Result<(String, Duration), Refusal>) -> Response<Body> {
        let response = match cookie {
            Ok((value, life)) => self.with_login(see_other(&frame.path(&frame.here)), frame, &value, life),
            Err(refusal) => self.form(frame, Some(refusal)),
        };
        self.audit(Act { event: "login", status: response.status(), repository: None, reference: None, auth: AUTH })
            .await;
        response
    }

    /// The answer to a reader whose sign-in is too old for a new secret, or has just ended.
    pub(super) fn sign_in_again(&self, frame: &Frame, reason: &str) -> Response<Body> {
        self.keep_form(frame, reason)
            .unwrap_or_else(|| self.form(frame, Some((StatusCode::FORBIDDEN, format!("The change failed: {reason}.")))))
    }

    fn form(&self, frame: &Frame, refusal: Option<Refusal>) -> Response<Body> {
        let ways = forms::Ways {
            has_passwords: self.has_passwords(),
            provider: self.provider().map(Provider::title),
            has_public: self.http_server.access().policy().admits(&Caller::Anonymous),
        };
        let (status, failure) = refusal.unzip();
        html(status.unwrap_or(StatusCode::OK), forms::sign_in(frame, &ways, failure.as_deref()))
    }

    pub(super) async fn sign_out(&self, frame: &mut Frame, reader: Reader) -> Response<Body> {
        let ended = match (self.web.logins.as_ref().zip(reader.login), reader.caller.login()) {
            (Some((logins, login)), _) => {
                let ended = logins.end(&login).await.map_err(|error| Failure::of(&error.into()).status);
                let status = ended.err().unwrap_or(StatusCode::SEE_OTHER);
                self.audit(Act { event: "logout", status, repository: None, reference: None, auth: AUTH }).await;
                ended
            }
            (None, Some(id)) => {
                self.end_login(&reader.caller, id, AUTH).await.map(drop).map_err(|error| Failure::of(&error).status)
            }
            (None, None) => Ok(()),
        };
        let Err(status) = ended else { return see_other(&frame.path("")) };
        (frame.user, frame.has_logins) = (None, false);
        let reason = "The session cookie stays valid for up to 8 hours: the cluster has no leader.";
        html(status, forms::failure(frame, "This browser is signed out", &[reason.to_owned()], ""))
    }

    /// Sets the cookie of the login; without a life, removes it.
    pub(super) fn with_login(
        &self,
        response: Response<Body>,
        frame: &Frame,
        value: &str,
        life: Duration,
    ) -> Response<Body> {
        self.set_cookie(response, &format!("{COOKIE}={value}"), &format!("{}/ui", frame.prefix), life)
    }

    /// Only the browser knows if a proxy ends TLS, and it says so only with a form.
    fn set_cookie(&self, mut response: Response<Body>, pair: &str, path: &str, life: Duration) -> Response<Body> {
        let origin = field(self.head, "origin").filter(|origin| *origin != "null");
        let is_secure = origin.map_or_else(|| self.origin.realm_host(), str::to_owned).starts_with("https");
        let (secure, life) = (if is_secure { "; Secure" } else { "" }, life.as_secs());
        let cookie = format!("{pair}; Path={path}; Max-Age={life}; HttpOnly; SameSite=Lax{secure}");
        response.headers_mut().append(header::SET_COOKIE, headers::value(cookie));
        response
    }

    /// The value of a cookie. A neighbouring site can add one of the same name, so two count as none.
    fn cookie(&self, name: &str) -> Option<&str> {
        let lines = self.head.headers.get_all(header::COOKIE).iter();
        let cookies = lines.flat_map(|line| line.as_bytes().split(|byte| *byte == b';')).flat_map(str::from_utf8);
        let mut values = cookies.filter_map(|cookie| cookie.trim().strip_prefix(name)?.strip_prefix('='));
        values.next().filter(|_| values.next().is_none())
    }
}
