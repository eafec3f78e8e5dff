//! Compares the blob store of this node with those of the others. A check reads the marker and writes a `proof`. It runs at the
//! start, for each new leader, after pushes, and while requests of any node fail. So an idle cluster sends no requests for it.

mod proof;

use super::{Outage, POLL, Store};
use crate::storage::monitor::{Found, look};
use anyhow::{Context as _, ensure};
use flotilla_blobstore::{Error, Rejection};
use flotilla_proto::wire::cluster::{StoreState, store_state::Sharing};
use flotilla_raft::Members;
use std::{sync::atomic::Ordering, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// Pause between two checks.
const PAUSE: Duration = Duration::from_secs(1);
/// Shortest time between two proofs of a node that takes pushes. Its endpoint may have begun to lead to a replica.
const PROVE_AGAIN: Duration = Duration::from_secs(10);
/// Time without an answer to any request after which the store is checked.
const STALLED: Duration = Duration::from_secs(2);
/// Limits of the wait for one request. It grows while checks fail, because the store may only be slow.
const WAIT_MIN: Duration = Duration::from_secs(3);
const WAIT_MAX: Duration = Duration::from_secs(10);

const OTHER_STORE: &str = "this node does not share the blob store of the cluster, so it takes no pushes: it may be a copy. Set \
    `storage` back. To move the store, see docs/second-store.md";

/// Result of the checks so far.
#[derive(Clone)]
pub(super) struct Condition {
    sharing: Sharing,
    failure: Option<Failure>,
    /// Term whose leader has confirmed `sharing`.
    term: Option<u64>,
    /// True if `sharing` only follows from the marker.
    is_outdated: bool,
}

impl Default for Condition {
    fn default() -> Self {
        Self { sharing: Sharing::Unproven, failure: None, term: None, is_outdated: false }
    }
}

/// A row of failed checks.
#[derive(Clone)]
struct Failure {
    /// End of the first one.
    since: Instant,
    count: u32,
    can_read: bool,
    cause: String,
    /// True if the store has worked for another node between two of them. The order tells this from the start and the end of an
    /// outage for all, which the nodes notice at different times.
    is_local: bool,
}

impl Failure {
    /// True if another node has done what fails here, after it first failed.
    fn spares_another(&self, members: &Members) -> bool {
        stores(members).any(|(age, store)| {
            let works = if self.can_read { store.can_write } else { store.can_read };
            works && !is_other(store.sharing()) && age < self.since.elapsed()
        })
    }
}

/// The stores of the members that answer, each with the time since its last check began.
fn stores(members: &Members) -> impl Iterator<Item = (Duration, StoreState)> {
    let states = members.answers.values().filter_map(|(age, answer)| Some((*age, answer.store?)));
    states.map(|(age, store)| (age.saturating_add(Duration::from_millis(store.age_ms)), store))
}

fn is_other(sharing: Sharing) -> bool {
    matches!(sharing, Sharing::Apart | Sharing::Outvoted)
}

impl Outage {
    /// Reason why the node may take no writes yet.
    pub(crate) fn awaited_proof(&self) -> Option<&'static str> {
        match self.store.lock().sharing {
            Sharing::Proven | Sharing::Exempt => None,
            Sharing::Unproven => Some("checking that this node shares the leader's blob store"),
            Sharing::Apart | Sharing::Outvoted => Some(OTHER_STORE),
        }
    }

    /// True if the store keeps failing, or is not that of the cluster.
    pub(crate) fn lacks_store(&self) -> bool {
        let condition = self.store.lock();
        is_other(condition.sharing) || condition.failure.as_ref().is_some_and(|failure| failure.count > 1)
    }

    /// Reason to leave the clients to another node, whose store is better.
    pub(crate) fn worse_store(&self) -> Option<&'static str> {
        let Condition { sharing, failure, .. } = self.store.lock().clone();
        if is_other(sharing) {
            return stores(&self.raft.members()?).any(|(_, store)| !is_other(store.sharing())).then_some(OTHER_STORE);
        }
        let is_worse = failure.filter(|failure| failure.is_local)?.spares_another(&self.raft.members()?);
        is_worse.then_some("the blob store fails for this node, but works for others")
    }

    pub(super) fn is_proven(&self) -> bool {
        self.store.lock().sharing == Sharing::Proven
    }

    pub(super) fn has_other_store(&self) -> bool {
        is_other(self.store.lock().sharing)
    }

    pub(super) fn store_problem(&self) -> Option<String> {
        // Failed reads are the business of the monitor.
        let failure = self.store.lock().failure.clone().filter(|failure| failure.count > 1 && failure.can_read);
        match (self.requests.rejection(), failure) {
            (Some(Rejection::Full), _) => Some(
                "the blob store is full, and has rejected a write in the last minute: `flotillactl storage` shows what you can \
                 free; see docs/runbooks/full-bucket.md"
                    .to_owned(),
            ),
            (_, Some(failure)) => Some(format!("cannot write to the blob store: {}", failure.cause)),
            // A read-only node may well have read-only credentials.
            (Some(Rejection::Refused(cause)), None) if !self.is_read_only => {
                Some(format!("the blob store has rejected a write in the last minute: {cause}"))
            }
            (_, None) => None,
        }
    }

    /// Checks the store whenever there is a reason. Never returns.
    pub(super) async fn compare_stores(&self, store: &Store) {
        self.serve_proofs(store);
        let worker = self.raft.problems().add_unreported_worker("store_sharing");
        let mut limit = WAIT_MIN;
        let mut failed_requests = self.requests.failures();
        let mut renewed = Instant::now();
        loop {
            if renewed.elapsed() >= PROVE_AGAIN && self.wants_proof.swap(false, Ordering::Relaxed) {
                renewed = Instant::now();
                self.store.lock().term = None;
            }
            let has_failed = self.requests.take_stall(STALLED) || self.requests.failures() > failed_requests;
            let Some(members) = self.raft.members().filter(|members| self.is_check_due(members, has_failed)) else {
                sleep(POLL).await;
                continue;
            };
            let began = Instant::now();
            let condition = self.check(store, &members, has_failed, limit).await;
            limit = match &condition.failure {
                Some(failure) if failure.count == 1 => limit,
                _ => (began.elapsed() * 2).clamp(WAIT_MIN, WAIT_MAX),
            };
            worker.report(condition.failure.as_ref().map(|failure| failure.cause.clone()));
            *self.store.lock() = condition;
            self.raft.set_lacks_store(self.has_other_store() || self.worse_store().is_some());
            failed_requests = self.requests.failures();
            sleep(PAUSE).await;
        }
    }

    fn is_check_due(&self, members: &Members, has_failed: bool) -> bool {
        let Condition { sharing, failure, term, .. } = self.store.lock().clone();
        let is_confirmed = !is_other(sharing) && term == Some(self.raft.status().term);
        let is_suspect = has_failed || self.monitors.primary_problem().is_some() || self.stores.is_outdated();
        failure.is_some() || is_suspect || !is_confirmed && self.has_leader() || stores(members).any(|(_, it)| it.fails)
    }

    /// Runs one check, and tells the other nodes its result. `has_failed` is true if a request has failed since the last one.
    async fn check(&self, store: &Store, members: &Members, has_failed: bool, limit: Duration) -> Condition {
        let began = Instant::now();
        let mut condition = self.store.lock().clone();
        let before = condition.failure.take();
        let is_local = before.as_ref().is_some_and(|failure| failure.spares_another(members));
        let read = within(limit, store.ensure_marked()).await;
        let can_read = read.is_ok();
        if !can_read {
            self.monitors.wake(self.stores.primary_id());
        }
        if self.stores.is_outdated() != condition.is_outdated {
            condition.is_outdated = !condition.is_outdated;
            condition.sharing = if condition.is_outdated { Sharing::Apart } else { Sharing::Unproven };
            condition.term = None;
        }
        let written = match read {
            Ok(()) if self.has_leader() && !condition.is_outdated => {
                let is_suspect = has_failed || before.is_some();
                self.check_writes(store, members, &mut condition, is_suspect, limit).await
            }
            read => read.map(|()| false),
        };
        let can_write = matches!(written, Ok(true));
        condition.failure = written.err().map(|error| {
            let before = before.filter(|before| before.can_read == can_read);
            Failure {
                since: before.as_ref().map_or_else(Instant::now, |before| before.since),
                count: before.as_ref().map_or(1, |before| before.count.saturating_add(1)),
                can_read,
                cause: format!("{error:#}"),
                is_local: is_local && before.is_some(),
            }
        });
        let fails = condition.failure.is_some();
        self.raft.report_store(
            began,
            StoreState { sharing: condition.sharing.into(), fails, can_read, can_write, age_ms: 0 },
        );
        condition
    }

    /// Writes a proof, and updates `condition` with the answers to it. Returns false if this node needs none.
    async fn check_writes(
        &self,
        store: &Store,
        members: &Members,
        condition: &mut Condition,
        is_suspect: bool,
        limit: Duration,
    ) -> anyhow::Result<bool> {
        let term = Some(self.raft.status().term);
        if members.others().next().is_none() {
            condition.sharing = Sharing::Proven;
            condition.term = term;
            // A single node has nobody to convince. It writes only to find out if a failing store accepts writes.
            if !is_suspect || self.is_read_only {
                return Ok(false);
            }
        }
        let id = rand::random();
        let generation = self.stores.generation();
        if let Err(error) = within(limit, store.write_proof(id)).await {
            // Such a store takes no blob either, and deletes must work to make room in it.
            let is_refused = matches!(error.downcast_ref(), Some(Error::Full { .. } | Error::Refused { .. }));
            if is_refused && condition.sharing == Sharing::Unproven {
                condition.sharing = Sharing::Exempt;
            }
            if is_refused && self.is_read_only {
                condition.term = term;
                return Ok(false);
            }
            return Err(error);
        }
        if condition.sharing != Sharing::Proven || condition.term != term {
            let (sharing, is_confirmed) = self.prove(id, condition.sharing, limit).await;
            if is_other(sharing) {
                self.stores.refresh_roles().await;
            }
            // During a switch, the proof may have gone to the other store.
            let counts = self.stores.generation() == generation;
            if counts {
                condition.sharing = sharing;
            }
            condition.term = if counts && is_confirmed { term } else { None };
        }
        _ = timeout(limit, store.delete_proof(id)).await;
        Ok(true)
    }
}

impl Store {
    async fn ensure_marked(&self) -> anyhow::Result<()> {
        let (found, _) = look(&*self.blobs, &self.record).await?;
        ensure!(found == Found::Ours, "it does not have the marker flotilla.json of this cluster");
        Ok(())
    }
}

async fn within(limit: Duration, request: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
    timeout(limit, request).await.ok().context("it does not answer")?
}
