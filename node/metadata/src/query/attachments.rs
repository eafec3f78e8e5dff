//! Tells the stored tags that attach something to an image from those of images, by [`attachment::subject`].

use super::{Error, RepositoryId, View, damaged};
use flotilla_proto::oci::{
    Digest,
    attachment::{self, Target},
    cosign,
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
