//! Events: each change of the registry's content also stores an event, in the same step. So there is no event without a change, and
//! no change without an event. Webhooks and readers of the feed get them later, each with a cursor of its own.
//!
//! While events are off, only the web page needs the people behind changes. The pull-through cache and adoption cause no
//! events.

use super::apply::{Applied, Machine, UNSUPPORTED};
use super::keys::{Table, key};
use super::levels;
use super::records::{damaged, decode, scan};
use super::tables::{TablesError, TablesMut};
use crate::{Command, Outcome};
use bytes::Bytes;
use flotilla_proto::metadata::{ENDPOINTS_MAX, WORK_MAX};
use flotilla_proto::wire::metadata as wire;
use prost::Message as _;
use wire::{ActorKind, EventKind};

/// After a recovery, the numbers of events continue behind a gap of this size, or of a multiple. So they are higher than all
/// numbers of the old cluster, which may have had events that this state lacks.
pub(crate) const RECOVERY_GAP: u64 = 1_000_000_000_000;

/// Maximum number of old events that are deleted for each new one.
const DROPPED_PER_EVENT: usize = 16;
/// Maximum length of an endpoint's name in bytes.
const ENDPOINT_BYTES_MAX: usize = 256;

/// Data of the current operation for its events.
#[derive(Default)]
pub(super) struct Cause {
    /// Id of the next event.
    id: u128,
    request: Option<wire::RequestInfo>,
    /// The removal at another site that this operation follows.
    pub(super) follows: Option<wire::Tombstone>,
}

impl Cause {
    pub(super) fn next_id(&mut self) -> Bytes {
        let id = self.id;
        self.id = id.wrapping_add(1);
        Bytes::copy_from_slice(&id.to_be_bytes())
    }

    pub(super) fn of(operation: &wire::Operation, command: &Command, cluster: &wire::Cluster) -> Self {
        let of = |kind: ActorKind| {
            let actor = wire::Actor { kind: kind.into(), name: String::new() };
            Some(wire::RequestInfo { actor: Some(actor), ..wire::RequestInfo::default() })
        };
        let request = match (&operation.request, command) {
            (_, Command::Adopt(_)) => of(ActorKind::Adoption),
            (_, Command::RemoveTags(_) | Command::RemoveImages(_)) => of(ActorKind::Retention),
            (None, Command::SweepManifests(_)) if levels::ALL_REMOVALS_USE_TRASH.applies(cluster) => {
                of(ActorKind::Collection)
            }
            (request, _) if !has_events(cluster) => {
                request.clone().filter(|_| levels::ACTORS_WITHOUT_EVENTS.applies(cluster))
            }
            (None, Command::Collect(_) | Command::SweepManifests(_)) => of(ActorKind::Collection),
            (request, _) => request.clone(),
        };
        let follows =
            super::guards::guard_of(command).and_then(|(guard, _)| guard?.replicated.as_ref()?.follows.clone());
        Self { id: operation.request_id.as_ref().try_into().map_or(0, u128::from_be_bytes), request, follows }
    }
}

/// True if changes store events.
pub(crate) fn has_events(cluster: &wire::Cluster) -> bool {
    cluster.events.and_then(|events| events.settings).is_some_and(|settings| settings.on)
}

