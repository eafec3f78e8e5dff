//! Makes a history from a seed. It proposes random steps, and keeps those that the [`Model`] allows.

use super::{
    history::{
        Access, Accident, BackupObject, Copies, DiskFault, History, Image, Loss, Outage, Revocation, Share, Step,
        Store, Topology, Victim,
    },
    model::Model,
};
use crate::disaster::bucket::Damage;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

/// There are few of each, so that images often share a layer, within a repository and across them.
const LAYERS: u8 = 4;
const REPOSITORIES: u8 = 4;

const SHARES: [Share; 3] = [Share::OneOfThree, Share::TwoOfThree, Share::All];
const LOSSES: [Loss; 3] = [Loss::Refuses, Loss::Hangs, Loss::Emptied];

pub(super) fn history(seed: u64) -> History {
    let mut rng = StdRng::seed_from_u64(seed);
    let nodes = if rng.random_bool(0.5) { 1 } else { 3 };
    let mut topology = Topology {
        nodes,
        has_second_store: rng.random_bool(0.7),
        has_sync_backup: rng.random_bool(0.5),
        has_short_delays: true,
        prefers_disks: rng.random_bool(0.5),
    };

    let mut generator = Generator { rng, model: Model::new(topology), steps: Vec::new() };
    for _ in 0..generator.rng.random_range(1..=2) {
        generator.add_incident();
    }

    // Only deletes need them, and they keep an idle cluster busy.
    topology.has_short_delays =
        generator.steps.iter().any(|step| matches!(step, Step::Delete(_) | Step::DeleteAndCollect(_)));
    let history = with_purges(History { topology, steps: generator.steps }, &mut generator.rng);
    with_revocations(history, &mut generator.rng)
}

/// Grants access at the start of some incidents, and revokes it right before their first accident. Like the purges, this changes no
/// seed's accidents.
fn with_revocations(history: History, rng: &mut StdRng) -> History {
    const REVOCATIONS: [Revocation; 4] =
        [Revocation::DeleteRobot, Revocation::RotateSecret, Revocation::EditRobot, Revocation::MakePrivate];

    let mut steps = Vec::new();
    if !history.topology.has_short_delays && rng.random_bool(0.2) {
        let access = Access { number: 0, revocation: *REVOCATIONS.choose(rng).unwrap() };
        steps.extend([Step::Grant(access), Step::RevokeAndRestore(access)]);
    }

    for (number, incident) in (1..).zip(history.steps.split_inclusive(|step| *step == Step::Recover)) {
        let first_accident = incident.iter().position(|step| matches!(step, Step::Accident(_))).unwrap();
        let (work, accidents) = incident.split_at(first_accident);
        let access = Access { number, revocation: *REVOCATIONS.choose(rng).unwrap() };
        let revoke = match accidents[0] {
            Step::Accident(Accident::LoseAllDisks | Accident::LoseMachines(_)) => Step::RevokeWithinLag(access),
            _ => Step::Revoke(access),
        };

        if rng.random_bool(0.7) {
            steps.extend([&[Step::Grant(access)], work, &[revoke], accidents].concat());
        } else {
            steps.extend(incident);
        }
    }
    History { steps, ..history }
}

/// Adds an image before some pushes, often with the same layer, and purges it after them. This comes last, so that it changes no seed's accidents.
fn with_purges(mut history: History, rng: &mut StdRng) -> History {
    for position in (0..history.steps.len()).rev() {
        let Step::Push(pushed) = history.steps[position] else { continue };
        let layer = if rng.random_bool(0.5) { pushed.layer } else { rng.random_range(0..LAYERS) };
        let image = Image { tag: u8::MAX - position as u8, repository: rng.random_range(0..REPOSITORIES), layer };
        let purge = if rng.random_bool(0.5) { Step::Purge(image) } else { Step::DeleteAndEmptyTrash(image) };

        // The image comes first, so that a snapshot and the backups may have it.
        let mut extended = history.clone();
        let after_snapshot = history.steps.get(position + 1) == Some(&Step::Snapshot);
        extended.steps.insert(position + 1 + usize::from(after_snapshot), purge);
        extended.steps.insert(position, Step::Push(image));
        if rng.random_bool(0.4) && extended.is_valid() {
            history = extended;
        }
    }
    history
}

struct Generator {
    rng: StdRng,
    model: Model,
    steps: Vec<Step>,
}

