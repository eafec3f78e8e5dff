//! Proves that a node shares the store of its cluster: it writes a new object, and asks the voters if they see it. The marker
//! cannot show that, because a copy of the store has the same one.

use crate::{
    backup::write,
    degraded::{Outage, POLL, Store},
    storage::marker,
};
use bytes::Bytes;
use flotilla_blobstore::Key;
use flotilla_proto::wire::cluster::{StoreState, store_state::Sharing};
use flotilla_raft::Members;
use futures_util::{FutureExt as _, future::join_all};
use std::{
    sync::{Arc, atomic::Ordering},
    time::Duration,
};
use tokio::time::{Instant, sleep, timeout};

/// Time for which a node asks again about one object. In a new cluster, the leader has to decide first.
const ASKING: Duration = Duration::from_secs(1);

/// Answer of another voter.
#[derive(Clone, Copy, Debug)]
struct Opinion {
    is_leader: bool,
    store: StoreState,
    /// True if it sees the object; `None` if it cannot tell.
    is_found: Option<bool>,
}

/// New standing of a node that had `before`.
fn judge(before: Sharing, leads: bool, opinions: &[Opinion]) -> Sharing {
    let with = |sharing| opinions.iter().filter(move |opinion| opinion.store.sharing() == sharing);
    // Most proven nodes are right, and in a tie the leader is.
    let witnesses = with(Sharing::Proven).filter_map(|opinion| Some((opinion.is_found?, opinion.is_leader)));
    let witnesses = witnesses.chain((before == Sharing::Proven).then_some((true, leads)));
    let weight = |side| -> u32 {
        witnesses.clone().filter(|(is_found, _)| *is_found == side).map(|(_, is_leader)| 2 + u32::from(is_leader)).sum()
    };
    if weight(true) != weight(false) {
        return if weight(true) > weight(false) { Sharing::Proven } else { Sharing::Apart };
    }
    if matches!(before, Sharing::Proven | Sharing::Apart) {
        return before;
    }
    // The last node of a rolling change must not make the copy the cluster's store: it lacks the pushes since it was made.
    if with(Sharing::Apart).any(|opinion| opinion.is_found == Some(true)) {
        return Sharing::Apart;
    }
    // All nodes have started anew, or have lost their store. One of them decides, by the store that most of them see.
    let decides = leads || with(Sharing::Exempt).any(|opinion| opinion.is_leader);
    if !decides || with(Sharing::Proven).any(|opinion| !opinion.store.fails) {
        return before;
    }
    let voices = opinions.iter().filter(|opinion| opinion.store.sharing() != Sharing::Apart);
    let count = |is_found| voices.clone().filter(|opinion| opinion.is_found == Some(is_found)).count();
    if count(true) >= count(false) { Sharing::Proven } else { Sharing::Outvoted }
}

impl Outage {
    /// Answers the questions of other nodes about their objects.
    pub(super) fn serve_proofs(&self, store: &Store) {
        let store = store.clone();
        let wants_proof = self.wants_proof.clone();
        let stores = self.stores.clone();
        self.raft.serve_proofs(Arc::new(move |id| {
            let wants_proof = wants_proof.clone();
            let store = store.clone();
            let stores = stores.clone();
            async move {
                let key = store.proof_key(id)?;
                let mut is_found = store.blobs.length(&key).await?.is_some();
                if !is_found && stores.pair().is_some() {
                    // The other node may be the first to know of a switch.
                    stores.refresh_roles().await;
                    is_found = store.blobs.length(&key).await?.is_some();
                }
                if !is_found {
                    wants_proof.store(true, Ordering::Relaxed);
                    // An unmounted directory says nothing about the store of another node.
                    store.ensure_marked().await?;
                }
                Ok(is_found)
            }
            .boxed()
        }));
    }

    /// Asks the voters about the object `id`, and waits up to `limit` for each answer. Returns the new standing, and true if the
    /// leader has had its say.
    pub(super) async fn prove(&self, id: u64, before: Sharing, limit: Duration) -> (Sharing, bool) {
        let deadline = Instant::now() + ASKING;
        loop {
            if let Some(members) = self.raft.members().filter(Members::majority_answers) {
                let opinions = self.ask_voters(&members, id, limit).await;
                let leads = self.raft.is_leader();
                let sharing = judge(before, leads, &opinions);
                let has_spoken = |opinion: &Opinion| match opinion.store.sharing() {
                    Sharing::Proven => opinion.is_found.is_some(),
                    sharing => sharing == Sharing::Exempt,
                };
                if sharing != Sharing::Unproven {
                    return (sharing, leads || opinions.iter().any(|opinion| opinion.is_leader && has_spoken(opinion)));
                }
            }
            if Instant::now() >= deadline {
                return (before, false);
            }
            sleep(POLL).await;
        }
    }

