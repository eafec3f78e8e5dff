//! Checks of a starting node before it votes. openraft trusts the local disk, but that can be an old copy.
//!
//! The node asks all others. It adopts the highest vote that any of them knows, because it may have given that vote
//! before. It also remembers the last entry that any of them knows to be committed. It does not campaign while it lacks
//! this entry, and gives no vote to a candidate that lacks it. So entries that an old disk had acknowledged are not
//! lost as long as one node has them.
//!
//! If the cluster has no leader, all disks may be old. The node then also asks the archive (`backup_log`). If no node has
//! the last archived entry, one of them completes its log from the archive, and passes the entries on as the leader.
//! The waiting node with the best log does this before openraft starts, and creates new secrets. A node whose committed
//! entries differ from the archive waits for an operator.
//!
//! A node waits 2 s for silent nodes, or 10 s before it completes its log from the archive. `raft/tests/old_disks.rs`
//! checks the rules for votes in every order of steps, and `fencing/model.rs` those for the archive and the
//! store.

use super::discovery;
use crate::{
    error::Error,
    host::{Host, Wait},
    quorum,
    replica::{
        backup_log::{self, Failure, Finding, IF_DIVERGED, IF_REPLACED, Objection, Testimony, Unread},
        compare::{self, Agreement, DIVERGED, Heard},
        feature_level::SupportedLevels,
        old_disk::first_vote,
        opened::{Opened, Soundness},
        step::{Log, Role, Step, step},
    },
    storage::state_machine::files,
    types::{log_id_from_wire, vote_from_wire},
};
use flotilla_proto::{admin::Remedy, metadata::supported_level};
use futures_util::future::join_all;
use openraft::{RaftLogReader as _, storage::RaftLogStorage as _};
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

/// Time for which a starting node waits for nodes that do not answer. They may be starting too, or be gone.
const SILENT_WAIT: Duration = Duration::from_secs(2);
/// The same before a log is completed from the archive. The missing node may have changes that were not archived yet.
const SILENT_WAIT_LONG: Duration = Duration::from_secs(10);
const POLL: Duration = Duration::from_millis(50);
/// Pause between two rounds of questions while the node waits.
const PAUSE: Duration = Duration::from_millis(200);
/// Time after which a waiting node asks the blob store again.
const CONSULT_AGAIN: Duration = Duration::from_secs(2);

/// Returns when this node may vote. Fails if a majority has a different history, or if the blob store is not that of this cluster.
pub(crate) async fn pass(host: &Arc<Host>, opened: &Arc<Opened>) -> Result<Agreement, Error> {
    let mut check = Check {
        host,
        opened,
        agreement: Agreement::default(),
        begun: Instant::now(),
        consulted: None,
        led_since: None,
    };
    let mut heard = check.ask(SILENT_WAIT).await;
    while let Some(wait) = check.round(&heard).await? {
        if host.wait.get().is_none_or(|before| *before != wait) && !wait.is_for_others {
            let state = if wait.soundness == Soundness::Doubted { "serves nothing" } else { "does not vote" };
            tracing::error!("this node {state}: {}", wait.reason);
        }
        // A store that stops answering changes no earlier finding.
        if wait.soundness != Soundness::Unchecked {
            *opened.soundness.lock() = wait.soundness;
        }
        opened.has_seen_held.fetch_or(!wait.is_for_others, Ordering::Relaxed);
        host.wait.store(Some(Arc::new(wait)));
        sleep(PAUSE).await;
        heard = check.ask(Duration::ZERO).await;
    }
    check.adopt(&heard).await.map_err(unreadable)?;
    *opened.soundness.lock() = Soundness::Sound;
    if host.sources.backup_log.is_some() {
        opened.set_running(true);
    }
    Ok(check.agreement)
}

struct Check<'a> {
    host: &'a Arc<Host>,
    opened: &'a Arc<Opened>,
    agreement: Agreement,
    begun: Instant,
    /// Time since which other nodes name a leader.
    led_since: Option<Instant>,
    /// Last answer of the blob store, and its time.
    consulted: Option<(Instant, Consulted)>,
}

