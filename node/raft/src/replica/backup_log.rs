//! The archive as a witness of the true history. It has only committed entries, so a log that ends before it is behind, and a log
//! with other committed entries has diverged. `disk_check` asks it before a node votes, and `offline::Survivor` before a recovery.

use super::{
    archive::{has_awaited, without_secrets},
    validate,
};
use crate::{
    error::Error,
    storage::log::LogStore,
    types::{Entry, LogId, Vote, entry_from_wire, log_id_from_wire},
};
use async_trait::async_trait;
use flotilla_proto::admin::Remedy;
use flotilla_proto::wire::{
    cluster::{self as wire, entry::Payload},
    metadata::{self as meta, command::Kind},
};
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use prost::Message as _;
use std::{fmt::Debug, io, sync::Arc};

/// Number of committed entries that are compared. One is not enough: the first entry of a leader is the same in every history.
const COMPARED: u64 = 8;
/// Size of the entries that are written to the log at once, in bytes.
const BATCH_BYTES: usize = 8 << 20;

/// The blob store, as a node with metadata asks it at its start.
#[async_trait]
pub trait BackupLog: Debug + Send + Sync {
    /// Checks that the cluster with the record `store` may use the blob store, and opens its archive. `None` if there is no
    /// archive.
    async fn consult(&self, store: &meta::Store) -> Result<Option<Testimony>, Objection>;

    /// Fails, with the reason to wait, if another process runs this cluster. Takes seconds.
    async fn ensure_alone(&self, store: &meta::Store) -> Result<(), String>;
}

/// The remedies for a node whose store belongs to a later cluster.
pub(crate) const IF_REPLACED: [Remedy; 3] = [Remedy::Decide, Remedy::YieldStore, Remedy::TakeStore];
/// The remedies for disks that the archive cannot continue.
pub(crate) const IF_DIVERGED: [Remedy; 3] = [Remedy::Decide, Remedy::YieldStore, Remedy::KeepDisks];

/// Reason why a node must not start Raft.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Objection {
    /// The store does not answer. The node waits.
    Away(String),
    /// It may pass, or an operator may decide. The node waits.
    Wait(String),
    /// Another cluster has replaced this one. The node waits for an operator.
    Replaced(String),
    /// The configuration is wrong. The node ends.
    Fail(String),
}

/// Archived entries without secrets, in order and without gaps. They end after the first error.
pub type Entries = BoxStream<'static, Result<wire::Entry, Unread>>;

/// The archived history of a cluster.
pub struct Testimony {
    /// The last entry. Parts of its id that are not known are 0.
    pub end: wire::LogId,
    /// Reads the entries after an index.
    pub entries: Box<dyn Fn(u64) -> Entries + Send + Sync>,
}

impl Testimony {
    /// Joins two archives of the same history. Wherever one ends or fails, the other one continues if it can.
    pub fn joined(self, other: Self) -> Self {
        let end = if other.end.index > self.end.index { other.end } else { self.end };
        let archives = Arc::new([self, other]);
        let entries = move |after: u64| {
            let reader =
                JoinedReader { current: (archives[0].entries)(after), archives: archives.clone(), side: 0, after };
            stream::try_unfold(reader, JoinedReader::next).boxed()
        };
        Self { end, entries: Box::new(entries) }
    }
}

struct JoinedReader {
    archives: Arc<[Testimony; 2]>,
    /// The position in `archives` of the one that `current` reads.
    side: usize,
    current: Entries,
    /// Index of the last entry that was returned.
    after: u64,
}

impl JoinedReader {
    async fn next(mut self) -> Result<Option<(wire::Entry, Self)>, Unread> {
        let mut next = self.current.next().await;
        if !matches!(next, Some(Ok(_))) {
            self.side = 1 - self.side;
            self.current = (self.archives[self.side].entries)(self.after);
            next = match self.current.next().await {
                Some(Ok(entry)) => Some(Ok(entry)),
                failure => next.or(failure),
            };
        }

        self.after += 1;
        Ok(next.transpose()?.map(|entry| (entry, self)))
    }
}

