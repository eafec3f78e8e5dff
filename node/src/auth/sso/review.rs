//! Asks the sources about their accounts, once in each interval and before a person gets a new secret.
//!
//! Each source has two lanes that run side by side: one for the accounts whose last review has failed, and one for all others.
//! So neither a slow entry nor a source that hangs delays anybody else.
//!
//! A provider limits the rate of requests, and sign-ins share that limit. So its accounts are spread over the interval, the oldest
//! confirmation first, which also keeps each in its place from one interval to the next.
//!
//! The leader runs the reviews. If it cannot reach a source, the other nodes take over after two intervals.

use super::{
    Person, Provider, Sso,
    accounts::{Answer, Asked},
    directory::Directory,
    groups::Groups,
    ldap::Connection,
    passwords::Passwords,
};
use crate::auth::{
    Access, NotVerified,
    records::{Records, unavailable},
    stored_logins::open_logins,
};
use anyhow::Context as _;
use flotilla_client::words::count;
use flotilla_metadata::{self as metadata, View, clock::millis, query::Account};
use flotilla_proto::wire::metadata::{self as wire, Standing};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{
    task::{JoinSet, yield_now},
    time::{Instant, Interval, MissedTickBehavior},
};
use tracing::warn;

/// Number of accounts in one step. With all their groups, they fit into one entry of the log.
const STEP: usize = 25;
/// Number of accounts that a lane reviews at once, if each needs its own request.
const PARALLEL: usize = 8;
/// Longest time between the starts of two reviews at a provider. A few accounts need not take the whole interval.
const GAP_MAX: Duration = Duration::from_secs(1);
/// Longest pause after a walk that has failed as a whole.
const RETRY: Duration = Duration::from_secs(10);
/// Maximum number of failing accounts that a problem names.
const NAMED_MAX: usize = 5;
/// Longest time for which a sign-in without a refresh token counts as a fresh answer.
const FRESH_SIGN_IN: Duration = Duration::from_secs(5 * 60);
/// Replicated time moves in steps of this length.
const TICK: Duration = Duration::from_secs(5);
const STALE: NotVerified = NotVerified::Ended("a new secret needs a recent sign-in: sign in to the web UI again");

/// Progress of the reviews.
#[derive(Default)]
pub(crate) struct Round {
    /// By the name of the source, and true for the lane of its failing accounts.
    lanes: BTreeMap<(String, bool), Lane>,
    /// True if this node has led at the last step. A new leader begins at once.
    led: bool,
}

#[derive(Default)]
struct Lane {
    /// Start of the next walk; `None` for now.
    due: Option<Instant>,
    /// Has at most one task.
    walk: JoinSet<anyhow::Result<u64>>,
}

/// Results of this node's reviews.
#[derive(Default)]
pub(super) struct Results {
    /// The reason for each failed review, by the name of the account.
    failing: BTreeMap<String, String>,
    /// For each source, the time of the oldest confirmation among the accounts that it reviews.
    oldest_mono: BTreeMap<String, Option<u64>>,
}

#[derive(Clone)]
enum Source {
    Directory(Arc<Passwords>),
    Provider(Arc<Provider>),
}

/// One pass of a lane over all accounts.
struct Walk {
    source: Source,
    records: Arc<Records>,
    results: Arc<Mutex<Results>>,
    takes_failing: bool,
    leads: bool,
}

impl Round {
    /// Time between two calls of [`Self::step`].
    pub(crate) const PAUSE: Duration = Duration::from_millis(250);

    /// Begins the reviews that are due, and returns the number of finished ones. A node that does not lead takes only the accounts
    /// that the leader has not confirmed, because it may lack the settings or the way to the source.
    pub(crate) async fn step(&mut self, access: &Access, leads: bool) -> anyhow::Result<u64> {
        let Some(records) = access.records() else { return Ok(0) };
        if leads && !self.led {
            self.lanes.clear();
        }
        self.led = leads;
        let mut done = 0;
        for source in access.sso().sources() {
            for takes_failing in [false, true] {
                let lane = self.lanes.entry((source.name().to_owned(), takes_failing)).or_default();
                let results = access.sso().reviews.clone();
                done += lane.step(Walk {
                    source: source.clone(),
                    records: records.clone(),
                    results,
                    takes_failing,
                    leads,
                })?;
            }
        }
        Ok(done)
    }
}

