//! Reads certificates and private keys. Errors say what the file contains instead, and how to convert it.

use super::{Contents, certificate::Certificate};
use anyhow::{Context, anyhow, bail};
use flotilla_client::text;
use flotilla_metadata::clock;
use rustls::{
    RootCertStore,
    crypto::CryptoProvider,
    pki_types::{
        CertificateDer, PrivateKeyDer,
        pem::{self, PemObject},
    },
    sign::CertifiedKey,
};
use std::path::{Path, PathBuf};

/// Creates a certificate that current clients accept.
const CREATE: &str = "openssl req -x509 -newkey rsa:2048 -nodes -days 365 -keyout NEW.key -out NEW.crt \
                      -subj /CN=HOST -addext subjectAltName=DNS:HOST";
/// Converts the binary formats that may contain several certificates.
const BINARY: &str = "convert it: openssl pkcs12 -in OLD -nodes -out NEW (.p12, .pfx), or openssl pkcs7 -inform DER \
                      -print_certs -in OLD -out NEW (.p7b)";
/// Formats that are mistaken for a certificate in PEM format: a mark in the file, and what to do.
const NO_CERTIFICATES: [(&str, &str); 5] = [
    ("PRIVATE KEY-----", "it has a private key, but no certificate: are the two files swapped?"),
    ("CERTIFICATE REQUEST-----", "it has only the request for a certificate: use the certificate that the CA returned"),
    ("BEGIN TRUSTED CERTIFICATE-----", "convert it: openssl x509 -in OLD -out NEW"),
    ("BEGIN X509 CERTIFICATE-----", "convert it: openssl x509 -in OLD -out NEW"),
    ("BEGIN PKCS7-----", "convert it: openssl pkcs7 -print_certs -in OLD -out NEW"),
];

/// A certificate chain with the key of its first certificate.
pub struct Pair {
    /// Chain and key.
    pub key: CertifiedKey,
    /// Earliest expiry of a certificate in the chain, in Unix seconds.
    pub not_after: Option<u64>,
    /// Flaws with which others may refuse the certificate.
    pub flaws: Vec<String>,
}

/// Reads a certificate chain and its key, and checks that they match. The certificate of the key is sent first, as others need it.
///
/// # Errors
/// If a file cannot be read or used, or if certificate and key do not match.
pub fn pair(certificate: &Path, key: &Path, contents: &Contents, provider: &CryptoProvider) -> anyhow::Result<Pair> {
    let (file, key_file) = (certificate.display(), key.display());
    let mut chain = certificates(contents, certificate)?;
    let not_after = chain.iter().filter_map(|certificate| Certificate::parse(certificate)?.not_after).min();
    let key = provider.key_provider.load_private_key(contents.parse(key, private_key)?).map_err(|_| {
        anyhow!(
            "{key_file}: this type of private key cannot be used: create one of RSA with 2048 to 4096 bits, ECDSA with \
             P-256 or P-384, or Ed25519, with a new certificate: {CREATE}"
        )
    })?;
    let fits = |certificate: &CertificateDer<'_>| {
        let own = Certificate::parse(certificate).map(|certificate| certificate.key);
        own.is_some_and(|own| key.public_key().is_none_or(|public| own == &*public))
    };
    let Some(at) = chain.iter().position(fits) else {
        bail!(
            "{file}: the certificate and the key do not match: `openssl x509 -noout -pubkey -in {file}` and `openssl pkey \
             -pubout -in {key_file}` must print the same"
        );
    };
    chain[..=at].rotate_right(1);
    let mut flaws = Vec::new();
    if at > 0 {
        flaws.push(format!("{file}: the server's own certificate is not the first one: put it before the others"));
    }
    if let Some(own) = Certificate::parse(&chain[0]) {
        if !own.has_names {
            let reason = if own.version < 3 { ", because it is of X.509 version 1" } else { "" };
            flaws.push(format!(
                "{file}: the certificate has no subjectAltName{reason}: docker and other clients refuse it; create one \
                 with it: {CREATE}"
            ));
        }
        if own.not_before.is_some_and(|from| from > clock::wall_ms() / 1000) {
            flaws.push(format!("{file}: the certificate is not valid yet: check the clock of this machine"));
        }
    }
    Ok(Pair { key: CertifiedKey::new(chain, key), not_after, flaws })
}

