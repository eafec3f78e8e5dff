//! Queries of former names.

use super::{Error, Table, View, get, key};
use flotilla_proto::{oci::RepositoryName, wire::metadata as wire};

/// Number of renames in a row that are followed.
const RENAMES_MAX: usize = 8;

impl View {
    /// The present name of a repository that was renamed, as long as pulls of `name` are forwarded.
    pub fn renamed(&self, name: &str) -> Result<Option<RepositoryName>, Error> {
        let mut present = name.to_owned();
        for _ in 0..RENAMES_MAX {
            let Some(next) = self.next_name(&present)? else { break };
            present = next;
        }
        Ok(present.parse().ok().filter(|_| present != name))
    }

    /// The name that a namespace was given, as long as pulls of `name` are forwarded.
    pub fn renamed_namespace(&self, name: &str) -> Result<Option<String>, Error> {
        Ok(self.next_name(&format!("{name}/"))?.map(|folder| folder.trim_end_matches('/').to_owned()))
    }

    /// A namespace may have been renamed after one of its repositories, which then keeps its own new name.
    fn next_name(&self, name: &str) -> Result<Option<String>, Error> {
        let folder = name.find('/').map(|slash| &name[..=slash]);
        for former in [name].into_iter().chain(folder) {
            let forward: Option<wire::Forward> = get(self.tables(), &key(Table::Forward, &[former.as_bytes()]))?;
            if let Some(forward) = forward
                && forward.until_mono > self.mono()?
            {
                return Ok(Some(forward.to + &name[former.len()..]));
            }
        }
        Ok(None)
    }
}
