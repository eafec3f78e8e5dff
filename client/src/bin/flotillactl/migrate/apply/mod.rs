//! Applies the files in two steps, each after its plan: the policy, and then all that the policy must allow.
//!
//! Each change is one operation that can be repeated, so after a failure the same command completes the work.

mod namespace;
mod robots;

use super::{
    Arguments,
    folder::{self, Folder, Projects, Robot},
    is_refusal,
};
use crate::{
    Node, endpoint,
    output::{self, count},
    policy,
    repository::agrees,
};
use anyhow::{Context as _, ensure};
use flotilla_client::{
    admin,
    progress::{Done, Progress},
};
use flotilla_proto::{
    admin::{
        access::{ApplyPolicy, PlanPolicy},
        ask::GetStatus,
    },
    metadata::IMPORTED_ROBOTS_LEVEL,
};
use namespace::NamespacePlan;
use std::io::{self, IsTerminal as _};

pub(super) async fn run(node: &Node, folder: &Folder, arguments: &Arguments) -> anyhow::Result<()> {
    let Projects { harbor, projects } = folder.yaml(folder::PROJECTS)?;
    let robots: Vec<Robot> = folder.yaml(folder::ROBOTS)?;
    let is_same_harbor = endpoint::split(&harbor)?.0.host == endpoint::split(&arguments.url)?.0.host;
    ensure!(
        is_same_harbor,
        "the files in {} are for {harbor}: name that, or choose another --dir",
        arguments.dir.display()
    );

    let registry = node.open()?;
    let level = registry.ask(GetStatus::default()).await?.feature_level;
    ensure!(
        level >= IMPORTED_ROBOTS_LEVEL,
        "this needs feature level {IMPORTED_ROBOTS_LEVEL}: upgrade all nodes, then run flotillactl cluster upgrade"
    );

    // By the time of `--finish`, people work here. The files must not bring back a member or a robot that they have removed.
    let changes_access = !arguments.finish;
    if changes_access {
        apply_policy(&registry, folder, arguments).await?;
    }

    let mut namespaces = Vec::new();
    for (name, extras) in projects {
        let plan = NamespacePlan::read(&registry, folder, &name, extras, arguments.finish).await;
        let plan =
            plan.with_context(|| format!("cannot plan the namespace {name}; no namespace or robot was changed"))?;
        plan.print()?;
        namespaces.push(plan);
    }
    let robot_steps = if changes_access { robots::plan(&registry, robots).await? } else { Vec::new() };

    let removals: u64 = namespaces.iter().filter_map(NamespacePlan::removals_to_confirm).sum();
    ensure!(
        removals == 0 || arguments.remove == Some(removals),
        "no namespace or robot was changed: read what retention removes, and confirm it with --remove {removals}"
    );
    confirm("Apply these plans?", arguments)?;

    // One refusal must not hold up the other teams.
    let progress = Progress::shown();
    let mut failures = 0;
    let mut done = 0;
    let all = (namespaces.len() + robot_steps.len()) as u64;
    let mut conclude = |name: &str, result: anyhow::Result<()>| {
        done += 1;
        progress.set("applying", Done::Items(done, all, "item"));
        match result.with_context(|| format!("cannot apply {name}")) {
            Err(error) if error.downcast_ref().is_some_and(is_refusal) => {
                failures += 1;
                output::complain(&output::describe(&error));
                Ok(())
            }
            result => result.context("stopped halfway; the same command completes it"),
        }
    };
    for plan in &namespaces {
        conclude(&plan.name, plan.apply(&registry).await)?;
    }
    for step in &robot_steps {
        conclude(step.name(), step.apply(&registry).await)?;
    }
    drop(progress);

    ensure!(failures == 0, "{failures} of {all} namespaces and robots were refused, and the others are applied");
    let waiting =
        if arguments.finish { "" } else { "; retention, quotas, webhooks and descriptions wait for --finish" };
    output::line(&format!(
        "applied {} and {}{waiting}",
        count(namespaces.len() as u64, "namespace"),
        count(robot_steps.len() as u64, "robot")
    ))
}

async fn apply_policy(registry: &admin::Node, folder: &Folder, arguments: &Arguments) -> anyhow::Result<()> {
    let text = folder.text(folder::POLICY)?;
    let plan = registry.ask(PlanPolicy { text: text.clone() }).await?;
    policy::print_mistakes(&plan);
    ensure!(
        plan.mistakes.is_empty(),
        "nothing was changed: correct {0}, or keep the present policy with `flotillactl policy get > {0}`",
        folder.path(folder::POLICY).display()
    );
    // A mere change of the text would only drop the comments.
    if plan.changes.is_empty() {
        return Ok(());
    }

    output::line("== policy")?;
    policy::describe(&plan, false, "the rules of the configuration")?;
    confirm("Apply this policy? The plans of the namespaces follow.", arguments)?;
    let applied = registry.ask(ApplyPolicy { text, replaces: plan.version, removes: None }).await?;
    output::line(&format!("version {} of the policy is in force", applied.version))
}

fn confirm(question: &str, arguments: &Arguments) -> anyhow::Result<()> {
    if !arguments.yes {
        ensure!(io::stdin().is_terminal(), "add --yes to apply this plan");
        ensure!(agrees(question)?, "this plan was not applied");
    }
    Ok(())
}
