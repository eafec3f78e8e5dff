//! Finds the caller of a request and the policy in force.

use super::{
    AccessManagement, BlockTickets, Caller, Person, Policy, Realm, Resource, Sso, StoredLogins, Tickets, Users,
    Workload, Workloads,
    foreign::ForeignLogins,
    local_users::{self, LocalUsers, token_stamp},
    records::{LoginFacts, Records, Stored},
    robots::{self, Robots},
    sso::{Freshness, accounts::Asked},
    token::{Claims, Proof, TOKEN_BYTES_MAX, TokenError, own::Issuer},
};
use async_trait::async_trait;
use base64::{Engine, engine::general_purpose::STANDARD};
use flotilla_metadata::{MetadataStore, View};
use flotilla_proto::{metadata::FULL_ACCESS_LEVELS, wire::metadata as wire};
use std::{
    collections::BTreeSet,
    net::IpAddr,
    sync::{Arc, LazyLock, OnceLock},
};

/// Maximum length of encoded Basic credentials in bytes. An identity token must fit.
const CREDENTIALS_MAX: usize = 16 << 10;
/// Realm of the challenge if there is no password file.
const REALM: &str = "registry";

/// After a login with a refresh token, docker's file has an empty password. Tools like OpenTofu send that one.
const NO_PASSWORD: NotVerified = NotVerified::Ended(
    "the password is empty; if docker's config.json has an `identitytoken` for this registry, use that as the password",
);

/// Without a login, podman and skopeo answer a challenge with an empty name and an empty password.
const NO_LOGIN: NotVerified = NotVerified::Ended("authentication is required");

const NEW_PASSWORD: NotVerified =
    NotVerified::Ended("the user has a new password, or was disabled or removed: log in again");

/// Path of the cluster's own token service. It also works behind a proxy that passes only `/v2/`.
const TOKEN_PATH: &str = "/v2/token";
/// All its paths. Some clients, like pixi, always ask `/token`.
pub(crate) const TOKEN_PATHS: [&str; 3] = [TOKEN_PATH, "/auth/token", "/token"];

/// Authentication methods and the policy. Several methods may be enabled at once.
pub(crate) struct Access {
    /// The rules of the configuration.
    configured: Policy,
    /// True if `configured` is only the default, and does not apply to the sources of users that this node has.
    users_need_rules: bool,
    passwords: Option<Passwords>,
    /// If it is set, `passwords` leads to it, too.
    local_users: Option<LocalUsers>,
    tokens: Option<Tokens>,
    workloads: Workloads,
    sso: Sso,
    own: OnceLock<Own>,
    tickets: OnceLock<Tickets>,
    block_tickets: OnceLock<BlockTickets>,
    replicated: Option<Replicated>,
    pub(super) foreign_logins: ForeignLogins,
}

/// The cluster's own token service.
struct Own {
    issuer: Arc<Issuer>,
    tokens: Tokens,
    /// False if it only runs while the cluster's policy needs it.
    is_always_on: bool,
}

/// The parts that use the cluster's state.
struct Replicated {
    records: Arc<Records>,
    robots: Robots,
    logins: StoredLogins,
}

/// Authentication by user name and password.
pub(crate) struct Passwords {
    /// Realm of the challenge. Some clients show it to the user.
    pub realm: String,
    /// Users and passwords.
    pub users: Box<dyn Users>,
}

/// Authentication by bearer token.
pub(crate) struct Tokens {
    /// Verifies the tokens.
    pub verifier: Arc<dyn Verify>,
    /// Address of the token service.
    pub realm: Realm,
    /// Service that the tokens must be issued for.
    pub service: String,
    /// Signer of the tokens.
    pub signer: Signer,
}

/// Signer of tokens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Signer {
    /// An external server. Only the token decides what its bearer may do.
    External,
    /// This cluster. The policy is also checked at each use of a token.
    Cluster,
}

/// Verifies tokens of one issuer.
#[async_trait]
pub(crate) trait Verify: Send + Sync {
    /// Returns the claims of a valid token.
    async fn verify(&self, token: &str) -> Result<Claims, TokenError>;
}

