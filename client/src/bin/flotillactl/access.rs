//! The command `access`.

use crate::{Node, output, repository};
use clap::Subcommand;
use flotilla_proto::admin::access::{CheckAccess, Verdict};
use std::process::ExitCode;

/// Exit code if the question has no answer.
const UNDECIDED: u8 = 2;

#[derive(Subcommand)]
pub(crate) enum Access {
    /// Say if a caller has a right, and by which rule and group
    ///
    /// Exits with 0 if it has the right, 1 if not, and 2 if that cannot be said.
    #[command(after_help = "flotillactl access check ann pay/api push\n\
        flotillactl access check robot:ci-pay pay/api delete\n\
        flotillactl access check ci:job api/server push --group ci:acme/api:refs/heads/main")]
    Check {
        /// A user, `robot:NAME`, `SOURCE:NAME` for a workload, or `$anonymous`
        user: String,
        /// Name of the repository
        repository: String,
        /// The right
        #[arg(value_parser = ["pull", "push", "delete", "manage"])]
        action: String,
        /// A group that the token of the workload gives it; can be repeated
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
    },
}

pub(crate) async fn run(node: &Node, Access::Check { user, repository, action, groups }: Access) -> ExitCode {
    let check = async {
        let repository = repository::name(&repository)?.to_string();
        let what = format!("{action} in {repository}");
        let verdict = node.open()?.ask(CheckAccess { user, groups, repository, action }).await?;
        node.show(&verdict, |verdict| describe(verdict, &what))?;
        anyhow::Ok(if verdict.allowed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    };
    check.await.unwrap_or_else(|error| output::failed(&error, ExitCode::from(UNDECIDED)))
}

fn describe(verdict: &Verdict, what: &str) -> anyhow::Result<()> {
    let Verdict { allowed, user, version, number, rule, group, groups, notes } = verdict;
    let rules =
        if *version == 0 { "the node's configuration".to_owned() } else { format!("version {version} of the policy") };
    output::line(&if *allowed { format!("yes: {user} may {what}") } else { format!("no: {user} may not {what}") })?;
    output::line(&match (rule, number) {
        (Some(rule), Some(number)) => format!("by rule {number} of {rules}: {rule}"),
        (Some(entry), None) => format!("by its own list: {entry}"),
        (None, _) if user.starts_with("robot:") => "its list does not have this".to_owned(),
        (None, _) => format!("no rule of {rules} gives this"),
    })?;
    match group {
        Some(group) => output::line(&format!("as a member of {group}"))?,
        None if !allowed && !groups.is_empty() => output::line(&format!("its groups: {}", groups.join(", ")))?,
        None => {}
    }
    output::lines("note: ", notes)
}
