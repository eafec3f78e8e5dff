//! Short stories whose writes depend on the feature level. Each is played at every level; the recorder leaves out the commands that
//! a level does not have. A new level check in `apply` needs a scene that reaches both of its sides.

mod access;
mod attachments;
mod blobs;
mod removals;

use super::{
    content::{Manifest, digest_of, image, index, referrer, stored_digest_of},
    recorder::{DELAYS, Recorder, START_WALL, TICK_MS, UNDO_MS, all_tags},
};
use crate::Command;
use flotilla_proto::wire::metadata as wire;

const APP: &str = "team/app";
const OTHER: &str = "team/other";

type Scene = fn(&mut Recorder);

pub(super) const ALL: &[(&str, Scene)] = &[
    ("logins", access::logins),
    ("owners and robots", access::owners_and_robots),
    ("quotas", access::quotas),
    ("a signed image", attachments::signed_image),
    ("a signed image without a tag", attachments::signed_image_without_tag),
    ("a referrer before its subject", attachments::referrer_before_its_subject),
    ("a referrer of a replaced platform", attachments::referrer_of_replaced_platform),
    ("a subject elsewhere, under retention", attachments::subject_elsewhere_under_retention),
    ("a subject elsewhere, under gc.deleteuntagged", attachments::subject_elsewhere_under_collection),
    ("digest tags that are pulled and untagged", attachments::digest_tags_pulled_and_untagged),
    ("digest tags that are deleted", attachments::digest_tags_deleted),
    ("digest tags under retention", attachments::digest_tags_under_retention),
    ("digest tags that are immutable", attachments::digest_tags_immutable),
    ("digest tags that are purged", attachments::digest_tags_purged),
    ("digest tags in an emptied trash", attachments::digest_tags_in_emptied_trash),
    ("scans", attachments::scans),
    ("a second upload", blobs::second_upload),
    ("a late foreign layer", blobs::late_foreign_layer),
    ("a late foreign layer of a deleted image", blobs::late_foreign_layer_of_deleted_image),
    ("the pull-through cache", blobs::cache),
    ("an adoption", blobs::adoption),
    ("adopted digest tags of running images", blobs::adopted_digest_tags),
    ("deletes", removals::deletes),
    ("deletes with events", removals::deletes_with_events),
    ("deleted repositories", removals::deleted_repositories),
    ("replaced images", removals::replaced_images),
    ("untagged images", removals::untagged_images),
    ("retention", removals::retention),
    ("the breaker", removals::breaker),
];

/// A retention rule that keeps the newest tag.
fn keep_last() -> wire::RetentionRule {
    wire::RetentionRule { last: 1, ..Default::default() }
}
