//! The state of the rules for operators and for Prometheus, and their orders. Any node answers from the records.

use super::job::Job;
use anyhow::bail;
use flotilla_client::words::count;
use flotilla_metadata::{self as metadata, MetadataStore, View, clock};
use flotilla_proto::{
    admin::{
        Refused,
        replication::{Item, Order, Replication, Rule, SteerReplication},
    },
    browse::Time,
    wire::metadata::{self as wire, TaskState},
};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, gauge::ConstGauge},
};
use std::{fmt, sync::Arc};

/// The gauges of all rules.
pub(crate) struct Metrics(pub Arc<dyn MetadataStore>);

/// Time without a recorded check of another Flotilla after which a rule is not up to date.
const PROOF_LIFE_MS: u64 = 300_000;

pub(super) const FAILOVER_RULE_IS_MISSING: &str = "the failover rule does not run, because it is missing from the leader's \
                                                   configuration: restore it, or run flotillactl replication forget";

fn item(stored: wire::TaskChange) -> Option<Item> {
    let name = Job::of(&stored)?.to_string();
    let task = stored.task.filter(|task| !task.reason.is_empty())?;
    let state = match task.state() {
        TaskState::Waiting => "failing",
        TaskState::Held => "held",
        TaskState::Reported => "reported",
    };
    Some(Item { name, state: state.to_owned(), reason: task.reason })
}

/// All items of a rule that fail, are held, or are reported. Blocks.
pub(crate) fn differences(view: &View, rule: &str) -> Result<Vec<Item>, metadata::Error> {
    Ok(view.tasks(rule)?.into_iter().filter_map(item).collect())
}

/// The state of the rules that the leader runs. The record of a removed rule stays for a while, in case the rule returns.
pub(crate) fn describe(view: &View) -> Result<Vec<Rule>, metadata::Error> {
    let (mono, last) = (view.mono()?, view.event_state()?.unwrap_or_default().last);
    let mut rules = Vec::new();
    for (name, record) in view.replications()? {
        let pairing = view.pairing(&name)?.unwrap_or_default();
        let is_removed = record.progress.as_ref().is_some_and(|progress| progress.orphaned);
        // Without its rule, a standby falls behind, and nothing else at this site would say so.
        if !is_removed || pairing.failover {
            rules.push(rule(name, record, &pairing, mono, last));
        }
    }
    Ok(rules)
}

fn rule(rule: String, record: wire::Replication, pairing: &wire::Pairing, mono: u64, last_event: u64) -> Rule {
    let (orders, progress) = (record.orders.unwrap_or_default(), record.progress.unwrap_or_default());
    let wire::TaskSummary { waiting, failing, held, reported, stopped_deletes, oldest_mono, examples } =
        progress.summary.unwrap_or_default();
    let items: Vec<Item> = examples.into_iter().filter_map(item).collect();
    let first = |state: &str| {
        items.iter().find(|item| item.state == state).map(|item| format!("{}: {}", item.name, item.reason))
    };
    let stopped = (stopped_deletes > 0).then(|| {
        let next = format!("restore them at the source, or run flotillactl replication run {rule} --delete");
        format!(
            "{} would be deleted at the target, more than 10% of the total in one day: {next}",
            count(stopped_deletes, "tag")
        )
    });
    let problem = stopped
        .or_else(|| first("failing").map(|first| format!("{failing} failing, for example {first}")))
        .or_else(|| {
            let next = format!("correct it at the source, or run flotillactl replication run {rule} --overwrite");
            first("held").map(|first| format!("{held} held, for example {first}; {next}"))
        });
    let problem = if progress.orphaned { Some(FAILOVER_RULE_IS_MISSING.to_owned()) } else { problem };
    // The leader has not stored yet what the last events and orders mean.
    let is_unread =
        progress.direction == "to" && progress.cursor != last_event || progress.followed.unwrap_or_default() != orders;
    let is_stale =
        !pairing.peer().is_empty() && progress.compared_wall > 0 && mono > progress.compared_mono + PROOF_LIFE_MS;
    let is_unproven =
        is_unread || is_stale || progress.orphaned || progress.unproven || progress.epoch != pairing.epoch;
    let oldest_mono = oldest_mono.into_iter().chain(is_stale.then_some(progress.compared_mono)).min();
    let follows = pairing.failover && !metadata::state::sites::is_home(pairing);
    Rule {
        name: rule,
        direction: if follows { "from".to_owned() } else { progress.direction },
        lag_seconds: oldest_mono.map_or(0, |oldest| mono.saturating_sub(oldest) / 1_000),
        url: progress.url,
        paused: orders.paused,
        waiting: waiting.max(is_unproven.into()),
        failing,
        held,
        stopped_deletes,
        reported,
        oldest: oldest_mono.map(|oldest| Time(clock::wall_ms().saturating_sub(mono.saturating_sub(oldest)))),
        compared: (progress.compared_wall > 0).then_some(Time(progress.compared_wall)),
        problem,
        items,
    }
}

