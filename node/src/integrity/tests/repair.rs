use crate::integrity::{
    Healer,
    listing::{Comparison, sample_refusal},
    transfer::{Copied, copy, is_intact, key_of, replace},
};
use crate::{
    auth::{Caller, Policy},
    registry::{Chunk, Registry, Settings},
    storage::{
        marker::Marker,
        roles::{Stores, tests::two},
    },
};
use flotilla_base::{lifecycle::Lifecycle, rate::Rate};
use flotilla_blobstore::{BlobStore, Key, memory::Memory, testing};
use flotilla_metadata::{Command, MetadataStore as _, local::LocalStore, query::Blob};
use flotilla_proto::{
    metadata::MINIMUM_LEVEL,
    oci::{Algorithm, Digest},
    wire::metadata::{self as wire, Segment, update_stores::Step},
};
use futures_util::{StreamExt as _, stream};
use std::sync::Arc;

const LAYER: &[u8] = b"layer";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Object {
    Intact,
    Missing,
    Damaged,
    Unreadable,
    Refused,
}

/// A registry with two stores and one blob.
struct World {
    metadata: Arc<LocalStore>,
    registry: Registry,
    healer: Healer,
    primary: Memory,
    secondary: Memory,
    stores: Stores,
    digest: Digest,
}

impl World {
    async fn new(level: u32) -> Self {
        let metadata = Arc::new(LocalStore::at_level(level));
        let create =
            wire::CreateStore { cluster_id: "c".to_owned(), incarnation: "i".to_owned(), token: "t".to_owned() };
        metadata.apply(Command::CreateStore(create)).unwrap();

        let primary = Memory::new();
        primary.allow_overwrites();
        let secondary = Memory::new();
        Marker::from(metadata.view().unwrap().cluster().unwrap().store.unwrap()).write(&primary).await.unwrap();
        secondary.write_marker(primary.read_marker().await.unwrap().unwrap()).await.unwrap();
        let stores = two(&primary, &secondary);
        let world = Self {
            registry: Registry::new(metadata.clone(), stores.serving(), Lifecycle::new(), Settings::default()),
            healer: Healer::new(metadata.clone(), stores.primary()),
            metadata,
            primary,
            secondary,
            stores,
            digest: Digest::of(Algorithm::Sha256, LAYER),
        };
        world.record_copy(7);
        world.push().await;
        world
    }

    async fn with(in_primary: Object, in_secondary: Object) -> Self {
        let world = Self::new(MINIMUM_LEVEL).await;
        let key = world.key();
        for (store, object) in [(&world.primary, in_primary), (&world.secondary, in_secondary)] {
            store.delete(vec![key.clone()]).await;
            match object {
                Object::Intact => testing::put(store, &key, LAYER).await,
                Object::Damaged => testing::put(store, &key, b"lazer").await,
                Object::Unreadable => {
                    testing::put(store, &key, LAYER).await;
                    store.break_reads([key.clone()]);
                }
                Object::Refused => store.refuse([key.clone()]),
                Object::Missing => {}
            }
        }
        world
    }

    /// 0 stands for none.
    fn record_copy(&self, id: u64) {
        let step = Some(Step::Report(wire::SecondStore { id, ..wire::SecondStore::default() }));
        self.metadata.apply(Command::UpdateStores(wire::UpdateStores { step })).unwrap();
    }

    async fn push(&self) {
        self.try_push().await.unwrap();
    }

    async fn try_push(&self) -> Result<(), crate::registry::Error> {
        let grant = Policy::open().grant(&Caller::Anonymous, &"team/app".parse().unwrap()).unwrap();
        let chunk = Chunk { body: stream::iter([Ok(LAYER.into())]).boxed(), start: None };
        self.registry.upload(&grant, self.digest, chunk).await.map(drop)
    }

    fn blob(&self) -> Blob {
        self.metadata.view().unwrap().blob_anywhere(&self.digest).unwrap().unwrap()
    }

    fn key(&self) -> Key {
        key_of(&self.metadata.view().unwrap().segments(&self.blob().segment_list, 1).unwrap()[0]).unwrap()
    }