/// Errors of authentication.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NotVerified {
    /// The credentials do not belong to a user.
    #[error("the username or password is incorrect")]
    Wrong,
    /// The token is not valid.
    #[error("the token is not valid")]
    Token(#[source] TokenError),
    /// The credentials were right once, or are incomplete. The text says which.
    #[error("{0}")]
    Ended(&'static str),
    /// Too many other attempts are waiting.
    #[error("too many passwords are being verified; try again later")]
    Busy,
    /// The source of the caller, or the cluster, does not answer. The text says so.
    #[error("{0}")]
    Source(&'static str),
    /// The token may be valid, but its key may be known only to nodes that cannot be reached.
    #[error("the token cannot be verified now")]
    Unavailable,
}

impl NotVerified {
    pub(super) fn of_token(error: TokenError) -> Self {
        match error {
            TokenError::Unavailable => Self::Unavailable,
            error => Self::Token(error),
        }
    }
}

impl Access {
    /// Access by `policy`, with the given authentication methods.
    pub(crate) fn new(policy: Policy, passwords: Option<Passwords>, tokens: Option<Tokens>) -> Self {
        Self {
            configured: policy,
            users_need_rules: false,
            passwords,
            local_users: None,
            tokens,
            workloads: Workloads::default(),
            sso: Sso::default(),
            own: OnceLock::new(),
            tickets: OnceLock::new(),
            block_tickets: OnceLock::new(),
            replicated: None,
            foreign_logins: ForeignLogins::default(),
        }
    }

    /// Adds the sources of workloads. Call it before [`Access::with_state`].
    pub(crate) fn with_workloads(self, workloads: Workloads) -> Self {
        Self { workloads, ..self }
    }

    /// Adds the sources of people. Call it before [`Access::with_state`].
    pub(crate) fn with_sso(self, sso: Sso) -> Self {
        Self { sso, ..self }
    }

    /// See [`Config::users_need_rules`](flotilla_base::config::Config::users_need_rules).
    pub(crate) fn with_users_who_need_rules(self, users_need_rules: bool) -> Self {
        Self { users_need_rules, ..self }
    }

    /// Adds the policy, the robots and the logins of the cluster's state. With `local_user_checks`, it also puts the local users
    /// in front of the password file, and verifies that many of their passwords at once.
    pub(crate) fn with_state(mut self, metadata: Arc<dyn MetadataStore>, local_user_checks: Option<usize>) -> Self {
        let records = Arc::new(Records::new(metadata, self.has_users() || local_user_checks.is_some()));
        if let Some(parallel) = local_user_checks {
            let (realm, file) = self.passwords.take().map(|file| (file.realm, file.users)).unzip();
            let users = LocalUsers::new(records.clone(), file, parallel);
            let realm = realm.unwrap_or_else(|| REALM.to_owned());
            self.passwords = Some(Passwords { realm, users: Box::new(users.clone()) });
            self.local_users = Some(users);
        }

        let robots = Robots::new(records.clone());
        let logins = StoredLogins::new(records.clone(), self.workloads.clone(), self.sso.clone());
        Self { replicated: Some(Replicated { records, robots, logins }), ..self }
    }

    /// The local users, if they are enabled.
    pub(crate) fn local_users(&self) -> Option<&LocalUsers> {
        self.local_users.as_ref()
    }

    /// True if the caller is a local user, who can change their password here.
    pub(crate) fn is_local_user(&self, caller: &Caller) -> bool {
        matches!(caller, Caller::User(name) if matches!(self.local_user(name), Ok(Some(_))))
    }

    fn local_user(&self, name: &str) -> Result<Option<wire::LocalUser>, NotVerified> {
        self.local_users().map_or(Ok(None), |users| users.record(name))
    }

    /// The proof that makes a token with this `access` end with the caller's password, secret or login.
    pub(crate) fn proof(&self, caller: &Caller, policy: &Policy, access: &[Resource]) -> Option<Proof> {
        let Caller::User(name) = caller else { return caller.proof(policy, access) };
        self.local_users.as_ref()?;
        let stamp = token_stamp(&self.records()?.metadata.view().ok()?, name).ok()??;
        Some(Proof::Password { stamp })
    }

    /// Adds the cluster's own token service, which answers at [`TOKEN_PATH`]. Unless it `is_always_on`, clients are only sent to
    /// it while the cluster's policy allows anonymous access: docker would not send its password otherwise.
    pub(crate) fn add_issuer(&self, issuer: Arc<Issuer>, is_always_on: bool) {
        let tokens = Tokens {
            verifier: issuer.clone(),
            realm: Realm::Here(TOKEN_PATH.to_owned()),
            service: issuer.service().to_owned(),
            signer: Signer::Cluster,
        };
        self.own.get_or_init(|| Own { issuer, tokens, is_always_on });
    }

    /// The cluster's own token service, if it is enabled. It stays when the policy stops to need it, for pushes that have begun.
    pub(crate) fn issuer(&self) -> Option<&Issuer> {
        self.own().map(|own| &*own.issuer)
    }

    pub(crate) fn add_tickets(&self, tickets: Tickets) {
        self.tickets.get_or_init(|| tickets);
    }

    pub(crate) fn add_block_tickets(&self, tickets: BlockTickets) {
        self.block_tickets.get_or_init(|| tickets);
    }

    pub(crate) fn block_tickets(&self) -> Option<&BlockTickets> {
        self.block_tickets.get()
    }

    pub(crate) fn tickets(&self) -> Option<&Tickets> {
        self.tickets.get()
    }

    fn own(&self) -> Option<&Own> {
        self.own.get().filter(|own| own.is_always_on || self.has_records())
    }

    pub(crate) fn has_external_tokens(&self) -> bool {
        self.tokens.as_ref().is_some_and(|tokens| tokens.signer == Signer::External)
    }

    /// The robots, if there is a state.
    pub(crate) fn robots(&self) -> Option<&Robots> {
        self.replicated.as_ref().map(|replicated| &replicated.robots)
    }

    /// The logins of workloads and people, if there is a state.
    pub(crate) fn logins(&self) -> Option<&StoredLogins> {
        self.replicated.as_ref().map(|replicated| &replicated.logins)
    }

    /// Operations on the cluster's policy, if there is a state.
    pub(crate) fn management(&self) -> Option<AccessManagement<'_>> {
        self.replicated.as_ref().map(|Replicated { records, robots, logins }| AccessManagement {
            access: self,
            records,
            robots,
            logins,
            new_accounts: BTreeSet::new(),
        })
    }

    /// The name with which a robot or a person logs in: that of the policy, without a prefix like `robot:` or `ldap:`.
    pub(crate) fn login_name<'a>(&self, name: &'a str) -> &'a str {
        let of_person = || name.split_once(':').filter(|(source, _)| self.sso().has(source)).map(|(_, login)| login);
        name.strip_prefix(robots::PREFIX).or_else(of_person).unwrap_or(name)
    }

    /// The sources of workloads.
    pub(crate) fn workloads(&self) -> &Workloads {
        &self.workloads
    }

    /// The sources of people.
    pub(crate) fn sso(&self) -> &Sso {
        &self.sso
    }

    pub(super) fn records(&self) -> Option<&Arc<Records>> {
        self.replicated.as_ref().map(|replicated| &replicated.records)
    }

    /// Every client has full access; credentials are ignored.
    #[cfg(test)]
    pub(crate) fn open() -> Self {
        Self::new(Policy::open(), None, None)
    }

    /// Every user has full access; anonymous clients have none.
    #[cfg(test)]
    pub(crate) fn users(passwords: Passwords) -> Self {
        Self::new(Policy::authenticated(), Some(passwords), None)
    }

    /// Users with passwords, if there are any.
    pub(crate) fn known_users(&self) -> Option<&dyn Users> {
        self.passwords.as_ref().map(|passwords| &*passwords.users)
    }

    /// True for a local user, and for a user of the password file.
    pub(crate) async fn is_in_file(&self, user: &str) -> bool {
        match self.known_users() {
            Some(users) => users.knows(user).await,
            None => false,
        }
    }

    pub(super) async fn users_of_file(&self) -> BTreeSet<String> {
        let Some(users) = self.known_users() else { return BTreeSet::new() };
        users.names().await.into_iter().collect()
    }

    /// The policy in force. Once the state has had a record about access, it is never the open one.
    pub(crate) fn policy(&self) -> Policy {
        static CLOSED: LazyLock<Policy> = LazyLock::new(Policy::authenticated);
        static NO_RULES: LazyLock<Policy> = LazyLock::new(|| Policy::new(Vec::new()));
        match self.stored() {
            Stored::Policy(policy) => policy,
            Stored::Accounts | Stored::Nothing if self.lacks_rules() => NO_RULES.clone(),
            Stored::Accounts if self.configured.is_open() => CLOSED.clone(),
            Stored::Accounts | Stored::Nothing => self.configured.clone(),
        }
    }

    /// True if nobody has given the users a permission yet. A cluster of an earlier release keeps that release's default, and
    /// cannot be upgraded without rules.
    pub(crate) fn lacks_rules(&self) -> bool {
        self.users_need_rules
            && !matches!(self.stored(), Stored::Policy(_))
            && !FULL_ACCESS_LEVELS.contains(&self.login_facts().feature_level)
    }

    /// The same as the local state has it now, not a moment ago.
    pub(crate) fn newest_policy(&self) -> Policy {
        if let Some(records) = self.records() {
            records.look();
        }
        self.policy()
    }

    fn stored(&self) -> Stored {
        self.replicated.as_ref().map_or(Stored::Nothing, |replicated| replicated.records.stored())
    }

    fn has_records(&self) -> bool {
        !matches!(self.stored(), Stored::Nothing)
    }

    /// False if there is no way to log in. Then credentials are ignored, and every caller is anonymous.
    pub(crate) fn checks_credentials(&self) -> bool {
        self.tokens.is_some() || self.password_realm().is_some()
    }

    /// Realm for passwords; `None` if nobody has one.
    pub(super) fn password_realm(&self) -> Option<&str> {
        let realm = self.passwords.as_ref().map(|passwords| passwords.realm.as_str());
        realm.or_else(|| {
            let has_sources = !self.workloads.is_empty() || !self.sso.is_empty();
            (has_sources || self.has_records() && !self.asks_nobody_to_log_in()).then_some(REALM)
        })
    }

    /// True if the configuration has a section `auth`.
    pub(crate) fn has_users(&self) -> bool {
        self.passwords.is_some() || self.tokens.is_some() || !self.workloads.is_empty() || !self.sso.is_empty()
    }

    /// The path of the cluster's token service, if clients are not sent to it now.
    pub(super) fn unused_token_path(&self) -> Option<&str> {
        match &self.own.get()?.tokens.realm {
            Realm::Here(path) if !self.has_tokens() => Some(path),
            _ => None,
        }
    }

    /// Fails if this node may have missed a change of access. [`Access::caller`] does this itself.
    pub(crate) async fn ensure_caught_up(&self) -> Result<(), NotVerified> {
        match self.records() {
            Some(records) => records.ensure_caught_up().await,
            None => Ok(()),
        }
    }

    /// Authenticates a request by its header `Authorization`. `client` is the address of the client, not of a proxy.
    pub(crate) async fn caller(
        &self,
        authorization: Option<&str>,
        client: Option<IpAddr>,
    ) -> Result<Caller, NotVerified> {
        self.caller_as_of(authorization, client, Freshness::Recent).await
    }

    /// The same, with the age that the directory's answer about a password may have.
    pub(crate) async fn caller_as_of(
        &self,
        authorization: Option<&str>,
        client: Option<IpAddr>,
        freshness: Freshness,
    ) -> Result<Caller, NotVerified> {
        self.ensure_caught_up().await?;
        let Some(authorization) = authorization.filter(|_| self.checks_credentials()) else {
            return Ok(Caller::Anonymous);
        };
        match authorization.trim().split_once(' ') {
            Some((scheme, token)) if scheme.eq_ignore_ascii_case("bearer") => self.bearer(token.trim()).await,
            _ if self.is_for_proxy(authorization) => Ok(Caller::Anonymous),
            _ => self.basic(authorization, client, freshness).await,
        }
    }

    pub(crate) async fn basic(
        &self,
        authorization: &str,
        client: Option<IpAddr>,
        freshness: Freshness,
    ) -> Result<Caller, NotVerified> {
        let (user, password) = basic(authorization).ok_or(NotVerified::Wrong)?;
        let explain = |error| match error {
            NotVerified::Wrong if password.is_empty() && user.is_empty() => NO_LOGIN,
            NotVerified::Wrong if password.is_empty() => NO_PASSWORD,
            error => error,
        };
        self.verify_password(&user, &password, client, freshness).await.map_err(explain)
    }

    /// The form of the password decides whose it is, so a robot and a user may have the same name. Only a secret from Harbor has
    /// no form of its own.
    async fn verify_password(
        &self,
        user: &str,
        password: &str,
        client: Option<IpAddr>,
        freshness: Freshness,
    ) -> Result<Caller, NotVerified> {
        if let Some(robots) = self.robots().filter(|_| robots::is_secret(password.trim())) {
            return robots.verify(self, user, password.trim()).await;
        }
        if let Some(logins) = self.logins().filter(|_| StoredLogins::is_secret(password.trim())) {
            return logins.verify(password.trim()).await;
        }
        if let Some(verified) = self.workloads.verify(password).await {
            return Ok(Caller::Workload(Arc::new(verified?)));
        }
        if let Some(robots) = self.robots()
            && let Some(verified) = robots.verify_imported(self, user, password, client).await
        {
            return verified;
        }
        if let Some(person) = self.person(user, password, client, freshness).await {
            return person.map(Caller::Person);
        }
        self.known_users().ok_or(NotVerified::Wrong)?.verify(user, password, client).await?;
        self.admit_user(user.into())
    }

    /// The caller for a local user or a user of the password file, unless their account is blocked.
    pub(crate) fn admit_user(&self, name: Arc<str>) -> Result<Caller, NotVerified> {
        if let Some(records) = self.records()
            && self.has_records()
        {
            records.admit_user(&name)?;
            if self.local_users.is_none() {
                local_users::ensure_file_is_current(records, &name)?;
            }
        }
        Ok(Caller::User(name))
    }

    /// The person, unless the record of their account overrules what the source has said.
    pub(super) fn admit(&self, person: Arc<Person>) -> Result<Arc<Person>, NotVerified> {
        match self.records() {
            Some(records) => records.admit(person),
            None => Ok(person),
        }
    }

    /// A caller with a login, after a fresh answer of their source. Other callers stay as they are.
    pub(crate) async fn afresh(&self, caller: &Caller) -> Result<Caller, NotVerified> {
        let (Caller::Person(person), Some(login), Some(replicated)) = (caller, caller.login(), &self.replicated) else {
            return Ok(caller.clone());
        };
        let found = self.sso.review_now(&replicated.records, &person.key).await?;
        let mut caller = replicated.logins.resume(login).await?;
        if let (Caller::Person(person), Some(found)) = (&mut caller, found) {
            Arc::make_mut(person).former_password_until_wall = found.former_password_until_wall;
        }
        Ok(caller)
    }

    /// Verifies a password at the directory. `None` if the password file decides: it keeps its names, so that its users get in
    /// while the directory is down, and their passwords are sent nowhere.
    pub(crate) async fn person(
        &self,
        user: &str,
        password: &str,
        client: Option<IpAddr>,
        freshness: Freshness,
    ) -> Option<Result<Arc<Person>, NotVerified>> {
        if !self.is_for_directory(user).await {
            return None;
        }
        Some(match self.sso.verify(self.records().cloned(), user, password, client, freshness).await {
            Ok(person) if self.is_in_file(person.name.split_once(':').unwrap_or_default().1).await => {
                Err(NotVerified::Wrong)
            }
            verified => verified,
        })
    }

    pub(super) async fn is_for_directory(&self, user: &str) -> bool {
        self.sso.has_passwords() && !self.is_in_file(user).await && !self.is_in_file(&user.to_lowercase()).await
    }

    /// The user name in Basic credentials, if such a user exists; the password is not verified. An unknown name may be a password
    /// that was typed into the wrong field, and must not be shown.
    pub(crate) async fn known_name(&self, authorization: &str) -> Option<String> {
        let (user, password) = basic(authorization)?;
        if let Some(replicated) = self.replicated.as_ref().filter(|_| robots::is_secret(password.trim())) {
            return replicated.robots.known_name(&user, password.trim());
        }
        if let Some(name) = self.robots().and_then(|robots| robots.imported_name(&user)) {
            return Some(name);
        }
        self.known_user(user).await
    }

    /// The same for a name that was typed with a password.
    pub(crate) async fn known_user(&self, user: String) -> Option<String> {
        if self.is_in_file(&user).await { Some(user) } else { self.sso.guessed_name(&user) }
    }

    async fn bearer(&self, token: &str) -> Result<Caller, NotVerified> {
        let tokens = self.own().map(|own| &own.tokens).or(self.tokens.as_ref()).ok_or(NotVerified::Wrong)?;
        if token.len() > TOKEN_BYTES_MAX {
            return Err(NotVerified::Token(TokenError::Malformed));
        }
        let claims = tokens.verifier.verify(token).await.map_err(NotVerified::of_token)?;
        if tokens.signer == Signer::External {
            return Ok(Caller::Guest(Arc::new(claims)));
        }
        let caller = self.subject(&claims).await?;
        Ok(Caller::Bearer(Arc::new(claims), Box::new(caller)))
    }

    /// The caller that got a token of the cluster. It may have been removed since.
    pub(super) async fn subject(&self, claims: &Claims) -> Result<Caller, NotVerified> {
        let Some(name) = &claims.subject else { return Ok(Caller::Anonymous) };
        let replicated = || self.replicated.as_ref().ok_or(NotVerified::Wrong);
        match claims.proof.clone() {
            // Such a token is for a user of the password file. It outlasts their import, which leaves `changed_wall` at 0, but no
            // new password after that.
            None if self.local_user(name)?.is_some_and(|user| user.changed_wall > 0) => Err(NEW_PASSWORD),
            None if self.is_in_file(name).await => self.admit_user(name.clone()),
            None => Err(NotVerified::Wrong),
            Some(Proof::Password { stamp }) => {
                let is_current = |view: &View| Ok(token_stamp(view, name)?.filter(|current| *current == stamp));
                let found = replicated()?.records.find(is_current).await?;
                found.filter(|_| self.local_users.is_some()).ok_or(NEW_PASSWORD)?;
                self.admit_user(name.clone())
            }
            Some(Proof::Robot { stamp }) => replicated()?.robots.resume(self, name, &stamp).await,
            Some(Proof::Login { id }) => replicated()?.logins.resume(&id).await,
            Some(Proof::Account { key, stamp, revision, source, groups }) => {
                let asked = Asked { revision, mono: 0 };
                self.sso.life(&source)?;
                let name = name.to_string();
                let person = Person { name, groups, source, key, password_stamp: stamp, asked, ..Person::default() };
                self.admit(Arc::new(person)).map(Caller::Person)
            }
            Some(Proof::Workload { source, groups }) => {
                self.workloads.still_accepts(&source)?;
                Ok(Caller::Workload(Arc::new(Workload { name: name.to_string(), groups, source, login: None })))
            }
        }
    }

    /// True if clients are sent to a token service.
    pub(crate) fn has_tokens(&self) -> bool {
        self.offered_tokens().is_some()
    }

    pub(super) fn offered_tokens(&self) -> Option<&Tokens> {
        let is_needed = || matches!(self.stored(), Stored::Policy(policy) if policy.admits(&Caller::Anonymous));
        let own = self.own.get().filter(|own| own.is_always_on || is_needed() && !self.asks_nobody_to_log_in());
        own.map(|own| &own.tokens).or(self.tokens.as_ref())
    }

    pub(super) fn login_facts(&self) -> LoginFacts {
        self.records().map(|records| records.login_facts()).unwrap_or_default()
    }
}

