//! The regular check of a rule. With another Flotilla, it agrees on the home, passes on the use of images, and finds the
//! repositories whose hashes have changed at either site.
//!
//! A check reads one hash per repository from both sites, and compares only the changed repositories in full. The
//! replica reads its blob store for each check, and writes and deletes one byte every 30 s. An image that is in use at
//! a standby site is copied back to a primary that has lost its record of it, and a new primary keeps the tags that
//! were undeleted at the lost site.

use super::{
    link::{Course, End, Link, Naming, Pairings},
    local::failed,
    selection::Selection as _,
    site::{decode, is_site},
};
use crate::replication::sites::{is_label, pairing::settle};
use bytes::Bytes;
use flotilla_client::transfer::Error;
use flotilla_metadata::clock::millis;
use flotilla_proto::{
    admin::running::IMAGES_MAX,
    oci::RepositoryName,
    wire::{
        metadata::{self as wire, SiteRole},
        site::{self, request::Kind},
    },
};
use sha2::{Digest as _, Sha256};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Time after which an unchanged report is sent again, so that its site does not count as silent.
pub(super) const REPORT_LIFE: Duration = Duration::from_secs(600);
/// A longer time without a check is an outage, whose pulls are reported afterwards.
const SILENCE_MIN: Duration = Duration::from_secs(180);

/// The last answer of one end.
#[derive(Default)]
pub(super) struct Surveyed {
    hash: Bytes,
    survey: site::Survey,
}

/// The knowledge that one check leaves to the next.
#[derive(Clone, Default)]
pub(super) struct Memory {
    source: Arc<Surveyed>,
    target: Arc<Surveyed>,
    reported: Option<Instant>,
}

pub(super) struct Check {
    pub(super) link: Arc<Link>,
    pub(super) course: Option<Arc<Course>>,
    pub(super) memory: Memory,
    pub(super) restored_wall: u64,
    /// Time since the last check that succeeded.
    pub(super) silence: Duration,
    /// False while the rule waits for an operator. A planned move could not end then, so the home goes on taking pushes.
    pub(super) may_move: bool,
}

pub(super) struct Checked {
    pub(super) course: Arc<Course>,
    pub(super) memory: Memory,
    pub(super) changed: BTreeSet<RepositoryName>,
    pub(super) access_differs: bool,
    /// True if the access of either site has changed since the last check.
    pub(super) access_has_changed: bool,
    /// True if the standby may lack names that the home has bound.
    pub(super) has_new_names: bool,
    /// Set if the target cannot use its blob store. Access and use are still passed on.
    pub(super) store_problem: Option<String>,
    /// True if the home refused pushes before it was surveyed.
    pub(super) is_moving: bool,
    /// True if a registry that may be a Flotilla has not told so.
    pub(super) is_doubtful: bool,
    /// A protection that the rule lacks.
    pub(super) remark: Option<String>,
}

impl Link {
    /// Brings this site's record in line with the configuration.
    pub(super) async fn own_pairing(&self) -> Result<wire::Pairing, Error> {
        let rule = &self.rule;
        let change = |own: &mut wire::Pairing, _: &wire::Cluster| {
            if own.epoch == 0 && (!rule.failover || own.role() != SiteRole::Leaving) {
                own.set_role(if rule.is_push { SiteRole::Home } else { SiteRole::Replica });
            }
            if own.url != self.url() && !rule.failover || !rule.may_pair() {
                own.peer = None;
            }
            own.url = self.url();
            own.failover = rule.failover;
            own.copies_access = rule.access;
            rule.name().clone_into(&mut own.rule);
            own.repositories.clone_from(&rule.repositories);
            Ok(())
        };
        self.sites.update_pairing(rule.name(), change).await.map_err(failed)
    }

