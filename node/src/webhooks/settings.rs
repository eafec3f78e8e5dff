//! The sections `events` and `notifications` as a replicated setting: which events are stored, and which endpoints need them.

use flotilla_base::{config::Config, workers::settings::Setting};
use flotilla_metadata::{self as metadata, View, clock::millis};
use flotilla_proto::{metadata::ENDPOINTS_MAX, wire::metadata as wire};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::Instant;

/// Time for which a leader keeps events on, and keeps endpoints, that its configuration lacks. During a rolling restart, other nodes
/// may have a newer configuration.
const GRACE: Duration = Duration::from_secs(3_600);

/// The settings and endpoints of this node's configuration.
pub(crate) struct EventSettings {
    wanted: wire::ConfigureEvents,
    /// Time since which the state has more than `wanted`.
    surplus: Option<Instant>,
}

impl EventSettings {
    /// The settings of a node with this configuration.
    pub(crate) fn of(Config { events, notifications, .. }: &Config) -> Self {
        let settings = wire::EventSettings { on: events.enabled, keep_ms: millis(events.keep), bytes_max: events.size };
        let endpoints = notifications.endpoints.iter().map(|endpoint| endpoint.name.clone()).collect();
        Self::new(wire::ConfigureEvents { settings: Some(settings), endpoints })
    }

    pub(crate) fn new(mut wanted: wire::ConfigureEvents) -> Self {
        // The state has them in this order.
        wanted.endpoints.sort_unstable();
        Self { wanted, surplus: None }
    }
}

impl Setting for EventSettings {
    const NAME: &'static str = "event_settings";
    const WHAT: &'static str = "sections events and notifications";
    /// Changes from before have no events. But a leader with another configuration never writes them.
    const WAIT_MAX: Option<Duration> = Some(Duration::from_secs(5));
    type Command = wire::ConfigureEvents;

    fn change(&mut self, view: &View) -> Result<Option<Self::Command>, metadata::Error> {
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
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use flotilla_base::workers::{Report, Worker as _, settings::Replicated};
    use flotilla_metadata::{Command, MetadataStore, Outcome, RequestInfo, local::LocalStore};
    use std::sync::Arc;
    use tokio::time::sleep;
    use tokio_util::sync::CancellationToken;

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

    fn worker(
        metadata: &Arc<impl MetadataStore>,
        on: bool,
        keep_ms: u64,
        endpoints: &[&str],
    ) -> Replicated<EventSettings> {
        let settings = Some(wire::EventSettings { on, keep_ms, bytes_max: 1 << 20 });
        let endpoints = endpoints.iter().map(|name| (*name).to_owned()).collect();
        Replicated::new(metadata.clone(), EventSettings::new(wire::ConfigureEvents { settings, endpoints }))
    }

    #[tokio::test]
    async fn events_that_were_never_on_cause_no_log_entry() {
        let (metadata, stop) = (Arc::new(LocalStore::new()), CancellationToken::new());
        assert_eq!(worker(&metadata, false, HOUR_MS, &[]).pass(&stop).await.unwrap(), Report::default());
        assert_eq!(metadata.view().unwrap().event_state().unwrap(), None);
    }

    #[tokio::test]
    async fn a_leader_with_an_older_configuration_keeps_a_new_endpoint() {
        let (metadata, stop) = (Arc::new(LocalStore::new()), CancellationToken::new());
        worker(&metadata, true, HOUR_MS, &["new"]).pass(&stop).await.unwrap();
        assert_eq!(worker(&metadata, false, HOUR_MS, &[]).pass(&stop).await.unwrap().done, 0);
        worker(&metadata, true, HOUR_MS, &["old"]).pass(&stop).await.unwrap();
        assert_eq!(metadata.view().unwrap().endpoints().unwrap().len(), 2);
    }

    #[tokio::test(start_paused = true)]
    async fn the_settings_of_the_leader_become_those_of_the_cluster() {
        let (metadata, stop) = (Arc::new(LocalStore::new()), CancellationToken::new());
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

    #[tokio::test(start_paused = true)]
    async fn a_node_starts_although_its_settings_cannot_be_written() {
        let metadata = Arc::new(Alone(Arc::new(LocalStore::new())));
        worker(&metadata, true, HOUR_MS, &[]).settle(&|| true, &CancellationToken::new()).await.unwrap();
        assert_eq!(metadata.view().unwrap().event_state().unwrap(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_does_not_wait_for_ever_for_a_leader_with_another_configuration() {
        let (metadata, stop, began) = (Arc::new(LocalStore::new()), CancellationToken::new(), Instant::now());
        worker(&metadata, true, HOUR_MS, &[]).settle(&|| false, &stop).await.unwrap();
        assert!(began.elapsed() >= EventSettings::WAIT_MAX.unwrap());
        worker(&metadata, true, HOUR_MS, &[]).settle(&|| true, &stop).await.unwrap();
        assert!(metadata.view().unwrap().event_state().unwrap().is_some());
    }
}
