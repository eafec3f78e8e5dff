//! Requests about a namespace: its document, its activity and its webhooks.

use super::{Desk, Operators, access::refused, names::repository_name};
use crate::{
    auth::{Author, Right, Scope, plan::DocumentPlan, suspension},
    webhooks::namespace as webhooks,
};
use anyhow::{Context as _, Result, bail, ensure};
use flotilla_metadata::{View, query::Order};
use flotilla_proto::{
    admin::{
        Refused,
        access::Plan,
        namespaces::{
            Activity, AddWebhook, ApplyNamespace, ConfirmWebhook, DeleteWebhook, Delivery, EVENTS, Entry, GetActivity,
            HarborFormat, PlanNamespace, TestWebhook, Webhook, namespace_of,
        },
    },
    browse::Time,
    metadata::{ALL_WEBHOOKS_MAX, WEBHOOKS_MAX},
    oci::Tag,
    wire::metadata as wire,
};
use std::collections::BTreeSet;

/// Maximum number of namespaces in an answer.
const LISTED_MAX: usize = 10_000;
/// Number of events in a page.
const PAGE: usize = 100;

pub(super) fn checked(namespace: &str) -> Result<&str> {
    ensure!(
        !namespace.contains('/') && repository_name(namespace).is_ok(),
        Refused(format!(
            "{namespace:?} is not a namespace: write the part of a repository's name before its first slash, in lower case"
        ))
    );
    Ok(namespace)
}

/// The stored form of a webhook's format. Limits its events to those that the format has.
fn harbor_format(webhook: &mut AddWebhook) -> Result<Option<wire::HarborFormat>> {
    let Some(format) = webhook.format else { return Ok(None) };
    ensure!(!webhook.chat, Refused("a webhook sends either chat messages or one of Harbor's formats".to_owned()));
    ensure!(
        webhook.events.iter().all(|event| HarborFormat::EVENTS.contains(&event.as_str())),
        Refused("Harbor's formats support only the events push and delete".to_owned())
    );
    if webhook.events.is_empty() {
        webhook.events = HarborFormat::EVENTS.map(str::to_owned).into();
    }

    Ok(Some(match format {
        HarborFormat::Default => wire::HarborFormat::Default,
        HarborFormat::CloudEvents => wire::HarborFormat::CloudEvents,
    }))
}

impl Operators {
    pub(super) async fn plan_namespace(&self, desk: &Desk, asked: PlanNamespace) -> Result<DocumentPlan> {
        let name = checked(&asked.namespace)?;
        let planned = self.management()?.plan_namespace(name, &asked.text, desk.author()).await.map_err(refused)?;
        desk.with_trust(planned.plan, Some(name), planned.record).await
    }

    pub(super) async fn apply_namespace(&self, desk: &Desk, asked: ApplyNamespace) -> Result<Plan> {
        checked(&asked.namespace)?;
        self.management()?.apply_namespace(asked, desk.actor(), desk.author()).await.map_err(refused)
    }

    pub(super) async fn add_webhook(&self, desk: &Desk, asked: AddWebhook) -> Result<()> {
        let added = DeleteWebhook { namespace: asked.namespace.clone(), name: asked.name.clone() };
        desk.add_webhook(asked).await?;

        // A transfer that has overtaken this request has not seen the webhook.
        if desk.user().is_some_and(|user| !self.access.newest_policy().owns(&user.caller, &added.namespace)) {
            desk.delete_webhook(added).await?;
            bail!(Refused("you no longer own this namespace".to_owned()));
        }
        Ok(())
    }
}

