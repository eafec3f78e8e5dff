//! What the trust rules of a policy or a namespace would do to the present images, for their plans.

use super::prelude::*;
use crate::{
    auth::plan::DocumentPlan,
    trust::{self, InForce},
    warning::Warning,
};
use flotilla_metadata::{View, query::Order};
use flotilla_proto::{metadata::HOUR_MS, oci::Digest, wire::metadata as wire};

/// Length of an exception from which a plan warns.
const LONG_MS: u64 = 366 * 24 * HOUR_MS;

/// Number of newly blocked digests that a plan looks for, and of repositories for each.
const DIGESTS_MAX: usize = 20;
const FALLBACK: &str = "but containerd falls back to the upstream when a mirror denies a pull: see \"No way around the cache\" in docs/pull-through.md";

/// Adds what the trust rules in a document do to the present images. Without a namespace, it is the policy.
pub(in crate::admin) async fn with_trust(
    context: &Context,
    mut plan: DocumentPlan,
    namespace: Option<&str>,
    document: Option<wire::Policy>,
) -> Result<DocumentPlan> {
    let Some(document) = document else { return Ok(plan) };
    let next = document.trust.clone().unwrap_or_default();
    let folder = namespace.map(|name| format!("{name}/")).unwrap_or_default();
    let present = context.registry().trust().rules(&context.metadata().view()?, "")?;
    let in_force = match namespace {
        Some(name) => present.with(name, document),
        None => InForce::of_policy(document),
    };
    plan.blocks = context.registry().trust().forecast_blocks(&folder, &in_force).await?;
    let view = context.metadata().view()?;
    let now = view.cluster()?;
    let mut warnings: Vec<String> = Vec::new();
    for (number, rule) in (1..).zip(&next.rules) {
        let is_named = |name: &str| trust::names(&rule.repositories, name);
        let is_cached = |name: &str| {
            is_named(name) && name.parse().is_ok_and(|name| context.registry().check_local(&name).is_err())
        };
        // A pattern may name an upstream of which nothing is cached yet.
        let names_cache =
            rule.repositories.iter().any(|pattern| is_cached(&pattern.replace("**", "a/a").replace('*', "a")))
                || !view.list_repositories(Order::Name, &folder, &[], 1, &is_cached)?.is_empty();
        if names_cache && !rule.warns {
            warnings.push(format!("trust rule {number} names cached repositories, {FALLBACK}"));
        }
        let flaw = if view.list_repositories(Order::Name, &folder, &[], 1, &is_named)?.is_empty() {
            "matches no existing repository"
        } else if rule.severity.is_some() && now.scanning.is_none() {
            "needs a scanner, and none has run yet: see flotillactl scan"
        } else if !rule.signed_by.is_empty() && names_cache {
            "names cached repositories, where a signature counts only while it is cached"
        } else {
            continue;
        };
        warnings.push(format!("trust rule {number} {flaw}"));
    }
    let has_upstreams = context.registry().settings().upstreams.as_ref().is_some_and(|names| !names.is_empty());
    if namespace.is_none() && !next.blocked.is_empty() && has_upstreams {
        warnings.push(format!("`blocked` also applies to cached repositories, {FALLBACK}"));
    }
    let present = context.registry().trust().rules(&view, &folder)?;
    let added = next.blocked.iter().filter(|blocked| !present.sets().any(|(_, set)| set.blocked.contains(blocked)));
    for digest in added.filter_map(|blocked| Digest::from_bytes(&blocked.digest)).take(DIGESTS_MAX) {
        warnings.extend(block_warning(&view, &folder, &next, digest)?);
    }
    for (number, exception) in (1..).zip(&next.exceptions) {
        match exception.until_wall.saturating_sub(now.wall) {
            0 => warnings.push(format!("exception {number} has expired")),
            LONG_MS.. => warnings.push(format!("exception {number} lasts for more than a year")),
            _ => {}
        }
    }
    plan.warnings.extend(warnings.into_iter().map(Warning::Other));
    Ok(plan)
}

/// The warning about a blocked digest that may be a typo, or that stands for others.
fn block_warning(view: &View, folder: &str, rules: &wire::TrustRules, digest: Digest) -> Result<Option<String>> {
    for name in
        view.repositories_with(&crate::admin::names::parse(&digest.to_string(), "digest")?, DIGESTS_MAX, &|name| {
            name.starts_with(folder)
        })?
    {
        let Some(repository) = view.repository(&name)? else { continue };
        let Some(manifest) = view.manifest(repository.id, &digest)? else { continue };
        let is_listed = |child| rules.blocked.iter().any(|blocked| blocked.digest == child);
        return Ok((!manifest.children.iter().all(is_listed)).then(|| {
            format!("a blocked index stops its platforms only until it is deleted: also list those of `flotillactl inspect {name}@{digest}`")
        }));
    }
    Ok(Some(format!("no repository has a manifest with the blocked digest {digest}")))
}
