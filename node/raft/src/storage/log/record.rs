//! Format of the log's records on disk: our own protobuf messages, each preceded by its length as a big-endian u32 and the CRC-32
//! of these four bytes. Without this checksum, a damaged length would look like an incomplete record at the end.

use super::Delay;
use crate::{
    storage::disk::Begun,
    types::{LogId, TypeConfig, Vote, log_id_from_wire, log_id_to_wire, vote_from_wire, vote_to_wire},
};
use bytes::Bytes;
use flotilla_proto::wire::cluster as wire;
use openraft::storage::IOFlushed;
use prost::Message as _;
use raft_log::codeq::{Decode, Encode};
use std::{fmt, io};

/// Largest size of the message in a record, in bytes. A larger length means damage.
const MESSAGE_BYTES_MAX: u32 = 64 << 20;

/// Types for the `raft-log` crate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Types;

impl raft_log::Types for Types {
    type LogId = StoredLogId;
    type LogPayload = Payload;
    type Vote = StoredVote;
    type Callback = Flushed;
    type UserData = Payload;

    fn log_index(log_id: &StoredLogId) -> u64 {
        log_id.0.index
    }

    fn payload_size(payload: &Payload) -> u64 {
        payload.0.len() as u64
    }
}

/// A log id, stored as our own message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct StoredLogId(pub(super) LogId);

impl Encode for StoredLogId {
    fn encode<W: io::Write>(&self, writer: W) -> io::Result<usize> {
        write_message(writer, &log_id_to_wire(&self.0).encode_to_vec())
    }
}

impl Decode for StoredLogId {
    fn decode<R: io::Read>(reader: R) -> io::Result<Self> {
        Ok(Self(log_id_from_wire(&wire::LogId::decode(read_message(reader)?)?)))
    }
}

/// A vote, stored as our own message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd)]
pub(super) struct StoredVote(pub(super) Vote);

impl Encode for StoredVote {
    fn encode<W: io::Write>(&self, writer: W) -> io::Result<usize> {
        write_message(writer, &vote_to_wire(&self.0).encode_to_vec())
    }
}

impl Decode for StoredVote {
    fn decode<R: io::Read>(reader: R) -> io::Result<Self> {
        let vote = wire::Vote::decode(read_message(reader)?)?;
        Ok(Self(vote_from_wire(Some(&vote))?))
    }
}

/// An encoded `wire::cluster::Entry`.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Payload(pub(super) Bytes);

/// Prints only the size, because entries may contain secrets.
impl fmt::Debug for Payload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Payload({} bytes)", self.0.len())
    }
}

impl Encode for Payload {
    fn encode<W: io::Write>(&self, writer: W) -> io::Result<usize> {
        write_message(writer, &self.0)
    }
}

impl Decode for Payload {
    fn decode<R: io::Read>(reader: R) -> io::Result<Self> {
        read_message(reader).map(Self)
    }
}

/// Callback for a completed flush. `raft-log` calls it after the fsync, in the order of the writes.
pub(super) struct Flushed {
    pub(super) to: IOFlushed<TypeConfig>,
    /// Dropped once the write is answered.
    pub(super) sync: Begun,
    /// See `Config::delay`.
    pub(super) delay: Option<Delay>,
}

impl raft_log::Callback for Flushed {
    fn send(self, result: io::Result<()>) {
        let Self { to, sync, delay } = self;
        let answer = move || {
            to.io_completed(result);
            drop(sync);
        };
        match delay {
            Some(Delay(delay)) => delay(Box::new(answer)),
            None => answer(),
        }
    }
}

fn write_message<W: io::Write>(mut writer: W, message: &[u8]) -> io::Result<usize> {
    let length = u32::try_from(message.len()).ok().filter(|length| *length <= MESSAGE_BYTES_MAX);
    let length = length.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "log record too large"))?;
    let length = length.to_be_bytes();
    writer.write_all(&length)?;
    writer.write_all(&crc32fast::hash(&length).to_be_bytes())?;
    writer.write_all(message)?;
    Ok(8 + message.len())
}

fn read_message<R: io::Read>(mut reader: R) -> io::Result<Bytes> {
    let (mut length, mut check) = ([0; 4], [0; 4]);
    reader.read_exact(&mut length)?;
    reader.read_exact(&mut check)?;
    if u32::from_be_bytes(check) != crc32fast::hash(&length) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "log record with a damaged length"));
    }
    let length = u32::from_be_bytes(length);
    if length > MESSAGE_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "log record with an impossible length"));
    }
    let mut message = vec![0; length as usize];
    reader.read_exact(&mut message)?;
    Ok(Bytes::from(message))
}
