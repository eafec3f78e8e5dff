//! Creates the cluster's first key for signing tokens, and replaces it when it is due. Apply decides if it is due.

use crate::auth::token::own::Issuer;
use anyhow::Context;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker};
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;
use tracing::info;

/// Time between two passes, and so the longest wait for the first key. A pass that changes nothing costs two reads of the local
/// state.
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

/// Worker for the keys that sign tokens.
pub(crate) struct TokenKeys {
    issuer: Arc<Issuer>,
}

impl TokenKeys {
    /// Creates the worker for the keys of `issuer`.
    pub(crate) fn new(issuer: Arc<Issuer>) -> Self {
        Self { issuer }
    }
}

#[async_trait]
impl Worker for TokenKeys {
    const NAME: &'static str = "token_keys";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let Some(rotated) = stop.run_until_cancelled(self.issuer.rotate()).await else { return Ok(Report::default()) };
        let done = u64::from(rotated.context("cannot replace the key that signs tokens")?);
        if done > 0 {
            info!("created a new key for signing tokens; tokens of older keys stay valid until they expire");
        }
        Ok(Report { done, more: false })
    }
}

#[cfg(test)]
mod tests;
