//! Removes the tags and untagged images that no retention rule keeps.
//!
//! It reads the tags of a repository after a push to it, and when the next of them expires. After reading N records, it
//! leaves them alone for N milliseconds. So it does nothing while nothing changes, and otherwise little, however many
//! tags there are.
//!
//! The leader selects the tags with the same code as `policy plan` (`retention`). It judges them as of some seconds ago,
//! so that all nodes have recorded their pulls up to that time (`registry::pulls`). Apply skips a tag that was set or
//! pulled since.

#[cfg(test)]
mod tests;

use crate::{
    registry::{Registry, workers::pulls::LastPulls},
    retention::{RetentionDecision, room_for_events},
};
use async_trait::async_trait;
use flotilla_base::workers::{Report, Worker, pace::Pace};
use flotilla_metadata::{self as metadata, View};
use flotilla_proto::wire::metadata as wire;
use std::{
    collections::{BTreeSet, HashMap},
    time::Duration,
};
use tokio::{task::spawn_blocking, time::Instant};
use tokio_util::sync::CancellationToken;
use tracing::info;

/// Removed tags per second.
const RATE: usize = 500;
/// Maximum number of tags in one command.
const STEP: u32 = 250;
/// Number of repositories that are read at a time.
const PAGE: usize = 1_000;
/// Time after which every node has recorded a pull.
const SETTLE: Duration = LastPulls::INTERVAL.saturating_mul(2);
/// Time after which a pass takes no further step.
const PASS: Duration = Duration::from_secs(10);
/// A longer time between two passes means that another node was the leader, or none.
const AWAY: Duration = Duration::from_secs(30);

/// The worker.
pub(crate) struct Retention {
    registry: Registry,
    pace: Pace,
    round: Option<Round>,
}

/// The inputs that affect all repositories at once.
#[derive(PartialEq, Eq)]
struct Basis {
    pairings: Vec<wire::Pairing>,
    policy_version: u64,
    grace_ms: u64,
    /// True until an adoption is committed.
    adopts: bool,
}

/// The memory of the worker while its basis stays the same. Times are replicated ones.
struct Round {
    basis: Basis,
    /// A recent moment with its time.
    recent: (Instant, u64),
    /// The time for which tags are judged: all pulls before it are recorded.
    settled: Option<u64>,
    /// The changes up to the last reading of all repositories, and the earliest time to read them again.
    read: Option<(Changes, u64)>,
    /// For each repository, the time at which it is read, and the earliest such time.
    slots: HashMap<String, (u64, u64)>,
    queue: BTreeSet<(u64, String)>,
}

/// Counters of the changes that affect single repositories.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Changes {
    tags: u64,
    documents: u64,
}

impl Round {
    fn new(basis: Basis, mono: u64) -> Self {
        let (slots, queue) = Default::default();
        Self { basis, recent: (Instant::now(), mono), settled: None, read: None, slots, queue }
    }

    fn schedule(&mut self, name: String, at: u64, earliest: u64) {
        if let Some((before, _)) = self.slots.insert(name.clone(), (at, earliest)) {
            self.queue.remove(&(before, name.clone()));
        }
        self.queue.insert((at, name));
    }

    /// Schedules the repositories whose tags or rules have changed; at first, all.
    async fn notice_changes(&mut self, view: View, registry: Registry) -> anyhow::Result<()> {
        let cluster = view.cluster()?;
        let writes = Changes {
            tags: cluster.retention.map_or(0, |retention| retention.tag_writes),
            documents: cluster.namespaces.map_or(0, |all| all.revision),
        };
        if self.read.is_some_and(|(seen, earliest)| seen == writes || earliest > cluster.mono) {
            return Ok(());
        }
        let seen = self.read.map(|(seen, _)| seen);
        for name in spawn_blocking(move || changed(&view, &registry, seen)).await?? {
            let (at, earliest) = self.slots.get(&name).copied().unwrap_or_default();
            self.schedule(name, at.min(earliest), earliest);
        }
        self.read = Some((writes, cluster.mono + cluster.repositories));
        Ok(())
    }
}

/// Repositories with rules that have changes after those that were `seen`.
fn changed(view: &View, registry: &Registry, seen: Option<Changes>) -> Result<Vec<String>, metadata::Error> {
    let cluster = view.cluster()?;
    let (mut names, mut after) = (Vec::new(), None);
    loop {
        let page = view.repository_records("", after.as_deref(), PAGE)?;
        let Some(last) = page.last() else { return Ok(names) };
        after = Some(last.name.clone());
        for wire::Repository { name, tag_write, .. } in page {
            let revision = view.namespace_of(&cluster, &name)?.revision;
            if seen.is_none_or(|seen| tag_write > seen.tags || revision > seen.documents)
                && registry.rules(view, &name)?.has_retention(&name)
            {
                names.push(name);
            }
        }
    }
}

impl Retention {
    /// Time between two passes.
    pub(crate) const INTERVAL: Duration = Duration::from_secs(2);

