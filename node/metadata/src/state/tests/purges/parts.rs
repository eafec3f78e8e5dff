//! The parts that stay when their image is purged, and the cost of finding that out.

use super::*;
use crate::state::{Tables, TablesError, tables::Pair};
use flotilla_proto::oci::{Algorithm, Digest};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

impl Registry {
    /// Pulls keep an image for 30 days, and a tag can be rolled back for a week.
    fn with_retention(mut self) -> Self {
        let set =
            wire::TagSet { repositories: vec!["**".to_owned()], tags: vec!["*".to_owned()], ..Default::default() };
        let rule = wire::RetentionRule { set: Some(set), pulled_ms: 30 * 24 * HOUR_MS, ..Default::default() };
        let keep = wire::KeepRules { retention: vec![rule], undo_ms: 7 * 24 * HOUR_MS, ..Default::default() };
        let policy = wire::Policy { version: 1, confirmed: true, keep: Some(keep), ..Default::default() };
        self.run(Command::SetPolicy(wire::SetPolicy { policy: Some(policy) }));
        self
    }

    fn pull(&mut self, manifest: u8) {
        self.pass(1_000);
        let id = self.view().repository(&name(0).parse().unwrap()).unwrap().unwrap().id;
        let pulled = wire::LinkId { repository_id: id.as_bytes().to_vec().into(), digest: stored(manifest) };
        self.run(Command::UseManifests(wire::UseManifests { manifests: vec![pulled], ..Default::default() }));
    }

    /// Purges the index 102, and returns the reasons of the parts that stay.
    fn reasons(&mut self) -> Vec<String> {
        self.purge(0, 102).unwrap().report.kept_manifests.into_iter().map(|kept| kept.reason).collect()
    }
}

#[track_caller]
fn assert_only(reasons: &[String], start: &str) {
    assert!(matches!(reasons, [only] if only.starts_with(start)), "{reasons:?}");
}

#[test]
fn only_a_pull_after_the_deletion_of_the_index_keeps_a_platform() {
    let mut registry = with_signed_index().with_retention();
    [100, 101, 102, 103].into_iter().for_each(|manifest| registry.pull(manifest));
    assert_eq!(registry.clone().reasons(), [""; 0]);

    registry.delete(0, 102);
    assert_eq!(registry.clone().reasons(), [""; 0]);

    registry.pull(101);
    assert_only(&registry.reasons(), "it was pulled by digest");
    assert_eq!([1, 2, 4].map(|blob| registry.serves(0, blob)), [true, false, true]);

    // The operator can name it.
    registry.purge(0, 101).unwrap();
    assert!(!registry.serves(0, 4));
}

#[test]
fn a_platform_that_was_pushed_again_stays_until_its_index_arrives_or_the_promise_ends() {
    let mut registry = with_signed_index();
    registry.push(0, 101, &[1, 4], None, "");

    let mut rebuild = registry.clone();
    assert_only(&rebuild.reasons(), "a push in progress has sent it");
    rebuild.push(0, 105, &[101], None, "fixed");
    assert!(rebuild.has(0, 105));

    let mut repeated = registry.clone();
    repeated.push(0, 102, &[100, 101], None, "v1");
    assert_eq!(repeated.reasons(), [""; 0]);

    let mut emptied = registry.clone();
    emptied.delete(0, 102);
    emptied.empty_trash(u64::MAX);
    assert_eq!([100, 101].map(|manifest| emptied.has(0, manifest)), [false, true]);

    let mono = registry.view().mono().unwrap();
    crate::state::change_cluster(&mut registry.tables, |cluster| cluster.mono = mono + 12 * HOUR_MS).unwrap();
    assert_eq!(registry.reasons(), [""; 0]);
}

#[test]
fn a_rollback_and_an_undelete_of_its_own_tag_keep_a_platform() {
    let mut registry = with_signed_index().with_retention();
    registry.push(0, 101, &[1, 4], None, "arm64");
    assert_only(&registry.clone().reasons(), "it has the tag arm64");

    let mut moved = registry.clone();
    moved.push(0, 105, &[32], None, "arm64");
    assert_only(&moved.reasons(), "a tag can be rolled back to it");

    registry.run(Command::DeleteTag(wire::DeleteTag {
        repository: name(0),
        tag: "arm64".to_owned(),
        ..Default::default()
    }));
    assert_only(&registry.reasons(), "an undelete of the tag arm64");
}

#[test]
fn an_earlier_delete_and_undelete_of_the_image_keeps_nothing() {
    let mut registry = with_signed_index().with_retention();
    registry.delete(0, 102);
    assert!(registry.undelete(0, 102));
    assert_eq!(registry.reasons(), [""; 0]);
}

#[test]
fn parts_that_only_hold_each_other_go_together() {
    let mut registry = with_signed_index();
    registry.push(0, 105, &[101], Some(101), "");
    assert_eq!(registry.reasons(), [""; 0]);
    assert_eq!(registry.count(Table::Manifest), 0);
}

#[test]
fn the_execution_takes_no_manifest_that_came_after_the_plan_or_is_held_by_then() {
    let mut registry = with_signed_index();
    let plan = registry.plan(0, 102).unwrap();
    registry.push(0, 105, &[32], Some(102), "");
    registry.push(0, 106, &[101], None, "other");
    assert_ne!(registry.plan(0, 102).unwrap().report.plan, plan.report.plan);

    registry.remove_manifests(&plan);
    assert_eq!([100, 101, 102, 103, 104, 105].map(|it| registry.has(0, it)), [false, true, false, false, false, true]);
}

