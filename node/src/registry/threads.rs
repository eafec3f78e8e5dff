//! Threads for long reads, which give way to pulls and pushes. In the shared pool, each of many threads would keep the
//! memory of a scan.

use super::Error;
use flotilla_base::limits::{Pass, Resource, TURNS};
use tokio::{
    runtime::{Builder, Runtime},
    sync::oneshot,
};

/// Threads that get a small share of a busy core.
pub(crate) struct Threads(Option<Runtime>);

impl Threads {
    pub(crate) fn new() -> Self {
        let mut builder = Builder::new_current_thread();
        // On Linux, this concerns only the calling thread. If it fails, the priority stays.
        let give_way = || _ = rustix::process::nice(10);
        builder.max_blocking_threads(TURNS).thread_name("browse").on_thread_start(give_way);
        Self(Some(builder.build().expect("a runtime without drivers opens nothing")))
    }

    /// Runs work when its caller has a turn. Operators need none.
    pub(crate) async fn in_turn<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Error> {
        let turn = match Pass::current() {
            Some(pass) => Some(pass.take(Resource::Turns, 1).await.map_err(|_| Error::Busy)?),
            None => None,
        };
        let work = move || {
            let _until_done = turn; // the request may be cancelled first
            work()
        };
        self.run(work).await
    }

    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> Result<T, Error> {
        let (sender, result) = oneshot::channel();
        // In a box, so that the code of a task is compiled once, and not for each kind of work.
        let work: Box<dyn FnOnce() + Send> = Box::new(move || _ = sender.send(work()));
        self.0.as_ref().expect("only a drop takes it").spawn_blocking(work);
        result.await.map_err(|_| Error::Internal("a read has ended without a result".to_owned()))
    }
}

impl Drop for Threads {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}
