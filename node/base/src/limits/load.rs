//! The present load of the node: for `flotillactl top`, for the status, and as metrics.

use super::{Admission, Refusal, Resource};
use flotilla_client::words::count;
use flotilla_proto::admin::load::{Load, Usage, WINDOW_SECONDS};
use prometheus_client::{
    collector::Collector,
    encoding::{DescriptorEncoder, EncodeMetric as _},
    metrics::{MetricType, counter::ConstCounter, gauge::ConstGauge},
};
use std::{collections::HashMap, fmt, sync::Arc, time::Duration};
use tokio::time::Instant;

/// Number of callers, and of repositories, that are counted by name in one second.
const NAMES_MAX: usize = 2_000;
const OTHERS: &str = "(others)";
/// A wait from this length on is a problem, and so is a refusal for this time.
const LONG_WAIT: Duration = Duration::from_secs(3);
const REFUSAL_REPORTED: Duration = Duration::from_secs(30);

type ByName = HashMap<String, Usage>;

pub(super) struct Counts {
    start: Instant,
    /// A ring.
    seconds: [Second; WINDOW_SECONDS],
    /// By resource: the number of refusals, and the time of the last.
    shortages: [(u64, Option<Instant>); 4],
    over_rate: u64,
}

#[derive(Clone, Default)]
struct Second {
    number: u64,
    callers: ByName,
    repositories: ByName,
}

impl Default for Counts {
    fn default() -> Self {
        Self { start: Instant::now(), seconds: Default::default(), shortages: Default::default(), over_rate: 0 }
    }
}

fn change_usage(all: &mut ByName, name: &str, change: impl Fn(&mut Usage)) {
    if let Some(usage) = all.get_mut(name) {
        return change(usage);
    }
    let name = if all.len() < NAMES_MAX { name } else { OTHERS };
    change(all.entry(name.to_owned()).or_default());
}

impl Counts {
    pub(super) fn add(&mut self, caller: &str, repository: Option<&str>, change: impl Fn(&mut Usage)) {
        let number = self.start.elapsed().as_secs();
        let second = &mut self.seconds[(number % WINDOW_SECONDS as u64) as usize];
        if second.number != number {
            *second = Second { number, ..Second::default() };
        }
        change_usage(&mut second.callers, caller, &change);
        if let Some(repository) = repository {
            change_usage(&mut second.repositories, repository, &change);
        }
    }

    pub(super) fn note(&mut self, refusal: Refusal) {
        match refusal {
            Refusal::Rate(_) => self.over_rate += 1,
            Refusal::Short(resource) => {
                let (refusals, last) = &mut self.shortages[resource as usize];
                *refusals += 1;
                *last = Some(Instant::now());
            }
        }
    }

    fn recent(&self) -> Vec<Second> {
        let now = self.start.elapsed().as_secs();
        self.seconds.iter().filter(|second| now < second.number + WINDOW_SECONDS as u64).cloned().collect()
    }
}

impl Admission {
    pub fn load(&self) -> Load {
        let mut load = Load::default();
        let recent = self.counts.lock().recent();
        for second in recent {
            load.add(second.callers, second.repositories);
        }
        for resource in Resource::ALL {
            for (caller, held) in self.pool(resource).holders() {
                let usage = load.callers.entry(caller.to_string()).or_default();
                match resource {
                    Resource::Memory => usage.memory = held,
                    Resource::Spill => usage.spill = held,
                    Resource::Places => usage.open = held,
                    Resource::Turns => {}
                }
            }
            for (caller, _) in self.pool(resource).waiters() {
                load.callers.entry(caller.to_string()).or_default().waiting += 1;
            }
        }
        load.keep_largest();
        load
    }

    /// One for each resource that requests lack.
    pub fn problems(&self) -> Vec<String> {
        let problem = |resource: Resource| {
            let waiters = self.pool(resource).waiters();
            let (_, last_refusal) = self.counts.lock().shortages[resource as usize];
            let effect = match waiters.first() {
                _ if last_refusal.is_some_and(|last| last.elapsed() < REFUSAL_REPORTED) => {
                    "requests get 429".to_owned()
                }
                Some((_, waited)) if *waited >= LONG_WAIT => {
                    format!("{} must wait", count(waiters.len() as u64, "request"))
                }
                Some(_) | None => return None,
            };
            let (caller, _) = self.pool(resource).holders().into_iter().max_by_key(|(_, held)| *held)?;
            Some(format!("the node is running out of {}, so {effect}; {caller} holds the most", resource.describe()))
        };
        Resource::ALL.into_iter().filter_map(problem).collect()
    }
}

pub struct Metrics(pub Arc<Admission>);

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("admission")
    }
}

impl Collector for Metrics {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let pools = self.0.pools.each_ref();
        for (name, help, values) in [
            (
                "flotilla_admission_limit",
                "Capacity of a resource that clients share, in bytes for `memory` and `spill`. Labels: `resource` \
                 (`memory`, `spill`, `lists`, `requests`)",
                pools.map(|pool| pool.capacity()),
            ),
            (
                "flotilla_admission_used",
                "Amount of a shared resource that clients are currently using. Labels: `resource`",
                pools.map(|pool| pool.used()),
            ),
            (
                "flotilla_admission_waiting",
                "Requests waiting for a shared resource. Labels: `resource`",
                pools.map(|pool| pool.waiters().len() as u64),
            ),
        ] {
            let mut family = encoder.encode_descriptor(name, help, None, MetricType::Gauge)?;
            for (resource, value) in Resource::ALL.into_iter().zip(values) {
                ConstGauge::new(value).encode(family.encode_family(&[("resource", resource.label())])?)?;
            }
        }
        let counts = self.0.counts.lock();
        let shortages = Resource::ALL.map(|resource| (resource.label(), counts.shortages[resource as usize].0));
        let mut family = encoder.encode_descriptor(
            "flotilla_admission_refusals",
            "Requests rejected with status 429. Labels: `reason` (a resource, or `rate`)",
            None,
            MetricType::Counter,
        )?;
        for (reason, refusals) in shortages.into_iter().chain([("rate", counts.over_rate)]) {
            ConstCounter::new(refusals).encode(family.encode_family(&[("reason", reason)])?)?;
        }
        Ok(())
    }
}
