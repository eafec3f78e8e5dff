//! The repositories and tags that a rule means.

use super::versions;
use crate::auth::matches;
use flotilla_base::config::ReplicationRule;
use flotilla_proto::{
    oci::{Digest, Reference, RepositoryName, Tag, attachment},
    tag_pattern::{is_among, is_range},
    wire::site::Item,
};

/// What a rule of the configuration selects.
pub(super) trait Selection {
    fn name(&self) -> &str;

    fn has_repository(&self, name: &str) -> bool;

    /// The repositories that a rule with `from` names without a star. They need no catalog, which public registries refuse.
    fn named_repositories(&self) -> Vec<RepositoryName>;

    /// True for `deletes` with `from`. Such a rule learns of deletions by comparing (`deletions`).
    fn follows_source_deletions(&self) -> bool;

    /// False if the rule treats another Flotilla like any other registry. A source keeps no record of its deletions for a rule with
    /// `from`, and a replica must have all platforms.
    fn may_pair(&self) -> bool;

    fn has_tag(&self, tag: &str) -> bool;

    /// Like [`Self::has_tag`], but a tag that is named after a digest is never among the `newest`.
    fn selects(&self, tag: &str) -> bool;

    /// True for an untagged referrer whose subject is in another repository, if the rule would select the tag that lists it.
    fn selects_detached_referrer(&self, reference: &Reference, item: &Item) -> bool;

    /// True if it means all images of its repositories, also those without a tag.
    fn has_all_images(&self) -> bool;

    /// The tags that it means, newest first. Tags like `latest` come first, and `newest` does not count them.
    fn choose<'a>(&self, tags: impl IntoIterator<Item = &'a Tag>) -> Vec<&'a Tag>;
}

impl Selection for ReplicationRule {
    fn name(&self) -> &str {
        &self.remote.name
    }

    fn has_repository(&self, name: &str) -> bool {
        self.repositories.iter().any(|pattern| matches(pattern, name))
    }

    fn named_repositories(&self) -> Vec<RepositoryName> {
        if self.is_push {
            return Vec::new();
        }
        self.repositories.iter().filter_map(|pattern| pattern.parse().ok()).collect()
    }

    fn follows_source_deletions(&self) -> bool {
        self.deletes && !self.is_push
    }

    fn may_pair(&self) -> bool {
        self.platforms.is_empty() && !self.follows_source_deletions()
    }

    fn has_tag(&self, tag: &str) -> bool {
        is_among(tag, &self.tags, &self.except)
    }

    fn selects(&self, tag: &str) -> bool {
        self.has_tag(tag) && (self.newest.is_none() || attachment::named_after(tag).is_none())
    }

    fn selects_detached_referrer(&self, reference: &Reference, item: &Item) -> bool {
        let (Reference::Digest(_), Some(content)) = (reference, &item.content) else { return false };
        let Some(subject) = content.subject.as_deref().and_then(Digest::from_bytes) else { return false };
        !content.has_subject && !content.leaving && self.selects(attachment::referrers_tag(&subject).as_str())
    }

    fn has_all_images(&self) -> bool {
        self.tags.iter().any(|pattern| pattern.bytes().all(|byte| byte == b'*'))
            && self.except.is_empty()
            && self.newest.is_none()
    }

    fn choose<'a>(&self, tags: impl IntoIterator<Item = &'a Tag>) -> Vec<&'a Tag> {
        let mut selected = Vec::from_iter(tags.into_iter().filter(|tag| self.selects(tag.as_str())));
        if self.newest.is_some() && self.tags.iter().any(|pattern| is_range(pattern)) {
            versions::remove_short_forms(&mut selected);
        }
        let (versions, others) = versions::newest_first(selected);
        others.into_iter().chain(versions.into_iter().take(self.newest.unwrap_or(usize::MAX))).collect()
    }
}
