//! The decisions of a rule, from tables, on a source and a target in memory.

use super::{
    decision::{self, KEPT, NEWER, OTHER_REMOVED, REMOVED, SURPLUS, SURPLUS_IMAGE, SURPLUS_SIGNATURE},
    link::{Course, End, Link, Pairings},
    sync::Outcome,
};
use crate::replication::selection::Selection as _;
use crate::{
    auth::{Access, Grant},
    registry::{NewManifest, Registry, Settings},
    replication::sites::Sites,
};
use flotilla_base::{
    config::{self, ReplicationRule},
    lifecycle::Lifecycle,
};
use flotilla_blobstore::memory::Memory;
use flotilla_client::registry::digest_of;
use flotilla_metadata::{
    Command, MetadataStore as _,
    local::LocalStore,
    state::{MemoryTables, change_cluster, invariants},
};
use flotilla_proto::{
    metadata::{FEATURE_LEVEL, UNKNOWN_PUSH_TIME},
    oci::{ManifestKind, Reference, RepositoryName, Tag},
    wire::{
        metadata::{self as wire, SiteRole},
        site::{AccessCopy, GetAccess, request::Kind},
    },
};
use serde_json::json;
use std::{collections::BTreeSet, sync::Arc};

const IMAGES: [&str; 3] = ["A", "B", "sig"];

fn rule(keys: &str) -> ReplicationRule {
    let yaml = format!("{{storage: filesystem, replication: {{rules: [{{name: r, repositories: app, {keys}}}]}}}}");
    config::from_yaml(&yaml, []).unwrap().config.replication.remove(0)
}

fn app() -> RepositoryName {
    "app".parse().unwrap()
}

/// `sig` is attached to `A`.
fn body(image: &str) -> String {
    let kind = ManifestKind::OciIndex.as_str();
    let mut index = json!({"schemaVersion": 2, "mediaType": kind, "manifests": [], "annotations": {"name": image}});
    if image == "sig" {
        index["subject"] = json!({"mediaType": kind, "digest": reference("A").to_string(), "size": body("A").len()});
    }
    index.to_string()
}

fn reference(name: &str) -> Reference {
    if IMAGES.contains(&name) { Reference::Digest(digest_of(body(name).as_bytes())) } else { name.parse().unwrap() }
}

struct Side {
    store: Arc<LocalStore>,
    registry: Registry,
    pairing: wire::Pairing,
    backup: MemoryTables,
}

impl Side {
    fn new(role: SiteRole) -> Self {
        Self::at_level(role, FEATURE_LEVEL)
    }

    fn at_level(role: SiteRole, level: u32) -> Self {
        let store = Arc::new(LocalStore::at_level(level));
        let pairing = wire::Pairing {
            id: "r".to_owned(),
            url: "http://other.test".to_owned(),
            peer: Some("other".to_owned()),
            repositories: vec!["app".to_owned()],
            role: role.into(),
            ..Default::default()
        };
        store.apply(Command::SetPairing(wire::SetPairing { pairing: Some(pairing.clone()), removes: false })).unwrap();
        let registry = Registry::new(
            store.clone(),
            Arc::new(Memory::new()),
            Lifecycle::new(),
            Settings { delete: true, ..Settings::default() },
        );
        Self { backup: (*store.snapshot()).clone(), store, registry, pairing }
    }

    /// `v1=A` and `sig` push, `v1~A` has no push time, `-v1` deletes, `+v1` undeletes, and `?A` pulls.
    async fn take(&mut self, step: &str) {
        let registry = &self.registry;
        match step.split_at(1) {
            _ if step == "backup" => self.backup = (*self.store.snapshot()).clone(),
            _ if step == "restore" => self.store.corrupt(|tables| *tables = self.backup.clone()),
            ("-", "app") => registry.delete_repository(&Grant::of_operator(app(), None)).await.unwrap(),
            ("-", name) => {
                registry.delete(&Grant::of_operator(app(), None), &reference(name).into(), None).await.unwrap()
            }
            ("+", name) => {
                _ = registry.undelete(&Grant::of_operator(app(), None), &reference(name).into()).await.unwrap()
            }
            ("?", name) => {
                registry.pulls().note(&Grant::of_operator(app(), None), digest_of(body(name).as_bytes()));
                registry.pulls().record(registry, None).await.unwrap();
            }
            _ => {
                let (name, image) = step.split_once(['=', '~']).unwrap_or((step, step));
                let new = NewManifest {
                    reference: &reference(name),
                    tags: Vec::new(),
                    content_type: Some(ManifestKind::OciIndex.as_str()),
                    body: body(image).into(),
                    condition: None,
                    pushed: step.contains('~').then_some(UNKNOWN_PUSH_TIME.into()),
                };
                registry.put_manifest(&Grant::of_operator(app(), None), new).await.unwrap();
            }
        }
    }

