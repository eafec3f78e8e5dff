//! `flotillactl user`: adds, imports, lists and removes local users, and resets their passwords.
//!
//! A local user wins over every other source of the same login name, and gets all that the policy gives to that name. So a name
//! that somebody else may have is refused ([`TakenNames`]). Added and imported users pass the same check.

use super::AccessManagement;
use crate::auth::{
    Obstacle,
    harbor_hash::HarborHash,
    htpasswd::{COST_MAX, Entries, is_bcrypt, stamp_of},
    left_behind,
    local_users::{LocalUsers, hash_password},
    records::Error,
};
use flotilla_metadata::{self as metadata, View, backup, clock};
use flotilla_proto::{admin::Refused, refuse};
use flotilla_proto::{
    admin::{
        access::Password,
        accounts::Details,
        users::{AddUser, ImportUsers, ImportedUsers, RemoveUser, ResetPassword, User, UserCredentials},
    },
    browse::Time,
    metadata::WORK_MAX,
    wire::metadata::{self as wire, Standing},
};
use std::collections::{BTreeMap, BTreeSet};

const USERS_MAX: usize = 10_000;
const NAME_BYTES_MAX: usize = 128;
/// The reason of the block that stands for a removed user. It is stored, so it must not change.
const REMOVED: &str = "the local user was removed";

/// The names that the metadata knows.
#[derive(Default)]
struct TakenNames {
    local: BTreeSet<String>,
    blocked: BTreeSet<String>,
    /// The people who have a working robot secret or a webhook.
    holders: BTreeSet<String>,
    /// The accounts from LDAP and OpenID Connect, by their name in lower case and without its source.
    external: BTreeMap<String, String>,
    /// The names of local users, of blocked ones and of those in the password file, by their lower case.
    spellings: BTreeMap<String, BTreeSet<String>>,
}

impl TakenNames {
    fn read(view: &View) -> Result<Self, metadata::Error> {
        let mut taken = Self {
            local: view.local_users()?.into_iter().map(|(name, _)| name).collect(),
            holders: left_behind::holders(view)?,
            ..Self::default()
        };
        view.each_account(|account| {
            let name = account.name().to_owned();
            match name.split_once(':') {
                Some((_, bare)) if account.record.standing() != Standing::Released => {
                    taken.external.insert(bare.to_lowercase(), name.clone());
                }
                None if account.record.block.is_some() => {
                    taken.blocked.insert(name);
                }
                Some(_) | None => {}
            }
            Ok(())
        })?;
        Ok(taken)
    }

    fn add_spelling(&mut self, name: &str) {
        self.spellings.entry(name.to_lowercase()).or_default().insert(name.to_owned());
    }

    /// A taken name that differs from this one only in letter case.
    fn lookalike(&self, name: &str) -> Option<&String> {
        self.spellings.get(&name.to_lowercase())?.iter().find(|other| *other != name)
    }

    fn ensure_room(&self, new_users: usize) -> Result<(), Error> {
        if self.local.len() + new_users > USERS_MAX {
            refuse!(Conflict, "a cluster has at most {USERS_MAX} local users: use LDAP or OpenID Connect");
        }
        Ok(())
    }
}

