//! Query of the certificates from Let's Encrypt.

use super::{Error, Table, View, get, is_erased, key};
use flotilla_proto::wire::metadata as wire;

impl View {
    /// The version of the record, and its content. It has private keys: never log them or send them to a client. An archive has no
    /// keys, so whatever needs one is left out after a restore, and a new certificate is due at once.
    pub fn acme(&self) -> Result<(u64, wire::Acme), Error> {
        let record: wire::AcmeRecord = get(self.tables(), &key(Table::Acme, &[]))?.unwrap_or_default();
        let mut acme = record.acme.unwrap_or_default();
        if is_erased(&acme.account) {
            acme.account.clear();
        }
        acme.order.take_if(|order| is_erased(&order.key));
        if acme.certificate.take_if(|certificate| is_erased(&certificate.key)).is_some() && acme.attempts == 0 {
            acme.next_wall = 0;
        }
        Ok((record.version, acme))
    }
}
