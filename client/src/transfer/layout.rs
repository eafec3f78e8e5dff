//! Images to read from a folder or a tar file: an OCI layout, or one of the other `formats`.

use super::{
    Document, Error, Head, Name, Pieces, Source,
    archive::{self, Spots, UNPACKED_BYTES_MAX},
};
use crate::platform::FileExt as _;
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_proto::oci::{Digest, MANIFEST_BYTES_MAX, ManifestKind, Reference, RepositoryName};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use serde_json::Value;
use std::{
    collections::HashMap,
    fs::File,
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::task::spawn_blocking;

/// Annotations that name an image: that of containerd, and that of the specification, which may be only a tag.
pub(super) const NAMES: [&str; 2] = ["io.containerd.image.name", "org.opencontainers.image.ref.name"];
pub(super) const INDEX: &str = "index.json";
/// Stands for the repository of images whose name has none.
const UNNAMED: &str = "flotilla-unnamed";
/// Annotation for the name of a tag of cosign. Under one of [`NAMES`], containerd would try to unpack the signature.
pub(super) const ATTACHMENT_NAME: &str = "dev.flotilla.attachment.name";
/// Number of bytes that are read at a time.
const PIECE_BYTES: u64 = 1 << 20;

/// A layout.
pub struct Layout {
    /// The folder or the file.
    pub(super) path: PathBuf,
    /// `None` for a folder.
    pub(super) tar: Option<Arc<File>>,
    pub(super) content: Mutex<Content>,
}

#[derive(Default)]
pub(super) struct Content {
    /// Places of the files in a tar file, by their names. For a folder that is being written, the files known to be intact.
    pub(super) spots: Spots,
    /// The blobs that are not named after their digests.
    pub(super) files: HashMap<Digest, String>,
    /// The manifests that are not stored as blobs.
    pub(super) manifests: HashMap<Digest, Bytes>,
    /// The entries of `index.json`.
    pub(super) entries: Vec<Entry>,
    /// Number of the entry for a repository and a tag.
    tags: HashMap<String, usize>,
    referrers: HashMap<Digest, Vec<Digest>>,
}

pub(super) struct Entry {
    pub(super) digest: Digest,
    /// `None` for a referrer.
    pub(super) name: Option<Name>,
    pub(super) descriptor: Value,
}

pub(super) fn blob_path(digest: Digest) -> String {
    format!("blobs/{}/{}", digest.algorithm(), digest.hex())
}

/// A name without its registry.
fn key(name: &Name) -> String {
    Name { host: None, ..name.clone() }.to_string()
}

impl Content {
    /// Adds an entry for a referrer of `subject`, or for a name. It replaces one with the same repository and reference.
    pub(super) fn add(&mut self, entry: Entry, subject: Option<Digest>) {
        if let Some(referrers) = subject.map(|subject| self.referrers.entry(subject).or_default()) {
            match referrers.contains(&entry.digest) {
                true if entry.name.is_none() => return,
                true => {}
                false => referrers.push(entry.digest),
            }
        }
        let key = entry.name.as_ref().map(key);
        match key.map(|key| *self.tags.entry(key).or_insert(self.entries.len())).and_then(|at| self.entries.get_mut(at))
        {
            Some(earlier) => *earlier = entry,
            None => self.entries.push(entry),
        }
    }
}

impl Layout {
    /// Reads the index of a folder or of a tar file.
    pub async fn open(path: &Path) -> Result<Self, Error> {
        Self::open_within(path, UNPACKED_BYTES_MAX).await
    }

    /// The same, if a compressed file unpacks to at most this many bytes.
    pub async fn open_within(path: &Path, unpacked_max: u64) -> Result<Self, Error> {
        let own = path.to_owned();
        let (tar, spots) =
            blocking(path, move || (!own.is_dir()).then(|| archive::open(&own, unpacked_max)).transpose())
                .await?
                .unzip();
        let content = Mutex::new(Content { spots: spots.unwrap_or_default(), ..Content::default() });
        let layout = Self { path: path.to_owned(), tar: tar.map(Arc::new), content };
        let invalid = |problem: &str| layout.invalid(problem);
        for descriptor in layout.descriptors().await? {
            let digest = descriptor["digest"].as_str().and_then(|digest| digest.parse().ok());
            let digest: Digest = digest.ok_or_else(|| invalid("an entry of its index.json has no valid digest"))?;
            // A manifest that cannot be read is reported when it is copied.
            let subject =
                layout.document(digest).await.ok().and_then(|document| Some(document.manifest.subject?.digest));
            let written =
                NAMES.iter().chain([&ATTACHMENT_NAME]).find_map(|key| descriptor["annotations"][key].as_str());
            let name = match written {
                Some(name) if name.contains(['/', ':', '@']) => Some(name.to_owned()),
                Some(tag) => Some(format!("{UNNAMED}:{tag}")),
                None => subject.is_none().then(|| format!("{UNNAMED}@{digest}")),
            };
            let name =
                name.map(|name| name.parse().map_err(|problem| invalid(&format!("the name {name:?}: {problem}"))));
            let name = name
                .transpose()?
                .map(|name: Name| Name { reference: name.reference.or("latest".parse().ok()), ..name });
            let mut content = layout.content.lock();
            let earlier = name.as_ref().and_then(|name| content.tags.get(&key(name)));
            if earlier.is_some_and(|at| content.entries[*at].digest != digest) {
                return Err(Error::Invalid(format!(
                    "{} has several images under the name {}, whatever their registries: give each its own name, or list them in one index",
                    path.display(),
                    written.unwrap_or_default()
                )));
            }
            content.add(Entry { digest, name, descriptor }, subject);
        }
        Ok(layout)
    }

    /// Its images, each with its digest.
    pub fn images(&self) -> Vec<(Name, Digest)> {
        self.content.lock().entries.iter().filter_map(|entry| Some((entry.name.clone()?, entry.digest))).collect()
    }

    /// False if the layout names only a tag for the images of this repository, or nothing.
    pub fn is_named(repository: &RepositoryName) -> bool {
        repository.as_str() != UNNAMED
    }

    async fn find_blob(&self, digest: Digest) -> Result<Option<(Arc<File>, Range<u64>)>, Error> {
        let known = self.content.lock().files.get(&digest).cloned();
        // The last two are the names in skopeo's `dir:`.
        let usual = [blob_path(digest), digest.hex().to_string(), format!("{}.manifest.json", digest.hex())];
        for name in known.into_iter().chain(usual) {
            if let Some(found) = self.find(&name).await? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    pub(super) fn pieces(&self, file: Arc<File>, spot: Range<u64>) -> Pieces {
        let path = self.path.clone();
        let end = spot.end;
        let pieces = stream::iter(spot.step_by(PIECE_BYTES as usize)).then(move |at| {
            let file = file.clone();
            let path = path.clone();
            async move { blocking(&path, move || read(&file, at..end.min(at + PIECE_BYTES))).await }
        });
        pieces.boxed()
    }

    /// The file with this content, and its place there.
    pub(super) async fn find(&self, name: &str) -> Result<Option<(Arc<File>, Range<u64>)>, Error> {
        if let Some(tar) = &self.tar {
            return Ok(self.content.lock().spots.get(name).map(|spot| (tar.clone(), spot.clone())));
        }
        let path = self.path.join(name);
        let open = move || match std::fs::metadata(&path) {
            Ok(metadata) if metadata.is_file() => Ok(Some((Arc::new(File::open(path)?), 0..metadata.len()))),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(_) | Err(_) => Ok(None),
        };
        blocking(&self.path.join(name), open).await
    }

    pub(super) async fn whole(&self, name: &str, bytes_max: u64) -> Result<Option<Bytes>, Error> {
        match self.find(name).await? {
            Some((_, spot)) if spot.end - spot.start > bytes_max => {
                Err(Error::Invalid(format!("{name} has more than {bytes_max} bytes")))
            }
            Some((file, spot)) => blocking(&self.path, move || read(&file, spot)).await.map(Some),
            None => Ok(None),
        }
    }

    pub(super) async fn document(&self, digest: Digest) -> Result<Document, Error> {
        let known = self.content.lock().manifests.get(&digest).cloned();
        let body = match (known, self.find_blob(digest).await?) {
            (Some(body), _) => body,
            (None, Some((file, spot))) if spot.end - spot.start <= MANIFEST_BYTES_MAX as u64 => {
                blocking(&self.path, move || read(&file, spot)).await?
            }
            (None, Some(_)) => {
                return Err(Error::Invalid(format!("the manifest {digest} has more than {MANIFEST_BYTES_MAX} bytes")));
            }
            (None, None) => return Err(Error::Missing(format!("the manifest {digest}"))),
        };
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let unstated = if json["manifests"].is_array() { ManifestKind::OciIndex } else { ManifestKind::OciManifest };
        Document::new(digest, json["mediaType"].as_str().unwrap_or(unstated.as_str()), body)
    }
}

#[async_trait]
impl Source for Layout {
    async fn resolve(&self, repository: &RepositoryName, reference: &Reference) -> Result<Option<Head>, Error> {
        let digest = match reference {
            Reference::Digest(digest) => self.size(repository, *digest).await?.map(|_| *digest),
            Reference::Tag(tag) => {
                let content = self.content.lock();
                content.tags.get(&format!("{repository}:{tag}")).map(|at| content.entries[*at].digest)
            }
        };
        Ok(digest.map(|digest| Head { digest, pushed: None }))
    }

    async fn manifest(&self, _: &RepositoryName, digest: Digest) -> Result<Document, Error> {
        self.document(digest).await
    }

    async fn referrers(&self, _: &RepositoryName, subject: Digest) -> Result<Vec<Digest>, Error> {
        Ok(self.content.lock().referrers.get(&subject).cloned().unwrap_or_default())
    }

    async fn size(&self, _: &RepositoryName, digest: Digest) -> Result<Option<u64>, Error> {
        Ok(self.find_blob(digest).await?.map(|(_, spot)| spot.end - spot.start))
    }

    async fn read(&self, _: &RepositoryName, digest: Digest, range: Range<u64>) -> Result<Pieces, Error> {
        let (file, spot) = self.find_blob(digest).await?.ok_or_else(|| Error::Missing(format!("the blob {digest}")))?;
        Ok(self.pieces(file, spot.start + range.start..spot.end.min(spot.start + range.end)))
    }
}

/// Works on the file at `path` outside of the async threads.
pub(super) async fn blocking<T: Send + 'static>(
    path: &Path,
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> Result<T, Error> {
    spawn_blocking(work).await.map_err(io::Error::other).flatten().map_err(|error| Error::File(path.to_owned(), error))
}

fn read(file: &File, spot: Range<u64>) -> io::Result<Bytes> {
    let mut bytes = vec![0; usize::try_from(spot.end - spot.start).map_err(io::Error::other)?];
    file.read_exact_at(&mut bytes, spot.start)?;
    Ok(bytes.into())
}
