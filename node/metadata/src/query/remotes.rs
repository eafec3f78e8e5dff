//! Queries of the upstreams and replication rules that were set through the API.

use super::{Error, Table, View, decode, scan};
use crate::state::remotes::remote_key;
use flotilla_proto::wire::metadata as wire;
use std::collections::BTreeMap;

impl View {
    /// Those of one kind, by name. Their passwords are secret.
    pub fn remotes(&self, kind: wire::RemoteKind) -> Result<BTreeMap<String, wire::Remote>, Error> {
        let prefix = remote_key(kind, "");
        let mut remotes = BTreeMap::new();
        for (entry, value) in scan(self.tables(), Table::Remote, &[&prefix[1..]], usize::MAX)? {
            remotes.insert(String::from_utf8_lossy(&entry[prefix.len()..]).into_owned(), decode(&entry, value)?);
        }
        Ok(remotes)
    }
}
