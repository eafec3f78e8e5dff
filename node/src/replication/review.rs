//! Ends the pairings whose accounts have lost their right, and finds those from earlier releases that never had it.

use crate::{
    auth::Access,
    replication::sites::{Sites, permission},
};
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker};
use flotilla_metadata::state::sites::is_own;
use flotilla_proto::wire::metadata as wire;
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;
use tracing::warn;

pub(crate) struct PairingReview {
    pub(crate) sites: Sites,
    pub(crate) access: Arc<Access>,
}

impl PairingReview {
    pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
}

#[async_trait]
impl Worker for PairingReview {
    const NAME: &'static str = "pairings";

    async fn pass(&mut self, _: &CancellationToken) -> anyhow::Result<Report> {
        let mut report = Report::default();
        let pairings = self.sites.registry().metadata().view()?.pairings()?;

        for before in pairings.into_iter().filter(|pairing| !is_own(pairing)) {
            let account = self.access.look_up(&before.account).await?;
            let mut reviewed = before.clone();
            permission::review(&mut reviewed, &account, &self.access.newest_policy());
            if reviewed == before {
                continue;
            }

            // A visit or an operator may have changed the record meanwhile. Then the next pass looks again.
            let replace = |stored: &mut wire::Pairing, _: &wire::Cluster| {
                if *stored == before {
                    stored.clone_from(&reviewed);
                }
                Ok(())
            };
            if self.sites.update_pairing(&before.id, replace).await?.admission() == wire::Admission::Ended {
                warn!(
                    "replication {}: the pairing has ended, because {} has lost its right",
                    before.id, before.account
                );
            }
            report.done += 1;
        }
        Ok(report)
    }
}
