//! Finds the images with which a purge begins, in each repository.

use super::ImageRefusal;
use crate::{
    Error, View,
    overlay::Overlay,
    state::{
        keys::{Table, key},
        purge::{each, select_with_parts},
        records::{get, key_suffixes},
        removed,
        trash_index::{TrashUse, TrashUses},
    },
};
use bytes::Bytes;
use flotilla_proto::{
    oci::{Digest, RepositoryName},
    wire::metadata as wire,
};
use std::collections::{BTreeMap, BTreeSet};

/// Number of images that one purge removes. A layer in more images is hardly a leak, but rather a base image named by mistake.
const IMAGES_MAX: usize = 10_000;
/// Stands for a repository that no longer exists.
const NO_REPOSITORY: [u8; 16] = [0; 16];

/// The images to purge in one repository. It need not have them any more, or may only have their attachments.
pub(super) struct Images {
    pub(super) repository: wire::Repository,
    pub(super) digests: BTreeSet<Bytes>,
}

type Found = Result<Vec<Images>, ImageRefusal>;

impl View {
    /// One image that a repository has, or has had.
    pub(super) fn image_in(&self, name: &RepositoryName, digest: &Digest) -> Result<Found, Error> {
        let digest = Bytes::from(digest.to_bytes());
        let repository = self.repository_or_stand_in(name.as_str())?;
        let is_known = self.live_or_deleted(&repository.id, &digest)?.is_some()
            || removed::manifests_of(self.tables(), &digest)?.iter().any(|former| former.repository == name.as_str());
        Ok(if is_known {
            Ok(vec![Images { repository, digests: [digest].into() }])
        } else {
            Err(ImageRefusal::Unknown)
        })
    }

    /// True if the digest is that of a blob of which any copy is known.
    pub(super) fn is_known_layer(&self, digest: &Digest) -> Result<bool, Error> {
        Ok(!self.stored_copies(&[digest.to_bytes().into()].into())?.is_empty())
    }

    /// All images that are or contain the digest, and the indexes above them.
    pub(super) fn images_with(&self, digest: &Digest, is_layer: bool) -> Result<Found, Error> {
        let stored = Bytes::from(digest.to_bytes());
        let cluster = self.cluster()?;
        let mut found = Vec::new();
        let mut count: usize = 0;
        for id in self.candidates_for([(*digest, *digest)])? {
            let Some(repository) = self.repository_record(id.as_bytes())? else { continue };
            let digests = self.manifests_above(&cluster, &repository.id, &stored)?;
            count += digests.len();
            if count > IMAGES_MAX {
                return Ok(Err(ImageRefusal::TooManyImages(IMAGES_MAX)));
            }
            found.extend((!digests.is_empty()).then_some(Images { repository, digests }));
        }

        let mut former_places = BTreeSet::new();
        former_places
            .extend(removed::manifests_of(self.tables(), &stored)?.into_iter().map(|former| former.repository));
        former_places
            .extend(removed::attachments_of(self.tables(), &stored)?.into_iter().map(|former| former.repository));
        for name in &former_places {
            let repository = self.repository_or_stand_in(name)?;
            if !found.iter().any(|images| images.repository.name == *name && images.repository.id == repository.id) {
                found.push(Images { repository, digests: [stored.clone()].into() });
            }
        }

        if found.is_empty() && !is_layer {
            return Ok(Err(ImageRefusal::Unknown));
        }
        let mut subjects = self.removed_everywhere(&found)?;
        subjects.extend((!is_layer).then_some(stored));
        self.add_detached_attachments(&subjects, &mut found)?;
        Ok(Ok(found))
    }

