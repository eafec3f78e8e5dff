//! `flotilla restore`: makes a new cluster of one node from the archived metadata in the blob store.

mod access;

use super::recover::{SETTLE, open_store, settle};
use crate::{
    backup::{
        drill::{self, Drill, drill},
        format::Place,
        lineage::Lineage,
        read::{Archive, Moment, Point},
        restore::{HOLD, Source, Successor},
    },
    blobstore::BlobStore,
    clock,
    config::Config,
    marker::Marker,
    ownership::{self, NOTICE, call::Caller},
    raft::offline::Vacant,
};
use access::Later;
use anyhow::{Context, ensure};
use flotilla_client::{progress::Done, words};
use flotilla_proto::{admin::Verification, time};
use std::{fmt::Write as _, sync::Arc};

/// Age of the last entry in seconds from which a drill reports the archive as outdated. An idle cluster writes one a minute.
const OUTDATED_SECONDS: u64 = 600;

/// Metadata to restore.
#[derive(Clone, Debug, Default)]
pub struct Wanted {
    /// Id of the cluster; by default, the one that owns the blob store.
    pub cluster: Option<String>,
    /// Log index, time or age; by default, the last moment.
    pub at: Option<String>,
}

/// Obstacles that a restore may remove.
#[derive(Clone, Copy, Debug, Default)]
pub struct Allowed {
    /// Take the blob store although its owner answers.
    pub force: bool,
    /// Move the metadata in the data directory into a folder of it.
    pub set_aside: bool,
}

/// Restores the metadata in the empty data directory of `config`, which becomes the only member of a new cluster. This cluster owns
/// the blob store from then on, and the old one refuses changes.
///
/// # Errors
/// If the data directory is not empty, the owner of the store runs, or the moment cannot be restored. An error before the last step changes nothing but the owner
/// of the store; the restore can be repeated then.
pub async fn restore(config: &Config, wanted: &Wanted, allowed: Allowed) -> anyhow::Result<String> {
    let mut vacant = Vacant::open(config, allowed.set_aside)?;
    let (blobs, owner, source) = open(config, wanted).await?;
    // A cluster also runs without its marker, and with an old one.
    let marked = owner.as_ref().map_or_else(|| source.archive.place.clone(), Place::from);
    let owners = Lineage::read(&*blobs).await?.successor(&*blobs, &marked).await?.into_iter().chain([marked]).collect();
    let advice = "a restore would end it. To try the restore, add --drill. To replace that cluster, stop all its nodes first, or \
                  add --force if you cannot. Nothing was changed";
    ownership::ensure_silent(&*blobs, owners, &Caller::new("`flotilla restore`"), allowed.force, advice).await?;
    let loaded = source.load(vacant.dir()).await?;
    let later = match &wanted.at {
        Some(_) => Some(Later::read(&blobs, owner.as_ref(), &source).await),
        None => None,
    };
    let successor = Successor::announce(&*blobs, &source, &loaded, owner.as_ref(), ownership::kind_of(config)).await?;
    let ours = successor.marker();
    let finish = async {
        // Until then, the old cluster may change its metadata, and delete objects.
        source.progress.set("waiting until the old cluster has noticed the new owner", Done::Unknown);
        tokio::time::sleep(NOTICE - SETTLE).await;
        settle(&*blobs, &ours, owner.as_ref().unwrap_or(&ours)).await?;
        let loaded = source.advance(loaded).await?;
        let (reached, mut notes) = (loaded.reached, loaded.notes.clone());
        if let Some(later) = later {
            notes.extend(later.carry_over(&loaded.state)?);
        }
        let aside = vacant.make_room()?.map(|folder| {
            format!(
                "The earlier metadata of this node is in {}; keep it until you have checked the last pushes.",
                folder.display()
            )
        });
        source.progress.set("writing the first snapshot", Done::Unknown);
        let state = successor.take(&*blobs, loaded, vacant.me.clone(), Some(HOLD)).await;
        let state = state.with_context(|| {
            format!("the restore is not complete: run it again. {}", aside.clone().unwrap_or_default())
        })?;
        anyhow::Ok((state, reached, notes, aside.map(|aside| aside + "\n").unwrap_or_default()))
    };
    let (state, reached, mut notes, aside) = ownership::while_answering(&*blobs, &ours, finish).await?;
    notes.extend(wanted.at.as_ref().and_then(|_| before_window(config, reached)));
    let access = access::describe(config, &state.view()?)?;
    vacant.fill(state).await?;
    let (old, new) = (&source.archive.place.cluster_id, &ours.cluster_id);
    Ok(format!(
        "{}{aside}{access}Restored cluster {old} up to {reached}. It is now cluster {new}, which owns the blob store. Next:\n\
         1. Start this node and wait until it is ready.\n\
         2. Start the other nodes. Run `flotillactl store yield` on each that still has its old metadata. They join by themselves.\n\
         3. Run `flotillactl verify`, and check your images. To restore another moment instead, stop the nodes, and run \
         `flotilla restore --set-aside --cluster {old} --at TIME CONFIG`.\n\
         4. Run `flotillactl gc resume`. Until then, nothing is deleted from the blob store.\n",
        lines("warning: ", &notes)
    ))
}

