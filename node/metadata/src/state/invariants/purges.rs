//! The indexes that purges read.

use super::{Check, Checked, Index, each, each_pair};
use crate::state::levels;
use crate::state::{
    keys::{Table, key},
    records::get,
    trash_index::{INDEXED, entries_of},
};
use flotilla_proto::wire::metadata as wire;

impl Check<'_> {
    /// After an upgrade, these indexes may still lack the records from `unindexed_trash` on.
    pub(super) fn trash_index(&mut self) -> Checked {
        let tables = self.tables;
        let cluster: wire::Cluster = get(tables, &key(Table::Cluster, &[]))?.unwrap_or_default();
        let [mut uses, mut condemned] = [Table::TrashUse, Table::CondemnedOf].map(Index::of);
        for table in INDEXED.into_iter().filter(|_| levels::TRASH_INDEX.applies(&cluster)) {
            let index = if table == Table::Condemned { &mut condemned } else { &mut uses };
            each_pair(tables, table, &[], |fields, value| {
                let record = key(table, &[fields]);
                let may_lack = !cluster.unindexed_trash.is_empty() && record >= cluster.unindexed_trash;
                for entry in entries_of(&record, value)? {
                    if !may_lack || tables.get(&entry)?.is_some() {
                        self.wants(index, &[&entry[1..]])?;
                    }
                }
                Ok(())
            })?;
        }
        self.mirrors(&uses)?;
        self.mirrors(&condemned)
    }

    pub(super) fn removed(&mut self) -> Checked {
        let mut index = Index::of(Table::RemovedOf);
        each(self.tables, Table::Removed, &[], |number, removed: wire::Removed| {
            self.wants(&mut index, &[&removed.digest, number])
        })?;
        self.mirrors(&index)
    }
}
