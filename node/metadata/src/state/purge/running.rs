//! Decides whether an image that a purge would remove is running. Unlike collection, a purge also looks at deleted tags: a pod that
//! still runs `app:v1` needs an undelete of that tag, and so it needs the image.

use super::each;
use crate::state::{
    holds::Holds,
    keys::{Table, key},
    records::get,
    tables::{Tables, TablesError},
};
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use std::collections::{BTreeMap, BTreeSet};

/// The reports about one repository's deleted tags.
#[derive(Default)]
pub(crate) struct RunningTags {
    names: BTreeSet<Vec<u8>>,
    /// The sources that report them, by the digest that the tag pointed to.
    sources: BTreeMap<Bytes, Vec<String>>,
}

impl RunningTags {
    pub(crate) fn read(tables: &dyn Tables, repository: &wire::Repository) -> Result<Self, TablesError> {
        let id = repository.id.as_ref();
        let mut running = Self::default();
        each(tables, &key(Table::Running, &[repository.name.as_bytes(), b"\0"]), |report, ()| {
            let report = String::from_utf8_lossy(report);
            let Some((tag, source)) = report.split_once('\0') else { return Ok(true) };
            let tag = tag.as_bytes();
            let Some(deleted) = get::<wire::TrashedTag>(tables, &key(Table::TrashTag, &[id, tag]))? else {
                return Ok(true);
            };

            // If the tag exists again, the report is about its new image.
            if tables.get(&key(Table::Tag, &[id, tag]))?.is_none() {
                running.names.insert(tag.to_vec());
                running.sources.entry(deleted.digest).or_default().push(source.to_owned());
            }
            Ok(true)
        })?;
        Ok(running)
    }

    pub(super) fn contains(&self, tag: &[u8]) -> bool {
        self.names.contains(tag)
    }

    /// The sources that report a live or deleted manifest in any way: by its digest, by a tag, or by a deleted tag.
    pub(crate) fn sources(
        &self,
        holds: &Holds<'_>,
        digest: &[u8],
        manifest: &wire::Manifest,
    ) -> Result<Vec<String>, TablesError> {
        let mut sources = holds.sources(digest, manifest, None)?;
        sources.extend(self.sources.get(digest).into_iter().flatten().cloned());
        sources.sort_unstable();
        sources.dedup();
        Ok(sources)
    }
}
