//! Compares the committed entries of two logs. This also works if their histories have no mark in common.

use crate::{
    replica::{archive::without_secrets, opened::Opened},
    storage::log::LogStore,
    types::{LogId, log_id_from_wire, log_id_to_wire},
};
use flotilla_proto::wire::cluster as wire;
use openraft::storage::RaftLogStorage as _;
use prost::Message as _;
use std::io;

/// Checksum of an entry.
fn fingerprint(entry: wire::Entry) -> io::Result<wire::Fingerprint> {
    let index = entry.log_id.map_or(0, |id| id.index);
    Ok(wire::Fingerprint { index, crc32: crc32fast::hash(&without_secrets(entry)?.encode_to_vec()) })
}

/// The committed part of a log.
pub(crate) struct Committed<'a> {
    log: &'a LogStore,
    pub last: Option<LogId>,
    /// Of the last entry. `None` if the log does not have it; after a snapshot it may still have entries that were never committed.
    pub fingerprint: Option<wire::Fingerprint>,
}

impl<'a> Committed<'a> {
    pub(crate) async fn of(opened: &'a Opened) -> io::Result<Self> {
        let log = &opened.log;
        let applied = *opened.state.applied().borrow();
        let last = log.clone().read_committed().await?.max(applied);
        let id = last.as_ref().map(log_id_to_wire).unwrap_or_default();
        let entry = log.entry(id.index)?.filter(|entry| entry.log_id == Some(id));
        Ok(Self { log, last, fingerprint: entry.map(fingerprint).transpose()? })
    }

    /// True if it has the entry of another node, false if it has another one at this index. `None` if it has neither.
    pub(crate) fn has(&self, theirs: Option<wire::Fingerprint>) -> Option<bool> {
        let theirs = theirs.filter(|theirs| self.fingerprint.is_some_and(|ours| theirs.index <= ours.index))?;
        Some(fingerprint(self.log.entry(theirs.index).ok()??).ok()? == theirs)
    }

    /// True if the node that gave `answer` has committed the same entries, as far as both logs reach.
    pub(crate) fn agrees_with(&self, answer: &wire::CompareResponse) -> Option<bool> {
        // Within one history, the order of the leaders is that of the entries.
        let ids = self.last.zip(answer.committed.as_ref().map(log_id_from_wire));
        let is_crossed = ids.is_some_and(|(ours, theirs)| ours.cmp(&theirs) != ours.index.cmp(&theirs.index));
        [is_crossed.then_some(false), answer.has_same_entry, self.has(answer.fingerprint)].into_iter().flatten().min()
    }
}
