//! The tags that a rule keeps by `last`, `lastimages` and `lastpulled`.
//!
//! Some times are only known within a range. Then all that may be among the last are kept.
//!
//! Builds on native runners tag each platform (`1.0-amd64`) before they push the index (`1.0`). For `lastimages` and `lastpulled`,
//! such a platform is part of its index: it takes no place, and stays as long as the index.
//!
//! Pull times are exact to an hour for `lastpulled`. With `wholeimages`, an image counts as pushed when it got its
//! newest tag.
//!
//! The order of tags is unknown if registry:2's files were copied without their modification times, or if tags without
//! a push time arrived within a day of each other. A replication rule orders versions that arrive together (`v7`,
//! `1.2-rc1`) by their numbers.
//!
//! A replication rule follows later pulls at Harbor, but ignores those of the first ten minutes unless its `useragent`
//! hides its own reads. No period starts before this cluster did; plans show earlier pulls at that start.

use bytes::Bytes;
use flotilla_client::words::count;
use flotilla_metadata::{
    Error, View,
    query::RepositoryId,
    state::holds::{Holds, is_by_adoption},
};
use flotilla_proto::{oci::Digest, wire::metadata as wire};
use std::{
    cmp::Reverse,
    collections::{HashMap, HashSet},
    fmt,
    ops::RangeInclusive,
};

/// A tag that a rule names, or may keep with `wholeimages`.
pub(super) struct Named {
    pub(super) name: String,
    pub(super) record: wire::Tag,
    /// Unix milliseconds within which it was pushed.
    pub(super) pushed: RangeInclusive<u64>,
    pub(super) among_last: Option<Rank>,
    /// Replicated time until which it stays, because the images that outrank it may turn out to be platforms of one build.
    pub(super) waits_until_mono: u64,
}

impl Named {
    pub(super) fn new(name: String, pushed: RangeInclusive<u64>, record: wire::Tag) -> Self {
        Self { name, record, pushed, among_last: None, waits_until_mono: 0 }
    }
}

/// A rule that keeps a tag as one of the last.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rank {
    pub(super) rule: usize,
    pub(super) last: Last,
    /// True if the tag only may be one of them, because its push time is not exact.
    pub(super) is_doubtful: bool,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Last {
    Tags(u64),
    Images(u64),
    PulledImages(u64),
}

impl Last {
    fn number(self) -> usize {
        let (Self::Tags(number) | Self::Images(number) | Self::PulledImages(number)) = self;
        usize::try_from(number).unwrap_or(usize::MAX)
    }
}

impl fmt::Display for Last {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match *self {
            Self::Tags(number) => count(number, "tag"),
            Self::Images(number) => count(number, "image"),
            Self::PulledImages(number) => count(number, "pulled image"),
        })
    }
}

/// Access to the manifests of the repository.
pub(super) struct Images<'a> {
    pub(super) view: &'a View,
    pub(super) repository: RepositoryId,
    pub(super) holds: &'a Holds<'a>,
    /// `gc.grace`: the longest time that a push may take.
    pub(super) grace_ms: u64,
}

impl Images<'_> {
    fn manifest(&self, digest: &[u8]) -> Result<wire::Manifest, Error> {
        let Some(digest) = Digest::from_bytes(digest) else { return Ok(wire::Manifest::default()) };
        Ok(self.view.manifest(self.repository, &digest)?.unwrap_or_default())
    }
}

/// The tags that count as one: a single tag, or all tags of an image.
#[derive(Default)]
struct Group {
    /// Positions of its tags, the newest first.
    tags: Vec<usize>,
    is_index: bool,
    /// True if the image of another group lists this one.
    is_platform: bool,
    /// Positions of the groups that this one lists, also through nested indexes.
    platforms: Vec<usize>,
}

/// The position of a group that a rule keeps, and the reason.
type Kept = (usize, Rank);

/// `tags` are those that the rule with this number names, the newest first.
pub(super) fn mark_kept(
    tags: &mut [&mut Named],
    rule: usize,
    counts: wire::KeptCounts,
    images: &Images<'_>,
) -> Result<(), Error> {
    if counts.tags > 0 {
        let singles: Vec<Group> =
            (0..tags.len()).map(|position| Group { tags: vec![position], ..Group::default() }).collect();
        let kept = last_pushed(tags, &singles, rule, Last::Tags(counts.tags), |_| true);
        mark(tags, &singles, &kept);
    }
    if counts.images == 0 && counts.pulled_images == 0 {
        return Ok(());
    }

    let groups = group_by_image(tags, images)?;
    if counts.images > 0 {
        let last = Last::Images(counts.images);
        let kept = last_pushed(tags, &groups, rule, last, |group| !group.is_platform);
        mark(tags, &groups, &kept);
        wait_for_running_builds(tags, &groups, rule, last, images)?;
    }
    if counts.pulled_images > 0 {
        let kept = last_pulled(tags, &groups, rule, Last::PulledImages(counts.pulled_images), images)?;
        mark(tags, &groups, &kept);
    }
    Ok(())
}

