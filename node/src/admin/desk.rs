use super::User;
use super::names::{self, repository_name};
use super::retention::with_rules;
use crate::{
    auth::{Delete, Grant, Kind, Listing, Pull},
    registry::{self, Registry, Selected},
};
use anyhow::{Context, bail};
use flotilla_base::workers::pace::backlog_cleared;
use flotilla_blobstore::Key;
use flotilla_metadata::{self as metadata, MetadataStore, RequestInfo, Terms, View};
use flotilla_proto::{
    admin::{Collect, Collected, Collection, Delays, Deleted, Refused, Undeleted, Why},
    browse::Stamp,
    metadata::{
        START_DELETE_MAX, WORK_MAX,
        changes::{Change, ModeOutcome},
    },
    oci::{Digest, DigestPrefix, ImageName, Reference, RepositoryName, Selector},
    wire::metadata as wire,
};
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, timeout, timeout_at};
use tracing::info;
use wire::GcMode;

/// Maximum number of entries of a queue that are counted for one answer.
const COUNTED_MAX: usize = 10_000;
/// Longest time for which one request releases objects.
const RELEASE_MAX: Duration = Duration::from_secs(20);
/// Longest wait of `gc run` for a member that is behind with its checkpoints. After that, it reports that more remains.
const BACKLOG_WAIT_MAX: Duration = Duration::from_secs(20);
/// Maximum number of rounds in a dry run, of 1,000 items each.
const ROUNDS: usize = 10;
/// Approximate maximum number of digests in one answer.
const LISTED_MAX: usize = 50_000;

/// The behaviour of an undelete if the tag or manifest is not in the trash, but in its repository.
#[derive(Clone, Copy)]
pub(crate) enum IfPresent {
    /// For a list of references, in which a tag may have brought its manifest back already.
    Succeed,
    /// A manifest that was pushed again may still have tags in the trash. Otherwise the error says why nothing is restored.
    TryAnyway,
}

/// Answers operators' queries and makes their changes.
#[derive(Clone)]
pub(crate) struct Desk {
    registry: Registry,
    metadata: Arc<dyn MetadataStore>,
    /// Request of the operator, for the events of its changes.
    request: Option<RequestInfo>,
    /// Set for a caller who has only the rights that rules give.
    user: Option<Arc<User>>,
    /// Hash of the last list of an adoption that this node has shown to an operator.
    pub(super) shown_list: Arc<parking_lot::Mutex<Option<String>>>,
}

impl Desk {
    /// Desk for this registry.
    pub(crate) fn new(registry: Registry) -> Self {
        Self { metadata: registry.metadata().clone(), registry, request: None, user: None, shown_list: Arc::default() }
    }

    /// Adds the request that the desk will answer.
    pub(crate) fn for_request(self, request: RequestInfo) -> Self {
        Self { request: Some(request), ..self }
    }

    /// The same for a caller without a role.
    pub(super) fn for_user(self, user: Arc<User>) -> Self {
        Self { request: Some(user.request.clone()), user: Some(user), ..self }
    }

    pub(super) fn user(&self) -> Option<&Arc<User>> {
        self.user.as_ref()
    }

    pub(super) fn request(&self) -> Option<RequestInfo> {
        self.request.clone()
    }

    pub(super) fn actor(&self) -> Option<wire::Actor> {
        self.request.as_ref()?.actor.clone()
    }

    /// The sender in a sentence.
    pub(super) fn who(&self) -> String {
        Stamp::new(0, self.actor()).by.unwrap_or_else(|| "an operator".to_owned())
    }

    /// The state with every acknowledged change.
    pub(super) async fn view(&self) -> anyhow::Result<View> {
        self.metadata.catch_up().await?;
        Ok(self.metadata.view()?)
    }

    pub(super) fn listing(&self) -> anyhow::Result<Listing> {
        self.user()
            .map_or(Some(Listing::of_operator()), |user| user.policy.listing(&user.caller))
            .context("the caller may list nothing")
    }

    pub(super) fn registry(&self) -> &Registry {
        &self.registry
    }

    pub(super) async fn change<C: Change>(&self, change: C) -> Result<C::Outcome, metadata::Error> {
        self.metadata.change_with(change, Terms::by(self.request.as_ref())).await
    }

    /// Permission for a repository that must exist.
    pub(super) async fn grant<K: Kind>(&self, repository: &str) -> anyhow::Result<Grant<K>> {
        let name = repository_name(repository)?;
        self.metadata.catch_up().await?;
        names::repository(&self.metadata.view()?, &name)?;
        self.permit(name)
    }

