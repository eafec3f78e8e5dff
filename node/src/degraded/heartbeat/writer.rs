//! Writes the heartbeats of a leader to one store.

use super::{Folders, has_policy};
use crate::{
    backup::{format::Place, write},
    degraded::{Outage, POLL, rules::HEARTBEAT_INTERVAL},
    storage::{marker::Role, monitor::Found, roles::StoreId, task::Task},
};
use anyhow::ensure;
use bytes::Bytes;
use flotilla_blobstore::{BlobStore, Key};
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::wire::cluster::Beacon;
use futures_util::{FutureExt as _, StreamExt as _, future::BoxFuture, stream::FuturesUnordered};
use prost::Message as _;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, timeout};
use tracing::debug;

/// Time for which pulses go to one folder.
pub(super) const PERIOD: Duration = Duration::from_secs(15 * 60);
/// Largest number of writes under way. One that hangs must not hold up the next.
const WRITES_MAX: usize = 16;
/// Largest number of clean-ups under way. The next announcement makes up for those that are left out.
const CLEAN_UPS_MAX: usize = 2;

/// All that needs a new announcement when it changes.
#[derive(Clone, Default, PartialEq)]
pub(super) struct Subject {
    pub(super) beacon: Beacon,
    /// A store with a new role may have been emptied.
    pub(super) role: Role,
}

/// The heartbeat that the leader owes a store at this moment.
pub(super) struct Duty {
    pub(super) store: Arc<dyn BlobStore>,
    pub(super) subject: Subject,
    pub(super) is_member_missing: bool,
    pub(super) may_delete: bool,
}

impl Outage {
    /// Writes heartbeats whenever this node leads a majority. Never returns.
    pub(in crate::degraded) async fn write_heartbeats(&self, id: StoreId, place: &Place) {
        let name = format!("{}_heartbeat", id.name());
        let task = Task::new(&self.raft, &name, "cannot write the heartbeat for nodes that are cut off");
        loop {
            let term = self.raft.wait_until(|cluster| cluster.is_leader).await.term;
            let mut writer = HeartbeatWriter::new(place.clone(), term, self.raft.applied_index());

            // The answers of the members age with time, so the duty has to be polled.
            while self.raft.cluster_state().leads_in(term) {
                if let Some(duty) = self.duty(id) {
                    writer.begin_if_due(duty);
                }
                match timeout(POLL, writer.next_result()).await {
                    Ok(Ok(())) => task.succeed(),
                    Ok(Err(error)) => task.fail(&error),
                    Err(_) => {}
                }
            }
            task.stand_by();
        }
    }

    /// `None` if this store gets no heartbeat now.
    fn duty(&self, id: StoreId) -> Option<Duty> {
        let report = self.monitors.report(id);
        let is_primary = id == self.stores.primary_id();
        if !self.has_leader() || report.found() != Some(Found::Ours) {
            return None;
        }

        let members = self.raft.members()?;
        let membership = self.raft.committed_members()?;
        let was_always_alone = members.others().next().is_none() && membership.log_id.is_none_or(|id| id.index == 0);
        if was_always_alone {
            return None;
        }

        let has_policy = has_policy(&self.raft.view().ok()?).ok()?;
        let beacon = Beacon { membership: Some(membership), has_policy };
        let is_member_missing =
            members.others().any(|id| members.answers.get(&id).is_none_or(|(_, answer)| !answer.serves));
        Some(Duty {
            store: self.stores.get(id).clone(),
            subject: Subject { beacon, role: report.marker?.role },
            is_member_missing,
            may_delete: is_primary || self.deletes_in_secondary,
        })
    }
}

/// The heartbeats of one term.
pub(super) struct HeartbeatWriter {
    folders: Folders,
    term: u64,
    count: u64,
    /// That of the last write.
    subject: Option<Subject>,
    next_at: Instant,
    has_failed: bool,
    /// The newest announcement of `subject` that the store has taken. Readers find no pulses without it.
    announcement: Option<Announcement>,
    last_pulse: Option<Key>,
    writes: FuturesUnordered<BoxFuture<'static, anyhow::Result<Written>>>,
    clean_ups: FuturesUnordered<BoxFuture<'static, anyhow::Result<()>>>,
}

struct Announcement {
    key: Key,
    written_at: Instant,
}

#[derive(Debug, thiserror::Error)]
#[error("somebody has deleted its announcement")]
struct AnnouncementLost;

struct Written {
    duty: Duty,
    key: Key,
    is_pulse: bool,
}

