//! `flotilla restore`: makes a new cluster of one node from the archived metadata in the blob store.

mod access;
mod choice;
mod copy;
mod purges;
mod record;
mod whole;

use super::{
    recover::{SETTLE, settle},
    stores::{pair_for_restore, primary_without_metadata, read_marker, stores_without_metadata},
};
use crate::{
    backup::{
        drill::{self, Drill, drill},
        format::Place,
        history::{self, Newest, load_from_either},
        last_drill::Verdict,
        lineage::{Continuation, Lineage},
        overwrite::overwrite_refusal,
        read::{Archive, Moment, Point},
        restore::{HOLD, Source, Successor, is_unrestorable},
    },
    fencing::{self, NOTICE, call::Caller},
    integrity::listing::sample_refusal,
    second_store::ensure_unused,
    storage::{
        marker::{Marker, Role, Unchecked},
        roles::Stores,
    },
};
use anyhow::{Context, ensure};
use choice::{History, choose_history};
use flotilla_base::config::{Config, ServerCertificate};
use flotilla_blobstore::BlobStore;
use flotilla_client::{progress::Done, words};
use flotilla_metadata::clock;
use flotilla_proto::{admin::Verification, time};
use flotilla_raft::offline::{Restored, Vacant};
use purges::Origin;
use std::{fmt::Write as _, sync::Arc};
use whole::Damage;

/// Age of the last entry in seconds from which a drill reports the archive as outdated. An idle cluster writes one a minute.
const OUTDATED_SECONDS: u64 = 600;

const NO_CERTIFICATE: &str = "the archive has no keys, so clients cannot connect until Let's Encrypt has issued a new certificate. \
    If the names lead here only after the start, run `flotillactl certificate retry` then";

const NO_TARGET: &str = "--second copies the blobs to the first store. If that is lost, put an empty one in its place, or restore \
    the second store in place; see docs/disaster-recovery.md";

/// Metadata to restore.
#[derive(Clone, Debug, Default)]
pub(crate) struct Wanted {
    /// Id of the cluster; by default, the one that owns the blob store.
    pub cluster: Option<String>,
    /// Log index, time or age; by default, the last moment.
    pub at: Option<String>,
}

impl Wanted {
    /// True for the last moment of the cluster that owns the store.
    fn is_latest(&self) -> bool {
        self.at.is_none() && self.cluster.is_none()
    }
}

/// Obstacles that a restore may remove.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Allowed {
    /// Take the blob store although its owner answers.
    pub force: bool,
    /// Move the metadata in the data directory into a folder of it.
    pub set_aside: bool,
}

/// Further options of a restore.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options {
    /// Read from the second store. A restore copies the blobs from there to the first.
    pub second: bool,
    /// Restore a moment although some of its images lack blobs.
    pub accept_loss: bool,
    /// Restore all access of that moment, including what was revoked later.
    pub undo_revocations: bool,
    /// Restore the images that were purged later, as far as the store still has their layers.
    pub undo_purges: bool,
    /// Let a drill of the last moment write to the store: a test of overwrites, and its result for the status of the cluster.
    pub record: bool,
}

