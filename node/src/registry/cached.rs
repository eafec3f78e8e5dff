//! Operations for the pull-through cache. They take a permission that no user has.

use super::{Body, Chunk, Committed, Error, Registry, manifests::put_command, uploads::new_id};
use crate::auth::{Cache, Grant, Push};
use bytes::Bytes;
use flotilla_proto::metadata::changes::{CacheManifestOutcome, MountOutcome};
use flotilla_proto::oci::{Digest, Manifest, Tag};
use flotilla_proto::wire::metadata as wire;
use futures_util::{StreamExt as _, stream};
use uuid::Uuid;

/// Number of times that the cache waits for a commit, each as long as a request may wait.
const COMMIT_WAITS: u32 = 3;

impl Registry {
    /// The same without hashing, in a new upload session with this id. The body must end with an error unless its bytes have this
    /// digest.
    pub(crate) async fn cache_verified_blob(
        &self,
        grant: &Grant<Cache>,
        session: Uuid,
        digest: Digest,
        body: Body,
    ) -> Result<Committed, Error> {
        let push: Grant<Push> = grant.to();
        let stored = self.upload_verified(&push, session, digest, body).await;
        self.await_commit(&push, digest, stored).await
    }

    /// Goes on waiting if the result of an upload says that its commit still runs.
    async fn await_commit(
        &self,
        push: &Grant<Push>,
        digest: Digest,
        mut stored: Result<Committed, Error>,
    ) -> Result<Committed, Error> {
        for _ in 0..COMMIT_WAITS {
            let Err(Error::CommitRunning(id)) = stored else { break };
            let nothing = Chunk { body: stream::empty().boxed(), start: None };
            stored = self.finish_upload(push, id, digest, nothing).await;
        }
        stored
    }

    /// True if any repository has an intact blob with this digest. Clients must not be told.
    pub(crate) async fn has_anywhere(&self, _: &Grant<Cache>, digest: Digest) -> Result<bool, Error> {
        // Without a leader, it could not be linked.
        Ok(!self.is_degraded() && self.view().await?.blob_anywhere(&digest)?.is_some_and(|blob| !blob.suspect))
    }

    /// Links a blob that another repository has. The upstream must have confirmed that it has this blob, too: otherwise a manifest
    /// that an attacker made would give access to the blobs of others. Returns false if the blob is gone.
    pub(crate) async fn cache_link(&self, grant: &Grant<Cache>, digest: Digest) -> Result<bool, Error> {
        let (to, digest) = (grant.repository().to_string(), digest.to_bytes().into());
        let command = wire::MountBlob { from: None, to, digest, new_repository_id: new_id() };
        Ok(matches!(self.write(&grant.to::<Push>(), command).await?, MountOutcome::BlobMounted(_)))
    }

    /// Stores a manifest of an upstream, and points `tag` to it. Its blobs and children need not exist. Returns false if this
    /// registry cannot store it.
    ///
    /// # Errors
    /// [`Error::DigestMismatch`], or an error of the metadata store.
    pub(crate) async fn cache_manifest(
        &self,
        grant: &Grant<Cache>,
        digest: Digest,
        media_type: &str,
        body: Bytes,
        tag: Option<&Tag>,
    ) -> Result<bool, Error> {
        let Ok(manifest) = Manifest::parse_stored(&body, media_type) else { return Ok(false) };
        let actual = Digest::of(digest.algorithm(), &body);
        if actual != digest {
            return Err(Error::DigestMismatch { expected: digest, actual: Box::new(actual) });
        }
        let mut command = put_command(grant.repository(), digest, &manifest, body);
        command.blobs.extend(manifest.elsewhere.iter().map(|layer| Bytes::from(layer.digest.to_bytes())));
        command.tags.extend(tag.map(Tag::to_string));
        match self.change(wire::CacheManifest { manifest: Some(command) }).await? {
            CacheManifestOutcome::ManifestPut(_) => Ok(true),
            CacheManifestOutcome::Unsupported(_) => Ok(false),
        }
    }
}
