//! Removes secrets from records of the state, for archives.

use crate::storage::tables::seal;
use flotilla_metadata::state::keys::Table;
use flotilla_proto::metadata::secret::erase_secrets;
use std::io;

/// Tables whose records contain secrets, and the messages in them (`flotilla_proto::metadata::secret::SECRETS`).
const SECRET: &[(Table, &str)] = &[
    (Table::RefreshToken, "RefreshToken"),
    (Table::TokenKey, "TokenKey"),
    (Table::Acme, "AcmeRecord"),
    (Table::Webhook, "Webhook"),
    (Table::Remote, "Remote"),
];

/// The value to archive, with its checksum, if the record contains secrets. They are overwritten with zeros.
pub(super) fn erase(key: &[u8], record: &[u8]) -> io::Result<Option<Vec<u8>>> {
    let Some((_, message)) = SECRET.iter().find(|(table, _)| key.first() == Some(&(*table as u8))) else {
        return Ok(None);
    };
    let mut record = record.to_vec();
    if !erase_secrets(message, &mut record) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, format!("a {message} in the state is damaged")));
    }
    Ok(Some(seal(key, &record)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::tables::unseal;
    use flotilla_metadata::state::keys::key;
    use flotilla_proto::{metadata::secret::SECRETS, wire::metadata::TokenKey};
    use prost::Message as _;

    #[test]
    fn every_record_with_a_secret_belongs_to_a_known_table() {
        let known = |message: &str| SECRET.iter().any(|(_, of)| *of == message);
        // A batch is a log entry, not a record.
        let unknown = SECRETS.iter().filter(|(message, _)| *message != "Batch" && !known(message));
        assert_eq!(unknown.count(), 0, "add the table of the record to SECRET");
    }

    #[test]
    fn only_the_secret_of_a_token_key_is_erased() {
        let record = |secret: &'static [u8]| TokenKey { secret: secret.into(), made_mono: 7, replaced_mono: None };
        let (id, other) = (key(Table::TokenKey, &[&[1; 16]]), key(Table::Blob, &[&[1; 16]]));
        let erased = erase(&id, &record(&[9; 32]).encode_to_vec()).unwrap().unwrap();
        assert_eq!(unseal(&id, &erased).unwrap(), record(&[0; 32]).encode_to_vec());
        assert_eq!(erase(&other, &[9; 32]).unwrap(), None);
    }
}
