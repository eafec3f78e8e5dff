//! The cluster as the target of a pass, and the worker that runs the passes.

use super::{
    guard::write_guard,
    pass::Pass,
    target::{Change, Item, Refusal, Target},
};
use crate::{
    registry::{Registry, foreign_layers, new_id, put_command},
    storage::marker::ensure_ours,
};
use anyhow::{Context as _, Result, bail, ensure};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::workers::{Report, Worker, pace::backlog_cleared};
use flotilla_blobstore::{BlobStore, Key};
use flotilla_metadata::View;
use flotilla_proto::{
    admin::adoption::Kind,
    metadata::{HOUR_MS, changes::AdoptOutcome},
    oci::{Algorithm, Digest, RepositoryName, Tag},
    wire::metadata as wire,
};
use std::{
    collections::{HashMap, HashSet},
    sync::Arc,
    time::Duration,
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use uuid::Uuid;
use wire::{AdoptObstacle, adopt_item, update_adoption::Step};

/// Maximum number of findings that the state keeps. The log has all.
const FINDINGS_MAX: usize = 1_000;

/// Worker that runs a pass when one is wanted.
pub(crate) struct Adopter {
    registry: Registry,
    store: Arc<dyn BlobStore>,
    leads: Arc<dyn Fn() -> bool + Send + Sync>,
    /// Number of the running pass.
    pass: u64,
}

impl Adopter {
    /// Time between two looks at the state.
    pub(crate) const INTERVAL: Duration = Duration::from_millis(250);

    /// `leads` is true while this node is the leader.
    pub(crate) fn new(
        registry: Registry,
        store: Arc<dyn BlobStore>,
        leads: Arc<dyn Fn() -> bool + Send + Sync>,
    ) -> Self {
        Self { registry, store, leads, pass: 0 }
    }

    fn view(&self) -> Result<View> {
        Ok(self.registry.metadata().view()?)
    }

    async fn report(&self, report: wire::AdoptionReport) -> Result<()> {
        ensure!((self.leads)(), "another node is the leader now, and repeats the pass");
        let step = Some(Step::Report(wire::AdoptionReport { pass: self.pass, ..report }));
        self.registry.metadata().change(wire::UpdateAdoption { step }).await?;
        Ok(())
    }

    /// Gives the blobs keys of ours. Returns the upload session that has these keys: if they are never recorded, the sweep finds
    /// them.
    async fn link(&self, repository: &str, segments: Vec<&mut wire::Segment>) -> Result<Bytes> {
        let (id, store) = (Uuid::new_v4(), self.view()?.cluster()?.store.context("the store has no identity yet")?);
        let (session_id, repository) = (Bytes::copy_from_slice(id.as_bytes()), repository.to_owned());
        let algorithm = Algorithm::Sha256 as u32;
        let open = wire::OpenSession {
            session_id: session_id.clone(),
            repository,
            algorithm,
            idle_ms: HOUR_MS,
            hard_ms: HOUR_MS,
        };
        let (hour, mut pairs) = (self.registry.metadata().change(open).await?.hour, Vec::new());
        for (n, segment) in (0..).zip(segments) {
            let key = Key::new(&store.cluster_id, &store.incarnation, hour, &id.simple().to_string(), "adopted", n)?;
            pairs.push((std::mem::replace(&mut segment.key, key.to_string()).parse()?, key));
        }
        self.store.link(pairs).await?;
        Ok(session_id)
    }

    /// The items as those of a command. Each new blob comes with the first one that needs it.
    fn encode(&self, items: &[Item]) -> Result<Vec<wire::AdoptItem>> {
        let (view, mut seen, mut encoded) = (self.view()?, HashSet::new(), Vec::new());

        for Item { repository, link, at_wall, change } in items {
            let (name, mut blobs) = (repository.as_str(), Vec::new());
            let (change, tag) = match change {
                Change::Manifest(found) => {
                    for (digest, length) in &found.blobs {
                        if let Some(length) = length.filter(|_| seen.insert(*digest))
                            && view.blob_anywhere(digest)?.is_none()
                        {
                            let segment =
                                wire::Segment { key: Key::old_blob(digest).to_string(), length, ..Default::default() };
                            let segment = (length > 0).then_some(segment);
                            blobs.push(wire::AdoptBlob {
                                digest: digest.to_bytes().into(),
                                segment_list: new_id(),
                                segment,
                            });
                        }
                    }
                    let put = wire::PutManifest {
                        blobs: found.blobs.iter().map(|(digest, _)| digest.to_bytes().into()).collect(),
                        allow_missing_children: true,
                        foreign_layers: foreign_layers(&found.manifest, view.cluster()?.feature_level),
                        ..put_command(repository, found.digest, &found.manifest, found.body.clone())
                    };
                    (adopt_item::Change::Manifest(Box::new(put)), None)
                }
                Change::Tag(tag, digest) => (
                    adopt_item::Change::Tag(wire::AdoptTag { name: tag.to_string(), digest: digest.to_bytes().into() }),
                    Some(tag),
                ),
                Change::GoneTag(tag) => (adopt_item::Change::GoneTag(tag.to_string()), Some(tag)),
                Change::GoneManifest(digest) => (adopt_item::Change::GoneManifest(digest.to_bytes().into()), None),
            };
            let rules = self.registry.rules(&view, name)?;
            let free =
                tag.map(Tag::to_string).into_iter().filter(|tag| rules.immutable(&view, name, tag).is_none()).collect();
            let guard = Some(wire::Guard { free, quotas: rules.quotas_of(name), ..rules.guard() });
            let (link, at_wall, repository) = (link.clone(), *at_wall, name.to_owned());
            encoded.push(wire::AdoptItem { link, at_wall, repository, guard, blobs, change: Some(change) });
        }
        Ok(encoded)
    }
}

fn explain(obstacle: AdoptObstacle, change: &Change) -> Result<Refusal> {
    // A commit cannot lose what the old tree does not have.
    let is_gone = matches!(change, Change::GoneTag(_) | Change::GoneManifest(_));
    let (text, kind) = match obstacle {
        AdoptObstacle::ChangedHere if is_gone => {
            ("it is gone there, but was changed here, and stays as it is", Kind::Note)
        }
        AdoptObstacle::Immutable if is_gone => ("it is gone there, but is immutable here, and stays", Kind::Note),
        AdoptObstacle::Runs => ("it is gone there, but stays here while it runs", Kind::Note),
        AdoptObstacle::Listed => ("it is gone there, but stays here, because an index lists it", Kind::Note),
        AdoptObstacle::ChangedHere => ("it was changed on both sides", Kind::Conflict),
        AdoptObstacle::Immutable => ("it was moved there, but is immutable here", Kind::Conflict),
        AdoptObstacle::Quota => ("it does not fit into the quota of its namespace", Kind::Left),
        AdoptObstacle::OutdatedGuard => bail!("the policy has changed during the pass"),
        AdoptObstacle::NoBlob => (
            "one of its blobs is marked as damaged here, or was just collected: repeat the pass later, or push it to Flotilla",
            Kind::Left,
        ),
        AdoptObstacle::NoManifest => ("its manifest was not adopted", Kind::Left),
        AdoptObstacle::Invalid => ("it has too many references", Kind::Left),
    };
    match change {
        Change::Tag(_, digest) => Ok((format!("{text}; registry:2 has {digest}"), kind)),
        _ => Ok((text.to_owned(), kind)),
    }
}

#[async_trait]
impl Target for Adopter {
    fn is_cached(&self, repository: &RepositoryName) -> bool {
        self.registry.check_local(repository).is_err()
    }

    fn has_blob(&self, digest: &Digest) -> Result<bool> {
        Ok(self.view()?.blob_anywhere(digest)?.is_some())
    }

    fn has_manifest(&self, repository: &RepositoryName, digest: &Digest) -> Result<bool> {
        Ok(self.view()?.serves_manifest(repository, digest)?)
    }

    fn tag(&self, repository: &RepositoryName, tag: &Tag) -> Result<Option<Digest>> {
        Ok(self.view()?.served_tag(repository, tag)?)
    }

    fn adopted(&self, link: &str) -> Result<Option<Digest>> {
        Ok(self.view()?.adopted(link)?)
    }

    fn adopted_between(&self, after: &str, before: Option<&str>, limit: usize) -> Result<Vec<String>> {
        Ok(self.view()?.adopted_between(after, before, limit)?)
    }

    async fn take(&self, items: &[Item]) -> Result<HashMap<usize, Refusal>> {
        backlog_cleared(&**self.registry.metadata()).await;

        let (mut encoded, mut session_id) = (self.encode(items)?, Bytes::new());
        let segments: Vec<_> =
            encoded.iter_mut().flat_map(|item| &mut item.blobs).flat_map(|blob| &mut blob.segment).collect();
        if let Some(first) = items.first().filter(|_| self.store.links() && !segments.is_empty()) {
            session_id = self.link(first.repository.as_str(), segments).await?;
        }
        let AdoptOutcome::Adopted(adopted) =
            self.registry.metadata().change(wire::Adopt { items: encoded, session_id }).await?
        else {
            bail!("the cluster has refused a step of the pass");
        };
        let refusal = |refusal: wire::AdoptRefusal| {
            let position = refusal.item as usize;
            let item = items.get(position).context("the cluster has refused an unknown item")?;
            Ok((position, explain(refusal.obstacle(), &item.change)?))
        };
        adopted.refusals.into_iter().map(refusal).collect()
    }

    async fn progress(&self, report: wire::AdoptionReport) -> Result<()> {
        self.report(report).await
    }
}

#[async_trait]
impl Worker for Adopter {
    const NAME: &'static str = "adoption";

    async fn pass(&mut self, stop: &CancellationToken) -> Result<Report> {
        let wanted =
            |view: View| anyhow::Ok(view.cluster()?.adoption.filter(|adoption| adoption.wanted > adoption.done));
        if wanted(self.view()?)?.is_none() {
            return Ok(Report::default());
        }
        // A new leader must know all that the last one has adopted.
        self.registry.metadata().catch_up().await?;
        let Some(adoption) = wanted(self.view()?)? else { return Ok(Report::default()) };
        self.pass = adoption.wanted;
        info!("pass {} over the data of registry:2 begins", self.pass);
        let run = async {
            ensure_ours(&**self.registry.metadata(), &*self.store).await?;
            // Before the first old key is recorded. After a failure, the worker of the guard retries and reports it.
            if !self.store.links()
                && let Err(error) = write_guard(&*self.store).await
            {
                warn!("{error:#}");
            }
            Pass::new(&*self.store, self, FINDINGS_MAX).run(adoption.deletes).await
        };
        match stop.run_until_cancelled(run).await {
            None => Ok(Report::default()),
            Some(Ok(report)) => {
                let wire::AdoptionReport { tags, manifests, changed, left, .. } = report;
                self.report(wire::AdoptionReport { finished: true, ..report }).await?;
                info!(
                    changed,
                    left, "pass {} has ended: {tags} tags and {manifests} manifests, {left} left behind", self.pass
                );
                Ok(Report { done: changed, more: false })
            }
            Some(Err(error)) => {
                // The first error says more than one of this report.
                _ = self.report(wire::AdoptionReport { problem: format!("{error:#}"), ..Default::default() }).await;
                Err(error)
            }
        }
    }
}
