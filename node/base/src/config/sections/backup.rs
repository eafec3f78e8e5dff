//! Section `backup`.

use super::storage::GENERAL_KEYS;
use crate::config::{
    ByteCount, Driver, Gc,
    key::{Key, keys},
    load::Loader,
    value,
};
use std::time::Duration;

/// Section `backup`: the archive of the metadata in the blob store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backup {
    /// `backup.window`
    pub window: Duration,
    /// `backup.sync`
    pub sync: bool,
}

/// The keys of section `backup` for a second store.
#[derive(Clone, Debug)]
pub struct SecondStore {
    /// `backup.store`
    pub driver: Driver,
    /// `backup.deletedelay`; `None` for `never`
    pub delete_delay: Option<Duration>,
    /// `backup.rate`
    pub rate: u64,
}

pub(in crate::config) const KEYS: &[Key] = keys! {
    /// Continuously writes a [metadata backup](backup.md) to the blob store, so that the registry can be restored from
    /// the blob store alone.
    key("backup.enabled", "true");
    /// How far back a point-in-time restore can go, such as `7d`. Defaults to `gc.deletedelay`. If the window is longer
    /// than that, deleted blobs also stay in the blob store for the whole window.
    key("backup.window");
    /// Acknowledges a push or deletion only after the change has been written to the metadata backup. By default, this
    /// is enabled only for a single node that uses an object store and does not set `cluster.datadir`, because such a
    /// node may lose its disk when its container is replaced.
    key("backup.sync");
    /// A [second store](second-store.md) that receives a copy of all blobs and of the metadata backup. It takes the
    /// same drivers and keys as `storage`, such as `{s3: {bucket: copy, region: eu-west-1}}`. The bucket or directory
    /// must already exist.
    key("backup.store");
    /// How long the second store keeps deleted data, which is also how far back a point-in-time restore from it can go.
    /// With `never`, nothing is deleted, so its credentials do not need delete permission.
    key("backup.deletedelay", "30d");
    /// Bandwidth limit, in bytes per second, for the initial copy to the second store. Newly pushed blobs are copied
    /// without a limit.
    key("backup.rate", "64MiB");
};

impl Loader {
    /// `None` if the archive is disabled. `gc.deletedelay` becomes at least as long as the window. `keeps_disk` is false if the
    /// metadata may be lost with the container.
    pub(super) fn backup(&self, gc: &mut Gc, keeps_disk: bool) -> Option<Backup> {
        let enabled: bool = self.read("backup.enabled");
        let written: Option<String> = self.read("backup.window");
        let parsed = written.as_deref().map(|text| value::long_duration(text).filter(|window| !window.is_zero()));
        if parsed == Some(None) {
            self.mistake("backup.window", "expected a duration", "write it with units, like `7d` or `168h`");
        }
        let window = parsed.flatten().unwrap_or(gc.delete_delay);
        let sync = self.read::<Option<bool>>("backup.sync").unwrap_or_else(|| {
            self.uses("backup.sync", !keeps_disk, None);
            !keeps_disk
        });
        if !enabled {
            self.has_no_effect("backup.window");
            self.has_no_effect("backup.sync");
            return None;
        }
        if let Some(text) = written.filter(|_| window > gc.delete_delay) {
            self.uses("gc.deletedelay", text, Some("backup.window"));
            gc.delete_delay = window;
        }
        Some(Backup { window, sync })
    }

    /// `first` is the driver of `storage`.
    pub(super) fn second_store(&self, first: &Driver, has_archive: bool) -> Option<SecondStore> {
        let delay: String = self.read("backup.deletedelay");
        let delete_delay = value::long_duration(&delay).filter(|delay| !delay.is_zero());
        if delete_delay.is_none() && delay != "never" {
            self.mistake(
                "backup.deletedelay",
                "expected a duration",
                "write it with units, like `30d`, or write `never`",
            );
        }
        let ByteCount(rate) = self.read("backup.rate");
        if rate == 0 {
            self.mistake("backup.rate", "nothing would be copied", "write a size, like `64MiB`");
        }
        let Some(driver) = self.read_as("backup.store", "storage", Self::second_driver) else {
            for path in ["backup.deletedelay", "backup.rate"] {
                if self.is_written(path) {
                    self.warn(path, "is ignored: there is no `backup.store`, so nothing is copied");
                }
                self.has_no_effect(path);
            }
            if self.get("backup.store").is_some() {
                self.warn("backup.store", "is empty, so nothing is copied");
            }
            return None;
        };
        if !has_archive {
            self.mistake("backup.enabled", "a second store needs the archive", "remove this key, or `backup.store`");
        }
        if driver.overlaps(first) && !self.has_mistake("backup.store") {
            let problem = "this is the store in `storage`, or one of the two lies within the other";
            self.mistake("backup.store", problem, "use another bucket or directory");
        }
        Some(SecondStore { driver, delete_delay, rate })
    }

    /// Reads the content of `backup.store`, which this loader has as `storage`.
    fn second_driver(&self) -> Driver {
        for path in GENERAL_KEYS.map(|key| format!("storage.{key}")).iter().filter(|path| self.get(path).is_some()) {
            self.mistake(path, "only a driver belongs here", "move this key to the top-level section storage");
        }
        let driver = self.driver();
        if self.get("storage.filesystem").is_some() && !self.is_written("storage.filesystem.rootdirectory") {
            self.mistake("storage.filesystem.rootdirectory", "this key is missing", "name an existing directory");
        }
        driver
    }
}
