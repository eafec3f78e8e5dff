//! Reads parts of X.509 certificates (RFC 5280) in DER. It does not verify them: `webpki` does.

pub const INTEGER: u8 = 0x02;
pub const BIT_STRING: u8 = 0x03;
pub const OBJECT_IDENTIFIER: u8 = 0x06;
const UTC_TIME: u8 = 0x17;
const GENERALIZED_TIME: u8 = 0x18;
pub const SEQUENCE: u8 = 0x30;
/// Tag `[0]`, which contains the version of a certificate.
const VERSION: u8 = 0xa0;
/// Object identifier of the extension subjectAltName.
const NAMES: [u8; 5] = [0x06, 0x03, 0x55, 0x1d, 0x11];
/// Tag `[3]`, which contains the extensions.
const EXTENSIONS: u8 = 0xa3;
/// Object identifier of the extension authorityKeyIdentifier, and the tag of the identifier in it.
const AUTHORITY_KEY: [u8; 3] = [0x55, 0x1d, 0x23];
const KEY_IDENTIFIER: u8 = 0x80;
const OCTET_STRING: u8 = 0x04;
const DAY: u64 = 24 * 3600;

/// Parts of a certificate (section 4.1).
pub struct Certificate<'a> {
    /// Version of X.509. Only version 3 has extensions.
    pub version: u8,
    /// Name of its owner.
    pub subject: &'a [u8],
    /// Beginning of its validity in Unix seconds; `None` if it is malformed.
    pub not_before: Option<u64>,
    /// End of its validity in Unix seconds; `None` if it is malformed.
    pub not_after: Option<u64>,
    /// Public key as SubjectPublicKeyInfo.
    pub key: &'a [u8],
    /// True if it has the extension subjectAltName. Without it, current clients find no host name.
    pub has_names: bool,
}

impl<'a> Certificate<'a> {
    /// `None` if the bytes are no certificate in DER.
    pub fn parse(der: &'a [u8]) -> Option<Self> {
        let mut signed = Der(Der(der).next(SEQUENCE)?);
        let mut fields = Der(signed.next(SEQUENCE)?);
        let version = match fields.next(VERSION) {
            Some(version) => version.last()?.saturating_add(1),
            None => 1,
        };
        fields.next(INTEGER)?; // serial number
        fields.next(SEQUENCE)?; // algorithm
        fields.next(SEQUENCE)?; // issuer
        let mut validity = Der(fields.next(SEQUENCE)?);
        let [not_before, not_after] = [validity.any()?, validity.any()?].map(time);
        let subject = fields.next(SEQUENCE)?;
        let rest = fields.0;
        fields.next(SEQUENCE)?;
        let key = &rest[..rest.len() - fields.0.len()];
        let has_names = fields.0.windows(NAMES.len()).any(|window| window == NAMES);
        Some(Self { version, subject, not_before, not_after, key, has_names })
    }

    /// The identifier of the issuer's key, and the serial number.
    pub fn authority_key_and_serial(der: &'a [u8]) -> Option<(&'a [u8], &'a [u8])> {
        let mut fields = Der(Der(Der(der).next(SEQUENCE)?).next(SEQUENCE)?);
        fields.next(VERSION)?;
        let serial = fields.next(INTEGER)?;
        let (_, extensions) = std::iter::from_fn(|| fields.any()).find(|(tag, _)| *tag == EXTENSIONS)?;
        let mut extensions = Der(Der(extensions).next(SEQUENCE)?);
        loop {
            let mut extension = Der(extensions.next(SEQUENCE)?);
            if extension.next(OBJECT_IDENTIFIER)? == AUTHORITY_KEY {
                let key = Der(Der(extension.next(OCTET_STRING)?).next(SEQUENCE)?).next(KEY_IDENTIFIER)?;
                return Some((key, serial));
            }
        }
    }
}

/// Unix seconds of a time element.
fn time((tag, text): (u8, &[u8])) -> Option<u64> {
    let text = std::str::from_utf8(text).ok()?.strip_suffix('Z')?;
    let (year, rest) = match tag {
        UTC_TIME => {
            let year: u64 = number(text.get(..2)?)?;
            (if year < 50 { 2000 + year } else { 1900 + year }, text.get(2..)?)
        }
        GENERALIZED_TIME => (number(text.get(..4)?)?, text.get(4..)?),
        _ => return None,
    };
    if rest.len() != 10 {
        return None;
    }
    let [month, day, hour, minute, second] = [0, 2, 4, 6, 8].map(|at| rest.get(at..at + 2).and_then(number));
    let days = flotilla_proto::time::days_to(year, month?, day?)?;
    Some(days * DAY + hour? * 3600 + minute? * 60 + second?)
}

fn number(digits: &str) -> Option<u64> {
    digits.bytes().all(|byte| byte.is_ascii_digit()).then(|| digits.parse().ok()).flatten()
}

/// Reader of consecutive DER elements. It never recurses.
pub struct Der<'a>(pub &'a [u8]);

impl<'a> Der<'a> {
    /// The contents of the next element, if it has this tag.
    pub fn next(&mut self, tag: u8) -> Option<&'a [u8]> {
        self.0.first().filter(|found| **found == tag)?;
        self.any().map(|(_, contents)| contents)
    }

    /// Tag and contents of the next element.
    fn any(&mut self) -> Option<(u8, &'a [u8])> {
        let (&[tag, first], rest) = self.0.split_first_chunk()?;
        let (length, rest) = match first {
            0..=0x7f => (usize::from(first), rest),
            0x81..=0x84 => {
                let (length, rest) = rest.split_at_checked(usize::from(first & 0x7f))?;
                (length.iter().fold(0, |length, byte| length << 8 | usize::from(*byte)), rest)
            }
            _ => return None, // not a valid length in DER
        };
        let (contents, rest) = rest.split_at_checked(length)?;
        self.0 = rest;
        Some((tag, contents))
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
