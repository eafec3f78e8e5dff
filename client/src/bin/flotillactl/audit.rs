//! The command `audit`, for the files of the audit log.

mod check;

use crate::{
    Node, output,
    verify::{DIFFERS, UNDONE},
};
use anyhow::{Context, ensure};
use check::{Checker, Log, Report};
use clap::Subcommand;
use flotilla_proto::admin::requests::GetAuditMarks;
use std::{
    fs::File,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
};

#[derive(Subcommand)]
pub(crate) enum Audit {
    /// Check the audit log for modified, removed, inserted or reordered lines
    ///
    /// Exits with 0 if the log is intact, 1 if it is not, and 2 if the verification could not be completed.
    #[command(after_help = "flotillactl audit verify /var/log/flotilla/audit.log*")]
    Verify {
        /// All audit log files in any order, including rotated files (.gz requires gzip)
        #[arg(required = true, value_name = "FILE")]
        files: Vec<PathBuf>,
        /// Report a problem unless each log starts at or before this line number
        #[arg(long, value_name = "NUMBER")]
        from: Option<u64>,
        /// Check only the internal consistency of the files; do not compare them with the latest lines known to the
        /// cluster
        #[arg(long)]
        offline: bool,
    },
}

pub(crate) async fn run(node: &Node, Audit::Verify { files, from, offline }: Audit) -> ExitCode {
    let report = verify(&files, from, offline, node).await;
    let shown = report.and_then(|report| node.show(&report, print).map(|()| report));
    match shown {
        Ok(report) if report.problems().next().is_some() => ExitCode::from(DIFFERS),
        Ok(report) if offline || report.is_confirmed() => ExitCode::SUCCESS,
        Ok(_) => ExitCode::from(UNDONE),
        Err(error) => output::failed(&error, ExitCode::from(UNDONE)),
    }
}

async fn verify(files: &[PathBuf], from: Option<u64>, offline: bool, node: &Node) -> anyhow::Result<Report> {
    // First, because the log continues while it is read.
    let marks = match offline {
        true => Vec::new(),
        false => {
            let marks = node.open()?.ask(GetAuditMarks {}).await;
            marks.context("cannot get the last known lines from a node (to do without, use --offline)")?
        }
    };
    let mut checker = Checker::new(marks);
    for file in files {
        let name = file.display().to_string();
        read(file, |lines| checker.read(&name, lines)).context(name.clone())?;
    }
    Ok(checker.report(from.unwrap_or(u64::MAX)))
}

/// Reads a file, or the content of a compressed one.
fn read(file: &Path, check: impl FnOnce(&mut dyn BufRead) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let open = File::open(file)?;
    if file.extension().is_none_or(|extension| extension != "gz") {
        return check(&mut BufReader::new(open));
    }
    let mut gzip = Command::new("gzip").arg("-dc").stdin(open).stdout(Stdio::piped()).spawn().context("gzip")?;
    let result = gzip.stdout.take().map_or(Ok(()), |text| check(&mut BufReader::new(text)));
    let status = gzip.wait().context("gzip")?;
    result?;
    ensure!(status.success(), "gzip failed: the file is damaged");
    Ok(())
}

fn print(report: &Report) -> anyhow::Result<()> {
    for log in &report.logs {
        print_log(log)?;
    }
    for problem in &report.problems {
        output::line(&format!("problem: {problem}"))?;
    }
    match report.problems().count() {
        0 if report.is_confirmed() => output::line("the files are unchanged"),
        0 => output::line("the lines fit together, but the cluster has not confirmed each log"),
        count => output::line(&output::count(count as u64, "problem")),
    }
}

fn print_log(Log { id, first, last, mark, crashes, lost, problems }: &Log) -> anyhow::Result<()> {
    let node = mark.as_ref().map(|mark| format!(" of node {}", mark.node)).unwrap_or_default();
    output::line(&format!("log {id}{node}: lines {first} to {last}"))?;
    match mark {
        Some(mark) => output::line(&format!("  the cluster knows line {} ({})", mark.number, mark.time))?,
        None => output::line("  not compared with the cluster: lines may be missing at the end")?,
    }
    if *crashes > 0 {
        let times = output::count(*crashes, "time");
        output::line(&format!("  the node was killed {times}: its last lines before that may be missing"))?;
    }
    if *lost > 0 {
        output::line(&format!("  the node could not write {}", output::count(*lost, "line")))?;
    }
    problems.iter().try_for_each(|problem| output::line(&format!("  problem: {problem}")))
}