/// Reason why an archived entry cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unread {
    /// The store does not answer.
    Away(String),
    /// The entry has expired, or its object is missing or damaged.
    Lacks {
        /// Description.
        reason: String,
        /// Index after which the archive has entries again, if it is known.
        until: Option<u64>,
    },
}

/// Relation of a log to the archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The log has all archived entries.
    Current,
    /// The log lacks the archived entries after this index.
    Behind(u64),
    /// The log has committed another entry than the archive, at this index or before.
    Diverged(u64),
}

/// Reason why a log was not compared with the archive, or not completed from it.
#[derive(Debug)]
pub enum Failure {
    /// The archive could not be read.
    Archive(Unread),
    /// The log could not be read or written.
    Local(Error),
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self::Local(Error::Io("the log could not be compared with the archive", error))
    }
}

/// True if a log that ends with `last` may have the entry `end`.
pub fn reaches(last: Option<LogId>, end: LogId) -> bool {
    last.is_some_and(|last| last.index >= end.index && last.leader_id >= end.leader_id)
}

/// `applied`, if the state has this entry from a snapshot, and the log has not been purged up to it yet.
async fn overtaken(log: &mut LogStore, applied: Option<LogId>) -> io::Result<Option<LogId>> {
    let purged = log.get_log_state().await?.last_purged_log_id;
    let Some(applied) = applied.filter(|_| applied > purged) else { return Ok(None) };
    let logged = log.entry(applied.index)?.and_then(|entry| entry.log_id).as_ref().map(log_id_from_wire);
    Ok((logged != Some(applied)).then_some(applied))
}

/// Compares `log` with the archive. `applied` is the last entry in the state.
pub async fn examine(log: &LogStore, applied: Option<LogId>, archive: &Testimony) -> Result<Finding, Failure> {
    let (mut log, end) = (log.clone(), log_id_from_wire(&archive.end));
    let committed = log.read_committed().await?.max(applied).unwrap_or(log_id_from_wire(&wire::LogId::default()));
    let (purged, last) = match overtaken(&mut log, applied).await? {
        Some(applied) => (Some(applied), Some(applied)),
        None => log.get_log_state().await.map(|state| (state.last_purged_log_id, state.last_log_id))?,
    };
    // Terms never fall within one history.
    let (term, end_term) = (committed.leader_id.term, end.leader_id.term);
    if committed.index >= end.index && term < end_term
        || committed.index <= end.index && term > end_term && end_term > 0
    {
        return Ok(Finding::Diverged(committed.index.min(end.index)));
    }
    let top = end.index.min(last.map_or(0, |id| id.index));
    let mut at = top.min(committed.index).saturating_sub(COMPARED).max(purged.map_or(0, |id| id.index));
    let (mut entries, mut same) = ((archive.entries)(at), committed.index);
    while at < top {
        let theirs = match entries.next().await {
            Some(Ok(entry)) => entry,
            Some(Err(Unread::Lacks { until: Some(until), .. })) if until > at => {
                (at, entries) = (until, (archive.entries)(until));
                continue;
            }
            Some(Err(Unread::Lacks { .. })) | None => break,
            Some(Err(away)) => return Err(Failure::Archive(away)),
        };
        at += 1;
        if log.entry(at)?.map(without_secrets).transpose()?.is_none_or(|ours| ours == theirs) {
            same = same.max(at);
        } else if at <= committed.index || last >= Some(end) && end_term > 0 {
            return Ok(Finding::Diverged(at));
        } else {
            // Entries of a leader that was replaced before it could commit them.
            return Ok(Finding::Behind(same));
        }
    }
    Ok(if reaches(last, end) { Finding::Current } else { Finding::Behind(same) })
}

/// True if `log`, which has diverged, may have committed a push or a deletion that the archive lacks.
pub(crate) async fn has_own_changes(log: &LogStore, applied: Option<LogId>, archive: &Testimony) -> io::Result<bool> {
    let committed = log.clone().read_committed().await?.max(applied).map_or(0, |id| id.index);
    for index in (1..=committed).rev() {
        let Some(ours) = log.entry(index)?.map(without_secrets).transpose()? else { break };
        // The archive has all earlier changes if it has the last one.
        if has_awaited(&ours) {
            return Ok((archive.entries)(index - 1).next().await != Some(Ok(ours)));
        }
    }
    Ok(false)
}

