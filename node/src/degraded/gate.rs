//! The metadata store as requests see it. While the node serves without a leader, views have the newest state, and barriers and
//! proposals fail at once.

use super::{Outage, POLL};
use crate::storage::marker::Unchecked;
use async_trait::async_trait;
use flotilla_metadata::{Command, Degraded, Error, MetadataStore, Outcome, RequestInfo, View};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::{Instant, sleep};

/// Time for which a decision to serve counts.
const PERMIT_LIFE: Duration = Duration::from_secs(2);
/// Longest wait of a write for the rest of the start, after the leader has returned, or for a proof.
const START_WAIT: Duration = Duration::from_secs(3);

struct Gate {
    outage: Arc<Outage>,
    /// True if the changes depend on the objects in the store.
    needs_store: bool,
}

impl Outage {
    /// The metadata for access rules, logins and certificates.
    pub(crate) fn metadata(self: &Arc<Self>) -> Arc<dyn MetadataStore> {
        Arc::new(Gate { outage: self.clone(), needs_store: false })
    }

    /// The metadata for images and their collection. Changes are also refused unless this node shares the leader's store.
    pub(crate) fn content(self: &Arc<Self>) -> Arc<dyn MetadataStore> {
        Arc::new(Gate { outage: self.clone(), needs_store: true })
    }

    pub(super) fn view(&self) -> Result<View, Error> {
        let Some((index, newest)) = self.newest.read().clone() else { return self.raft.view() };
        if index >= self.raft.applied_index() { Ok(newest) } else { self.raft.view() }
    }
}

impl Gate {
    fn ensure_leader(&self) -> Result<(), Error> {
        match self.degraded() {
            Some(_) => Err(Error::NoQuorum("the cluster has no leader".to_owned())),
            None => Ok(()),
        }
    }

    async fn ensure_store(&self, command: &Command, deadline: Instant) -> Result<(), Error> {
        // It precedes every change in the web UI, also those that need no store.
        if matches!(command, Command::SpendForm(_)) {
            return Ok(());
        }

        let outage = &self.outage;
        // A node that could not write its proof may delete images, but records nothing about objects.
        let needs_proof = matches!(
            command,
            Command::RecordChunk(_)
                | Command::CommitBlob(_)
                | Command::MergeBlob(_)
                | Command::RecordReport(_)
                | Command::MarkSuspect(_)
                | Command::ClearSuspect(_)
        );
        outage.wants_proof.fetch_or(needs_proof, Ordering::Relaxed);
        let deadline = deadline.min(Instant::now() + START_WAIT);
        // These trust that the blobs of the state exist.
        let needs_blobs = matches!(command, Command::PutManifest(_) | Command::MountBlob(_));
        loop {
            let is_writable = outage.is_writable.load(Ordering::Relaxed);
            let roles = outage.stores.roles();
            if roles.has_two_histories() {
                return Err(Error::HeldBack);
            }
            let awaits_check = needs_blobs && roles.primary.unchecked == Some(Unchecked::Loss);
            if is_writable && !awaits_check && (outage.is_proven() || !needs_proof && !outage.has_other_store()) {
                return Ok(());
            }
            let is_hopeless = if is_writable { outage.has_other_store() } else { outage.lacks_store() };
            if is_hopeless || Instant::now() >= deadline {
                return Err(Error::HeldBack);
            }
            sleep(POLL).await;
        }
    }
}

#[async_trait]
impl MetadataStore for Gate {
    async fn propose_for(
        &self,
        request: Option<RequestInfo>,
        command: Command,
        deadline: Instant,
    ) -> Result<Outcome, Error> {
        self.ensure_leader()?;
        // Pulls make these changes, which only keep content.
        let keeps = matches!(command, Command::TouchLinks(_) | Command::TouchManifest(_) | Command::UseManifests(_));
        if self.needs_store && !keeps {
            self.ensure_store(&command, deadline).await?;
        }
        self.outage.raft.propose_for(request, command, deadline).await
    }

    async fn barrier(&self, deadline: Instant) -> Result<(), Error> {
        self.ensure_leader()?;
        self.outage.raft.barrier(deadline).await
    }

    fn degraded(&self) -> Option<Degraded> {
        let outage = &self.outage;
        let permit = (*outage.permit.read())?;
        let elapsed = permit.given.elapsed();
        let holds = elapsed < PERMIT_LIFE && permit.applied == outage.raft.applied_index() && !outage.has_leader();
        holds.then(|| Degraded::new(permit.age + elapsed, !outage.has_strict_tags))
    }

    fn fresh_age(&self) -> Option<Duration> {
        self.outage.raft.fresh_age()
    }

    fn record_client(&self) {
        self.outage.raft.record_client();
    }

    fn has_active_clients(&self) -> bool {
        self.outage.raft.has_active_clients()
    }

    fn is_backlogged(&self) -> bool {
        self.outage.raft.is_backlogged()
    }

    fn is_agreed(&self) -> bool {
        // Nobody has confirmed the entries that this node has added to its views without a leader.
        let has_own_state = self.outage.newest.read().is_none() && self.degraded().is_none();
        has_own_state && self.outage.raft.is_agreed() && !self.outage.has_other_store()
    }

    fn view(&self) -> Result<View, Error> {
        self.outage.view()
    }
}
