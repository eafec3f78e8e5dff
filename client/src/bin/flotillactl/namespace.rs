//! The command `namespace`.

use crate::{Node, output, ownership, policy};
use clap::Subcommand;
use flotilla_proto::admin::{
    access::Plan,
    namespaces::{ApplyNamespace, Entry, GetActivity, GetNamespace, ListNamespaces, PlanNamespace, Settings},
};
use flotilla_proto::{refuse, time};
use std::{path::PathBuf, process::ExitCode};

/// What the first document of a namespace replaces.
const NO_DOCUMENT: &str = "the empty document";

#[derive(Subcommand)]
pub(crate) enum Namespace {
    /// List the namespaces that you own
    #[command(alias = "ls", after_help = "flotillactl namespace list")]
    List,
    /// Show a namespace's owners, size and quota
    ///
    /// Exits with 1 if the namespace does not exist.
    #[command(after_help = "flotillactl namespace show pay")]
    Show {
        /// Namespace name
        namespace: String,
    },
    /// Print a namespace's settings as YAML
    #[command(after_help = "flotillactl namespace get pay > pay.yml")]
    Get {
        /// Namespace name
        namespace: String,
    },
    /// Preview what a settings file would change, delete and block in a namespace
    ///
    /// Exits with 1 if the file cannot be applied.
    #[command(after_help = "flotillactl namespace plan pay pay.yml")]
    Plan {
        /// Namespace name
        namespace: String,
        /// Namespace settings file (YAML), or `-` for standard input
        file: PathBuf,
    },
    /// Replace a namespace's settings with the contents of a file
    ///
    /// If the file has a `version` field that does not match the current version, it is rejected. Use
    /// `flotillactl retention undo` to restore what its retention rules delete.
    #[command(after_help = "flotillactl namespace apply pay pay.yml")]
    Apply {
        /// Namespace name
        namespace: String,
        /// Namespace settings file (YAML), or `-` for standard input
        file: PathBuf,
        /// Confirm the retention deletions by passing the number printed by `plan`
        #[arg(long, value_name = "NUMBER")]
        remove: Option<u64>,
    },
    /// Show a namespace's activity log, newest first
    #[command(after_help = "flotillactl namespace activity pay")]
    Activity {
        /// Namespace name
        namespace: String,
    },
    #[command(flatten)]
    Ownership(ownership::Ownership),
}

pub(crate) async fn run(node: &Node, command: Namespace) -> anyhow::Result<ExitCode> {
    let asked = node.open()?;
    match command {
        Namespace::List => node.show(&asked.ask(ListNamespaces {}).await?, |names| match names.is_empty() {
            true => output::line("you own no namespace"),
            false => output::lines("", names),
        })?,
        Namespace::Ownership(command) => ownership::run(node, command).await?,
        Namespace::Show { namespace } => {
            let settings = asked.ask(GetNamespace { namespace: namespace.clone() }).await?;
            if settings.exists == Some(false) {
                refuse!(
                    NotFound,
                    "there is no namespace {namespace}: it has no settings, repositories, robots or webhooks"
                );
            }
            node.show(&settings, summarize)?
        }
        Namespace::Get { namespace } => {
            node.show(&asked.ask(GetNamespace { namespace }).await?, |settings| output::raw(&settings.text))?
        }
        Namespace::Plan { namespace, file } => {
            let plan = asked.ask(PlanNamespace { namespace, text: policy::read(&file)?, ..Default::default() }).await?;
            return policy::conclude(node, &plan, &file, false, NO_DOCUMENT);
        }
        Namespace::Apply { namespace, file, remove } => {
            let text = policy::read(&file)?;
            let mut plan = asked
                .ask(PlanNamespace { namespace: namespace.clone(), text: text.clone(), ..Default::default() })
                .await?;
            if plan.is_new {
                let applied =
                    asked.ask(ApplyNamespace { namespace, text, replaces: plan.version, removes: remove }).await?;
                plan = Plan { blocks: plan.blocks, warnings: plan.warnings, ..applied };
            }
            return policy::conclude(node, &plan, &file, true, NO_DOCUMENT);
        }
        Namespace::Activity { namespace } => {
            let mut entries = Vec::new();
            let mut cursor = Some(u64::MAX);
            while cursor.is_some() {
                let page =
                    asked.ask(GetActivity { namespace: namespace.clone(), cursor, ..Default::default() }).await?;
                entries.extend(page.entries);
                cursor = page.next;
            }
            node.show(&entries, |entries| entries.iter().try_for_each(describe))?;
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn summarize(settings: &Settings) -> anyhow::Result<()> {
    let owners = if settings.owners.is_empty() { "none".to_owned() } else { settings.owners.join(", ") };
    output::line(&format!("owners: {owners}"))?;
    output::line(&format!("used:   {}", output::size(settings.used)))?;
    output::line(&format!("quota:  {}", settings.quota.map_or_else(|| "none".to_owned(), output::size)))?;
    output::lines("managed in: ", settings.managed_in.as_slice())?;
    output::lines("warning: ", settings.suspension.as_slice())
}

fn describe(entry: &Entry) -> anyhow::Result<()> {
    let mut lines = entry.text.lines();
    output::line(&format!("{}  {} {}", time::rfc3339(entry.at.0), entry.by, lines.next().unwrap_or_default()))?;
    lines.try_for_each(|line| output::line(&format!("    {line}")))
}
