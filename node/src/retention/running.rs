//! Reports of the images that run. A report is stored by the names of its images, and only its difference from the last
//! one is written.
//!
//! A reported digest is restored in other repositories only if it is missing from the reported one. A restored tag
//! stays until the retention rules change. The warning about a silent source can be late by a quarter of
//! `--silent-after`.

use crate::{
    auth::{Grant, Scope},
    registry::{Error, Registry, missed::image_name},
};
use flotilla_base::config::DOCKER_HUB;
use flotilla_client::words::{count, duration};
use flotilla_metadata::{View, state::keys::Table};
use flotilla_proto::{
    admin::Refused,
    admin::running::{Accepted, IMAGES_MAX, Report, SOURCES_MAX},
    metadata::{HOUR_MS, WORK_MAX},
    oci::{Digest, Reference, RepositoryName},
    wire::metadata as wire,
};
use std::collections::HashSet;
use tracing::warn;

/// `silence_ms` of a report that has none.
const SILENCE_MS: u64 = 25 * HOUR_MS;
/// An unchanged report is recorded this many times within its `silence_ms`.
const RECORDS_PER_SILENCE: u64 = 4;
/// Replicated time advances in steps, so a report may look this much older than it is.
const STEP_MS: u64 = 5_000;

/// Number of references that one report restores, and of those that it names as deleted.
const TRASHED_MAX: usize = 100;
/// Number of the references without a match that an answer names, and the characters of each.
const UNMATCHED_MAX: usize = 1_000;
const REFERENCE_CHARS_MAX: usize = 512;
/// Number of repositories in which a digest is looked for, and of the records that such copies can add to one report.
const COPIES_MAX: usize = 1_000;
const RECORDS_MAX: usize = 4 * IMAGES_MAX;

type Images = HashSet<wire::RunningImage>;

/// The meaning of the references of a report in this registry.
#[derive(Default)]
struct Resolved {
    images: Images,
    accepted: Accepted,
    /// Images that retention or collection has moved to the trash.
    removed: Vec<(RepositoryName, Reference)>,
    /// Images that people have deleted.
    deleted: Vec<(RepositoryName, Reference)>,
}

impl Resolved {
    /// Returns true if the registry has the content, or will restore it.
    fn add(&mut self, view: &View, name: &RepositoryName, reference: &Reference) -> Result<bool, Error> {
        let is_new =
            self.images.insert(wire::RunningImage { repository: name.to_string(), reference: reference.to_string() });
        if view.has_image(name, reference)? {
            return Ok(true);
        }
        let Some(removed) = view.removed(name, reference)? else { return Ok(false) };
        let returns = removed.is_automatic() && !view.has_deleted_target(name, reference)?;
        let list = if returns { &mut self.removed } else { &mut self.deleted };
        list.extend((is_new && list.len() < TRASHED_MAX).then(|| (name.clone(), reference.clone())));
        Ok(returns)
    }

    /// Adds a digest in each repository of the scope that has it in `table`. Returns true if that protects any.
    fn add_copies(&mut self, view: &View, scope: &Scope, digest: Digest, table: Table) -> Result<bool, Error> {
        let mut is_here = false;
        for (name, _) in view.located(table, &digest, COPIES_MAX)? {
            if self.images.len() < RECORDS_MAX
                && scope.contains(&name)
                && let Ok(name) = name.parse()
            {
                // Nothing says that a copy that somebody has deleted is the one that runs.
                let reference = Reference::Digest(digest);
                if view.removed(&name, &reference)?.is_none_or(|removed| removed.is_automatic()) {
                    is_here |= self.add(view, &name, &reference)?;
                }
            }
        }
        Ok(is_here)
    }
}

/// True if the next report is overdue, even if the last ones were not recorded.
pub(crate) fn is_silent(source: &wire::RunningSource, mono: u64) -> bool {
    let unrecorded = source.silence_ms / RECORDS_PER_SILENCE + STEP_MS;
    mono.saturating_sub(source.heard_mono) > source.silence_ms.saturating_add(unrecorded)
}

