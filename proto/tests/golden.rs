//! Compares every command, outcome and record with stored bytes. Data of old versions must decode and encode to the same bytes;
//! otherwise the states of the nodes would differ. To add new types, run
//! `FLOTILLA_GOLDEN=write cargo test -p flotilla-proto --test golden`. Existing lines must never change.

use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use prost::Message;
use std::{fmt::Debug, fs, path::PathBuf};
use wire::manifest::Waits;
use wire::{TagExpectation, tag_expectation::Kind as Expect};
use wire::{command::Kind as Command, ended::Result as End, object::State, outcome::Kind as Outcome};

fn bytes(n: u8, length: usize) -> Bytes {
    Bytes::from(vec![n; length])
}

fn id(n: u8) -> Bytes {
    bytes(n, 16)
}

fn digest(n: u8) -> Bytes {
    [[1].as_slice(), &[n; 32]].concat().into()
}

fn name() -> String {
    "team/app".to_owned()
}

fn segment() -> wire::Segment {
    wire::Segment { key: "c/i/1/ab/session-boot-0".to_owned(), length: 1 << 33, ..wire::Segment::default() }
}

fn delays() -> wire::GcDelays {
    wire::GcDelays {
        grace_ms: 86_400_000,
        promise_ms: 43_200_000,
        delete_ms: 86_400_001,
        sweep_ms: 172_800_000,
        hour_ms: 3_600_000,
        untagged_ms: 604_800_000,
        breaker_permille: 100,
        breaker_floor: 50 << 30,
    }
}

fn acme() -> Option<wire::Acme> {
    let (directory, hosts) = ("https://ca.example/dir".to_owned(), vec!["a.example".to_owned()]);
    let challenges = vec![wire::AcmeChallenge { host: hosts[0].clone(), digest: bytes(1, 32) }];
    let chain = "chain".to_owned();
    Some(wire::Acme {
        account: bytes(2, 8),
        order: Some(wire::AcmeOrder { url: "https://ca.example/1".to_owned(), key: bytes(3, 8), challenges }),
        certificate: Some(wire::AcmeCertificate {
            chain,
            key: bytes(4, 8),
            directory: directory.clone(),
            hosts: hosts.clone(),
        }),
        directory,
        hosts,
        next_wall: 5,
        attempts: 6,
        failure: "why".to_owned(),
    })
}

fn event_settings() -> wire::EventSettings {
    wire::EventSettings { on: true, keep_ms: 86_400_000, bytes_max: 256 << 20 }
}

fn cursor() -> wire::Cursor {
    wire::Cursor { until: 300, also: vec![302, 305] }
}

fn actor() -> Option<wire::Actor> {
    Some(wire::Actor { kind: wire::ActorKind::User.into(), name: "ann".to_owned() })
}

fn request() -> Option<wire::RequestInfo> {
    Some(wire::RequestInfo {
        actor: actor(),
        id: "1f".to_owned(),
        address: "192.0.2.7".to_owned(),
        method: "PUT".to_owned(),
        host: "r.example".to_owned(),
        url: "https://r.example".to_owned(),
        user_agent: "docker".to_owned(),
        node: 65_541,
    })
}

