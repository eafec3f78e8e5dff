//! Writes the result of a drill to the store that it has tested.

use super::{Options, open_chosen};
use crate::{
    backup::{
        format::Place,
        last_drill::{self, Verdict},
    },
    storage::marker::Marker,
};
use anyhow::{Context as _, ensure};
use flotilla_base::config::{Config, Driver};
use std::{os::unix::fs::MetadataExt as _, time::Duration};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(10);

pub(super) async fn record_drill(config: &Config, options: Options, verdict: Verdict) -> anyhow::Result<()> {
    let record = async {
        let store = open_chosen(config, options).await?;
        // Only a directory supports hard links.
        let is_directory = store.links();
        ensure!(
            !(is_directory && is_root_beside_other_user(config)),
            "the nodes could not use a folder that root creates in their store: run the drill as their user"
        );

        let owner = Marker::read(&*store).await?.context("the store has no marker")?;
        last_drill::record(&*store, &Place::from(&owner), verdict).await
    };
    timeout(TIMEOUT, record).await.context("the blob store is not responding")?
}

/// True if this process runs as root, and a store is a directory of another user.
fn is_root_beside_other_user(config: &Config) -> bool {
    let belongs_to_other_user = |driver: &Driver| match driver {
        Driver::Filesystem(directory) => directory.root_directory.metadata().is_ok_and(|found| found.uid() != 0),
        _ => false,
    };
    let mut drivers = config.second_store.iter().map(|second| &second.driver).chain([&config.storage.driver]);
    rustix::process::geteuid().is_root() && drivers.any(belongs_to_other_user)
}
