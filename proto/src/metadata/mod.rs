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
/// it. Each level needs a sentence in [`IMPROVEMENTS`].
pub const FEATURE_LEVEL: u32 = 8;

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

/// Improvements of the feature levels from 2 on, one sentence each, for operators.
pub const IMPROVEMENTS: &[&str] = &[
    "the number of voters is part of the cluster's state, and `flotillactl cluster voters` changes it; the pull-through \
     cache stores what it has fetched; webhooks and `flotillactl events` report changes, and tags and manifests record who \
     made them",
    "the web page lists repositories and tags by their last push and shows who pushed them, and signing out ends a login on \
     all nodes",
    "blobs get stronger checksums, and `flotillactl verify --hash` gives them to the blobs that are stored already; \
     certificates can be ordered from Let's Encrypt; cosign's signatures are deleted and restored with their image; \
     `flotillactl policy` and `robot` work, and docker keeps a login for the token of a CI job; the policy can have \
     immutable tags, retention and quotas, and the history of tags and the last pull of images are recorded; \
     the data of registry:2 can be adopted; users of LDAP and OpenID Connect get logins; rules of \
     replication run; images can be scanned, and the policy can have trust rules",
    "whatever is removed goes to the trash for `undo`, also untagged images and repositories, and the breaker counts it \
     there; reported images that run are kept; retention can remove untagged images; images that are kept only for a rollback \
     do not count for a quota; a name of registry:2 can be adopted again; people have accounts that keep their names, and \
     that `flotillactl account block` shuts out; logins follow the OpenID provider; the robots of a team have its namespace and \
     its rights; each CI job has a limit on logins; a scan keeps all its findings, and counts for copies of the image; \
     trust rules can name digests, keyless signers and unsupported systems; the policy can have rates; the search for a digest \
     uses an index; the policy can name admins, auditors and the owners of namespaces, who have documents and webhooks of their \
     own; repositories have descriptions, and their pulls are counted; a replica keeps what its home keeps and can take \
     over, and a mirror does not fetch again what retention has removed; `backup.store` gets a copy of the blob store, \
     and `flotillactl store switch` moves to it",
    "the pairing with another site ends when its account loses the right to pair, and older pairings by accounts without that \
     right are reported; a standby that gets its access from the home refuses users' changes of robots and documents; \
     docker's pushes take less CPU time, and blobs that came in chunks can be redirected; one node and the second store \
     serve pulls, and the leader's heartbeats no longer slow down a versioned bucket; admins create, transfer and delete \
     namespaces, a namespace that loses its owners is suspended, and the policy can have a default quota; retention can count \
     images; clients get their tokens at /v2/token; keyless signers can name their source; the registry and its namespaces \
     can have a contact; the usage of each day and the last versions of the policy are recorded",
    "an owner's undo or undelete cannot exceed a quota together with a concurrent push; `flotillactl delete --purge` and \
     `gc purge` free space at once, and the pull-through cache evicts images before it fills its volume; the cluster can \
     store local users; the permissions of a robot can be edited, and its team is warned before its secret expires; \
     rules for retention and immutable tags can exclude repositories, and use `?` and character classes; webhooks can have \
     Harbor's format; replication rules with `from` can follow deletions and copy untagged images",
    "a foreign layer that is pushed after its manifest belongs to the image; signatures in a repository of their own stay as long \
     as their image; changed retention rules also match images whose tag is named after a digest; replication rules remember \
     the tags that they have copied to and from other kinds of registries; local, LDAP and OIDC users have no access without a \
     rule; new secrets of robots also expire while the cluster is down; `flotillactl delete --purge --everywhere` works, and \
     purges reach the blob caches and the older copies in the second store",
];

/// Feature level from which `SetVoters` may be proposed. Older versions do not know the command.
pub const VOTERS_LEVEL: u32 = 2;

/// Feature level from which the pull-through cache stores content (`CacheManifest` and the commands after it).
pub const CACHE_LEVEL: u32 = 2;

/// Feature level from which events are stored (`ConfigureEvents` and the commands after it).
pub const EVENTS_LEVEL: u32 = 2;

/// Feature level from which there are indexes by the time of the last push, actors without events, and `EndLogin`.
pub const WEB_LEVEL: u32 = 3;

/// Feature level from which segments have `crcs`, and `SetChecksums` may be proposed. Older versions would drop the field.
pub const CRC_LEVEL: u32 = 4;

/// Feature level from which `SetAcme` may be proposed.
pub const ACME_LEVEL: u32 = 4;

/// Feature level from which the tags of cosign follow their image into the trash and back.
pub const SIGNATURES_LEVEL: u32 = 4;

/// Feature level from which the policy, robots and logins may be stored (`SetPolicy` and the commands after it).
pub const ACCESS_LEVEL: u32 = 4;

/// Feature level from which the state has `Keeping`, and `RemoveTags` and `UndoRun` may be proposed.
pub const KEEPING_LEVEL: u32 = 4;

