//! Lists and searches of the web page. Unlike other reads, they may pass many records for a short result.

use super::{RepositoryId, View, text};
use crate::Error;
use crate::state::keys::{self, Table, key, prefix_end, timed};
use crate::state::levels;
use crate::state::records::get;
use flotilla_proto::browse::Order;
use flotilla_proto::oci::{Digest, DigestPrefix, RepositoryName, Tag};
use flotilla_proto::wire::metadata as wire;
use std::collections::BTreeSet;

/// Number of digests with the same beginning after which no further ones are looked for.
const LIKE_MAX: usize = 8;

/// A name in a list.
#[derive(Clone, Debug)]
pub struct Listed {
    /// Name of the repository or tag.
    pub name: String,
    /// Position after which the list continues.
    pub cursor: Vec<u8>,
}

impl Listed {
    /// A name with its position in [`Order::Pushed`].
    pub fn pushed(name: &str, at_wall: u64) -> Self {
        Self { name: name.to_owned(), cursor: [&(!at_wall).to_be_bytes(), name.as_bytes()].concat() }
    }
}

impl View {
    /// The same state, for a search. Its lists of repositories and tags are faster, because they may leave out names that do not
    /// contain `text` in any letter case. The caller must still filter them.
    #[must_use]
    pub fn searching(&self, text: &str) -> Self {
        Self { tables: self.tables.clone(), searched: Some(text.into()) }
    }

    /// True if lists in [`Order::Pushed`] are complete.
    pub fn has_push_order(&self) -> Result<bool, Error> {
        let cluster = self.cluster()?;
        Ok(levels::PUSH_INDEX.applies(&cluster) && cluster.unindexed.is_empty())
    }

