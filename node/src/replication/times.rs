//! The push and pull times of the tags that a rule copies from a foreign registry.
//!
//! Harbor's API tells both. For other registries, versions are put into their order, and the time of every other tag is unknown.

use super::{link::Metadata, local::failed, sync::Pair, untagged::required_api};
use crate::registry::past_pulls::{self, Asked, PastPull};
use flotilla_client::{
    harbor::{self, Artifact},
    transfer::Error,
};
use flotilla_metadata::clock;
use flotilla_proto::{
    metadata::UNKNOWN_PUSH_TIME,
    oci::{Digest, Tag},
    wire::metadata as wire,
};
use std::collections::HashMap;

/// Length of the shortest usual abbreviation of a commit hash.
const HASH_CHARS: usize = 7;

/// As the time of a pull: Harbor has listed the image, and has never served it.
const NEVER_PULLED: u64 = 0;

/// The times for the copies that one comparison of a repository asks for.
pub(super) enum SourceTimes {
    /// The target gives each tag the time of its arrival.
    OfArrival,
    /// `pulls` has the last pull of each tag's image, if the source is a Harbor. They must be read before any copy, because Harbor
    /// counts that as a pull.
    AsFarAsKnown { now: u64, pulls: HashMap<String, u64> },
}

impl SourceTimes {
    /// `rank` is the place of the tag among the versions, the highest first.
    pub(super) fn task_for(&self, tag: &Tag, rank: u64) -> wire::Task {
        let task = wire::Task { bulk: true, ..Default::default() };
        match self {
            Self::OfArrival => task,
            Self::AsFarAsKnown { now, pulls } => wire::Task {
                pushed_wall: Some(if is_version(tag.as_str()) { now - rank } else { UNKNOWN_PUSH_TIME }),
                pulled_wall: pulls.get(tag.as_str()).copied(),
                ..task
            },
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
    /// The images of the repository, if the source is a Harbor that lists them for the rule's account.
    pub(super) async fn harbor_artifacts(&self) -> Result<Vec<Artifact>, Error> {
        let name = &self.source.name;
        if let Metadata::Foreign(remote) = &self.source.end.metadata
            && self.course.rule().untagged
        {
            return Ok(required_api(remote).await?.artifacts(name).await?);
        }

        let Some(harbor) = self.harbor().await? else { return Ok(Vec::new()) };
        Ok(harbor::unless_refused(harbor.artifacts(name).await)?.unwrap_or_default())
    }

    pub(super) async fn source_times(&self, artifacts: &[Artifact]) -> Result<SourceTimes, Error> {
        if self.course.is_push {
            return Ok(SourceTimes::OfArrival);
        }
        Ok(SourceTimes::AsFarAsKnown { now: clock::wall_ms(), pulls: self.follow_pulls(artifacts).await? })
    }

    async fn harbor(&self) -> Result<Option<harbor::Api>, Error> {
        match &self.source.end.metadata {
            Metadata::Foreign(remote) => Ok(remote.harbor().await?),
            Metadata::Site(_) => Ok(None),
        }
    }

    /// Records the pulls that Harbor has served since the images were copied. Returns the last pull for each tag.
    async fn follow_pulls(&self, artifacts: &[Artifact]) -> Result<HashMap<String, u64>, Error> {
        let mut by_tag = HashMap::new();
        let mut pulls = Vec::new();
        for artifact in artifacts {
            let at_wall = artifact.pulled().unwrap_or(NEVER_PULLED);
            pulls.extend(artifact.digest.parse().ok().map(|digest| PastPull { digest, at_wall }));
            by_tag.extend(artifact.tags.iter().map(|tag| (tag.name.clone(), at_wall)));
        }

        // If the copy did not count as a pull, all pulls are those of clients.
        let is_uncounted = self.course.rule().user_agent.as_deref() == Some(harbor::REPLICATION_AGENT);
        self.record_pulls(&pulls, if is_uncounted { Asked::BeforeCopy } else { Asked::AfterCopy }).await?;
        Ok(by_tag)
    }

    /// Harbor is asked only now, because the tag may have moved since the comparison.
    pub(super) async fn push_time(&self, tag: &Tag, task: &wire::Task) -> Result<Option<u64>, Error> {
        // With its old push time, but without its pulls, an image would look unused.
        let are_pulls_known = task.pulled_wall.is_some();
        if are_pulls_known
            && let Some(harbor) = self.harbor().await?
            && let Some(times) = harbor.times(&self.source.name, tag).await?
        {
            return Ok(Some(times.pushed));
        }
        Ok(task.pushed_wall)
    }

    pub(super) async fn record_pull_before_copy(&self, digest: Digest, at_wall: u64) -> Result<(), Error> {
        self.record_pulls(&[PastPull { digest, at_wall }], Asked::BeforeCopy).await
    }

    async fn record_pulls(&self, pulls: &[PastPull], asked: Asked) -> Result<(), Error> {
        past_pulls::record(&**self.course.link.sites.registry().metadata(), &self.target.name, pulls, asked)
            .await
            .map_err(failed)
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
