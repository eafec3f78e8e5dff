//! An OCI image layout to write. A tar file also gets the `manifest.json` of `docker save`, which older engines need.

use super::{
    Document, Error, Feed, Head, Layout, Name, Pieces, Source, Tagging, Target, Turns,
    archive::BLOCK,
    layout::{ATTACHMENT_NAME, Content, Entry, INDEX, NAMES, blob_path, blocking},
};
use crate::platform::{self, FileExt as _};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_proto::oci::{Digest, Hasher, ManifestKind, Reference, RepositoryName};
use futures_util::{StreamExt as _, stream, stream::BoxStream};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{
    collections::HashMap,
    fs::{self, File},
    io,
    ops::Range,
    path::{Path, PathBuf},
    sync::Arc,
};
use tempfile::TempPath;

/// Media types of the configs of images that can run.
const CONFIGS: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];

/// A layout that is being written. It has its images only after [`Export::finish`].
pub struct Export {
    layout: Layout,
    /// The tar file under a temporary name, and the number of its bytes that are given out.
    tar: Option<(TempPath, Mutex<u64>)>,
    /// The registry of the images that are being copied, for the names.
    host: Mutex<Option<String>>,
    /// The blobs that the other side has, with their repositories there.
    delivered: HashMap<Digest, Vec<RepositoryName>>,
    /// Of two images with the same manifest, one writes it, and the other waits.
    manifest_turns: Turns<Digest>,
}

