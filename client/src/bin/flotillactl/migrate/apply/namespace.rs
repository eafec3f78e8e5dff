//! The plan for one namespace: its document and its owners, or with `--finish` only its retention, quota, webhooks and descriptions.

use super::NewAccounts;
use crate::{
    migrate::{
        NOBODY,
        folder::{self, Folder},
        is_refusal,
    },
    output, policy,
};
use anyhow::{Context as _, ensure};
use flotilla_client::{
    admin,
    harbor::translate::{Extras, Webhook},
};
use flotilla_proto::{
    admin::{
        access::Plan,
        namespaces::{AddWebhook, ApplyNamespace, GetNamespace, ListWebhooks, PlanNamespace, Settings},
        ownership::{SetNamespaceQuota, TransferNamespace},
        repositories::{GetDescription, SetDescription},
    },
    units,
};
use serde_yaml_ng::{Mapping, Value};

pub(super) struct NamespacePlan {
    pub(super) name: String,
    present: Settings,
    document: String,
    document_plan: Plan,
    /// Empty if the owners stay.
    owner_changes: Vec<String>,
    /// In bytes.
    quota: Option<u64>,
    extras: Extras,
}

impl NamespacePlan {
    /// Fails if the document has a mistake.
    pub(super) async fn read(
        registry: &admin::Node,
        folder: &Folder,
        name: &str,
        mut extras: Extras,
        new_accounts: &NewAccounts,
        finishes: bool,
    ) -> anyhow::Result<Self> {
        folder::check_namespace(name)?;
        let file = folder::document(name);
        let present = registry.ask(GetNamespace { namespace: name.to_owned() }).await?;

        let written: Mapping = folder.yaml(&file)?;
        let in_force: Mapping = serde_yaml_ng::from_str(&present.text)?;
        let document = if finishes {
            ensure!(present.version > 0, "run --apply without --finish first");
            let existing = registry.ask(ListWebhooks { namespace: name.to_owned() }).await?;
            extras.webhooks.retain(|webhook| existing.iter().all(|other| other.name != webhook.name));
            with_retention_of(with_immutable(in_force, &extras)?, &written)?
        } else {
            let owners = if extras.owners.is_empty() { vec![NOBODY.to_owned()] } else { extras.owners };
            extras = Extras { owners, ..Extras::default() };
            with_retention_of(written, &in_force)?
        };

        let new_accounts = new_accounts.named_in(&document);
        let document_plan =
            registry.ask(PlanNamespace { namespace: name.to_owned(), text: document.clone(), new_accounts }).await?;
        policy::print_mistakes(&document_plan);
        ensure!(document_plan.mistakes.is_empty(), "correct {}", folder.path(&file).display());

        let quota =
            extras.quota.as_deref().map(|at_harbor| quota_here(at_harbor, extras.free, &present)).transpose()?;
        let owner_changes = if finishes { Vec::new() } else { plan_owners(registry, name, &extras.owners).await? };
        Ok(Self { name: name.to_owned(), present, document, document_plan, owner_changes, quota, extras })
    }

    fn changes_document(&self) -> bool {
        self.present.version == 0 || !self.document_plan.changes.is_empty()
    }

    pub(super) fn removals_to_confirm(&self) -> Option<u64> {
        self.document_plan.removals.as_ref().filter(|removals| removals.needs_number && self.changes_document())?.number
    }

    pub(super) fn print(&self) -> anyhow::Result<()> {
        let Extras { quota, webhooks, descriptions, .. } = &self.extras;
        let mut lines = self.owner_changes.clone();
        lines.extend(self.quota.zip(quota.as_ref()).map(|(here, at_harbor)| {
            format!(
                "quota: {}, of which {} are used; {at_harbor} at Harbor",
                output::size(here),
                output::size(self.present.used)
            )
        }));
        lines.extend(
            webhooks
                .iter()
                .map(|webhook| format!("+ webhook {} to {}", webhook.name, webhook.origin().unwrap_or_default())),
        );
        lines.extend(descriptions.keys().map(|repository| format!("description of {repository}, unless it has one")));
        if lines.is_empty() && !self.changes_document() {
            return Ok(());
        }

        output::line(&format!("== namespace {}", self.name))?;
        output::lines("", &lines)?;
        if self.changes_document() {
            // One number confirms the removals of all namespaces, so this plan must not name its own.
            let mut plan = self.document_plan.clone();
            if let Some(removals) = &mut plan.removals {
                removals.needs_number = false;
                removals.number = None;
            }
            policy::describe(&plan, false, "the empty document")?;
        }
        Ok(())
    }

