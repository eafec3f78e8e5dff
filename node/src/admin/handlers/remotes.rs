//! Upstreams and replication rules in the replicated state.

use super::prelude::*;
use crate::remotes::{self, CheckedRemote, PasswordProblem};
use flotilla_metadata::View;
use flotilla_proto::{
    admin::remotes::{DeleteRemote, ListRemotes, Remote, RemoteKind, SetRemote},
    wire::metadata::{self as wire, change_step::Kind},
};

impl Handler for ListRemotes {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Vec<Remote>> {
        let file = context.node_config()?;
        let upstreams = file.proxy_section.upstreams.into_iter().map(|upstream| (RemoteKind::Upstream, upstream.name));
        let rules = file.replication.into_iter().map(|rule| (RemoteKind::Replication, rule.remote.name));
        let mut all = Vec::from_iter(upstreams.chain(rules).map(|(kind, name)| Remote { kind, name, settings: None }));

        let view = context.view().await?;
        for kind in [RemoteKind::Upstream, RemoteKind::Replication] {
            for (name, record) in view.remotes(stored_kind(kind))? {
                all.push(Remote { kind, name, settings: Some(remotes::settings_of(&record)) });
            }
        }
        Ok(all)
    }
}

impl Handler for SetRemote {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        let name = request.settings.get("name").and_then(|name| name.as_str()).unwrap_or_default();
        remote_event("set", request.kind, name)
    });

    async fn run(self, context: &Context) -> Result<()> {
        let remote = CheckedRemote::new(stored_kind(self.kind), self.settings).map_err(Refused::Invalid)?;
        let view = context.view().await?;
        let password = self.password.as_ref().map(|password| password.0.as_str());
        match remote.step(password, view.remotes(remote.kind)?.get(&remote.name)) {
            Ok(Some(step)) => store(context, view, step).await,
            Ok(None) => Ok(()),
            Err(PasswordProblem::Missing) => refuse!(Invalid, "`username` needs a password"),
            Err(PasswordProblem::Invalid(problem)) => refuse!(Invalid, "{problem}"),
        }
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
