//! The command `policy`.

use crate::{
    Node,
    output::{self, count},
};
use anyhow::Context as _;
use clap::Subcommand;
use flotilla_client::text;
use flotilla_proto::admin::access::{ApplyPolicy, GetPolicy, POLICY_BYTES_MAX, Plan, PlanPolicy, ValidationError};
use flotilla_proto::admin::namespaces::of_document;
use flotilla_proto::admin::retention::{Removal, Removals};
use flotilla_proto::trust::Blocks;
use std::{
    io::{self, Write as _},
    path::{Path, PathBuf},
    process::ExitCode,
};

#[derive(Subcommand)]
pub(crate) enum Policy {
    /// Print the policy, or the rules from the node's configuration if no policy has been applied
    #[command(after_help = "flotillactl policy get > policy.yml")]
    Get,
    /// Preview the effect of a policy file
    ///
    /// Lists the tags that its retention rules would delete now and later, with their last pull times, and the images
    /// that its trust rules would block. Exits with 1 if the file cannot be applied.
    #[command(after_help = "flotillactl policy plan policy.yml")]
    Plan {
        /// Policy file (YAML), or `-` for standard input
        file: PathBuf,
    },
    /// Apply a policy file to the whole cluster
    ///
    /// If the file has a `version` field that does not match the current version, it is rejected. After the first
    /// `apply`, `access.rules` in the configuration is ignored.
    #[command(after_help = "flotillactl policy apply policy.yml")]
    Apply {
        /// Policy file (YAML), or `-` for standard input
        file: PathBuf,
        /// Confirm the retention deletions by passing the number printed by `plan`
        #[arg(long, value_name = "NUMBER")]
        remove: Option<u64>,
    },
}

pub(crate) async fn run(node: &Node, command: Policy) -> anyhow::Result<ExitCode> {
    let (file, applies, removes) = match command {
        Policy::Get => {
            // As it is: YAML has no control characters but tabs and line breaks.
            node.show(&node.open()?.ask(GetPolicy {}).await?, |policy| output::raw(&policy.text))?;
            return Ok(ExitCode::SUCCESS);
        }
        Policy::Plan { file } => (file, false, None),
        Policy::Apply { file, remove } => (file, true, remove),
    };
    let (text, asked) = (read(&file)?, node.open()?);
    let mut plan = asked.ask(PlanPolicy { text: text.clone(), ..Default::default() }).await?;
    if applies && plan.is_new {
        let applied = asked.ask(ApplyPolicy { text, replaces: plan.version, removes }).await?;
        plan = Plan { blocks: plan.blocks, warnings: plan.warnings, ..applied };
    }
    conclude(node, &plan, &file, applies, "the rules of the configuration")
}

/// Prints a plan and its mistakes. `first` is what the first version replaces.
pub(crate) fn conclude(node: &Node, plan: &Plan, file: &Path, applies: bool, first: &str) -> anyhow::Result<ExitCode> {
    node.show(plan, |plan| describe(plan, applies, first))?;
    if plan.mistakes.is_empty() {
        return Ok(ExitCode::SUCCESS);
    }
    print_mistakes(plan);
    output::complain(&format!(
        "{} in {}; nothing was changed",
        count(plan.mistakes.len() as u64, "mistake"),
        file.display()
    ));
    Ok(ExitCode::FAILURE)
}

pub(crate) fn print_mistakes(plan: &Plan) {
    for ValidationError { place, problem, fix } in &plan.mistakes {
        let _ = writeln!(
            io::stderr(),
            "{}: {}\n    fix: {}",
            text::visible(place),
            text::visible(problem),
            text::visible(fix)
        );
    }
}

pub(crate) fn read(file: &Path) -> anyhow::Result<String> {
    let limit = POLICY_BYTES_MAX as u64;
    let content = if file == "-" { text::read_stdin(limit) } else { text::read(file, limit) };
    content.with_context(|| format!("cannot read {}", file.display()))
}

