//! Restores the metadata when a node starts without any: in a container without a volume, or after all disks were lost.

use super::{
    Fencing,
    call::{ANSWER_WAIT, Caller, Line},
    decisions::while_answering,
    rules::{Empty, Heard, Refusal, may_restore},
};
use crate::{
    backup::{
        format::Place,
        history::{self, Newest},
        lineage::{Continuation, Lineage},
        read::{Archive, Moment},
        restore::{CHECK_ACCESS, HOLD, Loaded, Source, Successor, is_damage},
    },
    storage::marker::{Kind, Marker, Unchecked},
};
use anyhow::Context as _;
use async_trait::async_trait;
use flotilla_base::{backoff::Backoff, problems::Finding};
use flotilla_blobstore::Key;
use flotilla_proto::admin::Remedy;
use flotilla_raft::{
    self as raft,
    offline::{self, Restored},
    types::NodeInfo,
};
use std::{
    collections::BTreeSet,
    path::{Path, PathBuf},
    time::Duration,
};
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

/// Time between the first two attempts after a failure. It doubles with each one, because an attempt may read a large snapshot.
const RETRY: Duration = Duration::from_secs(1);
/// Longest time between two attempts.
const RETRY_MAX: Duration = Duration::from_secs(30);
/// Time between two calls of a node that waits.
const PAUSE: Duration = Duration::from_secs(5);
/// Time without an answer after which a node without a volume that has answered before counts as stopped. It may only restart.
pub(crate) const SILENCE: Duration = Duration::from_secs(20);

pub(super) const IF_STORES_CONFLICT: [Remedy; 3] = [Remedy::Decide, Remedy::RestoreSecondStore, Remedy::TakeStore];

#[async_trait]
impl offline::Origin for Fencing {
    async fn restore(
        &self,
        dir: &Path,
        me: NodeInfo,
        group: BTreeSet<String>,
    ) -> Result<Option<Restored>, raft::Error> {
        let answered = self.0.was_displaced.then(Instant::now);
        let (fencing, dir) = (self.clone(), dir.to_owned());
        let work = self.0.runtime.spawn(Claim { fencing, dir, me, group, answered, members: None }.run());
        // A node that stops must not take the store over later.
        let ended = AbortOnDropHandle::new(work).await.map_err(|error| raft::Error::Raft(error.to_string()))?;
        self.seen().obstacle = None;
        ended.map_err(|error| raft::Error::Unrecoverable(format!("{error:#}")))
    }

    fn obstacle(&self) -> Option<String> {
        self.seen().obstacle.as_ref().map(|obstacle| obstacle.text.clone())
    }

    fn remedies(&self) -> Vec<Remedy> {
        self.seen().obstacle.as_ref().map(|obstacle| obstacle.remedies.clone()).unwrap_or_default()
    }
}

/// The attempts of a node without metadata to take the store.
struct Claim {
    fencing: Fencing,
    dir: PathBuf,
    me: NodeInfo,
    /// Addresses of the empty nodes that form the cluster.
    group: BTreeSet<String>,
    /// Time of the last answer of an owner, or of the last failure of the store since: the owner could not answer then.
    answered: Option<Instant>,
    /// Members according to an archive. Only a restore finds them, so they are remembered while the owner is silent.
    members: Option<(Place, Members)>,
}

/// Members of the cluster that owns the store.
struct Members {
    /// Addresses of the voters.
    voters: BTreeSet<String>,
    /// Number of all members.
    count: usize,
}

enum Outcome {
    Restored(Restored),
    /// The store has no archived metadata.
    Nothing,
    /// This node waits, for this reason.
    Refused(Finding),
}

