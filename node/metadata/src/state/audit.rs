//! Marks of the nodes' audit logs. Each node keeps those of all others, so lines that are missing at the end of a log are noticed.

use super::apply::{Applied, Machine, UNSUPPORTED, is_id};
use super::keys::{Table, key};
use super::records::{decode, scan};
use super::tables::TablesError;
use crate::Outcome;
use flotilla_proto::wire::metadata as wire;

/// Maximum number of logs with a mark. Beyond that, the log whose mark is the oldest loses it.
const LOGS_MAX: usize = 1_000;
/// Length of a hash in bytes.
const HASH_BYTES: usize = 32;
/// Maximum length of a node's name in bytes.
const NODE_BYTES_MAX: usize = 256;

impl Machine<'_> {
    pub(super) fn mark_audit(&mut self, command: &wire::MarkAudit) -> Applied {
        let wire::MarkAudit { log_id, line, hash, node } = command.clone();
        if !is_id(&log_id) || hash.len() != HASH_BYTES || node.len() > NODE_BYTES_MAX {
            return Ok(UNSUPPORTED);
        }
        let record = key(Table::AuditMark, &[&log_id]);
        let before: Option<wire::AuditMark> = self.get(&record)?;
        let is_later = before.as_ref().is_none_or(|before| before.line < line);
        if before.is_none() {
            self.make_room_for_mark()?;
        }
        if is_later {
            self.put(&record, &wire::AuditMark { line, hash, node, at_wall: self.cluster.wall })?;
        }
        Ok(Outcome::Done(wire::Done { count: u64::from(is_later) }))
    }

    fn make_room_for_mark(&mut self) -> Result<(), TablesError> {
        let marks = scan(&*self.tables, Table::AuditMark, &[], LOGS_MAX)?;
        if marks.len() < LOGS_MAX {
            return Ok(());
        }
        let mut oldest: Option<(u64, Vec<u8>)> = None;
        for (entry, value) in marks {
            let at_wall = decode::<wire::AuditMark>(&entry, value)?.at_wall;
            if oldest.as_ref().is_none_or(|(oldest, _)| at_wall < *oldest) {
                oldest = Some((at_wall, entry));
            }
        }
        oldest.map_or(Ok(()), |(_, entry)| self.delete(&entry))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Command, MetadataStore as _, local::LocalStore};
    use bytes::Bytes;

    fn mark(store: &LocalStore, log: u128, line: u64) -> Outcome {
        let (log_id, hash) = (Bytes::copy_from_slice(&log.to_be_bytes()), Bytes::from(vec![line as u8; HASH_BYTES]));
        let mark = wire::MarkAudit { log_id, line, hash, node: "a".to_owned() };
        store.apply(Command::MarkAudit(mark)).expect("applied")
    }

    #[test]
    fn the_last_known_line_of_each_log_stays() {
        let store = LocalStore::default();
        let done = |count| Outcome::Done(wire::Done { count });
        let line = |log: u128| store.view().unwrap().audit_mark(&log.to_be_bytes()).unwrap().map(|mark| mark.line);
        assert_eq!((mark(&store, 1, 5), mark(&store, 1, 4), mark(&store, 2, 1)), (done(1), done(0), done(1)));
        assert_eq!((line(1), line(2), line(3)), (Some(5), Some(1), None));
        let short = wire::MarkAudit { log_id: Bytes::from_static(&[1; 16]), ..wire::MarkAudit::default() };
        assert_eq!(store.apply(Command::MarkAudit(short)).expect("applied"), UNSUPPORTED);
    }

    #[test]
    fn the_number_of_marks_is_limited() {
        let store = LocalStore::default();
        for log in 0..=LOGS_MAX as u128 {
            mark(&store, log, 1);
        }
        let marks = scan(&*store.snapshot(), Table::AuditMark, &[], usize::MAX).expect("read");
        assert_eq!(marks.len(), LOGS_MAX);
    }
}
