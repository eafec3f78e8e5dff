//! The delays of garbage collection (GC) as a replicated setting.

use flotilla_base::{config::Gc, workers::settings::Setting};
use flotilla_metadata::{self as metadata, View, clock::millis};
use flotilla_proto::{metadata::HOUR_MS, wire::metadata as wire};
use std::time::Duration;

/// The delays of this node's configuration.
pub(crate) struct Delays(pub(crate) wire::GcDelays);

impl Delays {
    /// The delays of the section `gc`.
    pub(crate) fn of(gc: &Gc) -> Self {
        Self(wire::GcDelays {
            grace_ms: millis(gc.grace),
            promise_ms: millis(gc.promise),
            delete_ms: millis(gc.delete_delay),
            sweep_ms: millis(gc.sweep_delay),
            hour_ms: HOUR_MS.min(millis(gc.sweep_delay)),
            untagged_ms: gc.delete_untagged.map_or(0, millis),
            breaker_permille: gc.breaker.permille,
            breaker_floor: gc.breaker.floor,
        })
    }
}

impl Setting for Delays {
    const NAME: &'static str = "gc_settings";
    const WHAT: &'static str = "garbage collection delays";
    /// Without delays, new leases would get the default length.
    const WAIT_MAX: Option<Duration> = None;
    type Command = wire::ConfigureGc;

    fn change(&mut self, view: &View) -> Result<Option<Self::Command>, metadata::Error> {
        let delays = Some(self.0);
        Ok((view.gc()?.1.delays != delays).then_some(wire::ConfigureGc { delays }))
    }

    /// Any delays do, so a node needs no leader after a restart.
    fn suffices(&mut self, view: &View) -> Result<bool, metadata::Error> {
        Ok(view.gc()?.1.delays.is_some())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_base::workers::{Report, Worker as _, settings::Replicated};
    use flotilla_metadata::{MetadataStore as _, local::LocalStore};
    use flotilla_proto::metadata::GC_DELAYS;
    use std::sync::Arc;
    use tokio_util::sync::CancellationToken;

    #[tokio::test]
    async fn the_leaders_delays_become_those_of_the_cluster() {
        let metadata = Arc::new(LocalStore::new());
        let stop = CancellationToken::new();
        let mut defaults = Replicated::new(metadata.clone(), Delays(GC_DELAYS));
        assert_eq!(defaults.pass(&stop).await.expect("pass").done, 1, "the defaults are said too");
        assert_eq!(defaults.pass(&stop).await.expect("pass"), Report::default());
        let wanted = wire::GcDelays { grace_ms: 30_000, promise_ms: 20_000, ..GC_DELAYS };
        let mut settings = Replicated::new(metadata.clone(), Delays(wanted));
        assert_eq!(settings.pass(&stop).await.expect("pass").done, 1);
        assert_eq!(metadata.view().expect("view").gc().expect("read").0, wanted);
        assert_eq!(settings.pass(&stop).await.expect("pass"), Report::default());
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_does_not_serve_before_the_leader_has_brought_the_delays() {
        let metadata = Arc::new(LocalStore::new());
        let stop = CancellationToken::new();
        let wanted = wire::GcDelays { grace_ms: 30_000, promise_ms: 20_000, ..GC_DELAYS };
        let mut follower = Replicated::new(metadata.clone(), Delays(wanted));
        let waits = tokio::time::timeout(Duration::from_secs(600), follower.settle(&|| false, &stop)).await;
        assert!(waits.is_err(), "nobody has brought them");
        assert_eq!(metadata.view().expect("view").gc().expect("read").1.delays, None);

        let mut leader = Replicated::new(metadata.clone(), Delays(wanted));
        let (follows, leads) = tokio::join!(follower.settle(&|| false, &stop), leader.settle(&|| true, &stop));
        assert!(follows.is_ok() && leads.is_ok());
        assert_eq!(metadata.view().expect("view").gc().expect("read").1.delays, Some(wanted));

        // After a restart the state already has delays, so no leader is needed. Only the worker's passes change them.
        let mut restarted = Replicated::new(metadata.clone(), Delays(GC_DELAYS));
        restarted.settle(&|| false, &stop).await.expect("at once");
        assert_eq!(metadata.view().expect("view").gc().expect("read").1.delays, Some(wanted));
    }
}
