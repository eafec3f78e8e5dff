//! The record of the second blob store, and the generation of the first. The markers in the stores decide; the state makes all
//! nodes read them.

use super::apply::{Applied, Machine, UNSUPPORTED};
use super::keys::{Table, key};
use super::levels;
use super::tables::TablesError;
use crate::Outcome;
use flotilla_proto::{
    metadata::SWITCH_MS,
    wire::metadata::{self as wire, update_stores::Step},
};

/// Largest number of session buckets that are swept again after a switch: eleven years by default.
const SWEPT_AGAIN_MAX: u64 = 100_000;

impl Machine<'_> {
    pub(super) fn update_stores(&mut self, command: &wire::UpdateStores) -> Applied {
        let Some(step) = command.step.filter(|_| levels::SECOND_STORE.applies(&self.cluster)) else {
            return Ok(UNSUPPORTED);
        };
        let mono = self.cluster.mono;
        let Some(store) = &mut self.cluster.store else { return Ok(UNSUPPORTED) };
        let is_applied = match (step, &mut self.cluster.second_store) {
            (Step::Report(report), second) => {
                let same = second.filter(|before| before.id == report.id);
                let switch_until_mono = same.map_or(0, |before| before.switch_until_mono);
                let new = (report.id != 0).then_some(wire::SecondStore { switch_until_mono, ..report });
                std::mem::replace(second, new) != new
            }
            (Step::AskSwitch(generation), Some(second))
                if second.is_whole && Some(generation) == store.generation.checked_add(1) =>
            {
                second.switch_until_mono = mono.saturating_add(SWITCH_MS);
                true
            }
            (Step::Switched(generation), second) if generation > store.generation => {
                store.generation = generation;
                *second = None;
                self.sweep_again()?;
                true
            }
            _ => false,
        };
        Ok(Outcome::Done(wire::Done { count: u64::from(is_applied) }))
    }

    /// Lets the sweep visit all past session buckets. A former copy still has objects that the cluster has deleted.
    fn sweep_again(&mut self) -> Result<(), TablesError> {
        for number in self.cluster.hour.saturating_sub(SWEPT_AGAIN_MAX)..self.cluster.hour {
            let record = key(Table::Hour, &[&number.to_be_bytes()]);
            let hour: wire::Hour = self.get(&record)?.unwrap_or_default();
            self.put(&record, &wire::Hour { last_end_mono: self.cluster.mono, ..hour })?;
        }
        Ok(())
    }
}
