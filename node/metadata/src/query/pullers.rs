//! Queries of the accounts that have pulled a manifest.

use super::{Error, RepositoryId, Table, View, decode, get, key, scan};
use crate::state::pullers::last_pull_key;
use flotilla_proto::{oci::Digest, wire::metadata as wire};

impl View {
    /// The wall time of the last recorded download of a manifest by an account.
    pub fn last_pull_by(&self, repository: RepositoryId, digest: &Digest, account: &str) -> Result<Option<u64>, Error> {
        let record = last_pull_key(&repository.0, &digest.to_bytes(), account);
        Ok(get::<wire::LastPull>(self.tables(), &record)?.map(|pull| pull.at_wall))
    }

    /// The manifests that an index lists, also if it is in the trash.
    pub fn platforms(&self, repository: RepositoryId, digest: &Digest) -> Result<Vec<Digest>, Error> {
        let trashed: Option<wire::Trashed> =
            get(self.tables(), &key(Table::Trash, &[&repository.0, &digest.to_bytes()]))?;
        let index = self.manifest(repository, digest)?.or(trashed.and_then(|trashed| trashed.manifest));
        Ok(index.iter().flat_map(|index| &index.children).filter_map(|child| Digest::from_bytes(child)).collect())
    }

    /// All accounts that have downloaded a manifest, by name, each with that time.
    pub fn pullers(&self, repository: RepositoryId, digest: &Digest) -> Result<Vec<(String, u64)>, Error> {
        let digest = digest.to_bytes();
        let start = last_pull_key(&repository.0, &digest, "").len();
        let mut pullers = Vec::new();
        for (entry, value) in scan(self.tables(), Table::LastPull, &[&repository.0, &digest], usize::MAX)? {
            let account = String::from_utf8_lossy(&entry[start..]).into_owned();
            pullers.push((account, decode::<wire::LastPull>(&entry, value)?.at_wall));
        }
        Ok(pullers)
    }
}
