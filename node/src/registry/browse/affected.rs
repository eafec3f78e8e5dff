//! The findings of one image, and the images that have findings.

use super::{Browser, Error, index_of, named, repository};
use crate::{
    auth::{Grant, Listing, Pull, Scope},
    keeping::runs_in,
    metadata::View,
    registry::{
        Registry, image_state,
        walk::{Place, Walk},
    },
    trust::{
        findings::describe,
        report::{has_term, search_names, term},
    },
};
use bytes::Bytes;
use flotilla_proto::{
    browse::Holder,
    oci::{Digest, Reference},
    trust::{Affected, Case, DetailedFinding, Finding, FindingList, Scan, Severity},
};
use futures_util::future::{OptionFuture, join_all, try_join_all};
use std::collections::{BTreeSet, HashMap};

/// Number of images in a page, and of the manifests among which it looks for them.
const IMAGES_MAX: usize = 100;
const EXAMINED_MAX: usize = 50_000;
/// Start of a cursor within the running images. No name has it.
const AMONG_RUNNING: &str = "!";

/// Selects findings. The default selects all.
#[derive(Clone, Debug, Default)]
pub(crate) struct Filter {
    /// A whole id or package name. Within one image, any part of these or of the title.
    pub(crate) text: String,
    pub(crate) least: Option<Severity>,
    pub(crate) is_fixable: bool,
}

impl Filter {
    fn has_class(&self, finding: &Finding) -> bool {
        Some(finding.severity) >= self.least && (!self.is_fixable || finding.fixed.is_some())
    }

    fn selects(&self, finding: &Finding) -> bool {
        let has_name = search_names(finding).iter().any(|name| name.eq_ignore_ascii_case(&self.text));
        self.has_class(finding) && (self.text.is_empty() || has_name)
    }
}

/// The place of the worst selected finding of an image.
enum Hit {
    Summary(Finding),
    /// It is likely to be in the report with this digest.
    Report(Digest),
}

/// One page of a search, as far as the state can answer it.
struct Search {
    registry: Registry,
    filter: Filter,
    /// False for each report that lacks the text.
    has_text: HashMap<Bytes, bool>,
    hits: Vec<(Place, Holder, Hit)>,
    page: Affected,
}

impl Browser {
    /// Images whose last scan has the finding or the package `id`: running ones first, and then by repository. A page may be short
    /// although more follow.
    pub async fn affected(&self, listing: &Listing, id: String, cursor: String) -> Result<Affected, Error> {
        self.overview(listing, String::new(), Filter { text: id, ..Filter::default() }, cursor).await
    }

    /// The same for a filter, within a repository and its folder. An empty `namespace` means all.
    pub(crate) async fn overview(
        &self,
        listing: &Listing,
        namespace: String,
        filter: Filter,
        cursor: String,
    ) -> Result<Affected, Error> {
        let scope = listing.scope();

        let search = Search {
            registry: self.registry.clone(),
            filter,
            has_text: HashMap::new(),
            hits: Vec::new(),
            page: Affected::default(),
        };
        self.read(move |view| search.run(view, &scope, &namespace, &cursor)).await?.finish().await
    }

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
        let whole =
            OptionFuture::from(Digest::from_bytes(&found.report).map(|report| self.registry.read_report(report))).await;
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

impl Search {
    fn run(mut self, view: &View, scope: &Scope, namespace: &str, cursor: &str) -> Result<Self, Error> {
        let walks = match cursor.strip_prefix(AMONG_RUNNING).or(cursor.is_empty().then_some("")) {
            Some(cursor) => vec![(true, cursor), (false, "")],
            None => vec![(false, cursor)],
        };
        let mut examined = 0;
        for (takes_running, cursor) in walks {
            let is_wanted = |name: &str| {
                let is_inside = namespace.is_empty()
                    || name.strip_prefix(namespace).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'));
                is_inside && scope.contains(name) && (!takes_running || view.has_running(name).unwrap_or(true))
            };
            let mut walk = Walk::new(cursor, is_wanted)?;
            while let Some(place) = walk.next(view)? {
                self.examine(view, place, takes_running)?;
                examined += 1;
                if self.hits.len() == IMAGES_MAX || examined == EXAMINED_MAX {
                    self.page.next =
                        Some(format!("{}{}", if takes_running { AMONG_RUNNING } else { "" }, walk.cursor()));
                    return Ok(self);
                }
            }
        }
        Ok(self)
    }

