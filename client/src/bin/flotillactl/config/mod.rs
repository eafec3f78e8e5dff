//! The command `config`, which keeps the policy, teams, robots, upstreams and replication rules in a directory of files.

mod secret_files;

use crate::{
    Node,
    output::{self, count},
    policy,
};
use anyhow::{Context as _, anyhow, ensure};
use clap::{Args, Subcommand};
use flotilla_client::{admin, config_files::read_directory, text::visible};
use flotilla_proto::{
    admin::{
        access::Password,
        configuration::{ApplyConfiguration, ConfigurationPlan, ExportConfiguration, PlanConfiguration},
    },
    refuse,
};
use secret_files::SecretFiles;
use serde_json::json;
use std::{
    collections::BTreeMap,
    fs,
    io::{self, Write as _},
    path::{Component, Path, PathBuf},
    process::ExitCode,
};

/// Exit code of `plan --exit-code` if the registry differs from the files.
const DRIFT: u8 = 3;

#[derive(Subcommand)]
pub(crate) enum Config {
    /// Write the policy, teams, robot accounts, upstreams and replication rules to a directory, without secrets
    #[command(after_help = "flotillactl config export registry/")]
    Export {
        /// Target directory; it must not contain YAML files yet
        directory: PathBuf,
    },
    /// Show how the registry differs from a directory, including what exists only in the registry
    ///
    /// Exits with 1 if the files cannot be applied. To check them without a registry, run `flotilla config check DIRECTORY`.
    #[command(after_help = "flotillactl config plan registry/ --exit-code")]
    Plan {
        #[command(flatten)]
        input: Input,
        /// Exit with 3 if there is any difference
        #[arg(long)]
        exit_code: bool,
    },
    /// Make the registry match a directory; all changes take effect at once, or none does
    #[command(after_help = "flotillactl config apply registry/ --robot-secrets new-secrets/\n\
        flotillactl config apply registry/ --prune --plan 5f1c0b9a7e3d2c48")]
    Apply(Apply),
}

#[derive(Args)]
pub(crate) struct Input {
    /// Directory with policy.yml and teams/
    directory: PathBuf,
    /// YAML file that maps the names of secrets to webhook URLs and passwords, or `-` for standard input
    #[arg(long, value_name = "FILE")]
    secrets: Option<PathBuf>,
    /// Remove the team settings, robot accounts, webhooks, upstreams and replication rules that no file has; images stay
    #[arg(long)]
    prune: bool,
}

#[derive(Args)]
pub(crate) struct Apply {
    #[command(flatten)]
    input: Input,
    /// Fail unless the changes are exactly those of the plan with this ID
    #[arg(long, value_name = "ID")]
    plan: Option<String>,
    /// Directory that receives one file with the secret of each new robot account
    #[arg(long, value_name = "DIR")]
    robot_secrets: Option<PathBuf>,
    /// Confirm the retention deletions by passing the number printed by `plan`
    #[arg(long, value_name = "NUMBER")]
    remove: Option<u64>,
    /// Where the web UI sends owners to change their settings, such as the repository's URL; '' removes the notice
    #[arg(long, default_value = "Git", value_name = "TEXT")]
    source: String,
}

