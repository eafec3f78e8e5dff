//! The command `replication`.

use crate::{
    Node,
    output::{self, ago, line},
};
use clap::Subcommand;
use flotilla_proto::admin::replication::{
    self, ConfirmSite, GetReplication, ListDifferences, Order, PlanTakeover, SiteOrder, SteerReplication, SteerSite,
    TAKEOVER_MS,
};
use std::{process::ExitCode, time::Duration};
use tokio::time::{Instant, sleep};

const POLL: Duration = Duration::from_millis(200);
/// Time after the end of a request for the home in which the answer may still arrive.
const LAST_ANSWER: Duration = Duration::from_secs(10);

#[derive(Subcommand)]
pub(crate) enum Replication {
    /// Show each replication rule's lag, and the items that are failing or need attention
    ///
    /// Exits with 1 if there are any such items.
    #[command(alias = "list", after_help = "flotillactl replication status")]
    Status {
        /// List all failing, held and reported items, instead of ten of each kind
        #[arg(long)]
        all: bool,
    },
    /// Show what a replication rule would copy now, and how many bytes, without copying anything
    #[command(after_help = "flotillactl replication plan vendor\nflotillactl replication plan --file replication.yml")]
    Plan(crate::replication_plan::Plan),
    /// Fail over or fail back: make this site the home (primary) site for a rule's repositories
    ///
    /// The current home site rejects pushes until this site has caught up, and then becomes the standby site. If
    /// retention on this site would delete content that the home site keeps, it is paused until you run `gc resume`.
    #[command(after_help = "flotillactl replication takeover west --dry-run\nflotillactl replication takeover west\n\
        flotillactl replication takeover west --force")]
    Takeover {
        /// Replication rule name
        rule: String,
        /// Do not wait for the home site; use this if it is lost. Its most recent pushes may be missing on this site
        #[arg(long)]
        force: bool,
        /// Show what retention would delete if this site became the home site, without failing over
        #[arg(long)]
        dry_run: bool,
    },
    /// Confirm a site pairing created by an earlier release with an account that has no permission to pair sites
    #[command(after_help = "flotillactl replication confirm west")]
    Confirm {
        /// Replication rule name
        rule: String,
    },
    /// Remove the pairing with another site after its rule was deleted; only this site's retention rules then apply
    #[command(after_help = "flotillactl replication forget west")]
    Forget {
        /// Replication rule name
        rule: String,
        /// Also if this site has taken over; the other site becomes the home again if its rule returns
        #[arg(long)]
        force: bool,
    },
    /// Pause a replication rule; changes are queued until you resume it
    #[command(after_help = "flotillactl replication pause west")]
    Pause {
        /// Replication rule name [default: all rules]
        rule: Option<String>,
    },
    /// Resume a paused replication rule
    #[command(after_help = "flotillactl replication resume west")]
    Resume {
        /// Replication rule name [default: all rules]
        rule: Option<String>,
    },
    /// Compare the source and destination now, and retry failed items
    #[command(after_help = "flotillactl replication run west\nflotillactl replication run west --overwrite")]
    Run {
        /// Replication rule name [default: all rules]
        rule: Option<String>,
        /// Resolve held items in favor of the source. For a mirror, also re-fetch content deleted by retention
        #[arg(long, requires = "rule")]
        overwrite: bool,
        /// Perform the deletions that are currently on hold
        #[arg(long, requires = "rule")]
        delete: bool,
    },
}

