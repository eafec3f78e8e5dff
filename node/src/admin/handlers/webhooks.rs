//! The webhooks of a namespace.

use super::prelude::*;
use crate::{admin::names, auth::suspension, webhooks::namespace as webhooks};
use flotilla_metadata::View;
use flotilla_proto::{
    admin::namespaces::{
        AddWebhook, ConfirmWebhook, DeleteWebhook, Delivery, EditWebhook, ListWebhooks, TestWebhook, Webhook,
    },
    browse::Time,
    metadata::{ALL_WEBHOOKS_MAX, WEBHOOKS_MAX},
    oci::RepositoryName,
    wire::metadata as wire,
};

impl Handler for ListWebhooks {
    const PERMISSIONS: &[Requirement<Self>] = permissions![OwnNamespace(namespace)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Vec<Webhook>> {
        let namespace = &self.namespace;
        let view = context.view().await?;
        let hosts = webhooks::allowed_hosts(&view)?;
        let suspended = suspension::explain(&view, namespace)?;
        let describe = |(_, name, record): (String, String, wire::Webhook)| {
            let target = record.target.unwrap_or_default();
            Webhook {
                problem: webhooks::usable_url(&target, &hosts).err().or_else(|| suspended.clone()),
                harbor_format: webhooks::format_of(&target).harbor(),
                version: webhooks::version(&target),
                has_authorization: !target.authorization.is_empty(),
                name,
                origin: target.origin,
                added_by: target.added_by,
                paused: false,
                chat: target.chat,
                events: target.events,
                deliveries: record.deliveries.into_iter().map(delivery).collect(),
            }
        };
        let mut all: Vec<Webhook> =
            view.webhooks(Some(names::namespace(namespace)?))?.into_iter().map(describe).collect();
        drop(view);

        for webhook in &mut all {
            webhook.paused = context.access().pauses_webhooks_of(&webhook.added_by).await?;
            if webhook.paused && webhook.problem.is_none() {
                webhook.problem =
                    Some("the user who added it has lost their access, and no owner has confirmed it".to_owned());
            }
        }
        Ok(all)
    }
}

impl Handler for AddWebhook {
    const PERMISSIONS: &[Requirement<Self>] = permissions![OwnNamespace(namespace)];
    const EFFECT: Effect<Self> = Effect::Changes(|request| webhook_event("create", &request.namespace, &request.name));

    async fn run(self, context: &Context) -> Result<()> {
        let added = DeleteWebhook { namespace: self.namespace.clone(), name: self.name.clone() };
        add(context, self).await?;

        // A transfer that has overtaken this request has not seen the webhook.
        if context
            .restricted_user()
            .is_some_and(|user| !context.access().newest_policy().owns(&user.caller, &added.namespace))
        {
            added.run(context).await?;
            refuse!(Denied, "you no longer own this namespace");
        }
        Ok(())
    }
}

impl Handler for EditWebhook {
    const PERMISSIONS: &[Requirement<Self>] = permissions![OwnNamespace(namespace)];
    const EFFECT: Effect<Self> = Effect::Changes(|request| webhook_event("edit", &request.namespace, &request.name));

    async fn run(self, context: &Context) -> Result<()> {
        let (namespace, name) = (self.namespace.clone(), self.name.clone());
        let view = context.view().await?;
        let present = target_of(&view, &namespace, &name)?;
        let target = webhooks::edited(&present, self, context.who(), &webhooks::allowed_hosts(&view)?)?;
        drop(view);
        if target == present {
            return Ok(());
        }

        let command = wire::SetWebhook { namespace, name, expected_id: present.id, target: Some(target) };
        if context.change(command).await?.count == 0 {
            refuse!(Outdated, "somebody else has just changed this webhook");
        }
        Ok(())
    }
}

impl Handler for ConfirmWebhook {
    const PERMISSIONS: &[Requirement<Self>] = permissions![OwnNamespace(namespace)];
    const EFFECT: Effect<Self> = Effect::Changes(|request| webhook_event("confirm", &request.namespace, &request.name));