/// One sentence for each silent source.
pub(crate) fn silent_sources(view: &View) -> Result<Vec<String>, flotilla_metadata::Error> {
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

/// Takes the reports of Kubernetes clusters, other sites and scripts.
pub(crate) struct RunningImages<'a> {
    registry: &'a Registry,
}

impl<'a> RunningImages<'a> {
    pub(crate) fn of(registry: &'a Registry) -> Self {
        Self { registry }
    }

    /// Replaces the report of a source. `by` may report the repositories of `scope`.
    pub(crate) async fn report(&self, source: &str, by: &str, scope: Scope, report: Report) -> Result<Accepted, Error> {
        if report.images.len() > IMAGES_MAX {
            return Err(Error::Invalid("a report may have at most 50,000 references"));
        }
        let view = self.registry.view().await?;
        let cluster = view.cluster()?;
        let before = view.running_source(source)?;
        let obstacle = match &before {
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
        let registry = self.registry.clone();
        let compare = tokio::task::spawn_blocking(move || {
            let mut resolved = RunningImages::of(&registry).resolve(&view, &scope, &report.images)?;
            let last = Images::from_iter(view.reported(&change.source)?);
            change.added.extend(resolved.images.difference(&last).cloned());
            change.removed.extend(last.difference(&resolved.images).cloned());
            resolved.accepted.changed = resolved.images != last || change.version == 0;
            Ok::<_, Error>((change, resolved))
        });
        let (change, resolved) = compare.await.map_err(|error| Error::Internal(error.to_string()))??;
        let is_recent = cluster.mono.saturating_sub(before.heard_mono) <= before.silence_ms / RECORDS_PER_SILENCE;
        if resolved.accepted.changed || !is_recent || change.silence_ms != before.silence_ms {
            self.write_report(change).await?;
        }
        self.restore_running(source, by, resolved).await
    }

    /// Restores what was removed only because its report came late. The delete of a person stands, but is a problem.
    async fn restore_running(&self, source: &str, by: &str, resolved: Resolved) -> Result<Accepted, Error> {
        let Resolved { mut accepted, removed, mut deleted, .. } = resolved;
        let actor = Some(wire::Actor { kind: wire::ActorKind::User.into(), name: by.to_owned() });
        let request = wire::RequestInfo { actor, ..Default::default() };
        for (name, reference) in removed {
            let grant = Grant::of_operator(name.clone(), Some(request.clone()));
            match self.registry.undelete(&grant, &reference.clone().into()).await {
                Ok(_) => {
                    let image = image_name(&name, &reference);
                    warn!("{image} is restored from the trash, because it runs in {source}");
                    accepted.restored.push(image);
                }
                Err(Error::Conflict(_) | Error::NameUnknown(_) | Error::Refused(Refused::NotFound(_))) => {
                    deleted.push((name, reference))
                }
                Err(error) => return Err(error),
            }
        }
        for (name, reference) in deleted {
            self.registry.misses().remember(&name, &reference, format!("{source} runs a removed image"));
            accepted.deleted.push(image_name(&name, &reference));
        }
        Ok(accepted)
    }

    /// Replaces the report of another site, which has its pulls, too. So an image that a person has deleted is no problem.
    pub(crate) async fn report_site(&self, source: String, by: &str, images: Images) -> Result<(), Error> {
        let view = self.registry.view().await?;
        let before = match view.running_source(&source)? {
            Some(before) if before.by == by => before,
            Some(_) => {
                return Err(Error::Conflict(format!(
                    "another account reports {source}: run flotillactl running forget {source} there"
                )));
            }
            None if images.is_empty() => return Ok(()),
            // The other half is for the accounts with the right `report`.
            None if view.running_sources()?.len() >= SOURCES_MAX / 2 => {
                return Err(Error::Conflict("there are too many sources of running images".to_owned()));
            }
            None => wire::RunningSource::default(),
        };
        // A site that uses nothing needs no record, and is not missed.
        let reporter = (!images.is_empty()).then(|| by.to_owned());
        let mut change = wire::ReportRunning {
            source: source.clone(),
            version: before.version,
            by: reporter,
            silence_ms: SILENCE_MS,
            ..Default::default()
        };
        let is_due = view.mono()?.saturating_sub(before.heard_mono) > SILENCE_MS / RECORDS_PER_SILENCE;
        let compare = move || {
            let last = Images::from_iter(view.reported(&change.source)?);
            change.added.extend(images.difference(&last).cloned());
            change.removed.extend(last.difference(&images).cloned());
            let mut resolved = Resolved::default();
            for image in &change.added {
                if let Some((name, reference)) = image.repository.parse().ok().zip(image.reference.parse().ok()) {
                    resolved.add(&view, &name, &reference)?;
                }
            }
            resolved.deleted.clear();
            Ok::<_, Error>((change, resolved))
        };
        let (change, resolved) = self.registry.threads().in_turn(compare).await??;
        if is_due || !change.added.is_empty() || !change.removed.is_empty() {
            self.write_report(change).await?;
        }
        self.restore_running(&source, by, resolved).await.map(drop)
    }

    /// Removes a source with its report. Returns false if there is none of this name.
    pub(crate) async fn forget_source(&self, source: &str) -> Result<bool, Error> {
        let view = self.registry.view().await?;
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
            if self.registry.change(step).await?.count == 0 {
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

    fn resolve(&self, view: &View, scope: &Scope, texts: &[String]) -> Result<Resolved, Error> {
        let mut resolved = Resolved::default();
        for text in texts {
            let (written, references) = split(text).unwrap_or_default();
            let mut is_here = false;
            for name in self.meanings(view, written)?.iter().filter(|name| scope.contains(name.as_str())) {
                for reference in &references {
                    is_here |= resolved.add(view, name, reference)?;
                }
            }

            // A pod keeps the original name of an image that a mirror has served under another one.
            if let Some(&Reference::Digest(digest)) = references.last() {
                if !is_here {
                    is_here = resolved.add_copies(view, scope, digest, Table::Trash)?;
                }
                is_here |= resolved.add_copies(view, scope, digest, Table::Manifest)?;
            }

            if !is_here && resolved.accepted.unmatched.len() < UNMATCHED_MAX {
                resolved.accepted.unmatched.push(text.chars().take(REFERENCE_CHARS_MAX).collect());
            }
            resolved.accepted.protected += u64::from(is_here);
            resolved.accepted.unknown += u64::from(!is_here);
        }
        Ok(resolved)
    }

    /// The repositories that a name may mean here. Hosts are not compared, because a registry has many names.
    fn meanings(&self, view: &View, written: &str) -> Result<Vec<RepositoryName>, Error> {
        let cached = |name: &str| self.registry.settings().upstreams.as_ref()?.cached_as(&name.parse().ok()?);
        let path = path_of(written);
        let mut names = Vec::from_iter(cached(path).or_else(|| path.parse().ok()));
        names.extend(view.renamed(path)?);
        // Engines that use the cache as a mirror name the upstream, and docker leaves out its own.
        if path == written {
            let full = if path.contains('/') { path.to_owned() } else { format!("library/{path}") };
            names.extend(cached(&format!("docker.io/{full}")).into_iter().chain(cached(&full)));
        } else {
            names.extend(cached(&written.replace(':', "_")));
            // A folder may look like a host.
            if let Ok(whole) = written.parse()
                && view.repository(&whole)?.is_some()
            {
                names.push(whole);
            }
        }

        // Engines ask a mirror for `library/nginx` when they run `nginx`.
        let host = written.strip_suffix(path).unwrap_or_default().trim_end_matches('/');
        let is_official = !path.contains('/') && (matches!(host, "" | "docker.io") || DOCKER_HUB.contains(&host));
        if is_official
            && let Ok(copy) = format!("library/{path}").parse()
            && view.repository(&copy)?.is_some()
        {
            names.push(copy);
        }
        Ok(names)
    }
}
