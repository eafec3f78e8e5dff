//! Tells the stored tags that attach something to an image from those of images, by [`attachment::subject`], and finds the
//! parts of a deleted image.

use super::{Error, RepositoryId, View, damaged};
use crate::state::{
    keys::{Table, key},
    records::get,
};
use flotilla_proto::{
    oci::{
        Digest,
        attachment::{self, Target},
        cosign,
    },
    wire::metadata as wire,
};
use std::collections::{BTreeMap, BTreeSet};

/// True for a replication rule of this cluster.
fn is_rule(actor: Option<&wire::Actor>) -> bool {
    actor.is_some_and(|actor| actor.name.starts_with("replication:"))
}

impl View {
    /// The image to which a tag attaches its target; `None` for the tag of an image. A tag that does not exist counts as an
    /// attachment only if it would be one with any target.
    pub fn subject_of_tag(&self, repository: RepositoryId, tag: &str) -> Result<Option<Digest>, Error> {
        if attachment::digest_in_referrers_tag(tag).is_some()
            && let Some(record) = self.tag_record(repository, tag)?
        {
            let digest =
                Digest::from_bytes(&record.digest).ok_or_else(|| damaged("digest of a tag", tag.as_bytes()))?;
            let body = self.manifest_body(repository, &digest)?.unwrap_or_default();
            return Ok(attachment::subject(tag, Target { digest, body: &body }));
        }
        Ok(cosign::subject(tag))
    }

    /// The platforms and attachments of a deleted image that have only followed it into the trash, and theirs in turn. Each comes
    /// after its own parts, so they can be restored in this order. May read the repository's whole trash.
    pub fn parts_in_trash(&self, repository: RepositoryId, image: &Digest) -> Result<Vec<Digest>, Error> {
        let followers = self.removed_since(repository, image)?;
        if followers.is_empty() {
            return Ok(Vec::new());
        }

        let mut parts = Vec::new();
        let mut seen = BTreeSet::new();
        let mut open = vec![(*image, false)];
        while let Some((digest, has_its_parts)) = open.pop() {
            if has_its_parts {
                parts.push(digest);
            } else if seen.insert(digest) {
                open.push((digest, true));

                let referrers = followers.iter().filter(|(_, subject)| **subject == Some(digest)).map(|(it, _)| *it);
                let named = self.named_parts(repository, &digest)?.into_iter().filter(|it| followers.contains_key(it));
                open.extend(referrers.chain(named).map(|part| (part, false)));
            }
        }
        parts.retain(|part| part != image);
        Ok(parts)
    }

    /// The manifests in the trash whose removal may be a consequence of that of the image, each with its subject.
    ///
    /// Usually the parts of an image stay in the repository for as long as it can be restored. But a pause of garbage collection
    /// extends that time, and a mirror removes the parts at once.
    fn removed_since(
        &self,
        repository: RepositoryId,
        image: &Digest,
    ) -> Result<BTreeMap<Digest, Option<Digest>>, Error> {
        let mut removed = BTreeMap::new();
        let Some(image) = self.trash_record(repository, image)? else { return Ok(removed) };
        let is_paused = self.gc()?.1.mode() != wire::GcMode::On;
        let is_copy = image.manifest.as_ref().is_some_and(|manifest| is_rule(manifest.by.as_ref()));
        if !is_paused && !is_copy {
            return Ok(removed);
        }

        for deleted in self.deleted_manifests(repository, None, usize::MAX)? {
            let by = deleted.by.as_ref();
            let is_collected = is_paused && by.is_none_or(|by| by.kind() == wire::ActorKind::Collection);
            // A signature that a rule has removed before its image was withdrawn at the source.
            let is_mirrored = is_rule(by) && deleted.at_wall >= image.at_wall;
            if is_collected || is_mirrored {
                let record = self.trash_record(repository, &deleted.digest)?;
                let subject = record.and_then(|record| Digest::from_bytes(&record.manifest?.subject?));
                removed.insert(deleted.digest, subject);
            }
        }
        Ok(removed)
    }

    /// The manifests that a deleted index lists, and the targets of the tags that went with it as their subject.
    fn named_parts(&self, repository: RepositoryId, image: &Digest) -> Result<Vec<Digest>, Error> {
        let manifest = self.trash_record(repository, image)?.and_then(|record| record.manifest).unwrap_or_default();
        let mut parts = Vec::from_iter(manifest.children.iter().filter_map(|child| Digest::from_bytes(child)));

        for tag in cosign::tags(image).map(|(tag, _)| tag).chain(attachment::exact_referrers_tag(image)) {
            let record = key(Table::TrashTag, &[repository.as_bytes(), tag.as_str().as_bytes()]);
            let went_with_image = get::<wire::TrashedTag>(self.tables(), &record)?.filter(|tag| tag.with_subject);
            parts.extend(went_with_image.and_then(|tag| Digest::from_bytes(&tag.digest)));
        }
        Ok(parts)
    }

    fn trash_record(&self, repository: RepositoryId, digest: &Digest) -> Result<Option<wire::Trashed>, Error> {
        let record = key(Table::Trash, &[repository.as_bytes(), &digest.to_bytes()]);
        Ok(get::<wire::Trashed>(self.tables(), &record)?)
    }

    /// True if the tag has a [`View::subject_of_tag`]. For filters that cannot fail: a tag that cannot be read counts as an image.
    pub fn is_attachment(&self, repository: &str, tag: &str) -> bool {
        if attachment::named_after(tag).is_none() {
            return false;
        }
        match repository.parse().ok().and_then(|name| self.repository(&name).ok()?) {
            Some(repository) => matches!(self.subject_of_tag(repository.id, tag), Ok(Some(_))),
            None => cosign::subject(tag).is_some(),
        }
    }
}
