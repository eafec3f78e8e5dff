//! Asks the authority when it wants the certificate to be renewed (RFC 9773). That is how it announces a revocation.

use super::transport;
use anyhow::Context as _;
use flotilla_base::files::certificate::Certificate;
use flotilla_proto::{time, wire::metadata as wire};
use instant_acme::CertificateIdentifier;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, timeout};
use tracing::debug;

/// Time between two questions, unless the authority names another.
const INTERVAL: Duration = Duration::from_secs(6 * 3600);
/// Limits of that time.
const INTERVAL_MIN: Duration = Duration::from_secs(60);
const INTERVAL_MAX: Duration = Duration::from_secs(12 * 3600);
/// The same after a failure.
const RETRY: Duration = Duration::from_secs(3600);
/// Longest wait for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(30);

/// The authority's last advice about one certificate. A new leader asks again.
#[derive(Default)]
pub(super) struct Advice {
    /// The chain of the certificate.
    chain: String,
    next_question: Option<Instant>,
    renew_wall: Option<u64>,
}

impl Advice {
    /// The time at which to renew `certificate`, in Unix milliseconds. `None` if the authority has no opinion.
    pub(super) async fn renewal_time(&mut self, certificate: &wire::AcmeCertificate) -> Option<u64> {
        if self.chain != certificate.chain {
            *self = Self { chain: certificate.chain.clone(), ..Self::default() };
        }
        if self.next_question.is_none_or(|next| next <= Instant::now()) {
            let pause = match timeout(ANSWER_MAX, ask(certificate)).await.context("no answer").flatten() {
                Ok((renew_wall, pause)) => {
                    self.renew_wall = renew_wall;
                    pause.unwrap_or(INTERVAL).clamp(INTERVAL_MIN, INTERVAL_MAX)
                }
                Err(error) => {
                    debug!("cannot ask the authority when to renew the certificate: {error:#}");
                    RETRY
                }
            };
            self.next_question = Some(Instant::now() + pause);
        }
        self.renew_wall
    }
}

/// The name under which the authority knows a certificate.
pub(super) fn identifier(certificate: &wire::AcmeCertificate) -> Option<CertificateIdentifier<'static>> {
    let der = CertificateDer::from_pem_slice(certificate.chain.as_bytes()).ok()?;
    let (authority_key, serial) = Certificate::authority_key_and_serial(&der)?;
    Some(CertificateIdentifier::new(authority_key.into(), serial.into()))
}

/// Returns the time for the renewal, and the response's `Retry-After`.
async fn ask(certificate: &wire::AcmeCertificate) -> anyhow::Result<(Option<u64>, Option<Duration>)> {
    let (directory, _) = transport::get_json(&certificate.directory).await?;
    let (Some(url), Some(id)) = (directory["renewalInfo"].as_str(), identifier(certificate)) else {
        return Ok((None, None));
    };
    let (info, pause) = transport::get_json(&format!("{}/{id}", url.trim_end_matches('/'))).await?;
    let renew_wall = time_in_window(&info["suggestedWindow"], &id.serial).context("the window is invalid")?;
    Ok((Some(renew_wall), pause))
}

/// A time in the window that differs between certificates, but not between the nodes that ask.
fn time_in_window(window: &Value, serial: &str) -> Option<u64> {
    let [start, end] = ["start", "end"].map(|name| window[name].as_str().and_then(time::parse));
    let length = end?.checked_sub(start?)?;
    Some(start? + u64::from(crc32fast::hash(serial.as_bytes())).checked_rem(length).unwrap_or(0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_time_lies_in_the_window() {
        let window = json!({"start": "1970-01-02T00:00:00Z", "end": "1970-01-03T00:00:00.000000001Z"});
        let [one, other] = ["a", "b"].map(|serial| time_in_window(&window, serial).unwrap());
        assert!(one != other && [one, other].iter().all(|time| (86_400_000..172_800_000).contains(time)));
        assert_eq!(time_in_window(&json!({"start": window["end"], "end": window["start"]}), "a"), None);
    }
}
