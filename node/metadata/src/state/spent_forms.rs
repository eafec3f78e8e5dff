//! The forms of the web UI that were submitted recently, so that a second submit changes nothing at any node.
//!
//! Request ids cannot do this: they last only for minutes, and a repeated one gets the same outcome as the first.

use super::apply::{Applied, Machine, UNSUPPORTED, is_id};
use super::keys::{Table, key, split_timed, timed};
use super::records::{damaged, scan};
use super::tables::TablesError;
use crate::Outcome;
use flotilla_proto::{
    metadata::{SPENT_FORM_MS, SPENT_FORMS_MAX},
    wire::metadata as wire,
};

impl Machine<'_> {
    pub(super) fn spend_form(&mut self, command: &wire::SpendForm) -> Applied {
        let id = command.form_id.as_ref();
        if !is_id(id) {
            return Ok(UNSUPPORTED);
        }

        let record = key(Table::SpentForm, &[id]);
        match self.get::<wire::SpentForm>(&record)? {
            None if !command.refund => {
                let at_mono = self.cluster.mono;
                self.put(&record, &wire::SpentForm { at_mono })?;
                self.mark(&timed(Table::SpentFormAt, at_mono, id))?;
                self.cluster.spent_forms += 1;
                self.drop_spent_forms(1)?;
            }
            Some(spent) if command.refund => self.forget_form(id, spent.at_mono)?,
            None | Some(_) => return Ok(Outcome::Done(wire::Done { count: 0 })),
        }
        Ok(Outcome::Done(wire::Done { count: 1 }))
    }

    /// Deletes up to `limit` records that have expired, or that are too many.
    pub(super) fn drop_spent_forms(&mut self, limit: usize) -> Result<(), TablesError> {
        for _ in 0..limit {
            let Some((oldest, _)) = scan(&*self.tables, Table::SpentFormAt, &[], 1)?.pop() else { break };
            let (at_mono, id) = split_timed(&oldest).ok_or_else(|| damaged("time of a form", &oldest))?;
            let has_expired = self.cluster.mono >= at_mono.saturating_add(SPENT_FORM_MS);
            if !has_expired && self.cluster.spent_forms <= SPENT_FORMS_MAX {
                break;
            }
            self.forget_form(id, at_mono)?;
        }
        Ok(())
    }

    fn forget_form(&mut self, id: &[u8], at_mono: u64) -> Result<(), TablesError> {
        self.cluster.spent_forms = self.cluster.spent_forms.saturating_sub(1);
        self.delete(&key(Table::SpentForm, &[id]))?;
        self.delete(&timed(Table::SpentFormAt, at_mono, id))
    }
}