    /// Both walks may meet an image, so only the second one counts.
    fn examine(&mut self, view: &View, (name, id, digest): Place, takes_running: bool) -> Result<(), Error> {
        let Some(stored) = view.stored_findings(id, &digest)? else {
            let is_image = |body: Bytes| self.registry.known_as_runnable(digest, &body) == Some(true);
            self.page.unscanned += u64::from(!takes_running && view.manifest_body(id, &digest)?.is_some_and(is_image));
            return Ok(());
        };
        if !self.may_have_text(view, &stored.report)? {
            return Ok(());
        }
        let worst = view.findings(id, &digest)?.unwrap_or_default().worst;
        let (listed, counted): (Vec<_>, Vec<_>) = worst.iter().partition(|finding| finding.more == 0);
        let hit = match (
            listed.into_iter().map(describe).find(|finding| self.filter.selects(finding)),
            Digest::from_bytes(&stored.report),
        ) {
            (Some(finding), _) => Hit::Summary(finding),
            _ if !counted.into_iter().any(|class| self.filter.has_class(&describe(class))) => return Ok(()),
            (None, Some(report)) => Hit::Report(report),
            (None, None) => {
                self.page.uncertain += u64::from(!takes_running);
                return Ok(());
            }
        };
        if runs_in(view, &name, &Reference::Digest(digest))?.is_empty() != takes_running {
            let holder = Holder {
                repository: name.to_string(),
                image: named(view, id, &digest)?,
                index: index_of(view, id, &digest)?,
            };
            self.hits.push(((name, id, digest), holder, hit));
        }
        Ok(())
    }

    fn may_have_text(&mut self, view: &View, report: &Bytes) -> Result<bool, Error> {
        if let Some(known) = self.has_text.get(report) {
            return Ok(*known);
        }
        let has_text = self.filter.text.is_empty()
            || view.report_terms(report)?.is_none_or(|terms| has_term(&terms, term(&self.filter.text)));
        self.has_text.insert(report.clone(), has_text);
        Ok(has_text)
    }

    /// Confirms the hits in reports, and adds the states of the images.
    async fn finish(self) -> Result<Affected, Error> {
        let Self { ref registry, ref filter, hits, mut page, .. } = self;
        let reports: BTreeSet<Digest> = hits
            .iter()
            .filter_map(|(.., hit)| if let Hit::Report(report) = hit { Some(*report) } else { None })
            .collect();
        let read = |report: Digest| async move {
            let all = registry.read_report(report).await.ok()?;
            Some((report, all.into_iter().map(|detailed| detailed.finding).find(|finding| filter.selects(finding))))
        };
        let confirmed: HashMap<_, _> = join_all(reports.into_iter().map(read)).await.into_iter().flatten().collect();
        let mut cases = Vec::new();
        for ((name, _, digest), holder, hit) in hits {
            let finding = match hit {
                Hit::Summary(finding) => Some(finding),
                Hit::Report(report) => {
                    page.uncertain += u64::from(!confirmed.contains_key(&report));
                    confirmed.get(&report).cloned().flatten()
                }
            };
            cases.extend(finding.map(|finding| async move {
                // The walk has checked that the caller may pull there.
                let state =
                    registry.image_state(&Grant::of_operator(name, None), digest, holder.image.tag.as_deref()).await?;
                Ok::<_, Error>(Case { holder, finding, state: Some(state) })
            }));
        }
        Ok(Affected { images: try_join_all(cases).await?, ..page })
    }
}
