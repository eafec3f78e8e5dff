//! The refusals of quotas. Apply decides if a manifest fits (`guards`); uploads are refused here, as early as possible.

use super::{Error, Registry};
use crate::auth::{Grant, Kind, Push};
use flotilla_client::words::{number, size};
use flotilla_metadata::{
    View,
    state::sites::{applies_to, has_ended},
};
use flotilla_proto::wire::metadata as wire;
use std::time::Duration;
use tokio::time::timeout;

/// Blobs without a manifest may take this multiple of the quota: there must be room for a push after one that did not fit.
const LOOSE_FACTOR: u64 = 2;
/// They may always take this many bytes.
const LOOSE_BYTES_MIN: u64 = 1 << 20;
/// Number of untagged images that a refusal adds up, and the longest time for that.
const UNTAGGED_MAX: usize = 2_000;
const UNTAGGED_LIMIT: Duration = Duration::from_secs(5);

/// True for a copy that a standby gets from its home. No quota refuses it: the home's quota has allowed it, and the standby also
/// counts the replaced images that the home has set aside.
pub(super) fn is_copy_from_home<K: Kind>(view: &View, grant: &Grant<K>) -> Result<bool, Error> {
    let Some(replicated) = grant.replicated() else { return Ok(false) };
    let pairing = view.pairing(&replicated.pairing)?.filter(|pairing| pairing.failover && !has_ended(pairing));
    Ok(pairing.is_some_and(|pairing| applies_to(&pairing, grant.repository().as_str())))
}

impl Registry {
    /// Fails if a namespace of the repository is full, so that a client sends no bytes in vain.
    pub(super) async fn check_room(&self, grant: &Grant<Push>) -> Result<(), Error> {
        // Another node may just have made room, so a refusal needs a barrier.
        if self.full(&self.0.metadata.view()?, grant)?.is_some()
            && let Some(exceeded) = self.full(&self.view().await?, grant)?
        {
            return Err(self.no_room(exceeded).await);
        }
        self.check_loose(grant, 1)
    }

    /// Fails if no image with a layer of this length fits into the quotas. Small layers are left to the check of their manifest.
    pub(crate) fn check_length(&self, grant: &Grant<Push>, bytes: u64) -> Result<(), Error> {
        if bytes > LOOSE_BYTES_MIN
            && let Some(quota) =
                self.quotas(&self.0.metadata.view()?, grant)?.into_iter().find(|quota| bytes > quota.bytes)
        {
            let problem = format!(
                "the quota of {} ({}) is too small for this layer of {}",
                quota.namespace,
                size(quota.bytes),
                size(bytes)
            );
            return Err(Error::OverQuota(format!("{problem}: ask for a larger quota")));
        }
        Ok(())
    }

    fn quotas(&self, view: &View, grant: &Grant<Push>) -> Result<Vec<wire::Quota>, Error> {
        let name = grant.repository().as_str();
        let is_limited = grant.is_for_client() && !is_copy_from_home(view, grant)?;
        Ok(if is_limited { self.rules(view, name)?.quotas_of(name) } else { Vec::new() })
    }

    fn full(&self, view: &View, grant: &Grant<Push>) -> Result<Option<wire::QuotaExceeded>, Error> {
        for wire::Quota { namespace, bytes: limit } in self.quotas(view, grant)? {
            let used = view.usage(&namespace)?.bytes;
            if used >= limit {
                return Ok(Some(wire::QuotaExceeded { namespace, limit, used, needed: 0 }));
            }
        }
        Ok(None)
    }

    /// Fails if a blob of this size would give a namespace too many bytes that no manifest references. Uploads that end at the same
    /// moment do not see each other.
    pub(super) fn check_loose(&self, grant: &Grant<Push>, bytes: u64) -> Result<(), Error> {
        self.check_length(grant, bytes)?;
        let view = self.0.metadata.view()?;
        for wire::Quota { namespace, bytes: quota } in self.quotas(&view, grant)? {
            let limit = quota.saturating_mul(LOOSE_FACTOR).max(LOOSE_BYTES_MIN);
            let loose = view.usage(&namespace)?.loose_bytes;
            if loose.saturating_add(bytes) > limit {
                return Err(Error::OverQuota(format!(
                    "the quota of {namespace} ({}) is too small for this layer: uploads without a manifest may take {}, and take {} \
                     now; wait until garbage collection has removed those of failed pushes, or ask for a larger quota",
                    size(quota),
                    size(limit),
                    size(loose)
                )));
            }
        }
        Ok(())
    }

    pub(super) async fn no_room(
        &self,
        wire::QuotaExceeded { namespace, limit, used, needed }: wire::QuotaExceeded,
    ) -> Error {
        let numbers = format!("it uses {} of its {} bytes ({})", number(used), number(limit), size(limit));
        let problem = match needed {
            0 => format!("is used up: {numbers}"),
            _ => format!("would be exceeded by this image: {numbers}, and the image adds {}", number(needed)),
        };
        let untagged = self.untagged_bytes(namespace.clone()).await.filter(|bytes| *bytes > 0);
        let untagged = untagged
            .map(|bytes| format!("; untagged images take {}, and retention with `untagged` removes them", size(bytes)));
        Error::OverQuota(format!(
            "the quota of {namespace} {problem}; delete images, or ask for a larger quota{}",
            untagged.unwrap_or_default()
        ))
    }

    async fn untagged_bytes(&self, namespace: String) -> Option<u64> {
        let metadata = self.0.metadata.clone();
        let read = self.0.threads.in_turn(move || metadata.view()?.untagged_bytes(&namespace, UNTAGGED_MAX));
        Some(timeout(UNTAGGED_LIMIT, read).await.ok()?.ok()?.ok()?.into_values().sum())
    }
}
