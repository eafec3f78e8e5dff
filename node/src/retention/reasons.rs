//! Why a tag or an image stays, in words, for `why` and the page.

use super::{RetentionDecision, Rules, names, rank::Rank};
use flotilla_client::words::duration;
use flotilla_metadata::{
    Error, View, clock,
    query::Repository,
    state::holds::{Hold, Holds},
};
use flotilla_proto::browse::{Kept, Time};
use flotilla_proto::oci::{Digest, Reference, RepositoryName};
use flotilla_proto::wire::metadata::manifest::Waits;
use std::collections::BTreeMap;

/// See [`Holds::sources_of`].
pub(crate) fn runs_in(view: &View, name: &RepositoryName, reference: &Reference) -> Result<Vec<String>, Error> {
    let Some(repository) = view.repository(name)? else { return Ok(Vec::new()) };
    Ok(Holds::new(view.tables(), &view.cluster()?, repository.id.as_bytes(), name.as_str()).sources_of(reference)?)
}

pub(super) fn explain(hold: &Hold, mono: u64) -> String {
    let left = || duration(hold.until().saturating_sub(mono));
    match hold {
        Hold::Runs(sources) => format!("it stays while it runs in {}", sources.join(", ")),
        Hold::Home(rule) => {
            format!("it is a replica by the replication rule {rule}, so its home decides how long it stays")
        }
        Hold::Adoption => "registry:2 has it, too, so it stays until flotillactl adopt commit".to_owned(),
        Hold::SubjectElsewhere => {
            "it is attached to an image in another repository, and stays as long as that".to_owned()
        }
        Hold::Pulled(_) => format!("it is in use, and stays for another {}, or longer if it is pulled", left()),
        Hold::Undo(_) => format!("it is kept for a rollback or an undo for at least {}", left()),
        Hold::Restored(_) => format!("its repository was restored, so it stays for at least {}", left()),
        Hold::Waits(_) => format!("it stays for another {}, or longer if it is pulled", left()),
    }
}

/// The time of day at a replicated time, if the cluster has a leader between now and then.
pub(super) fn time_at(mono: u64, now_mono: u64) -> Time {
    Time(clock::wall_ms().saturating_add(mono).saturating_sub(now_mono))
}

impl RetentionDecision {
    fn describe(&self, rules: &Rules, mono: u64) -> Kept {
        let own = rules.retention_origin(self.rule);
        let left = self.until_mono.saturating_sub(mono);
        let by_time = format!("retention {own} keeps it for another {}", duration(left));
        let reason = match (&self.hold, self.among_last.map(|rank| (rules.retention_origin(rank.rule), rank))) {
            (Some(hold), _) => explain(hold, mono),
            _ if self.is_spared => "it was restored, and stays until the retention rules change".to_owned(),
            (_, Some((rule, Rank { last, is_doubtful: true, .. }))) => {
                format!("its push time is doubtful, so retention {rule} keeps it while it may be among the last {last}")
            }
            (_, Some((rule, Rank { last, .. }))) if left > 0 => {
                format!("{by_time}, and {rule} while it is among the last {last}")
            }
            (_, Some((rule, Rank { last, .. }))) => {
                format!("retention {rule} keeps it while it is among the last {last}")
            }
            _ if left == 0 => format!("retention {own} does not keep it any longer"),
            _ if self.by_pull => format!("{by_time}, or longer if it is pulled"),
            _ => by_time,
        };
        Kept { immutable: false, until: self.expires().then(|| time_at(self.until_mono.max(mono), mono)), reason }
    }
}

impl Rules {
    /// For those of `tags` that a rule names, the rule and how long they stay.
    pub(crate) fn kept(
        &self,
        view: &View,
        (name, repository): (&str, &Repository),
        tags: &[&str],
    ) -> Result<BTreeMap<String, Kept>, Error> {
        let mut kept = BTreeMap::new();
        if self.retention_of(name).iter().any(|(.., set)| tags.iter().any(|tag| names(set, tag))) {
            let mono = view.mono()?;
            let decisions = self.fates_of(view, (name, repository), tags)?;
            kept.extend(decisions.iter().map(|decision| (decision.tag.name.clone(), decision.describe(self, mono))));
        }
        for tag in tags.iter().filter(|_| !repository.cached) {
            let Some(rule) = self.immutable(view, name, tag).map(|number| self.immutable_origin(number)) else {
                continue;
            };
            let reason = format!("immutable {rule} forbids moving or deleting it");
            kept.insert((*tag).to_owned(), Kept { immutable: true, until: None, reason });
        }
        Ok(kept)
    }

    /// The reason why a manifest without a tag stays, if retention or collection would remove it otherwise.
    pub(crate) fn kept_untagged(
        &self,
        view: &View,
        (name, repository): (&str, &Repository),
        digest: &Digest,
    ) -> Result<Option<Kept>, Error> {
        let cluster = view.cluster()?;
        let manifest = view.manifest(repository.id, digest)?.filter(|it| it.tags == 0 && !repository.cached);
        let Some(manifest) = manifest else { return Ok(None) };
        let holds = self.holds(view, &cluster, (name, repository));
        let hold = holds.of(&digest.to_bytes(), &manifest, None)?.filter(|hold| hold.until() > cluster.mono);
        let reason = hold.as_ref().map(|hold| explain(hold, cluster.mono));
        let is_image = view.untagged_image(repository.id, digest)?.is_some();
        let Some(rule) = holds.untagged_rule().filter(|_| is_image).map(|number| self.retention_origin(number)) else {
            let is_lost = matches!(manifest.waits, Some(Waits::LostMono(_)));
            let is_collected = is_lost || is_image && view.gc()?.0.untagged_ms > 0;
            return Ok(reason.filter(|_| is_collected).map(|reason| Kept { immutable: false, until: None, reason }));
        };
        let until = hold.map_or(cluster.mono, |hold| hold.until());
        Ok(Some(Kept {
            immutable: false,
            until: (until < u64::MAX).then(|| time_at(until, cluster.mono)),
            reason: format!(
                "retention {rule} removes untagged images; {}",
                reason.as_deref().unwrap_or("nothing keeps this one")
            ),
        }))
    }
}
