//! Gathers the facts for `rules` while the node has no leader. It only reads from the store.

use super::{
    Outage, POLL, Permit, Store,
    beacon::has_policy,
    newest::Newest,
    rules::{self, Facts, QUIET, Reading, Verdict},
};
use crate::{
    backup::read,
    blobstore::Listed,
    clock,
    metadata::MetadataStore as _,
    ownership::{Found, look},
    raft::{Members, Soundness},
    telemetry::Throttle,
};
use anyhow::{Context as _, ensure};
use flotilla_proto::wire::cluster::Beacon;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;

/// Pause between two readings of the store.
const PAUSE: Duration = Duration::from_millis(500);
/// Longest wait for the marker and the beacon.
const READING_MAX: Duration = Duration::from_secs(4);

/// Findings since the loss of the leader.
#[derive(Clone, Copy)]
pub(super) struct Evidence {
    /// Start of the search.
    began: Instant,
    /// That, or the last time at which another member followed a leader.
    alone_since: Instant,
    /// The last reading of the store, and its start.
    reading: Option<(Reading, Instant)>,
    has_caught_up: bool,
}

impl Outage {
    /// Decides what the node does without a leader, and tells the gates. Call it several times a second.
    pub(crate) async fn decide(&self) -> Verdict {
        self.raft.ask_members().await;
        let permit = Permit { given: Instant::now(), applied: self.raft.applied_index(), age: self.age() };
        let verdict = self.facts().map_or(Verdict::Wait, rules::decide);
        *self.verdict.lock() = verdict;
        *self.permit.write() = (verdict == Verdict::Serve).then_some(permit);
        verdict
    }

    fn facts(&self) -> Option<Facts> {
        let disk = self.raft.soundness();
        let members = self.raft.members();
        let unread_for = self.raft.fresh_age().unwrap_or(Duration::MAX);
        let others_serve = members.as_ref().is_some_and(|members| members.another_has_read(unread_for));
        let mut evidence = self.evidence.lock();
        let evidence = evidence.as_mut().filter(|evidence| !self.has_read_since(evidence.began))?;
        if others_serve {
            evidence.alone_since = Instant::now();
        }
        Some(Facts {
            disk,
            others_serve,
            alone_for: evidence.alone_since.elapsed(),
            majority_is_silent: members.is_none_or(|members| members.majority_is_silent()),
            reading: evidence.reading.map(|(reading, began)| (reading, began.elapsed())),
            has_caught_up: evidence.has_caught_up,
        })
    }

    /// Age of the newest state. After a start, only the clock can tell it.
    fn age(&self) -> Duration {
        self.raft.fresh_age().unwrap_or_else(|| {
            let wall = self.view().and_then(|view| view.cluster()).map_or(0, |cluster| cluster.wall);
            Duration::from_millis(clock::wall_ms().saturating_sub(wall))
        })
    }

    fn has_read_since(&self, time: Instant) -> bool {
        self.has_leader() || self.raft.fresh_age().is_some_and(|age| age < time.elapsed())
    }

    /// Runs a search whenever the node has no leader. Never returns.
    pub(super) async fn gather_evidence(&self, store: &Store) {
        loop {
            sleep(POLL).await;
            if self.has_leader() {
                continue;
            }
            let began = Instant::now();
            *self.evidence.lock() = Some(Evidence { began, alone_since: began, reading: None, has_caught_up: false });
            let search = Search { outage: self, store, began, seen: None, newest: None, warned: Throttle::default() };
            let led = async {
                while !self.has_read_since(began) {
                    sleep(POLL).await;
                }
            };
            tokio::select! {
                () = search.run() => {}
                () = led => {}
            }
            *self.newest.write() = None;
        }
    }
}

/// The search for a leader, and for the newest state, during one outage.
struct Search<'a> {
    outage: &'a Outage,
    store: &'a Store,
    began: Instant,
    seen: Option<Seen>,
    newest: Option<Newest>,
    warned: Throttle,
}

/// The beacons in the store.
struct Seen {
    listed: Vec<Listed>,
    /// Content of the newest.
    beacon: Option<Beacon>,
    /// End of the first listing that had them.
    since: Instant,
    has_changed: bool,
}

