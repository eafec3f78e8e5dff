use super::super::keys::{Table, key};
use super::super::locations::{LOCATED, location};
use super::super::pushes::{repository_entry, tag_entry};
use super::super::records::get;
use super::{Check, Checked, Index, walk::each};
use crate::state::levels;
use flotilla_proto::wire::metadata as wire;

impl Check<'_> {
    /// Checks the index by digest. After an upgrade, it may still lack the records from `unlocated` on.
    pub(super) fn locations(&mut self) -> Checked {
        let tables = self.tables;
        let cluster: wire::Cluster = get(tables, &key(Table::Cluster, &[]))?.unwrap_or_default();
        let mut index = Index::of(Table::Location);
        for table in LOCATED.into_iter().filter(|_| levels::DIGEST_INDEX.applies(&cluster)) {
            each(tables, table, &[], |fields, (): ()| {
                let record = key(table, &[fields]);
                let entry = location(&record);
                let may_lack = !cluster.unlocated.is_empty() && record >= cluster.unlocated;
                if may_lack && tables.get(&entry)?.is_none() { Ok(()) } else { self.wants(&mut index, &[&entry[1..]]) }
            })?;
        }
        self.mirrors(&index)
    }

    /// Checks the indexes by the time of the last push. After an upgrade, they may still lack the records from `unindexed` on.
    pub(super) fn pushes(&mut self) -> Checked {
        let tables = self.tables;
        let cluster: wire::Cluster = get(tables, &key(Table::Cluster, &[]))?.unwrap_or_default();
        let [mut repositories, mut tags] = [Table::RepositoryPushed, Table::TagPushed].map(Index::of);
        let mut check = |index: &mut Index, record: Vec<u8>, entry: Vec<u8>| {
            let may_lack = !cluster.unindexed.is_empty() && record >= cluster.unindexed;
            if may_lack && tables.get(&entry)?.is_none() { Ok(()) } else { self.wants(index, &[&entry[1..]]) }
        };
        if levels::PUSH_INDEX.applies(&cluster) {
            each(tables, Table::Repository, &[], |name, repository| {
                check(&mut repositories, key(Table::Repository, &[name]), repository_entry(&repository))
            })?;
            each(tables, Table::Tag, &[], |fields, tag| {
                let (id, name) = fields.split_at_checked(16).unwrap_or_default();
                check(&mut tags, key(Table::Tag, &[fields]), tag_entry(id, name, &tag))
            })?;
        }
        self.mirrors(&repositories)?;
        self.mirrors(&tags)
    }
}