/// Answer of the blob store.
#[derive(Clone)]
enum Consulted {
    /// It has no objection.
    Agrees,
    /// The log lacks the entries of this archive after an index.
    IsAhead(Arc<Testimony>, u64),
    /// The log has another entry than the archive at this index, or before.
    Differs(u64),
    /// The node must wait.
    Objects(Wait),
}

impl Check<'_> {
    /// Asks the other members, and those that do not answer again for `patience`.
    async fn ask(&self, patience: Duration) -> BTreeMap<u64, Heard> {
        let Opened { me, membership, .. } = &**self.opened;
        let (mut silent, mut heard) = (compare::others(me, membership), BTreeMap::new());
        let deadline = Instant::now() + patience;
        loop {
            heard.extend(compare::ask_all(self.opened, &self.host.peers, &self.agreement, &silent).await);
            silent.retain(|id, _| !heard.contains_key(id));
            if silent.is_empty() || Instant::now() >= deadline {
                return heard;
            }
            sleep(POLL).await;
        }
    }

    /// Reason to wait, if there is one.
    async fn round(&mut self, heard: &BTreeMap<u64, Heard>) -> Result<Option<Wait>, Error> {
        // This version would refuse the leader's entries forever.
        let ahead = heard.values().filter(|heard| heard.answer.cluster_level > supported_level()).count();
        if quorum::is_majority(ahead, heard.len()) {
            return Err(Error::Newer("the cluster".to_owned()));
        }
        if let Some(reason) = self.old_member_reason(heard).map_err(unreadable)? {
            let wait = Wait { is_for_others: true, ..Wait::because(reason) };
            if self.host.wait.get().is_none_or(|before| *before != wait) {
                tracing::warn!("this node has changed nothing, and serves nothing: {}", wait.reason);
            }
            return Ok(Some(wait));
        }
        let (opened, dir) = (self.opened, self.opened.dir.join("state"));
        let history = opened.state.position().history;
        if self.agreement.weigh(&opened.me, &opened.membership, &history, heard) == Some(false) {
            files::mark_diverged(&dir).map_err(|error| Error::Unusable(dir.clone(), error))?;
        }
        if files::has_diverged(&dir) {
            if self.has_own_changes().await {
                files::mark_lost(&dir).map_err(|error| Error::Unusable(dir.clone(), error))?;
            }
            return Err(Error::damaged(dir, DIVERGED));
        }
        if !opened.is_checked.load(Ordering::Relaxed) {
            if let Some(address) = self.original().await {
                let advice = "stop this node";
                return Ok(Some(Wait::because(format!(
                    "this data directory is a copy of that of the node at {address}: {advice}"
                ))));
            }
            if let Some(wait) = self.check_archive(heard).await? {
                return Ok(Some(wait));
            }
            opened.is_checked.store(true, Ordering::Relaxed);
        }
        Ok(self.agreement.dispute().map(|reason| Wait::with_remedies(reason, [Remedy::StartNodes])))
    }

    fn old_member_reason(&self, heard: &BTreeMap<u64, Heard>) -> io::Result<Option<String>> {
        let Opened { me, membership, state, .. } = &**self.opened;
        let answers = heard.iter().map(|(id, heard)| (*id, heard.answer.clone())).collect();
        let supported = SupportedLevels { me: me.node_id, membership: membership.clone(), answers };
        Ok(supported.old_member_reason(state.feature_level()?))
    }

    /// Address of this node in the membership, if it has another one now.
    fn old_address(&self) -> Option<&String> {
        let Opened { me, membership, .. } = &**self.opened;
        Some(&membership.membership().get_node(&me.node_id)?.address)
            .filter(|old| !old.is_empty() && **old != me.info.address)
    }

    /// The old address of this node, if another process with its disk id runs there.
    async fn original(&self) -> Option<String> {
        let (answer, me) = (discovery::ask(self.host, self.old_address()?).await?, &self.opened.me.info);
        (answer.disk_id == me.disk_id.0.as_slice() && answer.address != me.address).then_some(answer.address)
    }

    /// Compares the log with the archive, unless the cluster has a leader. Returns the reason to wait, if there is one.
    async fn check_archive(&mut self, heard: &BTreeMap<u64, Heard>) -> Result<Option<Wait>, Error> {
        if self.host.sources.backup_log.is_none() || self.opened.store.is_none() || self.has_leader(heard).await {
            return Ok(None);
        }
        let (archive, after) = match self.consult().await? {
            Consulted::Agrees => return Ok(None),
            Consulted::Objects(wait) => return Ok(Some(wait)),
            Consulted::Differs(index) => {
                let right = heard.iter().find(|(id, heard)| !heard.answer.is_unchecked && self.agreement.differs(**id));
                let outvoted = |(id, _)| {
                    format!(
                        "this node has a different history than node {id} and the archive: start the other voters. This node \
                         then keeps its data in the folder `damaged`, and joins them again"
                    )
                };
                return Ok(Some(match right {
                    Some(right) => Wait::with_remedies(outvoted(right), [Remedy::StartNodes]),
                    None => Wait::with_remedies(diverged(index), IF_DIVERGED),
                }));
            }
            Consulted::IsAhead(archive, after) => (archive, after),
        };
        let (end, logs) = (log_id_from_wire(&archive.end), self.logs(heard).await.map_err(unreadable)?);
        let (members, me) = (self.opened.membership.membership(), self.opened.me.node_id);
        let answers = |id: u64| logs.iter().any(|log| log.id == id);
        let lacking = quorum::no_majority(members, answers);
        let is_late = self.begun.elapsed() >= SILENT_WAIT_LONG;
        let are_enough = lacking.is_none() && (is_late || members.voter_ids().all(answers));
        // A node that has joined since may need the vote of this one.
        match if self.opened.was_called_by_newer() { Step::Follow } else { step(me, end, &logs, are_enough) } {
            Step::Follow => {
                self.agreement.record_archived(end);
                Ok(None)
            }
            Step::Complete => self.complete(archive, after).await,
            Step::Wait => {
                let behind = || {
                    let stuck = heard.iter().find(|(_, heard)| heard.answer.is_held);
                    stuck.map_or_else(
                        || "the disks are older than the archive: waiting for a node to take its changes".to_owned(),
                        |(id, heard)| format!("node {id} does not vote: {}", heard.answer.problem),
                    )
                };
                Ok(Some(Wait {
                    remedies: if lacking.is_some() { quorum::WITHOUT_MAJORITY.into() } else { Vec::new() },
                    reason: lacking.unwrap_or_else(behind),
                    is_for_others: true,
                    soundness: Soundness::Sound,
                }))
            }
        }
    }

    /// True if another node serves. The members may have changed since this node ran, so `cluster.peers` count, too.
    async fn has_leader(&mut self, heard: &BTreeMap<u64, Heard>) -> bool {
        if heard.values().any(|heard| heard.answer.serves) {
            return true;
        }
        if self.consulted.is_none() {
            return false;
        }
        let members = self.opened.membership.membership().nodes().map(|(_, info)| &info.address);
        let peers = self.host.listed_peers().await;
        let addresses: BTreeSet<&String> = members.chain(&peers).filter(|address| !address.is_empty()).collect();
        let asked = Instant::now();
        let answers = join_all(addresses.into_iter().map(|address| discovery::ask(self.host, address))).await;
        let ours = Some(&self.opened.me.cluster_id);
        let is_led =
            answers.iter().flatten().any(|answer| answer.cluster_id.as_ref() == ours && answer.leader.is_some());
        // A node names its last leader for a while after its start, and after the quorum was lost.
        self.led_since = is_led.then(|| self.led_since.unwrap_or_else(Instant::now));
        self.led_since.is_some_and(|since| asked.saturating_duration_since(since) > self.host.options.leader_memory())
    }

    /// The logs of the members that answer, and that of this node.
    async fn logs(&self, heard: &BTreeMap<u64, Heard>) -> io::Result<Vec<Log>> {
        let last = self.opened.log.clone().get_log_state().await?.last_log_id;
        let me = Log { id: self.opened.me.node_id, last, role: Role::Waiting };
        Ok(heard.iter().map(|(id, heard)| Log::of(*id, &heard.answer)).chain([me]).collect())
    }

    /// Asks the blob store, unless its last answer is recent.
    async fn consult(&mut self) -> Result<Consulted, Error> {
        if let Some((_, consulted)) = self.consulted.as_ref().filter(|(at, _)| at.elapsed() < CONSULT_AGAIN) {
            return Ok(consulted.clone());
        }
        if self.consulted.is_none() {
            let reason = "comparing the metadata with the blob store; nothing can be pushed until the store answers";
            self.host.wait.store(Some(Arc::new(Wait {
                reason: reason.to_owned(),
                remedies: Vec::new(),
                is_for_others: true,
                soundness: Soundness::Unchecked,
            })));
        }

        // A copy of a cluster that still runs was made while it ran, or is behind it.
        let consulted = match self.compare_with_archive().await? {
            None => Consulted::Agrees,
            Some(Consulted::Objects(wait)) => Consulted::Objects(wait),
            Some(Consulted::Agrees) if !self.opened.was_running => Consulted::Agrees,
            Some(compared) => self.wait_as_copy().await?.map_or(compared, Consulted::Objects),
        };
        self.consulted = Some((Instant::now(), consulted.clone()));
        Ok(consulted)
    }

    /// Compares the log with the archive. `None` if there is no archive.
    async fn compare_with_archive(&self) -> Result<Option<Consulted>, Error> {
        let (backup_log, opened) = (self.host.sources.backup_log.clone(), self.opened.clone());
        let compare = async move {
            let (Some(backup_log), Some(store)) = (backup_log, &opened.store) else { return Ok(None) };
            let objects = |wait| Some(Consulted::Objects(wait));
            let archive = match backup_log.consult(store).await {
                Ok(Some(archive)) => archive,
                Ok(None) => return Ok(None),
                Err(Objection::Wait(reason)) => return Ok(objects(Wait::because(reason))),
                Err(Objection::Replaced(reason)) => return Ok(objects(Wait::with_remedies(reason, IF_REPLACED))),
                Err(Objection::Away(reason)) => return Ok(objects(store_is_away(reason))),
                Err(Objection::Fail(reason)) => return Err(Error::WrongStore(reason)),
            };

            let applied = opened.state.position().applied;
            match backup_log::examine(&opened.log, applied, &archive).await {
                Ok(Finding::Current) => Ok(Some(Consulted::Agrees)),
                Ok(Finding::Behind(after)) => Ok(Some(Consulted::IsAhead(Arc::new(archive), after))),
                Ok(Finding::Diverged(index)) => Ok(Some(Consulted::Differs(index))),
                Err(failure) => obstacle(failure).map(objects),
            }
        };
        self.outside(compare).await
    }

    /// Calls the cluster through the blob store. Returns the reason to wait if it answers from somewhere else.
    ///
    /// Every node that runs Raft answers such a call, and the answer does not name it. So an answer only shows that this
    /// data directory is a copy while none of the members that this node reaches runs Raft.
    async fn wait_as_copy(&self) -> Result<Option<Wait>, Error> {
        let (Some(backup_log), Some(store)) = (self.host.sources.backup_log.clone(), self.opened.store.clone()) else {
            return Ok(None);
        };
        let is_only_member = self.opened.membership.nodes().count() == 1;
        let has_moved = self.old_address().is_some();
        if !(is_only_member || has_moved) || self.reaches_running_member(Duration::ZERO).await {
            return Ok(None);
        }

        let call = async move { Ok(backup_log.ensure_alone(&store).await) };
        let Err(reason) = self.outside(call).await? else { return Ok(None) };

        // The call takes seconds. A member may have started Raft meanwhile, at an address that this node has yet to find.
        if self.reaches_running_member(SILENT_WAIT).await {
            return Ok(None);
        }
        Ok(Some(Wait::because(reason)))
    }

    /// True if another member answers within `patience`, and has started Raft.
    async fn reaches_running_member(&self, patience: Duration) -> bool {
        self.ask(patience).await.values().any(|heard| !heard.answer.role.is_empty())
    }

    /// Completes the log from the archive. Returns the reason to wait if that fails.
    async fn complete(&mut self, archive: Arc<Testimony>, after: u64) -> Result<Option<Wait>, Error> {
        let (log, applied) = (self.opened.log.clone(), *self.opened.state.applied().borrow());
        let complete = async move {
            match backup_log::complete(&log, applied, after, &archive).await {
                Ok(last) => Ok(Ok(last)),
                Err(failure) => obstacle(failure).map(Err),
            }
        };
        match self.outside(complete).await? {
            Ok(last) => {
                let first = after + 1;
                tracing::warn!("the disks are older than the archive: took the log entries {first} to {last} from it");
                Ok(None)
            }
            Err(wait) => {
                self.consulted = Some((Instant::now(), Consulted::Objects(wait.clone())));
                Ok(Some(wait))
            }
        }
    }

    /// True unless the archive shows that the other history has all pushes and deletions of this one.
    async fn has_own_changes(&self) -> bool {
        let (backup_log, opened) = (self.host.sources.backup_log.clone(), self.opened.clone());
        let compare = async move {
            let archive = backup_log?.consult(opened.store.as_ref()?).await.ok()??;
            let applied = *opened.state.applied().borrow();
            backup_log::has_own_changes(&opened.log, applied, &archive).await.ok()
        };
        self.outside(async move { Ok(compare.await) }).await.ok().flatten().unwrap_or(true)
    }

    /// Runs work that uses the blob store. Its connections must not belong to the runtime of Raft.
    async fn outside<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Result<T, Error> {
        AbortOnDropHandle::new(self.host.outside.spawn(work)).await.map_err(|error| Error::Raft(error.to_string()))?
    }

    /// Adopts the highest vote, and the last entry that is known to be committed.
    async fn adopt(&self, heard: &BTreeMap<u64, Heard>) -> io::Result<()> {
        let mut log = self.opened.log.clone();
        let mine = log.read_vote().await?;
        let votes = heard.values().filter_map(|heard| vote_from_wire(heard.answer.vote.as_ref()).ok());
        let highest = first_vote(mine, votes);
        if let Some(vote) = highest.filter(|_| highest != mine) {
            log.save_vote(&vote).await?;
        }
        self.agreement.record_committed(heard);
        let last = log.get_log_state().await?.last_log_id;
        if !self.agreement.committed().admits(last) {
            let ends = last.map_or(0, |id| id.index);
            let known = self.agreement.committed().last().map_or(0, |id| id.index);
            tracing::warn!(
                "the log ends at entry {ends}, but entry {known} is committed: not campaigning before it arrives"
            );
        }
        Ok(())
    }
}

/// Advice if the log and the archive have different entries at `index`.
pub(crate) fn diverged(index: u64) -> String {
    format!(
        "the disks and the archive have different histories, from entry {index} or earlier. Both are kept: to continue with the \
         archive, run `flotillactl store yield` on every node; to continue with the disks, see docs/store-ownership.md"
    )
}

/// Reason to wait after a failure, or the error that ends the node.
fn obstacle(failure: Failure) -> Result<Wait, Error> {
    match failure {
        Failure::Local(error) => Err(error),
        Failure::Archive(Unread::Away(reason)) => Ok(store_is_away(reason)),
        Failure::Archive(Unread::Lacks { reason, .. }) => {
            let reason = format!(
                "the disks are older than the archive, and cannot be completed from it ({reason}): run `flotillactl store yield` \
                 on every node to restore the archive; see docs/store-ownership.md"
            );
            Ok(Wait::with_remedies(reason, IF_DIVERGED))
        }
    }
}

fn store_is_away(reason: String) -> Wait {
    Wait { soundness: Soundness::Unchecked, ..Wait::because(reason) }
}

fn unreadable(error: io::Error) -> Error {
    Error::Io("the log or the state could not be read", error)
}