impl Search<'_> {
    /// Never returns.
    async fn run(mut self) {
        loop {
            match self.outage.raft.members().filter(|_| self.outage.raft.soundness() != Soundness::Doubted) {
                Some(members) => self.round(&members).await,
                None => self.forget_newest(),
            }
            sleep(PAUSE).await;
        }
    }

    async fn round(&mut self, members: &Members) {
        let began = Instant::now();
        let read = timeout(READING_MAX, self.read_store(members)).await.context("it does not answer").flatten();
        let mut reading = read.inspect_err(|error| debug!("cannot look for a leader in the store: {error:#}")).ok();
        // Not while a leader serves: its changes would fill the memory.
        let is_due = match reading {
            Some(reading) => reading.unchanged_for >= QUIET / 2,
            None => self.began.elapsed() >= QUIET / 2 && !members.another_has_read(Duration::MAX),
        };
        if self.newest.as_ref().is_some_and(|newest| newest.index < self.outage.raft.applied_index()) {
            self.forget_newest();
        }
        let mut has_caught_up = false;
        if is_due {
            match self.catch_up(members, reading.is_some()).await {
                Ok(()) => has_caught_up = true,
                Err(error) if matches!(error.downcast_ref(), Some(read::Error::Store(_))) => return,
                Err(error) => {
                    self.warned.warn(|| format!("cannot catch up without a leader: {error:#}"));
                    reading = reading.map(|reading| Reading { is_ahead: true, ..reading });
                }
            }
        }
        if let Some(evidence) = &mut *self.outage.evidence.lock() {
            evidence.has_caught_up = has_caught_up;
            evidence.reading = reading.map(|reading| (reading, began)).or(evidence.reading);
        }
    }

    /// Reads the marker and the beacon.
    async fn read_store(&mut self, members: &Members) -> anyhow::Result<Reading> {
        ensure!(!self.outage.has_other_store(), "it is not the store of the other nodes");
        let began = Instant::now();
        let ((marker, _), listed) =
            tokio::try_join!(look(&*self.store.blobs, &self.store.record), self.store.beacons())?;
        if marker == Found::Foreign {
            return Ok(Reading { is_foreign: true, ..Reading::default() });
        }
        ensure!(marker == Found::Ours, "its marker is missing or outdated");
        let seen = match self.seen.take() {
            Some(seen) if seen.listed == listed => seen,
            before => Seen { listed, beacon: None, since: Instant::now(), has_changed: before.is_some() },
        };
        let seen = self.seen.insert(seen);
        if let (None, Some(newest)) = (&seen.beacon, seen.listed.first()) {
            seen.beacon = Some(self.store.read_beacon(newest).await?);
        }
        let membership = seen.beacon.as_ref().and_then(|beacon| beacon.membership.as_ref());
        Ok(Reading {
            is_removed: membership.is_some_and(|membership| members.was_removed_in(membership)),
            has_beacons: seen.beacon.as_ref().is_some_and(|beacon| !beacon.has_old_voter),
            has_changed: seen.has_changed,
            unchanged_for: began.saturating_duration_since(seen.since),
            ..Reading::default()
        })
    }

    /// Reads the newer entries of all sources, and gives the resulting state to the gates.
    async fn catch_up(&mut self, members: &Members, has_store: bool) -> anyhow::Result<()> {
        let raft = &self.outage.raft;
        let newest = match &mut self.newest {
            Some(newest) => newest,
            none => none.insert(Newest::of(raft)?),
        };
        let before = newest.index;
        newest.add_log(raft, members.me).await?;
        // Logs have the keys of tokens, which the archive lacks. But one that the archive may contradict comes after it.
        newest.add_members(raft, members, |answer| !answer.is_unchecked).await;
        let archived = if has_store && self.outage.has_archive { newest.add_archive(self.store).await } else { Ok(()) };
        newest.add_members(raft, members, |answer| answer.is_unchecked).await;
        archived?;
        let view = newest.view().context("a log entry could not be applied")?;
        // Without an archive, only the beacon keeps a node that has missed the first policy from being open.
        let needed = self.seen.as_ref().and_then(|seen| seen.beacon.as_ref()?.has_policy);
        ensure!(has_policy(&view)? >= needed, "the cluster has a policy that this node lacks");
        *self.outage.newest.write() = Some((newest.index, view));
        if newest.index > before {
            // Requests use the policy that they have read for up to 50 ms.
            sleep(POLL).await;
        }
        Ok(())
    }

    /// An open view keeps the state file from reusing its pages.
    fn forget_newest(&mut self) {
        self.newest = None;
        *self.outage.newest.write() = None;
        if let Some(evidence) = &mut *self.outage.evidence.lock() {
            evidence.has_caught_up = false;
        }
    }
}
