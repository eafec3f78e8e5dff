//! Documents and webhooks of namespaces. Proposers decide their content; apply keeps two of them from overwriting each other.

use super::access::done;
use super::activity;
use super::apply::{Applied, Machine, UNSUPPORTED};
use super::keys::{Table, key};
use super::levels;
use super::records::{get, scan};
use super::repositories::is_name;
use super::tables::{Tables, TablesError};
use flotilla_proto::admin::namespaces::namespace_of;
use flotilla_proto::metadata::{ALL_WEBHOOKS_MAX, DELIVERIES_MAX, DOCUMENTS_MAX, WEBHOOKS_MAX};
use flotilla_proto::wire::metadata as wire;

pub(crate) fn webhook_key(namespace: &str, name: &str) -> Vec<u8> {
    key(Table::Webhook, &[namespace.as_bytes(), &[0], name.as_bytes()])
}

/// The record of a repository's namespace. Its version is 0 if there is no document.
pub(crate) fn record_for(
    tables: &dyn Tables,
    cluster: &wire::Cluster,
    repository: &str,
) -> Result<wire::Namespace, TablesError> {
    let Some(name) = namespace_of(repository).filter(|_| cluster.namespaces.is_some()) else {
        return Ok(wire::Namespace::default());
    };
    Ok(get(tables, &key(Table::Namespace, &[name.as_bytes()]))?.unwrap_or_default())
}