    async fn meet(&self, own: &wire::Pairing, may_move: bool) -> Result<Pairings, Error> {
        let rule = &self.rule;
        let as_seen = |mut pairing: wire::Pairing| {
            if pairing.role() == SiteRole::Asking && !may_move {
                pairing.set_role(SiteRole::Replica);
            }
            pairing
        };
        let mut met = site::Met::default();
        if !own.peer().is_empty() || is_site(&self.client).await? {
            let pairing = rule.is_push.then(|| wire::Pairing {
                repositories: Naming::of_other_registry(rule).patterns(rule),
                copies_access: rule.access,
                // The previous release would take this hash for `copies_access`.
                access_hash: Bytes::new(),
                ..as_seen(own.clone())
            });
            met = self.other_site()?.ask(Kind::Meet(site::Meet { pairing, url: self.own_url.clone() })).await?;
        }
        let theirs = as_seen(met.pairing.unwrap_or_default());
        if rule.failover && met.site.is_empty() || !is_label(&met.site) {
            return Err(Error::Invalid("`failover` needs a Flotilla without auth.token at the other site".to_owned()));
        }
        if !rule.failover && rule.is_push && (theirs.epoch > own.epoch || own.role() != SiteRole::Home) {
            return Err(Error::Invalid(format!(
                "the other site has taken over: set `failover: true` to follow it, or run flotillactl replication forget {} at both sites",
                rule.name()
            )));
        }
        let change = |own: &mut wire::Pairing, cluster: &wire::Cluster| {
            own.peer = Some(met.site.clone());
            if rule.failover {
                settle(own, &theirs, cluster.mono);
            }
            Ok(())
        };
        let own = self.sites.update_pairing(rule.name(), change).await.map_err(failed)?;
        Ok(Pairings { own, theirs, refusal: Some(met.refusal).filter(|refusal| !refusal.is_empty()) })
    }
}

impl Check {
    pub(super) async fn run(self) -> Result<Checked, Error> {
        let link = &self.link;
        let own = link.own_pairing().await?;
        let met = if link.rule.may_pair() {
            link.meet(&own, self.may_move).await
        } else {
            Ok(Pairings { own: own.clone(), ..Default::default() })
        };
        let (pairings, doubt) = match met {
            Ok(pairings) => (pairings, None),
            // Copies need no pairing, so they go on.
            Err(error) if own.peer().is_empty() && !link.rule.failover => {
                (Pairings { own, ..Default::default() }, Some(error))
            }
            Err(error) => return Err(error),
        };
        let roles = [pairings.own.role(), pairings.theirs.role()];
        let is_refusal = |error: &&Error| matches!(error, Error::Registry(error) if error.status().is_some_and(|status| status.is_client_error()));
        let refusal = pairings.refusal.clone().or_else(|| doubt.as_ref().filter(is_refusal).map(ToString::to_string));
        let (course, memory) = match self.course.clone().filter(|course| course.pairings.is_like(&pairings)) {
            Some(course) => (course, self.memory.clone()),
            None => (Arc::new(link.course(pairings, self.restored_wall)?), Memory::default()),
        };
        let mut checked = Checked {
            course,
            memory,
            changed: BTreeSet::new(),
            access_differs: false,
            access_has_changed: false,
            has_new_names: false,
            store_problem: None,
            is_moving: roles.contains(&SiteRole::Leaving) && roles.contains(&SiteRole::Asking),
            is_doubtful: doubt.is_some() || refusal.is_some(),
            remark: refusal.map(|refusal| format!("it is treated as a foreign registry: {refusal}")),
        };
        if !checked.course.is_foreign() {
            self.compare(&mut checked).await?;
        }
        Ok(checked)
    }

