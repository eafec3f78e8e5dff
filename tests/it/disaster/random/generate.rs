//! Makes a history from a seed. It proposes random steps, and keeps those that the [`Model`] allows.

use super::history::{Accident, BackupObject, Copies, History, Image, Model, Outage, Step, Store, Topology, Victim};
use crate::disaster::bucket::Damage;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

/// There are few of each, so that images often share a layer, within a repository and across them.
const LAYERS: u8 = 4;
const REPOSITORIES: u8 = 4;

pub(super) fn history(seed: u64) -> History {
    let mut rng = StdRng::seed_from_u64(seed);
    let nodes = if rng.random_bool(0.6) { 1 } else { 3 };
    let mut topology = Topology {
        nodes,
        has_second_store: rng.random_bool(0.7),
        has_sync_backup: rng.random_bool(0.5),
        has_short_delays: true,
    };

    let mut generator = Generator { rng, model: Model::new(topology), steps: Vec::new() };
    for _ in 0..generator.rng.random_range(1..=2) {
        generator.add_incident();
    }

    // Only deletes need them, and they keep an idle cluster busy.
    topology.has_short_delays =
        generator.steps.iter().any(|step| matches!(step, Step::Delete(_) | Step::DeleteAndCollect(_)));
    History { topology, steps: generator.steps }
}

struct Generator {
    rng: StdRng,
    model: Model,
    steps: Vec<Step>,
}

impl Generator {
    /// Adds some normal work, some accidents with more work between them, and the recovery.
    fn add_incident(&mut self) {
        self.add_work();
        if self.rng.random_bool(0.6) {
            self.offer(Step::Snapshot);
            self.add_work();
        }

        for _ in 0..self.rng.random_range(1..=3) {
            self.add_accident();
            if self.rng.random_bool(0.2) {
                self.offer(Step::Restart);
            }
            if self.rng.random_bool(0.5) {
                self.add_push();
            }
        }

        while !self.offer(Step::Recover) {
            self.offer(Step::Restart);
            self.add_accident();
        }
    }

    fn add_work(&mut self) {
        for _ in 0..self.rng.random_range(1..=2) {
            self.add_push();
        }

        if self.model.images.len() > 1 && self.rng.random_bool(0.2) {
            let image = self.pick(&self.model.images.clone());
            let step = self.pick(&[Step::Delete(image), Step::DeleteAndCollect(image)]);
            self.offer(step);
        }
    }

    fn add_push(&mut self) {
        // The most interesting layer to push is one that was just damaged.
        let layer = match self.model.accidents.last() {
            Some(Accident::DamageLayer(layer, ..)) => *layer,
            _ => self.rng.random_range(0..LAYERS),
        };
        let repository = self.rng.random_range(0..REPOSITORIES);
        self.offer(Step::Push(Image { tag: self.steps.len() as u8, repository, layer }));
    }

    /// Adds nothing if the model allows none of many proposals.
    fn add_accident(&mut self) {
        for _ in 0..20 {
            let accident = self.propose_accident();
            if self.offer(Step::Accident(accident)) {
                return;
            }
        }
    }

    fn propose_accident(&mut self) -> Accident {
        let victim = self.pick(&[Victim::Leader, Victim::Follower]);
        let store = self.pick(&[Store::First, Store::First, Store::Second]);
        let copies = self.pick(&[Copies::In(store), Copies::All]);
        let unreadable = self.pick(&[Damage::ReadFails, Damage::ReadBreaksOff]);
        let damage = self.pick(&[Damage::Vanishes, unreadable]);
        let object = self.pick(&[BackupObject::NewestLog, BackupObject::NewestSnapshot]);
        let outage = self.pick(&[Outage::Refuses, Outage::Hangs]);
        let layer = self.rng.random_range(0..LAYERS);

        // Accidents that the model often rejects have more weight.
        let weighted = [
            (Accident::Crash(victim), 2),
            (Accident::CrashAll, 4),
            (Accident::LoseDisk(victim), 2),
            (Accident::LoseAllDisks, 4),
            (Accident::RollBackStore(store), 10),
            (Accident::RollBackMachines, 4),
            (Accident::DamageLayer(layer, copies, damage), 10),
            (Accident::DamageBackup(store, object, Damage::Vanishes), 2),
            (Accident::DamageBackup(store, object, unreadable), 16),
            (Accident::Outage(store, outage), 2),
        ];
        weighted.choose_weighted(&mut self.rng, |(_, weight)| *weight).unwrap().0
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.rng).unwrap()
    }

    /// Adds the step if the model allows it, and returns whether it did.
    fn offer(&mut self, step: Step) -> bool {
        let is_allowed = self.model.try_step(step);
        if is_allowed {
            self.steps.push(step);
        }
        is_allowed
    }
}
