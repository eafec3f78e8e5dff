//! The servers of the directory: the choice among them, and their health.

use super::{
    Person,
    accounts::{Answer, Asked},
    entry::User,
    groups::Groups,
    ldap::{Connection, Error, Files, fill},
};
use anyhow::{anyhow, ensure};
use flotilla_base::config;
use flotilla_metadata::{clock::millis, query::Account};
use flotilla_proto::wire::metadata::Standing;
use futures_util::FutureExt as _;
use parking_lot::Mutex;
use std::{panic::AssertUnwindSafe, sync::Arc, time::Duration};
use tokio::time::sleep;
use tracing::{info, warn};

/// Longest time between two checks of the servers.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// A directory of users.
pub(super) struct Directory {
    pub(super) settings: Arc<config::Ldap>,
    /// Identifies this source in logins. Other settings need not: users are looked up again with them.
    pub(super) stamp: String,
    health: Mutex<Health>,
}

#[derive(Default)]
struct Health {
    /// Number of the server that is asked first.
    preferred: usize,
    /// Reason why no server has answered the last request.
    failure: Option<String>,
}

impl Directory {
    /// Fails if a file or a filter cannot be used.
    pub(super) fn open(settings: &config::Ldap) -> anyhow::Result<Self> {
        Files::read(settings)?;
        for (key, filter) in [("userfilter", &settings.user_filter), ("groupfilter", &settings.group_filter)] {
            let is_sound = ldap3::parse_filter(fill(filter, "x", "x")).is_ok();
            ensure!(
                is_sound,
                "{key}: {filter} is not a valid LDAP filter; check its parentheses, and remove spaces between them"
            );
        }
        let stamp = format!("directory {}", settings.name);
        Ok(Self { settings: Arc::new(settings.clone()), stamp, health: Mutex::default() })
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.health.lock().failure.clone()
    }

    /// The name of a user as a caller. Directories ignore the case of letters, and rules do not.
    pub(super) fn name(&self, user: &str) -> String {
        format!("{}:{}", self.settings.name, user.to_lowercase())
    }

    /// A typed name as `userfilter` needs it: in lower case, and without the domain of `DOMAIN\ann` in Active Directory.
    pub(super) fn lookup(&self, typed: &str) -> String {
        let has_domains =
            self.settings.comparisons().any(|(attribute, _)| attribute.eq_ignore_ascii_case("sAMAccountName"));
        match typed.split_once('\\') {
            Some((domain, user)) if has_domains && !domain.is_empty() && !user.is_empty() => user.to_lowercase(),
            Some(_) | None => typed.to_lowercase(),
        }
    }

    /// The person of an entry.
    pub(super) async fn person(&self, groups: &mut Groups<'_>, user: &User, asked: Asked) -> Result<Person, Error> {
        let overlap = millis(self.settings.old_password);
        let password_set = if overlap > 0 { user.password_set_wall() } else { None };
        Ok(Person {
            name: self.name(&user.name),
            groups: groups.of(user).await.map_err(Error::of_entry)?,
            key: user.id(),
            password_stamp: user.password_stamp(),
            former_password_until_wall: password_set.map_or(0, |set| set.saturating_add(overlap)),
            asked,
            source: self.stamp.clone(),
            lookup: user.lookup.clone(),
            ..Person::default()
        })
    }

    /// Looks up an account on one server. Fails only with [`Error::Entry`].
    pub(super) async fn review_at(
        &self,
        groups: &mut Groups<'_>,
        account: &Account,
        asked: Asked,
    ) -> Result<Answer, Error> {
        let record = &account.record;
        let found = match account.id() {
            Some(id) => groups.connection.find_by_id(id, &record.lookup).await,
            None => groups.connection.find(&record.lookup).await,
        };
        let user = match found {
            Ok(user) => user,
            Err(Error::Absent(reason)) => return Ok(Answer::Suspended(Standing::Absent, reason)),
            Err(error) => return Err(error.of_entry()),
        };
        let replaced = Answer::Suspended(Standing::Replaced, "the password or the account is a new one".to_owned());
        // Without an id, nothing else shows that this is the same account.
        if account.id().is_none()
            && (self.name(&user.name) != account.name() || user.password_stamp() != record.account)
        {
            return Ok(replaced);
        }
        match self.person(groups, &user, asked).await {
            Ok(person) => Ok(Answer::Accepted(Box::new(person))),
            Err(error @ Error::TooManyGroups) => Ok(Answer::Suspended(Standing::TooManyGroups, error.to_string())),
            Err(_) if account.id().is_some() && user.password_stamp() != record.password_stamp => Ok(replaced),
            Err(error) => Err(error),
        }
    }

    /// Looks up an account on a connection of its own.
    pub(super) async fn review(&self, account: &Account, asked: Asked) -> Result<Answer, Error> {
        self.ask(|connection| async move { self.review_at(&mut Groups::new(&connection), account, asked).await }).await
    }

    /// Does some work on one server after the other, until one has an answer.
    pub(super) async fn ask<T, F>(&self, work: impl Fn(Connection) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let preferred = self.health.lock().preferred;
        self.ask_from(preferred, work).await
    }

    async fn ask_from<T, F>(&self, first: usize, work: impl Fn(Connection) -> F) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Error>>,
    {
        let (urls, mut failures) = (&self.settings.urls, Vec::new());
        let mut is_about_entry = false;
        for number in (first..urls.len()).chain(0..first) {
            let attempt = async {
                let connection = Connection::open(self.settings.clone(), &urls[number]).await?;
                connection.bind_for_searches().await?;
                work(connection).await
            };
            // `ldap3` panics on some answers that are not well-formed.
            let answer = AssertUnwindSafe(attempt).catch_unwind().await;
            match answer.unwrap_or_else(|_| Err(anyhow!("its answer is not LDAP").into())) {
                Err(Error::Server(error)) => failures.push(format!("{}: {error:#}", urls[number])),
                Err(Error::Entry(error)) => {
                    is_about_entry = true;
                    failures.push(format!("{}: {error:#}", urls[number]));
                }
                answer => {
                    self.note(Some(number).filter(|number| *number != first || first == 0), None);
                    return answer;
                }
            }
        }
        let failure = failures.join("; ");
        if is_about_entry {
            return Err(Error::Entry(anyhow!(failure)));
        }
        self.note(None, Some(failure.clone()));
        Err(anyhow!(failure).into())
    }

    /// Without `preferred`, the choice stays: a check may have returned to the first server meanwhile.
    fn note(&self, preferred: Option<usize>, failure: Option<String>) {
        let before = {
            let mut health = self.health.lock();
            health.preferred = preferred.unwrap_or(health.preferred);
            std::mem::replace(&mut health.failure, failure.clone())
        };
        match (before, failure) {
            (None, Some(failure)) => warn!("no server of auth.ldap can be used: {failure}"),
            (Some(_), None) => info!("the directory of auth.ldap answers again"),
            _ => {}
        }
    }

    /// Checks the servers again and again. It begins with the first one, so that all nodes return to it.
    pub(super) async fn watch(&self) {
        loop {
            let _noted = self.ask_from(0, async |connection| Ok(connection.check().await?)).await;
            sleep(CHECK_INTERVAL.min(self.settings.interval)).await;
        }
    }
}
