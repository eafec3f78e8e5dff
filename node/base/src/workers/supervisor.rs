use super::{Report, Scope, Worker, metrics::Metrics};
use crate::{
    lifecycle::Lifecycle,
    problems::{Problems, Record},
};
use flotilla_metadata as metadata;
use futures_util::FutureExt;
use prometheus_client::registry::Registry;
use std::{convert::Infallible, panic::AssertUnwindSafe, sync::Arc, time::Duration};
use tokio::sync::Notify;
use tokio_util::{sync::CancellationToken, task::TaskTracker};
use tracing::{Instrument, debug, info_span, warn};

/// Time that a running pass has to end after the soft stop has begun. Then it is dropped, because the blob store may not respond.
const STOP_LIMIT: Duration = Duration::from_secs(5);
/// Time after which a continuous pass counts as a success.
const STEADY: Duration = Duration::from_secs(30);
/// Longest wait between passes of a worker that keeps failing.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// Runs workers: adds jitter to their intervals, backs off after errors, catches panics, checks leadership and records results.
pub struct Supervisor {
    lifecycle: Lifecycle,
    is_leader: Arc<dyn Fn() -> bool + Send + Sync>,
    metrics: Metrics,
    problems: Problems,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Supervisor {
    /// `is_leader` returns true while workers of [`Scope::Leader`] should run on this node.
    pub fn new(lifecycle: Lifecycle, is_leader: Arc<dyn Fn() -> bool + Send + Sync>, registry: &mut Registry) -> Self {
        let (stop, tasks) = (lifecycle.draining().child_token(), TaskTracker::new());
        Self { lifecycle, is_leader, metrics: Metrics::register(registry), problems: Problems::default(), stop, tasks }
    }

    /// A supervisor for workers that can be ended before the others.
    pub fn group(&self) -> Self {
        Self {
            lifecycle: self.lifecycle.clone(),
            is_leader: self.is_leader.clone(),
            metrics: self.metrics.clone(),
            problems: self.problems.group(),
            stop: self.stop.child_token(),
            tasks: TaskTracker::new(),
        }
    }

    /// Ends the workers of this group as a soft stop does, and removes its problems.
    pub async fn end(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
        self.problems.remove_group();
    }

    /// Records the results of workers in this list.
    pub fn reporting_to(self, problems: Problems) -> Self {
        Self { problems, ..self }
    }

    /// The list in which features register their problems.
    pub fn problems(&self) -> &Problems {
        &self.problems
    }

    /// Runs `worker` every `interval` until the soft stop begins.
    pub fn run<W: Worker>(&self, worker: W, interval: Duration) {
        self.run_with_wake_up(worker, interval, Arc::default());
    }

    /// Like [`Supervisor::run`], but a notification of `wake_up` starts the next pass at once, unless the last one has failed.
    pub fn run_with_wake_up<W: Worker>(&self, mut worker: W, interval: Duration, wake_up: Arc<Notify>) {
        let (stop, is_leader, metrics) = (self.stop.clone(), self.is_leader.clone(), self.metrics.clone());
        let running = self.tasks.token();
        metrics.expect(W::NAME);
        let record = self.problems.add_worker(W::NAME);
        self.lifecycle.spawn(async move {
            let _running = running;
            let mut wait = jittered(interval);
            while stop.run_until_cancelled(pause(wait, &wake_up, &record)).await.is_some() {
                if W::SCOPE == Scope::Leader && !is_leader() {
                    record.stand_by();
                    wait = jittered(interval);
                    continue;
                }
                record.begin();
                let span = info_span!("worker_pass", worker.name = W::NAME);
                let pass = AssertUnwindSafe(worker.pass(&stop)).catch_unwind().instrument(span.clone());
                let late = async {
                    stop.cancelled().await;
                    tokio::time::sleep(STOP_LIMIT).await;
                };
                let ended = tokio::select! {
                    ended = pass => ended,
                    () = late => return,
                    never = succeed_while_running(&record), if W::IS_CONTINUOUS => match never {},
                };
                record.end();
                let (result, next) = match ended {
                    Ok(Ok(Report { done, more })) => {
                        metrics.done.get_or_create(&[("worker", W::NAME)]).inc_by(done);
                        if worker.awaits_retry() {
                            record.end_streak();
                        } else {
                            record.succeed();
                        }
                        if done > 0 {
                            debug!(parent: &span, done, "worker changed {done} items");
                        }
                        ("ok", if more { Duration::ZERO } else { jittered(interval) })
                    }
                    Ok(Err(error)) => {
                        warn!(parent: &span, "worker pass failed: {error:#}");
                        record.fail(format!("{error:#}"), !lacks_quorum(&error));
                        ("error", jittered(record.backoff(interval * 2, BACKOFF_MAX.max(interval))))
                    }
                    Err(_) => {
                        tracing::error!(parent: &span, "worker pass panicked");
                        record.fail("it panicked: see the log".to_owned(), true);
                        ("panic", BACKOFF_MAX)
                    }
                };
                metrics.passes.get_or_create(&[("worker", W::NAME), ("result", result)]).inc();
                wait = next;
            }
        });
    }
}

async fn pause(duration: Duration, wake_up: &Notify, record: &Record) {
    // New work must not cut a backoff short.
    let is_backing_off = record.cause_after(Duration::ZERO).is_some();
    tokio::select! {
        () = tokio::time::sleep(duration) => {}
        () = wake_up.notified(), if !is_backing_off => {}
    }
}

async fn succeed_while_running(record: &Record) -> Infallible {
    loop {
        tokio::time::sleep(STEADY).await;
        record.succeed();
    }
}

/// True if the cause is a missing leader, which the status reports once for all workers.
fn lacks_quorum(error: &anyhow::Error) -> bool {
    error.chain().any(|cause| matches!(cause.downcast_ref(), Some(metadata::Error::NoQuorum(_))))
}

/// `interval` plus or minus a tenth, so that the nodes' workers do not all run at the same time.
fn jittered(interval: Duration) -> Duration {
    interval.mul_f64(rand::random_range(0.9..1.1))
}

#[cfg(test)]
mod tests {
    use super::*;
    use async_trait::async_trait;
    use tokio::{sync::mpsc, time::Instant};
    use tokio_util::sync::CancellationToken;

