//! Immutable tags and retention.
//!
//! In a repository that one of its rules covers, Harbor deletes every image that no rule retains. Here a tag is deleted if a rule
//! names it and no rule keeps it. So the translation has one rule that names all tags of these repositories, and one for each
//! reason to keep an image.

use super::{Report, patterns};
use crate::harbor::settings::{Project, Retention, Rule, Selector};
use serde::Serialize;
use std::collections::BTreeSet;

/// As `lastimages`, this keeps every image.
const ALL_IMAGES: u64 = 1_000_000_000;
/// Harbor's values for a rule without a number.
const DEFAULT_COUNT: u64 = 10;
const DEFAULT_DAYS: u64 = 30;
const DAYS_MAX: u64 = 36_500;

#[derive(Clone, Debug, Serialize)]
pub(super) struct TagSet {
    repositories: Vec<String>,
    tags: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    except: Vec<String>,
}

#[derive(Debug, Serialize)]
pub(super) struct RetentionRule {
    #[serde(flatten)]
    set: TagSet,
    #[serde(flatten)]
    keeps: Keeps,
    wholeimages: bool,
}

#[derive(Debug, Default, Serialize)]
struct Keeps {
    #[serde(skip_serializing_if = "Option::is_none")]
    lastimages: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    lastpulled: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pushed: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pulled: Option<String>,
}

/// At least the tags that a rule of Harbor selects.
struct Selection {
    set: TagSet,
    has_exact_tags: bool,
    /// Patterns for all repositories of `set` that Harbor's rule may not cover: those that it excludes, or those of a
    /// pattern that had to be widened.
    doubtful_repositories: Vec<String>,
}

impl TagSet {
    fn all_tags_in(repositories: impl IntoIterator<Item = String>) -> Self {
        Self { repositories: repositories.into_iter().collect(), tags: vec!["*".to_owned()], except: Vec::new() }
    }

    fn is_empty(&self) -> bool {
        self.repositories.is_empty() || self.tags.is_empty()
    }
}

impl Keeps {
    fn everything() -> Self {
        Self { lastimages: Some(ALL_IMAGES), ..Self::default() }
    }

    /// `None` for an unknown template.
    fn of(rule: &Rule) -> Option<Self> {
        // If a client has stored the number as a text, Harbor may use its default, so the larger one counts. A rule here
        // cannot have 0.
        let value = &rule.params[&rule.template];
        let number = |default: u64| match value.as_str() {
            Some(text) => text.parse().unwrap_or(default).max(default),
            None => value.as_u64().unwrap_or(default).max(1),
        };
        let count = Some(number(DEFAULT_COUNT));
        let days = Some(format!("{}d", number(DEFAULT_DAYS).min(DAYS_MAX)));

        match rule.template.as_str() {
            "always" => Some(Self::everything()),
            "latestPushedK" => Some(Self { lastimages: count, ..Self::default() }),
            // Harbor gives spare places to images that were never pulled.
            "latestPulledN" | "latestActiveK" => Some(Self { lastimages: count, lastpulled: count, ..Self::default() }),
            "nDaysSinceLastPush" | "lastXDays" => Some(Self { pushed: days, ..Self::default() }),
            "nDaysSinceLastPull" => Some(Self { pulled: days, ..Self::default() }),
            _ => None,
        }
    }
}

/// The pattern of the only selector, if that has this decoration.
fn pattern_of<'a>(selectors: &'a [Selector], decoration: &str) -> Option<&'a str> {
    match selectors {
        [only] if only.kind == "doublestar" && only.decoration == decoration => Some(&only.pattern),
        _ => None,
    }
}

fn select(project: &Project, repositories: &[Selector], tags: &[Selector]) -> Selection {
    // Selectors that are not understood may mean anything.
    let mut set = TagSet::all_tags_in([project.everything()]);
    let mut doubtful_repositories = vec![project.everything()];
    let mut has_exact_tags = false;

    if let Some(pattern) = pattern_of(repositories, "repoMatches") {
        let matching = patterns::of_repositories(&project.name, pattern);
        doubtful_repositories = if matching.is_exact { Vec::new() } else { matching.patterns.clone() };
        set.repositories = matching.patterns;
    } else if let Some(pattern) = pattern_of(repositories, "repoExcludes") {
        // A rule here cannot exclude repositories.
        doubtful_repositories = patterns::of_repositories(&project.name, pattern).patterns;
    }

    if let Some(matching) = pattern_of(tags, "matches").map(patterns::of_tags) {
        has_exact_tags = matching.is_exact;
        set.tags = matching.patterns;
    } else if let Some(excluded) = pattern_of(tags, "excludes").map(patterns::of_tags).filter(|set| set.is_exact) {
        has_exact_tags = true;
        set.except = excluded.patterns;
    }
    Selection { set, has_exact_tags, doubtful_repositories }
}

