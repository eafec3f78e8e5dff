//! Certificates from Let's Encrypt or another ACME authority, for `http.tls.letsencrypt`. The state has the account, the running
//! order and the certificate. The leader orders (`order`), when `plan` or the authority (`renewal`) says so. Every node presents the
//! certificate (`served`) and answers the challenges of the authority (`challenges`).

mod challenges;
mod order;
mod plan;
mod renewal;
mod served;
mod transport;

pub(crate) use challenges::{Challenges, PROTOCOL};
pub(crate) use order::Orders;
pub(crate) use order::retry_now;
pub(crate) use served::{Follower, Served};

use flotilla_base::files::certificate::Certificate;
use flotilla_proto::wire::metadata as wire;
use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use std::{ops::Range, time::Duration};

/// Time between two passes of the workers. A pass that changes nothing costs a read of the local state.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

/// Time for which a certificate is valid, in Unix milliseconds. `None` if it cannot be read.
fn validity(certificate: &wire::AcmeCertificate) -> Option<Range<u64>> {
    let own = CertificateDer::from_pem_slice(certificate.chain.as_bytes()).ok()?;
    let own = Certificate::parse(&own)?;
    Some(own.not_before? * 1_000..own.not_after? * 1_000)
}
