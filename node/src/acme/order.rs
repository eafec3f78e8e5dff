//! Orders the certificate. Each step is in the state before the authority sees it, so the next leader continues the same order.

use super::{
    plan,
    renewal::{self, Advice},
    served,
    transport::{self, RetryAfter},
    validity,
};
use anyhow::{Context as _, anyhow, bail, ensure};
use async_trait::async_trait;
use flotilla_base::{
    config::LetsEncrypt,
    workers::{Report, Worker},
};
use flotilla_metadata::{MetadataStore, clock};
use flotilla_proto::{admin::Refused, wire::metadata as wire};
use instant_acme::{
    Account, AuthorizationStatus, ChallengeStatus, ChallengeType, Identifier, NewAccount, NewOrder, Order, OrderStatus,
    RetryPolicy,
};
use rcgen::{CertificateParams, DistinguishedName, KeyPair};
use std::{sync::Arc, time::Duration};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Longest duration of an attempt.
const ATTEMPT_MAX: Duration = Duration::from_secs(300);
/// Waits for the validation and for the certificate.
const WAITS: RetryPolicy = RetryPolicy::new().backoff(1.3).timeout(Duration::from_secs(120));
/// Largest number of characters of a failure that are stored.
const FAILURE_CHARS_MAX: usize = 500;

/// Worker that orders and renews the certificate.
pub(crate) struct Orders {
    metadata: Arc<dyn MetadataStore>,
    wanted: LetsEncrypt,
    advice: Advice,
}

impl Orders {
    /// Creates the worker.
    pub(crate) fn new(metadata: Arc<dyn MetadataStore>, wanted: LetsEncrypt) -> Self {
        Self { metadata, wanted, advice: Advice::default() }
    }
}

/// `flotillactl certificate retry`: ends the pause before the next order. Returns the text for the operator.
pub(crate) async fn retry_now(metadata: &dyn MetadataStore) -> anyhow::Result<String> {
    metadata.catch_up().await?;
    let (version, acme) = metadata.view()?.acme()?;
    ensure!(
        version > 0,
        Refused::Conflict("this cluster has never ordered a certificate: see http.tls.letsencrypt".to_owned())
    );
    if acme.attempts > 0 && acme.failure.is_empty() && acme.order.is_some() {
        return Ok("An order is under way. `flotillactl status` shows if it fails.".to_owned());
    }
    let message = match acme.attempts {
        0 => "No order has failed. The leader orders a certificate as soon as one is due.",
        _ => "The leader orders the certificate now. `flotillactl status` shows if that fails.",
    };
    let change = wire::SetAcme { version: version + 1, acme: Some(wire::Acme { next_wall: 0, ..acme }) };
    let is_changed = metadata.change(change).await?.count == 1;
    ensure!(is_changed, Refused::Outdated("an order has just begun or ended: see `flotillactl status`".to_owned()));
    Ok(message.to_owned())
}

#[async_trait]
impl Worker for Orders {
    const NAME: &'static str = "certificate_orders";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let (version, acme) = self.metadata.view()?.acme()?;
        let advised = match acme.certificate.as_ref().filter(|issued| issued.directory == self.wanted.directory) {
            Some(certificate) => stop.run_until_cancelled(self.advice.renewal_time(certificate)).await.flatten(),
            None => None,
        };
        if !plan::is_due(&acme, &self.wanted, advised, clock::wall_ms()) {
            return Ok(Report::default());
        }
        let mut attempt = Attempt {
            metadata: &*self.metadata,
            wanted: &self.wanted,
            version,
            acme,
            is_advised: advised.is_some(),
            retry_after: RetryAfter::default(),
        };
        attempt.begin().await?;
        let Some(result) = stop.run_until_cancelled(timeout(ATTEMPT_MAX, attempt.obtain())).await else {
            return Ok(Report::default());
        };
        let done = attempt.end(result.unwrap_or_else(|_| Err(anyhow!("the authority took too long")))).await?;
        Ok(Report { done: done.into(), more: false })
    }
}

