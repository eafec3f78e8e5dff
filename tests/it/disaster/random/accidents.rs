//! Carries out accidents on a site, and withdraws the promises that they void.

use super::{
    client::layer_bytes,
    history::{Accident, Copies, Outage, Store, Victim},
    site::{Expectation, Site, Snapshot, status_of},
};
use flotilla_tests::{cluster::Node, http::Client, relay::Line};
use http::Method;
use rustix::process::Signal;
use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

impl Site {
    pub(super) async fn take_snapshot(&mut self) {
        self.wait_for_backups().await;

        // Frozen nodes give a crash-consistent snapshot, as a hypervisor does.
        self.signal_nodes(Signal::STOP);
        for node in &self.cluster.nodes {
            replace_folder(&disk_snapshot(node), &node.data);
        }
        self.snapshot = Some(Snapshot {
            first: self.first.snapshot(),
            second: self.second.snapshot(),
            images: self.images.clone(),
        });
        self.signal_nodes(Signal::CONT);
    }

    pub(super) async fn suffer(&mut self, accident: Accident) {
        // So the oracle knows what the stores hold. Pushes between two accidents exercise the lag.
        if self.accidents.is_empty() {
            self.wait_for_backups().await;
        }
        self.accidents.push(accident);

        match accident {
            Accident::Crash(victim) => _ = self.crash(victim).await,
            Accident::CrashAll => self.crash_all().await,
            Accident::LoseDisk(victim) => {
                let number = self.crash(victim).await;
                self.cluster.wipe(number).unwrap();
            }
            Accident::LoseAllDisks => {
                self.crash_all().await;
                (0..self.topology.nodes).for_each(|number| self.cluster.wipe(number).unwrap());
            }
            Accident::RollBackStore(store) => self.roll_back(store),
            Accident::RollBackMachines => {
                self.crash_all().await;
                self.roll_back(Store::First);
                for node in &self.cluster.nodes {
                    replace_folder(&node.data, &disk_snapshot(node));
                }
            }
            Accident::DamageLayer(layer, copies, damage) => {
                for store in self.stores().iter().filter(|store| [Copies::All, Copies::In(**store)].contains(&copies)) {
                    for name in self.objects_with(*store, &layer_bytes(layer)) {
                        self.bucket(*store).damage(&name, damage);
                    }
                }
            }
            Accident::DamageBackup(store, object, damage) => {
                if let Some(name) = self.backup_object(store, object) {
                    self.bucket(store).damage(&name, damage);
                }
            }
            Accident::Outage(store, Outage::Refuses) => self.bucket(store).refuse("AccessDenied", |_| true),
            Accident::Outage(store, Outage::Hangs) => self.bucket(store).way.set(Line::Silent),
        }

        self.forget_lost_images();
    }

    pub(super) fn end_outages(&self) {
        for bucket in [&self.first, &self.second] {
            bucket.set_fault(|_| None);
            bucket.way.set(Line::FAST);
        }
    }

    pub(super) fn has_outage(&self) -> bool {
        self.accidents.iter().any(|accident| matches!(accident, Accident::Outage(..)))
    }

    /// An image stays promised while some copy of its metadata has certainly survived. If only its blobs are lost, the cluster
    /// must report it.
    fn forget_lost_images(&mut self) {
        if !self.accidents.iter().any(|accident| accident.loses_metadata()) {
            return;
        }

        let is_first_store_current = !self.accidents.iter().any(|accident| accident.is_rollback());
        for (image, expectation) in &mut self.images {
            let is_in_snapshot =
                self.snapshot.as_ref().is_some_and(|it| it.images.get(image) == Some(&Expectation::BackedUp));
            let survives = match expectation {
                Expectation::BackedUp => is_first_store_current || self.topology.has_second_store || is_in_snapshot,
                Expectation::Acknowledged => is_first_store_current && self.topology.has_sync_backup,
                Expectation::Optional => false,
            };
            if !survives {
                *expectation = Expectation::Optional;
            }
        }
    }

    fn roll_back(&self, store: Store) {
        let snapshot = self.snapshot.as_ref().unwrap();
        match store {
            Store::First => self.first.roll_back(&snapshot.first),
            Store::Second => self.second.roll_back(&snapshot.second),
        }
    }

    /// Returns the number of the node. Without a leader, any node will do.
    async fn crash(&mut self, victim: Victim) -> usize {
        let mut leader = 0;
        for (number, node) in self.cluster.nodes.iter().enumerate() {
            if status_of(node).await.is_ok_and(|status| status.role == "leader") {
                leader = number;
            }
        }

        let number = if victim == Victim::Leader { leader } else { (leader + 1) % self.topology.nodes };
        self.cluster.nodes[number].kill();
        number
    }

    async fn crash_all(&mut self) {
        self.cluster.nodes.iter_mut().for_each(Node::kill);

        // A last write of the nodes must not arrive after the next accident. It is ahead of this request, unless the store hangs.
        for store in self.stores() {
            if !self.accidents.contains(&Accident::Outage(*store, Outage::Hangs)) {
                Client::new([&self.bucket(*store).way.listen]).send(Method::GET, "/").await.unwrap();
            }
        }
    }

    fn signal_nodes(&mut self, signal: Signal) {
        self.cluster.nodes.iter_mut().for_each(|node| node.process().signal(signal));
    }
}

fn disk_snapshot(node: &Node) -> PathBuf {
    node.data.with_extension("snapshot")
}

fn replace_folder(folder: &Path, source: &Path) {
    if folder.exists() {
        fs::remove_dir_all(folder).unwrap();
    }
    assert!(Command::new("cp").arg("-a").args([source, folder]).status().unwrap().success());
}
