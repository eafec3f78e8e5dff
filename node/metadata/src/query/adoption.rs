//! Queries of the adoption of registry:2's data.

use super::{Error, Table, View, get, key, keys, prefix_end};
use flotilla_proto::{
    oci::{Digest, RepositoryName, Tag},
    wire::metadata as wire,
};

impl View {
    /// Progress of the running pass, or else the result of the last one.
    pub fn adoption_report(&self) -> Result<wire::AdoptionReport, Error> {
        Ok(get(self.tables(), &key(Table::AdoptionReport, &[]))?.unwrap_or_default())
    }

    /// The digest that a link of the old tree had when it was adopted.
    pub fn adopted(&self, link: &str) -> Result<Option<Digest>, Error> {
        Ok(self.tables.get(&key(Table::Adopted, &[link.as_bytes()]))?.and_then(|digest| Digest::from_bytes(&digest)))
    }

    /// True if the repository exists and has the manifest.
    pub fn serves_manifest(&self, name: &RepositoryName, digest: &Digest) -> Result<bool, Error> {
        let Some(repository) = self.repository(name)? else { return Ok(false) };
        Ok(self.manifest(repository.id, digest)?.is_some())
    }

    /// The target of a tag; `None` if the tag or its repository does not exist.
    pub fn served_tag(&self, name: &RepositoryName, tag: &Tag) -> Result<Option<Digest>, Error> {
        let Some(repository) = self.repository(name)? else { return Ok(None) };
        Ok(self.tag(repository.id, tag)?.map(|tagged| tagged.digest))
    }

    /// At most `limit` adopted links between two paths, or without the second one up to the end.
    pub fn adopted_between(&self, after: &str, before: Option<&str>, limit: usize) -> Result<Vec<String>, Error> {
        let record = |link: &str| key(Table::Adopted, &[link.as_bytes()]);
        let end = before.map_or_else(|| prefix_end(&record("")), record);
        let found = self.tables.scan(&keys::after(record(after)), &end, limit)?;
        Ok(found.iter().map(|(entry, _)| String::from_utf8_lossy(&entry[1..]).into_owned()).collect())
    }
}
