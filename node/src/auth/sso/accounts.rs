//! The answers of the directory and the provider, as the cluster stores them, and the decision whether a person still
//! gets in.
//!
//! A node may hold an answer outside of the state: a remembered password, or a token. Of that answer and the account's
//! record, the newer one counts. So an outage undoes nothing that the cluster has learnt, and a node without a leader
//! can still ask the directory. Blocks and bound names always count.
//!
//! Each answer carries the revision that the accounts had before the source was asked. Apply skips the answer if the
//! account has changed since. A request with a password writes to the log only if the directory's answer differs from
//! the record, and goes on if that write fails.

use super::{Person, TOO_MANY_GROUPS};
use crate::auth::{
    Access, NotVerified,
    records::{Error, Records, unavailable},
};
use flotilla_client::words::shell_word;
use flotilla_metadata::{self as metadata, View, query::Account, state::accounts::has_present_password};
use flotilla_proto::admin::Refused;
use flotilla_proto::wire::metadata::{self as wire, Standing};
use std::{sync::Arc, time::Duration};
use tokio::time::Instant;
use tracing::{info, warn};

pub(in crate::auth) const BLOCKED: NotVerified = NotVerified::Ended("an operator has blocked this account");
pub(in crate::auth) const NEW_PASSWORD: NotVerified =
    NotVerified::Ended("the directory has a new password or a new account for this name: log in again");
const NAME_TAKEN: NotVerified = NotVerified::Ended(
    "this name belongs to another account; an operator can free it with `flotillactl account release`",
);
const NO_ROOM: NotVerified =
    NotVerified::Ended("the registry has reached its account limit: contact the registry operator");

/// Maximum number of taken names that a problem lists, and the time for which it does so after a refusal.
const NAMESAKES_MAX: usize = 10;
const NAMESAKE_REPORTED: Duration = Duration::from_secs(3_600);

/// The moment before a source was asked.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::auth) struct Asked {
    /// Revision of all accounts.
    pub(in crate::auth) revision: u64,
    pub(in crate::auth) mono: u64,
}

/// The answer of a source about an account that has a record.
#[derive(Clone)]
pub(super) enum Answer {
    Accepted(Box<Person>),
    /// The source accepts the account, but does not describe it.
    Confirmed,
    /// With the reason. The logins work again if the source takes this back.
    Suspended(Standing, String),
    /// With the reason. The logins end.
    Ended(Standing, String),
}

/// Outcome of [`Records::store_person`].
pub(super) enum Stored {
    Yes,
    /// Another answer was stored in between, and nobody knows which is the newer one.
    Overtaken,
    Refused(NotVerified),
}

impl Asked {
    pub(in crate::auth) fn of(view: &View) -> Result<Self, metadata::Error> {
        let cluster = view.cluster()?;
        Ok(Self { revision: cluster.access.unwrap_or_default().revision, mono: cluster.mono })
    }

    /// The provider cannot be asked again for a sign-in, so its answer overrules every stored one.
    pub(super) fn of_sign_in(view: &View) -> Result<Self, metadata::Error> {
        Ok(Self { revision: u64::MAX, mono: view.mono()? })
    }
}

/// Fails if the account is blocked, or if its source has refused it.
pub(in crate::auth) fn check(record: &wire::Person) -> Result<(), NotVerified> {
    if record.block.is_some() {
        return Err(BLOCKED);
    }
    Err(match record.standing() {
        Standing::Good => return Ok(()),
        Standing::Absent => NotVerified::Ended("the directory has disabled or removed this account"),
        Standing::Replaced => NEW_PASSWORD,
        Standing::TooManyGroups => NotVerified::Ended(TOO_MANY_GROUPS),
        Standing::NameTaken => NAME_TAKEN,
        Standing::Released => NotVerified::Ended("an operator has released the name of this account"),
        Standing::Refused => NotVerified::Ended("this account no longer has the claims that the registry requires"),
        Standing::SignedOut => NotVerified::Ended(
            "the identity provider has revoked this account's session: sign in to the web UI, and get a new login",
        ),
    })
}

