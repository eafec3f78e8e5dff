//! Reads and converts a data directory of format 1, which 792525d wrote. `start::conversion` decides which node does that.

mod log;
mod state;
pub(crate) mod switch;

use super::Damage;
use crate::{
    error::{Error, is_damage},
    offline,
    replica::opened::record_store,
    storage::{
        identity::{IdentityFile, Member},
        log::{LogStore, tail::Loss},
        state_machine::files,
    },
    types::{Entry, LogId, Membership, NodeInfo, Vote},
};
use flotilla_proto::wire::metadata::Store;
use openraft::EntryPayload;
use std::{
    io,
    path::{Path, PathBuf},
};
use switch::Switch;

/// Content of a data directory of format 1.
pub(crate) struct Old {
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
    pub(crate) fn read(dir: &Path, member: Member) -> Result<Self, Error> {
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

    pub(crate) fn intact(self) -> Result<Self, Error> {
        let Some(Loss { path, at, .. }) = self.loss else { return Ok(self) };
        Err(Error::damaged(
            path,
            format!("this log of data format 1 cannot be read from byte {at}: see flotilla repair"),
        ))
    }

    pub(crate) fn last(&self) -> Option<LogId> {
        self.entries.last().map(|entry| entry.log_id).or(self.state.position.applied)
    }

    /// The members after the last entry.
    pub(crate) fn membership(&self) -> &Membership {
        let logged = self.entries.iter().rev().find_map(|entry| match &entry.payload {
            EntryPayload::Membership(members) => Some(members),
            EntryPayload::Normal(_) | EntryPayload::Blank => None,
        });
        logged.unwrap_or(self.state.position.membership.membership())
    }

    /// Record of the blob store, if the cluster has written its marker.
    pub(crate) fn store(&self) -> Option<Store> {
        let mut store = self.state.store.clone();
        for entry in &self.entries {
            if let EntryPayload::Normal(proposal) = &entry.payload {
                record_store(&mut store, proposal.clone());
            }
        }
        store.filter(|store| store.marked)
    }

    /// Replaces the old files by those of a cluster whose only member is this node, at the address in `me`. Returns their folder.
    /// Blocks.
    pub(crate) async fn convert(self, dir: &Path, identity: &IdentityFile, me: NodeInfo) -> io::Result<PathBuf> {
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

pub(crate) fn failed(error: io::Error) -> Error {
    Error::Io("the data of format 1 could not be converted; the next start tries again", error)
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
