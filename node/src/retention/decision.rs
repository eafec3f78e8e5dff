//! The verdict of the rules on the tags and untagged images of one repository.

use super::{
    Rules, counts, names,
    rank::{self, Images, Named, Rank},
    selection::Selection,
};
use flotilla_metadata::{
    Error, View,
    query::{Order, Repository, RepositoryId},
    state::holds::{Hold, Holds, is_by_adoption},
};
use flotilla_proto::{oci::Digest, wire::metadata as wire};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    ops::RangeInclusive,
};
use wire::manifest::Waits;

/// Number of tags or manifests that are read at a time.
const PAGE: usize = 1_000;
/// Copies without a push time that arrive within this time may be in any order. Beyond it, the later one counts as newer:
/// otherwise `last` would never remove anything from a mirror.
const UNORDERED_MS: u64 = 24 * 3_600_000;

/// A tag that retention rules name and that is not immutable, or an untagged image that they name.
#[derive(Clone, Debug)]
pub(crate) struct RetentionDecision {
    /// The tag, as a command names it. For an untagged image, the name is empty.
    pub tag: wire::DueTag,
    /// Its target.
    pub digest: Digest,
    /// Number of the rule that keeps it longest by time, or else of the first that names it.
    pub rule: usize,
    /// Replicated time until which `pushed`, `pulled` or `untagged` keep it.
    pub until_mono: u64,
    /// True if a pull would move that time.
    pub(super) by_pull: bool,
    /// Replicated time of the last recorded pull.
    pub(super) pulled: Option<u64>,
    pub(super) among_last: Option<Rank>,
    /// True if it was copied without its push time, and a rule ranks it by that time.
    pub(super) is_rank_guessed: bool,
    /// True if it was restored under these rules.
    pub(super) is_spared: bool,
    /// The reason why it stays, whatever the rules say.
    pub(super) hold: Option<Hold>,
    /// True if a home keeps it, also if `hold` has another reason.
    pub(super) has_home: bool,
}

impl RetentionDecision {
    /// True if only time keeps the tag, or nothing.
    pub(crate) fn expires(&self) -> bool {
        self.is_outranked() && self.hold.as_ref().is_none_or(Hold::ends)
    }

    /// Like [`RetentionDecision::expires`], as far as the rules decide.
    pub(super) fn is_outranked(&self) -> bool {
        self.among_last.is_none() && !self.is_spared
    }

    /// True if nothing keeps the tag at this replicated time.
    pub(crate) fn is_due(&self, mono: u64) -> bool {
        self.expires() && self.until_mono <= mono
    }

    pub(crate) fn is_untagged(&self) -> bool {
        self.tag.name.is_empty()
    }
}

/// registry:2 writes the links of a manifest and of its tag together. If their times are apart, the tree was probably copied, and
/// neither says more than the other.
fn push_time(view: &View, id: RepositoryId, tag: &wire::Tag) -> Result<RangeInclusive<u64>, Error> {
    if tag.time_unknown {
        return Ok(tag.at_wall.saturating_sub(UNORDERED_MS)..=tag.at_wall);
    }

    let adopted = Digest::from_bytes(&tag.digest).filter(|_| is_by_adoption(tag.by.as_ref()));
    let manifest = adopted.map(|digest| view.manifest(id, &digest)).transpose()?.flatten();
    let linked = manifest.filter(|it| is_by_adoption(it.by.as_ref())).map_or(tag.at_wall, |it| it.created_wall);
    Ok(linked.min(tag.at_wall)..=linked.max(tag.at_wall))
}