impl Person {
    /// True if the record has this answer already.
    fn is_recorded(&self, account: &Account) -> bool {
        let record = &account.record;
        record.standing() == Standing::Good
            && account.key == self.key
            && record.name == self.name
            && record.groups == self.groups
            && record.source == self.source
            && record.password_stamp == self.password_stamp
            && record.display_name == self.display_name
    }

    fn update(&self, asked: Asked) -> wire::AccountUpdate {
        let Self { name, display_name, groups, source, password_stamp, lookup, .. } = self.clone();
        let profile = Some(wire::Profile { name, display_name, groups, source, password_stamp, lookup });
        wire::AccountUpdate { profile, ..confirmation(&self.key, asked) }
    }
}

fn confirmation(key: &str, asked: Asked) -> wire::AccountUpdate {
    wire::AccountUpdate { key: key.to_owned(), revision: asked.revision, mono: asked.mono, ..Default::default() }
}

impl Answer {
    fn standing(&self) -> Standing {
        match self {
            Self::Accepted(_) | Self::Confirmed => Standing::Good,
            Self::Suspended(standing, _) | Self::Ended(standing, _) => *standing,
        }
    }

    fn update(&self, account: &Account, asked: Asked) -> wire::AccountUpdate {
        match self {
            Self::Accepted(person) if !person.is_recorded(account) || person.lookup != account.record.lookup => {
                person.update(asked)
            }
            _ => wire::AccountUpdate {
                standing: self.standing().into(),
                ends_logins: matches!(self, Self::Ended(..)),
                ..confirmation(&account.key, asked)
            },
        }
    }

    fn log(&self, account: &Account) {
        let name = account.name();
        match self {
            Self::Accepted(person) if person.name != name => {
                info!("the source of {name} now calls this account {}", person.name)
            }
            _ if self.standing() == account.record.standing() => {}
            Self::Accepted(_) | Self::Confirmed => info!("the source of {name} accepts this account again"),
            Self::Suspended(_, reason) | Self::Ended(_, reason) => info!("the logins of {name} are refused: {reason}"),
        }
    }
}

impl Access {
    /// The problem of people who were refused lately, because their name belongs to another account that is not blocked.
    pub(crate) fn name_problem(&self) -> Option<String> {
        let records = self.records()?;
        let view = records.metadata.view().ok()?;
        let mut namesakes = records.namesakes.lock().clone();
        namesakes.retain(|name, (person, refused)| {
            refused.elapsed() < NAMESAKE_REPORTED
                && view.is_name_taken(&person.key, name, &person.password_stamp).unwrap_or(true)
                && !matches!(view.person(name), Ok(Some(holder)) if holder.block.is_some())
        });
        records.namesakes.lock().retain(|name, _| namesakes.contains_key(name));
        let names = Vec::from_iter(namesakes.into_keys()).join(", ");
        (!names.is_empty()).then(|| format!("users cannot log in, because their names belong to other accounts until `flotillactl account release`: {names}"))
    }
}

impl Records {
    /// The caller of an answer that a node or a token has kept.
    pub(in crate::auth) fn admit(&self, person: Arc<Person>) -> Result<Arc<Person>, NotVerified> {
        let view = self.metadata.view().map_err(unavailable)?;
        let is_newer = |account: &Account| account.record.revision > person.asked.revision;
        let mut account = view.account(&person.key).map_err(unavailable)?;
        if account.as_ref().is_some_and(|own| own.record.block.is_some()) {
            return Err(BLOCKED);
        }
        let claims_name = !account.as_ref().is_some_and(|own| is_newer(own) || own.record.names.contains(&person.name));
        if claims_name && view.is_name_taken(&person.key, &person.name, &person.password_stamp).map_err(unavailable)? {
            return Err(NAME_TAKEN);
        }
        if account.is_none() {
            account = view.account(&person.name).map_err(unavailable)?;
        }
        let Some(account) = account.filter(|account| is_newer(account) || account.record.block.is_some()) else {
            return Ok(person);
        };
        check(&account.record)?;
        if !has_present_password(&account.record, &person.password_stamp) {
            return Err(NEW_PASSWORD);
        }
        Ok(Arc::new(Person { former_password_until_wall: person.former_password_until_wall, ..Person::of(account) }))
    }

