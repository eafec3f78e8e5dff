//! Frees the places of ended logins, and looks for robot secrets that need an operator.

use super::{Report, Worker};
use crate::auth::Access;
use async_trait::async_trait;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

/// Time between two passes.
pub(crate) const INTERVAL: Duration = Duration::from_secs(2);
/// Number of passes from one search for ended logins to the next.
const PASSES_PER_SEARCH: u64 = 30;

/// Worker for logins and secrets.
pub(crate) struct Credentials {
    access: Arc<Access>,
    passes: u64,
    /// The problems of robots at the last pass.
    pub(crate) problems: Arc<Mutex<Vec<String>>>,
}

impl Credentials {
    pub(crate) fn new(access: Arc<Access>) -> Self {
        Self { access, passes: 0, problems: Arc::default() }
    }
}

#[async_trait]
impl Worker for Credentials {
    const NAME: &'static str = "credentials";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let mut report = Report::default();
        let Some((robots, logins)) = self.access.robots().zip(self.access.logins()) else { return Ok(report) };
        let problems = robots.problems(&self.access).await?;
        *self.problems.lock() = problems;
        if self.passes.is_multiple_of(PASSES_PER_SEARCH) {
            report.done = stop.run_until_cancelled(logins.make_room()).await.transpose()?.unwrap_or(0);
        }
        self.passes += 1;
        Ok(report)
    }
}
