//! Links make blobs visible in repositories. A link that no manifest references has a lease. After the end of the lease it may
//! be collected. A blob is removed with its last link.

use super::apply::{Applied, Machine, UNSUPPORTED};
use super::blobs::BLOB_UNKNOWN;
use super::keys::{Table, key, queued, split_queued};
use super::mutant::Mutant;
use super::purge::is_hidden;
use super::records::damaged;
use super::tables::TablesError;
use super::usage::is_counted;
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};
use wire::EventKind;

impl Machine<'_> {
    pub(super) fn blob_link(&self, repository_id: &[u8], digest: &[u8]) -> Result<Option<wire::Link>, TablesError> {
        self.get(&key(Table::Link, &[repository_id, digest]))
    }

    /// Links the blob to a repository, or renews the lease of the existing link. Returns the repository. The caller writes
    /// `blob`.
    pub(super) fn link(
        &mut self,
        name: &str,
        new_id: &Bytes,
        digest: &[u8],
        blob: &mut wire::Blob,
    ) -> Result<wire::Repository, TablesError> {
        let mut repository = self.repository_or_new(name, new_id)?;
        if let Some(link) = self.blob_link(&repository.id, digest)? {
            self.renew(&repository.id, digest, link)?;
            return Ok(repository);
        }
        let mut link = self.take_missing(&repository.id, digest)?;
        if link.references == 0 {
            link.eligible_mono = self.lease_end();
            self.mark(&queued(Table::LinkDue, link.eligible_mono, &repository.id, digest))?;
        }
        self.put_new_link(&repository.id, digest, link, blob.size)?;
        self.locate(Table::Link, &repository.id, digest)?;
        blob.links += 1;
        repository.links += 1;
        repository.bytes = repository.bytes.saturating_add(blob.size);
        self.put_repository(&repository)?;
        Ok(repository)
    }

    /// Renews the lease of a link without references if it ends within the promised time, or if a purge has hidden the link.
    /// Returns true if it was renewed.
    fn renew(&mut self, repository: &[u8], digest: &[u8], link: wire::Link) -> Result<bool, TablesError> {
        if link.references > 0 || !self.must_renew(link.eligible_mono) && !is_hidden(&link) {
            return Ok(false);
        }
        self.delete(&queued(Table::LinkDue, link.eligible_mono, repository, digest))?;
        let eligible_mono = self.lease_end();
        self.mark(&queued(Table::LinkDue, eligible_mono, repository, digest))?;
        self.put(&key(Table::Link, &[repository, digest]), &wire::Link { eligible_mono, ..link })?;
        Ok(true)
    }

    /// Adds `change` to the reference counts of a manifest's links. The first reference removes a link from the queue. When the
    /// last one is removed, the link is queued for the grace period.
    pub(super) fn count_references(
        &mut self,
        repository: &[u8],
        manifest: &wire::Manifest,
        change: i64,
    ) -> Result<(), TablesError> {
        let mut bytes = 0_i64;
        for digest in &manifest.blobs {
            let uncounted = if manifest.uncounted { change } else { 0 };
            let Some(before) = self.blob_link(repository, digest)? else {
                self.count_missing(repository, digest, change, uncounted)?;
                continue;
            };
            let mut link = wire::Link {
                references: before.references.saturating_add_signed(change),
                uncounted: before.uncounted.saturating_add_signed(uncounted),
                held_mono: before.held_mono.max(self.removal.map_or(0, |removal| removal.until_mono)),
                ..before
            };
            if before.references == 0 && link.references > 0 {
                self.delete(&queued(Table::LinkDue, link.eligible_mono, repository, digest))?;
                link.eligible_mono = 0;
                self.set_loose(repository, digest, &mut link, false)?;
            } else if before.references > 0 && link.references == 0 {
                link.eligible_mono = self.lease_end().max(link.held_mono);
                self.mark(&queued(Table::LinkDue, link.eligible_mono, repository, digest))?;
            }
            bytes = bytes.saturating_add(self.put_link((repository, digest), is_counted(&before), link)?);
        }
        self.add_usage(repository, bytes)
    }

    /// Changes the counts of a blob that manifests reference, but the repository does not have.
    pub(super) fn count_missing(
        &mut self,
        repository: &[u8],
        digest: &[u8],
        references: i64,
        uncounted: i64,
    ) -> Result<(), TablesError> {
        let record = key(Table::Missing, &[repository, digest]);
        let before: wire::Link = self.get(&record)?.unwrap_or_default();
        let counts =
            before.references.checked_add_signed(references).zip(before.uncounted.checked_add_signed(uncounted));
        match counts.ok_or_else(|| damaged("link of a manifest's blob", &record))? {
            (0, _) => self.delete(&record),
            (references, uncounted) => {
                self.put(&record, &wire::Link { references, uncounted, ..wire::Link::default() })
            }
        }
    }

    /// Link for a blob that the repository gets now, with the references that manifests already have to it.
    fn take_missing(&mut self, repository: &[u8], digest: &[u8]) -> Result<wire::Link, TablesError> {
        let record = key(Table::Missing, &[repository, digest]);
        let missing: Option<wire::Link> = self.get(&record)?;
        if missing.is_some() {
            self.delete(&record)?;
        }
        Ok(missing.unwrap_or_default())
    }

    pub(super) fn touch_links(&mut self, command: &wire::TouchLinks) -> Applied {
        if command.digests.len() > WORK_MAX {
            return Ok(UNSUPPORTED);
        }
        let Some(repository) = self.repository(&command.repository)? else {
            return Ok(Outcome::RepositoryUnknown(wire::RepositoryUnknown {}));
        };
        let mut touched = wire::LinksTouched::default();
        for digest in &command.digests {
            match self.blob_link(&repository.id, digest)? {
                Some(link) if !is_hidden(&link) && self.usable_blob(digest)?.is_some() => {
                    touched.renewed += u64::from(self.renew(&repository.id, digest, link)?);
                }
                Some(_) | None => touched.missing.push(digest.clone()),
            }
        }
        Ok(Outcome::LinksTouched(touched))
    }

    pub(super) fn delete_blob_link(&mut self, command: &wire::DeleteBlobLink) -> Applied {
        let digest = command.digest.as_ref();
        let Some(mut repository) = self.repository(&command.repository)? else {
            return Ok(Outcome::RepositoryUnknown(wire::RepositoryUnknown {}));
        };
        let Some(link) = self.blob_link(&repository.id, digest)? else { return Ok(BLOB_UNKNOWN) };
        if link.references > 0 {
            return Ok(Outcome::BlobReferenced(wire::BlobReferenced { references: link.references }));
        }
        self.drop_link(&mut repository, digest, link)?;
        self.put_repository(&repository)?;
        let deleted = wire::Event { digest: command.digest.clone(), ..wire::Event::default() };
        self.add_event(EventKind::DeleteBlob, &repository, deleted)?;
        Ok(Outcome::Done(wire::Done { count: 1 }))
    }

    /// Removes links that have no references and whose lease has ended. Checks every link again, because it may have changed
    /// since the proposal.
    pub(super) fn collect(&mut self, command: &wire::Collect) -> Applied {
        if command.links.len() > WORK_MAX {
            return Ok(UNSUPPORTED);
        }
        let before = (self.cluster.blobs, self.cluster.blob_bytes);
        let mut links = 0;
        if self.collects() {
            for (repository, digest) in self.to_collect(command)? {
                let Some(link) = self.blob_link(&repository, &digest)? else { continue };
                let referenced = link.references > 0 && !self.broken(Mutant::CollectReferenced);
                if referenced || link.eligible_mono > self.cluster.mono {
                    continue;
                }
                let mut repository = self.repository_by_id(&repository)?;
                self.drop_link(&mut repository, &digest, link)?;
                self.put_repository(&repository)?;
                let deleted = wire::Event { digest, ..wire::Event::default() };
                self.add_event(EventKind::DeleteBlob, &repository, deleted)?;
                links += 1;
            }
        }
        let (blobs, bytes) = (before.0 - self.cluster.blobs, before.1 - self.cluster.blob_bytes);
        Ok(Outcome::Collected(wire::Collected { links, blobs, bytes }))
    }

    /// Links to check: those listed in the command, or else those that have been due longest.
    fn to_collect(&self, command: &wire::Collect) -> Result<Vec<(Bytes, Bytes)>, TablesError> {
        if !command.links.is_empty() {
            return Ok(command.links.iter().map(|link| (link.repository_id.clone(), link.digest.clone())).collect());
        }
        let limit = usize::try_from(command.limit).unwrap_or(WORK_MAX).min(WORK_MAX);
        let mut links = Vec::new();
        for entry in self.due(Table::LinkDue, self.cluster.mono, limit)? {
            let (_, repository, digest) = split_queued(&entry).ok_or_else(|| damaged("due link", &entry))?;
            links.push((Bytes::copy_from_slice(repository), Bytes::copy_from_slice(digest)));
        }
        Ok(links)
    }

    /// At most `limit` entries of a queue that are due at `until`, the longest due first.
    pub(super) fn due(&self, queue: Table, until: u64, limit: usize) -> Result<Vec<Vec<u8>>, TablesError> {
        let end = queued(queue, until.saturating_add(1), &[], &[]);
        let due = self.tables.scan(&key(queue, &[]), &end, limit)?;
        Ok(due.into_iter().map(|(entry, _)| entry).collect())
    }

    /// Removes a link. The caller writes the repository.
    pub(super) fn drop_link(
        &mut self,
        repository: &mut wire::Repository,
        digest: &[u8],
        mut link: wire::Link,
    ) -> Result<(), TablesError> {
        self.set_loose(&repository.id, digest, &mut link, false)?;
        self.delete_located(&key(Table::Link, &[&repository.id, digest]))?;
        self.delete(&queued(Table::LinkDue, link.eligible_mono, &repository.id, digest))?;
        let size = self.unlink(digest, repository.cached || repository.admitted || link.admitted)?;
        repository.links = repository.links.saturating_sub(1);
        repository.bytes = repository.bytes.saturating_sub(size);
        Ok(())
    }

    /// Reduces the link count of a blob and returns the blob's size. The blob is removed with its last link. The breaker does not
    /// count it if it `is_expected`: it can be fetched again, was counted in the trash, or an operator has confirmed its removal.
    pub(super) fn unlink(&mut self, digest: &[u8], is_expected: bool) -> Result<u64, TablesError> {
        let record = key(Table::Blob, &[digest]);
        let blob: Option<wire::Blob> = self.get(&record)?;
        let mut blob = blob.ok_or_else(|| damaged("blob of a link", &record))?;
        blob.links = blob.links.saturating_sub(1);
        if blob.links > 0 {
            self.put_blob(digest, &blob)?;
        } else {
            self.delete(&record)?;
            self.condemn_list(digest, &blob, is_expected)?;
            self.cluster.blobs = self.cluster.blobs.saturating_sub(1);
            self.cluster.blob_bytes = self.cluster.blob_bytes.saturating_sub(blob.size);
            self.cluster.suspects = self.cluster.suspects.saturating_sub(u64::from(blob.suspect));
        }
        Ok(blob.size)
    }
}
