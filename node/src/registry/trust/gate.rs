//! Decides whether a pull is blocked: [`TrustService::objection`]. Every request for the body of a manifest passes it, through
//! `http::trust`. All views get their verdicts from the same function, [`TrustService::rulings`].
//!
//! It reads the local state, which the caller has refreshed by its read of the manifest. The verdict is computed each time, so
//! none has to be revoked.

use super::{
    TrustService,
    signers::{Evidence, with_indexes},
};
use crate::{
    auth::{Grant, Pull},
    registry::Error,
    trust::{self, InForce, findings, names, signatures::Signers},
};
use bytes::Bytes;
use flotilla_client::text::visible;
use flotilla_metadata::{self as metadata, ByNamespace, View, query::RepositoryId};
use flotilla_proto::{
    oci::{Digest, RepositoryName},
    time::rfc3339,
    trust::{Coverage, Outcome, Ruling, System},
    wire::metadata as wire,
};
use parking_lot::RwLock;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

/// Longest wait of a pull for the first result, and the time between two looks.
const SCAN_WAIT: Duration = Duration::from_secs(20);
const POLL: Duration = Duration::from_millis(100);
/// Age of an image from which no pull waits. Otherwise an absent scanner would slow all pulls down.
pub(super) const YOUNG_MS: u64 = 5 * 60 * 1_000;

/// The rules that a node has read last.
#[derive(Default)]
pub(super) struct Latest {
    /// With the version of the policy.
    policy: RwLock<(u64, Arc<InForce>)>,
    namespaces: ByNamespace<InForce>,
}

/// A rule that an image does not pass.
#[derive(Debug)]
pub(crate) struct Objection {
    /// Its verdict. The outcome is that for callers who are not exempt.
    pub ruling: Ruling,
    /// True if the caller may not pull the image.
    pub refuses: bool,
}

/// The verdict of one rule. With an error, it is that for an image that does not pass.
pub(super) struct Verdict<'a> {
    /// The callers whom it does not bind.
    pub(super) exempt: &'a [String],
    pub(super) ruling: Ruling,
    pub(super) error: Option<Error>,
}

/// An entry of the policy for the digest of a manifest, or of an index above it.
enum DigestRule {
    Blocks(String),
    Excepts(String),
}

impl TrustService {
    /// The trust rules that are in force for a repository. For an empty name, these are only those of the policy.
    pub(crate) fn rules(&self, view: &View, repository: &str) -> Result<Arc<InForce>, metadata::Error> {
        let cluster = view.cluster()?;
        let version = cluster.access.map_or(0, |access| access.policy_version);
        let (known_version, mut policy) = self.state.rules.policy.read().clone();
        if known_version != version {
            policy = Arc::new(InForce::of_policy(view.policy()?.unwrap_or_default()));
            *self.state.rules.policy.write() = (version, policy.clone());
        }
        let both = self
            .state
            .rules
            .namespaces
            .get(view, &cluster, repository, |name, _, document| Ok(policy.with(name, document)))?;
        Ok(both.unwrap_or(policy))
    }

    /// True if a trust rule names the repository.
    pub(crate) fn has_rule(&self, grant: &Grant<Pull>) -> Result<bool, Error> {
        let name = grant.repository().as_str();
        Ok(self.rules(&self.registry.metadata().view()?, name)?.rules_for(name).next().is_some())
    }

