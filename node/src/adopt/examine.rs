//! Reads links and manifests of the old tree. Of a blob it asks only the length, unless that contradicts the manifest.

use super::layout::{self, REPOSITORIES};
use bytes::{Bytes, BytesMut};
use flotilla_blobstore::{self as blobstore, BlobStore, Key};
use flotilla_proto::oci::{self, Algorithm, Digest, Hasher, MANIFEST_BYTES_MAX, ManifestError, RepositoryName};
use futures_util::TryStreamExt as _;

/// Longest link in bytes: a sha512 with a line break.
const LINK_BYTES_MAX: u64 = 140;

/// Reasons why an entry is not adopted.
pub(super) enum Failure {
    /// It is damaged or not supported. The pass goes on.
    Flaw(String),
    /// registry:2 has removed it meanwhile.
    Gone,
    /// Nothing is known about it. The pass is repeated.
    Stop(anyhow::Error),
}

impl From<blobstore::Error> for Failure {
    fn from(error: blobstore::Error) -> Self {
        match error {
            blobstore::Error::Refused { context, .. } => Self::Flaw(format!("a file cannot be read: {context}")),
            error => Self::Stop(error.into()),
        }
    }
}

/// A manifest whose blobs all exist.
pub(super) struct Found {
    pub(super) digest: Digest,
    pub(super) manifest: oci::Manifest,
    pub(super) body: Bytes,
    /// The blobs that it references, each with its length if the target lacks it.
    pub(super) blobs: Vec<(Digest, Option<u64>)>,
    /// Manifests that it lists, but that its repository lacks.
    pub(super) lacks: Vec<Digest>,
}

/// The first `limit` bytes of a file; `None` if it does not exist.
async fn read(store: &dyn BlobStore, key: &Key, limit: u64) -> Result<Option<Bytes>, Failure> {
    let add = async |mut all: BytesMut, piece: Bytes| {
        all.extend_from_slice(&piece);
        Ok(all)
    };
    match async { store.read(key, 0..limit).await?.try_fold(BytesMut::new(), add).await }.await {
        Err(blobstore::Error::NotFound { .. }) => Ok(None),
        read => Ok(Some(read?.freeze())),
    }
}

fn link_key(link: &str) -> Result<Key, Failure> {
    Key::old(&format!("{REPOSITORIES}{link}")).map_err(|_| Failure::Flaw("its path is not valid".to_owned()))
}

/// The digest in a link.
pub(super) async fn target(store: &dyn BlobStore, link: &str) -> Result<Digest, Failure> {
    let text = read(store, &link_key(link)?, LINK_BYTES_MAX).await?.ok_or(Failure::Gone)?;
    let problem = if text.is_empty() { "its link is empty" } else { "its link contains no digest" };
    String::from_utf8_lossy(&text).trim().parse().map_err(|_| Failure::Flaw(problem.to_owned()))
}

/// Reads a manifest of a repository. `is_known` is true for blobs that need not be looked for.
pub(super) async fn manifest(
    store: &dyn BlobStore,
    repository: &RepositoryName,
    digest: Digest,
    is_known: &(dyn Fn(&Digest) -> anyhow::Result<bool> + Sync),
) -> Result<Found, Failure> {
    let flaw = |text: &str| Failure::Flaw(text.to_owned());
    let linked = target(store, &layout::revision(repository, &digest)).await?;
    if linked != digest {
        return Err(Failure::Flaw(format!("its link names another manifest, {linked}")));
    }
    let key = Key::old_blob(&digest);
    let length = store.length(&key).await?.ok_or_else(|| flaw("the file of the manifest is missing"))?;
    if length > MANIFEST_BYTES_MAX as u64 {
        return Err(flaw("the manifest is larger than 4 MiB"));
    }
    let body = read(store, &key, length).await?.ok_or(Failure::Gone)?;
    if Digest::of(digest.algorithm(), &body) != digest {
        return Err(flaw("the file of the manifest does not match its digest"));
    }
    let manifest = oci::Manifest::parse_stored(&body, "").map_err(|error| match error {
        ManifestError::MediaType(kind) if kind == "schema 1" => {
            flaw("it has schema 1; push it again with a newer client")
        }
        error => Failure::Flaw(error.to_string()),
    })?;
    let (mut blobs, mut lacks) = (Vec::new(), Vec::new());
    let own = manifest.blobs.iter().map(|blob| (blob.digest, blob.size, true));
    for (blob, size, is_needed) in own.chain(manifest.elsewhere.iter().map(|layer| (layer.digest, None, false))) {
        if is_known(&blob).map_err(Failure::Stop)? {
            blobs.push((blob, None));
            continue;
        }
        match store.length(&Key::old_blob(&blob)).await? {
            Some(length) if size == Some(length) || is_intact(store, &blob, length).await? => {
                blobs.push((blob, Some(length)))
            }
            Some(length) if is_needed => {
                return Err(Failure::Flaw(format!("its blob {blob} is damaged, with {length} bytes")));
            }
            None if is_needed && blob.algorithm() != Algorithm::Sha256 => {
                return Err(Failure::Flaw(format!("registry:2 has no file named {blob}; push the image to Flotilla")));
            }
            None if is_needed => return Err(Failure::Flaw(format!("its blob {blob} is missing"))),
            _ => {}
        }
    }
    for child in &manifest.children {
        let link = link_key(&layout::revision(repository, &child.digest))?;
        lacks.extend(store.length(&link).await?.is_none().then_some(child.digest));
    }
    Ok(Found { digest, manifest, body, blobs, lacks })
}

/// Hashes a blob whose length no manifest confirms. A wrong length must not be recorded: no later push could repair it.
async fn is_intact(store: &dyn BlobStore, digest: &Digest, length: u64) -> Result<bool, Failure> {
    let (mut pieces, mut hasher) =
        (store.read(&Key::old_blob(digest), 0..length).await?, Hasher::new(digest.algorithm()));
    while let Some(piece) = pieces.try_next().await? {
        hasher.update(&piece);
    }
    Ok(hasher.finish() == *digest)
}
