//! The storage breakdown: why each recorded byte of the blob store is still there, and who holds it.
//!
//! Unlike other queries, this reads all blobs, links, manifests and segments. It needs about 40 bytes of memory for each blob, and as
//! much for each tagged manifest of the largest repository.

use super::{Error, Table, View, get, key};
use crate::state::purge::{each, is_pending};
use flotilla_proto::{admin::namespaces::namespace_of, wire::metadata as wire};
use std::collections::{BTreeMap, BTreeSet};
use wire::manifest::Waits;

/// The reason why bytes are stored. If a blob has several, the first one counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Purpose {
    /// A tag leads to it, directly or through indexes and subjects.
    Tagged,
    /// Only manifests that no tag leads to reference it.
    Untagged,
    /// The pull-through cache has it.
    Cache,
    /// An undelete may need it.
    Trash,
    /// It is part of an open upload, or no manifest has followed its upload yet.
    Uploads,
    /// Nothing needs it, and it waits for garbage collection.
    PendingDeletion,
}

/// The size of the blobs that a repository or a namespace links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Footprint {
    /// Each blob counts once.
    pub bytes: u64,
    /// The part that no other one links. Deleted repositories do not count as others.
    pub exclusive_bytes: u64,
}

/// The result of [`View::storage_breakdown`].
#[derive(Clone, Debug, Default)]
pub struct Breakdown {
    /// The sum is the size of all recorded objects, except those whose deletion has begun.
    pub bytes: BTreeMap<Purpose, u64>,
    /// In the order of their names.
    pub repositories: Vec<(String, Footprint)>,
    /// A repository without a slash in its name belongs to the namespace of the same name.
    pub namespaces: BTreeMap<String, Footprint>,
}

/// The start of a digest in its stored form. That is enough to tell digests apart here, and halves the memory.
type ShortDigest = [u8; 16];

fn short(digest: &[u8]) -> ShortDigest {
    digest.first_chunk().copied().unwrap_or_default()
}

struct Blob {
    digest: ShortDigest,
    size: u64,
    purpose: Purpose,
    /// The position of the last repository that was found to link it.
    last_repository: Option<u32>,
    is_in_several_repositories: bool,
    is_in_several_namespaces: bool,
}

/// All blobs, in the order of their digests.
struct Blobs(Vec<Blob>);

impl Blobs {
    fn find(&mut self, digest: &[u8]) -> Option<&mut Blob> {
        let position = self.0.binary_search_by_key(&short(digest), |blob| blob.digest).ok()?;
        self.0.get_mut(position)
    }

    fn record_purpose(&mut self, digest: &[u8], purpose: Purpose) {
        if let Some(blob) = self.find(digest) {
            blob.purpose = blob.purpose.min(purpose);
        }
    }
}

/// The namespace under which the breakdown lists a repository.
fn group_of(repository: &str) -> &str {
    namespace_of(repository).unwrap_or(repository)
}

/// Reads whole tables of a view, until `should_stop`.
struct Reader<'a> {
    view: &'a View,
    should_stop: &'a dyn Fn() -> bool,
}

impl View {
    /// `should_stop` is asked now and then. Once it is true, the result is `None`.
    pub fn storage_breakdown(&self, should_stop: &dyn Fn() -> bool) -> Result<Option<Breakdown>, Error> {
        let breakdown = Reader { view: self, should_stop }.breakdown()?;
        Ok((!should_stop()).then_some(breakdown))
    }
}