    /// Its tags and images. Those in brackets are left to its own retention.
    async fn content(&self) -> String {
        assert_eq!(invariants::violations(self.store.view().unwrap().tables()).unwrap(), [""; 0]);
        let end = End::local(&Sites::new(self.registry.clone()), &rule("to: 'http://other.test'"), &self.pairing);
        let mut words = Vec::new();
        for name in ["v1", "dev"].into_iter().chain(IMAGES) {
            let Some(content) = end.place(&app()).unwrap().item(&reference(name)).await.unwrap().0.content else {
                continue;
            };
            let image = IMAGES
                .into_iter()
                .find(|image| digest_of(body(image).as_bytes()).to_bytes() == content.digest)
                .unwrap();
            let sign = if content.time_unknown { '~' } else { '=' };
            let word = if image == name { name.to_owned() } else { format!("{name}{sign}{image}") };
            words.push(if content.released { format!("({word})") } else { word });
        }
        words.join(" ")
    }
}

/// Compares and copies until nothing changes. Returns the reasons of the differences that are left.
async fn replicate(course: &Course, step: &str) -> BTreeSet<String> {
    let pair = course.pair(&app()).unwrap();
    for _ in 0..6 {
        let mut reasons = BTreeSet::new();
        let mut has_changed = false;
        for (reference, mut task) in pair.compare_sites().await.unwrap() {
            task.confirmed |= step == "overwrite";
            match pair.sync(&reference, &task, step == "limited").await.unwrap() {
                Outcome::Held(reason) => _ = reasons.insert(reason),
                Outcome::Reported(reason) => _ = reasons.insert(reason.to_owned()),
                Outcome::Deferred(_) => _ = reasons.insert("stopped".to_owned()),
                Outcome::Done | Outcome::Deleted => has_changed = true,
            }
        }
        if !has_changed {
            return reasons;
        }
    }
    panic!("the rule does not come to rest");
}

