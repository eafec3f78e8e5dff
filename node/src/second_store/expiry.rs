//! Deletes from the second store, `backup.deletedelay` after the first.
//!
//! A comparison writes down the objects that the state no longer records, in notes with the replicated time. They are deleted once
//! the archive offers no earlier moment than their note. The listing of the first store has no part in this, so its loss deletes
//! nothing.
//!
//! A full store still deletes what is due.

use super::{session::Session, upkeep};
use crate::{
    backup::{
        format::{Content, Object, Place, SnapshotName},
        lineage::Lineage,
        read::{self, Archive},
        write,
    },
    gc::collects,
    storage::{marker::ensure_ours, task::retry},
};
use anyhow::{Context as _, ensure};
use flotilla_blobstore::{BlobStore, Key};
use flotilla_metadata::{MetadataStore as _, View, clock::millis};
use flotilla_proto::{metadata::OLD_TREE, wire::metadata as wire};
use prost::Message as _;
use std::{convert::Infallible, future::pending, time::Duration};
use tokio::time::sleep;

/// Number of times that an object is written down before it is deleted. More often would delete it more punctually.
const NOTES_PER_DELAY: u32 = 8;

/// The longest time for which a deleted object stays, if `backup.deletedelay` is `delay`.
pub(super) fn longest_stay(delay: Duration) -> Duration {
    delay.saturating_add(delay / NOTES_PER_DELAY)
}

/// Writes down those of the `keys` that no later state can record.
pub(super) async fn record_unneeded(
    second: &dyn BlobStore,
    place: &Place,
    view: View,
    keys: &[Key],
) -> anyhow::Result<()> {
    let cluster = view.cluster()?;
    let own_prefix = Key::prefix(&place.cluster_id, &place.incarnation);
    let mut unneeded = wire::DeletesDone::default();
    for key in keys {
        let is_final = match key.as_str() {
            key if key.starts_with(OLD_TREE) => cluster.adoption.is_some_and(|it| it.committed_mono.is_some()),
            text => !text.starts_with(&own_prefix) || view.hour_is_over(key.hour())?,
        };
        if is_final && view.object(key.as_str())?.is_none() {
            unneeded.keys.push(key.to_string());
        }
    }
    drop(view);
    if unneeded.keys.is_empty() {
        return Ok(());
    }
    let mut content = Content::default();
    content.push(&unneeded);
    let (pieces, sha256) = content.finish();
    write::object(second, place.record_key(cluster.mono, &sha256)?, pieces).await
}

/// The notes of a cluster, each with its replicated time.
async fn notes(second: &dyn BlobStore, place: &Place) -> anyhow::Result<Vec<(u64, Object)>> {
    let mut notes = Vec::new();
    read::each(second, &place.notes(), None, |listed| {
        notes.extend(Place::record_mono(&listed.key).zip(Object::new(&listed)));
    })
    .await?;
    Ok(notes)
}

/// The replicated time of the oldest snapshot that stays. Each of the others is older than `old_mono`, and has a successor that is.
pub(super) fn cutoff(own: &[u64], earlier: &[u64], old_mono: u64) -> Option<u64> {
    let newest_own = own.iter().max()?;
    own.iter().chain(earlier).copied().filter(|mono| *mono <= old_mono && mono <= newest_own).max()
}

