//! Searches for the entry of a user: by what was typed, by its id, or by its name.

use super::{
    entry::{Locator, User, attributes},
    groups::parts,
    ldap::{Connection, Error, fill, values},
};
use ldap3::{Scope, SearchEntry, ldap_escape};

/// Maximum number of names and addresses of an entry with which `userfilter` is tried.
const LOOKUPS_MAX: usize = 16;

impl Connection {
    /// Finds the user who has typed this name.
    pub(super) async fn find(&self, typed: &str) -> Result<User, Error> {
        let filter = fill(&self.settings.user_filter, typed, "");
        let entry = self.only_entry(&filter).await?;
        // Servers ignore spaces and other differences. Each spelling would get its own guesses.
        let is_spelt = |(attribute, value): (&str, &str)| {
            let wanted = value.replace("{user}", typed).to_lowercase();
            values(&entry, attribute).any(|value| value.to_lowercase() == wanted)
        };

        if !self.settings.comparisons().any(is_spelt) {
            return Err(Error::Absent(format!(
                "{} matches {filter}, but shows no attribute with this spelling",
                entry.dn
            )));
        }
        User::new(&self.settings, entry, typed)
    }

    /// Finds the user with this id. `lookup` has found them before, and is tried first: servers often have no index of ids.
    pub(super) async fn find_by_id(&self, id: &str, lookup: &str) -> Result<User, Error> {
        match self.find(lookup).await {
            Ok(user) if user.id() == id => return Ok(user),
            Ok(_) | Err(Error::Absent(_)) => {}
            Err(error) => return Err(error),
        }
        let base = &self.settings.user_base;
        let entry = match Locator::of(id) {
            Some(Locator::Filter(filter)) => Some(self.only_entry(&filter).await?),
            Some(Locator::Dn(dn)) if parts(&dn).ends_with(&parts(base)) => {
                self.read(&dn, &attributes(&self.settings)).await?
            }
            Some(Locator::Dn(_)) | None => None,
        };
        let user = self.accept(entry.ok_or_else(|| Error::Absent(format!("{id} is not below {base}")))?).await?;
        if user.id() == id { Ok(user) } else { Err(Error::Absent(format!("its id has become {}", user.id()))) }
    }

    /// Finds the user whom rules call by this name, without that of the source.
    pub(super) async fn find_by_name(&self, name: &str) -> Result<User, Error> {
        let entry = self.only_entry(&format!("({}={})", self.settings.name_attribute, ldap_escape(name))).await?;
        let user = self.accept(entry).await?;
        if user.name.to_lowercase() == name {
            Ok(user)
        } else {
            Err(Error::Absent(format!("{} is called {}", user.entry.dn, user.name)))
        }
    }

    async fn only_entry(&self, filter: &str) -> Result<SearchEntry, Error> {
        let base = &self.settings.user_base;
        let found = self.below(base, Scope::Subtree, filter, &attributes(&self.settings), 1).await?;
        let Some(mut found) = found else {
            return Err(Error::Absent(format!("several entries below {base} match {filter}")));
        };
        if found.is_empty() {
            self.check_users().await?;
        }
        found.pop().ok_or_else(|| Error::Absent(format!("no entry below {base} matches {filter}")))
    }

    /// The user of an entry, if there is a text for which `userfilter` matches it.
    async fn accept(&self, entry: SearchEntry) -> Result<User, Error> {
        let mut lookups = Vec::new();
        for (attribute, template) in self.settings.comparisons() {
            let template = template.to_lowercase();
            let (before, after) = template.split_once("{user}").unwrap_or_default();
            let typed =
                |value: &String| Some(value.to_lowercase().strip_prefix(before)?.strip_suffix(after)?.to_owned());
            lookups.extend(values(&entry, attribute).filter_map(typed));
        }
        for lookup in lookups.iter().take(LOOKUPS_MAX) {
            let filter = fill(&self.settings.user_filter, lookup, "");
            if self.below(&entry.dn, Scope::Base, &filter, &["1.1"], 1).await?.is_some_and(|found| !found.is_empty()) {
                return User::new(&self.settings, entry, lookup);
            }
        }
        Err(Error::Absent(format!("{} does not match `userfilter`", entry.dn)))
    }
}
