//! The rules of the policy about the images that may be pulled. This module only computes: `findings` summarizes and judges scans,
//! `report` prepares them for the store, and `signatures` and `keyless` verify what cosign writes.
//! `registry::trust` reads what they need, and decides.

pub(crate) mod findings;
mod in_force;
pub(crate) mod keyless;
pub(crate) mod report;
pub(crate) mod signatures;

pub(crate) use flotilla_proto::oci::content::is_runnable as is_image;
pub(crate) use in_force::InForce;

use flotilla_client::words::duration;
use flotilla_metadata::{Error, View};
use flotilla_proto::{pattern::matches, wire::metadata as wire};

/// Silence after which no scanner counts as running. It is longer than a scan may take by default.
const SILENCE_MAX_MS: u64 = 15 * 60 * 1_000;

/// True if one of the patterns means the repository.
pub(crate) fn names(patterns: &[String], repository: &str) -> bool {
    patterns.iter().any(|pattern| matches(pattern, repository))
}

/// True if a keyless signer has `repository` or `ref`.
pub(crate) fn names_a_source(rules: &wire::TrustRules) -> bool {
    let mut signers = rules.keys.iter().flat_map(|key| &key.keyless);
    signers.any(|signer| !signer.source_repository.is_empty() || !signer.source_ref.is_empty())
}

/// Time for which no scanner was heard, in milliseconds; `None` if no rule needs one.
pub(crate) fn silence(view: &View, rules: &wire::TrustRules) -> Result<Option<u64>, Error> {
    let cluster = view.cluster()?;
    let applied = || cluster.retention.map_or(0, |retention| retention.applied_mono);
    let since = cluster.scanning.map_or_else(applied, |scanning| scanning.heard_mono);
    Ok(rules.rules.iter().any(|rule| rule.severity.is_some()).then(|| cluster.mono.saturating_sub(since)))
}

/// The problem for the status of the cluster, while there is one.
pub(crate) fn problem(view: &View, rules: &wire::TrustRules) -> Option<String> {
    let silence = silence(view, rules).ok()?.filter(|ms| *ms > SILENCE_MAX_MS)?;
    Some(format!(
        "trust rules need a scanner, but none has been active for {}: run flotillactl scan",
        duration(silence)
    ))
}