    struct Stuck;

    #[async_trait]
    impl Worker for Stuck {
        const NAME: &'static str = "stuck";

        async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
            std::future::pending().await
        }
    }

    /// Sends the time of each pass.
    struct Timed {
        fails: bool,
        passes: mpsc::Sender<Instant>,
    }

    #[async_trait]
    impl Worker for Timed {
        const NAME: &'static str = "timed";

        async fn pass(&mut self, _stop: &CancellationToken) -> anyhow::Result<Report> {
            self.passes.send(Instant::now()).await?;
            anyhow::ensure!(!self.fails, "it fails");
            Ok(Report::default())
        }
    }

    /// The pauses of a worker with an interval of 1 s that is woken after each pass.
    async fn pauses_despite_wake_ups(fails: bool) -> Vec<Duration> {
        let supervisor = Supervisor::new(Lifecycle::new(), Arc::new(|| true), &mut Registry::default());
        let (sender, mut passes) = mpsc::channel(1);
        let wake_up = Arc::new(Notify::new());
        supervisor.run_with_wake_up(Timed { fails, passes: sender }, Duration::from_secs(1), wake_up.clone());

        let mut times = Vec::new();
        for _ in 0..20 {
            times.push(passes.recv().await.unwrap());
            wake_up.notify_one();
        }
        times.windows(2).map(|pair| pair[1] - pair[0]).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn a_wake_up_starts_a_pass_at_once() {
        assert_eq!(pauses_despite_wake_ups(false).await, [Duration::ZERO; 19]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_failing_worker_backs_off_to_a_minute_even_if_it_is_woken() {
        let seconds: Vec<u64> = pauses_despite_wake_ups(true).await.iter().map(Duration::as_secs).collect();
        assert!((1..=2).contains(&seconds[0]) && (54..=66).contains(&seconds[18]), "{seconds:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_soft_stop_does_not_wait_for_a_worker_that_hangs() {
        let lifecycle = Lifecycle::new();
        let supervisor = Supervisor::new(lifecycle.clone(), Arc::new(|| true), &mut Registry::default());
        supervisor.run(Stuck, Duration::from_secs(1));
        tokio::time::sleep(Duration::from_secs(2)).await;
        lifecycle.drain();
        assert!(lifecycle.drained(STOP_LIMIT * 2).await);
    }
}
