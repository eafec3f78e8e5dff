use parking_lot::Mutex;
use rustls::{AlertDescription as Alert, Error};
use std::{
    collections::HashMap,
    io,
    net::{IpAddr, SocketAddr},
    time::{Duration, Instant},
};
use tracing::{debug, warn};

/// Minimum time between two warnings about one address.
const PAUSE: Duration = Duration::from_secs(60);
/// Maximum number of addresses that are warned about within this time.
const ADDRESSES_MAX: usize = 256;

/// Clients whose handshake failed recently, by their address.
#[derive(Default)]
pub(super) struct Failures(Mutex<HashMap<IpAddr, Instant>>);

impl Failures {
    /// Logs the cause of a failed handshake.
    pub(super) fn report(&self, peer: Option<SocketAddr>, error: &io::Error) {
        let client = peer.map(|peer| peer.ip().to_canonical());
        match (client, cause(error)) {
            (Some(client), Some(cause)) if self.is_due(client, Instant::now()) => {
                warn!(%client, "the TLS handshake failed: {cause}");
            }
            _ => debug!(?client, %error, "the TLS handshake failed"),
        }
    }

    fn is_due(&self, client: IpAddr, now: Instant) -> bool {
        let mut warned = self.0.lock();
        warned.retain(|_, at| now.duration_since(*at) < PAUSE);
        let is_due = warned.len() < ADDRESSES_MAX && !warned.contains_key(&client);
        if is_due {
            warned.insert(client, now);
        }
        is_due
    }
}

/// Cause of a failed handshake in words; `None` if the client only disconnected, like the probes of load balancers.
fn cause(error: &io::Error) -> Option<String> {
    let cause = match error.get_ref()?.downcast_ref::<Error>()? {
        Error::AlertReceived(
            Alert::BadCertificate
            | Alert::CertificateExpired
            | Alert::CertificateUnknown
            | Alert::UnknownCA
            | Alert::UnsupportedCertificate,
        ) => {
            "the client refuses the certificate of this server. Install its CA at the client (docker: \
             /etc/docker/certs.d/HOST:PORT/ca.crt), and check that the certificate names the host and has not expired"
        }
        Error::AlertReceived(Alert::ProtocolVersion | Alert::HandshakeFailure) | Error::PeerIncompatible(_) => {
            "client and server have no TLS version or cipher suite in common: see http.tls.minimumtls and \
             http.tls.ciphersuites"
        }
        Error::NoCertificatesPresented => "the client sent no certificate, but http.tls.clientcas requires one",
        Error::InvalidCertificate(error) => return Some(format!("the certificate of the client is refused: {error}")),
        other => return Some(other.to_string()),
    };
    Some(cause.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_warned_about_once_a_minute_and_memory_is_bounded() {
        let (failures, start) = (Failures::default(), Instant::now());
        let client = |number: u32| IpAddr::from(number.to_be_bytes());
        let at = |seconds| start + Duration::from_secs(seconds);
        let due =
            [(1, 0), (1, 1), (2, 1), (1, 59), (1, 60), (1, 61)].map(|(n, time)| failures.is_due(client(n), at(time)));
        assert_eq!(due, [true, false, true, false, true, false]);
        let count = (10..10_000).filter(|number| failures.is_due(client(*number), at(62))).count();
        assert!(count < ADDRESSES_MAX && failures.0.lock().len() == ADDRESSES_MAX, "{count}");
        assert!(failures.is_due(client(10), at(200)));
    }

    #[test]
    fn the_cause_is_said_in_words_and_a_probe_is_no_failure() {
        let said = |error: Error| cause(&io::Error::new(io::ErrorKind::InvalidData, error)).unwrap();
        for (error, expected) in [
            (Error::AlertReceived(Alert::BadCertificate), "Install its CA"),
            (Error::AlertReceived(Alert::UnknownCA), "Install its CA"),
            (Error::PeerIncompatible(rustls::PeerIncompatible::NoCipherSuitesInCommon), "http.tls.ciphersuites"),
            (Error::NoCertificatesPresented, "http.tls.clientcas"),
            (Error::InvalidCertificate(rustls::CertificateError::UnknownIssuer), "of the client is refused"),
            (Error::DecryptError, "decrypt"),
        ] {
            assert!(said(error).contains(expected), "{expected}");
        }
        assert_eq!(cause(&io::ErrorKind::UnexpectedEof.into()), None);
        assert_eq!(cause(&io::Error::new(io::ErrorKind::UnexpectedEof, "tls handshake eof")), None);
    }
}
