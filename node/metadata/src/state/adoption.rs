//! Takes over the content of registry:2. The proposer reads the old tree; apply stores what it found, as pushes and deletes of
//! the time of each link.
//!
//! The state remembers the digest of each adopted link until the commit. So a later pass can tell a change in the old tree from one
//! on this side, and brings nothing back that was deleted here.

use super::apply::{Applied, Machine, UNSUPPORTED, is_digest, is_id};
use super::guards::{OUTDATED, protect};
use super::keys::{Table, key, segment};
use super::levels;
use super::manifests::MANIFEST_UNKNOWN;
use super::records::scan;
use super::repositories::is_name;
use super::tables::TablesError;
use super::tags::is_tag;
use crate::Outcome;
use bytes::Bytes;
use flotilla_proto::metadata::{OLD_TREE, WORK_MAX};
use flotilla_proto::oci::{Digest, Reference};
use flotilla_proto::wire::metadata as wire;
use wire::{AdoptObstacle, adopt_item::Change, forbidden::Reason, update_adoption::Step};

const DONE: Outcome = Outcome::Done(wire::Done { count: 1 });

/// `None` if an item with this outcome has taken effect.
fn obstacle(outcome: &Outcome) -> Option<AdoptObstacle> {
    Some(match outcome {
        Outcome::Done(_) | Outcome::ManifestPut(_) => return None,
        Outcome::PreconditionFailed(_) | Outcome::TagUnknown(_) | Outcome::RepositoryUnknown(_) => {
            AdoptObstacle::ChangedHere
        }
        Outcome::ManifestReferenced(_) => AdoptObstacle::Listed,
        Outcome::Forbidden(forbidden) => match forbidden.reason {
            Some(Reason::Tag(_)) => AdoptObstacle::Immutable,
            Some(Reason::Quota(_)) => AdoptObstacle::Quota,
            None => AdoptObstacle::OutdatedGuard,
        },
        Outcome::ManifestRejected(_) => AdoptObstacle::NoBlob,
        Outcome::ManifestUnknown(_) => AdoptObstacle::NoManifest,
        _ => AdoptObstacle::Invalid,
    })
}

