//! The objects that the copier has found in the log and not copied yet, and the order in which it copies them. No I/O.

use crate::integrity::{Losses, transfer::COPIES};
use bytes::Bytes;
use flotilla_proto::wire::metadata::Segment;
use std::collections::{BTreeMap, BTreeSet};

/// Number of objects at which the copier stops reading the log. The last page that it has read can exceed this.
const OBJECTS_MAX: usize = 10_000;
/// Number of concurrent copies that open uploads may use. The rest is reserved for committed blobs.
const UPLOAD_COPIES: usize = COPIES / 2;

/// The reason to copy an object. The order of the values is the order of the copies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Need {
    /// It is part of a blob from the log entry `index` on, so the archive must stop before that entry until it has arrived.
    Blob { index: u64, proposed_wall_ms: u64 },
    /// It is a chunk of an open upload. A restore cancels all uploads, so the archive does not wait for it.
    Upload { index: u64 },
}

impl Need {
    fn index(self) -> u64 {
        match self {
            Self::Blob { index, .. } | Self::Upload { index } => index,
        }
    }
}

/// An object to copy.
#[derive(Clone, Debug)]
pub(super) struct Wanted {
    pub(super) segment: Segment,
    pub(super) need: Need,
    /// True if an earlier copy may have brought it, so that it pays to look first.
    pub(super) may_be_copied: bool,
}

struct Pending {
    wanted: Wanted,
    /// Index of the entry for which it was added. `wanted.need` moves to a later one when its upload is committed.
    added_at: u64,
}

#[derive(Default)]
pub(super) struct Backlog {
    /// Index of the last log entry whose objects were added.
    read: u64,
    objects: BTreeMap<String, Pending>,
    /// The keys of `objects`, the most urgent first.
    order: BTreeSet<(Need, String)>,
    /// The keys that are being copied, including those that wait for a retry.
    running: BTreeSet<String>,
    /// Those of them that have failed at least once.
    failing: BTreeSet<String>,
    /// The keys that no store has, with their segment lists. They stay in `objects` until the state records the loss.
    lost: BTreeMap<String, Bytes>,
}

impl Backlog {
    /// An empty backlog that continues after the log entry `index`.
    pub(super) fn after(index: u64) -> Self {
        Self { read: index, ..Self::default() }
    }

    pub(super) fn read(&self) -> u64 {
        self.read
    }

    /// Index of the last log entry that may be archived: the blobs of all entries up to it have arrived.
    pub(super) fn archive_limit(&self) -> u64 {
        match self.order.first() {
            Some((Need::Blob { index, .. }, _)) => index - 1,
            Some((Need::Upload { .. }, _)) | None => self.read,
        }
    }

    /// True if all objects of the entries up to `index` have arrived, including the chunks of open uploads.
    pub(super) fn is_drained_to(&self, index: u64) -> bool {
        self.read >= index && self.objects.values().all(|pending| pending.added_at > index)
    }

    pub(super) fn has_room(&self) -> bool {
        self.objects.len() < OBJECTS_MAX
    }

    pub(super) fn has_failures(&self) -> bool {
        !self.failing.is_empty()
    }

    pub(super) fn need_of(&self, key: &str) -> Option<Need> {
        self.objects.get(key).map(|pending| pending.wanted.need)
    }

    /// Adds the objects of the entries up to `last`.
    pub(super) fn add_page(&mut self, objects: Vec<Wanted>, last: u64) {
        objects.into_iter().for_each(|wanted| self.add(wanted));
        self.read = last;
    }

    /// An object that is already here only becomes more urgent, so it is never copied twice at once.
    pub(super) fn add(&mut self, wanted: Wanted) {
        let key = wanted.segment.key.clone();
        let need = wanted.need;
        let pending = self.objects.entry(key.clone()).or_insert(Pending { wanted, added_at: need.index() });

        self.order.remove(&(pending.wanted.need, key.clone()));
        pending.wanted.need = pending.wanted.need.min(need);
        self.order.insert((pending.wanted.need, key));
    }

