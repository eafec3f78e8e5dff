//! Carries out accidents on a site, and withdraws the promises that they void.

use super::{
    client::layer_bytes,
    history::{Accident, Copies, DiskFault, Loss, Outage, Share, Store, Victim},
    site::{Expectation, Site, Snapshot, status_of},
};
use flotilla_tests::{cluster::Node, http::Client, relay::Line};
use http::Method;
use rustix::process::Signal;
use std::{
    collections::BTreeMap,
    fs,
    io::Write as _,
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
            first: self.bucket(Store::First).snapshot(),
            second: self.bucket(Store::Second).snapshot(),
            images: self.images.clone(),
            revocations: self.revocations.clone(),
        });
        self.signal_nodes(Signal::CONT);
    }

    pub(super) async fn suffer(&mut self, accident: Accident) {
        // So the oracle knows what the stores hold. Pushes between two accidents exercise the lag.
        let is_within_lag = std::mem::take(&mut self.is_within_lag);
        if self.accidents.is_empty() && !is_within_lag {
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
            Accident::GarbleDisk(victim) => {
                let number = self.crash(victim).await;
                ["state", "log"].into_iter().for_each(|folder| garble(&self.cluster.nodes[number].data.join(folder)));
            }
            Accident::FailDisks(share, fault) => {
                for number in self.nodes_of(share).await {
                    fs::write(fault_flag(&self.cluster.nodes[number], fault), "").unwrap();
                }
                // Whether it succeeds or not, this makes all nodes write.
                self.takes_pushes().await;
            }
            Accident::RollBackDisk(victim) => {
                let number = self.crash(victim).await;
                roll_back_disk(&self.cluster.nodes[number]);
            }
            Accident::RollBackAllDisks => {
                self.crash_all().await;
                self.cluster.nodes.iter().for_each(roll_back_disk);
            }
            Accident::LoseAllDisks | Accident::LoseMachines(Share::All) => {
                self.crash_all().await;
                (0..self.topology.nodes).for_each(|number| self.cluster.wipe(number).unwrap());
            }
            Accident::RollBackStore(store) => self.roll_back(store),
            Accident::RollBackMachines => {
                self.crash_all().await;
                self.roll_back(Store::First);
                self.cluster.nodes.iter().for_each(roll_back_disk);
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
            Accident::Outage(store, outage) => self.begin_outage(store, outage).await,
            Accident::LoseMachines(share) => {
                self.lost_machines = self.nodes_of(share).await.into_iter().collect();
                for number in &self.lost_machines {
                    self.cluster.nodes[*number].kill();
                    self.cluster.wipe(*number).unwrap();
                }
            }
            Accident::LoseStore(store, loss) => self.lose_store(store, loss).await,
        }

        self.forget_lost_images();
    }

    async fn begin_outage(&mut self, store: Store, outage: Outage) {
        let bucket = self.bucket(store);
        match outage {
            Outage::Refuses => bucket.refuse("AccessDenied", |_| true),
            Outage::Hangs => bucket.way.set(Line::Silent),
            Outage::Full => {
                bucket.refuse("QuotaExceeded", |asked| [Method::PUT, Method::POST].contains(asked.method()));
                // An idle cluster hardly writes, so it would not notice for a minute.
                self.takes_pushes().await;
            }
        }
    }

    async fn lose_store(&mut self, store: Store, loss: Loss) {
        match loss {
            Loss::Refuses => self.begin_outage(store, Outage::Refuses).await,
            Loss::Hangs => self.begin_outage(store, Outage::Hangs).await,
            Loss::Emptied => _ = self.bucket(store).content.remove(|_| true),
        }

        // Without a whole store, the operator can only wait for one that is down.
        let is_other_whole = self.topology.has_second_store && self.loss_of(store.other()).is_none();
        if is_other_whole {
            self.lost_store = Some(store);
        } else {
            self.lost_store = self.stores().iter().copied().find(|store| self.loss_of(*store) == Some(Loss::Emptied));
        }
    }

    pub(super) fn loss_of(&self, store: Store) -> Option<Loss> {
        self.accidents.iter().find_map(|accident| match accident {
            Accident::LoseStore(lost, loss) if *lost == store => Some(*loss),
            _ => None,
        })
    }

    /// Repairs the disks, and all stores but a lost one.
    pub(super) fn end_outages(&self) {
        for store in self.stores().iter().filter(|store| self.lost_store != Some(**store)) {
            self.bucket(*store).set_fault(|_| None);
            self.bucket(*store).way.set(Line::FAST);
        }

        let flags = self.cluster.nodes.iter().flat_map(|node| DiskFault::ALL.map(|fault| fault_flag(node, fault)));
        flags.filter(|flag| flag.exists()).for_each(|flag| fs::remove_file(flag).unwrap());
    }

    /// True if pulls may fail because something is down.
    pub(super) fn has_outage(&self) -> bool {
        let takes_down = |accident: &Accident| matches!(accident, Accident::Outage(..) | Accident::FailDisks(..));
        self.accidents.iter().any(takes_down)
    }

    /// An image stays promised while some copy of its metadata has certainly survived. If only its blobs are lost, the cluster
    /// must report it.
    fn forget_lost_images(&mut self) {
        if !self.accidents.iter().any(|accident| accident.loses_metadata()) {
            return;
        }

        let is_rolled_back = self.accidents.iter().any(|accident| accident.rolls_back_a_store());
        let is_emptied = |store: Store| self.loss_of(store) == Some(Loss::Emptied);
        let has_current_backup = (!is_rolled_back && !is_emptied(Store::First))
            || (self.topology.has_second_store && !is_emptied(Store::Second));
        let has_disk = self.accidents.contains(&Accident::LoseMachines(Share::TwoOfThree));
        let has_first_store = !is_rolled_back && self.loss_of(Store::First).is_none();
        let is_lost = |awaits_backup: bool| {
            move |expectation, is_in_snapshot: bool| match expectation {
                Expectation::BackedUp => !(has_current_backup || has_disk || is_in_snapshot),
                Expectation::Acknowledged | Expectation::Optional => !(awaits_backup && has_first_store),
            }
        };

        let snapshot = self.snapshot.as_ref();
        withdraw(&mut self.images, snapshot.map(|it| &it.images), is_lost(self.topology.has_sync_backup));
        withdraw(&mut self.revocations, snapshot.map(|it| &it.revocations), is_lost(true));
    }

    /// Makes the images and revocations optional for which `is_lost` returns true. It also learns if the snapshot has them.
    pub(super) fn withdraw_promises(&mut self, is_lost: impl Fn(Expectation, bool) -> bool) {
        let snapshot = self.snapshot.as_ref();
        withdraw(&mut self.images, snapshot.map(|it| &it.images), &is_lost);
        withdraw(&mut self.revocations, snapshot.map(|it| &it.revocations), &is_lost);
    }

    fn roll_back(&self, store: Store) {
        let snapshot = self.snapshot.as_ref().unwrap();
        match store {
            Store::First => self.bucket(store).roll_back(&snapshot.first),
            Store::Second => self.bucket(store).roll_back(&snapshot.second),
        }
    }

    /// The numbers of some nodes, beginning with the leader. Without a leader, any node will do.
    async fn nodes_of(&self, share: Share) -> Vec<usize> {
        let mut leader = 0;
        for (number, node) in self.cluster.nodes.iter().enumerate() {
            if status_of(node).await.is_ok_and(|status| status.role == "leader") {
                leader = number;
            }
        }

        let nodes = self.topology.nodes;
        (0..share.of(nodes)).map(|offset| (leader + offset) % nodes).collect()
    }

    /// Returns the number of the node.
    async fn crash(&mut self, victim: Victim) -> usize {
        let nodes = self.nodes_of(Share::All).await;
        let number = if victim == Victim::Leader { nodes[0] } else { nodes[1] };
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

fn withdraw<T: Ord>(
    promises: &mut BTreeMap<T, Expectation>,
    snapshot: Option<&BTreeMap<T, Expectation>>,
    is_lost: impl Fn(Expectation, bool) -> bool,
) {
    for (promise, expectation) in promises {
        let is_in_snapshot = snapshot.is_some_and(|it| it.get(promise) == Some(&Expectation::BackedUp));
        if is_lost(*expectation, is_in_snapshot) {
            *expectation = Expectation::Optional;
        }
    }
}

/// The file that switches on a fault of a node's disk.
pub(super) fn fault_flag(node: &Node, fault: DiskFault) -> PathBuf {
    node.data.with_extension(format!("{fault:?}"))
}

fn garble(folder: &Path) {
    for entry in fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            fs::File::options().write(true).open(path).unwrap().write_all(&[0x5a; 512]).unwrap();
        }
    }
}

fn roll_back_disk(node: &Node) {
    replace_folder(&node.data, &disk_snapshot(node));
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
