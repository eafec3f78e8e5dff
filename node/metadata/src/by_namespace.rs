//! Remembers what a node has made of the policy and the document of each namespace.

use super::{Error, View};
use flotilla_proto::{admin::namespaces::namespace_of, wire::metadata as wire};
use parking_lot::RwLock;
use std::{collections::HashMap, sync::Arc};

/// One value for each namespace that has a document, so apply limits their number.
pub struct ByNamespace<T>(RwLock<HashMap<String, Made<T>>>);

struct Made<T> {
    /// Of the policy and of the document.
    versions: (u64, u64),
    value: Arc<T>,
}

impl<T> Default for ByNamespace<T> {
    fn default() -> Self {
        Self(RwLock::default())
    }
}

impl<T> ByNamespace<T> {
    /// The value for the namespace of a repository in this view; `None` if it has no document. Usually reads one small record.
    pub fn get(
        &self,
        view: &View,
        cluster: &wire::Cluster,
        repository: &str,
        make: impl FnOnce(&str, wire::Namespace, wire::Policy) -> Result<T, Error>,
    ) -> Result<Option<Arc<T>>, Error> {
        let record = view.namespace_of(cluster, repository)?;
        let Some(name) = namespace_of(repository).filter(|_| record.version > 0) else { return Ok(None) };
        let versions = (cluster.access.unwrap_or_default().policy_version, record.version);
        if let Some(made) = self.0.read().get(name).filter(|made| made.versions == versions) {
            return Ok(Some(made.value.clone()));
        }
        let value = Arc::new(make(name, record, view.document(name)?)?);
        self.0.write().insert(name.to_owned(), Made { versions, value: value.clone() });
        Ok(Some(value))
    }
}
