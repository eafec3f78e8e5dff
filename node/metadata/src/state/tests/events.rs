//! Events: their content, their order and their limits. The model checks that each change has its events.

use super::*;
use crate::{
    query::Gap,
    state::{RECOVERY_GAP, hand_over},
};
use wire::{ActorKind, EventKind};

const SETTINGS: wire::EventSettings = wire::EventSettings { on: true, keep_ms: 60_000, bytes_max: 1 << 20 };

#[derive(Default)]
struct Scene {
    tables: MemoryTables,
    index: u64,
}

impl Scene {
    fn with(settings: wire::EventSettings) -> Self {
        let mut scene = Self::default();
        let (settings, endpoints) = (Some(settings), vec!["hook".to_owned()]);
        scene.run(&None, Command::ConfigureEvents(wire::ConfigureEvents { settings, endpoints }));
        scene
    }

    /// Applies a command, one second of wall time after the last one.
    fn run(&mut self, request: &Option<wire::RequestInfo>, command: Command) -> Outcome {
        self.index += 1;
        let request_id = Bytes::copy_from_slice(&(u128::from(self.index) << 32).to_be_bytes());
        let operation = operation(request_id, self.index * 1_000, command);
        let outcome = one(&mut self.tables, self.index, wire::Operation { request: request.clone(), ..operation });
        assert_eq!(violations(&self.tables).expect("readable"), Vec::<String>::new());
        outcome
    }

    fn wait(&mut self, seconds: u64) {
        for _ in 0..seconds / 15 {
            self.run(&None, Command::Tick(wire::Tick { elapsed_ms: 15_000, term: 0 }));
        }
    }

    fn view(&self) -> View {
        View::new(Arc::new(self.tables.clone()))
    }

    /// Kinds and tags of all events after a cursor.
    fn events(&self, after: u64) -> Vec<(EventKind, String)> {
        let events = self.view().events(after, 1_000).expect("read").into_iter();
        events.map(|(_, event)| (event.kind(), event.tag)).collect()
    }
}

fn by(kind: ActorKind, name: &str) -> Option<wire::RequestInfo> {
    let actor = Some(wire::Actor { kind: kind.into(), name: name.to_owned() });
    Some(wire::RequestInfo { actor, id: "1f".to_owned(), ..wire::RequestInfo::default() })
}

fn manifest(d: u8, tags: &[&str]) -> wire::PutManifest {
    wire::PutManifest {
        repository: name(0),
        digest: stored(d),
        tags: tags.iter().map(ToString::to_string).collect(),
        new_repository_id: id(50),
        ..wire::PutManifest::default()
    }
}

fn push(d: u8, tags: &[&str]) -> Command {
    Command::PutManifest(manifest(d, tags))
}

fn delete(d: u8) -> Command {
    Command::DeleteManifest(wire::DeleteManifest { repository: name(0), digest: stored(d), tags_max: 9, guard: None })
}

/// Uploads an empty blob.
fn push_blob(scene: &mut Scene, request: &Option<wire::RequestInfo>, n: u8) {
    let (idle_ms, hard_ms) = (60_000, 60_000);
    let open = wire::OpenSession { session_id: id(n), repository: name(0), algorithm: 1, idle_ms, hard_ms };
    scene.run(request, Command::OpenSession(open));
    let (session_id, digest, new_repository_id) = (id(n), stored(n), id(50));
    let commit = wire::CommitBlob { session_id, digest, new_repository_id, ..wire::CommitBlob::default() };
    assert!(matches!(scene.run(request, Command::CommitBlob(commit)), Outcome::BlobCommitted(_)));
}

#[test]
fn events_and_changed_records_contain_who_made_the_change() {
    let mut scene = Scene::with(SETTINGS);
    let (ann, operator) = (by(ActorKind::User, "ann"), by(ActorKind::Operator, "uid 0"));
    scene.run(&ann, push(1, &["v1"]));
    scene.run(&operator, delete(1));
    let events: Vec<_> = scene.view().events(0, 9).expect("read").into_iter().map(|(_, event)| event).collect();
    assert_eq!(events.iter().map(|event| &event.request).collect::<Vec<_>>(), [&ann, &operator, &operator]);
    let ids: BTreeSet<_> = events.iter().map(|event| &event.id).collect();
    assert_eq!((ids.len(), events[0].at_wall, events[1].at_wall), (3, 2_000, 3_000));

    let trashed: wire::Trashed =
        records::get(&scene.tables, &key(Table::Trash, &[&id(50), &stored(1)])).expect("read").expect("deleted");
    let tag: wire::TrashedTag =
        records::get(&scene.tables, &key(Table::TrashTag, &[&id(50), b"v1"])).expect("read").expect("deleted");
    let actor = |request: Option<wire::RequestInfo>| request.and_then(|request| request.actor);
    assert_eq!(trashed.manifest.expect("a manifest").by, actor(ann));
    assert_eq!((trashed.by, tag.by), (actor(operator.clone()), actor(operator)));
}