/// Restores the metadata in the empty data directory of `config`, which becomes the only member of a new cluster. This cluster owns
/// the blob store from then on, and the old one refuses changes.
///
/// # Errors
/// If the data directory is not empty, the owner of the store runs, the moment cannot be restored, or images lack blobs and that is
/// not accepted. An error before the last step changes nothing but the owner of the store; the restore can be repeated then.
pub(crate) async fn restore(
    config: &Config,
    wanted: &Wanted,
    allowed: Allowed,
    options: Options,
) -> anyhow::Result<String> {
    let mut vacant = Vacant::open(config, allowed.set_aside)?;
    let history = if options.second { History::Chosen } else { choose_history(config, wanted).await? };
    let is_second_newer = history == History::InSecondStore;
    let options = Options { second: options.second || is_second_newer, ..options };
    let (archived_in, archive_owner, source) = open(config, wanted, options).await?;
    let blobs = if options.second { pair_for_restore(config).await?.primary } else { archived_in.clone() };
    let owner = if options.second { read_marker(&*blobs).await.context(NO_TARGET)? } else { archive_owner.clone() };
    if let Some(other) = owner.as_ref().filter(|owner| archive_owner.as_ref().is_none_or(|it| !it.is_related(owner)))
        && !copy::have_common_history(&*blobs, &*archived_in).await?
    {
        anyhow::bail!("{} belongs to cluster {}: set `storage` to an empty store", blobs.describe(), other.cluster_id);
    }
    let advice = "a restore would end it. To try the restore, add --drill. To replace that cluster, stop all its nodes first, or \
                  add --force if you cannot. Nothing was changed";
    match archive_owner.as_ref().filter(|copy| copy.role.is_copy() && owner.as_ref().is_none_or(|it| it.role.is_copy()))
    {
        _ if allowed.force => {}
        Some(marker) => copy::ensure_abandoned(&archived_in, marker, &source.progress, advice).await?,
        None => {
            // A cluster also runs without its marker, and with an old one.
            let marked = owner.as_ref().map_or_else(|| source.archive.place.clone(), Place::from);
            let successor = Lineage::read(&*blobs).await?.successor(&*blobs, &marked).await?;
            let owners = successor.into_iter().chain([marked]).collect();
            fencing::ensure_silent(&*blobs, owners, &Caller::new("`flotilla restore`"), false, advice).await?;
        }
    }
    let stores = match history {
        History::InFirstStore => stores_without_metadata(config).await?,
        History::InSecondStore | History::Chosen => Stores::single(archived_in.clone()),
    };
    let (source, loaded) = load_from_either(source, &stores, vacant.dir()).await?;
    let origin = Origin {
        store: &archived_in,
        owner: archive_owner.as_ref(),
        source: &source,
        undo_purges: options.undo_purges,
    };
    let mut purged = if wanted.is_latest() { String::new() } else { origin.repeat_purges(&loaded.state).await? };
    if !wanted.is_latest() {
        loaded.state.record_abandoned_history()?;
    }
    let view = loaded.state.view()?;
    let ensure_whole = async |damage: &Damage, changes: &str| {
        ensure!(
            damage.images.is_empty() || options.accept_loss,
            "{} has lost or damaged {}, so at {} {}{}To restore this moment nevertheless, add --accept-loss, and push these images \
             again. If the store is still being filled, try again later. {changes}",
            archived_in.describe(),
            words::count(damage.blobs.len() as u64, "blob"),
            loaded.reached,
            damage.describe(),
            damage.advise(&view, &archived_in, &source, loaded.reached).await?
        );
        Ok(())
    };
    let mut damage = Damage::find(&view, &*archived_in, &source.progress).await?;
    ensure_whole(&damage, "Nothing was changed").await?;
    let mut role = Role::succeeding(archive_owner.as_ref(), loaded.generation()?);
    if options.second {
        if owner.is_none() {
            ensure_unused(&*blobs, view.clone()).await?;
        }
        whole::copy_blobs(&view, &archived_in, &blobs, &source.progress).await?;
        // Only the copy has read the bytes.
        damage = Damage::find(&view, &*blobs, &source.progress).await?;
        ensure_whole(&damage, "The other blobs were copied, and need not be copied again").await?;
        role.generation = role.generation.max(owner.as_ref().map_or(0, |owner| owner.role.generation));
    }
    let refusal = sample_refusal(view, &*blobs).await?;
    role.unchecked = match damage.blobs.is_empty() {
        true if options.second => Some(Unchecked::Switch),
        true => None,
        false => Some(Unchecked::Loss),
    };
    if history == History::InFirstStore && owner.as_ref().is_some_and(Marker::has_conflict) {
        // The second store cannot be read now, so the conflict is still open.
        role.unchecked = Some(Unchecked::Conflict);
    }
    // The backups that may know later revocations than the restored moment.
    let mut later_backups = Vec::new();
    if !wanted.is_latest() || source.was_chosen() {
        let owner = archive_owner.as_ref().map(Place::from);
        later_backups.push((&archived_in, access::last_to_revoke(&archived_in, owner, &source.archive.place).await?));
    }
    let mut first_backup = None;
    if let Some(owner) = owner.as_ref().filter(|owner| options.second && !is_second_newer && !owner.role.is_copy()) {
        let first = Archive::open(&blobs, owner.into()).await?;
        if !matches!(history::newest(&first, &stores_without_metadata(config).await?).await?, Newest::Second { .. }) {
            later_backups.push((&blobs, owner.into()));
            first_backup = Some(Origin { store: &blobs, owner: Some(owner), ..origin });
        }
    }
    let kind = fencing::kind_of(config);
    let successor = Successor::announce_as(&*blobs, &source, &loaded, owner.as_ref(), kind, role).await?;
    let ours = successor.marker();
    let finish = async {
        // Until then, the old cluster may change its metadata, and delete objects.
        source.progress.set("waiting until the old cluster has noticed the new owner", Done::Unknown);
        tokio::time::sleep(NOTICE - SETTLE).await;
        settle(&*blobs, &ours, owner.as_ref().unwrap_or(&ours)).await?;
        let loaded = source.advance(loaded).await?;
        if history == History::InFirstStore && !source.was_chosen() {
            let continuation = Continuation { parent: source.archive.place.clone(), index: loaded.reached.index };
            continuation.record(&*blobs, &Place::from(&ours)).await?;
        }
        let (reached, mut notes) = (loaded.reached, loaded.notes.clone());
        notes.extend(refusal);
        // The second store may have missed the last purges.
        if let Some(first_backup) = first_backup.filter(|_| !options.undo_purges) {
            purged += &first_backup.repeat_purges(&loaded.state).await?;
        }
        let mut report = access::Report::default();
        for (store, place) in later_backups.into_iter().filter(|_| !options.undo_revocations) {
            source.progress.set("looking for later revocations", Done::Unknown);
            access::keep_revocations(config, &loaded.state, store, place, &mut report).await?;
        }
        notes.extend(report.warnings);
        let access = access::describe(config, &loaded.state.view()?, &report.withheld)?;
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
        anyhow::Ok((state, reached, notes, aside.map(|aside| aside + "\n").unwrap_or_default() + &access))
    };
    let (state, reached, mut notes, summary) = fencing::while_answering(&*blobs, &ours, finish).await?;
    if config.http.tls.as_ref().is_some_and(|tls| matches!(tls.certificate, ServerCertificate::Ordered(_))) {
        notes.push(NO_CERTIFICATE.to_owned());
    }
    if is_second_newer {
        notes.push(
            "the second store had later changes than the first, so the metadata was restored from there".to_owned(),
        );
    } else if options.second {
        // After a switch, that is not the store in `backup.store`.
        notes.push(format!("the metadata is that of the second store, {}", archived_in.describe()));
    }
    vacant.fill(state).await?;
    let second = if options.second { " --second" } else { "" };
    let (old, new) = (&source.archive.place.cluster_id, &ours.cluster_id);
    Ok(format!(
        "{}{}{purged}{summary}Restored cluster {old} up to {reached}. It is now cluster {new}, which owns the blob store. Next:\n\
         1. Start this node and wait until it is ready.\n\
         2. Start the other nodes. Run `flotillactl store yield` on each that still has its old metadata. They join by themselves.\n\
         3. Run `flotillactl verify`, and check your images. To restore another moment instead, stop the nodes, and run \
         `flotilla restore --set-aside{second} --cluster {old} --at TIME CONFIG`.\n\
         4. Run `flotillactl gc resume`. Until then, nothing is deleted from the blob store.\n",
        lines("warning: ", &notes),
        damage.describe(),
    ))
}

