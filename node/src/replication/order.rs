//! The order in which the changes of a repository reach the target.
//!
//! Many jobs copy their images at once. But each sets its tag, or deletes, only after the jobs that began before it, so the target
//! gets its tags in the order of the source. A job that keeps the others waiting for long is overtaken.

use flotilla_proto::oci::RepositoryName;
use std::{collections::BTreeMap, time::Duration};
use tokio::{sync::watch, time::timeout};

/// Time for which the first job in line may keep the next one waiting.
const PATIENCE: Duration = Duration::from_secs(1);

/// The running jobs of one rule.
#[derive(Default)]
pub(super) struct Order {
    /// The repository of each job that has not had its turn, by the job's number.
    waiting: watch::Sender<BTreeMap<u64, RepositoryName>>,
    next_number: u64,
}

/// The place of a job in the line of its repository. Dropping it ends its turn.
pub(super) struct Turn {
    waiting: watch::Sender<BTreeMap<u64, RepositoryName>>,
    number: u64,
    repository: RepositoryName,
}

impl Order {
    pub(super) fn line_up(&mut self, repository: &RepositoryName) -> Turn {
        self.next_number += 1;
        let number = self.next_number;
        self.waiting.send_modify(|waiting| drop(waiting.insert(number, repository.clone())));
        Turn { waiting: self.waiting.clone(), number, repository: repository.clone() }
    }
}

impl Turn {
    /// Waits until no earlier job of the repository is left.
    pub(super) async fn wait(&self) {
        let mut changes = self.waiting.subscribe();
        while let Some(first) = self.first_before() {
            if timeout(PATIENCE, changes.wait_for(|waiting| !waiting.contains_key(&first))).await.is_err() {
                self.remove(first);
            }
        }
    }

    /// Lets the next job go on.
    pub(super) fn end(&self) {
        self.remove(self.number);
    }

    fn first_before(&self) -> Option<u64> {
        let waiting = self.waiting.borrow();
        waiting.range(..self.number).find(|(_, repository)| **repository == self.repository).map(|(number, _)| *number)
    }

    fn remove(&self, number: u64) {
        self.waiting.send_if_modified(|waiting| waiting.remove(&number).is_some());
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.end();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::future::join_all;
    use tokio::time::{Instant, sleep};

    #[tokio::test(start_paused = true)]
    async fn changes_keep_their_order_and_only_a_slow_copy_is_overtaken() {
        let mut order = Order::default();
        let began = Instant::now();
        let copies = [("a", 500), ("a", 60_000), ("a", 300), ("a", 0), ("b", 0)].map(|(repository, copy_ms)| {
            let turn = order.line_up(&repository.parse().unwrap());
            async move {
                sleep(Duration::from_millis(copy_ms)).await;
                turn.wait().await;
                sleep(Duration::from_millis(100)).await;
                began.elapsed().as_millis()
            }
        });
        assert_eq!(join_all(copies).await, [600, 60_100, 1_700, 1_800, 100]);
    }
}
