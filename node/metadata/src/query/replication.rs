//! Queries of the replication rules.

use super::state::{replication::synced_tag_key, sites};
use super::{Error, Table, View, decode, get, key, prefix_end, scan};
use flotilla_proto::oci::Reference;
use flotilla_proto::wire::metadata as wire;
use sha2::{Digest as _, Sha256};
use std::collections::BTreeMap;

impl View {
    /// The name of this cluster among sites. A restore does not change it.
    pub fn site_id(&self) -> Result<String, Error> {
        let wire::Cluster { origin, store, .. } = self.cluster()?;
        let first = if origin.is_empty() { store.unwrap_or_default().cluster_id } else { origin };
        Ok(Self::site_id_of(&first))
    }

    /// The id of the site that was founded by the cluster with this id.
    pub fn site_id_of(founder: &str) -> String {
        hex::encode(&Sha256::digest(founder)[..6])
    }

    /// This site's part in each replication rule, whether the rule is its own or another site's.
    pub fn pairings(&self) -> Result<Vec<wire::Pairing>, Error> {
        Ok(sites::pairings(self.tables())?)
    }

    /// This site's part in one replication rule. `id` is that of the pairing, not the name of the rule.
    pub fn pairing(&self, id: &str) -> Result<Option<wire::Pairing>, Error> {
        Ok(get(self.tables(), &key(Table::Pairing, &[id.as_bytes()]))?)
    }

    /// True if this site follows another one that it can take over from.
    pub fn is_standby(&self, repository: &str) -> Result<bool, Error> {
        Ok(sites::homes_of(self.tables(), repository)?.iter().any(|home| home.failover))
    }

    /// The last removal of a tag or manifest, or of its whole repository.
    pub fn tombstone(&self, repository: &str, reference: &Reference) -> Result<Option<wire::Tombstone>, Error> {
        let read = |item: &[u8]| get::<wire::Tombstone>(self.tables(), &sites::tombstone_key(repository, item));
        let own = match reference {
            Reference::Tag(tag) => read(tag.as_str().as_bytes())?,
            Reference::Digest(digest) => read(&digest.to_bytes())?,
        };
        Ok(own.into_iter().chain(read(&[])?).max_by_key(|tombstone| tombstone.number))
    }

    /// The record of a rule.
    pub fn replication(&self, rule: &str) -> Result<Option<wire::Replication>, Error> {
        Ok(get(self.tables(), &key(Table::Replication, &[rule.as_bytes()]))?)
    }

    /// All rules that have a record, by name.
    pub fn replications(&self) -> Result<Vec<(String, wire::Replication)>, Error> {
        let all = scan(self.tables(), Table::Replication, &[], usize::MAX)?.into_iter();
        all.map(|(entry, value)| Ok((String::from_utf8_lossy(&entry[1..]).into_owned(), decode(&entry, value)?)))
            .collect()
    }

    /// A tag as a rule last saw it at both sides.
    pub fn synced_tag(&self, rule: &str, repository: &str, tag: &str) -> Result<Option<wire::SyncedTag>, Error> {
        Ok(get(self.tables(), &synced_tag_key(rule, repository, tag))?)
    }

    /// The same for all tags of a repository, by name.
    pub fn synced_tags(&self, rule: &str, repository: &str) -> Result<BTreeMap<String, wire::SyncedTag>, Error> {
        let prefix = synced_tag_key(rule, repository, "");
        let mut tags = BTreeMap::new();
        for (entry, value) in self.tables.scan(&prefix, &prefix_end(&prefix), usize::MAX)? {
            tags.insert(String::from_utf8_lossy(&entry[prefix.len()..]).into_owned(), decode(&entry, value)?);
        }
        Ok(tags)
    }

    /// All tasks of a rule, by repository and item. The leader limits their number.
    pub fn tasks(&self, rule: &str) -> Result<Vec<wire::TaskChange>, Error> {
        let mut tasks = Vec::new();
        for (entry, value) in scan(self.tables(), Table::Task, &[rule.as_bytes(), b"\0"], usize::MAX)? {
            let rest = String::from_utf8_lossy(&entry[rule.len() + 2..]);
            let (repository, item) = rest.split_once('\0').unwrap_or_default();
            tasks.push(wire::TaskChange {
                repository: repository.to_owned(),
                item: item.to_owned(),
                task: Some(decode(&entry, value)?),
            });
        }
        Ok(tasks)
    }
}
