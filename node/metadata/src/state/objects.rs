//! Objects of the blob store and the segment lists that refer to them.
//!
//! A segment is an object that holds part of a blob; each request of an upload writes one. Every object key contains
//! the incarnation, a random value chosen when the cluster first uses a store. It separates the cluster's objects from
//! those of an earlier use of that store.

use super::apply::{Applied, Machine, UNSUPPORTED, is_id};
use super::keys::{Table, key, segment, split_timed, timed};
use super::mutant::Mutant;
use super::records::{damaged, decode, scan};
use super::tables::TablesError;
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::metadata::{START_DELETE_MAX, WORK_MAX};
use flotilla_proto::wire::metadata as wire;
use wire::object::State;

/// Segment of a command; `None` if it is absent or empty.
pub(super) fn carried(segment: Option<&wire::Segment>) -> Option<&wire::Segment> {
    segment.filter(|segment| segment.length > 0 && !segment.key.is_empty())
}

impl Machine<'_> {
    /// True if the object key is recorded.
    pub(super) fn knows_object(&self, key_text: &str) -> Result<bool, TablesError> {
        Ok(self.tables.get(&key(Table::Object, &[key_text.as_bytes()]))?.is_some())
    }

    /// Adds segment `n` to a list and records its object as live.
    pub(super) fn append(&mut self, list: &[u8], n: u32, item: &wire::Segment) -> Result<(), TablesError> {
        self.put(&segment(list, n), item)?;
        let live = wire::Object { state: Some(State::Live(Bytes::copy_from_slice(list))) };
        self.put(&key(Table::Object, &[item.key.as_bytes()]), &live)
    }

    /// Replaces the older checksums of a segment, if it still is the object from which the new ones were computed.
    pub(super) fn set_checksums(&mut self, command: &wire::SetChecksums) -> Applied {
        if !is_id(&command.segment_list) || command.crcs.is_empty() {
            return Ok(UNSUPPORTED);
        }
        let record = segment(&command.segment_list, command.number);
        let found = self.get::<wire::Segment>(&record)?.filter(|item| item.key == command.key && item.crcs.is_empty());
        let Some(item) = found else { return Ok(Outcome::Done(wire::Done { count: 0 })) };
        self.put(&record, &wire::Segment { blocks: Bytes::new(), crcs: command.crcs.clone(), ..item })?;
        Ok(Outcome::Done(wire::Done { count: 1 }))
    }

    /// Returns the outcome of a rejected command. No list will ever contain its segment, so the object is marked for deletion.
    pub(super) fn reject(&mut self, segment: Option<&wire::Segment>, outcome: Outcome) -> Applied {
        if let Some(segment) = carried(segment) {
            self.discard(&segment.key)?;
        }
        Ok(outcome)
    }

    pub(super) fn discard_object(&mut self, command: &wire::DiscardObject) -> Applied {
        let Some(segment) = command.segment.as_ref().filter(|segment| !segment.key.is_empty()) else {
            return Ok(UNSUPPORTED);
        };
        let count = u64::from(self.discard(&segment.key)?);
        Ok(Outcome::Done(wire::Done { count }))
    }

    /// Marks an unrecorded object for deletion. Returns false if the key is already recorded; its state does not change then.
    pub(super) fn discard(&mut self, key_text: &str) -> Result<bool, TablesError> {
        let unknown = !self.knows_object(key_text)?;
        if unknown {
            self.put_deleting(key_text)?;
        }
        Ok(unknown)
    }

    fn put_deleting(&mut self, key_text: &str) -> Result<(), TablesError> {
        let deleting = wire::Object { state: Some(State::Deleting(wire::Deleting { tries: 0 })) };
        self.put(&key(Table::Object, &[key_text.as_bytes()]), &deleting)?;
        self.mark(&key(Table::Deleting, &[key_text.as_bytes()]))
    }

    /// Queues a segment list that was never readable. `StartDelete` deletes it without a delay.
    pub(super) fn list_to_garbage(&mut self, list: &[u8], segments: u32) -> Result<(), TablesError> {
        if segments == 0 {
            return Ok(());
        }
        let garbage = wire::GarbageList { next: 0, segments };
        self.put(&timed(Table::Garbage, self.cluster.mono, list), &garbage)
    }

    /// Condemns the segment list of a removed or replaced blob. Clients may still be reading its objects, so they are deleted
    /// after a delay. This is final: a later commit of the digest uses its own segments. The breaker does not
    /// count a list that is `admitted`.
    pub(super) fn condemn_list(&mut self, digest: &[u8], blob: &wire::Blob, admitted: bool) -> Result<(), TablesError> {
        let wire::Blob { segments, size: bytes, .. } = *blob;
        if segments == 0 || self.give_back(&blob.segment_list)? {
            return Ok(());
        }
        let digest = Bytes::copy_from_slice(digest);
        let condemned = match admitted && !self.has_removal_level() {
            true => wire::CondemnedList { segments, digest, ..Default::default() },
            false => wire::CondemnedList { segments, next: 0, bytes, digest, admitted },
        };
        let record = timed(Table::Condemned, self.cluster.mono, &blob.segment_list);
        self.put(&record, &condemned)?;
        self.add_to_index(&record).map(drop)
    }

    pub(super) fn start_delete(&mut self, command: &wire::StartDelete) -> Applied {
        let limit = command.limit.min(START_DELETE_MAX);
        let mut left = limit;
        while left > 0 && self.delete_garbage(&mut left)? {}
        while left > 0 && self.delete_condemned(&mut left)? {}
        Ok(Outcome::Done(wire::Done { count: u64::from(limit - left) }))
    }

    /// Removes segments from the oldest garbage list and marks their objects for deletion. Returns false if there is no such
    /// list.
    fn delete_garbage(&mut self, left: &mut u32) -> Result<bool, TablesError> {
        let Some((entry, value)) = scan(&*self.tables, Table::Garbage, &[], 1)?.pop() else { return Ok(false) };
        let mut garbage: wire::GarbageList = decode(&entry, value)?;
        let (_, list) = split_timed(&entry).ok_or_else(|| damaged("key of a garbage list", &entry))?;
        garbage.next = self.take_off(list, garbage.next, garbage.segments, left)?;
        match garbage.next < garbage.segments {
            true => self.put(&entry, &garbage)?,
            false => self.delete(&entry)?,
        }
        Ok(true)
    }

    /// Like [`Self::delete_garbage`], for the oldest condemned list. Returns false also if clients may still be reading it, or
    /// if collection is paused, for example by the breaker.
    fn delete_condemned(&mut self, left: &mut u32) -> Result<bool, TablesError> {
        let oldest = scan(&*self.tables, Table::Condemned, &[], 1)?.pop();
        let Some((entry, value)) = oldest.filter(|_| self.collects()) else { return Ok(false) };
        let mut condemned: wire::CondemnedList = decode(&entry, value)?;
        let (at, list) = split_timed(&entry).ok_or_else(|| damaged("key of a condemned list", &entry))?;
        let due = at.saturating_add(self.delays().delete_ms) <= self.cluster.mono;
        if !due || condemned.next == 0 && !condemned.admitted && !self.admit(at, condemned.bytes)? {
            return Ok(false);
        }
        if condemned.next == 0 {
            self.remember_copy(&condemned.digest, list)?;
        }
        condemned.next = self.take_off(list, condemned.next, condemned.segments, left)?;
        match condemned.next < condemned.segments {
            true => self.put(&entry, &condemned)?,
            false => self.drop_condemned(&entry)?,
        }
        Ok(true)
    }

    /// Deletes the record of a condemned list.
    pub(super) fn drop_condemned(&mut self, record: &[u8]) -> Result<(), TablesError> {
        self.remove_from_index(record)?;
        self.delete(record)
    }

    /// Removes at most `left` segments from a list, starting with `next`, and marks their objects for deletion. Returns the
    /// number of the next segment.
    pub(super) fn take_off(
        &mut self,
        list: &[u8],
        mut next: u32,
        segments: u32,
        left: &mut u32,
    ) -> Result<u32, TablesError> {
        while *left > 0 && next < segments {
            let record = segment(list, next);
            let item: wire::Segment = self.get(&record)?.ok_or_else(|| damaged("segment of a dead list", &record))?;
            self.delete(&record)?;
            self.put_deleting(&item.key)?;
            next += 1;
            *left -= 1;
        }
        Ok(next)
    }

    pub(super) fn deletes_done(&mut self, command: &wire::DeletesDone) -> Applied {
        if command.keys.len() > WORK_MAX {
            return Ok(UNSUPPORTED);
        }
        let mut count = 0;
        for key_text in &command.keys {
            let record = key(Table::Object, &[key_text.as_bytes()]);
            let object: Option<wire::Object> = self.get(&record)?;
            let asked = matches!(object, Some(wire::Object { state: Some(State::Deleting(_)) }));
            if asked || self.broken(Mutant::DeletesDoneUnasked) {
                self.delete(&record)?;
                self.delete(&key(Table::Deleting, &[key_text.as_bytes()]))?;
                count += 1;
            }
        }
        Ok(Outcome::Done(wire::Done { count }))
    }
}
