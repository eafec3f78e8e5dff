//! The findings of one image.

use super::{Browser, Error, repository};
use crate::{
    auth::{Grant, Pull},
    registry::trust::image_state,
};
use flotilla_proto::{
    admin::findings::SearchFindings,
    oci::{Digest, Reference},
    trust::{DetailedFinding, Finding, FindingList, Scan, Severity},
};
use futures_util::future::OptionFuture;
use std::collections::HashMap;

/// Selects findings. The default selects all.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    /// Part of an id or of a package name. Within one image, also of a title.
    pub(crate) text: String,
    pub(crate) least: Option<Severity>,
    pub(crate) is_fixable: bool,
}

impl Filter {
    pub(crate) fn of_search(request: &SearchFindings) -> Self {
        Self { text: request.text.trim().to_owned(), least: request.severity, is_fixable: request.fixable }
    }

    pub(super) fn has_class(&self, finding: &Finding) -> bool {
        Some(finding.severity) >= self.least && (!self.is_fixable || finding.fixed.is_some())
    }
}

impl Browser {
    /// The findings of an image, by package; the package with the worst finding is first.
    pub(crate) async fn findings(
        &self,
        grant: &Grant<Pull>,
        digest: Digest,
        filter: Filter,
    ) -> Result<FindingList, Error> {
        let name = grant.repository().clone();
        let read = self.read(move |view| {
            let id = repository(view, &name)?.id;
            view.manifest(id, &digest)?.ok_or(Error::ManifestUnknown(Reference::Digest(digest)))?;
            let result = view.scan(id, &digest)?.zip(view.findings(id, &digest)?);
            result.ok_or(Error::Invalid("this manifest has no scan result; of an index, ask for each platform"))
        });
        let (record, found) = read.await?;
        let Scan { at, database, counts, findings, unlisted, system } = image_state::describe(&record, &found);
        let trust = self.registry.trust();
        let whole = OptionFuture::from(Digest::from_bytes(&found.report).map(|report| trust.read_report(report))).await;
        let (all, unlisted) = match whole {
            Some(Ok(all)) => (all, 0),
            Some(Err(_)) | None => (findings.into_iter().map(DetailedFinding::from).collect(), unlisted),
        };
        let findings = self.finish(move || by_package(all, &filter)).await?;
        let failure = Some(record.failure).filter(|failure| !failure.is_empty());
        Ok(FindingList {
            repository: grant.repository().to_string(),
            digest: digest.to_string(),
            at,
            database,
            system,
            failure,
            counts,
            findings,
            unlisted,
        })
    }
}

fn by_package(mut all: Vec<DetailedFinding>, filter: &Filter) -> Vec<DetailedFinding> {
    let text = filter.text.to_lowercase();
    all.retain(|DetailedFinding { finding, title, .. }| {
        filter.has_class(finding)
            && [&finding.id, &finding.package].into_iter().chain(title).any(|own| own.to_lowercase().contains(&text))
    });
    let mut ranks = HashMap::new();
    for (rank, DetailedFinding { finding, .. }) in all.iter().enumerate() {
        ranks.entry(finding.package.clone()).or_insert(rank);
    }
    all.sort_by_cached_key(|detailed| (ranks[&detailed.finding.package], detailed.finding.installed.clone()));
    all
}
