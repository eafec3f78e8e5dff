//! The command `migrate harbor`.
//!
//! `draft` turns the settings of a Harbor into the files of a `folder`, which an operator can edit; `accounts` does that for
//! robots and users, with the hashes from `secrets`. `apply` reads only these
//! files. `verify` ignores them, and compares the two registries. A replication rule copies the images.

mod accounts;
mod apply;
mod draft;
mod folder;
mod protections;
mod secrets;
mod verify;

use crate::{
    Node, endpoint,
    output::{self, Usage},
};
use anyhow::{Context as _, bail, ensure};
use clap::{Args, Subcommand};
use flotilla_client::{
    admin,
    harbor::{
        Api,
        settings::{Project, Settings},
        translate::{Naming, UserField},
    },
    progress::{Done, Progress},
    registry::Credentials,
    text,
};
use flotilla_proto::admin::accounts::ListAccess;
use folder::Folder;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use secrets::Secrets;
use std::{path::PathBuf, process::ExitCode};

/// Number of projects or repositories that are read at once.
const PARALLEL: usize = 4;
/// The group of the policy that has Harbor's system administrators.
const ADMINS_GROUP: &str = "harbor-admins";
/// The owner of a project without admins. A namespace needs one, and no source of users has this name.
const NOBODY: &str = "harbor-migration:nobody";

/// A name that no repository, user or group has, for questions about rights.
const PROBE: &str = "harbor-migration-probe";
const NESTED_GROUPS: &str = "members of nested LDAP groups get rights here that Harbor does not give them, even those of an admin: \
    set `auth.ldap.nested: false` on all nodes, or accept that with --nested-groups";

#[derive(Subcommand)]
pub(crate) enum Migrate {
    /// Convert Harbor's settings to Flotilla files, apply them, and verify the migration
    ///
    /// Without --apply or --verify, writes the files and a report; an existing directory is kept under a different
    /// name. Harbor is never modified. With --verify, exits with 1 if there are differences.
    #[command(
        after_help = "flotillactl migrate harbor https://harbor.example.com --secrets robots.csv --users users.csv\n\
        flotillactl migrate harbor https://harbor.example.com --apply\n\
        flotillactl migrate harbor https://harbor.example.com --verify\n\
        flotillactl migrate harbor https://harbor.example.com --apply --finish"
    )]
    Harbor(Arguments),
}

#[derive(Args)]
pub(crate) struct Arguments {
    /// Harbor URL
    url: String,
    /// Directory for the migration files
    #[arg(long, value_name = "DIR", default_value = "harbor-migration")]
    dir: PathBuf,
    /// Harbor username [default: the one stored by `docker login`]
    #[arg(long, value_name = "NAME", requires = "password_file")]
    username: Option<String>,
    /// File containing the Harbor password
    #[arg(long, value_name = "FILE", requires = "username")]
    password_file: Option<PathBuf>,
    /// CSV export of Harbor's `robot` table, to preserve robot account secrets
    #[arg(long, value_name = "FILE", conflicts_with = "verify")]
    secrets: Option<PathBuf>,
    /// CSV export of Harbor's `harbor_user` table, to preserve the passwords of local users
    #[arg(long, value_name = "FILE", conflicts_with = "verify")]
    users: Option<PathBuf>,
    /// Accept that members of nested LDAP groups may gain permissions that they do not have in Harbor
    #[arg(long)]
    nested_groups: bool,
    /// The `name` of auth.ldap or auth.oidc in Flotilla, if it is not the default
    #[arg(long, value_name = "NAME")]
    source: Option<String>,
    /// Harbor user field that matches auth.oidc.userclaim; if omitted, only groups are migrated
    #[arg(long, value_name = "FIELD")]
    oidc_users: Option<UserField>,
    /// Show the plan for each file and apply it; the files are generated first if they do not exist
    #[arg(long)]
    apply: bool,
    /// Apply only retention, quotas, webhooks and descriptions, which would interfere with copying the images
    #[arg(long, requires = "apply")]
    finish: bool,
    /// Skip the confirmation prompt
    #[arg(long, requires = "apply")]
    yes: bool,
    /// Confirm the retention deletions by passing the number printed by the plan
    #[arg(long, value_name = "NUMBER", requires = "finish")]
    remove: Option<u64>,
    /// Compare all tags and permissions with Harbor
    #[arg(long, conflicts_with = "apply")]
    verify: bool,
}

/// A Harbor whose settings have been read.
struct Harbor {
    api: Api,
    url: String,
    username: String,
    settings: Settings,
}

