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

pub(crate) fn synced_tag_key(rule: &str, repository: &str, tag: &str) -> Vec<u8> {
    key(Table::SyncedTag, &[rule.as_bytes(), b"\0", repository.as_bytes(), b"\0", tag.as_bytes()])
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
            let mut records = scan(&*self.tables, Table::Task, &[rule, b"\0"], WORK_MAX)?;
            records.extend(scan(&*self.tables, Table::SyncedTag, &[rule, b"\0"], WORK_MAX - records.len())?);
            records.iter().try_for_each(|(record, _)| self.delete(record))?;
            if records.len() < WORK_MAX && before.version > 0 {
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

    pub(super) fn record_synced_tags(&mut self, command: &wire::RecordSyncedTags) -> Applied {
        if command.changes.len() > WORK_MAX {
            return Ok(UNSUPPORTED);
        }
        // The records are removed with that of their rule.
        if self.tables.get(&key(Table::Replication, &[command.rule.as_bytes()]))?.is_none() {
            return done(0);
        }
        for wire::SyncedTagChange { tag, synced } in &command.changes {
            let entry = synced_tag_key(&command.rule, &command.repository, tag);
            match synced {
                Some(synced) => self.put(&entry, synced)?,
                None => self.delete(&entry)?,
            }
        }
        done(1)
    }

    pub(super) fn update_replication(&mut self, command: &wire::UpdateReplication) -> Applied {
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
