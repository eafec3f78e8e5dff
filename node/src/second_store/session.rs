//! The leader's work on a secondary store that it has claimed. A session ends with a switch, or when the copy can no longer be
//! continued. The next one then compares all objects, and begins the archive with a new snapshot.

use super::{SecondaryStore, backlog::Backlog, claim::Claimed, copier::Copier, upkeep};
use crate::{
    backup::{self, Archiver, Destination, Held},
    storage::{
        marker::{Claim, Marker, Role, Unchecked},
        roles::Pair,
        task::retry,
    },
};
use anyhow::{Context as _, bail, ensure};
use flotilla_base::config;
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::wire::metadata::{self as wire, update_stores::Step};
use std::{convert::Infallible, sync::Arc, time::Duration};
use tokio::{
    sync::watch,
    time::{Instant, sleep, timeout},
};
use tokio_util::sync::CancellationToken;
use tracing::info;

/// Time between two inspections of the archive.
const INSPECT_INTERVAL: Duration = Duration::from_secs(30);
/// Time between two checks if a snapshot is due.
const SNAPSHOT_INTERVAL: Duration = Duration::from_secs(1);
/// Longest wait for the first snapshot to appear in a listing. After that, the copy begins anew.
const LISTING_WAIT: Duration = Duration::from_secs(300);
/// Longest time that the archive gets to catch up before a switch. Clients that wait for the archive are held meanwhile, and until
/// the new marker is written.
const HOLD_MAX: Duration = Duration::from_secs(8);

const TOO_FAR_BEHIND: &str = "it is too far behind to follow the log, so all objects are compared again";
const ARCHIVE_DAMAGED: &str = "its archive has lost objects, so all objects are compared again";

pub(super) struct Session<'a> {
    pub(super) node: &'a SecondaryStore,
    pub(super) pair: Pair,
    pub(super) settings: &'a config::SecondStore,
    pub(super) claim: Claim,
    /// The objects that the copier still has to bring. Change it with [`Session::change_backlog`].
    pub(super) backlog: watch::Sender<Backlog>,
    /// Index of the last log entry whose blobs are copied. It follows the backlog, and the archiver follows it.
    pub(super) copied: watch::Sender<u64>,
    archiver: Arc<Archiver>,
    /// True if the store had all objects that its archive names when the session began.
    was_whole: bool,
}

impl<'a> Session<'a> {
    pub(super) async fn begin(
        node: &'a SecondaryStore,
        pair: Pair,
        settings: &'a config::SecondStore,
    ) -> anyhow::Result<Self> {
        node.raft.catch_up().await?;
        node.record_generation().await?;

        let Claimed { claim, was_primary } = node.claim(&pair).await?;
        let was_whole =
            was_primary || node.copy_record()?.is_some_and(|copy| copy.id == claim.copy_id && copy.is_whole);

        let copied = watch::Sender::new(0);
        let destination =
            Destination::Secondary { claim: claim.clone(), copied: copied.subscribe(), primary: pair.primary.clone() };
        let archiver = Archiver::for_destination(
            node.raft.clone(),
            destination,
            upkeep::interval(settings),
            backup::Metrics::default(),
            node.tasks.log.clone(),
        )?;
        archiver.find_end().await?;
        node.stores.record_same_history();

        *node.archiver.lock() = Arc::downgrade(&archiver);
        Ok(Self { node, pair, settings, claim, backlog: watch::Sender::default(), copied, archiver, was_whole })
    }

    /// Only succeeds when it has made the store the primary.
    pub(super) async fn run(self, primary_archiver: Option<&Archiver>) -> anyhow::Result<()> {
        let _held = tokio::select! {
            biased;
            () = self.claim.lost() => bail!(Claim::LOST),
            held = self.copy_until_ready_to_switch(primary_archiver) => held?,
        };
        self.switch().await.context("the switch has failed")
    }