pub(crate) async fn run(node: &Node, command: Config) -> anyhow::Result<ExitCode> {
    match command {
        Config::Export { directory } => export(node, &directory).await?,
        Config::Apply(arguments) => apply(node, arguments).await?,
        Config::Plan { input, exit_code } => {
            let plan = node.open()?.ask(input.read()?).await?;
            node.show(&plan, |plan| describe(plan, false))?;
            ensure_valid(node, &plan, &input.directory)?;
            if exit_code && plan.has_drift() {
                return Ok(DRIFT.into());
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

impl Input {
    fn read(&self) -> anyhow::Result<PlanConfiguration> {
        let secrets = self.secrets.as_deref().map(read_secrets).transpose()?.unwrap_or_default();
        let files = read_directory(&self.directory)?;
        Ok(PlanConfiguration { files, secrets, prune: self.prune })
    }
}

pub(crate) fn read_secrets(file: &Path) -> anyhow::Result<BTreeMap<String, Password>> {
    // The parser's message could quote a secret.
    let secrets: Option<_> = serde_yaml_ng::from_str(&policy::read(file)?).map_err(|error| {
        let line = error.location().map_or(1, |location| location.line());
        anyhow!("{}:{line}: expected lines like `webhooks/pay/deploy/url: \"https://…\"`", file.display())
    })?;
    Ok(secrets.unwrap_or_default())
}

async fn export(node: &Node, directory: &Path) -> anyhow::Result<()> {
    if directory.exists() && !read_directory(directory)?.is_empty() {
        refuse!(
            AlreadyExists,
            "{} has YAML files already: delete them, or choose another directory",
            directory.display()
        );
    }

    let files = node.open()?.ask(ExportConfiguration {}).await?;
    for (name, text) in &files {
        let path = path_within(directory, name)?;
        let write = || fs::create_dir_all(path.parent().unwrap_or(directory)).and_then(|()| fs::write(&path, text));
        write().with_context(|| format!("cannot write {}", path.display()))?;
    }
    node.show(&json!({ "files": Vec::from_iter(files.keys()) }), |_| {
        output::line(&format!("wrote {} to {}", count(files.len() as u64, "file"), directory.display()))
    })
}

/// The path for a name that the registry has sent.
fn path_within(directory: &Path, name: &str) -> anyhow::Result<PathBuf> {
    let stays_inside = Path::new(name).components().all(|part| matches!(part, Component::Normal(_)));
    ensure!(stays_inside && !name.is_empty(), "the registry has sent the invalid file name {name:?}");
    Ok(directory.join(name))
}

async fn apply(node: &Node, arguments: Apply) -> anyhow::Result<()> {
    let Apply { input, plan: reviewed_id, robot_secrets, remove, source } = arguments;
    let (connection, request) = (node.open()?, input.read()?);
    let plan = connection.ask(request.clone()).await?;
    if !node.json {
        node.show(&plan, |plan| describe(plan, true))?;
    }
    ensure_valid(node, &plan, &input.directory)?;

    let secret_files = robot_secrets.map(SecretFiles::new);
    match &secret_files {
        Some(files) => files.reserve(&plan.new_robots)?,
        None if plan.new_robots.is_empty() => {}
        None => refuse!(
            Invalid,
            "nothing was changed: new robots need --robot-secrets DIR, where their secrets are written"
        ),
    }

    let PlanConfiguration { files, secrets, prune } = request;
    let id = reviewed_id.unwrap_or_else(|| plan.id.clone());
    let applied = connection.ask(ApplyConfiguration { files, secrets, prune, plan: id, removes: remove, source }).await;
    if let (Err(admin::Error::Refused { status: 400..500, .. }), Some(files)) = (&applied, &secret_files) {
        files.release(&plan.new_robots)?;
    }
    let applied = applied?;
    let written = match secret_files {
        Some(files) => files.deliver(&connection, applied.robot_secrets).await?,
        None => BTreeMap::new(),
    };

    let result = json!({ "plan": plan, "robot_secrets": written, "warning": applied.warning });
    node.show(&result, |_| {
        for (robot, file) in &written {
            output::line(&format!("the secret of {robot} is in {}", file.display()))?;
        }
        output::lines("warning: ", applied.warning.as_slice())?;
        output::line(&format!("applied {}", count(change_count(&plan), "change")))
    })
}

fn change_count(plan: &ConfigurationPlan) -> u64 {
    plan.changes.values().map(|lines| lines.len() as u64).sum()
}

/// Fails if the plan has mistakes. With `--json`, the error names the first one; otherwise all are printed before it.
fn ensure_valid(node: &Node, plan: &ConfigurationPlan, directory: &Path) -> anyhow::Result<()> {
    let Some(first) = plan.mistakes.first() else { return Ok(()) };
    let mistakes = count(plan.mistakes.len() as u64, "mistake");
    if node.json {
        refuse!(Invalid, "nothing was changed because of {mistakes}, such as {first}");
    }
    for mistake in &plan.mistakes {
        let _ = writeln!(io::stderr(), "{}", visible(&directory.join(mistake.to_string()).to_string_lossy()));
    }
    refuse!(Invalid, "{mistakes} in {}; nothing was changed", directory.display())
}

fn describe(plan: &ConfigurationPlan, applies: bool) -> anyhow::Result<()> {
    if !plan.mistakes.is_empty() {
        return Ok(());
    }
    for (file, lines) in &plan.changes {
        output::line(file)?;
        output::lines("  ", lines)?;
    }
    for (file, items) in &plan.only_in_registry {
        output::lines(&format!("only in the registry, not in {file}: "), items)?;
    }
    if let Some(removals) = &plan.removals {
        policy::describe_removals(removals, false, true)?;
    }
    output::lines("warning: ", &plan.warnings)?;
    output::lines("`apply` needs this in --secrets: ", &plan.missing_secrets)?;
    if !plan.only_in_registry.is_empty() {
        output::line("what is only in the registry stays, unless you add --prune")?;
    }
    match change_count(plan) {
        _ if applies => Ok(()),
        0 => output::line(&format!("no changes; plan {}", plan.id)),
        changes => output::line(&format!("{}; plan {}", count(changes, "change"), plan.id)),
    }
}
