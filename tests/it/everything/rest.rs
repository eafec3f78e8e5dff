//! The promises that without clients everything comes to rest, and that the cluster is then healthy.

use super::Story;
use std::time::Duration;

/// Time without an event that counts as rest. Every worker makes a pass in it.
const QUIET: Duration = Duration::from_secs(6);
/// Several times the sum of all delays.
const LIMIT: Duration = Duration::from_secs(120);
const POLL: Duration = Duration::from_secs(1);
/// Queues of `gc status` that must become empty. Others have the untagged images that run, or wait for the store.
const DRAINED: [&str; 4] = ["trash_manifests", "trash_tags", "repositories", "links"];

impl Story {
    /// The clients leave, the reporter falls silent, and the strictest policy removes all that it may.
    pub async fn come_to_rest(&mut self) {
        self.apply(self.policy.strictest()).await.unwrap();
        for unrest in self.wait_for_rest().await {
            self.violation("the cluster does not come to a healthy rest", unrest);
        }
        self.tell("the end");
        for number in self.select(|image| image.is_present) {
            self.check_content(number).await;
        }
        if let Err(differences) = self.site.operate("verify --hash").await {
            self.violation("verify finds differences", differences);
        }
        let (code, page) = self.site.next_node().command("restore", &["--second", "--drill", "--hash"]).await;
        if code != 0 {
            self.violation("the second store is not whole", page);
        }
        self.site.cluster.wait_equal_hash().await;
    }

    /// Returns all that is still not at rest after [`LIMIT`].
    async fn wait_for_rest(&mut self) -> Vec<String> {
        let end = self.read_clock().await + LIMIT;
        loop {
            self.observe().await;
            let unrest = self.unrest().await;
            if unrest.is_empty() || self.now > end {
                return unrest;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    async fn unrest(&self) -> Vec<String> {
        let mut unrest = Vec::new();
        for image in &self.images {
            if image.is_present && !image.must_stay(&self.policy, Duration::MAX) && image.reported_name().is_none() {
                unrest.push(format!("{image} stays without a reason"));
            }
        }
        for queue in self.site.read("gc status").await["queues"].as_array().unwrap() {
            if DRAINED.iter().any(|name| queue["name"] == *name) && queue["waiting"] != 0 {
                unrest.push(format!("a queue is not empty: {queue}"));
            }
        }
        match self.site.operate(&format!("events --json --since {}s", QUIET.as_secs())).await {
            Ok(events) => unrest.extend(events.lines().last().map(|event| format!("a recent event: {event}"))),
            Err(error) => unrest.push(error.to_string()),
        }
        if let Err(problems) = self.site.operate("status --check").await {
            unrest.push(problems.to_string());
        }
        unrest
    }
}