    /// Marks the most urgent object as running and returns it, if the limits allow another copy.
    pub(super) fn start_next(&mut self) -> Option<Wanted> {
        if self.running.len() >= COPIES {
            return None;
        }
        let is_waiting = |key: &String| !self.running.contains(key) && !self.lost.contains_key(key);
        let (_, key) = self.order.iter().find(|(_, key)| is_waiting(key))?;

        let is_upload = |key: &String| matches!(self.need_of(key), Some(Need::Upload { .. }));
        if is_upload(key) && self.running.iter().filter(|key| is_upload(key)).count() >= UPLOAD_COPIES {
            return None;
        }

        let wanted = self.objects.get(key)?.wanted.clone();
        self.running.insert(key.clone());
        Some(wanted)
    }

    pub(super) fn record_failure(&mut self, key: &str) {
        self.failing.insert(key.to_owned());
    }

    /// Ends the copy of an object of the segment list `list` that no store has.
    pub(super) fn record_loss(&mut self, key: &str, list: Bytes) {
        self.running.remove(key);
        self.failing.remove(key);
        self.lost.insert(key.to_owned(), list);
    }

    /// The keys of the lost objects, and their segment lists.
    pub(super) fn losses(&self) -> (Vec<String>, Losses) {
        (self.lost.keys().cloned().collect(), self.lost.values().cloned().collect())
    }

    pub(super) fn remove(&mut self, key: &str) {
        if let Some(pending) = self.objects.remove(key) {
            self.order.remove(&(pending.wanted.need, key.to_owned()));
        }
        self.running.remove(key);
        self.failing.remove(key);
        self.lost.remove(key);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::iter::from_fn;

    fn wanted(key: &str, need: Need) -> Wanted {
        Wanted { segment: Segment { key: key.to_owned(), ..Segment::default() }, need, may_be_copied: false }
    }

    fn chunk(key: &str, index: u64) -> Wanted {
        wanted(key, Need::Upload { index })
    }

    fn blob(key: &str, index: u64) -> Wanted {
        wanted(key, Need::Blob { index, proposed_wall_ms: 0 })
    }

    fn start_all(backlog: &mut Backlog) -> Vec<String> {
        from_fn(|| backlog.start_next()).map(|wanted| wanted.segment.key).collect()
    }

    #[test]
    fn the_archive_waits_for_a_chunk_only_from_its_commit_on() {
        let mut backlog = Backlog::after(10);
        backlog.add_page(vec![chunk("slow", 11), blob("small", 13)], 14);
        assert_eq!(start_all(&mut backlog), ["small", "slow"]);
        assert_eq!(backlog.archive_limit(), 12);

        backlog.remove("small");
        assert_eq!(backlog.archive_limit(), 14);

        backlog.add_page(vec![blob("slow", 16), blob("later", 17), blob("slow", 18)], 20);
        assert_eq!(start_all(&mut backlog), ["later"]);
        backlog.remove("later");
        assert_eq!(backlog.archive_limit(), 15);
        assert!(backlog.is_drained_to(10) && !backlog.is_drained_to(11));

        backlog.remove("slow");
        assert_eq!(backlog.archive_limit(), 20);
        assert!(backlog.is_drained_to(20) && !backlog.is_drained_to(21));
    }

    #[test]
    fn open_uploads_leave_copies_for_blobs_and_the_backlog_is_bounded() {
        let mut backlog = Backlog::after(0);
        backlog.add_page((0..OBJECTS_MAX).map(|number| chunk(&format!("chunk {number}"), 1)).collect(), 1);
        assert!(!backlog.has_room());
        assert_eq!(start_all(&mut backlog).len(), UPLOAD_COPIES);

        backlog.add_page((0..COPIES).map(|number| blob(&format!("blob {number}"), 2)).collect(), 2);
        let started = start_all(&mut backlog);
        assert_eq!(started.len(), COPIES - UPLOAD_COPIES);
        assert!(started.iter().all(|key| key.starts_with("blob")), "{started:?}");
    }

    #[test]
    fn a_lost_object_holds_the_archive_until_its_loss_is_recorded() {
        let mut backlog = Backlog::after(0);
        backlog.add_page(vec![blob("lost", 2)], 3);
        assert_eq!(start_all(&mut backlog), ["lost"]);
        backlog.record_failure("lost");
        assert!(backlog.has_failures());

        backlog.record_loss("lost", Bytes::from("list"));
        assert!(!backlog.has_failures() && backlog.start_next().is_none());
        assert_eq!(backlog.losses(), (vec!["lost".to_owned()], Losses::from([Bytes::from("list")])));
        assert_eq!(backlog.archive_limit(), 1);

        backlog.remove("lost");
        assert_eq!(backlog.archive_limit(), 3);
    }
}
