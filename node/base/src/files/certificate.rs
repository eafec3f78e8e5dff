//! Reads parts of X.509 certificates (RFC 5280) in DER. It does not verify them: `webpki` does.

use x509_parser::{
    certificate::{X509Certificate, X509CertificateParser},
    extensions::ParsedExtension,
    nom::Parser as _,
    oid_registry::OID_X509_EXT_SUBJECT_ALT_NAME,
    prelude::FromDer as _,
};

/// Parts of a certificate (section 4.1).
pub struct Certificate<'a> {
    /// Version of X.509. Only version 3 has extensions.
    pub version: u32,
    /// Name of its owner.
    pub subject: &'a [u8],
    /// Beginning of its validity in Unix seconds; `None` if it is before 1970.
    pub not_before: Option<u64>,
    /// End of its validity in Unix seconds; `None` if it is before 1970.
    pub not_after: Option<u64>,
    /// Public key as SubjectPublicKeyInfo.
    pub key: &'a [u8],
    /// True if it has the extension subjectAltName. Without it, current clients find no host name.
    pub has_names: bool,
}

impl<'a> Certificate<'a> {
    /// `None` if the bytes are no certificate in DER.
    pub fn parse(der: &'a [u8]) -> Option<Self> {
        // The certificates in a token come from anybody, so the content of their extensions stays unread.
        let (_, certificate) = X509CertificateParser::new().with_deep_parse_extensions(false).parse(der).ok()?;
        let fields = certificate.tbs_certificate;
        Some(Self {
            version: fields.version.0.saturating_add(1),
            subject: fields.subject.as_raw(),
            not_before: fields.validity.not_before.timestamp().try_into().ok(),
            not_after: fields.validity.not_after.timestamp().try_into().ok(),
            key: fields.subject_pki.raw,
            has_names: fields.extensions().iter().any(|extension| extension.oid == OID_X509_EXT_SUBJECT_ALT_NAME),
        })
    }

    /// The identifier of the issuer's key, and the serial number.
    pub fn authority_key_and_serial(der: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let (_, certificate) = X509Certificate::from_der(der).ok()?;
        let key = certificate.extensions().iter().find_map(|extension| match extension.parsed_extension() {
            ParsedExtension::AuthorityKeyIdentifier(authority) => Some(authority.key_identifier.as_ref()?.0),
            _ => None,
        })?;
        Some((key, certificate.raw_serial()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_key_of_the_issuer_and_the_serial_number_are_read() {
        let mut parameters = rcgen::CertificateParams::new(vec!["x".to_owned()]).unwrap();
        parameters.serial_number = Some(0x8765_4321.into());
        parameters.key_identifier_method = rcgen::KeyIdMethod::PreSpecified(vec![1, 2, 3]);
        parameters.use_authority_key_identifier_extension = true;
        let certificate = parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
        let expected: (&[u8], &[u8]) = (&[1, 2, 3], &[0, 0x87, 0x65, 0x43, 0x21]);
        assert_eq!(Certificate::authority_key_and_serial(certificate.der()), Some(expected));
    }

    #[test]
    fn the_end_of_a_certificate_is_read() {
        for (year, month, day, expected) in [
            (2029, 2, 28, 1_866_931_200),
            (1970, 1, 2, 86_400),
            (2050, 1, 1, 2_524_608_000),
            (2096, 2, 29, 3_981_312_000),
        ] {
            let mut parameters = rcgen::CertificateParams::new(vec!["x".to_owned()]).unwrap();
            parameters.not_before = rcgen::date_time_ymd(1970, 1, 1);
            parameters.not_after = rcgen::date_time_ymd(year, month, day);
            let certificate = parameters.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            let read = Certificate::parse(certificate.der()).unwrap();
            assert_eq!((read.not_before, read.not_after), (Some(0), Some(expected)), "{year}-{month}-{day}");
            assert!(read.version == 3 && read.has_names);
            for length in 0..certificate.der().len() {
                assert!(Certificate::parse(&certificate.der()[..length]).is_none());
            }
        }
    }
}
