//! Local users: their passwords are in the replicated metadata (`docs/users.md`). This file verifies and changes passwords, and
//! `management::users` has the operations of admins.
//!
//! For the rest of `auth`, they are users of the password file: [`LocalUsers`] stands in front of that file, and passes on the names
//! for which it has no record. So rules, blocks, throttling and sessions work alike for both, and an import changes nobody's access.
//!
//! A node without `auth.local` rejects an imported user whose password has changed since the import.

use super::{
    NotVerified, Users,
    foreign::OWN_SECRET,
    harbor_hash::HarborHash,
    htpasswd::{stamp_of, stand_in, verify_bcrypt},
    password_checks::PasswordChecks,
    records::{Error, Records, unavailable},
};
use async_trait::async_trait;
use flotilla_metadata::{self as metadata, View, clock};
use flotilla_proto::{admin::Refused, refuse};
use flotilla_proto::{admin::users::ChangePassword, metadata::SAFE_ACCESS_LEVEL, wire::metadata as wire};
use std::{collections::BTreeSet, net::IpAddr, sync::Arc};
use tokio::task::spawn_blocking;

/// The bcrypt cost of new hashes: about 50 ms. A node verifies each password once, and then remembers it.
const COST: u32 = 10;
const PASSWORD_CHARACTERS_MIN: usize = 8;
/// bcrypt would ignore the rest.
const PASSWORD_BYTES_MAX: usize = 72;

/// The answer to a correct password that an admin has set.
pub(crate) const MUST_CHANGE: NotVerified =
    NotVerified::Ended("this is an initial password: choose your own in the web UI, or with `flotillactl user passwd`");

