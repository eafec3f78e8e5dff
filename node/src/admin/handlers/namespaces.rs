//! The settings, the members and the activity of a namespace.

use super::prelude::*;
use super::{policy::audience, trust::with_trust};
use crate::{
    admin::names::namespace,
    auth::{Author, Right, Scope, plan::DocumentPlan},
    webhooks::namespace as webhooks,
};
use flotilla_metadata::View;
use flotilla_proto::{
    admin::{
        access::Plan,
        accounts::AccessList,
        namespaces::{
            Activity, ApplyNamespace, EVENTS, Entry, GetActivity, GetNamespace, ListNamespaces, PlanNamespace,
            Settings, namespace_of,
        },
        overview::ListMembers,
    },
    browse::Time,
    oci::RepositoryName,
};
use std::collections::BTreeSet;

/// Maximum number of namespaces in an answer.
const LISTED_MAX: usize = 10_000;
/// Number of events in a page.
const PAGE: usize = 100;

impl Handler for ListNamespaces {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Login, List];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Vec<String>> {
        let scope = match context.restricted_user() {
            Some(user) => user.policy.scope_of(&user.caller, Right::Own),
            None => Some(context.listing()?.scope()),
        };
        let Some(scope) = scope else { return Ok(Vec::new()) };
        let view = context.view().await?;
        spawn_blocking(move || namespaces_in(&view, &scope)).await?
    }
}

impl Handler for GetNamespace {
    const PERMISSIONS: &[Requirement<Self>] = permissions![OwnNamespace(namespace)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Settings> {
        Ok(context.management()?.namespace(namespace(&self.namespace)?).await?)
    }
}

impl Handler for ListMembers {
    const PERMISSIONS: &[Requirement<Self>] = permissions![OwnNamespace(namespace)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<AccessList> {
        Ok(context.management()?.members(namespace(&self.namespace)?, audience(context)).await?)
    }
}

impl Handler<DocumentPlan> for PlanNamespace {
    const PERMISSIONS: &[Requirement<Self>] = permissions![OwnNamespace(namespace)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<DocumentPlan> {
        let name = namespace(&self.namespace)?;
        let management = context.management()?.expecting(self.new_accounts);
        let planned = management.plan_namespace(name, &self.text, author(context)).await?;
        with_trust(context, planned.plan, Some(name), planned.record).await
    }
}

impl Handler for ApplyNamespace {
    const PERMISSIONS: &[Requirement<Self>] = permissions![OwnNamespace(namespace)];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        namespace: valid::<RepositoryName>(&request.namespace),
        version: Some(request.replaces.saturating_add(1)),
        removes: request.removes,
        ..AuditEvent::about("namespace", "apply").document(&request.text)
    });

    async fn run(self, context: &Context) -> Result<Plan> {
        namespace(&self.namespace)?;
        Ok(context.management()?.apply_namespace(self, context.actor(), author(context)).await?)
    }
}

impl Handler for GetActivity {
    const PERMISSIONS: &[Requirement<Self>] = permissions![OwnNamespace(namespace)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Activity> {
        if !self.event.is_empty() && !EVENTS.contains(&self.event.as_str()) {
            refuse!(Invalid, "`event` must be one of {}", EVENTS.join(", "));
        }
        let text = self.text.trim().to_lowercase();
        let has_filter = !text.is_empty() || !self.event.is_empty();
        // Apply limits the length of an activity, so a filter can read all of it.
        let limit = if has_filter { usize::MAX } else { PAGE + 1 };

        let view = context.view().await?;
        let mut activity = Activity::default();
        for (number, event) in view.activity(namespace(&self.namespace)?, self.cursor.unwrap_or(u64::MAX), limit)? {
            let mut entry =
                Entry { at: Time(event.at_wall), by: webhooks::author(&view, &event), ..Default::default() };
            webhooks::class(&event).clone_into(&mut entry.event);
            entry.text = webhooks::sentence(&event);

            let has_kind = self.event.is_empty() || entry.event == self.event;
            if !has_kind || !format!("{} {}", entry.by, entry.text).to_lowercase().contains(&text) {
                continue;
            }
            if activity.entries.len() == PAGE {
                activity.next = Some(number);
                break;
            }
            activity.entries.push(entry);
        }
        Ok(activity)
    }
}

fn author(context: &Context) -> Author<'_> {
    let may_delete = context.registry().settings().delete;
    context.restricted_user().map_or(Author::Operator, |user| Author::Owner { caller: &user.caller, may_delete })
}

/// The namespaces that a scope names, and those within it that have a repository or a document.
fn namespaces_in(view: &View, scope: &Scope) -> Result<Vec<String>> {
    let named = scope.patterns().filter_map(namespace_of).filter(|name| !name.contains('*')).map(str::to_owned);
    let with_document = view.namespaces()?.into_iter().filter(|(_, record)| !record.deleted).map(|(name, _)| name);
    let mut names: BTreeSet<String> = named.chain(with_document).collect();
    let is_owned = |name: &str| scope.contains_all(&format!("{name}/"));
    names.retain(|name| is_owned(name));
    for start in scope.starts("") {
        for name in view.top_level_names(start, &|repository| repository.contains('/')) {
            if names.len() >= LISTED_MAX {
                break;
            }
            names.extend(Some(name?).filter(|name| is_owned(name)));
        }
    }
    Ok(names.into_iter().collect())
}