/// One of each command. The match has no `_` arm, so that the compiler requires an entry for each new command.
fn commands() -> Vec<(&'static str, Command)> {
    let expect = |kind| Some(TagExpectation { kind: Some(kind) });
    let (cluster_id, incarnation, token) = ("c".to_owned(), "i".to_owned(), "t".to_owned());
    let all = vec![
        Command::Tick(wire::Tick { elapsed_ms: 5_000, term: 3 }),
        Command::CreateStore(wire::CreateStore { cluster_id, incarnation, token: token.clone() }),
        Command::MarkStore(wire::MarkStore { token }),
        Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level: 2 }),
        Command::SetVoters(wire::SetVoters { count: 5, first: true }),
        Command::OpenSession(wire::OpenSession {
            session_id: id(1),
            repository: name(),
            algorithm: 2,
            idle_ms: 21_600_000,
            hard_ms: 604_800_000,
        }),
        Command::TouchSession(wire::TouchSession { session_id: id(1), idle_ms: 21_600_000 }),
        Command::RecordChunk(wire::RecordChunk {
            session_id: id(1),
            from: 300,
            hash_state: bytes(9, 40),
            segment: Some(segment()),
            idle_ms: 1,
        }),
        Command::CommitBlob(wire::CommitBlob {
            session_id: id(1),
            at: 300,
            segment: Some(segment()),
            digest: digest(4),
            size: 300 + (1 << 33),
            new_repository_id: id(2),
        }),
        Command::CancelSession(wire::CancelSession { session_id: id(1), repository: name() }),
        Command::ExpireSessions(wire::ExpireSessions { session_ids: vec![id(1), id(2)] }),
        Command::DiscardObject(wire::DiscardObject { segment: Some(segment()) }),
        Command::MountBlob(wire::MountBlob {
            from: Some(name()),
            to: name(),
            digest: digest(4),
            new_repository_id: id(2),
        }),
        Command::DeleteBlobLink(wire::DeleteBlobLink { repository: name(), digest: digest(4) }),
        Command::TouchLinks(wire::TouchLinks { repository: name(), digests: vec![digest(4), digest(6)] }),
        Command::Collect(wire::Collect {
            limit: 1_000,
            links: vec![wire::LinkId { repository_id: id(2), digest: digest(4) }],
        }),
        Command::MarkSuspect(wire::MarkSuspect { digest: digest(4), segment_list: id(1) }),
        Command::ClearSuspect(wire::ClearSuspect { digest: digest(4), segment_list: id(1) }),
        Command::PutManifest(wire::PutManifest {
            pushed_wall: None,
            repository: name(),
            digest: digest(5),
            media_type: "m".to_owned(),
            body: Bytes::from_static(b"{}"),
            blobs: vec![digest(4), digest(6)],
            children: vec![digest(7)],
            subject: Some(digest(8)),
            artifact_type: Some("a".to_owned()),
            tags: vec!["v1".to_owned()],
            expect: expect(Expect::Absent(true)),
            allow_missing_children: true,
            new_repository_id: id(2),
            guard: None,
        }),
        Command::DeleteManifest(wire::DeleteManifest {
            repository: name(),
            digest: digest(5),
            tags_max: 100,
            guard: None,
        }),
        Command::DeleteTag(wire::DeleteTag {
            repository: name(),
            tag: "v1".to_owned(),
            expect: expect(Expect::Digest(digest(5))),
            guard: None,
        }),
        Command::TouchManifest(wire::TouchManifest { repository: name(), digest: digest(5) }),
        Command::SweepManifests(wire::SweepManifests { limit: 1_000, untagged: true }),
        Command::UndeleteManifest(wire::UndeleteManifest {
            repository: name(),
            digest: digest(5),
            tags_max: 100,
            guard: None,
        }),
        Command::UndeleteTag(wire::UndeleteTag { repository: name(), tag: "v1".to_owned() }),
        Command::PurgeTrash(wire::PurgeTrash { limit: 1_000 }),
        Command::DeleteRepository(wire::DeleteRepository { repository: name(), guard: None }),
        Command::DrainRepository(wire::DrainRepository { repository_id: id(2), limit: 1_000 }),
        Command::StartDelete(wire::StartDelete { limit: 1_000 }),
        Command::DeletesDone(wire::DeletesDone { keys: vec![segment().key] }),
        Command::HoursSwept(wire::HoursSwept { hours: vec![3, 400] }),
        Command::ConfigureGc(wire::ConfigureGc { delays: Some(delays()) }),
        Command::SetGcMode(wire::SetGcMode { mode: wire::GcMode::Verify.into(), reason: "why".to_owned() }),
        Command::AllocateNodeId(wire::AllocateNodeId { disk_id: id(3) }),
        Command::AddTokenKey(wire::AddTokenKey {
            key_id: id(4),
            secret: bytes(5, 32),
            rotate_ms: 86_400_000,
            keep_ms: 87_000_000,
        }),
        Command::CacheManifest(wire::CacheManifest {
            manifest: Some(wire::PutManifest { repository: name(), digest: digest(5), ..wire::PutManifest::default() }),
        }),
        Command::UseManifests(wire::UseManifests {
            manifests: vec![wire::LinkId { repository_id: id(2), digest: digest(5) }],
        }),
        Command::EvictManifests(wire::EvictManifests { until_mono: 86_400_000, limit: 1_000 }),
        Command::PauseUpstream(wire::PauseUpstream {
            upstream: "docker.io".to_owned(),
            pause_ms: 60_000,
            repository: "library/nginx".to_owned(),
            reference: "v1".to_owned(),
        }),
        Command::ConfigureEvents(wire::ConfigureEvents {
            settings: Some(event_settings()),
            endpoints: vec!["hook".to_owned()],
        }),
        Command::MoveCursors(wire::MoveCursors {
            cursors: vec![wire::EndpointCursor { endpoint: "hook".to_owned(), cursor: Some(cursor()) }],
        }),
        Command::MarkAudit(wire::MarkAudit { log_id: id(6), line: 300, hash: bytes(7, 32), node: "a".to_owned() }),
        Command::EndLogin(wire::EndLogin { login_id: id(6), until_mono: 300 }),
        Command::SetChecksums(wire::SetChecksums {
            segment_list: id(1),
            number: 2,
            key: segment().key,
            crcs: bytes(3, 8),
        }),
        Command::SetAcme(wire::SetAcme { version: 2, acme: acme() }),
        Command::SetPolicy(wire::SetPolicy { policy: Some(policy()) }),
        Command::SetRobot(wire::SetRobot { name: "ci".to_owned(), expected: bytes(1, 32), robot: Some(robot()) }),
        Command::UseRobots(wire::UseRobots { names: vec!["ci".to_owned()], day: 20_000 }),
        Command::BeginLogin(wire::BeginLogin { id: Some(login_id()), login: Some(login()), person: None }),
        Command::RevokeLogins(wire::RevokeLogins { ids: vec![login_id()] }),
        Command::ReviewPeople(wire::ReviewPeople {
            mono: 200,
            reviews: vec![wire::Review {
                name: "ldap:ann".to_owned(),
                standing: wire::Standing::Absent.into(),
                groups: Some(wire::Groups { names: person().groups }),
            }],
        }),
        Command::SaveReplication(wire::SaveReplication {
            rule: "west".to_owned(),
            version: 2,
            progress: replication().progress,
            changes: vec![task_change()],
        }),
        Command::SteerReplication(wire::SteerReplication {
            rule: "west".to_owned(),
            paused: Some(false),
            run: true,
            overwrite: true,
            delete: true,
        }),
        Command::RemoveTags(wire::RemoveTags {
            policy_version: 3,
            repository: name(),
            tags: vec![wire::DueTag { name: "v1".to_owned(), order: 4, pulled_mono: 5 }],
        }),
        Command::UndoRun(wire::UndoRun { run: 2, after: bytes(1, 3) }),
        Command::Adopt(wire::Adopt { items: adopt_items(), session_id: id(1) }),
        Command::SteerAdoption(wire::SteerAdoption {
            step: Some(wire::steer_adoption::Step::Report(adoption_report())),
        }),
        Command::HearScanner(wire::HearScanner { database_wall: 7 }),
        Command::RecordScan(wire::RecordScan {
            repository_id: id(1),
            digest: bytes(2, 33),
            scan: Some(scan()),
            findings: Some(findings()),
        }),
        Command::RemoveImages(wire::RemoveImages { policy_version: 3, repository: name(), digests: vec![digest(4)] }),
        Command::TrashRepository(wire::TrashRepository {
            repository: name(),
            guard: Some(wire::Guard { build_caches: vec![digest(4)], ..Default::default() }),
        }),
        Command::UndeleteRepository(wire::UndeleteRepository { repository: name(), new_name: "new".to_owned() }),
        Command::ReportRunning(wire::ReportRunning {
            source: "prod".to_owned(),
            version: 2,
            by: Some("ann".to_owned()),
            silence_ms: 4,
            added: vec![wire::RunningImage { repository: name(), reference: "v2".to_owned() }],
            removed: vec![wire::RunningImage { repository: name(), reference: "v1".to_owned() }],
        }),
    ];
    let named = |command: Command| {
        let name = match &command {
            Command::Tick(_) => "tick",
            Command::CreateStore(_) => "create_store",
            Command::MarkStore(_) => "mark_store",
            Command::OpenSession(_) => "open_session",
            Command::TouchSession(_) => "touch_session",
            Command::RecordChunk(_) => "record_chunk",
            Command::CommitBlob(_) => "commit_blob",
            Command::CancelSession(_) => "cancel_session",
            Command::ExpireSessions(_) => "expire_sessions",
            Command::DiscardObject(_) => "discard_object",
            Command::MountBlob(_) => "mount_blob",
            Command::DeleteBlobLink(_) => "delete_blob_link",
            Command::RaiseFeatureLevel(_) => "raise_feature_level",
            Command::SetVoters(_) => "set_voters",
            Command::TouchLinks(_) => "touch_links",
            Command::Collect(_) => "collect",
            Command::MarkSuspect(_) => "mark_suspect",
            Command::ClearSuspect(_) => "clear_suspect",
            Command::TouchManifest(_) => "touch_manifest",
            Command::SweepManifests(_) => "sweep_manifests",
            Command::UndeleteManifest(_) => "undelete_manifest",
            Command::UndeleteTag(_) => "undelete_tag",
            Command::PurgeTrash(_) => "purge_trash",
            Command::DeleteRepository(_) => "delete_repository",
            Command::DrainRepository(_) => "drain_repository",
            Command::HoursSwept(_) => "hours_swept",
            Command::ConfigureGc(_) => "configure_gc",
            Command::SetGcMode(_) => "set_gc_mode",
            Command::PutManifest(_) => "put_manifest",
            Command::DeleteManifest(_) => "delete_manifest",
            Command::DeleteTag(_) => "delete_tag",
            Command::StartDelete(_) => "start_delete",
            Command::DeletesDone(_) => "deletes_done",
            Command::AllocateNodeId(_) => "allocate_node_id",
            Command::AddTokenKey(_) => "add_token_key",
            Command::CacheManifest(_) => "cache_manifest",
            Command::UseManifests(_) => "use_manifests",
            Command::EvictManifests(_) => "evict_manifests",
            Command::PauseUpstream(_) => "pause_upstream",
            Command::ConfigureEvents(_) => "configure_events",
            Command::MoveCursors(_) => "move_cursors",
            Command::EndLogin(_) => "end_login",
            Command::SetChecksums(_) => "set_checksums",
            Command::SetAcme(_) => "set_acme",
            Command::MarkAudit(_) => "mark_audit",
            Command::SetPolicy(_) => "set_policy",
            Command::SetRobot(_) => "set_robot",
            Command::UseRobots(_) => "use_robots",
            Command::BeginLogin(_) => "begin_login",
            Command::RevokeLogins(_) => "revoke_logins",
            Command::ReviewPeople(_) => "review_people",
            Command::SaveReplication(_) => "save_replication",
            Command::SteerReplication(_) => "steer_replication",
            Command::RemoveTags(_) => "remove_tags",
            Command::UndoRun(_) => "undo_run",
            Command::Adopt(_) => "adopt",
            Command::SteerAdoption(_) => "steer_adoption",
            Command::HearScanner(_) => "hear_scanner",
            Command::RecordScan(_) => "record_scan",
            Command::RemoveImages(_) => "remove_images",
            Command::TrashRepository(_) => "trash_repository",
            Command::UndeleteRepository(_) => "undelete_repository",
            Command::ReportRunning(_) => "report_running",
        };
        (name, command)
    };
    all.into_iter().map(named).collect()
}