    /// Creates the worker.
    pub(crate) fn new(registry: Registry) -> Self {
        Self { registry, pace: Pace::new(RATE), round: None }
    }

    /// Judges the tags of a repository at the time `settled`, and removes those that are due. Returns their number, the next time to
    /// read the repository, and the earliest such time.
    async fn clean(&mut self, name: &str, settled: u64, stop: &CancellationToken) -> anyhow::Result<(u64, u64, u64)> {
        let (began, metadata) = (Instant::now(), self.registry.metadata());
        let view = metadata.view()?;
        let Some(repository) = view.repository(&name.parse()?)? else { return Ok((0, u64::MAX, 0)) };
        let rules = self.registry.rules(&view, name)?;
        let untagged_ms = rules.untagged_ms(name);
        let earliest = settled + 1 + repository.tags + untagged_ms.map_or(0, |_| repository.manifests);
        // An image that loses its tag after this reading is not due earlier.
        let mut latest = untagged_ms.map_or(u64::MAX, |ms| settled.saturating_add(ms));
        // Pulls do not wake this worker.
        if rules.ranks_by_pull(name) {
            latest = latest.min(settled.saturating_add(rules.pull_step_ms()));
        }
        let policy_version = rules.version();
        let document_version = rules.document_version();
        let owned = name.to_owned();
        let decisions = spawn_blocking(move || rules.all_fates(&view, (&owned, &repository))).await??;
        let (due, later): (Vec<_>, Vec<_>) =
            decisions.into_iter().filter(RetentionDecision::expires).partition(|decision| decision.is_due(settled));
        if due.is_empty() {
            return Ok((
                0,
                later.iter().map(|decision| decision.until_mono).fold(latest, u64::min).max(earliest),
                earliest,
            ));
        }
        let due: Vec<_> = due.into_iter().rev().collect();
        let (mut rest, mut removed) = (due.as_slice(), 0);
        while !rest.is_empty()
            && began.elapsed() < PASS
            && let Some(limit) = self.pace.next_step(&**metadata, STEP, stop).await
        {
            let step_began = Instant::now();
            let room = room_for_events(&metadata.view()?.cluster()?).min(limit.into());
            let is_untagged = rest[0].is_untagged();
            let step =
                rest.iter().take(usize::try_from(room)?).take_while(|decision| decision.is_untagged() == is_untagged);
            let sent = step.count();
            if sent == 0 {
                break;
            }
            let repository = name.to_owned();
            let count = if is_untagged {
                let digests = rest[..sent].iter().map(|decision| decision.digest.to_bytes().into()).collect();
                metadata
                    .change(wire::RemoveImages { policy_version, repository, digests, document_version })
                    .await?
                    .count
            } else {
                let tags = rest[..sent].iter().map(|decision| decision.tag.clone()).collect();
                metadata.change(wire::RemoveTags { policy_version, repository, tags, document_version }).await?.count
            };
            self.pace.spend_since(step_began, count);
            if count == 0 {
                break;
            }
            // The command has examined at least as many tags as it has removed.
            (rest, removed) = (&rest[usize::try_from(count)?.min(sent)..], removed + count);
        }
        if removed > 0 {
            info!(repository = name, tags = removed, "retention removed {removed} tags or untagged images of {name}");
        }
        Ok((removed, if removed > 0 { settled } else { earliest }, earliest))
    }
}

#[async_trait]
impl Worker for Retention {
    const NAME: &'static str = "retention";

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let view = self.registry.metadata().view()?;
        let (cluster, rules, before) = (view.cluster()?, self.registry.policy_rules(&view)?, self.round.take());
        if !rules.has_any_retention(&cluster)
            || rules.obstacle(&cluster).is_some()
            || self.registry.settings().read_only
        {
            return Ok(Report::default());
        }
        let adopts = cluster.adoption.as_ref().is_some_and(|adoption| adoption.committed_mono.is_none());
        let pairings = view
            .pairings()?
            .into_iter()
            .map(|pairing| wire::Pairing { version: 0, heard_mono: 0, ..pairing })
            .collect();
        let basis = Basis { pairings, policy_version: rules.version(), grace_ms: view.gc()?.0.grace_ms, adopts };
        let before = before.filter(|round| round.basis == basis && round.recent.0.elapsed() < AWAY);
        let mut round = before.unwrap_or_else(|| Round::new(basis, cluster.mono));
        if round.recent.0.elapsed() >= SETTLE {
            (round.settled, round.recent) = (Some(round.recent.1), (Instant::now(), cluster.mono));
        }
        round.notice_changes(view, self.registry.clone()).await?;
        let (began, mut report) = (Instant::now(), Report::default());
        while let Some(settled) = round.settled
            && let Some((_, name)) = round.queue.first().filter(|(at, _)| *at <= settled).cloned()
        {
            if began.elapsed() >= PASS || stop.is_cancelled() {
                report.more = true;
                break;
            }
            let (removed, at, earliest) = self.clean(&name, settled, stop).await?;
            round.schedule(name, at, earliest);
            report.done += removed;
        }
        self.round = Some(round);
        Ok(report)
    }
}
