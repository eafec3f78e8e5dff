//! The command `retention`.

use crate::{
    Node,
    output::{self, Table, ago, count, left, line},
};
use clap::Subcommand;
use flotilla_proto::admin::retention::{self, GetRetention, Run, UndoRun, Undone};
use std::process::ExitCode;

#[derive(Subcommand)]
pub(crate) enum Retention {
    /// Show the retention status and list retention runs
    #[command(alias = "list", alias = "runs", after_help = "flotillactl retention status")]
    Status,
    /// Restore the tags, images and signatures deleted by a retention run
    ///
    /// Restored tags are kept until the retention rules change. Exits with 1 if some cannot be restored.
    #[command(after_help = "flotillactl retention undo 7")]
    Undo {
        /// Retention run number
        run: u64,
    },
}

pub(crate) async fn run(node: &Node, command: Retention) -> anyhow::Result<ExitCode> {
    let Retention::Undo { run } = command else {
        node.show(&node.open()?.ask(GetRetention {}).await?, status)?;
        return Ok(ExitCode::SUCCESS);
    };
    let undone = node.open()?.ask(UndoRun { run }).await?;
    node.show(&undone, |Undone { tags, untagged, goes_on, .. }| {
        line(&format!("restored {} of run {run}; they stay until the retention rules change", count(*tags, "tag")))?;
        if *untagged > 0 {
            line(&format!("restored {}; their retention period starts again", count(*untagged, "untagged image")))?;
        }
        let warning = "the rules of this run are still in force, and remove further tags: correct the policy or the \
                       document of the namespace, or as an operator run `flotillactl gc pause`, and then look at \
                       `flotillactl retention status`";
        if *goes_on { line(warning) } else { Ok(()) }
    })?;
    if undone.left == 0 {
        return Ok(ExitCode::SUCCESS);
    }
    output::complain(&format!(
        "{} could not be restored: they exist again, were deleted with their image or repository, or have left the \
         trash; `flotillactl trash REPOSITORY` shows those that are still there",
        count(undone.left, "tag")
    ));
    Ok(ExitCode::FAILURE)
}

fn status(retention::Retention { rules, waits, runs }: &retention::Retention) -> anyhow::Result<()> {
    line(&match (rules, waits) {
        (0, _) => "the policy has no retention rules".to_owned(),
        (_, Some(reason)) => reason.clone(),
        (rules, None) => format!("retention is on, with {}", count(*rules as u64, "rule")),
    })?;
    let row = |run: &Run| {
        let undo = match run.until {
            _ if run.undone => "undone".to_owned(),
            Some(until) if until.0 <= output::now() => "while garbage collection is not on".to_owned(),
            Some(until) => format!("for {}", left(until.0)),
            None => "-".to_owned(),
        };
        [
            run.run.to_string(),
            ago(run.began.0),
            run.namespace.as_ref().map_or_else(|| run.version.to_string(), |name| format!("{}+{name}", run.version)),
            run.tags.to_string(),
            run.images.to_string(),
            undo,
        ]
    };
    Table::new(["RUN", "BEGAN", "POLICY", "TAGS", "IMAGES", "UNDO"]).print(runs.iter().map(row))
}
