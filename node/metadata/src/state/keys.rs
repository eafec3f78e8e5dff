//! Format of the keys: one table byte, then the fields. Numbers are big-endian, ids have 16 bytes, and texts come last. Digests
//! are in their stored form: the first byte determines the length, so no digest is a prefix of another. So keys sort in the
//! order of their fields. Times (`mono`) are milliseconds of replicated time.

/// A table; its discriminant is the first byte of its keys and never changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum Table {
    /// () → `Cluster`
    Cluster = 0x01,
    /// name → `Repository`
    Repository = 0x02,
    /// repository → its name
    RepositoryName = 0x03,
    /// repository → `Repository`, deleted
    Draining = 0x04,
    /// inverted wall time of the last push, name → nothing
    RepositoryPushed = 0x05,
    /// path → `Usage`
    Usage = 0x06,
    /// name, 0, inverted `tag_write`, repository → nothing: deleted repositories that can be restored
    TrashRepository = 0x07,
    /// former name of a repository, or of a namespace with a slash → `Forward`
    Forward = 0x08,
    /// session → `Session`
    Session = 0x10,
    /// due mono, session → nothing
    SessionDue = 0x11,
    /// session → `Ended`
    Ended = 0x12,
    /// mono of the end, session → nothing
    EndedAt = 0x13,
    /// hour → `Hour`
    Hour = 0x14,
    /// list, n → `Segment`
    Segment = 0x15,
    /// digest → `Blob`
    Blob = 0x20,
    /// repository, digest → `Link`
    Link = 0x21,
    /// mono, repository, digest → nothing: links without references
    LinkDue = 0x22,
    /// digest, byte of `Link`, `Manifest` or `Trash`, repository → nothing
    Location = 0x23,
    /// repository, digest → `Manifest`
    Manifest = 0x30,
    /// repository, digest → the manifest's bytes
    ManifestBody = 0x31,
    /// repository, child, parent → nothing
    Parent = 0x32,
    /// repository, subject, referrer → nothing
    Referrer = 0x33,
    /// repository, tag → `Tag`
    Tag = 0x34,
    /// repository, digest, tag → nothing
    TagOf = 0x35,
    /// mono, repository, digest → nothing: manifests that lost an index or their subject
    ManifestDue = 0x36,
    /// mono, repository, digest → nothing: manifests without a tag since then
    Untagged = 0x37,
    /// repository, removed digest → last queued referrer, if any: not all of its referrers are queued yet
    LostSubjects = 0x38,
    /// repository, digest → `Trashed`
    Trash = 0x39,
    /// repository, digest → the manifest's bytes
    TrashBody = 0x3a,
    /// mono, repository, digest → nothing
    TrashDue = 0x3b,
    /// repository, tag → `TrashedTag`
    TrashTag = 0x3c,
    /// repository, digest, tag → nothing: tags deleted with their manifest
    TrashTagOf = 0x3d,
    /// mono, repository, tag → nothing
    TrashTagDue = 0x3e,
    /// repository, inverted wall time of the last push, tag → nothing
    TagPushed = 0x3f,
    /// object key → `Object`
    Object = 0x40,
    /// object key → nothing
    Deleting = 0x41,
    /// mono, list → `GarbageList`
    Garbage = 0x42,
    /// mono, list → `CondemnedList`
    Condemned = 0x43,
    /// () → `Breaker`
    Breaker = 0x44,
    /// mono, log index, object key or digest → `Purged`
    Purged = 0x45,
    /// digest, mono, list → nothing: condemned lists by their blob
    CondemnedOf = 0x46,
    /// repository, digest, byte of a `TrashUse`, deleted manifest or tag → nothing: what in the trash refers to a digest
    TrashUse = 0x47,
    /// number → `Removed`
    Removed = 0x48,
    /// digest, number → nothing
    RemovedOf = 0x49,
    /// due mono, log index, its first blob → `SecondStorePurge`
    SecondStorePurge = 0x4a,
    /// request id → `Remembered`
    Remembered = 0x50,
    /// mono, request id → nothing
    RememberedAt = 0x51,
    /// form id → `SpentForm`
    SpentForm = 0x52,
    /// mono, form id → nothing
    SpentFormAt = 0x53,
    /// key id → `TokenKey`
    TokenKey = 0x60,
    /// mono at which its token expires, login → nothing
    EndedLogin = 0x61,
    /// () → `AcmeRecord`
    Acme = 0x62,
    /// () → `Policy`
    Policy = 0x63,
    /// name → `Robot`
    Robot = 0x64,
    /// mono at which it expires, login → `Login`
    Login = 0x65,
    /// id or name → `Person`
    Person = 0x66,
    /// name → id of the account that it is bound to
    AccountName = 0x67,
    /// id of an account → `RefreshToken`
    RefreshToken = 0x68,
    /// name of a workload, 0, key of its login → nothing
    WorkloadLogin = 0x69,
    /// hash of a secret of a team's robot → the robot's name
    RobotSecret = 0x6a,
    /// name → `LocalUser`
    LocalUser = 0x6b,
    /// name of a robot → hash of the last secret whose expiry its team was warned of
    RobotWarning = 0x6c,
    /// mono, repository, digest → nothing: cached manifests by their last use
    Used = 0x70,
    /// repository, digest → `Link`: foreign layers and blobs of cached manifests that the repository does not have
    Missing = 0x71,
    /// upstream → `Pause`
    Pause = 0x72,
    /// number → `Event`
    Event = 0x80,
    /// endpoint → `Cursor`
    Cursor = 0x81,
    /// audit log → `AuditMark`
    AuditMark = 0x82,
    /// repository, tag → `TagHistory`
    TagHistory = 0x90,
    /// number → `Run`
    Run = 0x91,
    /// run, mono, repository, tag or digest → nothing: tags and untagged images in the trash that a run has removed
    RunTag = 0x92,
    /// mono, repository, digest → nothing: images that count for a quota again at this time; they may have changed since
    SetAside = 0x93,
    /// source → `RunningSource`
    RunningSource = 0x94,
    /// name of a repository, 0, reference, 0, source → nothing
    Running = 0x95,
    /// source, 0, name of a repository, 0, reference → nothing
    Reported = 0x96,
    /// repository, digest, account → `LastPull`
    LastPull = 0x97,
    /// wall time, key of a `LastPull` → nothing
    LastPullAt = 0x98,
    /// () → `AdoptionReport`
    AdoptionReport = 0xa0,
    /// path of a link of registry:2 → the digest that it had when it was adopted
    Adopted = 0xa1,
    /// rule → `Replication`
    Replication = 0xb0,
    /// rule, 0, repository, 0, item → `Task`
    Task = 0xb1,
    /// id → `Pairing`
    Pairing = 0xb2,
    /// name of a repository, 0, reference → `Tombstone`
    Tombstone = 0xb3,
    /// number → key of a tombstone
    TombstoneNumber = 0xb4,
    /// rule, 0, name of a repository, 0, tag → `SyncedTag`
    SyncedTag = 0xb5,
    /// repository, digest → `Scan`
    Scan = 0xc0,
    /// repository, digest → `Findings`
    Findings = 0xc1,
    /// inverted mono, repository, digest → nothing: manifests that are new or whose scan has failed; they may be gone again
    Arrival = 0xc2,

    /// digest of a report → `Report`
    Report = 0xc4,
    /// digest of a report → `Findings`
    ReportSummary = 0xc5,
    /// digest of a report → its search terms
    ReportTerms = 0xc6,
    /// repository, digest → nothing: images whose block was announced by an event
    Blocked = 0xc7,
    /// name → `Namespace`
    Namespace = 0xd0,
    /// name of a namespace → `Policy`
    Document = 0xd1,
    /// name of a namespace, 0, inverted number → `Event`
    Activity = 0xd2,
    /// name of a namespace, 0, name → `Webhook`
    Webhook = 0xd3,
    /// repository → `Description`
    Description = 0xd4,
    /// day since 1970, name of a namespace or nothing → `UsageDay`
    UsageDay = 0xd5,
    /// version → `PolicyVersion`
    PolicyVersion = 0xd6,
    /// byte of a `RemoteKind`, name → `Remote`
    Remote = 0xd7,
    /// () → `ManagedSettings`
    ManagedSettings = 0xd8,
}

