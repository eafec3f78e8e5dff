//! Upstreams and replication rules that were set through the API. Proposers check their settings; apply keeps two of them from
//! overwriting each other.

use super::access::done;
use super::apply::{Applied, Machine, UNSUPPORTED};
use super::keys::{Table, key};
use super::repositories::is_name;
use flotilla_proto::wire::metadata as wire;

pub(crate) fn remote_key(kind: wire::RemoteKind, name: &str) -> Vec<u8> {
    key(Table::Remote, &[&[kind as u8], name.as_bytes()])
}

impl Machine<'_> {
    pub(super) fn set_remote(&mut self, command: &wire::SetRemote) -> Applied {
        if !is_name(&command.name) {
            return Ok(UNSUPPORTED);
        }
        let record = remote_key(command.kind(), &command.name);
        let before: wire::Remote = self.get(&record)?.unwrap_or_default();
        if before.revision != command.expected_revision {
            return done(0);
        }

        self.cluster.remotes_revision += 1;
        let revision = self.cluster.remotes_revision;
        match &command.remote {
            Some(remote) => self.put(&record, &wire::Remote { revision, ..remote.clone() })?,
            None => self.delete(&record)?,
        }
        done(1)
    }
}
