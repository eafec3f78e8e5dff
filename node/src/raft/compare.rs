//! Compares nodes with each other. openraft trusts the local disk, but a disk can be restored from an older copy or be corrupted.
//!
//! A starting node asks all others before it votes. It adopts the highest vote that any of them knows, because it may have given
//! that vote before. It also remembers the last entry that any of them knows to be committed. It does not campaign while it lacks
//! this entry, and gives no vote to a candidate that lacks it. So entries that a restored disk had acknowledged are not lost as
//! long as one node has them.
//!
//! Running nodes compare the hashes of their histories. The majority is right: a node with a different history stops and joins as
//! a new node. Without a recent agreement, no objects are deleted from the store.
//!
//! The answers also show if nodes can reach each other: a leader's heartbeats may arrive although its own port does not respond.

use super::{
    error::{Error, Failure},
    history::History,
    host::Parts,
    log::LogStore,
    membership,
    peers::{Lane, Peers},
    replica::{Member, Replica},
    state_machine::{StateHandle, files},
    types::{LogId, NodeInfo, StoredMembership, log_id_from_wire, log_id_to_wire, vote_from_wire, vote_to_wire},
};
use flotilla_proto::{metadata::FEATURE_LEVEL, wire::cluster as wire};
use futures_util::future::join_all;
use openraft::{RaftLogReader as _, async_runtime::watch::WatchReceiver as _, storage::RaftLogStorage as _};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};
use tokio::time::Instant;
use tonic::{Code, Status};

/// Time for which a starting node waits for nodes that do not answer. They may be starting too, or be gone.
const START_PATIENCE: Duration = Duration::from_secs(2);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
const POLL: Duration = Duration::from_millis(50);
/// Interval between two comparisons.
pub const INTERVAL: Duration = Duration::from_millis(500);
/// Time for which an answer counts as recent.
pub const LATELY: Duration = Duration::from_millis(1500);
/// Number of consecutive comparisons in which this node must count as removed before it stops. A time would also count while the
/// process is paused.
const REFUSALS: u32 = 6;
/// Time after which a node that no other node reaches counts as cut off. After a pause of its process, the other nodes need a
/// moment to reach it again.
const CUT_OFF: Duration = Duration::from_secs(1);

/// Reason why the state of a node must not be used.
pub const DIVERGED: &str = "a majority of the nodes has a different history";

/// The open log and state of a node. As soon as they are open, the node answers comparisons, but it does not vote yet.
pub struct Opened {
    /// The data directory.
    pub dir: PathBuf,
    /// Identity of this node in the cluster.
    pub me: Member,
    /// The log.
    pub log: LogStore,
    /// The applied state.
    pub state: StateHandle,
}

/// Latest answers of the other members.
#[derive(Default)]
pub struct Agreement {
    committed: Mutex<Option<LogId>>,
    at: Mutex<Option<Instant>>,
    /// Last answer of each member, and the time when it arrived.
    heard: Mutex<BTreeMap<u64, (Instant, wire::CompareResponse)>>,
    /// Start of the time in which other nodes run but none of them reaches this node.
    unreached: Mutex<Option<Instant>>,
    /// Time of the last response from the address of another member, including refused connections.
    contact: Mutex<Option<Instant>>,
    /// Time and reason of the last refusal of a member to answer this node.
    refused: Mutex<Option<(Instant, String)>>,
}

impl Agreement {
    /// Last entry that any node knows to be committed.
    fn committed(&self) -> Option<LogId> {
        *lock(&self.committed)
    }

    fn note_committed(&self, heard: &BTreeMap<u64, Heard>) {
        let committed = heard.values().filter_map(|heard| heard.answer.committed.as_ref()).map(log_id_from_wire).max();
        let mut known = lock(&self.committed);
        *known = committed.max(*known);
    }

    /// True if a log that ends with `last` has all entries that are known to be committed.
    pub fn is_complete(&self, last: Option<LogId>) -> bool {
        self.committed() <= last
    }

    /// Time since a majority last had the same history. `None` if there was no agreement since the start.
    pub fn age(&self) -> Option<Duration> {
        lock(&self.at).map(|at| at.elapsed())
    }

