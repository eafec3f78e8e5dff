//! `flotilla recover`: makes a new cluster of one node, after most nodes of the old one are lost.

use super::stores::{SWITCH_FIRST, has_copy, stores_for_recovery, warning_of_missed_switch};
use crate::{
    backup::{
        format::Place,
        lineage::{self, Continuation, Parent},
        restore::CHECK_ACCESS,
    },
    fencing::{self, call::Caller},
    storage::{
        marker::{Kind, Marker, Role, Unchecked},
        roles::Stores,
    },
};
use anyhow::{Context, bail, ensure};
use flotilla_base::config::Config;
use flotilla_blobstore::{self as blobstore, BlobStore};
use flotilla_metadata::clock;
use flotilla_raft::{
    self as raft,
    offline::{Found, Survivor},
    replica::backup_log::{Finding, Unread},
};
use std::{fmt::Write as _, time::Duration};
use tokio::time::Instant;

/// Time between writing the marker and reading it again. If two nodes are recovered at once, the last writer wins.
pub(super) const SETTLE: Duration = Duration::from_secs(2);
/// Longest wait for a store that still returns the previous marker.
const SETTLE_MAX: Duration = Duration::from_secs(60);

const NO_STORE: &str = "cannot use the blob store, which the recovery needs to stop the old cluster. The metadata was not \
                        changed: run this again when the store is available. This command also needs the node's \
                        variables; with systemd, run `set -a; . /etc/flotilla/environment` first";

/// Decisions of the operator who recovers a cluster.
#[derive(Clone, Debug, Default)]
pub(crate) struct Choices {
    /// Id of a cluster that was recovered from another node, and that this one replaces.
    pub instead_of: Option<String>,
    /// Continue with this disk, although the archive has changes that it cannot take.
    pub ignore_archive: bool,
    /// Take the blob store although its owner answers.
    pub force: bool,
}

/// `flotilla recover`: describes the data directory of a stopped node. With `accept`, makes this node the only member of a new
/// cluster with the same content. Changes that neither its log nor the archive has are lost.
///
/// # Errors
/// If the cluster has not lost its quorum, if another node was recovered, or if the directory or the store cannot be used.
pub(crate) async fn recover(config: &Config, accept: bool, choices: &Choices) -> anyhow::Result<String> {
    let survivor = Survivor::open(config).await.map_err(|error| match error {
        raft::Error::Damaged { .. } => {
            anyhow::Error::new(error).context("cannot recover from this data directory; see `flotilla repair`")
        }
        error => error.into(),
    })?;
    ensure!(
        choices.ignore_archive || !survivor.needs_nobody(),
        "this node is the only voter of its cluster, so it needs no other node: start it"
    );

    let stores = match stores_for_recovery(config, survivor.found.store.clone()).await.context(NO_STORE) {
        Err(error) if !accept => return Ok(describe(&survivor, "", Err(error))),
        stores => stores?,
    };
    let warning = warning_of_missed_switch(&stores).await.unwrap_or_default();
    if !accept {
        let archive = describe_archive(&survivor, &stores).await;
        return Ok(describe(&survivor, &archive, read_marker(&**stores.current()).await) + &warning);
    }

    match accept_loss(survivor, &stores, fencing::kind_of(config), choices).await {
        Err(error) if error.is::<blobstore::Error>() && has_copy(&stores).await => {
            bail!("{error:#}. To continue with the second store instead, {SWITCH_FIRST}")
        }
        page => Ok(page? + &warning),
    }
}

/// Place of the archive of the survivor's cluster. `None` if its state already belongs to the new one.
fn old_place(survivor: &Survivor) -> Option<Place> {
    let store = survivor.found.store.clone().filter(|_| !survivor.is_changed())?;
    Some(Place::from(&Marker::from(store)))
}

/// Line about the archive, compared with the survivor.
async fn describe_archive(survivor: &Survivor, stores: &Stores) -> String {
    let compare = async {
        let Some(archive) = fencing::newest_testimony(stores, old_place(survivor)?).await.ok()? else {
            return Some("there is none".to_owned());
        };
        Some(match survivor.examine(&archive).await.ok()?.ok()? {
            Finding::Current => "this node has all its entries".to_owned(),
            Finding::Behind(_) => format!("ends at index {}; the recovery takes its later entries", archive.end.index),
            Finding::Diverged(index) => format!("has another history, from index {index} or earlier"),
        })
    };
    format!("archive: {}\n", compare.await.unwrap_or_else(|| "cannot be read".to_owned()))
}