impl Machine<'_> {
    /// True from the first pass until the commit.
    fn adopts(&self) -> bool {
        self.cluster.adoption.is_some_and(|adoption| adoption.committed_mono.is_none())
    }

    pub(super) fn update_adoption(&mut self, command: &wire::UpdateAdoption) -> Applied {
        let (adopts, mono) = (self.adopts(), self.cluster.mono);
        let count = match (&command.step, &mut self.cluster.adoption) {
            (Some(Step::Begin(owns_tree)), adoption @ None) => {
                adoption.insert(wire::Adoption { wanted: 1, owns_tree: *owns_tree, ..Default::default() }).wanted
            }
            (Some(Step::Repeat(deletes)), Some(adoption)) if adopts => {
                (adoption.wanted, adoption.deletes) = (adoption.wanted + 1, *deletes);
                adoption.wanted
            }
            (Some(Step::Report(report)), Some(adoption)) if report.pass > adoption.done => {
                adoption.done = if report.finished { report.pass } else { adoption.done };
                self.put(&key(Table::AdoptionReport, &[]), report)?;
                1
            }
            (Some(Step::Commit(_)), Some(adoption)) if adopts && adoption.done >= adoption.wanted => {
                adoption.committed_mono = Some(mono);
                1
            }
            (Some(Step::Cleaned(_)), Some(adoption)) if !adopts => u64::from(std::mem::take(&mut adoption.owns_tree)),
            (Some(Step::Rebase(rebase)), _) if adopts => u64::from(self.rebase(&rebase.bases)?),
            _ => 0,
        };
        Ok(Outcome::Done(wire::Done { count }))
    }

    /// Replaces the remembered digests of links. Returns false if it refuses them.
    fn rebase(&mut self, bases: &[wire::AdoptBase]) -> Result<bool, TablesError> {
        let is_sound = bases.len() <= WORK_MAX && bases.iter().all(|base| base.digest.as_deref().is_none_or(is_digest));
        if !levels::ADOPTION_CHOICES.applies(&self.cluster) || !is_sound {
            return Ok(false);
        }
        for base in bases {
            let record = key(Table::Adopted, &[base.link.as_bytes()]);
            match &base.digest {
                Some(digest) => self.tables.put(&record, digest)?,
                None => self.delete(&record)?,
            }
        }
        Ok(true)
    }

    pub(super) fn adopt(&mut self, command: &wire::Adopt) -> Applied {
        let session = self.session(&command.session_id)?;
        if !self.adopts() || command.items.len() > WORK_MAX || session.is_none() && !command.session_id.is_empty() {
            return Ok(UNSUPPORTED);
        }
        let (now, mut adopted) = (self.cluster.wall, wire::Adopted::default());
        for (number, item) in (0..).zip(&command.items) {
            if self.would_remove_running(item)? {
                adopted.refusals.push(wire::AdoptRefusal { item: number, obstacle: AdoptObstacle::Runs.into() });
                continue;
            }
            self.cluster.wall = item.at_wall;
            let outcome = self.adopt_item(item)?;
            self.cluster.wall = now;
            adopted
                .refusals
                .extend(obstacle(&outcome).map(|it| wire::AdoptRefusal { item: number, obstacle: it.into() }));
        }
        if let Some(wire::Session { repository, .. }) = session {
            self.cancel_session(&wire::CancelSession { session_id: command.session_id.clone(), repository })?;
        }
        Ok(Outcome::Adopted(adopted))
    }

    fn would_remove_running(&self, item: &wire::AdoptItem) -> Result<bool, TablesError> {
        let gone = match &item.change {
            Some(Change::GoneTag(tag)) => tag.parse().ok().map(Reference::Tag),
            Some(Change::GoneManifest(digest)) => Digest::from_bytes(digest).map(Reference::Digest),
            _ => return Ok(false),
        };
        let Some((gone, repository)) = gone.zip(self.repository(&item.repository)?) else { return Ok(false) };
        Ok(!self.holds(&repository).sources_of(&gone)?.is_empty())
    }

    fn adopt_item(&mut self, item: &wire::AdoptItem) -> Applied {
        let Some(change) = item.change.as_ref().filter(|_| is_name(&item.repository)) else { return Ok(UNSUPPORTED) };
        if self.is_outdated(item.guard.as_ref(), &item.repository)? {
            return Ok(OUTDATED);
        }
        let (record, before) = (key(Table::Adopted, &[item.link.as_bytes()]), self.repository(&item.repository)?);
        let last = self.tables.get(&record)?.map(Bytes::from);
        let (outcome, digest) = match change {
            Change::Manifest(put) => (self.adopt_manifest(item, put)?, Some(&put.digest)),
            Change::Tag(tag) => (self.adopt_tag(item, tag, last)?, Some(&tag.digest)),
            Change::GoneTag(tag) => {
                let expect = Some(wire::TagExpectation { kind: last.map(wire::tag_expectation::Kind::Digest) });
                let (repository, tag, guard) = (item.repository.clone(), tag.clone(), item.guard.clone());
                (self.delete_tag(&wire::DeleteTag { repository, tag, expect, guard })?, None)
            }
            Change::GoneManifest(digest) => (self.drop_adopted_manifest(item, digest)?, None),
        };
        match (digest, &outcome) {
            (Some(digest), Outcome::Done(_) | Outcome::ManifestPut(_)) => self.tables.put(&record, digest)?,
            (Some(_), _) => {}
            (None, _) => self.delete(&record)?,
        }
        // Links do not come in the order of their times.
        if let Some((before, mut after)) = before.zip(self.repository(&item.repository)?) {
            let (at_wall, by) = match before.pushed_wall > item.at_wall || digest.is_none() {
                true => (before.pushed_wall, before.pushed_by),
                false => (item.at_wall, self.actor()),
            };
            self.record_push(&mut after, at_wall, by)?;
            self.put_repository(&after)?;
        }
        Ok(outcome)
    }

    fn adopt_manifest(&mut self, item: &wire::AdoptItem, put: &wire::PutManifest) -> Applied {
        let is_sound = |blob: &wire::AdoptBlob| is_digest(&blob.digest) && is_id(&blob.segment_list);
        if !is_id(&put.new_repository_id) || put.repository != item.repository || !item.blobs.iter().all(is_sound) {
            return Ok(UNSUPPORTED);
        }
        for blob in &item.blobs {
            if let Some(mut new) = self.adopt_blob(blob)? {
                self.link(&put.repository, &put.new_repository_id, &blob.digest, &mut new)?;
                self.put_blob(&blob.digest, &new)?;
            }
        }
        for digest in &put.blobs {
            if let Some(mut blob) = self.usable_blob(digest)? {
                self.link(&put.repository, &put.new_repository_id, digest, &mut blob)?;
                self.put_blob(digest, &blob)?;
            }
        }
        self.put_manifest(&wire::PutManifest { guard: item.guard.clone(), ..put.clone() })
    }

    /// Records the object of a blob, unless the blob exists. The caller links and writes the new blob.
    fn adopt_blob(&mut self, blob: &wire::AdoptBlob) -> Result<Option<wire::Blob>, TablesError> {
        let object = super::objects::carried(blob.segment.as_ref());
        let is_recorded = object.map(|object| self.knows_object(&object.key)).transpose()?.unwrap_or(false);
        if self.blob(&blob.digest)?.is_some() || is_recorded {
            if let Some(object) = object.filter(|object| !object.key.starts_with(OLD_TREE)) {
                self.discard(&object.key)?;
            }
            return Ok(None);
        }
        object.into_iter().try_for_each(|object| self.append(&blob.segment_list, 0, object))?;
        let (size, segments) = object.map_or((0, 0), |object| (object.length, 1));
        self.cluster.blobs += 1;
        self.cluster.blob_bytes = self.cluster.blob_bytes.saturating_add(size);
        // No commit has proven these bytes, so any upload replaces them.
        Ok(Some(wire::Blob { size, segment_list: blob.segment_list.clone(), segments, ..wire::Blob::default() }))
    }

    /// `last` is the target that the tag had at the last pass.
    fn adopt_tag(&mut self, item: &wire::AdoptItem, tag: &wire::AdoptTag, last: Option<Bytes>) -> Applied {
        let (name, digest) = (&tag.name, &tag.digest);
        let Some(mut repository) = self.repository(&item.repository)?.filter(|_| is_tag(name)) else {
            return Ok(MANIFEST_UNKNOWN);
        };
        let id = repository.id.clone();
        let Some(mut manifest) = self.manifest(&id, digest)? else { return Ok(MANIFEST_UNKNOWN) };
        let actual = self.tag(&id, name)?.map(|tag| tag.digest);
        if actual.as_ref() == Some(digest) {
            return Ok(DONE);
        }
        if actual != last {
            return Ok(Outcome::PreconditionFailed(wire::PreconditionFailed { actual }));
        }
        if let Some(refusal) = protect(item.guard.as_ref(), name.as_bytes()).filter(|_| actual.is_some()) {
            return Ok(refusal);
        }
        self.move_tag(&mut repository, name, digest, &mut manifest)?;
        // Retention ranks it by the time of its link, like a copy.
        let moved =
            wire::Tag { order: 0, copied: self.has_removal_level(), ..self.tag(&id, name)?.unwrap_or_default() };
        self.put(&key(Table::Tag, &[&id, name.as_bytes()]), &moved)?;
        self.settle(&id, digest, &mut manifest)?;
        self.put(&key(Table::Manifest, &[&id, digest]), &manifest)?;
        self.put_repository(&repository)?;
        Ok(DONE)
    }

    fn drop_adopted_manifest(&mut self, item: &wire::AdoptItem, digest: &Bytes) -> Applied {
        let Some(repository) = self.repository(&item.repository)? else { return Ok(DONE) };
        let Some(manifest) = self.manifest(&repository.id, digest)? else { return Ok(DONE) };
        if manifest.tags > 0 || manifest.by.is_none_or(|by| by.kind() != wire::ActorKind::Adoption) {
            return Ok(Outcome::PreconditionFailed(wire::PreconditionFailed { actual: Some(digest.clone()) }));
        }
        let (repository, digest) = (repository.name, digest.clone());
        self.delete_manifest(&wire::DeleteManifest { repository, digest, tags_max: 1, guard: None })
    }

    /// Before the commit, forgets a list whose object is in the old tree: registry:2 may need it again. Returns true if it did.
    pub(super) fn give_back(&mut self, list: &[u8]) -> Result<bool, TablesError> {
        let first = self.adopts().then(|| self.get::<wire::Segment>(&segment(list, 0))).transpose()?.flatten();
        let Some(object) = first.filter(|object| object.key.starts_with(OLD_TREE)) else { return Ok(false) };
        self.delete(&segment(list, 0))?;
        self.delete(&key(Table::Object, &[object.key.as_bytes()]))?;
        Ok(true)
    }

    /// After the commit, removes at most `limit` records of adopted links.
    pub(super) fn drop_adopted(&mut self, limit: usize) -> Result<(), TablesError> {
        if self.cluster.adoption.is_none() || self.adopts() {
            return Ok(());
        }
        scan(&*self.tables, Table::Adopted, &[], limit)?.iter().try_for_each(|(record, _)| self.delete(record))
    }
}
