//! The commands `login` and `logout`.

use crate::{
    Node,
    access::read_password,
    endpoint,
    output::{self, Table, Usage, count},
};
use anyhow::{Context as _, ensure};
use clap::{Args, Subcommand};
use flotilla_client::{admin, registry::Credentials};
use flotilla_proto::admin::access::{self, EndLogins, GetCaller, ListLogins, LoginKind, Logins};
use flotilla_proto::browse::with_display_name;
use http::Method;
use std::io::{self, IsTerminal as _, Write as _};

/// Log in to a registry, or list and revoke the login sessions of users and CI jobs
///
/// Credentials are saved in Docker's credential store, so both tools share them. With OIDC, get your password from
/// Logins in the web UI.
#[derive(Args)]
#[command(
    arg_required_else_help = true,
    after_help = "flotillactl login registry.example.com\nflotillactl login -u ci --password-stdin registry.example.com"
)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    pub(crate) command: Option<Login>,
    /// Registry host or URL
    registry: Option<String>,
    /// Username; prompted for if omitted
    #[arg(long, short)]
    username: Option<String>,
    /// Read the password from standard input
    #[arg(long, requires = "username")]
    password_stdin: bool,
}

/// Remove the stored credentials for a registry from this machine
#[derive(Args)]
#[command(after_help = "flotillactl logout registry.example.com")]
pub(crate) struct Logout {
    /// Registry host or URL
    registry: String,
}

#[derive(Subcommand)]
pub(crate) enum Login {
    /// List the login sessions of CI jobs and of LDAP and OIDC users, newest first
    #[command(alias = "ls", after_help = "flotillactl login list\nflotillactl login list acme/api")]
    List {
        /// List only users whose name contains this text
        text: Option<String>,
    },
    /// Revoke a login session, or all sessions of a user
    ///
    /// An unexpired identity token can be used to log in again, and so can a user whom the identity provider still
    /// accepts. To lock out a user, use `account block`; to lock out a job, change the policy.
    #[command(after_help = "flotillactl login end ci:repo:acme/api:ref:refs/heads/main")]
    End {
        /// Session ID or username, as shown by `login list`
        which: String,
    },
}

pub(crate) async fn run(node: &Node, arguments: Arguments) -> anyhow::Result<()> {
    let Some(command) = arguments.command else { return log_in(node, arguments).await };
    match command {
        Login::List { text } => {
            node.show(&node.open()?.ask(ListLogins { text: text.unwrap_or_default() }).await?, list)
        }
        Login::End { which } => node.show(&node.open()?.ask(EndLogins { which }).await?, |ended| {
            output::line(&format!("ended {}", count(ended.count, "login")))
        }),
    }
}

async fn log_in(node: &Node, Arguments { registry, username, password_stdin, .. }: Arguments) -> anyhow::Result<()> {
    let endpoint = match registry {
        Some(registry) => endpoint::registry(&registry)?,
        None => node.registry()?.ok_or_else(|| Usage("name the registry, like registry.example.com".to_owned()))?,
    };
    ensure!(
        password_stdin || io::stdin().is_terminal(),
        Usage("without a terminal, give --username and --password-stdin".to_owned())
    );
    let username = username.map_or_else(ask_for_name, Ok)?;
    let password = if password_stdin { read_password()?.0 } else { rpassword::prompt_password("Password: ")? };

    let typed = Credentials::Password { username: username.clone(), password };
    let registry = endpoint.logged_in(&typed).await?;
    let user =
        admin::Node::Api(admin::Api::new(registry.clone())).ask(GetCaller {}).await.map_err(|error| match error {
            admin::Error::Refused { status: 401, text, .. } => anyhow::anyhow!(text),
            error => error.into(),
        })?;
    // The password of a directory is not stored: the registry gives a login for it.
    let answer = registry.raw(Method::GET, "/v2/token?offline_token=true", &[], ()).await?;
    ensure!(answer.status.is_success() || answer.status == 404, "the registry gives no login now ({})", answer.status);
    let answer: serde_json::Value = serde_json::from_slice(&answer.body).unwrap_or_default();
    let kept = answer["refresh_token"]
        .as_str()
        .map_or(typed, |login| Credentials::Password { username, password: login.to_owned() });
    let place = kept.store_for(&endpoint.host).await.context("cannot store the login")?;
    node.show(&serde_json::json!({ "user": user }), |_| {
        output::line(&format!("logged in as {user}; the login is in {place}"))
    })
}

pub(crate) fn ask_for_name() -> io::Result<String> {
    write!(io::stderr(), "User: ")?;
    Ok(io::stdin().lines().next().transpose()?.unwrap_or_default().trim().to_owned())
}

pub(crate) async fn log_out(Logout { registry }: Logout) -> anyhow::Result<()> {
    let host = endpoint::registry(&registry)?.host;
    let place = Credentials::Anonymous.store_for(&host).await.context("cannot remove the login")?;
    output::line(&format!("{place} has no login for {host} any more"))
}

pub(crate) fn table(logins: &[access::Login]) -> anyhow::Result<()> {
    let row = |login: &access::Login| {
        [
            login.id.clone(),
            output::ago(login.began.0),
            format!("in {}", output::left(login.expires.0)),
            with_display_name(&login.user, login.display_name.as_deref()),
            login.groups.join(" "),
            login
                .refused
                .clone()
                .unwrap_or_else(|| if login.kind == LoginKind::Page { "web page" } else { "" }.to_owned()),
        ]
    };
    Table::new(["ID", "BEGAN", "EXPIRES", "USER", "GROUPS", "NOTE"]).print(logins.iter().map(row))
}

fn list(Logins { logins, count: all }: &Logins) -> anyhow::Result<()> {
    table(logins)?;
    match all.saturating_sub(logins.len() as u64) {
        0 if logins.is_empty() => output::line("there are no logins"),
        0 => Ok(()),
        more => output::line(&format!("and {}: name a part of the user", count(more, "older login"))),
    }
}