/// Reasons why a user's own password was not changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    #[error(transparent)]
    NotVerified(#[from] NotVerified),
    #[error(transparent)]
    Refused(#[from] Error),
}

/// The local users, and behind them those of the password file.
#[derive(Clone)]
pub(crate) struct LocalUsers(Arc<Inner>);

struct Inner {
    records: Arc<Records>,
    file: Option<Box<dyn Users>>,
    checks: PasswordChecks,
    /// Verified for unknown users, so that they take as long as a wrong password.
    stand_in: String,
}

impl LocalUsers {
    /// At most `parallel` passwords are verified at once.
    pub(super) fn new(records: Arc<Records>, file: Option<Box<dyn Users>>, parallel: usize) -> Self {
        Self(Arc::new(Inner { records, file, checks: PasswordChecks::new(parallel), stand_in: stand_in(COST) }))
    }

    pub(super) fn file(&self) -> Option<&dyn Users> {
        self.0.file.as_deref()
    }

    /// Reads the local state, so it works without a quorum.
    pub(super) fn record(&self, user: &str) -> Result<Option<wire::LocalUser>, NotVerified> {
        self.0.records.metadata.view().and_then(|view| view.local_user(user)).map_err(unavailable)
    }

    /// The password file, if it has this user.
    async fn file_with(&self, user: &str) -> Option<&dyn Users> {
        let file = self.file()?;
        file.knows(user).await.then_some(file)
    }

    /// Returns the user's record if the password is right. `known` is the record that this node has.
    async fn authenticate(
        &self,
        user: &str,
        password: &str,
        client: Option<IpAddr>,
        known: Option<wire::LocalUser>,
    ) -> Result<wire::LocalUser, NotVerified> {
        match self.check(user, password, client, known.as_ref()).await {
            Ok(()) => return known.ok_or(NotVerified::Wrong),
            Err(NotVerified::Wrong) => {}
            Err(error) => return Err(error),
        }

        // Another node may just have created the user or changed the password. Without a quorum, the answer stays "wrong".
        let find_newer = |view: &View| Ok(view.local_user(user)?.filter(|record| Some(record) != known.as_ref()));
        let newer = self.0.records.find(find_newer).await.ok().flatten().ok_or(NotVerified::Wrong)?;
        self.check(user, password, client, Some(&newer)).await?;
        Ok(newer)
    }

    async fn check(
        &self,
        user: &str,
        password: &str,
        client: Option<IpAddr>,
        record: Option<&wire::LocalUser>,
    ) -> Result<(), NotVerified> {
        let hash = record.map_or(&self.0.stand_in, |record| &record.password_hash);
        let is_right = |password: &str, hash: &str| match HarborHash::parse(hash) {
            Some(imported) => imported.matches(password),
            None => verify_bcrypt(password, hash),
        };
        self.0.checks.verify(user, password, client, hash, is_right).await
    }

    /// Checks a user's request for a new password, and returns the change for [`LocalUsers::apply`]. That ends their cookies and
    /// tokens, because they contain a stamp of the old hash.
    pub(crate) async fn plan_password_change(
        &self,
        request: ChangePassword,
        client: Option<IpAddr>,
    ) -> Result<wire::UserChange, ChangeError> {
        let ChangePassword { name, password, new_password, .. } = request;
        let records = &self.0.records;
        let known = records.view().await.and_then(|view| view.local_user(&name)).map_err(Error::from)?;
        let record = self.authenticate(&name, &password.0, client, known).await?;
        records.admit_user(&name)?;
        records.ensure_users_may_change_access()?;
        if new_password == password {
            return Err(
                Error::Refused(Refused::Invalid("the new password is the same as the current one".to_owned())).into()
            );
        }

        let changed = wire::LocalUser {
            password_hash: hash_password(new_password.0).await?,
            is_initial: false,
            created_wall: record.created_wall,
            changed_wall: clock::wall_ms(),
        };
        Ok(wire::UserChange { name, expected_hash: record.password_hash, user: Some(changed), block: None })
    }

    /// Fails if the user has changed since their record was read.
    pub(crate) async fn apply(&self, change: wire::UserChange) -> Result<(), Error> {
        let conflict = format!("somebody else has just changed the user {}: try again", change.name);
        match self.apply_all(vec![change]).await? {
            0 => Err(Error::Refused(Refused::Outdated(conflict))),
            _ => Ok(()),
        }
    }

    /// Returns the number of changes that no concurrent request has overtaken.
    pub(super) async fn apply_all(&self, changes: Vec<wire::UserChange>) -> Result<u64, Error> {
        let skips_lookalikes = self.0.records.has_level(SAFE_ACCESS_LEVEL)?;
        self.0.records.change(wire::SetUsers { changes, skips_lookalikes }).await
    }
}

/// A text that changes with a local user's password, and with each block of their account. `None` if there is no such user.
pub(super) fn token_stamp(view: &View, user: &str) -> Result<Option<String>, metadata::Error> {
    let Some(record) = view.local_user(user)? else { return Ok(None) };
    let generation = view.person(user)?.map_or(0, |account| account.generation);
    Ok(Some(format!("{}.{generation}", stamp_of(&record.password_hash))))
}

/// For a node without `auth.local`, which only verifies the password file: fails if other nodes have replaced this user's password.
pub(super) fn ensure_file_is_current(records: &Records, user: &str) -> Result<(), NotVerified> {
    let record = records.metadata.view().and_then(|view| view.local_user(user)).map_err(unavailable)?;
    match record {
        Some(record) if record.changed_wall > 0 => Err(NotVerified::Ended(
            "this is a local user with a newer password, but auth.local is not enabled on this node",
        )),
        Some(_) | None => Ok(()),
    }
}

/// Fails for a password that is too weak, or with which nobody could log in.
pub(super) async fn hash_password(password: String) -> Result<String, Error> {
    let problem = if password.chars().count() < PASSWORD_CHARACTERS_MIN {
        Some(format!("needs at least {PASSWORD_CHARACTERS_MIN} characters"))
    } else if password.len() > PASSWORD_BYTES_MAX {
        Some(format!("may have at most {PASSWORD_BYTES_MAX} bytes"))
    } else if password.contains(char::is_control) {
        Some("cannot contain line breaks or other control characters".to_owned())
    } else if password.trim() != password {
        Some("cannot begin or end with a space, because some clients remove it".to_owned())
    } else if password.starts_with(OWN_SECRET) {
        Some(format!("cannot begin with {OWN_SECRET}, which marks the secrets of robots"))
    } else {
        None
    };
    if let Some(problem) = problem {
        refuse!(Invalid, "a password {problem}");
    }

    let failed = |reason: String| Error::Metadata(metadata::Error::Unexpected(reason));
    let hashed = spawn_blocking(move || bcrypt::hash(password, COST)).await;
    hashed.map_err(|error| failed(error.to_string()))?.map_err(|error| failed(error.to_string()))
}

#[async_trait]
impl Users for LocalUsers {
    async fn verify(&self, user: &str, password: &str, client: Option<IpAddr>) -> Result<(), NotVerified> {
        let known = self.record(user)?;
        if known.is_none()
            && let Some(file) = self.file_with(user).await
        {
            return file.verify(user, password, client).await;
        }

        let record = self.authenticate(user, password, client, known).await?;
        if record.is_initial { Err(MUST_CHANGE) } else { Ok(()) }
    }

    async fn knows(&self, user: &str) -> bool {
        // While the state cannot be read, the name may be local. Its password must not be sent to LDAP.
        !matches!(self.record(user), Ok(None)) || self.file_with(user).await.is_some()
    }

    async fn names(&self) -> Vec<String> {
        let local = self.0.records.scan(View::local_users).await.unwrap_or_default();
        let mut names: BTreeSet<String> = local.into_iter().map(|(name, _)| name).collect();
        if let Some(file) = self.file() {
            names.extend(file.names().await);
        }
        names.into_iter().collect()
    }

    async fn stamp(&self, user: &str) -> Option<String> {
        match self.record(user).ok()? {
            Some(record) => Some(stamp_of(&record.password_hash)),
            None => self.file()?.stamp(user).await,
        }
    }
}