/// Feature level from which `Adopt` and `SteerAdoption` may be proposed.
pub const ADOPTION_LEVEL: u32 = 4;

/// Feature level from which replication rules run, and copies keep their time.
pub const REPLICATION_LEVEL: u32 = 4;

/// Feature level from which `HearScanner` and `RecordScan` may be proposed.
pub const TRUST_LEVEL: u32 = 4;

/// Feature level from which scans keep their whole report and follow their digest, and the policy can name digests and keyless signers.
pub const REPORTS_LEVEL: u32 = 5;

/// Feature level from which an index finds the repositories that have a digest.
pub const LOCATIONS_LEVEL: u32 = 5;

/// Feature level from which every removal passes the trash, and running images may be reported.
pub const REMOVAL_LEVEL: u32 = 5;

/// Feature level from which accounts have ids, robots have teams, and the logins of each workload are limited.
pub const ACCOUNTS_LEVEL: u32 = 5;
/// Feature level from which namespaces have documents, webhooks and an activity, and repositories descriptions and counts of pulls.
pub const NAMESPACES_LEVEL: u32 = 5;
/// Feature level from which clusters know the home of a replicated repository, and remember removals.
pub const SITES_LEVEL: u32 = 5;
/// Feature level from which a cluster can have a second blob store, and switch to it.
pub const STORES_LEVEL: u32 = 5;
/// Feature level from which a pairing records its admission, whether it copies access, and the address of the other site.
pub const ADMISSION_LEVEL: u32 = 6;
/// Feature level from which an upload session may store a digest in place of the state of its hash, and `MergeBlob` may be
/// proposed.
pub const LARGE_BLOBS_LEVEL: u32 = 6;
/// Feature level from which the leader's heartbeats go to both stores, in folders that change.
pub const HEARTBEAT_LEVEL: u32 = 6;
/// Feature level from which a second push of a blob leaves its bytes in place if the cluster has a second store.
pub const KEPT_COPIES_LEVEL: u32 = 6;
/// Feature level from which namespaces are created, transferred, suspended and deleted, and have a default quota.
pub const OWNERSHIP_LEVEL: u32 = 6;
/// Feature level from which a refresh token records that its last use got no answer.
pub const LOST_REFRESH_LEVEL: u32 = 6;
/// Feature level from which retention counts images, and a pulled platform keeps its untagged index.
pub const IMAGE_COUNTS_LEVEL: u32 = 6;
/// Feature level from which a keyless signer can name its source repository and ref.
pub const SIGNER_SOURCE_LEVEL: u32 = 6;
/// Feature level from which the policy and the document of a namespace can have a contact.
pub const CONTACT_LEVEL: u32 = 6;
/// Feature level from which the state has the usage of each day, and the last versions of the policy.
pub const HISTORY_LEVEL: u32 = 6;
/// Feature level from which a copy keeps its last pull, and a tag records that its push time is unknown.
pub const COPIED_TIMES_LEVEL: u32 = 6;
/// The push time of a copy whose source tells none: the first day of the year 9999. Below [`COPIED_TIMES_LEVEL`] it means "now",
/// like every time in the future.
pub const UNKNOWN_PUSH_TIME: u64 = 253_370_764_800_000;
/// Feature level from which a robot can have the salted hash of its secret at Harbor.
pub const IMPORTED_ROBOTS_LEVEL: u32 = 6;
/// Number of days whose usage is kept.
pub const USAGE_DAYS: u64 = 90;
/// Number of versions of the policy that are kept.
pub const POLICY_VERSIONS: u64 = 20;
/// Feature level from which challenges name the token service below `/v2/`.
pub const V2_TOKEN_LEVEL: u32 = 6;
/// Feature level from which `RestoreWithinQuotas` may be proposed.
pub const RESTORE_QUOTAS_LEVEL: u32 = 7;
/// Feature level from which images can be purged.
pub const PURGE_LEVEL: u32 = 7;
/// Feature level from which the cluster stores local users.
pub const LOCAL_USERS_LEVEL: u32 = 7;
/// Feature level from which the permissions of a robot can be edited, and its team is warned before its secret expires.
pub const ROBOT_EDITS_LEVEL: u32 = 7;
/// Feature level from which rules for retention and immutable tags can exclude repositories, and can use `?` and classes.
pub const EXTENDED_PATTERNS_LEVEL: u32 = 7;
/// Feature level from which a webhook can have Harbor's format, and the activity of a namespace records the registry's host.
pub const HARBOR_WEBHOOKS_LEVEL: u32 = 7;
/// Feature level from which a replication rule with `from` can follow deletions, and copy untagged images.
pub const EXACT_MIRRORS_LEVEL: u32 = 7;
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
        assert_eq!(super::IMPROVEMENTS.len() + 1, super::FEATURE_LEVEL as usize);
    }
}
