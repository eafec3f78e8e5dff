//! Looks for a smaller history that fails in the same way.

use super::{
    AT_ONCE,
    history::{History, Step, Topology},
};
use futures_util::{StreamExt as _, stream};
use std::{future::ready, pin::pin};

/// Tries at most `budget` histories, and returns the smallest one that `fails`.
pub(super) async fn shrink<F>(mut history: History, mut budget: usize, fails: impl Fn(History) -> F) -> History
where
    F: Future<Output = bool>,
{
    loop {
        let candidates = reductions(&history).into_iter().take(budget).inspect(|_| budget -= 1);
        let attempt = async |candidate: History| fails(candidate.clone()).await.then_some(candidate);
        let failing = stream::iter(candidates).map(attempt).buffered(AT_ONCE).filter_map(ready);
        match pin!(failing).next().await {
            Some(smaller) => history = smaller,
            None => return history,
        }
    }
}

/// The valid histories that are one change simpler, the largest changes first. All keep the last step, which has failed.
fn reductions(history: &History) -> Vec<History> {
    let History { topology, steps } = history;
    let without =
        |first: usize, end: usize| History { topology: *topology, steps: [&steps[..first], &steps[end..]].concat() };
    let last = steps.len() - 1;

    let ends_of_incidents = (0..last).rev().filter(|number| steps[*number] == Step::Recover);
    let mut candidates = Vec::from_iter(ends_of_incidents.map(|number| without(0, number + 1)));

    let simpler_topologies = [
        Topology { nodes: 1, ..*topology },
        Topology { has_second_store: false, ..*topology },
        Topology { has_sync_backup: false, ..*topology },
        Topology { has_short_delays: false, ..*topology },
        Topology { prefers_disks: false, ..*topology },
    ];
    candidates.extend(simpler_topologies.map(|topology| History { topology, steps: steps.clone() }));

    for length in [4, 2, 1] {
        candidates.extend((length..=last).step_by(length).map(|end| without(end - length, end)));
    }

    candidates.retain(|candidate| candidate != history && candidate.is_valid());
    candidates
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disaster::random::{generate, history::Accident};
    use std::cell::Cell;

    const CULPRIT: Step = Step::Accident(Accident::RollBackMachines);

    fn long_history() -> History {
        (1..)
            .map(generate::history)
            .find(|history| history.steps.len() > 12 && history.steps.contains(&CULPRIT))
            .unwrap()
    }

    #[tokio::test]
    async fn only_the_steps_that_a_failure_needs_remain() {
        let shrunk = shrink(long_history(), 1_000, |history| ready(history.steps.contains(&CULPRIT))).await;

        assert_eq!(shrunk.steps, [Step::Snapshot, CULPRIT, Step::Recover]);
        assert_eq!(
            shrunk.topology,
            Topology {
                nodes: 1,
                has_second_store: false,
                has_sync_backup: false,
                has_short_delays: false,
                prefers_disks: false
            }
        );
    }

    #[tokio::test]
    async fn the_budget_limits_the_attempts() {
        let attempts = Cell::new(0);
        let fails = |_| {
            attempts.set(attempts.get() + 1);
            ready(false)
        };

        shrink(long_history(), 3, fails).await;
        assert_eq!(attempts.get(), 3);
    }
}