fn policy() -> wire::Policy {
    let list = |text: &str| vec![text.to_owned()];
    wire::Policy {
        version: 3,
        text: "rules: …".to_owned(),
        groups: vec![wire::PolicyGroup { name: "release".to_owned(), members: list("ann") }],
        rules: vec![wire::PolicyRule {
            repositories: list("**"),
            users: list("@release"),
            rights: list("push"),
            ..Default::default()
        }],
        applied_wall: 300,
        ..Default::default()
    }
}

fn adopt_items() -> Vec<wire::AdoptItem> {
    use wire::adopt_item::Change;
    let item = |change| wire::AdoptItem {
        link: "link".to_owned(),
        at_wall: 2,
        repository: name(),
        guard: Some(wire::Guard::default()),
        blobs: vec![wire::AdoptBlob { digest: digest(4), segment_list: id(1), segment: Some(segment()) }],
        change: Some(change),
    };
    let tag = Change::Tag(wire::AdoptTag { name: "v1".to_owned(), digest: digest(5) });
    [Change::Manifest(Default::default()), tag, Change::GoneTag("v1".to_owned()), Change::GoneManifest(digest(5))]
        .map(item)
        .into()
}

fn adoption_report() -> wire::AdoptionReport {
    let problem = "why".to_owned();
    let findings = vec![wire::AdoptionFinding {
        name: name(),
        problem: problem.clone(),
        is_left: true,
        tags: vec!["v1".to_owned()],
    }];
    wire::AdoptionReport {
        pass: 1,
        finished: true,
        problem,
        repositories: 2,
        manifests: 3,
        tags: 4,
        changed: 5,
        left: 6,
        notes: 7,
        findings,
    }
}

