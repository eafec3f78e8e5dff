//! Deletes the tag or manifest that a client names. An image that runs somewhere is protected from automatic deletes.

use super::{Condition, Deleted, Error, Registry};
use crate::{
    auth::{Delete, Grant},
    retention,
};
use flotilla_proto::oci::Reference;

/// The origin of a delete.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Initiator {
    /// Any ordinary client. It may delete a running image.
    Client,
    /// A replication rule that repeats a delete of another registry.
    Replication,
}

/// The result of a delete.
pub(crate) struct Deletion {
    pub(crate) effect: Deleted,
    /// The sources that report the image as running, such as Kubernetes clusters.
    pub(crate) runs_in: Vec<String>,
}

impl Registry {
    /// Deletes a tag, or a manifest with all its tags.
    pub(crate) async fn delete_reference(
        &self,
        grant: &Grant<Delete>,
        reference: &Reference,
        condition: Option<Condition<'_>>,
        initiator: Initiator,
    ) -> Result<Deletion, Error> {
        let runs_in = retention::runs_in(&self.0.metadata.view()?, grant.repository(), reference)?;
        if initiator == Initiator::Replication && !runs_in.is_empty() {
            return Err(Error::Conflict(format!("it stays while the image runs in {}", runs_in.join(", "))));
        }

        let effect = match reference {
            Reference::Tag(tag) => self.delete_tag(grant, tag, condition).await.map(|()| Deleted::Now)?,
            Reference::Digest(digest) => self.delete_manifest(grant, *digest, condition).await?,
        };
        Ok(Deletion { effect, runs_in })
    }
}