    async fn heal_or_mark(&self) -> anyhow::Result<bool> {
        self.healer.heal_or_mark(self.digest, self.blob()).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_blob_is_lost_only_if_no_store_has_it() {
    use Object::*;
    for in_primary in [Missing, Damaged, Unreadable, Refused] {
        for in_secondary in [Intact, Missing, Damaged, Unreadable, Refused] {
            let case = format!("{in_primary:?}, {in_secondary:?}");
            let world = World::with(in_primary, in_secondary).await;
            let result = world.heal_or_mark().await;

            let is_refused = in_primary == Refused || in_secondary == Refused;
            assert_eq!(result.is_err(), is_refused, "{case}: {result:?}");
            assert_eq!(world.blob().suspect, !is_refused && in_secondary != Intact, "{case}");
            if !is_refused && in_secondary == Intact {
                assert_eq!(testing::get(&world.primary, &world.key(), 0..5).await.unwrap(), LAYER, "{case}");
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_repair_that_cannot_be_read_back_fails_and_stays_queued() {
    for in_primary in [Object::Damaged, Object::Unreadable] {
        let world = World::with(in_primary, Object::Intact).await;
        world.primary.lose_overwrites(true);
        world.heal_or_mark().await.unwrap_err();
        assert_eq!(world.stores.damaged(), [world.key()], "{in_primary:?}");
        assert!(!world.blob().suspect, "the second store still has the blob");

        world.primary.lose_overwrites(false);
        assert!(!world.heal_or_mark().await.unwrap());
        assert_eq!(world.stores.damaged(), []);
        assert_eq!(testing::get(&world.primary, &world.key(), 0..5).await.unwrap(), LAYER);
    }
}

#[tokio::test]
async fn an_object_without_checksums_is_read_back_too() {
    let key = testing::key();
    let segment = Segment { key: key.to_string(), length: 5, ..Segment::default() };
    let source = holding(&key, "layer").await;
    let target = holding(&key, "lazer").await;
    target.allow_overwrites();

    target.lose_overwrites(true);
    replace(&shared(&source), &shared(&target), &segment, &Rate::new(None)).await.unwrap_err();

    target.lose_overwrites(false);
    assert_eq!(replace(&shared(&source), &shared(&target), &segment, &Rate::new(None)).await.unwrap(), Copied::Done);
}

/// The blob cache names the blocks of an object without checksums differently, so this drops what it has read before a repair.
#[tokio::test]
async fn a_blob_that_is_found_intact_gets_its_missing_checksums() {
    let world = World::new(MINIMUM_LEVEL).await;
    world.metadata.remove_checksums();
    let crcs = || world.metadata.view().unwrap().segments(&world.blob().segment_list, 1).unwrap()[0].crcs.clone();
    assert!(crcs().is_empty());

    assert!(!world.heal_or_mark().await.unwrap());
    assert!(!crcs().is_empty());
}

#[tokio::test]
async fn a_store_that_was_given_up_does_not_keep_a_blob_from_being_pushed_again() {
    let world = World::with(Object::Missing, Object::Refused).await;
    world.record_copy(0);
    world.healer.needing_secondary(true).heal_or_mark(world.digest, world.blob()).await.unwrap_err();
    assert!(world.heal_or_mark().await.unwrap());
}

#[tokio::test]
async fn a_second_push_keeps_the_object_that_both_stores_have() {
    for (level, copy_id, keeps) in [(MINIMUM_LEVEL, 7, true), (MINIMUM_LEVEL, 0, false), (5, 7, false)] {
        let world = World::new(level).await;
        world.record_copy(copy_id);
        let before = world.key();
        world.push().await;
        assert_eq!(world.key() == before, keeps, "level {level}, copy {copy_id}");
    }

    let world = World::with(Object::Missing, Object::Damaged).await;
    assert!(world.heal_or_mark().await.unwrap());
    world.push().await;
    assert_eq!(testing::get(&world.primary, &world.key(), 0..5).await.unwrap(), LAYER);
}

#[tokio::test(start_paused = true)]
async fn a_push_replaces_stored_bytes_that_no_store_delivers() {
    use Object::*;
    for objects in [(Missing, Missing), (Damaged, Damaged), (Unreadable, Missing), (Missing, Refused)] {
        let world = World::with(objects.0, objects.1).await;
        world.push().await;
        assert_eq!(testing::get(&world.primary, &world.key(), 0..5).await.unwrap(), LAYER, "{objects:?}");
        assert!(!world.blob().suspect, "{objects:?}");
    }
}

#[tokio::test]
async fn a_push_fails_if_it_cannot_tell_whether_the_stored_bytes_are_intact() {
    let world = World::with(Object::Refused, Object::Refused).await;
    let before = world.blob();
    world.try_push().await.unwrap_err();
    assert_eq!(world.blob(), before);
}

#[tokio::test(start_paused = true)]
async fn an_unreadable_sample_fails_a_drill_only_in_an_outage() {
    let world = World::with(Object::Unreadable, Object::Intact).await;
    let view = world.metadata.view().unwrap();
    assert_eq!(sample_refusal(view.clone(), &world.primary).await.unwrap(), None);

    world.primary.break_all_reads(true);
    sample_refusal(view, &world.primary).await.unwrap_err();
}

#[tokio::test]
async fn listings_show_what_neither_store_has_and_a_sample_what_one_refuses() {
    for in_secondary in [Object::Intact, Object::Missing, Object::Refused] {
        let world = World::with(Object::Missing, in_secondary).await;
        let view = world.metadata.view().unwrap();
        let comparison = Comparison::new(&view).unwrap();
        let page = comparison.page(view.clone(), &world.primary).await.unwrap().unwrap();

        let lost = comparison.also_missing_in(&page, &world.secondary).await.unwrap();
        assert_eq!(lost.is_empty(), in_secondary == Object::Intact);
        assert_eq!(sample_refusal(view, &world.secondary).await.unwrap().is_some(), in_secondary == Object::Refused);
    }
}

fn shared(store: &Memory) -> Arc<dyn BlobStore> {
    Arc::new(store.clone())
}

async fn holding(key: &Key, content: &'static str) -> Memory {
    let store = Memory::new();
    let mut writer = store.writer(key.clone()).await.unwrap();
    writer.write(content.into()).await.unwrap();
    writer.finish().await.unwrap();
    store
}

#[tokio::test]
async fn wrong_bytes_never_reach_the_other_store() {
    let key = Key::old_blob(&Digest::of(Algorithm::Sha256, b"layer"));
    let segment = Segment { key: key.to_string(), length: 5, ..Segment::default() };
    let rate = Rate::new(None);
    let target = Memory::new();
    for source in [holding(&key, "lazer").await, holding(&key, "lay").await, Memory::new()] {
        assert_eq!(copy(&shared(&source), &shared(&target), &segment, &rate).await.unwrap(), Copied::SourceLost);
        assert_eq!(target.keys(), []);
        assert!(target.uploads("").await.unwrap().is_empty());
    }
    assert_eq!(
        copy(&shared(&holding(&key, "layer").await), &shared(&target), &segment, &rate).await.unwrap(),
        Copied::Done
    );
    assert_eq!(
        replace(&shared(&holding(&key, "lazer").await), &shared(&target), &segment, &rate).await.unwrap(),
        Copied::SourceLost
    );
    assert!(is_intact(&shared(&target), &segment).await.unwrap());
}

#[tokio::test]
async fn a_source_that_refuses_a_read_has_lost_nothing() {
    let key = Key::old_blob(&Digest::of(Algorithm::Sha256, LAYER));
    let segment = Segment { key: key.to_string(), length: 5, ..Segment::default() };
    let source = holding(&key, "layer").await;
    source.refuse([key]);
    let error = copy(&shared(&source), &shared(&Memory::new()), &segment, &Rate::new(None)).await.unwrap_err();
    assert!(format!("{error:#}").contains("rejected the request"), "{error:#}");
}