impl Claim {
    async fn run(mut self) -> anyhow::Result<Option<Restored>> {
        let mut backoff = Backoff::new(RETRY, RETRY_MAX);
        loop {
            let (obstacle, pause) = match self.attempt().await {
                Ok(Outcome::Restored(restored)) => return Ok(Some(restored)),
                Ok(Outcome::Nothing) => return Ok(None),
                Ok(Outcome::Refused(reason)) => (reason, PAUSE),
                Err(error) if lasts(&error) => return Err(error),
                Err(error) => {
                    self.answered = self.answered.map(|_| Instant::now());
                    let pause = backoff.next_pause();
                    let text = format!("cannot restore the metadata from the blob store, will retry: {error:#}");
                    let in_place = self.fencing.0.stores.pair().map(|_| Remedy::RestoreInPlace);
                    (Finding::new(text, Vec::from_iter([Remedy::FixFirstStore].into_iter().chain(in_place))), pause)
                }
            };
            if self.fencing.seen().obstacle.replace(obstacle.clone()).is_none_or(|before| before != obstacle) {
                warn!("{}", obstacle.text);
            }
            _ = timeout(pause, self.fencing.0.decided.notified()).await;
        }
    }

    /// Restores the last moment of the cluster that owns the blob store, if the rules allow it.
    async fn attempt(&mut self) -> anyhow::Result<Outcome> {
        let blobs = self.fencing.0.blobs.clone();
        let Some(owner) = Marker::read(&*blobs).await? else { return self.without_marker().await };
        if owner.role.is_copy() {
            // Its cluster answers no calls there.
            let text = format!(
                "this node has no metadata, and {} is the second store of cluster {}: set `storage` to its first store. If that is \
                 lost, stop this node and run `flotilla restore CONFIG`",
                blobs.describe(),
                owner.cluster_id
            );
            return Ok(Outcome::Refused(Finding::new(text, [Remedy::FixFirstStore, Remedy::RestoreInPlace])));
        }
        let marked = Place::from(&owner);
        let line = Line { store: &*blobs, place: marked.clone() };
        let (mut heard, successor) = tokio::try_join!(self.call(&line), async {
            Lineage::read(&*blobs).await?.successor(&*blobs, &marked).await
        })?;
        if let Some(place) = successor.clone().filter(|_| heard != Heard::Now) {
            heard = self.call(&Line { store: &*blobs, place }).await?;
        }
        self.answered = if heard == Heard::Now { Some(Instant::now()) } else { self.answered };
        let (is_outdated, place) = (successor.is_some(), successor.unwrap_or(marked));
        self.members.take_if(|(of, _)| *of != place || heard == Heard::Now);
        self.fencing.seen().is_chosen &= heard != Heard::Now;
        let (source, conflict) = self.find_source(&place).await?;
        let refused = |claim: &Self| {
            let refusal = may_restore(claim.facts(&owner, heard, is_outdated)).err()?;
            Some(Outcome::Refused(Finding::new(claim.advice(refusal, &owner, &place), remedies(refusal))))
        };
        let Some(source) = source else {
            return Ok(refused(self).filter(|_| heard == Heard::Now).unwrap_or(Outcome::Nothing));
        };
        if let Some(refused) = refused(self) {
            return Ok(refused);
        }
        if let Some(conflict) = conflict.as_ref().filter(|_| !self.fencing.seen().has_given_up_second_store) {
            let text = format!(
                "this node has no metadata, and {conflict}. If those changes are not needed, for example because a staging \
                 cluster made them, run `flotillactl store take` on the node at {}. To continue with them, stop this node and \
                 run `flotilla restore --second CONFIG`",
                self.me.address
            );
            return Ok(Outcome::Refused(Finding::new(text, IF_STORES_CONFLICT)));
        }
        let (source, loaded) = history::load_from_either(source, &self.fencing.0.stores, &self.dir).await?;
        let (voters, count) = loaded.state.members()?;
        self.members = Some((place.clone(), Members { voters, count }));
        if let Some(refused) = refused(self) {
            return Ok(refused);
        }
        anyhow::ensure!(!line.was_answered().await?, "cluster {} still runs", owner.cluster_id);
        info!("this node has no metadata: restoring that of cluster {} from {}", place.cluster_id, blobs.describe());
        self.take(&owner, &source, loaded, conflict.is_some()).await.map(Outcome::Restored)
    }

