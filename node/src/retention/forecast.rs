//! The effect of rules on the present content, for the plan of a policy.

use super::{
    Latest, RetentionDecision, Rules, names,
    overridden::Overridden,
    patterns::{self, RuleKind},
    reasons::{explain, time_at},
    takeover,
};
use crate::warning::Warning;
use flotilla_client::words::{count, size};
use flotilla_metadata::{
    ByNamespace, Error, View,
    query::{Order, Repository, RepositoryId},
    state::holds::Hold,
};
use flotilla_proto::oci::RepositoryName;
use flotilla_proto::{
    admin::{
        namespaces::namespace_of,
        replication::TakeoverPlan,
        retention::{Removal, Removals},
    },
    metadata::{CONTENT_LEVEL, HOUR_MS},
    oci::{Digest, attachment::digest_in_referrers_tag},
};
use std::collections::{BTreeMap, BTreeSet};

/// Number of repositories that are read at a time.
const PAGE: usize = 1_000;
/// Maximum number of tags that a plan lists.
const LISTED_MAX: usize = 20_000;
/// Maximum length of its other lists.
const OTHERS_MAX: usize = 1_000;
/// A tag with a recorded pull within this time is probably in use. The record may be a day older than the last pull.
const RECENT_MS: u64 = 48 * HOUR_MS;

/// The effect that rules would have on the present content.
pub(crate) struct Forecast {
    /// `None` without retention rules.
    pub(crate) removals: Option<Removals>,
    /// Those that the rules in force would not make, or would make later.
    pub(crate) caused: Removals,
    pub(crate) warnings: Vec<Warning>,
}

impl Rules {
    /// The tags that retention removes if it runs now, and warnings. Reads all tags of the repositories that its rules name.
    /// The rules of a namespace give the result for that namespace, and those of a policy for all, with their documents.
    pub(crate) fn plan(&self, view: &View) -> Result<Forecast, Error> {
        let (cluster, mut warnings) = (view.cluster()?, Vec::<Warning>::new());
        let own = self.document.as_ref().map(|document| document.namespace.as_str());
        let folder = own.map(|name| format!("{name}/")).unwrap_or_default();
        for (namespace, limit) in self.quotas.iter().filter(|(path, _)| format!("{path}/").starts_with(&folder)) {
            let used = view.usage(namespace)?.bytes;
            if used >= *limit {
                warnings.push(full_at_once(namespace, used).into());
            } else if used == 0 {
                warnings.push(format!("the namespace {namespace} has no images yet").into());
            }
        }
        if own.is_none() {
            warnings.extend(self.above_default_quota(view)?.into_iter().map(Warning::Other));
        }
        for (number, set) in (1..).zip(&self.immutable) {
            let rule = self.immutable_origin(number);
            if rule.namespace == own
                && view.list_repositories(Order::Name, &folder, &[], 1, &|name| set.has_repository(name))?.is_empty()
            {
                warnings.push(format!("immutable {rule} matches no existing repository").into());
            }
        }
        warnings.extend(self.pattern_warnings(view, own, &folder)?);
        if self.retention.is_empty() && (own.is_some() || !self.has_any_retention(&cluster)) {
            return Ok(Forecast { removals: None, caused: Removals::default(), warnings });
        }
        warnings.extend(self.obstacle(&cluster).map(Warning::from));
        warnings.extend(self.untagged_risk(view.gc()?.0.untagged_ms > 0));
        let mut removals = Removals::default();
        let mut caused = Removals::default();
        let in_force = Latest::default();
        let mut after_takeover = TakeoverPlan::default();
        let mut idle: BTreeSet<usize> =
            (1..=self.retention.len()).filter(|number| self.retention_origin(*number).namespace == own).collect();
        let mut after = Vec::new();
        let documents = ByNamespace::default();
        let mut overridden = Overridden::new(self);
        loop {
            let page = view.list_repositories(Order::Name, &folder, &after, PAGE, &|_| true)?;
            let Some(last) = page.last() else { break };
            after.clone_from(&last.cursor);
            for name in page.iter().flat_map(|listed| listed.name.parse()) {
                let Some(repository) = view.repository(&name)?.filter(|repository| !repository.cached) else {
                    continue;
                };
                for (number, _, set) in self.retention_of(name.as_str()) {
                    let is_matched = |tag: &str| names(set, tag) && !view.is_attachment(name.as_str(), tag);
                    let first = || view.list_tags(Order::Name, repository.id, &[], 1, &is_matched);
                    if idle.contains(&number) && (set.tags.is_empty() || !first()?.is_empty()) {
                        idle.remove(&number);
                    }
                }
                let merge = |name: &str, record, document| Ok(self.with(name, record, document));
                let merged = if own.is_none() { documents.get(view, &cluster, name.as_str(), merge)? } else { None };
                let rules = merged.as_deref().unwrap_or(self);
                let decisions = rules.all_fates(view, (name.as_str(), &repository))?;
                warnings.extend(
                    doubt(name.as_str(), &decisions).filter(|_| warnings.len() < OTHERS_MAX).map(Warning::Other),
                );
                if warnings.len() < OTHERS_MAX {
                    warnings.extend(rules.kept_digest_tags(view, name.as_str(), repository.id)?.map(Warning::Other));
                }
                if let Some(overridden) = &mut overridden {
                    overridden.add(view, (name.as_str(), &repository), &decisions)?;
                }
                takeover::add_fates(&mut after_takeover, name.as_str(), &decisions, cluster.mono);

                let place = (name.as_str(), &repository);
                let hastened = rules.hastened(&*in_force.at(view, name.as_str())?, view, place, &decisions)?;
                let last_tag = add(&mut removals, rules, view, place, decisions)?;
                note_emptied(&mut removals, name.as_str(), last_tag);
                if !hastened.is_empty() {
                    add(&mut caused, rules, view, place, hastened)?;
                    note_emptied(&mut caused, name.as_str(), last_tag);
                }
            }
        }
        warnings.extend(overridden.iter().flat_map(Overridden::warnings).map(Warning::Other));
        removals.needs_number = removals.now() * 10 > removals.all_tags;
        // It goes first, because a plan shows only its first warnings.
        if let Some(text) = after_takeover.removals() {
            warnings.insert(0, format!("this site is a replica; after a takeover, {text}").into());
        }
        warnings.extend(
            idle.iter()
                .map(|number| format!("retention {} matches no existing tag", self.retention_origin(*number)).into()),
        );
        caused.all_tags = removals.all_tags;
        Ok(Forecast { removals: Some(removals), caused, warnings })
    }