fn robot() -> wire::Robot {
    wire::Robot {
        allow: vec!["pay/**:pull".to_owned()],
        secret: Some(wire::RobotSecret { hash: bytes(2, 32), until_mono: None }),
        former: Some(wire::RobotSecret { hash: bytes(1, 32), until_mono: Some(300) }),
        life_ms: 4,
        created_wall: 5,
        created_by: "ann".to_owned(),
        used_day: 7,
    }
}

fn login_id() -> wire::LoginId {
    wire::LoginId { random: id(6), until_mono: 300 }
}

fn login() -> wire::Login {
    let (name, groups, source) = ("ci:job".to_owned(), vec!["ci:acme/app".to_owned()], "5e".to_owned());
    wire::Login { hash: bytes(1, 32), name, groups, source, began_wall: 5, era: 6, revoked: true, kind: 0 }
}

fn task_change() -> wire::TaskChange {
    let (state, reason) = (wire::TaskState::Held.into(), "newer".to_owned());
    let task = wire::Task { state, since_mono: 2, deleted_wall: Some(3), bulk: true, confirmed: true, reason };
    wire::TaskChange { repository: name(), item: "v1".to_owned(), task: Some(task) }
}

fn replication() -> wire::Replication {
    let orders = Some(wire::Orders { paused: true, runs: 2, overwrites: 3, deletes: 4 });
    let summary = wire::TaskSummary {
        waiting: 1,
        failing: 2,
        held: 3,
        reported: 4,
        stopped_deletes: 5,
        oldest_mono: Some(6),
        examples: vec![task_change()],
    };
    let progress = wire::ReplicationProgress {
        direction: "to".to_owned(),
        url: "https://west".to_owned(),
        settings: "5e".to_owned(),
        cluster_id: "c".to_owned(),
        restored_wall: 5,
        cursor: 6,
        followed: orders,
        compared_mono: 8,
        compared_wall: 9,
        overflowed: true,
        deleted: 11,
        day_mono: 12,
        summary: Some(summary),
    };
    wire::Replication { version: 1, progress: Some(progress), orders }
}

fn scan() -> wire::Scan {
    let (counts, failure) = (vec![1, 2, 3, 4, 5], "timeout".to_owned());
    wire::Scan { version: 1, at_wall: 2, database_wall: 3, counts, failure, failures: 6, retry_mono: 7 }
}

fn findings() -> wire::Findings {
    let [id, package, installed, fixed] = ["CVE-2099-0001", "openssl", "3.0", "3.1"].map(str::to_owned);
    let (since_mono, fixable_mono) = (vec![0, 5], Some(6));
    wire::Findings {
        worst: vec![wire::Finding { id, package, installed, fixed, since_mono, fixable_mono, seen_wall: 7, more: 8 }],
    }
}

fn trust_rules() -> wire::TrustRules {
    let list = |text: &str| vec![text.to_owned()];
    let rule = wire::TrustRule {
        repositories: list("prod/**"),
        severity: Some(4),
        fixable: true,
        new_findings_ms: 5,
        allows_unscanned: true,
        signed_by: list("release"),
        exempt: list("ci"),
        warns: true,
    };
    let (finding, reason) = ("CVE-2099-0001".to_owned(), "not reachable".to_owned());
    wire::TrustRules {
        keys: vec![wire::SigningKey { name: "release".to_owned(), der: bytes(1, 4) }],
        rules: vec![rule],
        exceptions: vec![wire::TrustException { repositories: list("prod/api"), finding, until_wall: 3, reason }],
    }
}

fn person() -> wire::Person {
    wire::Person {
        groups: vec!["ldap:pay".to_owned()],
        source: "5e".to_owned(),
        account: "ac".to_owned(),
        lookup: "ann".to_owned(),
        confirmed_mono: 100,
        standing: wire::Standing::Replaced.into(),
        logins: vec![login_id()],
        refused_mono: 0,
    }
}

fn committed() -> wire::BlobCommitted {
    wire::BlobCommitted { digest: digest(4), size: 300 }
}

fn ended() -> wire::Ended {
    wire::Ended { repository: name(), result: Some(End::Committed(committed())), at_mono: 77 }
}