    fn note(&self, heard: &BTreeMap<u64, Heard>) {
        let now = Instant::now();
        lock(&self.heard).extend(heard.iter().map(|(id, heard)| (*id, (now, heard.answer.clone()))));
        let lately = self.lately();
        let mut unreached = lock(&self.unreached);
        match !lately.is_empty() && lately.values().all(|answer| !answer.reaches_you) {
            true => _ = unreached.get_or_insert(now),
            false => *unreached = None,
        }
    }

    /// Recent answers of the other members.
    fn lately(&self) -> BTreeMap<u64, wire::CompareResponse> {
        let heard = lock(&self.heard);
        let lately = heard.iter().filter(|(_, (at, _))| at.elapsed() < LATELY);
        lately.map(|(id, (_, answer))| (*id, answer.clone())).collect()
    }

    /// Last answer of `node`, and the time since it arrived. `None` if the node has not answered since the start.
    pub fn last(&self, node: u64) -> Option<(Duration, wire::CompareResponse)> {
        lock(&self.heard).get(&node).map(|(at, answer)| (at.elapsed(), answer.clone()))
    }

    /// Reason given by a member that refuses this node, unless a member with a leader has accepted it recently. This node then
    /// counts as removed from the cluster. Nodes without a leader do not count, because they may have been removed, too.
    fn expelled(&self) -> Option<String> {
        let (at, reason) = lock(&self.refused).clone()?;
        (at.elapsed() < LATELY && !self.others_serve()).then_some(reason)
    }

    /// True if the address of no other member has responded recently, not even with a refused connection.
    pub fn is_silent(&self) -> bool {
        lock(&self.contact).is_none_or(|at| at.elapsed() >= LATELY)
    }

    /// True if `node` has answered recently.
    pub fn reaches(&self, node: u64) -> bool {
        lock(&self.heard).get(&node).is_some_and(|(at, _)| at.elapsed() < LATELY)
    }

    /// True if other nodes are running but none of them reaches this node.
    pub fn is_cut_off(&self) -> bool {
        lock(&self.unreached).is_some_and(|since| since.elapsed() >= CUT_OFF)
    }

    /// True if a leader has recently confirmed a read of another node.
    pub fn others_serve(&self) -> bool {
        self.lately().values().any(|answer| answer.serves)
    }

    /// True if any other node is known to be able to lead.
    pub fn any_could_lead(&self) -> bool {
        self.lately().values().any(|answer| answer.is_fit)
    }

    /// Members that have recently answered and have room for entries. `None` if none of the answers tells of a spent disk.
    pub fn with_room(&self) -> Option<BTreeSet<u64>> {
        let heard = lock(&self.heard);
        let lately = || heard.iter().filter(|(_, (at, _))| at.elapsed() < LATELY);
        let with_room = || lately().filter(|(_, (_, answer))| !answer.is_spent).map(|(id, _)| *id).collect();
        lately().any(|(_, (_, answer))| answer.is_spent).then(with_room)
    }

    /// True if `node` is known to be able to lead.
    pub fn could_lead(&self, node: u64) -> bool {
        self.lately().get(&node).is_some_and(|answer| answer.is_fit)
    }
}

fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Answers a comparison request of the node `asker`. `parts` is `None` until this node may vote.
pub async fn answer(opened: &Opened, parts: Option<&Parts>, asker: u64) -> io::Result<wire::CompareResponse> {
    let mut log = opened.log.clone();
    let (vote, committed) = (log.read_vote().await?, log.read_committed().await?);
    let position = opened.state.position()?;
    let (disk_free, disk_size) = parts.map(|parts| parts.replica.disk.space()).unwrap_or_default();
    let role = parts.map(|parts| parts.replica.raft.server_metrics().borrow_watched().state);
    Ok(wire::CompareResponse {
        vote: vote.as_ref().map(vote_to_wire),
        committed: committed.max(position.applied).as_ref().map(log_id_to_wire),
        history: Some(position.history.to_wire()),
        feature_level: FEATURE_LEVEL,
        cluster_level: opened.state.feature_level()?,
        // A node that has just started has not tried to reach others yet.
        reaches_you: parts
            .is_none_or(|parts| parts.replica.elapsed() < LATELY || parts.replica.agreement.reaches(asker)),
        is_fit: parts.is_some_and(|parts| parts.replica.is_fit()),
        serves: parts.is_some_and(|parts| parts.barrier.fresh_age().is_some_and(|age| age < LATELY)),
        version: env!("CARGO_PKG_VERSION").to_owned(),
        applied: position.applied.map_or(0, |id| id.index),
        disk_free,
        disk_size,
        role: role.map(|role| format!("{role:?}").to_lowercase()).unwrap_or_default(),
        certificate_expiry: parts.and_then(|parts| parts.replica.peers.certificate_expiry()).unwrap_or_default(),
        is_spent: parts.is_some_and(|parts| parts.replica.disk.is_spent()),
    })
}