#[tokio::test]
async fn the_replica_has_what_its_home_keeps() {
    const DELETES: &str = "deletes: true";
    const FAILOVER: &str = "failover: true";
    let newer = format!("{NEWER} (source {}, target {})", reference("A"), reference("B"));
    // The keys of the rule; the steps, with `>` at the target; the content of the target; the reasons of the differences.
    let table: &[(&str, &str, &str, &[&str])] = &[
        ("", "v1=A v1=B sig sync", "v1=B A B sig", &[]),
        ("tags: ['v*']", "v1=A v1=B sig dev=B sync", "v1=B A B sig", &[]),
        ("except: [dev]", "v1=A dev=B sync", "v1=A A", &[]),
        ("", "v1~A dev=A sync", "v1~A dev=A A", &[]),
        ("", "v1~A sync v1=A sync", "v1=A A", &[]),
        ("", "v1=A sync -A sync", "(v1=A) (A)", &[SURPLUS]),
        ("", "v1=A sync -A sync +A sync", "v1=A A", &[]),
        ("", "v1=A >dev=B sync", "v1=A (dev=B) A (B)", &[SURPLUS]),
        ("", "v1=A sig sync -sig sync", "v1=A A (sig)", &[SURPLUS_SIGNATURE]),
        ("overwrite: false", "v1=A sync v1=B sync", "v1=A A B", &[KEPT]),
        ("", "v1=A >v1=B sync", "v1=B A (B)", &[&newer]),
        ("", "v1=A >v1=B overwrite", "v1=A A (B)", &[]),
        (DELETES, "v1=A dev=B sync -A sync", "dev=B B", &[]),
        (DELETES, "v1=A sig sync -app sync", "", &[]),
        (DELETES, "v1=A sync -A sync +A sync", "v1=A A", &[]),
        (DELETES, "v1=A sync -v1 >v1=B sync", "(v1=B) A (B)", &[SURPLUS]),
        (DELETES, "v1=A sync >v1=B -v1 sync", "(v1=B) A (B)", &[OTHER_REMOVED]),
        (DELETES, "v1=A sync >v1=B -v1 sync overwrite", "A (B)", &[]),
        (DELETES, "v1=A sync v1=B -v1 sync", "A B", &[]),
        (DELETES, "v1=A dev=B sig sync -dev -sig limited", "v1=A dev=B A B", &["stopped"]),
        (DELETES, "v1=A sig sync -app limited", "v1=A (A) (sig)", &["stopped"]),
        (DELETES, "v1=A sig sync backup -sig sync restore sync", "v1=A A", &[REMOVED]),
        (DELETES, "v1=A sig sync backup -sig sync restore dev=A sync", "v1=A dev=A A", &[REMOVED]),
        (DELETES, "v1=A sig sync backup -sig sync restore overwrite", "v1=A A sig", &[]),
        (DELETES, "v1=A sig sync >backup -sig sync >restore sync", "v1=A A", &[]),
        (DELETES, "v1=A sync -v1 sync backup +v1 sync restore sync", "(v1=A) A", &[SURPLUS]),
        (DELETES, "v1=A sync >-v1 sync v1=A sync", "v1=A A", &[]),
        (DELETES, "backup v1=A sync restore sync", "(v1=A) (A)", &[SURPLUS]),
        (FAILOVER, "v1=A backup B sync restore sync", "v1=A A B", &[SURPLUS_IMAGE]),
        (FAILOVER, "v1=A backup B sync restore >?B sync", "v1=A A B", &[]),
        (FAILOVER, "v1=A B sync >?B -B sync", "v1=A A", &[]),
        (FAILOVER, "v1=A backup sig sync restore sync", "v1=A A sig", &[SURPLUS_SIGNATURE]),
        (FAILOVER, "v1=A backup sig sync restore overwrite", "v1=A A", &[]),
    ];
    for (keys, steps, content, reasons) in table {
        let mut source = Side::new(SiteRole::Home);
        let mut target = Side::new(SiteRole::Replica);
        let link = Arc::new(
            Link::open(
                rule(&format!("to: 'http://other.test', {keys}")),
                Sites::new(source.registry.clone()),
                String::new(),
            )
            .unwrap(),
        );
        let pairings = Pairings { own: source.pairing.clone(), theirs: target.pairing.clone(), refusal: None };
        let course = Course {
            target: End::local(&Sites::new(target.registry.clone()), &rule("to: 'http://other.test'"), &target.pairing),
            ..link.course(pairings, 0).unwrap()
        };
        let mut left = BTreeSet::new();
        for (wall, step) in (1 << 42..).zip(steps.split(' ')) {
            for side in [&source, &target] {
                side.store.corrupt(|tables| change_cluster(tables, |cluster| cluster.wall = wall).unwrap());
            }
            match step.strip_prefix('>') {
                Some(step) => target.take(step).await,
                None if ["sync", "limited", "overwrite"].contains(&step) => left = replicate(&course, step).await,
                None => source.take(step).await,
            }
        }
        assert_eq!(
            (target.content().await.as_str(), &Vec::from_iter(left.iter().map(String::as_str))[..]),
            (*content, *reasons),
            "{keys}: {steps}"
        );
    }
}

