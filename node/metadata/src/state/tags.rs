//! Tags: each points to a manifest of its repository; a reverse index lists the tags of a manifest.

use super::apply::{Applied, Machine, UNSUPPORTED};
use super::cached::is_cached;
use super::guards::protect;
use super::keys::{Table, key};
use super::records::{damaged, scan};
use super::tables::TablesError;
use super::trash::GoesWith;
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use wire::tag_expectation::Kind;

/// Maximum length of a tag in bytes (distribution spec).
const TAG_BYTES_MAX: usize = 128;

pub(super) const TAG_UNKNOWN: Outcome = Outcome::TagUnknown(wire::TagUnknown {});

/// True if the length of the tag is valid. The proposer checks the grammar.
pub(super) fn is_tag(tag: &str) -> bool {
    !tag.is_empty() && tag.len() <= TAG_BYTES_MAX
}

/// True if the expectation matches `actual`, the current target of the tag.
pub(super) fn holds(expect: &wire::TagExpectation, actual: Option<&Bytes>) -> bool {
    match &expect.kind {
        Some(Kind::Digest(digest)) => actual == Some(digest),
        Some(Kind::Absent(_)) => actual.is_none(),
        None => false,
    }
}

impl Machine<'_> {
    pub(super) fn tag(&self, repository: &[u8], tag: &str) -> Result<Option<wire::Tag>, TablesError> {
        self.get(&key(Table::Tag, &[repository, tag.as_bytes()]))
    }

    /// Points a tag to `manifest`. The caller writes the manifest and the repository.
    pub(super) fn move_tag(
        &mut self,
        repository: &mut wire::Repository,
        tag: &str,
        digest: &Bytes,
        manifest: &mut wire::Manifest,
    ) -> Result<(), TablesError> {
        let id = repository.id.clone();
        let before = self.tag(&id, tag)?;
        match &before {
            Some(before) if before.digest == digest => {}
            Some(before) => {
                self.untag(&id, &before.digest, tag.as_bytes())?;
                manifest.tags += 1;
            }
            None => {
                repository.tags += 1;
                manifest.tags += 1;
            }
        }
        self.mark(&key(Table::TagOf, &[&id, digest, tag.as_bytes()]))?;
        let version = before.as_ref().map_or(0, |before| before.version).saturating_add(1);
        self.record_move(repository, tag.as_bytes(), before.as_ref(), digest)?;
        let moved = self.new_tag(repository, digest.clone(), version);
        self.put_tag(&id, tag.as_bytes(), before.as_ref(), &moved)
    }

    /// Removes a tag from its manifest. A manifest without tags stays, unless untagged manifests are collected.
    pub(super) fn untag(&mut self, repository: &[u8], digest: &[u8], tag: &[u8]) -> Result<(), TablesError> {
        self.delete(&key(Table::TagOf, &[repository, digest, tag]))?;
        self.remember_signature_tag(repository, tag, digest)?;
        let record = key(Table::Manifest, &[repository, digest]);
        let manifest: Option<wire::Manifest> = self.get(&record)?;
        let mut manifest = manifest.ok_or_else(|| damaged("manifest of a tag", &record))?;
        manifest.tags = manifest.tags.saturating_sub(1);
        if manifest.tags == 0 && !is_cached(&manifest) {
            self.queue_untagged(repository, digest, &mut manifest)?;
        }
        self.put(&record, &manifest)
    }

    /// Moves at most `limit` tags of a deleted manifest to the trash, and returns them. The caller writes the manifest and the
    /// repository.
    pub(super) fn remove_tags(
        &mut self,
        repository: &mut wire::Repository,
        digest: &[u8],
        manifest: &mut wire::Manifest,
        limit: u32,
    ) -> Result<Vec<String>, TablesError> {
        let mut removed = Vec::new();
        let fields: [&[u8]; 2] = [&repository.id, digest];
        let prefix = key(Table::TagOf, &fields).len();
        for (entry, _) in scan(&*self.tables, Table::TagOf, &fields, limit as usize)? {
            let record = key(Table::Tag, &[&repository.id, &entry[prefix..]]);
            let tag: wire::Tag = self.get(&record)?.ok_or_else(|| damaged("tag of a manifest", &record))?;
            self.trash_tag(&repository.id, &entry[prefix..], &tag, GoesWith::Manifest)?;
            self.drop_tag(&repository.id, &entry[prefix..])?;
            self.delete(&entry)?;
            self.remember_signature_tag(&repository.id, &entry[prefix..], digest)?;
            repository.tags = repository.tags.saturating_sub(1);
            manifest.tags = manifest.tags.saturating_sub(1);
            removed.push(String::from_utf8_lossy(&entry[prefix..]).into_owned());
        }
        Ok(removed)
    }

    pub(super) fn delete_tag(&mut self, command: &wire::DeleteTag) -> Applied {
        if command.expect.as_ref().is_some_and(|expect| expect.kind.is_none()) {
            return Ok(UNSUPPORTED);
        }
        let Some(mut repository) = self.repository(&command.repository)? else {
            return Ok(Outcome::RepositoryUnknown(wire::RepositoryUnknown {}));
        };
        let Some(tag) = self.tag(&repository.id, &command.tag)? else {
            return Ok(TAG_UNKNOWN);
        };
        if command.expect.as_ref().is_some_and(|expect| !holds(expect, Some(&tag.digest))) {
            return Ok(Outcome::PreconditionFailed(wire::PreconditionFailed { actual: Some(tag.digest) }));
        }
        if let Some(refusal) = protect(command.guard.as_ref(), command.tag.as_bytes()) {
            return Ok(refusal);
        }
        self.deleting(|this| {
            this.remove_tag(&mut repository, &command.tag, &tag, GoesWith::Nothing)?;
            Ok(Outcome::Done(wire::Done { count: 1 }))
        })
    }

    /// Moves a tag to the trash, while its manifest stays.
    pub(super) fn remove_tag(
        &mut self,
        repository: &mut wire::Repository,
        name: &str,
        tag: &wire::Tag,
        cause: GoesWith,
    ) -> Result<(), TablesError> {
        self.trash_tag(&repository.id, name.as_bytes(), tag, cause)?;
        self.untag(&repository.id, &tag.digest, name.as_bytes())?;
        self.drop_tag(&repository.id, name.as_bytes())?;
        repository.tags = repository.tags.saturating_sub(1);
        self.put_repository(repository)?;
        let deleted = wire::Event { digest: tag.digest.clone(), tag: name.to_owned(), ..wire::Event::default() };
        self.add_event(wire::EventKind::DeleteTag, repository, deleted)
    }
}
