//! Converts data directories of format 1, which 792525d wrote.
//!
//! The nodes of a cluster cannot convert their data each for itself: they have applied different parts of the log with the old
//! state machine, so their states would differ. Instead, a node waits until no voter runs the old version any more. The node with the
//! best log then converts its data, and becomes the only member. The others set theirs aside and join it. A single node does
//! not have to wait. The old files are kept, and nothing is changed before the choice.

mod log;
mod state;
mod switch;

use super::Damage;
use crate::raft::start::choice;
use crate::raft::{
    error::{Error, is_damage},
    host::Host,
    offline,
    replica::{opened::note_store, witness::Objection},
    start::{admission::Wait, bootstrap, choice::Choice},
    storage::{
        identity::{IdentityFile, Member},
        log::{LogStore, tail::Loss},
        state_machine::files,
    },
    types::{Entry, LogId, Membership, NodeInfo, Vote, log_id_to_wire},
};
use flotilla_proto::wire::cluster as wire;
use futures_util::future::join_all;
use openraft::EntryPayload;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};
use switch::Switch;

/// Pause between two rounds of questions to the other nodes.
const POLL: Duration = Duration::from_millis(500);

/// Content of a data directory of format 1.
struct Old {
    member: Member,
    state: state::State,
    /// Entries that the state lacks. Those that were not committed count too, as they would for a new leader.
    entries: Vec<Entry>,
    vote: Option<Vote>,
    /// Part of the log that cannot be used.
    loss: Option<Loss>,
}

impl Old {
    /// Reads the directory without changing it. Blocks.
    fn read(dir: &Path, member: Member) -> Result<Self, Error> {
        let (log_dir, state_dir) = (dir.join("log"), dir.join("state"));
        let (state, log) = match files::guarded(|| state::State::open(&state_dir, &member.cluster_id)) {
            Ok(state) => {
                let log =
                    log::read(&log_dir, state.position.applied).map_err(|error| Error::of_store(&log_dir, error))?;
                (state, log)
            }
            // A log that has every entry is enough.
            Err(error) => {
                match log::read(&log_dir, None).ok().filter(|log| is_damage(&error) && !log.entries.is_empty()) {
                    Some(log) => (state::State::default(), log),
                    None => return Err(Error::of_store(state_dir, error)),
                }
            }
        };
        let log::Log { entries, vote, loss } = log;
        // A node that has received the cluster's log has also stored a vote.
        let missing = (member.log_seen && vote.is_none()).then_some(Loss { path: log_dir, at: 0, bytes: 0 });
        Ok(Self { member, state, entries, vote, loss: loss.or(missing) })
    }

    fn intact(self) -> Result<Self, Error> {
        let Some(Loss { path, at, .. }) = self.loss else { return Ok(self) };
        Err(Error::damaged(
            path,
            format!("this log of data format 1 cannot be read from byte {at}: see flotilla repair"),
        ))
    }

    fn last(&self) -> Option<LogId> {
        self.entries.last().map(|entry| entry.log_id).or(self.state.position.applied)
    }

    /// The members after the last entry.
    fn membership(&self) -> &Membership {
        let logged = self.entries.iter().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(members) => Some(members),
            EntryPayload::Normal(_) | EntryPayload::Blank => None,
        });
        logged.unwrap_or(self.state.position.membership.membership())
    }

    /// Reason why the blob store forbids a conversion now. An archive shows that this data was converted before, and has gone on.
    async fn objection(&self, host: &Host) -> Result<Option<String>, Error> {
        let mut store = self.state.store.clone();
        for entry in &self.entries {
            if let EntryPayload::Normal(proposal) = &entry.payload {
                note_store(&mut store, proposal.clone());
            }
        }
        let (Some(witness), Some(store)) = (host.options.witness.clone(), store.filter(|store| store.marked)) else {
            return Ok(None);
        };
        let consulted =
            host.outside.spawn(async move { witness.consult(&store).await.map(|archive| archive.is_some()) });
        match consulted.await.map_err(|error| failed(io::Error::other(error)))? {
            Ok(has_archive) => Ok(has_archive.then(|| {
                "this data was converted before, and the blob store has the archive of what followed. To continue with the \
                 archive, stop this node and run `flotilla restore --set-aside CONFIG`. To continue with this data, move the \
                 folder `backup` out of the blob store"
                    .to_owned()
            })),
            Err(Objection::Wait(reason)) => Ok(Some(reason)),
            Err(Objection::Fail(reason)) => Err(Error::WrongStore(reason)),
        }
    }

    /// Replaces the old files by those of a cluster whose only member is this node, at the address in `me`. Returns their folder.
    /// Blocks.
    async fn convert(self, dir: &Path, identity: &IdentityFile, me: NodeInfo) -> io::Result<PathBuf> {
        let last = self.last().ok_or_else(|| io::Error::other("there is no log entry"))?;
        let switch = Switch::begin(dir)?;
        let state = files::guarded(|| self.state.copy_to(&switch.staged("state"), &self.member.cluster_id))?;
        let (txn, position) = offline::replay(&state, &self.entries, None)?;
        offline::commit_alone(txn, position, (self.member.node_id, me))?;
        drop((state, self.state));
        // The term never falls, and no other node is the leader any more.
        let term = self.vote.map_or(0, |vote| vote.leader_id.term).max(last.leader_id.term) + 1;
        LogStore::begin_after(&switch.staged("log"), Vote::new(term, self.member.node_id), last).await?;
        switch.finish(|| identity.set(Some(Member { log_seen: true, ..self.member }), None))
    }
}

