//! Upstreams and replication rules in the replicated state.

use super::prelude::*;
use crate::{
    remotes::{self, CheckedRemote, PasswordProblem},
    replication,
    ui::admin::Remotes,
};
use flotilla_base::config::ReplicationRule;
use flotilla_metadata::View;
use flotilla_proto::{
    admin::{
        access::Password,
        remotes::{DeleteRemote, ListRemotes, Remote, RemoteKind, RemoteSettings, SetRemote},
        replication::{PlanReplication, ReplicationPlan},
    },
    wire::metadata::{self as wire, change_step::Kind},
};

impl Handler<Remotes> for ListRemotes {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Remotes> {
        let file = context.node_config()?;
        let view = context.view().await?;
        let (merged, _) = remotes::merge(&file, &view)?;

        let upstreams = file.proxy_section.upstreams.into_iter().map(|upstream| (RemoteKind::Upstream, upstream.name));
        let rules = file.replication.into_iter().map(|rule| (RemoteKind::Replication, rule.remote.name));
        let mut all = Vec::from_iter(upstreams.chain(rules).map(|(kind, name)| Remote { kind, name, settings: None }));
        for kind in [RemoteKind::Upstream, RemoteKind::Replication] {
            for (name, record) in view.remotes(stored_kind(kind))? {
                all.push(Remote { kind, name, settings: Some(remotes::settings_of(&record)) });
            }
        }
        Ok(Remotes { all, rules: merged.replication, managed: view.managed_settings()? })
    }
}

impl Handler for SetRemote {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        let name = request.settings.get("name").and_then(|name| name.as_str()).unwrap_or_default();
        remote_event("set", request.kind, name)
    });

    async fn run(self, context: &Context) -> Result<()> {
        let view = context.view().await?;
        match record_after(&view, stored_kind(self.kind), self.settings, self.password)? {
            Record::Changed(step) => store(context, view, step).await,
            Record::Unchanged(_) => Ok(()),
        }
    }
}

/// Only for admins, because it sends requests to an address of their choice.
impl Handler for PlanReplication {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<ReplicationPlan> {
        let view = context.view().await?;
        let rule = match (self.rule, self.settings) {
            (Some(name), None) => {
                let (config, _) = remotes::merge(&context.node_config()?, &view)?;
                let rule = config.replication.into_iter().find(|rule| rule.remote.name == name);
                rule.ok_or_else(|| Refused::NotFound("there is no replication rule with this name".to_owned()))?
            }
            (None, Some(settings)) => {
                let record = match record_after(&view, wire::RemoteKind::ReplicationRule, settings, self.password)? {
                    Record::Changed(step) => step.remote.unwrap_or_default(),
                    Record::Unchanged(record) => record,
                };
                let mut settings = remotes::settings_of(&record);
                if !record.password.is_empty() {
                    settings.insert("password".to_owned(), String::from_utf8_lossy(&record.password).into());
                }
                ReplicationRule::read(&serde_json::json!(settings)).map_err(Refused::Invalid)?
            }
            _ => refuse!(Invalid, "give either `rule` or `settings`"),
        };
        drop(view);

        let name = rule.remote.name.clone();
        let plan = replication::dry_run(rule, context.registry()).await;
        Ok(plan.map_err(|error| Refused::Conflict(format!("cannot plan the rule {name}: {error:#}")))?)
    }
}

impl Handler for DeleteRemote {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> =
        Effect::Changes(|request| remote_event("delete", request.kind, &request.name).deletion());

    async fn run(self, context: &Context) -> Result<()> {
        let (kind, view) = (stored_kind(self.kind), context.view().await?);
        let Some(record) = view.remotes(kind)?.remove(&self.name) else {
            refuse!(NotFound, "no {} with this name was set through the API", remotes::noun(kind));
        };
        store(context, view, remotes::deletion(kind, &self.name, &record)).await
    }
}

enum Record {
    Changed(wire::SetRemote),
    Unchanged(wire::Remote),
}

/// Checks the settings and the password, and compares them with the record that has their name.
fn record_after(
    view: &View,
    kind: wire::RemoteKind,
    settings: RemoteSettings,
    password: Option<Password>,
) -> Result<Record> {
    let remote = CheckedRemote::new(kind, settings).map_err(Refused::Invalid)?;
    let before = view.remotes(kind)?.remove(&remote.name);
    match remote.step(password.as_ref().map(|password| password.0.as_str()), before.as_ref()) {
        Ok(Some(step)) => Ok(Record::Changed(step)),
        Ok(None) => Ok(Record::Unchanged(before.unwrap_or_default())),
        Err(PasswordProblem::Missing) => refuse!(Invalid, "`username` needs a password"),
        Err(PasswordProblem::Invalid(problem)) => refuse!(Invalid, "{problem}"),
    }
}

async fn store(context: &Context, view: View, step: wire::SetRemote) -> Result<()> {
    let steps = vec![wire::ChangeStep { kind: Some(Kind::SetRemote(step)) }];
    let file = context.node_config()?;
    if let Some(after) = view.after(&steps).map_err(flotilla_metadata::Error::from)?
        && let Some(problem) = spawn_blocking(move || remotes::new_problems(&file, &view, &after)).await??.first()
    {
        refuse!(Conflict, "{problem}");
    }
    Ok(context.management()?.change_together(context.actor(), steps).await?)
}

fn stored_kind(kind: RemoteKind) -> wire::RemoteKind {
    match kind {
        RemoteKind::Upstream => wire::RemoteKind::Upstream,
        RemoteKind::Replication => wire::RemoteKind::ReplicationRule,
    }
}

fn remote_event(verb: &'static str, kind: RemoteKind, name: &str) -> AuditEvent {
    let object = match kind {
        RemoteKind::Upstream => "upstream",
        RemoteKind::Replication => "rule",
    };
    AuditEvent { reference: text(name), ..AuditEvent::about(object, verb) }
}