    /// The newest history of the cluster at `place` in either store, and a description of their conflict if there is one.
    async fn find_source(&self, place: &Place) -> anyhow::Result<(Option<Source>, Option<String>)> {
        let blobs = &self.fencing.0.blobs;
        let source = Source::find(blobs, place.clone(), Moment::Newest).await?;
        let first = match &source {
            // Only the command keeps the revocations that came after the chosen moment.
            Some(chosen) if chosen.was_chosen() => {
                anyhow::bail!(
                    "the restore of an earlier moment was interrupted: stop this node, and run `flotilla restore` again"
                )
            }
            Some(source) => source.archive.clone(),
            None => Archive::open(blobs, place.clone()).await?,
        };

        Ok(match history::newest(&first, &self.fencing.0.stores).await? {
            Newest::Second { archive, has_changes: true } => (Some(Source::in_both_stores(first, archive)), None),
            Newest::First | Newest::Second { has_changes: false, .. } => (source, None),
            Newest::Conflict(conflict) => (source, Some(conflict)),
        })
    }

    async fn without_marker(&self) -> anyhow::Result<Outcome> {
        let blobs = self.fencing.blobs();
        // An empty registry would have no policy.
        if let Some(pair) = self.fencing.0.stores.pair()
            && let Some(other) = Marker::read(&*pair.secondary).await.context("backup.store")?
        {
            let (advice, remedy) = match other.role.is_copy() {
                true => (
                    "to restore it, stop this node and run `flotilla restore --second CONFIG`",
                    Remedy::RestoreSecondStore,
                ),
                false => ("to continue it, make that store the one in `storage`", Remedy::RestoreInPlace),
            };
            let text = format!(
                "this node has no metadata, and {} is empty, but {} has cluster {}: {advice}. To begin an empty registry, correct \
                 backup.store",
                blobs.describe(),
                pair.secondary.describe(),
                other.cluster_id
            );
            return Ok(Outcome::Refused(Finding::new(text, [Remedy::FixFirstStore, remedy])));
        }
        if blobs.list(Key::ARCHIVE, None).await?.objects.is_empty() {
            return Ok(Outcome::Nothing);
        }
        Err(raft::Error::Unrecoverable(format!(
            "{} has a metadata backup, but its marker flotilla.json is missing: run `flotilla restore CONFIG`; with \
             --list it shows the backups",
            blobs.describe()
        ))
        .into())
    }

    /// Calls a cluster.
    async fn call(&self, line: &Line<'_>) -> anyhow::Result<Heard> {
        if line.is_answered(&Caller::node(&self.me.address), ANSWER_WAIT).await? {
            return Ok(Heard::Now);
        }
        Ok(match self.answered {
            Some(at) if at.elapsed() < SILENCE => Heard::Lately,
            Some(_) => Heard::Earlier,
            None if !self.group.is_empty() && line.has_answered(&self.group).await? => Heard::Earlier,
            None => Heard::Never,
        })
    }

    /// Facts for the rules. Until the members are known, they are taken to be no obstacle.
    fn facts(&self, owner: &Marker, heard: Heard, is_outdated: bool) -> Empty {
        let members = self.members.as_ref().map(|(_, members)| members);
        // A marker without a kind is that of a node without a volume if this node is one, and takes the same place.
        let is_like_me = self.fencing.0.kind == Kind::Ephemeral
            && members.is_none_or(|members| members.voters.contains(&self.me.address));
        let is_ephemeral = owner.kind.map_or(is_like_me, |kind| kind == Kind::Ephemeral)
            && members.is_none_or(|members| members.count == 1);
        Empty {
            is_read_only: self.fencing.0.is_read_only,
            is_chosen: self.fencing.seen().is_chosen,
            heard,
            is_outdated,
            owner: if is_ephemeral { Kind::Ephemeral } else { Kind::Durable },
            replaces_voters: !self.group.is_empty()
                && members.is_none_or(|members| members.voters.is_subset(&self.group)),
        }
    }