pub(crate) async fn run(node: &Node, command: Replication) -> anyhow::Result<ExitCode> {
    let (rule, order, effect) = match command {
        Replication::Plan(arguments) => {
            return crate::replication_plan::run(node, arguments).await.map(|()| ExitCode::SUCCESS);
        }
        Replication::Takeover { rule, dry_run: true, .. } => {
            let plan = node.open()?.ask(PlanTakeover { rule }).await?;
            let nothing = || "retention would remove nothing that the home keeps".to_owned();
            node.show(&plan, |plan| line(&takeover_warning(plan).unwrap_or_else(nothing)))?;
            return Ok(ExitCode::SUCCESS);
        }
        Replication::Takeover { rule, force, .. } => return take_over(node, rule, force).await,
        Replication::Confirm { rule } => {
            let site = node.open()?.ask(ConfirmSite { rule }).await?;
            node.show(&site, |site| line(&format!("{} is confirmed", site.id)))?;
            return Ok(ExitCode::SUCCESS);
        }
        Replication::Forget { rule, force } => {
            let order = if force { SiteOrder::Discard } else { SiteOrder::Forget };
            let site = node.open()?.ask(SteerSite { rule, order }).await?;
            node.show(&site, |site| line(&format!("{} is forgotten; it returns if its rule still runs", site.id)))?;
            return Ok(ExitCode::SUCCESS);
        }
        Replication::Status { all: lists_all } => {
            let admin = node.open()?;
            let mut all = admin.ask(GetReplication {}).await?;
            if lists_all {
                for rule in &mut all.rules {
                    rule.items = admin.ask(ListDifferences { rule: rule.name.clone() }).await?;
                }
            }
            node.show(&all, status)?;
            return Ok(
                if all.rules.iter().all(|rule| rule.problem.is_none())
                    && all.sites.iter().all(|site| site.problem.is_none())
                {
                    ExitCode::SUCCESS
                } else {
                    ExitCode::FAILURE
                },
            );
        }
        Replication::Pause { rule } => (rule, Order::Pause, "is paused"),
        Replication::Resume { rule } => (rule, Order::Resume, "goes on"),
        Replication::Run { rule, overwrite, delete } => {
            (rule, Order::Run { overwrite, delete }, "compares now; see flotillactl replication status")
        }
    };
    let steered = node.open()?.ask(SteerReplication { rule, order }).await?;
    node.show(&steered, |all| all.rules.iter().try_for_each(|rule| line(&format!("{} {effect}", rule.name))))?;
    Ok(ExitCode::SUCCESS)
}

fn takeover_warning(plan: &replication::TakeoverPlan) -> Option<String> {
    let removals = plan.removals()?;
    Some(format!(
        "after the takeover, {removals}. So it is paused then: read flotillactl policy plan, and run flotillactl gc resume"
    ))
}

async fn take_over(node: &Node, rule: String, force: bool) -> anyhow::Result<ExitCode> {
    let admin = node.open()?;

    // The server pauses retention by itself, so a takeover need not fail for want of this plan.
    let plan = admin.ask(PlanTakeover { rule: rule.clone() }).await.unwrap_or_default();
    if let Some(warning) = takeover_warning(&plan) {
        output::complain(&warning);
    }

    let mut site =
        admin.ask(SteerSite { rule, order: if force { SiteOrder::Force } else { SiteOrder::TakeOver } }).await?;
    let end = Instant::now() + Duration::from_millis(TAKEOVER_MS) + LAST_ANSWER;
    if site.role != "home" {
        output::complain("waiting for the home to hand over; if it is lost, use --force");
    }
    let mut has_named_obstacle = false;
    while site.role != "home" {
        anyhow::ensure!(
            Instant::now() < end,
            "the home has not handed over: see flotillactl replication status at the site that has the rule. If the home is lost, add --force"
        );
        sleep(POLL).await;
        let all = admin.ask(GetReplication {}).await?;
        site = all.sites.into_iter().find(|known| known.id == site.id).unwrap_or(site);

        // Only the site that has the rule knows this.
        let obstacle = all.rules.into_iter().find(|rule| rule.name == site.id).and_then(|rule| rule.problem);
        if let Some(obstacle) = obstacle.filter(|_| !has_named_obstacle) {
            output::complain(&format!("the move waits for the rule: {obstacle}"));
            has_named_obstacle = true;
        }
    }
    node.show(&site, |site| line(&format!("this site is the home of {}: push here", site.repositories.join(", "))))?;
    Ok(ExitCode::SUCCESS)
}

fn status(all: &replication::Replication) -> anyhow::Result<()> {
    if all.rules.is_empty() && all.sites.is_empty() {
        return line("no replication rule runs here: see replication.rules, and flotillactl status");
    }
    for rule in &all.rules {
        line(&format!("{}, {} {}: {}", rule.name, rule.direction, rule.url, rule.state()))?;
        let compared = rule
            .compared
            .map_or_else(|| "not compared yet".to_owned(), |at| format!("the last comparison began {}", ago(at.0)));
        line(&format!("  {compared}; lag {} s", rule.lag_seconds))?;
        output::lines("  problem: ", rule.problem.as_slice())?;
        for item in &rule.items {
            line(&format!("  {:<8}  {}: {}", item.state, item.name, item.reason))?;
        }
    }
    for site in &all.sites {
        let heard = site
            .heard
            .map(|heard| format!("; the other site has the rule, and its last recorded visit was {}", ago(heard.0)));
        line(&format!(
            "{}, role of this site for {}: {}{}",
            site.id,
            site.repositories.join(", "),
            if site.ended { "none" } else { &site.role },
            heard.unwrap_or_default()
        ))?;
        output::lines("  paired by ", site.account.as_slice())?;
        output::lines("  problem: ", site.problem.as_slice())?;
    }
    Ok(())
}
