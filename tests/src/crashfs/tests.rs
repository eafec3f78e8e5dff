use super::{
    CrashFs,
    disk::{Disk, ROOT, Trouble},
};
use fuser::{Errno, FileType};
use rand::{SeedableRng, rngs::StdRng};
use std::{
    collections::BTreeSet,
    ffi::OsStr,
    fs::{self, File},
    io::Write,
    os::unix::net::{UnixListener, UnixStream},
};
use tempfile::TempDir;

/// A disk with an empty file.
fn with_file(name: &str) -> (Disk, u64) {
    let mut disk = Disk::default();
    let number = disk.create(ROOT, OsStr::new(name), FileType::RegularFile, 0o600).unwrap();
    (disk, number)
}

#[test]
fn a_power_failure_leaves_what_was_synced_and_a_part_of_the_rest() {
    let written = [vec![1; 2000], vec![2; 2000], vec![3; 2000]];
    let mut lengths = BTreeSet::new();
    for seed in 0..200 {
        let (mut disk, log) = with_file("log");
        disk.write(log, 0, &written[0]).unwrap();
        disk.sync(log).unwrap();
        disk.sync_names().unwrap();
        disk.write(log, 2000, &written[1]).unwrap();
        disk.write(log, 4000, &written[2]).unwrap();
        disk.changes_left = Some(0);
        assert_eq!(disk.sync(log), Err(Errno::EIO));
        disk.restart(&mut StdRng::seed_from_u64(seed));
        let content = &disk.file(log).unwrap().content;
        assert!(content.len() >= 2000 && written.concat().starts_with(content), "{seed}: {} bytes", content.len());
        lengths.insert(content.len());
    }
    assert!(lengths.contains(&2000) && lengths.contains(&6000), "{lengths:?}");
    assert!(lengths.iter().any(|length| length % 512 == 0), "no write was torn: {lengths:?}");
}

#[test]
fn a_name_can_be_lost_until_its_folder_is_synced() {
    let (old, new) = (OsStr::new("new.tmp"), OsStr::new("new"));
    let mut found = BTreeSet::new();
    for seed in 0..100 {
        let (mut disk, number) = with_file("new.tmp");
        disk.sync(number).unwrap();
        disk.rename((ROOT, old.to_owned()), (ROOT, new.to_owned()), false).unwrap();
        disk.restart(&mut StdRng::seed_from_u64(seed));
        found.insert((disk.find(ROOT, old).is_ok(), disk.find(ROOT, new).is_ok()));
    }
    assert_eq!(found, [(false, false), (true, false), (false, true)].into());
}

#[test]
fn writes_that_could_not_be_synced_are_lost_although_the_next_sync_succeeds() {
    let (mut disk, log) = with_file("log");
    disk.sync_names().unwrap();
    disk.write(log, 0, b"lost").unwrap();
    disk.trouble = Trouble::Broken;
    assert_eq!(disk.sync(log), Err(Errno::EIO));
    disk.trouble = Trouble::None;
    disk.write(log, 4, b"kept").unwrap();
    disk.sync(log).unwrap();
    assert_eq!(disk.file(log).unwrap().content, b"lostkept");
    disk.restart(&mut StdRng::seed_from_u64(1));
    assert_eq!(disk.file(log).unwrap().content, b"\0\0\0\0kept");
}

#[test]
fn a_file_grows_on_a_full_disk_only_into_its_reserved_space() {
    let (mut disk, log) = with_file("log");
    disk.reserve(log, 10).unwrap();
    disk.trouble = Trouble::Full;
    disk.write(log, 0, &[1; 10]).unwrap();
    assert_eq!(disk.write(log, 10, &[1]), Err(Errno::ENOSPC));
    assert_eq!(disk.reserve(log, 11), Err(Errno::ENOSPC));
}

#[test]
fn only_a_truncation_releases_reserved_space() {
    let (mut disk, state) = with_file("state");
    disk.reserve(state, 10).unwrap();
    disk.trouble = Trouble::Full;
    for length in [4, 8, 6] {
        disk.resize(state, length).unwrap();
    }
    assert_eq!(disk.resize(state, 7), Err(Errno::ENOSPC));
}

#[test]
#[ignore = "needs root, fuse"]
fn programs_see_a_usual_file_system() {
    let dir = TempDir::new().unwrap();
    let mut disk = CrashFs::mount(dir.path()).unwrap();
    let path = |name: &str| dir.path().join(name);
    fs::create_dir(path("log")).unwrap();
    let mut log = File::options().create(true).append(true).open(path("log/1.tmp")).unwrap();
    log.write_all(b"synced").unwrap();
    log.sync_data().unwrap();
    fs::rename(path("log/1.tmp"), path("log/1")).unwrap();
    File::open(path("log")).unwrap().sync_all().unwrap();
    log.write_all(b", not synced").unwrap();
    drop(log);
    assert_eq!(fs::read_to_string(path("log/1")).unwrap(), "synced, not synced");
    let listener = UnixListener::bind(path("socket")).unwrap();
    drop(UnixStream::connect(path("socket")).unwrap());
    drop(listener);
    fs::create_dir(path("many")).unwrap();
    for number in 0..1000 {
        fs::write(path("many").join(number.to_string()), "").unwrap();
    }
    fs::remove_dir_all(path("many")).unwrap();

    disk.cut_power_after(0);
    assert!(disk.is_off() && fs::write(path("late"), "").is_err());
    disk.restart(&mut StdRng::seed_from_u64(1)).unwrap();
    let kept = fs::read_to_string(path("log/1")).unwrap();
    assert!(kept.starts_with("synced") && "synced, not synced".starts_with(&kept), "{kept:?}");
    assert!(!path("late").exists());
    disk.replace().unwrap();
    assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 0);
}
