//! Exports, plans and applies a directory of configuration files. `config_files` does the work on the files.

use super::prelude::*;
use super::{robots::manager, trust::with_trust};
use crate::{
    admin::context::Sender,
    auth::{self, Role, declared::confirm_removals, plan::DocumentPlan},
    config_files::{self, PlanInput, Planned},
};
use flotilla_client::words::count;
use flotilla_metadata::backup;
use flotilla_proto::{
    admin::{
        access::Password,
        configuration::{
            AppliedConfiguration, ApplyConfiguration, ConfigurationPlan, ExportConfiguration, Files, PlanConfiguration,
        },
    },
    wire::metadata::{self as wire, change_step::Kind},
};
use tracing::info;

/// Maximum number of warnings in a plan.
const WARNINGS_MAX: usize = 200;
const SOURCE_BYTES_MAX: usize = 200;

impl Handler for ExportConfiguration {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Files> {
        let policy = context.management()?.present().await?;
        let view = context.metadata().view()?;
        Ok(spawn_blocking(move || config_files::export(&view, policy)).await??)
    }
}

impl Handler for PlanConfiguration {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<ConfigurationPlan> {
        // A plan tells if a secret equals the stored one, so an auditor could guess passwords with it.
        if !self.secrets.is_empty() && matches!(&context.sender, Sender::User(user) if user.role != Role::Admin) {
            refuse!(Denied, "only an admin can compare secrets: plan without them");
        }

        let mut planned = plan(context, self).await?;
        if planned.report.mistakes.is_empty() {
            let warnings = warnings(context, &planned).await?;
            planned.report.warnings.splice(..0, warnings);
        }
        planned.report.warnings.truncate(WARNINGS_MAX);
        Ok(planned.report)
    }
}

impl Handler for ApplyConfiguration {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        reference: text(&request.plan),
        source: text(&request.source).filter(|source| !source.is_empty()),
        removes: request.removes,
        ..AuditEvent::about("configuration", "apply").mode(request.prune.then_some("prune"))
    });
    const RETURNS_SECRET: bool = true;

    async fn run(self, context: &Context) -> Result<AppliedConfiguration> {
        let Self { files, secrets, prune, plan: plan_id, removes, source } = self;
        if source.len() > SOURCE_BYTES_MAX {
            refuse!(Invalid, "the source is longer than {SOURCE_BYTES_MAX} bytes");
        }
        let mut planned = plan(context, PlanConfiguration { files, secrets, prune }).await?;
        ensure_applicable(&planned.report, &plan_id)?;
        confirm_removals(
            planned.policy.as_mut().map(|next| &mut next.record),
            planned.report.removals.as_ref(),
            removes,
        )?;
        let management = context.management()?;
        if planned.changes_access() {
            management.ensure_access_may_change()?;
        }

        let mut steps = planned.steps();
        let namespaces = if source.is_empty() { Vec::new() } else { planned.managed_teams };
        let managed = wire::ManagedSettings { source, namespaces };
        if managed != context.metadata().view()?.managed_settings()? {
            steps.push(wire::ChangeStep { kind: Some(Kind::SetManagedSettings(managed)) });
        }

        // Also without steps, because this may repeat an apply that has not reached the metadata backup. An error about the backup
        // would withhold new secrets, although they are in effect.
        let change = management.change_together(context.actor(), steps);
        let (changed, lacks_backup) = backup::track_missing(change).await;
        changed?;
        for (file, lines) in &planned.report.changes {
            info!("{} applied {file}: {}", context.who(), lines.join("; "));
        }
        Ok(AppliedConfiguration {
            robot_secrets: planned.robot_secrets.into_iter().map(|(name, secret)| (name, Password(secret))).collect(),
            warning: lacks_backup.then(|| backup::MISSING.to_owned()),
        })
    }
}

async fn plan(context: &Context, request: PlanConfiguration) -> Result<Planned> {
    let input = PlanInput {
        request,
        policy: context.management()?.present().await?,
        view: context.metadata().view()?,
        node_config: context.node_config()?,
        has_auth: context.access().has_users(),
        author: context.who(),
        receiver: manager(context)?.receiver(),
    };
    Ok(spawn_blocking(move || config_files::plan(&input)).await??)
}

fn ensure_applicable(report: &ConfigurationPlan, plan_id: &str) -> Result<()> {
    if let Some(mistake) = report.mistakes.first() {
        refuse!(Invalid, "{mistake}");
    }
    if let Some(first) = report.missing_secrets.first() {
        let missing = count(report.missing_secrets.len() as u64, "secret");
        refuse!(Invalid, "nothing was changed, because the request lacks {missing}, such as {first}");
    }
    if report.id != plan_id {
        refuse!(Outdated, "nothing was changed, because the changes are no longer those of that plan: plan again");
    }
    Ok(())
}

/// The warnings that need more than the state: the sources of users, and the signatures of images.
async fn warnings(context: &Context, planned: &Planned) -> Result<Vec<String>> {
    let management = context.management()?;
    let mut warnings = Vec::new();
    if let Some(next) = &planned.policy {
        if let Sender::User(user) = &context.sender
            && user.role == Role::Admin
            && auth::Policy::role_under(next.record.clone(), &user.caller) != Role::Admin
        {
            warnings.push("you will no longer be an admin, so you cannot take this change back".into());
        }
        warnings.extend(management.policy_effects(management.present().await?, next.record.clone()).await?);
    }

    let teams = planned.teams.iter().map(|(name, next)| (Some(name.as_str()), next));
    let changed = Vec::from_iter(planned.policy.iter().map(|next| (None, next)).chain(teams));
    let records = Vec::from_iter(changed.iter().map(|(_, next)| &next.record));
    warnings.extend(management.unknown_names(&planned.policy_document, &records).await?);

    let mut lines = Vec::from_iter(warnings.iter().map(ToString::to_string));
    for (namespace, next) in changed.into_iter().filter(|(_, next)| next.changes_trust) {
        let owner = namespace.unwrap_or("the policy");
        let trust = with_trust(context, DocumentPlan::default(), namespace, Some(next.record.clone())).await?;
        if let Some(blocks) = trust.blocks.filter(|blocks| blocks.count > 0) {
            let example = blocks.listed.first().map(|image| format!(", such as {image}")).unwrap_or_default();
            lines
                .insert(0, format!("the trust rules of {owner} would block {}{example}", count(blocks.count, "image")));
        }
        lines.extend(trust.warnings.iter().map(|warning| format!("{owner}: {warning}")));
    }
    Ok(lines)
}