impl Lane {
    fn step(&mut self, next: Walk) -> anyhow::Result<u64> {
        let now = Instant::now();
        let finished = self.walk.try_join_next().transpose()?.unwrap_or(Ok(0));
        if finished.is_err() {
            self.due = self.due.min(Some(now + RETRY));
        }
        let has_work = !next.takes_failing || !next.results.lock().failing.is_empty();
        if has_work && self.walk.is_empty() && self.due <= Some(now) {
            // A little early, so that the wait for the next step, the lookup and its write are within the interval.
            self.due = Some(now + next.source.interval().mul_f64(0.9).saturating_sub(Round::PAUSE));
            self.walk.spawn(next.run());
        }
        finished
    }
}

impl Source {
    fn name(&self) -> &str {
        match self {
            Self::Directory(passwords) => &passwords.directory.settings.name,
            Self::Provider(provider) => provider.name(),
        }
    }

    fn interval(&self) -> Duration {
        match self {
            Self::Directory(passwords) => passwords.directory.settings.interval,
            Self::Provider(provider) => provider.settings.interval,
        }
    }

    fn owns(&self, account: &Account) -> bool {
        match self {
            Self::Directory(passwords) => account.record.source == passwords.directory.stamp,
            Self::Provider(provider) => account.record.source == provider.stamp,
        }
    }

    /// True if the directory has refused the account for so long that this is no mistake.
    fn has_given_up(&self, record: &wire::Person, mono: u64) -> bool {
        let Self::Directory(passwords) = self else { return false };
        record.standing() != Standing::Good && mono >= record.refused_mono + millis(passwords.directory.settings.outage)
    }

    /// True if the account is to be reviewed. That of a directory needs no login for this: nodes may remember its password.
    fn reviews(&self, view: &View, account: &Account) -> Result<bool, metadata::Error> {
        let record = &account.record;
        Ok(match self {
            _ if !self.owns(account) || record.standing() == Standing::Released => false,
            Self::Directory(_) => !self.has_given_up(record, view.mono()?),
            Self::Provider(provider) => provider.must_review(view, account)? && !open_logins(view, record)?.is_empty(),
        })
    }

    /// Reviews one account, and stores the answer. Returns the person if the directory accepts them.
    async fn review(&self, records: &Arc<Records>, key: &str) -> anyhow::Result<Option<Box<Person>>> {
        match self {
            Self::Directory(passwords) => passwords.review(records, key).await,
            Self::Provider(provider) => provider.review_account(records, key).await.map(|()| None),
        }
    }

    fn oldest_confirmation(&self, view: &View) -> Result<Option<u64>, metadata::Error> {
        let mut times = Vec::new();
        view.each_account(|account| {
            if account.record.standing() == Standing::Good && self.reviews(view, &account)? {
                times.push(account.record.confirmed_mono);
            }
            Ok(())
        })?;
        Ok(times.into_iter().min())
    }
}

impl Walk {
    async fn run(self) -> anyhow::Result<u64> {
        self.forget_settled()?;
        let reviewed = self.review_all().await;
        let source = self.source.clone();
        let oldest = self.records.scan(move |view| source.oldest_confirmation(view)).await?;
        self.results.lock().oldest_mono.insert(self.source.name().to_owned(), oldest);
        reviewed
    }