impl Rules {
    pub(super) fn holds<'a>(
        &self,
        view: &'a View,
        cluster: &'a wire::Cluster,
        (name, repository): (&'a str, &'a Repository),
    ) -> Holds<'a> {
        Holds::new(view.tables(), cluster, repository.id.as_bytes(), name).under(&self.retention, self.applied_mono)
    }

    /// The tags of a repository that rules name. A rule with `wholeimages` needs the others, too.
    fn named(&self, view: &View, repository: &str, id: RepositoryId) -> Result<Vec<Named>, Error> {
        let rules = self.retention_of(repository);
        let is_needed = |tag: &str| rules.iter().any(|(_, rule, set)| names(set, tag) || counts(rule).whole_images);
        let mut named = Vec::new();
        let mut after = String::new();
        loop {
            let page = view.tag_records(id, &after, PAGE)?;
            let Some((last, _)) = page.last() else { break };
            after = last.clone();
            for (name, record) in page.into_iter().filter(|(tag, _)| is_needed(tag)) {
                if !self.retention_ignores(view, repository, id, &name)? {
                    named.push(Named::new(name, push_time(view, id, &record)?, record));
                }
            }
        }
        Ok(named)
    }

    /// The tags `wanted`, and as many newer ones as decide if they are among the last. `None` if the index by time cannot tell.
    fn named_around(
        &self,
        view: &View,
        repository: &str,
        id: RepositoryId,
        wanted: &[&str],
    ) -> Result<Option<Vec<Named>>, Error> {
        // The place of an image depends on its other tags, wherever they are in the index.
        if self.retention_of(repository).iter().any(|(_, rule, _)| rule.counts.is_some()) {
            return Ok(None);
        }
        let read = |name: &str| -> Result<Option<Named>, Error> {
            match view.tag_record(id, name)? {
                Some(record) if !self.retention_ignores(view, repository, id, name)? => {
                    Ok(Some(Named::new(name.to_owned(), push_time(view, id, &record)?, record)))
                }
                Some(_) | None => Ok(None),
            }
        };
        let mut named = BTreeMap::new();
        for tag in wanted {
            named.extend(read(tag)?.map(|found| (found.name.clone(), found)));
        }
        // The time of a tag that was adopted below feature level 5 says nothing about its place.
        let is_misplaced = |tag: &Named| !tag.record.copied && is_by_adoption(tag.record.by.as_ref());
        let oldest = named.values().map(|tag| tag.record.at_wall).min().unwrap_or(u64::MAX);
        for (_, rule, set) in self.retention_of(repository).into_iter().filter(|(_, rule, _)| rule.last > 0) {
            // The earliest possible push times of the `last` tags that are certainly the newest so far.
            let mut newest = BinaryHeap::new();
            let mut cursor = Vec::new();
            while let Some(listed) = view.list_tags(Order::Pushed, id, &cursor, 1, &|tag| names(set, tag))?.pop() {
                cursor = listed.cursor;
                let Some(tag) = read(&listed.name)? else { continue };
                let is_outranked = newest.len() as u64 == rule.last
                    && newest.peek().is_some_and(|Reverse(certain)| *certain > tag.record.at_wall);
                if is_outranked || tag.record.at_wall < oldest {
                    break;
                }
                newest.push(Reverse(*tag.pushed.start()));
                if newest.len() as u64 > rule.last {
                    newest.pop();
                }
                named.insert(listed.name, tag);
            }
        }
        Ok((view.has_push_order()? && !named.values().any(is_misplaced)).then(|| named.into_values().collect()))
    }

    /// Sorts tags, the newest first, and marks those that rules keep as one of the last.
    fn ranked(selections: &[Selection<'_>], mut named: Vec<Named>, images: &Images<'_>) -> Result<Vec<Named>, Error> {
        // Only the tags from before the upgrade have no `order`. Those from another registry arrive in any order.
        let has_copies = named.iter().any(|tag| tag.record.copied);
        named.sort_by_key(|Named { record, .. }| {
            Reverse((has_copies.then_some(record.at_wall), record.order, record.at_wall))
        });
        for selection in selections {
            let mut own: Vec<&mut Named> =
                named.iter_mut().filter(|tag| selection.pushed_mono(&tag.name, &tag.record).is_some()).collect();
            rank::mark_kept(&mut own, selection.number, counts(selection.rule), images)?;
        }
        Ok(named)
    }

    /// The fates of those tags of a repository that are `wanted`, the newest first. Reads all its tags if a rule names it.
    pub(crate) fn decisions(
        &self,
        view: &View,
        (name, repository): (&str, &Repository),
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<RetentionDecision>, Error> {
        self.fates_among(view, (name, repository), wanted, None)
    }

    /// The same for a few tags, for people. Reads only the newest of the others.
    pub(crate) fn fates_of(
        &self,
        view: &View,
        (name, repository): (&str, &Repository),
        tags: &[&str],
    ) -> Result<Vec<RetentionDecision>, Error> {
        let around = self.named_around(view, name, repository.id, tags)?;
        self.fates_among(view, (name, repository), &|tag| tags.contains(&tag), around)
    }

    /// Without `named`, among all tags.
    fn fates_among(
        &self,
        view: &View,
        (name, repository): (&str, &Repository),
        wanted: &dyn Fn(&str) -> bool,
        named: Option<Vec<Named>>,
    ) -> Result<Vec<RetentionDecision>, Error> {
        let rules = self.retention_of(name);
        let cluster = view.cluster()?;
        let Some(retention) = cluster.retention.as_ref().filter(|_| !rules.is_empty() && !repository.cached) else {
            return Ok(Vec::new());
        };
        let holds = self.holds(view, &cluster, (name, repository));
        let mut decisions = Vec::new();
        let named = named.map_or_else(|| self.named(view, name, repository.id), Ok)?;
        let images = Images { view, repository: repository.id, holds: &holds, grace_ms: view.gc()?.0.grace_ms };
        let selections: Vec<Selection<'_>> =
            rules.iter().map(|(number, rule, set)| Selection::new(*number, rule, set, &named)).collect();
        for Named { name: tag, record, among_last, waits_until_mono, .. } in Self::ranked(&selections, named, &images)?
        {
            let is_named = rules.iter().any(|(.., set)| names(set, &tag));
            let is_wanted =
                is_named && wanted(&tag) && self.immutable(view, name, &tag).is_none() && !self.is_excepted(name, &tag);
            let Some(digest) = Digest::from_bytes(&record.digest).filter(|_| is_wanted) else { continue };
            let is_pushed = |manifest: &wire::Manifest| !matches!(manifest.waits, Some(Waits::UsedMono(_)));
            let Some(manifest) = view.manifest(repository.id, &digest)?.filter(is_pushed) else { continue };
            let earliest = retention.since_mono.max(holds.committed(record.by.as_ref()).unwrap_or(0));
            let pulled = holds.last_pull(&manifest)?;
            let used = pulled.map_or(0, |recorded| holds.pulled_at_most(recorded));
            let ends = selections.iter().filter_map(|selection| {
                let Selection { number, rule, .. } = selection;
                let pushed = selection.pushed_mono(&tag, &record)?.max(earliest);
                let end = |since: u64, ms: u64| if ms > 0 { since.saturating_add(ms) } else { 0 };
                Some([
                    (end(pushed, rule.pushed_ms), Reverse(*number), false),
                    (end(used.max(pushed), rule.pulled_ms), Reverse(*number), true),
                ])
            });
            let Some((until_mono, Reverse(rule), by_pull)) = ends.flatten().max() else { continue };
            let until_mono = until_mono.max(waits_until_mono);
            let hold = holds.of(&record.digest, &manifest, Some(&tag))?.filter(|hold| hold.until() > until_mono);
            let until_mono = hold.as_ref().filter(|hold| hold.ends()).map_or(until_mono, Hold::until);
            let has_home = holds.home(&manifest, Some(&tag))?.is_some();
            let tag = wire::DueTag { name: tag, order: record.order, pulled_mono: pulled.unwrap_or(0) };
            let is_spared = self.spares(&record, rule);
            let is_rank_guessed = record.time_unknown
                && rules.iter().any(|(_, rule, set)| {
                    let has_count = counts(rule).tags > 0 || counts(rule).images > 0;
                    has_count && names(set, &tag.name)
                });
            decisions.push(RetentionDecision {
                tag,
                digest,
                rule,
                until_mono,
                by_pull,
                pulled,
                among_last,
                is_rank_guessed,
                is_spared,
                hold,
                has_home,
            });
        }
        Ok(decisions)
    }

    /// The fates of all tags, and then of the untagged images. Reads all manifests of the repository if a rule has `untagged`.
    pub(crate) fn all_fates(
        &self,
        view: &View,
        (name, repository): (&str, &Repository),
    ) -> Result<Vec<RetentionDecision>, Error> {
        let mut decisions = self.decisions(view, (name, repository), &|_| true)?;
        let cluster = view.cluster()?;
        let holds = self.holds(view, &cluster, (name, repository));
        let Some(rule) = holds.untagged_rule() else {
            return Ok(decisions);
        };
        let mut after = None;
        loop {
            let page = view.manifests(repository.id, after.as_ref(), PAGE)?;
            let Some(last) = page.last() else { return Ok(decisions) };
            after = Some(*last);
            for digest in page {
                let Some(manifest) = view.untagged_image(repository.id, &digest)? else { continue };
                // Below feature level 8, this is no hold yet.
                if holds.has_subject_elsewhere(&manifest)? {
                    continue;
                }
                let hold = holds.of(&digest.to_bytes(), &manifest, None)?;
                decisions.push(RetentionDecision {
                    tag: wire::DueTag::default(),
                    digest,
                    rule,
                    until_mono: hold.as_ref().map_or(0, Hold::until),
                    by_pull: true,
                    pulled: holds.last_pull(&manifest)?,
                    among_last: None,
                    is_rank_guessed: false,
                    is_spared: false,
                    hold: hold.filter(|hold| !hold.ends()),
                    has_home: holds.home(&manifest, None)?.is_some(),
                });
            }
        }
    }
}