/// Gives an order. Pass a barrier first.
pub(crate) async fn steer(
    metadata: &dyn MetadataStore,
    SteerReplication { rule, order }: SteerReplication,
) -> anyhow::Result<Replication> {
    let is_meant = |known: &Rule| rule.as_ref().is_none_or(|name| *name == known.name);
    let (meant, others): (Vec<_>, Vec<_>) = describe(&metadata.view()?)?.into_iter().partition(is_meant);
    if meant.is_empty() {
        let known: Vec<&str> = others.iter().map(|rule| rule.name.as_str()).collect();
        bail!(Refused::NotFound(match known.as_slice() {
            [] => "no replication rule runs here: use the site that has the rule, or see replication.rules".to_owned(),
            known => format!("there is no such rule; there are: {}", known.join(", ")),
        }));
    }
    for Rule { name: rule, paused, .. } in meant {
        let steer = match order {
            Order::Pause | Order::Resume => {
                wire::UpdateReplication { rule, paused: Some(order == Order::Pause), ..Default::default() }
            }
            Order::Run { .. } if paused => {
                bail!(Refused::Conflict(format!("{rule} is paused: run flotillactl replication resume {rule} first")))
            }
            Order::Run { overwrite, delete } => {
                wire::UpdateReplication { rule, paused: None, run: true, overwrite, delete }
            }
        };
        metadata.change(steer).await?;
    }
    Ok(Replication { rules: describe(&metadata.view()?)?.into_iter().filter(is_meant).collect(), sites: Vec::new() })
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("replication")
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        type Gauge = (&'static str, &'static str, fn(&Rule) -> u64);
        let rules = self.0.view().and_then(|view| describe(&view)).unwrap_or_default();
        let gauges: [Gauge; 4] = [
            (
                "flotilla_replication_waiting",
                "Items (changes, tags and repositories) that a replication rule has yet to process. Labels: `rule`",
                |rule| rule.waiting,
            ),
            ("flotilla_replication_failing", "Items whose last replication attempt failed. Labels: `rule`", |rule| {
                rule.failing
            }),
            (
                "flotilla_replication_held",
                "Items waiting for an operator: held tags and stopped deletions. Labels: `rule`",
                |rule| rule.held + rule.stopped_deletes,
            ),
            (
                "flotilla_replication_oldest_seconds",
                "Age of the oldest item waiting for replication. Labels: `rule`",
                |rule| rule.oldest.map_or(0, |oldest| clock::wall_ms().saturating_sub(oldest.0) / 1_000),
            ),
        ];
        for (name, help, value) in gauges {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for rule in &rules {
                ConstGauge::new(value(rule)).encode(family.encode_family(&[("rule", rule.name.as_str())])?)?;
            }
        }
        Ok(())
    }
}
