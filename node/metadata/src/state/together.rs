//! Changes that take effect together or not at all, such as a new policy with the settings of its teams.

use super::access::done;
use super::apply::{Applied, Machine, UNSUPPORTED};
use super::events::Cause;
use super::keys::{Table, key};
use super::tables::{Pair, Tables, TablesError, TablesMut};
use crate::{Outcome, layers::Layer as _, layers::Layered};
use flotilla_proto::wire::metadata::{self as wire, change_step::Kind};

/// Tables whose changes stay in memory.
struct Scratch<'a>(Layered<&'a dyn Tables>);

impl Tables for Scratch<'_> {
    fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>, TablesError> {
        self.0.get(key)
    }

    fn scan(&self, start: &[u8], end: &[u8], limit: usize) -> Result<Vec<Pair>, TablesError> {
        self.0.scan(start..end, limit)
    }
}

impl TablesMut for Scratch<'_> {
    fn put(&mut self, key: &[u8], value: &[u8]) -> Result<(), TablesError> {
        self.0.put(key, value.to_vec());
        Ok(())
    }

    fn delete(&mut self, key: &[u8]) -> Result<(), TablesError> {
        self.0.delete(key)
    }
}

impl Machine<'_> {
    pub(super) fn change_together(&mut self, command: &wire::ChangeTogether) -> Applied {
        // Writes cannot be taken back, so all steps are tried in memory first.
        let mut trial = Machine {
            tables: &mut Scratch(Layered::new(&*self.tables)),
            index: self.index,
            cluster: self.cluster.clone(),
            cause: Cause::default(),
            removal: None,
            #[cfg(test)]
            mutant: None,
        };
        if !trial.run_steps(&command.steps)? {
            return done(0);
        }

        self.run_steps(&command.steps)?;
        done(1)
    }

    /// Stops at the first step that changes nothing, and returns false then.
    fn run_steps(&mut self, steps: &[wire::ChangeStep]) -> Result<bool, TablesError> {
        for step in steps {
            let outcome = match &step.kind {
                Some(Kind::SetPolicy(step)) => self.set_policy(step),
                Some(Kind::SetNamespace(step)) => self.set_namespace(step),
                Some(Kind::SetRobot(step)) => self.set_robot(step),
                Some(Kind::UpdateRobot(step)) => self.update_robot(step),
                Some(Kind::SetWebhook(step)) => self.set_webhook(step),
                Some(Kind::SetRemote(step)) => self.set_remote(step),
                Some(Kind::SetManagedSettings(step)) => self.set_managed_settings(step),
                Some(Kind::RenameRepository(step)) => self.rename_repository(step),
                Some(Kind::RenameNamespace(step)) => self.rename_namespace(step),
                None => Ok(UNSUPPORTED),
            }?;
            if !matches!(outcome, Outcome::Done(wire::Done { count: 1.. })) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    fn set_managed_settings(&mut self, settings: &wire::ManagedSettings) -> Applied {
        self.put(&key(Table::ManagedSettings, &[]), settings)?;
        done(1)
    }
}
