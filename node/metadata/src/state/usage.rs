//! Counters of the bytes in each repository and namespace. They exist from feature level 4 on. After the upgrade to it, each tick
//! counts some of the older links.
//!
//! The children and referrers of a deleted image stay until their review. They are `uncounted` meanwhile, so that a delete makes
//! room at once.

use super::apply::Machine;
use super::keys::{Table, key, prefix_end};
use super::levels;
use super::records::{damaged, decode};
use super::repository_trash::trash_path;
use super::tables::TablesError;
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use std::collections::BTreeSet;

/// Number of older links that a tick counts. All other changes wait for it.
pub(super) const COUNTED_PER_TICK: usize = 2_000;

/// The namespaces that contain a repository, from the widest to its own name.
pub fn paths(name: &str) -> impl Iterator<Item = &str> {
    name.match_indices('/').map(|(at, _)| &name[..at]).chain([name])
}

/// True if the blob of a link is part of the usage.
pub(crate) fn is_counted(link: &wire::Link) -> bool {
    link.references > link.uncounted
}

fn signed(bytes: u64) -> i64 {
    0_i64.saturating_add_unsigned(bytes)
}

impl Machine<'_> {
    pub(super) fn usage(&self, path: &str) -> Result<wire::Usage, TablesError> {
        Ok(self.get(&key(Table::Usage, &[path.as_bytes()]))?.unwrap_or_default())
    }

    fn change_usage(&mut self, path: &str, change: impl FnOnce(&mut wire::Usage)) -> Result<(), TablesError> {
        let (record, mut usage) = (key(Table::Usage, &[path.as_bytes()]), self.usage(path)?);
        change(&mut usage);
        if usage == wire::Usage::default() { self.delete(&record) } else { self.put(&record, &usage) }
    }

    /// The path that has the counters of a repository; `None` if it is being drained.
    fn name_of(&self, id: &[u8]) -> Result<Option<String>, TablesError> {
        if let Some(name) = self.tables.get(&key(Table::RepositoryName, &[id]))? {
            return Ok(Some(String::from_utf8_lossy(&name).into_owned()));
        }
        let deleted: Option<wire::Repository> = self.get(&key(Table::Draining, &[id]))?;
        Ok(deleted.and_then(|deleted| deleted.trashed).map(|_| trash_path(id)))
    }

    pub(super) fn size_of(&self, digest: &[u8]) -> Result<u64, TablesError> {
        Ok(self.get::<wire::Blob>(&key(Table::Blob, &[digest]))?.map_or(0, |blob| blob.size))
    }

    /// Adds to the usage of a repository and of the namespaces above it.
    pub(super) fn add_usage(&mut self, id: &[u8], bytes: i64) -> Result<(), TablesError> {
        let Some(name) = (bytes != 0).then(|| self.name_of(id)).transpose()?.flatten() else { return Ok(()) };
        self.add_to_paths(&name, bytes, 0)
    }

    fn add_to_paths(&mut self, name: &str, bytes: i64, loose: i64) -> Result<(), TablesError> {
        self.record_growth(name, bytes)?;
        paths(name).filter(|_| bytes != 0 || loose != 0).try_for_each(|path| {
            self.change_usage(path, |usage| {
                usage.bytes = usage.bytes.saturating_add_signed(bytes);
                usage.loose_bytes = usage.loose_bytes.saturating_add_signed(loose);
                if path == name {
                    usage.own_bytes = usage.own_bytes.saturating_add_signed(bytes);
                    usage.own_loose_bytes = usage.own_loose_bytes.saturating_add_signed(loose);
                }
            })
        })
    }

    /// Gives a path the own counters of a repository that has moved there.
    pub(super) fn give_usage(&mut self, name: &str, former: wire::Usage) -> Result<(), TablesError> {
        self.add_to_paths(name, signed(former.own_bytes), signed(former.own_loose_bytes))?;
        self.change_usage(name, |usage| usage.pulled_wall = former.pulled_wall)
    }

    fn may_have_quota(&self, id: &[u8]) -> Result<bool, TablesError> {
        if self.cluster.retention.as_ref().is_some_and(|retention| retention.guarded_version > 0) {
            return Ok(true);
        }
        let documents_count = levels::LIMITS_OF_DOCUMENTS.applies(&self.cluster) && self.cluster.namespaces.is_some();
        Ok(documents_count && self.namespace_of(&self.repository_by_id(id)?.name)?.guarded_version > 0)
    }

    /// Counts an uploaded blob until a manifest references it, if there may be a quota.
    pub(super) fn record_upload(&mut self, id: &[u8], digest: &[u8]) -> Result<(), TablesError> {
        if self.has_removal_level()
            && self.may_have_quota(id)?
            && let Some(mut link) = self.blob_link(id, digest)?.filter(|link| link.references == 0)
        {
            self.set_loose(id, digest, &mut link, true)?;
            self.put(&key(Table::Link, &[id, digest]), &link)?;
        }
        Ok(())
    }

    /// The caller writes the link.
    pub(super) fn set_loose(
        &mut self,
        id: &[u8],
        digest: &[u8],
        link: &mut wire::Link,
        loose: bool,
    ) -> Result<(), TablesError> {
        if std::mem::replace(&mut link.loose, loose) != loose
            && let Some(name) = self.name_of(id)?
        {
            let size = signed(self.size_of(digest)?);
            self.add_to_paths(&name, 0, if loose { size } else { -size })?;
        }
        Ok(())
    }

    /// Sets the last pull of a repository.
    pub(super) fn note_pull(&mut self, id: &[u8]) -> Result<(), TablesError> {
        let (wall, Some(name)) = (self.cluster.wall, self.name_of(id)?) else { return Ok(()) };
        self.change_usage(&name, |usage| usage.pulled_wall = wall)
    }

    /// The same for an earlier pull, unless a later one is known.
    pub(super) fn record_past_pull(&mut self, id: &[u8], wall: u64) -> Result<(), TablesError> {
        let Some(name) = self.name_of(id)? else { return Ok(()) };
        self.change_usage(&name, |usage| usage.pulled_wall = usage.pulled_wall.max(wall))
    }

    /// Removes the counters of a repository. Call it while it still has its name.
    pub(super) fn drop_usage(&mut self, repository: &wire::Repository) -> Result<(), TablesError> {
        if self.cluster.retention.is_none() {
            return Ok(());
        }
        let own = self.usage(&repository.name)?;
        self.add_to_paths(&repository.name, -signed(own.own_bytes), -signed(own.own_loose_bytes))?;
        self.change_usage(&repository.name, |usage| usage.pulled_wall = 0)
    }

    /// True if the counters include the link with this key.
    fn has_reached(&self, record: &[u8]) -> bool {
        self.cluster.retention.as_ref().is_some_and(|it| it.uncounted.is_empty() || record < &it.uncounted[..])
    }

    /// Writes the link to a blob whose record may not exist yet. Manifests may reference it already.
    pub(super) fn put_new_link(
        &mut self,
        id: &[u8],
        digest: &[u8],
        link: wire::Link,
        size: u64,
    ) -> Result<(), TablesError> {
        let record = key(Table::Link, &[id, digest]);
        self.put(&record, &link)?;
        let counts = is_counted(&link) && self.has_reached(&record);
        self.add_usage(id, if counts { signed(size) } else { 0 })
    }

    /// Writes a link whose counts have changed. Returns the bytes for [`Machine::add_usage`].
    pub(super) fn put_link(
        &mut self,
        (id, digest): (&[u8], &[u8]),
        was_counted: bool,
        mut link: wire::Link,
    ) -> Result<i64, TablesError> {
        let (record, mut bytes) = (key(Table::Link, &[id, digest]), 0);
        if was_counted != is_counted(&link) {
            link.admitted = was_counted && self.removal.is_some_and(|removal| removal.is_admitted);
            if self.has_reached(&record) {
                bytes = signed(self.size_of(digest)?);
            }
        }
        self.put(&record, &link)?;
        Ok(if was_counted { -bytes } else { bytes })
    }

    /// Takes a manifest out of the usage, or puts it back. The caller writes the record.
    pub(super) fn set_uncounted(
        &mut self,
        id: &[u8],
        manifest: &mut wire::Manifest,
        uncounted: bool,
    ) -> Result<(), TablesError> {
        if self.cluster.retention.is_none() || manifest.uncounted == uncounted {
            return Ok(());
        }
        manifest.uncounted = uncounted;
        let mut bytes = 0_i64;
        let change = if uncounted { 1 } else { -1 };
        for digest in &manifest.blobs {
            let Some(link) = self.blob_link(id, digest)? else {
                self.count_missing(id, digest, 0, change)?;
                continue;
            };
            let changed = wire::Link { uncounted: link.uncounted.saturating_add_signed(change), ..link };
            bytes = bytes.saturating_add(self.put_link((id, digest), is_counted(&link), changed)?);
        }
        if !uncounted && self.has_removal_level() {
            self.count_platforms(id, manifest)?;
        }
        self.add_usage(id, bytes)
    }

    /// Growth of the usage by a manifest with these references.
    pub(super) fn added_bytes(&self, id: &[u8], blobs: &[Bytes], children: &[Bytes]) -> Result<u64, TablesError> {
        let mut all: BTreeSet<Bytes> = blobs.iter().cloned().collect();
        for child in children {
            all.extend(self.manifest(id, child)?.into_iter().filter(|child| child.uncounted).flat_map(|it| it.blobs));
        }
        let mut bytes = 0_u64;
        for digest in all {
            if !self.blob_link(id, &digest)?.as_ref().is_some_and(is_counted) {
                bytes = bytes.saturating_add(self.size_of(&digest)?);
            }
        }
        Ok(bytes)
    }

    /// Counts some of the links from before the upgrade.
    pub(super) fn count_older_links(&mut self) -> Result<(), TablesError> {
        if !levels::USAGE_COUNTERS.applies(&self.cluster) {
            return Ok(());
        }
        let (all, since_mono) = (key(Table::Link, &[]), self.cluster.mono);
        let begin =
            || wire::RetentionState { since_mono, uncounted: all.clone().into(), ..wire::RetentionState::default() };
        let start = self.cluster.retention.get_or_insert_with(begin).uncounted.clone();
        if start.is_empty() {
            return Ok(());
        }
        let mut links = self.tables.scan(&start, &prefix_end(&all), COUNTED_PER_TICK + 1)?.into_iter();
        for (entry, value) in links.by_ref().take(COUNTED_PER_TICK) {
            let (id, digest) = entry[1..].split_at_checked(16).ok_or_else(|| damaged("key of a link", &entry))?;
            if is_counted(&decode(&entry, value)?) {
                self.add_usage(id, signed(self.size_of(digest)?))?;
            }
        }
        self.cluster.retention.get_or_insert_default().uncounted = links.next().unwrap_or_default().0.into();
        Ok(())
    }
}
