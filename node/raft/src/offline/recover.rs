//! Recovery of a cluster that has lost its quorum, from the data directory of one stopped node. The node becomes the only member
//! of a new cluster with the same content.
//!
//! `cli::commands::recover` calls the steps in order: [`Survivor::begin`], then the marker of the blob store, then [`Survivor::finish`].
//! All steps can be repeated. After a crash, the next run continues with the same plan, and until the end the node does not start.

pub(crate) mod convert;
mod others;
mod plan;

pub(crate) use plan::ensure_whole;

use crate::{
    error::Error,
    options::Options,
    replica::{
        backup_log::{self, Failure, Finding, Testimony, Unread},
        compare::DIVERGED,
    },
    storage::{
        dir::if_exists,
        identity::{IdentityFile, Member},
        log::LogStore,
        state_machine::files,
        tables::{Database, Position},
    },
    types::{Entry, LogId, NodeInfo},
};
use flotilla_base::config;
use flotilla_proto::wire::metadata as meta;
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use plan::Plan;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs,
    path::PathBuf,
};

/// Content of a data directory, including the entries that are not known to be committed.
#[derive(Clone, Debug)]
pub struct Found {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Node id of this disk.
    pub node_id: u64,
    /// Node ids and addresses of the members.
    pub members: BTreeMap<u64, String>,
    /// Node ids of the voters. During a change there are two sets, and a quorum needs a majority of each.
    pub voters: Vec<BTreeSet<u64>>,
    /// Term of the last entry.
    pub term: u64,
    /// Index of the last entry.
    pub index: u64,
    /// Time of the last change in Unix milliseconds.
    pub changed_ms: u64,
    /// True if the cluster has had a policy, a robot or a login.
    pub has_access: bool,
    /// Identity of the blob store.
    pub store: Option<meta::Store>,
}

/// Identity of a new cluster and its store.
pub fn new_store() -> meta::Store {
    Plan::new().store()
}

/// Separates the failures of the archive from those of this node.
fn split<T>(result: Result<T, Failure>) -> Result<Result<T, Unread>, Error> {
    match result {
        Ok(value) => Ok(Ok(value)),
        Err(Failure::Archive(unread)) => Ok(Err(unread)),
        Err(Failure::Local(error)) => Err(error),
    }
}

/// A stopped node whose data directory becomes a new cluster. The directory stays locked until this is dropped.
pub struct Survivor {
    /// Content of the directory.
    pub found: Found,
    dir: PathBuf,
    /// `None` for a single node.
    cluster: Option<config::Cluster>,
    member: Member,
    plan: Option<Plan>,
    log: LogStore,
    state: Database,
    /// Entries of the log that the state lacks.
    entries: Vec<Entry>,
    /// Index of an entry that is not applied.
    skip: Option<u64>,
    /// True if the state already belongs to the new cluster.
    is_changed: bool,
    /// Holds the lock of the directory, so it is dropped last.
    identity: IdentityFile,
}

impl Survivor {
    /// Reads the data directory of `config`. The node must be stopped, and its log and state must be intact.
    pub async fn open(config: &config::Config) -> Result<Self, Error> {
        let refused = |reason: &str| Error::Unrecoverable(reason.to_owned());
        let cluster = config.cluster.clone();
        let dir = config.data_dir.clone();
        let (log_dir, state_dir, options) = (dir.join("log"), dir.join("state"), Options::default());
        let no_log = || {
            let dir = dir.display();
            refused(&format!("{dir} has no log of a cluster: check cluster.datadir, or use another node"))
        };
        // Otherwise the next steps would create the directory.
        if if_exists(fs::metadata(&log_dir)).map_err(|error| Error::Unusable(log_dir.clone(), error))?.is_none() {
            return Err(no_log());
        }
        let identity = IdentityFile::open(&dir)?;
        if let Some(damage) = identity.damage() {
            return Err(damage);
        }
        if files::has_diverged(&state_dir) {
            return Err(Error::damaged(state_dir, format!("{DIVERGED}: use another node, or restore the backup")));
        }
        let plan = Plan::read(&dir)?;
        let member = identity.get().member.ok_or_else(no_log)?;
        let failed = |error| Error::Io("the log or the state could not be read", error);
        let log = LogStore::open(&log_dir, options.log.clone());
        let mut log = log.map_err(|error| Error::of_store(&log_dir, error))?;
        if log.get_log_state().await.map_err(failed)?.last_log_id.is_none()
            || log.read_vote().await.map_err(failed)?.is_none()
        {
            return Err(no_log());
        }
        let open = |id: &str| files::guarded(|| files::open(&state_dir, id, options.state_cache_bytes_max));
        let (state, owner) = match (open(&member.cluster_id), &plan) {
            // An earlier run may have changed the state, but not yet the identity.
            (Err(error), Some(plan)) => (open(&plan.cluster_id).map_err(|_| error), &plan.cluster_id),
            (state, _) => (state, &member.cluster_id),
        };
        let state = state.map_err(|error| Error::of_store(&state_dir, error))?;
        let is_changed = plan.as_ref().is_some_and(|plan| plan.cluster_id == *owner);
        let applied = state.begin_read().and_then(|txn| Position::load(&txn)).map_err(failed)?.applied;
        let entries = log.try_get_log_entries(convert::next_index(applied)..).await.map_err(failed)?;
        let skip = options.state(state_dir.clone(), owner).skip;
        let found = files::guarded(|| convert::look(&state, &entries, skip, &member))
            .map_err(|error| Error::of_store(&state_dir, error))?;
        Ok(Self { found, identity, dir, cluster, member, plan, log, state, entries, skip, is_changed })
    }