/// Takes the entries that the survivor lacks from the archive. Fails if it has another history, or if they cannot be read.
async fn catch_up(survivor: &mut Survivor, stores: &Stores) -> anyhow::Result<()> {
    let Some(place) = old_place(survivor) else { return Ok(()) };
    let Some(archive) = fencing::newest_testimony(stores, place).await.context(NO_STORE)? else { return Ok(()) };
    let unread = match survivor.examine(&archive).await? {
        Ok(Finding::Current) => return Ok(()),
        Ok(Finding::Behind(after)) => match survivor.complete(after, &archive).await? {
            Ok(_) => return Ok(()),
            Err(unread) => unread,
        },
        Ok(Finding::Diverged(index)) => {
            Unread::Lacks { reason: format!("their histories differ from entry {index} or earlier"), until: None }
        }
        Err(unread) => unread,
    };
    match unread {
        Unread::Away(reason) => Err(anyhow::Error::msg(reason).context(NO_STORE)),
        Unread::Lacks { reason, .. } => bail!(
            "the archive has changes that this node cannot take: {reason}. To continue with the archive, run `flotilla restore \
             --set-aside CONFIG`. To continue with this disk and without these changes, add --ignore-archive"
        ),
    }
}

/// Recovers the cluster. Can be repeated after a failure at any point.
pub(crate) async fn accept_loss(
    mut survivor: Survivor,
    stores: &Stores,
    kind: Kind,
    choices: &Choices,
) -> anyhow::Result<String> {
    let (blobs, instead_of) = (&**stores.current(), choices.instead_of.as_deref());
    let known = survivor.found.store.clone().map(Marker::from);
    let planned = survivor.planned().map(Marker::from);
    let present = read_marker(blobs).await?;
    // With another marker, the old cluster accepts no changes any more, although it may still have a leader.
    let (is_old, is_planned) = (known.as_ref() == Some(&present), planned.as_ref() == Some(&present));
    if is_old
        && !is_planned
        && !survivor.needs_nobody()
        && let Some(reason) = survivor.find_quorum().await?
    {
        survivor.withdraw()?;
        bail!(
            "this cluster has not lost its quorum: {reason}. Nothing was changed. To replace a lost node, see docs/damage.md"
        );
    }
    let is_taken = !is_old && !is_planned;
    ensure!(!is_taken || instead_of == Some(present.cluster_id.as_str()), "{}", taken(&present));
    let replaced = is_taken.then(|| (present.cluster_id.clone(), present.incarnation.clone()));
    if !is_planned {
        let advice = "stop all its nodes first, or add --force if you cannot. Nothing was changed";
        let caller = Caller::new("`flotilla recover`");
        fencing::ensure_silent(blobs, [Place::from(&present)].into(), &caller, choices.force, advice).await?;
    }
    if !choices.ignore_archive {
        catch_up(&mut survivor, stores).await?;
    }
    let mut role = Role::succeeding(Some(&present), known.map_or(0, |known| known.role.generation));
    // The operator has chosen this disk's history over all archived ones.
    role.unchecked.take_if(|cause| *cause == Unchecked::Conflict && choices.ignore_archive);
    let ours = Marker { role, ..Marker::from(survivor.begin(replaced)?).of_kind(kind) };
    // The marker comes before the metadata: it stops the old cluster.
    if !is_planned {
        let parent = old_place(&survivor).filter(|_| !choices.ignore_archive);
        if let Err(error) = link(blobs, &Place::from(&ours), parent, &Place::from(&present)).await {
            // Without a plan, the node can start again and serve pulls. That of an earlier attempt stays: its marker may be written.
            if planned.is_none() {
                survivor.withdraw()?;
            }
            return Err(error.context(NO_STORE));
        }
        let now = read_marker(blobs).await?;
        ensure!(now == present, "{}", taken(&now));
        ours.write(blobs).await.context(NO_STORE)?;
    }
    settle(blobs, &ours, &present).await?;
    // The old cluster may have archived more until now.
    if !choices.ignore_archive {
        catch_up(&mut survivor, stores).await?;
        if let Some(parent) = old_place(&survivor) {
            let continuation = Continuation { parent, index: survivor.found.index };
            continuation.record(blobs, &Place::from(&ours)).await.context(NO_STORE)?;
        }
    }
    let Found { node_id, term, index, has_access, .. } = survivor.found;
    let access = if has_access {
        format!("5. {CHECK_ACCESS}. All logins of jobs and people have ended.\n")
    } else {
        String::new()
    };
    survivor.finish().await?;
    Ok(format!(
        "Node {node_id} is now the only member of the new cluster {}, which continues after term {term}, index {index}. Next:\n\
         1. Start this node and wait until it is ready.\n\
         2. Start the other nodes. Run `flotillactl store yield` on each that still has its old metadata. They join by themselves.\n\
         3. Run `flotillactl verify` and push the images again that it reports, and those that were pushed last.\n\
         4. Run `flotillactl gc resume`. Until then, nothing is deleted from the blob store.\n{access}",
        ours.cluster_id
    ))
}

