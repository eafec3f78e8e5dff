use crate::Error;
use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::Mutex;
use std::sync::Arc;

type Fetch<T> = Shared<BoxFuture<'static, Result<T, Arc<Error>>>>;

/// A value that is fetched once, however many callers wait for it. All of them get the same result.
pub(super) struct Once<T>(Mutex<Option<Fetch<T>>>);

impl<T> Default for Once<T> {
    fn default() -> Self {
        Self(Mutex::default())
    }
}

impl<T: Clone + Send + Sync + 'static> Once<T> {
    /// Returns the last value if it is still `good`. Otherwise joins the running `fetch`, or starts it. It must end by itself,
    /// because new callers join it as long as it runs.
    pub(super) async fn get<F>(&self, good: impl Fn(&T) -> bool, fetch: impl FnOnce() -> F) -> Result<T, Arc<Error>>
    where
        F: Future<Output = Result<T, Arc<Error>>> + Send + 'static,
    {
        let running = {
            let mut last = self.0.lock();
            let is_usable = |last: &&Fetch<T>| match last.peek() {
                None => true,
                Some(result) => result.as_ref().is_ok_and(&good),
            };
            let usable = last.as_ref().filter(is_usable).cloned();
            usable.unwrap_or_else(|| last.insert(fetch().boxed().shared()).clone())
        };
        running.await
    }

    /// Makes the next caller fetch the value again.
    pub(super) fn forget(&self) {
        *self.0.lock() = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::{
        io,
        sync::atomic::{AtomicU32, Ordering},
    };
    use tokio::sync::Notify;

    #[tokio::test]
    async fn callers_that_wait_share_one_result_even_if_it_is_an_error() {
        let (once, count, release) = (Once::default(), Arc::new(AtomicU32::new(0)), Arc::new(Notify::new()));
        let fetch = || {
            let (count, release) = (count.clone(), release.clone());
            async move {
                release.notified().await;
                match count.fetch_add(1, Ordering::Relaxed) {
                    0 => Err(Arc::new(Error::Sink(io::ErrorKind::Other.into()))),
                    number => Ok(number),
                }
            }
        };
        // All callers wait before the fetch can end.
        let all = async || {
            let callers = futures_util::future::join_all((0..10).map(|_| once.get(|_| true, fetch)));
            tokio::join!(callers, async { release.notify_one() }).0
        };
        assert!(all().await.iter().all(Result::is_err));
        // An error is not kept.
        let values: Vec<u32> = all().await.into_iter().map(|value| value.expect("fetched")).collect();
        assert_eq!(values, [1; 10]);
        release.notify_one();
        assert_eq!(once.get(|value| *value != 1, fetch).await.expect("fetched again"), 2);
    }
}
