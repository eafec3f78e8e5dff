//! The overview of a site: one hash for each repository, and the images in use.

use super::{Depth, MALFORMED, Sites, Visitor, access, are_patterns, names, parse, source_name};
use crate::{
    auth::{Pull, Scan, matches},
    registry::Error,
};
use flotilla_metadata::{
    self as metadata, View,
    state::{holds::Holds, sites::is_home},
};
use flotilla_proto::{
    admin::running::IMAGES_MAX,
    metadata::WORK_MAX,
    wire::{metadata as wire, site},
};
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};

/// A pull counts as use for at least this time, so that a comparison sees it.
const USE_MIN_MS: u64 = 10_000;

/// The references that run here, by repository. The reports of `site` itself do not count.
fn running(view: &View, site: &str) -> Result<BTreeMap<String, BTreeSet<String>>, Error> {
    let mut all = BTreeMap::<_, BTreeSet<_>>::new();
    for (source, _) in view.running_sources()?.iter().filter(|(source, _)| !source.starts_with(&source_name(site, "")))
    {
        for image in view.reported(source)? {
            all.entry(image.repository).or_default().insert(image.reference);
        }
    }
    Ok(all)
}

/// The tags among these references, and the digests that a tag leads to.
fn without_former_images(view: &View, name: &str, references: BTreeSet<String>) -> Result<BTreeSet<String>, Error> {
    let Some(repository) = view.repository(&super::parse(name)?)? else { return Ok(BTreeSet::new()) };
    let mut visible = BTreeSet::new();
    for reference in references {
        if reference.parse().map_or(Ok(true), |digest| view.is_reachable_by_tag(repository.id, &digest))? {
            visible.insert(reference);
        }
    }
    Ok(visible)
}

impl Sites {
    /// Time for which a recorded pull counts as use. Only one pull in each step is recorded.
    pub(super) fn use_ms(&self, view: &View, repository: &str) -> Result<u64, Error> {
        Ok((2 * self.registry.rules(view, repository)?.pull_step_ms()).max(USE_MIN_MS))
    }

    /// Returns the encoded survey.
    pub(super) async fn site_survey(
        &self,
        visitor: Visitor,
        site: String,
        replicated: Option<wire::Replicated>,
        asked: site::GetSurvey,
    ) -> Result<Vec<u8>, Error> {
        if !are_patterns(&asked.repositories) {
            return Err(MALFORMED);
        }
        let store_problem = self.store_problem_as_replica(&visitor, replicated).await?.unwrap_or_default().to_owned();

        let view = self.registry.view().await?;
        let sites = self.clone();
        let read = move || {
            let survey = sites.read_survey(&view, &visitor, &site, &asked)?;
            let encoded = site::Survey { store_problem, ..survey }.encode_to_vec();
            Ok(if Sha256::digest(&encoded)[..] == asked.known { Vec::new() } else { encoded })
        };
        self.registry.threads().in_turn(read).await?
    }

    /// The store of the home is not checked, so that the home can move away from a store that fails.
    async fn store_problem_as_replica(
        &self,
        visitor: &Visitor,
        replicated: Option<wire::Replicated>,
    ) -> Result<Option<&'static str>, Error> {
        let Some(replicated) = replicated else { return Ok(None) };
        let pairing = self.registry.metadata().view()?.pairing(&replicated.pairing)?;
        let Some(pairing) = pairing.filter(|pairing| visitor.may_use(pairing) && !is_home(pairing)) else {
            return Ok(None);
        };