pub(super) fn immutable(project: &Project, report: &mut Report) -> Vec<TagSet> {
    let mut sets = Vec::new();
    for (number, rule) in (1..).zip(&project.details.immutable).filter(|(_, rule)| !rule.disabled) {
        // Harbor reads only the first selector of each kind.
        let Some(repositories) = rule.scope_selectors.repository.get(..1) else { continue };
        let Some(tags) = rule.tag_selectors.get(..1) else { continue };

        let selection = select(project, repositories, tags);
        if !selection.has_exact_tags || !selection.doubtful_repositories.is_empty() {
            let remark = "More tags become immutable, because a pattern or an exclusion has no counterpart; check that none of them must move";
            report.note(&format!("{} (rule {number})", project.name), remark);
        }
        sets.push(selection.set);
    }
    sets.retain(|set| !set.is_empty());
    sets
}

pub(super) fn retention(project: &Project, immutable: &[TagSet], report: &mut Report) -> Vec<RetentionRule> {
    let policy = &project.details.retention;
    let is_active = |rule: &Rule| !rule.disabled && !rule.tag_selectors.is_empty();
    if !policy.rules.iter().any(is_active) {
        return Vec::new();
    }
    let Some(days_between_runs) = days_between_runs(policy).filter(|_| policy.algorithm == "or") else {
        report.note(&project.name, "Retention that Harbor does not run by a schedule is left out");
        return Vec::new();
    };

    let mut rules = Vec::new();
    let mut add = |set: TagSet, keeps: Keeps| {
        if !set.is_empty() {
            rules.push(RetentionRule { set, keeps, wholeimages: true });
        }
    };
    let mut covered = BTreeSet::new();
    let mut doubtful = BTreeSet::new();
    for (number, rule) in (1..).zip(&policy.rules).filter(|(_, rule)| is_active(rule)) {
        let about = format!("{} (rule {number})", project.name);
        let Selection { set, has_exact_tags, doubtful_repositories } =
            select(project, &rule.scope_selectors.repository, &rule.tag_selectors);
        if !doubtful_repositories.is_empty() {
            report.note(&about, "Retention keeps everything in repositories that a rule excludes, or names by a pattern without a counterpart");
        }
        covered.extend(set.repositories.iter().cloned());
        doubtful.extend(doubtful_repositories);

        // Under a wider pattern, other images would take the places of those that Harbor counts.
        let keeps = Keeps::of(rule).filter(|_| has_exact_tags).unwrap_or_else(|| {
            report.note(&about, "Retention keeps all tags of a rule whose tag pattern or template has no counterpart");
            Keeps::everything()
        });
        if keeps.lastpulled.is_some() || keeps.pulled.is_some() {
            report.note(&about, "Retention by pulls also keeps new images, so that they last until their first pull");
        }
        add(set, keeps);
    }

    // Harbor cannot delete an image with an immutable tag, so its other tags stay, too.
    for set in immutable {
        add(set.clone(), Keeps::everything());
    }
    add(TagSet::all_tags_in(doubtful), Keeps::everything());
    // Retention here runs all the time. At Harbor, every image lasts until the next run.
    add(TagSet::all_tags_in(covered), Keeps { pushed: Some(format!("{days_between_runs}d")), ..Keeps::default() });

    report.note(&project.name, "Retention leaves untagged images alone; add `untagged: 7d` to a rule to remove them");
    rules
}

/// The longest time between two runs, rounded up; `None` without a schedule.
fn days_between_runs(policy: &Retention) -> Option<u64> {
    let cron = policy.trigger["settings"]["cron"].as_str()?.replace('?', "*");
    // The fields are second, minute, hour, day, month and weekday.
    match Vec::from_iter(cron.split_whitespace())[..] {
        [] => None,
        [_, _, _, "*", "*", "*"] => Some(1),
        [_, _, _, "*", "*", _] => Some(7),
        [_, _, _, _, "*", _] => Some(62),
        _ => Some(366),
    }
}