    pub(super) fn permit<K: Kind>(&self, name: RepositoryName) -> anyhow::Result<Grant<K>> {
        let Some(user) = &self.user else { return Ok(Grant::of_operator(name, self.request.clone())) };
        let grant = user.policy.grant(&user.caller, &name).map_err(|denied| Refused(denied.to_string()))?;
        Ok(grant.for_request(user.request.clone()))
    }

    pub(super) fn sees_former_images(&self, name: &RepositoryName) -> bool {
        self.user().is_none_or(|user| user.policy.sees_former_images(&user.caller, name))
    }

    /// The digest of an image that must exist. A few digits can be guessed, so they only find images that the caller may find.
    pub(super) async fn resolve(&self, image: &ImageName) -> anyhow::Result<Digest> {
        let view = self.view().await?;
        match &image.selector {
            Selector::Digest(prefix) if prefix.whole().is_none() && !self.sees_former_images(&image.repository) => {
                names::reachable_image(&view, image, prefix)
            }
            _ => names::image(&view, image),
        }
    }

    /// Status of collection in this node's copy of the state.
    pub(crate) fn collection(&self) -> anyhow::Result<Collection> {
        let view = self.metadata.view()?;
        let (delays, gc) = view.gc()?;
        let (day_bytes, day_bytes_max) = view.breaker()?;
        let cluster = view.cluster()?;
        Ok(Collection {
            mode: mode_name(gc.mode()).to_owned(),
            breaker: gc.breaker,
            since_wall: gc.mode_wall,
            reason: gc.reason,
            mono: cluster.mono,
            day_bytes,
            day_bytes_max,
            suspects: cluster.suspects,
            delays: Delays {
                grace_ms: delays.grace_ms,
                promise_ms: delays.promise_ms,
                delete_ms: delays.delete_ms,
                sweep_ms: delays.sweep_ms,
                untagged_ms: delays.untagged_ms,
            },
            queues: view.queues(COUNTED_MAX)?,
        })
    }

    /// Collects what is due now. A dry run only returns what would be collected.
    pub(crate) async fn collect(&self, collect: Collect) -> anyhow::Result<Collected> {
        self.metadata.catch_up().await?;
        if collect.dry_run {
            return self.would_collect(collect.delete_untagged).await;
        }
        let (_, gc) = self.metadata.view()?.gc()?;
        if gc.mode() != GcMode::On {
            let why = if gc.reason.is_empty() { "no reason given" } else { gc.reason.as_str() };
            bail!(Refused(format!(
                "garbage collection is {} ({why}): nothing was deleted; run `flotillactl gc resume` to resume it",
                match gc.mode() {
                    GcMode::Verify => "in mode verify",
                    mode => mode_name(mode),
                }
            )));
        }
        let mut all = Collected::default();
        while all.blobs.len() + all.manifests.len() < LISTED_MAX {
            if timeout(BACKLOG_WAIT_MAX, backlog_cleared(&*self.metadata)).await.is_err() {
                all.more = true;
                break;
            }

            let round = self.collect_round(collect.delete_untagged).await?;
            all.more = round.more;
            let done = round.links == 0 && round.manifests.is_empty();
            all.blobs.extend(round.blobs);
            all.manifests.extend(round.manifests);
            all.bytes += round.bytes;
            all.links += round.links;
            if done && !round.more {
                break;
            }
        }
        let more_lists;
        (all.lists, all.list_bytes, more_lists) = self.start_deletes().await?;
        all.more |= more_lists;
        let view = self.metadata.view()?;
        all.marked = view.cluster()?.blobs;
        let (_, gc) = view.gc()?;
        all.breaker = gc.breaker.then_some(gc.reason);
        let (blobs, bytes, manifests) = (all.blobs.len(), all.bytes, all.manifests.len());
        info!(blobs, bytes, manifests, "an operator collected {blobs} blobs, {bytes} bytes and {manifests} manifests");
        Ok(all)
    }

