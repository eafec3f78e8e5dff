use super::{super::contract, *};
use std::{collections::BTreeSet, time::Duration};

async fn store(root: &Path) -> Filesystem {
    Filesystem::open(root.join("store"), Lifecycle::new(), Metrics::default()).await.unwrap()
}

/// All files under `root` except the marker.
fn files(root: &Path) -> Vec<PathBuf> {
    let mut found = Vec::new();
    for entry in fs::read_dir(root).unwrap().map(|entry| entry.unwrap().path()) {
        if entry.is_dir() {
            found.extend(files(&entry));
        } else if entry.file_name().is_some_and(|name| name != MARKER) {
            found.push(entry);
        }
    }
    found
}

#[tokio::test]
async fn the_directory_keeps_the_contract_and_leaves_nothing() {
    let root = tempfile::tempdir().unwrap();
    let store = store(root.path()).await;
    contract::run(&store).await;
    assert!(store.0.lifecycle.drained(Duration::from_secs(10)).await);
    assert_eq!(files(root.path()), Vec::<PathBuf>::new());
    assert_eq!(store.0.held.load(Ordering::Relaxed), 0);
}

#[tokio::test]
async fn an_error_in_the_middle_of_an_object_is_counted() {
    let root = tempfile::tempdir().unwrap();
    let store = store(root.path()).await;
    let key = contract::key();
    // A file in place of the first folder makes every write fail, even for root.
    fs::write(store.0.root.join(key.as_str().split('/').next().unwrap()), "").unwrap();

    let mut writer = store.writer(key).await.unwrap();
    let error = writer.write(Bytes::from(vec![1; 4 * direct::BUFFER])).await.unwrap_err();
    assert!(matches!(error, Error::Refused { .. }), "{error}");
    assert_eq!(store.0.metrics.failures(), 1);
    assert!(store.0.metrics.rejection().is_some());
}