#[test]
fn while_events_are_off_requests_leave_no_trace() {
    let (mut without, mut with) = (Scene::default(), Scene::default());
    for command in [push(1, &["v1"]), delete(1), push(2, &["v1"])] {
        without.run(&None, command.clone());
        with.run(&by(ActorKind::User, "ann"), command);
    }
    assert!(without.tables == with.tables);
}

#[test]
fn the_event_of_a_deleted_manifest_comes_before_those_of_its_tags() {
    let mut scene = Scene::with(SETTINGS);
    scene.run(&None, push(1, &["a", "b"]));
    scene.run(&None, delete(1));
    let undelete = wire::UndeleteManifest { repository: name(0), digest: stored(1), tags_max: 9, guard: None };
    scene.run(&None, Command::UndeleteManifest(undelete));
    use EventKind::{DeleteManifest, DeleteTag, PushManifest, UndeleteManifest, UndeleteTag};
    let wanted = [
        (PushManifest, "a"),
        (PushManifest, "b"),
        (DeleteManifest, ""),
        (DeleteTag, "a"),
        (DeleteTag, "b"),
        (UndeleteManifest, ""),
        (UndeleteTag, "a"),
        (UndeleteTag, "b"),
    ];
    assert_eq!(scene.events(0), wanted.map(|(kind, tag)| (kind, tag.to_owned())));
}

#[test]
fn collection_is_the_actor_of_what_it_removes_unless_an_operator_starts_it() {
    let mut scene = Scene::with(wire::EventSettings { keep_ms: 600_000, ..SETTINGS });
    scene.run(&None, Command::ConfigureGc(wire::ConfigureGc { delays: Some(DELAYS) }));
    for (request, kind) in [(None, ActorKind::Collection), (by(ActorKind::Operator, "uid 0"), ActorKind::Operator)] {
        push_blob(&mut scene, &None, kind as u8);
        scene.wait(60);
        scene.run(&request, Command::Collect(wire::Collect { limit: 9, links: vec![] }));
        let (_, last) = scene.view().events(0, 9).expect("read").pop().expect("events");
        let actor = last.request.clone().and_then(|request| request.actor).expect("an actor");
        assert_eq!((last.kind(), actor.kind()), (EventKind::DeleteBlob, kind));
    }
}

#[test]
fn the_pull_through_cache_causes_no_events() {
    let mut scene = Scene::with(SETTINGS);
    push_blob(&mut scene, &by(ActorKind::Cache, ""), 1);
    let manifest = Some(wire::PutManifest { blobs: vec![stored(1)], ..manifest(2, &["v1"]) });
    assert!(matches!(
        scene.run(&None, Command::CacheManifest(wire::CacheManifest { manifest })),
        Outcome::ManifestPut(_)
    ));
    scene.run(
        &by(ActorKind::Operator, ""),
        Command::DeleteRepository(wire::DeleteRepository { repository: name(0), guard: None }),
    );
    assert!(scene.events(0).is_empty());
}

#[test]
fn pushes_to_a_repository_with_cached_images_cause_events() {
    let mut scene = Scene::with(SETTINGS);
    let manifest = Some(manifest(2, &["v1"]));
    scene.run(&None, Command::CacheManifest(wire::CacheManifest { manifest }));
    push_blob(&mut scene, &by(ActorKind::User, "ann"), 1);
    assert_eq!(scene.events(0), [(EventKind::PushBlob, String::new())]);
}

