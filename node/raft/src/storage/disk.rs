//! Monitors the disk of the data directory: if it responds, how much free space it has, and if the log is still there.

use super::{dir::if_exists, log::tail::files as log_files, state_file::StateFile, state_machine::files};
use crate::{measures::Delay, threads::Threads};
use flotilla_metadata::clock;
use parking_lot::Mutex;
use rustix::fs::FallocateFlags;
use std::{
    fs::File,
    io,
    os::unix::fs::{FileExt as _, MetadataExt as _},
    path::{Path, PathBuf},
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering},
    },
    thread,
    time::Duration,
};
use tokio::time::Instant;

/// Interval between two checks.
const INTERVAL: Duration = Duration::from_millis(250);
/// Disk space reserved beyond the end of the newest log file and of the state file, in bytes. On a full disk, votes and work in
/// progress use it.
pub(crate) const RESERVE: u64 = 32 << 20;
/// Free space, in bytes, below which the disk counts as full and the node accepts no new data.
const FULL: u64 = 64 << 20;
/// Reserved space left for the log, in bytes, below which a node with a full disk also refuses entries from the leader.
const SPENT: u64 = 8 << 20;
/// Size of the entries, in bytes, that such a node still accepts if a new leader needs them.
const OVERDRAFT: u64 = 2 << 20;
/// Allowance, in bytes, for entries that a node has accepted, but not yet applied to its overlay.
const IN_FLIGHT: u64 = 4 << 20;
/// Free space, in bytes, from which a full disk no longer counts as full.
pub(crate) const ROOMY: u64 = 96 << 20;
/// Used space, in percent, from which operators are warned.
const WARN_PERCENT: u64 = 85;

/// Time within which the pieces of work of one batch end.
const TOGETHER: Duration = Duration::from_millis(1);

/// Pending work, and the time since which none of it has finished.
#[derive(Default)]
pub(crate) struct Progress(Mutex<Under>);

#[derive(Default)]
struct Under {
    way: usize,
    since: Option<Instant>,
    /// End of the last piece of work.
    ended: Option<Instant>,
    delay: Delay,
}

/// One piece of work. It is finished when this value is dropped.
pub(crate) struct Begun(Arc<Progress>);

impl Progress {
    /// Starts a piece of work.
    pub(crate) fn begin(self: &Arc<Self>) -> Begun {
        let mut under = self.0.lock();
        under.way += 1;
        under.since.get_or_insert_with(Instant::now);
        Begun(self.clone())
    }

    /// Time for which work has been pending without any of it finishing.
    pub(crate) fn stalled(&self) -> Duration {
        self.0.lock().since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Time that a piece of work takes, without its wait for earlier ones.
    pub(crate) fn delay(&self) -> Duration {
        self.0.lock().delay.get()
    }
}

impl Drop for Begun {
    fn drop(&mut self) {
        let mut under = self.0.0.lock();
        // Pieces that end together were done together.
        if under.ended.replace(Instant::now()).is_none_or(|ended| ended.elapsed() >= TOGETHER) {
            let took = under.since.map_or(Duration::ZERO, |since| since.elapsed());
            under.delay.add(took);
        }
        under.way -= 1;
        under.since = (under.way > 0).then(Instant::now);
    }
}

/// Free space of a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
enum Room {
    Enough,
    Low,
    Full,
}

/// A disk that is monitored.
pub struct Disk {
    dir: PathBuf,
    looks: Arc<Progress>,
    room: AtomicU8,
    /// True if the space reserved for the log is almost used up.
    is_log_spent: AtomicBool,
    /// Bytes of new pages for which the state's file has reserved space.
    state_room: AtomicU64,
    /// Recent size of the changes that the next checkpoints must write.
    overlay_bytes: AtomicU64,
    /// Bytes that were accepted although the disk was spent.
    overdrawn: AtomicU64,
    /// Free space and size in bytes; 0 if they are unknown.
    free: AtomicU64,
    size: AtomicU64,
    /// The newest log file seen so far.
    newest_log_file: Mutex<Option<PathBuf>>,
    has_lost_log: AtomicBool,
}

impl Disk {
    /// Monitors the disk of `dir` until the last clone of the returned value is dropped. Without a thread of its own, it does not
    /// check the disk.
    pub fn watch(dir: &Path, threads: Threads) -> io::Result<Arc<Self>> {
        let disk = Arc::new(Self {
            dir: dir.to_owned(),
            looks: Arc::default(),
            room: AtomicU8::new(Room::Enough as u8),
            is_log_spent: AtomicBool::new(false),
            state_room: AtomicU64::new(u64::MAX),
            overlay_bytes: AtomicU64::new(0),
            overdrawn: AtomicU64::new(0),
            free: AtomicU64::new(0),
            size: AtomicU64::new(0),
            newest_log_file: Mutex::default(),
            has_lost_log: AtomicBool::new(false),
        });
        if threads == Threads::Own {
            disk.look();
            let watched = Arc::downgrade(&disk);
            thread::Builder::new().name("disk".to_owned()).spawn(move || run(&watched))?;
        }
        Ok(disk)
    }