    /// At most `limit` repositories after a cursor that begin with `start` and are `wanted`. An order without an index is by name.
    pub fn list_repositories(
        &self,
        order: Order,
        start: &str,
        after: &[u8],
        limit: usize,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Listed>, Error> {
        match order {
            Order::Name | Order::Version | Order::Size | Order::Pulled => {
                self.list(&key(Table::Repository, &[start.as_bytes()]), (1, 0), after, limit, wanted)
            }
            Order::Pushed => self.list(&key(Table::RepositoryPushed, &[]), (1, 8), after, limit, &|name| {
                name.starts_with(start) && wanted(name)
            }),
        }
    }

    /// At most `limit` tags after a cursor that are `wanted`.
    pub fn list_tags(
        &self,
        order: Order,
        repository: RepositoryId,
        after: &[u8],
        limit: usize,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Listed>, Error> {
        let (table, time) = if order == Order::Pushed { (Table::TagPushed, 8) } else { (Table::Tag, 0) };
        let prefix = key(table, &[&repository.0]);
        self.list(&prefix, (prefix.len(), time), after, limit, wanted)
    }

    /// At most `limit` tags that begin with `start` and are `wanted`, by name.
    pub fn tags_with(
        &self,
        repository: RepositoryId,
        start: &str,
        limit: usize,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Listed>, Error> {
        let prefix = key(Table::Tag, &[&repository.0, start.as_bytes()]);
        self.list(&prefix, (prefix.len() - start.len(), 0), &[], limit, wanted)
    }

    /// Lists the keys with a prefix. Each has `fixed` bytes before its cursor, which has `time` bytes before the name.
    fn list(
        &self,
        prefix: &[u8],
        (fixed, time): (usize, usize),
        after: &[u8],
        limit: usize,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Listed>, Error> {
        let (start, mut found) = (keys::after([&prefix[..fixed], after].concat()), Vec::new());
        let searched = self.searched.as_deref().unwrap_or_default();
        self.tables.search_keys(prefix.max(&start), &prefix_end(prefix), searched, &mut |entry| {
            if let Some(name) =
                entry.get(fixed + time..).and_then(text).filter(|name| found.len() < limit && wanted(name))
            {
                found.push(Listed { name: name.to_owned(), cursor: entry[fixed..].to_vec() });
            }
            found.len() < limit
        })?;
        Ok(found)
    }

    /// At most `limit` manifests after `after`, in digest order.
    pub fn manifests(
        &self,
        repository: RepositoryId,
        after: Option<&Digest>,
        limit: usize,
    ) -> Result<Vec<Digest>, Error> {
        let (prefix, mut found) = (key(Table::Manifest, &[&repository.0]), Vec::new());
        let start = keys::after([prefix.clone(), after.map(Digest::to_bytes).unwrap_or_default()].concat());
        self.tables.keys(&start, &prefix_end(&prefix), &mut |entry| {
            found.extend(entry.get(prefix.len()..).and_then(Digest::from_bytes));
            found.len() < limit
        })?;
        Ok(found)
    }

    /// Some of the manifests whose digests begin like this.
    pub fn manifests_like(&self, repository: RepositoryId, prefix: &DigestPrefix) -> Result<Vec<Digest>, Error> {
        self.like(&[Table::Manifest], repository, prefix)
    }

    /// Some of the deleted manifests whose digests begin like this.
    pub fn deleted_like(&self, repository: RepositoryId, prefix: &DigestPrefix) -> Result<Vec<Digest>, Error> {
        self.like(&[Table::Trash], repository, prefix)
    }

    /// Some of the manifests, deleted manifests and blobs whose digests begin like this.
    pub fn digests_like(&self, repository: RepositoryId, prefix: &DigestPrefix) -> Result<Vec<Digest>, Error> {
        self.like(&[Table::Manifest, Table::Trash, Table::Link], repository, prefix)
    }

    fn like(&self, tables: &[Table], repository: RepositoryId, prefix: &DigestPrefix) -> Result<Vec<Digest>, Error> {
        let mut found = Vec::new();
        for (first, last) in prefix.ranges() {
            for table in tables {
                let [first, last] = [first, last].map(|digest| key(*table, &[&repository.0, &digest.to_bytes()]));
                self.tables.keys(&first, &keys::after(last), &mut |entry| {
                    found.extend(entry.get(1 + repository.0.len()..).and_then(Digest::from_bytes));
                    found.len() < LIKE_MAX
                })?;
            }
        }
        found.sort();
        found.dedup();
        Ok(found)
    }

    /// At most `limit` repositories that are `wanted` and have one of [`View::digests_like`], sorted by name.
    pub fn repositories_with(
        &self,
        prefix: &DigestPrefix,
        limit: usize,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<RepositoryName>, Error> {
        let mut found = Vec::new();
        for id in self.candidates_for(prefix.ranges())? {
            if found.len() == limit {
                break;
            }
            let name = self.tables.get(&key(Table::RepositoryName, &[&id.0]))?;
            if let Some(name) = name.as_deref().and_then(text).filter(|name| wanted(name))
                && !self.digests_like(id, prefix)?.is_empty()
            {
                found.extend(name.parse::<RepositoryName>().ok());
            }
        }
        found.sort();
        Ok(found)
    }

    /// The repositories, also deleted ones, that may have a digest from the first to the last of a range. These are all until the
    /// index by digest is complete.
    pub fn candidates_for(
        &self,
        ranges: impl IntoIterator<Item = (Digest, Digest)>,
    ) -> Result<Vec<RepositoryId>, Error> {
        let cluster = self.cluster()?;
        let ranges: Vec<_> = match levels::DIGEST_INDEX.applies(&cluster) && cluster.unlocated.is_empty() {
            true => ranges
                .into_iter()
                .map(|(first, last)| [first, last].map(|digest| key(Table::Location, &[&digest.to_bytes()])))
                .collect(),
            false => [Table::RepositoryName, Table::Draining].map(|table| [key(table, &[]), key(table, &[])]).into(),
        };
        let mut ids = BTreeSet::new();
        for [first, last] in ranges {
            self.tables.keys(&first, &prefix_end(&last), &mut |entry| {
                ids.extend(entry.last_chunk().copied());
                true
            })?;
        }
        Ok(ids.into_iter().map(RepositoryId).collect())
    }

    /// The whole stored record of a tag; `None` if the tag does not exist or is in the trash.
    pub fn tag_record(&self, repository: RepositoryId, tag: &str) -> Result<Option<wire::Tag>, Error> {
        Ok(get(self.tables(), &key(Table::Tag, &[&repository.0, tag.as_bytes()]))?)
    }

    /// Number of repositories that have a blob. Only callers who may see all repositories may learn it.
    pub fn links_of(&self, digest: &Digest) -> Result<u64, Error> {
        let blob: Option<wire::Blob> = get(self.tables(), &key(Table::Blob, &[&digest.to_bytes()]))?;
        Ok(blob.map_or(0, |blob| blob.links))
    }

    /// Manifest to which a deleted tag pointed, if the tag can still be undeleted.
    pub fn deleted_tag(&self, repository: RepositoryId, tag: &Tag) -> Result<Option<Digest>, Error> {
        let record = key(Table::TrashTag, &[&repository.0, tag.as_str().as_bytes()]);
        let (mono, is_paused) = (self.mono()?, self.gc()?.1.mode() != wire::GcMode::On);
        let tag = get::<wire::TrashedTag>(self.tables(), &record)?.filter(|tag| tag.until_mono > mono || is_paused);
        Ok(tag.and_then(|tag| Digest::from_bytes(&tag.digest)))
    }

    /// True if a form of the web UI was submitted recently.
    pub fn is_form_spent(&self, form_id: &[u8]) -> Result<bool, Error> {
        Ok(self.tables.get(&key(Table::SpentForm, &[form_id]))?.is_some())
    }

    /// True if a login has expired, or its user has signed out.
    pub fn has_ended(&self, login: &wire::EndLogin) -> Result<bool, Error> {
        let record = timed(Table::EndedLogin, login.until_mono, &login.login_id);
        Ok(login.until_mono <= self.mono()? || self.tables.get(&record)?.is_some())
    }
}
