//! The limit for indexes that list indexes. Deletes, purges and copies work through them level by level.

use flotilla_metadata::{self as metadata, View, query::RepositoryId};
use flotilla_proto::oci::{Digest, NESTING_MAX};
use std::collections::BTreeSet;

/// Number of the indexes above a manifest that are followed.
const PARENTS_MAX: usize = 1_000;

/// True if a new index would make a chain of more than [`NESTING_MAX`] manifests. A sparse index may already list it.
pub(super) fn is_too_deep(
    view: &View,
    id: RepositoryId,
    index: Digest,
    children: BTreeSet<Digest>,
) -> Result<bool, metadata::Error> {
    let below = count_levels(children, |digest| {
        let listed = view.manifest(id, digest)?.unwrap_or_default().children;
        Ok(listed.iter().filter_map(|child| Digest::from_bytes(child)).collect())
    })?;
    let from_here_up = count_levels([index].into(), |digest| view.parents(id, digest, PARENTS_MAX))?;
    Ok(below + from_here_up > NESTING_MAX)
}

/// Counts `level` and those that `next` leads to, but not beyond the limit.
fn count_levels(
    mut level: BTreeSet<Digest>,
    next: impl Fn(&Digest) -> Result<Vec<Digest>, metadata::Error>,
) -> Result<usize, metadata::Error> {
    let mut count = 0;
    while !level.is_empty() && count <= NESTING_MAX {
        count += 1;
        let found: Vec<Vec<Digest>> = level.iter().map(&next).collect::<Result<_, _>>()?;
        level = found.into_iter().flatten().collect();
    }
    Ok(count)
}