impl AccessManagement<'_> {
    /// Fails unless local users are enabled. Waits for all earlier changes.
    async fn local_users(&self) -> Result<&LocalUsers, Error> {
        let disabled = "local users are not enabled: set auth.local.enabled on all nodes (docs/users.md)";
        let users = self.access.local_users().ok_or_else(|| Error::Refused(Refused::Disabled(disabled.to_owned())))?;
        self.records.view().await?;
        Ok(users)
    }

    async fn taken_names(&self) -> Result<TakenNames, Error> {
        let mut taken = self.records.scan(TakenNames::read).await?;
        for name in self.access.users_of_file().await.union(&taken.blocked.clone()) {
            taken.add_spelling(name);
        }
        Ok(taken)
    }

    pub(crate) async fn list_users(&self) -> Result<Vec<User>, Error> {
        self.local_users().await?;
        let list = |view: &View| view.local_users()?.iter().map(|(name, user)| describe(view, name, user)).collect();
        Ok(self.records.scan(list).await?)
    }

    pub(crate) async fn add_user(&self, request: AddUser) -> Result<UserCredentials, Error> {
        let AddUser { name, password, permanent, force, .. } = request;
        let users = self.local_users().await?;

        let taken = self.taken_names().await?;
        taken.ensure_room(1)?;
        if taken.local.contains(&name) {
            refuse!(AlreadyExists, "the local user {name} exists already");
        }
        self.ensure_name_is_free(users, &taken, &name, None, force).await?;

        let new = wire::LocalUser { created_wall: clock::wall_ms(), ..wire::LocalUser::default() };
        self.set_password(users, name, new, password, permanent).await
    }

    pub(crate) async fn reset_password(&self, request: ResetPassword) -> Result<UserCredentials, Error> {
        let ResetPassword { name, password, permanent, .. } = request;
        let users = self.local_users().await?;
        let record = self.existing_user(&name)?;
        self.set_password(users, name, record, password, permanent).await
    }

    /// `before` has no hash for a new user.
    async fn set_password(
        &self,
        users: &LocalUsers,
        name: String,
        before: wire::LocalUser,
        chosen: Option<Password>,
        is_permanent: bool,
    ) -> Result<UserCredentials, Error> {
        let is_generated = chosen.is_none();
        let password = chosen.unwrap_or_else(|| Password(hex::encode(rand::random::<[u8; 12]>())));
        let user = wire::LocalUser {
            password_hash: hash_password(password.0.clone()).await?,
            is_initial: !is_permanent,
            created_wall: before.created_wall,
            changed_wall: clock::wall_ms(),
        };

        let described = describe(&self.records.metadata.view()?, &name, &user)?;
        let change = wire::UserChange { name, expected_hash: before.password_hash, user: Some(user), block: None };

        // An error would withhold the new password, although it is in effect.
        let (stored, lacks_backup) = backup::track_missing(users.apply(change)).await;
        stored?;
        let warning = lacks_backup.then(|| backup::MISSING.to_owned());
        Ok(UserCredentials { user: described, password: is_generated.then_some(password), warning })
    }

    pub(crate) async fn remove_user(&self, request: RemoveUser) -> Result<Details, Error> {
        let RemoveUser { name, ends_secrets, .. } = request;
        let users = self.local_users().await?;
        let expected_hash = self.existing_user(&name)?.password_hash;

        // Without the block, a line in the password file of some node would let the user in again.
        let block = wire::AccountBlock { at_wall: clock::wall_ms(), reason: REMOVED.to_owned() };
        users.apply(wire::UserChange { name: name.clone(), expected_hash, user: None, block: Some(block) }).await?;
        self.end_secrets(&name, ends_secrets).await?;
        self.account(&name).await
    }

    pub(crate) async fn import_users(&self, request: ImportUsers) -> Result<ImportedUsers, Error> {
        let users = self.local_users().await?;
        let is_from_harbor = |hash: &str| HarborHash::parse(hash).is_some();
        let Entries { hashes, ignored_lines } =
            Entries::parse(&request.htpasswd.0, |hash| is_bcrypt(hash) || is_from_harbor(hash));
        if hashes.is_empty() {
            refuse!(
                Invalid,
                "the file has no line of the form user:bcrypt-hash (htpasswd -B), with a cost of at most {COST_MAX}"
            );
        }
        if hashes.len() + ignored_lines.len() > USERS_MAX {
            refuse!(Invalid, "the file has more than {USERS_MAX} entries");
        }
        let mut taken = self.taken_names().await?;

        // An ignored line is not quoted, because it may be a password in clear text.
        let mut result = ImportedUsers::default();
        result.skipped.extend(
            ignored_lines
                .iter()
                .map(|number| format!("line {number} has no bcrypt hash with a cost of at most {COST_MAX}")),
        );
        let mut changes = Vec::new();
        for (name, password_hash) in hashes {
            if taken.local.contains(&name) {
                // A migration is repeated until the cutover, and follows the passwords that were changed at Harbor meanwhile.
                let present = self.existing_user(&name)?;
                let expected_hash = present.password_hash.clone();
                if is_from_harbor(&expected_hash) && is_from_harbor(&password_hash) && password_hash != expected_hash {
                    let user = Some(wire::LocalUser { password_hash, ..present });
                    changes.push(wire::UserChange { name, expected_hash, user, block: None });
                } else {
                    result.existing.push(name);
                }
                continue;
            }
            match self.ensure_name_is_free(users, &taken, &name, Some(&password_hash), request.force).await {
                Ok(()) => {
                    taken.add_spelling(&name);
                    let user = wire::LocalUser { password_hash, created_wall: clock::wall_ms(), ..Default::default() };
                    changes.push(wire::UserChange { name, user: Some(user), ..wire::UserChange::default() });
                }
                Err(refusal) => result.skipped.push(refusal.to_string()),
            }
        }

        taken.ensure_room(changes.iter().filter(|change| change.expected_hash.is_empty()).count())?;
        for chunk in changes.chunks(WORK_MAX).filter(|_| !request.dry_run) {
            if users.apply_all(chunk.to_vec()).await? < chunk.len() as u64 {
                refuse!(Outdated, "somebody else has just added or changed one of these users: import the file again");
            }
        }
        result.imported = changes.into_iter().map(|change| change.name).collect();
        Ok(result)
    }

    fn existing_user(&self, name: &str) -> Result<wire::LocalUser, Error> {
        let record = self.records.metadata.view()?.local_user(name)?;
        record.ok_or_else(|| {
            Error::Refused(Refused::NotFound(format!("there is no local user {name}: see `flotillactl user list`")))
        })
    }

    /// `imported_hash` is set for a line of an imported file.
    async fn ensure_name_is_free(
        &self,
        users: &LocalUsers,
        taken: &TakenNames,
        name: &str,
        imported_hash: Option<&str>,
        force: bool,
    ) -> Result<(), Error> {
        check_new_name(name)?;
        if let Some(other) = taken.lookalike(name) {
            refuse!(AlreadyExists, "the name {other} is taken, and differs from {name} only in letter case");
        }
        if taken.blocked.contains(name) {
            return Err(Obstacle::UserNameBlocked(name.to_owned()).into());
        }
        if self.robots.imported_name(name).is_some() {
            refuse!(AlreadyExists, "{name} is the login of an imported robot");
        }

        if !force && let Some(holder) = self.other_holder(users, taken, name, imported_hash).await {
            return Err(Obstacle::UserNameHeld { holder }.into());
        }
        Ok(())
    }

    /// Describes the source that has, or may have, another person with this login name.
    async fn other_holder(
        &self,
        users: &LocalUsers,
        taken: &TakenNames,
        name: &str,
        imported_hash: Option<&str>,
    ) -> Option<String> {
        if let Some(file) = users.file()
            && let Some(stamp) = file.stamp(name).await
        {
            return match imported_hash {
                Some(hash) if stamp_of(hash) == stamp => None,
                Some(_) => Some(format!("the password file of this node has another hash for {name}")),
                None => Some(format!("the password file has a user {name}, whom `flotillactl user import` would keep")),
            };
        }
        if taken.holders.contains(name) {
            return Some(format!("a former user {name} has left robot secrets or webhooks, which would work again"));
        }
        if let Some(account) = taken.external.get(&name.to_lowercase()) {
            return Some(format!("the account {account} has the same login name"));
        }

        let sso = self.access.sso();
        match sso.find_user(&sso.directory_name(name)?).await {
            Ok(Ok(person)) => Some(format!("the LDAP user {} logs in as {name}, and would be locked out", person.name)),
            Ok(Err(_absent)) => None,
            Err(error) => Some(format!("LDAP cannot be asked if it has a user {name} ({error:#})")),
        }
    }
}