/// Lists the moments that can be restored.
///
/// # Errors
/// If the blob store cannot be read.
pub async fn list(config: &Config) -> anyhow::Result<String> {
    let blobs = open_store(config).await?;
    let owner = Marker::read(&*blobs).await?;
    let archives = Archive::list(&blobs).await?;
    let mut page = String::new();
    for archive in &archives {
        let owns = owner.as_ref().is_some_and(|owner| Place::from(owner) == archive.place);
        // Writing to a string cannot fail.
        let _ = writeln!(
            page,
            "cluster {}{}",
            archive.place.cluster_id,
            if owns { ", owner of the blob store" } else { "" }
        );
        let mut end = None;
        for span in archive.spans().await? {
            if let Some(Point { index, .. }) = end {
                let _ = writeln!(page, "  hole: log entries {} to {}", index + 1, span.from.index);
            }
            let _ = writeln!(page, "  from {} to {}", span.from, span.to);
            end = Some(span.to);
        }
        if end.is_none() {
            page += "  no complete snapshot: nothing can be restored\n";
        }
    }
    let first = archives.iter().filter_map(|archive| archive.snapshots.first()).map(|first| first.point()).min();
    page += &lines("", first.and_then(|first| before_window(config, first)).as_slice());
    if archives.is_empty() {
        page = format!("{} has no archived metadata\n", blobs.describe());
    }
    Ok(page)
}

/// Warning if the blobs that were deleted after `point` need not be in the store any more.
fn before_window(config: &Config, point: Point) -> Option<String> {
    let kept_from = clock::wall_ms().checked_sub(config.gc.delete_delay.as_millis().try_into().ok()?)?;
    (point.wall_ms < kept_from).then(|| {
        format!("moments before {} may lack blobs that were deleted since (backup.window)", clock::rfc3339(kept_from))
    })
}

/// Result of a drill.
pub struct Drilled {
    /// Text for the operator.
    pub page: String,
    /// False if something is missing or damaged.
    pub is_complete: bool,
}

/// Restores the metadata in a temporary directory, and looks for all objects that it needs. With `hash`, reads them. Changes nothing.
///
/// # Errors
/// If the moment cannot be restored, or the blob store cannot be read.
pub async fn rehearse(config: &Config, wanted: &Wanted, hash: bool) -> anyhow::Result<Drilled> {
    let (blobs, _, source) = open(config, wanted).await?;
    let Drill { reached, sha256, mut notes, took, found } = drill(&source, blobs, hash).await?;
    if let Some(error) = &found.error {
        anyhow::bail!("the blob store could not be checked: {error}");
    }
    let Verification { differences, differences_all, suspects, blobs, bytes, .. } = found;
    let age = clock::wall_ms().saturating_sub(reached.wall_ms) / 1_000;
    if wanted.at.is_none() && wanted.cluster.is_none() && age > OUTDATED_SECONDS {
        notes.push("the archive is outdated: if the cluster runs, the log of its leader has the reason".to_owned());
    }
    let page = format!(
        "{}{}restored cluster {} up to {reached} in {} ms; the last entry is {age} s old\nstate: sha256:{}\n{differences_all} \
         differences; {blobs} blobs ({suspects} suspect), {} read\n",
        lines("warning: ", &notes),
        lines("", &differences),
        source.archive.place.cluster_id,
        took.as_millis(),
        hex::encode(sha256),
        words::size(bytes),
    );
    Ok(Drilled { page, is_complete: differences_all == 0 && suspects == 0 && notes.is_empty() })
}

/// Opens the blob store, and finds what is wanted. Also returns the owner of the store.
async fn open(config: &Config, wanted: &Wanted) -> anyhow::Result<(Arc<dyn BlobStore>, Option<Marker>, Source)> {
    let moment = wanted.at.as_deref().map_or(Ok(Moment::Newest), moment)?;
    let blobs = open_store(config).await?;
    let owner = Marker::read(&*blobs).await?;
    let found = match (&wanted.cluster, &owner) {
        (None, Some(owner)) => {
            if let Some(Place { cluster_id, .. }) =
                Lineage::read(&*blobs).await?.successor(&*blobs, &owner.into()).await?
            {
                anyhow::bail!(
                    "flotilla.json is outdated: it names cluster {}, but cluster {cluster_id} has replaced that one. Copy the \
                     current file to the blob store, or add --cluster {cluster_id}",
                    owner.cluster_id
                );
            }
            Some(owner.into())
        }
        (cluster, _) => {
            let mut archives = Archive::list(&blobs).await?;
            archives.retain(|archive| cluster.as_ref().is_none_or(|id| *id == archive.place.cluster_id));
            archives.pop().map(|archive| archive.place)
        }
    };
    let advice = "run `flotilla restore --list CONFIG` to see what can be restored";
    let place = found.with_context(|| format!("{} has no archive of this cluster: {advice}", blobs.describe()))?;
    let of = place.cluster_id.clone();
    let source = Source::find(&blobs, place, moment).await?;
    let source = source.with_context(|| format!("the archive of cluster {of} does not have this moment: {advice}"))?;
    Ok((blobs, owner, source.shown().await))
}

fn moment(text: &str) -> anyhow::Result<Moment> {
    if let Ok(index) = text.parse() {
        return Ok(Moment::Index(index));
    }
    let wall_ms = time::moment(text, clock::wall_ms());
    let wall_ms = wall_ms.with_context(|| format!("--at needs a log index, {}", time::MOMENTS))?;
    ensure!(wall_ms <= clock::wall_ms(), "the time of --at is in the future: write it in UTC");
    Ok(Moment::Time(wall_ms))
}

fn lines(before: &str, items: &[String]) -> String {
    items.iter().map(|item| format!("{before}{item}\n")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_moment_is_an_index_or_a_time_of_the_past() {
        assert_eq!(moment("700").unwrap(), Moment::Index(700));
        assert_eq!(moment("1970-01-02T00:00Z").unwrap(), Moment::Time(86_400_000));
        for wrong in ["", "yesterday", "9999-12-31T00:00Z", "-5"] {
            assert!(moment(wrong).is_err(), "{wrong:?}");
        }
    }
}