    pub(super) async fn would_collect(&self, untagged: bool) -> anyhow::Result<Collected> {
        let view = self.metadata.view()?;
        let looks = view.clone();
        // This reads thousands of records, so it needs a blocking thread.
        let look = move || anyhow::Ok((looks.try_collection(untagged, ROUNDS)?, looks.due_lists()?));
        let (trial, (lists, list_bytes, more_lists)) =
            tokio::task::spawn_blocking(look).await.context("the query failed")??;
        let blobs = view.cluster()?.blobs.saturating_sub(trial.blobs.len() as u64);
        Ok(Collected {
            marked: blobs,
            bytes: trial.blobs.iter().map(|(_, size)| size).sum(),
            blobs: trial.blobs.iter().map(|(digest, _)| digest.to_string()).collect(),
            manifests: trial.manifests.iter().map(|(_, digest)| digest.to_string()).collect(),
            links: trial.links,
            lists,
            list_bytes,
            more: trial.more || more_lists,
            breaker: None,
        })
    }

    /// One step of each kind. Returns only what was really removed: apply may decide differently from the trial.
    async fn collect_round(&self, untagged: bool) -> anyhow::Result<Collected> {
        let trial = self.metadata.view()?.try_collection(untagged, 1)?;
        let limit = u32::try_from(WORK_MAX).unwrap_or(u32::MAX);
        let swept = self.change(wire::SweepManifests { limit, untagged }).await?;
        let collected = crate::gc::collect_links(&*self.metadata, limit).await?;
        let view = self.metadata.view()?;
        let mut round = Collected {
            links: collected.links,
            bytes: collected.bytes,
            more: swept.more || collected.links == u64::from(limit),
            ..Collected::default()
        };
        for (id, digest) in trial.manifests {
            if !view.has_manifest(&id)? {
                round.manifests.push(digest.to_string());
            }
        }
        for (digest, _) in trial.blobs {
            if view.blob_anywhere(&digest)?.is_none() {
                round.blobs.push(digest.to_string());
            }
        }
        Ok(round)
    }

    /// Moves the objects of due segment lists to the queue `deleting`, until no list is due or `RELEASE_MAX` is over. Returns the
    /// number of these lists, their bytes, and true if more lists are still due.
    async fn start_deletes(&self) -> anyhow::Result<(u64, u64, bool)> {
        let (before, bytes_before, _) = self.metadata.view()?.due_lists()?;
        let until = Instant::now() + RELEASE_MAX;
        let mut is_done = false;
        while !is_done && Instant::now() < until && timeout_at(until, backlog_cleared(&*self.metadata)).await.is_ok() {
            is_done = self.change(wire::StartDelete { limit: START_DELETE_MAX }).await?.count == 0;
        }

        let (after, bytes_after, more) = self.metadata.view()?.due_lists()?;
        Ok((before.saturating_sub(after), bytes_before.saturating_sub(bytes_after), more || !is_done))
    }

    /// Sets the mode of collection. Mode `on` also releases what the breaker held back.
    pub(crate) async fn set_mode(&self, mode: &str, reason: &str) -> anyhow::Result<Collection> {
        let modes = [GcMode::On, GcMode::Paused, GcMode::Verify];
        let set = modes.into_iter().find(|known| mode_name(*known) == mode);
        let set = set.ok_or_else(|| Refused("the mode must be `on`, `paused` or `verify`".to_owned()))?;
        let command = wire::SetGcMode { mode: set.into(), reason: reason.to_owned() };
        match self.change(command).await? {
            ModeOutcome::Done(_) => info!("an operator set garbage collection to {mode}: {reason}"),
            ModeOutcome::Unsupported(_) => bail!(Refused("the reason is longer than 1024 bytes".to_owned())),
        }
        self.collection()
    }

