//! The record of certificates from Let's Encrypt. The leader decides its content; apply only keeps two leaders from overwriting
//! each other.

use super::apply::{Applied, Machine};
use super::keys::{Table, key};
use crate::Outcome;
use flotilla_proto::wire::metadata as wire;

impl Machine<'_> {
    pub(super) fn set_acme(&mut self, command: &wire::SetAcme) -> Applied {
        let record = key(Table::Acme, &[]);
        let before: wire::AcmeRecord = self.get(&record)?.unwrap_or_default();
        let is_next = before.version.checked_add(1) == Some(command.version);
        if is_next {
            self.put(&record, &wire::AcmeRecord { version: command.version, acme: command.acme.clone() })?;
        }
        Ok(Outcome::Done(wire::Done { count: u64::from(is_next) }))
    }
}
