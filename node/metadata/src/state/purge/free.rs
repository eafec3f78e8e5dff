//! Deletes objects without the delay that lets running pulls finish and restores work.

use crate::Outcome;
use crate::state::{
    access::done,
    apply::{Applied, Machine, UNSUPPORTED},
    keys::{Table, key, segment, split_queued, timed},
    mutant::Mutant,
    records::damaged,
    tables::TablesError,
};
use bytes::Bytes;
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};

/// Number of objects after which a command starts no further item. The proposer then finds the rest again.
const OBJECTS_MAX: u64 = 2_000;

/// The totals of one command.
#[derive(Default)]
struct Freed {
    outcome: wire::Collected,
    objects: u64,
}

impl Machine<'_> {
    pub(in crate::state) fn free_purged(&mut self, command: &wire::FreePurged) -> Applied {
        if command.links.len() + command.lists.len() + command.blobs.len() > WORK_MAX {
            return Ok(UNSUPPORTED);
        }
        let mut freed = Freed::default();
        if !self.collects() {
            return Ok(Outcome::Collected(freed.outcome));
        }

        for hidden in &command.links {
            if freed.objects < OBJECTS_MAX {
                self.free_link(hidden, &mut freed)?;
            }
        }
        for wire::CondemnedId { at_mono, segment_list } in &command.lists {
            if freed.objects < OBJECTS_MAX {
                self.free_list(*at_mono, segment_list, &mut freed)?;
            }
        }
        for digest in &command.blobs {
            if self.blob(digest)?.is_none() {
                self.record_purge(digest, &wire::Purged { blob: digest.clone(), ..wire::Purged::default() })?;
            }
        }

        self.forget_removed(command.forget_removed_before_mono)?;
        let end = timed(Table::Purged, command.forget_before_mono, &[]);
        for (record, _) in self.tables.scan(&key(Table::Purged, &[]), &end, WORK_MAX)? {
            self.delete(&record)?;
        }
        Ok(Outcome::Collected(freed.outcome))
    }

    /// Evicts the cached manifest that was unused for the longest time, and frees the blobs that go with it.
    pub(in crate::state) fn purge_cached(&mut self, command: &wire::PurgeCached) -> Applied {
        let mut freed = Freed::default();
        let Some(entry) = self.due(Table::Used, command.until_mono, 1)?.pop() else {
            return Ok(Outcome::Collected(freed.outcome));
        };
        let (_, id, digest) = split_queued(&entry).ok_or_else(|| damaged("used manifest", &entry))?;

        let mut lists: Vec<Bytes> = Vec::new();
        for blob in self.manifest(id, digest)?.unwrap_or_default().blobs {
            lists.extend(self.blob(&blob)?.map(|blob| blob.segment_list));
        }
        self.evict_manifests(&wire::EvictManifests { until_mono: command.until_mono, limit: 1 })?;

        // The lists that this has condemned are queued under the current time. The others are still in use.
        for list in lists {
            self.free_list(self.cluster.mono, &list, &mut freed)?;
        }
        Ok(Outcome::Collected(freed.outcome))
    }

    pub(in crate::state) fn schedule_second_store_purge(
        &mut self,
        command: &wire::ScheduleSecondStorePurge,
    ) -> Applied {
        let blobs = command.purge.as_ref().map_or(&[][..], |purge| &purge.blobs);
        if blobs.len() + command.finished.len() > WORK_MAX {
            return Ok(UNSUPPORTED);
        }
        for id in &command.finished {
            self.delete(&key(Table::SecondStorePurge, &[id]))?;
        }
        if let Some((purge, first)) = command.purge.as_ref().zip(blobs.first()) {
            let id = [&self.index.to_be_bytes(), first.as_ref()].concat();
            self.put(&timed(Table::SecondStorePurge, purge.due_mono, &id), purge)?;
        }
        done(1)
    }

    fn free_link(&mut self, hidden: &wire::HiddenLink, freed: &mut Freed) -> Result<(), TablesError> {
        let wire::HiddenLink { repository_id: id, digest, lease } = hidden;
        let Some(link) = self.blob_link(id, digest)? else { return Ok(()) };

        // If the link was visible since the proposer looked, a push may rely on it again.
        let is_unchanged = super::is_hidden(&link) && link.eligible_mono == *lease;
        let skips_check = link.references == 0 && self.broken(Mutant::FreeAnyLink);
        if !is_unchanged && !skips_check {
            return Ok(());
        }

        let list = self.blob(digest)?.unwrap_or_default().segment_list;
        let mut repository = self.repository_by_id(id)?;
        self.drop_link(&mut repository, digest, link)?;
        self.put_repository(&repository)?;
        let deleted = wire::Event { digest: digest.clone(), ..wire::Event::default() };
        self.add_event(wire::EventKind::DeleteBlob, &repository, deleted)?;
        freed.outcome.links += 1;

        // If that was the last link, the list has just been condemned, and is queued under the current time.
        self.free_list(self.cluster.mono, &list, freed)
    }

    /// Turns a condemned list into garbage, which has no delay, and records its objects. Does nothing if the list is not condemned.
    fn free_list(&mut self, at_mono: u64, list: &[u8], freed: &mut Freed) -> Result<(), TablesError> {
        let record = timed(Table::Condemned, at_mono, list);
        let Some(condemned) = self.get::<wire::CondemnedList>(&record)? else { return Ok(()) };

        // This is an older copy of a live layer. Running pulls and restores of images that were never deleted may need it.
        if self.blob(&condemned.digest)?.is_some() {
            return Ok(());
        }

        let wire::CondemnedList { next, segments, digest, .. } = condemned;
        if next == 0 {
            self.remember_copy(&digest, list)?;
        }
        let blob = if self.has_purge_plans() { digest } else { Bytes::new() };
        for number in next..segments {
            let entry = segment(list, number);
            let object: wire::Segment = self.get(&entry)?.ok_or_else(|| damaged("segment of a dead list", &entry))?;
            let purged = wire::Purged {
                object: object.key,
                length: object.length,
                blob: blob.clone(),
                ..wire::Purged::default()
            };
            self.record_purge(purged.object.as_bytes(), &purged)?;
            freed.outcome.bytes += purged.length;
            freed.objects += 1;
        }
        freed.outcome.blobs += 1;

        self.drop_condemned(&record)?;
        self.put(&timed(Table::Garbage, self.cluster.mono, list), &wire::GarbageList { next, segments })
    }
}