    /// Everything that references a digest. Without a repository, `what` may also be an object key, an image, or the beginning of
    /// a digest.
    pub(crate) async fn why(&self, repository: Option<&str>, what: &str) -> anyhow::Result<Why> {
        let mut name = repository.map(repository_name).transpose()?;
        let view = self.view().await?;
        let mut what = what.to_owned();
        let is_limited = self.user.is_some();
        if is_limited && name.is_none() {
            let image: ImageName = names::parse(&what, "image")?;
            what = names::content(&view, &image)?.to_string();
            name = Some(image.repository);
        }
        name.clone().map(|name| self.permit::<Pull>(name)).transpose()?;
        let registry = self.registry.clone();

        let find = move |view: &View| -> anyhow::Result<Why> {
            if let Ok(digest) = what.parse::<Digest>() {
                return Ok(view.why(name.as_ref(), &digest)?);
            }
            if name.is_some() {
                bail!(Refused(format!("{what:?} is not a valid digest")));
            }
            if what.parse::<Key>().is_ok() {
                let object = Some(view.why_object(&what)?);
                return Ok(Why { asked: what, object, ..Why::default() });
            }
            if let Ok(prefix) = what.parse::<DigestPrefix>() {
                let found = prefix.whole().map_or_else(|| names::anywhere(view, &prefix), |digest| Ok(Some(digest)))?;
                let digest =
                    found.ok_or_else(|| Refused(format!("no image or layer has a digest that begins with {what}")))?;
                return Ok(view.why(None, &digest)?);
            }
            let Ok(image) = what.parse::<ImageName>() else {
                bail!(Refused(format!(
                    "{what:?} is neither a digest nor an object key (without the root directory), nor an image like team/app:v1"
                )));
            };
            Ok(view.why(Some(&image.repository), &names::content(view, &image)?)?)
        };
        let why = tokio::task::spawn_blocking(move || with_rules(&view, &registry, find(&view)?))
            .await
            .context("the query failed")??;
        // The store would tell what other repositories have.
        Ok(if is_limited { Why { blob: None, condemned: Vec::new(), ..why } } else { why })
    }

    /// Manifests and tags of a repository that can be undeleted.
    pub(crate) async fn trash(&self, repository: &str) -> anyhow::Result<Deleted> {
        let name = repository_name(repository)?;
        self.metadata.catch_up().await?;
        let view = self.metadata.view()?;
        names::repository(&view, &name)?;
        let trash = tokio::task::spawn_blocking(move || view.trash(&name)).await.context("the query failed")??;
        Ok(trash.ok_or_else(|| Refused(format!("there is no repository {repository}")))?)
    }

    /// Deletes a tag, or a manifest with its tags.
    pub(crate) async fn delete(&self, repository: &str, reference: &str) -> anyhow::Result<()> {
        let selected = names::parse(reference, "tag or digest")?;
        self.delete_image(&self.grant(repository).await?, &selected).await.map_err(refusal)
    }

    /// The delete behind `flotillactl`, the operations, the REST API and the web UI.
    pub(crate) async fn delete_image(&self, grant: &Grant<Delete>, selected: &Selected) -> Result<(), registry::Error> {
        self.registry.delete(grant, selected).await?;
        info!("{} deleted {} of {}", self.who(), selected.reference, grant.repository());
        Ok(())
    }

    /// Restores a deleted tag with its manifest, or a deleted manifest with its tags.
    pub(crate) async fn undelete(&self, repository: &str, reference: &str) -> anyhow::Result<Undeleted> {
        let reference: Reference = names::parse(reference, "tag or digest")?;
        let grant = self.grant(repository).await?;
        self.undelete_image(&grant, &reference.into(), IfPresent::TryAnyway).await.map_err(refusal)
    }

    /// The undelete behind `flotillactl`, the operations, the REST API and the web UI.
    pub(crate) async fn undelete_image(
        &self,
        grant: &Grant<Delete>,
        selected: &Selected,
        if_present: IfPresent,
    ) -> Result<Undeleted, registry::Error> {
        let tags = match (self.registry.undelete(grant, selected).await?, if_present) {
            (Some(tags), _) => tags,
            (None, IfPresent::Succeed) => return Ok(Undeleted { tags: 0 }),
            (None, IfPresent::TryAnyway) => self.registry.restore(grant, &selected.reference).await?,
        };
        info!(tags, "{} undeleted {} of {}", self.who(), selected.reference, grant.repository());
        Ok(Undeleted { tags })
    }
}

fn mode_name(mode: GcMode) -> &'static str {
    match mode {
        GcMode::On => "on",
        GcMode::Paused => "paused",
        GcMode::Verify => "verify",
    }
}

pub(super) fn refusal(error: registry::Error) -> anyhow::Error {
    match error {
        registry::Error::Conflict(reason) | registry::Error::Forbidden(reason) => Refused(reason).into(),
        registry::Error::NameUnknown(name) => Refused(format!("there is no repository {name}")).into(),
        error @ (registry::Error::ManifestUnknown(_)
        | registry::Error::PreconditionFailed
        | registry::Error::Invalid(_)
        | registry::Error::ReadOnly
        | registry::Error::DeletesDisabled
        | registry::Error::Cached(_)) => Refused(error.to_string()).into(),
        registry::Error::Metadata(error) => error.into(),
        error @ registry::Error::MissingWhileDegraded => metadata::Error::NoQuorum(error.to_string()).into(),
        error => error.into(),
    }
}
