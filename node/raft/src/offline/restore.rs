//! Builds the metadata of a cluster from an archived snapshot and log entries (`backup::restore`). The data directory contains the
//! new state in a folder of its own until it is complete.

use super::{aside::Aside, recover::convert};
use crate::{
    error::{Error, is_damage},
    options::Options,
    replica::archive::StateCopy,
    storage::{
        dir::{if_exists, make_dir, sync_dir},
        identity::{IdentityFile, Member},
        log::LogStore,
        snapshot::{self, SnapshotView, Staged, Staging},
        state_machine,
        tables::{Database, Position, ReadTables, WriteTables, io_error},
    },
    types::{NodeInfo, Vote, entry_from_wire},
};
use async_trait::async_trait;
use flotilla_base::config::Config;
use flotilla_metadata::{
    Command, View,
    state::{
        LaterPurges, TablesError, TablesMut, accounts::replace_accounts, apply_offline, change_cluster, keep_closed,
        repeat_purges, replace_local_users,
    },
};
use flotilla_proto::{admin::Remedy, metadata::PURGE_PLANS_LEVEL};
use flotilla_proto::{
    metadata::supported_level,
    wire::{
        cluster::{self as wire, snapshot_chunk::Part},
        metadata as meta,
    },
};
use std::{
    collections::BTreeSet,
    fmt::Debug,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::sync::mpsc;

/// Folder of the data directory with a state that is not complete yet.
const FOLDER: &str = "restoring";
/// Node id of the first member of a restored cluster.
const FIRST_NODE: u64 = 1;

/// Source of the metadata for nodes that would otherwise form a new cluster.
#[async_trait]
pub trait Origin: Debug + Send + Sync {
    /// Restores the metadata in the data directory `dir`, with the only member `me`. `None` if there is nothing to restore.
    /// `group` has the addresses of the empty nodes that form the cluster; none for a node without peers.
    async fn restore(&self, dir: &Path, me: NodeInfo, group: BTreeSet<String>) -> Result<Option<Restored>, Error>;

    /// Reason why [`Origin::restore`] waits, if it does.
    fn obstacle(&self) -> Option<String> {
        None
    }

    /// The ways to remove that obstacle, best first.
    fn remedies(&self) -> Vec<Remedy> {
        Vec::new()
    }
}

/// Data directory of a stopped node that is to get restored metadata. It stays locked until this is dropped.
pub struct Vacant {
    dir: PathBuf,
    /// Address, name and disk id of the node.
    pub me: NodeInfo,
    identity: IdentityFile,
    /// True while it has the metadata of a cluster.
    is_occupied: bool,
}

impl Vacant {
    /// Opens the data directory of `config`, or creates it. Fails if it has the metadata of a cluster, unless that is to be
    /// `set_aside` by [`Vacant::make_room`].
    pub fn open(config: &Config, set_aside: bool) -> Result<Self, Error> {
        let dir = config.data_dir.clone();
        let identity = IdentityFile::open_or_format_1(&dir)?;
        let found = identity.get();
        let is_occupied =
            identity.damage().is_some() || found.format == 1 || found.member.is_some() || found.promise.is_some();
        if is_occupied && !set_aside {
            let advice = "add --set-aside to move it into a folder of this directory";
            return Err(Error::Unrecoverable(format!("{} has the metadata of a node: {advice}", dir.display())));
        }
        if !is_occupied {
            clear(&dir, &identity)?;
        }
        let address = config.cluster.as_ref().map(|cluster| cluster.advertise.clone()).unwrap_or_default();
        let me = NodeInfo { name: address.clone(), address, disk_id: identity.get().disk_id };
        Ok(Self { dir, me, identity, is_occupied })
    }

    /// Sets the earlier metadata aside, if there is any, and returns its folder. This changes the disk id in `me`.
    pub fn make_room(&mut self) -> Result<Option<PathBuf>, Error> {
        if !std::mem::take(&mut self.is_occupied) {
            return Ok(None);
        }
        let folder = self.dir.join(Aside::Chosen.folder());
        self.identity.move_to(&folder).map_err(|error| Error::Unusable(folder.clone(), error))?;
        self.me.disk_id = self.identity.get().disk_id;
        Ok(Some(folder))
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Installs the restored metadata. The node can start then.
    pub async fn fill(self, restored: Restored) -> Result<(), Error> {
        restored.install(&self.dir, &self.identity).await.map(drop)
    }
}

/// Moves a log or a state without an owner to the folder `damaged`: an earlier restore was interrupted at its end.
pub(crate) fn clear(dir: &Path, identity: &IdentityFile) -> Result<(), Error> {
    let exists = |name: &str| dir.join(name).try_exists().map_err(|error| Error::Unusable(dir.join(name), error));
    if exists("log")? || exists("state")? {
        tracing::warn!(
            "the log or the state in {} has no identity: moving both to the folder `damaged`",
            dir.display()
        );
        identity.start_over().map_err(|error| Error::Unusable(dir.to_owned(), error))?;
    }
    Ok(())
}

/// Deletes the incomplete state of an interrupted restore.
pub(crate) fn discard(dir: &Path) -> Result<(), Error> {
    let folder = dir.join(FOLDER);
    if_exists(fs::remove_dir_all(&folder)).map(drop).map_err(|error| Error::Unusable(folder, error))
}

/// Metadata that no node uses yet. The methods block on the disk.
pub struct Restored {
    folder: PathBuf,
    cluster_id: String,
    state: Arc<Database>,
    /// Index of an entry that is not applied.
    skip: Option<u64>,
}

impl Restored {
    /// Writes a snapshot to the data directory `dir`. Replaces the remains of an earlier restore.
    pub fn load(dir: &Path, chunks: mpsc::Receiver<wire::SnapshotChunk>) -> Result<Self, Error> {
        let (folder, failed) = (dir.join(FOLDER), |error| Error::Io("the snapshot could not be restored", error));
        discard(dir)?;
        make_dir(&folder).map_err(failed)?;
        let received = receive(&folder, chunks);
        let (staged, options) = received.map_err(|error| Error::of_store("the archived snapshot", error.into()))?;
        let state = staged.install().map_err(failed)?;
        Ok(Self { folder, cluster_id: options.cluster_id, state: Arc::new(state), skip: options.skip })
    }

    /// Applies the next log entries. After an error, none of them is applied.
    pub fn apply(&self, entries: Vec<wire::Entry>) -> Result<(), Error> {
        let apply = || {
            let entries = entries.into_iter().map(entry_from_wire).collect::<Result<Vec<_>, _>>()?;
            let (txn, position) = convert::replay(&self.state, &entries, self.skip)?;
            position.save(&txn, &Position::default())?;
            txn.commit().map_err(io_error)
        };
        apply().map_err(|error| match is_damage(&error) {
            // For example, an entry of a newer version.
            true => Error::damaged("the archived log", error),
            false => Error::Io("the archived log could not be applied", error),
        })
    }

    /// Index of the last applied entry, and the record of the cluster. Fails if a newer version has written the state.
    pub fn position(&self) -> Result<(u64, meta::Cluster), Error> {
        let (index, cluster) =
            self.read(|view| Ok((view.position.applied.map_or(0, |id| id.index), view.cluster()?)))?;
        if cluster.feature_level > supported_level() {
            return Err(Error::Newer("the archive".to_owned()));
        }
        Ok((index, cluster))
    }

    /// Addresses of the voters, and the number of all members.
    pub fn members(&self) -> Result<(BTreeSet<String>, usize), Error> {
        self.read(|view| {
            let members = view.position.membership.membership();
            let voters = members.voter_ids().filter_map(|id| Some(members.get_node(&id)?.address.clone()));
            Ok((voters.collect(), members.nodes().count()))
        })
    }

    /// SHA-256 over the state, as in `flotillactl status --hash`.
    pub fn hash(&self) -> Result<[u8; 32], Error> {
        self.read(|view| view.hash())
    }

    /// A copy for an archive.
    pub fn copy(&self) -> Result<StateCopy, Error> {
        self.read(StateCopy::of)
    }

    /// A view of the state.
    pub fn view(&self) -> Result<View, Error> {
        let tables = self.state.begin_read().and_then(|txn| ReadTables::new(self.state.clone(), &txn));
        Ok(View::new(Arc::new(tables.map_err(unreadable)?)))
    }

    fn read<T>(&self, read: impl FnOnce(SnapshotView) -> io::Result<T>) -> Result<T, Error> {
        SnapshotView::open(self.state.clone(), &self.cluster_id).and_then(read).map_err(unreadable)
    }

    /// Keeps a state without a policy closed, and gives it this policy.
    pub fn keep_closed(&self, policy: Option<&meta::Policy>) -> Result<(), Error> {
        self.change_tables(|tables| keep_closed(tables, policy))
    }

    /// Gives the state the accounts of a later moment.
    pub fn replace_accounts(&self, later: &[(String, meta::Person)]) -> Result<(), Error> {
        self.change_tables(|tables| replace_accounts(tables, later))
    }

    /// Gives the state the local users of a later moment.
    pub fn replace_local_users(&self, later: &[(String, meta::LocalUser)]) -> Result<(), Error> {
        self.change_tables(|tables| replace_local_users(tables, later))
    }

    /// Applies commands in one transaction. Fails if one of them has no effect.
    pub fn change(&self, commands: Vec<Command>) -> Result<(), Error> {
        let (index, _) = self.position()?;
        self.change_tables(|tables| {
            commands.into_iter().try_for_each(|command| match apply_offline(tables, index, command)? {
                0 => Err(TablesError("a change of access had no effect".into())),
                _ => Ok(()),
            })
        })
    }

    /// Records that the stores may have objects of a later history, which no purge of this state can find.
    pub fn record_abandoned_history(&self) -> Result<(), Error> {
        self.change_tables(|tables| {
            change_cluster(tables, |cluster| {
                if cluster.feature_level >= PURGE_PLANS_LEVEL {
                    cluster.removed_since_mono = cluster.mono.max(1);
                }
            })
        })
    }

    /// Removes the images that were purged after this moment, and returns their names.
    pub fn repeat_purges(&self, purges: &LaterPurges) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        self.change_tables(|tables| repeat_purges(tables, purges).map(|removed| names = removed))?;
        Ok(names)
    }

    fn change_tables(&self, write: impl FnOnce(&mut dyn TablesMut) -> Result<(), TablesError>) -> Result<(), Error> {
        let change = || {
            let txn = self.state.begin_write()?;
            write(&mut WriteTables::new(&txn)?).map_err(io::Error::other)?;
            txn.commit().map_err(io_error)
        };
        change().map_err(|error| Error::Io("the restored state could not be changed", error))
    }

    /// Makes this the state of the new cluster that owns `store`, with the only member `me`. Then calls `finish` with the record of
    /// the cluster.
    pub fn hand_over(
        &mut self,
        store: meta::Store,
        me: NodeInfo,
        finish: impl FnOnce(&mut meta::Cluster),
    ) -> Result<(), Error> {
        let cluster_id = store.cluster_id.clone();
        let change = || {
            convert::convert(&self.state, &[], self.skip, store, (FIRST_NODE, me))?;
            let txn = self.state.begin_write()?;
            change_cluster(&mut WriteTables::new(&txn)?, finish).map_err(io::Error::other)?;
            txn.commit().map_err(io_error)
        };
        change().map_err(|error| Error::Io("the restored state could not be changed", error))?;
        self.cluster_id = cluster_id;
        Ok(())
    }

    /// Moves the state to its place in the data directory `dir`, and makes this disk a member of the cluster. The last step is the
    /// identity: until then, the directory belongs to no cluster.
    pub(crate) async fn install(self, dir: &Path, identity: &IdentityFile) -> Result<Member, Error> {
        let failed = |error| Error::Io("the restored metadata could not be installed", error);
        let Self { folder, cluster_id, state, .. } = self;
        let applied = state.begin_read().and_then(|txn| Position::load(&txn)).map_err(failed)?.applied;
        let applied = applied.ok_or_else(|| Error::Unrecoverable("the archive has no log entries".to_owned()))?;
        // Another database on the same file would damage it.
        let closed = Arc::into_inner(state).map(drop);
        closed.ok_or_else(|| Error::Raft("the restored state is still being read".to_owned()))?;
        fs::rename(&folder, dir.join("state")).and_then(|()| sync_dir(dir)).map_err(failed)?;
        let vote = Vote { leader_id: applied.leader_id, committed: true };
        LogStore::begin_after(&dir.join("log"), vote, applied).await.map_err(failed)?;
        let member = Member { cluster_id, node_id: FIRST_NODE, log_seen: true };
        identity.set(Some(member.clone()), None).map_err(failed)?;
        Ok(member)
    }
}

/// Writes the chunks of a snapshot to a new state in `folder`. Returns it with its options.
fn receive(
    folder: &Path,
    mut chunks: mpsc::Receiver<wire::SnapshotChunk>,
) -> Result<(Staged, state_machine::Options), snapshot::Error> {
    let mut next = || chunks.blocking_recv().and_then(|chunk| chunk.part);
    let Some(Part::Header(header)) = next() else { return Err(snapshot::Error::Damaged("no header")) };
    let options = Options::default().state(folder.to_owned(), &header.cluster_id);
    let mut staging = Staging::begin(&options, &Arc::default(), &header)?;
    loop {
        match next() {
            Some(Part::Frame(frame)) => staging.frame(&frame)?,
            Some(Part::Footer(footer)) => return Ok((staging.complete(&footer)?, options)),
            Some(Part::Header(_)) | None => return Err(snapshot::Error::Damaged("no footer")),
        }
    }
}

fn unreadable(error: io::Error) -> Error {
    Error::Io("the restored state could not be read", error)
}