/// Answer of one node, and the history in it.
struct Heard {
    answer: wire::CompareResponse,
    history: History,
}

async fn ask(me: &Member, peers: &Peers, agreement: &Agreement, node: u64, info: &NodeInfo) -> Option<(u64, Heard)> {
    let seal = me.seal(node, info).ok()?;
    let address = peers.locate(node, &info.address);
    let mut client = peers.raft(&address, &seal, Lane::Control).ok()?;
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, client.compare(wire::CompareRequest {})).await.ok()?;
    // A refused connection is a response too: the network works, and only that node has stopped.
    if answer.as_ref().err().is_none_or(is_refusal) {
        *lock(&agreement.contact) = Some(Instant::now());
    }
    if let Err(status) = &answer
        && status.code() == Code::PermissionDenied
    {
        *lock(&agreement.refused) = Some((Instant::now(), status.message().to_owned()));
    }
    let answer = answer.ok()?.into_inner();
    Some((node, Heard { history: History::from_wire(answer.history.as_ref()?).ok()?, answer }))
}

fn is_refusal(status: &Status) -> bool {
    let causes = std::iter::successors(std::error::Error::source(status), |cause| cause.source());
    let mut errors = causes.filter_map(|cause| cause.downcast_ref::<io::Error>());
    errors.any(|error| error.kind() == io::ErrorKind::ConnectionRefused)
}

/// The other members.
pub fn others(me: &Member, membership: &StoredMembership) -> BTreeMap<u64, NodeInfo> {
    let nodes = membership.membership().nodes().map(|(id, info)| (*id, info.clone()));
    nodes.filter(|(id, _)| *id != me.node_id).collect()
}

/// Result of comparing this node's history with the others: `true` if a majority, including this node, has the same history,
/// `false` if a majority has a different one, and `None` if too few nodes could be compared.
pub(super) fn judge(voters: usize, i_vote: bool, opinions: impl IntoIterator<Item = Option<bool>>) -> Option<bool> {
    let opinions = opinions.into_iter().flatten().chain(i_vote.then_some(true));
    let (same, other): (Vec<bool>, Vec<bool>) = opinions.partition(|same| *same);
    if other.len() * 2 > voters {
        return Some(false);
    }
    (same.len() * 2 > voters).then_some(true)
}

/// Asks all members before this node votes. Returns their answers, or an error if a majority has a different history.
pub async fn before_voting(opened: &Opened, peers: &Peers) -> Result<Agreement, Error> {
    let failed = |error| Error::Io("the log or the state could not be read", error);
    let (agreement, position) = (Agreement::default(), opened.state.position().map_err(failed)?);
    let mut silent = others(&opened.me, &position.membership);
    let mut heard: BTreeMap<u64, Heard> = BTreeMap::new();
    let deadline = Instant::now() + START_PATIENCE;
    while !silent.is_empty() && Instant::now() < deadline {
        let answers = join_all(silent.iter().map(|(id, info)| ask(&opened.me, peers, &agreement, *id, info))).await;
        heard.extend(answers.into_iter().flatten());
        silent.retain(|id, _| !heard.contains_key(id));
        if !silent.is_empty() {
            tokio::time::sleep(POLL).await;
        }
    }
    // This version would refuse the leader's entries forever.
    let ahead = heard.values().filter(|heard| heard.answer.cluster_level > FEATURE_LEVEL).count();
    if ahead * 2 > heard.len() {
        return Err(Error::Newer("the cluster".to_owned()));
    }
    let dir = opened.dir.join("state");
    if verdict(&opened.me, &position.membership, &position.history, &heard) == Some(false) {
        files::mark_diverged(&dir).map_err(|error| Error::Unusable(dir.clone(), error))?;
    }
    if files::has_diverged(&dir) {
        return Err(Error::damaged(dir, DIVERGED));
    }
    let mut log = opened.log.clone();
    let mine = log.read_vote().await.map_err(failed)?;
    let votes = heard.values().map(|heard| vote_from_wire(heard.answer.vote.as_ref()).ok());
    let highest = votes.fold(mine, |known, vote| if vote > known { vote } else { known });
    if let Some(vote) = highest.filter(|_| highest != mine) {
        log.save_vote(&vote).await.map_err(failed)?;
    }
    agreement.note_committed(&heard);
    let last = log.get_log_state().await.map_err(failed)?.last_log_id;
    if !agreement.is_complete(last) {
        let ends = last.map_or(0, |id| id.index);
        let known = agreement.committed().map_or(0, |id| id.index);
        tracing::warn!(
            "the log ends at entry {ends}, but entry {known} is committed: not campaigning before it arrives"
        );
    }
    Ok(agreement)
}