/// Reads the CA certificates of several files.
///
/// # Errors
/// If a file cannot be read, or if one of its certificates cannot be used.
pub fn authorities(paths: &[PathBuf], contents: &Contents) -> anyhow::Result<RootCertStore> {
    let mut roots = RootCertStore::empty();
    for path in paths {
        for certificate in certificates(contents, path)? {
            roots.add(certificate).with_context(|| format!("{}: not a valid CA certificate", path.display()))?;
        }
    }
    Ok(roots)
}

/// Reads all certificates of a file in PEM format, or the one of a file in DER format.
fn certificates(contents: &Contents, path: &Path) -> anyhow::Result<Vec<CertificateDer<'static>>> {
    contents.parse(path, |bytes| {
        if Certificate::parse(bytes).is_some() {
            return Ok(vec![CertificateDer::from(bytes.to_vec())]);
        }
        let text = text::pem(bytes);
        let found = CertificateDer::pem_slice_iter(&text).collect::<Result<Vec<_>, _>>().map_err(intelligible)?;
        if !found.is_empty() {
            return Ok(found);
        }
        let known = NO_CERTIFICATES.into_iter().find(|(mark, _)| holds(&text, mark));
        let advice = match (known, is_der(bytes)) {
            (Some((_, advice)), _) => advice,
            (None, true) => BINARY,
            (None, false) => "expected -----BEGIN CERTIFICATE-----",
        };
        bail!("the file has no certificate in PEM format: {advice}")
    })
}

/// Reads the first private key of a file, in PKCS#8, PKCS#1 or SEC1 format.
fn private_key(bytes: &[u8]) -> anyhow::Result<PrivateKeyDer<'static>> {
    let text = text::pem(bytes);
    match PrivateKeyDer::from_pem_slice(&text) {
        _ if holds(&text, "ENCRYPTED") => {
            bail!("the key is encrypted: remove its passphrase (openssl pkey -in OLD -out NEW)")
        }
        Ok(key) => Ok(key),
        Err(pem::Error::NoItemsFound) if is_der(bytes) => PrivateKeyDer::try_from(bytes.to_vec())
            .map_err(|_| anyhow!("the file has no private key that can be used (openssl pkey -in OLD -out NEW)")),
        Err(pem::Error::NoItemsFound) if holds(&text, "BEGIN CERTIFICATE-----") => {
            bail!("the file has a certificate, but no private key: are the two files swapped?")
        }
        Err(pem::Error::NoItemsFound) if holds(&text, "OPENSSH PRIVATE KEY-----") => {
            bail!("the file has no private key in PEM format: convert it (ssh-keygen -p -m PEM -f KEY)")
        }
        Err(error) => Err(intelligible(error)),
    }
}

/// True for a file in a binary format of ASN.1.
fn is_der(bytes: &[u8]) -> bool {
    bytes.first() == Some(&0x30)
}

fn intelligible(error: pem::Error) -> anyhow::Error {
    match error {
        pem::Error::MissingSectionEnd { .. } => anyhow!("the file is incomplete: a PEM block has no END line"),
        pem::Error::NoItemsFound => anyhow!("the file has no private key in PEM format (-----BEGIN PRIVATE KEY-----)"),
        // The library's message would include lines of the file.
        pem::Error::IllegalSectionStart { .. } | pem::Error::Base64Decode(_) => anyhow!("the file is not valid PEM"),
        other => anyhow!(other),
    }
}

fn holds(bytes: &[u8], word: &str) -> bool {
    bytes.windows(word.len()).any(|window| window == word.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_certificate_of_joined_files_is_dropped() {
        let [one, two] = [(); 2].map(|()| rcgen::generate_simple_self_signed(vec!["x".to_owned()]).unwrap().cert.pem());
        let file = tempfile::NamedTempFile::new().unwrap();
        let paths = [file.path().to_owned()];
        for text in [
            format!("\u{feff}{one}\u{feff}{two}"),
            format!("{}\u{feff}{two}", one.trim_end()),
            format!("  {}{two}", one.replace('\n', " \r\n  ")),
        ] {
            std::fs::write(&file, &text).unwrap();
            assert_eq!(authorities(&paths, &Contents::read(&paths, 1 << 20)).unwrap().len(), 2, "{text}");
        }
    }
}
