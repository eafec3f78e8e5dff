//! The push and pull times of the tags that a rule copies from a foreign registry.
//!
//! Harbor's API tells both. For other registries, versions are put into their order, and the time of every other tag is unknown.

use super::{link::Metadata, local::failed, sync::Pair};
use crate::{
    clock,
    registry::past_pulls::{Asked, PastPull},
};
use flotilla_client::{harbor, transfer::Error};
use flotilla_proto::{
    metadata::{COPIED_TIMES_LEVEL, UNKNOWN_PUSH_TIME},
    oci::{Digest, Tag},
    wire::metadata as wire,
};
use std::collections::HashMap;

/// Length of the shortest usual abbreviation of a commit hash.
const HASH_CHARS: usize = 7;

/// The knowledge of one comparison of a repository.
#[derive(Default)]
pub(super) struct SourceTimes {
    /// `None` if the copies count as pushed at their arrival.
    now: Option<u64>,
    can_mark_unknown: bool,
    /// The last pull of each tag's image. It must be read before any copy, because Harbor counts that as a pull.
    pulls: HashMap<String, u64>,
}

impl SourceTimes {
    /// `rank` is the place of the tag among the versions, the highest first.
    pub(super) fn task_for(&self, tag: &Tag, rank: u64) -> wire::Task {
        let is_unknown = self.can_mark_unknown && !is_version(tag.as_str());
        wire::Task {
            bulk: true,
            pushed_wall: self.now.map(|now| if is_unknown { UNKNOWN_PUSH_TIME } else { now - rank }),
            pulled_wall: self.pulls.get(tag.as_str()).copied(),
            ..Default::default()
        }
    }
}

/// True for a tag like `v7` or `1.2-rc1`, whose numbers tell its order. Those in a commit hash do not.
fn is_version(tag: &str) -> bool {
    let begins_with_number = tag.trim_start_matches(['v', 'V']).starts_with(|letter: char| letter.is_ascii_digit());
    let has_hash = tag.split(|letter: char| !letter.is_ascii_hexdigit()).any(|run| run.len() >= HASH_CHARS);
    begins_with_number && (tag.contains('.') || tag.starts_with(['v', 'V'])) && !has_hash
}

impl Pair<'_> {
    fn stores_copied_times(&self) -> Result<bool, Error> {
        let view = self.course.link.registry.metadata().view().map_err(failed)?;
        Ok(view.cluster().map_err(failed)?.feature_level >= COPIED_TIMES_LEVEL)
    }

    /// `None` also while the cluster cannot store past pulls: with only its old push time, an image would look unused.
    async fn harbor(&self) -> Result<Option<harbor::Api>, Error> {
        match &self.source.end.metadata {
            Metadata::Foreign(remote) if self.stores_copied_times()? => Ok(remote.harbor().await?),
            Metadata::Foreign(_) | Metadata::Site(_) => Ok(None),
        }
    }

    /// Also records the pulls that Harbor has served since the images were copied.
    pub(super) async fn read_source_times(&self) -> Result<SourceTimes, Error> {
        if self.course.is_push || self.course.pairings.own.id.is_empty() {
            return Ok(SourceTimes::default());
        }
        let mut times = SourceTimes {
            now: Some(clock::wall_ms()),
            can_mark_unknown: self.stores_copied_times()?,
            pulls: HashMap::new(),
        };
        let Some(harbor) = self.harbor().await? else { return Ok(times) };

        let mut pulls = Vec::new();
        for artifact in harbor::unless_refused(harbor.artifacts(&self.source.name).await)?.unwrap_or_default() {
            let Some(at_wall) = artifact.pulled() else { continue };
            pulls.extend(artifact.digest.parse().ok().map(|digest| PastPull { digest, at_wall }));
            times.pulls.extend(artifact.tags.into_iter().map(|tag| (tag.name, at_wall)));
        }
        self.record_pulls(&pulls, Asked::AfterCopy).await?;
        Ok(times)
    }

    /// Harbor is asked only now, because the tag may have moved since the comparison.
    pub(super) async fn push_time(&self, tag: &Tag, task: &wire::Task) -> Result<Option<u64>, Error> {
        let Some(harbor) = self.harbor().await? else { return Ok(task.pushed_wall) };
        Ok(harbor.times(&self.source.name, tag).await?.map(|times| times.pushed).or(task.pushed_wall))
    }

    pub(super) async fn record_pull_before_copy(&self, digest: Digest, at_wall: u64) -> Result<(), Error> {
        self.record_pulls(&[PastPull { digest, at_wall }], Asked::BeforeCopy).await
    }

    async fn record_pulls(&self, pulls: &[PastPull], asked: Asked) -> Result<(), Error> {
        self.course.link.registry.record_past_pulls(&self.target.name, pulls, asked).await.map_err(failed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_numbers_of_a_version_tell_an_order() {
        for version in ["v7", "1.2", "v1.10-rc1", "2026.01.31"] {
            assert!(is_version(version), "{version}");
        }
        for other in ["1234567", "3fa9c", "sha-3fa9c1e", "1.2.0-g3fa9c1e", "pr-7", "latest"] {
            assert!(!is_version(other), "{other}");
        }
    }
}
