//! Finds data directories that are lost with their container.

use flotilla_base::config::{Config, Driver};
use std::{env, fs, path::Path};
use tracing::warn;

/// Warns if the metadata may be lost while the blobs in `store` are kept. The data directory must exist.
pub(super) fn warn_if_temporary(config: &Config, store: &str) {
    let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    let is_container = ["/.dockerenv", "/run/.containerenv"].iter().any(|file| Path::new(file).exists())
        || env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let reason = |dir: &Path| {
        let dir = fs::canonicalize(dir).ok()?;
        temporary(&mounts, &dir, is_container)
    };
    let keeps_blobs = match &config.storage.driver {
        Driver::S3(_) | Driver::Azure(_) | Driver::Gcs(_) => true,
        Driver::Filesystem(filesystem) => reason(&filesystem.root_directory).is_none(),
    };
    if let Some(reason) = reason(&config.data_dir).filter(|_| keeps_blobs) {
        let dir = config.data_dir.display();
        let loss = if config.cluster.is_some() { "If most nodes lose theirs" } else { "Without it" };
        warn!(
            "the metadata is in {dir}, which may be lost at the next start: {reason}. {loss}, no image in {store} can be \
             pulled any more: mount a volume at {dir}, or set backup.enabled: true"
        );
    }
}

/// Reason for which `dir` may not outlive this process. `mounts` is the content of `/proc/self/mountinfo`.
fn temporary(mounts: &str, dir: &Path, is_container: bool) -> Option<&'static str> {
    // Number, parent, device, root, mount point, options, …, `-`, type, source, options.
    let mounts = mounts.lines().filter_map(|line| {
        let (front, back) = line.split_once(" - ")?;
        let mut front = front.split(' ').skip(3);
        Some((front.next()?, front.next()?, back.split(' ').next()?))
    });
    // Of several mounts at one place, the last one counts.
    let (root, point, kind) =
        mounts.filter(|(_, point, _)| dir.starts_with(point)).max_by_key(|(_, point, _)| point.len())?;
    if ["tmpfs", "ramfs"].contains(&kind) {
        Some("it is in memory")
    } else if point == "/" && (kind == "overlay" || is_container) {
        Some("it is in the file system of the container")
    } else if root.contains("/kubernetes.io~empty-dir/") {
        Some("its emptyDir volume ends with the pod")
    } else if is_anonymous(root) {
        Some("its volume has no name, so the next container gets another one")
    } else {
        None
    }
}

/// True for a volume that was created without a name: `…/volumes/<64 hex digits>/_data`. nerdctl has a namespace before the name.
fn is_anonymous(root: &str) -> bool {
    let is_hash = |name: &str| name.len() == 64 && name.bytes().all(|byte| byte.is_ascii_hexdigit());
    root.split_once("/volumes/").is_some_and(|(_, rest)| rest.split('/').take(2).any(is_hash))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_is_temporary_if_its_mount_is() {
        let hash = "5d".repeat(32);
        let mounts = format!(
            "500 400 0:50 / / rw,relatime master:1 - overlay overlay rw,lowerdir=/l\n\
             501 500 0:51 / /mem rw - tmpfs tmpfs rw\n\
             502 500 8:1 /var/lib/docker/volumes/{hash}/_data /var/lib/flotilla rw - ext4 /dev/sda1 rw\n\
             503 500 8:1 /var/lib/docker/volumes/registry/_data /var/lib/registry rw - ext4 /dev/sda1 rw\n\
             504 500 8:1 /srv/images /images rw shared:7 - xfs /dev/sdb rw\n\
             505 500 8:1 /var/lib/kubelet/pods/1/volumes/kubernetes.io~empty-dir/x /cache rw - ext4 /dev/sda1 rw\n\
             506 500 8:1 /var/lib/nerdctl/1935db59/volumes/default/{hash}/_data /nerdctl rw - ext4 /dev/sda1 rw\n"
        );
        for (dir, expected) in [
            ("/data", Some("file system of the container")),
            ("/mem/flotilla", Some("memory")),
            ("/memory", Some("file system of the container")),
            ("/var/lib/flotilla", Some("no name")),
            ("/var/lib/registry/flotilla", None),
            ("/images", None),
            ("/cache", Some("emptyDir")),
            ("/nerdctl", Some("no name")),
        ] {
            let reason = temporary(&mounts, Path::new(dir), true);
            assert!(reason.is_some() == expected.is_some(), "{dir}: {reason:?}");
            assert!(reason.unwrap_or_default().contains(expected.unwrap_or_default()), "{dir}: {reason:?}");
        }
        let host = "25 1 8:1 / / rw - ext4 /dev/sda1 rw\n";
        assert_eq!(temporary(host, Path::new("/var/lib/flotilla"), false), None);
        assert!(temporary(host, Path::new("/var/lib/flotilla"), true).is_some());
        assert_eq!(temporary("", Path::new("/x"), true), None);
    }
}
