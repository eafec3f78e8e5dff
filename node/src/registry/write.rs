//! The one way to write: the rules of the configuration that forbid a change, and the proposal of the change.

use super::{Error, Registry};
use crate::auth::{Grant, Kind, Right};
use flotilla_metadata::{RequestInfo, Terms};
use flotilla_proto::{metadata::changes::Change, oci::RepositoryName};
use std::fmt::Debug;

/// The names that belong to other registries.
pub(crate) trait Upstreams: Debug + Send + Sync {
    /// Repository that caches the image `name`; `None` if the name belongs to no upstream.
    fn cached_as(&self, name: &RepositoryName) -> Option<RepositoryName>;

    /// True while there is no upstream.
    fn is_empty(&self) -> bool {
        false
    }
}

impl Registry {
    /// Fails if the configuration forbids the changes for which `grant` was given. Operators and the cache are exempt. Every
    /// operation checks this; call it earlier to refuse a request before its body is read.
    pub(crate) fn check_write<K: Kind>(&self, grant: &Grant<K>) -> Result<(), Error> {
        // A new repository under the old name would hide the renamed one from those who still pull it there.
        if K::RIGHT == Right::Push
            && let Some(present) = self.renamed(grant.repository())
        {
            return Err(Error::Forbidden(format!("{} was renamed to {present}: push there", grant.repository())));
        }
        if K::RIGHT == Right::Pull || !grant.is_for_client() {
            return Ok(());
        }
        self.check_local(grant.repository())?;
        if self.0.settings.read_only {
            return Err(Error::ReadOnly);
        }
        if K::RIGHT == Right::Delete && !self.0.settings.delete {
            return Err(Error::DeletesDisabled);
        }
        Ok(())
    }

    /// The present name of a repository, if pulls of `name` are forwarded to it. Reads the local state without a barrier.
    pub(crate) fn renamed(&self, name: &RepositoryName) -> Option<RepositoryName> {
        self.0.metadata.view().ok()?.renamed(name.as_str()).ok()?
    }

    /// Fails if the repository belongs to an upstream. Callers without a permission may learn that.
    pub(crate) fn check_local(&self, name: &RepositoryName) -> Result<(), Error> {
        let cached = self.0.settings.upstreams.as_ref().and_then(|upstreams| upstreams.cached_as(name));
        cached.map_or(Ok(()), |repository| Err(Error::Cached(repository)))
    }

    /// Changes the content of a repository while a client waits. The events contain the request that got the grant.
    pub(crate) async fn write<K: Kind, C: Change>(&self, grant: &Grant<K>, change: C) -> Result<C::Outcome, Error> {
        self.check_write(grant)?;
        let (request, settings) = (grant.request(), &self.0.settings);
        // A replication rule recognizes its own copies by their actor.
        let keeps_actor = settings.actors || grant.replicated().is_some();
        let terms = Terms { request: request.as_deref(), keeps_actor, ..Terms::within(settings.patience) };
        Ok(self.0.metadata.change_with(change, terms).await?)
    }

    /// Changes sessions, leases or the cache while a client waits. This causes no event.
    pub(crate) async fn change<C: Change>(&self, change: C) -> Result<C::Outcome, Error> {
        Ok(self.0.metadata.change_with(change, Terms::within(self.0.settings.patience)).await?)
    }

    /// Records the bytes of an upload, in a task that may outlast its request.
    pub(super) async fn change_long<C: Change>(
        &self,
        request: Option<&RequestInfo>,
        change: C,
    ) -> Result<C::Outcome, Error> {
        let terms = Terms { request, ..Terms::within(self.0.settings.commit_limit) };
        Ok(self.0.metadata.change_with(change, terms).await?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        auth::{Caller, Delete, Policy, Pull, Push},
        registry::Settings,
    };
    use flotilla_base::lifecycle::Lifecycle;
    use flotilla_blobstore::memory::Memory;
    use flotilla_metadata::local::LocalStore;
    use flotilla_proto::oci::Algorithm;
    use std::sync::Arc;

    #[derive(Debug)]
    struct Hub;

    impl Upstreams for Hub {
        fn cached_as(&self, name: &RepositoryName) -> Option<RepositoryName> {
            name.as_str().starts_with("hub/").then(|| name.clone())
        }
    }

    fn grant<K: Kind>(name: &str) -> Grant<K> {
        Policy::open().grant(&Caller::Anonymous, &name.parse().unwrap()).unwrap()
    }

    #[tokio::test]
    async fn the_operations_refuse_clients_but_not_operators() {
        for (name, read_only, push, delete) in [
            ("hub/a", true, "Err(Cached", "Err(Cached"),
            ("a", true, "Err(ReadOnly", "Err(ReadOnly"),
            ("a", false, "Ok", "Err(DeletesDisabled"),
        ] {
            let settings = Settings { read_only, upstreams: Some(Arc::new(Hub)), ..Settings::default() };
            let registry =
                Registry::new(Arc::new(LocalStore::new()), Arc::new(Memory::new()), Lifecycle::new(), settings);
            let opened = registry.open_upload(&grant::<Push>(name), Algorithm::Sha256).await.map(drop);
            let deleted = registry.delete_repository(&grant::<Delete>(name)).await;
            assert!(format!("{opened:?}").starts_with(push), "{opened:?}");
            assert!(format!("{deleted:?}").starts_with(delete), "{deleted:?}");
            registry.check_write(&grant::<Pull>(name)).unwrap();
            let by_operator = registry.delete_repository(&Grant::of_operator(name.parse().unwrap(), None)).await;
            assert!(matches!(by_operator, Err(Error::NameUnknown(_))), "{by_operator:?}");
        }
    }
}
