//! Sign-ins and refresh tokens in the cluster's state. The registry keeps the token of an account's last sign-in, and
//! uses it to ask the provider whether the account still exists, and which groups it has.
//!
//! Providers revoke a refresh token that is used twice. So a node leases the token through the log before it uses it.

use super::{
    Callback, Person, Provider, SignInError,
    accounts::{Answer, Asked},
    provider::{LIMIT, Unanswered},
};
use crate::auth::{
    Access,
    records::{Error, Records},
};
use anyhow::{Context as _, bail, ensure};
use flotilla_metadata::{self as metadata, View, clock::millis, query::Account};
use flotilla_proto::{
    admin::access::Password,
    metadata::secret::is_erased,
    wire::metadata::{self as wire, Standing},
};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::oneshot,
    time::{Instant, sleep},
};
use tracing::warn;

/// Time after which another node may use a token whose node has failed. A request and the write of its result fit.
const LEASE: Duration = Duration::from_secs(40);
/// Longest wait for the answer to a refresh. It may bring the only valid token, so it takes most of the lease.
const REFRESH_LIMIT: Duration = Duration::from_secs(30);
/// Time between two checks of a lease.
const POLL: Duration = Duration::from_millis(50);
/// Maximum number of refreshes that run on a node.
const RUNNING_MAX: usize = 64;

impl Access {
    /// The person who returns from the provider. If their claims are refused, their earlier logins end.
    pub(crate) async fn sign_in(&self, provider: &Provider, callback: &Callback) -> Result<Person, SignInError> {
        let subject = provider.identify(callback).await?;
        let (Err(refusal), Some(records)) = (&subject.person, self.records()) else { return subject.person };
        let store = async {
            let view = records.view().await?;
            let without_id = view.account(subject.name.as_deref().unwrap_or_default())?;
            let without_id =
                without_id.filter(|account| account.id().is_none() && account.record.account == subject.stamp);
            let Some(account) = view.account(&subject.id)?.or(without_id) else { return Ok(0) };
            let asked = Asked::of_sign_in(&view)?;
            drop(view);
            records.store_answers(asked, &[(&account, refusal.answer())]).await
        };
        if let Err(error) = store.await {
            warn!("failed to end the logins of {} after a refused sign-in: {error}", subject.id);
        }
        subject.person
    }
}

impl Records {
    /// Stores the refresh token of a sign-in. Without one, that of an earlier sign-in stays: Google sends it only once.
    pub(super) async fn keep_refresh_token(&self, person: &Person) -> Result<(), Error> {
        let is_lost = self.metadata.view()?.refresh_token(&person.key)?.is_some_and(|kept| is_erased(&kept.token));
        let change = wire::SetRefreshToken { account_key: person.key.clone(), ..Default::default() };
        match person.refresh_token.clone() {
            Some(Password(token)) => {
                self.change(wire::SetRefreshToken { token: token.into(), ..change }).await.map(drop)
            }
            None if is_lost => self.change(wire::SetRefreshToken { removes: true, ..change }).await.map(drop),
            None => Ok(()),
        }
    }

    /// Waits until this node alone may use the refresh token of an account.
    async fn lease_refresh_token(&self, id: &str) -> anyhow::Result<wire::RefreshToken> {
        let deadline = Instant::now() + LIMIT;
        while Instant::now() < deadline {
            let kept = self.metadata.view()?.refresh_token(id)?.context("its refresh token has ended")?;
            ensure!(!is_erased(&kept.token), "a restore has lost the refresh token, so the user must sign in again");
            if kept.leased_until_mono > self.metadata.view()?.mono()? {
                sleep(POLL).await;
                continue;
            }
            // The mark stays if this node fails before it has stored the answer.
            let version = self
                .change(wire::SetRefreshToken { lease_ms: millis(LEASE), may_be_spent: true, ..change_of(id, &kept) })
                .await?;
            if version > 0 {
                return Ok(wire::RefreshToken { version, ..kept });
            }
        }
        bail!("another request is using its refresh token")
    }
}

fn change_of(id: &str, kept: &wire::RefreshToken) -> wire::SetRefreshToken {
    wire::SetRefreshToken { account_key: id.to_owned(), expected_version: Some(kept.version), ..Default::default() }
}

impl Provider {
    /// True if the provider can be asked about the account with this key.
    pub(in crate::auth) fn can_review(&self, view: &View, key: &str) -> Result<bool, metadata::Error> {
        Ok(self.settings.refreshes && view.refresh_token(key)?.is_some_and(|kept| !is_erased(&kept.token)))
    }

    /// The same, but also true while logins go on whose token a restore has lost. Their review fails, which makes them a problem.
    pub(super) fn must_review(&self, view: &View, account: &Account) -> Result<bool, metadata::Error> {
        let goes_on = view.mono()? < account.record.confirmed_mono + millis(self.settings.outage);
        Ok(self.settings.refreshes
            && view.refresh_token(&account.key)?.is_some_and(|kept| goes_on || !is_erased(&kept.token)))
    }

    /// Asks the provider about an account, and stores the answer.
    pub(super) async fn review_account(self: &Arc<Self>, records: &Arc<Records>, id: &str) -> anyhow::Result<()> {
        let (sender, result) = oneshot::channel();
        let provider = self.clone();
        let records = records.clone();
        let id = id.to_owned();
        {
            let mut running = self.refreshes.lock();
            while running.try_join_next().is_some() {}
            ensure!(running.len() < RUNNING_MAX, "too many requests are waiting for the provider");
            running.spawn(async move { _ = sender.send(provider.use_refresh_token(&records, &id).await) });
        }
        result.await?
    }

    async fn use_refresh_token(&self, records: &Records, id: &str) -> anyhow::Result<()> {
        let leased = records.lease_refresh_token(id).await?;
        let (asked, account) = records.read_account(id)?;
        let account = account.context("its record is missing")?;
        let tokens = self.refresh(&String::from_utf8_lossy(&leased.token), REFRESH_LIMIT).await;
        let may_be_spent = match &tokens {
            Ok(_) => false,
            Err(SignInError::Away(error)) if error.is::<Unanswered>() => true,
            Err(_) => leased.may_be_spent,
        };
        let next = tokens.as_ref().ok().and_then(|tokens| self.refresh_token(tokens));
        let token = next.map(|Password(token)| token.into()).unwrap_or_default();
        if records.change(wire::SetRefreshToken { token, may_be_spent, ..change_of(id, &leased) }).await? == 0 {
            // A sign-in or an operator has decided about the account meanwhile.
            return Ok(());
        }

        let is_within_outage = asked.mono < account.record.confirmed_mono + millis(self.settings.outage);
        let answer = match tokens {
            Ok(tokens) => self.review(id, &account.record, &tokens).await?,
            // The provider refuses a token that it has replaced, whatever has become of its user.
            Err(SignInError::Refused(reason)) if may_be_spent && is_within_outage => {
                bail!(
                    "an answer of the provider was lost, so the user must sign in again; if they have left, block them: {reason}"
                )
            }
            Err(SignInError::Refused(reason)) => Answer::Ended(Standing::SignedOut, reason),
            Err(error) => return Err(error.into()),
        };
        records.store_answers(asked, &[(&account, answer)]).await?;
        Ok(())
    }
}
