//! Trust as people see it: the state of an image over all its platforms, and the details of one platform.

use super::{
    TrustService,
    gate::{Verdict, rules_for},
};
use crate::{
    auth::{Grant, Pull},
    registry::{Error, documents::platform_name},
    retention::runs_in,
    trust::{InForce, findings, signatures::Signers},
};
use flotilla_client::{text::visible, words::short};
use flotilla_metadata::query::RepositoryId;
use flotilla_proto::{
    admin::namespaces::of_document,
    browse::Time,
    oci::{Digest, Reference},
    trust::{Admission, Counts, ImageState, Outcome, Scan, ScanState, System, Trust},
    wire::metadata as wire,
};
use std::time::Duration;
use tokio::{task::yield_now, time::timeout};

/// Longest time for the state of one image, and the number of manifests that it examines. Beyond them, the state is unknown.
const LIMIT: Duration = Duration::from_secs(5);
const MANIFESTS_MAX: usize = 256;
/// Number of keys whose signatures are looked for. Those of the repository's rules come first.
const KEYS_MAX: usize = 10;

/// Collects the states of the manifests of an image.
struct Assessment<'a> {
    trust: &'a TrustService,
    grant: &'a Grant<Pull>,
    id: RepositoryId,
    rules: &'a InForce,
    has_scanner: bool,
    top: Digest,
    state: ImageState,
    /// The manifests that an engine could run.
    platforms: Vec<Digest>,
}

impl TrustService {
    /// The state of a manifest and of all that it lists. `tag` is the name under which it is shown.
    pub(crate) async fn image_state(
        &self,
        grant: &Grant<Pull>,
        top: Digest,
        tag: Option<&str>,
    ) -> Result<ImageState, Error> {
        let rules = self.rules(&self.registry.metadata().view()?, grant.repository().as_str())?;
        self.state_under(&rules, grant, top, tag).await
    }

    /// The state that an image would have in `target`, with the scan and the signatures that it has in `source`.
    pub(crate) async fn state_after_promotion(
        &self,
        source: &Grant<Pull>,
        digest: Digest,
        target: &Grant<Pull>,
    ) -> Result<ImageState, Error> {
        let target = target.repository().as_str();
        let rules = self.rules(&self.registry.metadata().view()?, target)?.as_if_in(target);
        self.state_under(&rules, source, digest, None).await
    }

    async fn state_under(
        &self,
        rules: &InForce,
        grant: &Grant<Pull>,
        top: Digest,
        tag: Option<&str>,
    ) -> Result<ImageState, Error> {
        let view = self.registry.metadata().view()?;
        let name = grant.repository();
        let id = view.repository(name)?.ok_or_else(|| Error::NameUnknown(name.clone()))?.id;
        let retention = self.registry.rules(&view, name.as_str())?;
        let mut state = ImageState {
            immutable: tag.is_some_and(|tag| retention.immutable(&view, name.as_str(), tag).is_some()),
            ..Default::default()
        };
        if view.has_running(name.as_str())? {
            state.runs = runs_in(&view, name, &Reference::Digest(top))?;
        }
        let has_scanner =
            view.cluster()?.scanning.is_some() || rules.rules_for(name.as_str()).any(|rule| rule.severity.is_some());
        drop(view);
        if !has_scanner && rules.sets().all(|(_, set)| set.keys.is_empty()) && !rules.guards(name.as_str()) {
            return Ok(state);
        }

        let mut assessment =
            Assessment { trust: self, grant, id, rules, has_scanner, top, state, platforms: Vec::new() };
        match timeout(LIMIT, assessment.add_all()).await {
            Ok(Ok(true)) => assessment.state.signed_by = timeout(LIMIT, assessment.signers()).await.unwrap_or_default(),
            Ok(Ok(false)) => assessment.give_up(format!("it has more than {MANIFESTS_MAX} manifests")),
            Ok(Err(_)) | Err(_) => assessment.give_up("its content or its signatures cannot be read now".to_owned()),
        }
        let mut state = assessment.state;
        // Only a whole scan can show that there is nothing.
        state.findings.take_if(|counts| *counts == Counts::default() && state.scan != Some(ScanState::Scanned));
        Ok(state)
    }

    /// The verdicts of all rules about a manifest, and its last scan; `None` if there is neither.
    pub(crate) async fn details(&self, grant: &Grant<Pull>, digest: Digest) -> Result<Option<Trust>, Error> {
        let view = self.registry.metadata().view()?;
        let Some(id) = view.repository(grant.repository())?.map(|repository| repository.id) else { return Ok(None) };
        let Some(body) = view.manifest_body(id, &digest)? else { return Ok(None) };
        let rules = self.rules(&view, grant.repository().as_str())?;
        let record = view.scan(id, &digest)?.unwrap_or_default();
        let scan = view.findings(id, &digest)?.map(|found| describe(&record, &found));
        drop(view);
        let rules: Vec<_> =
            self.rulings(&rules, grant, digest, &body).await?.into_iter().map(|verdict| verdict.ruling).collect();
        // An earlier version has tried to scan some artifacts.
        if rules.is_empty() && (record.version == 0 || !self.is_runnable(grant, digest, &body).await.unwrap_or(true)) {
            return Ok(None);
        }
        Ok(Some(Trust { rules, scan, failure: Some(record.failure).filter(|failure| !failure.is_empty()) }))
    }
}