impl Session<'_> {
    /// Needs no write, and waits for no other task. So it also makes room in a full store.
    pub(super) async fn keep_expiring(&self) -> Infallible {
        let Some(delay) = self.settings.delete_delay else { return pending().await };
        loop {
            retry!(self.node.tasks.expiry, self.expire(delay));
            sleep(upkeep::interval(self.settings)).await;
        }
    }

    /// The clusters before this one that have used the store. Data of any other cluster is never touched.
    pub(super) async fn earlier_places(&self) -> anyhow::Result<Vec<Place>> {
        let ours = self.node.place()?;
        let lineage = Lineage::read(&*self.pair.secondary).await?;
        let recorded = self.node.raft.view()?.places()?;
        let is_earlier = |place: &&Place| {
            recorded.contains(&(place.cluster_id.clone(), place.incarnation.clone()))
                || lineage.ancestors(&ours).any(|ancestor| ancestor == *place)
        };
        Ok(lineage.places().filter(|place| **place != ours).filter(is_earlier).cloned().collect())
    }

    pub(super) async fn are_notes_due(&self, earlier: &[Place]) -> anyhow::Result<bool> {
        let Some(delay) = self.settings.delete_delay else { return Ok(false) };
        let mono = self.node.raft.view()?.mono()?;
        for place in earlier.iter().chain([&self.node.place()?]) {
            let is_recent = |(noted, _): &(u64, Object)| mono.abs_diff(*noted) < millis(delay / NOTES_PER_DELAY);
            if notes(&*self.pair.secondary, place).await?.iter().any(is_recent) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Deletes the moments that are older than `delay`, and then the objects that only they have needed.
    async fn expire(&self, delay: Duration) -> anyhow::Result<()> {
        let view = self.node.raft.view()?;
        let Some(old_mono) = view.mono()?.checked_sub(millis(delay)) else { return Ok(()) };
        if !collects(&view)? {
            return Ok(());
        }
        drop(view);
        let own = Archive::open(&self.pair.secondary, self.node.place()?).await?;
        let mut others = Vec::new();
        for place in self.earlier_places().await? {
            others.push(Archive::open(&self.pair.secondary, place).await?);
        }
        let monos = |archive: &Archive| Vec::from_iter(archive.snapshots.iter().map(|it| it.name.mono_ms));
        let own_monos = monos(&own);
        let Some(cutoff) = cutoff(&own_monos, &others.iter().flat_map(monos).collect::<Vec<_>>(), old_mono) else {
            return Ok(());
        };
        // After a restore of an earlier moment, the abandoned history has later times than the start of this one.
        let others_cutoff = if own_monos.iter().any(|mono| *mono <= cutoff) { u64::MAX } else { cutoff };
        let mut archives: Vec<(&Archive, u64)> = others.iter().map(|archive| (archive, others_cutoff)).collect();
        archives.push((&own, cutoff));

        for (archive, cutoff) in &archives {
            let is_old = |key: &str| SnapshotName::parse(key).is_some_and(|(name, ..)| name.mono_ms < *cutoff);
            self.delete_listed(&archive.place.snapshots(), is_old).await?;
        }
        for (archive, own_cutoff) in &archives {
            for (_, note) in
                notes(&*self.pair.secondary, &archive.place).await?.into_iter().filter(|(mono, _)| *mono < cutoff)
            {
                self.delete_noted(note).await?;
            }
            let place = &archive.place;
            match archive.snapshots.iter().find(|snapshot| snapshot.name.mono_ms >= *own_cutoff) {
                Some(oldest) => {
                    let end = place.logs_after(oldest.name.index);
                    self.delete_listed(&place.logs(), |key| key < end.as_str()).await?;
                }
                // Its link goes with the last archive: it leads to those before.
                None if others_cutoff < u64::MAX => self.delete_listed(&place.logs(), |_| true).await?,
                None => self.delete_listed(&place.prefix(), |_| true).await?,
            }
        }
        Ok(())
    }

    /// Deletes the objects in a note, and then the note. A damaged one is only deleted: the next comparison writes a new one.
    async fn delete_noted(&self, note: Object) -> anyhow::Result<()> {
        let messages = match read::messages(&*self.pair.secondary, &note).await {
            Err(error @ read::Error::Store(_)) => return Err(error.into()),
            messages => messages.unwrap_or_default(),
        };
        let view = self.node.raft.view()?;
        let mut unneeded = Vec::new();
        for key in messages.into_iter().filter_map(|it| wire::DeletesDone::decode(it).ok()).flat_map(|it| it.keys) {
            // A restore of an earlier moment may have brought it back.
            if view.object(&key)?.is_none() {
                unneeded.extend(key.parse::<Key>());
            }
        }
        drop(view);
        self.delete(unneeded).await?;
        self.delete(vec![note.key]).await
    }

    /// Deletes the objects of the archive under `prefix` for which `is_old` holds. They must sort before all others.
    async fn delete_listed(&self, prefix: &str, is_old: impl Fn(&str) -> bool) -> anyhow::Result<()> {
        loop {
            let page = self.pair.secondary.list(prefix, None).await?;
            let old = page.objects.iter().filter(|object| is_old(&object.key));
            let old: Vec<Key> = old.filter_map(|object| Key::archived(&object.key).ok()).collect();
            let is_last = !page.more || old.len() < page.objects.len();
            self.delete(old).await?;
            if is_last {
                return Ok(());
            }
        }
    }

    async fn delete(&self, keys: Vec<Key>) -> anyhow::Result<()> {
        if keys.is_empty() {
            return Ok(());
        }
        self.node.raft.catch_up().await?;
        ensure!(self.node.raft.is_agreed(), "no quorum has confirmed this node's state recently");
        ensure_ours(&*self.node.raft, &*self.pair.primary).await?;
        self.claim.ensure_holds().await?;
        let advice = "if its credentials must not delete, set backup.deletedelay: never";
        self.pair.secondary.delete(keys).await.into_iter().try_for_each(|deleted| deleted.result).context(advice)
    }
}
