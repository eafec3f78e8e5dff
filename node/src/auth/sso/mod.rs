//! People who log in with their company account: users of a directory (`auth.ldap`) or of an OpenID provider
//! (`auth.oidc`).
//!
//! `accounts` stores what the sources say, and decides with it who still gets in. `review` asks the sources again and
//! again.
//!
//! `ldap` speaks to one server, `directory` to all of them, and `passwords` verifies what users type. `provider` has
//! the code flow, and `refresh` the refresh tokens. `trial` tries all sources for an operator.
//!
//! A login is a record with the hash of its secret. Everything else is in the record of the account, which each request
//! reads. So a request with a login never waits for a source: the leader asks the sources, and stores their answers. An
//! account is keyed by the id that its source gives it, and an index binds names to it (`metadata::state::accounts`).

pub(super) mod accounts;
mod directory;
mod entry;
mod groups;
mod ldap;
mod passwords;
mod provider;
mod refresh;
mod review;
mod search;
mod trial;

pub(crate) use passwords::Freshness;
pub(crate) use provider::{Callback, Provider, SignInError};
pub(crate) use review::Round;

use super::{
    NotVerified, Policy,
    records::{Records, unavailable},
    rules::TokenReach,
    token::Proof,
};
use accounts::Asked;
use anyhow::{Context as _, ensure};
use directory::Directory;
use flotilla_base::config::{Config, Secret};
use flotilla_client::text;
use flotilla_metadata::{
    View,
    clock::{self, millis},
    query::Account,
};
use flotilla_proto::admin::access::Password;
use futures_util::future::{BoxFuture, OptionFuture};
use parking_lot::Mutex;
use passwords::Passwords;
use std::{net::IpAddr, sync::Arc, time::Duration};

/// Bytes of group names that the documents of namespaces can add to a token.
const DOCUMENT_GROUPS_BYTES_MAX: usize = 256;

/// Maximum number of groups of a person, and their maximum size in bytes.
const GROUPS_MAX: usize = 1_000;
const GROUPS_BYTES_MAX: usize = 64 << 10;
const TOO_MANY_GROUPS: &str = "this account is in more groups than the registry can read: ask its operator";

/// A person whose password, sign-in or login was verified.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Person {
    /// Begins with the name of the source and a colon, like the groups.
    pub(super) name: String,
    pub(super) groups: Vec<String>,
    /// Key of the account.
    pub(super) key: String,
    pub(super) display_name: String,
    /// Hash that changes with the password, and differs between two accounts of one name.
    pub(super) password_stamp: String,
    /// Time until which the directory may accept the former password, too.
    pub(super) former_password_until_wall: u64,
    /// Moment of the source's answer that all this is from.
    pub(super) asked: Asked,
    /// Only set during a sign-in.
    pub(super) refresh_token: Option<Password>,
    /// These two are explained in the record `Person`.
    pub(super) source: String,

    pub(super) lookup: String,
    /// Id of the login, if there is one.
    pub(super) login: Option<String>,
    /// Start of that login.
    pub(super) login_began_wall: Option<u64>,
    /// True if the credentials are a login that a client keeps.
    pub(super) is_kept: bool,
}

/// The sources of people. Cheap to clone.
#[derive(Clone, Default)]
pub(crate) struct Sso {
    passwords: Option<Arc<Passwords>>,
    provider: Option<Arc<Provider>>,
    reviews: Arc<Mutex<review::Results>>,
}

impl Person {
    /// The person as the record of their account has them.
    pub(in crate::auth) fn of(account: Account) -> Self {
        let name = account.name().to_owned();
        let Account { key, record } = account;
        Self {
            name,
            key,
            groups: record.groups,
            display_name: record.display_name,
            password_stamp: if record.password_stamp.is_empty() { record.account } else { record.password_stamp },
            asked: Asked { revision: record.revision, mono: record.confirmed_mono },
            source: record.source,
            lookup: record.lookup,
            ..Self::default()
        }
    }

    /// The name, which begins with that of the source.
    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// The groups from the source.
    pub(crate) fn groups(&self) -> &[String] {
        &self.groups
    }

    /// A token without a login has only the groups that rules within its reach name, because it must fit into a header.
    pub(super) fn proof(&self, policy: &Policy, reach: &TokenReach<'_>) -> Proof {
        if let Some(id) = self.login.clone() {
            return Proof::Login { id };
        }

        let rules = policy.rules();
        let (mut groups, mut for_documents): (Vec<String>, Vec<String>) =
            self.groups.iter().cloned().partition(|group| rules.policy_names_group(group));
        let source = self.source.clone();
        let mut revision = self.asked.revision;

        for_documents.retain(|group| rules.document_names_group(group, reach));
        if for_documents.iter().map(String::len).sum::<usize>() <= DOCUMENT_GROUPS_BYTES_MAX {
            groups.append(&mut for_documents);
        } else {
            // Every record is newer than revision 0. So each request takes the groups from the account, as with a login.
            revision = 0;
        }
        Proof::Account { key: self.key.clone(), stamp: self.password_stamp.clone(), revision, source, groups }
    }
}

impl Sso {
    /// Reads the files of the sources, and asks no server yet.
    pub(crate) fn open(config: &Config) -> anyhow::Result<Self> {
        let directory = config.ldap.as_ref().map(Directory::open).transpose().context("auth.ldap")?;
        let provider = config.oidc.as_ref().map(Provider::open).transpose().context("auth.oidc")?;
        Ok(Self {
            passwords: directory.map(Passwords::new).map(Arc::new),
            provider: provider.map(Arc::new),
            reviews: Arc::default(),
        })
    }