    /// Time for which the current check has been waiting for the disk.
    pub(crate) fn stalled(&self) -> Duration {
        self.looks.stalled()
    }

    /// True if there is no space for new data.
    pub fn is_full(&self) -> bool {
        self.room.load(Ordering::Relaxed) == Room::Full as u8
    }

    /// True if there is no space for entries from the leader either. This node then falls behind. `overlay_bytes` are the changes
    /// that the next checkpoints must still write.
    pub(crate) fn is_spent(&self, overlay_bytes: u64) -> bool {
        let is_state_spent = page_bytes(overlay_bytes + IN_FLIGHT) >= self.state_room.load(Ordering::Relaxed);
        self.is_full() && (self.is_log_spent.load(Ordering::Relaxed) || is_state_spent)
    }

    /// Lets the next check reserve space for this many bytes of changes, in case the disk fills up before they are written.
    pub(crate) fn record_overlay_bytes(&self, bytes: u64) {
        self.overlay_bytes.store(bytes, Ordering::Relaxed);
    }

    /// True if a spent disk can still take an entry of this size in bytes, which then counts as taken.
    pub(crate) fn overdraw(&self, bytes: u64) -> bool {
        let add = |taken: u64| Some(taken + bytes).filter(|sum| *sum <= OVERDRAFT);
        self.overdrawn.fetch_update(Ordering::Relaxed, Ordering::Relaxed, add).is_ok()
    }

    /// Free space and size in bytes; 0 if they are unknown.
    pub(crate) fn space(&self) -> (u64, u64) {
        (self.free.load(Ordering::Relaxed), self.size.load(Ordering::Relaxed))
    }

    /// True if the log file that this node appends to was deleted or moved. Writes to it still succeed, but a restart loses them.
    pub(crate) fn has_lost_log(&self) -> bool {
        self.has_lost_log.load(Ordering::Relaxed)
    }

    fn check_log_exists(&self) {
        let Ok(files) = if_exists(log_files(&self.dir.join("log"))) else { return };
        let newest = files.unwrap_or_default().pop();

        // Each new file sorts after the others, and a purge never deletes the newest one.
        let mut seen = self.newest_log_file.lock();
        if newest < *seen {
            self.has_lost_log.store(true, Ordering::Relaxed);
        }
        *seen = newest;
    }

    /// Checks the disk once. Errors are only logged for debugging, because a broken disk also fails where it is used.
    fn look(&self) {
        let _look = self.looks.begin();
        self.check_log_exists();
        let pulse = File::options().create(true).truncate(false).write(true).open(self.dir.join("pulse"));
        if let Err(error) = pulse.and_then(|file| file.write_all_at(&clock::wall_ms().to_be_bytes(), 0)) {
            tracing::debug!(%error, "the data directory cannot be written to");
        }
        let overlay_bytes = self.overlay_bytes.load(Ordering::Relaxed);
        match (reserve_log(&self.dir.join("log")), reserve_state(&self.dir.join("state"), overlay_bytes)) {
            (Ok(log_room), Ok(state_room)) => {
                self.is_log_spent.store(log_room < SPENT, Ordering::Relaxed);
                self.state_room.store(state_room, Ordering::Relaxed);
            }
            (Err(error), _) | (_, Err(error)) => tracing::debug!(%error, "the reserved disk space cannot be checked"),
        }
        let Ok(stat) = rustix::fs::statvfs(&self.dir) else { return };
        let (free, all) = (stat.f_bavail.saturating_mul(stat.f_frsize), stat.f_blocks.saturating_mul(stat.f_frsize));
        self.free.store(free, Ordering::Relaxed);
        self.size.store(all, Ordering::Relaxed);
        let was_full = self.is_full();
        let room = match () {
            () if free < FULL || was_full && free < ROOMY => Room::Full,
            () if (all - free.min(all)).saturating_mul(100) >= all.saturating_mul(WARN_PERCENT) => Room::Low,
            () => Room::Enough,
        };
        let before = self.room.swap(room as u8, Ordering::Relaxed);
        if room != Room::Full {
            self.overdrawn.store(0, Ordering::Relaxed);
        }
        if before != room as u8 {
            let (dir, mib) = (self.dir.display(), free >> 20);
            match room {
                Room::Full => {
                    tracing::error!("the disk of {dir} is full ({mib} MiB left): pushes are refused, pulls still work")
                }
                Room::Low => tracing::warn!("the disk of {dir} is more than {WARN_PERCENT} % full: {mib} MiB left"),
                Room::Enough => tracing::info!("the disk of {dir} has enough free space again: {mib} MiB"),
            }
        }
    }
}

fn run(disk: &Weak<Disk>) {
    loop {
        thread::sleep(INTERVAL);
        let Some(disk) = disk.upgrade() else { return };
        disk.look();
    }
}

/// Allocates disk space for the first `length` bytes of `file`, as far as that is possible. The length of the file does not change.
pub(crate) fn allocate(file: &File, length: u64) {
    if let Err(error) = rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, 0, length) {
        tracing::debug!(%error, "cannot reserve disk space");
    }
}