/// One of each outcome. This match has no `_` arm either.
fn outcomes() -> Vec<(&'static str, Outcome)> {
    let (cluster_id, incarnation, token) = ("c".to_owned(), "i".to_owned(), "t".to_owned());
    let all = vec![
        Outcome::Done(wire::Done { count: 3 }),
        Outcome::StoreCreated(wire::StoreCreated { cluster_id, incarnation, token }),
        Outcome::SessionOpened(wire::SessionOpened { hour: 12 }),
        Outcome::ChunkRecorded(wire::ChunkRecorded { offset: 300 }),
        Outcome::SessionUnknown(wire::SessionUnknown { ended: Some(ended()) }),
        Outcome::OffsetMismatch(wire::OffsetMismatch { offset: 300 }),
        Outcome::SessionFull(wire::SessionFull { offset: 300 }),
        Outcome::BlobCommitted(committed()),
        Outcome::BlobMounted(wire::BlobMounted { size: 300 }),
        Outcome::BlobUnknown(wire::BlobUnknown {}),
        Outcome::BlobReferenced(wire::BlobReferenced { references: 2 }),
        Outcome::LinksTouched(wire::LinksTouched { renewed: 2, missing: vec![digest(4)] }),
        Outcome::Collected(wire::Collected { links: 3, blobs: 2, bytes: 1 << 33 }),
        Outcome::ManifestPut(wire::ManifestPut { digest: digest(5), created: true }),
        Outcome::ManifestRejected(wire::ManifestRejected {
            missing_blobs: vec![digest(4)],
            missing_children: vec![digest(7)],
        }),
        Outcome::PreconditionFailed(wire::PreconditionFailed { actual: Some(digest(5)) }),
        Outcome::ManifestUnknown(wire::ManifestUnknown {}),
        Outcome::ManifestReferenced(wire::ManifestReferenced { parents: vec![digest(7)] }),
        Outcome::ManifestShrunk(wire::ManifestShrunk {}),
        Outcome::TagUnknown(wire::TagUnknown {}),
        Outcome::ManifestsSwept(wire::ManifestsSwept { reviewed: 3, removed: 2, more: true }),
        Outcome::Undeleted(wire::Undeleted { tags: 2, more: true }),
        Outcome::TagTaken(wire::TagTaken { digest: digest(5) }),
        Outcome::NodeIdAllocated(wire::NodeIdAllocated { node_id: 65_541 }),
        Outcome::RepositoryUnknown(wire::RepositoryUnknown {}),
        Outcome::Unsupported(wire::Unsupported {}),
        Outcome::Forbidden(wire::Forbidden {
            reason: Some(wire::forbidden::Reason::Quota(wire::QuotaExceeded {
                namespace: name(),
                limit: 1,
                used: 2,
                needed: 3,
            })),
        }),
        Outcome::RunUndone(wire::RunUndone { tags: 1, next: bytes(1, 3) }),
        Outcome::Adopted(wire::Adopted {
            refusals: vec![wire::AdoptRefusal { item: 1, obstacle: wire::AdoptObstacle::Quota.into() }],
        }),
    ];
    let named = |outcome: Outcome| {
        let name = match &outcome {
            Outcome::Done(_) => "done",
            Outcome::StoreCreated(_) => "store_created",
            Outcome::SessionOpened(_) => "session_opened",
            Outcome::ChunkRecorded(_) => "chunk_recorded",
            Outcome::SessionUnknown(_) => "session_unknown",
            Outcome::OffsetMismatch(_) => "offset_mismatch",
            Outcome::SessionFull(_) => "session_full",
            Outcome::BlobCommitted(_) => "blob_committed",
            Outcome::BlobMounted(_) => "blob_mounted",
            Outcome::BlobUnknown(_) => "blob_unknown",
            Outcome::BlobReferenced(_) => "blob_referenced",
            Outcome::LinksTouched(_) => "links_touched",
            Outcome::Collected(_) => "collected",
            Outcome::ManifestsSwept(_) => "manifests_swept",
            Outcome::Undeleted(_) => "undeleted",
            Outcome::TagTaken(_) => "tag_taken",
            Outcome::ManifestPut(_) => "manifest_put",
            Outcome::ManifestRejected(_) => "manifest_rejected",
            Outcome::PreconditionFailed(_) => "precondition_failed",
            Outcome::ManifestUnknown(_) => "manifest_unknown",
            Outcome::ManifestReferenced(_) => "manifest_referenced",
            Outcome::ManifestShrunk(_) => "manifest_shrunk",
            Outcome::TagUnknown(_) => "tag_unknown",
            Outcome::NodeIdAllocated(_) => "node_id_allocated",
            Outcome::RepositoryUnknown(_) => "repository_unknown",
            Outcome::Unsupported(_) => "unsupported",
            Outcome::Forbidden(_) => "forbidden",
            Outcome::RunUndone(_) => "run_undone",
            Outcome::Adopted(_) => "adopted",
        };
        (name, outcome)
    };
    all.into_iter().map(named).collect()
}

/// Compares `values` with the lines of a file, which have the format `name hex`.
fn check<M: Message + Default + PartialEq + Debug>(file: &str, values: &[(&str, M)]) {
    let path = PathBuf::from(env!("CARGO_MANIFEST_DIR")).join("tests/golden").join(file);
    let mut stored = fs::read_to_string(&path).unwrap_or_default();
    for (name, value) in values {
        let line = stored.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        let Some(line) = line else {
            assert_eq!(std::env::var("FLOTILLA_GOLDEN").as_deref(), Ok("write"), "{file} lacks {name}");
            stored += &format!("{name} {}\n", hex::encode(value.encode_to_vec()));
            continue;
        };
        let golden = hex::decode(line).expect("hexadecimal");
        let decoded = M::decode(golden.as_slice()).expect("old bytes decode");
        assert_eq!(decoded, *value, "{name} decodes to another value");
        assert_eq!(hex::encode(decoded.encode_to_vec()), line, "{name} is encoded in another way");
    }
    let known = |line: &&str| values.iter().any(|(name, _)| line.split(' ').next() == Some(*name));
    assert_eq!(stored.lines().filter(known).count(), stored.lines().count(), "{file} has lines no value checks");
    if std::env::var("FLOTILLA_GOLDEN").as_deref() == Ok("write") {
        fs::write(&path, stored).expect("golden file is writable");
    }
}