    /// Cause of a refusal, and what to do. `place` is the archive that would be restored.
    fn advice(&self, refusal: Refusal, owner: &Marker, place: &Place) -> String {
        let (id, store) = (&place.cluster_id, self.fencing.blobs().describe());
        // The other nodes of the group repeat this text.
        let node =
            if self.group.len() > 1 { format!("the node at {}", self.me.address) } else { "this node".to_owned() };
        let take = format!("run `flotillactl store take` on {node}");
        let cause = match refusal {
            Refusal::ReadOnly => format!(
                "is read-only, so it does not take {store} from cluster {id}: set cluster.peers to join that cluster, or remove \
                 storage.maintenance.readonly"
            ),
            Refusal::Answers if owner.kind == Some(Kind::Ephemeral) => format!(
                "cluster {id} still uses {store}: waiting until it stops. A Deployment in Kubernetes needs the strategy Recreate"
            ),
            Refusal::Answers => format!(
                "cluster {id} still uses {store}: use another bucket or root directory, or set cluster.peers to join that cluster. \
                 To replace it, stop all its nodes and {take}"
            ),
            Refusal::MayRestart => {
                format!(
                    "cluster {id} has used {store} until now: waiting until it has been inactive for {} s",
                    SILENCE.as_secs()
                )
            }
            Refusal::Outdated => format!(
                "flotilla.json in {store} is outdated: it names cluster {}, but cluster {id} has replaced that one. Copy the \
                 current file there, or {take} to restore cluster {id}",
                owner.cluster_id
            ),
            Refusal::Twin | Refusal::HasVolumes => format!(
                "{store} belongs to cluster {id}, which is unreachable, but may still run or have later changes on its disks. \
                 If this node has a volume, mount it. If that cluster has stopped for good, {take}"
            ),
        };
        format!("this node has no metadata, and {cause}")
    }

    /// Makes a new cluster of `loaded`, and the owner of the store. `ends_conflict` is true if an operator has chosen this
    /// history over that of the second store.
    async fn take(
        &self,
        owner: &Marker,
        source: &Source,
        loaded: Loaded,
        ends_conflict: bool,
    ) -> anyhow::Result<Restored> {
        let blobs = self.fencing.blobs();
        loaded.notes.iter().for_each(|note| warn!("{note}"));
        let is_chosen = {
            let mut seen = self.fencing.seen();
            seen.obstacle = Some("this node is restoring the metadata from the blob store".to_owned().into());
            seen.is_chosen
        };
        let mut previous = owner.clone();
        previous.role.unchecked.take_if(|cause| *cause == Unchecked::Conflict && ends_conflict);
        let successor = Successor::announce(blobs, source, &loaded, Some(&previous), self.fencing.0.kind).await?;
        let marker = successor.marker();
        let restore = async {
            let loaded = source.advance(loaded).await?;
            if !ends_conflict {
                let continuation = Continuation { parent: source.archive.place.clone(), index: loaded.reached.index };
                continuation.record(blobs, &Place::from(&marker)).await?;
            }
            let (reached, hold) = (loaded.reached, is_chosen.then_some(HOLD));
            let restored = successor.take(blobs, loaded, self.me.clone(), hold).await?;
            info!("restored the metadata up to {reached}; the registry continues as cluster {}", marker.cluster_id);
            // An ephemeral owner archives each change before it confirms it.
            if owner.kind != Some(Kind::Ephemeral) && restored.position()?.1.access.is_some() {
                warn!("if the nodes had failed, their last changes are lost. {CHECK_ACCESS}");
            }
            Ok(restored)
        };
        while_answering(blobs, &marker, restore).await
    }
}

fn remedies(refusal: Refusal) -> &'static [Remedy] {
    match refusal {
        Refusal::Outdated | Refusal::Twin | Refusal::HasVolumes => &[Remedy::Decide, Remedy::TakeStore],
        Refusal::ReadOnly | Refusal::Answers | Refusal::MayRestart => &[],
    }
}

/// True if every attempt would fail in the same way.
fn lasts(error: &anyhow::Error) -> bool {
    is_damage(error) || error.downcast_ref::<raft::Error>().is_some_and(raft::Error::lasts)
}
