//! The command `migrate harbor`.
//!
//! `draft` turns the settings of a Harbor into the files of a `folder`, which an operator can edit. `apply` reads only these
//! files. `verify` ignores them, and compares the two registries. A replication rule copies the images.

mod apply;
mod draft;
mod folder;
mod secrets;
mod verify;

use crate::{Node, endpoint, output::Usage};
use anyhow::{Context as _, bail, ensure};
use clap::{Args, Subcommand};
use flotilla_client::{
    admin,
    harbor::{
        Api,
        settings::Settings,
        translate::{Naming, UserField},
    },
    progress::{Done, Progress},
    registry::Credentials,
    text,
};
use folder::Folder;
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::{path::PathBuf, process::ExitCode};

/// Number of projects or repositories that are read at once.
const PARALLEL: usize = 4;
/// The group of the policy that has Harbor's system administrators.
const ADMINS_GROUP: &str = "harbor-admins";
/// The owner of a project without admins. A namespace needs one, and no source of users has this name.
const NOBODY: &str = "harbor-migration:nobody";

#[derive(Subcommand)]
pub(crate) enum Migrate {
    /// Translate the settings of a Harbor into files, apply them, and verify the move
    ///
    /// Without --apply or --verify, it writes the files and a report; an earlier folder is kept under another name. It only reads
    /// from Harbor. --verify exits with 1 if there is a difference.
    #[command(after_help = "flotillactl migrate harbor https://harbor.example.com --secrets robots.csv\n\
        flotillactl migrate harbor https://harbor.example.com --apply\n\
        flotillactl migrate harbor https://harbor.example.com --verify\n\
        flotillactl migrate harbor https://harbor.example.com --apply --finish")]
    Harbor(Arguments),
}

#[derive(Args)]
pub(crate) struct Arguments {
    /// Address of Harbor
    url: String,
    /// Folder of the files
    #[arg(long, value_name = "DIR", default_value = "harbor-migration")]
    dir: PathBuf,
    /// Account at Harbor; by default, that of `docker login`
    #[arg(long, value_name = "NAME", requires = "password_file")]
    username: Option<String>,
    /// File with its password
    #[arg(long, value_name = "FILE", requires = "username")]
    password_file: Option<PathBuf>,
    /// CSV export of Harbor's table `robot`, so that the robots keep their secrets
    #[arg(long, value_name = "FILE", conflicts_with = "verify")]
    secrets: Option<PathBuf>,
    /// The `name` of auth.ldap or auth.oidc here, if it is not the default
    #[arg(long, value_name = "NAME")]
    source: Option<String>,
    /// The field of Harbor's users that equals auth.oidc.userclaim here; without it, only groups are moved
    #[arg(long, value_name = "FIELD")]
    oidc_users: Option<UserField>,
    /// Show the plans for the files, and apply them; if there are no files yet, write them first
    #[arg(long)]
    apply: bool,
    /// Apply only retention, quotas, webhooks and descriptions, which would disturb the copy of the images
    #[arg(long, requires = "apply")]
    finish: bool,
    /// Do not ask
    #[arg(long, requires = "apply")]
    yes: bool,
    /// The number that the plan has printed, to confirm what retention removes
    #[arg(long, value_name = "NUMBER", requires = "finish")]
    remove: Option<u64>,
    /// Compare all tags and rights with those at Harbor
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
        return verify::run(node, &read_harbor(&arguments).await?, &naming).await;
    }
    ensure!(!(arguments.apply && node.json), Usage("--apply prints plans for people, and no JSON".to_owned()));

    let folder = Folder::at(&arguments.dir)?;
    if arguments.apply && folder.has_files() {
        let changes_files = arguments.secrets.is_some() || naming.source.is_some() || naming.oidc_users.is_some();
        let advice = "leave out --secrets, --source and --oidc-users, or leave out --apply to write them anew";
        ensure!(
            !changes_files,
            Usage(format!("--apply takes the files in {} as they are: {advice}", arguments.dir.display()))
        );
    } else {
        let secrets = arguments.secrets.as_deref().map(secrets::read).transpose()?.unwrap_or_default();
        draft::write(node, &read_harbor(&arguments).await?, &naming, &secrets, &folder).await?;
    }

    if arguments.apply {
        apply::run(node, &folder, &arguments).await?;
    }
    Ok(ExitCode::SUCCESS)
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
    ensure!(
        api.sees_all_projects().await.map_err(explain)?,
        "{username} may not see all projects: use an administrator, or a system robot with the permission to list projects"
    );
    let mut settings = api.settings().await.map_err(explain)?;
    for project in &settings.projects {
        folder::check_namespace(&project.name)?;
    }

    let read = settings.projects.iter().map(async |project| api.details(project).await.map_err(explain));
    let all_details = with_progress("reading Harbor", "project", read.collect()).await?;
    for (project, details) in settings.projects.iter_mut().zip(all_details) {
        project.details = details;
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

/// True if this registry works and accepts the caller, but has said no to one request.
fn is_refusal(error: &admin::Error) -> bool {
    matches!(error, admin::Error::Refused { status: 400 | 404 | 409, .. })
}