impl HeartbeatWriter {
    pub(super) fn new(place: Place, term: u64, applied_index: u64) -> Self {
        Self {
            folders: Folders(place),
            term,
            // A leader that restarts may continue its term. Its log grows with time, so its numbers then continue higher up.
            count: applied_index << 16,
            subject: None,
            next_at: Instant::now(),
            has_failed: false,
            announcement: None,
            last_pulse: None,
            writes: FuturesUnordered::new(),
            clean_ups: FuturesUnordered::new(),
        }
    }

    pub(super) fn begin_if_due(&mut self, duty: Duty) {
        let has_new_subject = self.subject.as_ref() != Some(&duty.subject);
        let is_repeat_due = (duty.is_member_missing || self.has_failed) && Instant::now() >= self.next_at;
        if !(has_new_subject || is_repeat_due) || self.writes.len() >= WRITES_MAX {
            return;
        }

        self.announcement.take_if(|announcement| has_new_subject || announcement.written_at.elapsed() >= PERIOD);
        self.subject = Some(duty.subject.clone());
        self.next_at = Instant::now() + HEARTBEAT_INTERVAL;
        self.count += 1;

        let pulses =
            self.announcement.as_ref().and_then(|announcement| self.folders.pulses_of(announcement.key.as_str()));
        let is_pulse = pulses.is_some();
        let folder = pulses.unwrap_or_else(|| self.folders.announcements());
        let key = format!("{folder}{:016x}-{:016x}", u64::MAX - self.term, u64::MAX - self.count);
        let content = if is_pulse { Bytes::from_static(b"\n") } else { duty.subject.beacon.encode_to_vec().into() };

        let announced = self.announcement.as_ref().map(|announcement| announcement.key.clone()).filter(|_| is_pulse);
        self.writes.push(Box::pin(async move {
            let key = Key::archived(&key)?;
            write::object(&*duty.store, key.clone(), vec![content]).await?;
            if let Some(announced) = announced {
                ensure!(duty.store.length(&announced).await?.is_some(), AnnouncementLost);
            }
            Ok(Written { duty, key, is_pulse })
        }));
    }

    /// Drives the requests until a write ends. Waits for ever if none is under way; it is safe to cancel.
    pub(super) async fn next_result(&mut self) -> anyhow::Result<()> {
        loop {
            tokio::select! {
                Some(written) = self.writes.next() => {
                    self.has_failed = written.is_err();
                    self.announcement.take_if(|_| written.as_ref().is_err_and(|error| error.is::<AnnouncementLost>()));
                    return written.map(|written| self.note(written));
                }
                Some(cleaned) = self.clean_ups.next() => {
                    if let Err(error) = cleaned {
                        debug!("cannot delete old heartbeats: {error:#}");
                    }
                }
                else => std::future::pending().await,
            }
        }
    }

    /// Remembers a heartbeat that the store has taken, and begins to delete those that it replaces.
    fn note(&mut self, Written { duty, key, is_pulse }: Written) {
        let clean_up = if is_pulse {
            let Some(before) = self.last_pulse.replace(key) else { return };
            async move { delete(&*duty.store, vec![before]).await }.boxed()
        } else {
            // Writes may end in another order, and a newer key sorts first.
            let is_newest = self.announcement.as_ref().is_none_or(|announcement| key < announcement.key);
            if is_newest && self.subject.as_ref() == Some(&duty.subject) {
                self.announcement = Some(Announcement { key: key.clone(), written_at: Instant::now() });
                self.last_pulse = None;
            }
            delete_older(duty.store, self.folders.clone(), key).boxed()
        };

        if duty.may_delete && self.clean_ups.len() < CLEAN_UPS_MAX {
            self.clean_ups.push(clean_up);
        }
    }
}

/// Deletes the announcements that are older than `newest`, with their pulses.
async fn delete_older(store: Arc<dyn BlobStore>, folders: Folders, newest: Key) -> anyhow::Result<()> {
    let older = list_keys(&*store, &folders.announcements(), Some(newest.as_str())).await?;
    for announcement in &older {
        if let Some(pulses) = folders.pulses_of(announcement.as_str()) {
            delete(&*store, list_keys(&*store, &pulses, None).await?).await?;
        }
    }
    delete(&*store, older).await
}

async fn list_keys(store: &dyn BlobStore, prefix: &str, after: Option<&str>) -> anyhow::Result<Vec<Key>> {
    Ok(store.list(prefix, after).await?.objects.iter().filter_map(|listed| Key::archived(&listed.key).ok()).collect())
}

async fn delete(store: &dyn BlobStore, keys: Vec<Key>) -> anyhow::Result<()> {
    Ok(store.delete(keys).await.into_iter().try_for_each(|deleted| deleted.result)?)
}
