//! Queries of the stored events, for webhooks and for readers of the feed. A cursor is the number of the last event that a reader
//! has. It means the same on every node.

use super::{Error, Table, View, get, key, prefix_end, text};
use crate::state::records::{damaged, decode, scan};
use crate::state::{RECOVERY_GAP, has_events};
use flotilla_proto::metadata::ENDPOINTS_MAX;
use flotilla_proto::wire::metadata as wire;

/// Events that were deleted before a reader got them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Gap {
    /// Number of these events.
    pub events: u64,
    /// Cursor from which the reader can continue.
    pub until: u64,
}

/// State of the deliveries to an endpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// Name in the configuration.
    pub name: String,
    /// Last delivered events.
    pub cursor: wire::Cursor,
    /// Number of events that are not delivered yet. Includes those that the endpoint ignores.
    pub pending: u64,
    /// Age of the oldest one, in milliseconds of replicated time.
    pub oldest_ms: Option<u64>,
}

impl View {
    /// True if changes store events.
    pub fn has_events(&self) -> Result<bool, Error> {
        Ok(has_events(&self.cluster()?))
    }

    /// Settings and range of the stored events; `None` if events were never on.
    pub fn event_state(&self) -> Result<Option<wire::Events>, Error> {
        Ok(self.cluster()?.events)
    }

    /// At most `limit` events after the cursor `after` with their numbers, oldest first.
    pub fn events(&self, after: u64, limit: usize) -> Result<Vec<(u64, wire::Event)>, Error> {
        let Some(next) = after.checked_add(1) else { return Ok(Vec::new()) };
        let (start, end) = (key(Table::Event, &[&next.to_be_bytes()]), prefix_end(&key(Table::Event, &[])));
        let found = self.tables.scan(&start, &end, limit)?;
        let parsed = found.into_iter().map(|(entry, value)| {
            let number = entry[1..].try_into().map_err(|_| damaged("number of an event", &entry))?;
            Ok((u64::from_be_bytes(number), decode(&entry, value)?))
        });
        parsed.collect()
    }

    /// Events after the cursor `after` that were deleted; `None` if the reader can get all of them.
    pub fn event_gap(&self, after: u64) -> Result<Option<Gap>, Error> {
        let until = self.event_state()?.unwrap_or_default().dropped;
        Ok((after < until).then(|| Gap { events: distance(after, until), until }))
    }

    /// Cursor of a reader that wants all events since `wall` (Unix milliseconds).
    pub fn cursor_at(&self, wall: u64) -> Result<u64, Error> {
        let wire::Events { dropped, last, .. } = self.event_state()?.unwrap_or_default();
        // The first event after the cursor is later than `early` and not later than the first one after `late`.
        let (mut early, mut late) = (dropped, last);
        while early < late {
            let middle = early + (late - early) / 2;
            match self.events(middle, 1)?.pop() {
                Some((number, event)) if event.at_wall < wall => early = number,
                Some(_) | None => late = middle,
            }
        }
        Ok(early)
    }

    /// The endpoints of webhooks, sorted by name.
    pub fn endpoints(&self) -> Result<Vec<Endpoint>, Error> {
        let (cluster, mut endpoints) = (self.cluster()?, Vec::new());
        let last = cluster.events.unwrap_or_default().last;
        for (entry, value) in scan(self.tables(), Table::Cursor, &[], ENDPOINTS_MAX)? {
            let name = text(&entry[1..]).ok_or_else(|| damaged("name of an endpoint", &entry))?.to_owned();
            let cursor: wire::Cursor = decode(&entry, value)?;
            let oldest = self.events(cursor.until, 1)?.pop();
            endpoints.push(Endpoint {
                name,
                pending: distance(cursor.until, last).saturating_sub(cursor.also.len() as u64),
                oldest_ms: oldest.map(|(_, event)| cluster.mono.saturating_sub(event.at_mono)),
                cursor,
            });
        }
        Ok(endpoints)
    }

    /// Last known line of an audit log.
    pub fn audit_mark(&self, log_id: &[u8; 16]) -> Result<Option<wire::AuditMark>, Error> {
        Ok(get(self.tables(), &key(Table::AuditMark, &[log_id]))?)
    }
}

/// Number of events after `from`, up to `to`. Exact for cursors of this state, also across a recovery.
fn distance(from: u64, to: u64) -> u64 {
    let events = to.saturating_sub(from) % RECOVERY_GAP;
    // The old cluster may have had later events than this state. After such a cursor, the number is unknown, but not 0.
    if from < to && (events == 0 || events > RECOVERY_GAP / 2) { 1 } else { events }
}
