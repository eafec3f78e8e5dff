//! Runs one check repeatedly.

use super::{Health, probe::Probe};
use flotilla_base::config::Pace;
use std::{future::Future, pin::pin, time::Duration};
use tokio::time::{sleep, timeout};

pub(super) struct Watch {
    pub(super) name: String,
    pub(super) probe: Probe,
    pub(super) pace: Pace,
    pub(super) health: Health,
}

impl Watch {
    /// Runs the check at each interval. Never ends.
    pub(super) async fn run(self) {
        let mut failed = 0;
        // The first check of a service comes after one interval, as in registry:2: the service may start together with this
        // node, or be this node.
        if matches!(self.probe, Probe::Http(_) | Probe::Tcp(_)) {
            sleep(jittered(self.pace.interval)).await;
        }
        loop {
            self.pass(&mut failed, self.probe.check(self.pace.timeout)).await;
            sleep(jittered(self.pace.interval)).await;
        }
    }

    /// Runs the check once. If it hangs, it is not started again: each further timeout counts as a failure until it ends.
    pub(super) async fn pass(&self, failed: &mut u32, check: impl Future<Output = Result<(), String>>) {
        let mut check = pin!(check);
        loop {
            match timeout(self.probe.patience(self.pace.timeout), &mut check).await {
                Ok(result) => return self.record(failed, result),
                Err(_) => self.record(failed, Err(format!("no answer in {} s", self.pace.timeout.as_secs_f32()))),
            }
        }
    }

    fn record(&self, failed: &mut u32, result: Result<(), String>) {
        let kind = self.probe.kind();
        self.health.0.metrics.checked(kind, result.is_ok());
        match result {
            Ok(()) => {
                *failed = 0;
                self.health.set(&self.name, kind, None);
            }
            Err(message) => {
                *failed = failed.saturating_add(1);
                if *failed >= self.pace.threshold {
                    self.health.set(&self.name, kind, Some(message));
                }
            }
        }
    }
}

/// `interval` plus or minus 10 %, so that the nodes do not check at the same time.
fn jittered(interval: Duration) -> Duration {
    interval.mul_f64(rand::random_range(0.9..1.1))
}