    /// True if this node is the only voter, and no recovery has begun: it can start without one.
    pub fn needs_nobody(&self) -> bool {
        self.plan.is_none() && self.found.voters == [BTreeSet::from([self.member.node_id])]
    }

    fn applied(&self) -> Result<Option<LogId>, Error> {
        let position = self.state.begin_read().and_then(|txn| Position::load(&txn));
        Ok(position.map_err(|error| Error::Io("the state could not be read", error))?.applied)
    }

    /// Compares the log with the archive of its cluster.
    pub async fn examine(&self, archive: &Testimony) -> Result<Result<Finding, Unread>, Error> {
        split(backup_log::examine(&self.log, self.applied()?, archive).await)
    }

    /// Takes the entries after the index `after` from the archive. This is no recovery yet: the node could still start in its old
    /// cluster.
    pub async fn complete(&mut self, after: u64, archive: &Testimony) -> Result<Result<u64, Unread>, Error> {
        let completed = split(backup_log::complete(&self.log, self.applied()?, after, archive).await)?;
        let failed = |error| Error::Io("the completed log could not be read", error);
        self.entries = self.log.try_get_log_entries(convert::next_index(self.applied()?)..).await.map_err(failed)?;
        self.found = convert::look(&self.state, &self.entries, self.skip, &self.member).map_err(failed)?;
        Ok(completed)
    }

    /// Identity that the store gets, if a recovery has begun.
    pub fn planned(&self) -> Option<meta::Store> {
        self.plan.as_ref().map(Plan::store)
    }

    /// True if the metadata already belongs to the new cluster.
    pub fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Begins the recovery, or continues an earlier one. From now on the node does not start before [`Survivor::finish`]. Returns
    /// the identity for the marker of the store, which must be written before the next step. `replaced` is the cluster id and the
    /// incarnation of another recovered node that owns the store now.
    pub fn begin(&mut self, replaced: Option<(String, String)>) -> Result<meta::Store, Error> {
        let mut plan = self.plan.clone().unwrap_or_else(Plan::new);
        if self.plan.is_none() || replaced.is_some() {
            replaced.into_iter().for_each(|place| plan.replace(place));
            plan.write(&self.dir)?;
        }
        Ok(self.plan.insert(plan).store())
    }

    /// Completes the recovery. The node can start then.
    pub async fn finish(mut self) -> Result<(), Error> {
        self.change_state()?;
        self.change_log().await?;
        self.change_identity()?;
        Plan::remove(&self.dir)
    }

    /// Gives up a recovery that has not changed the store or the metadata, so that the node can start in its old cluster.
    pub fn withdraw(self) -> Result<(), Error> {
        Plan::remove(&self.dir)
    }

    fn plan(&self) -> Result<&Plan, Error> {
        self.plan.as_ref().ok_or_else(|| Error::Unrecoverable("the recovery has not begun".to_owned()))
    }

    /// Applies the rest of the log and hands the state over to the new cluster, in one durable transaction.
    pub(crate) fn change_state(&mut self) -> Result<(), Error> {
        if self.is_changed {
            return Ok(());
        }
        let address = self.cluster.as_ref().map(|cluster| cluster.advertise.clone()).unwrap_or_default();
        let me = NodeInfo { name: address.clone(), address, disk_id: self.identity.get().disk_id };
        let (me, store) = ((self.member.node_id, me), self.plan()?.store());
        let changed = convert::convert(&self.state, &self.entries, self.skip, store, me);
        changed.map_err(|error| Error::Io("the state could not be changed", error))?;
        self.is_changed = true;
        Ok(())
    }

    /// Removes all entries from the log. They are part of the state. Nodes that join must get the state, because the log does not
    /// contain the changes of the recovery.
    pub(crate) async fn change_log(&mut self) -> Result<(), Error> {
        let failed = |error| Error::Io("the log could not be changed", error);
        let position = self.state.begin_read().and_then(|txn| Position::load(&txn)).map_err(failed)?;
        match position.applied {
            Some(applied) => self.log.purge(applied).await.map_err(failed),
            None => Ok(()),
        }
    }

    /// Makes this disk a member of the new cluster. It keeps its node id: all calls between nodes contain the cluster id.
    pub(crate) fn change_identity(&self) -> Result<(), Error> {
        let (cluster_id, node_id) = (self.plan()?.cluster_id.clone(), self.member.node_id);
        let changed = self.identity.set(Some(Member { cluster_id, node_id, log_seen: true }), None);
        changed.map_err(|error| Error::Io("the identity could not be written", error))
    }
}