    /// An endless task that notices if a source fails.
    pub(crate) fn watch(&self) -> BoxFuture<'static, ()> {
        let this = self.clone();
        Box::pin(async move {
            let directory = OptionFuture::from(this.directory().map(Directory::watch));
            tokio::join!(directory, OptionFuture::from(this.provider().map(Provider::watch)));
        })
    }

    /// The name of each source, with the reason why it fails now.
    pub(crate) fn failures(&self) -> impl Iterator<Item = (&str, Option<String>)> {
        let directory = self.directory().map(|directory| (directory.settings.name.as_str(), directory.failure()));
        directory.into_iter().chain(self.provider().map(|provider| (provider.name(), provider.failure())))
    }

    /// One problem for each source that fails.
    pub(crate) fn problems(&self) -> Vec<String> {
        let failures = self.failures().filter_map(|(name, failure)| Some((name, failure?)));
        let problem = |(name, failure)| {
            format!("users of {name} may be unable to log in (see flotillactl access test): {failure}")
        };
        failures.map(problem).collect()
    }

    /// The OpenID provider, if there is one.
    pub(crate) fn provider(&self) -> Option<&Provider> {
        self.provider.as_deref()
    }

    /// True if there is a directory.
    pub(crate) fn has_passwords(&self) -> bool {
        self.passwords.is_some()
    }

    /// True if there is no source.
    pub(crate) fn is_empty(&self) -> bool {
        self.passwords.is_none() && self.provider.is_none()
    }

    fn directory(&self) -> Option<&Directory> {
        self.passwords.as_ref().map(|passwords| &passwords.directory)
    }

    /// The name in rules of the directory's user who logs in as `user`; `None` without a directory.
    pub(super) fn directory_name(&self, user: &str) -> Option<String> {
        self.directory().map(|directory| directory.name(user))
    }

    pub(super) fn has(&self, source: &str) -> bool {
        self.is_directory(source) || self.provider().is_some_and(|provider| provider.name() == source)
    }

    pub(super) fn has_nested_groups(&self) -> bool {
        self.directory().is_some_and(|directory| directory.settings.is_nested)
    }

    pub(super) fn is_directory(&self, source: &str) -> bool {
        self.directory().is_some_and(|directory| directory.settings.name == source)
    }

    /// The user of the directory with this name and password.
    pub(super) async fn verify(
        &self,
        records: Option<Arc<Records>>,
        user: &str,
        password: &str,
        client: Option<IpAddr>,
        freshness: Freshness,
    ) -> Result<Arc<Person>, NotVerified> {
        self.passwords.as_ref().ok_or(NotVerified::Wrong)?.verify(records, user, password, client, freshness).await
    }

    /// The name of a user for whom the directory has recently refused a password.
    pub(super) fn guessed_name(&self, user: &str) -> Option<String> {
        self.passwords.as_ref()?.guessed_name(user)
    }

    /// Life of a login from the source with this stamp. Fails if this node has no such source.
    pub(super) fn life(&self, source: &str) -> Result<Duration, NotVerified> {
        let directory = self.directory().filter(|directory| directory.stamp == source);
        let life = directory.map(|directory| directory.settings.life).or_else(|| self.provider()?.life(source));
        life.ok_or(NotVerified::Ended("the registry's settings for this kind of account have changed: log in again"))
    }

    /// Life of a login that begins now. It is short if the person may have typed their former password, which may have leaked.
    pub(super) fn life_for(&self, person: &Person) -> Result<Duration, NotVerified> {
        let life = self.life(&person.source)?;
        let typed_wall = person.login_began_wall.unwrap_or_else(clock::wall_ms);
        Ok(match self.directory() {
            Some(directory) if typed_wall < person.former_password_until_wall => {
                life.min(directory.settings.old_password)
            }
            Some(_) | None => life,
        })
    }

    /// Fails unless the account is in good standing, and its source has confirmed that recently enough.
    pub(super) fn still_accepts(&self, view: &View, account: &Account) -> Result<(), NotVerified> {
        let record = &account.record;
        accounts::check(record)?;
        self.life(&record.source)?;
        let mono = view.mono().map_err(unavailable)?;
        let is_older_than = |outage| record.confirmed_mono + millis(outage) <= mono;
        if self.directory().is_some_and(|it| it.stamp == record.source && is_older_than(it.settings.outage)) {
            return Err(NotVerified::Source(
                "the LDAP directory has been unreachable for too long, so this login is suspended",
            ));
        }
        if self.provider().is_some_and(|it| it.settings.refreshes && is_older_than(it.settings.outage))
            && view.refresh_token(&account.key).map_err(unavailable)?.is_some()
        {
            return Err(NotVerified::Source(
                "the provider has not confirmed this account for too long: sign in to the web UI to reactivate this login",
            ));
        }
        Ok(())
    }
}

/// The text of a secret. May block.
fn reveal(secret: &Secret) -> anyhow::Result<String> {
    let path = match secret {
        Secret::Text(text) => return Ok(text.clone()),
        Secret::File(path) => path,
    };
    let content = text::read(path, text::FILE_BYTES_MAX).with_context(|| path.display().to_string())?;
    let text = content.trim_end_matches(['\r', '\n']);
    ensure!(!text.is_empty(), "{} is empty", path.display());
    Ok(text.to_owned())
}
