//! Fails a checkpoint at each of its writes and syncs, and restarts from what a kill or a power cut would leave.

use super::*;
use parking_lot::Mutex;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use redb::BackendError;

/// A file in memory, on a disk that fails for good after a number of operations.
#[derive(Clone, Debug)]
struct FailingFile(Arc<Mutex<Content>>);

#[derive(Debug)]
struct Content {
    cached: Vec<u8>,
    synced: Vec<u8>,
    operations_left: usize,
}

impl FailingFile {
    fn change(&self, error: io::ErrorKind, change: impl FnOnce(&mut Content)) -> Result<(), BackendError> {
        let mut content = self.0.lock();
        content.operations_left = content.operations_left.checked_sub(1).ok_or(io::Error::from(error))?;
        change(&mut content);
        Ok(())
    }

    fn after_kill(&self) -> Vec<u8> {
        self.0.lock().cached.clone()
    }

    /// Each page that was not synced has reached the disk with this probability.
    fn after_power_cut(&self, probability: f64, random: &mut StdRng) -> Vec<u8> {
        let content = self.0.lock();
        let mut disk = content.synced.clone();
        disk.resize(disk.len().max(content.cached.len()), 0);
        for (on_disk, cached) in disk.chunks_mut(4096).zip(content.cached.chunks(4096)) {
            if random.random_bool(probability) {
                on_disk[..cached.len()].copy_from_slice(cached);
            }
        }
        disk
    }
}

impl redb::StorageBackend for FailingFile {
    fn len(&self) -> Result<u64, BackendError> {
        Ok(self.0.lock().cached.len() as u64)
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), BackendError> {
        out.copy_from_slice(&self.0.lock().cached[offset as usize..][..out.len()]);
        Ok(())
    }

    fn set_len(&self, length: u64) -> Result<(), BackendError> {
        self.change(io::ErrorKind::StorageFull, |content| content.cached.resize(length as usize, 0))
    }

    fn sync_data(&self) -> Result<(), BackendError> {
        self.change(io::ErrorKind::Other, |content| content.synced = content.cached.clone())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), BackendError> {
        self.change(io::ErrorKind::StorageFull, |content| {
            content.cached[offset as usize..][..data.len()].copy_from_slice(data);
        })
    }
}

/// The first entry is in the file before the fault. The others add, change and delete records.
fn entries() -> Vec<Entry> {
    let delete = commands::DeleteRepository { repository: "old3".to_owned(), ..Default::default() };
    vec![
        pushes(0, (0..10).map(|number| format!("old{number}"))),
        pushes(1, (0..10).map(|number| format!("new{number}"))),
        entry(2, [commands::command::Kind::DeleteRepository(delete)]),
    ]
}

/// Starts on a file with this content, and applies the entries that it lacks. Returns the hash.
async fn recover(content: Vec<u8>, durable: Option<LogId>) -> (Option<LogId>, [u8; 32]) {
    let dir = TempDir::new().unwrap();
    fs::create_dir(dir.path().join("state")).unwrap();
    fs::write(dir.path().join("state/CURRENT"), "state.0-0-0.redb").unwrap();
    fs::write(dir.path().join("state/state.0-0-0.redb"), content).unwrap();

    let (mut machine, handle) = open(dir.path());
    let found = handle.position().applied;
    assert!(found >= durable, "the log may be purged up to {durable:?}, but the file ends at {found:?}");

    apply(&mut machine, entries().into_iter().filter(|entry| Some(entry.log_id) > found)).await.unwrap();
    let hash = handle.hash().await.unwrap();
    close(machine, handle).await;
    hash
}

#[tokio::test]
async fn a_fault_at_any_step_of_a_checkpoint_loses_nothing() {
    let dir = TempDir::new().unwrap();
    let (mut machine, handle) = open(dir.path());
    apply(&mut machine, entries().drain(..1)).await.unwrap();
    close(machine, handle).await;
    let before = fs::read(dir.path().join("state/state.0-0-0.redb")).unwrap();
    let expected = recover(before.clone(), Some(log_id(0))).await;
    let random = &mut StdRng::seed_from_u64(1);

    for operations in 0.. {
        let content = Content { cached: before.clone(), synced: before.clone(), operations_left: usize::MAX };
        let file = FailingFile(Arc::new(Mutex::new(content)));
        let database = Database::at(
            Path::new("in memory"),
            redb::Builder::new().set_cache_size(0).create_with_backend(file.clone()),
        );
        let options = Options { checkpoint_every: Duration::from_secs(3600), ..Options::new(dir.path(), "cluster") };
        let (mut machine, handle) = StateMachine::start(options, database.unwrap()).unwrap();

        file.0.lock().operations_left = 0;
        apply(&mut machine, entries().drain(1..)).await.expect("apply writes nothing to the file");
        file.0.lock().operations_left = operations;
        let checkpoint = handle.checkpoint().await;
        let durable = *handle.durable().borrow();

        let images = [file.after_kill(), file.after_power_cut(0.0, random), file.after_power_cut(0.5, random)];
        for image in images {
            assert_eq!(recover(image, durable).await, expected, "after {operations} operations");
        }

        if checkpoint.is_ok() {
            assert!(operations > 5 && durable == Some(log_id(2)), "{operations} {durable:?}");
            return;
        }
        assert!(apply(&mut machine, [tick(3)]).await.is_err());
        handle.checkpointer.closed().await;
        assert!(handle.failure().unwrap().starts_with("the metadata database cannot be written"));

        // An entry that was already on its way meets a file that rejects reads. That is neither damage nor a bad entry.
        let late = Entries::from([(pushes(3, ["late".to_owned()]), None)]);
        let (tasks, queue) = mpsc::channel(1);
        let mut writer = tokio::task::JoinSet::new();
        writer.spawn(Writer::new(handle.shared.clone()).run(queue));
        assert!(handle.shared.ask(&tasks, |answer| Task::Apply(late, answer)).await.is_err());
        assert_eq!((handle.refusal(), handle.damage()), (None, None));
    }
}
