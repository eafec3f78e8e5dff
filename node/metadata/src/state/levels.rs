//! The conditions in `apply` that depend on the feature level.
//!
//! These conditions are data format, and stay even if no node serves at their level any more. Each log begins at level 1, and old
//! entries are applied again: at a start, on a new node, and in a restore. An entry must then write what it wrote in the release that
//! made it, in the same order. Otherwise the node stops as divergent, or a blob points to objects that were deleted long ago.

use flotilla_proto::{
    metadata::{CONTENT_LEVEL, PURGE_PLANS_LEVEL, REVOCATION_LEVEL},
    wire::metadata as wire,
};

/// A rule that holds from this feature level on.
#[derive(Clone, Copy)]
pub(crate) struct Since(pub(crate) u32);

impl Since {
    pub(crate) fn applies(self, cluster: &wire::Cluster) -> bool {
        cluster.feature_level >= self.0
    }
}

/// Level at the start of every log, whichever version replays it. `RaiseFeatureLevel` raises it.
pub(super) const FIRST_LEVEL: u32 = 1;

/// Repositories and tags are indexed by their last push.
pub(crate) const PUSH_INDEX: Since = Since(3);
/// A change records its user even if events are off.
pub(super) const ACTORS_WITHOUT_EVENTS: Since = Since(3);

/// The tags of cosign follow their image into the trash and back. Below, they stay.
pub(super) const COSIGN_TAGS_FOLLOW_IMAGE: Since = Since(4);
/// The bytes of each repository and namespace are counted.
pub(super) const USAGE_COUNTERS: Since = Since(4);

/// An index finds the repositories that have a digest.
pub(crate) const DIGEST_INDEX: Since = Since(5);
/// Collection and the deletion of a repository use the trash too, and every removal lasts for `undo`. With that came the rules
/// behind `Machine::has_removal_level`, for usage, referrers tags, adopted tags and the breaker.
pub(super) const ALL_REMOVALS_USE_TRASH: Since = Since(5);
/// An operator can choose a side for an adopted name.
pub(super) const ADOPTION_CHOICES: Since = Since(5);
/// Accounts have ids and outlast their logins, and the logins of a workload are limited.
pub(crate) const ACCOUNTS: Since = Since(5);
/// A policy with owners begins the records of namespaces.
pub(super) const NAMESPACES: Since = Since(5);
/// A scan counts for all copies of its digest, and stays while the trash has the image.
pub(super) const SCANS_FOLLOW_DIGEST: Since = Since(5);
/// `UpdateStores` has an effect.
pub(super) const SECOND_STORE: Since = Since(5);

/// With a second store, another push of a blob leaves its objects in place. Below, it replaces them.
pub(super) const SECOND_PUSH_KEEPS_OBJECTS: Since = Since(6);
/// The last versions of the policy are kept.
pub(super) const POLICY_HISTORY: Since = Since(6);
/// The usage of each day is recorded.
pub(super) const DAILY_USAGE: Since = Since(6);
/// A copied tag can have an unknown push time. Below, that value means "now", like every time in the future.
pub(super) const UNKNOWN_PUSH_TIMES: Since = Since(6);
/// The pull of a platform keeps its untagged index.
pub(super) const PULLED_PLATFORM_KEEPS_INDEX: Since = Since(6);
/// Confirmed retention rules go on after other deletions have tripped the breaker.
pub(super) const RETENTION_PASSES_BREAKER: Since = Since(6);
/// Uploads without a manifest count as usage where only the document of a namespace has limits.
pub(super) const LIMITS_OF_DOCUMENTS: Since = Since(6);

/// The activity of a namespace tells an edit of a robot from other changes.
pub(super) const ROBOT_EDITS_IN_ACTIVITY: Since = Since(7);
/// The activity of a namespace records the URL of the registry.
pub(super) const URL_IN_ACTIVITY: Since = Since(7);
/// A restore keeps the records of the purges that it repeats.
pub(super) const PURGE_RECORDS: Since = Since(7);

/// Manifests reference their foreign layers.
pub(crate) const FOREIGN_LAYERS: Since = Since(CONTENT_LEVEL);
/// A subject in another repository keeps its referrers.
pub(super) const SUBJECT_KEEPS_REFERRERS_ELSEWHERE: Since = Since(CONTENT_LEVEL);
/// The copy of a tag with an unknown push time has an unknown one, too.
pub(super) const COPIES_KEEP_UNKNOWN_TIME: Since = Since(CONTENT_LEVEL);
/// No change of a robot revives its revoked former secret.
pub(super) const REVOKED_SECRETS_STAY_REVOKED: Since = Since(REVOCATION_LEVEL);
/// A confirmed webhook keeps its cursor.
pub(super) const WEBHOOK_CONFIRMATIONS: Since = Since(REVOCATION_LEVEL);
/// The trash and the condemned lists have indexes, and the state remembers what was removed.
pub(crate) const TRASH_INDEX: Since = Since(PURGE_PLANS_LEVEL);
