//! The command `top`.

use crate::{
    Node,
    output::{self, Table, size},
};
use clap::{Args, ValueEnum};
use flotilla_proto::admin::load::{GetLoad, Load, Usage, WINDOW_SECONDS};
use std::{cmp::Reverse, collections::BTreeMap};

/// Number of lines in each table.
const LINES_MAX: usize = 15;

/// Show the clients and repositories that currently generate the most load
///
/// Requests, bytes and rejected requests are totals across all nodes for the last 10 seconds. Anonymous clients are
/// identified by IP address.
#[derive(Args)]
#[command(after_help = "flotillactl top\nflotillactl top --by bytes")]
pub(crate) struct Arguments {
    /// Column to sort by
    #[arg(long, value_enum, default_value = "requests")]
    by: Measure,
}

#[derive(Clone, Copy, ValueEnum)]
enum Measure {
    Requests,
    Bytes,
    Memory,
}

pub(crate) async fn run(node: &Node, Arguments { by }: Arguments) -> anyhow::Result<()> {
    node.show(&node.open()?.ask(GetLoad::default()).await?, |load| print(load, by))
}

fn largest(all: &BTreeMap<String, Usage>, by: Measure) -> impl Iterator<Item = (&String, &Usage)> {
    let mut ranked = Vec::from_iter(all);
    ranked.sort_by_key(|(_, usage)| Reverse(([usage.requests, usage.bytes, usage.memory][by as usize], usage.bytes)));
    ranked.into_iter().take(LINES_MAX)
}

fn print(load: &Load, by: Measure) -> anyhow::Result<()> {
    let recent = |(name, usage): (&String, &Usage)| {
        [name.clone(), usage.requests.to_string(), size(usage.bytes), usage.refused.to_string()]
    };
    let caller = |(name, usage): (&String, &Usage)| {
        let [name, requests, bytes, refused] = recent((name, usage));
        [
            name,
            requests,
            bytes,
            refused,
            usage.open.to_string(),
            usage.waiting.to_string(),
            size(usage.memory),
            size(usage.spill),
        ]
    };
    let nothing = if load.callers.is_empty() { " no requests" } else { "" };
    output::line(&format!("in the last {WINDOW_SECONDS} seconds:{nothing}"))?;
    Table::new(["CALLER", "REQUESTS", "BYTES", "REFUSED", "OPEN", "WAITING", "MEMORY", "SPILL"])
        .print(largest(&load.callers, by).map(caller))?;
    if !load.repositories.is_empty() {
        output::line("")?;
    }
    Table::new(["REPOSITORY", "REQUESTS", "BYTES", "REFUSED"]).print(largest(&load.repositories, by).map(recent))?;
    load.silent_nodes.iter().try_for_each(|node| output::line(&format!("note: node {node} does not answer")))
}
