//! The commands of the log.

use super::*;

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
            time_unknown: false,
            foreign_layers: Vec::new(),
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
            pulls: Vec::new(),
            pullers: Vec::new(),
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
        Command::SpendForm(wire::SpendForm { form_id: id(6), refund: true }),
        Command::SetChecksums(wire::SetChecksums {
            segment_list: id(1),
            number: 2,
            key: segment().key,
            crcs: bytes(3, 8),
        }),
        Command::SetAcme(wire::SetAcme { version: 2, acme: acme() }),
        Command::SetPolicy(wire::SetPolicy { policy: Some(policy()) }),
        Command::SetRobot(wire::SetRobot { name: "ci".to_owned(), expected: bytes(1, 32), robot: Some(robot()) }),
        Command::RecordPastPulls(wire::RecordPastPulls {
            repository_id: bytes(1, 16),
            pulls: vec![wire::PastPull { digest: bytes(2, 33), at_wall: 3 }],
        }),
        Command::UseRobots(wire::UseRobots { names: vec!["ci".to_owned()], day: 20_000 }),
        Command::BeginLogin(wire::BeginLogin { id: Some(login_id()), login: Some(login()), ..Default::default() }),
        Command::RevokeLogins(wire::RevokeLogins { ids: vec![login_id()] }),
        Command::UpdateAccounts(wire::UpdateAccounts {
            updates: vec![wire::AccountUpdate {
                key: "id/a".to_owned(),
                revision: 2,
                mono: 3,
                standing: wire::Standing::SignedOut.into(),
                profile: Some(wire::Profile {
                    name: "ldap:ann".to_owned(),
                    display_name: "Ann".to_owned(),
                    groups: vec!["ldap:pay".to_owned()],
                    source: "5e".to_owned(),
                    password_stamp: "ac".to_owned(),
                    lookup: "ann".to_owned(),
                }),
                ends_logins: true,
            }],
        }),
        Command::BlockAccount(wire::BlockAccount { account: "ann".to_owned(), block: block() }),
        Command::ReleaseNames(wire::ReleaseNames { names: vec!["ldap:ann".to_owned()] }),
        Command::SetRefreshToken(wire::SetRefreshToken {
            may_be_spent: false,
            account_key: "id/a".to_owned(),
            expected_version: Some(2),
            token: bytes(3, 3),
            lease_ms: 4,
            removes: true,
        }),
        Command::ForgetLogins(wire::ForgetLogins { ids: vec![login_id()] }),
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
        Command::RecordSyncedTags(wire::RecordSyncedTags {
            rule: "west".to_owned(),
            repository: name(),
            changes: vec![wire::SyncedTagChange { tag: "v1".to_owned(), synced: Some(synced_tag()) }],
        }),
        Command::ReferenceForeignLayers(wire::ReferenceForeignLayers {
            from: digest(1),
            next: Some(digest(2)),
            manifests: vec![wire::ForeignLayers { repository_id: id(3), digest: digest(4), layers: vec![digest(5)] }],
        }),
        Command::UpdateReplication(wire::UpdateReplication {
            rule: "west".to_owned(),
            paused: Some(false),
            run: true,
            overwrite: true,
            delete: true,
        }),
        Command::RemoveTags(wire::RemoveTags {
            document_version: 0,
            policy_version: 3,
            repository: name(),
            tags: vec![wire::DueTag { name: "v1".to_owned(), order: 4, pulled_mono: 5 }],
        }),
        Command::UndoRun(wire::UndoRun { run: 2, after: bytes(1, 3) }),
        Command::Adopt(wire::Adopt { items: adopt_items(), session_id: id(1) }),
        Command::UpdateAdoption(wire::UpdateAdoption {
            step: Some(wire::update_adoption::Step::Report(adoption_report())),
        }),
        Command::RecordScanner(wire::RecordScanner { database_wall: 7 }),
        Command::RecordScan(wire::RecordScan {
            repository_id: id(1),
            digest: bytes(2, 33),
            scan: Some(scan()),
            findings: Some(findings()),
            news: String::new(),
        }),
        Command::RecordReport(wire::RecordReport {
            commit: Some(wire::CommitBlob { session_id: id(1), digest: bytes(3, 33), ..Default::default() }),
            summary: Some(findings()),
            terms: bytes(4, 8),
            result: Some(wire::RecordScan {
                findings: Some(findings_in_report()),
                news: "CVE-1".to_owned(),
                ..Default::default()
            }),
        }),
        Command::RecordBlock(wire::RecordBlock {
            repository_id: id(1),
            digest: bytes(2, 33),
            reason: "malware".to_owned(),
        }),
        Command::RemoveImages(wire::RemoveImages {
            document_version: 0,
            policy_version: 3,
            repository: name(),
            digests: vec![digest(4)],
        }),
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
        Command::SetNamespace(wire::SetNamespace {
            name: "pay".to_owned(),
            document: Some(wire::Policy { version: 2, ..Default::default() }),
            policy_version: 3,
            summary: "added bob".to_owned(),
        }),
        Command::SetWebhook(wire::SetWebhook {
            namespace: "pay".to_owned(),
            name: "chat".to_owned(),
            expected_id: id(1),
            target: webhook().target,
        }),
        Command::RecordDeliveries(wire::RecordDeliveries {
            namespace: "pay".to_owned(),
            name: "chat".to_owned(),
            id: id(1),
            cursor: 4,
            deliveries: webhook().deliveries,
        }),
        Command::UpdateStores(wire::UpdateStores { step: Some(wire::update_stores::Step::Report(second_store())) }),
        Command::UpdateStores(wire::UpdateStores { step: Some(wire::update_stores::Step::AskSwitch(2)) }),
        Command::UpdateStores(wire::UpdateStores { step: Some(wire::update_stores::Step::Switched(2)) }),
        Command::SetPairing(wire::SetPairing {
            pairing: Some(wire::Pairing {
                id: "west@0123abcd".to_owned(),
                version: 2,
                rule: "west".to_owned(),
                url: "https://west.test".to_owned(),
                peer: Some("0123abcd".to_owned()),
                repositories: vec![name()],
                role: wire::SiteRole::Asking.into(),
                epoch: 3,
                failover: true,
                asks_until_mono: 4,
                account: "robot:east".to_owned(),
                scope: vec!["**".to_owned()],
                heard_mono: 5,
                access_from: "cluster".to_owned(),
                access_to: "other".to_owned(),
                access_hash: vec![6].into(),
                ..Default::default()
            }),
            removes: true,
        }),
        Command::ReleaseCopies(wire::ReleaseCopies {
            pairing: "west".to_owned(),
            repository: name(),
            released: vec!["v1".to_owned()],
            kept: vec!["v2".to_owned()],
            spared: vec!["v3".to_owned()],
        }),
        Command::SetDescription(wire::SetDescription {
            repository: name(),
            description: Some(wire::Description { version: 1, text: "# App".to_owned() }),
        }),
        Command::MergeBlob(wire::MergeBlob {
            commit: Some(wire::CommitBlob { session_id: id(1), digest: digest(4), ..Default::default() }),
        }),
        Command::RestoreWithinQuotas(wire::RestoreWithinQuotas {
            needs: vec![wire::QuotaNeed { namespace: "team".to_owned(), limit: 9, needed: 4 }],
            restore: Some(wire::restore_within_quotas::Restore::UndoRun(wire::UndoRun { run: 2, after: bytes(1, 3) })),
        }),
        Command::PurgeImage(wire::PurgeImage { repository: name(), digest: digest(4), guard: None }),
        Command::EmptyTrash(wire::EmptyTrash {
            repository_id: id(1),
            until_wall: 2,
            manifests: vec![digest(3)],
            tags: vec!["v4".to_owned()],
            parts: vec![digest(5)],
            links: vec![digest(6)],
        }),
        Command::FreePurged(wire::FreePurged {
            links: vec![wire::HiddenLink { repository_id: id(1), digest: digest(2), lease: 3 }],
            lists: vec![wire::CondemnedId { at_mono: 4, segment_list: id(5) }],
            forget_before_mono: 6,
            ..Default::default()
        }),
        Command::PurgeManifests(wire::PurgeManifests {
            repository: name(),
            repository_id: id(1),
            images: vec![digest(2)],
            parts: vec![digest(3)],
            links: vec![digest(4)],
            guard: Some(wire::Guard { version: 5, ..Default::default() }),
            ignores_guard: true,
        }),
        Command::DeleteImage(wire::DeleteImage {
            repository: name(),
            digest: digest(2),
            guard: Some(wire::Guard { version: 5, ..Default::default() }),
            tags_version: Some("0123456789abcdef".to_owned()),
        }),
        Command::ScheduleSecondStorePurge(wire::ScheduleSecondStorePurge {
            purge: Some(wire::SecondStorePurge {
                blobs: vec![digest(1)],
                due_mono: 2,
                by: "ann".to_owned(),
                reason: "leak".to_owned(),
                delay_ms: 4,
            }),
            finished: vec![id(3)],
        }),
        Command::PurgeCached(wire::PurgeCached { until_mono: 1 }),
        Command::SetUsers(wire::SetUsers {
            skips_lookalikes: false,
            changes: vec![wire::UserChange {
                name: "ann".to_owned(),
                expected_hash: "old".to_owned(),
                user: Some(wire::LocalUser {
                    password_hash: "new".to_owned(),
                    is_initial: true,
                    created_wall: 1,
                    changed_wall: 2,
                }),
                block: Some(wire::AccountBlock { at_wall: 3, reason: "removed".to_owned() }),
            }],
        }),
        Command::UpdateRobot(wire::UpdateRobot {
            change: Some(wire::SetRobot { name: "ci".to_owned(), expected: id(1), robot: None }),
            expected_allow: vec!["pay/**:pull".to_owned()],
        }),
        Command::WarnOfExpiry(wire::WarnOfExpiry {
            robot: "pay/ci".to_owned(),
            secret_hash: id(1),
            detail: "soon".to_owned(),
        }),
        Command::ChangeTogether(wire::ChangeTogether { steps: steps() }),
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
            Command::MergeBlob(_) => "merge_blob",
            Command::RestoreWithinQuotas(_) => "restore_within_quotas",
            Command::PurgeImage(_) => "purge_image",
            Command::EmptyTrash(_) => "empty_trash",
            Command::FreePurged(_) => "free_purged",
            Command::DeleteImage(_) => "delete_image",
            Command::PurgeManifests(_) => "purge_manifests",
            Command::ScheduleSecondStorePurge(_) => "schedule_second_store_purge",
            Command::PurgeCached(_) => "purge_cached",
            Command::SetUsers(_) => "set_users",
            Command::UpdateRobot(_) => "update_robot",
            Command::ChangeTogether(_) => "change_together",
            Command::WarnOfExpiry(_) => "warn_of_expiry",
            Command::ReferenceForeignLayers(_) => "reference_foreign_layers",
            Command::RecordSyncedTags(_) => "record_synced_tags",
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
            Command::SpendForm(_) => "spend_form",
            Command::SetChecksums(_) => "set_checksums",
            Command::SetAcme(_) => "set_acme",
            Command::MarkAudit(_) => "mark_audit",
            Command::SetPolicy(_) => "set_policy",
            Command::SetRobot(_) => "set_robot",
            Command::RecordPastPulls(_) => "record_past_pulls",
            Command::UseRobots(_) => "use_robots",
            Command::BeginLogin(_) => "begin_login",
            Command::RevokeLogins(_) => "revoke_logins",
            Command::ReviewPeople(_) => "review_people",
            Command::UpdateAccounts(_) => "update_accounts",
            Command::BlockAccount(_) => "block_account",
            Command::ReleaseNames(_) => "release_names",
            Command::SetRefreshToken(_) => "set_refresh_token",
            Command::ForgetLogins(_) => "forget_logins",
            Command::SaveReplication(_) => "save_replication",
            Command::UpdateReplication(_) => "steer_replication",
            Command::RemoveTags(_) => "remove_tags",
            Command::UndoRun(_) => "undo_run",
            Command::Adopt(_) => "adopt",
            Command::SetNamespace(_) => "set_namespace",
            Command::SetWebhook(_) => "set_webhook",
            Command::RecordDeliveries(_) => "note_deliveries",
            Command::SetPairing(_) => "set_pairing",
            Command::ReleaseCopies(_) => "release_copies",
            Command::UpdateStores(steer) => match steer.step {
                Some(wire::update_stores::Step::AskSwitch(_)) => "steer_stores_ask_switch",
                Some(wire::update_stores::Step::Switched(_)) => "steer_stores_switched",
                _ => "steer_stores_report",
            },
            Command::SetDescription(_) => "set_description",
            Command::UpdateAdoption(_) => "steer_adoption",
            Command::RecordScanner(_) => "hear_scanner",
            Command::RecordScan(_) => "record_scan",
            Command::RecordReport(_) => "record_report",
            Command::RecordBlock(_) => "note_block",
            Command::RemoveImages(_) => "remove_images",
            Command::TrashRepository(_) => "trash_repository",
            Command::UndeleteRepository(_) => "undelete_repository",
            Command::ReportRunning(_) => "report_running",
        };
        (name, command)
    };
    all.into_iter().map(named).collect()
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
    let sign_in = Command::BeginLogin(wire::BeginLogin {
        id: Some(login_id()),
        login: Some(page),
        person: Some(person()),
        ..Default::default()
    });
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
    use wire::update_adoption::Step;
    let steps = [Step::Begin, Step::Repeat, Step::Commit, Step::Cleaned];
    let steps = steps.map(|step| operation(Command::UpdateAdoption(wire::UpdateAdoption { step: Some(step(true)) })));
    batches.push(("steps_of_adoption", wire::Batch { operations: steps.into() }));
    let bases = vec![wire::AdoptBase { link: "link".to_owned(), digest: Some(digest(5)) }];
    let rebase = Command::UpdateAdoption(wire::UpdateAdoption { step: Some(Step::Rebase(wire::AdoptBases { bases })) });
    batches.push(("rebase_of_adoption", wire::Batch { operations: vec![operation(rebase)] }));
    let with_account = Command::BeginLogin(wire::BeginLogin { account_key: "id/a".to_owned(), ..Default::default() });
    batches.push(("with_account", wire::Batch { operations: vec![operation(with_account)] }));
    let windows = Command::PutManifest(wire::PutManifest { foreign_layers: vec![digest(5)], ..Default::default() });
    batches.push(("with_foreign_layers", wire::Batch { operations: vec![operation(windows)] }));
    let undated = Command::PutManifest(wire::PutManifest { time_unknown: true, ..Default::default() });
    batches.push(("with_unknown_time", wire::Batch { operations: vec![operation(undated)] }));
    check("commands.txt", &batches);
}

fn steps() -> Vec<wire::ChangeStep> {
    use wire::change_step::Kind;
    let remote = wire::Remote { revision: 1, settings: "{}".to_owned(), password: id(1) };
    let rename = wire::Rename { from: "a".to_owned(), to: "b".to_owned(), forward_ms: 3 };
    let kinds = [
        Kind::SetPolicy(wire::SetPolicy::default()),
        Kind::SetNamespace(wire::SetNamespace::default()),
        Kind::SetRobot(wire::SetRobot {
            robot: Some(wire::Robot { of_namespace: true, ..Default::default() }),
            ..Default::default()
        }),
        Kind::UpdateRobot(wire::UpdateRobot::default()),
        Kind::SetWebhook(wire::SetWebhook::default()),
        Kind::SetRemote(wire::SetRemote {
            kind: 1,
            name: "west".to_owned(),
            expected_revision: 2,
            remote: Some(remote),
        }),
        Kind::SetManagedSettings(wire::ManagedSettings {
            source: "Git".to_owned(),
            namespaces: vec!["pay".to_owned()],
        }),
        Kind::RenameRepository(rename.clone()),
        Kind::RenameNamespace(rename),
    ];
    kinds.map(|kind| wire::ChangeStep { kind: Some(kind) }).into()
}
