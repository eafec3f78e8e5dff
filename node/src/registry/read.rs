//! Consistency of reads. With a leader, all are linearizable. Without one, pulls are answered from the newest state that the node
//! has (`docs/adr/0008`).

use super::{Error, Inner, Registry};
use crate::auth::{Grant, Pull};
use flotilla_metadata::{self as metadata, View};
use flotilla_proto::wire::metadata as wire;
use std::time::Duration;
use tokio::time::Instant;

/// A value that was read, and how old it may be.
#[derive(Clone, Debug)]
pub(crate) struct Served<T> {
    /// The value that was read.
    pub value: T,
    /// Age of the local state that was read; `None` if a leader was reachable.
    pub degraded: Option<Duration>,
}

/// Kind of a read, which decides how old its state may be.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Read {
    /// Content by its digest. It cannot change, so a recent state will do, even if a leader serves elsewhere.
    Immutable,
    /// A tag or a list, for a client. The newest state will do if no leader serves anywhere.
    Mutable,
    /// A tag or a list that the node itself acts on, for example to replicate it.
    Strict,
}

impl Read {
    /// The read of a tag or a list with this permission.
    pub(super) fn mutable(grant: &Grant<Pull>) -> Self {
        if grant.is_for_client() { Self::Mutable } else { Self::Strict }
    }
}

impl Registry {
    /// A view that contains every change that any node acknowledged before the call.
    pub(crate) async fn view(&self) -> Result<View, Error> {
        self.0.metadata.barrier(Instant::now() + self.0.settings.patience).await?;
        Ok(self.0.metadata.view()?)
    }

    /// Looks up something for a pull. `find` receives the age of the state. What a state without a leader lacks may still exist, so
    /// the call then fails instead of returning `None`.
    pub(super) async fn find<T>(
        &self,
        read: Read,
        find: impl Fn(&View, Duration) -> Result<Option<T>, metadata::Error> + Send + Sync,
    ) -> Result<Option<Served<T>>, Error> {
        let Inner { metadata, settings, .. } = &*self.0;
        let began = Instant::now();
        let look = |degraded: Option<Duration>| -> Result<_, Error> {
            Ok(find(&metadata.view()?, degraded.unwrap_or_default())?.map(|value| Served { value, degraded }))
        };
        match metadata.barrier(began + settings.degraded_patience).await {
            Ok(()) => return look(None),
            Err(metadata::Error::NoQuorum(_)) => {}
            Err(error) => return Err(error.into()),
        }
        if read == Read::Immutable
            && let Some(age) = metadata.fresh_age().filter(|age| *age < settings.degraded_age)
            && let Some(found) = look(Some(age))?
        {
            return Ok(Some(found));
        }
        // Boxed, so that the futures of all other requests stay small.
        match Box::pin(self.await_state(read, began + settings.patience)).await? {
            None => look(None),
            degraded => look(degraded)?.map(Some).ok_or(Error::MissingWhileDegraded),
        }
    }

    /// Waits for a leader, or until the node serves without one. In that case, returns the age of its state.
    async fn await_state(&self, read: Read, deadline: Instant) -> Result<Option<Duration>, Error> {
        let metadata = &self.0.metadata;
        let versions = |cluster: wire::Cluster| {
            (cluster.access.map(|access| access.policy_version), cluster.namespaces.map(|all| all.revision))
        };
        let policy = || metadata.view()?.cluster().map(versions);
        let checked_by = policy()?;
        let Some(degraded) = metadata.await_newest_state(deadline).await? else { return Ok(None) };
        if read == Read::Strict || read == Read::Mutable && !degraded.serves_tags {
            return Err(no_leader("tags and lists need a leader"));
        }
        if policy()? != checked_by {
            return Err(no_leader("the node has found a newer policy while the request waited"));
        }
        Ok(Some(degraded.age))
    }

    /// True if the node serves without a leader. Leases need no renewal then, because replicated time stands still.
    pub(super) fn is_degraded(&self) -> bool {
        self.0.metadata.degraded().is_some()
    }
}

fn no_leader(reason: &str) -> Error {
    metadata::Error::NoQuorum(reason.to_owned()).into()
}
