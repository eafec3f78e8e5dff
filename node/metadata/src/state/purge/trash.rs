//! Empties the trash. The proposer lists the items (`inspect::purge`), and each is checked again here, because a client may have
//! restored it or pushed it again since.

use super::{RunningTags, TrashIndex, is_hidden};
use crate::state::{
    access::done,
    apply::{Applied, Machine, UNSUPPORTED},
    holds::Hold,
    keys::{Table, key},
    records::get,
    running,
    tables::{Tables, TablesError},
};
use bytes::Bytes;
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};
use wire::manifest::Waits;

/// True if a link has no references and only waits for its removal. Other links without references belong to unfinished pushes.
pub(crate) fn is_pending(
    tables: &dyn Tables,
    repository: &wire::Repository,
    digest: &[u8],
    link: &wire::Link,
) -> Result<bool, TablesError> {
    if link.references > 0 {
        return Ok(false);
    }

    // The removal of a manifest leaves its time in `held_mono`.
    let belonged_to_deleted_image = link.held_mono > 0;
    if belonged_to_deleted_image || repository.cached || is_hidden(link) {
        return Ok(true);
    }

    // An unfinished push cannot use a suspect blob either: it has to upload the blob again.
    let blob: Option<wire::Blob> = get(tables, &key(Table::Blob, &[digest]))?;
    Ok(blob.is_some_and(|blob| blob.suspect))
}

impl Machine<'_> {
    pub(in crate::state) fn empty_trash(&mut self, command: &wire::EmptyTrash) -> Applied {
        let wire::EmptyTrash { repository_id: id, until_wall, manifests, tags, parts, links } = command;
        if manifests.len() + tags.len() + parts.len() + links.len() > WORK_MAX {
            return Ok(UNSUPPORTED);
        }
        if !self.collects() {
            return done(0);
        }

        // A deleted repository goes as a whole, so its command lists no items.
        if let Some(deleted) = self.get(&key(Table::Draining, &[id]))? {
            return self.release_repository(deleted, *until_wall);
        }
        if self.tables.get(&key(Table::RepositoryName, &[id]))?.is_none() {
            return done(0);
        }

        let repository = self.repository_by_id(id)?;
        let running = RunningTags::read(&*self.tables, &repository)?;
        for digest in manifests {
            self.forget_deleted_manifest(&repository, &running, digest, *until_wall)?;
        }
        for name in tags.iter().filter(|name| !running.contains(name.as_bytes())) {
            self.forget_deleted_tag(&repository, name.as_bytes(), *until_wall)?;
        }
        if !parts.is_empty() || !links.is_empty() {
            self.purge_leftovers(&repository, parts, links)?;
        }
        done(1)
    }

    /// Takes a repository out of the trash, so that `DrainRepository` removes its content.
    fn release_repository(&mut self, mut repository: wire::Repository, until_wall: u64) -> Applied {
        let is_covered = repository.trashed.is_some_and(|trashed| trashed.at_wall <= until_wall);
        if !is_covered || running::has_reports(&*self.tables, &repository.name)? {
            return done(0);
        }
        self.leave_trash(&mut repository)?;
        self.put_repository(&repository)?;
        done(1)
    }

    fn forget_deleted_manifest(
        &mut self,
        repository: &wire::Repository,
        running: &RunningTags,
        digest: &[u8],
        until_wall: u64,
    ) -> Result<(), TablesError> {
        let Some(trashed) = self.deleted_manifest(&repository.id, digest)? else { return Ok(()) };
        let runs = self.runs(repository, running, digest, &trashed.manifest.unwrap_or_default())?;
        if trashed.at_wall > until_wall || runs {
            return Ok(());
        }
        self.forget_manifest(&repository.id, digest, trashed.until_mono).map(drop)
    }

    fn forget_deleted_tag(
        &mut self,
        repository: &wire::Repository,
        name: &[u8],
        until_wall: u64,
    ) -> Result<(), TablesError> {
        let id = repository.id.as_ref();
        let Some(tag) = self.deleted_tag(id, name)? else { return Ok(()) };

        // An image that stays in the trash must come back with its tags and its signatures.
        let signed =
            flotilla_proto::oci::attachment::named_after(&String::from_utf8_lossy(name)).filter(|_| tag.with_subject);
        let image = signed.map_or(tag.digest, |signed| signed.to_bytes().into());
        let image_stays = self.deleted_manifest(id, &image)?.is_some();

        if tag.at_wall > until_wall || image_stays {
            return Ok(());
        }
        self.erase_tag(id, name)
    }

    /// Removes the parts, and hides the links, that only images which have left the trash needed.
    fn purge_leftovers(
        &mut self,
        repository: &wire::Repository,
        parts: &[Bytes],
        links: &[Bytes],
    ) -> Result<(), TablesError> {
        let id = repository.id.as_ref();
        let mut trash = TrashIndex::read(&*self.tables, id)?;
        for digest in parts {
            if self.is_abandoned_part(repository, digest)? {
                self.purge_part(id, digest, &mut trash)?;
            }
        }

        for digest in links {
            if let Some(link) = self.unneeded_link(id, digest, &trash)?
                && is_pending(&*self.tables, repository, digest, &link)?
            {
                self.hide_link(id, digest, link)?;
            }
        }
        Ok(())
    }

    /// True for a manifest that has lost its index or its subject, and that nobody has used since.
    fn is_abandoned_part(&self, repository: &wire::Repository, digest: &[u8]) -> Result<bool, TablesError> {
        let id = repository.id.as_ref();
        let Some(manifest) = self.manifest(id, digest)? else { return Ok(false) };
        let hold = self.holds(repository).of(digest, &manifest, None)?;
        let is_held_indefinitely = hold.as_ref().is_some_and(|hold| !Hold::ends(hold));
        let is_needed_later = manifest.awaits_index_mono.max(manifest.rollback_mono) > self.cluster.mono;
        if is_held_indefinitely || is_needed_later {
            return Ok(false);
        }

        if matches!(manifest.waits, Some(Waits::LostMono(_))) {
            let was_pulled = manifest.pulled_wall > 0;
            let was_pulled_since_loss =
                was_pulled && manifest.alone_mono.is_none_or(|since| manifest.pulled_mono > since);
            return Ok(!was_pulled_since_loss);
        }

        // The referrers of a deleted manifest only become `lost` in the next sweep.
        match &manifest.subject {
            Some(subject) => Ok(self.tables.get(&key(Table::LostSubjects, &[id, subject]))?.is_some()),
            None => Ok(false),
        }
    }
}
