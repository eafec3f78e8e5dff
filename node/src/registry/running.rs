//! Reports of the images that run. Only the difference from the last report is written.

use super::{Error, Registry};
use crate::{auth::Scope, metadata::View};
use flotilla_client::words::{count, duration};
use flotilla_proto::{
    admin::running::{Accepted, IMAGES_MAX, Report, SOURCES_MAX},
    metadata::{HOUR_MS, REMOVAL_LEVEL, WORK_MAX},
    oci::{Reference, RepositoryName},
    wire::metadata as wire,
};
use std::collections::HashSet;

/// `silence_ms` of a report that has none.
const SILENCE_MS: u64 = 25 * HOUR_MS;
/// An unchanged report is recorded this many times within its `silence_ms`.
const RECORDS_PER_SILENCE: u64 = 4;
/// Replicated time advances in steps, so a report may look this much older than it is.
const STEP_MS: u64 = 5_000;

type Images = HashSet<wire::RunningImage>;

/// True if the next report is overdue, even if the last ones were not recorded.
pub(crate) fn is_silent(source: &wire::RunningSource, mono: u64) -> bool {
    let unrecorded = source.silence_ms / RECORDS_PER_SILENCE + STEP_MS;
    mono.saturating_sub(source.heard_mono) > source.silence_ms.saturating_add(unrecorded)
}

/// One sentence for each silent source.
pub(crate) fn silent_sources(view: &View) -> Result<Vec<String>, crate::metadata::Error> {
    let mono = view.mono()?;
    let silent = view.running_sources()?.into_iter().filter(|(_, source)| is_silent(source, mono));
    let describe = |(name, source): (String, wire::RunningSource)| {
        format!(
            "{name} has not reported its running images for {}: its last report, with {}, stays in force, but newer images are not protected",
            duration(mono - source.heard_mono),
            count(source.references, "reference")
        )
    };
    Ok(silent.map(describe).collect())
}

/// The name in a reference, and its tag and digest. `None` if it is not valid.
fn split(text: &str) -> Option<(&str, Vec<Reference>)> {
    let text = text.split_once("://").map_or(text, |(_, rest)| rest);
    let (tagged, digest) = text.split_once('@').map_or((text, None), |(tagged, digest)| (tagged, Some(digest)));
    let (name, tag) = match tagged.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')) {
        Some((name, tag)) => (name, Some(tag)),
        None => (tagged, digest.is_none().then_some("latest")),
    };
    let tag = tag.map(|tag| tag.parse().ok().map(Reference::Tag));
    let digest = digest.map(|digest| digest.parse().ok().map(Reference::Digest));
    Some((name, tag.into_iter().chain(digest).collect::<Option<_>>()?))
}

/// A name without its host, by the rule of docker.
fn path_of(name: &str) -> &str {
    name.split_once('/')
        .filter(|(host, _)| host.contains(['.', ':']) || *host == "localhost")
        .map_or(name, |(_, path)| path)
}

fn exists(view: &View, name: &RepositoryName, reference: &Reference) -> Result<bool, Error> {
    let Some(repository) = view.repository(name)? else { return Ok(false) };
    Ok(match reference {
        Reference::Tag(tag) => view.tag(repository.id, tag)?.is_some(),
        Reference::Digest(digest) => view.manifest(repository.id, digest)?.is_some(),
    })
}