fn check_record<M: Message + Default + PartialEq + Debug>(name: &str, record: M) {
    check(&format!("record_{name}.txt"), &[(name, record)]);
}

#[test]
fn commands_keep_their_bytes() {
    let operation = |command| wire::Operation {
        request_id: id(8),
        proposed_wall: 1_700_000_000_000,
        command: Some(wire::Command { kind: Some(command) }),
        request: None,
    };
    let mut batches: Vec<_> = commands()
        .into_iter()
        .map(|(name, command)| (name, wire::Batch { operations: vec![operation(command)] }))
        .collect();
    let untag =
        Command::DeleteTag(wire::DeleteTag { repository: name(), tag: "v1".to_owned(), expect: None, guard: None });
    let requested = wire::Operation { request: request(), ..operation(untag) };
    let page = wire::Login { kind: wire::LoginKind::Page.into(), ..login() };
    let sign_in =
        Command::BeginLogin(wire::BeginLogin { id: Some(login_id()), login: Some(page), person: Some(person()) });
    batches.push(("with_person", wire::Batch { operations: vec![operation(sign_in)] }));
    let copy = Command::PutManifest(wire::PutManifest { pushed_wall: Some(300), ..Default::default() });
    batches.push(("with_time", wire::Batch { operations: vec![operation(copy)] }));
    batches.push(("with_request", wire::Batch { operations: vec![requested] }));
    let quotas = vec![wire::Quota { namespace: name(), bytes: 300 }];
    let guard = Some(wire::Guard {
        version: 2,
        free: vec!["v1".to_owned()],
        quotas,
        tag_writes: Some(3),
        ..Default::default()
    });
    let guarded = [
        Command::PutManifest(wire::PutManifest { guard: guard.clone(), ..Default::default() }),
        Command::DeleteManifest(wire::DeleteManifest { guard: guard.clone(), ..Default::default() }),
        Command::UndeleteManifest(wire::UndeleteManifest { guard: guard.clone(), ..Default::default() }),
        Command::DeleteTag(wire::DeleteTag { guard: guard.clone(), ..Default::default() }),
        Command::DeleteRepository(wire::DeleteRepository { guard, ..Default::default() }),
    ];
    batches.push(("with_guards", wire::Batch { operations: guarded.map(operation).into() }));
    use wire::steer_adoption::Step;
    let steps = [Step::Begin, Step::Repeat, Step::Commit, Step::Cleaned];
    let steps = steps.map(|step| operation(Command::SteerAdoption(wire::SteerAdoption { step: Some(step(true)) })));
    batches.push(("steps_of_adoption", wire::Batch { operations: steps.into() }));
    let bases = vec![wire::AdoptBase { link: "link".to_owned(), digest: Some(digest(5)) }];
    let rebase = Command::SteerAdoption(wire::SteerAdoption { step: Some(Step::Rebase(wire::AdoptBases { bases })) });
    batches.push(("rebase_of_adoption", wire::Batch { operations: vec![operation(rebase)] }));
    check("commands.txt", &batches);
}

#[test]
fn outcomes_keep_their_bytes() {
    let wrapped = |(name, outcome)| (name, wire::Outcome { kind: Some(outcome) });
    check("outcomes.txt", &outcomes().into_iter().map(wrapped).collect::<Vec<_>>());
}

