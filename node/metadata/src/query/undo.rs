//! The growth of the usage if a run of retention is undone.

use super::{Error, RepositoryId, Table, View, damaged, get, key, keys, prefix_end, state};
use flotilla_proto::{
    oci::{Digest, attachment, cosign},
    wire::metadata as wire,
};
use std::collections::{BTreeMap, BTreeSet};

/// Number of items of a run that are read at a time.
const PAGE: usize = 1_000;

impl View {
    /// Bytes that an undo would add, by the names of the repositories. Reads the whole run.
    pub fn growth_by_undo(&self, run: u64) -> Result<Vec<(String, u64)>, Error> {
        let mut growth = Vec::new();
        for (id, images) in self.images_of_run(run)? {
            // A deleted repository has no name, and gets nothing back.
            if let Some(name) = self.tables.get(&key(Table::RepositoryName, &[&id.0]))? {
                growth.push((String::from_utf8_lossy(&name).into_owned(), self.uncounted_bytes(id, images)?));
            }
        }
        Ok(growth)
    }

    fn images_of_run(&self, run: u64) -> Result<BTreeMap<RepositoryId, Vec<Digest>>, Error> {
        let prefix = key(Table::RunTag, &[&run.to_be_bytes()]);
        let mut start = prefix.clone();
        let mut images: BTreeMap<RepositoryId, Vec<Digest>> = BTreeMap::new();
        loop {
            let page = self.tables.scan(&start, &prefix_end(&prefix), PAGE)?;
            let Some((last, _)) = page.last() else { return Ok(images) };
            start = keys::after(last.clone());

            for (entry, _) in page {
                // The key continues with a time, the repository, and a tag or the digest of an untagged image.
                let fields = entry.get(prefix.len() + size_of::<u64>()..).and_then(<[u8]>::split_first_chunk::<16>);
                let (id, item) = fields.ok_or_else(|| damaged("tag of a run", &entry))?;
                let id = RepositoryId(*id);
                let image = self.target_of_returning_tag(id, item)?.or_else(|| Digest::from_bytes(item));
                images.entry(id).or_default().extend(image);
            }
        }
    }

    /// `None` unless the tag is in the trash, and its name is still free.
    fn target_of_returning_tag(&self, id: RepositoryId, name: &[u8]) -> Result<Option<Digest>, Error> {
        if self.tables.get(&key(Table::Tag, &[&id.0, name]))?.is_some() {
            return Ok(None);
        }
        let tag: Option<wire::TrashedTag> = get(self.tables(), &key(Table::TrashTag, &[&id.0, name]))?;
        Ok(tag.and_then(|tag| Digest::from_bytes(&tag.digest)))
    }

    /// The referrers and signatures that return with an image.
    fn attachments_of(&self, id: RepositoryId, image: &Digest) -> Result<Vec<Digest>, Error> {
        let mut attachments = self.referrers(id, image, None, usize::MAX)?;
        for tag in cosign::tags(image).map(|(tag, _)| tag).chain(attachment::exact_referrers_tag(image)) {
            attachments.extend(self.target_of_returning_tag(id, tag.as_str().as_bytes())?);
        }
        Ok(attachments)
    }

    /// Size of the blobs of these images and their attachments that the usage of their repository lacks.
    fn uncounted_bytes(&self, id: RepositoryId, mut pending: Vec<Digest>) -> Result<u64, Error> {
        let mut visited = BTreeSet::new();
        let mut blobs = BTreeSet::new();
        while let Some(digest) = pending.pop() {
            if !visited.insert(digest) {
                continue;
            }
            let trashed: Option<wire::Trashed> = get(self.tables(), &key(Table::Trash, &[&id.0, &digest.to_bytes()]))?;
            let manifest = self.manifest(id, &digest)?.or_else(|| trashed?.manifest).unwrap_or_default();
            pending.extend(manifest.children.iter().filter_map(|child| Digest::from_bytes(child)));
            pending.extend(self.attachments_of(id, &digest)?);
            blobs.extend(manifest.blobs.iter().filter_map(|blob| Digest::from_bytes(blob)));
        }

        let mut bytes: u64 = 0;
        for digest in blobs {
            if !self.link(id, &digest)?.as_ref().is_some_and(state::is_counted) {
                bytes = bytes.saturating_add(self.blob_anywhere(&digest)?.map_or(0, |blob| blob.size));
            }
        }
        Ok(bytes)
    }
}