/// Replaces the entries of `log` after the index `after` by those of the archive, as a leader would. Returns the last index.
/// openraft must not use the log. After a failure, the log has some of the entries, which does no harm.
pub async fn complete(log: &LogStore, applied: Option<LogId>, after: u64, archive: &Testimony) -> Result<u64, Failure> {
    let (mut log, mut entries, mut last) = (log.clone(), (archive.entries)(after).fuse(), after);
    loop {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(entry) = entries.next().await
        {
            let entry = entry.map_err(Failure::Archive)?;
            bytes += entry.encoded_len();
            batch.push(usable(entry)?);
        }
        let Some(id) = batch.last().map(|entry| entry.log_id) else { break };
        let kept = log.entry(last)?.and_then(|entry| entry.log_id).as_ref().map(log_id_from_wire).max(applied);
        if kept >= batch.first().map(|entry| entry.log_id) {
            let reason = format!("their histories differ from entry {last} or earlier");
            return Err(Failure::Archive(Unread::Lacks { reason, until: None }));
        }
        let vote = Vote { leader_id: id.leader_id, committed: true };
        if log.read_vote().await? < Some(vote) {
            log.save_vote(&vote).await?;
        }
        if last == after {
            log.truncate_after(Some(LogId { index: after, ..id })).await?;
            if let Some(applied) = overtaken(&mut log, applied).await? {
                log.purge(applied).await?;
            }
        }
        log.append_durably(batch).await?;
        log.save_committed(Some(id)).await?;
        last = id.index;
    }
    if last < archive.end.index {
        let reason = format!("the archive lacks the log entries {} to {}", last + 1, archive.end.index);
        return Err(Failure::Archive(Unread::Lacks { reason, until: None }));
    }
    Ok(last)
}

