//! Writes the leader's sections `events` and `notifications` into the replicated state: which events are stored, and which
//! endpoints need them.

use crate::{
    metadata::{self, MetadataStore},
    workers::{Report, Worker},
};
use async_trait::async_trait;
use flotilla_proto::{
    metadata::{ENDPOINTS_MAX, EVENTS_LEVEL},
    wire::metadata as wire,
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// Wait before the next check of a state that does not have the settings yet.
const POLL: Duration = Duration::from_millis(20);
/// Wait after a failed change.
const POLL_FAILED: Duration = Duration::from_secs(1);
/// Longest wait for the settings when a node starts. A leader with another configuration, or of an older version, never writes
/// them.
const PATIENCE: Duration = Duration::from_secs(5);
/// Time for which a leader keeps events on, and keeps endpoints, that its configuration lacks. During a rolling restart, other nodes
/// may have a newer configuration.
const GRACE: Duration = Duration::from_secs(3_600);

/// Worker that keeps the settings of the state equal to those of the leader's configuration.
pub struct EventSettings {
    metadata: Arc<dyn MetadataStore>,
    wanted: wire::ConfigureEvents,
    /// Time since which the state has more than `wanted`.
    surplus: Option<Instant>,
    warned: bool,
}

impl EventSettings {
    /// Creates the worker; `wanted` are the settings and endpoints of this node's configuration.
    pub fn new(metadata: Arc<dyn MetadataStore>, mut wanted: wire::ConfigureEvents) -> Self {
        // The state has them in this order.
        wanted.endpoints.sort_unstable();
        Self { metadata, wanted, surplus: None, warned: false }
    }

    /// Waits until the state has the settings. Call it before the node serves: changes from before have no events.
    pub async fn settle(
        &mut self,
        leads: &(dyn Fn() -> bool + Send + Sync),
        stop: &CancellationToken,
    ) -> anyhow::Result<()> {
        let deadline = Instant::now() + PATIENCE;
        while self.change()?.is_some() && !stop.is_cancelled() {
            if Instant::now() >= deadline {
                warn!(
                    "the cluster does not use the sections events and notifications of this node: write the same ones \
                     on all nodes, and run flotillactl cluster upgrade if all nodes have this version"
                );
                break;
            }
            let written = if leads() && self.is_supported()? { self.pass(stop).await.map(drop) } else { Ok(()) };
            match written {
                Ok(()) => sleep(POLL).await,
                Err(error) => {
                    warn!("failed to write the event settings, will retry: {error:#}");
                    sleep(POLL_FAILED).await;
                }
            }
        }
        Ok(())
    }

    /// Command that brings the state up to date; `None` if it is.
    fn change(&mut self) -> Result<Option<wire::ConfigureEvents>, metadata::Error> {
        let view = self.metadata.view()?;
        let on = |settings: Option<wire::EventSettings>| settings.filter(|settings| settings.on);
        let settings = on(view.event_state()?.and_then(|events| events.settings));
        let endpoints: Vec<_> = view.endpoints()?.into_iter().map(|endpoint| endpoint.name).collect();
        let all: BTreeSet<_> = endpoints.iter().chain(&self.wanted.endpoints).cloned().collect();
        let both = wire::ConfigureEvents {
            settings: on(self.wanted.settings).or(settings).or(self.wanted.settings),
            endpoints: all.into_iter().collect(),
        };
        self.surplus = (both != self.wanted).then(|| self.surplus.unwrap_or_else(Instant::now));
        let keeps = self.surplus.is_some_and(|since| since.elapsed() < GRACE) && both.endpoints.len() <= ENDPOINTS_MAX;
        let next = if keeps { both } else { self.wanted.clone() };
        Ok((on(next.settings) != settings || next.endpoints != endpoints).then_some(next))
    }

    fn is_supported(&self) -> Result<bool, metadata::Error> {
        Ok(self.metadata.view()?.cluster()?.feature_level >= EVENTS_LEVEL)
    }
}

#[async_trait]
impl Worker for EventSettings {
    const NAME: &'static str = "event_settings";

    async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
        let Some(change) = self.change()? else { return Ok(Report::default()) };
        if !self.is_supported()? {
            if !self.warned {
                warn!("events are not stored until all nodes have this version: run flotillactl cluster upgrade then");
                self.warned = true;
            }
            return Ok(Report::default());
        }
        self.metadata.change(change).await?;
        info!("the cluster now uses the sections events and notifications of this node's configuration");
        Ok(Report { done: 1, more: false })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metadata::{Command, Outcome, RequestInfo, View, local::LocalStore};

    const HOUR_MS: u64 = 3_600_000;

    /// A store whose leader has lost its quorum.
    struct Alone(Arc<LocalStore>);

    #[async_trait]
    impl MetadataStore for Alone {
        async fn propose_for(
            &self,
            _request: Option<RequestInfo>,
            _command: Command,
            _deadline: Instant,
        ) -> Result<Outcome, metadata::Error> {
            Err(metadata::Error::NoQuorum("alone".to_owned()))
        }

        async fn barrier(&self, deadline: Instant) -> Result<(), metadata::Error> {
            self.0.barrier(deadline).await
        }

        fn fresh_age(&self) -> Option<Duration> {
            self.0.fresh_age()
        }

        fn is_agreed(&self) -> bool {
            self.0.is_agreed()
        }

        fn view(&self) -> Result<View, metadata::Error> {
            self.0.view()
        }
    }

    fn worker(metadata: &Arc<impl MetadataStore>, on: bool, keep_ms: u64, endpoints: &[&str]) -> EventSettings {
        let settings = Some(wire::EventSettings { on, keep_ms, bytes_max: 1 << 20 });
        let endpoints = endpoints.iter().map(|name| (*name).to_owned()).collect();
        EventSettings::new(metadata.clone(), wire::ConfigureEvents { settings, endpoints })
    }

    fn upgraded() -> Arc<LocalStore> {
        let metadata = Arc::new(LocalStore::new());
        let level = wire::RaiseFeatureLevel { level: EVENTS_LEVEL };
        metadata.apply(Command::RaiseFeatureLevel(level)).unwrap();
        metadata
    }

    #[tokio::test]
    async fn events_that_were_never_on_cause_no_log_entry() {
        let (metadata, stop) = (upgraded(), CancellationToken::new());
        assert_eq!(worker(&metadata, false, HOUR_MS, &[]).pass(&stop).await.unwrap(), Report::default());
        assert_eq!(metadata.view().unwrap().event_state().unwrap(), None);
    }

    #[tokio::test]
    async fn a_leader_with_an_older_configuration_keeps_a_new_endpoint() {
        let (metadata, stop) = (upgraded(), CancellationToken::new());
        worker(&metadata, true, HOUR_MS, &["new"]).pass(&stop).await.unwrap();
        assert_eq!(worker(&metadata, false, HOUR_MS, &[]).pass(&stop).await.unwrap().done, 0);
        worker(&metadata, true, HOUR_MS, &["old"]).pass(&stop).await.unwrap();
        assert_eq!(metadata.view().unwrap().endpoints().unwrap().len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn the_settings_of_the_leader_become_those_of_the_cluster() {
        let (metadata, stop) = (upgraded(), CancellationToken::new());
        let steps: [(bool, u64, &[&str], u64); 7] = [
            (true, 1, &["b", "a"], 1),
            (true, 1, &["b", "a"], 0),
            (true, 1, &["a"], 1),
            (true, 1, &[], 1),
            (true, 2, &[], 1),
            (false, 2, &[], 1),
            (false, 3, &[], 0),
        ];
        for (on, hours, endpoints, done) in steps {
            let mut worker = worker(&metadata, on, hours * HOUR_MS, endpoints);
            let first = worker.pass(&stop).await.unwrap();
            sleep(GRACE).await;
            assert_eq!(first.done + worker.pass(&stop).await.unwrap().done, done, "{on} {hours} {endpoints:?}");
            let view = metadata.view().unwrap();
            let mut names: Vec<_> = view.endpoints().unwrap().into_iter().map(|endpoint| endpoint.name).collect();
            names.reverse();
            assert_eq!(names, endpoints);
            assert_eq!(view.event_state().unwrap().unwrap().settings.unwrap().on, on);
        }
    }

    #[tokio::test]
    async fn older_nodes_get_no_command_that_they_do_not_know() {
        let (metadata, stop) = (Arc::new(LocalStore::new()), CancellationToken::new());
        let before = metadata.snapshot();
        assert_eq!(worker(&metadata, true, HOUR_MS, &["a"]).pass(&stop).await.unwrap(), Report::default());
        assert!(Arc::ptr_eq(&before, &metadata.snapshot()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_starts_although_its_settings_cannot_be_written() {
        let metadata = Arc::new(Alone(upgraded()));
        worker(&metadata, true, HOUR_MS, &[]).settle(&|| true, &CancellationToken::new()).await.unwrap();
        assert_eq!(metadata.view().unwrap().event_state().unwrap(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_does_not_wait_for_ever_for_a_leader_with_another_configuration() {
        let (metadata, stop, began) = (upgraded(), CancellationToken::new(), Instant::now());
        worker(&metadata, true, HOUR_MS, &[]).settle(&|| false, &stop).await.unwrap();
        assert!(began.elapsed() >= PATIENCE);
        worker(&metadata, true, HOUR_MS, &[]).settle(&|| true, &stop).await.unwrap();
        assert!(metadata.view().unwrap().event_state().unwrap().is_some());
    }
}
