//! The command `trust`.

use crate::{
    Node,
    output::{self, ago, count, line, short},
};
use clap::Subcommand;
use flotilla_proto::{
    admin::ask::{FindAffected, Inspect},
    trust::{self, Admission, Affected, Case, System},
};
use serde::Serialize;
use std::process::ExitCode;

#[derive(Subcommand)]
pub(crate) enum Trust {
    /// Show what each trust rule says about an image, and its findings
    ///
    /// Exits with 1 if the image, or one of its platforms, is blocked.
    #[command(after_help = "flotillactl trust why prod/api:v1")]
    Why {
        /// The image, by tag or digest
        image: String,
    },
    /// List the images whose last scan has a finding; running ones come first
    #[command(after_help = "flotillactl trust find CVE-2024-3094\nflotillactl trust find openssl")]
    Find {
        /// Id of the finding, or the name of a package
        finding: String,
    },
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
        Trust::Find { finding } => find(node, finding).await.map(|()| ExitCode::SUCCESS),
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

async fn find(node: &Node, finding: String) -> anyhow::Result<()> {
    let (asked, mut all) = (node.open()?, Affected { next: Some(String::new()), ..Affected::default() });
    while let Some(cursor) = all.next.take() {
        let Affected { images, uncertain, unscanned, next } =
            asked.ask(FindAffected { finding: finding.trim().to_owned(), cursor }).await?;
        all.images.extend(images);
        all.uncertain += uncertain;
        all.unscanned += unscanned;
        all.next = next;
    }
    node.show(&all, |all| {
        for Case { holder, finding, state } in &all.images {
            let tag = holder.image.tag.as_ref().or(holder.index.as_ref().and_then(|index| index.tag.as_ref()));
            let tag = tag.map(|tag| format!(":{tag}")).unwrap_or_default();
            let runs = state.as_ref().filter(|state| !state.runs.is_empty());
            let runs = runs.map(|state| format!("; runs in {}", state.runs.join(", "))).unwrap_or_default();
            line(&format!("{}{tag}@{}  {finding}{runs}", holder.repository, holder.image.digest))?;
        }
        line(&format!("{} with {finding}", count(all.images.len() as u64, "image")))?;
        output::lines("not scanned: ", (all.unscanned > 0).then(|| count(all.unscanned, "image")).as_slice())?;
        let others = (all.uncertain > 0).then(|| count(all.uncertain, "other image"));
        output::lines("it may also be among the unlisted findings of ", others.as_slice())
    })
}