/// User and password of a Basic header (RFC 7617). The password may contain colons and any UTF-8.
pub(super) fn basic(authorization: &str) -> Option<(String, String)> {
    let (scheme, encoded) = authorization.trim().split_once(' ')?;
    if !scheme.eq_ignore_ascii_case("basic") || encoded.len() > CREDENTIALS_MAX {
        return None;
    }
    let text = String::from_utf8(STANDARD.decode(encoded.trim()).ok()?).ok()?;
    let (user, password) = text.split_once(':')?;
    Some((user.to_owned(), password.to_owned()))
}

#[async_trait]
impl Verify for Issuer {
    async fn verify(&self, token: &str) -> Result<Claims, TokenError> {
        Self::verify(self, token).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_are_read_as_clients_write_them() {
        let encoded = |text: &str| format!("Basic {}", STANDARD.encode(text));
        let some = |user: &str, password: &str| Some((user.to_owned(), password.to_owned()));
        for (header, expected) in [
            (encoded("ann:secret"), some("ann", "secret")),
            (encoded("ann:a:b:"), some("ann", "a:b:")),
            (encoded("änn:pässword"), some("änn", "pässword")),
            (encoded("ann:"), some("ann", "")),
            (encoded("ann:x").replace("Basic", "bAsIc"), some("ann", "x")),
            (encoded("ann"), None),
            ("Basic".into(), None),
            ("Basic !!!".into(), None),
            ("Bearer YW5uOng=".into(), None),
            (encoded(&format!("ann:{}", "x".repeat(CREDENTIALS_MAX))), None),
        ] {
            assert_eq!(basic(&header), expected, "{header}");
        }
    }
}
