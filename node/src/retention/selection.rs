//! The tags that each retention rule can keep.
//!
//! Usually these are the tags that the rule names. With `wholeimages`, they are all tags of the images that have such a tag, and
//! each counts as pushed with the newest of them. Only a rule that names a tag can make it due.

use super::{counts, names, rank::Named};
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use std::collections::HashMap;

pub(super) struct Selection<'a> {
    pub(super) number: usize,
    pub(super) rule: &'a wire::RetentionRule,
    set: &'a wire::TagSet,
    /// With `wholeimages`: the replicated time of the newest tag of each selected image, by digest.
    images: HashMap<Bytes, u64>,
}

impl<'a> Selection<'a> {
    /// For a rule with `wholeimages`, `tags` must be all tags of the repository.
    pub(super) fn new(number: usize, rule: &'a wire::RetentionRule, set: &'a wire::TagSet, tags: &[Named]) -> Self {
        let mut images = HashMap::new();
        if counts(rule).whole_images {
            images.extend(tags.iter().filter(|tag| names(set, &tag.name)).map(|tag| (tag.record.digest.clone(), 0)));
            for tag in tags {
                if let Some(newest) = images.get_mut(&tag.record.digest) {
                    *newest = tag.record.at_mono.max(*newest);
                }
            }
        }
        Self { number, rule, set, images }
    }

    /// The replicated time at which a tag counts as pushed for this rule; `None` if the rule cannot keep it.
    pub(super) fn pushed_mono(&self, tag: &str, record: &wire::Tag) -> Option<u64> {
        self.images.get(&record.digest).copied().or_else(|| names(self.set, tag).then_some(record.at_mono))
    }
}