    async fn copy_until_ready_to_switch<'p>(
        &self,
        primary_archiver: Option<&'p Archiver>,
    ) -> anyhow::Result<Option<Held<'p>>> {
        let mut copier = Copier::new(self)?;
        let resumed_at = self.archiver.reach().filter(|_| self.was_whole);
        match resumed_at {
            Some(index) => self.change_backlog(|backlog| *backlog = Backlog::after(index)),
            // In a full store, only the expiry can make room for the copy.
            None => tokio::select! {
                copied = self.make_first_copy(&mut copier) => copied?,
                never = self.keep_expiring() => match never {},
            },
        }
        self.report_whole().await?;

        // Whatever has deleted a part of the archive may have deleted blobs, too. So a new snapshot alone is not enough.
        let cause = tokio::select! {
            biased;
            () = self.archiver.follow_while_restorable() => ARCHIVE_DAMAGED,
            () = copier.follow_until_outrun() => TOO_FAR_BEHIND,
            held = self.prepare_switch(primary_archiver) => return Ok(held),
            never = self.keep_writing_snapshots() => match never {},
            never = self.keep_comparing(resumed_at.is_some()) => match never {},
            never = self.keep_expiring() => match never {},
        };
        self.report_incomplete(0).await?;
        bail!(cause)
    }

    /// Copies all objects, and then writes a snapshot.
    async fn make_first_copy(&self, copier: &mut Copier<'_>) -> anyhow::Result<()> {
        let store = self.pair.secondary.describe();
        self.report_incomplete(0).await?;
        info!("copying all blobs to {store}");

        // An object that is recorded during the comparison is named by a later entry than this one.
        let applied = self.node.raft.applied_index();
        self.change_backlog(|backlog| *backlog = Backlog::after(applied));
        self.fill().await?;
        ensure!(copier.catch_up().await, TOO_FAR_BEHIND);

        let copied = *self.copied.borrow();
        self.archiver.skip_to(copied);
        tokio::select! {
            written = self.write_first_snapshot() => written?,
            () = copier.follow_until_outrun() => bail!(TOO_FAR_BEHIND),
        }
        info!("{store} can be restored, and follows all changes");
        Ok(())
    }

    /// A restore finds the snapshot by a listing. So the copy is not whole until the store lists it.
    async fn write_first_snapshot(&self) -> anyhow::Result<()> {
        self.write_snapshot_if_due().await;

        let listed = async { retry!(self.node.tasks.snapshot, self.archiver.ensure_snapshot_is_listed()) };
        timeout(LISTING_WAIT, listed).await.context("the store has not listed the snapshot that it accepted")
    }

    async fn keep_writing_snapshots(&self) -> Infallible {
        let mut inspected_at = Instant::now();
        loop {
            sleep(SNAPSHOT_INTERVAL).await;
            if inspected_at.elapsed() < INSPECT_INTERVAL {
                self.write_snapshot_if_due().await;
            } else {
                retry!(self.node.tasks.snapshot, self.archiver.inspect());
                inspected_at = Instant::now();
            }
        }
    }

    async fn write_snapshot_if_due(&self) {
        let never_stops = CancellationToken::new();
        retry!(self.node.tasks.snapshot, self.archiver.write_snapshot_if_due(&never_stops));
    }

    /// Waits until an operator asks for a switch, and the archive has caught up.
    ///
    /// Pushes go on meanwhile: the next session brings the objects that still went to the old store. Only clients that wait for the
    /// archive are held, so that the new primary has all that they were promised.
    async fn prepare_switch<'p>(&self, primary_archiver: Option<&'p Archiver>) -> Option<Held<'p>> {
        let attempt = || async move {
            // Just after a switch, the sampled state can still have the request for it, with the id of the previous copy.
            let our_copy = Some(self.claim.copy_id);
            self.node.raft.wait_until(|cluster| cluster.is_switch_wanted && cluster.copy_id == our_copy).await;

            // Catch up first, so that the clients are held only for the last few entries.
            self.flush().await?;

            let held = primary_archiver.map(Archiver::hold);
            timeout(HOLD_MAX, self.flush()).await.context("it has not caught up in time for a switch")??;
            anyhow::Ok(held)
        };
        retry!(self.node.tasks.copy, attempt())
    }

    /// Waits until the store has all that is committed now. That includes the chunks of open uploads, which continue after a switch.
    async fn flush(&self) -> anyhow::Result<()> {
        self.node.raft.catch_up().await?;
        let applied = self.node.raft.applied_index();

        self.wait_for_backlog(|backlog| backlog.is_drained_to(applied)).await;
        self.archiver.flush().await
    }

    async fn switch(&self) -> anyhow::Result<()> {
        let record = self.node.store_record()?;
        let old = Marker::read(&*self.pair.primary).await?;
        let old = old.filter(|old| old.is_of(&record)).context("the first store has lost its marker")?;
        ensure!(self.node.is_switch_wanted()?, "it has taken too long");

        let role = Role {
            generation: old.role.generation + 1,
            registry: self.node.raft.view()?.site_id()?,
            copy: None,
            unchecked: Some(Unchecked::Switch),
        };
        let new = Marker { role, ..old.clone() };
        new.write(&*self.pair.secondary).await?;
        self.node.stores.follow(&self.pair, Some(&old), Some(&new));
        Ok(())
    }

    async fn report_whole(&self) -> anyhow::Result<()> {
        self.report(wire::SecondStore { is_whole: true, ..wire::SecondStore::default() }).await
    }

    pub(super) async fn report_incomplete(&self, copied_bytes: u64) -> anyhow::Result<()> {
        self.report(wire::SecondStore { copied_bytes, ..wire::SecondStore::default() }).await
    }

    /// Records the condition of the copy in the state, for the other nodes and the next leader.
    async fn report(&self, condition: wire::SecondStore) -> anyhow::Result<()> {
        let new = wire::SecondStore { id: self.claim.copy_id, ..condition };
        if self.node.copy_record()?.is_none_or(|old| wire::SecondStore { switch_until_mono: 0, ..old } != new) {
            self.node.steer(Step::Report(new)).await?;
        }
        Ok(())
    }
}
