//! An archive that has the features twice: as commands in its log, and as records in a later snapshot.

use super::*;

pub(super) async fn applied_index(site: &Registry) -> u64 {
    site.ask("status").await["applied_index"].as_u64().unwrap()
}

pub(super) async fn wait_for_snapshot_after(site: &Registry, index: u64) {
    site.until("backup status", |backup| backup["snapshot"]["index"].as_u64() > Some(index)).await;
}

/// Makes the node write a snapshot after `index`. No command does that, but the leader replaces a snapshot that is missing.
pub(super) async fn add_snapshot_after(site: &Site, index: u64) {
    site.until("status", |status| status["applied_index"].as_u64() > Some(index)).await;
    let backup = site.ask("backup status").await;
    let snapshots = site.cluster.dir().join("store").join(backup["prefix"].as_str().unwrap()).join("snapshot");
    let hidden = site.scratch_file("snapshots");
    fs::rename(&snapshots, &hidden).unwrap();
    wait_for_snapshot_after(site, index).await;
    for snapshot in fs::read_dir(hidden).unwrap().map(Result::unwrap) {
        fs::rename(snapshot.path(), snapshots.join(snapshot.file_name())).unwrap();
    }
}
