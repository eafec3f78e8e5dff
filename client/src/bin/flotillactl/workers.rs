//! The command `workers`.

use crate::{
    Node,
    output::{self, Table},
};
use clap::Args;
use flotilla_proto::admin::{Worker, Workers, requests::GetWorkers};

/// Show a node's background workers with their last success and last error
///
/// Most workers run only on the leader and are on standby on the other nodes. `flotillactl status` lists the failing
/// workers on all nodes.
#[derive(Args)]
#[command(after_help = "flotillactl workers")]
pub(crate) struct Arguments {}

pub(crate) async fn run(node: &Node, Arguments {}: Arguments) -> anyhow::Result<()> {
    node.show(&node.open()?.ask(GetWorkers::default()).await?, table)
}

fn table(answer: &Workers) -> anyhow::Result<()> {
    if answer.workers.is_empty() {
        return output::line("this node has not started its workers yet: see flotillactl status");
    }
    Table::new(["WORKER", "STATE", "LAST SUCCESS", "LAST ERROR"]).print(answer.workers.iter().map(row))
}

fn row(worker: &Worker) -> [String; 4] {
    let state = match worker.running_since {
        _ if worker.standby => "standby".to_owned(),
        _ if worker.failures > 0 => format!("failed {}", output::count(worker.failures.into(), "time")),
        Some(since) => format!("running for {}", output::duration(output::now().saturating_sub(since.0))),
        None => "idle".to_owned(),
    };
    let success = worker.last_success.map_or("-".to_owned(), |at| output::ago(at.0));
    let error = match (worker.last_failure, &worker.last_error) {
        (Some(at), Some(error)) => format!("{}: {error}", output::ago(at.0)),
        _ => "-".to_owned(),
    };
    [worker.name.clone(), state, success, error]
}