    /// Those `decisions` of these rules that remove something which the rules `in_force` keep, or remove later.
    fn hastened(
        &self,
        in_force: &Self,
        view: &View,
        (name, repository): (&str, &Repository),
        decisions: &[RetentionDecision],
    ) -> Result<Vec<RetentionDecision>, Error> {
        let are_same = self.retention == in_force.retention
            && self.immutable == in_force.immutable
            && self.retention_matches_digest_tags(name) == in_force.retention_matches_digest_tags(name);
        if are_same || !decisions.iter().any(RetentionDecision::is_outranked) {
            return Ok(Vec::new());
        }

        let present = in_force.all_fates(view, (name, repository))?;
        let removal_times: BTreeMap<_, u64> = present
            .iter()
            .filter(|decision| decision.is_outranked())
            .map(|decision| ((decision.tag.name.as_str(), decision.digest), decision.until_mono))
            .collect();

        let mono = view.mono()?;
        let is_hastened = |decision: &&RetentionDecision| {
            let present_time = removal_times.get(&(decision.tag.name.as_str(), decision.digest));
            decision.is_outranked() && present_time.is_none_or(|time| decision.until_mono.max(mono) < *time)
        };
        Ok(decisions.iter().filter(is_hastened).cloned().collect())
    }

    /// The tags and untagged images of a repository that the rules remove, each with true if that is due now.
    pub(crate) fn removals_in(&self, view: &View, name: &RepositoryName) -> Result<BTreeMap<String, bool>, Error> {
        let Some(repository) = view.repository(name)? else { return Ok(BTreeMap::new()) };
        let mono = view.mono()?;
        let decisions = self.all_fates(view, (name.as_str(), &repository))?.into_iter();
        let removal = |decision: RetentionDecision| {
            let image = if decision.is_untagged() {
                format!("@{}", decision.digest)
            } else {
                format!(":{}", decision.tag.name)
            };
            (image, decision.is_due(mono))
        };
        Ok(decisions.filter(RetentionDecision::is_outranked).map(removal).collect())
    }