    /// The account with this key or name, and the present moment.
    pub(super) fn read_account(&self, key: &str) -> Result<(Asked, Option<Account>), metadata::Error> {
        let view = self.metadata.view()?;
        Ok((Asked::of(&view)?, view.account(key)?))
    }

    /// Fails if this user of the password file is blocked.
    pub(in crate::auth) fn admit_user(&self, name: &str) -> Result<(), NotVerified> {
        let record = self.metadata.view().and_then(|view| view.person(name)).map_err(unavailable)?;
        if record.is_some_and(|record| record.block.is_some()) { Err(BLOCKED) } else { Ok(()) }
    }

    /// Stores the answer that a password or a sign-in has brought, unless the record has it.
    pub(super) async fn store_person(&self, person: &Person) -> Result<Stored, Error> {
        {
            let view = self.metadata.view()?;
            let own = view.account(&person.key)?;
            if own.as_ref().is_some_and(|own| person.is_recorded(own) || own.record.block.is_some()) {
                return Ok(Stored::Yes);
            }
            if view.is_name_taken(&person.key, &person.name, &person.password_stamp)? {
                warn!(
                    "{} is refused, because its name belongs to another account: see flotillactl account show {}",
                    person.key,
                    shell_word(&person.name)
                );
                self.record_namesake(person);
                if own.is_none_or(|own| own.record.standing() != Standing::Good) {
                    return Ok(Stored::Refused(NAME_TAKEN));
                }
            }
        }
        let is_stored = self.change(wire::UpdateAccounts { updates: vec![person.update(person.asked)] }).await? > 0;
        let view = self.metadata.view()?;
        Ok(match (view.account(&person.key)?, view.person(&person.name)?) {
            (Some(own), _) if is_stored || person.is_recorded(&own) => Stored::Yes,
            (Some(_), _) => Stored::Overtaken,
            (None, Some(holder)) if holder.revision > person.asked.revision => Stored::Overtaken,
            (None, Some(_)) => Stored::Refused(NAME_TAKEN),
            (None, None) => Stored::Refused(NO_ROOM),
        })
    }

    fn record_namesake(&self, person: &Person) {
        let mut namesakes = self.namesakes.lock();
        if namesakes.len() < NAMESAKES_MAX {
            namesakes.insert(person.name.clone(), (Person { refresh_token: None, ..person.clone() }, Instant::now()));
        }
    }

    /// Stores the account of a person who begins a login with a password or a sign-in.
    pub(in crate::auth) async fn register(&self, person: &Person, is_sign_in: bool) -> Result<(), Error> {
        let mut person = person.clone();
        if is_sign_in {
            person.asked = Asked::of_sign_in(&self.view().await?)?;
        }
        if let Stored::Refused(reason) = self.store_person(&person).await? {
            return Err(Error::Refused(Refused::Denied(reason.to_string())));
        }
        self.keep_refresh_token(&person).await
    }

    /// Stores answers about accounts that were read at `asked`. Returns the number of stored ones.
    pub(super) async fn store_answers(&self, asked: Asked, answers: &[(&Account, Answer)]) -> Result<u64, Error> {
        if answers.is_empty() {
            return Ok(0);
        }
        answers.iter().for_each(|(account, answer)| answer.log(account));
        let updates = answers.iter().map(|(account, answer)| answer.update(account, asked)).collect();
        self.change(wire::UpdateAccounts { updates }).await
    }
}