#[tokio::test]
async fn a_key_is_written_once() {
    let root = tempfile::tempdir().unwrap();
    let store = store(root.path()).await;
    let key = contract::key();
    contract::put(&store, &key, &[1; 10]).await;
    let mut again = store.writer(key.clone()).await.unwrap();
    again.write(Bytes::from_static(b"other")).await.unwrap();
    assert!(matches!(again.finish().await, Err(Error::Refused { .. })));
    assert_eq!(contract::get(&store, &key, 0..100).await.unwrap(), [1; 10]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_thousand_keys_are_deleted_at_once_and_one_result_is_given_for_each() {
    let root = tempfile::tempdir().unwrap();
    let store = store(root.path()).await;
    let keys: Vec<Key> = (0..1_000).map(|n| Key::new("c", "i", 7, "session", "boot", n).unwrap()).collect();
    for key in &keys {
        let path = store.0.path(key);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, b"x").unwrap();
    }
    // A folder in place of one of the files cannot be deleted.
    let stuck = store.0.path(&keys[500]);
    fs::remove_file(&stuck).unwrap();
    fs::create_dir(&stuck).unwrap();
    let deleted = store.delete(keys.clone()).await;
    let named: BTreeSet<_> = deleted.iter().map(|one| one.key.clone()).collect();
    assert_eq!((deleted.len(), named.len()), (1_000, 1_000));
    let failed: Vec<_> = deleted.iter().filter(|one| one.result.is_err()).map(|one| one.key.clone()).collect();
    assert_eq!(failed, [keys[500].clone()]);
    assert_eq!(files(root.path()), Vec::<PathBuf>::new());
}

#[tokio::test]
async fn a_temporary_that_a_dead_process_left_is_listed_and_removed_with_its_folders() {
    let root = tempfile::tempdir().unwrap();
    let store = store(root.path()).await;
    let (kept, left) = (contract::key(), contract::key());
    contract::put(&store, &kept, b"kept").await;
    let folder = root.path().join("store").join(left.as_str());
    fs::create_dir_all(folder.parent().unwrap()).unwrap();
    fs::write(format!("{}.tmp", folder.display()), b"half").unwrap();
    let empty = root.path().join("store/contract/i1/8/aa");
    fs::create_dir_all(&empty).unwrap();
    let found = store.uploads("contract/i1/7/").await.unwrap();
    assert_eq!(found, [Upload { key: left, id: String::new() }]);
    assert_eq!(store.list("contract/i1/7/", None).await.unwrap().objects.len(), 1, "a temporary is no object");
    store.abort(&found[0]).await.unwrap();
    store.abort(&found[0]).await.unwrap();
    assert_eq!(store.uploads("contract/i1/7/").await.unwrap(), []);
    store.tidy("contract/i1/8/").await.unwrap();
    assert!(!empty.parent().unwrap().exists());
    store.tidy("contract/i1/7/").await.unwrap();
    assert_eq!(contract::get(&store, &kept, 0..9).await.unwrap(), b"kept");
}

#[tokio::test]
async fn a_directory_that_went_away_lists_nothing_wrongly() {
    let root = tempfile::tempdir().unwrap();
    let store = store(root.path()).await;
    store.write_marker(Bytes::from_static(b"{}")).await.unwrap();
    fs::remove_file(root.path().join("store").join(MARKER)).unwrap();
    assert!(matches!(store.list("c/i/", None).await, Err(Error::Unavailable { .. })));
    assert!(matches!(store.uploads("c/i/").await, Err(Error::Unavailable { .. })));
}

#[tokio::test]
async fn a_directory_that_went_away_loses_no_objects() {
    let root = tempfile::tempdir().unwrap();
    let store = store(root.path()).await;
    store.write_marker(Bytes::from_static(b"{}")).await.unwrap();
    fs::remove_file(root.path().join("store").join(MARKER)).unwrap();
    let key = contract::key();
    assert!(matches!(store.length(&key).await, Err(Error::Unavailable { .. })));
    assert!(matches!(store.read(&key, 0..1).await.err(), Some(Error::Unavailable { .. })));
}

#[tokio::test]
async fn nothing_is_written_in_place_of_a_directory_that_went_away() {
    let root = tempfile::tempdir().unwrap();
    let store = store(root.path()).await;
    store.write_marker(Bytes::from_static(b"{}")).await.unwrap();
    let write_in_hour = async |hour| {
        let mut writer = store.writer(Key::new("c", "i", hour, "session", "boot", 0).unwrap()).await?;
        writer.write(Bytes::from_static(b"bytes")).await?;
        writer.finish().await
    };
    write_in_hour(1).await.unwrap();

    let place = root.path().join("store");
    let away = root.path().join("away");
    fs::rename(&place, &away).unwrap();
    assert!(matches!(write_in_hour(2).await, Err(Error::Unavailable { .. })));
    assert!(!place.exists());

    // An empty mount point.
    fs::create_dir(&place).unwrap();
    assert!(matches!(write_in_hour(3).await, Err(Error::Unavailable { .. })));
    assert_eq!(fs::read_dir(&place).unwrap().count(), 0);

    fs::rename(&away, &place).unwrap();
    write_in_hour(4).await.unwrap();
    fs::remove_file(place.join(MARKER)).unwrap();
    write_in_hour(5).await.expect("only the marker is missing");
}

#[tokio::test]
async fn registry_2_layout_is_recognized() {
    let root = tempfile::tempdir().unwrap();
    let store = store(root.path()).await;
    assert!(!store.holds_distribution_layout().await.unwrap());
    fs::create_dir_all(root.path().join("store/docker/registry/v2/blobs")).unwrap();
    assert!(store.holds_distribution_layout().await.unwrap());
}

#[test]
fn a_full_disk_is_told_from_a_broken_one() {
    let error = |code: Errno| failed(Path::new("x"), io::Error::from_raw_os_error(code.raw_os_error()));
    assert!(matches!(error(Errno::NOSPC), Error::Full { .. }));
    assert!(matches!(error(Errno::DQUOT), Error::Full { .. }));
    assert!(matches!(error(Errno::ROFS), Error::Refused { .. }));
    assert!(matches!(error(Errno::MFILE), Error::Unavailable { .. }));
}

#[tokio::test]
async fn a_look_for_a_missing_file_creates_nothing_behind_a_symbolic_link() {
    let (root, disk) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    std::os::unix::fs::symlink(disk.path(), root.path().join("store")).unwrap();
    let store = store(root.path()).await;
    assert_eq!(store.0.read_marker().unwrap(), None);
    assert_eq!(fs::read_dir(disk.path()).unwrap().count(), 0);
    contract::run(&store).await;
}
