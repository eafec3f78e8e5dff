//! Frees the places of ended logins, ends the secrets of people who have left, and looks for robots and leavers that need an operator.

use crate::auth::Access;
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker};
use flotilla_metadata::MetadataStore;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// Time between two passes.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
/// Number of passes from one search for ended logins to the next.
const PASSES_PER_SEARCH: u64 = 30;
/// A search for problems reads all robots, documents and webhooks. It waits one more pass for this many of them, so an idle node
/// does the same work for any number of teams.
const RECORDS_PER_PASS: u64 = 400;

/// The results of the last search.
#[derive(Default)]
pub(crate) struct Problems {
    pub(crate) robots: Vec<String>,
    pub(crate) namespaces: Vec<String>,
}

/// Worker for logins and secrets.
pub(crate) struct Credentials {
    access: Arc<Access>,
    passes: u64,
    metadata: Arc<dyn MetadataStore>,
    /// The pass of the next search for problems.
    next_search: u64,
    pub(crate) problems: Arc<Mutex<Problems>>,
}

impl Credentials {
    pub(crate) fn new(access: Arc<Access>, metadata: Arc<dyn MetadataStore>) -> Self {
        Self { access, passes: 0, metadata, next_search: 0, problems: Arc::default() }
    }

    fn passes_between_searches(&self) -> anyhow::Result<u64> {
        let cluster = self.metadata.view()?.cluster()?;
        let namespaces = cluster.namespaces.unwrap_or_default();
        let records = cluster.access.unwrap_or_default().robots + namespaces.documents + namespaces.webhooks;
        Ok(records.div_ceil(RECORDS_PER_PASS))
    }
}

#[async_trait]
impl Worker for Credentials {
    const NAME: &'static str = "credentials";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let mut report = Report::default();
        let Some((robots, logins)) = self.access.robots().zip(self.access.logins()) else { return Ok(report) };
        if self.passes >= self.next_search {
            report.done +=
                stop.run_until_cancelled(robots.follow_leavers(&self.access)).await.transpose()?.unwrap_or(0);
            let leavers = self.access.leaver_problems().await?;
            // `status` cuts off a long list, so the leavers come first.
            let of_robots = [leavers.secrets, robots.problems(&self.access).await?].concat();
            *self.problems.lock() = Problems { robots: of_robots, namespaces: leavers.namespaces };
            self.next_search = self.passes + self.passes_between_searches()?;
            report.done += stop.run_until_cancelled(robots.warn_teams()).await.transpose()?.unwrap_or(0);
        }
        if self.passes.is_multiple_of(PASSES_PER_SEARCH) {
            report.done += stop.run_until_cancelled(logins.make_room()).await.transpose()?.unwrap_or(0);
        }
        self.passes += 1;
        Ok(report)
    }
}
