//! A client-side load balancer: round robin, with failover after a connection error.

use crate::scenario::Failure;
use flotilla_client::{Error, Registry};
use parking_lot::Mutex;
use std::{
    sync::atomic::{AtomicUsize, Ordering},
    time::Duration,
};
use tokio::time::Instant;

/// Time for which a node gets no requests after a connection error. HAProxy checks its servers at this interval.
const DOWN_TIME: Duration = Duration::from_secs(2);

pub(crate) struct Balancer {
    nodes: Vec<Node>,
    next: AtomicUsize,
}

struct Node {
    client: Registry,
    down_until: Mutex<Instant>,
}

impl Balancer {
    /// `clients` has one client for each node, and is not empty.
    pub(crate) fn new(clients: Vec<Registry>) -> Self {
        let nodes = clients.into_iter().map(|client| Node { client, down_until: Mutex::new(Instant::now()) });
        Self { nodes: nodes.collect(), next: AtomicUsize::new(0) }
    }

    /// Runs `request` on the next node. After a connection error, it calls `on_retry` and tries another node, with at most as
    /// many attempts as there are nodes. An error response such as 503 is returned, because a real client would see it.
    pub(crate) async fn send<'a, F>(
        &'a self,
        request: impl Fn(&'a Registry) -> F,
        on_retry: impl Fn(),
    ) -> Result<u64, Failure>
    where
        F: Future<Output = Result<u64, Failure>>,
    {
        let mut attempts_left = self.nodes.len();
        loop {
            let node = self.choose();
            let result = request(&node.client).await;
            attempts_left -= 1;

            let is_connection_error =
                matches!(result, Err(Failure::Client(Error::Connect { .. } | Error::Exchange { .. })));
            if is_connection_error {
                *node.down_until.lock() = Instant::now() + DOWN_TIME;
            }
            if !is_connection_error || attempts_left == 0 {
                return result;
            }
            on_retry();
        }
    }

    /// The next node that is up. If all are down, they still take turns.
    fn choose(&self) -> &Node {
        let now = Instant::now();
        let next = || &self.nodes[self.next.fetch_add(1, Ordering::Relaxed) % self.nodes.len()];
        let up = std::iter::repeat_with(next).take(self.nodes.len()).find(|node| *node.down_until.lock() <= now);
        up.unwrap_or_else(next)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// Its clients never connect.
    fn balancer() -> Balancer {
        Balancer::new(vec![Registry::new("http://127.0.0.1").unwrap(); 3])
    }

    /// Returns the index of the node that has answered, and the number of retries.
    async fn send(balancer: &Balancer, dead: &[usize]) -> (Option<u64>, u32) {
        let retries = Cell::new(0);
        let request = |client: &Registry| {
            let index = balancer.nodes.iter().position(|node| std::ptr::eq(&node.client, client)).unwrap();
            let refused = Error::Connect { address: String::new(), source: "refused".into() };
            std::future::ready(if dead.contains(&index) { Err(refused.into()) } else { Ok(index as u64) })
        };
        let result = balancer.send(request, || retries.set(retries.get() + 1)).await;
        (result.ok(), retries.get())
    }

    #[tokio::test]
    async fn a_dead_node_costs_one_retry_and_is_then_skipped() {
        let balancer = balancer();

        for expected in [(Some(0), 0), (Some(2), 1), (Some(0), 0), (Some(2), 0)] {
            assert_eq!(send(&balancer, &[1]).await, expected);
        }
    }

    #[tokio::test]
    async fn a_request_fails_after_one_attempt_for_each_node() {
        assert_eq!(send(&balancer(), &[0, 1, 2]).await, (None, 2));
    }
}
