//! The part of the overview about findings, and about blocked images that run.

use super::{
    Browser, Error,
    reported::{ReportedImage, reported_images},
};
use crate::{
    auth::{Grant, Listing, Scope},
    registry::Registry,
};
use flotilla_metadata::{View, clock};
use flotilla_proto::{
    admin::{
        findings::{Ranking, SearchFindings},
        overview::{BlockedImage, Security},
    },
    browse::Time,
    oci::{Digest, Reference, RepositoryName},
    trust::Admission,
};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::{Instant, timeout_at};

/// Number of blocked images that are listed.
const LISTED_MAX: usize = 20;
/// Longest time for judging the running images.
const LIMIT: Duration = Duration::from_secs(3);

/// Images, each with a name under which it was reported.
type RunningImages = BTreeMap<(RepositoryName, Digest), String>;

impl Browser {
    /// The caller must be allowed to see all images in `scope`.
    pub(crate) async fn security(&self, scope: Scope) -> Result<Security, Error> {
        let mut security = Security { counted: Time(clock::wall_ms()), ..Security::default() };
        let has_scanner = self.registry.metadata().view()?.cluster()?.scanning.is_some();
        if has_scanner {
            // The totals need only the worst finding of each image, which the state has. So the time for reading reports
            // is up at once; the walk over the images does not depend on it.
            let request = SearchFindings { limit: Some(1), ..Default::default() };
            let Ranking { totals, mut coverage, .. } =
                self.rank_until(Instant::now(), scope.clone(), &Listing::of_operator(), &request).await?;
            coverage.pending = 0;
            coverage.is_limited_by_rights = false;
            security.findings = totals;
            security.coverage = Some(coverage);
        }

        let registry = self.registry.clone();
        let running = self.read(move |view| running_under_rules(&registry, view, &scope)).await?;
        let deadline = Instant::now() + LIMIT;
        for ((repository, digest), image) in running {
            if Instant::now() >= deadline || security.blocked_running.len() == LISTED_MAX {
                security.may_have_more_blocked = true;
                break;
            }
            let grant = Grant::of_operator(repository, None);
            match timeout_at(deadline, self.registry.trust().image_state(&grant, digest, None)).await {
                Ok(Ok(state)) if state.pull == Admission::Blocked => {
                    let reason = state.reason.unwrap_or_default();
                    security.blocked_running.push(BlockedImage { image, reason, runs: state.runs });
                }
                Ok(Ok(state)) if state.pull != Admission::Unknown => {}
                _ => security.may_have_more_blocked = true,
            }
        }
        Ok(security)
    }
}

/// The running images in `scope` that a trust rule could block.
fn running_under_rules(registry: &Registry, view: &View, scope: &Scope) -> Result<RunningImages, Error> {
    let mut images = RunningImages::new();
    for ReportedImage { repository, reference, digest } in reported_images(view, |name| scope.contains(name))? {
        let Some(digest) = digest else { continue };
        if registry.trust().rules(view, repository.as_str())?.guards(repository.as_str()) {
            let separator = if matches!(reference, Reference::Tag(_)) { ':' } else { '@' };
            let shown = format!("{repository}{separator}{reference}");
            images.insert((repository, digest), shown);
        }
    }
    Ok(images)
}
