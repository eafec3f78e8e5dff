//! Requests about what is kept: rollbacks, retention and usage.

use super::{Desk, desk::refusal, names};
use crate::{
    auth::Right,
    registry::Registry,
    retention::{patterns, runs_in},
};
use anyhow::{Context as _, Result, bail};
use bytes::Bytes;
use flotilla_metadata::{View, clock, state::paths};
use flotilla_proto::{
    admin::{
        Refused, Why,
        retention::{Retention, Rollback, Run, Undone, Usage, Used},
    },
    browse::Time,
    oci::Reference,
    wire::metadata::{self as wire, restore_within_quotas::Restore},
};
use std::collections::BTreeMap;
use tracing::info;

/// Number of repositories that are read at a time.
const PAGE: usize = 1_000;
/// Maximum number of parts of a namespace in an answer.
const PARTS_MAX: usize = 10_000;

impl Desk {
    /// Points a tag to an earlier target.
    pub(crate) async fn rollback(&self, Rollback { repository, tag, from, to }: Rollback) -> Result<()> {
        let (tag, from, to) =
            (names::parse(&tag, "tag")?, names::parse(&from, "digest")?, names::parse(&to, "digest")?);
        self.registry().move_tag(&self.grant(&repository).await?, &tag, from, to).await.map_err(refusal)?;
        info!("{} moved {repository}:{tag} back to {to}", self.who());
        Ok(())
    }

    /// State and runs of retention.
    pub(crate) async fn retention(&self) -> Result<Retention> {
        let view = self.view().await?;
        let (rules, cluster, mut runs) = (self.registry().policy_rules(&view)?, view.cluster()?, Vec::new());
        let owned = self.user().map(|user| user.policy.scope_of(&user.caller, Right::Own));
        let sees = |name: &str| {
            owned.as_ref().is_none_or(|scope| {
                !name.is_empty() && scope.as_ref().is_some_and(|scope| scope.contains_all(&format!("{name}/")))
            })
        };
        let in_documents: u64 =
            view.namespaces()?.iter().filter(|(name, _)| sees(name)).map(|(_, record)| record.retention_rules).sum();
        for (run, wire::Run { policy_version: version, began_wall, tags, images, undone, namespace, .. }) in
            view.runs()?
        {
            let is_hidden = self.user().is_some() && !view.is_run_of_present_namespace(run, &namespace)?;
            if is_hidden || !sees(&namespace) {
                continue;
            }
            let namespace = Some(namespace).filter(|name| !name.is_empty());
            let left = view.run_kept_until(run)?.map(|until| until.saturating_sub(cluster.mono));
            let until = left.map(|left| Time(clock::wall_ms().saturating_add(left)));
            runs.push(Run { run, version, namespace, began: Time(began_wall), tags, images, undone, until });
        }
        let read_only = self
            .registry()
            .settings()
            .read_only
            .then_some("retention waits while the leader is read-only, as this node is");
        Ok(Retention {
            rules: rules.retention_rules() + usize::try_from(in_documents)?,
            waits: rules.obstacle(&cluster).or(read_only).map(str::to_owned),
            runs,
        })
    }

    /// Restores what a run has removed. It can be repeated.
    pub(crate) async fn undo(&self, run: u64) -> Result<Undone> {
        let view = self.view().await?;
        let Some(record) = view.run(run)? else {
            bail!(Refused(format!("there is no run {run}; `flotillactl retention status` lists them")));
        };
        if view.run_kept_until(run)?.is_none() && !record.undone {
            bail!(Refused(format!("the trash has nothing of run {run} any more")));
        }
        let folder = format!("{}/", record.namespace);
        drop(view);

        let mut after = Bytes::new();
        loop {
            let needs = self.needs_of_undo(run, &folder).await?;
            let is_first_step = after.is_empty();
            after = match self.change_within_quotas(needs, wire::UndoRun { run, after }, Restore::UndoRun).await {
                Ok(undone) => undone.next,
                Err(error) if is_first_step && error.is::<Refused>() => return Err(error),
                Err(error) => return Err(error.context("the run is not undone completely; repeat the command")),
            };
            if after.is_empty() {
                break;
            }
        }
        let view = self.registry().metadata().view()?;
        let record = view.run(run)?.unwrap_or(record);
        let rules = self.registry().rules(&view, &folder)?;
        let goes_on = rules.version() == record.policy_version
            && rules.document_version() == record.document_version
            && rules.obstacle(&view.cluster()?).is_none();
        info!(tags = record.restored, "{} undid run {run} of retention", self.who());
        let left = (record.tags + record.untagged).saturating_sub(record.restored + record.restored_untagged);
        Ok(Undone { tags: record.restored, untagged: record.restored_untagged, left, goes_on })
    }

