use super::{
    HeartbeatReader,
    writer::{Duty, HeartbeatWriter, PERIOD, Subject},
};
use crate::{backup::format::Place, degraded::rules::HEARTBEAT_INTERVAL};
use flotilla_blobstore::{BlobStore as _, Key, memory::Memory};
use flotilla_proto::wire::cluster::Beacon;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};
use tokio::time::timeout;

/// A leader and a node that it may miss.
struct World {
    store: Memory,
    writer: HeartbeatWriter,
    reader: HeartbeatReader,
    is_member_missing: bool,
    may_delete: bool,
    failures: usize,
}

fn place() -> Place {
    Place { cluster_id: "c".to_owned(), incarnation: "i".to_owned() }
}

impl World {
    async fn new() -> Self {
        let store = Memory::new();
        let mut reader = HeartbeatReader::new(place());
        reader.read(&store).await.unwrap();
        let writer = HeartbeatWriter::new(place(), 5, 100);
        Self { store, writer, reader, is_member_missing: true, may_delete: true, failures: 0 }
    }

    /// Lets the time between two heartbeats pass. Returns true if the node has seen one.
    async fn beats(&mut self) -> bool {
        let beacon = Beacon { has_policy: Some(true), ..Beacon::default() };
        self.writer.begin_if_due(Duty {
            store: Arc::new(self.store.clone()),
            subject: Subject { beacon, ..Subject::default() },
            is_member_missing: self.is_member_missing,
            may_delete: self.may_delete,
        });
        while let Ok(result) = timeout(HEARTBEAT_INTERVAL, self.writer.next_result()).await {
            self.failures += usize::from(result.is_err());
        }

        let before = self.reader.quiet_since;
        self.reader.read(&self.store).await.unwrap();
        self.reader.quiet_since > before
    }
}

#[tokio::test(start_paused = true)]
async fn no_folder_collects_more_than_the_pulses_of_one_period() {
    let beats_per_period = (PERIOD.as_secs() / HEARTBEAT_INTERVAL.as_secs()) as usize;
    let mut world = World::new().await;
    let mut ever_written: BTreeMap<String, BTreeSet<Key>> = BTreeMap::new();
    for _ in 0..beats_per_period * 4 {
        assert!(world.beats().await);
        assert!(world.store.keys().len() <= 2, "{:?}", world.store.keys());
        for key in world.store.keys() {
            ever_written.entry(key.as_str().rsplit_once('/').unwrap().0.to_owned()).or_default().insert(key);
        }
    }

    assert_eq!(ever_written["backup/c/i/heartbeat/index"].len(), 4);
    assert!(ever_written.values().all(|keys| keys.len() <= beats_per_period));
}

#[tokio::test(start_paused = true)]
async fn a_healthy_cluster_announces_once_and_again_when_it_later_misses_a_member() {
    let mut world = World { is_member_missing: false, ..World::new().await };
    assert!(world.beats().await);
    assert_eq!(world.reader.newest.as_ref().unwrap().has_policy, Some(true));
    assert!(!world.beats().await);

    tokio::time::advance(PERIOD).await;
    world.store.delete(world.store.keys()).await;
    assert!(!world.beats().await, "a clean-up by age is no heartbeat");

    world.is_member_missing = true;
    assert!(world.beats().await && world.beats().await);
}

#[tokio::test(start_paused = true)]
async fn a_leader_is_seen_after_restarts_and_with_an_earlier_term_also_without_deletes() {
    let mut world = World { may_delete: false, ..World::new().await };
    let leaders = [(5, 100), (4, 50), (5, 101), (5, 102), (5, 103), (5, 104)];
    for (term, applied_index) in leaders {
        world.writer = HeartbeatWriter::new(place(), term, applied_index);
        assert!(world.beats().await && world.beats().await, "term {term}, index {applied_index}");
    }
    assert_eq!(world.store.keys().len(), leaders.len() * 2);
}

#[tokio::test(start_paused = true)]
async fn a_deleted_announcement_costs_one_heartbeat() {
    let mut world = World::new().await;
    assert!(world.beats().await && world.beats().await);

    world.store.delete(world.store.keys()).await;
    assert!(!world.beats().await);
    assert!(world.beats().await && world.beats().await);
    assert_eq!(world.failures, 1);
}
