//! Secrets in messages. Their fields have the option `debug_redact` in `metadata.proto`. They are not printed, and archives in the
//! blob store do not contain them.

use crate::wire::metadata::{
    Acme, AcmeCertificate, AcmeOrder, AddTokenKey, RefreshToken, Remote, SetRefreshToken, TokenKey, WebhookTarget,
};
use prost::encoding::{WireType, decode_key, decode_varint};
use std::fmt;

/// Messages that are stored and contain secrets. Each has a path of field numbers for every secret. The test `generated` compares
/// this list with `metadata.proto`.
pub const SECRETS: &[(&str, &[&[u32]])] = &[
    (
        "Batch",
        &[
            &[1, 3, 51, 2],
            &[1, 3, 53, 2, 3],
            &[1, 3, 53, 2, 4, 2],
            &[1, 3, 53, 2, 5, 2],
            &[1, 3, 113, 3],
            &[1, 3, 118, 4, 3],
            &[1, 3, 118, 4, 4],
            &[1, 3, 138, 1, 5, 4, 3],
            &[1, 3, 138, 1, 5, 4, 4],
            &[1, 3, 138, 1, 6, 4, 3],
        ],
    ),
    ("RefreshToken", &[&[1]]),
    ("TokenKey", &[&[1]]),
    ("AcmeRecord", &[&[2, 3], &[2, 4, 2], &[2, 5, 2]]),
    ("Webhook", &[&[1, 3], &[1, 4]]),
    ("Remote", &[&[3]]),
];

/// Overwrites the secrets of an encoded message with zeros. All other bytes stay the same. Returns false if the message is damaged.
#[must_use]
pub fn erase_secrets(message: &str, encoded: &mut [u8]) -> bool {
    let paths = SECRETS.iter().filter(|(name, _)| *name == message).flat_map(|(_, paths)| *paths);
    paths.fold(true, |is_whole, path| is_whole & erase(encoded, path).is_some())
}

/// True if the secret was erased.
pub fn is_erased(secret: &[u8]) -> bool {
    secret.iter().all(|byte| *byte == 0)
}

/// Erases the field at `path` wherever it occurs. `None` if the message is damaged.
fn erase(encoded: &mut [u8], path: &[u32]) -> Option<()> {
    let (field, inner) = path.split_first()?;
    let mut at = 0;
    while at < encoded.len() {
        let mut rest = &encoded[at..];
        let (number, kind) = decode_key(&mut rest).ok()?;
        let length = match kind {
            WireType::Varint => decode_varint(&mut rest).map(|_| 0).ok()?,
            WireType::SixtyFourBit => 8,
            WireType::ThirtyTwoBit => 4,
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut rest).ok()?).ok()?,
            WireType::StartGroup | WireType::EndGroup => return None,
        };
        let start = encoded.len() - rest.len();
        let value = encoded.get_mut(start..start.checked_add(length)?)?;
        if number == *field && kind == WireType::LengthDelimited {
            match inner {
                [] => value.fill(0),
                _ => erase(value, inner)?,
            }
        }
        at = start + length;
    }
    Some(())
}

impl fmt::Debug for Remote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Remote")
            .field("revision", &self.revision)
            .field("settings", &self.settings)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for AddTokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AddTokenKey")
            .field("key_id", &self.key_id)
            .field("rotate_ms", &self.rotate_ms)
            .field("keep_ms", &self.keep_ms)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenKey")
            .field("made_mono", &self.made_mono)
            .field("replaced_mono", &self.replaced_mono)
            .finish_non_exhaustive()
    }
}

impl fmt::Debug for SetRefreshToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SetRefreshToken").field("account_key", &self.account_key).finish_non_exhaustive()
    }
}

impl fmt::Debug for RefreshToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RefreshToken").field("version", &self.version).finish_non_exhaustive()
    }
}

impl fmt::Debug for WebhookTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebhookTarget").field("origin", &self.origin).finish_non_exhaustive()
    }
}

impl fmt::Debug for Acme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Acme").field("hosts", &self.hosts).field("failure", &self.failure).finish_non_exhaustive()
    }
}

impl fmt::Debug for AcmeOrder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AcmeOrder").field("url", &self.url).finish_non_exhaustive()
    }
}

impl fmt::Debug for AcmeCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AcmeCertificate").field("hosts", &self.hosts).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{batch_of, operation};
    use crate::wire::metadata::{Batch, Tick, command};
    use bytes::Bytes;
    use prost::Message as _;

    #[test]
    fn only_the_secrets_of_a_message_are_erased() {
        let add = |secret: &[u8]| {
            let (key_id, secret) = (Bytes::from_static(&[7; 16]), Bytes::copy_from_slice(secret));
            let add = AddTokenKey { key_id, secret, rotate_ms: 1, keep_ms: u64::MAX };
            operation(Bytes::from_static(&[8; 16]), 9, command::Kind::AddTokenKey(add))
        };
        let tick = operation(Bytes::new(), 0, command::Kind::Tick(Tick { elapsed_ms: 300, term: 1 }));
        let batch = |secret: &[u8]| Batch { operations: vec![tick.clone(), add(secret), add(secret)] }.encode_to_vec();
        let mut encoded = batch(&[5; 32]);
        assert!(erase_secrets("Batch", &mut encoded));
        assert_eq!(encoded, batch(&[0; 32]));
        let key = |secret: &'static [u8]| TokenKey { secret: secret.into(), made_mono: 1, replaced_mono: None };
        let mut encoded = key(&[5; 32]).encode_to_vec();
        assert!(erase_secrets("TokenKey", &mut encoded));
        assert_eq!(encoded, key(&[0; 32]).encode_to_vec());
        assert!(is_erased(&[0; 32]) && !is_erased(&[0, 1]));
        let cut = encoded.len() - 8;
        assert!(!erase_secrets("TokenKey", &mut encoded[..cut]), "the message ends within the secret");
    }

    #[test]
    fn secrets_are_not_printed() {
        let secret = Bytes::from_static(b"the secret of thirty-two letters");
        let key = TokenKey { secret: secret.clone(), made_mono: 1, replaced_mono: Some(2) };
        let add = AddTokenKey { secret, ..AddTokenKey::default() };
        let batch = batch_of(operation(Bytes::new(), 0, command::Kind::AddTokenKey(add)));
        for text in [format!("{key:?}"), format!("{key:#?}"), format!("{batch:?}"), format!("{batch:#?}")] {
            assert!(text.contains("TokenKey") && !text.contains("secret"), "{text}");
        }
    }
}
