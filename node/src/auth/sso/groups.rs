//! The groups of a user of the directory.

use super::{
    GROUPS_BYTES_MAX, GROUPS_MAX,
    entry::User,
    ldap::{Connection, Error, fill, values},
};
use flotilla_base::config::{GroupSearch, Ldap};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use ldap3::{Scope, SearchEntry, ldap_escape};
use std::collections::{BTreeSet, HashMap};

/// Active Directory's matching rule that follows all levels.
const CHAIN: &str = "(member:1.2.840.113556.1.4.1941:={dn})";
/// Maximum number of groups that are followed for one user, including those outside `groupbase`.
const FOLLOWED_MAX: usize = 5_000;
/// Number of searches that run at once.
const PARALLEL: usize = 16;

/// Bit in Active Directory's `groupType` that a distribution group lacks.
const SECURITY_ENABLED: i64 = 0x8000_0000;

/// Finds groups, and remembers each for further users.
pub(super) struct Groups<'a> {
    pub(super) connection: &'a Connection,
    /// By their DNs.
    known: HashMap<String, Group>,
}

#[derive(Default)]
struct Group {
    /// As rules write it; `None` if the group does not count.
    name: Option<String>,
    parents: Vec<Listed>,
}

/// A group that a search has found, or that `memberOf` names.
#[derive(Clone)]
struct Listed {
    dn: String,
    /// Only from a search.
    entry: Option<SearchEntry>,
}

impl<'a> Groups<'a> {
    pub(super) fn new(connection: &'a Connection) -> Self {
        Self { connection, known: HashMap::new() }
    }

    /// The groups as rules name them, sorted. Follows one level after the other; groups can contain each other.
    pub(super) async fn of(&mut self, user: &User) -> Result<Vec<String>, Error> {
        let connection = self.connection;
        let settings = &connection.settings;
        let mut level = match settings.groups {
            GroupSearch::None => Vec::new(),
            GroupSearch::MemberOf => member_of(&user.entry)?,
            GroupSearch::Member => having(connection, fill(&settings.group_filter, &user.name, &user.entry.dn)).await?,
            GroupSearch::Chain => having(connection, fill(CHAIN, "", &user.entry.dn)).await?,
        };
        let needs_entries = settings.is_nested || settings.group_attribute.is_some() || user.is_in_active_directory();
        let mut all = BTreeSet::new();
        while !level.is_empty() {
            level.retain(|group| all.insert(group.dn.clone()));
            if all.len() > FOLLOWED_MAX {
                return Err(Error::TooManyGroups);
            }
            let unknown: Vec<Listed> =
                level.iter().filter(|group| !self.known.contains_key(&group.dn)).cloned().collect();
            let found = stream::iter(unknown)
                .map(|group| describe(connection, group, needs_entries))
                .buffer_unordered(PARALLEL);
            self.known.extend(found.try_collect::<Vec<_>>().await?);
            level = level.iter().flat_map(|group| &self.known[&group.dn].parents).cloned().collect();
        }
        let names: BTreeSet<String> = all.iter().filter_map(|dn| self.known[dn].name.clone()).collect();
        if names.len() > GROUPS_MAX || names.iter().map(String::len).sum::<usize>() > GROUPS_BYTES_MAX {
            return Err(Error::TooManyGroups);
        }
        Ok(names.into_iter().collect())
    }
}

/// Number of the groups that count and have this name, without that of the source.
pub(super) async fn count_named(connection: &Connection, name: &str) -> Result<usize, Error> {
    let settings = &connection.settings;
    let value = ldap_escape(name);
    let filter = settings
        .group_attribute
        .as_ref()
        .map_or_else(|| format!("(cn={value})"), |attribute| format!("({attribute}={value})"));
    let wanted = Some(format!("{}:{name}", settings.name));
    let found = having(connection, filter).await?;
    Ok(found.iter().filter(|group| !group.is_left_out(settings) && group.name(settings) == wanted).count())
}

impl Listed {
    /// True for a mailing list: users can often create and join one.
    fn is_left_out(&self, settings: &Ldap) -> bool {
        let mut kinds = self.entry.iter().flat_map(|entry| values(entry, "groupType"));
        !settings.has_distribution_groups
            && kinds.any(|kind| kind.parse().is_ok_and(|kind: i64| kind & SECURITY_ENABLED == 0))
    }

