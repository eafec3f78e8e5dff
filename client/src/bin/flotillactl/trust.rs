//! The command `trust`.

mod find;

use crate::{
    Node,
    output::{self, ago, count, line, short},
};
use clap::Subcommand;
use flotilla_proto::{
    admin::requests::Inspect,
    trust::{self, Admission, System},
};
use serde::Serialize;
use std::process::ExitCode;

#[derive(Subcommand)]
pub(crate) enum Trust {
    /// Show the result of each trust rule for an image, and its vulnerabilities
    ///
    /// Exits with 1 if the image or one of its platforms is blocked.
    #[command(after_help = "flotillactl trust why prod/api:v1")]
    Why {
        /// Image, by tag or digest
        image: String,
    },
    Find(find::Arguments),
}

#[derive(Serialize)]
struct Platform {
    platform: Option<String>,
    digest: String,
    trust: Option<trust::Trust>,
}

pub(crate) async fn run(node: &Node, command: Trust) -> anyhow::Result<ExitCode> {
    match command {
        Trust::Why { image } => why(node, image).await,
        Trust::Find(arguments) => find::run(node, arguments).await.map(|()| ExitCode::SUCCESS),
    }
}

async fn why(node: &Node, image: String) -> anyhow::Result<ExitCode> {
    let asked = node.open()?;
    let (top, mut all) = (asked.ask(Inspect { image, platform: None }).await?, Vec::new());
    for listed in &top.platforms {
        let (image, platform) = (format!("{}@{}", top.repository, top.digest), Some(listed.digest.clone()));
        let trust = asked.ask(Inspect { image, platform }).await?.trust;
        all.push(Platform { platform: Some(listed.name.clone()), digest: listed.digest.clone(), trust });
    }
    if all.is_empty() {
        all.push(Platform { platform: None, digest: top.digest.clone(), trust: top.trust });
    }
    // It also covers the index itself, and platforms that are nested or not listed.
    let state = top.state.unwrap_or_default();
    node.show(&all, |all| {
        if let Some(reason) = state.reason.as_ref().filter(|_| top.platforms.len() != 1 || all[0].digest != top.digest)
        {
            line(&format!("{}: {} ({reason})", short(&top.digest), state.pull))?;
        }
        all.iter().try_for_each(describe)
    })?;
    let is_blocked = all.iter().filter_map(|platform| platform.trust.as_ref()).any(trust::Trust::is_blocked);
    Ok(if is_blocked || state.pull > Admission::Warned { ExitCode::FAILURE } else { ExitCode::SUCCESS })
}

fn describe(Platform { platform, digest, trust }: &Platform) -> anyhow::Result<()> {
    let name = format!("{} {}", short(digest), platform.as_deref().unwrap_or_default());
    let Some(trust) = trust else {
        return line(&format!("{}: no trust rule applies, and there is no scan", name.trim_end()));
    };
    line(&format!("{}: {}", name.trim_end(), if trust.is_blocked() { "blocked" } else { "can be pulled" }))?;
    for ruling in &trust.rules {
        line(&format!("  {} {}: {}", ruling.source(), ruling.outcome, ruling.reason))?;
    }
    output::lines("  the last scan has failed: ", trust.failure.as_slice())?;
    let Some(scan) = &trust.scan else { return Ok(()) };
    let counts = if scan.findings.is_empty() { "nothing reported".to_owned() } else { scan.counts.to_string() };
    line(&format!("  scanned {}, with a database made {}: {counts}", ago(scan.at.0), ago(scan.database.0)))?;
    output::lines("  findings may be missing: ", scan.system.as_ref().and_then(System::gap).as_slice())?;
    for finding in &scan.findings {
        let seen = finding.seen.map(|seen| format!("; first seen {}", ago(seen.0))).unwrap_or_default();
        line(&format!("    {finding}{seen}"))?;
    }
    output::lines("    and ", (scan.unlisted > 0).then(|| count(scan.unlisted, "more finding")).as_slice())
}
