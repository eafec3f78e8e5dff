use super::{FORMAT, FRAME_BYTES_MAX, hash_pairs, push_pair, secrets};
use crate::{
    storage::tables::{Database, Position, ReadTables, io_error, unseal},
    types::{Vote, log_id_to_wire, stored_membership_to_wire, vote_to_wire},
};
use bytes::Bytes;
use flotilla_metadata::state::{
    keys::{Table, key},
    records,
};
use flotilla_proto::oci::{Algorithm, Hasher};
use flotilla_proto::wire::{
    cluster::{SnapshotChunk, SnapshotFooter, SnapshotFrame, SnapshotHeader, snapshot_chunk::Part},
    metadata as meta,
};
use std::{io, sync::Arc};

/// One consistent state with its metadata, read in the same transaction. It keeps old pages from being reused, so hold it for one
/// transfer only.
#[derive(Clone)]
pub struct SnapshotView {
    pub(in crate::storage) tables: Arc<ReadTables>,
    pub(crate) position: Position,
    cluster_id: String,
}

impl SnapshotView {
    pub(crate) fn open(database: Arc<Database>, cluster_id: &str) -> io::Result<Self> {
        let txn = database.begin_read()?;
        let position = Position::load(&txn)?;
        Ok(Self { tables: Arc::new(ReadTables::new(database, &txn)?), position, cluster_id: cluster_id.to_owned() })
    }

    pub(in crate::storage) fn database(&self) -> &Arc<Database> {
        &self.tables.database
    }

    /// Size of all pairs with their overhead, but without the free space in their pages.
    pub(crate) fn live_bytes(&self) -> io::Result<u64> {
        self.tables.live_bytes()
    }

    /// SHA-256 over all pairs in key order, each as u32 key length, key, u32 value length, value (big-endian).
    pub fn hash(&self) -> io::Result<[u8; 32]> {
        hash_pairs(&self.tables)
    }

    /// Messages for a peer: header, frames, footer. `vote` is the sender's vote. Each step reads from disk and compresses.
    pub fn chunks(&self, vote: &Vote) -> io::Result<Chunks> {
        let header = SnapshotHeader {
            vote: Some(vote_to_wire(vote)),
            last_log_id: self.position.applied.as_ref().map(log_id_to_wire),
            membership: Some(stored_membership_to_wire(&self.position.membership)),
            format: FORMAT,
            cluster_id: self.cluster_id.clone(),
            history: Some(self.position.history.to_wire()),
        };
        let pairs = self.tables.iter()?;
        let sum = Some(Hasher::new(Algorithm::Sha256));
        Ok(Chunks { header: Some(header), pairs, left_over: Vec::new(), sum, sent: 0, erases: false })
    }

    /// The same messages for an archive: secrets are overwritten with zeros.
    pub(crate) fn archived_chunks(&self) -> io::Result<Chunks> {
        Ok(Chunks { erases: true, ..self.chunks(&Vote::new(0, 0))? })
    }

    /// The cluster's record in this state.
    pub(crate) fn cluster(&self) -> io::Result<meta::Cluster> {
        let cluster = records::get(&*self.tables, &key(Table::Cluster, &[])).map_err(io::Error::other)?;
        Ok(cluster.unwrap_or_default())
    }
}

/// Messages of one transfer. Ends after the footer or the first error.
pub struct Chunks {
    header: Option<SnapshotHeader>,
    pairs: redb::OwnedRange<&'static [u8], &'static [u8]>,
    /// Pair that did not fit into the previous frame.
    left_over: Vec<u8>,
    /// `None` once the footer has been returned.
    sum: Option<Hasher>,
    sent: u64,
    /// True for an archive, which must not contain secrets.
    erases: bool,
}

impl Chunks {
    fn frame(&mut self) -> io::Result<Option<SnapshotFrame>> {
        let mut raw = std::mem::take(&mut self.left_over);
        let mut pairs = u64::from(!raw.is_empty());
        for pair in &mut self.pairs {
            let (key, value) = pair.map_err(io_error)?;
            let (key, value) = (key.value(), value.value());
            let record = unseal(key, value)?; // never send a damaged record
            let erased = if self.erases { secrets::erase(key, record)? } else { None };
            let value = erased.as_deref().unwrap_or(value);
            if !raw.is_empty() && raw.len() + key.len() + value.len() + 8 > FRAME_BYTES_MAX {
                push_pair(&mut self.left_over, key, value)?;
                break;
            }
            push_pair(&mut raw, key, value)?;
            pairs += 1;
        }
        if raw.is_empty() {
            return Ok(None);
        }
        if let Some(sum) = &mut self.sum {
            sum.update(&raw);
        }
        self.sent += pairs;
        let payload = Bytes::from(lz4_flex::block::compress(&raw));
        let raw_length = u32::try_from(raw.len()).map_err(io::Error::other)?;
        Ok(Some(SnapshotFrame { crc32: crc32fast::hash(&payload), payload, pairs, raw_length }))
    }
}

impl Iterator for Chunks {
    type Item = io::Result<SnapshotChunk>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(header) = self.header.take() {
            return Some(Ok(SnapshotChunk { part: Some(Part::Header(header)) }));
        }
        self.sum.as_ref()?;
        let part = match self.frame() {
            Ok(Some(frame)) => Part::Frame(frame),
            Ok(None) => {
                let sha256 = self.sum.take()?.finish();
                Part::Footer(SnapshotFooter { pairs: self.sent, sha256: Bytes::copy_from_slice(sha256.raw()) })
            }
            Err(error) => {
                self.sum = None;
                return Some(Err(error));
            }
        };
        Some(Ok(SnapshotChunk { part: Some(part) }))
    }
}