    fn name(&self, settings: &Ldap) -> Option<String> {
        let mut own = parts(&self.dn);
        if !own.ends_with(&parts(&settings.group_base)) {
            return None;
        }
        let name = match &settings.group_attribute {
            Some(attribute) => {
                let [value] = values(self.entry.as_ref()?, attribute).collect::<Vec<_>>()[..] else { return None };
                value.to_lowercase()
            }
            None => own.swap_remove(0).1,
        };
        (!name.is_empty() && !name.contains(char::is_control)).then(|| format!("{}:{name}", settings.name))
    }
}

fn attributes(settings: &Ldap) -> Vec<&str> {
    let member_of = (settings.groups == GroupSearch::MemberOf).then_some("memberOf");
    ["groupType"].into_iter().chain(member_of).chain(settings.group_attribute.as_deref()).collect()
}

/// The DN of a group, with its name and the groups that contain it.
async fn describe(connection: &Connection, mut group: Listed, needs_entry: bool) -> Result<(String, Group), Error> {
    let settings = &connection.settings;
    if needs_entry && group.entry.is_none() {
        group.entry = connection.read(&group.dn, &attributes(settings)).await?;
    }
    if group.is_left_out(settings) {
        return Ok((group.dn, Group::default()));
    }
    let parents = match (settings.groups, &group.entry) {
        // A group has no user name. Its DN stands in, which no user has as a name.
        (GroupSearch::Member, _) if settings.is_nested => {
            having(connection, fill(&settings.group_filter, &group.dn, &group.dn)).await?
        }
        (GroupSearch::MemberOf, Some(entry)) if settings.is_nested => member_of(entry)?,
        _ => Vec::new(),
    };
    let name = group.name(settings);
    Ok((group.dn, Group { name, parents }))
}

/// Active Directory names the attribute `memberOf;range=0-1499` if it lists only a part.
fn member_of(entry: &SearchEntry) -> Result<Vec<Listed>, Error> {
    match entry.attrs.keys().any(|name| name.to_ascii_lowercase().starts_with("memberof;range=")) {
        true => Err(Error::TooManyGroups),
        false => Ok(values(entry, "memberOf").map(|dn| Listed { dn: dn.clone(), entry: None }).collect()),
    }
}

async fn having(connection: &Connection, filter: String) -> Result<Vec<Listed>, Error> {
    let found = connection
        .below(&connection.settings.group_base, Scope::Subtree, &filter, &attributes(&connection.settings), GROUPS_MAX)
        .await?;
    Ok(found
        .ok_or(Error::TooManyGroups)?
        .into_iter()
        .map(|entry| Listed { dn: entry.dn.clone(), entry: Some(entry) })
        .collect())
}

/// The attributes and values of a DN (RFC 4514), in lower case and without escapes.
pub(super) fn parts(dn: &str) -> Vec<(String, String)> {
    let (mut parts, mut part, mut rest) = (Vec::new(), Vec::new(), dn.as_bytes());
    while let Some((&byte, after)) = rest.split_first() {
        rest = after;
        match (byte, rest.get(..2).and_then(|digits| hex::decode(digits).ok())) {
            (b',', _) => parts.push(std::mem::take(&mut part)),
            (b'\\', Some(decoded)) => {
                part.extend(decoded);
                rest = &rest[2..];
            }
            (b'\\', None) => part.extend(rest.split_off_first()),
            (byte, _) => part.push(byte),
        }
    }
    let split = |part: Vec<u8>| {
        let text = String::from_utf8_lossy(&part).to_lowercase();
        let (attribute, value) = text.split_once('=').unwrap_or_default();
        (attribute.trim().to_owned(), value.trim().to_owned())
    };
    parts.into_iter().chain([part]).map(split).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_of_entries_are_read_as_servers_write_them() {
        let base = parts("OU=Groups, DC=Test");
        for (dn, name, is_below) in [
            ("cn=Team-Pay,ou=groups,dc=test", "team-pay", true),
            (r"CN=Pay\, Ops,OU=Groups,DC=test", "pay, ops", true),
            (r"cn=\C3\84rzte\2C a=b,ou=x,ou=groups,dc=test", "ärzte, a=b", true),
            (r"cn=a\\,ou=groups,dc=test", r"a\", true),
            (r"cn=pay,ou=x\,ou=groups,dc=test", "pay", false),
            (r"cn=pay,xou=groups,dc=test\", "pay", false),
        ] {
            assert_eq!((parts(dn)[0].1.as_str(), parts(dn).ends_with(&base)), (name, is_below), "{dn}");
        }
    }

    #[test]
    fn no_value_becomes_a_part_of_a_filter() {
        assert_eq!(fill("(|(a={user})(b={dn}))", "*)({dn}", "{user}\\"), r"(|(a=\2a\29\28{dn})(b={user}\5c))");
    }
}
