//! Background tasks: the leader advances replicated time, and every node publishes metrics. `compaction` purges the log.

use super::{Replica, propose};
use flotilla_base::telemetry::Throttle;
use flotilla_metadata::Command;
use flotilla_proto::wire::metadata as meta;
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, MissedTickBehavior};

/// Time between two checks from which the process is considered to have been paused.
const PAUSED: Duration = Duration::from_secs(2);

/// On the leader, writes a `Tick` every `options.tick` and at the start of a term, with the time passed on this node's monotonic
/// clock. openraft refuses the entry if this node has lost leadership, or if its quorum has not answered for the duration of a
/// lease. So time without a quorum does not count.
pub(crate) async fn tick(replica: Arc<Replica>) {
    let mut server = replica.raft.server_metrics();
    let mut last: Option<(u64, Instant)> = None;
    loop {
        let leader =
            replica.raft.as_leader().ok().filter(|_| !replica.disk.is_full() && !replica.followers_lack_room());
        if let Some(leader) = &leader {
            let term = leader.leader_id().term;
            let now = Instant::now();
            let due = match last {
                Some((of, at)) if of == term => (now - at >= replica.options.tick).then(|| now - at),
                Some(_) | None => Some(Duration::ZERO),
            };
            if let Some(elapsed) = due {
                let elapsed_ms = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
                let tick = propose::bare_batch(&replica, Command::Tick(meta::Tick { elapsed_ms, term }));
                if replica.raft.write(tick).with_leader(leader.to_committed_leader_id()).await.is_err() {
                    return;
                }
                last = Some((term, now));
            }
        }
        let wait = match last {
            Some((_, at)) if leader.is_some() => replica.options.tick.saturating_sub(at.elapsed()),
            _ => replica.options.tick,
        };
        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            changed = server.changed() => if changed.is_err() { return },
            () = replica.stopping.cancelled() => return,
        }
    }
}

/// Waits until a read finds damage in the state, a checkpoint fails, or the log is gone. Returns the reason to stop.
pub(crate) async fn damage(replica: &Replica) -> String {
    loop {
        if let Some(damage) = replica.state.damage() {
            return format!("the state is damaged: {damage}");
        }
        if let Some(failure) = replica.state.failure() {
            return failure.to_owned();
        }
        if replica.disk.has_lost_log() {
            return "the log was deleted or moved while this node was running; see docs/damage.md".to_owned();
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

/// Publishes metrics and logs changes of the leader.
pub(crate) async fn observe(replica: Arc<Replica>) {
    let mut timer = tokio::time::interval(Duration::from_millis(500));
    timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut server = replica.raft.server_metrics();
    let backlog_warnings = Throttle::default();
    let (mut known, mut looked) = (None, Instant::now());
    loop {
        // A paused process cannot hear its leader. The pause does not count as time without a leader.
        if looked.elapsed() > PAUSED {
            replica.hear();
        }
        looked = Instant::now();
        let (term, leader) = {
            let metrics = replica.raft.metrics();
            let metrics = metrics.borrow_watched();
            (metrics.current_term, metrics.current_leader)
        };
        replica.hear_quorum();
        if leader != known {
            if let Some(leader) = leader {
                replica.metrics.leader_changes.inc();
                tracing::info!(raft.term = term, raft.leader = leader, "node {leader} is the leader");
            } else {
                tracing::warn!(raft.term = term, "no leader is known");
            }
            known = leader;
        }
        let figure = |value: u64| i64::try_from(value).unwrap_or(i64::MAX);
        replica.metrics.term.set(figure(term));
        replica.metrics.leader.set(figure(leader.unwrap_or(0)));
        replica.metrics.is_leader.set(i64::from(replica.is_leader()));
        replica.metrics.applied_index.set(figure(replica.state.applied_index()));
        replica.metrics.lag.set(figure(replica.unapplied()));
        replica.metrics.log_bytes.set(figure(replica.log.disk_bytes()));
        observe_overlays(&replica, &backlog_warnings);
        tokio::select! {
            _ = timer.tick() => {}
            changed = server.changed() => if changed.is_err() { return },
            () = replica.stopping.cancelled() => return,
        }
    }
}

/// Reports the changes that wait for a checkpoint: to operators, and to the monitor that reserves disk space for them.
fn observe_overlays(replica: &Replica, warnings: &Throttle) {
    let bytes = replica.state.overlay_bytes();
    replica.disk.record_overlay_bytes(bytes);
    replica.metrics.overlay_bytes.set(i64::try_from(bytes).unwrap_or(i64::MAX));

    let is_backlogged = replica.state.is_backlogged();
    replica.metrics.backlogged.set(i64::from(is_backlogged));
    if is_backlogged {
        warnings.warn(|| {
            format!(
                "the disk is too slow for checkpoints ({} MiB of changes wait), so garbage collection and other background \
                 work pause; see docs/scaling.md",
                bytes >> 20
            )
        });
    }
}
