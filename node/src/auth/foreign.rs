//! Credentials that were not meant for this registry. Where everybody has access anyway, they must not keep a client out.
//!
//! * A proxy that checks passwords passes them on to an open registry.
//! * docker sends its login of Docker Hub to the token service of its mirror.
//!
//! Each new wrong password counts as a guess, but repeating it does not.

use super::{Access, Caller, NotVerified, Policy, access::basic, records::fingerprint, sso::Freshness};
use flotilla_proto::wire::metadata as wire;
use quick_cache::sync::Cache;
use std::{net::IpAddr, time::Duration};
use tokio::time::Instant;

/// Start of the secrets of robots and logins.
pub(super) const OWN_SECRET: &str = "flotilla_";
/// Start of a JSON Web Token, which jobs send as their password.
const IDENTITY_TOKEN: &str = "eyJ";
/// Maximum number of foreign logins that a node remembers, and the time for which it does.
const REMEMBERED_MAX: usize = 10_000;
const MEMORY: Duration = Duration::from_secs(3_600);

/// The wrong credentials that have come with requests for public images, with the time of their check.
pub(super) struct ForeignLogins {
    key: [u8; 32],
    checked: Cache<[u8; 32], Instant>,
}

impl Default for ForeignLogins {
    fn default() -> Self {
        Self { key: rand::random(), checked: Cache::new(REMEMBERED_MAX) }
    }
}

impl Access {
    /// True if there are no users, and the rules let everybody do everything.
    pub(crate) fn is_open_to_all(&self) -> bool {
        !self.has_users() && self.policy().is_unrestricted()
    }

    /// docker sends the secret of a robot only after a challenge. So an open registry with robots asks for a login, but needs none.
    pub(crate) fn asks_nobody_to_log_in(&self) -> bool {
        self.is_open_to_all() && !self.login_facts().has_robots
    }

    /// True if the registry is open, and these Basic credentials have neither the name nor the secret of a robot.
    pub(super) fn is_for_proxy(&self, authorization: &str) -> bool {
        if !self.is_open_to_all() {
            return false;
        }
        let Some((user, password)) = basic(authorization) else { return false };
        let names_robot = self.robots().is_some_and(|robots| robots.known_name(&user, &password).is_some());
        !names_robot && !password.trim().starts_with(OWN_SECRET)
    }

    /// The caller of a token request that anonymous clients could make, too. A user keeps their name, because rates, `exempt`
    /// and the audit log depend on it.
    ///
    /// The token shows if a password was right. So each new password is verified with the usual delays after wrong ones. Only its
    /// repetitions are free. The error for the first of them is for the audit log; that request counts as anonymous, too.
    pub(crate) async fn caller_of_public_pull(
        &self,
        authorization: &str,
        client: Option<IpAddr>,
        is_docker: bool,
    ) -> Result<Caller, NotVerified> {
        let Some((user, password)) = basic(authorization) else { return Ok(Caller::Anonymous) };

        // A password of Docker Hub could lock the account of the same name. docker does not store the directory's.
        let is_persons_password = ![OWN_SECRET, IDENTITY_TOKEN].iter().any(|start| password.trim().starts_with(start));
        if is_docker && is_persons_password && self.is_for_directory(&user).await {
            return Ok(Caller::Anonymous);
        }

        // With the user's line of the password file, so that a change of it counts at once.
        let line = match self.known_users() {
            Some(users) => users.stamp(&user).await.unwrap_or_default(),
            None => String::new(),
        };
        let known = &self.foreign_logins;
        let login = fingerprint(&known.key, &[&user, &password, &line]);
        if known.checked.get(&login).is_some_and(|at| at.elapsed() < MEMORY) {
            return Ok(Caller::Anonymous);
        }

        let verified = self.caller_as_of(Some(authorization), client, Freshness::Recent).await;
        if is_persons_password && verified == Err(NotVerified::Wrong) {
            known.checked.insert(login, Instant::now());
        }
        verified
    }

    /// Warnings about the ways in which the next policy changes how clients log in.
    pub(super) fn login_changes(&self, in_force: &wire::Policy, next: &wire::Policy) -> Vec<String> {
        let planned = Policy::planned(next.clone());
        if !self.has_users() && planned.is_unrestricted() {
            return Vec::new();
        }

        let mut warnings = Vec::new();
        if self.is_open_to_all() || !self.checks_credentials() {
            warnings.push(
                "clients will be asked to log in, because `$all` may not push and delete everywhere: `/v2/` answers 401, and the \
                 passwords that a proxy passes on are rejected until `auth` has them"
                    .to_owned(),
            );
        }

        let lets_owners_publish = |policy: &wire::Policy| policy.owners.as_ref().is_some_and(|owners| owners.public);
        let may_become_public =
            planned.admits(&Caller::Anonymous) || lets_owners_publish(next) && !lets_owners_publish(in_force);
        if may_become_public && let Some(path) = self.unused_token_path() {
            warnings.push(format!(
                "while a repository is public, all clients log in with tokens from {path}: a proxy must pass that path, and one \
                 with TLS needs `http.host` or must send X-Forwarded-Proto"
            ));
        }
        warnings
    }
}
