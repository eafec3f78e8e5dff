//! The receiver of a pass, and the items that it gets.

use super::examine::Found;
use anyhow::Result;
use async_trait::async_trait;
use flotilla_proto::{
    admin::adoption::Kind,
    oci::{Digest, RepositoryName, Tag},
    wire::metadata as wire,
};
use std::collections::HashMap;

/// A change of the old tree.
pub(super) struct Item {
    pub(super) repository: RepositoryName,
    pub(super) link: String,
    pub(super) at_wall: u64,
    pub(super) change: Change,
}

pub(super) enum Change {
    Manifest(Box<Found>),
    Tag(Tag, Digest),
    GoneTag(Tag),
    GoneManifest(Digest),
}

impl Item {
    pub(super) fn name(&self) -> String {
        match &self.change {
            Change::Manifest(found) => format!("{}@{}", self.repository, found.digest),
            Change::GoneManifest(digest) => format!("{}@{digest}", self.repository),
            Change::Tag(tag, _) | Change::GoneTag(tag) => format!("{}:{tag}", self.repository),
        }
    }
}

/// Reason why the target has not taken an item, and the kind of that finding.
pub(super) type Refusal = (String, Kind);

/// The receiver of a pass.
#[async_trait]
pub(super) trait Target: Sync {
    /// True if the name belongs to an upstream of the pull-through cache.
    fn is_cached(&self, repository: &RepositoryName) -> bool;
    fn has_blob(&self, digest: &Digest) -> Result<bool>;
    fn has_manifest(&self, repository: &RepositoryName, digest: &Digest) -> Result<bool>;

    /// The present target of a tag.
    fn tag(&self, _repository: &RepositoryName, _tag: &Tag) -> Result<Option<Digest>> {
        Ok(None)
    }

    /// The digest that a link had at an earlier pass.
    fn adopted(&self, _link: &str) -> Result<Option<Digest>> {
        Ok(None)
    }

    /// At most `limit` links of earlier passes between two paths.
    fn adopted_between(&self, _after: &str, _before: Option<&str>, _limit: usize) -> Result<Vec<String>> {
        Ok(Vec::new())
    }

    /// Takes the items in their order. Returns the refused ones by their positions.
    async fn take(&self, items: &[Item]) -> Result<HashMap<usize, Refusal>>;

    /// Shows the counts so far.
    async fn progress(&self, report: wire::AdoptionReport) -> Result<()>;
}
