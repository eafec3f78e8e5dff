//! The open log and state of a node.

use crate::{
    error::{Error, is_damage},
    net::peers::LocalNode,
    options::Options,
    quorum::{is_sole_voter, was_removed},
    storage::{
        log::LogStore,
        state_machine::{self, StateHandle, StateMachine, files},
        tables::Position,
    },
    threads::Threads,
    types::{LogId, Proposal, StoredMembership, entry_from_wire},
};
use flotilla_base::config::Fingerprints;
use flotilla_proto::{
    metadata::supported_level,
    wire::{
        cluster as wire,
        metadata::{self as meta, command::Kind},
    },
};
use openraft::{EntryPayload, RaftLogReader as _, storage::RaftLogStorage as _};
use parking_lot::{Mutex, RwLock};
use prost::Message as _;
use std::{
    collections::BTreeSet,
    io,
    path::{Path, PathBuf},
    sync::{Arc, atomic::AtomicBool},
};

/// File that exists in the data directory while Raft runs.
const RUNNING: &str = "running";

/// Result of the comparisons of a disk with the archive and the other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Soundness {
    /// Nothing speaks against it, but the blob store has not answered yet.
    Unchecked,
    /// It has the history of the cluster, or an earlier part of it.
    Sound,
    /// It may have another history, be a copy, or belong to a cluster that has lost the store.
    Doubted,
}

/// The open log and state of a node. As soon as they are open, the node answers comparisons, but it does not vote yet.
pub struct Opened {
    /// The data directory.
    pub dir: PathBuf,
    /// Identity of this node in the cluster.
    pub me: LocalNode,
    /// The log.
    pub log: LogStore,
    /// The applied state.
    pub state: StateHandle,
    /// The members at the start.
    pub membership: StoredMembership,
    /// Record of the blob store at the start, if the cluster has written its marker.
    pub store: Option<meta::Store>,
    /// Fingerprints of the settings that must be the same on all nodes.
    pub settings: Arc<RwLock<Fingerprints>>,
    /// True once the archive has no objection to this log.
    pub is_checked: AtomicBool,
    /// Result of the checks at the start, so far.
    pub soundness: Mutex<Soundness>,
    /// True if the last process with this directory did not stop softly, or if the directory was copied while it ran.
    pub was_running: bool,
    /// True once this node or another member has waited for an operator.
    pub has_seen_held: AtomicBool,
    /// Members that have called this process.
    callers: Mutex<BTreeSet<u64>>,
}

impl Opened {
    /// Opens the log and the state in `dir`. Fails if one is damaged, if the log is missing, or if it lacks its last entries.
    pub async fn open(dir: &Path, me: LocalNode, options: &Options) -> Result<(Self, StateMachine), Error> {
        let (log_dir, state_dir) = (dir.join("log"), dir.join("state"));
        let (log_options, state_options) = (options.log.clone(), options.state(state_dir.clone(), &me.cluster_id));
        let stores = options.threads.block(move || {
            let log = LogStore::open(&log_dir, log_options).map_err(|error| Error::of_store(log_dir, error))?;
            let state = open_state(state_options, &log).map_err(|error| Error::of_store(state_dir, error))?;
            Ok::<_, Error>((log, state))
        });
        // Reading a damaged file may panic.
        let (mut log, (machine, state)) = stores.await.map_err(|error| Error::damaged(dir.join("state"), error))??;
        let failed = |error| Error::Io("the log or the state could not be read", error);
        // A node that has received the cluster's log has also stored a vote. Without a vote, this log is a new one.
        if me.log_seen && log.read_vote().await.map_err(failed)?.is_none() {
            return Err(Error::damaged(dir.join("log"), "the log of this node is missing"));
        }
        if state.feature_level().map_err(failed)? > supported_level() {
            return Err(Error::Newer(dir.join("state").display().to_string()));
        }
        let position = state.position();
        let (has, ends) = (position.applied, log.get_log_state().await.map_err(failed)?.last_log_id);
        // Only for a single voter: otherwise the other nodes know what is missing (`compare`), and a state that was installed
        // from a snapshot is ahead of the log.
        if ends < has && is_sole_voter(&position.membership, me.node_id) {
            let index = |id: Option<LogId>| id.map_or(0, |id| id.index);
            let reason = format!("the log ends at entry {}, but the state contains entry {}", index(ends), index(has));
            return Err(Error::damaged(dir.join("log"), reason));
        }
        let store =
            state.view().and_then(|view| view.cluster()).map_err(|error| failed(io::Error::other(error)))?.store;
        let (membership, store) = read_ahead(&log, position, store).map_err(failed)?;
        let (dir, is_checked, callers) = (dir.to_owned(), AtomicBool::new(false), Mutex::default());
        let (was_running, has_seen_held) = (dir.join(RUNNING).exists(), AtomicBool::new(false));
        Ok((
            Self {
                dir,
                me,
                log,
                state,
                membership,
                store,
                settings: Arc::default(),
                soundness: Mutex::new(Soundness::Unchecked),
                is_checked,
                was_running,
                has_seen_held,
                callers,
            },
            machine,
        ))
    }

