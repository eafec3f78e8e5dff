//! Requests and responses about the adoption of registry:2's data.

use serde::{Deserialize, Serialize};

/// Asks for the state of the adoption.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetAdoption {
    /// Adds the [`List`], in order to show it to the operator.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub review: bool,
}

/// Asks for another pass. It has ended when [`Adoption::done`] has reached `wanted` of the answer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct RunAdoption {
    /// Also delete what was deleted in the old registry since the last pass.
    #[serde(default)]
    pub deletes: bool,
}

/// Ends the adoption. The last pass must have found no changes and no conflicts. Run a pass and a verification first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct CommitAdoption {
    /// Gives up the [`List`] with this hash.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub accept: Option<String>,
    /// Gives up the [`List`] that this node has last shown for a review.
    #[serde(default)]
    pub accept_loss: bool,
}

/// Chooses a side for a name, and asks for a pass without deletes like [`RunAdoption`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct ResolveAdoption {
    /// Name of the repository.
    pub repository: String,
    /// One of its tags, or `None` for the whole repository.
    pub tag: Option<String>,
    /// The side that wins.
    pub side: Side,
}

impl ResolveAdoption {
    /// Chooses `side` for a repository, or for one of its tags.
    pub fn new(repository: String, tag: Option<String>, side: Side) -> Self {
        Self { repository, tag, side }
    }
}

/// One of the two registries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Side {
    /// Flotilla: tags in conflict stay as they are.
    Here,
    /// registry:2: it wins conflicts, and deleted content returns. A tag that was only moved here returns if it is named.
    There,
}

/// The content that a commit gives up: all findings of the last pass but the notes, and the lost blobs.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct List {
    /// Hash of all entries, including those that are not named.
    pub hash: String,
    /// Number of entries.
    pub entries: u64,
    /// Number of those that are missing or damaged blobs.
    pub lost: u64,
    /// Digests of the first 1,000 of these blobs.
    pub lost_blobs: Vec<String>,
}

/// State of the adoption.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Adoption {
    /// Number of the last pass that was asked for.
    pub wanted: u64,
    /// Number of the last finished pass.
    pub done: u64,
    /// True after the commit.
    pub committed: bool,
    /// True if the cluster deletes what it does not need of the old tree after the commit, and has not finished that.
    pub owns_tree: bool,
    /// Time until it begins with that, in milliseconds.
    pub cleans_in_ms: Option<u64>,
    /// Progress of the running pass, or else the result of the last one.
    pub report: Report,
    /// Only in the answer to a commit, and to a review between passes.
    pub list: Option<List>,
}

/// Progress or result of a pass.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Report {
    /// Its number.
    pub pass: u64,
    /// Reason why it has failed. It is repeated.
    pub problem: Option<String>,
    /// Number of adopted repositories in the old tree, including those of earlier passes.
    pub repositories: u64,
    /// Number of their manifests.
    pub manifests: u64,
    /// Number of their tags.
    pub tags: u64,
    /// Number of the tags and manifests that this pass has added, moved or deleted.
    pub changed: u64,
    /// Number of findings about content that is left behind.
    pub left: u64,
    /// Number of those that are conflicts; `None` if the pass has not ended, or an older version has run it.
    pub conflicts: Option<u64>,
    /// Number of other findings.
    pub notes: u64,
    /// The first findings.
    pub findings: Vec<Finding>,
}

/// An entry of the old tree that is damaged, not supported, or worth a note.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
pub struct Finding {
    /// A repository, an image, or a path in the old tree.
    pub name: String,
    /// Description.
    pub problem: String,
    /// True if it is not adopted.
    pub is_left: bool,
    /// Its meaning for the commit.
    pub kind: Kind,
    /// Up to 10 tags of a manifest that is not adopted.
    pub tags: Vec<String>,
}

/// The meaning of a finding for the commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(rename_all = "snake_case")]
pub enum Kind {
    /// Nothing is lost.
    Note,
    /// It was adopted, and then moved or deleted here. It is on the [`List`].
    ChangedHere,
    /// It cannot be adopted. It is on the [`List`].
    Left,
    /// The tag was changed on both sides. It stops the commit.
    Conflict,
}

impl Report {
    /// One line for each finding, with what is left behind last.
    pub fn lines(&self) -> Vec<String> {
        let line = |Finding { name, problem, kind, tags, .. }: &Finding| {
            let tags = if tags.is_empty() { String::new() } else { format!(" (tags {})", tags.join(", ")) };
            let label = match kind {
                Kind::Conflict => "conflict",
                Kind::ChangedHere => "changed",
                Kind::Left => "left",
                Kind::Note => "note",
            };
            format!("{label}: {name}{tags}: {problem}")
        };
        let of = |is_left| self.findings.iter().filter(move |finding| finding.is_left == is_left).map(line);
        let hidden = (self.left + self.notes).saturating_sub(self.findings.len() as u64);
        of(false)
            .chain(of(true))
            .chain((hidden > 0).then(|| format!("and {hidden} more findings, which are in the log")))
            .collect()
    }
}
