//! Threads for reads, which give way to pulls and pushes. In the shared pool, each of many threads would keep the memory of a scan.

use super::{Error, READS_MAX};
use std::{fs, sync::Arc, thread, time::Duration};
use thread_priority::{NormalThreadSchedulePolicy, ThreadPriority, ThreadSchedulePolicy};
use tokio::{
    runtime::{Builder, Runtime},
    sync::{Semaphore, oneshot},
    time::{sleep, timeout},
};

/// Longest wait for work on an idle core.
const IDLE_WAIT: Duration = Duration::from_millis(250);
/// Number of attempts to find an idle core.
const LOOKS: usize = 4;

pub(super) struct Threads {
    /// These get a small share of a busy core. A pull may have to wait for them.
    low: Pool,
    /// This one runs only on an idle core (`SCHED_IDLE`). No pull waits for its core, but it hardly moves on a busy machine.
    idle: Pool,
    idle_turn: Arc<Semaphore>,
    cores: usize,
}

impl Threads {
    pub(super) fn new() -> Self {
        // On Linux, both calls concern only the calling thread. If they fail, its priority stays.
        let low = Pool::new("browse", READS_MAX, || _ = rustix::process::nice(10));
        let idle = Pool::new("browse-idle", 1, || {
            let policy = ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Idle);
            _ = thread_priority::set_thread_priority_and_policy(
                thread_priority::thread_native_id(),
                ThreadPriority::Min,
                policy,
            );
        });
        let cores = thread::available_parallelism().map_or(1, usize::from);
        Self { low, idle, idle_turn: Arc::new(Semaphore::new(1)), cores }
    }

    /// Runs work with a low priority.
    pub(super) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        self.low.run(work).await
    }

    /// Runs short work on an idle core. Returns `None` if there is none, or if the work is late. Late work continues.
    pub(super) async fn try_idle<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        // A thread that gets no core could hold a lock of the state's cache, so work only starts while a core is free.
        if !self.finds_idle_core().await {
            return None;
        }
        let turn = self.idle_turn.clone().try_acquire_owned().ok()?;
        let work = move || {
            let _until_done = turn;
            work()
        };
        timeout(IDLE_WAIT, self.idle.run(work)).await.ok()?.ok()
    }

    /// Looks a few times, because short bursts of requests use all cores even on a quiet machine.
    async fn finds_idle_core(&self) -> bool {
        for _ in 0..LOOKS {
            // The count includes this thread, which sleeps during the work.
            let running = fs::read_to_string("/proc/loadavg").ok().and_then(|load| running_threads(&load));
            if running.is_some_and(|running| running <= self.cores) {
                return true;
            }
            sleep(Duration::from_millis(1)).await;
        }
        false
    }
}

/// Number of threads that run or wait for a core, from `/proc/loadavg`. In a container, it is that of the whole machine.
fn running_threads(load: &str) -> Option<usize> {
    load.split([' ', '/']).nth(3)?.parse().ok()
}

struct Pool(Option<Runtime>);

impl Pool {
    fn new(name: &str, threads: usize, on_start: fn()) -> Self {
        let mut builder = Builder::new_current_thread();
        builder.max_blocking_threads(threads).thread_name(name).on_thread_start(on_start);
        Self(Some(builder.build().expect("a runtime without drivers opens nothing")))
    }

    async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        let (sender, result) = oneshot::channel();
        // In a box, so that the code of a task is compiled once, and not for each kind of work.
        let work: Box<dyn FnOnce() + Send> = Box::new(move || _ = sender.send(work()));
        self.0.as_ref().expect("only a drop takes it").spawn_blocking(work);
        result.await.map_err(|_| Error::Internal("a read has ended without a result".to_owned()))
    }
}

impl Drop for Pool {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_work_starts_without_an_idle_core() {
        assert_eq!(running_threads("0.40 1.00 2.00 3/210 77"), Some(3));
        assert_eq!(Threads { cores: 0, ..Threads::new() }.try_idle(|| 7).await, None);
    }

    #[tokio::test]
    async fn work_that_gets_no_idle_core_holds_up_nothing() {
        let (threads, mut senders) = (Threads { cores: usize::MAX, ..Threads::new() }, Vec::new());
        let policy = threads.idle.run(thread_priority::thread_schedule_policy).await.unwrap();
        assert_eq!(policy.unwrap(), ThreadSchedulePolicy::Normal(NormalThreadSchedulePolicy::Idle));
        for _ in 0..2 {
            let (sender, never) = std::sync::mpsc::sync_channel::<()>(1);
            senders.push(sender);
            assert!(threads.try_idle(move || never.recv()).await.is_none());
        }
        assert!(senders[0].send(()).is_ok() && senders[1].send(()).is_err(), "only one may wait");
        assert_eq!(threads.run(|| 7).await.unwrap(), 7);
    }
}
