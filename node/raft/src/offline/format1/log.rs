//! Reads a log of format 1. Its records are those of `log::record`, without the checksum after each length.

use crate::{
    storage::{
        dir::if_exists,
        log::tail::{self, Loss},
    },
    types::{Entry, LogId, Vote, entry_from_wire, log_id_from_wire, vote_from_wire},
};
use flotilla_proto::wire::cluster as wire;
use prost::Message as _;
use raft_log::{
    RaftLogAction, RaftLogRecord, WALRecord,
    codeq::{Decode, Encode},
};
use std::{fs, io, io::Read as _, path::Path, sync::mpsc::SyncSender};

/// The end of a log.
#[derive(Default)]
pub(super) struct Log {
    /// Entries after those of the state, without gaps.
    pub(super) entries: Vec<Entry>,
    pub(super) vote: Option<Vote>,
    /// Damage. An incomplete last record is none: it was never acknowledged.
    pub(super) loss: Option<Loss>,
}

/// Reads the log in `dir` up to its first damage. `applied` is the last entry of the state.
pub(super) fn read(dir: &Path, applied: Option<LogId>) -> io::Result<Log> {
    let (files, mut log) = (if_exists(tail::files(dir))?.unwrap_or_default(), Log::default());
    let first = applied.map_or(0, |id| id.index + 1);
    for (number, path) in files.iter().enumerate() {
        // A file has about 64 MiB at most.
        let bytes = fs::read(path)?;
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            let at = bytes.len() - rest.len();
            let Ok(record) = RaftLogRecord::<Types>::decode(&mut rest) else {
                let later =
                    files[number + 1..].iter().map(|file| Ok(file.metadata()?.len())).sum::<io::Result<u64>>()?;
                let is_damage = later > 0 || tail::next_record::<Types>(&bytes[at..]).is_some();
                let bytes = (bytes.len() - at) as u64 + later;
                log.loss = is_damage.then(|| Loss { path: path.clone(), at: at as u64, bytes });
                return log.without_gaps(first);
            };
            log.add(record, applied)?;
        }
    }
    log.without_gaps(first)
}

impl Log {
    fn add(&mut self, record: RaftLogRecord<Types>, applied: Option<LogId>) -> io::Result<()> {
        let vote = |vote: &Message| io::Result::Ok(vote_from_wire(Some(&wire::Vote::decode(vote.0.as_slice())?))?);
        match record {
            WALRecord::Checkpoint(state) => self.vote = state.vote().map(vote).transpose()?,
            WALRecord::Action(RaftLogAction::SaveVote(saved)) => self.vote = Some(vote(&saved)?),
            WALRecord::Action(RaftLogAction::Append(id, entry)) => {
                // After a snapshot, the log may still have later entries of an earlier leader.
                let id = id.log_id()?;
                if applied.is_none_or(|applied| id.index > applied.index && id > applied) {
                    self.entries.push(entry_from_wire(wire::Entry::decode(entry.0.as_slice())?)?);
                }
            }
            WALRecord::Action(RaftLogAction::TruncateAfter(last)) => {
                let last = last.map(|id| id.log_id()).transpose()?;
                self.entries.retain(|entry| last.is_some_and(|last| entry.log_id.index <= last.index));
            }
            WALRecord::Action(RaftLogAction::Commit(_) | RaftLogAction::PurgeUpto(_)) => {}
        }
        Ok(())
    }

    fn without_gaps(self, first: u64) -> io::Result<Self> {
        match (first..).zip(&self.entries).find(|(index, entry)| entry.log_id.index != *index) {
            Some((index, _)) => Err(io::Error::new(io::ErrorKind::InvalidData, format!("the log lacks entry {index}"))),
            None => Ok(self),
        }
    }
}

/// Types for the `raft-log` crate, which only decodes records here.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Types;

impl raft_log::Types for Types {
    type LogId = Message;
    type LogPayload = Message;
    type Vote = Message;
    type Callback = SyncSender<io::Result<()>>;
    type UserData = Message;

    fn log_index(log_id: &Message) -> u64 {
        log_id.log_id().map_or(0, |id| id.index)
    }

    fn payload_size(payload: &Message) -> u64 {
        payload.0.len() as u64
    }
}

/// An encoded protobuf message, after its length as a big-endian u32.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Message(Vec<u8>);

impl Message {
    fn log_id(&self) -> io::Result<LogId> {
        Ok(log_id_from_wire(&wire::LogId::decode(self.0.as_slice())?))
    }
}

impl Encode for Message {
    fn encode<W: io::Write>(&self, _: W) -> io::Result<usize> {
        Err(io::Error::other("format 1 is only read"))
    }
}

impl Decode for Message {
    fn decode<R: io::Read>(mut reader: R) -> io::Result<Self> {
        let (mut length, mut message) = ([0; 4], Vec::new());
        reader.read_exact(&mut length)?;
        let length = u64::from(u32::from_be_bytes(length));
        if length > 64 << 20 || reader.take(length).read_to_end(&mut message)? as u64 != length {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        Ok(Self(message))
    }
}
