//! Immutable tags and retention.
//!
//! In a repository that one of its rules covers, Harbor deletes every image that no rule retains. Here a tag is deleted if a rule
//! matches it and no rule keeps it. So each of Harbor's rules becomes a rule that keeps its images, and another that matches all tags
//! of its repositories.

use super::{Report, patterns};
use crate::harbor::settings::{Project, Rule, Selector, Settings};
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// As `lastimages`, this keeps every image.
const ALL_IMAGES: u64 = 1_000_000_000;
/// Harbor's values for a rule without a number.
const DEFAULT_COUNT: u64 = 10;
const DEFAULT_DAYS: u64 = 30;
const DAYS_MAX: u64 = 36_500;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TagSet {
    repositories: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    exceptrepositories: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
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
    #[serde(skip_serializing_if = "std::ops::Not::not")]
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
    #[serde(skip_serializing_if = "Option::is_none")]
    untagged: Option<String>,
}

/// The rules for immutable tags of a project.
#[derive(Default)]
pub(super) struct Immutable {
    pub(super) exact: Vec<TagSet>,
    /// These match more than Harbor's, so they could refuse the copy of a tag that moves there.
    pub(super) widened: Vec<TagSet>,
}

impl TagSet {
    /// The same repositories, with these tags.
    fn with_tags(&self, tags: &[&str]) -> Self {
        Self { tags: tags.iter().map(|tag| (*tag).to_owned()).collect(), except: Vec::new(), ..self.clone() }
    }

    fn whole(project: &Project) -> Self {
        Self { repositories: vec![project.everything()], ..Self::default() }
    }

    fn is_empty(&self) -> bool {
        self.repositories.is_empty() || self.tags.is_empty()
    }
}

impl RetentionRule {
    fn for_tags(set: TagSet, keeps: Keeps) -> Self {
        Self { set, keeps, wholeimages: true }
    }

    fn for_untagged(repositories: &TagSet, days: u64) -> Self {
        let keeps = Keeps { untagged: Some(format!("{days}d")), ..Keeps::default() };
        Self { set: repositories.with_tags(&[]), keeps, wholeimages: false }
    }
}

/// The number of a rule. If a client has stored it as a text, Harbor may use its default, so the larger one counts. A rule here
/// cannot have 0.
fn number_of(rule: &Rule, default: u64) -> u64 {
    let value = &rule.params[&rule.template];
    match value.as_str() {
        Some(text) => text.parse().unwrap_or(default).max(default),
        None => value.as_u64().unwrap_or(default).max(1),
    }
}

fn days_of(rule: &Rule) -> u64 {
    number_of(rule, DEFAULT_DAYS).min(DAYS_MAX)
}

impl Keeps {
    fn everything() -> Self {
        Self { lastimages: Some(ALL_IMAGES), ..Self::default() }
    }

