//! Keeps the revocations among the trust settings: blocked digests, withdrawn signers and removed exceptions.

use crate::auth::covers;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_proto::wire::metadata as wire;

/// A P-256 public key whose private key nobody knows: its x coordinate is the SHA-256 of `revoked`. It takes the place of a
/// rule's last signer, because a rule without signers would accept unsigned images.
const REVOKED_KEY: &str = "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAES7R/GG3yM+SLCdJB7k3vuCGt0MNayDEUaf4VIsaBPdUFTKAgc8ctLiegEWcjRr/IGI2q\
                           DCD5HxamrrMTppe/kQ==";
/// The name under which a document lists that key.
const REVOKED_NAME: &str = "revoked";

/// `other` is the same policy or namespace document in the other state.
pub(super) fn intersect(record: &mut wire::Policy, other: &wire::Policy) {
    add_blocked_digests(record, other);

    // A document without trust rules has withdrawn nothing: it allows all images.
    let Some(other) = other.trust.as_ref().filter(|trust| !trust.rules.is_empty()) else { return };
    let Some(own) = &mut record.trust else { return };
    own.exceptions.retain(|exception| other.exceptions.iter().any(|kept| includes(kept, exception)));
    remove_withdrawn_signers(own, other);
}

fn remove_withdrawn_signers(own: &mut wire::TrustRules, other: &wire::TrustRules) {
    let before = own.clone();
    let mut needs_revoked_key = false;
    for rule in own.rules.iter_mut().filter(|rule| !rule.signed_by.is_empty()) {
        rule.signed_by.retain(|name| {
            let signer = Signer::named(&before, name);
            !rule.repositories.iter().any(|pattern| has_withdrawn(other, pattern, signer.as_ref()))
        });
        if rule.signed_by.is_empty() {
            rule.signed_by.push(REVOKED_NAME.to_owned());
            needs_revoked_key = true;
        }
    }

    if needs_revoked_key {
        let der = STANDARD.decode(REVOKED_KEY).expect("the constant is Base64").into();
        own.keys.retain(|key| key.name != REVOKED_NAME);
        own.keys.push(wire::SigningKey { name: REVOKED_NAME.to_owned(), der, keyless: None });
        own.keys.sort_by(|left, right| left.name.cmp(&right.name));
    }
}

/// True if `trust` demands signatures in the repositories of `pattern`, but none of its rules for them accepts this signer.
fn has_withdrawn(trust: &wire::TrustRules, pattern: &str, signer: Option<&Signer<'_>>) -> bool {
    let overlaps = |other: &String| covers(other, pattern) || covers(pattern, other);
    let rules = trust.rules.iter().filter(|rule| rule.repositories.iter().any(overlaps));
    let accepted = Vec::from_iter(rules.flat_map(|rule| &rule.signed_by).map(|name| Signer::named(trust, name)));
    !accepted.is_empty() && !accepted.iter().any(|accepted| accepted.as_ref() == signer)
}

/// The identity of a signer, whatever name a document gives it.
#[derive(PartialEq)]
struct Signer<'a> {
    public_key: &'a [u8],
    keyless: Option<&'a wire::KeylessSigner>,
    trusted_root: Option<&'a [u8]>,
}

impl<'a> Signer<'a> {
    fn named(trust: &'a wire::TrustRules, name: &str) -> Option<Self> {
        let key = trust.keys.iter().find(|key| key.name == name)?;
        let keyless = key.keyless.as_ref();
        let root = keyless.and_then(|keyless| trust.roots.iter().find(|root| root.name == keyless.root));
        Some(Self { public_key: &key.der, keyless, trusted_root: root.map(|root| root.json.as_ref()) })
    }
}

/// True if `other` excepts the same, for at least as long.
fn includes(other: &wire::TrustException, own: &wire::TrustException) -> bool {
    let is_same_subject = other.finding == own.finding && other.digest == own.digest;
    let has_repositories = own.repositories.iter().all(|pattern| other.repositories.contains(pattern));
    is_same_subject && has_repositories && other.until_wall >= own.until_wall
}

fn add_blocked_digests(record: &mut wire::Policy, other: &wire::Policy) {
    for blocked in other.trust.iter().flat_map(|trust| &trust.blocked) {
        let own = &mut record.trust.get_or_insert_default().blocked;
        if own.iter().all(|known| known.digest != blocked.digest) {
            own.push(blocked.clone());
        }
    }
}