#[test]
fn records_keep_their_bytes() {
    let (cluster_id, incarnation, token) = ("c".to_owned(), "i".to_owned(), "t".to_owned());
    let store = wire::Store { cluster_id, incarnation, token, marked: true, earlier: vec![] };
    let cluster = wire::Cluster {
        mono: 1,
        wall: 2,
        feature_level: 3,
        store: Some(store.clone()),
        tick_term: 4,
        repositories: 5,
        blobs: 6,
        blob_bytes: 7,
        sessions: 8,
        last_node_id: 65_541,
        ..wire::Cluster::default()
    };
    let gc = wire::Gc {
        delays: Some(delays()),
        mode: wire::GcMode::Paused.into(),
        reason: "why".to_owned(),
        breaker: true,
        mode_wall: 1,
        admitted_mono: 2,
        ..Default::default()
    };
    let collecting =
        wire::Cluster { hour: 9, hour_began_mono: 10, suspects: 11, gc: Some(gc), commits: 12, ..cluster.clone() };
    let earlier = vec![wire::StorePlace { cluster_id: "a".to_owned(), incarnation: "b".to_owned() }];
    let recovered = wire::Cluster { voters: 5, store: Some(wire::Store { earlier, ..store }), ..collecting.clone() };
    let events = wire::Events { settings: Some(event_settings()), last: 300, dropped: 200, bytes: 20_000 };
    let telling = wire::Cluster { events: Some(events), ..collecting.clone() };
    check_record("indexing_cluster", wire::Cluster { unindexed: bytes(2, 3), ..cluster.clone() });
    let access = Some(wire::Access { policy_version: 1, robots: 2, logins: 3, era: 4 });
    check_record("cluster_with_access", wire::Cluster { access, ..cluster.clone() });
    let adoption = Some(wire::Adoption { wanted: 2, done: 1, deletes: true, committed_mono: Some(3), owns_tree: true });
    check_record("adopting_cluster", wire::Cluster { adoption, ..cluster.clone() });
    check_record("policy", policy());
    check_record("robot", robot());
    check_record("login", login());
    check_record("person", person());
    check_record("replication", replication());
    check_record("scan", scan());
    check_record("findings", findings());
    check_record("trust_policy", wire::Policy { trust: Some(trust_rules()), ..Default::default() });
    let scanning = Some(wire::Scanning { heard_mono: 1, database_wall: 2 });
    check_record("scanned_cluster", wire::Cluster { scanning, ..Default::default() });
    check_record("copied_tag", wire::Tag { copied: true, ..Default::default() });
    let clusters =
        [("cluster", cluster), ("collecting", collecting), ("recovered", recovered), ("with_events", telling)];
    check("record_cluster.txt", &clusters);
    let (tags, manifests, links) = (2, 3, 4);
    let repository = wire::Repository {
        id: id(2),
        name: name(),
        created_wall: 1,
        tags,
        manifests,
        links,
        bytes: 5,
        draining: false,
        ..wire::Repository::default()
    };
    check_record("pushed_repository", wire::Repository { pushed_wall: 6, pushed_by: actor(), ..repository.clone() });
    let draining = wire::Repository { draining: true, ..repository.clone() };
    let cached = wire::Repository { cached: true, ..repository.clone() };
    check("record_repository.txt", &[("repository", repository), ("draining", draining), ("cached", cached)]);
    check_record(
        "session",
        wire::Session {
            repository: name(),
            hour: 1,
            offset: 2,
            hash_state: bytes(9, 40),
            algorithm: 1,
            segments: 3,
            idle_by_mono: 4,
            hard_by_mono: 5,
            opened_wall: 6,
            commits: 7,
        },
    );
    check_record("segment", segment());
    check_record("segment_with_blocks", wire::Segment { blocks: bytes(3, 8), ..segment() });
    check_record("segment_with_crcs", wire::Segment { crcs: bytes(3, 8), ..segment() });
    check_record("hour", wire::Hour { open: 1, last_end_mono: 2 });
    let end = |result| wire::Ended { result: Some(result), ..ended() };
    check(
        "record_ended.txt",
        &[("committed", ended()), ("cancelled", end(End::Cancelled(true))), ("expired", end(End::Expired(true)))],
    );
    check_record(
        "blob",
        wire::Blob { size: 300, segment_list: id(1), segments: 2, links: 3, suspect: true, commit: 4 },
    );
    let link = |references, eligible_mono| wire::Link { references, eligible_mono, ..Default::default() };
    check("record_link.txt", &[("link", link(3, 0)), ("due", link(0, 86_400_000))]);
    let manifest = wire::Manifest {
        media_type: "m".to_owned(),
        size: 2,
        blobs: vec![digest(4)],
        children: vec![digest(7)],
        subject: Some(digest(8)),
        artifact_type: Some("a".to_owned()),
        tags: 1,
        created_wall: 2,
        ..Default::default()
    };
    let waits = |waits| wire::Manifest { waits: Some(waits), tags: 0, ..manifest.clone() };
    let [lost, untagged, used] = [Waits::LostMono(5), Waits::UntaggedMono(0), Waits::UsedMono(7)].map(waits);
    let trashed = wire::Trashed {
        manifest: Some(manifest.clone()),
        until_mono: 3,
        at_wall: 4,
        sparse: true,
        by: None,
        ..Default::default()
    };
    let known = wire::Manifest { by: actor(), ..manifest.clone() };
    let manifests =
        [("manifest", manifest), ("lost", lost), ("untagged", untagged), ("used", used), ("with_actor", known)];
    check("record_manifest.txt", &manifests);
    let known = wire::Trashed { by: actor(), ..trashed.clone() };
    check("record_trashed.txt", &[("trashed", trashed), ("with_actor", known)]);
    let (until_mono, at_wall, by) = (3, 4, None);
    let trashed = wire::TrashedTag {
        digest: digest(5),
        version: 2,
        until_mono,
        at_wall,
        with_manifest: true,
        by,
        ..Default::default()
    };
    let known = wire::TrashedTag { by: actor(), ..trashed.clone() };
    check("record_trashed_tag.txt", &[("trashed_tag", trashed), ("with_actor", known)]);
    let tag = wire::Tag { digest: digest(5), version: 2, at_wall: 3, ..Default::default() };
    check("record_tag.txt", &[("tag", tag.clone()), ("with_actor", wire::Tag { by: actor(), ..tag })]);
    let object = |state| wire::Object { state: Some(state) };
    let deleting = State::Deleting(wire::Deleting { tries: 2 });
    check("record_object.txt", &[("live", object(State::Live(id(1)))), ("deleting", object(deleting))]);
    check_record("garbage_list", wire::GarbageList { next: 1, segments: 2 });
    let condemned = |next, bytes, digest| wire::CondemnedList { segments: 2, next, bytes, digest, admitted: false };
    check(
        "record_condemned_list.txt",
        &[
            ("condemned_list", condemned(0, 0, Bytes::new())),
            ("deleting", condemned(1, 1 << 33, Bytes::new())),
            ("of_a_digest", condemned(0, 1 << 33, digest(5))),
        ],
    );
    check_record("breaker", wire::Breaker { hours: vec![wire::BreakerHour { hour: 3, bytes: 1 << 33 }] });
    let token_key = |replaced_mono| wire::TokenKey { secret: bytes(5, 32), made_mono: 1, replaced_mono };
    check("record_token_key.txt", &[("newest", token_key(None)), ("replaced", token_key(Some(2)))]);
    let outcome = Some(wire::Outcome { kind: Some(Outcome::Done(wire::Done { count: 1 })) });
    check_record("remembered", wire::Remembered { outcome, at_mono: 5 });
    let (repository, reference) = ("library/nginx".to_owned(), "v1".to_owned());
    check_record("acme", wire::AcmeRecord { version: 2, acme: acme() });
    check_record("pause", wire::Pause { until_mono: 5, pause_ms: 60_000, repository, reference });
    check_record(
        "event",
        wire::Event {
            id: id(1),
            kind: wire::EventKind::MountBlob.into(),
            at_wall: 2,
            at_mono: 3,
            repository: name(),
            digest: digest(4),
            media_type: "m".to_owned(),
            size: 5,
            tag: "v1".to_owned(),
            from: "team/base".to_owned(),
            request: request(),
        },
    );
    check_record("cursor", cursor());
    check_record("audit_mark", wire::AuditMark { line: 300, hash: bytes(7, 32), node: "a".to_owned(), at_wall: 4 });
}

