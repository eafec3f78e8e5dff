//! Decides which certificates of servers are trusted.

use crate::{Error, text};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, OtherError, RootCertStore, SignatureScheme,
    client::{
        WebPkiServerVerifier,
        danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier},
        verify_server_name,
    },
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime, pem::PemObject as _},
    server::ParsedCertificate,
};
use std::{
    env,
    error::Error as StdError,
    path::{Path, PathBuf},
    sync::Arc,
};

/// Folders with the CAs of Debian and Alpine, and of Red Hat.
const FOLDERS: [&str; 2] = ["/etc/ssl/certs", "/etc/pki/tls/certs"];
/// Largest size of `SSL_CERT_FILE` in bytes.
const BUNDLE_MAX: u64 = 16 << 20;

/// TLS configuration for other protocols, with the CAs in `authorities`, or else those of the system. May block.
///
/// # Errors
/// [`Error::Certificate`] if there is no usable CA.
pub fn tls_config(authorities: Option<&[u8]>) -> Result<ClientConfig, Error> {
    config(authorities, None, None)
}

/// The same, with additional CAs, and with a certificate chain and its key for the client.
pub(super) fn config(
    authorities: Option<&[u8]>,
    extra_authorities: Option<&[u8]>,
    identity: Option<(Vec<u8>, Vec<u8>)>,
) -> Result<ClientConfig, Error> {
    let mut trusted = authorities.map(certificates).transpose()?.unwrap_or_else(of_the_system);
    if let Some(extra) = extra_authorities {
        trusted.extend(certificates(extra)?);
    }
    config_with(Arc::new(Verifier::new(trusted)?), identity)
}

/// A configuration that accepts any certificate of a server.
pub(super) fn unverified(identity: Option<(Vec<u8>, Vec<u8>)>) -> Result<ClientConfig, Error> {
    config_with(Arc::new(AnyServer), identity)
}

fn config_with(
    verifier: Arc<dyn ServerCertVerifier>,
    identity: Option<(Vec<u8>, Vec<u8>)>,
) -> Result<ClientConfig, Error> {
    let builder = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let builder = builder.with_safe_default_protocol_versions().map_err(failed)?;
    let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
    let Some((chain, key)) = identity else { return Ok(builder.with_no_client_auth()) };
    let key = PrivateKeyDer::from_pem_slice(&text::pem(&key)).map_err(failed)?;
    builder.with_client_auth_cert(certificates(&chain)?, key).map_err(failed)
}

/// As in Go and OpenSSL, `SSL_CERT_FILE` adds to the folder of the system, and `SSL_CERT_DIR` replaces that.
fn of_the_system() -> Vec<CertificateDer<'static>> {
    let Some(file) = env::var_os("SSL_CERT_FILE").filter(|file| !file.is_empty()) else {
        return rustls_native_certs::load_native_certs().certs;
    };
    let folders = match env::var_os("SSL_CERT_DIR") {
        Some(list) => env::split_paths(&list).collect(),
        None => FOLDERS.map(PathBuf::from).to_vec(),
    };
    let load = |folder: &PathBuf| rustls_native_certs::load_certs_from_paths(None, Some(folder)).certs;
    let mut found: Vec<_> = folders.iter().flat_map(load).collect();
    if let Ok(pem) = text::read(Path::new(&file), BUNDLE_MAX) {
        // A damaged certificate does not disable the others.
        found.extend(CertificateDer::pem_slice_iter(&text::pem(pem.as_bytes())).flatten());
    }
    found
}

fn certificates(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    CertificateDer::pem_slice_iter(&text::pem(pem)).collect::<Result<_, _>>().map_err(failed)
}

fn failed(error: impl Into<Box<dyn StdError + Send + Sync>>) -> Error {
    Error::Certificate(error.into())
}

/// The usual checks. It also accepts a certificate that is itself trusted, such as one of `openssl req -x509`.
#[derive(Debug)]
struct Verifier {
    usual: Arc<WebPkiServerVerifier>,
    trusted: Vec<CertificateDer<'static>>,
}

impl Verifier {
    fn new(trusted: Vec<CertificateDer<'static>>) -> Result<Self, Error> {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(trusted.iter().cloned());
        if roots.is_empty() {
            return Err(failed("no CA was found in the given file, or in SSL_CERT_FILE and the folders of the system"));
        }
        let usual = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), Arc::new(ring::default_provider()));
        Ok(Self { usual: usual.build().map_err(failed)?, trusted })
    }
}

/// True if only the issuer of a certificate is at fault, or that it could issue others. Its dates are checked before that.
fn is_about_issuing(error: &rustls::Error) -> bool {
    match error {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => true,
        rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(other))) => {
            matches!(other.downcast_ref(), Some(webpki::Error::CaUsedAsEndEntity))
        }
        _ => false,
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        match self.usual.verify_server_cert(certificate, intermediates, name, ocsp, now) {
            Err(error) if is_about_issuing(&error) && self.trusted.iter().any(|trusted| trusted == certificate) => {
                verify_server_name(&ParsedCertificate::try_from(certificate)?, name)?;
                Ok(ServerCertVerified::assertion())
            }
            Err(error) if is_about_issuing(&error) => Err(CertificateError::UnknownIssuer.into()),
            verdict => verdict,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.usual.verify_tls12_signature(message, certificate, signature)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.usual.verify_tls13_signature(message, certificate, signature)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.usual.supported_verify_schemes()
    }
}

/// Checks nothing.
#[derive(Debug)]
struct AnyServer;

impl ServerCertVerifier for AnyServer {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        ring::default_provider().signature_verification_algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair, date_time_ymd};
    use std::time::Duration;

    /// A self-signed certificate of `a.test` for the years 2000 to 2009.
    fn self_signed() -> CertificateDer<'static> {
        let mut parameters = CertificateParams::new(["a.test".to_owned()]).expect("a name");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        (parameters.not_before, parameters.not_after) = (date_time_ymd(2000, 1, 1), date_time_ymd(2010, 1, 1));
        parameters.self_signed(&KeyPair::generate().expect("a key")).expect("signed").into()
    }

    #[test]
    fn a_trusted_certificate_is_accepted_for_its_name_and_its_time() {
        let (trusted, other) = (self_signed(), self_signed());
        let verifier = Verifier::new(vec![trusted.clone()]).expect("a CA");
        let accepts = |certificate, name: &'static str, year: u64| {
            let now = UnixTime::since_unix_epoch(Duration::from_secs((year - 1970) * 365 * 86_400));
            verifier.verify_server_cert(certificate, &[], &name.try_into().expect("a name"), &[], now).is_ok()
        };
        assert!(accepts(&trusted, "a.test", 2005));
        assert!(!accepts(&trusted, "b.test", 2005) && !accepts(&other, "a.test", 2005));
        assert!(!accepts(&trusted, "a.test", 1995) && !accepts(&trusted, "a.test", 2015));
    }
}
