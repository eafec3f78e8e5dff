//! The facts that users know about an image, and the promises that follow from them. All moments are replicated times.

use super::{
    content::Content,
    policy::{CACHED, DOCS, KEPT_BY_ORDER, KEPT_BY_PULLS, MOVING_TAG, Policy, RELEASE_PREFIX},
    site::GRACE,
};
use std::{fmt, time::Duration};

/// A reason why nothing automatic may remove an image or its tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Reason {
    JustPushed,
    Pulled,
    PulledWithScanRight,
    Running,
    Immutable,
    AmongLast,
    NamedByNoRule,
    Rollback,
    Undeleted,
    Adopted,
    Cached,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Form {
    Tagged,
    Untagged,
}

/// The use that clients make of an image.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    Unused,
    PulledOnce,
    Pulled,
    /// Clients pull only one platform of an index, by its digest.
    PlatformPulled,
    PulledByAdmin,
    RunsByTag,
    RunsByDigest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cause {
    Retention,
    UntaggedCollection,
    TagDelete,
    ImageDelete,
    RepositoryDelete,
}

/// A removal that the story will undo.
pub struct Removal {
    pub cause: Cause,
    pub tag: Option<String>,
    /// The undo must succeed before this moment.
    pub deadline: Duration,
    pub undo_at: Duration,
}

pub struct Image {
    pub repository: &'static str,
    pub tag: Option<String>,
    pub content: Content,
    pub usage: Usage,
    /// A moment before its push.
    pub pushed: Duration,
    /// Number of tags that were pushed to its repository later, including those that are gone.
    pub newer_tags: usize,
    /// A moment before each pull that came early enough to save it.
    pub pulls: Vec<Duration>,
    /// A moment before its tag moved to another image.
    pub replaced: Option<Duration>,
    /// True if a report names it, and came early enough to save it.
    pub is_running: bool,
    /// True if its tag was undeleted under the present retention rules.
    pub is_undeleted: bool,
    /// True if it belongs to an adoption that is not committed.
    pub is_adopted: bool,
    pub is_present: bool,
    /// A moment before it was last seen.
    pub seen: Duration,
    /// Its reasons to stay when it was last seen.
    pub seen_reasons: Vec<Reason>,
    pub removal: Option<Removal>,
}

impl Image {
    pub fn new(repository: &'static str, tag: Option<String>, content: Content, pushed: Duration) -> Self {
        Self {
            repository,
            tag,
            content,
            usage: Usage::Unused,
            pushed,
            newer_tags: 0,
            pulls: Vec::new(),
            replaced: None,
            is_running: false,
            is_undeleted: false,
            is_adopted: false,
            is_present: true,
            seen: pushed,
            seen_reasons: Vec::new(),
            removal: None,
        }
    }

    /// The reasons for which the image, with its tag, must still exist at a moment. The registry may keep more.
    pub fn reasons(&self, policy: &Policy, moment: Duration) -> Vec<Reason> {
        let is_tagged = self.tag.is_some();
        let pulls_count = KEPT_BY_PULLS.contains(&self.repository);
        let order_counts = KEPT_BY_ORDER.contains(&self.repository);
        let is_new = match self.form() {
            Form::Tagged => pulls_count && moment < self.pushed + policy.pulled,
            Form::Untagged => moment < self.pushed + GRACE,
        };
        let is_pulled = pulls_count && self.pulls.last().is_some_and(|pull| moment < *pull + policy.pulled);
        let conditions = [
            (Reason::JustPushed, is_new),
            (Reason::Pulled, is_pulled && self.usage != Usage::PulledByAdmin),
            (Reason::PulledWithScanRight, is_pulled && self.usage == Usage::PulledByAdmin),
            (Reason::Running, self.is_running),
            (Reason::Immutable, self.is_release()),
            (Reason::AmongLast, is_tagged && order_counts && self.newer_tags < policy.last),
            (Reason::NamedByNoRule, self.has_moving_tag() || (is_tagged && self.repository == DOCS)),
            (Reason::Rollback, self.replaced.is_some_and(|replaced| moment < replaced + policy.undo)),
            (Reason::Undeleted, is_tagged && self.is_undeleted),
            (Reason::Adopted, self.is_adopted),
            (Reason::Cached, self.repository == CACHED),
        ];
        conditions.into_iter().filter(|(_, holds)| *holds).map(|(reason, _)| reason).collect()
    }

    pub fn must_stay(&self, policy: &Policy, moment: Duration) -> bool {
        self.is_present && !self.reasons(policy, moment).is_empty()
    }

    /// Records that the registry had the image at or after a moment.
    pub fn mark_seen(&mut self, policy: &Policy, moment: Duration) {
        self.is_present = true;
        self.seen = moment;
        self.seen_reasons = self.reasons(policy, moment);
    }

    pub fn form(&self) -> Form {
        if self.tag.is_some() { Form::Tagged } else { Form::Untagged }
    }

    pub fn is_release(&self) -> bool {
        self.tag.as_ref().is_some_and(|tag| tag.starts_with(RELEASE_PREFIX))
    }

    pub fn has_moving_tag(&self) -> bool {
        self.tag.as_deref() == Some(MOVING_TAG)
    }

    /// Its tag, or else its digest.
    pub fn reference(&self) -> &str {
        self.tag.as_deref().unwrap_or(self.content.digest())
    }

    /// `repository:tag`, or `repository@digest` without a tag.
    pub fn name(&self, tag: Option<&str>) -> String {
        match tag {
            Some(tag) => format!("{}:{tag}", self.repository),
            None => format!("{}@{}", self.repository, self.content.digest()),
        }
    }

    /// Its name in the reports, if it runs.
    pub fn reported_name(&self) -> Option<String> {
        match self.usage {
            Usage::RunsByTag => Some(self.name(self.tag.as_deref())),
            Usage::RunsByDigest => Some(self.name(None)),
            _ => None,
        }
    }
}

impl fmt::Display for Image {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let tag = self.tag.as_ref().map(|tag| format!(":{tag}")).unwrap_or_default();
        write!(f, "{}{tag}@{:.19}", self.repository, self.content.digest())
    }
}