impl Machine<'_> {
    /// Person or component that makes the current change, if it is known.
    pub(super) fn actor(&self) -> Option<wire::Actor> {
        self.cause.request.as_ref()?.actor.clone()
    }

    /// The URL of the registry in the request that makes the current change, if it is known.
    pub(super) fn registry_url(&self) -> Option<String> {
        self.cause.request.as_ref().map(|request| request.url.clone()).filter(|url| !url.is_empty())
    }

    /// Stores an event about a repository, if events are on. The caller sets the fields that describe the content.
    pub(super) fn add_event(
        &mut self,
        kind: EventKind,
        repository: &wire::Repository,
        event: wire::Event,
    ) -> Result<(), TablesError> {
        let actor = self.cause.request.as_ref().and_then(|request| request.actor.as_ref());
        let who = actor.map_or(ActorKind::Unknown, wire::Actor::kind);
        // After a change of the configuration, clients can push to a repository that still has cached images.
        let by_client = matches!(who, ActorKind::User | ActorKind::Anonymous);
        let is_about_trust = matches!(kind, EventKind::NewFinding | EventKind::BlockImage);
        let by_cache = who == ActorKind::Cache || (repository.cached && !by_client && !is_about_trust);
        // There was an event for the deletion of the whole repository.
        if by_cache || who == ActorKind::Adoption || repository.draining {
            return Ok(());
        }
        if kind == EventKind::PushManifest && !event.tag.is_empty() {
            self.record_traffic(&repository.name, 1, 0)?;
        }
        self.record_content(kind, repository, &event)?;
        self.add_to_feed(kind, repository, event)
    }

    /// Like [`Machine::add_event`], but leaves the activity of the namespace alone.
    pub(super) fn add_to_feed(
        &mut self,
        kind: EventKind,
        repository: &wire::Repository,
        event: wire::Event,
    ) -> Result<(), TablesError> {
        if !has_events(&self.cluster) {
            return Ok(());
        }
        let event = wire::Event {
            id: self.cause.next_id(),
            kind: kind.into(),
            repository: repository.name.clone(),
            request: self.cause.request.clone(),
            ..event
        };

        store(self.tables, &mut self.cluster, event)?;
        let events = self.cluster.events.unwrap_or_default();
        if events.bytes > events.settings.unwrap_or_default().bytes_max {
            self.drop_events(DROPPED_PER_EVENT)?;
        }
        Ok(())
    }

    /// Stores an event for each tag that now points to a manifest, or a single one if there is no tag.
    pub(super) fn add_push_events(
        &mut self,
        repository: &wire::Repository,
        digest: &Bytes,
        manifest: &wire::Manifest,
        tags: &[String],
    ) -> Result<(), TablesError> {
        let no_tag = [String::new()];
        let tags: &[String] = if tags.is_empty() { &no_tag } else { tags };
        for tag in tags {
            let (media_type, size, tag) = (manifest.media_type.clone(), manifest.size, tag.clone());
            let pushed = wire::Event { digest: digest.clone(), media_type, size, tag, ..wire::Event::default() };
            self.add_event(EventKind::PushManifest, repository, pushed)?;
        }
        Ok(())
    }

    /// Deletes at most `limit` of the oldest events, as long as they are too old or take too much space.
    pub(super) fn drop_events(&mut self, limit: usize) -> Result<(), TablesError> {
        for _ in 0..limit {
            let Some(events) = self.cluster.events else { break };
            let Some((entry, value)) = scan(&*self.tables, Table::Event, &[], 1)?.pop() else { break };
            let settings = events.settings.unwrap_or_default();
            let bytes = events.bytes.saturating_sub((entry.len() + value.len()) as u64);
            let event: wire::Event = decode(&entry, value)?;
            let is_old = event.at_mono.saturating_add(settings.keep_ms) <= self.cluster.mono;
            if !is_old && events.bytes <= settings.bytes_max {
                break;
            }
            let number = entry[1..].try_into().map_err(|_| damaged("number of an event", &entry))?;
            self.delete(&entry)?;
            self.cluster.events = Some(wire::Events { dropped: u64::from_be_bytes(number), bytes, ..events });
        }
        Ok(())
    }

    // ------------------------------------------------------------ endpoints

    pub(super) fn configure_events(&mut self, command: &wire::ConfigureEvents) -> Applied {
        let endpoints = &command.endpoints;
        let is_name = |name: &String| !name.is_empty() && name.len() <= ENDPOINT_BYTES_MAX;
        let settings = command.settings.filter(|settings| settings.on || endpoints.is_empty());
        let Some(settings) = settings.filter(|_| endpoints.len() <= ENDPOINTS_MAX && endpoints.iter().all(is_name))
        else {
            return Ok(UNSUPPORTED);
        };
        if self.cluster.events.is_none() && !settings.on {
            return Ok(Outcome::Done(wire::Done { count: 0 }));
        }
        let mut count = 0;
        for (entry, _) in scan(&*self.tables, Table::Cursor, &[], ENDPOINTS_MAX)? {
            if !endpoints.iter().any(|name| name.as_bytes() == &entry[1..]) {
                self.delete(&entry)?;
                count += 1;
            }
        }
        let events = self.cluster.events.unwrap_or_default();
        for name in endpoints {
            let record = key(Table::Cursor, &[name.as_bytes()]);
            if self.tables.get(&record)?.is_none() {
                self.put(&record, &wire::Cursor { until: events.last, also: Vec::new() })?;
                count += 1;
            }
        }
        count += u64::from(events.settings != Some(settings));
        self.cluster.events = Some(wire::Events { settings: Some(settings), ..events });
        Ok(Outcome::Done(wire::Done { count }))
    }

    pub(super) fn move_cursors(&mut self, command: &wire::MoveCursors) -> Applied {
        let mut cursors = command.cursors.iter().flat_map(|moved| &moved.cursor);
        if command.cursors.len() > ENDPOINTS_MAX || cursors.any(|cursor| cursor.also.len() > WORK_MAX) {
            return Ok(UNSUPPORTED);
        }
        let last = self.cluster.events.unwrap_or_default().last;
        let progress = |cursor: &wire::Cursor| (cursor.until, cursor.also.len());
        let mut count = 0;
        for wire::EndpointCursor { endpoint, cursor } in &command.cursors {
            let record = key(Table::Cursor, &[endpoint.as_bytes()]);
            let (Some(before), Some(cursor)) = (self.get::<wire::Cursor>(&record)?, cursor) else { continue };
            if cursor.until <= last && progress(cursor) > progress(&before) {
                self.put(&record, cursor)?;
                count += 1;
            }
        }
        Ok(Outcome::Done(wire::Done { count }))
    }
}

/// Stores an event for the recovery of the cluster. All later events get higher numbers than those of the old cluster.
/// `token` belongs to the new cluster: two clusters that were restored from the same archive continue with different numbers.
pub(super) fn add_recovery_event(
    tables: &mut dyn TablesMut,
    cluster: &mut wire::Cluster,
    token: &str,
) -> Result<(), TablesError> {
    let Some(events) = &mut cluster.events else { return Ok(()) };
    let gaps = 1 + token.bytes().fold(0, |sum, byte| (sum * 31 + u64::from(byte)) % 1_000);
    events.last = events.last.saturating_add(gaps * RECOVERY_GAP);
    let id = Bytes::copy_from_slice(&u128::from(events.last).to_be_bytes());
    store(tables, cluster, wire::Event { id, kind: EventKind::RecoverCluster.into(), ..wire::Event::default() })
}

/// Stores an event under the next number.
fn store(tables: &mut dyn TablesMut, cluster: &mut wire::Cluster, event: wire::Event) -> Result<(), TablesError> {
    let event = wire::Event { at_wall: cluster.wall, at_mono: cluster.mono, ..event };
    let events = cluster.events.get_or_insert_default();
    events.last = events.last.saturating_add(1);
    let (entry, value) = (key(Table::Event, &[&events.last.to_be_bytes()]), event.encode_to_vec());
    events.bytes = events.bytes.saturating_add((entry.len() + value.len()) as u64);
    tables.put(&entry, &value)
}
