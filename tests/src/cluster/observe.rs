//! The log, the metrics and the health of a running node. They change after the response to a request, so tests wait for them.

use super::Node;
use crate::{
    http::Client,
    wait::{PATIENCE, saw, wait_for},
};
use anyhow::Result;

impl Node {
    /// Waits until the log contains `text`, and returns the log.
    pub async fn wait_log(&self, text: &str) -> String {
        self.wait_log_count(text, 1).await
    }

    /// Waits until the log contains `text` at least `count` times, and returns the log.
    pub async fn wait_log_count(&self, text: &str, count: usize) -> String {
        wait_for(&format!("{text:?} in the log of {}", self.http), PATIENCE, || async {
            let log = self.log_text();
            let found = log.matches(text).count();
            saw(format_args!("{found} of {count} times; the last line is {:?}", log.lines().last()));
            (found >= count).then_some(log)
        })
        .await
    }

    /// Current value of a series such as `name{label="value"}`. For a name without labels, the sum of all its series.
    ///
    /// # Panics
    /// If the node does not answer, or has no such series.
    pub async fn metric(&self, series: &str) -> f64 {
        let page = self.metrics().await.expect("the node answers");
        sum(&page, series).unwrap_or_else(|| panic!("no {series} in {page}"))
    }

    /// Waits until a series (see [`Node::metric`]) exists and has a value that `is_wanted` accepts.
    pub async fn wait_metric(&self, series: &str, is_wanted: impl Fn(f64) -> bool) {
        wait_for(&format!("{series} of {}", self.http), PATIENCE, || async {
            let value = sum(&self.metrics().await.ok()?, series);
            saw(format_args!("{series} is {value:?}"));
            is_wanted(value?).then_some(())
        })
        .await;
    }

    /// Waits until `flotillactl status --check` finds no problem.
    pub async fn wait_healthy(&self) {
        wait_for(&format!("a status without problems on {}", self.http), PATIENCE, || async {
            self.operate(&["status", "--check"], PATIENCE).await.ok()?.status.success().then_some(())
        })
        .await;
    }

    async fn metrics(&self) -> Result<String> {
        let page = Client::new([&self.ops]).get("/metrics").await?;
        Ok(String::from_utf8(page.body.into())?)
    }
}

fn sum(page: &str, series: &str) -> Option<f64> {
    let rests = page.lines().filter_map(|line| line.strip_prefix(series)).filter(|rest| rest.starts_with([' ', '{']));
    rests.filter_map(|rest| rest.rsplit(' ').next()?.parse::<f64>().ok()).reduce(|sum, value| sum + value)
}
