//! The progress and the tasks of the replication rules. The leader decides their content; apply keeps a former leader from
//! overwriting them.

use super::apply::{Applied, Machine, UNSUPPORTED};
use super::keys::{Table, key};
use super::records::scan;
use crate::Outcome;
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};

fn done(count: u64) -> Applied {
    Ok(Outcome::Done(wire::Done { count }))
}

impl Machine<'_> {
    pub(super) fn save_replication(&mut self, command: &wire::SaveReplication) -> Applied {
        let rule = command.rule.as_bytes();
        if command.changes.len() > WORK_MAX {
            return Ok(UNSUPPORTED);
        }
        let entry = key(Table::Replication, &[rule]);
        let before: wire::Replication = self.get(&entry)?.unwrap_or_default();
        if before.version != command.version {
            return done(0);
        }
        if command.progress.is_none() {
            let tasks = scan(&*self.tables, Table::Task, &[rule, b"\0"], WORK_MAX)?;
            tasks.iter().try_for_each(|(task, _)| self.delete(task))?;
            if tasks.len() < WORK_MAX && before.version > 0 {
                self.delete(&entry)?;
            }
            return done(1);
        }
        for wire::TaskChange { repository, item, task } in &command.changes {
            let entry = key(Table::Task, &[rule, b"\0", repository.as_bytes(), b"\0", item.as_bytes()]);
            match task {
                Some(task) => self.put(&entry, task)?,
                None => self.delete(&entry)?,
            }
        }
        self.put(
            &entry,
            &wire::Replication { version: before.version + 1, progress: command.progress.clone(), ..before },
        )?;
        done(1)
    }

    pub(super) fn steer_replication(&mut self, command: &wire::SteerReplication) -> Applied {
        let entry = key(Table::Replication, &[command.rule.as_bytes()]);
        let Some(mut record) = self.get::<wire::Replication>(&entry)? else { return done(0) };
        let orders = record.orders.get_or_insert_default();
        orders.paused = command.paused.unwrap_or(orders.paused);
        orders.runs += u64::from(command.run);
        orders.overwrites += u64::from(command.overwrite);
        orders.deletes += u64::from(command.delete);
        self.put(&entry, &record)?;
        done(1)
    }
}
