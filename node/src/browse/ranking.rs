//! The search for vulnerabilities in all images.
//!
//! Each page is a whole search, because a ranking needs all images. `search` walks the manifests in steps, and sorts the images of
//! each step by their reports, which many of them share. The findings of a report come from `registry::report_cache`, from the summary
//! in the state if that is enough, or else from the store. `tally` counts the matches, and keeps the rows of the page.

mod search;
mod tally;
mod text;

use super::{Browser, Error, index_of, named};
use crate::{
    auth::{Grant, Listing, Scope},
    trust::findings::describe,
};
use flotilla_metadata::View;
use flotilla_proto::{
    admin::findings::{Ranking, SearchFindings},
    browse::Holder,
    oci::Digest,
    trust::{Case, Finding},
};
use futures_util::{StreamExt as _, TryStreamExt as _, future::join_all, stream};
use search::{ReportRead, Search};
use std::time::Duration;
use tally::ImageRow;
use tokio::time::{Instant, timeout_at};

/// Time after which a search reads no more reports from the store.
const READING_LIMIT: Duration = Duration::from_secs(15);
/// Number of reports that one search reads at once, and of images whose state it computes at once.
const PARALLEL: usize = 16;

impl Browser {
    /// Searches the images that `listing` shows.
    pub(crate) async fn rank(&self, listing: &Listing, request: &SearchFindings) -> Result<Ranking, Error> {
        self.rank_until(Instant::now() + READING_LIMIT, listing.scope(), listing, request).await
    }

    /// The same within `scope`. It reads reports from the store only until `deadline`.
    pub(super) async fn rank_until(
        &self,
        deadline: Instant,
        scope: Scope,
        listing: &Listing,
        request: &SearchFindings,
    ) -> Result<Ranking, Error> {
        let mut search = Search::new(self.registry.clone(), scope, listing.clone(), request)?;

        // Each step gives up its thread, so that other pages need not wait for a long search.
        while !search.is_done() {
            let reads = search.missing_reports().take(PARALLEL).map(|report| self.read_before(report, deadline));
            let reports = join_all(reads).await;
            search = self.read(move |view| search.step(view, reports)).await?;
        }

        let listing = listing.clone();
        let describe_rows = move |view: &View| {
            let (ranking, rows) = search.finish();
            let cases: Result<Vec<Case>, Error> = rows.iter().map(|row| case(view, &listing, row)).collect();
            Ok((ranking, rows.into_iter().zip(cases?)))
        };
        let (mut ranking, rows) = self.read(describe_rows).await?;
        let cases = stream::iter(rows).map(|(row, case)| self.with_state(row, case));
        ranking.images = cases.buffered(PARALLEL).try_collect().await?;
        Ok(ranking)
    }

    async fn read_before(&self, report: Digest, deadline: Instant) -> (Digest, ReportRead) {
        if Instant::now() >= deadline {
            return (report, ReportRead::Late);
        }
        let read = match timeout_at(deadline, self.registry.trust().read_report(report)).await {
            Ok(Ok(findings)) => ReportRead::Whole(findings),
            Ok(Err(_)) => ReportRead::Failed,
            Err(_) => ReportRead::Late,
        };
        (report, read)
    }

    async fn with_state(&self, ImageRow { image, .. }: ImageRow, case: Case) -> Result<Case, Error> {
        // The walk has checked that the caller may pull there.
        let grant = Grant::of_operator(image.repository, None);
        match self.registry.trust().image_state(&grant, image.digest, case.holder.image.tag.as_deref()).await {
            Ok(state) => Ok(Case { state: Some(state), ..case }),
            // The repository was deleted during the search.
            Err(Error::NameUnknown(_)) => Ok(Case { state: Some(Default::default()), ..case }),
            Err(error) => Err(error),
        }
    }
}

/// A row with the tags of its image, and the time at which its finding was first seen there.
fn case(view: &View, listing: &Listing, ImageRow { image, finding }: &ImageRow) -> Result<Case, Error> {
    let holder = Holder {
        repository: image.repository.to_string(),
        image: named(view, image.repository_id, &image.digest)?,
        index: index_of(view, image.repository_id, &image.digest, listing.sees_former_images(&image.repository))?,
    };

    let summary = view.findings(image.repository_id, &image.digest)?.unwrap_or_default();
    let listed = summary.worst.iter().find(|listed| listed.id == finding.id && listed.package == finding.package);
    let seen = listed.and_then(|listed| describe(listed).seen);
    Ok(Case { holder, finding: Finding { seen, ..finding.clone() }, state: None })
}
