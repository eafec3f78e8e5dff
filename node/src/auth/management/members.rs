//! Everybody who has access anywhere in a namespace.
//!
//! Rules give access by patterns, and `who` answers for one repository. Repositories that the same patterns match have the same
//! answer, so one example of each kind is enough.

use super::{AccessManagement, Audience};
use crate::auth::{
    Policy,
    pattern::{Template, matches},
    records::Error,
    robots::Allowed,
};
use flotilla_metadata::{self as metadata, View, query::Order};
use flotilla_proto::admin::accounts::{AccessEntry, AccessList, LISTED_MAX};
use std::collections::{BTreeMap, BTreeSet};

/// Number of repositories among which examples are chosen, and of the examples.
const REPOSITORIES_MAX: usize = 1_000;
const EXAMPLES_MAX: usize = 20;

struct Examples {
    repositories: Vec<String>,
    is_complete: bool,
}

impl AccessManagement<'_> {
    pub(crate) async fn members(&self, namespace: &str, audience: Audience) -> Result<AccessList, Error> {
        self.records.view().await?;
        let policy = self.access.policy();
        let folder = format!("{namespace}/");
        let examples = self.records.scan(move |view| examples(view, &policy, &folder)).await?;

        let mut members = AccessList::default();
        let mut distinct: BTreeMap<_, AccessEntry> = BTreeMap::new();
        let mut unlisted = 0;
        for repository in examples.repositories.iter().flat_map(|name| name.parse()) {
            let list = self.who(repository, audience).await?;
            unlisted = unlisted.max(list.count - list.entries.len() as u64);
            for entry in list.entries {
                distinct.insert((entry.who.clone(), entry.namespace.clone(), entry.number, entry.rule.clone()), entry);
            }
            members.version = list.version;
            members.notes = list.notes;
        }

        members.count = distinct.len() as u64 + unlisted;
        members.entries = distinct.into_values().take(LISTED_MAX).collect();
        if !examples.is_complete {
            members
                .notes
                .push("rights for single repositories may be missing: `flotillactl access who` has all".to_owned());
        }
        Ok(members)
    }
}

fn examples(view: &View, policy: &Policy, folder: &str) -> Result<Examples, metadata::Error> {
    let of_rules = policy.rules().written_for(folder).flat_map(|reason| &reason.rule.repositories);
    let mut patterns: BTreeSet<String> =
        of_rules.filter_map(|text| Some(Template::parse(text)?.with_all("*"))).collect();
    for (_, robot) in view.robots()? {
        patterns.extend(Allowed::of(&robot).iter().map(|entry| entry.pattern.clone()));
    }
    patterns.retain(|pattern| {
        let fixed_start = pattern.split('*').next().unwrap_or_default();
        fixed_start.starts_with(folder) || folder.starts_with(fixed_start)
    });

    // A right also counts before its first repository exists.
    let existing = view.list_repositories(Order::Name, folder, &[], REPOSITORIES_MAX, &|_| true)?;
    let has_all_repositories = existing.len() < REPOSITORIES_MAX;
    let future =
        patterns.iter().filter_map(|pattern| Some(format!("{folder}{}", pattern.split_once('/')?.1.replace('*', "x"))));
    let candidates =
        [format!("{folder}x")].into_iter().chain(existing.into_iter().map(|listed| listed.name)).chain(future);

    let mut kinds: BTreeSet<Vec<bool>> = BTreeSet::new();
    let is_new_kind = |name: &String| kinds.insert(patterns.iter().map(|pattern| matches(pattern, name)).collect());
    let repositories: Vec<String> = candidates.filter(is_new_kind).take(EXAMPLES_MAX).collect();
    Ok(Examples { is_complete: has_all_repositories && repositories.len() < EXAMPLES_MAX, repositories })
}
