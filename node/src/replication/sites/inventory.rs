//! The tags and manifests of a repository, with all that a replication rule needs to decide about them.

use super::{MALFORMED, Sites, parse, source_name};
use crate::{
    auth::{Grant, Pull},
    registry::Error,
    retention::Rules,
};
use flotilla_metadata::{self as metadata, View, query::RepositoryId, state::holds::Holds};
use flotilla_proto::{
    metadata::WORK_MAX,
    oci::{Digest, Reference, Tag, attachment},
    wire::{metadata as wire, site},
};
use wire::manifest::Waits;

struct Reader<'a> {
    view: &'a View,
    id: RepositoryId,
    holds: Holds<'a>,
    rules: &'a Rules,
    pairing: String,
    /// Start of the names of the asking site's own reports.
    own_sources: String,
    used_since_mono: u64,
}

impl Sites {
    pub(super) async fn inventory(
        &self,
        grant: Grant<Pull>,
        site: String,
        references: Vec<String>,
        sees_former_images: bool,
    ) -> Result<Vec<site::Item>, Error> {
        if references.len() > WORK_MAX {
            return Err(MALFORMED);
        }
        let mut references = references.iter().map(|text| parse(text)).collect::<Result<Vec<Reference>, _>>()?;
        let is_short = references.len() == 1;
        let view = self.registry.view().await?;
        let use_ms = self.use_ms(&view, grant.repository().as_str())?;
        let rules = self.registry.rules(&view, grant.repository().as_str())?;
        let mut read = move || {
            let name = grant.repository().as_str();
            let cluster = view.cluster()?;
            let repository = view.repository(grant.repository())?.filter(|repository| !repository.cached);
            let reader = repository.as_ref().map(|repository| Reader {
                view: &view,
                id: repository.id,
                holds: Holds::new(view.tables(), &cluster, repository.id.as_bytes(), name),
                rules: &rules,
                pairing: grant.replicated().map(|replicated| replicated.pairing.clone()).unwrap_or_default(),
                own_sources: source_name(&site, ""),
                used_since_mono: cluster.mono.saturating_sub(use_ms),
            });
            if let Some(reader) = &reader
                && references.is_empty()
            {
                references.extend(view.tags(reader.id, None, usize::MAX)?.into_iter().map(Reference::Tag));
                for digest in view.manifests(reader.id, None, usize::MAX)? {
                    if sees_former_images || view.is_reachable_by_tag(reader.id, &digest)? {
                        references.push(Reference::Digest(digest));
                    }
                }
            }
            let item = |reference: &Reference| {
                let mut content = match (&reader, reference) {
                    (Some(reader), Reference::Tag(tag)) => reader.tag(tag)?,
                    (Some(reader), Reference::Digest(digest)) => reader.manifest(digest)?,
                    (None, _) => None,
                };
                let mut tombstone = view.tombstone(name, reference)?;

                // The history of a tag and the record of its removal have the digests of its former images.
                if !sees_former_images && matches!(reference, Reference::Tag(_)) {
                    content.iter_mut().for_each(|content| content.needs.clear());
                    tombstone = None;
                }
                Ok(site::Item { reference: reference.to_string(), content, tombstone })
            };
            references.iter().map(item).collect()
        };
        if is_short { read() } else { self.registry.threads().in_turn(read).await? }
    }
}

impl Reader<'_> {
    fn is_used(&self, digest: &Digest, manifest: &wire::Manifest, tag: Option<&str>) -> Result<bool, metadata::Error> {
        Ok(self.holds.last_local_pull(manifest)? >= Some(self.used_since_mono)
            || self
                .holds
                .sources(&digest.to_bytes(), manifest, tag)?
                .iter()
                .any(|source| !source.starts_with(&self.own_sources)))
    }

    fn tag(&self, tag: &Tag) -> Result<Option<site::Content>, Error> {
        let Some(record) = self.view.tag_record(self.id, tag.as_str())? else { return Ok(None) };
        let digest = super::digest(&record.digest)?;
        let manifest = self.view.manifest(self.id, &digest)?.unwrap_or_default();
        Ok(Some(site::Content {
            is_image: attachment::named_after(tag.as_str()).is_some()
                && self.view.subject_of_tag(self.id, tag.as_str())?.is_none(),
            spared: self.rules.spares_by_any_rule(&record),
            digest: record.digest,
            set_wall: Some(record.at_wall),
            time_unknown: record.time_unknown,
            copied: record.copied || record.by.is_some_and(|by| by.name.starts_with("replication:")),
            released: record.released_by.contains(&self.pairing),
            used: self.is_used(&digest, &manifest, Some(tag.as_str()))?,
            needs: self.view.history(self.id, tag)?.into_iter().map(|former| former.digest).collect(),
            ..Default::default()
        }))
    }

    fn manifest(&self, digest: &Digest) -> Result<Option<site::Content>, Error> {
        let Self { view, id, .. } = *self;
        let Some(manifest) = view.manifest(id, digest)? else { return Ok(None) };
        let subject = manifest.subject.as_deref().and_then(Digest::from_bytes);
        let scan = view.scan(id, digest)?.filter(|scan| scan.at_wall > 0);
        let mut foreign_layers = Vec::new();
        for layer in &manifest.foreign_layers {
            let is_stored = view.blob(id, &super::digest(layer)?)?.is_some();
            foreign_layers.push(site::ForeignLayer { digest: layer.clone(), is_stored });
        }
        Ok(Some(site::Content {
            foreign_layers,
            is_image: false,
            digest: digest.to_bytes().into(),
            set_wall: Some(manifest.created_wall),
            time_unknown: false,
            copied: false,
            spared: false,
            released: manifest.released_by.contains(&self.pairing),
            used: self.is_used(digest, &manifest, None)?,
            has_subject: subject.map(|subject| view.manifest(id, &subject)).transpose()?.flatten().is_some(),
            held: manifest.tags > 0 || !view.parents(id, digest, 1)?.is_empty(),
            leaving: matches!(manifest.waits, Some(Waits::LostMono(_))),
            damaged: view.needs_suspect(id, digest)?,
            scan: scan.map(|scan| site::ScanTimes { database_wall: scan.database_wall, at_wall: scan.at_wall }),
            subject: manifest.subject,
            needs: manifest.children,
        }))
    }
}