#[test]
fn feature_level_7_refuses_to_take_a_part_that_the_plan_leaves() {
    let mut registry = Registry::at_level(levels::PURGE_RECORDS.0).with_retention();
    registry.push(0, 100, &[1], None, "");
    registry.push(0, 102, &[100], None, "v1");
    registry.delete(0, 102);
    registry.pull(100);
    assert_eq!(registry.plan(0, 102).unwrap_err(), ImageRefusal::NeedsUpgrade(format!("team/app0@{}", digest(100))));
}

/// Counts the records that are read.
struct Metered(MemoryTables, AtomicUsize);

impl Tables for Metered {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        self.1.fetch_add(1, Relaxed);
        Tables::get(&self.0, key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError> {
        self.0.scan(start, end, limit).inspect(|page| _ = self.1.fetch_add(1 + page.len(), Relaxed))
    }
}

impl Registry {
    /// Adds deleted images that share the layer 1, each with a tag, and as many condemned lists.
    fn fill_trash(&mut self, images: u32) {
        for number in 0..images {
            let digest = Bytes::from(Digest::of(Algorithm::Sha256, &number.to_be_bytes()).to_bytes());
            let put = wire::PutManifest {
                repository: name(0),
                digest: digest.clone(),
                blobs: vec![stored(1)],
                tags: vec![format!("old-{number}")],
                new_repository_id: self.new_id(),
                ..Default::default()
            };
            let delete = wire::DeleteManifest { repository: name(0), digest, tags_max: 9, guard: None };
            for command in [Command::PutManifest(put), Command::DeleteManifest(delete)] {
                self.run_unchecked(command);
            }
            self.upload_unchecked(0, 64);
        }
    }
}

/// The plan applies the commands to an overlay, so this covers them, too.
#[test]
fn a_purge_reads_no_more_beside_a_large_trash() {
    let reads = |images: u32| {
        let mut registry = with_signed_index();
        registry.fill_trash(images);
        let tables = Arc::new(Metered(registry.tables.clone(), AtomicUsize::new(0)));
        for target in [PurgeTarget::Image(name(0).parse().unwrap(), digest(102)), PurgeTarget::Everywhere(digest(102))]
        {
            assert_eq!(View::new(tables.clone()).plan_image_purge(&target).unwrap().unwrap().report.bytes, 30);
        }
        tables.1.load(Relaxed)
    };
    let (small, large) = (reads(500), reads(5_000));
    assert!(large <= small + small / 10, "{small} and {large} reads");
}

#[test]
fn a_purge_is_right_while_the_trash_is_still_being_indexed() {
    let mut registry = Registry::at_level(levels::PURGE_RECORDS.0);
    registry.push(0, 100, &[1, 2, 4], None, "leak");
    registry.push(0, 101, &[2], None, "zzz");
    registry.delete(0, 101);
    registry.fill_trash(6_000);
    registry.act(&Action::Upgrade);
    assert!(!registry.view().cluster().unwrap().unindexed_trash.is_empty());

    assert_eq!(registry.purge(0, 100).unwrap().report.bytes, 4);
    assert_eq!(registry.purge(0, 101).unwrap().report.manifests[0].tags.first, ["zzz"]);
    registry.pass(1);
    assert!(registry.view().cluster().unwrap().unindexed_trash.is_empty());
}

#[test]
fn an_image_with_more_tags_than_one_command_takes_goes_whole() {
    let mut registry = with_signed_index();
    let tags = (0..2_500).map(|number| format!("t{number}")).collect();
    let new_repository_id = registry.new_id();
    let put =
        wire::PutManifest { repository: name(0), digest: stored(102), tags, new_repository_id, ..Default::default() };
    registry.run(Command::PutManifest(put));

    let report = registry.purge(0, 102).unwrap().report;
    assert_eq!((report.bytes, report.manifests[0].tags.count), (31, 2_501));
    assert_eq!([Table::Tag, Table::TrashTag].map(|table| registry.count(table)), [0, 0]);
}

#[test]
fn signatures_go_with_platforms_that_are_in_a_later_batch() {
    let mut registry = with_signed_index();
    let numbered = |number: u32| Bytes::from(Digest::of(Algorithm::Sha256, &number.to_be_bytes()).to_bytes());
    let put = |registry: &mut Registry, manifest: wire::PutManifest| {
        let manifest = wire::PutManifest { repository: name(0), new_repository_id: registry.new_id(), ..manifest };
        registry.run_unchecked(Command::PutManifest(manifest));
    };
    for number in 0..600 {
        put(&mut registry, wire::PutManifest { digest: numbered(number), ..Default::default() });
        put(
            &mut registry,
            wire::PutManifest {
                digest: numbered(1_000 + number),
                subject: Some(numbered(number)),
                ..Default::default()
            },
        );
    }
    put(
        &mut registry,
        wire::PutManifest { digest: stored(110), children: (0..600).map(numbered).collect(), ..Default::default() },
    );

    assert_eq!(registry.purge(0, 110).unwrap().report.manifests.len(), 1_201);
}