    /// About 1 MiB of the committed entries after an index. If they were purged, later ones.
    pub async fn committed_after(&self, after: u64, threads: Threads) -> io::Result<Vec<wire::Entry>> {
        let mut log = self.log.clone();
        let committed = log.read_committed().await?.map_or(0, |id| id.index);
        threads.block(move || log.page(after.saturating_add(1), committed + 1)).await.map_err(io::Error::other)?
    }

    /// Records a call of another member.
    pub fn record_caller(&self, node: u64) {
        self.callers.lock().insert(node);
    }

    /// Records that Raft runs, or has stopped. After a failure, the next start only takes longer, or misses that it is a copy.
    pub(crate) fn set_running(&self, runs: bool) {
        let file = self.dir.join(RUNNING);
        _ = if runs { std::fs::write(file, b"") } else { std::fs::remove_file(file) };
    }

    /// True if a node has called that joined after those that this one knows.
    pub(crate) fn was_called_by_newer(&self) -> bool {
        let is_newer =
            |id: &u64| self.membership.membership().get_node(id).is_none() && !was_removed(&self.membership, *id);
        self.callers.lock().iter().any(is_newer)
    }

    /// True if `node` has reached this process.
    pub(crate) fn was_called_by(&self, node: u64) -> bool {
        self.callers.lock().contains(&node)
    }
}

/// The members, and the record of a marked blob store, after the entries that the state lacks since its last checkpoint.
fn read_ahead(
    log: &LogStore,
    position: Position,
    mut store: Option<meta::Store>,
) -> io::Result<(StoredMembership, Option<meta::Store>)> {
    let (mut membership, mut next) = (position.membership, position.applied.map_or(0, |id| id.index + 1));
    loop {
        let page = log.page(next, u64::MAX)?;
        if page.is_empty() {
            return Ok((membership, store.filter(|store| store.marked)));
        }
        for entry in page {
            let entry = entry_from_wire(entry)?;
            next = entry.log_id.index + 1;
            match entry.payload {
                EntryPayload::Membership(members) => membership = StoredMembership::new(Some(entry.log_id), members),
                EntryPayload::Normal(proposal) if !store.as_ref().is_some_and(|store| store.marked) => {
                    record_store(&mut store, proposal);
                }
                EntryPayload::Normal(_) | EntryPayload::Blank => {}
            }
        }
    }
}

/// Applies the commands of an entry that concern the record of the blob store.
pub(crate) fn record_store(store: &mut Option<meta::Store>, proposal: Proposal) {
    let operations = meta::Batch::decode(proposal.0).unwrap_or_default().operations;
    for kind in operations.into_iter().filter_map(|operation| operation.command?.kind) {
        match (kind, &mut *store) {
            (Kind::CreateStore(meta::CreateStore { cluster_id, incarnation, token }), None) => {
                *store = Some(meta::Store { cluster_id, incarnation, token, ..Default::default() });
            }
            (Kind::MarkStore(mark), Some(store)) => store.marked |= store.token == mark.token,
            _ => {}
        }
    }
}

/// Opens the state. If it is damaged and the log still has every entry, moves it aside and rebuilds it from the log.
fn open_state(options: state_machine::Options, log: &LogStore) -> io::Result<(StateMachine, StateHandle)> {
    let open = |options| files::guarded(|| StateMachine::open(options));
    let error = match open(options.clone()) {
        Err(error) if is_damage(&error) && log.is_whole() => error,
        opened => return opened,
    };
    let aside = options.dir.with_file_name("damaged-state");
    tracing::error!(%error, "the state is damaged: rebuilding it from the log; the old one is in {}", aside.display());
    match std::fs::remove_dir_all(&aside) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => {}
    }
    std::fs::rename(&options.dir, &aside)?;
    open(options)
}
