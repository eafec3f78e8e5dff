//! The effects of a change to the policy or a namespace, as typed values.
//!
//! The web UI renders them itself (`ui::plan`). The CLI and the API get the released types, in which each is a line of text.

use super::{Obstacle, document::Item};
use crate::warning::Warning;
use flotilla_proto::{
    admin::{
        access::{Plan, ValidationError},
        ownership::NamespaceChange,
        retention::Removals,
    },
    trust::Blocks,
};
use serde_json::json;
use sha2::{Digest as _, Sha256};
use std::fmt;

/// The plan of a policy, or of a namespace's document. [`Plan`] describes the fields.
#[derive(Debug, Default)]
pub(crate) struct DocumentPlan {
    pub(crate) version: u64,
    pub(crate) is_new: bool,
    pub(crate) changes: Vec<Change>,
    pub(crate) warnings: Vec<Warning>,
    pub(crate) mistakes: Vec<ValidationError>,
    pub(crate) removals: Option<Removals>,
    /// The part of `removals` that this change causes. The API does not have it.
    pub(crate) caused_removals: Removals,
    pub(crate) blocks: Option<Blocks>,
}

/// The effects of creating, transferring or deleting a namespace, of a rename, or of a new quota.
#[derive(Debug, Default)]
pub(crate) struct OwnershipEffects {
    pub(crate) changes: Vec<Change>,
    pub(crate) warnings: Vec<Warning>,
}

impl OwnershipEffects {
    /// Identifies all that a preview shows.
    pub(crate) fn id(&self) -> String {
        let shown = json!([lines(&self.changes), lines(&self.warnings)]);
        hex::encode(&Sha256::digest(shown.to_string())[..8])
    }

    /// Fails if the caller has confirmed a preview, and that had other effects.
    pub(crate) fn ensure_as_previewed(&self, previewed_id: Option<&str>) -> Result<(), Obstacle> {
        if previewed_id.is_some_and(|id| id != self.id()) { Err(Obstacle::PlanChanged) } else { Ok(()) }
    }
}

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Change {
    Adds(Item),
    Removes(Item),
}

impl Change {
    /// Adds something that is not part of a document, like a robot.
    pub(crate) fn adds(description: String) -> Self {
        Self::Adds(Item::Other(description))
    }

    /// Removes something that is not part of a document.
    pub(crate) fn removes(description: String) -> Self {
        Self::Removes(Item::Other(description))
    }

    /// Reads a line that the activity log of a namespace has stored.
    pub(crate) fn from_line(line: &str) -> Option<Self> {
        match line.split_at_checked(2)? {
            ("+ ", item) => Some(Self::Adds(Item::from_line(item))),
            ("- ", item) => Some(Self::Removes(Item::from_line(item))),
            _ => None,
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Adds(item) => write!(f, "+ {item}"),
            Self::Removes(item) => write!(f, "- {item}"),
        }
    }
}

fn lines(values: &[impl ToString]) -> Vec<String> {
    values.iter().map(ToString::to_string).collect()
}

impl From<DocumentPlan> for Plan {
    fn from(plan: DocumentPlan) -> Self {
        let DocumentPlan { version, is_new, changes, warnings, mistakes, removals, caused_removals: _, blocks } = plan;
        Self { version, is_new, changes: lines(&changes), warnings: lines(&warnings), mistakes, removals, blocks }
    }
}

impl From<OwnershipEffects> for NamespaceChange {
    fn from(effects: OwnershipEffects) -> Self {
        Self { changes: lines(&effects.changes), warnings: lines(&effects.warnings), plan: Some(effects.id()) }
    }
}
