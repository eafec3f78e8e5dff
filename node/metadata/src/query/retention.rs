//! Queries of usage, pulls, the histories of tags, and the runs of retention.

use super::{Error, RepositoryId, Table, View, damaged, decode, get, key, keys, prefix_end, scan, state};
use flotilla_proto::oci::{Digest, Tag};
use flotilla_proto::wire::metadata as wire;
use std::collections::{BTreeMap, BTreeSet};

/// Number of indexes of a manifest that [`View::unreferenced_without`] reads.
const PARENTS_MAX: usize = 100;

impl View {
    /// Counters of a path.
    pub fn usage(&self, path: &str) -> Result<wire::Usage, Error> {
        Ok(get(self.tables(), &key(Table::Usage, &[path.as_bytes()]))?.unwrap_or_default())
    }

    /// True if [`View::usage`] includes all images.
    pub fn has_usage(&self) -> Result<bool, Error> {
        Ok(self.cluster()?.retention.is_some_and(|retention| retention.uncounted.is_empty()))
    }

    /// Replicated time of the last recorded pull of a manifest or of one that it lists.
    pub fn last_pull(&self, repository: RepositoryId, manifest: &wire::Manifest) -> Result<Option<u64>, Error> {
        Ok(state::last_pull(self.tables(), &repository.0, manifest)?)
    }

    /// Earlier targets of a tag, newest first.
    pub fn history(&self, repository: RepositoryId, tag: &Tag) -> Result<Vec<wire::Tag>, Error> {
        let record = key(Table::TagHistory, &[&repository.0, tag.as_str().as_bytes()]);
        Ok(get::<wire::TagHistory>(self.tables(), &record)?.unwrap_or_default().former)
    }

    /// At most `limit` tags after `after` with their records, in byte order.
    pub fn tag_records(&self, id: RepositoryId, after: &str, limit: usize) -> Result<Vec<(String, wire::Tag)>, Error> {
        let prefix = key(Table::Tag, &[&id.0]);
        let found =
            self.tables.scan(&keys::after([&prefix, after.as_bytes()].concat()), &prefix_end(&prefix), limit)?;
        let name = |entry: &[u8]| String::from_utf8_lossy(&entry[prefix.len()..]).into_owned();
        found.into_iter().map(|(entry, value)| Ok((name(&entry), decode(&entry, value)?))).collect()
    }

    /// The runs of retention with their numbers, oldest first. A new one removes those that have left the trash.
    pub fn runs(&self) -> Result<Vec<(u64, wire::Run)>, Error> {
        let number =
            |entry: &[u8]| keys::split_timed(entry).map(|(number, _)| number).ok_or_else(|| damaged("run", entry));
        let all = scan(self.tables(), Table::Run, &[], usize::MAX)?.into_iter();
        all.map(|(entry, value)| Ok((number(&entry)?, decode(&entry, value)?))).collect()
    }

    /// One retention run; `None` if it never existed or its record was removed.
    pub fn run(&self, number: u64) -> Result<Option<wire::Run>, Error> {
        Ok(get(self.tables(), &key(Table::Run, &[&number.to_be_bytes()]))?)
    }

    /// Replicated time at which the first tag of a run leaves the trash; `None` if none is there.
    pub fn run_kept_until(&self, run: u64) -> Result<Option<u64>, Error> {
        let first = scan(self.tables(), Table::RunTag, &[&run.to_be_bytes()], 1)?.pop();
        Ok(first.and_then(|(entry, _)| Some(u64::from_be_bytes(*keys::split_timed(&entry)?.1.first_chunk()?))))
    }

    /// Blobs of the usage that only the manifests `going` reference, with their sizes. Adds the manifests that only they list, if
    /// these have no tags or `lose_tags`. Stops after about `limit` references.
    pub fn unreferenced_without(
        &self,
        id: RepositoryId,
        going: &mut BTreeSet<Digest>,
        lose_tags: &BTreeSet<Digest>,
        limit: usize,
    ) -> Result<Vec<(Digest, u64)>, Error> {
        let (mut next, mut references, mut counted) = (Vec::from_iter(going.iter().copied()), BTreeMap::new(), 0);
        while let Some(digest) = next.pop().filter(|_| counted < limit) {
            let manifest = self.manifest(id, &digest)?.unwrap_or_default();
            counted += manifest.blobs.len() + manifest.children.len();
            for blob in manifest.blobs.iter().filter_map(|blob| Digest::from_bytes(blob)) {
                *references.entry(blob).or_insert(0) += u64::from(!manifest.uncounted);
            }
            for child in manifest.children.iter().filter_map(|child| Digest::from_bytes(child)) {
                let is_listed = self.parents(id, &child, PARENTS_MAX)?.iter().any(|index| !going.contains(index));
                let has_tag = !lose_tags.contains(&child) && !self.tags_of(id, &child, None, 1)?.is_empty();
                if !is_listed && !has_tag && going.insert(child) {
                    next.push(child);
                }
            }
        }
        let mut blobs = Vec::new();
        for (digest, count) in references.into_iter().filter(|(_, count)| *count > 0) {
            if self.link(id, &digest)?.is_some_and(|link| link.references == count + link.uncounted) {
                blobs.extend(self.blob_anywhere(&digest)?.map(|blob| (digest, blob.size)));
            }
        }
        Ok(blobs)
    }
}
