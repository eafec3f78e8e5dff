//! openraft warns about every attempt to reach a node, several times a second for as long as the node is away.

use parking_lot::Mutex;
use std::{
    collections::HashMap,
    time::{Duration, Instant},
};
use tracing::{Event, Level, Subscriber, callsite::Identifier};
use tracing_subscriber::{Layer, layer::Context};

/// Shortest time between two warnings from one place in openraft's code.
const PAUSE: Duration = Duration::from_secs(60);

/// Layer that drops openraft's repeated warnings. It has the time of the last warning from each place.
#[derive(Default)]
pub(super) struct Repeats(Mutex<HashMap<Identifier, Instant>>);

impl Repeats {
    /// True if the event is to be logged at this time.
    fn admits(&self, event: &Event<'_>, now: Instant) -> bool {
        let metadata = event.metadata();
        if *metadata.level() != Level::WARN || !metadata.target().starts_with("openraft") {
            return true;
        }
        let mut last = self.0.lock();
        let is_due = last.get(&metadata.callsite()).is_none_or(|last| now.duration_since(*last) >= PAUSE);
        if is_due {
            last.insert(metadata.callsite(), now);
        }
        is_due
    }
}

impl<S: Subscriber> Layer<S> for Repeats {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        self.admits(event, Instant::now())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;
    use tracing_subscriber::layer::SubscriberExt as _;

    /// Sends for each event if it is admitted at once, shortly before the end of the pause, and at its end.
    struct Probe(Repeats, mpsc::SyncSender<[bool; 3]>);

    impl<S: Subscriber> Layer<S> for Probe {
        fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
            let now = Instant::now();
            let times = [now, now + PAUSE - Duration::from_secs(1), now + PAUSE];
            self.1.send(times.map(|time| self.0.admits(event, time))).unwrap();
        }
    }

    #[test]
    fn only_the_repeated_warnings_of_openraft_are_dropped() {
        let (sender, admitted) = mpsc::sync_channel(4);
        tracing::subscriber::with_default(
            tracing_subscriber::registry().with(Probe(Repeats::default(), sender)),
            || {
                tracing::warn!(target: "openraft::replication", "a warning");
                tracing::warn!(target: "openraft::replication", "a warning from another place");
                tracing::error!(target: "openraft::replication", "an error");
                tracing::warn!("a warning of Flotilla");
            },
        );
        let seldom = [true, false, true];
        assert_eq!(admitted.try_iter().collect::<Vec<_>>(), [seldom, seldom, [true; 3], [true; 3]]);
    }
}