impl Desk {
    fn author(&self) -> Author<'_> {
        let may_delete = self.registry().settings().delete;
        self.user().map_or(Author::Operator, |user| Author::Owner { caller: &user.caller, may_delete })
    }

    pub(super) async fn namespaces(&self) -> Result<Vec<String>> {
        let scope = match self.user() {
            Some(user) => user.policy.scope_of(&user.caller, Right::Own),
            None => Some(self.listing()?.scope()),
        };
        let Some(scope) = scope else { return Ok(Vec::new()) };
        let view = self.view().await?;
        tokio::task::spawn_blocking(move || namespaces_in(&view, &scope)).await.context("the query failed")?
    }

    pub(super) async fn activity(&self, asked: GetActivity) -> Result<Activity> {
        ensure!(
            asked.event.is_empty() || EVENTS.contains(&asked.event.as_str()),
            Refused(format!("`event` must be one of {}", EVENTS.join(", ")))
        );
        let text = asked.text.trim().to_lowercase();
        let has_filter = !text.is_empty() || !asked.event.is_empty();
        // Apply limits the length of an activity, so a filter can read all of it.
        let limit = if has_filter { usize::MAX } else { PAGE + 1 };

        let view = self.view().await?;
        let mut activity = Activity::default();
        for (number, event) in view.activity(checked(&asked.namespace)?, asked.cursor.unwrap_or(u64::MAX), limit)? {
            let mut entry =
                Entry { at: Time(event.at_wall), by: webhooks::author(&view, &event), ..Default::default() };
            webhooks::class(&event).clone_into(&mut entry.event);
            entry.text = webhooks::sentence(&event);

            let has_kind = asked.event.is_empty() || entry.event == asked.event;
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

    pub(super) async fn webhooks(&self, access: &crate::auth::Access, namespace: &str) -> Result<Vec<Webhook>> {
        let view = self.view().await?;
        let hosts = webhooks::allowed_hosts(&view)?;
        let suspended = suspension::explain(&view, namespace)?;
        let describe = |(_, name, record): (String, String, wire::Webhook)| {
            let target = record.target.unwrap_or_default();
            Webhook {
                problem: webhooks::usable_url(&target, &hosts).err().or_else(|| suspended.clone()),
                harbor_format: target.harbor_format.map(|_| match target.harbor_format() {
                    wire::HarborFormat::Default => HarborFormat::Default,
                    wire::HarborFormat::CloudEvents => HarborFormat::CloudEvents,
                }),
                name,
                origin: target.origin,
                added_by: target.added_by,
                paused: false,
                chat: target.chat,
                events: target.events,
                deliveries: record.deliveries.into_iter().map(delivery).collect(),
            }
        };
        let mut all: Vec<Webhook> = view.webhooks(Some(checked(namespace)?))?.into_iter().map(describe).collect();
        drop(view);

        for webhook in &mut all {
            webhook.paused = access.pauses_webhooks_of(&webhook.added_by).await?;
            if webhook.paused && webhook.problem.is_none() {
                webhook.problem =
                    Some("the user who added it has lost their access, and no owner has confirmed it".to_owned());
            }
        }
        Ok(all)
    }

    pub(super) async fn confirm_webhook(&self, ConfirmWebhook { namespace, name }: ConfirmWebhook) -> Result<()> {
        let target = wire::WebhookTarget { added_by: self.who(), ..target_of(&self.view().await?, &namespace, &name)? };
        let command = wire::SetWebhook { namespace, name, expected_id: target.id.clone(), target: Some(target) };
        ensure!(
            self.change(command).await?.count > 0,
            Refused("somebody else has just changed this webhook".to_owned())
        );
        Ok(())
    }

    pub(super) async fn add_webhook(&self, mut asked: AddWebhook) -> Result<()> {
        let format = harbor_format(&mut asked)?;
        ensure!(
            asked.name.parse::<Tag>().is_ok(),
            Refused("the name of a webhook has up to 128 letters, digits and `._-`, like team-chat".to_owned())
        );
        let view = self.view().await?;
        let target = webhooks::target(&asked, self.who(), &webhooks::allowed_hosts(&view)?).map_err(Refused)?;
        let target = Some(wire::WebhookTarget { harbor_format: format.map(i32::from), ..target });
        let AddWebhook { namespace, name, .. } = asked;
        let present = view.webhook(checked(&namespace)?, &name)?.and_then(|webhook| webhook.target);
        drop(view);
        let expected_id = present.filter(webhooks::has_lost_secrets).unwrap_or_default().id;
        let command = wire::SetWebhook { namespace: namespace.clone(), name: name.clone(), expected_id, target };
        if self.change(command).await?.count > 0 {
            return Ok(());
        }
        Err(Refused(match self.registry().metadata().view()?.webhook(&namespace, &name)? {
            Some(_) => format!("there is a webhook {name} already: delete it first, or choose another name"),
            None => format!("a namespace has at most {WEBHOOKS_MAX} webhooks, and the registry {ALL_WEBHOOKS_MAX}"),
        })
        .into())
    }

    pub(super) async fn delete_webhook(&self, DeleteWebhook { namespace, name }: DeleteWebhook) -> Result<()> {
        let expected_id = target_of(&self.view().await?, &namespace, &name)?.id;
        let done = self.change(wire::SetWebhook { namespace, name, expected_id, target: None }).await?;
        ensure!(done.count > 0, Refused("somebody else has just changed this webhook".to_owned()));
        Ok(())
    }

    pub(super) async fn test_webhook(
        &self,
        TestWebhook { namespace, name }: TestWebhook,
        sender: &webhooks::Sender,
    ) -> Result<Delivery> {
        let target = target_of(&self.view().await?, &namespace, &name)?;
        if let Some(reason) = suspension::explain(&self.registry().metadata().view()?, &namespace)? {
            bail!(Refused(reason));
        }
        let receiver = webhooks::Receiver { namespace: &namespace, name: &name, target: &target };
        let sent = sender.send_test(self.registry().metadata().view()?, receiver, self.actor()).await?;
        self.change(wire::RecordDeliveries {
            namespace,
            name,
            id: target.id,
            cursor: 0,
            deliveries: vec![sent.clone()],
        })
        .await?;
        Ok(delivery(sent))
    }
}

fn target_of(view: &View, namespace: &str, name: &str) -> Result<wire::WebhookTarget> {
    let target = view.webhook(checked(namespace)?, name)?.and_then(|webhook| webhook.target);
    Ok(target.ok_or_else(|| Refused(format!("{namespace} has no such webhook")))?)
}

fn delivery(stored: wire::Delivery) -> Delivery {
    Delivery { at: Time(stored.at_wall), event: stored.event, accepted: stored.accepted, result: stored.result }
}

/// The namespaces that a scope names, and those within it that have a repository or a document.
fn namespaces_in(view: &View, scope: &Scope) -> Result<Vec<String>> {
    let named = scope.patterns().filter_map(namespace_of).filter(|name| !name.contains('*')).map(str::to_owned);
    let with_document = view.namespaces()?.into_iter().filter(|(_, record)| !record.deleted).map(|(name, _)| name);
    let mut names: BTreeSet<String> = named.chain(with_document).collect();
    let is_owned = |name: &str| scope.contains_all(&format!("{name}/"));
    names.retain(|name| is_owned(name));
    for start in scope.starts("") {
        let mut after = Vec::new();
        while names.len() < LISTED_MAX
            && let Some(next) = view.list_repositories(Order::Name, start, &after, 1, &|name| name.contains('/'))?.pop()
        {
            let name = namespace_of(&next.name).unwrap_or_default();
            after = [name.as_bytes(), b"/\xff"].concat();
            names.extend(is_owned(name).then(|| name.to_owned()));
        }
    }
    Ok(names.into_iter().collect())
}
