//! Remembers results for a while. A query runs once, however many callers wait for its result, and also goes on if they leave.

use super::Error;
use crate::registry;
use flotilla_base::lifecycle::Lifecycle;
use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::{Mutex, MutexGuard};
use quick_cache::unsync::Cache;
use std::{
    hash::Hash,
    sync::{Arc, OnceLock},
    time::Duration,
};
use tokio::time::Instant;

/// Time between two removals of results that are no longer valid.
const SWEEP: Duration = Duration::from_secs(10);

/// Results of type `V` by key.
pub(super) struct Memo<K, V> {
    answers: Arc<Mutex<Cache<K, Answer<V>>>>,
    /// Time of the last removal.
    swept: Mutex<Instant>,
    lifecycle: Lifecycle,
}

#[derive(Clone)]
struct Answer<V> {
    result: Shared<BoxFuture<'static, Result<V, Error>>>,
    /// Time until which the result is valid; not set while the query runs.
    until: Arc<OnceLock<Instant>>,
}

impl<V> Answer<V> {
    fn is_valid(&self) -> bool {
        self.until.get().is_none_or(|until| Instant::now() < *until)
    }
}

impl<K, V> Memo<K, V>
where
    K: Clone + Eq + Hash + Send + 'static,
    V: Clone + Send + Sync + 'static,
{
    /// Remembers about `max` results. Queries run as tasks of `lifecycle`.
    pub(super) fn new(lifecycle: Lifecycle, max: usize) -> Self {
        Self { answers: Arc::new(Mutex::new(Cache::new(max))), swept: Mutex::new(Instant::now()), lifecycle }
    }

    /// Returns the result for `key`. Without a valid one, joins the running query, or starts `query`. It also returns the time for
    /// which its result is valid; with zero, only the callers that wait for it get the result.
    pub(super) async fn get<F>(&self, key: K, query: impl FnOnce() -> F) -> Result<V, Error>
    where
        F: Future<Output = (Result<V, Error>, Duration)> + Send + 'static,
    {
        let result = {
            let mut answers = lock(&self.answers);
            let known = answers.get(&key).filter(|answer| answer.is_valid()).map(|answer| answer.result.clone());
            known.unwrap_or_else(|| {
                let mut swept = lock(&self.swept);
                if swept.elapsed() >= SWEEP {
                    answers.retain(|_, answer| answer.is_valid());
                    *swept = Instant::now();
                }
                let answer = self.start(key.clone(), query());
                answers.insert(key, answer.clone());
                answer.result
            })
        };
        result.await
    }

    /// The valid result for `key`, if there is one.
    pub(super) fn known(&self, key: &K) -> Option<Result<V, Error>> {
        lock(&self.answers).get(key).filter(|answer| answer.is_valid())?.result.peek().cloned()
    }

    fn start<F>(&self, key: K, query: F) -> Answer<V>
    where
        F: Future<Output = (Result<V, Error>, Duration)> + Send + 'static,
    {
        let (answers, until) = (self.answers.clone(), Arc::new(OnceLock::new()));
        let over = until.clone();
        let task = self.lifecycle.spawn(async move {
            let (result, life) = query.await;
            let mut answers = lock(&answers);
            let _first = over.set(Instant::now() + life);
            // A newer query may have its place.
            if life.is_zero() && answers.peek(&key).is_some_and(|answer| Arc::ptr_eq(&answer.until, &over)) {
                answers.remove(&key);
            }
            result
        });
        let failed = |error| Err(registry::Error::Internal(format!("a query failed: {error}")).into());
        let result = task.map(move |ended| ended.unwrap_or_else(failed)).boxed().shared();
        Answer { result, until }
    }
}

fn lock<T>(answers: &Mutex<T>) -> MutexGuard<'_, T> {
    answers.lock()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicU32, Ordering};

    #[tokio::test(start_paused = true)]
    async fn a_query_runs_once_for_all_who_wait_and_its_result_is_valid_for_a_while() {
        let (memo, count) = (Memo::new(Lifecycle::new(), 10), Arc::new(AtomicU32::new(0)));
        let get = |key: u8, life: u64| {
            let count = count.clone();
            memo.get(key, move || async move {
                tokio::time::sleep(Duration::from_secs(1)).await;
                (Ok(count.fetch_add(1, Ordering::Relaxed)), Duration::from_secs(life))
            })
        };
        let all = futures_util::future::join_all((0..20).map(|_| get(0, 5))).await;
        assert!(all.into_iter().all(|number| number.unwrap() == 0));
        tokio::time::sleep(Duration::from_secs(4)).await;
        assert_eq!((get(0, 5).await.unwrap(), get(1, 0).await.unwrap()), (0, 1));
        assert_eq!((get(1, 0).await.unwrap(), get(0, 5).await.unwrap()), (2, 3), "both are over");
        assert_eq!(lock(&memo.answers).len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn old_results_are_removed_and_do_not_remove_newer_queries() {
        let memo = Memo::new(Lifecycle::new(), 1);
        let query = |number: u32, seconds: u64, life: u64| {
            move || async move {
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                (Ok::<u32, Error>(number), Duration::from_secs(life))
            }
        };
        // The second and the third query take the only place.
        let first = memo.get('a', query(1, 2, 0));
        let others = async {
            tokio::time::sleep(Duration::from_secs(1)).await;
            memo.get('b', query(2, 0, 0)).await.unwrap();
            let second = memo.get('a', query(3, 5, 0));
            let joined = async {
                tokio::time::sleep(Duration::from_secs(3)).await;
                memo.get('a', query(4, 0, 0)).await.unwrap()
            };
            tokio::join!(second, joined)
        };
        let (first, (second, joined)) = tokio::join!(first, others);
        assert_eq!((first.unwrap(), second.unwrap(), joined), (1, 3, 3));

        let memo = Memo::new(Lifecycle::new(), 10);
        for number in 0..5 {
            memo.get(number, query(number, 0, 1)).await.unwrap();
        }
        tokio::time::sleep(SWEEP).await;
        memo.get(5, query(5, 0, 1)).await.unwrap();
        assert_eq!(lock(&memo.answers).len(), 1);
    }

    #[tokio::test(start_paused = true)]
    async fn a_popular_result_outlasts_a_flood_of_other_keys() {
        let memo = Memo::new(Lifecycle::new(), 100);
        let query = |number: u32| move || async move { (Ok::<u32, Error>(number), Duration::from_secs(60)) };
        memo.get(0, query(0)).await.unwrap();

        for key in 1..1_000 {
            memo.get(key, query(key)).await.unwrap();
            assert_eq!(memo.get(0, query(key)).await.unwrap(), 0);
        }
        assert!(lock(&memo.answers).len() <= 100);
    }

    #[tokio::test(start_paused = true)]
    async fn a_query_goes_on_without_its_callers() {
        let memo = Memo::new(Lifecycle::new(), 10);
        let query = |number| {
            move || async move {
                tokio::time::sleep(Duration::from_secs(2)).await;
                (Ok::<u32, Error>(number), Duration::from_secs(60))
            }
        };
        tokio::time::timeout(Duration::from_secs(1), memo.get("key", query(1))).await.unwrap_err();
        tokio::time::sleep(Duration::from_secs(5)).await;
        assert_eq!(memo.get("key", query(2)).await.unwrap(), 1);
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(memo.get("key", query(2)).await.unwrap(), 2);
    }
}
