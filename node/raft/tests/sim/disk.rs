//! The disk of a simulated node. A sync takes some milliseconds, and a power cut loses log records whose sync was not complete.
//! Changes of the state since the last checkpoint are lost anyway, because the file does not refer to them yet.

use crate::bug::{Bug, forget_members, keep_only_identity};
use flotilla_raft::storage::log::{Answer, Delay};
use parking_lot::Mutex;
use std::{
    collections::BTreeMap,
    ffi::OsString,
    fs::{self, File},
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use tokio::{runtime::Handle, sync::mpsc, time::sleep};

/// Largest number of syncs that wait for the disk.
const SYNCS_MAX: usize = 10_000;

/// Sizes of the log files, by name.
type Sizes = BTreeMap<OsString, u64>;

/// A disk with one data directory.
pub struct Disk {
    dir: PathBuf,
    bug: Option<Bug>,
    synced: Arc<Mutex<Sizes>>,
}

impl Disk {
    /// An empty disk.
    pub fn new(dir: PathBuf, bug: Option<Bug>) -> Self {
        Self { dir, bug, synced: Arc::default() }
    }

    /// Starts the disk on the current runtime. The log must use the returned delay.
    pub fn start(&self) -> Delay {
        let log = self.dir.join("log");
        *self.synced.lock() = sizes(&log);
        let (syncs, queue) = mpsc::channel(SYNCS_MAX);
        Handle::current().spawn(sync(queue, self.synced.clone(), self.bug));
        Delay(Arc::new(move |answer| {
            // Fails if the node is being dropped. Then nobody waits for the answer.
            _ = syncs.try_send((sizes(&log), answer));
        }))
    }

    /// Cuts the power. `stop` ends the node.
    pub fn cut_power(&self, stop: impl FnOnce()) {
        // A node with an empty disk may not have begun yet.
        fs::create_dir_all(&self.dir).unwrap();
        // The node may write when it is dropped, so the old content is put back afterwards.
        let image = self.dir.with_extension("image");
        copy(&self.dir, &image);
        lose_unsynced(&image.join("log"), &self.synced.lock());
        match self.bug {
            Some(Bug::ReuseNodeId) if rand::random() => keep_only_identity(&image),
            Some(Bug::ForgetMembers) => forget_members(&image),
            _ => {}
        }
        stop();
        self.wipe();
        fs::rename(image, &self.dir).unwrap();
    }

    /// Deletes everything. The node must not run.
    pub fn wipe(&self) {
        fs::remove_dir_all(&self.dir).unwrap();
    }
}

/// Completes the syncs in their order. Those that wait are completed together.
async fn sync(mut queue: mpsc::Receiver<(Sizes, Answer)>, synced: Arc<Mutex<Sizes>>, bug: Option<Bug>) {
    while let Some((mut sizes, answer)) = queue.recv().await {
        let mut answers = vec![answer];
        while let Ok((later, answer)) = queue.try_recv() {
            sizes = later;
            answers.push(answer);
        }
        if bug == Some(Bug::AnswerBeforeSync) {
            answers.drain(..).for_each(|answer| answer());
            sleep(Duration::from_millis(300)).await;
        }
        sleep(Duration::from_millis(rand::random_range(1..=8))).await;
        *synced.lock() = sizes;
        answers.into_iter().for_each(|answer| answer());
    }
}

/// Cuts off a part of the records that are not `synced`.
fn lose_unsynced(log: &Path, synced: &Sizes) {
    let written = sizes(log);
    // The log deletes a file only after a sync.
    if synced.keys().any(|name| !written.contains_key(name)) {
        return;
    }
    for (name, size) in written.iter().rev() {
        let least = synced.get(name).copied().unwrap_or(0).min(*size);
        let left = rand::random_range(least..=*size);
        File::options().write(true).open(log.join(name)).unwrap().set_len(left).unwrap();
        // The log begins a new file only after a sync of the last one.
        if left > 0 {
            return;
        }
    }
}

fn sizes(log: &Path) -> Sizes {
    let files = fs::read_dir(log).into_iter().flatten().map(Result::unwrap);
    let files = files.filter(|file| file.path().extension().is_some_and(|extension| extension == "wal"));
    files.map(|file| (file.file_name(), file.metadata().unwrap().len())).collect()
}

fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for item in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let to = to.join(item.file_name());
        match item.file_type().unwrap().is_dir() {
            true => copy(&item.path(), &to),
            false => _ = fs::copy(item.path(), to).unwrap(),
        }
    }
}