        let depth = if pairing.role() == wire::SiteRole::Asking { Depth::Full } else { Depth::Routine };
        Ok(self.store_problem(depth).await)
    }

    fn read_survey(
        &self,
        view: &View,
        visitor: &Visitor,
        site: &str,
        asked: &site::GetSurvey,
    ) -> Result<site::Survey, Error> {
        let cluster = view.cluster()?;
        let mut survey =
            site::Survey { cluster_id: cluster.store.clone().unwrap_or_default().cluster_id, ..Default::default() };
        if let Some(access) = &asked.access
            && visitor.ensure_admin().is_ok()
        {
            let copy = access::read(view, &access.account)?;
            survey.accounts_hash = names::hash(&copy.accounts);
            survey.access_hash = access::hash(copy);
        }
        let mut running = if asked.silence_ms.is_some() { running(view, site)? } else { BTreeMap::new() };
        let is_meant =
            |name: &str| asked.repositories.iter().any(|pattern| matches(pattern, name)) && visitor.may::<Pull>(name);
        let mut pulled = Vec::new();
        let mut after = None;
        loop {
            let page = view.repository_records("", after.as_deref(), WORK_MAX)?;
            let Some(last) = page.last() else { break };
            after = Some(last.name.clone());
            for repository in page.into_iter().filter(|repository| is_meant(&repository.name)) {
                let mut runs = running.remove(&repository.name).unwrap_or_default();
                let mut pulls = match asked.silence_ms {
                    Some(silence_ms) => self.recent_pulls(view, &cluster, &repository, silence_ms)?,
                    None => BTreeSet::new(),
                };
                // An overwritten image is often still in use.
                if !visitor.sees_former_images(&repository.name) {
                    runs = without_former_images(view, &repository.name, runs)?;
                    pulls = without_former_images(view, &repository.name, pulls)?;
                }
                let wire::Repository {
                    id,
                    name,
                    tags,
                    manifests,
                    links,
                    tag_write,
                    pushed_wall,
                    scan_writes,
                    cached,
                    ..
                } = repository;
                let image =
                    |reference: &String| wire::RunningImage { repository: name.clone(), reference: reference.clone() };
                survey.used.extend(runs.iter().map(image));
                pulled.extend(pulls.difference(&runs).map(image).take(IMAGES_MAX - pulled.len()));
                // New retention rules end the protection of restored tags.
                let rules = self.registry.rules(view, &name)?;
                let mut hash = Sha256::new_with_prefix(&survey.cluster_id).chain_update(id);
                for number in [
                    tags,
                    manifests,
                    // A foreign layer can arrive without a new manifest.
                    links,
                    view.references_foreign_layers()?.into(),
                    tag_write,
                    pushed_wall,
                    scan_writes,
                    cluster.suspects,
                    rules.version(),
                    rules.document_version(),
                    visitor.may::<Scan>(&name).into(),
                ] {
                    hash.update(number.to_be_bytes());
                }
                runs.union(&pulls).for_each(|reference| hash.update(reference));
                if !cached {
                    survey.stamps.push(site::Stamp { repository: name, hash: hash.finalize()[..16].to_vec().into() });
                }
            }
        }
        survey.used.extend(pulled);
        survey.used.truncate(IMAGES_MAX);
        Ok(survey)
    }

    fn recent_pulls(
        &self,
        view: &View,
        cluster: &wire::Cluster,
        repository: &wire::Repository,
        silence_ms: u64,
    ) -> Result<BTreeSet<String>, Error> {
        let mut pulls = BTreeSet::new();
        let window_ms = self.use_ms(view, &repository.name)?.saturating_add(silence_ms);
        if !repository.cached && view.usage(&repository.name)?.pulled_wall.saturating_add(window_ms) < cluster.wall {
            return Ok(pulls);
        }
        let Some(found) = view.repository(&parse(&repository.name)?)? else { return Ok(pulls) };
        let holds = Holds::new(view.tables(), cluster, found.id.as_bytes(), &repository.name);
        for digest in view.manifests(found.id, None, usize::MAX)? {
            let Some(manifest) = view.manifest(found.id, &digest)? else { continue };
            let pulled = holds.last_local_pull(&manifest).map_err(metadata::Error::from)?;
            if pulled >= Some(cluster.mono.saturating_sub(window_ms)) {
                pulls.insert(digest.to_string());
            }
        }
        Ok(pulls)
    }
}
