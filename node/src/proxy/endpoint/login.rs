//! Tells a rejected password from a missing permission. A rejected one is rarely sent again, because registries lock the account.

use super::{ANSWER_MAX, Endpoint, Error, is_blocked};
use flotilla_base::config::Login;
use flotilla_client as client;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tracing::error;

/// Shortest time between two checks of the password, and the first pause for that of a credential helper.
const CHECK: Duration = Duration::from_secs(10);
/// First pause for a configured password. Pauses double, up to ten times the first one.
const PAUSE: Duration = Duration::from_secs(60);
const GROWTH: u32 = 10;
const REJECTED: &str = "rejects the login: check the user and password in the section `proxy`";

/// Last check and rejection of the password.
pub(super) struct Password {
    first_pause: Duration,
    checked: Option<Instant>,
    /// Start and length of the last pause.
    rejected: Option<(Instant, Duration)>,
}

impl Password {
    /// `None` without credentials.
    pub(super) fn of(login: &Login) -> Option<Self> {
        let first_pause = match login {
            Login::Anonymous => return None,
            Login::Helper(..) => CHECK,
            Login::Password(..) | Login::File(..) => PAUSE,
        };
        Some(Self { first_pause, checked: None, rejected: None })
    }
}

/// True if the registry or its token server has refused the credentials, or the access.
pub(super) fn is_refused(error: &client::Error) -> bool {
    error.refusal().is_some_and(|refusal| matches!(refusal.status.as_u16(), 401 | 403))
}

impl Endpoint {
    /// Fails during the pause after a rejection.
    pub(super) fn check_password(&self) -> Result<(), Error> {
        match self.state.lock().password.as_ref().and_then(|password| password.rejected) {
            Some((since, pause)) if since.elapsed() < pause => Err(Error::Unusable(self.name.clone(), REJECTED)),
            _ => Ok(()),
        }
    }

    /// Error for a request that was refused. Logs in without a repository, as `docker login` does.
    pub(super) async fn denied(&self) -> Error {
        let is_due = self.state.lock().password.as_mut().is_some_and(|password| {
            let is_due = password.checked.is_none_or(|at| at.elapsed() >= CHECK);
            password.checked = if is_due { Some(Instant::now()) } else { password.checked };
            is_due
        });
        if is_due
            && let Ok(Err(refusal)) = timeout(ANSWER_MAX, self.client.ping()).await
            && rejects_password(&refusal)
            && let Some(password) = &mut self.state.lock().password
        {
            let first = password.first_pause;
            let pause = password
                .rejected
                .filter(|(since, pause)| since.elapsed() < *pause + first * GROWTH)
                .map_or(first, |(_, pause)| (pause * 2).min(first * GROWTH));
            password.rejected = Some((Instant::now(), pause));
            error!("{} {REJECTED}; the next attempt is in {} s: {}", self.name, pause.as_secs(), refusal.root());
        }
        self.check_password().err().unwrap_or_else(|| Error::Denied(self.name.clone()))
    }
}

/// True if the error of a request for `/v2/` is about the password. Some registries accept no token without a repository.
fn rejects_password(error: &client::Error) -> bool {
    let wants_token = |refusal: &client::error::Refusal| {
        let challenge = refusal.headers.get(http::header::WWW_AUTHENTICATE);
        challenge.is_some_and(|challenge| challenge.as_bytes().to_ascii_lowercase().starts_with(b"bearer"))
    };
    is_refused(error) && !is_blocked(error) && !matches!(error, client::Error::Refused(refusal) if wants_token(refusal))
}