#[test]
fn old_events_go_and_readers_learn_how_many() {
    let mut scene = Scene::with(wire::EventSettings { bytes_max: 2_000, ..SETTINGS });
    for n in 0..60 {
        scene.run(&None, push(n, &[]));
        assert!(scene.view().event_state().expect("read").expect("on").bytes <= 2_000);
    }
    let state = scene.view().event_state().expect("read").expect("on");
    assert!(0 < state.dropped && state.dropped < 50, "{state:?}");
    let gap = |scene: &Scene, after| scene.view().event_gap(after).expect("read");
    assert_eq!(gap(&scene, 3), Some(Gap { events: state.dropped - 3, until: state.dropped }));
    assert_eq!(gap(&scene, state.dropped), None);
    assert_eq!(scene.events(3).len() as u64, 60 - state.dropped);

    scene.wait(60);
    assert_eq!((gap(&scene, 0), scene.events(0)), (Some(Gap { events: 60, until: 60 }), vec![]));
    let endpoint = scene.view().endpoints().expect("read").remove(0);
    assert_eq!((endpoint.pending, endpoint.oldest_ms), (60, None));
}

#[test]
fn an_endpoint_gets_what_follows_its_configuration_and_its_cursor_never_goes_back() {
    let mut scene = Scene::with(SETTINGS);
    let configure = |names: &[&str]| {
        let endpoints = names.iter().map(ToString::to_string).collect();
        Command::ConfigureEvents(wire::ConfigureEvents { settings: Some(SETTINGS), endpoints })
    };
    let deliver = |scene: &mut Scene, until, also: &[u64]| {
        let cursor = Some(wire::Cursor { until, also: also.to_vec() });
        let cursors = vec![wire::EndpointCursor { endpoint: "hook".to_owned(), cursor }];
        scene.run(&None, Command::MoveCursors(wire::MoveCursors { cursors }))
    };
    let done = |count| Outcome::Done(wire::Done { count });
    for n in 0..5 {
        scene.run(&None, push(n, &[]));
    }
    assert_eq!(scene.run(&None, configure(&["hook", "late"])), done(1));
    assert_eq!(deliver(&mut scene, 2, &[]), done(1));
    assert_eq!(deliver(&mut scene, 2, &[4]), done(1));
    assert_eq!(deliver(&mut scene, 1, &[2, 3, 4]), done(0), "from a former leader");
    assert_eq!(deliver(&mut scene, 6, &[]), done(0), "there is no such event");
    let pending = |scene: &Scene| {
        let endpoints = scene.view().endpoints().expect("read").into_iter();
        endpoints.map(|endpoint| (endpoint.name, endpoint.pending)).collect::<Vec<_>>()
    };
    assert_eq!(pending(&scene), [("hook".to_owned(), 2), ("late".to_owned(), 0)]);
    scene.run(&None, configure(&["late"]));
    scene.run(&None, push(9, &[]));
    assert_eq!(pending(&scene), [("late".to_owned(), 1)]);
}

#[test]
fn a_time_stands_for_the_events_since_then() {
    let mut scene = Scene::with(SETTINGS);
    for n in 0..5 {
        scene.run(&None, push(n, &[])); // event `n + 1`, after `n + 2` seconds
    }
    for (wall, cursor) in [(0, 0), (2_000, 0), (2_001, 1), (4_000, 2), (6_000, 4), (6_001, 5), (u64::MAX, 5)] {
        assert_eq!(scene.view().cursor_at(wall).expect("read"), cursor, "{wall}");
    }
}

#[test]
fn after_a_recovery_no_number_of_the_old_cluster_comes_again() {
    let mut last = BTreeSet::new();
    for token in ["a", "b"] {
        let mut scene = Scene::with(SETTINGS);
        for n in 0..3 {
            scene.run(&None, push(n, &[]));
        }
        let store = wire::Store { token: token.to_owned(), ..wire::Store::default() };
        hand_over(&mut scene.tables, 1, store).expect("recovered");
        scene.run(&None, push(9, &["new"]));
        let new = [(EventKind::RecoverCluster, String::new()), (EventKind::PushManifest, "new".to_owned())];
        // The old cluster may have had events that this state lacks.
        for cursor in [3, 700] {
            assert_eq!((scene.events(cursor), scene.view().event_gap(cursor).expect("read")), (new.to_vec(), None));
        }
        let endpoint = scene.view().endpoints().expect("read").remove(0);
        assert_eq!(endpoint.pending, 5);
        let until = scene.view().event_state().expect("read").expect("on").last;
        last.insert(until);
        scene.wait(60);
        for (cursor, events) in [(3, 2), (5, 1), (700, 1)] {
            let gap = scene.view().event_gap(cursor).expect("read");
            assert_eq!(gap, Some(Gap { events, until }), "{cursor}");
        }
    }
    assert!(last.len() == 2 && last.iter().all(|last| *last > RECOVERY_GAP), "{last:?}");
}