fn failed(error: io::Error) -> Error {
    Error::Io("the data of format 1 could not be converted; the next start tries again", error)
}

/// Returns when the data directory has the current format: it has the converted data, or is empty, so that the node joins.
pub(crate) async fn upgrade(host: &Arc<Host>) -> Result<(), Error> {
    let identity = host.identity.get();
    switch::settle(&host.dir, identity.format == 1).map_err(failed)?;
    if identity.format != 1 {
        return Ok(());
    }
    let Some(member) = identity.member else { return set_aside(host) };
    let (dir, owned) = (host.dir.clone(), member.clone());
    let old = host.options.threads.block(move || Old::read(&dir, owned).and_then(Old::intact)).await;
    let has_peers = host.cluster.as_ref().is_some_and(|cluster| cluster.peers.len() > 1);
    let old = match old.map_err(|error| failed(io::Error::other(error)))? {
        Ok(old) if old.last().is_none() => return set_aside(host),
        // The others may do without this node.
        Err(damage @ Error::Damaged { .. }) if has_peers => Err(damage),
        old => Ok(old?),
    };
    let is_chosen = wait_for_choice(host, &member, old.as_ref()).await?;
    let _turn = host.turn.lock().await;
    match old {
        Ok(old) if is_chosen => {
            say(host, "converting the data of format 1".to_owned());
            let (owned, runtime) = (host.clone(), host.runtime.clone());
            let convert = move || runtime.block_on(old.convert(&owned.dir, &owned.identity, owned.info()));
            let kept = host.options.threads.block(convert).await.map_err(io::Error::other).flatten().map_err(failed)?;
            tracing::info!("converted the data of format 1; the old files are in {}", kept.display());
        }
        _ => set_aside(host)?,
    }
    host.unconverted.store(None);
    host.wait.store(None);
    Ok(())
}

/// Returns true if this node is to convert its data, and false if another one has.
async fn wait_for_choice(host: &Host, member: &Member, old: Result<&Old, &Error>) -> Result<bool, Error> {
    let last_log = old.ok().and_then(Old::last).as_ref().map(log_id_to_wire);
    let unconverted = wire::Unconverted { node_id: member.node_id, last_log };
    host.unconverted.store(Some(Arc::new(unconverted)));
    let own = old.ok().map(|old| (unconverted, old.membership()));
    let members = own.iter().flat_map(|(me, members)| members.nodes().filter(|(id, _)| **id != me.node_id));
    let peers = host.cluster.iter().flat_map(|cluster| &cluster.peers);
    let addresses: BTreeSet<&String> = members.map(|(_, info)| &info.address).chain(peers).collect();
    let disk_id = host.identity.get().disk_id.to_bytes();
    loop {
        let ask = async |address: &String| Some((address.clone(), bootstrap::ask(host, address).await?));
        let answers = join_all(addresses.iter().copied().map(ask)).await.into_iter().flatten();
        let answers: BTreeMap<_, _> = answers.filter(|(_, answer)| answer.disk_id != disk_id).collect();
        let reason = match (choice::choose(&member.cluster_id, own, &answers), old) {
            (Choice::Convert, Ok(old)) => match old.objection(host).await? {
                Some(reason) => reason,
                None => return Ok(true),
            },
            (Choice::Convert | Choice::Join, _) => return Ok(false),
            (Choice::Wait(reason), _) => reason,
        };
        let damage = old.err().map(|damage| format!(" ({damage})")).unwrap_or_default();
        say(
            host,
            format!("this node has data of format 1{damage}, and has changed nothing: {reason}; see docs/upgrading.md"),
        );
        tokio::time::sleep(POLL).await;
    }
}

/// Logs the reason why this node does not serve, and shows it in the status.
fn say(host: &Host, reason: String) {
    let wait = Wait { reason, is_for_others: true };
    if host.wait.get().is_none_or(|before| *before != wait) {
        tracing::warn!("{}", wait.reason);
        host.wait.store(Some(Arc::new(wait)));
    }
}

fn set_aside(host: &Host) -> Result<(), Error> {
    let kept = Switch::begin(&host.dir).and_then(|switch| switch.finish(|| host.identity.renew())).map_err(failed)?;
    tracing::info!("moved the data of format 1 to {}; this node starts as a new one", kept.display());
    Ok(())
}

/// `flotilla repair` for format 1. With `accept`, converts the intact part of a single node's damaged log.
pub(crate) async fn repair(dir: &Path, identity: &IdentityFile, accept: bool) -> Result<Damage, Error> {
    switch::settle(dir, true).map_err(failed)?;
    let member = identity.get().member.ok_or_else(|| Error::Unconverted(dir.to_owned()))?;
    let old = Old::read(dir, member)?;
    let (log, members) = (old.loss.clone(), old.membership());
    if old.last().is_none() && log.is_some() {
        let advice = "restore a copy of this directory; in a cluster, start the node: it joins the others";
        return Err(Error::Unrecoverable(format!(
            "neither the log nor the state in {} has any entry: {advice}",
            dir.display()
        )));
    }
    // In a cluster, the others have what this node has lost.
    let me = members.get_node(&old.member.node_id).filter(|_| members.voter_ids().eq([old.member.node_id]));
    let Some(me) = me.cloned().filter(|_| log.is_some()) else { return Err(Error::Unconverted(dir.to_owned())) };
    let kept = if accept { Some(old.convert(dir, identity, me).await.map_err(failed)?) } else { None };
    Ok(Damage { log, kept, state: None })
}