    async fn review_all(&self) -> anyhow::Result<u64> {
        let mut last = String::new();
        let mut done = 0;
        let mut of_provider = Vec::new();
        loop {
            let view = self.records.metadata.view()?;
            let asked = Asked::of(&view)?;
            let page = view.accounts(&last, STEP)?;
            let Some(end) = page.last() else { break };
            last.clone_from(&end.key);
            let mut due = Vec::new();
            let mut ended = Vec::new();
            for account in page.into_iter().filter(|account| self.source.owns(account)) {
                let is_failing = self.results.lock().failing.contains_key(account.name());
                if is_failing == self.takes_failing && self.is_ours(&view, &account)? {
                    due.push(account);
                } else if self.leads
                    && self.source.has_given_up(&account.record, asked.mono)
                    && !open_logins(&view, &account.record)?.is_empty()
                {
                    ended.push(wire::RevokeLogins { ids: account.record.logins });
                }
            }
            drop(view);
            for logins in ended {
                self.records.change(logins).await?;
            }
            match &self.source {
                Source::Directory(passwords) => done += self.review_page(&passwords.directory, &due, asked).await?,
                Source::Provider(_) => of_provider.extend(due.into_iter().map(|it| (it.record.confirmed_mono, it.key))),
            }
            yield_now().await;
        }

        if let Source::Provider(provider) = &self.source {
            of_provider.sort();
            done += self.review_spread(provider, of_provider.into_iter().map(|(_, key)| key).collect()).await?;
        }
        Ok(done)
    }

    /// Reviews the accounts with these keys at an even pace.
    async fn review_spread(&self, provider: &Provider, keys: Vec<String>) -> anyhow::Result<u64> {
        let interval = self.source.interval();
        let gap = interval.mul_f64(0.8 / keys.len().max(1) as f64).clamp(Duration::from_millis(1), GAP_MAX);
        let mut turns = tokio::time::interval(gap);
        turns.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let turns = tokio::sync::Mutex::new(turns);

        let reviews: Vec<_> = keys.iter().map(|key| self.review_in_turn(provider, key, &turns)).collect();
        let results: Vec<_> = stream::iter(reviews).buffer_unordered(PARALLEL).collect().await;
        results.into_iter().map(|is_done| is_done.map(u64::from)).sum()
    }

    /// Repeats the review after each pause that the provider asks for, for up to an interval. False if it has failed or is not needed.
    async fn review_in_turn(
        &self,
        provider: &Provider,
        key: &str,
        turns: &tokio::sync::Mutex<Interval>,
    ) -> anyhow::Result<bool> {
        let deadline = Instant::now() + self.source.interval();
        loop {
            let mut turn = turns.lock().await;
            turn.tick().await;
            if provider.rate_limit.is_paused() {
                provider.rate_limit.wait().await;
                turn.reset();
            }
            drop(turn);

            // The account may have been blocked since the list was made.
            let view = self.records.metadata.view()?;
            let Some(account) = view.account(key)? else { return Ok(false) };
            if !self.is_ours(&view, &account)? {
                return Ok(false);
            }
            drop(view);

            let result = self.source.review(&self.records, key).await;
            if result.is_ok() || !provider.rate_limit.is_paused() || Instant::now() >= deadline {
                return Ok(self.record_result(account.name(), result.err()));
            }
        }
    }

    /// True if this node should review the account.
    fn is_ours(&self, view: &View, account: &Account) -> Result<bool, metadata::Error> {
        let is_neglected = account.record.standing() == Standing::Good
            && view.mono()? >= account.record.confirmed_mono + 2 * millis(self.source.interval());
        Ok((self.leads || is_neglected) && self.source.reviews(view, account)?)
    }

    /// Forgets the failures of names that this node no longer reviews.
    fn forget_settled(&self) -> Result<(), metadata::Error> {
        let view = self.records.metadata.view()?;
        let prefix = format!("{}:", self.source.name());
        let names: Vec<String> =
            self.results.lock().failing.keys().filter(|name| name.starts_with(&prefix)).cloned().collect();
        for name in names {
            match view.account(&name)? {
                Some(account) if account.name() == name && self.is_ours(&view, &account)? => {}
                Some(_) | None => _ = self.results.lock().failing.remove(&name),
            }
        }
        Ok(())
    }