pub(crate) fn describe(
    Plan { version, is_new, changes, warnings, mistakes, removals, blocks }: &Plan,
    applies: bool,
    first: &str,
) -> anyhow::Result<()> {
    output::lines("", changes)?;
    if let Some(removals) = removals {
        describe_removals(removals, applies, *is_new)?;
    }
    if let Some(Blocks { count: images, listed, is_complete }) = blocks {
        output::lines("block ", if applies { &[] } else { listed })?;
        let (verb, least) =
            (if applies { "blocks" } else { "would block" }, if *is_complete { "" } else { "at least " });
        output::line(&format!("trust {verb} {least}{} that could be pulled so far", count(*images, "image")))?;
    }
    output::lines("warning: ", warnings)?;
    let changes = count(changes.len() as u64, "change");
    match (is_new, applies) {
        _ if !mistakes.is_empty() => Ok(()),
        (false, _) => output::line(&format!("no changes: version {version} stays in force")),
        (true, false) if *version == 0 => output::line(&format!("{changes}; this would replace {first}")),
        (true, false) => output::line(&format!("{changes}; this would replace version {version}")),
        (true, true) => output::line(&format!("{changes}; version {version} is in force")),
    }
}

/// Prints a list of the plan, of which there are `all` items.
fn list_removals(verb: &str, listed: &[Removal], all: u64) -> anyhow::Result<()> {
    for Removal { repository, tag, digest, rule, namespace, pulled, at, kept } in listed {
        let image = match tag.is_empty() {
            true => format!("{repository}@{}  untagged", output::short(digest)),
            false => format!("{repository}:{tag}  {}", output::short(digest)),
        };
        let at = at.map(|at| format!(", in {}", output::left(at.0))).unwrap_or_default();
        let pulled = pulled.map(|at| format!(", last pulled {}", output::ago(at.0))).unwrap_or_default();
        let kept = kept.as_ref().map(|reason| format!("; {reason}")).unwrap_or_default();
        let document = of_document(namespace.as_deref());
        output::line(&format!("{verb} {image}  by retention rule {rule}{document}{at}{pulled}{kept}"))?;
    }
    match all.saturating_sub(listed.len() as u64) {
        0 => Ok(()),
        hidden => output::line(&format!("{verb} {hidden} more")),
    }
}

pub(crate) fn describe_removals(removals: &Removals, applies: bool, is_new: bool) -> anyhow::Result<()> {
    let Removals { tags, later, untagged, recently_pulled, .. } = *removals;
    if !applies {
        list_removals("keep", &removals.listed_running, 0)?;
        list_removals("later", &removals.listed_later, later)?;
        list_removals("remove", &removals.listed, tags)?;
        list_removals("remove", &removals.listed_untagged, untagged)?;
    }
    output::line(&format!(
        "retention {} {tags} of {}{} now, with {}; {later} more are removed later, unless they are pushed again, or kept by a pull or a report",
        if applies { "removes" } else { "would remove" },
        count(removals.all_tags, "tag"),
        if untagged > 0 { format!(" and {}", count(untagged, "untagged image")) } else { String::new() },
        output::size(removals.bytes)
    ))?;
    if recently_pulled > 0 {
        output::line(&format!(
            "warning: {recently_pulled} of those that are removed now were pulled within two days, and may be in use"
        ))?;
    }
    output::lines("warning: this empties the repository ", &removals.emptied)?;
    output::lines("warning: without new pushes, this later empties the repository ", &removals.emptied_later)?;
    match removals.number {
        _ if applies || !is_new => Ok(()),
        _ if removals.needs_number => {
            let risk = if removals.now() * 10 > removals.all_tags {
                "is more than a tenth of all tags"
            } else {
                "needs a confirmation"
            };
            output::line(&format!("that {risk}: apply it with --remove {}", removals.number.unwrap_or(removals.now())))
        }
        Some(number) => output::line(&format!(
            "to confirm the later removals, apply it with --remove {number}; otherwise gc.breaker counts it"
        )),
        None => Ok(()),
    }
}