impl Reader<'_> {
    fn breakdown(&self) -> Result<Breakdown, Error> {
        let mut blobs = self.blobs()?;
        let mut breakdown = Breakdown::default();

        let mut repositories = Vec::new();
        self.each(&key(Table::Repository, &[]), |_, repository: wire::Repository| {
            self.classify_blobs(&repository, &mut blobs)?;
            repositories.push((repository.name, repository.id));
            Ok(())
        })?;
        self.each(&key(Table::Draining, &[]), |_, repository: wire::Repository| {
            let purpose = if repository.trashed.is_some() { Purpose::Trash } else { Purpose::PendingDeletion };
            self.each(&key(Table::Link, &[&repository.id]), |digest, _: wire::Link| {
                blobs.record_purpose(digest, purpose);
                Ok(())
            })
        })?;
        for blob in &blobs.0 {
            *breakdown.bytes.entry(blob.purpose).or_default() += blob.size;
        }

        self.add_objects_without_blobs(&mut breakdown.bytes)?;
        self.add_footprints(repositories, &mut blobs, &mut breakdown)?;
        Ok(breakdown)
    }

    fn blobs(&self) -> Result<Blobs, Error> {
        let mut blobs = Vec::with_capacity(usize::try_from(self.view.cluster()?.blobs).unwrap_or_default());
        self.each(&key(Table::Blob, &[]), |digest, blob: wire::Blob| {
            blobs.push(Blob {
                digest: short(digest),
                size: blob.size,
                purpose: Purpose::PendingDeletion,
                last_repository: None,
                is_in_several_repositories: false,
                is_in_several_namespaces: false,
            });
            Ok(())
        })?;
        Ok(Blobs(blobs))
    }

    /// Notes the reasons for which one repository keeps blobs.
    fn classify_blobs(&self, repository: &wire::Repository, blobs: &mut Blobs) -> Result<(), Error> {
        let id = repository.id.as_ref();
        let tagged = self.tagged_manifests(id)?;
        let mono = self.view.mono()?;
        self.each(&key(Table::Manifest, &[id]), |digest, manifest: wire::Manifest| {
            let purpose = match manifest.waits {
                Some(Waits::UsedMono(_)) => Purpose::Cache,
                _ if tagged.contains(&short(digest)) => Purpose::Tagged,
                // `gc purge` leaves these two.
                Some(Waits::LostMono(_)) if manifest.awaits_index_mono > mono => Purpose::Uploads,
                Some(Waits::LostMono(_)) if manifest.rollback_mono > mono => Purpose::Untagged,
                // A platform or a signature of a deleted image.
                Some(Waits::LostMono(_)) if manifest.uncounted => Purpose::Trash,
                Some(Waits::LostMono(_) | Waits::UntaggedMono(_)) | None => Purpose::Untagged,
            };
            manifest.blobs.iter().for_each(|blob| blobs.record_purpose(blob, purpose));
            Ok(())
        })?;

        self.each(&key(Table::Trash, &[id]), |_, trashed: wire::Trashed| {
            trashed
                .manifest
                .iter()
                .flat_map(|it| &it.blobs)
                .for_each(|blob| blobs.record_purpose(blob, Purpose::Trash));
            Ok(())
        })?;

        self.each(&key(Table::Link, &[id]), |digest, link: wire::Link| {
            if link.references == 0 && !is_pending(self.view.tables(), repository, digest, &link)? {
                blobs.record_purpose(digest, Purpose::Uploads);
            }
            Ok(())
        })
    }

    /// The manifests that a tag leads to: directly, as a child of an index, or as a referrer.
    fn tagged_manifests(&self, id: &[u8]) -> Result<BTreeSet<ShortDigest>, Error> {
        let mut tagged = BTreeSet::new();
        self.each(&key(Table::Tag, &[id]), |_, tag: wire::Tag| {
            let mut unvisited = vec![tag.digest.to_vec()];
            while let Some(digest) = unvisited.pop() {
                if !tagged.insert(short(&digest)) {
                    continue;
                }
                let manifest: Option<wire::Manifest> = get(self.view.tables(), &key(Table::Manifest, &[id, &digest]))?;
                unvisited.extend(manifest.into_iter().flat_map(|manifest| manifest.children).map(Vec::from));
                self.each(&key(Table::Referrer, &[id, &digest]), |referrer, (): ()| {
                    unvisited.push(referrer.to_vec());
                    Ok(())
                })?;
            }
            Ok(())
        })?;
        Ok(tagged)
    }

    /// Adds the chunks of open uploads. All other segments that belong to no blob wait for their deletion.
    fn add_objects_without_blobs(&self, bytes: &mut BTreeMap<Purpose, u64>) -> Result<(), Error> {
        self.each(&key(Table::Session, &[]), |_, session: wire::Session| {
            *bytes.entry(Purpose::Uploads).or_default() += session.offset;
            Ok(())
        })?;

        let mut recorded: u64 = 0;
        self.each(&key(Table::Segment, &[]), |_, segment: wire::Segment| {
            recorded += segment.length;
            Ok(())
        })?;
        let unexplained = recorded.saturating_sub(bytes.values().sum());
        *bytes.entry(Purpose::PendingDeletion).or_default() += unexplained;
        Ok(())
    }

    /// `repositories` has the name and the id of each.
    fn add_footprints(
        &self,
        mut repositories: Vec<(String, bytes::Bytes)>,
        blobs: &mut Blobs,
        breakdown: &mut Breakdown,
    ) -> Result<(), Error> {
        // With the repositories of a namespace in a row, its last link tells if a blob is new to the namespace.
        repositories.sort_by(|(one, _), (other, _)| (group_of(one), one).cmp(&(group_of(other), other)));
        let group_at = |position: u32| group_of(&repositories[position as usize].0);
        let mut footprints = vec![Footprint::default(); repositories.len()];

        for (position, (name, id)) in (0..).zip(&repositories) {
            let namespace = breakdown.namespaces.entry(group_of(name).to_owned()).or_default();
            self.each(&key(Table::Link, &[id]), |digest, _: wire::Link| {
                let Some(blob) = blobs.find(digest) else { return Ok(()) };
                let previous = blob.last_repository.replace(position);
                let is_new_to_namespace = previous.is_none_or(|previous| group_at(previous) != group_of(name));

                footprints[position as usize].bytes += blob.size;
                namespace.bytes += if is_new_to_namespace { blob.size } else { 0 };
                blob.is_in_several_repositories |= previous.is_some();
                blob.is_in_several_namespaces |= previous.is_some() && is_new_to_namespace;
                Ok(())
            })?;
        }

        for blob in blobs.0.iter().filter(|blob| !blob.is_in_several_namespaces) {
            let Some(position) = blob.last_repository else { continue };
            if let Some(namespace) = breakdown.namespaces.get_mut(group_at(position)) {
                namespace.exclusive_bytes += blob.size;
            }
            if !blob.is_in_several_repositories {
                footprints[position as usize].exclusive_bytes += blob.size;
            }
        }

        breakdown.repositories = repositories.into_iter().map(|(name, _)| name).zip(footprints).collect();
        breakdown.repositories.sort_unstable_by(|(one, _), (other, _)| one.cmp(other));
        Ok(())
    }

    /// Calls `visit` for each record whose key begins with `prefix`, with the rest of that key.
    fn each<M: prost::Message + Default>(
        &self,
        prefix: &[u8],
        mut visit: impl FnMut(&[u8], M) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let mut result = Ok(());
        each(self.view.tables(), prefix, |rest, record| {
            result = visit(rest, record);
            Ok(result.is_ok() && !(self.should_stop)())
        })?;
        result
    }
}