pub(crate) fn describe(record: &wire::Scan, found: &wire::Findings) -> Scan {
    Scan {
        at: Time(record.at_wall),
        database: Time(record.database_wall),
        counts: Counts::of(&record.counts),
        findings: found.worst.iter().filter(|finding| finding.more == 0).map(findings::describe).collect(),
        unlisted: found.worst.iter().map(|finding| finding.more).sum(),
        system: System::of(record),
    }
}

impl Assessment<'_> {
    /// False if there are too many manifests.
    async fn add_all(&mut self) -> Result<bool, Error> {
        let is_cached = self.trust.registry.check_local(self.grant.repository()).is_err();
        let mut all = vec![self.top];
        for at in 0..MANIFESTS_MAX {
            let Some(&digest) = all.get(at) else { break };
            let view = self.trust.registry.metadata().view()?;
            let children = view.manifest(self.id, &digest)?.unwrap_or_default().children;
            for child in children.iter().filter_map(|child| Digest::from_bytes(child)) {
                if all.len() <= MANIFESTS_MAX && !all.contains(&child) {
                    all.push(child);
                }
            }
            let body = view.manifest_body(self.id, &digest)?;
            let scan = view.scan(self.id, &digest)?.unwrap_or_default();
            drop(view);
            // The cache would fetch a platform that it lacks.
            if body.is_some() || is_cached {
                self.add(digest, &body.unwrap_or_default(), &scan).await?;
            }
            yield_now().await;
        }
        Ok(all.len() <= MANIFESTS_MAX)
    }

    async fn add(&mut self, digest: Digest, body: &[u8], scan: &wire::Scan) -> Result<(), Error> {
        for Verdict { ruling, error, .. } in self.trust.rulings(self.rules, self.grant, digest, body).await? {
            let pull = match ruling.outcome {
                Outcome::Passes => continue,
                _ if error.is_some() => Admission::Unknown,
                Outcome::Warns => Admission::Warned,
                Outcome::Blocks => Admission::Blocked,
            };
            if pull > self.state.pull {
                self.raise(pull, format!("{}{}: {}", ruling.source(), self.platform(digest)?, ruling.reason));
            }
        }
        if body.is_empty() || self.trust.is_runnable(self.grant, digest, body).await.unwrap_or(true) {
            let own = match scan.coverage() {
                _ if scan.failures > 0 => ScanState::Failed,
                _ if scan.at_wall == 0 => ScanState::Missing,
                wire::Coverage::Covered => ScanState::Scanned,
                wire::Coverage::EndOfLife => ScanState::EndOfLife,
                wire::Coverage::Uncovered => ScanState::Uncovered,
            };
            self.state.scan = self.state.scan.max(self.has_scanner.then_some(own));
            self.state.findings = self.state.findings.max((scan.at_wall > 0).then(|| Counts::of(&scan.counts)));
            self.platforms.push(digest);
        }
        Ok(())
    }

    /// The words that name a platform after its rule; none for the image itself.
    fn platform(&self, digest: Digest) -> Result<String, Error> {
        if digest == self.top {
            return Ok(String::new());
        }
        let name = platform_name(&self.trust.registry.metadata().view()?, self.id, self.top, digest);
        Ok(format!(", for the platform {}", visible(name.as_deref().unwrap_or(short(&digest.to_string())))))
    }

    fn raise(&mut self, pull: Admission, reason: String) {
        if pull > self.state.pull {
            self.state.pull = pull;
            self.state.reason = Some(reason);
        }
    }

    fn give_up(&mut self, reason: String) {
        self.raise(Admission::Unknown, reason);
        self.state.scan.take_if(|scan| *scan == ScanState::Scanned);
    }

    /// The keys that have signed every platform, or the artifact.
    async fn signers(&self) -> Vec<String> {
        let mut signers = Vec::new();
        for (namespace, set) in self.rules.sets() {
            // The key of a document must not pass for one of the policy.
            signers.extend(self.signers_in(set).await.into_iter().map(|name| name + &of_document(namespace)));
        }
        signers
    }

    async fn signers_in(&self, rules: &wire::TrustRules) -> Vec<String> {
        let own = rules_for(rules, self.grant);
        let mut names: Vec<String> = rules.keys.iter().map(|key| key.name.clone()).collect();
        names.sort_by_key(|name| !own.iter().any(|(_, rule)| rule.signed_by.contains(name)));
        let digests = if self.platforms.is_empty() { std::slice::from_ref(&self.top) } else { &self.platforms };
        let mut signers = Vec::new();
        'keys: for name in names.into_iter().take(KEYS_MAX) {
            for digest in digests {
                yield_now().await;
                let key = Signers::named(rules, std::slice::from_ref(&name));
                let found = self.trust.find_signature(self.grant, (self.id, *digest), key).await;
                if !found.is_ok_and(|evidence| evidence.is_signed) {
                    continue 'keys;
                }
            }
            signers.push(name);
        }
        signers
    }
}