impl Registry {
    /// Replaces the report of a source. `by` may report the repositories of `scope`.
    pub(crate) async fn report_running(
        &self,
        source: &str,
        by: &str,
        scope: Scope,
        report: Report,
    ) -> Result<Accepted, Error> {
        if report.images.len() > IMAGES_MAX {
            return Err(Error::Invalid("a report may have at most 50,000 references"));
        }
        let view = self.view().await?;
        let cluster = view.cluster()?;
        let before = view.running_source(source)?;
        let obstacle = match &before {
            _ if cluster.feature_level < REMOVAL_LEVEL => {
                Some("reports need feature level 5: run flotillactl cluster upgrade".to_owned())
            }
            Some(before) => (before.by != by).then(|| {
                format!(
                    "another account reports {source}: choose another name, and then let an operator forget this one"
                )
            }),
            None => (view.running_sources()?.len() >= SOURCES_MAX)
                .then(|| format!("there are {SOURCES_MAX} sources: let an operator forget some")),
        };
        if let Some(obstacle) = obstacle {
            return Err(Error::Conflict(obstacle));
        }
        let before = before.unwrap_or_default();
        let mut change = wire::ReportRunning {
            source: source.to_owned(),
            version: before.version,
            by: Some(by.to_owned()),
            silence_ms: report.silence_ms.unwrap_or(SILENCE_MS),
            ..Default::default()
        };
        let registry = self.clone();
        let compare = tokio::task::spawn_blocking(move || {
            let (images, mut accepted) = registry.resolve(&view, &scope, &report.images)?;
            let last = Images::from_iter(view.reported(&change.source)?);
            change.added.extend(images.difference(&last).cloned());
            change.removed.extend(last.difference(&images).cloned());
            accepted.changed = images != last || change.version == 0;
            Ok::<_, Error>((change, accepted))
        });
        let (change, accepted) = compare.await.map_err(|error| Error::Internal(error.to_string()))??;
        let is_recent = cluster.mono.saturating_sub(before.heard_mono) <= before.silence_ms / RECORDS_PER_SILENCE;
        if accepted.changed || !is_recent || change.silence_ms != before.silence_ms {
            self.write_report(change).await?;
        }
        Ok(accepted)
    }

    /// Removes a source with its report. Returns false if there is none of this name.
    pub(crate) async fn forget_source(&self, source: &str) -> Result<bool, Error> {
        let view = self.view().await?;
        let Some(wire::RunningSource { version, .. }) = view.running_source(source)? else { return Ok(false) };
        let removed = view.reported(source)?;
        drop(view);
        self.write_report(wire::ReportRunning { source: source.to_owned(), version, removed, ..Default::default() })
            .await?;
        Ok(true)
    }

    /// Writes a change in steps. Additions come first, so that an interruption leaves nothing without protection.
    async fn write_report(&self, change: wire::ReportRunning) -> Result<(), Error> {
        let wire::ReportRunning { source, mut version, by, silence_ms, added, removed } = change;
        let mut additions = added.into_iter();
        let mut removals = removed.into_iter();
        loop {
            let added: Vec<_> = additions.by_ref().take(WORK_MAX).collect();
            let removed = removals.by_ref().take(WORK_MAX - added.len()).collect();
            let step =
                wire::ReportRunning { source: source.clone(), version, by: by.clone(), silence_ms, added, removed };
            if self.change(step).await?.count == 0 {
                return Err(Error::Conflict(format!(
                    "another report of {source} has arrived meanwhile: each reporter needs a name of its own"
                )));
            }
            if additions.len() + removals.len() == 0 {
                return Ok(());
            }
            version += 1;
        }
    }

    /// The tags and digests that references may mean here. Hosts are not compared, because a registry has many names.
    fn resolve(&self, view: &View, scope: &Scope, texts: &[String]) -> Result<(Images, Accepted), Error> {
        let mut images = Images::new();
        let mut accepted = Accepted::default();
        for text in texts {
            let (name, references) = split(text).unwrap_or_default();
            let path = self.stored_name(path_of(name));
            // The cache has the host in its names, and a folder may look like a host.
            let whole = match self.stored_name(name) {
                Some(whole) => view.repository(&whole)?.map(|_| whole),
                None => None,
            };
            let mut is_here = false;
            for name in path.iter().chain(&whole).filter(|name| scope.contains(name.as_str())) {
                for reference in &references {
                    is_here = is_here || exists(view, name, reference)?;
                    images
                        .insert(wire::RunningImage { repository: name.to_string(), reference: reference.to_string() });
                }
            }
            accepted.protected += u64::from(is_here);
            accepted.unknown += u64::from(!is_here);
        }
        Ok((images, accepted))
    }

    fn stored_name(&self, name: &str) -> Option<RepositoryName> {
        let name = name.parse().ok()?;
        self.0.settings.upstreams.as_ref().and_then(|upstreams| upstreams.cached_as(&name)).or(Some(name))
    }
}