    async fn review_page(&self, directory: &Directory, due: &[Account], asked: Asked) -> anyhow::Result<u64> {
        let mut rest = due;
        let mut done = 0;
        if !self.takes_failing && !due.is_empty() {
            let answers = directory
                .ask(|connection| async move { Ok(review_together(directory, connection, due, asked).await) })
                .await;
            // The node reports the reason.
            let answers = answers.ok().context("the users of auth.ldap cannot be looked up")?;
            done = self.records.store_answers(asked, &answers).await?;
            rest = &due[answers.len()..];
        }
        let reviews: Vec<_> = rest.iter().map(|account| self.review_alone(account)).collect();
        let results: Vec<bool> = stream::iter(reviews).buffer_unordered(PARALLEL).collect().await;
        Ok(done + results.into_iter().map(u64::from).sum::<u64>())
    }

    /// False if the review has failed.
    async fn review_alone(&self, account: &Account) -> bool {
        self.record_result(account.name(), self.source.review(&self.records, &account.key).await.err())
    }

    /// Returns true if there was no error.
    fn record_result(&self, name: &str, error: Option<anyhow::Error>) -> bool {
        let Some(error) = error else {
            self.results.lock().failing.remove(name);
            return true;
        };
        if self.results.lock().failing.insert(name.to_owned(), format!("{error:#}")).is_none() {
            warn!("failed to review the account {name}: {error:#}");
        }
        false
    }
}

/// Looks up accounts on one connection, up to the first one that fails: the server may still be busy with it.
async fn review_together<'a>(
    directory: &Directory,
    connection: Connection,
    accounts: &'a [Account],
    asked: Asked,
) -> Vec<(&'a Account, Answer)> {
    let mut groups = Groups::new(&connection);
    let mut answers = Vec::new();
    for account in accounts {
        let Ok(answer) = directory.review_at(&mut groups, account, asked).await else { break };
        answers.push((account, answer));
    }
    answers
}

impl Sso {
    fn sources(&self) -> impl Iterator<Item = Source> + use<> {
        self.passwords.clone().map(Source::Directory).into_iter().chain(self.provider.clone().map(Source::Provider))
    }

    /// Asks the source about a person who has a login, and stores the answer. Returns the person if the directory accepts them.
    pub(in crate::auth) async fn review_now(
        &self,
        records: &Arc<Records>,
        key: &str,
    ) -> Result<Option<Box<Person>>, NotVerified> {
        let view = records.metadata.view().map_err(unavailable)?;
        let account = view.account(key).map_err(unavailable)?.ok_or(STALE)?;
        let source = self.sources().find(|source| source.owns(&account)).ok_or(STALE)?;
        if !source.reviews(&view, &account).map_err(unavailable)? {
            let until = account.record.confirmed_mono + millis(FRESH_SIGN_IN.min(source.interval()) + 2 * TICK);
            return if view.mono().map_err(unavailable)? < until { Ok(None) } else { Err(STALE) };
        }
        drop(view);
        source.review(records, key).await.map_err(|error| {
            warn!("{} gets no new secret, because the review of the account has failed: {error:#}", account.name());
            NotVerified::Source("a new secret needs an answer of the directory or the provider, and there is none now")
        })
    }

    /// The problem of accounts whose last review has failed.
    pub(crate) fn review_problem(&self) -> Option<String> {
        let failing = &self.reviews.lock().failing;
        let reason = failing.values().next()?;
        let names: Vec<&str> = failing.keys().take(NAMED_MAX).map(String::as_str).collect();
        let all = count(failing.len() as u64, "account");
        Some(format!(
            "the review of {all} fails, so changes at the source have no effect ({}): {reason}",
            names.join(", ")
        ))
    }

    /// For each source, the age in seconds of the oldest confirmation of an account at the replicated time `mono`.
    pub(crate) fn review_ages(&self, mono: u64) -> Vec<(String, u64)> {
        let age = |oldest: &Option<u64>| oldest.map_or(0, |oldest| mono.saturating_sub(oldest) / 1_000);
        self.reviews.lock().oldest_mono.iter().map(|(source, oldest)| (source.clone(), age(oldest))).collect()
    }
}
