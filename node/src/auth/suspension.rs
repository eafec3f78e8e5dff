//! A namespace is suspended when a change of the policy takes away all its owners. Then its document gives no rights, and its
//! webhooks send nothing. Its rules about tags, bytes and trust stay in force.
//!
//! The proposer of a policy lists the suspended namespaces in that policy's record, so both take effect in one step. A namespace
//! that had no owner before is not on the list; therefore an upgrade suspends nothing.

use super::rules::Rules;
use crate::{auth::plan::Change, warning::Warning};
use flotilla_client::words::count;
use flotilla_metadata::{self as metadata, View};
use flotilla_proto::wire::metadata as wire;
use std::collections::BTreeMap;

/// Number of former owners that a suspension remembers.
const FORMER_OWNERS_MAX: usize = 10;

/// The suspension that is in force for a document. `all` is sorted by namespace.
pub(crate) fn find<'a>(
    all: &'a [wire::Suspension],
    namespace: &str,
    document: &wire::Policy,
) -> Option<&'a wire::Suspension> {
    let position = all.binary_search_by_key(&namespace, |suspension| &suspension.namespace).ok()?;
    let epoch = document.assignment.as_ref().map_or(0, |assignment| assignment.epoch);
    all.get(position).filter(|suspension| suspension.epoch == epoch)
}

/// A message for the users of a namespace, if it is suspended.
pub(crate) fn explain(view: &View, namespace: &str) -> Result<Option<String>, metadata::Error> {
    let policy = view.policy()?.unwrap_or_default();
    let is_suspended = find(&policy.suspensions, namespace, &view.document(namespace)?).is_some();
    Ok(is_suspended.then(|| format!(
        "{namespace} is suspended, because the policy has removed its former owners: its document grants no permissions and its \
         webhooks send nothing, until the policy brings one back, or an admin transfers the namespace"
    )))
}

/// The effects of the next policy on all namespaces.
#[derive(Default)]
pub(super) struct SuspensionPlan {
    /// For the record of that policy.
    pub(super) suspensions: Vec<wire::Suspension>,
    /// One line for each document and webhook that is switched off or on.
    pub(super) changes: Vec<Change>,
    pub(super) warnings: Vec<Warning>,
}

/// The effect of the next policy on one namespace.
enum Effect {
    None,
    /// These owners go, but another one stays.
    LosesOwners(Vec<String>),
    Suspends(wire::Suspension),
    StaysSuspended(wire::Suspension),
    Resumes,
}

struct PolicyChange {
    suspended: Vec<wire::Suspension>,
    before: Rules,
    after: Rules,
}

impl PolicyChange {
    fn effect_on(&self, namespace: &str, document: &wire::Policy) -> Effect {
        let assignment = document.assignment.clone().unwrap_or_default();
        let next_owners = self.after.owners(namespace, &assignment.owners);
        let will_own = |name: &String| self.after.list_includes(&next_owners.all, name);

        if let Some(suspension) = find(&self.suspended, namespace, document) {
            let an_owner_returns = suspension.former_owners.iter().any(will_own);
            return if an_owner_returns { Effect::Resumes } else { Effect::StaysSuspended(suspension.clone()) };
        }

        let present_owners = self.before.owners(namespace, &assignment.owners).main;
        let leaving: Vec<String> =
            present_owners.iter().filter(|name| !will_own(name)).take(FORMER_OWNERS_MAX).cloned().collect();
        if leaving.is_empty() {
            return Effect::None;
        }

        // A group may be replaced by one of its members.
        let a_member_stays = next_owners.main.iter().any(|name| self.before.list_includes(&present_owners, name));
        if a_member_stays || present_owners.iter().any(will_own) {
            return Effect::LosesOwners(leaving);
        }
        Effect::Suspends(wire::Suspension {
            namespace: namespace.to_owned(),
            epoch: assignment.epoch,
            former_owners: leaving,
        })
    }
}

/// Reads all documents and webhooks.
pub(super) fn plan(view: &View, next: wire::Policy) -> Result<SuspensionPlan, metadata::Error> {
    let in_force = view.policy()?.unwrap_or_default();
    let change = PolicyChange {
        suspended: in_force.suspensions.clone(),
        before: Rules::of_policy(in_force),
        after: Rules::of_policy(next),
    };

    let mut plan = SuspensionPlan::default();
    let mut newly_suspended: u64 = 0;
    for (namespace, webhooks) in webhooks_by_namespace(view)? {
        let document = view.document(&namespace)?;
        let mut affected = Vec::new();
        if !document.rules.is_empty() {
            affected.push(format!("the rights from its document ({})", count(document.rules.len() as u64, "rule")));
        }
        affected.extend(webhooks);
        if affected.is_empty() {
            continue;
        }

        match change.effect_on(&namespace, &document) {
            Effect::None => {}
            Effect::StaysSuspended(suspension) => plan.suspensions.push(suspension),
            Effect::Resumes => plan
                .changes
                .extend(affected.iter().map(|item| Change::adds(format!("namespace {namespace} resumes: {item}")))),
            Effect::Suspends(suspension) => {
                plan.changes.extend(
                    affected.iter().map(|item| Change::removes(format!("namespace {namespace} is suspended: {item}"))),
                );
                plan.suspensions.push(suspension);
                newly_suspended += 1;
            }
            Effect::LosesOwners(leaving) => {
                plan.warnings.push(
                    format!(
                        "the policy no longer gives the namespace {namespace} to {}, but this stays in force: {}",
                        leaving.join(", "),
                        affected.join(", ")
                    )
                    .into(),
                );
            }
        }
    }

    if newly_suspended > 0 {
        plan.warnings.insert(0, format!(
            "no owner stays in {}; a suspension ends when a former owner returns, or when an admin transfers the namespace",
            count(newly_suspended, "namespace")
        ).into());
    }
    Ok(plan)
}

/// Each namespace that has a document or a webhook, with its webhooks in words.
fn webhooks_by_namespace(view: &View) -> Result<BTreeMap<String, Vec<String>>, metadata::Error> {
    let mut all: BTreeMap<String, Vec<String>> =
        view.namespaces()?.into_iter().map(|(name, _)| (name, Vec::new())).collect();
    for (namespace, name, _) in view.webhooks(None)? {
        all.entry(namespace).or_default().push(format!("its webhook {name}"));
    }
    Ok(all)
}