pub(super) fn is_removed(account: &wire::Person) -> bool {
    account.block.as_ref().is_some_and(|block| block.reason == REMOVED)
}

fn check_new_name(name: &str) -> Result<(), Error> {
    let is_allowed = |letter: char| letter.is_ascii_alphanumeric() || "._-@+$".contains(letter);
    let begins_plainly = name.starts_with(|first: char| first.is_ascii_alphanumeric());
    if begins_plainly && name.chars().all(is_allowed) && name.len() <= NAME_BYTES_MAX {
        return Ok(());
    }
    let shown: String = name.chars().take(NAME_BYTES_MAX).flat_map(char::escape_default).collect();
    Err(Error::Refused(Refused::Invalid(format!(
        "\"{shown}\" is not valid: a name begins with a letter or a digit, may also contain . _ - @ + and $, and has at most \
         {NAME_BYTES_MAX} ASCII characters"
    ))))
}

fn describe(view: &View, name: &str, record: &wire::LocalUser) -> Result<User, metadata::Error> {
    let mut user = User::default();
    name.clone_into(&mut user.name);
    user.disabled = view.person(name)?.is_some_and(|account| account.block.is_some());
    user.must_change_password = record.is_initial;
    user.created = Time(record.created_wall);
    user.password_changed = (record.changed_wall > 0).then_some(Time(record.changed_wall));
    user.has_harbor_password = HarborHash::parse(&record.password_hash).is_some();
    Ok(user)
}