    /// The images and platforms that no repository has after the purge, including those that were collected before it.
    fn removed_everywhere(&self, found: &[Images]) -> Result<BTreeSet<Bytes>, Error> {
        let mut scratch = Overlay::new(self.clone());
        let mut going = BTreeSet::new();
        let mut candidates = BTreeSet::new();
        for Images { repository, digests } in found {
            let selected = select_with_parts(&mut scratch, repository, digests)?.going;
            going.extend(selected.into_iter().map(|(digest, _)| (digest, repository.id.clone())));
            for digest in digests {
                candidates
                    .extend(removed::manifests_of(self.tables(), digest)?.into_iter().flat_map(|former| former.parts));
            }
        }
        candidates.extend(going.iter().map(|(digest, _)| digest.clone()));

        let mut without_copy = BTreeSet::new();
        for stored in &candidates {
            let Some(digest) = Digest::from_bytes(stored) else { continue };
            let mut has_other_copy = false;
            for id in self.candidates_for([(digest, digest)])? {
                let id = Bytes::copy_from_slice(id.as_bytes());
                has_other_copy |=
                    self.live_or_deleted(&id, stored)?.is_some() && !going.contains(&(stored.clone(), id));
            }
            without_copy.extend((!has_other_copy).then(|| stored.clone()));
        }
        Ok(without_copy)
    }

    /// The live and deleted manifests that are the digest or list it, directly or through others.
    fn manifests_above(&self, cluster: &wire::Cluster, id: &[u8], digest: &Bytes) -> Result<BTreeSet<Bytes>, Error> {
        let tables = self.tables();
        let trash = TrashUses::open(tables, cluster, id)?;
        let mut next = trash.of(tables, digest, TrashUse::Blob, usize::MAX)?;
        next.extend(self.live_or_deleted(id, digest)?.map(|_| digest.clone()));
        if self.stored_link(id, digest)?.is_some_and(|link| link.references > 0) {
            each(tables, &key(Table::Manifest, &[id]), |image, manifest: wire::Manifest| {
                next.extend(manifest.blobs.contains(digest).then(|| Bytes::copy_from_slice(image)));
                Ok(true)
            })?;
        }

        let mut found = BTreeSet::new();
        while let Some(image) = next.pop() {
            if found.insert(image.clone()) {
                next.extend(key_suffixes(tables, Table::Parent, &[id, &image], usize::MAX)?);
                next.extend(trash.of(tables, &image, TrashUse::Child, usize::MAX)?);
            }
        }
        Ok(found)
    }

    /// Adds each of the `subjects` to the repositories that have only its signatures or provenance. No table finds them, so this
    /// reads every repository.
    fn add_detached_attachments(&self, subjects: &BTreeSet<Bytes>, found: &mut Vec<Images>) -> Result<(), Error> {
        let positions: BTreeMap<Bytes, usize> =
            found.iter().map(|images| images.repository.id.clone()).zip(0..).collect();
        let mut scratch = Overlay::new(self.clone());
        let mut has_attachments = |repository: &wire::Repository, subjects: &BTreeSet<Bytes>| {
            let parts = select_with_parts(&mut scratch, repository, subjects);
            parts.map(|parts| !parts.going.is_empty() || !parts.staying.is_empty())
        };

        let mut holders = Vec::new();
        for table in [Table::Repository, Table::Draining] {
            each(self.tables(), &key(table, &[]), |_, repository: wire::Repository| {
                holders.extend(has_attachments(&repository, subjects)?.then_some(repository));
                Ok(true)
            })?;
        }

        for repository in holders {
            let mut digests = BTreeSet::new();
            for subject in subjects {
                let is_elsewhere = self.live_or_deleted(&repository.id, subject)?.is_none();
                if is_elsewhere && has_attachments(&repository, &[subject.clone()].into())? {
                    digests.insert(subject.clone());
                }
            }
            match positions.get(&repository.id) {
                Some(&position) => found[position].digests.extend(digests),
                None => found.extend((!digests.is_empty()).then_some(Images { repository, digests })),
            }
        }
        Ok(())
    }

    fn repository_or_stand_in(&self, name: &str) -> Result<wire::Repository, Error> {
        let stand_in = || wire::Repository {
            id: Bytes::from_static(&NO_REPOSITORY),
            name: name.to_owned(),
            ..wire::Repository::default()
        };
        Ok(get(self.tables(), &key(Table::Repository, &[name.as_bytes()]))?.unwrap_or_else(stand_in))
    }
}
