//! The plan of a recovery. Its file exists in the data directory while the recovery is not complete.

use crate::{
    error::Error,
    storage::dir::{if_exists, replace_file, sync_dir},
};
use flotilla_proto::wire::metadata as meta;
use serde::{Deserialize, Serialize};
use std::{fs, io, path::Path};
use uuid::Uuid;

const FILE: &str = "recovery.json";
const FORMAT: u32 = 1;

/// Identity of the new cluster and its store.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Plan {
    format: u32,
    pub(super) cluster_id: String,
    incarnation: String,
    token: String,
    /// Cluster ids and incarnations of other recovered nodes that this one replaces. They may have written objects.
    replaced: Vec<(String, String)>,
}

impl Plan {
    pub(super) fn new() -> Self {
        let id = || Uuid::new_v4().simple().to_string();
        let incarnation = id().chars().take(8).collect();
        let cluster_id = Uuid::new_v4().to_string();
        Self { format: FORMAT, cluster_id, incarnation, token: id(), replaced: Vec::new() }
    }

    pub(super) fn read(dir: &Path) -> Result<Option<Self>, Error> {
        let path = dir.join(FILE);
        let Some(text) = if_exists(fs::read(&path)).map_err(|error| Error::Unusable(path.clone(), error))? else {
            return Ok(None);
        };
        let damaged = |error: serde_json::Error| {
            Error::Unrecoverable(format!("{} is damaged ({error}): delete it", path.display()))
        };
        let plan: Self = serde_json::from_slice(&text).map_err(damaged)?;
        if plan.format > FORMAT { Err(Error::Newer(path.display().to_string())) } else { Ok(Some(plan)) }
    }

    /// Adds another recovered node that this one replaces.
    pub(super) fn replace(&mut self, place: (String, String)) {
        if !self.replaced.contains(&place) {
            self.replaced.push(place);
        }
    }

    pub(super) fn write(&self, dir: &Path) -> Result<(), Error> {
        let text = serde_json::to_vec_pretty(self).map_err(io::Error::other);
        let written = text.and_then(|text| replace_file(dir, FILE, &text));
        written.map_err(|error| Error::Io("recovery.json could not be written", error))
    }

    pub(super) fn remove(dir: &Path) -> Result<(), Error> {
        let removed = if_exists(fs::remove_file(dir.join(FILE))).and_then(|_| sync_dir(dir));
        removed.map_err(|error| Error::Io("recovery.json could not be removed", error))
    }

    /// Record of the store in the metadata of the new cluster.
    pub(super) fn store(&self) -> meta::Store {
        let Self { cluster_id, incarnation, token, replaced, .. } = self.clone();
        let place = |(cluster_id, incarnation)| meta::StorePlace { cluster_id, incarnation };
        let earlier = replaced.into_iter().map(place).collect();
        meta::Store { cluster_id, incarnation, token, marked: true, earlier, generation: 0 }
    }
}

/// Fails if a recovery of this data directory has begun and is not complete. The directory must be locked.
pub(crate) fn ensure_whole(dir: &Path) -> Result<(), Error> {
    let exists = |name: &str| dir.join(name).try_exists().map_err(|error| Error::Unusable(dir.join(name), error));
    match (exists(FILE)?, exists("log")?) {
        (false, _) => Ok(()),
        (true, true) => Err(Error::HalfRecovered),
        // An operator has emptied the directory, but missed this file.
        (true, false) => Plan::remove(dir),
    }
}
