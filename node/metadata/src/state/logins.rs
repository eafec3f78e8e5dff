//! Logins of the web page whose users have signed out. Other logins have no record.

use super::apply::{Applied, Machine, UNSUPPORTED, is_id};
use super::keys::{Table, timed};
use super::tables::TablesError;
use crate::Outcome;
use flotilla_proto::wire::metadata as wire;

impl Machine<'_> {
    pub(super) fn end_login(&mut self, command: &wire::EndLogin) -> Applied {
        if !is_id(&command.login_id) {
            return Ok(UNSUPPORTED);
        }
        self.mark(&timed(Table::EndedLogin, command.until_mono, &command.login_id))?;
        Ok(Outcome::Done(wire::Done { count: 1 }))
    }

    /// Removes at most `limit` logins whose tokens have expired.
    pub(super) fn drop_logins(&mut self, limit: usize) -> Result<(), TablesError> {
        self.due(Table::EndedLogin, self.cluster.mono, limit)?.iter().try_for_each(|entry| self.delete(entry))
    }
}