/// Disk space of `file`, in bytes.
pub(crate) fn allocated(file: &File) -> io::Result<u64> {
    Ok(file.metadata()?.blocks() * 512)
}

/// Reserves space for the newest log file in `dir`. Returns the number of bytes allocated beyond its end.
fn reserve_log(dir: &Path) -> io::Result<u64> {
    let Some(path) = log_files(dir)?.pop() else { return Ok(0) };
    let file = File::options().write(true).open(path)?;
    allocate(&file, file.metadata()?.len() + RESERVE);
    Ok(allocated(&file)?.saturating_sub(file.metadata()?.len()))
}

/// Reserves space for the state file in `dir`, and for `overlay_bytes` of changes. Returns the bytes of new pages that fit.
fn reserve_state(dir: &Path, overlay_bytes: u64) -> io::Result<u64> {
    StateFile::new(File::options().write(true).open(files::current(dir)?)?).reserve_growth(page_bytes(overlay_bytes))
}

/// The size of the pages for this many bytes of records, if they are half full.
fn page_bytes(record_bytes: u64) -> u64 {
    2 * record_bytes
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;

    #[test]
    fn work_stalls_while_none_of_it_ends() {
        let progress = Arc::new(Progress::default());
        assert_eq!(progress.stalled(), Duration::ZERO);
        let (first, second) = (progress.begin(), progress.begin());
        thread::sleep(Duration::from_millis(20));
        assert!(progress.stalled() >= Duration::from_millis(20));
        drop(first);
        assert!(progress.stalled() < Duration::from_millis(20), "something ended");
        drop(second);
        assert_eq!(progress.stalled(), Duration::ZERO);
    }

    #[test]
    fn a_disk_is_overdrawn_only_a_little_until_it_has_room_again() {
        let dir = tempfile::tempdir().unwrap();
        let disk = Disk::watch(dir.path(), Threads::Caller).unwrap();
        assert_eq!(
            [OVERDRAFT + 1, OVERDRAFT - 1, 2, 1, 1].map(|bytes| disk.overdraw(bytes)),
            [false, true, false, true, false]
        );
        disk.look();
        assert!(disk.overdraw(OVERDRAFT));
    }

    #[test]
    fn a_full_disk_takes_only_the_changes_for_which_the_state_has_reserved_space() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("log")).unwrap();
        fs::write(dir.path().join("log/r-1.wal"), "x").unwrap();
        fs::create_dir(dir.path().join("state")).unwrap();
        fs::write(dir.path().join("state/CURRENT"), "state.redb").unwrap();
        fs::write(dir.path().join("state/state.redb"), [0; 4096]).unwrap();
        let disk = Disk::watch(dir.path(), Threads::Caller).unwrap();
        disk.look();
        assert!(!disk.is_spent(RESERVE));

        disk.room.store(Room::Full as u8, Ordering::Relaxed);
        assert!(!disk.is_spent(RESERVE / 16));
        assert!(disk.is_spent(RESERVE / 5), "entries in flight need room, too");
        assert!(disk.is_spent(RESERVE / 2));

        // Changes that arrived while the disk had room still fit.
        disk.record_overlay_bytes(RESERVE / 2);
        disk.look();
        disk.room.store(Room::Full as u8, Ordering::Relaxed);
        assert!(!disk.is_spent(RESERVE / 2));
    }

    #[test]
    fn the_log_is_lost_with_its_newest_file_but_not_by_a_purge() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("log");
        fs::create_dir(&log).unwrap();
        let disk = Disk::watch(dir.path(), Threads::Caller).unwrap();
        for name in ["r-1.wal", "r-2.wal", "r-3.wal"] {
            fs::write(log.join(name), "x").unwrap();
            disk.check_log_exists();
        }

        fs::remove_file(log.join("r-1.wal")).unwrap();
        disk.check_log_exists();
        assert!(!disk.has_lost_log());

        fs::remove_file(log.join("r-3.wal")).unwrap();
        disk.check_log_exists();
        assert!(disk.has_lost_log());
    }

    #[test]
    fn room_is_reserved_behind_the_newest_file() {
        let dir = tempfile::tempdir().unwrap();
        for name in ["r-1.wal", "r-2.wal", "notes"] {
            fs::write(dir.path().join(name), "x").unwrap();
        }
        assert!(reserve_log(dir.path()).unwrap() >= RESERVE);
        let allocated = |name: &str| fs::metadata(dir.path().join(name)).unwrap().blocks() * 512;
        assert!(allocated("r-2.wal") >= RESERVE && allocated("r-1.wal") < RESERVE);
        assert_eq!(fs::read(dir.path().join("r-2.wal")).unwrap(), b"x");
    }
}
