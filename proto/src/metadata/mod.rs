//! Limits and helpers for log commands, shared by proposers and the state machine.

pub mod changes;
pub mod secret;

use crate::wire::metadata::{Batch, Command, GcDelays, Operation, command};
use bytes::Bytes;

/// Maximum number of segments per session or blob.
pub const SEGMENTS_MAX: u32 = 10_000;

/// Maximum number of items per command: blobs, children and tags together, session IDs, or object keys.
pub const ITEMS_MAX: usize = 10_000;

/// Maximum number of sessions per `ExpireSessions`, and of keys per `DeletesDone`.
pub const WORK_MAX: usize = 1_000;

/// Maximum number of segments that one `StartDelete` removes from lists.
pub const START_DELETE_MAX: u32 = 2_000;

/// Maximum number of tags that one `DeleteManifest` deletes.
pub const TAGS_DELETED_MAX: u32 = 1_000;

/// Time for which the outcome of a request ID is remembered, in milliseconds of replicated time.
pub const REMEMBERED_MS: u64 = 10 * 60 * 1_000;

/// Time for which the end of a session is remembered, in milliseconds of replicated time.
pub const ENDED_MS: u64 = 60 * 60 * 1_000;

/// Maximum time that one `Tick` adds to the replicated time, in milliseconds.
pub const TICK_MAX_MS: u64 = 15_000;

/// An hour in milliseconds. By default, sessions are grouped by hour for the sweep.
pub const HOUR_MS: u64 = 60 * 60 * 1_000;

/// Highest feature level that this version supports. `flotillactl cluster upgrade` raises the cluster to it when all nodes support
/// it. Each level above [`MINIMUM_LEVEL`] needs a sentence in [`IMPROVEMENTS`].
pub const FEATURE_LEVEL: u32 = 8;

/// Lowest feature level at which a node serves: that of [`PREVIOUS_RELEASE`]. A cluster with older data is raised to it at its start,
/// so only `apply` knows the levels below.
pub const MINIMUM_LEVEL: u32 = 7;

/// The release from which nodes can be upgraded one at a time.
pub const PREVIOUS_RELEASE: &str = "0.4.0";

/// [`FEATURE_LEVEL`], or one more in the made-up next version of the tests. A node compares levels with this value.
pub fn supported_level() -> u32 {
    #[cfg(feature = "test-util")]
    if IS_NEXT_VERSION.get().is_some() {
        return FEATURE_LEVEL + 1;
    }
    FEATURE_LEVEL
}

#[cfg(feature = "test-util")]
static IS_NEXT_VERSION: std::sync::OnceLock<()> = std::sync::OnceLock::new();

/// Makes this process the made-up next version. Call it before a node starts.
#[cfg(feature = "test-util")]
pub fn pretend_next_level() {
    IS_NEXT_VERSION.get_or_init(|| ());
}

/// Improvements of the feature levels above [`MINIMUM_LEVEL`], one sentence each, for operators.
pub const IMPROVEMENTS: &[&str] = &[
    "a foreign layer that is pushed after its manifest belongs to the image; signatures in a repository of their own stay as long \
     as their image; changed retention rules also match images whose tag is named after a digest; replication rules remember \
     the tags that they have copied to and from other kinds of registries; local, LDAP and OIDC users have no access without a \
     rule; new secrets of robots also expire while the cluster is down; `flotillactl delete --purge --everywhere` works, and \
     purges reach the blob caches and the older copies in the second store; `flotillactl config apply`, renames, \
     and upstreams and replication rules in the API work; admins can create the robots of teams; pullers are recorded; \
     the platforms and signatures of a deleted image go to the trash with it; a form of the web UI \
     that is submitted twice acts once",
];

/// The push time of a tag, as a copy passes it on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PushTime {
    /// Unix milliseconds, or [`UNKNOWN_PUSH_TIME`].
    pub wall: u64,
    /// True if the first source told no time. Later copies keep the arrival of the first one in `wall`, because conflicts are
    /// decided by it.
    pub is_unknown: bool,
}

impl From<u64> for PushTime {
    fn from(wall: u64) -> Self {
        Self { wall, is_unknown: wall == UNKNOWN_PUSH_TIME }
    }
}