/// An archived entry for the log. Keys of tokens get new secrets: the archive has zeros, with which anybody could sign.
fn usable(mut entry: wire::Entry) -> Result<Entry, Failure> {
    if let Some(Payload::Normal(bytes)) = &mut entry.payload {
        validate::batch(bytes).map_err(|_| Failure::Local(Error::Newer("the archive".to_owned())))?;
        let (mut batch, mut has_keys) = (meta::Batch::decode(bytes.clone()).map_err(io::Error::other)?, false);
        for operation in &mut batch.operations {
            if let Some(meta::Command { kind: Some(Kind::AddTokenKey(key)) }) = &mut operation.command {
                key.secret = key.secret.iter().map(|_| rand::random::<u8>()).collect();
                has_keys = true;
            }
        }
        if has_keys {
            *bytes = batch.encode_to_vec().into();
        }
    }
    Ok(entry_from_wire(entry).map_err(io::Error::from)?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::log::Config;
    use bytes::Bytes;
    use flotilla_proto::metadata::{batch_of, operation, secret::is_erased};

    /// Entries from index 1 on. Each is a term, and a number that tells entries of one term apart.
    fn entries(history: &[(u64, u8)]) -> Vec<wire::Entry> {
        let entry = |(index, (term, content)): (u64, &(u64, u8))| {
            let (key_id, secret) = (Bytes::from(vec![*content; 16]), Bytes::from_static(&[7; 32]));
            let add = Kind::AddTokenKey(meta::AddTokenKey { key_id, secret, rotate_ms: 0, keep_ms: 1 });
            let payload = Some(Payload::Normal(batch_of(operation(Bytes::new(), 1, add)).encode_to_vec().into()));
            wire::Entry { log_id: Some(wire::LogId { term: *term, node_id: 1, index }), payload }
        };
        (1..).zip(history).map(entry).collect()
    }

    /// An archive whose entries up to the index `expired` are gone.
    fn archive(history: &[(u64, u8)], expired: u64) -> Testimony {
        let all: Vec<_> = entries(history).into_iter().map(|entry| without_secrets(entry).unwrap()).collect();
        let end = all.last().unwrap().log_id.unwrap();
        let entries = move |after: u64| match after < expired {
            true => stream::iter([Err(Unread::Lacks { reason: String::new(), until: Some(expired) })]).boxed(),
            false => stream::iter(all.clone().into_iter().skip(after as usize).map(Ok)).boxed(),
        };
        Testimony { end, entries: Box::new(entries) }
    }

    async fn log_of(history: &[(u64, u8)], committed: usize) -> (LogStore, tempfile::TempDir) {
        let dir = tempfile::tempdir().unwrap();
        let mut log = LogStore::open(dir.path(), Config::default()).unwrap();
        let all: Vec<Entry> = entries(history).into_iter().map(|entry| entry_from_wire(entry).unwrap()).collect();
        let committed = all[committed - 1].log_id;
        log.append_durably(all).await.unwrap();
        log.save_committed(Some(committed)).await.unwrap();
        (log, dir)
    }

    const TRUE: [(u64, u8); 4] = [(1, 0), (1, 0), (2, 0), (2, 0)];

    #[tokio::test]
    async fn a_log_is_current_behind_or_diverged() {
        for (history, committed, expired, expected, what) in [
            (&TRUE[..], 2, 0, Finding::Current, "the same"),
            (&[(1, 0), (1, 0), (2, 0), (2, 0), (3, 0)], 5, 0, Finding::Current, "ahead"),
            (&TRUE[..2], 1, 0, Finding::Behind(2), "a prefix"),
            (&TRUE[..2], 1, 2, Finding::Behind(1), "its last entry cannot be compared"),
            (&[(1, 0), (1, 0), (1, 0), (1, 0), (1, 0)], 2, 0, Finding::Behind(2), "entries that were never committed"),
            (&[(1, 0), (1, 9), (2, 0), (2, 0)], 4, 1, Finding::Diverged(2), "another entry with the same id"),
            (&[(1, 0), (1, 0), (3, 0)], 3, 4, Finding::Diverged(3), "a later term at an earlier index"),
            (&[(1, 0), (1, 0), (3, 0)], 2, 0, Finding::Diverged(3), "it would win an election"),
        ] {
            let (log, _dir) = log_of(history, committed).await;
            assert_eq!(examine(&log, None, &archive(&TRUE, expired)).await.unwrap(), expected, "{what}");
        }
    }

    #[tokio::test]
    async fn a_log_is_completed_from_two_archives_that_each_have_a_part() {
        for (first, second) in
            [(archive(&TRUE[..2], 0), archive(&TRUE, 2)), (archive(&TRUE, 3), archive(&TRUE[..3], 0))]
        {
            let (log, _dir) = log_of(&TRUE[..1], 1).await;
            assert_eq!(complete(&log, None, 1, &first.joined(second)).await.unwrap(), 4);
        }

        let (log, _dir) = log_of(&TRUE[..1], 1).await;
        let with_hole = archive(&TRUE[..2], 0).joined(archive(&TRUE, 3));
        assert!(matches!(complete(&log, None, 1, &with_hole).await, Err(Failure::Archive(Unread::Lacks { .. }))));
    }

    #[tokio::test]
    async fn a_completed_log_has_the_archived_entries_with_new_secrets() {
        let (mut log, _dir) = log_of(&[(1, 0), (1, 0), (1, 9)], 2).await;
        assert!(matches!(complete(&log, None, 2, &archive(&TRUE, 3)).await, Err(Failure::Archive(_))));
        assert!(log.entry(3).unwrap().is_some(), "nothing is removed if nothing replaces it");
        assert_eq!(complete(&log, None, 2, &archive(&TRUE, 0)).await.unwrap(), 4);
        assert_eq!(examine(&log, None, &archive(&TRUE, 0)).await.unwrap(), Finding::Current);
        assert_eq!(log.read_vote().await.unwrap().map(|vote| vote.leader_id.term), Some(2));
        let Some(Payload::Normal(batch)) = log.entry(4).unwrap().unwrap().payload else { panic!("no batch") };
        let command = meta::Batch::decode(batch).unwrap().operations.remove(0).command.unwrap();
        assert!(
            matches!(command.kind, Some(Kind::AddTokenKey(key)) if key.secret.len() == 32 && !is_erased(&key.secret))
        );
    }
}
