//! The command `status`.

use crate::{
    Node,
    output::{self, count, duration, line, lines, size},
};
use clap::Args;
use flotilla_proto::admin::{
    Member, Status,
    requests::GetStatus,
    stores::{BrokenImage, ListBrokenImages},
};
use std::{process::ExitCode, time::Duration};
use tokio::time::timeout;

/// Source of the problem about missing or damaged blobs.
const DAMAGED_BLOBS: &str = "blobs";
/// Largest number of broken images that are named.
const BROKEN_IMAGES_MAX: usize = 10;
/// Longest wait for their names.
const BROKEN_IMAGES_TIMEOUT: Duration = Duration::from_secs(2);

/// Show node and cluster status
#[derive(Args)]
#[command(after_help = "flotillactl status\n\
    flotillactl status --check --data /srv/flotilla\n\
    flotillactl status --address node-1.example:5100 --ca ca.pem --cert ann.pem --key ann.key")]
pub(crate) struct Arguments {
    /// Also show a hash of the node's metadata; it is identical on all nodes at the same log index
    #[arg(long)]
    hash: bool,
    /// Exit with 1 if there is a problem
    #[arg(long)]
    check: bool,
}

pub(crate) async fn run(node: &Node, Arguments { hash, check }: Arguments) -> anyhow::Result<ExitCode> {
    let answer = node.open()?.ask(GetStatus { hash }).await?;
    let has_damage = answer.problems.iter().any(|problem| problem.source == DAMAGED_BLOBS);
    let broken =
        if has_damage && !node.json { first_broken_images(node).await.unwrap_or_default() } else { Vec::new() };

    node.show(&answer, |answer| status(answer, &broken))?;
    Ok(if check && answer.problem.is_some() { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

/// The names of some broken images. The status is still worth printing if this fails, for example without a leader.
async fn first_broken_images(node: &Node) -> anyhow::Result<Vec<String>> {
    let page = timeout(BROKEN_IMAGES_TIMEOUT, node.open()?.ask(ListBrokenImages::default())).await??;
    Ok(page.images.iter().flat_map(BrokenImage::names).take(BROKEN_IMAGES_MAX).collect())
}

/// Prints a status: first the problems, then the node, and the members as a table.
fn status(status: &Status, broken_images: &[String]) -> anyhow::Result<()> {
    for problem in &status.problems {
        line(&format!("problem: {}", problem.text))?;
        let mut facts = vec![problem.severity.as_str().to_owned(), problem.source.clone()];
        facts.extend(problem.nodes.iter().map(|id| format!("node {id}")));
        line(&format!("  {} · next: {}", facts.join(" · "), problem.next_step))?;

        if problem.source == DAMAGED_BLOBS && !broken_images.is_empty() {
            line(&format!("  broken images include: {}", broken_images.join(", ")))?;
        }
    }
    if status.problems.is_empty() && status.feature_level > 0 {
        line("healthy")?;
    }
    // The notes begin with the further problems.
    lines("note: ", status.notes.get(status.problems.len().saturating_sub(1)..).unwrap_or_default())?;
    let leader = status.leader.map_or_else(|| "unknown".to_owned(), |id| format!("node {id}"));
    let id = status.node_id.map_or_else(|| "without ID".to_owned(), |id| id.to_string());
    let cluster = status.cluster_id.as_deref().unwrap_or("none yet");
    let role = if status.role == "leader" && status.leader.is_none() { "former leader" } else { status.role.as_str() };
    line(&format!("node {id} ({}) · {role} · {}", status.name, status.readiness))?;
    line(&format!(
        "cluster {cluster} · leader {leader} · term {} · feature level {}",
        status.term, status.feature_level
    ))?;
    line(&format!(
        "log: last {} · committed {} · applied {} · purged {}",
        status.last_log, status.committed, status.applied_index, status.purged
    ))?;
    line(&format!(
        "{} · {}, {} · {} · version {}",
        count(status.repositories, "repository"),
        count(status.blobs, "blob"),
        size(status.blob_bytes),
        count(status.sessions, "open upload"),
        status.version
    ))?;
    for drill in &status.drills {
        let store = if drill.is_second_store { "second" } else { "first" };
        let result = if drill.has_passed { "passed" } else { "failed" };
        line(&format!("last drill of the {store} store: {result} at {}", flotilla_proto::time::rfc3339(drill.wall)))?;
    }
    if let Some(fleet) = &status.stateless {
        line(&format!("stateless nodes: {}", fleet.summary()))?;
        lines("  ", &fleet.outliers)?;
    }
    let me = status.members.iter().find(|member| Some(member.id) == status.node_id);
    if let Some(expiry) = me.and_then(|member| member.certificate_expiry) {
        line(&format!("certificate: {}", expires(expiry)))?;
    }
    if let Some(hash) = &status.state_hash {
        line(&format!("state at {}: sha256:{}", hash.index, hash.sha256))?;
    }
    line("")?;
    members(&status.members)
}

/// Prints the members of the cluster as a table.
pub(crate) fn members(members: &[Member]) -> anyhow::Result<()> {
    let zone_width = members.iter().filter_map(|member| Some(member.zone.as_ref()?.chars().count().max(4))).max();
    let row = |[id, role, address, answered, lag, version, level, free, zone, certificate]: [&str; 10]| {
        let node = format!("{id:>8}  {role:<9}  {address:<24}  {answered:<14}  {lag:>6}");
        let zone = zone_width.map(|width| format!("{zone:<width$}  ")).unwrap_or_default();
        line(format!("{node}  {version:<7}  {level:>5}  {free:>4}  {zone}{certificate}").trim_end())
    };
    let certificate = if members.iter().any(|member| member.certificate_expiry.is_some()) { "CERTIFICATE" } else { "" };
    row(["ID", "ROLE", "ADDRESS", "ANSWERED", "LAG", "VERSION", "LEVEL", "FREE", "ZONE", certificate])?;
    for member in members {
        let seat = if member.voter { "voter" } else { "learner" };
        let answered = match member.silent_ms {
            None => "-".to_owned(),
            Some(..2_000) => "now".to_owned(),
            Some(silent) => format!("{} ago", duration(silent)),
        };
        let lag = member.lag.map_or_else(|| "-".to_owned(), |lag| lag.to_string());
        let free = member.disk_free.zip(member.disk_size);
        let free = free.map_or_else(|| "-".to_owned(), |(free, size)| format!("{}%", free / (size / 100).max(1)));
        row([
            &member.id.to_string(),
            member.role.as_deref().unwrap_or(seat),
            &member.address,
            &answered,
            &lag,
            member.version.as_deref().unwrap_or("-"),
            &member.feature_level.map_or_else(|| "-".to_owned(), |level| level.to_string()),
            &free,
            member.zone.as_deref().unwrap_or("-"),
            &member.certificate_expiry.map(expires).unwrap_or_default(),
        ])?;
    }
    Ok(())
}

/// Formats the expiry of a certificate, which is given in Unix seconds.
fn expires(expiry: u64) -> String {
    match expiry.checked_sub(output::now() / 1_000) {
        Some(left) => format!("expires in {} days", left / 86_400),
        None => "has expired".to_owned(),
    }
}