    /// `None` for an unknown template.
    fn of(rule: &Rule) -> Option<Self> {
        let count = Some(number_of(rule, DEFAULT_COUNT));
        let days = Some(format!("{}d", days_of(rule)));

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

/// The decoration and the pattern of the only selector.
fn only_pattern(selectors: &[Selector]) -> Option<(&str, &str)> {
    match selectors {
        [only] if only.kind == "doublestar" => Some((&only.decoration, &only.pattern)),
        _ => None,
    }
}

/// The repositories that Harbor's selectors choose, without any tags. `None` if they have no exact counterpart.
fn select_repositories(project: &Project, selectors: &[Selector]) -> Option<TagSet> {
    if selectors.is_empty() {
        return Some(TagSet::whole(project));
    }

    let (decoration, pattern) = only_pattern(selectors)?;
    let patterns = patterns::of_repositories(&project.name, pattern)?;
    match decoration {
        "repoMatches" => Some(TagSet { repositories: patterns, ..TagSet::default() }),
        "repoExcludes" => Some(TagSet { exceptrepositories: patterns, ..TagSet::whole(project) }),
        _ => None,
    }
}

/// The tags that Harbor's selectors choose in these repositories. `None` if they have no exact counterpart.
fn select_tags(repositories: &TagSet, selectors: &[Selector]) -> Option<TagSet> {
    let (decoration, pattern) = only_pattern(selectors)?;
    let patterns = patterns::of_tags(pattern)?;
    match decoration {
        "matches" => Some(TagSet { tags: patterns, ..repositories.clone() }),
        "excludes" => Some(TagSet { except: patterns, ..repositories.with_tags(&["*"]) }),
        _ => None,
    }
}

/// True if a selector chooses untagged images. Its pattern plays no part in that.
fn selects_untagged(selector: &Selector) -> bool {
    let flag = match serde_json::from_str::<Value>(&selector.extras) {
        Ok(extras) if extras.is_object() && extras["untagged"].is_null() => Some(false),
        Ok(extras) => extras["untagged"].as_bool(),
        Err(_) => None,
    };
    // With `excludes`, the flag means "also exclude untagged images".
    flag.is_none_or(|flag| flag != (selector.decoration == "excludes"))
}

pub(super) fn immutable(project: &Project, report: &mut Report) -> Immutable {
    let mut sets = Immutable::default();
    for (number, rule) in (1..).zip(&project.details.immutable).filter(|(_, rule)| !rule.disabled) {
        // Harbor reads only the first selector of each kind.
        let Some(repository_selector) = rule.scope_selectors.repository.get(..1) else { continue };
        let Some(tag_selector) = rule.tag_selectors.get(..1) else { continue };

        let exact_repositories = select_repositories(project, repository_selector);
        let repositories = exact_repositories.clone().unwrap_or_else(|| TagSet::whole(project));
        match select_tags(&repositories, tag_selector) {
            Some(set) if exact_repositories.is_some() => sets.exact.push(set),
            set => {
                let remark = "a pattern has no exact counterpart, so --finish makes more tags immutable, and pushes of them will fail; \
                              correct `immutable` in projects.yml";
                report.warn(&format!("{} (rule {number})", project.name), remark);
                sets.widened.push(set.unwrap_or_else(|| repositories.with_tags(&["*"])));
            }
        }
    }

    sets.exact.retain(|set| !set.is_empty());
    sets.widened.retain(|set| !set.is_empty());
    sets
}

pub(super) fn retention(
    harbor: &Settings,
    project: &Project,
    immutable: &Immutable,
    report: &mut Report,
) -> Vec<RetentionRule> {
    if let Some(error) = &project.details.retention_error {
        let remark = "retention policies that cannot be read are left out, so all tags stay; Harbor reports an error for a deleted one";
        report.warn(&format!("{} ({error})", project.name), remark);
    }

    let mut rules = Vec::new();
    let collection_days = days_between_collections(harbor);
    if let Some((days_between_runs, active)) = active_rules(project, report) {
        rules.extend(for_tags(project, days_between_runs, &active, report));
        // Harbor cannot delete an image with an immutable tag, so its other tags stay, too.
        let protected = immutable.exact.iter().chain(&immutable.widened);
        rules.extend(protected.map(|set| RetentionRule::for_tags(set.clone(), Keeps::everything())));
        if collection_days.is_none() {
            rules.extend(for_untagged(project, days_between_runs, &active, report));
        }
    }

    // Harbor's garbage collection deletes untagged images in all projects, whatever retention keeps.
    rules.extend(collection_days.map(|days| RetentionRule::for_untagged(&TagSet::whole(project), days)));
    rules
}

/// A retention rule that Harbor runs.
struct ActiveRule<'a> {
    /// From 1, as Harbor lists them.
    number: usize,
    rule: &'a Rule,
    repositories: TagSet,
}

/// The longest time between two runs of the policy in days, and its rules. `None` if the project gets no retention for tags.
fn active_rules<'a>(project: &'a Project, report: &mut Report) -> Option<(u64, Vec<ActiveRule<'a>>)> {
    let policy = &project.details.retention;
    let mut active = Vec::new();
    for (number, rule) in (1..).zip(&policy.rules).filter(|(_, rule)| !rule.disabled && !rule.tag_selectors.is_empty())
    {
        // What the other rules leave unprotected may be what this one retains.
        let Some(repositories) = select_repositories(project, &rule.scope_selectors.repository) else {
            let remark = "retention policies with a repository pattern that has no exact counterpart are left out, so all tags stay";
            report.warn(&format!("{} (rule {number})", project.name), remark);
            return None;
        };
        if !repositories.repositories.is_empty() {
            active.push(ActiveRule { number, rule, repositories });
        }
    }
    if active.is_empty() {
        return None;
    }

    let days = days_between_runs(&policy.trigger["settings"]["cron"]).filter(|_| policy.algorithm == "or");
    if days.is_none() {
        report.note(&project.name, "Retention that Harbor does not run by a schedule is left out");
    }
    Some((days?, active))
}