#[test]
fn records_of_what_is_kept_keep_their_bytes() {
    let list = |text: &str| vec![text.to_owned()];
    let set = wire::TagSet { repositories: list("**"), tags: list("v*"), except: list("*-rc") };
    let keep = wire::KeepRules {
        immutable: vec![set.clone()],
        retention: vec![wire::RetentionRule {
            set: Some(set),
            last: 1,
            pushed_ms: 2,
            pulled_ms: 3,
            ..Default::default()
        }],
        quotas: vec![wire::Quota { namespace: name(), bytes: 300 }],
        undo_ms: 4,
        ignore_pulls: list("@scanners"),
    };
    let rules = vec![wire::PolicyRule { tags: list("*"), except: list("latest"), ..Default::default() }];
    check_record("keeping_policy", wire::Policy { keep: Some(keep), admitted: 5, rules, ..policy() });
    let keeping = wire::Keeping {
        since_mono: 1,
        uncounted: bytes(2, 3),
        tag_writes: 3,
        guarded_version: 4,
        undo_ms: 5,
        applied_mono: 6,
        admitted: 7,
        runs: 8,
        ..Default::default()
    };
    check_record("keeping_cluster", wire::Cluster { keeping: Some(keeping), ..Default::default() });
    check_record("keeping_repository", wire::Repository { tag_write: 1, ..Default::default() });
    check_record("usage", wire::Usage { bytes: 1, own_bytes: 2, pulled_wall: 3, ..Default::default() });
    check_record("keeping_link", wire::Link { uncounted: 1, held_mono: 2, admitted: true, ..Default::default() });
    check_record(
        "keeping_manifest",
        wire::Manifest {
            pulled_mono: 1,
            pulled_wall: 2,
            held_mono: 3,
            needed_mono: 4,
            uncounted: true,
            ..Default::default()
        },
    );
    let tag = wire::Tag { digest: digest(5), at_mono: 1, order: 2, spared_version: 3, ..Default::default() };
    check_record("keeping_trashed_tag", wire::TrashedTag { former: Some(tag.clone()), run: 4, ..Default::default() });
    check_record("tag_history", wire::TagHistory { former: vec![tag] });
    check_record(
        "run",
        wire::Run {
            policy_version: 1,
            began_wall: 2,
            began_mono: 3,
            last_mono: 4,
            tags: 5,
            images: 6,
            undone: true,
            restored: 8,
            ..Default::default()
        },
    );
}

#[test]
fn records_of_level_5_keep_their_bytes() {
    let by = "ann".to_owned();
    check_record(
        "running_source",
        wire::RunningSource { version: 1, by, references: 3, heard_mono: 4, heard_wall: 5, silence_ms: 6 },
    );
    let trashed = Some(wire::TrashedRepository { until_mono: 1, at_wall: 2 });
    check_record("trashed_repository", wire::Repository { trashed, admitted: true, ..Default::default() });
    let manifest = Some(wire::Manifest { alone_mono: Some(1), ..Default::default() });
    check_record("trashed_untagged", wire::Trashed { manifest, run: 2, ..Default::default() });
    let retention = vec![wire::RetentionRule { untagged_ms: 1, ..Default::default() }];
    let keep = Some(wire::KeepRules { retention, ..Default::default() });
    check_record(
        "confirmed_policy",
        wire::Policy { keep, confirmed: true, retention_version: 2, ..Default::default() },
    );
    let gc = Some(wire::Gc { resumed_mono: 1, tripped_policy: 2, ..Default::default() });
    let keeping = Some(wire::Keeping { confirmed: true, ..Default::default() });
    check_record("confirmed_cluster", wire::Cluster { gc, keeping, ..Default::default() });
    check_record("restored_repository", wire::Repository { restored: trashed, ..Default::default() });
    check_record("admitted_list", wire::CondemnedList { admitted: true, ..Default::default() });
    check_record("loose_link", wire::Link { loose: true, ..Default::default() });
    check_record("loose_usage", wire::Usage { loose_bytes: 1, own_loose_bytes: 2, ..Default::default() });
    check_record("untagged_run", wire::Run { untagged: 1, restored_untagged: 2, ..Default::default() });
}