impl Machine<'_> {
    pub(super) fn namespace_of(&self, repository: &str) -> Result<wire::Namespace, TablesError> {
        record_for(&*self.tables, &self.cluster, repository)
    }

    pub(super) fn set_namespace(&mut self, command: &wire::SetNamespace) -> Applied {
        let Some(document) = command.document.as_ref().filter(|_| is_name(&command.name)) else {
            return Ok(UNSUPPORTED);
        };
        let record = key(Table::Namespace, &[command.name.as_bytes()]);
        let before: wire::Namespace = self.get(&record)?.unwrap_or_default();
        let mut totals = self.cluster.namespaces.unwrap_or_default();
        let assignment = document.assignment.clone().unwrap_or_default();
        let was_counted = before.version > 0 && !before.deleted;
        totals.documents = totals.documents.saturating_sub(u64::from(was_counted)) + u64::from(!assignment.deleted);
        if document.version != before.version + 1
            || command.policy_version != self.policy_version()
            || totals.documents > DOCUMENTS_MAX
        {
            return done(0);
        }

        let keep = document.keep.as_ref();
        let has_limits = assignment.quota_bytes > 0
            || keep.is_some_and(|keep| !keep.immutable.is_empty() || !keep.quotas.is_empty());
        let retention_rules = keep.map_or(0, |keep| keep.retention.len() as u64);
        totals.revision += 1;
        totals.retention_rules = totals.retention_rules.saturating_sub(before.retention_rules) + retention_rules;
        self.cluster.namespaces = Some(totals);
        let mut namespace = wire::Namespace {
            version: document.version,
            revision: totals.revision,
            applied_mono: self.cluster.mono,
            guarded_version: if has_limits { document.version } else { 0 },
            retention_rules,
            deleted: assignment.deleted,
            ..before
        };
        self.follow_epochs(&command.name, &assignment, &mut namespace)?;
        self.put(&record, &namespace)?;
        self.put(&key(Table::Document, &[command.name.as_bytes()]), document)?;
        self.record_settings(&command.name, command.summary.clone())?;
        done(1)
    }

    /// Ends what the next owners of a namespace must not inherit. The stored document is still the former one.
    fn follow_epochs(
        &mut self,
        name: &str,
        next: &wire::Assignment,
        record: &mut wire::Namespace,
    ) -> Result<(), TablesError> {
        let stored: Option<wire::Policy> = self.get(&key(Table::Document, &[name.as_bytes()]))?;
        let former = stored.and_then(|document| document.assignment).unwrap_or_default();

        if next.team_epoch > former.team_epoch {
            let deleted = self.delete_records_of(name, Table::Webhook)?;
            let totals = self.cluster.namespaces.get_or_insert_default();
            totals.webhooks = totals.webhooks.saturating_sub(deleted);
        }

        // The team always ends with the history, so no webhook keeps a cursor into the deleted activity.
        if next.history_epoch > former.history_epoch {
            self.delete_records_of(name, Table::Activity)?;
            self.forget_usage_days(name)?;
            let retention = self.cluster.retention.clone().unwrap_or_default();
            record.first_run = retention.runs + 1;
            record.first_tag_write = retention.tag_writes + 1;
        }
        Ok(())
    }

    /// Only for tables with a limit for each namespace. Returns the number of deleted records.
    pub(super) fn delete_records_of(&mut self, namespace: &str, table: Table) -> Result<u64, TablesError> {
        let records = scan(&*self.tables, table, &[namespace.as_bytes(), &[0]], usize::MAX)?;
        for (record, _) in &records {
            self.delete(record)?;
        }
        Ok(records.len() as u64)
    }

    pub(super) fn set_webhook(&mut self, command: &wire::SetWebhook) -> Applied {
        let wire::SetWebhook { namespace, name, expected_id, target } = command;
        if !is_name(namespace) || !is_name(name) {
            return Ok(UNSUPPORTED);
        }
        let record = webhook_key(namespace, name);
        let stored: wire::Webhook = self.get(&record)?.unwrap_or_default();
        let before = stored.target.clone();
        let mut totals = self.cluster.namespaces.unwrap_or_default();
        let own = scan(&*self.tables, Table::Webhook, &[namespace.as_bytes(), &[0]], WEBHOOKS_MAX)?.len();
        let is_possible = match &before {
            Some(before) => before.id == expected_id,
            None => {
                expected_id.is_empty() && target.is_some() && own < WEBHOOKS_MAX && totals.webhooks < ALL_WEBHOOKS_MAX
            }
        };
        if !is_possible {
            return done(0);
        }

        totals.webhooks = totals.webhooks.saturating_sub(u64::from(before.is_some())) + u64::from(target.is_some());
        self.cluster.namespaces = Some(totals);
        // A confirmed webhook keeps its cursor, and so sends the events of its pause.
        let is_confirmation = target.as_ref().is_some_and(|target| before.is_some() && target.id == expected_id);
        if is_confirmation && levels::WEBHOOK_CONFIRMATIONS.applies(&self.cluster) {
            // Apply must not compare secrets, because a backup has none.
            let summary = match before.as_ref().zip(target.as_ref()) {
                Some((old, new)) if old.origin != new.origin => format!("changed the webhook {name} to {}", new.origin),
                Some((old, new)) if old.added_by != new.added_by => format!("confirmed or changed the webhook {name}"),
                _ => format!("changed the webhook {name}"),
            };
            self.record_settings(namespace, summary)?;
            self.put(&record, &wire::Webhook { target: target.clone(), ..stored })?;
        } else if let Some(target) = target {
            self.record_settings(namespace, format!("added the webhook {name} to {}", target.origin))?;
            let cursor = activity::last_number(&*self.tables, namespace)?;
            self.put(&record, &wire::Webhook { target: Some(target.clone()), cursor, deliveries: Vec::new() })?;
        } else {
            self.record_settings(namespace, format!("deleted the webhook {name}"))?;
            self.delete(&record)?;
        }
        done(1)
    }

    pub(super) fn record_deliveries(&mut self, command: &wire::RecordDeliveries) -> Applied {
        let record = webhook_key(&command.namespace, &command.name);
        let is_same = |webhook: &wire::Webhook| webhook.target.as_ref().is_some_and(|target| target.id == command.id);
        let Some(mut webhook) = self.get(&record)?.filter(is_same) else { return done(0) };
        webhook.cursor = webhook.cursor.max(command.cursor);
        webhook.deliveries =
            command.deliveries.iter().rev().cloned().chain(webhook.deliveries).take(DELIVERIES_MAX).collect();
        self.put(&record, &webhook)?;
        done(1)
    }
}
