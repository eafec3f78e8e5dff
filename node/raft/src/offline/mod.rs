//! Operations on the data directory of a stopped node: repairs that lose data, and changes of the state that bypass the log, for
//! tools that create large states quickly.

mod aside;
pub(super) mod format1;
mod recover;
mod restore;

pub use aside::Aside;
pub(super) use aside::dated;
pub use recover::{Found, Survivor, new_store};
pub(super) use recover::{
    convert::{commit_alone, replay},
    ensure_whole,
};
pub use restore::{Origin, Restored, Vacant};
pub(super) use restore::{clear, discard};

use super::{
    error::{Error, is_damage},
    options::Options,
    replica::compare::DIVERGED,
    storage::{
        identity::IdentityFile,
        log::{
            LogStore,
            tail::{self, Loss},
        },
        state_machine::files,
        tables::{Position, WriteTables, io_error},
    },
    types::{LogId, Vote},
};
use flotilla_base::config::Config;
use flotilla_metadata::state::TablesMut;
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use std::{io, path::PathBuf};

/// Changes the state in the data directory of `config` in one durable transaction. After an error the state is unchanged. The
/// node must be stopped, have run before, and be the only member of its cluster. `change` gets the last applied entry, which
/// remains the last one: a node that joins later and only replays the log would lack the change. For measurements and tests only.
pub fn change<T>(
    config: &Config,
    cache_bytes_max: usize,
    change: impl FnOnce(&mut dyn TablesMut, LogId) -> io::Result<T>,
) -> Result<T, Error> {
    // Keeps the directory locked until the end.
    let identity = IdentityFile::open(&config.data_dir)?;
    let founded = || Error::Raft("the node has never run: start it once first".to_owned());
    let member = identity.get().member.filter(|member| member.log_seen).ok_or_else(founded)?;
    let failed = |error| Error::Io("the state could not be changed", error);
    let dir = config.data_dir.join("state");
    let database = files::open(&dir, &member.cluster_id, cache_bytes_max).map_err(failed)?;
    let position = database.begin_read().and_then(|txn| Position::load(&txn)).map_err(failed)?;
    if position.membership.membership().nodes().count() != 1 {
        return Err(Error::Raft("the node is not the only member of its cluster".to_owned()));
    }
    let applied = position.applied.ok_or_else(founded)?;
    let txn = database.begin_write().map_err(failed)?;
    let changed = WriteTables::new(&txn).and_then(|mut tables| change(&mut tables, applied)).map_err(failed)?;
    txn.commit().map_err(|error| failed(io_error(error)))?;
    Ok(changed)
}

/// Damage to the data directory of a stopped node.
#[derive(Debug, PartialEq, Eq)]
pub struct Damage {
    /// Part of the log that is lost.
    pub log: Option<Loss>,
    /// Reason why the state cannot be used.
    pub state: Option<String>,
    /// Folder with the files as they were before the repair, if it has changed any.
    pub kept: Option<PathBuf>,
}

/// Checks the data directory of `config` for damage. The node must be stopped. With `accept`, truncates the log where it is
/// damaged. If the log then ends before the state, its end is moved to the position of the state. Entries in the removed part
/// that the state does not contain are lost to the node; the files with them are kept.
pub async fn repair(config: &Config, accept: bool) -> Result<Damage, Error> {
    // Keeps the directory locked until the end.
    let identity = IdentityFile::open_or_format_1(&config.data_dir)?;
    if identity.get().format == 1 {
        return format1::repair(&config.data_dir, &identity, accept).await;
    }
    ensure_whole(&config.data_dir)?;
    let failed = |error| Error::Io("the data directory could not be repaired", error);
    let (log_dir, state_dir) = (config.data_dir.join("log"), config.data_dir.join("state"));
    let keep = accept.then(|| config.data_dir.join(dated("cut")));
    let log = tail::loss(&log_dir, keep.as_deref()).map_err(failed)?;
    let kept = keep.filter(|_| log.is_some());
    let Some(member) = identity.get().member else { return Ok(Damage { log, kept, state: None }) };
    if files::has_diverged(&state_dir) {
        return Ok(Damage { log, kept, state: Some(DIVERGED.to_owned()) });
    }
    let options = Options::default();
    let open = || files::open(&state_dir, &member.cluster_id, options.state_cache_bytes_max);
    let state = match files::guarded(open) {
        Ok(state) => state,
        Err(error) if is_damage(&error) => return Ok(Damage { log, kept, state: Some(error.to_string()) }),
        Err(error) => return Err(Error::of_store(state_dir, error)),
    };
    let applied = state.begin_read().and_then(|txn| Position::load(&txn)).map_err(failed)?.applied;
    if accept && let Some(applied) = applied {
        let mut store = LogStore::open(&log_dir, options.log.clone()).map_err(failed)?;
        if store.get_log_state().await.map_err(failed)?.last_log_id < Some(applied) {
            store.purge(applied).await.map_err(failed)?;
        }
        // The vote may have been in the removed part. The node asks the others for the highest vote before it votes again.
        if store.read_vote().await.map_err(failed)?.is_none() {
            let vote = Vote { leader_id: applied.leader_id, committed: true };
            store.save_vote(&vote).await.map_err(failed)?;
        }
    }
    Ok(Damage { log, kept, state: None })
}
