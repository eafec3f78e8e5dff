//! Threads of the Raft part of a node.

use std::{future::Future, io, thread};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinHandle,
};

/// Threads that the Raft part of a node uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Threads {
    /// Its own, so that no other work delays it: two for Raft and the cluster port, one for the state, and others for work that
    /// blocks.
    #[default]
    Own,
    /// Only the thread of the caller's runtime. A simulation can then repeat all steps in the same order.
    Caller,
}

impl Threads {
    /// Creates the runtime for Raft and the cluster port; `None` if they use the caller's.
    pub(super) fn runtime(self) -> io::Result<Option<Runtime>> {
        match self {
            Self::Own => {
                let mut runtime = Builder::new_multi_thread();
                runtime.worker_threads(2).thread_name("raft").max_blocking_threads(16).enable_all().build().map(Some)
            }
            Self::Caller => Ok(None),
        }
    }

    /// Runs a task that often blocks, on a thread called `name`.
    pub(super) fn run(self, name: &str, task: impl Future<Output = ()> + Send + 'static) -> io::Result<()> {
        match self {
            Self::Own => {
                let runtime = Builder::new_current_thread().enable_time().build()?;
                thread::Builder::new().name(name.to_owned()).spawn(move || runtime.block_on(task))?;
            }
            Self::Caller => drop(Handle::current().spawn(task)),
        }
        Ok(())
    }

    /// Starts work that blocks.
    pub(super) fn block<T: Send + 'static>(self, work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
        // In a box, so that tokio's code for a task is compiled once for each type of result.
        let work: Box<dyn FnOnce() -> T + Send> = Box::new(work);
        match self {
            Self::Own => tokio::task::spawn_blocking(work),
            Self::Caller => Handle::current().spawn(async move { work() }),
        }
    }
}