    /// The warning if the rules would match images in this repository, but predate [`Rules::retention_matches_digest_tags`].
    fn kept_digest_tags(&self, view: &View, name: &str, id: RepositoryId) -> Result<Option<String>, Error> {
        if self.retention_matches_digest_tags(name) {
            return Ok(None);
        }
        let rules = self.retention_of(name);
        let is_kept = |tag: &str| {
            digest_in_referrers_tag(tag).is_some()
                && rules.iter().any(|(.., set)| names(set, tag))
                && !view.is_attachment(name, tag)
        };
        Ok(view.tags_with(id, "sha256-", 1, &is_kept)?.first().map(|example| {
            format!(
                "retention keeps all images whose tag is named after a digest, like {name}:{}, because its rules date from before \
                 feature level {CONTENT_LEVEL}: they match these tags once you change them at that level",
                example.name
            )
        }))
    }

    /// Warnings about single patterns in the rules of the namespace `own`, or else of the policy.
    fn pattern_warnings(&self, view: &View, own: Option<&str>, folder: &str) -> Result<Vec<Warning>, Error> {
        let immutable =
            (1..).zip(&self.immutable).map(|(number, set)| (RuleKind::Immutable, self.immutable_origin(number), set));
        let retention = (1..).zip(&self.retention).filter_map(|(number, rule)| {
            Some((RuleKind::Retention, self.retention_origin(number), rule.set.as_ref()?))
        });

        let mut warnings = Vec::new();
        for (kind, rule, set) in immutable.chain(retention).filter(|(_, rule, _)| rule.namespace == own) {
            let of_rule = patterns::of_rule(view, folder, kind, set)?;
            let key = if kind == RuleKind::Immutable { "immutable" } else { "retention" };
            warnings.extend(of_rule.into_iter().map(|warning| format!("{key} {rule}: {warning}").into()));
        }
        Ok(warnings)
    }

    /// Warnings about the namespaces that the default quota leaves no room.
    fn above_default_quota(&self, view: &View) -> Result<Vec<String>, Error> {
        let Some(limit) = self.default_quota else { return Ok(Vec::new()) };
        let mut warnings = Vec::new();
        let mut after: Option<String> = None;
        while warnings.len() < OTHERS_MAX
            && let Some(repository) = view.repository_records("", after.as_deref(), 1)?.pop()
        {
            let namespace = namespace_of(&repository.name);
            let path = namespace.unwrap_or(&repository.name);
            let used = view.usage(path)?.bytes;
            let is_above = used >= limit && !repository.cached && !self.quotas.contains_key(path);
            if is_above && view.document(path)?.assignment.is_none_or(|assignment| assignment.quota_bytes == 0) {
                warnings.push(full_at_once(path, used));
            }

            // `~` sorts after all names, so this skips the rest of the namespace.
            after = Some(namespace.map_or_else(|| path.to_owned(), |name| format!("{name}/~")));
        }
        Ok(warnings)
    }

    fn untagged_risk(&self, has_delete_untagged: bool) -> Option<Warning> {
        let are_removed = has_delete_untagged || self.retention.iter().any(|rule| rule.untagged_ms > 0);
        (!are_removed && !self.quotas.is_empty()).then_some(Warning::UntaggedImagesStay)
    }
}

fn full_at_once(namespace: &str, used: u64) -> String {
    format!("{namespace} has {} and is full at once: it takes no new images", size(used))
}

/// The warning if `last` keeps further tags of a repository, because their order is not known.
fn doubt(name: &str, decisions: &[RetentionDecision]) -> Option<String> {
    let doubtful =
        decisions.iter().filter(|decision| decision.among_last.is_some_and(|rank| rank.is_doubtful)).count() as u64;
    let outranked = decisions.iter().filter(|decision| decision.is_rank_guessed && decision.expires()).count() as u64;
    if decisions.iter().any(|decision| decision.is_rank_guessed) && doubtful + outranked > 0 {
        return Some(format!(
            "tags of {name} were copied without their push times, so their order is unknown: retention keeps {} that may be among the newest, and takes {outranked} for older because newer ones arrived later",
            count(doubtful, "more tag")
        ));
    }

    (doubtful > 0).then(|| format!(
        "the push times from registry:2 do not show the order of the tags in {name}, as after a copy of its files: `last` keeps {} until enough newer ones are pushed",
        count(doubtful, "more tag")
    ))
}