    /// True if `blocked` names the manifest, or an index above it.
    pub(crate) fn is_quarantined(&self, grant: &Grant<Pull>, digest: Digest) -> Result<bool, Error> {
        let view = self.registry.metadata().view()?;
        for (_, set) in self.rules(&view, grant.repository().as_str())?.sets() {
            if let Some(DigestRule::Blocks(_)) = digest_rule(&view, set, grant.repository(), digest)? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// The bytes of a blob that is also a manifest of the repository, if the policy may object to that.
    pub(crate) fn guarded_manifest(&self, grant: &Grant<Pull>, digest: Digest) -> Result<Option<Bytes>, Error> {
        let view = self.registry.metadata().view()?;
        let name = grant.repository().as_str();
        if !self.rules(&view, name)?.guards(name) {
            return Ok(None);
        }
        let Some(repository) = view.repository(grant.repository())? else { return Ok(None) };
        let Some(body) = view.manifest_body(repository.id, &digest)? else { return Ok(None) };
        let is_cached = self.registry.check_local(grant.repository()).is_err();
        Ok((is_cached || view.blob(repository.id, &digest)?.is_some()).then_some(body))
    }

    /// Decides about the pull of a manifest. Returns the first rule that refuses it, or else the first that warns. `is_exempt` gets
    /// the list `exempt` of a rule.
    pub(crate) async fn objection(
        &self,
        grant: &Grant<Pull>,
        (digest, body): (Digest, &[u8]),
        is_exempt: &(dyn Fn(&[String]) -> bool + Sync),
    ) -> Result<Option<Objection>, Error> {
        let rules = self.rules(&self.registry.metadata().view()?, grant.repository().as_str())?;
        let binds = |rule: &wire::TrustRule| !rule.warns && !is_exempt(&rule.exempt);
        let needs_scan = |set: &wire::TrustRules| {
            rules_for(set, grant).iter().any(|(_, rule)| rule.severity.is_some() && binds(rule))
        };
        let awaiting = rules.sets().find(|(_, set)| needs_scan(set));
        if let Some((_, set)) = awaiting {
            let deadline = Instant::now() + SCAN_WAIT;
            while Instant::now() < deadline
                && self.awaits_scan(set, grant, digest)?
                && matches!(self.is_runnable(grant, digest, body).await, Ok(true))
            {
                sleep(POLL).await;
            }
        }
        let mut warning = None;
        for Verdict { ruling, error, exempt } in self.rulings(&rules, grant, digest, body).await? {
            let refuses = ruling.outcome == Outcome::Blocks && (exempt.is_empty() || !is_exempt(exempt));
            match error {
                Some(error) if refuses => return Err(error),
                None if refuses => return Ok(Some(Objection { ruling, refuses })),
                None if ruling.outcome != Outcome::Passes => _ = warning.get_or_insert(Objection { ruling, refuses }),
                Some(_) | None => {}
            }
        }
        Ok(warning)
    }

    /// True for a young image that no scanner has tried yet, unless all are known to be absent.
    fn awaits_scan(&self, rules: &wire::TrustRules, grant: &Grant<Pull>, digest: Digest) -> Result<bool, Error> {
        let view = self.registry.metadata().view()?;
        let Some(repository) = view.repository(grant.repository())? else { return Ok(false) };
        let Some(record) = view.manifest(repository.id, &digest)? else { return Ok(false) };
        Ok(view.scan(repository.id, &digest)?.is_none()
            && view.cluster()?.wall < record.created_wall + YOUNG_MS
            && trust::problem(&view, rules).is_none()
            && digest_rule(&view, rules, grant.repository(), digest)?.is_none())
    }

    /// The verdicts of all rules that judge a manifest. An empty `body` counts as that of an image.
    pub(super) async fn rulings<'a>(
        &self,
        rules: &'a InForce,
        grant: &Grant<Pull>,
        digest: Digest,
        body: &[u8],
    ) -> Result<Vec<Verdict<'a>>, Error> {
        let mut verdicts = Vec::new();
        if rules.guards(grant.repository().as_str()) {
            for (namespace, set) in rules.sets() {
                verdicts.extend(self.rulings_of(namespace, set, grant, digest, body).await?);
            }
        }
        Ok(verdicts)
    }

