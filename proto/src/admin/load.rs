//! The callers and repositories that load the cluster now.

use serde::{Deserialize, Serialize};
use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
};

/// Number of the last seconds in which requests and bytes are counted.
pub const WINDOW_SECONDS: usize = 10;
/// Number of callers, and of repositories, that are listed for each measure.
const LISTED_MAX: usize = 50;

/// Asks all nodes for their load.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct GetLoad {}

/// The sum over some nodes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Load {
    /// By account, robot or address.
    pub callers: BTreeMap<String, Usage>,
    /// These have only `requests`, `bytes` and `refused`.
    pub repositories: BTreeMap<String, Usage>,
    /// Ids of the nodes that have not answered.
    pub silent_nodes: Vec<u64>,
}

/// The load by one caller or repository.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(test, derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Usage {
    /// Requests that began within [`WINDOW_SECONDS`].
    pub requests: u64,
    /// Bytes of uploads, blobs and long responses in that time.
    pub bytes: u64,
    /// Requests that got 429 in that time.
    pub refused: u64,
    /// Transfers, lists and waiting requests now.
    pub open: u64,
    /// Requests that wait for a resource now.
    pub waiting: u64,
    /// Bytes of `limits.memory` now.
    pub memory: u64,
    /// Bytes of `limits.spill` now.
    pub spill: u64,
}

impl Load {
    /// Adds the load of another node or second.
    pub fn add<I: IntoIterator<Item = (String, Usage)>>(&mut self, callers: I, repositories: I) {
        for (all, more) in [(&mut self.callers, callers), (&mut self.repositories, repositories)] {
            for (name, usage) in more {
                let sum = all.entry(name).or_default();
                sum.requests += usage.requests;
                sum.bytes += usage.bytes;
                sum.refused += usage.refused;
                sum.open += usage.open;
                sum.waiting += usage.waiting;
                sum.memory += usage.memory;
                sum.spill += usage.spill;
            }
        }
    }

    /// Keeps only the names with the most requests, bytes or held bytes.
    pub fn keep_largest(&mut self) {
        let measures: [fn(&Usage) -> u64; 3] =
            [|usage| usage.requests, |usage| usage.bytes, |usage| usage.memory + usage.spill];
        for all in [&mut self.callers, &mut self.repositories] {
            let mut ranked = Vec::from_iter(&*all);
            let mut kept = BTreeSet::new();
            for measure in measures {
                ranked.sort_by_key(|(_, usage)| Reverse(measure(usage)));
                kept.extend(ranked.iter().take(LISTED_MAX).map(|(name, _)| (*name).clone()));
            }
            all.retain(|name, _| kept.contains(name));
        }
    }
}