/// The effect of retention on the last tag of a repository.
#[derive(Clone, Copy)]
enum LastTag {
    Stays,
    RemovedNow,
    RemovedLater,
}

fn note_emptied(removals: &mut Removals, name: &str, last_tag: LastTag) {
    let list = match last_tag {
        LastTag::Stays => return,
        LastTag::RemovedNow => &mut removals.emptied,
        LastTag::RemovedLater => &mut removals.emptied_later,
    };
    list.extend((list.len() < OTHERS_MAX).then(|| name.to_owned()));
}

/// Adds the fates of one repository.
fn add(
    removals: &mut Removals,
    rules: &Rules,
    view: &View,
    (name, repository): (&str, &Repository),
    decisions: Vec<RetentionDecision>,
) -> Result<LastTag, Error> {
    let mono = view.mono()?;
    let mut due = Vec::new();
    let mut going = BTreeSet::new();
    for decision in decisions.into_iter().rev().filter(RetentionDecision::is_outranked) {
        let origin = rules.retention_origin(decision.rule);
        let mut kept = decision.hold.as_ref().map(|hold| explain(hold, mono));
        if let Some((kept, when)) = kept.as_mut().zip(decision.removal_after_takeover(mono)) {
            kept.push_str(match when {
                takeover::When::AtOnce => "; after a takeover, retention would remove it at once",
                takeover::When::Later => "; after a takeover, retention would remove it later",
            });
        }
        let removal = Removal {
            repository: name.to_owned(),
            tag: decision.tag.name.clone(),
            digest: decision.digest.to_string(),
            rule: origin.number,
            namespace: origin.namespace.map(str::to_owned),
            pulled: decision.pulled.map(|pulled| time_at(pulled, mono)),
            at: (decision.expires() && !decision.is_due(mono)).then(|| time_at(decision.until_mono, mono)),
            kept,
        };
        let runs = matches!(decision.hold, Some(Hold::Runs(_) | Hold::Home(_)));
        going.extend((!runs && !decision.is_untagged()).then(|| decision.tag.name.clone()));
        let (list, limit) = if runs {
            (&mut removals.listed_running, OTHERS_MAX)
        } else if decision.is_due(mono) {
            removals.recently_pulled +=
                u64::from(decision.pulled.is_some_and(|pulled| mono.saturating_sub(pulled) < RECENT_MS));
            let (number, list) = match decision.is_untagged() {
                true => (&mut removals.untagged, &mut removals.listed_untagged),
                false => (&mut removals.tags, &mut removals.listed),
            };
            *number += 1;
            due.push(decision);
            (list, LISTED_MAX)
        } else {
            removals.later += 1;
            (&mut removals.listed_later, OTHERS_MAX)
        };
        list.extend((list.len() < limit).then_some(removal));
    }
    removals.all_tags += repository.tags;
    removals.bytes = removals.bytes.saturating_add(freed(view, repository.id, &due)?);
    let stays = |tag: &str| !going.contains(tag) && !view.is_attachment(name, tag);
    if going.is_empty() || !view.list_tags(Order::Name, repository.id, &[], 1, &stays)?.is_empty() {
        return Ok(LastTag::Stays);
    }
    let is_now = due.iter().filter(|decision| !decision.is_untagged()).count() == going.len();
    Ok(if is_now { LastTag::RemovedNow } else { LastTag::RemovedLater })
}

/// Bytes by which the usage falls without these tags and images.
fn freed(view: &View, id: RepositoryId, due: &[RetentionDecision]) -> Result<u64, Error> {
    let mut lost = BTreeMap::<Digest, u64>::new();
    due.iter().for_each(|decision| *lost.entry(decision.digest).or_default() += u64::from(!decision.is_untagged()));
    let (mut untagged, mut going) = (BTreeSet::new(), BTreeSet::new());
    for (digest, tags) in lost {
        if view.manifest(id, &digest)?.is_some_and(|manifest| manifest.tags == tags) {
            untagged.insert(digest);
            going.extend(view.parents(id, &digest, 1)?.is_empty().then_some(digest));
        }
    }
    Ok(view.unreferenced_without(id, &mut going, &untagged, usize::MAX)?.iter().map(|(_, size)| size).sum())
}
