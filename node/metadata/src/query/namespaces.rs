//! Queries of the documents, the activity and the webhooks of namespaces, and of what people say about a repository.

use super::{Error, Order, RepositoryId, Table, View, decode, get, key, prefix_end, scan};
use crate::state::{activity, namespaces, usage_days};
use flotilla_proto::wire::metadata as wire;

impl View {
    /// The settings that are managed from a directory of files.
    pub fn managed_settings(&self) -> Result<wire::ManagedSettings, Error> {
        Ok(get(self.tables(), &key(Table::ManagedSettings, &[]))?.unwrap_or_default())
    }

    /// The record of a repository's namespace. Its version is 0 if there is no document.
    pub fn namespace_of(&self, cluster: &wire::Cluster, repository: &str) -> Result<wire::Namespace, Error> {
        Ok(namespaces::record_for(self.tables(), cluster, repository)?)
    }

    /// The namespaces that have a document, by name, with the deleted ones. Apply limits the number of the others.
    pub fn namespaces(&self) -> Result<Vec<(String, wire::Namespace)>, Error> {
        let all = scan(self.tables(), Table::Namespace, &[], usize::MAX)?.into_iter();
        all.map(|(entry, value)| Ok((String::from_utf8_lossy(&entry[1..]).into_owned(), decode(&entry, value)?)))
            .collect()
    }

    /// The first path segments of the `wanted` repositories that begin with `start`. It reads one repository of each namespace.
    pub fn top_level_names<'a>(
        &'a self,
        start: &'a str,
        wanted: &'a dyn Fn(&str) -> bool,
    ) -> impl Iterator<Item = Result<String, Error>> + 'a {
        let mut after = Vec::new();
        let mut next_name = move || -> Result<Option<String>, Error> {
            let Some(next) = self.list_repositories(Order::Name, start, &after, 1, wanted)?.pop() else {
                return Ok(None);
            };
            let (name, last_skipped): (&str, &[u8]) = match next.name.split_once('/') {
                Some((namespace, _)) => (namespace, b"/\xff"),
                None => (&next.name, b""),
            };
            after = [name.as_bytes(), last_skipped].concat();
            Ok(Some(name.to_owned()))
        };
        std::iter::from_fn(move || next_name().transpose())
    }

    /// The document of a namespace. Before the first one, it is empty and has version 0.
    pub fn document(&self, namespace: &str) -> Result<wire::Policy, Error> {
        Ok(get(self.tables(), &key(Table::Document, &[namespace.as_bytes()]))?.unwrap_or_default())
    }

    /// False if the namespace of a run was deleted or created since.
    pub fn is_run_of_present_namespace(&self, number: u64, namespace: &str) -> Result<bool, Error> {
        Ok(number >= self.namespace_of(&self.cluster()?, &format!("{namespace}/"))?.first_run)
    }

    /// The same for a repository in the trash.
    pub fn is_trash_of_present_namespace(&self, repository: &wire::Repository) -> Result<bool, Error> {
        Ok(repository.tag_write >= self.namespace_of(&self.cluster()?, &repository.name)?.first_tag_write)
    }

    /// At most `limit` events with their numbers, from `newest` downwards.
    pub fn activity(&self, namespace: &str, newest: u64, limit: usize) -> Result<Vec<(u64, wire::Event)>, Error> {
        let found = self.tables().scan(&activity::entry(namespace, newest), &activity::entry(namespace, 0), limit)?;
        Ok(found.into_iter().map(activity::parse).collect::<Result<_, _>>()?)
    }

    /// Number of the newest event of a namespace.
    pub fn last_activity(&self, namespace: &str) -> Result<u64, Error> {
        Ok(activity::last_number(self.tables(), namespace)?)
    }

    /// A webhook with its delivery state; `None` if the namespace has none of this name.
    pub fn webhook(&self, namespace: &str, name: &str) -> Result<Option<wire::Webhook>, Error> {
        Ok(get(self.tables(), &namespaces::webhook_key(namespace, name))?)
    }

    /// The webhooks of one namespace or of all, each after its namespace and its name. Apply limits their number.
    pub fn webhooks(&self, namespace: Option<&str>) -> Result<Vec<(String, String, wire::Webhook)>, Error> {
        let start = namespace.map_or_else(|| key(Table::Webhook, &[]), |name| namespaces::webhook_key(name, ""));
        let mut all = Vec::new();
        for (entry, value) in self.tables().scan(&start, &prefix_end(&start), usize::MAX)? {
            let fields = String::from_utf8_lossy(&entry[1..]);
            let (namespace, name) = fields.split_once('\0').unwrap_or_default();
            all.push((namespace.to_owned(), name.to_owned(), decode(&entry, value)?));
        }
        Ok(all)
    }

    /// The Markdown text about a repository; empty and at version 0 if it was never set.
    pub fn description(&self, repository: RepositoryId) -> Result<wire::Description, Error> {
        Ok(get(self.tables(), &key(Table::Description, &[&repository.0]))?.unwrap_or_default())
    }

    /// The record of a namespace, or of the registry, for a day since 1970.
    pub fn usage_day(&self, day: u64, namespace: &str) -> Result<Option<wire::UsageDay>, Error> {
        Ok(get(self.tables(), &usage_days::day_key(day, namespace))?)
    }

    /// Number of the recorded pulls of a repository.
    pub fn pull_count(&self, repository: &str) -> Result<u64, Error> {
        let record: Option<wire::Repository> = get(self.tables(), &key(Table::Repository, &[repository.as_bytes()]))?;
        Ok(record.map_or(0, |record| record.pulls))
    }
}
