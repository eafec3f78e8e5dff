//! Signing keys of tokens. Proposers create them; the state machine accepts and rotates them.

use super::apply::{Applied, Machine, UNSUPPORTED, is_id};
use super::keys::{Table, key};
use super::records::{damaged, decode, scan};
use super::tables::{Tables, TablesError, TablesMut};
use crate::Outcome;
use flotilla_proto::metadata::{TOKEN_KEYS_MAX, TOKEN_SECRET_BYTES, secret::is_erased};
use flotilla_proto::wire::metadata as wire;

/// Id of a token key.
pub type TokenKeyId = [u8; 16];

/// All token keys, sorted by id.
pub(crate) fn token_keys(tables: &(impl Tables + ?Sized)) -> Result<Vec<(TokenKeyId, wire::TokenKey)>, TablesError> {
    let pairs = scan(tables, Table::TokenKey, &[], TOKEN_KEYS_MAX)?;
    let parsed = pairs.into_iter().map(|(entry, value)| {
        let id = entry[1..].try_into().map_err(|_| damaged("id of a token key", &entry))?;
        Ok((id, decode(&entry, value)?))
    });
    parsed.collect()
}

/// Removes the token keys of an archive. They have no secrets, so anyone could sign with them.
pub(super) fn remove_erased(tables: &mut dyn TablesMut) -> Result<(), TablesError> {
    for (id, token_key) in token_keys(&*tables)? {
        if is_erased(&token_key.secret) {
            tables.delete(&key(Table::TokenKey, &[&id]))?;
        }
    }
    Ok(())
}

impl Machine<'_> {
    /// Adds a key if the newest one is old enough. So only one of two concurrent proposers adds a key. Replaced keys stay until
    /// the last token that they signed has expired. If that leaves no room, no key is added.
    pub(super) fn add_token_key(&mut self, command: &wire::AddTokenKey) -> Applied {
        let id = command.key_id.as_ref();
        if !is_id(id) || command.secret.len() != TOKEN_SECRET_BYTES {
            return Ok(UNSUPPORTED);
        }
        let mono = self.cluster.mono;
        let keys = token_keys(&*self.tables)?;
        let newest = keys.iter().find(|(_, key)| key.replaced_mono.is_none());
        let young = newest.is_some_and(|(_, key)| mono < key.made_mono.saturating_add(command.rotate_ms));
        let is_over = |key: &wire::TokenKey| {
            mono >= key.replaced_mono.unwrap_or(mono).saturating_add(command.keep_ms) // the newest key is replaced now
        };
        let kept = keys.iter().filter(|(_, key)| !is_over(key)).count();
        if young || kept >= TOKEN_KEYS_MAX || keys.iter().any(|(other, _)| other == id) {
            return Ok(Outcome::Done(wire::Done { count: 0 }));
        }
        for (id, mut old) in keys {
            let record = key(Table::TokenKey, &[&id]);
            if is_over(&old) {
                self.delete(&record)?;
            } else if old.replaced_mono.is_none() {
                old.replaced_mono = Some(mono);
                self.put(&record, &old)?;
            }
        }
        let made = wire::TokenKey { secret: command.secret.clone(), made_mono: mono, replaced_mono: None };
        self.put(&key(Table::TokenKey, &[id]), &made)?;
        Ok(Outcome::Done(wire::Done { count: 1 }))
    }
}
