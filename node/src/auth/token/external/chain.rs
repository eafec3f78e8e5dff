use super::{key::PublicKey, keys::Keys};
use crate::auth::token::TokenError;
use base64::{Engine, engine::general_purpose::STANDARD};
use flotilla_base::files::certificate::Certificate;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::{borrow::Cow, collections::HashSet, time::Duration};
use webpki::{EndEntityCert, ExtendedKeyUsageValidator, KeyPurposeIdIter};

/// Maximum number of certificates in a token.
const CHAIN_MAX: usize = 10;

/// The key of the first certificate (RFC 7515 §4.1.6), if the key itself is trusted or the other certificates lead to a trusted
/// root.
pub(super) fn leaf<'k>(chain: &[String], keys: &'k Keys, now_ms: u64) -> Result<Cow<'k, PublicKey>, TokenError> {
    if chain.len() > CHAIN_MAX {
        return Err(TokenError::Malformed);
    }
    let decoded: Result<Vec<_>, _> = chain.iter().map(|text| STANDARD.decode(text).map(CertificateDer::from)).collect();
    let chain = decoded.map_err(|_| TokenError::Malformed)?;
    let parsed: Option<Vec<_>> = chain.iter().map(|der| Certificate::parse(der)).collect();
    let parsed = parsed.ok_or(TokenError::Malformed)?;
    let (Some(first), Some((leaf, intermediates))) = (parsed.first(), chain.split_first()) else {
        return Err(TokenError::Malformed);
    };
    // A trusted root may sign tokens itself. Then this is the same as a token that names the key.
    if let Some(key) = PublicKey::from_spki(first.key).and_then(|key| keys.find(&key)) {
        return Ok(Cow::Borrowed(key));
    }
    // Without duplicate names, there is only one path through the chain, so that a hostile chain costs almost nothing.
    let mut names = HashSet::new();
    if !parsed.iter().all(|certificate| names.insert(certificate.subject)) {
        return Err(TokenError::UnknownKey);
    }
    let leaf = EndEntityCert::try_from(leaf).map_err(|_| TokenError::UnknownKey)?;
    let (time, algorithms) = (UnixTime::since_unix_epoch(Duration::from_millis(now_ms)), webpki::ALL_VERIFICATION_ALGS);
    leaf.verify_for_usage(algorithms, &keys.roots, intermediates, time, AnyUsage, None, None)
        .map_err(|_| TokenError::UnknownKey)?;
    PublicKey::from_spki(&leaf.subject_public_key_info()).map(Cow::Owned).ok_or(TokenError::Algorithm)
}

/// Accepts every extended key usage, as distribution does: token servers use certificates that were issued for various purposes.
struct AnyUsage;

impl ExtendedKeyUsageValidator for AnyUsage {
    fn validate(&self, mut usages: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        usages.try_for_each(|usage| usage.map(drop))
    }
}
