//! The trust rules for operators: in the plan of a policy, and as metrics.

use super::Desk;
use crate::{
    auth::plan::DocumentPlan,
    registry::Registry,
    trust::{self, InForce},
    warning::Warning,
};
use flotilla_metadata::{View, query::Order};
use flotilla_proto::{metadata::HOUR_MS, oci::Digest, wire::metadata as wire};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use std::fmt;

/// Length of an exception from which a plan warns.
const LONG_MS: u64 = 366 * 24 * HOUR_MS;

/// Number of newly blocked digests that a plan looks for, and of repositories for each.
const DIGESTS_MAX: usize = 20;
const FALLBACK: &str = "but containerd falls back to the upstream when a mirror denies a pull: see \"No way around the cache\" in docs/pull-through.md";

/// The gauges about scanners.
pub(crate) struct ScannerMetrics(pub Registry);

impl Desk {
    /// Adds what the trust rules in a document do to the present images. Without a namespace, it is the policy.
    pub(crate) async fn with_trust(
        &self,
        mut plan: DocumentPlan,
        namespace: Option<&str>,
        document: Option<wire::Policy>,
    ) -> anyhow::Result<DocumentPlan> {
        let Some(document) = document else { return Ok(plan) };
        let next = document.trust.clone().unwrap_or_default();
        let folder = namespace.map(|name| format!("{name}/")).unwrap_or_default();
        let present = self.registry().trust().rules(&self.registry().metadata().view()?, "")?;
        let in_force = match namespace {
            Some(name) => present.with(name, document),
            None => InForce::of_policy(document),
        };
        plan.blocks = self.registry().trust().forecast_blocks(&folder, &in_force).await?;
        let view = self.registry().metadata().view()?;
        let now = view.cluster()?;
        let mut warnings: Vec<String> = Vec::new();
        for (number, rule) in (1..).zip(&next.rules) {
            let is_named = |name: &str| trust::names(&rule.repositories, name);
            let is_cached = |name: &str| {
                is_named(name) && name.parse().is_ok_and(|name| self.registry().check_local(&name).is_err())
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
        let has_upstreams = self.registry().settings().upstreams.as_ref().is_some_and(|names| !names.is_empty());
        if namespace.is_none() && !next.blocked.is_empty() && has_upstreams {
            warnings.push(format!("`blocked` also applies to cached repositories, {FALLBACK}"));
        }
        let present = self.registry().trust().rules(&view, &folder)?;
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
}

/// The warning about a blocked digest that may be a typo, or that stands for others.
fn block_warning(
    view: &View,
    folder: &str,
    rules: &wire::TrustRules,
    digest: Digest,
) -> anyhow::Result<Option<String>> {
    for name in view.repositories_with(&digest.to_string().parse()?, DIGESTS_MAX, &|name| name.starts_with(folder))? {
        let Some(repository) = view.repository(&name)? else { continue };
        let Some(manifest) = view.manifest(repository.id, &digest)? else { continue };
        let is_listed = |child| rules.blocked.iter().any(|blocked| blocked.digest == child);
        return Ok((!manifest.children.iter().all(is_listed)).then(|| {
            format!("a blocked index stops its platforms only until it is deleted: also list those of `flotillactl inspect {name}@{digest}`")
        }));
    }
    Ok(Some(format!("no repository has a manifest with the blocked digest {digest}")))
}

impl fmt::Debug for ScannerMetrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("scanners")
    }
}

impl Collector for ScannerMetrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let read = self.0.metadata().view().and_then(|view| {
            let cluster = view.cluster()?;
            let age = cluster.scanning.map(|scanning| cluster.wall.saturating_sub(scanning.database_wall));
            Ok(trust::silence(&view, &self.0.trust().rules(&view, "")?.policy)?
                .map(|silence| (silence, age.unwrap_or(0))))
        });
        let (silence, age) = read.ok().flatten().unwrap_or_default();
        for (name, help, ms) in [
            (
                "flotilla_trust_scanner_silence_seconds",
                "Time since a vulnerability scanner was last active, or 0 if no trust rule requires one",
                silence,
            ),
            (
                "flotilla_trust_database_age_seconds",
                "Age of the vulnerability database of the last active scanner, or 0 if no trust rule requires a \
                 scanner",
                age,
            ),
        ] {
            ConstGauge::new(ms / 1_000).encode(encoder.encode_descriptor(name, help, None, MetricType::Gauge)?)?;
        }
        Ok(())
    }
}