    pub(super) async fn apply(&self, registry: &admin::Node) -> anyhow::Result<()> {
        let namespace = || self.name.clone();

        // The document comes first: it creates the namespace, whether or not images have arrived.
        if self.changes_document() {
            let text = self.document.clone();
            let replaces = self.document_plan.version;
            registry
                .ask(ApplyNamespace { namespace: namespace(), text, replaces, removes: self.removals_to_confirm() })
                .await?;
        }
        if !self.owner_changes.is_empty() {
            registry.ask(transfer(&self.name, &self.extras.owners)).await?;
        }
        if let Some(quota) = self.quota.map(|bytes| format!("{bytes}B")) {
            let change = registry.ask(SetNamespaceQuota { namespace: namespace(), quota }).await?;
            output::lines("warning: ", &change.warnings)?;
        }

        for (repository, text) in &self.extras.descriptions {
            match describe(registry, repository, text).await {
                // A repository without tags was not copied.
                Err(error) if is_refusal(&error) => {
                    output::line(&format!("warning: {repository} gets no description: {error}"))?
                }
                described => described?,
            }
        }
        for Webhook { name, url, authorization, chat, harbor_format: format, events } in
            self.extras.webhooks.iter().cloned()
        {
            registry.ask(AddWebhook { namespace: namespace(), name, url, authorization, chat, format, events }).await?;
        }
        Ok(())
    }
}

fn transfer(namespace: &str, owners: &[String]) -> TransferNamespace {
    TransferNamespace {
        namespace: namespace.to_owned(),
        owners: owners.to_vec(),
        keep_team: true,
        ..Default::default()
    }
}

async fn plan_owners(registry: &admin::Node, namespace: &str, owners: &[String]) -> anyhow::Result<Vec<String>> {
    match registry.ask(TransferNamespace { dry_run: true, ..transfer(namespace, owners) }).await {
        // The namespace does not exist yet.
        Err(error) if is_refusal(&error) => Ok(owners.iter().map(|owner| format!("+ owner {owner}")).collect()),
        planned => Ok(planned?.changes),
    }
}

/// Harbor counts a layer once in a project, and this registry once in each repository. So the same limit could be exceeded at once.
fn quota_here(at_harbor: &str, free: Option<u64>, present: &Settings) -> anyhow::Result<u64> {
    let limit = units::parse_size(at_harbor)
        .with_context(|| format!("the quota {at_harbor:?} in projects.yml is not a size like 10GiB"))?;
    Ok(free.map_or(limit, |free| limit.max(present.used.saturating_add(free))))
}

/// Adds the rules for immutable tags that had to wait for the end of the copy.
fn with_immutable(mut document: Mapping, extras: &Extras) -> anyhow::Result<Mapping> {
    for rule in &extras.immutable {
        let rule = serde_yaml_ng::to_value(rule)?;
        let rules = document.entry("immutable".into()).or_insert(Value::Sequence(Vec::new()));
        let rules = rules.as_sequence_mut().context("`immutable` of the present document is not a list")?;
        if !rules.contains(&rule) {
            rules.push(rule);
        }
    }
    Ok(document)
}

fn with_retention_of(mut document: Mapping, other: &Mapping) -> anyhow::Result<String> {
    match other.get("retention") {
        Some(rules) => document.insert("retention".into(), rules.clone()),
        None => document.shift_remove("retention"),
    };
    Ok(serde_yaml_ng::to_string(&document)?)
}

async fn describe(registry: &admin::Node, repository: &str, text: &str) -> Result<(), admin::Error> {
    let present = registry.ask(GetDescription { repository: repository.to_owned() }).await?;
    if present.version == 0 {
        registry.ask(SetDescription { repository: repository.to_owned(), text: text.to_owned(), replaces: 0 }).await?;
    }
    Ok(())
}
