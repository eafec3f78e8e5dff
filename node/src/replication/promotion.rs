//! A new tag for an image of this registry, also in another repository. It is a copy like that of a rule, with the permissions of
//! its caller.

use super::local::Local;
use crate::{
    auth::{Caller, Grant, Policy, Pull, Push},
    registry::{Error, Objection, Registry},
};
use flotilla_client::transfer::{self, Copier, Route, Tagging};
use flotilla_proto::oci::{Digest, Tag};

pub(crate) struct Promotion {
    pub(crate) from: Grant<Pull>,
    pub(crate) to: Grant<Push>,
    /// Set if the trust rules of the source bind the caller.
    pub(crate) caller: Option<(Policy, Caller)>,
    pub(crate) overwrite: Overwrite,
}

/// The images from which a promotion may take the tag.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Overwrite {
    Never,
    Only(Digest),
    Always,
}

impl Overwrite {
    pub(super) fn allows(self, present: Digest) -> bool {
        self == Self::Always || self == Self::Only(present)
    }
}

impl Promotion {
    /// Fails with [`Error::PreconditionFailed`] if the tag points to an image that it may not be taken from.
    pub(crate) async fn run(self, registry: &Registry, digest: Digest, tag: &Tag) -> Result<(), Error> {
        let from = &self.from.repository().clone();
        let to = &self.to.repository().clone();

        // The tag is the last step of a copy. After its refusal, the image would stay in a repository that may be public.
        let replaced = registry.would_replace(&self.to, tag, digest).await?;
        if replaced.is_some_and(|present| !self.overwrite.allows(present)) {
            return Err(Error::PreconditionFailed);
        }

        let tagging = Tagging { tag, if_absent: self.overwrite != Overwrite::Always, pushed: None };
        let local = &Local::promoting(registry.clone(), self);
        let route = Route { source: local, from, target: local, to, is_within: true, keeps_time: false };
        match Copier::new(None).copy(route, digest, Some(tagging), None).await {
            Ok(_) => Ok(()),
            Err(transfer::Error::Taken) => Err(Error::PreconditionFailed),
            Err(transfer::Error::Other(cause)) => {
                Err(cause.downcast().map_or_else(|other| Error::Internal(other.to_string()), |own| *own))
            }
            Err(error) => Err(Error::Conflict(error.to_string())),
        }
    }

    /// Fails if the caller could not pull this manifest. A copy in a repository with other rules would be a way around them.
    pub(super) async fn admit(&self, registry: &Registry, digest: Digest, body: &[u8]) -> Result<(), Error> {
        let Some((policy, caller)) = self.caller.as_ref().filter(|_| self.from.repository() != self.to.repository())
        else {
            return Ok(());
        };
        match registry.trust().objection(&self.from, (digest, body), &|names| policy.is_among(caller, names)).await? {
            Some(Objection { ruling, refuses: true }) => {
                Err(Error::Forbidden(format!("{} blocks this image: {}", ruling.source(), ruling.reason)))
            }
            Some(_) | None => Ok(()),
        }
    }
}
