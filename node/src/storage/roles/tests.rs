use super::{rules::supersedes, *};
use flotilla_blobstore::{Error, Key, memory::Memory};
use futures_util::TryStreamExt as _;
use std::collections::BTreeSet;

fn marker(token: &str, generation: u64, copy: Option<u64>) -> Marker {
    Marker {
        cluster_id: "c".to_owned(),
        incarnation: "i".to_owned(),
        token: token.to_owned(),
        kind: None,
        role: Role { generation, copy, ..Role::default() },
    }
}

pub(crate) fn two(storage: &Memory, backup: &Memory) -> Stores {
    let others = Others {
        backup_as_secondary: Arc::new(backup.clone()),
        backup_as_primary: Arc::new(backup.clone()),
        storage_as_secondary: Arc::new(storage.clone()),
    };
    Stores::new(Arc::new(storage.clone()), Some(others))
}

async fn put(store: &dyn BlobStore, key: &Key, content: &'static str) {
    let mut writer = store.writer(key.clone()).await.unwrap();
    writer.write(content.into()).await.unwrap();
    writer.finish().await.unwrap();
}

async fn get(store: &dyn BlobStore, key: &Key) -> Option<Vec<u8>> {
    let pieces: Vec<Bytes> = store.read(key, 0..100).await.ok()?.try_collect().await.ok()?;
    Some(pieces.concat())
}

#[test]
fn only_a_later_store_of_the_same_registry_takes_the_first_place() {
    let [original, switched] = [0, 1].map(|generation| marker("ours", generation, None));
    assert!(supersedes(&switched, Some(&original), None));
    assert!(supersedes(&switched, Some(&marker("ours", 1, Some(7))), None));
    assert!(!supersedes(&original, Some(&switched), None));
    assert!(!supersedes(&switched, Some(&switched), None));
    assert!(!supersedes(&marker("ours", 2, Some(7)), Some(&original), None));
    assert!(!supersedes(&marker("theirs", 9, None), Some(&original), None));

    // While the first store does not answer, the state decides.
    assert!(supersedes(&switched, None, Some(&original.to_record())));
    assert!(!supersedes(&switched, None, Some(&marker("ours", 2, None).to_record())));
    assert!(!supersedes(&switched, None, None));
}

#[tokio::test]
async fn writes_follow_the_markers_there_and_back() {
    let [storage, backup] = [Memory::new(), Memory::new()];
    let stores = two(&storage, &backup);
    let first = stores.primary();
    let keys = [1, 2, 3].map(|number| Key::new("c", "i", 1, "s", "b", number).unwrap());
    marker("ours", 0, None).write(&storage).await.unwrap();
    marker("ours", 0, Some(7)).write(&backup).await.unwrap();
    stores.refresh_roles().await;
    put(&*first, &keys[0], "a").await;
    marker("ours", 1, None).write(&backup).await.unwrap();
    stores.refresh_roles().await;
    put(&*first, &keys[1], "b").await;

    // A node that has missed a switch finds the marker of a copy in its first store.
    marker("ours", 2, None).write(&storage).await.unwrap();
    marker("ours", 2, Some(8)).write(&backup).await.unwrap();
    assert_eq!(Marker::read(&*first).await.unwrap().unwrap().role, marker("ours", 2, None).role);
    put(&*first, &keys[2], "c").await;
    assert_eq!(backup.keys(), keys[1..2]);
    assert_eq!(storage.keys().len(), 2);
}

#[tokio::test]
async fn a_silent_new_store_does_not_undo_a_switch_that_the_log_still_lacks() {
    let [storage, backup] = [Memory::new(), Memory::new()];
    let stores = two(&storage, &backup);
    let old = marker("ours", 1, None);
    stores.set_record(old.to_record());
    old.write(&storage).await.unwrap();
    marker("ours", 2, None).write(&backup).await.unwrap();
    stores.refresh_roles().await;

    stores.follow(&stores.pair().unwrap(), None, Some(&old));
    assert_eq!(stores.primary_id(), StoreId::Backup);

    // An operator can still give up the new store.
    stores.follow(&stores.pair().unwrap(), None, Some(&marker("ours", 3, None)));
    assert_eq!(stores.primary_id(), StoreId::Storage);
}

#[tokio::test]
async fn only_pulls_read_the_second_store_and_ask_for_a_repair() {
    let [storage, backup] = [Memory::new(), Memory::new()];
    let stores = two(&storage, &backup);
    let [both, lost, nowhere] = [1, 2, 3].map(|number| Key::new("c", "i", 1, "s", "b", number).unwrap());
    put(&storage, &both, "first").await;
    put(&backup, &both, "other").await;
    put(&backup, &lost, "copy").await;
    let serving = stores.serving();
    assert_eq!(get(&*serving, &both).await.unwrap(), b"first");
    assert_eq!(get(&*serving, &lost).await.unwrap(), b"copy");
    assert_eq!(get(&*serving, &nowhere).await, None);
    assert_eq!(get(&*stores.primary(), &lost).await, None);
    assert_eq!(BTreeSet::from_iter(stores.damaged()), [lost, nowhere].into());

    assert!(!serving.use_copy(&both, 4).await, "a copy of another length is of no use");
    assert!(serving.use_copy(&both, 5).await);
    assert_eq!(get(&*serving, &both).await.unwrap(), b"other");
    stores.forget_damage(&both);
    assert_eq!(get(&*serving, &both).await.unwrap(), b"first");
}

#[tokio::test]
async fn an_object_is_only_missing_if_both_stores_say_so() {
    let key = Key::new("c", "i", 1, "s", "b", 1).unwrap();
    for refusing in [Some(0), Some(1), None] {
        let both = [Memory::new(), Memory::new()];
        if let Some(number) = refusing {
            both[number].refuse([key.clone()]);
        }
        let error = two(&both[0], &both[1]).serving().read(&key, 0..5).await.err().unwrap();
        assert_eq!(matches!(error, Error::NotFound { .. }), refusing.is_none(), "{refusing:?}: {error}");
    }
}