    /// The room that this caller needs for all that is left of a run in the trash.
    async fn needs_of_undo(&self, run: u64, folder: &str) -> Result<Vec<wire::QuotaNeed>> {
        if self.user().is_none() {
            return Ok(Vec::new());
        }
        let view = self.registry().metadata().view()?;
        let growth =
            tokio::task::spawn_blocking(move || view.growth_by_undo(run)).await.context("the query failed")??;
        self.quota_needs(folder, &growth)
    }

    /// Warnings about patterns of repositories, for the rights of a robot.
    pub(super) async fn check_patterns(&self, repositories: Vec<String>) -> Result<Vec<String>> {
        let scope = self.listing()?.scope();
        let view = self.view().await?;
        let check = move || patterns::of_permissions(&view, &repositories, &|name| scope.contains(name));
        Ok(tokio::task::spawn_blocking(check).await.context("the query failed")??)
    }

    /// Usage of a namespace, or of all if `path` is empty.
    pub(crate) async fn usage(&self, path: String) -> Result<Usage> {
        let path = path.trim_end_matches('/').to_owned();
        if !path.is_empty() {
            names::repository_name(&path)?;
        }
        let view = self.view().await?;
        let registry = self.registry().clone();
        tokio::task::spawn_blocking(move || usage(&view, &registry, &path)).await.context("the query failed")?
    }
}

/// Adds up the counters of the repositories in a namespace.
fn usage(view: &View, registry: &Registry, path: &str) -> Result<Usage> {
    let rules = registry.rules(view, &format!("{path}/"))?;
    let is_inside = |name: &str| path.is_empty() || paths(name).any(|above| above == path);
    let empty = |path: &str| Used { path: path.to_owned(), quota: rules.quota(path), ..Used::default() };
    let quotas = rules.quotas().keys().filter(|name| *name != path && is_inside(name));
    let mut parts: BTreeMap<_, _> = quotas.map(|name| (name.clone(), empty(name))).collect();
    let untagged = view.untagged_bytes(path, usize::MAX)?;
    let (mut total, mut more, mut after) = (empty(path), false, None);
    loop {
        let page = view.repository_records(path, after.as_deref(), PAGE)?;
        let Some(last) = page.last() else { break };
        after = Some(last.name.clone());
        for repository in page.iter().filter(|repository| is_inside(&repository.name)) {
            let own = view.usage(&repository.name)?;
            let add = |used: &mut Used| {
                used.untagged_bytes += untagged.get(&repository.name).unwrap_or(&0);
                let time = |wall: u64| (wall > 0).then_some(Time(wall));
                (used.bytes, used.repositories, used.tags) =
                    (used.bytes + own.own_bytes, used.repositories + 1, used.tags + repository.tags);
                (used.pushed, used.pulled) =
                    (used.pushed.max(time(repository.pushed_wall)), used.pulled.max(time(own.pulled_wall)));
            };
            add(&mut total);
            for (depth, below) in paths(&repository.name).filter(|below| below.len() > path.len()).enumerate() {
                if depth == 0 && !parts.contains_key(below) {
                    more |= parts.len() >= PARTS_MAX;
                    parts.extend((!more).then(|| (below.to_owned(), empty(below))));
                }
                parts.get_mut(below).into_iter().for_each(add);
            }
        }
    }
    if total.repositories == 0 && total.quota.is_none() && parts.is_empty() && !path.is_empty() {
        bail!(Refused(format!("there is no repository in {path}; `flotillactl usage` shows all namespaces")));
    }
    if path.is_empty() {
        for (path, part) in &mut parts {
            part.quota = registry.rules(view, &format!("{path}/"))?.quota(path);
        }
    }
    Ok(Usage { total, parts: parts.into_values().collect(), more, counting: !view.has_usage()? })
}

/// Adds what the rules say about each tag, and what else keeps the manifest.
pub(super) fn with_rules(view: &View, registry: &Registry, mut why: Why) -> Result<Why> {
    for place in why.places.iter_mut().filter(|place| !place.deleted) {
        let Some((manifest, repository)) = place.manifest.as_mut().zip(view.repository(&place.repository.parse()?)?)
        else {
            continue;
        };
        let tags: Vec<_> = manifest.tags.iter().map(|holder| holder.tag.as_str()).collect();
        let rules = registry.rules(view, &place.repository)?;
        let mut kept = rules.kept(view, (&place.repository, &repository), &tags)?;
        manifest.tags.iter_mut().for_each(|holder| holder.kept = kept.remove(&holder.tag).map(|kept| kept.reason));
        let digest = why.asked.parse()?;
        manifest.runs = runs_in(view, &place.repository.parse()?, &Reference::Digest(digest))?;
        manifest.kept = rules.kept_untagged(view, (&place.repository, &repository), &digest)?.map(|kept| kept.reason);
    }
    Ok(why)
}