/// A new file beside `path`.
fn temporary(path: &Path) -> io::Result<(File, TempPath)> {
    let folder = path.parent().filter(|folder| !folder.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let file = platform::temporary_with_mode(0o666).prefix(".partial-").tempfile_in(folder)?;
    Ok(file.into_parts())
}

/// The blocks that precede a file in a tar file. A long name, such as that of a SHA-512, takes more than one.
fn header(name: &str, size: u64) -> io::Result<Vec<u8>> {
    let mut header = tar::Header::new_ustar();
    header.set_size(size);
    header.set_mode(0o644);
    header.set_uid(0);
    header.set_gid(0);
    let mut blocks = tar::Builder::new(Vec::new());
    blocks.append_data(&mut header, name, io::empty())?;
    Ok(blocks.get_ref().clone())
}

impl Export {
    /// Begins a tar file, which replaces an existing one at the end.
    pub async fn to_tar(path: &Path) -> Result<Self, Error> {
        let own = path.to_owned();
        let create = move || match fs::metadata(&own) {
            Ok(metadata) if !metadata.is_file() => Err(io::Error::other("it is not a regular file")),
            Ok(_) | Err(_) => temporary(&own),
        };
        let (file, name) = blocking(path, create).await?;
        let layout = Layout { path: path.to_owned(), tar: Some(Arc::new(file)), content: Mutex::default() };
        Ok(Self {
            layout,
            tar: Some((name, Mutex::new(0))),
            host: Mutex::default(),
            delivered: HashMap::new(),
            manifest_turns: Turns::default(),
        })
    }

    /// Begins a folder, or adds to one.
    pub async fn to_folder(path: &Path) -> Result<Self, Error> {
        let own = path.to_owned();
        let layout =
            match blocking(path, move || fs::create_dir_all(&own).and_then(|()| own.join(INDEX).try_exists())).await? {
                true => Layout::open(path).await?,
                false => Layout { path: path.to_owned(), tar: None, content: Mutex::new(Content::default()) },
            };
        Ok(Self {
            layout,
            tar: None,
            host: Mutex::default(),
            delivered: HashMap::new(),
            manifest_turns: Turns::default(),
        })
    }

    /// Leaves out these blobs, which the other side has. Its repositories may have a prefix.
    #[must_use]
    pub fn without(mut self, blobs: Vec<(RepositoryName, Digest)>) -> Self {
        for (repository, digest) in blobs {
            self.delivered.entry(digest).or_default().push(repository);
        }
        self
    }

    fn is_delivered(&self, repository: &RepositoryName, digest: Digest) -> bool {
        let is_same = |there: &RepositoryName| format!("/{there}").ends_with(&format!("/{repository}"));
        self.delivered.get(&digest).is_some_and(|repositories| repositories.iter().any(is_same))
    }

    /// Sets the registry that the names of the next images have.
    pub fn name_after(&self, host: Option<String>) {
        *self.host.lock() = host;
    }

    /// Lists an image that was copied, by a tag or by its digest.
    pub fn list(&self, repository: &RepositoryName, reference: Reference, document: &Document) {
        let is_attachment = matches!(&reference, Reference::Tag(tag) if document.subject_under(tag).is_some());
        let keys: &[&str] = if is_attachment { &[ATTACHMENT_NAME] } else { &NAMES };
        let name = Name { host: self.host.lock().clone(), repository: repository.clone(), reference: Some(reference) };
        let mut descriptor = document.descriptor();
        descriptor["annotations"] = keys.iter().map(|key| (*key, name.to_string())).collect();
        self.layout.content.lock().add(Entry { digest: document.digest, name: Some(name), descriptor }, None);
    }

    /// Writes the index, and gives a tar file its name.
    pub async fn finish(self) -> Result<(), Error> {
        let entries: Vec<Value> =
            self.layout.content.lock().entries.iter().map(|entry| entry.descriptor.clone()).collect();
        let index = json!({"schemaVersion": 2, "mediaType": ManifestKind::OciIndex.as_str(), "manifests": entries});
        let mut files = vec![("oci-layout", json!({"imageLayoutVersion": "1.0.0"})), (INDEX, index)];
        if self.tar.is_some() && self.delivered.is_empty() {
            files.push(("manifest.json", self.for_docker().await?));
        }
        for (name, json) in files {
            self.write_bytes(name, None, json.to_string().into()).await?;
        }
        let (Some((name, end)), Some(file), path) = (self.tar, self.layout.tar, self.layout.path) else {
            return Ok(());
        };
        let own: PathBuf = path.clone();
        let complete = move || {
            file.set_len(end.into_inner() + 2 * BLOCK)?;
            file.sync_all()?;
            Ok(name.persist(own)?)
        };
        blocking(&path, complete).await
    }

    /// The tagged images that can run. Of an index, that is the platform of this machine, or else the first one.
    async fn for_docker(&self) -> Result<Value, Error> {
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let digest = |descriptor: &Value| descriptor["digest"].as_str()?.parse::<Digest>().ok();
        let read = async |digest| {
            Ok::<Value, Error>(serde_json::from_slice(&self.layout.document(digest).await?.body).unwrap_or_default())
        };
        let mut images: Vec<Value> = Vec::new();
        for (name, root) in self.layout.images() {
            let mut json = read(root).await?;
            while let Some(children) = json["manifests"].as_array() {
                let is_ours = |child: &&Value| {
                    child["platform"]["os"] == "linux" && child["platform"]["architecture"] == architecture
                };
                let mut present =
                    children.iter().filter(|child| digest(child).is_some_and(|child| self.is_sound(child)));
                let Some(child) = present.clone().find(is_ours).or(present.next()).and_then(digest) else { break };
                json = read(child).await?;
            }
            let layers = json["layers"].as_array().into_iter().flatten();
            let are_tars =
                layers.clone().all(|layer| layer["mediaType"].as_str().is_some_and(|kind| kind.contains(".tar")));
            let Some(config) = digest(&json["config"])
                .filter(|_| are_tars && CONFIGS.iter().any(|kind| json["config"]["mediaType"] == *kind))
            else {
                continue;
            };
            let tags =
                Vec::from_iter(matches!(name.reference, Some(Reference::Tag(_))).then(|| json!(name.to_string())));
            match images
                .iter_mut()
                .find(|image| image["Config"] == blob_path(config))
                .and_then(|image| image["RepoTags"].as_array_mut())
            {
                Some(earlier) => earlier.extend(tags),
                None => {
                    let layers: Vec<String> = layers.filter_map(digest).map(blob_path).collect();
                    images.push(json!({"Config": blob_path(config), "RepoTags": tags, "Layers": layers}));
                }
            }
        }
        Ok(images.into())
    }

    async fn write_bytes(&self, name: &str, digest: Option<Digest>, bytes: Bytes) -> Result<(), Error> {
        self.write(name, digest, bytes.len() as u64, stream::iter([Ok(bytes)]).boxed()).await
    }

    /// Writes one file of the layout. It gets its name only if it is complete and has the digest.
    async fn write(
        &self,
        name: &str,
        digest: Option<Digest>,
        size: u64,
        mut pieces: BoxStream<'_, io::Result<Bytes>>,
    ) -> Result<(), Error> {
        let (path, failed) = (&self.layout.path, |error| Error::File(self.layout.path.clone(), error));
        let final_header = header(name, size).map_err(failed)?;
        let header_size = final_header.len() as u64;
        let (file, start, own) = match self.tar.as_ref().zip(self.layout.tar.clone()) {
            // Each file has its own place, so that several can be written at once.
            Some(((_, end), file)) => {
                let start = {
                    let mut end = end.lock();
                    let start = *end + header_size;
                    *end = start + size.next_multiple_of(BLOCK);
                    start
                };
                // Not in the background: the copy may be dropped at any wait, and a place without a header would end the archive.
                header(&format!("incomplete-{start}"), header_size - BLOCK + size)
                    .and_then(|placeholder| file.write_all_at(&placeholder, start - header_size))
                    .map_err(failed)?;
                (file, start, None)
            }
            None => {
                let target = path.join(name);
                let create =
                    move || fs::create_dir_all(target.parent().unwrap_or(&target)).and_then(|()| temporary(&target));
                let (file, own) = blocking(path, create).await?;
                (Arc::new(file), 0, Some(own))
            }
        };
        let (mut hasher, mut at) = (digest.map(|digest| Hasher::new(digest.algorithm())), start);
        while let Some(piece) = pieces.next().await {
            let (piece, file, here) = (piece.map_err(failed)?, file.clone(), at);
            at += piece.len() as u64;
            if at > start + size {
                break;
            }
            hasher.iter_mut().for_each(|hasher| hasher.update(&piece));
            blocking(path, move || file.write_all_at(&piece, here)).await?;
        }
        if at != start + size || hasher.map(Hasher::finish) != digest {
            return Err(Error::Invalid(format!("the source has sent other bytes than those of {name}")));
        }
        let target = path.join(name);
        match own {
            Some(own) => blocking(path, move || file.sync_all().and_then(|()| Ok(own.persist(target)?))).await?,
            None => file.write_all_at(&final_header, start - header_size).map_err(failed)?,
        }
        self.layout.content.lock().spots.insert(name.to_owned(), start..at);
        Ok(())
    }

    /// True if this export has written the blob, or has verified it.
    fn is_sound(&self, digest: Digest) -> bool {
        self.layout.content.lock().spots.contains_key(&blob_path(digest))
    }
}

#[async_trait]
impl Source for Export {
    async fn resolve(&self, repository: &RepositoryName, reference: &Reference) -> Result<Option<Head>, Error> {
        match reference {
            // An earlier export may have the manifest, but not all of its blobs intact. Another repository may need other blobs.
            Reference::Digest(digest) if !self.is_sound(*digest) || !self.delivered.is_empty() => Ok(None),
            Reference::Digest(_) | Reference::Tag(_) => self.layout.resolve(repository, reference).await,
        }
    }

    async fn manifest(&self, repository: &RepositoryName, digest: Digest) -> Result<Document, Error> {
        self.layout.manifest(repository, digest).await
    }

    async fn referrers(&self, repository: &RepositoryName, subject: Digest) -> Result<Vec<Digest>, Error> {
        self.layout.referrers(repository, subject).await
    }

    /// A damaged file of an earlier export counts as absent. A delivered blob counts as present, with the size 0.
    async fn size(&self, repository: &RepositoryName, digest: Digest) -> Result<Option<u64>, Error> {
        if self.is_delivered(repository, digest) {
            return Ok(Some(0));
        }
        let size = self.layout.size(repository, digest).await?;
        if let Some(size) = size.filter(|_| !self.is_sound(digest)) {
            let (mut hasher, mut pieces) =
                (Hasher::new(digest.algorithm()), self.read(repository, digest, 0..size).await?);
            while let Some(piece) = pieces.next().await {
                hasher.update(&piece?);
            }
            if hasher.finish() != digest {
                return Ok(None);
            }
            self.layout.content.lock().spots.insert(blob_path(digest), 0..size);
        }
        Ok(size)
    }

    async fn read(&self, repository: &RepositoryName, digest: Digest, range: Range<u64>) -> Result<Pieces, Error> {
        self.layout.read(repository, digest, range).await
    }
}

#[async_trait]
impl Target for Export {
    async fn mount(&self, _: &RepositoryName, _: Digest, _: &RepositoryName) -> Result<bool, Error> {
        Ok(false)
    }

    async fn put_blob(&self, _: &RepositoryName, feed: &Feed<'_>) -> Result<(), Error> {
        self.write(&blob_path(feed.digest), Some(feed.digest), feed.size, feed.open(0..feed.size).await?).await
    }

    async fn put_manifest(
        &self,
        repository: &RepositoryName,
        document: &Document,
        tagging: Option<Tagging<'_>>,
    ) -> Result<(), Error> {
        let Document { digest, body, manifest } = document;
        let _turn = self.manifest_turns.take(*digest).await;
        if self.size(repository, *digest).await?.is_none() {
            self.write_bytes(&blob_path(*digest), Some(*digest), body.clone()).await?;
        }
        if let Some(subject) = &manifest.subject {
            let entry = Entry { digest: *digest, name: None, descriptor: document.descriptor() };
            self.layout.content.lock().add(entry, Some(subject.digest));
        }
        if let Some(tagging) = tagging {
            self.list(repository, Reference::Tag(tagging.tag.clone()), document);
        }
        Ok(())
    }
}
