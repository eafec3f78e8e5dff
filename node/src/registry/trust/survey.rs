//! Walks that judge all images: for the plan of a policy, and for the events about blocks.

use super::{TrustService, gate::YOUNG_MS};
use crate::{
    auth::Grant,
    registry::{
        Error,
        walk::{Place, Walk},
    },
    trust::InForce,
};
use flotilla_metadata::ByNamespace;
use flotilla_proto::{
    trust::{Blocks, Outcome},
    wire::metadata as wire,
};
use std::time::Duration;
use tokio::{task::yield_now, time::Instant};
use tracing::debug;

/// Longest time for a plan or a step.
const LIMIT: Duration = Duration::from_secs(10);
/// Number of images that a plan names.
const LISTED_MAX: usize = 1_000;
/// Number of manifests in one step of [`TrustService::announce_blocks`].
const STEP: usize = 500;

impl TrustService {
    /// The images that `next` blocks and the present rules do not; `None` if the rules are the same. `folder` has the namespace whose
    /// document is in `next`, or is empty for a policy.
    pub(crate) async fn forecast_blocks(&self, folder: &str, next: &InForce) -> Result<Option<Blocks>, Error> {
        if *self.rules(&self.registry.metadata().view()?, folder)? == *next {
            return Ok(None);
        }
        let documents = ByNamespace::default();
        let with_document = |name: &str| -> Result<_, Error> {
            if !folder.is_empty() {
                return Ok(None);
            }
            let view = self.registry.metadata().view()?;
            Ok(documents.get(&view, &view.cluster()?, name, |name, _, document| Ok(next.with(name, document)))?)
        };
        let is_guarded =
            |name: &str| with_document(name).map_or(true, |both| both.as_deref().unwrap_or(next).guards(name));
        let mut walk = Walk::new(folder, |name| name.starts_with(folder) && is_guarded(name))?;
        let mut blocks = Blocks::default();
        let mut has_gaps = false;
        let deadline = Instant::now() + LIMIT;
        while Instant::now() < deadline {
            yield_now().await;
            let Some(place) = walk.next(&self.registry.metadata().view()?)? else {
                return Ok(Some(Blocks { is_complete: !has_gaps, ..blocks }));
            };
            let present = self.rules(&self.registry.metadata().view()?, place.0.as_str())?;
            let both = with_document(place.0.as_str())?;
            // An operator must be able to change the policy while the store is away.
            let block = self.block(both.as_deref().unwrap_or(next), &place).await;
            has_gaps |= block.is_err();
            if let Ok(Some(reason)) = block
                && !matches!(self.block(&present, &place).await, Ok(Some(_)))
            {
                let (name, id, digest) = place;
                let tag = self
                    .registry
                    .metadata()
                    .view()?
                    .tags_of(id, &digest, None, 1)?
                    .pop()
                    .map(|tag| format!(":{tag}"))
                    .unwrap_or_default();
                blocks
                    .listed
                    .extend((blocks.listed.len() < LISTED_MAX).then(|| format!("{name}{tag}@{digest} by {reason}")));
                blocks.count += 1;
            }
        }
        Ok(Some(blocks))
    }

    /// Stores an event for each of the next images that has become blocked, and moves the cursor. Returns the number of changes.
    /// One walk finds every cause: a scan, a policy, a deleted signature, or the end of a period.
    pub(crate) async fn announce_blocks(&self, cursor: &mut String) -> Result<u64, Error> {
        let now = self.registry.metadata().view()?.cluster()?;

        let mut walk = Walk::new(cursor, |_| true)?;
        let mut changes = 0;
        let deadline = Instant::now() + LIMIT;
        for _ in (0..STEP).take_while(|_| Instant::now() < deadline) {
            yield_now().await;
            let view = self.registry.metadata().view()?;
            let Some(place) = walk.next(&view)? else {
                cursor.clear();
                break;
            };
            let (name, id, digest) = &place;
            let is_announced = view.is_block_announced(*id, digest)?;
            let is_young = view.manifest(*id, digest)?.is_some_and(|record| now.wall < record.created_wall + YOUNG_MS);
            let rules = self.rules(&view, name.as_str())?;
            drop(view);
            // It is no news that a young image still lacks its scan or its signature.
            let lenient = is_young.then(|| rules.for_young_images());
            match self.block(lenient.as_ref().unwrap_or(&rules), &place).await {
                Ok(reason) if reason.is_some() != is_announced => {
                    let note = wire::RecordBlock {
                        repository_id: id.as_bytes().to_vec().into(),
                        digest: digest.to_bytes().into(),
                        reason: reason.unwrap_or_default(),
                    };
                    changes += self.registry.change(note).await?.count;
                }
                Ok(_) => {}
                Err(error) => {
                    debug!("{name}@{digest} cannot be judged before the next walk: {error}")
                }
            }
            *cursor = walk.cursor();
        }
        Ok(changes)
    }

    /// The first rule that blocks a manifest, with its reason.
    async fn block(&self, rules: &InForce, (name, id, digest): &Place) -> Result<Option<String>, Error> {
        let Some(body) = self.registry.metadata().view()?.manifest_body(*id, digest)? else { return Ok(None) };
        let verdicts = self.rulings(rules, &Grant::of_operator(name.clone(), None), *digest, &body).await?;
        let Some(verdict) = verdicts.into_iter().find(|verdict| verdict.ruling.outcome == Outcome::Blocks) else {
            return Ok(None);
        };
        verdict.error.map_or(Ok(Some(format!("{}: {}", verdict.ruling.source(), verdict.ruling.reason))), Err)
    }
}
