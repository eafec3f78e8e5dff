//! The activity of a namespace: its last events, for its owners and its webhooks. Each namespace has its own list, so none can push
//! out the events of another.

use super::apply::{Applied, Machine};
use super::keys::{Table, key};
use super::levels;
use super::records::{damaged, decode, scan};
use super::tables::{Pair, Tables, TablesError};
use crate::Outcome;
use flotilla_proto::admin::namespaces::namespace_of;
use flotilla_proto::metadata::{ACTIVITY_MAX, QUOTA_WARNING_PERCENT};
use flotilla_proto::wire::metadata::{self as wire, ActorKind, EventKind, forbidden::Reason};

pub(crate) fn entry(namespace: &str, number: u64) -> Vec<u8> {
    key(Table::Activity, &[namespace.as_bytes(), &[0], &(!number).to_be_bytes()])
}

/// An event with its number.
pub(crate) fn parse((entry, value): Pair) -> Result<(u64, wire::Event), TablesError> {
    let inverted = entry.last_chunk().ok_or_else(|| damaged("number of an event", &entry))?;
    Ok((!u64::from_be_bytes(*inverted), decode(&entry, value)?))
}

fn newest(tables: &dyn Tables, namespace: &str) -> Result<Option<(u64, wire::Event)>, TablesError> {
    scan(tables, Table::Activity, &[namespace.as_bytes(), &[0]], 1)?.pop().map(parse).transpose()
}

/// Events are numbered from 1.
pub(crate) fn last_number(tables: &dyn Tables, namespace: &str) -> Result<u64, TablesError> {
    Ok(newest(tables, namespace)?.map_or(0, |(number, _)| number))
}

impl Machine<'_> {
    /// Adds an event about the content of a repository, unless it is only a step of a push, or one of many automatic removals.
    pub(super) fn record_content(
        &mut self,
        mut kind: EventKind,
        repository: &wire::Repository,
        event: &wire::Event,
    ) -> Result<(), TablesError> {
        let Some(namespace) = namespace_of(&repository.name).filter(|_| self.cluster.namespaces.is_some()) else {
            return Ok(());
        };
        let is_step = matches!(kind, EventKind::PushBlob | EventKind::MountBlob | EventKind::DeleteBlob)
            || kind == EventKind::PushManifest && event.tag.is_empty();
        if is_step
            || self.actor().is_some_and(|actor| matches!(actor.kind(), ActorKind::Retention | ActorKind::Collection))
        {
            return Ok(());
        }
        if kind == EventKind::PushManifest {
            let history: Option<wire::TagHistory> =
                self.get(&key(Table::TagHistory, &[&repository.id, event.tag.as_bytes()]))?;
            if history.is_some_and(|history| history.former.iter().any(|former| former.digest == event.digest)) {
                kind = EventKind::RollBack;
            }
        }
        self.add_activity(
            namespace,
            wire::Event { kind: kind.into(), repository: repository.name.clone(), ..event.clone() },
        )
    }

    pub(super) fn record_settings(&mut self, namespace: &str, detail: String) -> Result<(), TablesError> {
        self.add_activity(
            namespace,
            wire::Event { kind: EventKind::ChangeSettings.into(), detail, ..Default::default() },
        )
    }

    /// Adds an event about a repository that has only words.
    pub(super) fn record_about(
        &mut self,
        kind: EventKind,
        repository: &str,
        detail: String,
    ) -> Result<(), TablesError> {
        let Some(namespace) = namespace_of(repository) else { return Ok(()) };
        self.add_activity(
            namespace,
            wire::Event { kind: kind.into(), repository: repository.to_owned(), detail, ..Default::default() },
        )
    }

    /// Applies a push, and notes if it fills a quota, or does not fit.
    pub(super) fn put_manifest_watching_quotas(&mut self, command: &wire::PutManifest) -> Applied {
        let quotas =
            command.guard.as_ref().filter(|_| self.cluster.namespaces.is_some()).map_or(&[][..], |guard| &guard.quotas);
        let before = quotas.iter().map(|quota| self.percent_used(quota)).collect::<Result<Vec<_>, _>>()?;
        let outcome = self.put_manifest(command)?;
        for (quota, before) in quotas.iter().zip(before) {
            let percent = self.percent_used(quota)?;
            let path = &quota.namespace;
            let detail = match &outcome {
                Outcome::Forbidden(wire::Forbidden { reason: Some(Reason::Quota(full)) })
                    if full.namespace == *path =>
                {
                    format!("found no room in the quota of {path}, which is {percent} % full")
                }
                _ if [QUOTA_WARNING_PERCENT, 100].iter().any(|mark| before < *mark && *mark <= percent) => {
                    format!("filled the quota of {path} to {percent} %")
                }
                _ => continue,
            };
            // Clients repeat a push that was refused.
            let last = newest(&*self.tables, namespace_of(&command.repository).unwrap_or_default())?;
            if last.is_none_or(|(_, event)| event.detail != detail) {
                self.record_about(EventKind::FillQuota, &command.repository, detail)?;
            }
        }
        Ok(outcome)
    }

    fn percent_used(&self, quota: &wire::Quota) -> Result<u64, TablesError> {
        Ok(self.usage(&quota.namespace)?.bytes.saturating_mul(100) / quota.bytes.max(1))
    }

    fn add_activity(&mut self, namespace: &str, event: wire::Event) -> Result<(), TablesError> {
        let Some(totals) = &mut self.cluster.namespaces else { return Ok(()) };
        totals.events += 1;
        let (last_number, last_event) = newest(&*self.tables, namespace)?.unwrap_or_default();
        let number = last_number + 1;

        // A change without a client, such as a copy by a replication rule, gets the URL that was used last.
        let url = self.registry_url().or_else(|| Some(last_event.request?.url));
        let url = url.filter(|_| levels::URL_IN_ACTIVITY.applies(&self.cluster)).unwrap_or_default();
        // Owners learn who has acted, but not from where.
        let request = Some(wire::RequestInfo { actor: self.actor(), url, ..Default::default() });
        let event = wire::Event {
            id: self.cause.next_id(),
            at_wall: self.cluster.wall,
            at_mono: self.cluster.mono,
            request,
            ..event
        };
        self.put(&entry(namespace, number), &event)?;
        if number > ACTIVITY_MAX {
            self.delete(&entry(namespace, number - ACTIVITY_MAX))?;
        }
        Ok(())
    }
}