    async fn compare(&self, checked: &mut Checked) -> Result<(), Error> {
        let course = &checked.course;
        let before = &checked.memory;
        let rule = course.rule();
        let target = self.survey(course, &course.target, &before.target, true).await?;
        let source = self.survey(course, &course.source, &before.source, rule.failover).await?;
        let is_restored = source.survey.cluster_id != before.source.survey.cluster_id
            || target.survey.cluster_id != before.target.survey.cluster_id;
        let mut reported = before.reported.filter(|at| at.elapsed() < REPORT_LIFE && !is_restored);
        let is_due = reported.is_none();
        reported.get_or_insert_with(Instant::now);
        for (from, to, now, earlier) in [
            (&course.target, &course.source, &target, &before.target),
            (&course.source, &course.target, &source, &before.source),
        ] {
            let names = changed(&earlier.survey, &now.survey, &from.naming);
            checked.changed.extend(names.into_iter().filter(|name| rule.has_repository(name.as_str())));
            if now.survey.used.len() >= IMAGES_MAX {
                checked.remark =
                    Some("a site uses more than 50,000 references, and the other one learns only of these".to_owned());
            }
            if !is_due && now.survey.used == earlier.survey.used {
                continue;
            }
            match course.report_use(&now.survey.used, from, to).await {
                Err(error) if !error.is_transient() && !rule.failover => {
                    checked.remark = Some(format!("the home does not learn what its replica uses: {error}"));
                    reported = None;
                }
                sent => sent?,
            }
        }

        let problem = &target.survey.store_problem;
        let site = if course.is_push { "it" } else { "this site is its replica, and" };
        checked.store_problem = (!problem.is_empty()).then(|| format!("{site} {problem}"));

        checked.access_has_changed = source.survey.access_hash != before.source.survey.access_hash
            || target.survey.access_hash != before.target.survey.access_hash;
        // The standby may have further names, so the hashes can differ for good.
        let names = [&source, &target].map(|now| &now.survey.accounts_hash);
        let names_before = [&before.source, &before.target].map(|earlier| &earlier.survey.accounts_hash);
        checked.has_new_names = names[0] != names[1] && names != names_before;
        checked.access_differs = source.survey.access_hash != target.survey.access_hash;
        if rule.access && !checked.access_differs {
            course
                .record_access(&source.survey.cluster_id, &target.survey.cluster_id, &target.survey.access_hash)
                .await?;
        }
        if rule.failover && source.survey.stamps.is_empty() {
            checked.remark = Some("the home has no repository that the rule names".to_owned());
        }
        checked.memory = Memory { source, target, reported };
        Ok(())
    }

    async fn survey(
        &self,
        course: &Course,
        end: &End,
        known: &Arc<Surveyed>,
        with_use: bool,
    ) -> Result<Arc<Surveyed>, Error> {
        let asked = site::GetSurvey {
            repositories: end.naming.patterns(course.rule()),
            known: known.hash.clone(),
            silence_ms: with_use.then(|| if self.silence > SILENCE_MIN { millis(self.silence) } else { 0 }),
            access: course.rule().access.then(|| course.get_access()),
        };
        let answer = end.site()?.exchange(Kind::GetSurvey(asked)).await?;
        if answer.is_empty() {
            return Ok(known.clone());
        }
        Ok(Arc::new(Surveyed { hash: Sha256::digest(&answer).to_vec().into(), survey: decode(answer)? }))
    }
}

/// The repositories that are new, gone, or have another hash.
fn changed(before: &site::Survey, now: &site::Survey, naming: &Naming) -> Vec<RepositoryName> {
    let [before, now] = [before, now]
        .map(|survey| BTreeSet::from_iter(survey.stamps.iter().map(|stamp| (&stamp.repository, &stamp.hash))));
    (&before ^ &now).into_iter().filter_map(|(name, _)| naming.local(name)).collect()
}

impl Course {
    async fn report_use(&self, used: &[wire::RunningImage], from: &End, to: &End) -> Result<(), Error> {
        let rename = |image: &wire::RunningImage| {
            let name = from.naming.local(&image.repository).filter(|name| self.rule().has_repository(name.as_str()))?;
            Some(wire::RunningImage { repository: to.naming.there(name.as_str()), reference: image.reference.clone() })
        };
        let report =
            site::ReportUse { name: self.rule().name().to_owned(), used: used.iter().filter_map(rename).collect() };
        to.site()?.ask(Kind::ReportUse(report)).await
    }
}
