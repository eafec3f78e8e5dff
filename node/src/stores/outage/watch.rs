//! Gathers the facts for `rules` while the node has no leader. It only reads from the store.

use super::{
    Outage, POLL, Permit, Store,
    heartbeat::has_policy,
    newest::Newest,
    rules::{self, Facts, QUIET, Reading, VALID, Verdict},
};
use crate::{
    blobstore::Listed,
    clock,
    metadata::MetadataStore as _,
    raft::{Members, Soundness},
    stores::{
        archive::read,
        ownership::{Found, look},
    },
    telemetry::Throttle,
};
use anyhow::{Context as _, ensure};
use flotilla_proto::wire::cluster::Beacon;
use futures_util::future::{join, try_join};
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
    /// Time since which the beacon is known to be the same.
    beacon_since: Instant,
    /// The field of the beacon.
    has_policy: Option<bool>,
    /// True if the beacon has a later membership. This node cannot count the voters then.
    has_old_members: bool,
    caught_up: Option<CaughtUp>,
    /// True if the store shows changes that this node cannot get.
    is_behind: bool,
}

/// A complete read of the newer entries.
#[derive(Clone, Copy)]
struct CaughtUp {
    began: Instant,
    has_store: bool,
}

impl Evidence {
    fn new(began: Instant) -> Self {
        Self {
            began,
            alone_since: began,
            reading: None,
            beacon_since: began,
            has_policy: None,
            has_old_members: false,
            caught_up: None,
            is_behind: false,
        }
    }

    /// Latest time at which a leader may have shown itself.
    fn last_sign(&self) -> Instant {
        self.alone_since.max(self.beacon_since)
    }

    fn has_store(&self) -> bool {
        self.reading.is_some_and(|(_, began)| began.elapsed() < VALID)
    }

    fn has_caught_up(&self) -> bool {
        self.caught_up.is_some_and(|last| last.began > self.last_sign() && (last.has_store || !self.has_store()))
    }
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
            majority_is_silent: evidence.has_old_members || members.is_none_or(|members| members.majority_is_silent()),
            reading: evidence
                .reading
                .map(|(reading, began)| (Reading { is_ahead: evidence.is_behind, ..reading }, began.elapsed())),
            has_caught_up: evidence.has_caught_up(),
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
            *self.evidence.lock() = Some(Evidence::new(began));
            let search = Search { outage: self, store };
            let led = async {
                while !self.has_read_since(began) {
                    sleep(POLL).await;
                }
            };
            tokio::select! {
                _ = join(search.watch_beacon(), search.keep_up()) => {}
                () = led => {}
            }
            *self.newest.write() = None;
        }
    }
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

/// The search for a leader, and for the newest state, during one outage. The two run side by side, so that a slow archive does not
/// let the reading expire.
struct Search<'a> {
    outage: &'a Outage,
    store: &'a Store,
}

impl Search<'_> {
    /// `None` while the disk must not be used.
    fn members(&self) -> Option<Members> {
        if self.outage.raft.soundness() == Soundness::Doubted { None } else { self.outage.raft.members() }
    }

    fn note(&self, change: impl FnOnce(&mut Evidence)) {
        if let Some(evidence) = &mut *self.outage.evidence.lock() {
            change(evidence);
        }
    }

    /// Never returns.
    async fn watch_beacon(&self) {
        let mut seen = None;
        loop {
            if let Some(members) = self.members()
                && let Err(error) = self.read_store(&members, &mut seen).await
            {
                debug!("cannot look for a leader in the store: {error:#}");
            }
            sleep(PAUSE).await;
        }
    }

    /// Reads the marker and the beacon.
    async fn read_store(&self, members: &Members, seen: &mut Option<Seen>) -> anyhow::Result<()> {
        ensure!(!self.outage.has_other_store(), "it is not the store of the other nodes");
        let began = Instant::now();
        let both = try_join(look(&*self.store.blobs, &self.store.record), self.store.beacons());
        let ((marker, _), listed) = timeout(READING_MAX, both).await??;
        if marker == Found::Foreign {
            self.note(|evidence| evidence.reading = Some((Reading { is_foreign: true, ..Reading::default() }, began)));
            return Ok(());
        }
        ensure!(marker == Found::Ours, "its marker is missing or outdated");
        let latest = match seen.take() {
            Some(seen) if seen.listed == listed => seen,
            before => Seen { listed, beacon: None, since: Instant::now(), has_changed: before.is_some() },
        };
        let seen = seen.insert(latest);
        if let (None, Some(newest)) = (&seen.beacon, seen.listed.first()) {
            seen.beacon = Some(timeout(READING_MAX, self.store.read_beacon(newest)).await??);
        }
        let beacon = seen.beacon.as_ref();
        let membership = beacon.and_then(|beacon| beacon.membership.as_ref());
        let reading = Reading {
            is_removed: membership.is_some_and(|membership| members.was_removed_in(membership)),
            has_beacons: beacon.is_some_and(|beacon| !beacon.has_old_voter),
            has_changed: seen.has_changed,
            unchanged_for: began.saturating_duration_since(seen.since),
            ..Reading::default()
        };
        self.note(|evidence| {
            evidence.reading = Some((reading, began));
            evidence.beacon_since = seen.since;
            evidence.has_policy = beacon.and_then(|beacon| beacon.has_policy);
            evidence.has_old_members = membership.is_some_and(|membership| members.are_older_than(membership));
        });
        Ok(())
    }

    /// Never returns.
    async fn keep_up(&self) {
        let warned = Throttle::default();
        let mut newest = None::<Newest>;
        loop {
            sleep(PAUSE * 2).await;
            let members = self.members();
            if members.is_none()
                || newest.as_ref().is_some_and(|newest| newest.index < self.outage.raft.applied_index())
            {
                // An open view keeps the state file from reusing its pages.
                newest = None;
                *self.outage.newest.write() = None;
                self.note(|evidence| evidence.caught_up = None);
            }
            let evidence = *self.outage.evidence.lock();
            let (Some(members), Some(evidence)) = (members, evidence) else { continue };
            // Not while a leader serves: its changes would fill the memory.
            if evidence.last_sign().elapsed() < QUIET / 2 {
                continue;
            }
            let attempt = CaughtUp { began: Instant::now(), has_store: evidence.has_store() };
            let result = self.catch_up(&mut newest, &members, attempt.has_store, evidence.has_policy).await;
            if let Err(error) = &result {
                warned.warn(|| format!("cannot catch up without a leader: {error:#}"));
                if matches!(error.downcast_ref(), Some(read::Error::Store(_))) {
                    continue;
                }
            }
            self.note(|evidence| {
                evidence.caught_up = result.is_ok().then_some(attempt);
                if attempt.has_store {
                    evidence.is_behind = result.is_err();
                }
            });
        }
    }

    /// Reads the newer entries of all sources, and gives the resulting state to the gates. `policy` is the field of the beacon.
    async fn catch_up(
        &self,
        newest: &mut Option<Newest>,
        members: &Members,
        has_store: bool,
        policy: Option<bool>,
    ) -> anyhow::Result<()> {
        let raft = &self.outage.raft;
        let newest = match newest {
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
        ensure!(has_policy(&view)? >= policy, "the cluster has a policy that this node lacks");
        *self.outage.newest.write() = Some((newest.index, view));
        if newest.index > before {
            // Requests use the policy that they have read for up to 50 ms.
            sleep(POLL).await;
        }
        Ok(())
    }
}