/// An image has the place of its newest tag.
fn group_by_image(tags: &[&mut Named], images: &Images<'_>) -> Result<Vec<Group>, Error> {
    let mut groups: Vec<Group> = Vec::new();
    let mut by_digest: HashMap<&Bytes, usize> = HashMap::new();
    for (position, tag) in tags.iter().enumerate() {
        let group = *by_digest.entry(&tag.record.digest).or_insert(groups.len());
        if group == groups.len() {
            groups.push(Group::default());
        }
        groups[group].tags.push(position);
    }

    for (digest, group) in &by_digest {
        let manifest = images.manifest(digest)?;
        groups[*group].is_index = !manifest.children.is_empty();
        for platform in images.holds.below(&manifest)?.keys().filter_map(|child| by_digest.get(child)) {
            groups[*platform].is_platform = true;
            groups[*group].platforms.push(*platform);
        }
    }
    Ok(groups)
}

/// The groups up to the one that takes the last place.
fn last_pushed(
    tags: &[&mut Named],
    groups: &[Group],
    rule: usize,
    last: Last,
    takes_place: impl Fn(&Group) -> bool,
) -> Vec<Kept> {
    let pushed_not_before = |group: &Group| group.tags.iter().map(|position| *tags[*position].pushed.start()).max();
    let cutoff =
        nth_latest(groups.iter().filter(|group| takes_place(group)).filter_map(pushed_not_before), last.number());

    let mut kept = Vec::new();
    let mut places_taken = 0;
    // A copy without a push time may be older than the tags below it, so from there on no place is certain.
    let mut is_place_guessed = false;
    for (position, group) in groups.iter().enumerate() {
        is_place_guessed |= tags[group.tags[0]].record.time_unknown;
        let is_among_last = places_taken < last.number();
        let may_be_newer =
            |tag: &Named| (is_place_guessed || is_by_adoption(tag.record.by.as_ref())) && *tag.pushed.end() >= cutoff;
        if is_among_last || group.tags.iter().any(|position| may_be_newer(tags[*position])) {
            kept.push((position, Rank { rule, last, is_doubtful: !is_among_last }));
        }
        places_taken += usize::from(takes_place(group));
    }
    kept
}

/// In a repository with tagged platforms, a new single image may belong to a build whose index is still to come. So the images that
/// it outranks stay until that push must have ended.
fn wait_for_running_builds(
    tags: &mut [&mut Named],
    groups: &[Group],
    rule: usize,
    last: Last,
    images: &Images<'_>,
) -> Result<(), Error> {
    if !groups.iter().any(|group| group.is_platform) {
        return Ok(());
    }
    let now = images.view.mono()?;
    let index_expected_until = |group: &Group| {
        let until = tags[group.tags[0]].record.at_mono.saturating_add(images.grace_ms);
        (!group.is_index && !group.is_platform && until > now).then_some(until)
    };
    let Some(until) = groups.iter().filter_map(index_expected_until).min() else { return Ok(()) };

    let is_finished_build = |group: &Group| !group.is_platform && index_expected_until(group).is_none();
    for (group, _) in last_pushed(tags, groups, rule, last, is_finished_build) {
        for position in tags_with_platforms(groups, group) {
            let tag = &mut tags[position];
            if tag.among_last.is_none() {
                tag.waits_until_mono = tag.waits_until_mono.max(until);
            }
        }
    }
    Ok(())
}

/// An image that was never pulled takes no place.
fn last_pulled(
    tags: &[&mut Named],
    groups: &[Group],
    rule: usize,
    last: Last,
    images: &Images<'_>,
) -> Result<Vec<Kept>, Error> {
    let mut pulled = Vec::new();
    for (position, group) in groups.iter().enumerate() {
        let manifest = images.manifest(&tags[group.tags[0]].record.digest)?;
        pulled.extend(images.holds.last_pull(&manifest)?.map(|recorded| (position, recorded)));
    }

    // One pull of a platform that several indexes share must take only one place.
    let builds = pulled.iter().filter(|(position, _)| !groups[*position].is_platform);
    let different_times: HashSet<u64> = builds.map(|(_, recorded)| *recorded).collect();
    let cutoff = nth_latest(different_times.into_iter(), last.number());
    pulled.retain(|(_, recorded)| images.holds.pulled_at_most(*recorded) >= cutoff);
    Ok(pulled.into_iter().map(|(position, _)| (position, Rank { rule, last, is_doubtful: false })).collect())
}

/// `n` counts from 1. Returns 0 if there are fewer times.
fn nth_latest(times: impl Iterator<Item = u64>, n: usize) -> u64 {
    let mut times: Vec<u64> = times.collect();
    times.sort_unstable_by_key(|time| Reverse(*time));
    times.get(n - 1).copied().unwrap_or(0)
}

/// The positions of the tags of a group and of its platforms.
fn tags_with_platforms(groups: &[Group], group: usize) -> impl Iterator<Item = usize> {
    groups[group].platforms.iter().copied().chain([group]).flat_map(|member| groups[member].tags.iter().copied())
}

fn mark(tags: &mut [&mut Named], groups: &[Group], kept: &[Kept]) {
    for (group, rank) in kept {
        for position in tags_with_platforms(groups, *group) {
            tags[position].among_last.get_or_insert(*rank);
        }
    }
}
