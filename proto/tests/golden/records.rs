//! The records of the state.

use super::*;

#[test]
fn records_keep_their_bytes() {
    let (cluster_id, incarnation, token) = ("c".to_owned(), "i".to_owned(), "t".to_owned());
    let store = wire::Store { cluster_id, incarnation, token, marked: true, ..Default::default() };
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
    let access = Some(wire::Access { policy_version: 1, robots: 2, logins: 3, era: 4, ..Default::default() });
    check_record("cluster_with_access", wire::Cluster { access, ..cluster.clone() });
    let adoption = Some(wire::Adoption { wanted: 2, done: 1, deletes: true, committed_mono: Some(3), owns_tree: true });
    check_record("adopting_cluster", wire::Cluster { adoption, ..cluster.clone() });
    let switched = cluster.store.clone().map(|store| wire::Store { generation: 2, ..store });
    check_record(
        "cluster_with_second_store",
        wire::Cluster { store: switched, second_store: Some(second_store()), ..cluster.clone() },
    );
    check_record("policy", policy());
    check_record("robot", robot());
    check_record("login", login());
    check_record("person", person());
    check_record("replication", replication());
    check_record("scan", scan());
    check_record("findings", findings());
    check_record("findings_in_report", findings_in_report());
    let rates = vec![wire::RateRule { users: vec!["ann".to_owned()], requests: 2, period_ms: 1_000 }];
    check_record("policy_with_rates", wire::Policy { rates, ..Default::default() });
    check_record("cluster_without_locations", wire::Cluster { unlocated: bytes(0x21, 1), ..Default::default() });
    check_record("report", wire::Report { results: 2 });
    check_record(
        "uncovered_scan",
        wire::Scan { system: "fedora 40".to_owned(), coverage: wire::Coverage::Uncovered.into(), ..scan() },
    );
    check_record("trust_rules_of_level_5", trust_rules_of_level_5());
    check_record(
        "block_event",
        wire::Event { kind: wire::EventKind::BlockImage.into(), detail: "malware".to_owned(), ..Default::default() },
    );
    check_record("trust_policy", wire::Policy { trust: Some(trust_rules()), ..Default::default() });
    let scanning = Some(wire::Scanning { heard_mono: 1, database_wall: 2 });
    check_record("scanned_cluster", wire::Cluster { scanning, ..Default::default() });
    check_record("copied_tag", wire::Tag { copied: true, ..Default::default() });
    let released_by = vec!["west".to_owned()];
    check_record("released_tag", wire::Tag { released_by: released_by.clone(), ..Default::default() });
    check_record("released_manifest", wire::Manifest { released_by, pulled_elsewhere: true, ..Default::default() });
    check_record("paired_cluster", wire::Cluster { tombstones: 1, origin: "first".to_owned(), ..Default::default() });
    check_record(
        "tombstone",
        wire::Tombstone { number: 1, digest: digest(5), at_wall: 2, automatic: true, followed: true },
    );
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
            detail: String::new(),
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
    let set = wire::TagSet { repositories: list("**"), tags: list("v*"), except: list("*-rc"), ..Default::default() };
    let keep = wire::KeepRules {
        immutable: vec![set.clone()],
        retention: vec![wire::RetentionRule {
            counts: None,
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
    let retention = wire::RetentionState {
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
    check_record("keeping_cluster", wire::Cluster { retention: Some(retention), ..Default::default() });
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
    check_record("trashed_part", wire::Trashed { is_part: true, ..Default::default() });
    check_record("trashed_untagged", wire::Trashed { manifest, run: 2, ..Default::default() });
    let retention = vec![wire::RetentionRule { untagged_ms: 1, ..Default::default() }];
    let keep = Some(wire::KeepRules { retention, ..Default::default() });
    check_record(
        "confirmed_policy",
        wire::Policy { keep, confirmed: true, retention_version: 2, ..Default::default() },
    );
    let gc = Some(wire::Gc { resumed_mono: 1, tripped_policy: 2, ..Default::default() });
    let retention = Some(wire::RetentionState { confirmed: true, ..Default::default() });
    check_record("confirmed_cluster", wire::Cluster { gc, retention, ..Default::default() });
    check_record("restored_repository", wire::Repository { restored: trashed, ..Default::default() });
    check_record("admitted_list", wire::CondemnedList { admitted: true, ..Default::default() });
    check_record("loose_link", wire::Link { loose: true, ..Default::default() });
    check_record("loose_usage", wire::Usage { loose_bytes: 1, own_loose_bytes: 2, ..Default::default() });
    check_record("untagged_run", wire::Run { untagged: 1, restored_untagged: 2, ..Default::default() });
}

#[test]
fn records_of_accounts_and_teams_keep_their_bytes() {
    let list = |text: &str| vec![text.to_owned()];
    check_record(
        "account",
        wire::Person {
            name: "ldap:anna".to_owned(),
            names: list("ldap:ann"),
            display_name: "Ann".to_owned(),
            password_stamp: "ad".to_owned(),
            revision: 13,
            block: block(),
            generation: 15,
            ..person()
        },
    );
    check_record(
        "refresh_token",
        wire::RefreshToken { token: bytes(1, 3), version: 2, leased_until_mono: 3, may_be_spent: false },
    );
    check_record("unanswered_refresh_token", wire::RefreshToken { may_be_spent: true, ..Default::default() });
    check_record("access_with_accounts", wire::Access { revision: 5, names: 6, ..Default::default() });
    check_record("managing_login", wire::Login { manages: true, ..login() });
    check_record("policy_for_robots", wire::Policy { secret_life_ms: 11, ..Default::default() });
    let team = Some(wire::Team { groups: list("team-pay"), users: list("ann"), repositories: list("pay/**") });
    let receiver = Some(wire::Receiver { name: "ann".to_owned(), account_key: "id/a".to_owned(), at_wall: 3 });
    let secret = Some(wire::RobotSecret { receiver, ..Default::default() });
    check_record("forward", wire::Forward { to: "pay/".to_owned(), until_mono: 2 });
    check_record("last_pull", wire::LastPull { at_wall: 1 });
    check_record("cluster_with_remotes", wire::Cluster { last_pulls: 1, remotes_revision: 2, ..Default::default() });
    check_record("cluster_with_spent_forms", wire::Cluster { spent_forms: 1, ..Default::default() });
    check_record("spent_form", wire::SpentForm { at_mono: 300 });
    let pull = wire::PullBy { manifest: Some(wire::LinkId::default()), account: "ann".to_owned(), at_wall: 3 };
    check_record("use_with_pullers", wire::UseManifests { pullers: vec![pull], ..Default::default() });
    check_record("robot_of_team", wire::Robot { team, secret, ..robot() });
}

#[test]
fn records_of_namespaces_keep_their_bytes() {
    let namespaces = wire::Namespaces { revision: 1, documents: 2, retention_rules: 3, webhooks: 4, events: 5 };
    check_record("cluster_with_namespaces", wire::Cluster { namespaces: Some(namespaces), ..Default::default() });
    check_record(
        "namespace",
        wire::Namespace {
            version: 1,
            revision: 2,
            applied_mono: 3,
            guarded_version: 1,
            retention_rules: 4,
            run: 5,
            ..Default::default()
        },
    );
    check_record(
        "deleted_namespace",
        wire::Namespace { deleted: true, first_run: 1, first_tag_write: 2, ..Default::default() },
    );
    let signer =
        wire::KeylessSigner { source_repository: "a".to_owned(), source_ref: "b".to_owned(), ..Default::default() };
    check_record("signer_with_source", signer);
    check_record("policy_with_contact", wire::Policy { contact: "#pay".to_owned(), ..Default::default() });
    check_record("usage_day", wire::UsageDay { pushes: 1, pulls: 2, growth: -3, stored_bytes: 4 });
    let by = Some(wire::Actor { kind: wire::ActorKind::User.into(), name: "ann".to_owned() });
    check_record("policy_version", wire::PolicyVersion { text: "a".to_owned(), applied_wall: 1, by });
    let counts = Some(wire::KeptCounts { tags: 1, images: 2, pulled_images: 3, whole_images: false });
    check_record("tag_of_unknown_time", wire::Tag { time_unknown: true, ..Default::default() });
    check_record("task_with_pull", wire::Task { pulled_wall: Some(1), ..Default::default() });
    check_record("imported_secret", wire::RobotSecret { salt: "a".to_owned(), ..Default::default() });
    check_record("whole_images", wire::KeptCounts { whole_images: true, ..Default::default() });
    check_record("rule_for_images", wire::RetentionRule { last: u64::MAX, counts, ..Default::default() });
    let owners = vec!["ldap:ann".to_owned()];
    let suspension = wire::Suspension { namespace: "pay".to_owned(), epoch: 1, former_owners: owners.clone() };
    check_record("policy_with_suspension", wire::Policy { suspensions: vec![suspension], ..Default::default() });
    let assignment = wire::Assignment {
        owners,
        quota_bytes: 1,
        epoch: 4,
        team_epoch: 3,
        history_epoch: 2,
        deleted: true,
        deletion_wall: 5,
    };
    check_record("assigned_document", wire::Policy { assignment: Some(assignment), ..Default::default() });
    let owners = wire::OwnerLimits { public: true, exceptions: true, webhooks: vec!["chat.test".to_owned()] };
    check_record(
        "policy_with_owners",
        wire::Policy {
            admins: vec!["ldap:ann".to_owned()],
            auditors: vec!["ldap:bob".to_owned()],
            owners: Some(owners),
            ..Default::default()
        },
    );
    check_record("policy_for_digest_tags", wire::Policy { retention_matches_digest_tags: true, ..Default::default() });
    check_record("foreign_layers", wire::Manifest { foreign_layers: vec![digest(5)], ..Default::default() });
    check_record("foreign_layer_scan", wire::Cluster { foreign_layer_scan: Some(digest(5)), ..Default::default() });
    check_record("synced_tag", synced_tag());
    check_record("webhook", webhook());
    check_record("description", wire::Description { version: 1, text: "# App".to_owned() });
}

#[test]
fn records_of_purge_plans_keep_their_bytes() {
    use wire::removed::Content;
    let removed = |content| wire::Removed { digest: digest(1), at_mono: 2, content: Some(content) };
    let manifest =
        wire::RemovedManifest { repository: name(), blobs: vec![digest(3)], parts: vec![digest(4)], is_purged: true };
    check_record("removed_manifest", removed(Content::Manifest(manifest)));
    check_record(
        "removed_copy",
        removed(Content::Copy(wire::RemovedCopy { segment_list: id(3), objects: vec![segment()] })),
    );
    let attachment = wire::RemovedAttachment { repository: name(), digest: digest(3) };
    check_record("removed_attachment", removed(Content::Attachment(attachment)));
    check_record("purged_blob", wire::Purged { blob: digest(1), has_recorded_parts: true, ..Default::default() });
    check_record("held_part", wire::Manifest { awaits_index_mono: 1, rollback_mono: 2, ..Default::default() });
    check_record(
        "cluster_with_removals",
        wire::Cluster { unindexed_trash: id(1), removed: 2, removed_since_mono: 3, ..Default::default() },
    );
    check_record(
        "freeing_of_removed_blobs",
        wire::FreePurged { blobs: vec![digest(1)], forget_removed_before_mono: 2, ..Default::default() },
    );
}
