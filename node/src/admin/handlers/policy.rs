//! The access policy: its plan, its versions, and what it permits.

use super::prelude::*;
use super::trust::with_trust;
use crate::{
    admin::{context::Sender, names::repository_name},
    auth::{self, Audience, Role, plan::DocumentPlan},
};
use flotilla_proto::{
    admin::{
        access::{
            ApplyPolicy, CheckAccess, GetCaller, GetPolicy, Plan, PlanPolicy, Policy, TestAccess, Trial, Verdict,
        },
        accounts::{AccessList, ListAccess},
        overview::{GetPolicyHistory, PolicyVersion},
        own_access::{GetOwnAccess, OwnAccess},
    },
    metadata::POLICY_VERSIONS,
    oci::RepositoryName,
};

impl Handler for GetPolicy {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Policy> {
        Ok(context.management()?.policy().await?)
    }
}

impl Handler<DocumentPlan> for PlanPolicy {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<DocumentPlan> {
        let management = context.management()?.expecting(self.new_accounts);
        let (mut plan, record) = management.plan_with_record(&self.text).await?;
        if let (Sender::User(user), Some(next)) = (&context.sender, &record)
            && user.policy.role(&user.caller) == Role::Admin
            && auth::Policy::role_under(next.clone(), &user.caller) != Role::Admin
        {
            plan.warnings.insert(0, "you will no longer be an admin, so you cannot take this change back".into());
        }
        with_trust(context, plan, None, record).await
    }
}

impl Handler for ApplyPolicy {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        version: Some(request.replaces.saturating_add(1)),
        removes: request.removes,
        ..AuditEvent::about("policy", "apply").document(&request.text)
    });

    async fn run(self, context: &Context) -> Result<Plan> {
        Ok(context.management()?.apply(context.actor(), &self.text, self.replaces, self.removes).await?)
    }
}

impl Handler for GetPolicyHistory {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Vec<PolicyVersion>> {
        let view = context.view().await?;
        let newest = view.cluster()?.access.unwrap_or_default().policy_version;
        let mut history = Vec::new();
        for version in (newest.saturating_sub(POLICY_VERSIONS)..=newest).rev() {
            let Some(record) = view.policy_version(version)? else { continue };
            let stamp = view.stamp(record.applied_wall, record.by);
            let text = (self.text_of == Some(version)).then_some(record.text);
            history.push(PolicyVersion { version, applied: stamp.at, by: stamp.author(), text });
        }
        Ok(history)
    }
}

impl Handler for CheckAccess {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Own(repository)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Verdict> {
        let repository = name_in_rules(context, &self.repository)?;
        let mut verdict = context.management()?.check(audience(context), self, &repository).await?;
        // An owner learns only the group that matters.
        if context.restricted_user().is_some() {
            verdict.groups.clear();
        }
        Ok(verdict)
    }
}

impl Handler for ListAccess {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Own(repository)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<AccessList> {
        Ok(context.management()?.who(name_in_rules(context, &self.repository)?, audience(context)).await?)
    }
}

impl Handler for TestAccess {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Trial> {
        Ok(context.access().test(self).await)
    }
}

impl Handler for GetCaller {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Login];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<String> {
        Ok(context.who())
    }
}

impl Handler for GetOwnAccess {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Login];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<OwnAccess> {
        match &context.sender {
            Sender::User(user) if user.caller.claims().is_none() => Ok(user.policy.own_access(&user.caller)),
            // A token is given to other programs, and must tell no more than its scopes.
            Sender::User(_) => refuse!(Denied, "this needs a password or a login, not a token"),
            Sender::Operator(_) => refuse!(Conflict, "operators may do everything; for your account, add --registry"),
        }
    }
}

pub(super) fn audience(context: &Context) -> Audience {
    if context.restricted_user().is_some() { Audience::Owner } else { Audience::Operator }
}

/// Images of upstreams have several names, and rules see only one.
fn name_in_rules(context: &Context, repository: &str) -> Result<RepositoryName> {
    let name = repository_name(repository)?;
    Ok(context.proxy().ok().and_then(|proxy| proxy.names().canonical(name.as_str())).unwrap_or(name))
}