/// Key with the given fields.
pub fn key(table: Table, fields: &[&[u8]]) -> Vec<u8> {
    let mut key = Vec::with_capacity(1 + fields.iter().map(|field| field.len()).sum::<usize>());
    key.push(table as u8);
    for field in fields {
        key.extend_from_slice(field);
    }
    key
}

/// Key that consists of a time and an id.
pub(crate) fn timed(table: Table, at: u64, id: &[u8]) -> Vec<u8> {
    key(table, &[&at.to_be_bytes(), id])
}

/// Key that consists of a time, a repository id, and a digest or tag.
pub(crate) fn queued(table: Table, at: u64, repository: &[u8], rest: &[u8]) -> Vec<u8> {
    key(table, &[&at.to_be_bytes(), repository, rest])
}

/// Splits a key made by [`queued`] into the time, the repository id, and the digest or tag.
pub(crate) fn split_queued(key: &[u8]) -> Option<(u64, &[u8], &[u8])> {
    let (at, rest) = split_timed(key)?;
    let (repository, rest) = rest.split_at_checked(16)?;
    Some((at, repository, rest))
}

/// Key of segment `n` of a list.
pub(crate) fn segment(list: &[u8], n: u32) -> Vec<u8> {
    key(Table::Segment, &[list, &n.to_be_bytes()])
}

