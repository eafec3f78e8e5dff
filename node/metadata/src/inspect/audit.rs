use super::super::state::keys::Table;
use super::super::state::records::{damaged, decode, scan};
use super::super::{Error, View};
use crate::clock;
use flotilla_proto::{admin::AuditMark, wire::metadata as wire};

/// Maximum number of marks in one answer. The state has no more.
const MARKS_MAX: usize = 1_000;

impl View {
    /// Last known line of each audit log.
    pub fn audit_marks(&self) -> Result<Vec<AuditMark>, Error> {
        let marks = scan(self.tables(), Table::AuditMark, &[], MARKS_MAX)?.into_iter().map(|(entry, value)| {
            let wire::AuditMark { line, hash, node, at_wall } = decode(&entry, value)?;
            let log = entry.get(1..).ok_or_else(|| damaged("audit log", &entry))?;
            let (log, hash, time) = (hex::encode(log), hex::encode(hash), clock::rfc3339(at_wall));
            Ok(AuditMark { log, number: line, hash, node, time })
        });
        marks.collect()
    }
}