#[tokio::test]
async fn no_access_is_copied_with_a_site_below_level_7() {
    let home = Side::new(SiteRole::Home);
    let standby = Side::at_level(SiteRole::Replica, 6);
    let policy = "rules: []\nretention: [{repositories: '**', exceptrepositories: base, tags: '*', last: 1}]";
    Access::open()
        .with_state(home.store.clone(), None)
        .management()
        .unwrap()
        .apply(None, policy, 0, None)
        .await
        .unwrap();

    let with_access = rule("to: 'http://other.test', failover: true, access: true");
    let link = Arc::new(Link::open(with_access, Sites::new(home.registry.clone()), String::new()).unwrap());
    let pairings = Pairings { own: home.pairing.clone(), theirs: standby.pairing.clone(), refusal: None };
    let target = End::local(&Sites::new(standby.registry.clone()), &rule("to: 'http://other.test'"), &standby.pairing);
    let course = Course { target, ..link.course(pairings, 0).unwrap() };

    let reason = course.copy_access(true).await.unwrap_err().to_string();
    assert!(reason.contains("the other site is below feature level 7: upgrade it"), "{reason}");
    assert_eq!(standby.store.view().unwrap().policy().unwrap(), None);

    // The rule can also run at the older site.
    let asked = course.source.site().unwrap().ask::<AccessCopy>(Kind::GetAccess(GetAccess::default())).await;
    assert!(asked.unwrap_err().to_string().contains("this site is too old"));
}

#[test]
fn more_than_five_deletions_and_more_than_a_tenth_need_an_operator() {
    for (deletions, tags, stops) in [(5, 5, false), (6, 6, true), (6, 59, true), (6, 60, false), (101, 1_000, true)] {
        assert_eq!(decision::is_too_many(deletions, tags), stops, "{deletions} of {tags}");
    }
}

#[test]
fn the_newest_tags_are_those_with_the_highest_versions() {
    for (keys, tags, chosen) in [
        ("newest: 3", "v1.9 v1.12 v1.10 v1.2 latest", "latest v1.12 v1.10 v1.9"),
        ("newest: 3", "2.0.0-rc9 2.0.0 1.9.9 2.0.0-rc10 2.0.0-beta11", "2.0.0 2.0.0-rc10 2.0.0-rc9"),
        ("newest: 1, except: ['*-rc*']", "1.1 1.2-rc1", "1.1"),
        ("newest: 1, tags: ['build-*']", "build-9 build-10 v99", "build-10"),
        ("newest: 2", "1.26.0 v1.27.0 1.27.1 s390x-latest amd64 nightly-20240101", "1.27.1 v1.27.0"),
        ("newest: 1", "2026-01-31 2026-02-01 2025-12-31", "2026-02-01"),
        ("newest: 2", "3.22 3.23 20260127 260128 2026-01-29 2026.01.30 v20260131-3f9a", "3.23 3.22"),
        ("newest: 2", "20251224 20260127 1.0 build-99", "1.0 20260127"),
        ("newest: 2", "0.118.5 2025.11.3 2025.12.10 2026.1.5", "2026.1.5 2025.12.10"),
        ("newest: 1", "2025.12.24 2026.01.27", "2026.01.27"),
        ("tags: ['v?.[0-9]']", "v1.2 v1.10 v1.x", "v1.2"),
        ("tags: ['^1', latest], except: ['=1.3']", "latest 1.2.0 1.2.0-rc1 1.2.0-slim 1.3.1 2.0.0", "latest 1.2.0"),
    ] {
        let tags: Vec<Tag> = tags.split(' ').map(|tag| tag.parse().unwrap()).collect();
        let found = rule(&format!("from: 'http://other.test', {keys}")).choose(&tags);
        assert_eq!(found.into_iter().map(Tag::as_str).collect::<Vec<_>>().join(" "), chosen);
    }
}

#[test]
fn the_three_newest_releases_of_well_known_images() {
    for (tags, chosen) in [
        (include_str!("tag_lists/alpine.txt"), "3.23.3 3.23.2 3.23.0"),
        (include_str!("tag_lists/postgres.txt"), "18.1 18.0 17.7"),
        (include_str!("tag_lists/node.txt"), "25.5.0 25.4.0 25.3.0"),
        (include_str!("tag_lists/kube-apiserver.txt"), "v1.35.0 v1.34.3 v1.34.2"),
    ] {
        let words = tags.lines().filter(|line| !line.starts_with('#')).flat_map(str::split_whitespace);
        let tags: Vec<Tag> = words.map(|tag| tag.parse().unwrap()).collect();
        let found = rule("from: 'http://other.test', tags: ['>=0'], newest: 3").choose(&tags);
        assert_eq!(found.into_iter().map(Tag::as_str).collect::<Vec<_>>().join(" "), chosen);
    }
}