/// Links the archive of the recovered cluster `new` to the one that it continues, and to that of the last `owner`.
async fn link(blobs: &dyn BlobStore, new: &Place, parent: Option<Place>, owner: &Place) -> anyhow::Result<()> {
    if parent.as_ref() != Some(owner) {
        lineage::record_replaced(blobs, new, owner).await?;
    }
    match parent {
        Some(place) if Parent::of(blobs, new).await?.is_none() => Parent { place, last: None }.link(blobs, new).await,
        _ => Ok(()),
    }
}

async fn read_marker(blobs: &dyn BlobStore) -> anyhow::Result<Marker> {
    let found = Marker::read(blobs).await.context(NO_STORE)?;
    found.with_context(|| format!("{} has no marker flotilla.json: check `storage`", blobs.describe()))
}

/// Waits until the store returns the marker `ours`. It may return `previous`, the one before it, for a while. Fails if another
/// node has written its own.
pub(super) async fn settle(blobs: &dyn BlobStore, ours: &Marker, previous: &Marker) -> anyhow::Result<()> {
    let deadline = Instant::now() + SETTLE_MAX;
    loop {
        tokio::time::sleep(SETTLE).await;
        let found = read_marker(blobs).await?;
        if found == *ours {
            return Ok(());
        }
        ensure!(found == *previous, "{}", taken(&found));
        ensure!(
            Instant::now() < deadline,
            "{} still returns the previous flotilla.json. The metadata was not changed: run this again later",
            blobs.describe()
        );
    }
}

/// Advice for the operator of a node whose store has the marker of another cluster.
fn taken(found: &Marker) -> String {
    let id = &found.cluster_id;
    format!(
        "the blob store belongs to cluster {id}, and the metadata was not changed. If that cluster was recovered from another \
         node, start this node and run `flotillactl store yield`: it joins that cluster. If this node has a later entry than the \
         other one had, you can recover it instead with --accept-loss --instead-of {id}; what was pushed to that cluster is lost \
         then. If there was no recovery, check `storage`"
    )
}

fn describe(survivor: &Survivor, archive: &str, marker: anyhow::Result<Marker>) -> String {
    let Found { cluster_id, node_id, members, voters, term, index, changed_ms, store, has_access: _ } = &survivor.found;
    let mut page = format!(
        "node {node_id} of cluster {cluster_id}\nlast entry: term {term}, index {index}\nlast change: {}\n{archive}members:\n",
        clock::rfc3339(*changed_ms)
    );
    for (id, address) in members {
        let role = if voters.iter().any(|set| set.contains(id)) { "voter" } else { "learner" };
        // Writing to a string cannot fail.
        let _ = writeln!(page, "  {id} at {address}, {role}");
    }
    if survivor.planned().is_some() {
        return page + "A recovery of this node has begun. To complete it, run this again with --accept-loss.\n";
    }
    match marker {
        Ok(found) if Some(&found) != store.clone().map(Marker::from).as_ref() => {
            return format!("{page}Note: {}.\n", taken(&found));
        }
        Ok(_) => {}
        Err(error) => _ = writeln!(page, "Note: {error:#}."),
    }
    let quorum = match voters.as_slice() {
        [all] => format!("{} of the {} voters", all.len() / 2 + 1, all.len()),
        sets => format!("a majority of each of the sets of voters {sets:?}"),
    };
    format!(
        "{page}Nothing was changed. If {quorum} can start with their disks, start them: then nothing is \
         lost. Otherwise run this command on every node that is left. Choose the node with the highest term, and among those \
         the highest index. Copy its data directory, then run this again there with --accept-loss. Changes that neither it nor \
         the archive has are lost. docs/runbooks/lost-quorum.md describes all steps.\n"
    )
}

#[cfg(test)]
mod tests;
