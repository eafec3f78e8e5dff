//! Applies the files in two steps, each after its plan: the policy, and then all that the policy must allow.
//!
//! Each change is one operation that can be repeated, so after a failure the same command completes the work.

mod namespace;
mod robots;
mod users;

use super::{
    Arguments, NESTED_GROUPS, counts_nested_groups,
    folder::{self, Folder, Projects, Robot},
    is_refusal,
};
use crate::{
    Node, endpoint,
    output::{self, count},
    policy,
    repository::agrees,
};
use anyhow::{anyhow, ensure};
use flotilla_client::{
    admin,
    progress::{Done, Progress},
};
use flotilla_proto::admin::access::{ApplyPolicy, PlanPolicy};
use namespace::NamespacePlan;
use std::{
    collections::BTreeSet,
    io::{self, IsTerminal as _},
};
use users::UserPlan;

/// The namespaces, robots and users that were left out.
#[derive(Default)]
struct Refusals {
    names: BTreeSet<String>,
}

impl Refusals {
    /// Prints the problem of one item. Fails if the registry itself does not work, because then the others would fail, too.
    fn note(&mut self, name: &str, error: anyhow::Error) -> anyhow::Result<()> {
        let error = error.context(format!("cannot apply {name}"));
        if error.downcast_ref().is_some_and(|error| !is_refusal(error)) {
            return Err(error.context("stopped halfway; the same command completes it"));
        }

        output::complain(&output::describe(&error));
        self.names.insert(name.to_owned());
        Ok(())
    }
}

/// The users and robots that this command imports, by their names in a policy. They come last, because without the policy they might
/// be allowed to do everything. So the plans of the policy and of the namespaces must be told about them.
#[derive(Default)]
struct NewAccounts(Vec<String>);

impl NewAccounts {
    fn of(users: &UserPlan, robot_steps: &[robots::Step]) -> Self {
        let imports = robot_steps.iter().filter(|step| matches!(step, robots::Step::Import(_)));
        let robots = imports.map(|step| format!("robot:{}", step.name()));
        Self(users.accepted.iter().cloned().chain(robots).collect())
    }

    /// Keeps a request small: there may be thousands of accounts, and as many documents.
    fn named_in(&self, document: &str) -> Vec<String> {
        self.0.iter().filter(|name| document.contains(name.as_str())).cloned().collect()
    }
}

pub(super) async fn run(node: &Node, folder: &Folder, arguments: &Arguments) -> anyhow::Result<()> {
    let Projects { harbor, refuse_nested_groups, unreadable, projects, .. } = folder.yaml(folder::PROJECTS)?;
    let robots: Vec<Robot> = folder.yaml(folder::ROBOTS)?;
    let is_same_harbor = endpoint::split(&harbor)?.0.host == endpoint::split(&arguments.url)?.0.host;
    ensure!(
        is_same_harbor,
        "the files in {} are for {harbor}: name that, or choose another --dir",
        arguments.dir.display()
    );

    let registry = node.open()?;

    // A problem with one project or robot must not hold up the other teams.
    let mut refusals = Refusals::default();
    for name in &unreadable {
        refusals
            .note(name, anyhow!("it could not be read from Harbor, so it keeps its settings here; translate again"))?;
    }

    let mut robot_steps = Vec::new();
    let mut users = UserPlan::default();
    let mut new_accounts = NewAccounts::default();
    // By the time of `--finish`, people work here. The files must not bring back a member or a robot that they have removed.
    if !arguments.finish {
        let must_be_flat = refuse_nested_groups && !arguments.nested_groups;
        ensure!(
            !(must_be_flat && counts_nested_groups(&registry).await?),
            "nothing was changed, because {NESTED_GROUPS}"
        );

        users = UserPlan::read(&registry, folder.users()?).await?;
        users.print()?;
        robot_steps = robots::plan(&registry, robots, &mut refusals).await?;
        new_accounts = NewAccounts::of(&users, &robot_steps);
        apply_policy(&registry, folder, &new_accounts, arguments).await?;
    }

    let mut namespaces = Vec::new();
    for (name, extras) in projects {
        match NamespacePlan::read(&registry, folder, &name, extras, &new_accounts, arguments.finish).await {
            Ok(plan) => {
                plan.print()?;
                namespaces.push(plan);
            }
            Err(error) => refusals.note(&name, error)?,
        }
    }

    let removals: u64 = namespaces.iter().filter_map(NamespacePlan::removals_to_confirm).sum();
    ensure!(
        removals == 0 || arguments.remove == Some(removals),
        "no namespace or robot was changed: read what retention removes, and confirm it with --remove {removals}"
    );
    confirm("Apply these plans?", arguments)?;

    let progress = Progress::shown();
    let mut done = 0;
    let all = (namespaces.len() + robot_steps.len()) as u64;
    let mut conclude = |name: &str, result: anyhow::Result<()>| {
        done += 1;
        progress.set("applying", Done::Items(done, all, "item"));
        result.or_else(|error| refusals.note(name, error))
    };
    for plan in &namespaces {
        conclude(&plan.name, plan.apply(&registry).await)?;
    }
    for step in &robot_steps {
        conclude(step.name(), step.apply(&registry).await)?;
    }
    drop(progress);
    users.apply(&registry, &mut refusals).await?;

    ensure!(refusals.names.is_empty(), "all is applied except {}", Vec::from_iter(refusals.names).join(", "));
    let waiting =
        if arguments.finish { "" } else { "; retention, quotas, webhooks and descriptions wait for --finish" };
    output::line(&format!(
        "applied {} and {}{waiting}",
        count(namespaces.len() as u64, "namespace"),
        count(robot_steps.len() as u64, "robot")
    ))
}

async fn apply_policy(
    registry: &admin::Node,
    folder: &Folder,
    new_accounts: &NewAccounts,
    arguments: &Arguments,
) -> anyhow::Result<()> {
    let text = folder.text(folder::POLICY)?;
    let plan = registry.ask(PlanPolicy { text: text.clone(), new_accounts: new_accounts.named_in(&text) }).await?;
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
