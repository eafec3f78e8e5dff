//! The stored events for `flotillactl events`, and the marks of the audit logs. A cursor means the same on every node.

use super::prelude::*;
use crate::auth;
use flotilla_metadata::{MetadataStore, View, clock};
use flotilla_proto::{
    admin::{
        Actor, AuditMark, Event, Events, Gap,
        requests::{GetAuditMarks, GetEvents},
    },
    oci::{Digest, RepositoryName},
    time,
    wire::metadata::{self as wire, EventKind},
};
use uuid::Uuid;

/// Maximum number of events that one request reads.
const PAGE: usize = 1_000;

impl Handler for GetEvents {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Events> {
        events(&**context.metadata(), self).await
    }
}

impl Handler for GetAuditMarks {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Vec<AuditMark>> {
        Ok(context.view().await?.audit_marks()?)
    }
}

/// Events that follow a cursor or a time. Includes every change that was acknowledged before.
async fn events(metadata: &dyn MetadataStore, asked: GetEvents) -> Result<Events> {
    metadata.catch_up().await?;
    let view = metadata.view()?;
    let read = if asked.newest_first { read_backwards } else { read };
    spawn_blocking(move || read(&view, &asked)).await?
}

fn read(view: &View, GetEvents { since, repository, before, .. }: &GetEvents) -> Result<Events> {
    if before.is_some() {
        refuse!(Invalid, "`before` needs `newest_first`");
    }
    let (after, gap) = start(view, since.as_deref(), repository.as_deref())?;
    let found = view.events(after, PAGE)?;

    let cursor = found.last().map_or(after, |(number, _)| *number);
    let more = found.len() == PAGE;
    Ok(Events { gap, events: matching(found, repository.as_deref()), cursor, more })
}

fn read_backwards(view: &View, asked: &GetEvents) -> Result<Events> {
    let (after, gap) = start(view, asked.since.as_deref(), asked.repository.as_deref())?;
    let limit = asked.before.map_or(u64::MAX, |before| before.saturating_sub(1));
    let end = last_event_between(view, after, limit)?;

    let from = end.saturating_sub(PAGE as u64).max(after);
    let mut found = view.events(from, PAGE)?;
    found.retain(|(number, _)| *number <= end);
    found.reverse();

    // This page has the events after `from`, so the next one ends with `from` itself.
    let more = view.events(after, 1)?.first().is_some_and(|(oldest, _)| *oldest <= from);
    Ok(Events { gap, events: matching(found, asked.repository.as_deref()), cursor: from + 1, more })
}

/// The number of the last event up to `limit`, or `after` if none follows that cursor. It takes a binary search, because events
/// can only be read forwards, and their numbers jump after a recovery.
fn last_event_between(view: &View, after: u64, limit: u64) -> Result<u64> {
    let mut last = after;
    let mut limit = limit.min(view.event_state()?.unwrap_or_default().last);
    while last < limit {
        let middle = last.midpoint(limit);
        match view.events(middle, 1)?.pop() {
            Some((number, _)) if number <= limit => last = number,
            Some(_) | None => limit = middle,
        }
    }
    Ok(last)
}

/// Validates a query. Returns the cursor after which its stored events begin, and the events before that were deleted.
fn start(view: &View, since: Option<&str>, repository: Option<&str>) -> Result<(u64, Option<Gap>)> {
    let is_useless = |pattern: &&str| pattern.replace('*', "a").parse::<RepositoryName>().is_err();
    if let Some(pattern) = repository.filter(is_useless) {
        refuse!(Invalid, "{pattern:?} matches no repository: write a pattern like team/**");
    }
    let state = view.event_state()?.unwrap_or_default();
    let after = match since {
        None => state.dropped,
        Some(since) => cursor(view, since)?,
    };
    if after > state.last {
        let last = state.last;
        refuse!(Invalid, "cursor {after} is of another cluster: the newest event here is {last}; use a time");
    }
    let gap = view.event_gap(after)?.map(|gap| Gap { cursor: gap.until, events: gap.events });
    let is_recording = state.settings.is_some_and(|settings| settings.on);
    if !is_recording && gap.is_none() && view.events(after, 1)?.is_empty() {
        refuse!(Disabled, "changes are not recorded as events: set `events.enabled: true`");
    }
    Ok((gap.map_or(after, |gap| gap.cursor), gap))
}

fn matching(found: Vec<(u64, wire::Event)>, repository: Option<&str>) -> Vec<Event> {
    let is_wanted = |(_, event): &(u64, wire::Event)| {
        // An event without a repository concerns all of them.
        let name = &event.repository;
        name.is_empty() || repository.is_none_or(|pattern| auth::matches(pattern, name))
    };
    found.into_iter().filter(is_wanted).map(|(number, event)| shown(number, event)).collect()
}

/// Parses a cursor, or a time.
fn cursor(view: &View, since: &str) -> Result<u64> {
    if let Ok(cursor) = since.parse() {
        return Ok(cursor);
    }
    let Some(time) = time::moment(since, clock::wall_ms()) else {
        refuse!(Invalid, "{since:?} is neither a cursor nor a time: write {}", time::MOMENTS);
    };
    let (cursor, state) = (view.cursor_at(time)?, view.event_state()?.unwrap_or_default());
    let limits = state.settings.unwrap_or_default();
    // The times of deleted events are not stored, but only a limit deletes them.
    let is_limited = time.saturating_add(limits.keep_ms) < view.cluster()?.wall || state.bytes > limits.bytes_max / 2;
    if cursor > 0 && cursor == state.dropped && is_limited {
        refuse!(Conflict, "some events since {since} may have been deleted: --since {cursor} shows all that are left");
    }
    Ok(cursor)
}