impl Generator {
    /// Adds some normal work, some accidents, and the recovery.
    fn add_incident(&mut self) {
        self.add_work();
        if self.rng.random_bool(0.15) {
            self.offer(Step::Switch);
        }

        match self.rng.random_range(0..10) {
            0..3 => self.add_disaster(),
            3 => self.add_rollback_without_second_store(),
            _ => self.add_mixed_accidents(),
        }
        while !self.offer(Step::Recover) {
            self.add_accident();
        }
    }

    fn add_mixed_accidents(&mut self) {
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
    }

    /// Any number of machines, and any of the stores, are lost at once.
    fn add_disaster(&mut self) {
        let image = self.new_image();
        self.offer(Step::PushWithinLag(image));

        if self.rng.random_bool(0.75) {
            let share = self.pick(&SHARES);
            self.offer(Step::Accident(Accident::LoseMachines(share)));
        }
        for (store, probability) in [(Store::First, 0.7), (Store::Second, 0.4)] {
            if self.rng.random_bool(probability) {
                let loss = self.pick(&LOSSES);
                self.offer(Step::Accident(Accident::LoseStore(store, loss)));
            }
        }
    }

    /// The nodes start while the only store with the newest history is down. Single accidents would rarely add up to this.
    fn add_rollback_without_second_store(&mut self) {
        self.offer(Step::Snapshot);
        self.add_work();

        let rollback: &[Accident] = match self.rng.random_bool(0.5) {
            true => &[Accident::RollBackMachines],
            false => &[Accident::LoseAllDisks, Accident::RollBackStore(Store::First)],
        };
        let outage = Accident::Outage(Store::Second, self.pick(&[Outage::Refuses, Outage::Hangs]));
        for accident in rollback.iter().chain([&outage]) {
            self.offer(Step::Accident(*accident));
        }

        self.offer(Step::Restart);
        if self.rng.random_bool(0.7) {
            self.add_push();
        }
        if self.rng.random_bool(0.3) {
            self.offer(Step::Accident(Accident::LoseAllDisks));
            self.offer(Step::Restart);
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
        let image = self.new_image();
        self.offer(Step::Push(image));
    }

    fn new_image(&mut self) -> Image {
        // The most interesting layer to push is one that was just damaged.
        let layer = match self.model.accidents.last() {
            Some(Accident::DamageLayer(layer, ..)) => *layer,
            _ => self.rng.random_range(0..LAYERS),
        };
        let repository = self.rng.random_range(0..REPOSITORIES);
        Image { tag: self.steps.len() as u8, repository, layer }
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
        let outage = self.pick(&[Outage::Refuses, Outage::Hangs, Outage::Full]);
        let share = self.pick(&SHARES);
        let fault = self.pick(&DiskFault::ALL);
        let layer = self.rng.random_range(0..LAYERS);

        // Accidents that the model often rejects have more weight.
        let weighted = [
            (Accident::Crash(victim), 2),
            (Accident::CrashAll, 4),
            (Accident::LoseDisk(victim), 2),
            (Accident::GarbleDisk(victim), 2),
            (Accident::FailDisks(share, fault), 6),
            (Accident::LoseAllDisks, 5),
            (Accident::RollBackDisk(victim), 4),
            (Accident::RollBackAllDisks, 4),
            (Accident::RollBackStore(store), 10),
            (Accident::RollBackMachines, 4),
            (Accident::DamageLayer(layer, copies, damage), 10),
            (Accident::DamageBackup(store, object, Damage::Vanishes), 2),
            (Accident::DamageBackup(store, object, unreadable), 6),
            (Accident::Outage(store, outage), 4),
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// The accidents of a disaster that follows the steps of `past`.
    fn disaster_after(past: &[Step], seed: u64) -> Vec<Accident> {
        let topology = Topology {
            nodes: 3,
            has_second_store: true,
            has_sync_backup: false,
            has_short_delays: false,
            prefers_disks: false,
        };
        let mut generator =
            Generator { rng: StdRng::seed_from_u64(seed), model: Model::new(topology), steps: Vec::new() };
        assert!(past.iter().all(|step| generator.offer(*step)));

        generator.add_disaster();
        generator.model.accidents
    }

    #[test]
    fn every_combination_of_lost_machines_and_stores_is_generated() {
        let fresh = [];
        let switched = [Step::Switch];
        let restored = [Step::Accident(Accident::LoseAllDisks), Step::Recover];

        for past in [&fresh[..], &switched, &restored] {
            let seen = BTreeSet::from_iter((0..2_000).map(|seed| format!("{:?}", disaster_after(past, seed))));
            // The machines, and each store, may also be left alone.
            assert_eq!(seen.len(), (SHARES.len() + 1) * (LOSSES.len() + 1).pow(2), "after {past:?}");
        }
    }
}
