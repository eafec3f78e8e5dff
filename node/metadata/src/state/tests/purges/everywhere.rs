//! Purges in all repositories, and those of content that was collected before.

use super::*;
use crate::query::RemovalCursor;

impl Registry {
    /// Lets collection run until deleted images, their parts and their objects are gone.
    fn collect_all(&mut self) {
        for _ in 0..6 {
            let mono = self.view().mono().unwrap();
            crate::state::change_cluster(&mut self.tables, |cluster| cluster.mono = mono + 25 * HOUR_MS).unwrap();
            self.act(&Action::Collect);
        }
    }
}

/// The numbers of the blobs that go.
fn layers(report: &flotilla_proto::admin::purge::Purge) -> Vec<u8> {
    (1..100).filter(|blob| report.layers.iter().any(|layer| layer.digest == digest(*blob).to_string())).collect()
}

#[test]
fn attachments_that_left_before_their_image_are_found() {
    let mut drained = with_signed_index();
    drained.push(1, 105, &[32], Some(102), "");
    let mut collected = drained.clone();

    for repository in [0, 1] {
        let repository_id = drained.view().repository(&name(repository).parse().unwrap()).unwrap().unwrap().id;
        let repository_id = repository_id.as_bytes().to_vec().into();
        drained.run(Command::DeleteRepository(wire::DeleteRepository { repository: name(repository), guard: None }));
        drained.run(Command::DrainRepository(wire::DrainRepository { repository_id, limit: 1_000 }));
    }
    [(0, 103), (0, 104), (1, 105)]
        .into_iter()
        .for_each(|(repository, manifest)| collected.delete(repository, manifest));
    collected.collect_all();

    for mut registry in [drained, collected] {
        for _first_and_repeated in 0..2 {
            assert_eq!(layers(&registry.purge_everywhere(102).unwrap().report), [1, 2, 4, 8, 16, 32]);
        }
    }
}

#[test]
fn an_image_goes_from_live_and_deleted_repositories_with_its_detached_attachments() {
    let mut registry = with_signed_index();
    for repository in [1, 2] {
        registry.push(repository, 100, &[1, 2], None, "");
        registry.push(repository, 101, &[1, 4], None, "");
        registry.push(repository, 102, &[100, 101], None, "v1");
    }
    let (signature, _) = cosign::tags(&digest(102)).next().unwrap();
    registry.push(2, 104, &[16], None, signature.as_str());
    registry.act(&Action::DeleteRepository(2));
    registry.push(3, 105, &[32], Some(102), "");
    registry.push(3, 106, &[1, 64], None, "other");
    registry.upload(4, 2);

    let report = registry.purge_everywhere(102).unwrap().report;
    assert_eq!(layers(&report), [2, 4, 8, 16, 32]);
    assert_eq!(Vec::from_iter(report.kept_layers.iter().map(|it| it.holders.first.join(", "))), ["team/app3:other"]);
    assert_eq!(registry.manifests().len(), 1);
}

#[test]
fn the_detached_attachments_of_a_platform_go_unless_the_platform_stays_somewhere() {
    for (named, is_shared) in [(102, false), (2, false), (102, true)] {
        let mut registry = with_signed_index();
        registry.push(3, 105, &[32], Some(100), "");
        if is_shared {
            registry.push(4, 100, &[1, 2], None, "alone");
        }

        registry.purge_everywhere(named).unwrap();
        assert_eq!(registry.has(3, 105), is_shared, "{named}");
    }

    // Their repository has an image of its own with the leaked layer.
    let mut registry = with_signed_index();
    registry.push(3, 105, &[32], Some(100), "");
    registry.push(3, 106, &[2, 64], None, "tool");
    registry.purge_everywhere(2).unwrap();
    assert!(registry.manifests().is_empty());
}

#[test]
fn a_layer_takes_all_images_that_contain_it_and_no_others() {
    let mut registry = with_signed_index();
    registry.push(1, 105, &[4, 32], None, "deleted");
    registry.delete(1, 105);
    registry.push(1, 106, &[1], None, "clean");
    registry.upload(2, 4);

    let plan = registry.purge_everywhere(4).unwrap();
    assert_eq!((plan.leaked_layer, layers(&plan.report)), (Some(digest(4)), vec![2, 4, 8, 16, 32]));
    assert!(registry.has(1, 106) && registry.manifests().len() == 1);
}

#[test]
fn a_running_image_and_an_unknown_digest_are_refused() {
    let mut registry = with_signed_index();
    assert_eq!(registry.purge_everywhere(99).unwrap_err(), ImageRefusal::Unknown);
    registry.report_running("v1");
    assert!(matches!(registry.purge_everywhere(4).unwrap_err(), ImageRefusal::Runs(..)));
}

#[test]
fn the_keys_of_a_collected_image_are_known_until_its_records_expire() {
    let mut registry = with_signed_index();
    let keys = |plan: PurgePlan| BTreeSet::from_iter(plan.blobs.into_values().flat_map(|copies| copies.keys));
    let before = keys(registry.plan(0, 102).unwrap());
    assert_eq!(before.len(), 5);

    registry.delete(0, 102);
    registry.collect_all();
    assert_eq!([Table::Manifest, Table::Trash, Table::Blob, Table::Condemned].map(|it| registry.count(it)), [0; 4]);
    assert_eq!(keys(registry.plan(0, 102).unwrap()), before);
    assert_eq!(keys(registry.purge_everywhere(102).unwrap()), before);
    assert_eq!(registry.plan(1, 102).unwrap_err(), ImageRefusal::Unknown);

    // A new upload of a layer does not hide the earlier copy.
    registry.push(0, 105, &[4], None, "again");
    assert_eq!(keys(registry.plan(0, 105).unwrap()).len(), 2);

    registry.run(Command::FreePurged(wire::FreePurged { forget_removed_before_mono: u64::MAX, ..Default::default() }));
    assert_eq!(registry.plan(0, 102).unwrap_err(), ImageRefusal::Unknown);
    assert!(registry.view().cluster().unwrap().removed_since_mono > 0);
}

#[test]
fn a_reader_of_the_feed_learns_of_each_removal_or_of_a_gap() {
    let mut registry = with_signed_index();
    registry.run(Command::CreateStore(wire::CreateStore { cluster_id: "one".to_owned(), ..Default::default() }));
    let read = |registry: &Registry, after: Option<&RemovalCursor>| registry.view().removals(after).unwrap().unwrap();
    let start = read(&registry, None);
    assert!(start.has_gap);

    registry.purge(0, 102).unwrap();
    let page = read(&registry, Some(&start.cursor));
    assert_eq!((page.has_gap, page.copies.len()), (false, 5));
    let ahead = RemovalCursor { number: 1_000, ..page.cursor.clone() };
    assert_eq!(read(&registry, Some(&ahead)).cursor, ahead);
    assert!(read(&registry, Some(&RemovalCursor { cluster_id: "two".to_owned(), ..ahead })).has_gap);

    registry.run(Command::FreePurged(wire::FreePurged { forget_removed_before_mono: u64::MAX, ..Default::default() }));
    assert_eq!([&start.cursor, &page.cursor].map(|cursor| read(&registry, Some(cursor)).has_gap), [true, false]);
}

#[test]
fn a_restore_leaves_the_parts_that_the_purge_has_left() {
    let mut registry = with_signed_index();
    let mut restored = registry.clone();
    registry.push(0, 101, &[1, 4], None, "arm64");
    registry.purge(0, 102).unwrap();

    restored.restore(&registry);
    assert_eq!([100, 101, 102, 103, 104].map(|it| restored.has(0, it)), [false, true, false, false, false]);
}