/// Lists the moments that can be restored.
///
/// # Errors
/// If the blob store cannot be read.
pub(crate) async fn list(config: &Config, options: Options) -> anyhow::Result<String> {
    let blobs = open_chosen(config, options).await?;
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
    if !owner.is_some_and(|owner| owner.role.is_copy()) {
        page += &lines("", first.and_then(|first| before_window(config, first)).as_slice());
    }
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
pub(crate) struct Drilled {
    /// Text for the operator.
    pub page: String,
    /// False if something is missing or damaged.
    pub is_complete: bool,
}

/// Restores the metadata in a temporary directory, and looks for all objects that it needs. With `hash`, reads them. It writes
/// only its result and test objects.
///
/// # Errors
/// If the moment cannot be restored, or the blob store cannot be read.
pub(crate) async fn rehearse(
    config: &Config,
    wanted: &Wanted,
    hash: bool,
    options: Options,
) -> anyhow::Result<Drilled> {
    let (result, verdict) = match run_drill(config, wanted, hash, options).await {
        Ok((drilled, verdict)) => (Ok(drilled), verdict),
        Err(error) => {
            // Other errors, like a full temporary directory, say nothing about the store.
            let verdict = is_unrestorable(&error).then_some(Verdict { has_passed: false, has_hashed: false });
            (Err(error), verdict)
        }
    };
    let verdict = verdict.filter(|_| options.record && wanted.is_latest());
    let Some(verdict) = verdict else { return result };

    let recorded = record::record_drill(config, options, verdict).await;
    let mut drilled = result?;
    // A drill also works with credentials that can only read.
    if let Err(error) = recorded {
        drilled.page.insert_str(0, &format!("note: `flotillactl status` will not show this result: {error:#}\n"));
    }
    Ok(drilled)
}

/// Also returns the result to record, if there is one.
async fn run_drill(
    config: &Config,
    wanted: &Wanted,
    hash: bool,
    options: Options,
) -> anyhow::Result<(Drilled, Option<Verdict>)> {
    let (store, owner, source) = open(config, wanted, options).await?;
    let origin = Origin { store: &store, owner: owner.as_ref(), source: &source, undo_purges: options.undo_purges };
    let mut purged = String::new();
    let repeat_purges = async |state: &Restored| {
        if !wanted.is_latest() {
            purged = origin.repeat_purges(state).await?;
        }
        Ok(())
    };
    let drilled = drill(&source, store.clone(), hash, repeat_purges).await?;
    if let Some(error) = &drilled.found.error {
        anyhow::bail!("the blob store could not be checked: {error}");
    }
    let damage = Damage::of(&drilled.view, drilled.lost.clone())?;
    let mut broken = damage.describe() + &damage.advise(&drilled.view, &store, &source, drilled.reached).await?;
    if options.second {
        broken += &damage.advise_repair(&drilled.view)?;
    }
    let refusal = sample_refusal(drilled.view.clone(), &*store).await?;
    let Drill { reached, sha256, mut notes, took, found, .. } = drilled;
    let Verification { differences, differences_all, suspects, blobs, bytes, .. } = found;
    notes.extend(refusal);
    if options.record && wanted.is_latest() {
        // With `backup.deletedelay: never`, the second store gets no request to delete.
        let may_delete = !options.second || config.second_store.as_ref().is_some_and(|it| it.delete_delay.is_some());
        // A drill also works with credentials that can only read. It then says that it could not record its result.
        notes.extend(overwrite_refusal(&*store, &source.archive.place, may_delete).await.unwrap_or_default());
    }
    let age = clock::wall_ms().saturating_sub(reached.wall_ms) / 1_000;
    if wanted.is_latest() && age > OUTDATED_SECONDS {
        notes.push("the archive is outdated: if the cluster runs, the log of its leader has the reason".to_owned());
    }
    if let Some(owner) = owner.filter(|_| options.second && wanted.cluster.is_none()) {
        notes.extend(copy::other_owner(&*pair_for_restore(config).await?.primary, &owner).await);
    }
    let page = format!(
        "{}{}{broken}{purged}restored cluster {} up to {reached} in {} ms; the last entry is {age} s old\nstate: sha256:{}\n{differences_all} \
         differences; {blobs} blobs ({suspects} suspect), {} read\n",
        lines("warning: ", &notes),
        lines("", &differences),
        source.archive.place.cluster_id,
        took.as_millis(),
        hex::encode(sha256),
        words::size(bytes),
    );

    // The cluster reports its suspect blobs itself, and may have repaired them since the end of the archive.
    let has_new_findings = differences_all > 0 || !notes.is_empty();
    let is_complete = !has_new_findings && suspects == 0;
    let verdict = (is_complete || has_new_findings).then_some(Verdict { has_passed: is_complete, has_hashed: hash });
    Ok((Drilled { page, is_complete }, verdict))
}

/// The store to read from.
async fn open_chosen(config: &Config, options: Options) -> anyhow::Result<Arc<dyn BlobStore>> {
    if !options.second {
        return primary_without_metadata(config).await;
    }
    let second = pair_for_restore(config).await?.secondary;
    let is_first = read_marker(&*second).await?.is_some_and(|marker| !marker.role.is_copy());
    ensure!(!is_first, "{} is not a second store: set `storage` to it, and leave out --second", second.describe());
    Ok(second)
}

/// Opens the blob store, and finds what is wanted. Also returns the owner of the store.
async fn open(
    config: &Config,
    wanted: &Wanted,
    options: Options,
) -> anyhow::Result<(Arc<dyn BlobStore>, Option<Marker>, Source)> {
    let moment = wanted.at.as_deref().map_or(Ok(Moment::Newest), moment)?;
    let blobs = open_chosen(config, options).await?;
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
    let advice = match (options.second, config.second_store.is_some()) {
        (true, _) => "run `flotilla restore --second --list CONFIG` to see what can be restored",
        (false, true) => "run `flotilla restore --list CONFIG` to see what can be restored, or add --second",
        (false, false) => "run `flotilla restore --list CONFIG` to see what can be restored",
    };
    let place = found.with_context(|| format!("{} has no archive of this cluster: {advice}", blobs.describe()))?;
    let of = place.cluster_id.clone();
    let source = Source::find(&blobs, place, moment).await?;
    let is_copy = owner.as_ref().is_some_and(|owner| owner.role.is_copy());
    let cause = if is_copy && wanted.at.is_none() { ", because the first copy is not complete" } else { "" };
    let source =
        source.with_context(|| format!("the archive of cluster {of} does not have this moment{cause}: {advice}"))?;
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