fn for_tags(
    project: &Project,
    days_between_runs: u64,
    active: &[ActiveRule<'_>],
    report: &mut Report,
) -> Vec<RetentionRule> {
    let mut rules = Vec::new();
    let mut covered = Vec::new();
    for ActiveRule { number, rule, repositories } in active {
        let about = format!("{} (rule {number})", project.name);
        let all_tags = repositories.with_tags(&["*"]);

        // Under a wider pattern, other images would take the places of those that Harbor counts.
        let (set, keeps) = select_tags(repositories, &rule.tag_selectors).zip(Keeps::of(rule)).unwrap_or_else(|| {
            report.note(&about, "Retention keeps all tags of a rule whose tag pattern or template has no counterpart");
            (all_tags.clone(), Keeps::everything())
        });
        if keeps.lastpulled.is_some() || keeps.pulled.is_some() {
            report.note(&about, "Retention by pulls also keeps new images, so that they last until their first pull");
        }
        if !set.is_empty() {
            rules.push(RetentionRule::for_tags(set, keeps));
        }
        if !covered.contains(&all_tags) {
            covered.push(all_tags);
        }
    }

    // Retention here runs all the time. At Harbor, every image lasts until the next run.
    let until_next_run = || Keeps { pushed: Some(format!("{days_between_runs}d")), ..Keeps::default() };
    rules.extend(covered.into_iter().map(|set| RetentionRule::for_tags(set, until_next_run())));
    rules
}

/// Where several of these rules cover a repository, the longest time counts.
fn for_untagged(
    project: &Project,
    days_between_runs: u64,
    active: &[ActiveRule<'_>],
    report: &mut Report,
) -> Vec<RetentionRule> {
    let mut periods = Vec::new();
    for ActiveRule { number, rule, repositories } in active {
        let days = match rule.template.as_str() {
            _ if !rule.tag_selectors.iter().all(selects_untagged) => days_between_runs,
            "nDaysSinceLastPush" | "lastXDays" | "nDaysSinceLastPull" => days_of(rule).max(days_between_runs),
            "always" => DAYS_MAX,
            _ => {
                let remark = "Rules that count untagged images keep all of them here; shorten their `untagged` to free that space";
                report.note(&format!("{} (rule {number})", project.name), remark);
                DAYS_MAX
            }
        };
        if !periods.contains(&(repositories, days)) {
            periods.push((repositories, days));
        }
    }
    periods.into_iter().map(|(repositories, days)| RetentionRule::for_untagged(repositories, days)).collect()
}

/// `None` unless Harbor's garbage collection runs by a schedule, and deletes untagged images.
fn days_between_collections(harbor: &Settings) -> Option<u64> {
    let parameters: Value = serde_json::from_str(harbor.garbage_collection["job_parameters"].as_str()?).ok()?;
    let deletes_untagged = parameters["delete_untagged"] == true && parameters["dry_run"] != true;
    days_between_runs(&harbor.garbage_collection["schedule"]["cron"]).filter(|_| deletes_untagged)
}

/// The longest time between two runs, rounded up; `None` without a schedule.
fn days_between_runs(cron: &Value) -> Option<u64> {
    let cron = cron.as_str()?.replace('?', "*");
    // The fields are second, minute, hour, day, month and weekday.
    match Vec::from_iter(cron.split_whitespace())[..] {
        [] => None,
        [_, _, _, "*", "*", "*"] => Some(1),
        [_, _, _, "*", "*", _] => Some(7),
        [_, _, _, _, "*", _] => Some(62),
        _ => Some(366),
    }
}