/// Splits a key made by [`timed`] into the time and the id.
pub(crate) fn split_timed(key: &[u8]) -> Option<(u64, &[u8])> {
    let (at, id) = key.get(1..)?.split_first_chunk::<8>()?;
    Some((u64::from_be_bytes(*at), id))
}

/// The first key after all keys that start with `prefix`. It always exists, because table bytes are below 0xff.
pub(crate) fn prefix_end(prefix: &[u8]) -> Vec<u8> {
    let mut end = prefix.to_vec();
    while let Some(last) = end.pop() {
        if let Some(next) = last.checked_add(1) {
            end.push(next);
            break;
        }
    }
    end
}

/// The first key after `key`.
pub(crate) fn after(mut key: Vec<u8>) -> Vec<u8> {
    key.push(0);
    key
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_order_as_their_fields_do() {
        let id = [7; 16];
        assert!(timed(Table::SessionDue, 255, &id) < timed(Table::SessionDue, 256, &[0; 16]));
        assert!(timed(Table::SessionDue, u64::MAX, &[255; 16]) < timed(Table::Ended, 0, &[]));
        assert!(segment(&id, 9) < segment(&id, 10));
        assert!(key(Table::Repository, &[b"a"]) < key(Table::Repository, &[b"a/b"]));
        assert_eq!(split_timed(&timed(Table::Garbage, 42, &id)), Some((42, &id[..])));
        assert_eq!(split_timed(&[1, 2]), None);
    }

    #[test]
    fn a_prefix_ends_after_its_last_key() {
        assert_eq!(prefix_end(&[1, 2]), [1, 3]);
        assert_eq!(prefix_end(&[1, 255, 255]), [2]);
        let prefix = key(Table::Link, &[&[255; 16]]);
        assert!(key(Table::Link, &[&[255; 16], &[255; 65]]) < prefix_end(&prefix));
        assert!(prefix_end(&prefix) <= key(Table::Manifest, &[]));
    }
}