    async fn run(self, context: &Context) -> Result<()> {
        let Self { namespace, name } = self;
        let target =
            wire::WebhookTarget { added_by: context.who(), ..target_of(&context.view().await?, &namespace, &name)? };
        let command = wire::SetWebhook { namespace, name, expected_id: target.id.clone(), target: Some(target) };
        if context.change(command).await?.count == 0 {
            refuse!(Outdated, "somebody else has just changed this webhook");
        }
        Ok(())
    }
}

impl Handler for DeleteWebhook {
    const PERMISSIONS: &[Requirement<Self>] = permissions![OwnNamespace(namespace)];
    const EFFECT: Effect<Self> = Effect::Changes(|request| webhook_event("delete", &request.namespace, &request.name));

    async fn run(self, context: &Context) -> Result<()> {
        let Self { namespace, name } = self;
        let expected_id = target_of(&context.view().await?, &namespace, &name)?.id;
        let done = context.change(wire::SetWebhook { namespace, name, expected_id, target: None }).await?;
        if done.count == 0 {
            refuse!(Outdated, "somebody else has just changed this webhook");
        }
        Ok(())
    }
}

impl Handler for TestWebhook {
    const PERMISSIONS: &[Requirement<Self>] = permissions![OwnNamespace(namespace)];
    const EFFECT: Effect<Self> = Effect::Changes(|request| webhook_event("test", &request.namespace, &request.name));

    async fn run(self, context: &Context) -> Result<Delivery> {
        let Self { namespace, name } = self;
        let target = target_of(&context.view().await?, &namespace, &name)?;
        if let Some(reason) = suspension::explain(&context.metadata().view()?, &namespace)? {
            refuse!(Conflict, "{reason}");
        }
        let receiver = webhooks::Receiver { namespace: &namespace, name: &name, target: &target };
        let sent = context
            .services()?
            .webhook_notifier
            .send_test(context.metadata().view()?, receiver, context.actor())
            .await?;
        context
            .change(wire::RecordDeliveries {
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

async fn add(context: &Context, asked: AddWebhook) -> Result<()> {
    let view = context.view().await?;
    let hosts = webhooks::allowed_hosts(&view)?;
    let target = Some(webhooks::target(&asked, context.who(), &hosts).map_err(Refused::Invalid)?);
    let AddWebhook { namespace, name, .. } = asked;
    let present = view.webhook(names::namespace(&namespace)?, &name)?.and_then(|webhook| webhook.target);
    drop(view);
    let expected_id = present.filter(webhooks::has_lost_secrets).unwrap_or_default().id;
    let command = wire::SetWebhook { namespace: namespace.clone(), name: name.clone(), expected_id, target };
    if context.change(command).await?.count > 0 {
        return Ok(());
    }
    if context.metadata().view()?.webhook(&namespace, &name)?.is_some() {
        refuse!(AlreadyExists, "there is a webhook {name} already: edit it, or choose another name");
    }
    refuse!(Conflict, "a namespace has at most {WEBHOOKS_MAX} webhooks, and the registry {ALL_WEBHOOKS_MAX}");
}

fn target_of(view: &View, namespace: &str, name: &str) -> Result<wire::WebhookTarget> {
    let target = view.webhook(names::namespace(namespace)?, name)?.and_then(|webhook| webhook.target);
    target.ok_or_else(|| Error::Refused(Refused::NotFound(format!("{namespace} has no such webhook"))))
}

fn delivery(stored: wire::Delivery) -> Delivery {
    Delivery { at: Time(stored.at_wall), event: stored.event, accepted: stored.accepted, result: stored.result }
}

fn webhook_event(name: &'static str, namespace: &str, webhook: &str) -> AuditEvent {
    AuditEvent { namespace: valid::<RepositoryName>(namespace), ..AuditEvent::about("webhook", name).tag(webhook) }
}
