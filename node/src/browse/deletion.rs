//! Consequences of a delete, for the question before it.

use super::{Browser, Error, NAMED_MAX, indexes_of, repository, resolve, tags_of};
use crate::{
    auth::{Everything, Grant, Pull},
    registry::Selected,
    retention::runs_in,
};
use flotilla_metadata::{View, clock, query::RepositoryId};
use flotilla_proto::admin::Refused;
use flotilla_proto::browse::{Deletion, Doomed, Time};
use flotilla_proto::oci::{Digest, Reference};
use flotilla_proto::wire::metadata::GcMode;
use std::collections::{BTreeMap, BTreeSet};

/// Number of references to blobs and manifests after which no further ones are counted.
const COUNTED_MAX: usize = 20_000;
/// Number of the tags of an image among which immutable ones are looked for.
const TAGS_MAX: usize = 1_000;

impl Browser {
    /// Describes what goes with the images of these references. Without `everything`, layers also count as freed if other
    /// repositories have them: the caller must not learn that.
    pub(crate) async fn deletion(
        &self,
        grant: &Grant<Pull>,
        shown: Vec<Selected>,
        everything: Option<Everything>,
    ) -> Result<Deletion, Error> {
        let name = grant.repository().clone();
        let registry = self.registry.clone();
        self.read(move |view| {
            let rules = registry.rules(view, name.as_str())?;
            let id = repository(view, &name)?.id;
            let mut selected: BTreeMap<Digest, BTreeSet<String>> = BTreeMap::new();
            for Selected { reference, expected } in &shown {
                let digest = resolve(view, id, reference)?;
                if let Some(expected) = expected.filter(|expected| *expected != digest) {
                    let reason = format!("the tag {reference} has moved from {expected} to {digest}: look at it again");
                    return Err(Error::Refused(Refused::Outdated(reason)));
                }
                let tags = selected.entry(digest).or_default();
                tags.extend(matches!(reference, Reference::Tag(_)).then(|| reference.to_string()));
            }
            let (mut images, mut going) = (Vec::new(), BTreeSet::new());
            let named = (NAMED_MAX / selected.len().max(1)).max(2);
            for (digest, tags) in selected {
                let manifest = view.manifest(id, &digest)?.ok_or(Error::ManifestUnknown(Reference::Digest(digest)))?;
                let all = tags_of(view, id, &digest, TAGS_MAX)?.into_iter();
                let is_immutable = |tag: &String| rules.immutable(view, name.as_str(), tag).is_some();
                let others = all.clone().filter(|tag| !tags.contains(tag)).filter(is_immutable).take(named);
                let immutable_tags: Vec<_> =
                    tags.iter().filter(|tag| is_immutable(tag)).cloned().chain(others).collect();
                let indexes = indexes_of(view, id, &digest, named)?;
                going.extend((indexes.is_empty() && immutable_tags.is_empty()).then_some(digest));
                images.push(Doomed {
                    digest: digest.to_string(),
                    other_tags: all.filter(|tag| !tags.contains(tag)).take(named).collect(),
                    other_tag_count: manifest.tags.saturating_sub(tags.len() as u64),
                    tags_version: view.tags_version(id, &digest)?.unwrap_or_default(),
                    selected_tags: tags.into_iter().collect(),
                    indexes,
                    immutable_tags,
                    runs: runs_in(view, &name, &Reference::Digest(digest))?,
                });
            }
            let ((delays, gc), selected) = (view.gc()?, going.len());
            let freed = freed(view, id, &mut going, everything.is_some())?;
            let cluster = view.cluster()?;
            let retention = cluster.retention.unwrap_or_default();
            let until = clock::wall_ms().saturating_add(delays.grace_ms.max(retention.undo_ms));
            // The manifests of an index have a grace period of their own, before that of their blobs begins.
            let later = delays.delete_ms.saturating_add(if going.len() > selected { delays.grace_ms } else { 0 });
            let freed_at = (gc.mode() == GcMode::On).then_some(Time(until.saturating_add(later)));
            Ok(Deletion { images, freed, freed_at, until: Time(until) })
        })
        .await
    }
}

/// Size of the blobs that only these manifests need. Adds the manifests that only they list.
fn freed(view: &View, id: RepositoryId, going: &mut BTreeSet<Digest>, sees_all: bool) -> Result<u64, Error> {
    let mut bytes = 0_u64;
    for (blob, size) in view.unreferenced_without(id, going, &BTreeSet::new(), COUNTED_MAX)? {
        bytes = bytes.saturating_add(if sees_all && view.links_of(&blob)? > 1 { 0 } else { size });
    }
    Ok(bytes)
}
