//! An operator's choice between the two sides.
//!
//! A pass compares both sides with the digest that the state remembers for a link, its base, and takes the side that differs. So a
//! choice only sets the base to the other side, and the next pass does the rest, under the same guards as always.

use super::{
    examine::{self, Failure},
    layout::{self, Entry, REPOSITORIES},
};
use crate::registry::Registry;
use anyhow::{Context as _, Result, ensure};
use flotilla_metadata::View;
use flotilla_proto::{
    admin::{Refused, adoption::Side},
    oci::{Digest, RepositoryName, Tag},
    wire::metadata as wire,
};
use futures_util::TryStreamExt as _;

/// A side for a repository, or for one of its tags.
pub(crate) struct Choice {
    pub(crate) repository: RepositoryName,
    pub(crate) tag: Option<Tag>,
    pub(crate) side: Side,
}

impl Choice {
    /// The bases that have to change. Fails if the old tree does not have the name.
    pub(crate) async fn bases(&self, registry: &Registry) -> Result<Vec<wire::AdoptBase>> {
        let below = self.tag.as_ref().map(|tag| format!("tags/{tag}/current/")).unwrap_or_default();
        let mut files =
            registry.blob_store().old_files(&format!("{REPOSITORIES}{}/_manifests/{below}", self.repository));
        let mut bases = Vec::new();
        let mut exists = false;
        while let Some(file) = files.try_next().await.context("cannot list the files of registry:2")? {
            let link = &file.path[REPOSITORIES.len()..];
            bases.extend(match layout::parse(link) {
                Some((_, Entry::Revision(digest))) => self.of_manifest(&registry.metadata().view()?, link, &digest)?,
                Some((_, Entry::Current(tag))) => self.of_tag(registry, link, &tag).await?,
                _ => continue,
            });
            exists = true;
        }
        let tag = self.tag.as_ref().map(|tag| format!(":{tag}")).unwrap_or_default();
        ensure!(exists, Refused::NotFound(format!("{}{tag} was not found in the data of registry:2", self.repository)));
        Ok(bases)
    }

    fn of_manifest(&self, view: &View, link: &str, digest: &Digest) -> Result<Option<wire::AdoptBase>> {
        let is_wanted = self.side == Side::There && !view.serves_manifest(&self.repository, digest)?;
        Ok(is_wanted.then(|| new_base(link, None)))
    }

    async fn of_tag(&self, registry: &Registry, link: &str, tag: &Tag) -> Result<Option<wire::AdoptBase>> {
        let there = match examine::target(registry.blob_store(), link).await {
            Ok(digest) => Some(digest),
            // The pass reports a flaw.
            Err(Failure::Flaw(_) | Failure::Gone) => return Ok(None),
            Err(Failure::Stop(error)) => return Err(error),
        };
        let view = registry.metadata().view()?;
        let here = view.served_tag(&self.repository, tag)?;
        let base = view.adopted(link)?;
        if here == there {
            return Ok(None);
        }
        if self.side == Side::There {
            // Everyday pushes are only taken back one by one.
            let has_moved_on = here.is_some() && base == there;
            return Ok((self.tag.is_some() || !has_moved_on).then(|| new_base(link, here)));
        }
        let rules = registry.rules(&view, self.repository.as_str())?;
        let is_immutable = here.is_some() && rules.immutable(&view, self.repository.as_str(), tag.as_str()).is_some();
        let is_conflict = base != there && (base != here || is_immutable);
        Ok(is_conflict.then(|| new_base(link, there)))
    }
}

fn new_base(link: &str, digest: Option<Digest>) -> wire::AdoptBase {
    wire::AdoptBase { link: link.to_owned(), digest: digest.map(|digest| digest.to_bytes().into()) }
}