    async fn ask_voters(&self, members: &Members, id: u64, limit: Duration) -> Vec<Opinion> {
        let leader = self.raft.status().leader;
        let voters = members.answers.iter().filter(|(node, _)| members.is_voter(**node));
        let opinions = voters.map(|(node, (_, answer))| async move {
            let store = answer.store.unwrap_or_default();
            let unknown = Opinion { is_leader: Some(*node) == leader, store, is_found: None };
            if store.fails && !store.can_read {
                return unknown;
            }
            match timeout(limit, self.raft.find_proof(*node, id)).await {
                Ok(Ok(found)) => {
                    Opinion { store: found.store.unwrap_or(store), is_found: Some(found.is_found), ..unknown }
                }
                Ok(Err(_)) | Err(_) => unknown,
            }
        });
        join_all(opinions).await
    }
}

impl Store {
    pub(super) async fn write_proof(&self, id: u64) -> anyhow::Result<()> {
        write::object(&*self.blobs, self.proof_key(id)?, vec![Bytes::from_static(b"\n")]).await
    }

    /// If this fails, one byte stays in the store.
    pub(super) async fn delete_proof(&self, id: u64) {
        self.blobs.delete(self.proof_key(id).into_iter().collect()).await;
    }

    fn proof_key(&self, id: u64) -> anyhow::Result<Key> {
        marker::proof_key(&self.record, id)
    }
}

#[cfg(test)]
mod tests {
    use super::{Sharing::*, *};

    fn voter(sharing: Sharing, is_found: impl Into<Option<bool>>) -> Opinion {
        let store = StoreState { sharing: sharing.into(), ..StoreState::default() };
        Opinion { is_leader: false, store, is_found: is_found.into() }
    }

    fn leader(sharing: Sharing, is_found: impl Into<Option<bool>>) -> Opinion {
        Opinion { is_leader: true, ..voter(sharing, is_found) }
    }

    #[test]
    fn a_rolling_change_never_makes_a_copy_the_store() {
        assert_eq!(judge(Unproven, false, &[leader(Proven, false), voter(Proven, false)]), Apart);
        assert_eq!(judge(Unproven, true, &[voter(Proven, false), voter(Apart, true)]), Apart);
        assert_eq!(judge(Unproven, true, &[voter(Apart, true), voter(Apart, true)]), Apart);
        assert_eq!(judge(Apart, true, &[voter(Apart, true), voter(Unproven, true)]), Apart);
        assert_eq!(judge(Unproven, true, &[voter(Apart, false), voter(Apart, false)]), Proven, "the way back");
    }

    #[test]
    fn after_a_full_stop_the_leader_decides_for_the_store_of_most_nodes() {
        assert_eq!(judge(Unproven, false, &[leader(Unproven, true), voter(Unproven, true)]), Unproven);
        assert_eq!(judge(Unproven, true, &[voter(Unproven, true), voter(Unproven, false)]), Proven);
        assert_eq!(judge(Unproven, true, &[voter(Unproven, false)]), Outvoted);
        assert_eq!(
            judge(Unproven, false, &[leader(Exempt, None)]),
            Proven,
            "a leader that cannot write a proof cannot decide"
        );
    }

    #[test]
    fn a_proven_node_is_only_passed_over_if_its_store_fails() {
        let mut silent = voter(Proven, None);
        assert_eq!(judge(Unproven, true, &[silent]), Unproven);
        silent.store.fails = true;
        assert_eq!(judge(Unproven, true, &[silent]), Proven);
    }

    #[test]
    fn of_two_proven_stores_that_of_most_nodes_stays_and_in_a_tie_that_of_the_leader() {
        assert_eq!(judge(Proven, false, &[leader(Proven, false), voter(Proven, true)]), Proven);
        assert_eq!(judge(Proven, true, &[voter(Proven, false), voter(Proven, false)]), Apart);
        assert_eq!(judge(Proven, false, &[leader(Proven, false)]), Apart);
        assert_eq!(judge(Proven, true, &[voter(Proven, false)]), Proven);
        assert_eq!(judge(Proven, false, &[leader(Unproven, false)]), Proven);
    }
}