pub(crate) async fn run(node: &Node, Migrate::Harbor(arguments): Migrate) -> anyhow::Result<ExitCode> {
    let naming = Naming { source: arguments.source.clone(), oidc_users: arguments.oidc_users };
    if arguments.verify {
        return verify::run(node, &read_harbor(&arguments).await?, &naming, arguments.nested_groups).await;
    }
    ensure!(!(arguments.apply && node.json), Usage("--apply prints plans for people, and no JSON".to_owned()));

    let folder = Folder::at(&arguments.dir)?;
    let mut is_complete = true;
    if arguments.apply && folder.has_files() {
        let changes_files = arguments.secrets.is_some()
            || arguments.users.is_some()
            || naming.source.is_some()
            || naming.oidc_users.is_some();
        let advice = "leave out --secrets, --users, --source and --oidc-users, or leave out --apply to write them anew";
        ensure!(
            !changes_files,
            Usage(format!("--apply takes the files in {} as they are: {advice}", arguments.dir.display()))
        );
    } else {
        let secrets = Secrets::read(arguments.secrets.as_deref(), arguments.users.as_deref())?;
        let harbor = read_harbor(&arguments).await?;
        draft::write(node, &harbor, &naming, &secrets, &folder, arguments.nested_groups).await?;
        is_complete = harbor.settings.unreadable_projects.is_empty();
    }

    if arguments.apply {
        apply::run(node, &folder, &arguments).await?;
    }
    Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

async fn read_harbor(arguments: &Arguments) -> anyhow::Result<Harbor> {
    // A path is dropped, so the address of Harbor's web page works, too.
    let endpoint = endpoint::split(&arguments.url)?.0;
    let host = &endpoint.host;
    let credentials = credentials(arguments, host).await?;
    let Credentials::Password { username, .. } = credentials.clone() else {
        bail!("there is no login for {host}: run `docker login {host}`, or add --username and --password-file");
    };
    let (registry, lacks_tls) = endpoint.connect(credentials).await?;
    let url = format!("{}://{host}", if lacks_tls { "http" } else { "https" });
    let api = Api::new(registry.with_password().await?, host);

    let explain = |error: flotilla_client::Error| {
        let context = match error.status().map(u16::from) {
            Some(401) => format!("Harbor does not accept the login of {username}; its API takes no CLI secret"),
            Some(403) => format!("{username} lacks a permission that docs/migrate-from-harbor.md lists"),
            _ => format!("cannot read the API of Harbor 2 at {url}"),
        };
        anyhow::Error::new(error).context(context)
    };
    let mut settings = api.settings().await.map_err(explain)?;
    if let Some(hidden) = settings.hidden_project() {
        bail!(
            "{username} does not see the project {hidden:?}: use an administrator, or a system robot with the permission to list projects"
        );
    }

    let read_details = async |project: &Project| {
        folder::check_namespace(&project.name)?;
        api.details(project).await.map_err(explain)
    };
    let jobs = settings.projects.iter().map(async |project| Ok(read_details(project).await));
    let mut all_details = with_progress("reading Harbor", "project", jobs.collect()).await?;
    // Then the fault is not that of a project.
    if all_details.iter().all(Result::is_err) {
        all_details.pop().transpose()?;
    }

    for (project, details) in std::mem::take(&mut settings.projects).into_iter().zip(all_details) {
        match details {
            Ok(details) => settings.projects.push(Project { details, ..project }),
            Err(error) => _ = settings.unreadable_projects.insert(project.name, output::describe(&error)),
        }
    }
    Ok(Harbor { api, url, username, settings })
}

async fn credentials(arguments: &Arguments, host: &str) -> anyhow::Result<Credentials> {
    let Some(file) = &arguments.password_file else {
        return Credentials::stored_for(host).await.context("cannot read the stored logins");
    };
    let content = text::read(file, text::FILE_BYTES_MAX).with_context(|| format!("cannot read {}", file.display()))?;
    let password = content.trim_end_matches('\n').to_owned();
    Ok(Credentials::Password { username: arguments.username.clone().unwrap_or_default(), password })
}

/// Runs a few jobs at a time, and returns their results in the order of the jobs.
async fn with_progress<T>(
    step: &'static str,
    noun: &'static str,
    jobs: Vec<impl Future<Output = anyhow::Result<T>>>,
) -> anyhow::Result<Vec<T>> {
    let progress = Progress::shown();
    let all = jobs.len() as u64;
    let mut running = stream::iter(jobs).buffered(PARALLEL);

    let mut results = Vec::new();
    while let Some(result) = running.try_next().await? {
        results.push(result);
        progress.set(step, Done::Items(results.len() as u64, all, noun));
    }
    Ok(results)
}

/// True if the node gives the rights of an LDAP group to the members of the groups within it. Harbor reads only `memberOf`.
async fn counts_nested_groups(registry: &admin::Node) -> anyhow::Result<bool> {
    let mut request = ListAccess::default();
    PROBE.clone_into(&mut request.repository);
    Ok(registry.ask(request).await?.nested_groups)
}

/// True if this registry works and accepts the caller, but has said no to one request.
fn is_refusal(error: &admin::Error) -> bool {
    matches!(error, admin::Error::Refused { status: 400 | 404..=428, .. })
}