    /// The same for the rules of one document.
    async fn rulings_of<'a>(
        &self,
        namespace: Option<&str>,
        rules: &'a wire::TrustRules,
        grant: &Grant<Pull>,
        digest: Digest,
        body: &[u8],
    ) -> Result<Vec<Verdict<'a>>, Error> {
        let verdict = |rule: usize, outcome, reason: &str, error| Verdict {
            exempt: if rule == Ruling::BLOCKED_DIGEST { &[] } else { &rules.rules[rule - 1].exempt },
            ruling: Ruling {
                rule,
                namespace: namespace.map(str::to_owned),
                outcome,
                reason: visible(reason).into_owned(),
            },
            error,
        };
        let exception = match digest_rule(&self.registry.metadata().view()?, rules, grant.repository(), digest)? {
            Some(DigestRule::Blocks(reason)) => {
                return Ok(vec![verdict(Ruling::BLOCKED_DIGEST, Outcome::Blocks, &reason, None)]);
            }
            Some(DigestRule::Excepts(reason)) => Some(reason),
            None => None,
        };
        let mut verdicts = Vec::new();
        for (number, rule) in rules_for(rules, grant) {
            let is_runnable = if body.is_empty() { Ok(true) } else { self.is_runnable(grant, digest, body).await };
            let judged = match &exception {
                _ if matches!(is_runnable, Ok(false)) => return Ok(Vec::new()),
                Some(reason) => Ok(Ok(reason.clone())),
                None => self.judge(rules, rule, grant, digest).await,
            };
            let failing = if rule.warns { Outcome::Warns } else { Outcome::Blocks };
            verdicts.push(match (judged, is_runnable) {
                (Ok(Ok(reason)), _) => verdict(number, Outcome::Passes, &reason, None),
                (Ok(Err(reason)), Ok(_)) => verdict(number, failing, &reason, None),
                (Ok(Err(_)), Err(error)) => verdict(number, failing, "its content cannot be read now", Some(error)),
                (Err(error), _) => verdict(number, failing, "its signatures cannot be read now", Some(error)),
            });
        }
        Ok(verdicts)
    }

    /// The reason why an image passes a rule, or as the inner error why it does not.
    async fn judge(
        &self,
        rules: &wire::TrustRules,
        rule: &wire::TrustRule,
        grant: &Grant<Pull>,
        digest: Digest,
    ) -> Result<Result<String, String>, Error> {
        let id = self.registry.metadata().view()?.repository(grant.repository())?.map(|repository| repository.id);
        let mut checks = Vec::new();
        if rule.severity.is_some() {
            checks = self.judge_scan(rules, rule, grant.repository(), id, digest)?;
        }
        if !rule.signed_by.is_empty() {
            let signers = rule.signed_by.join(" or ");
            let evidence = match id {
                Some(id) => self.find_signature(grant, (id, digest), Signers::named(rules, &rule.signed_by)).await?,
                None => Evidence::default(),
            };
            checks.push(if evidence.is_signed {
                Ok(format!("it is signed by {signers}"))
            } else {
                let found: String = evidence.rejected.iter().map(|rejected| format!("; found {rejected}")).collect();
                Err(format!("it has no signature by {signers}{found}"))
            });
        }
        let failures: Vec<String> = checks.iter().cloned().filter_map(Result::err).collect();
        Ok(if failures.is_empty() {
            Ok(Vec::from_iter(checks.into_iter().flatten()).join("; "))
        } else {
            Err(failures.join("; "))
        })
    }

    fn judge_scan(
        &self,
        rules: &wire::TrustRules,
        rule: &wire::TrustRule,
        name: &RepositoryName,
        id: Option<RepositoryId>,
        digest: Digest,
    ) -> Result<Vec<Result<String, String>>, Error> {
        let view = self.registry.metadata().view()?;
        let scan = id.map(|id| view.scan(id, &digest)).transpose()?.flatten();
        let Some(found) = id.map(|id| view.findings(id, &digest)).transpose()?.flatten() else {
            let reason = scan.map_or_else(
                || "it has not been scanned yet".to_owned(),
                |scan| format!("its scan has failed ({})", scan.failure),
            );
            return Ok(vec![if rule.allows_unscanned || self.registry.check_local(name).is_err() {
                Ok(reason)
            } else {
                Err(reason)
            }]);
        };
        let system = scan.as_ref().and_then(System::of).unwrap_or_default();
        let blocks_gap =
            if system.coverage == Coverage::EndOfLife { rule.blocks_end_of_life } else { rule.blocks_uncovered };
        let mut checks = vec![findings::judge(rule, (&rules.exceptions, name.as_str()), &found, &view.cluster()?)];
        checks.extend(system.gap().map(|gap| if blocks_gap { Err(gap) } else { Ok(gap) }));
        Ok(checks)
    }
}

/// The rules that name a repository, each with its number.
pub(super) fn rules_for<'a>(rules: &'a wire::TrustRules, grant: &Grant<Pull>) -> Vec<(usize, &'a wire::TrustRule)> {
    (1..).zip(&rules.rules).filter(|(_, rule)| names(&rule.repositories, grant.repository().as_str())).collect()
}

/// A block counts before an exception.
fn digest_rule(
    view: &View,
    rules: &wire::TrustRules,
    name: &RepositoryName,
    digest: Digest,
) -> Result<Option<DigestRule>, Error> {
    if rules.blocked.is_empty() && rules.exceptions.iter().all(|exception| exception.digest.is_empty()) {
        return Ok(None);
    }
    let digests =
        view.repository(name)?.map_or(Ok(vec![digest]), |repository| with_indexes(view, repository.id, digest))?;
    let is_meant = |named: &[u8]| Digest::from_bytes(named).is_some_and(|named| digests.contains(&named));
    if let Some(blocked) = rules.blocked.iter().find(|blocked| is_meant(&blocked.digest)) {
        return Ok(Some(DigestRule::Blocks(blocked.reason.clone())));
    }
    let now = view.cluster()?.wall;
    let exception = rules.exceptions.iter().find(|exception| {
        now < exception.until_wall && is_meant(&exception.digest) && names(&exception.repositories, name.as_str())
    });
    Ok(exception.map(|exception| {
        DigestRule::Excepts(format!("its digest has an exception until {}", rfc3339(exception.until_wall)))
    }))
}
