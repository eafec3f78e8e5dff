//! Tells the images that a reader can find from the tags of a repository from those that only a digest names.

use super::{Error, RepositoryId, View};
use flotilla_proto::oci::Digest;
use std::collections::BTreeSet;

/// Number of manifests after which the search gives up. The manifest then counts as unreachable.
const VISITED_MAX: usize = 1_000;

impl View {
    /// True if a manifest has a tag, or is a platform or a referrer of a reachable one.
    pub fn is_reachable_by_tag(&self, repository: RepositoryId, digest: &Digest) -> Result<bool, Error> {
        let mut open = vec![*digest];
        let mut visited = BTreeSet::new();
        while let Some(digest) = open.pop()
            && visited.len() < VISITED_MAX
        {
            if !visited.insert(digest) {
                continue;
            }
            let Some(manifest) = self.manifest(repository, &digest)? else { continue };
            if manifest.tags > 0 {
                return Ok(true);
            }
            open.extend(manifest.subject.as_deref().and_then(Digest::from_bytes));
            open.extend(self.parents(repository, &digest, VISITED_MAX)?);
        }
        Ok(false)
    }
}
