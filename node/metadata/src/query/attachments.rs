//! Tells the stored tags that attach something to an image from those of images, by [`attachment::subject`], and finds the
//! attachments of a deleted image.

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

    /// The manifests in the trash that garbage collection has removed only because this image was deleted: its referrers, and then
    /// the targets of the tags that went with it. Reads the repository's whole trash.
    pub fn collected_attachments(&self, repository: RepositoryId, image: &Digest) -> Result<Vec<Digest>, Error> {
        let trashed = |digest: &Digest| {
            let record = key(Table::Trash, &[repository.as_bytes(), &digest.to_bytes()]);
            get::<wire::Trashed>(self.tables(), &record)
        };
        if trashed(image)?.is_none() {
            return Ok(Vec::new());
        }

        let mut collected = Vec::new();
        for deleted in self.deleted_manifests(repository, None, usize::MAX)? {
            let is_collected = deleted.by.is_none_or(|by| by.kind() == wire::ActorKind::Collection);
            let subject = trashed(&deleted.digest)?.and_then(|record| record.manifest?.subject);
            if is_collected && subject.is_some_and(|subject| subject == image.to_bytes()) {
                collected.push(deleted.digest);
            }
        }

        for tag in cosign::tags(image).map(|(tag, _)| tag).chain(attachment::exact_referrers_tag(image)) {
            let record = key(Table::TrashTag, &[repository.as_bytes(), tag.as_str().as_bytes()]);
            let went_with_image = get::<wire::TrashedTag>(self.tables(), &record)?.filter(|tag| tag.with_subject);
            if let Some(target) = went_with_image.and_then(|tag| Digest::from_bytes(&tag.digest))
                && trashed(&target)?.is_some()
                && !collected.contains(&target)
            {
                collected.push(target);
            }
        }
        Ok(collected)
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
