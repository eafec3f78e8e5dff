//! The command `namespace`.

use crate::{Node, output, ownership, policy};
use clap::Subcommand;
use flotilla_proto::admin::{
    access::Plan,
    namespaces::{ApplyNamespace, Entry, GetActivity, GetNamespace, ListNamespaces, PlanNamespace, Settings},
};
use flotilla_proto::time;
use std::{path::PathBuf, process::ExitCode};

/// What the first document of a namespace replaces.
const NO_DOCUMENT: &str = "the empty document";

#[derive(Subcommand)]
pub(crate) enum Namespace {
    /// List the namespaces that you own
    #[command(alias = "ls", after_help = "flotillactl namespace list")]
    List,
    /// Show the owners, the size and the quota of a namespace
    #[command(after_help = "flotillactl namespace show pay")]
    Show {
        /// Name of the namespace
        namespace: String,
    },
    /// Print the settings of a namespace as YAML
    #[command(after_help = "flotillactl namespace get pay > pay.yml")]
    Get {
        /// Name of the namespace
        namespace: String,
    },
    /// Show what a file would change, remove and block in a namespace
    ///
    /// Exits with 1 if the file cannot be applied.
    #[command(after_help = "flotillactl namespace plan pay pay.yml")]
    Plan {
        /// Name of the namespace
        namespace: String,
        /// Its settings as YAML; `-` for standard input
        file: PathBuf,
    },
    /// Replace the settings of a namespace with those of a file
    ///
    /// If the file has a line `version`, it is refused when another version is in force. `flotillactl retention undo` brings back what
    /// its rules have removed.
    #[command(after_help = "flotillactl namespace apply pay pay.yml")]
    Apply {
        /// Name of the namespace
        namespace: String,
        /// Its settings as YAML; `-` for standard input
        file: PathBuf,
        /// The number that `plan` has printed, to confirm what retention removes
        #[arg(long, value_name = "NUMBER")]
        remove: Option<u64>,
    },
    /// Show who did what in a namespace, newest first
    #[command(after_help = "flotillactl namespace activity pay")]
    Activity {
        /// Name of the namespace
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
        Namespace::Show { namespace } => node.show(&asked.ask(GetNamespace { namespace }).await?, summarize)?,
        Namespace::Get { namespace } => {
            node.show(&asked.ask(GetNamespace { namespace }).await?, |settings| output::raw(&settings.text))?
        }
        Namespace::Plan { namespace, file } => {
            let plan = asked.ask(PlanNamespace { namespace, text: policy::read(&file)? }).await?;
            return policy::conclude(node, &plan, &file, false, NO_DOCUMENT);
        }
        Namespace::Apply { namespace, file, remove } => {
            let text = policy::read(&file)?;
            let mut plan = asked.ask(PlanNamespace { namespace: namespace.clone(), text: text.clone() }).await?;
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
                let page = asked.ask(GetActivity { namespace: namespace.clone(), cursor }).await?;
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
    output::lines("warning: ", settings.suspension.as_slice())
}

fn describe(entry: &Entry) -> anyhow::Result<()> {
    let mut lines = entry.text.lines();
    output::line(&format!("{}  {} {}", time::rfc3339(entry.at.0), entry.by, lines.next().unwrap_or_default()))?;
    lines.try_for_each(|line| output::line(&format!("    {line}")))
}
