//! Simulates rollouts through stateless nodes, and prints a table of their times. The same seed gives the same table.
//!
//! The nodes decide with the server's own code, which is compiled in below. `rollout` stands in for the rest of a node, `links` for
//! the network, and `scenario` describes the machines. CPU, disks, TLS and packet loss are not simulated.

#[path = "../../../../node/src/stateless/avoidance.rs"]
mod avoidance;
#[path = "../../../../node/src/stateless/congestion.rs"]
mod congestion;
#[path = "../../../../node/src/stateless/search.rs"]
mod search;
#[path = "../../../../node/src/stateless/tree.rs"]
mod tree;

mod links;
mod machine;
mod rollout;
mod scenario;

use clap::Parser;
use rollout::Rollout;
use scenario::Scenario;
use std::io::{self, Write as _};

/// Simulates rollouts through stateless nodes.
#[derive(Parser)]
struct Arguments {
    /// Chooses the machines' addresses, links, start times and failures.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Number of machines in the large scenarios.
    #[arg(long, default_value_t = 1_000, value_parser = clap::value_parser!(u16).range(1..=4_096))]
    machines: u16,
    /// Size of their image in MiB.
    #[arg(long, default_value_t = 1_024, value_parser = clap::value_parser!(u16).range(4..=16_384))]
    mebibytes: u16,
    /// Runs only the scenarios whose names contain this text.
    #[arg(long, default_value = "", hide_default_value = true)]
    only: String,
}

fn main() -> anyhow::Result<()> {
    let arguments = Arguments::parse();
    let mut out = io::stdout();
    writeln!(
        out,
        "| scenario | machines | slowest link alone (s) | median (s) | last (s) | copies from the registry |"
    )?;
    writeln!(out, "|---|---:|---:|---:|---:|---:|")?;

    let scenarios = Scenario::all(arguments.machines.into(), arguments.mebibytes.into());
    for scenario in scenarios.iter().filter(|scenario| scenario.name.contains(&arguments.only)) {
        let outcome = Rollout::new(scenario, arguments.seed).run()?;
        writeln!(
            out,
            "| {} | {} | {:.1} | {:.1} | {:.1} | {:.2} |",
            scenario.name,
            scenario.machines,
            outcome.slowest_alone.as_secs_f64(),
            outcome.median.as_secs_f64(),
            outcome.last.as_secs_f64(),
            outcome.copies,
        )?;
    }
    Ok(())
}