/// An attempt to get a certificate, with its copy of the record.
struct Attempt<'a> {
    metadata: &'a dyn MetadataStore,
    wanted: &'a LetsEncrypt,
    version: u64,
    acme: wire::Acme,
    /// True if the authority has renewal information about the present certificate.
    is_advised: bool,
    retry_after: RetryAfter,
}

impl Attempt<'_> {
    /// Writes the record. Fails if another node has changed it.
    async fn save(&mut self) -> anyhow::Result<()> {
        let change = wire::SetAcme { version: self.version + 1, acme: Some(self.acme.clone()) };
        ensure!(self.metadata.change(change).await?.count == 1, "another node has continued the order");
        self.version += 1;
        Ok(())
    }

    async fn begin(&mut self) -> anyhow::Result<()> {
        let (acme, wanted) = (&mut self.acme, self.wanted);
        if acme.directory != wanted.directory {
            acme.account.clear();
        }
        if !plan::is_same(acme, wanted) {
            (acme.directory, acme.hosts) = (wanted.directory.clone(), wanted.hosts.clone());
            (acme.order, acme.attempts) = (None, 0);
        }
        // A continued order is the same attempt.
        acme.attempts = acme.attempts.saturating_add(u32::from(acme.order.is_none() || !acme.failure.is_empty()));
        acme.failure.clear();
        acme.next_wall = plan::next_attempt(acme, None, clock::wall_ms());
        self.save().await
    }

    /// Records the result. Returns true for a success.
    async fn end(&mut self, result: anyhow::Result<(wire::AcmeCertificate, u64)>) -> anyhow::Result<bool> {
        let (acme, hosts) = (&mut self.acme, self.wanted.hosts.join(", "));
        match result {
            Ok((certificate, rest)) => {
                (acme.certificate, acme.order, acme.attempts) = (Some(certificate), None, 0);
                acme.next_wall = clock::wall_ms() + rest;
                self.save().await?;
                info!("obtained a certificate for {hosts}");
                Ok(true)
            }
            Err(error) => {
                if let Some(instant_acme::Error::Api(problem)) = error.downcast_ref() {
                    // After an error of its own, the authority may still complete the order.
                    acme.order.take_if(|_| problem.status.is_none_or(|status| status < 500));
                    let is = |kind: &str| problem.r#type.as_ref().is_some_and(|found| found.ends_with(kind));
                    if is(":accountDoesNotExist") {
                        acme.account.clear();
                    }
                }
                acme.failure = format!("{error:#}").chars().take(FAILURE_CHARS_MAX).collect();
                acme.next_wall = plan::next_attempt(acme, *self.retry_after.lock(), clock::wall_ms());
                let next = clock::rfc3339(acme.next_wall);
                warn!("cannot obtain a certificate for {hosts}; the next attempt is at {next}: {}", acme.failure);
                self.save().await.map(|()| false)
            }
        }
    }

    /// Returns the certificate, and the pause after it.
    async fn obtain(&mut self) -> anyhow::Result<(wire::AcmeCertificate, u64)> {
        let account = self.account().await?;
        let (mut order, key) = match &self.acme.order {
            Some(begun) => (account.order(begun.url.clone()).await?, begun.key.clone()),
            None => self.order(&account).await?,
        };
        if order.state().status == OrderStatus::Pending {
            self.prove(&mut order).await?;
        }
        if order.state().status == OrderStatus::Invalid {
            self.acme.order = None;
            bail!("the authority cannot validate the names: {}", refusal(&account, order.url()).await?);
        }
        if order.state().status == OrderStatus::Ready {
            let mut request = CertificateParams::new(self.wanted.hosts.clone())?;
            request.distinguished_name = DistinguishedName::new();
            let request = request.serialize_request(&KeyPair::try_from(&*key)?)?;
            order.finalize_csr(request.der()).await?;
        }
        let chain = order.poll_certificate(&WAITS).await?;
        self.acme.order = None;
        let LetsEncrypt { hosts, directory, .. } = self.wanted.clone();
        let certificate = wire::AcmeCertificate { chain, key, directory, hosts };
        served::load(&certificate).context("the certificate of the authority cannot be used")?;
        let rest = plan::rest(&validity(&certificate).context("the certificate of the authority has no valid times")?);
        Ok((certificate, rest))
    }

    async fn account(&mut self) -> anyhow::Result<Account> {
        if let Ok(credentials) = serde_json::from_slice(&self.acme.account) {
            return Ok(transport::account(&self.retry_after)?.from_credentials(credentials).await?);
        }
        let contact = self.wanted.email.as_ref().map(|email| format!("mailto:{email}"));
        let contact = contact.as_deref();
        let new =
            NewAccount { contact: contact.as_slice(), terms_of_service_agreed: true, only_return_existing: false };
        let builder = transport::account(&self.retry_after)?;
        let (account, credentials) = builder.create(&new, self.wanted.directory.clone(), None).await?;
        (self.acme.account, self.acme.order) = (serde_json::to_vec(&credentials)?.into(), None);
        self.save().await?;
        Ok(account)
    }

    /// Makes a new order, and returns it with the key of its certificate.
    async fn order(&mut self, account: &Account) -> anyhow::Result<(Order, bytes::Bytes)> {
        let names: Vec<_> = self.wanted.hosts.iter().cloned().map(Identifier::Dns).collect();
        let mut new_order = NewOrder::new(&names);
        // Rate limits do not apply to an order that names its predecessor. The authority accepts only one such order.
        if self.is_advised
            && self.acme.attempts == 1
            && let Some(old) = self.acme.certificate.as_ref().filter(|old| old.hosts == self.wanted.hosts)
            && let Some(id) = renewal::identifier(old)
        {
            new_order = new_order.replaces(id);
        }
        let mut order = account.new_order(&new_order).await?;
        let mut challenges = Vec::new();
        let mut authorizations = order.authorizations();
        while let Some(mut authorization) = authorizations.next().await.transpose()? {
            if authorization.status == AuthorizationStatus::Pending {
                let challenge = authorization.challenge(ChallengeType::TlsAlpn01);
                let challenge = challenge.context("the authority does not offer the challenge TLS-ALPN-01")?;
                let digest = challenge.key_authorization().digest().as_ref().to_vec().into();
                challenges.push(wire::AcmeChallenge { host: challenge.identifier().to_string(), digest });
            }
        }
        let key = bytes::Bytes::from(KeyPair::generate()?.serialize_der());
        self.acme.order = Some(wire::AcmeOrder { url: order.url().to_owned(), key: key.clone(), challenges });
        self.save().await?;
        info!("ordered a certificate for {}", self.wanted.hosts.join(", "));
        Ok((order, key))
    }

    /// Asks the authority to check the answers, and waits for its verdict.
    async fn prove(&self, order: &mut Order) -> anyhow::Result<()> {
        let mut authorizations = order.authorizations();
        while let Some(mut authorization) = authorizations.next().await.transpose()? {
            if authorization.status == AuthorizationStatus::Pending
                && let Some(mut challenge) = authorization.challenge(ChallengeType::TlsAlpn01)
                && challenge.status == ChallengeStatus::Pending
            {
                challenge.set_ready().await?;
            }
        }
        match order.poll_ready(&WAITS).await {
            // The challenges know more about a failure than the order.
            Err(_) if order.state().status == OrderStatus::Invalid => Ok(()),
            result => Ok(result.map(drop)?),
        }
    }
}

/// The authority's reason for the first challenge of an order that has failed.
async fn refusal(account: &Account, url: &str) -> anyhow::Result<String> {
    let mut order = account.order(url.to_owned()).await?;
    let mut authorizations = order.authorizations();
    while let Some(authorization) = authorizations.next().await.transpose()? {
        if let Some(problem) = authorization.challenges.iter().find_map(|challenge| challenge.error.as_ref()) {
            return Ok(format!(
                "{problem}; port 443 of each name must reach the nodes without ending TLS: remove names that do not"
            ));
        }
    }
    Ok("the order is invalid".to_owned())
}
