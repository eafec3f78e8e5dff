//! Totals of the garbage collection counters of all nodes during a run. Counters restart from zero with each process, so they are
//! polled continuously. Increments between the last poll and a kill are lost, so the totals are slightly too low.

use crate::http::Client;
use parking_lot::Mutex;
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{task::JoinSet, time::sleep};

/// Time between two polls.
const INTERVAL: Duration = Duration::from_millis(500);
/// Timeout of one poll; a node that does not respond in time is skipped.
const LIMIT: Duration = Duration::from_secs(1);

/// Polls the nodes' counters until it is dropped.
pub struct Watch {
    sums: Arc<Mutex<Sums>>,
    _task: JoinSet<()>,
}

#[derive(Default)]
struct Sums {
    /// Last value by node and counter.
    last: BTreeMap<(usize, String), u64>,
    sums: BTreeMap<String, u64>,
}

impl Sums {
    fn see(&mut self, node: usize, page: &str) {
        for line in page.lines().filter(|line| line.starts_with("flotilla_gc_")) {
            let Some((name, value)) = line.rsplit_once(' ') else { continue };
            let Some(Ok(value)) = name.ends_with("_total").then(|| value.parse::<u64>()) else { continue };
            let last = self.last.insert((node, name.to_owned()), value).unwrap_or(0);
            // A lower value than before means that the process was restarted.
            let more = if value < last { value } else { value - last };
            *self.sums.entry(name.to_owned()).or_default() += more;
        }
    }
}

impl Watch {
    /// Starts to poll these ops addresses.
    pub fn start(nodes: Vec<String>) -> Self {
        let (sums, mut task) = (Arc::<Mutex<Sums>>::default(), JoinSet::new());
        let seen = sums.clone();
        task.spawn(async move {
            let clients: Vec<_> = nodes.into_iter().map(|node| Client::new([node])).collect();
            loop {
                for (number, client) in clients.iter().enumerate() {
                    let page = tokio::time::timeout(LIMIT, client.get("/metrics")).await;
                    if let Ok(Ok(page)) = page {
                        let text = String::from_utf8_lossy(&page.body);
                        seen.lock().see(number, &text);
                    }
                }
                sleep(INTERVAL).await;
            }
        });
        Self { sums, _task: task }
    }

    /// Increase of `flotilla_gc_<what>_total`, summed over all nodes.
    pub fn of(&self, what: &str) -> u64 {
        let sums = self.sums.lock();
        sums.sums.get(&format!("flotilla_gc_{what}_total")).copied().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn counters_are_summed_over_nodes_and_lives() {
        let mut sums = Sums::default();
        sums.see(0, "# TYPE flotilla_gc_x_total counter\nflotilla_gc_x_total 5\nflotilla_gc_y 9\nother_total 3");
        sums.see(1, "flotilla_gc_x_total 2");
        sums.see(0, "flotilla_gc_x_total 7");
        sums.see(0, "flotilla_gc_x_total 1");
        assert_eq!(sums.sums, [("flotilla_gc_x_total".to_owned(), 10)].into());
    }
}
