//! Warnings about single patterns that match nothing. Such a pattern is valid, but in `except` or `immutable` it protects nothing.
//! The usual causes are a regular expression, like `v.*` for `v*`, and a bare namespace, like `pay` for `pay/**`.

use flotilla_metadata::{Error, View, query::Order};
use flotilla_proto::{
    pattern::{as_glob, matches_with_classes, unmatched_warning},
    tag_pattern,
    wire::metadata as wire,
};
use std::collections::BTreeSet;

/// Number of patterns that are checked in one rule, or in all permissions together.
const CHECKED_MAX: usize = 100;
/// Number of repositories that are read at a time.
const PAGE: usize = 1_000;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RuleKind {
    Immutable,
    Retention,
}

/// Warnings about the patterns of a rule. Only repositories whose names begin with `folder` count.
pub(super) fn of_rule(view: &View, folder: &str, kind: RuleKind, set: &wire::TagSet) -> Result<Vec<String>, Error> {
    let is_visible = |name: &str| name.starts_with(folder);
    let mut unmatched_repositories = Vec::new();
    for pattern in set.repositories.iter().take(CHECKED_MAX) {
        if !has_repository(view, pattern, &is_visible)? {
            unmatched_repositories.push((pattern, repository_suggestion(view, pattern, &is_visible)?));
        }
    }

    let mut warnings = Vec::new();
    // The plan already says so if a whole rule matches no repository, or a whole retention rule no tag.
    let has_any_repository = unmatched_repositories.len() < set.repositories.len();
    for (pattern, suggestion) in unmatched_repositories {
        if has_any_repository || suggestion.is_some() {
            warnings.push(unmatched_warning(pattern, "repository", suggestion));
        }
    }

    for pattern in set.except_repositories.iter().take(CHECKED_MAX) {
        if !has_repository(view, pattern, &is_visible)? {
            warnings.push(unmatched_warning(pattern, "repository", repository_suggestion(view, pattern, &is_visible)?));
        }
    }

    let patterns: Vec<&String> = set.except.iter().chain(&set.tags).take(CHECKED_MAX).collect();
    let candidates = patterns.iter().flat_map(|pattern| [Some((*pattern).clone()), as_glob(pattern)]).flatten();
    let unmatched = unmatched_tag_patterns(view, folder, set, candidates.collect())?;
    let has_any_tag = set.tags.iter().any(|pattern| !unmatched.contains(pattern));
    let is_news = has_any_tag || has_any_repository && kind == RuleKind::Immutable;
    for pattern in patterns.into_iter().filter(|pattern| unmatched.contains(*pattern)) {
        let suggestion = tag_pattern::suggestion(pattern, |glob| !unmatched.contains(glob));
        if is_news || suggestion.is_some() {
            warnings.push(unmatched_warning(pattern, "tag", suggestion));
        }
    }
    Ok(warnings)
}

/// Warnings about the repositories of permissions. These are often granted before the first push, so a pattern is only reported if
/// a similar one would match.
pub(crate) fn of_permissions<'a>(
    view: &View,
    patterns: impl IntoIterator<Item = &'a String>,
    is_visible: &dyn Fn(&str) -> bool,
) -> Result<Vec<String>, Error> {
    let mut warnings = Vec::new();
    for pattern in BTreeSet::from_iter(patterns).into_iter().take(CHECKED_MAX) {
        if !has_repository(view, pattern, is_visible)?
            && let Some(suggestion) = repository_suggestion(view, pattern, is_visible)?
        {
            warnings.push(unmatched_warning(pattern, "repository", Some(suggestion)));
        }
    }
    Ok(warnings)
}

/// A similar pattern that matches a repository.
fn repository_suggestion(
    view: &View,
    pattern: &str,
    is_visible: &dyn Fn(&str) -> bool,
) -> Result<Option<String>, Error> {
    let recursive = if pattern.ends_with('*') { format!("{pattern}*") } else { format!("{pattern}/**") };
    for candidate in as_glob(pattern).into_iter().chain([recursive]) {
        if has_repository(view, &candidate, is_visible)? {
            return Ok(Some(candidate));
        }
    }
    Ok(None)
}

fn has_repository(view: &View, pattern: &str, is_visible: &dyn Fn(&str) -> bool) -> Result<bool, Error> {
    let start = pattern.split(['*', '?', '[']).next().unwrap_or_default();
    let is_match = |name: &str| matches_with_classes(pattern, name) && is_visible(name);
    Ok(!view.list_repositories(Order::Name, start, &[], 1, &is_match)?.is_empty())
}

/// Those of the `patterns` that match no tag in the repositories of `set`. It reads each tag once at most.
fn unmatched_tag_patterns(
    view: &View,
    folder: &str,
    set: &wire::TagSet,
    mut patterns: BTreeSet<String>,
) -> Result<BTreeSet<String>, Error> {
    let mut after = Vec::new();
    while !patterns.is_empty() {
        let page = view.list_repositories(Order::Name, folder, &after, PAGE, &|name| set.has_repository(name))?;
        let Some(last) = page.last() else { break };
        after.clone_from(&last.cursor);

        for name in page.iter().flat_map(|listed| listed.name.parse()) {
            let Some(repository) = view.repository(&name)? else { continue };
            let mut after_tag = Vec::new();
            while !patterns.is_empty() {
                let is_match = |tag: &str| patterns.iter().any(|pattern| tag_pattern::matches(pattern, tag));
                let Some(tag) = view.list_tags(Order::Name, repository.id, &after_tag, 1, &is_match)?.pop() else {
                    break;
                };
                patterns.retain(|pattern| !tag_pattern::matches(pattern, &tag.name));
                after_tag = tag.cursor;
            }
        }
    }
    Ok(patterns)
}
