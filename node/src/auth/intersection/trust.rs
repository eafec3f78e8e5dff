//! Keeps the revocations among the trust settings: blocked digests, withdrawn signers and removed exceptions.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_proto::wire::metadata as wire;

/// A P-256 public key whose private key nobody knows: its x coordinate is the SHA-256 of `revoked`. It takes the place of a
/// withdrawn signer, because a rule without signers would accept unsigned images.
const REVOKED_KEY: &str = "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAES7R/GG3yM+SLCdJB7k3vuCGt0MNayDEUaf4VIsaBPdUFTKAgc8ctLiegEWcjRr/IGI2q\
                           DCD5HxamrrMTppe/kQ==";

/// `other` is the same policy or document in the other state, and `other_policy` the policy of that state.
pub(super) fn intersect(record: &mut wire::Policy, other: &wire::Policy, other_policy: &wire::Policy) {
    add_blocked_digests(record, other);

    let Some(own) = &mut record.trust else { return };
    let theirs = || [other, other_policy].into_iter().filter_map(|record| record.trust.as_ref());
    let their_rules = || theirs().flat_map(|trust| &trust.rules);

    // A state without such rules has withdrawn nothing: it allows these images anyway.
    if their_rules().next().is_some() {
        own.exceptions.retain(|exception| theirs().flat_map(|trust| &trust.exceptions).any(|it| covers(it, exception)));
    }
    if their_rules().any(|rule| !rule.signed_by.is_empty()) {
        for key in &mut own.keys {
            let is_kept =
                theirs().flat_map(|trust| &trust.keys).any(|it| it.der == key.der && it.keyless == key.keyless);
            if !is_kept {
                key.der = STANDARD.decode(REVOKED_KEY).expect("the constant is Base64").into();
                key.keyless = None;
            }
        }
    }
}

/// True if `other` excepts the same, for at least as long.
fn covers(other: &wire::TrustException, own: &wire::TrustException) -> bool {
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
