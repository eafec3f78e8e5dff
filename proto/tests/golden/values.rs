//! Values that commands, outcomes and records share.

use super::*;

pub fn bytes(n: u8, length: usize) -> Bytes {
    Bytes::from(vec![n; length])
}

pub fn id(n: u8) -> Bytes {
    bytes(n, 16)
}

pub fn digest(n: u8) -> Bytes {
    [[1].as_slice(), &[n; 32]].concat().into()
}

pub fn name() -> String {
    "team/app".to_owned()
}

pub fn segment() -> wire::Segment {
    wire::Segment { key: "c/i/1/ab/session-boot-0".to_owned(), length: 1 << 33, ..wire::Segment::default() }
}

pub fn delays() -> wire::GcDelays {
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

pub fn acme() -> Option<wire::Acme> {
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

pub fn event_settings() -> wire::EventSettings {
    wire::EventSettings { on: true, keep_ms: 86_400_000, bytes_max: 256 << 20 }
}

pub fn cursor() -> wire::Cursor {
    wire::Cursor { until: 300, also: vec![302, 305] }
}

pub fn actor() -> Option<wire::Actor> {
    Some(wire::Actor { kind: wire::ActorKind::User.into(), name: "ann".to_owned() })
}

pub fn request() -> Option<wire::RequestInfo> {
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

pub fn policy() -> wire::Policy {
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

pub fn adopt_items() -> Vec<wire::AdoptItem> {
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

pub fn adoption_report() -> wire::AdoptionReport {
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

pub fn robot() -> wire::Robot {
    wire::Robot {
        allow: vec!["pay/**:pull".to_owned()],
        secret: Some(wire::RobotSecret { hash: bytes(2, 32), until_mono: None, ..Default::default() }),
        former: Some(wire::RobotSecret { hash: bytes(1, 32), until_mono: Some(300), ..Default::default() }),
        life_ms: 4,
        created_wall: 5,
        created_by: "ann".to_owned(),
        used_day: 7,
        team: None,
        of_namespace: false,
    }
}

pub fn login_id() -> wire::LoginId {
    wire::LoginId { random: id(6), until_mono: 300 }
}

pub fn login() -> wire::Login {
    let (name, groups, source) = ("ci:job".to_owned(), vec!["ci:acme/app".to_owned()], "5e".to_owned());
    wire::Login {
        hash: bytes(1, 32),
        name,
        groups,
        source,
        began_wall: 5,
        era: 6,
        revoked: true,
        kind: 0,
        manages: false,
    }
}

pub fn task_change() -> wire::TaskChange {
    let (state, reason) = (wire::TaskState::Held.into(), "newer".to_owned());
    let task = wire::Task {
        state,
        since_mono: 2,
        deleted_wall: Some(3),
        bulk: true,
        confirmed: true,
        reason,
        pushed_wall: None,
        pulled_wall: None,
    };
    wire::TaskChange { repository: name(), item: "v1".to_owned(), task: Some(task) }
}

pub fn replication() -> wire::Replication {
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
        ..Default::default()
    };
    wire::Replication { version: 1, progress: Some(progress), orders }
}

pub fn scan() -> wire::Scan {
    let (counts, failure) = (vec![1, 2, 3, 4, 5], "timeout".to_owned());
    wire::Scan {
        version: 1,
        at_wall: 2,
        database_wall: 3,
        counts,
        failure,
        failures: 6,
        retry_mono: 7,
        ..Default::default()
    }
}

pub fn findings() -> wire::Findings {
    let [id, package, installed, fixed] = ["CVE-2099-0001", "openssl", "3.0", "3.1"].map(str::to_owned);
    let (since_mono, fixable_mono) = (vec![0, 5], Some(6));
    wire::Findings {
        worst: vec![wire::Finding { id, package, installed, fixed, since_mono, fixable_mono, seen_wall: 7, more: 8 }],
        ..Default::default()
    }
}

pub fn trust_rules() -> wire::TrustRules {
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
        ..Default::default()
    };
    let (finding, reason) = ("CVE-2099-0001".to_owned(), "not reachable".to_owned());
    wire::TrustRules {
        keys: vec![wire::SigningKey { name: "release".to_owned(), der: bytes(1, 4), keyless: None }],
        rules: vec![rule],
        exceptions: vec![wire::TrustException {
            repositories: list("prod/api"),
            finding,
            until_wall: 3,
            reason,
            ..Default::default()
        }],
        ..Default::default()
    }
}

pub fn findings_in_report() -> wire::Findings {
    let late = vec![wire::LateFinding { position: 1, since_mono: vec![0, 2], fixable_mono: Some(3), seen_wall: 4 }];
    wire::Findings {
        worst: Vec::new(),
        report: bytes(3, 33),
        first_wall: 5,
        late,
        scope: vec!["**".to_owned()],
        has_other_scanner: true,
        clock_offset_ms: 0,
    }
}

pub fn trust_rules_of_level_5() -> wire::TrustRules {
    let [root, issuer, identity] = ["public", "https://sso.test", "*@example.com"].map(str::to_owned);
    wire::TrustRules {
        roots: vec![wire::TrustedRoot { name: root.clone(), json: "{}".into() }],
        keys: vec![wire::SigningKey {
            keyless: Some(wire::KeylessSigner { root, issuer, identity, ..Default::default() }),
            ..Default::default()
        }],
        rules: vec![
            wire::TrustRule { blocks_uncovered: true, ..Default::default() },
            wire::TrustRule { blocks_end_of_life: true, ..Default::default() },
        ],
        exceptions: vec![wire::TrustException { digest: bytes(1, 33), ..Default::default() }],
        blocked: vec![wire::BlockedDigest { digest: bytes(2, 33), reason: "malware".to_owned() }],
    }
}

pub fn person() -> wire::Person {
    wire::Person {
        groups: vec!["ldap:pay".to_owned()],
        source: "5e".to_owned(),
        account: "ac".to_owned(),
        lookup: "ann".to_owned(),
        confirmed_mono: 100,
        standing: wire::Standing::Replaced.into(),
        logins: vec![login_id()],
        ..Default::default()
    }
}

pub fn committed() -> wire::BlobCommitted {
    wire::BlobCommitted { digest: digest(4), size: 300 }
}

pub fn ended() -> wire::Ended {
    wire::Ended { repository: name(), result: Some(End::Committed(committed())), at_mono: 77 }
}

pub fn block() -> Option<wire::AccountBlock> {
    Some(wire::AccountBlock { at_wall: 1, reason: "left".to_owned() })
}

pub fn webhook() -> wire::Webhook {
    let target = wire::WebhookTarget {
        id: id(2),
        origin: "https://chat.test".to_owned(),
        url: "https://chat.test/a".into(),
        authorization: "Bearer b".into(),
        chat: true,
        harbor_format: None,
        added_by: "ann".to_owned(),
        events: vec!["push".to_owned()],
    };
    let delivery = wire::Delivery { at_wall: 5, event: "push".to_owned(), accepted: true, result: "200".to_owned() };
    wire::Webhook { target: Some(target), cursor: 4, deliveries: vec![delivery] }
}

pub fn second_store() -> wire::SecondStore {
    wire::SecondStore { id: 7, is_whole: true, copied_bytes: 300, switch_until_mono: 4 }
}

pub fn synced_tag() -> wire::SyncedTag {
    wire::SyncedTag { source_digest: digest(1), target_digest: digest(2), source_wall: Some(3) }
}