fn shown(number: u64, event: wire::Event) -> Event {
    let (name, object) = match event.kind() {
        EventKind::ChangeSettings => ("settings", "repository"),
        EventKind::FillQuota => ("quota", "repository"),
        EventKind::ApplyRetention => ("retention", "repository"),
        EventKind::PushManifest | EventKind::RollBack => ("push", "manifest"),
        EventKind::PushBlob => ("push", "blob"),
        EventKind::MountBlob => ("mount", "blob"),
        EventKind::DeleteManifest => ("delete", "manifest"),
        EventKind::DeleteTag => ("untag", "tag"),
        EventKind::DeleteBlob => ("delete", "blob"),
        EventKind::DeleteRepository => ("delete", "repository"),
        EventKind::UndeleteManifest => ("undelete", "manifest"),
        EventKind::UndeleteTag => ("undelete", "tag"),
        EventKind::UndeleteRepository => ("undelete", "repository"),
        EventKind::RecoverCluster => ("recover", "cluster"),
        EventKind::PullManifest => ("pull", "manifest"),
        EventKind::PullBlob => ("pull", "blob"),
        EventKind::NewFinding => ("finding", "manifest"),
        EventKind::BlockImage => ("blocked", "manifest"),
    };
    let request = event.request.unwrap_or_default();
    Event {
        cursor: number,
        time: clock::rfc3339(event.at_wall),
        event: name.to_owned(),
        object: object.to_owned(),
        id: Uuid::from_slice(&event.id).unwrap_or_default().to_string(),
        repository: event.repository,
        tag: event.tag,
        digest: Digest::from_bytes(&event.digest).map(|digest| digest.to_string()).unwrap_or_default(),
        media_type: event.media_type,
        size: Some(event.size).filter(|size| *size > 0),
        source: event.from,
        detail: event.detail,
        by: Actor::from(request.actor.unwrap_or_default()),
        from: request.address,
        method: request.method,
        request: request.id,
        agent: request.user_agent,
        node: Some(request.node).filter(|node| *node > 0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use flotilla_metadata::{Command, Outcome, local::LocalStore};
    use flotilla_proto::oci::Algorithm;

    /// A store with an event for each of `tags` tags.
    fn store(tags: usize) -> LocalStore {
        let metadata = LocalStore::new();
        let settings = wire::EventSettings { on: true, keep_ms: u64::MAX, bytes_max: u64::MAX };
        let put = wire::PutManifest {
            repository: "team/app".to_owned(),
            digest: Digest::new(Algorithm::Sha256, &[7; 32]).unwrap().to_bytes().into(),
            media_type: "m".to_owned(),
            body: Bytes::from_static(b"{}"),
            tags: (0..tags).map(|number| format!("v{number}")).collect(),
            new_repository_id: Bytes::from_static(&[7; 16]),
            ..wire::PutManifest::default()
        };
        let configure = wire::ConfigureEvents { settings: Some(settings), endpoints: Vec::new() };
        metadata.apply(Command::ConfigureEvents(configure)).unwrap();
        let outcome = metadata.apply(Command::PutManifest(put)).unwrap();
        assert!(matches!(outcome, Outcome::ManifestPut(_)), "{outcome:?}");
        metadata
    }

    #[tokio::test]
    async fn pages_follow_each_other_without_a_gap() {
        let metadata = store(2 * PAGE + 1);
        let (mut since, mut tags, mut pages) = (None, Vec::new(), 0);
        loop {
            let page = events(&metadata, GetEvents { since, ..Default::default() }).await.unwrap();
            tags.extend(page.events.into_iter().map(|event| event.tag));
            (since, pages) = (Some(page.cursor.to_string()), pages + 1);
            if !page.more {
                break;
            }
        }
        assert_eq!((pages, tags), (3, (0..=2 * PAGE).map(|number| format!("v{number}")).collect()));
    }

    #[tokio::test]
    async fn recent_events_come_newest_first_and_stop_at_the_start_of_the_period() {
        let metadata = store(2 * PAGE + 5);
        let mut asked = GetEvents { newest_first: true, since: Some("3".to_owned()), ..Default::default() };

        let mut cursors = Vec::new();
        loop {
            let page = events(&metadata, asked.clone()).await.unwrap();
            cursors.extend(page.events.iter().map(|event| event.cursor));
            asked.before = Some(page.cursor);
            if !page.more {
                break;
            }
        }
        assert_eq!(cursors, Vec::from_iter((4..=2 * PAGE as u64 + 5).rev()));
    }

    #[tokio::test]
    async fn the_cursor_moves_on_past_events_of_other_repositories() {
        let metadata = store(3);
        let others = GetEvents { repository: Some("other/**".to_owned()), ..Default::default() };
        let page = events(&metadata, others).await.unwrap();
        assert_eq!((page.events.len(), page.cursor, page.more), (0, 3, false));
        let useless = GetEvents { repository: Some("Team".to_owned()), ..Default::default() };
        assert!(events(&metadata, useless).await.unwrap_err().refusal().is_some());
    }
}