/// Prevents this node from campaigning until its log has all entries that others knew to be committed when it started. It must not
/// wait until they are applied, which needs a leader: after a power failure, only a node that cannot win may know of the last commit.
pub async fn hold_back(replica: Arc<Replica>) {
    let (known, mut log) = (replica.agreement.committed(), replica.log.clone());
    while log.get_log_state().await.is_ok_and(|log| log.last_log_id < known) {
        replica.raft.runtime_config().elect(false);
        if replica.stopping.run_until_cancelled(tokio::time::sleep(POLL)).await.is_none() {
            return;
        }
    }
    replica.raft.runtime_config().elect(true);
}

fn verdict(me: &Member, membership: &StoredMembership, mine: &History, heard: &BTreeMap<u64, Heard>) -> Option<bool> {
    let voters: Vec<u64> = membership.membership().voter_ids().collect();
    let opinions = heard.iter().filter(|(id, _)| voters.contains(id));
    judge(voters.len(), voters.contains(&me.node_id), opinions.map(|(_, heard)| mine.agrees_with(&heard.history)))
}

/// Compares this node with all members until it stops. Returns the failure if this node must not continue. `dir` is the data
/// directory.
pub async fn watch(replica: &Replica, dir: &Path) -> Option<Failure> {
    let failed = |reason: String| Some(Failure { reason, lasts: false });
    let mut timer = tokio::time::interval(INTERVAL);
    timer.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut refusals = 0_u32;
    loop {
        tokio::select! {
            _ = timer.tick() => {}
            () = replica.stopping.cancelled() => return None,
        }
        let membership = replica.raft.server_metrics().borrow_watched().membership_config.clone();
        let others = others(&replica.me, &membership);
        let agreement = &replica.agreement;
        let answers = others.iter().map(|(id, info)| ask(&replica.me, &replica.peers, agreement, *id, info));
        let heard: BTreeMap<u64, Heard> = join_all(answers).await.into_iter().flatten().collect();
        agreement.note(&heard);
        agreement.note_committed(&heard);
        // Read after the answers have arrived: nodes that were ahead of this one then still have the marks that it has now.
        let history = match replica.state.position() {
            Ok(position) => position.history,
            Err(error) => return failed(error.to_string()),
        };
        match verdict(&replica.me, &membership, &history, &heard) {
            Some(true) => *lock(&agreement.at) = Some(Instant::now()),
            Some(false) => {
                let dir = dir.join("state");
                // If this fails, the comparison at the next start can still find the difference.
                _ = replica.options.threads.block(move || files::mark_diverged(&dir)).await;
                return failed(DIVERGED.to_owned());
            }
            None => {}
        }
        // A removed node must not campaign: it would ask for votes forever and fill the logs of all nodes.
        let (before, expelled) = (refusals, agreement.expelled());
        refusals = if expelled.is_some() { before + 1 } else { 0 };
        if (refusals > 0) != (before > 0) {
            replica.raft.runtime_config().elect(refusals == 0);
        }
        if let Some(reason) = expelled {
            replica.refusals.warn(|| format!("this node is not a member of the cluster: {reason}"));
        }
        if refusals >= REFUSALS {
            return Some(membership::removal(replica.me.node_id));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_majority_decides_which_history_is_right() {
        assert_eq!(judge(1, true, []), Some(true));
        assert_eq!(judge(3, true, [Some(true), Some(false)]), Some(true));
        assert_eq!(judge(3, true, [Some(false), Some(false)]), Some(false));
        assert_eq!(judge(3, true, [Some(false), None]), None);
        assert_eq!(judge(3, false, [Some(true), None, None]), None, "a learner has no voice");
        assert_eq!(judge(3, false, [Some(false), Some(false), Some(true)]), Some(false));
    }
}