/// The push time of a copy whose source tells none: the first day of the year 9999.
pub const UNKNOWN_PUSH_TIME: u64 = 253_370_764_800_000;
/// Number of days whose usage is kept.
pub const USAGE_DAYS: u64 = 90;
/// Number of versions of the policy that are kept.
pub const POLICY_VERSIONS: u64 = 20;
/// Feature level from which manifests reference their foreign layers, a subject in another repository keeps its referrers, and
/// replication rules record the tags that they have synced.
pub const CONTENT_LEVEL: u32 = 8;
/// Feature level from which users of other sources than a password file need a rule, a policy records if users could log in,
/// secrets also end by the wall clock, and apply compares the names of new users.
pub const SAFE_ACCESS_LEVEL: u32 = 8;
/// Feature level from which the secrets of people who have left get an end, a webhook can be confirmed, and a held standby applies
/// removals.
pub const REVOCATION_LEVEL: u32 = 8;
/// Feature level from which a purge names each manifest, the trash has an index, and the state remembers what was removed.
pub const PURGE_PLANS_LEVEL: u32 = 8;
/// Feature level from which several changes can take effect together, the state has upstreams, replication rules and pullers, and
/// an admin can give a robot to a namespace.
pub const CONFIGURATION_LEVEL: u32 = 8;
/// Feature level from which a person's delete takes the platforms and attachments of an image with it.
pub const WHOLE_IMAGES_LEVEL: u32 = 8;
/// Feature level from which the policy and the settings of namespaces can select tags by version ranges.
pub const VERSION_RANGES_LEVEL: u32 = 8;
/// Feature level from which the state remembers which forms of the web UI were submitted.
pub const SPENT_FORMS_LEVEL: u32 = 8;
/// Time for which it remembers a form, in milliseconds.
pub const SPENT_FORM_MS: u64 = 24 * HOUR_MS;
/// Maximum number of such records. Above it, the oldest ones are deleted.
pub const SPENT_FORMS_MAX: u64 = 100_000;
/// Time for which the state remembers that an account has pulled a manifest, in milliseconds.
pub const PULLER_HISTORY_MS: u64 = 90 * 24 * HOUR_MS;
/// Maximum number of such records. Above it, the oldest ones are deleted.
pub const LAST_PULLS_MAX: u64 = 500_000;
/// Maximum number of repositories in a namespace that is renamed.
pub const RENAMED_MAX: usize = 10_000;
/// The levels of earlier releases, in which all users have full access without rules. A new cluster goes from level 1 straight to
/// the newest one.
pub const FULL_ACCESS_LEVELS: std::ops::Range<u32> = 2..SAFE_ACCESS_LEVEL;
/// Time in which the leader must carry out a switch of the blob stores, in milliseconds of replicated time.
pub const SWITCH_MS: u64 = 60_000;
/// Maximum number of namespaces with a document.
pub const DOCUMENTS_MAX: u64 = 5_000;
/// Maximum number of webhooks of one namespace.
pub const WEBHOOKS_MAX: usize = 10;
/// Maximum number of webhooks of all namespaces.
pub const ALL_WEBHOOKS_MAX: u64 = 5_000;
/// Number of deliveries that a webhook remembers.
pub const DELIVERIES_MAX: usize = 10;
/// Number of events that the activity of a namespace keeps.
pub const ACTIVITY_MAX: u64 = 2_000;
/// Share of a quota in percent from which its owners are warned.
pub const QUOTA_WARNING_PERCENT: u64 = 90;

/// Time for which a new manifest is listed as an arrival for scanners, in milliseconds of replicated time.
pub const ARRIVAL_MS: u64 = 10 * 60 * 1_000;

/// Folder in the root of a store that has the data of registry:2.
pub const OLD_TREE: &str = "docker/registry/v2/";

/// Maximum number of earlier targets in the history of a tag.
pub const HISTORY_MAX: usize = 10;

/// Time for which retention can be undone if the policy has no `undo`, in milliseconds.
pub const UNDO_MS: u64 = 7 * 24 * HOUR_MS;
/// Maximum number of robots.
pub const ROBOTS_MAX: u64 = 10_000;

/// Maximum number of logins that have not expired.
pub const LOGINS_MAX: u64 = 50_000;
/// Maximum number of logins of one person.
pub const PERSON_LOGINS_MAX: usize = 100;
/// Maximum number of logins of one workload.
pub const WORKLOAD_LOGINS_MAX: usize = 1_000;
/// Number of logins from which the remaining room is kept for people.
pub const SHARED_LOGINS_MAX: u64 = 40_000;

/// Maximum number of names that are bound to accounts.
pub const NAMES_MAX: u64 = 100_000;
/// Maximum number of names that are bound to one account.
pub const ACCOUNT_NAMES_MAX: usize = 16;

/// Maximum number of endpoints of webhooks.
pub const ENDPOINTS_MAX: usize = 100;

/// Maximum size of a `RequestInfo` in a log entry, in bytes. Longer user agents are cut.
pub const REQUEST_BYTES_MAX: usize = 360;

/// Maximum number of voters.
pub const VOTERS_MAX: u32 = 7;

/// Default delays of garbage collection.
pub const GC_DELAYS: GcDelays = GcDelays {
    grace_ms: 24 * HOUR_MS,
    promise_ms: 12 * HOUR_MS,
    delete_ms: 24 * HOUR_MS,
    sweep_ms: 48 * HOUR_MS,
    hour_ms: HOUR_MS,
    untagged_ms: 0,
    breaker_permille: 100,
    breaker_floor: 50 << 30,
};

/// Maximum number of keys for signing tokens.
pub const TOKEN_KEYS_MAX: usize = 8;

/// Length of such a key in bytes.
pub const TOKEN_SECRET_BYTES: usize = 32;

/// Node IDs below this are assigned by the bootstrap, the others by `AllocateNodeId`.
pub const NODE_ID_BASE: u64 = 65_536;

/// Creates an operation. `request_id` has 16 bytes, or is empty for idempotent commands.
pub fn operation(request_id: Bytes, proposed_wall: u64, kind: command::Kind) -> Operation {
    Operation { request_id, proposed_wall, command: Some(Command { kind: Some(kind) }), request: None }
}

/// Creates a log entry with a single operation.
pub fn batch_of(operation: Operation) -> Batch {
    Batch { operations: vec![operation] }
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_feature_level_has_a_sentence_for_operators() {
        assert_eq!(super::IMPROVEMENTS.len(), (super::FEATURE_LEVEL - super::MINIMUM_LEVEL) as usize);
    }
}
