//! The command `user`, which manages local users.

use crate::{
    Node,
    access::read_password,
    account, endpoint, login,
    output::{self, Table, Usage, ago, count},
};
use anyhow::{Context as _, bail, ensure};
use clap::{Args, Subcommand};
use flotilla_client::{registry::Credentials, text};
use flotilla_proto::admin::{
    access::Password,
    accounts::{BlockAccount, UnblockAccount},
    users::{
        self, AddUser, ChangePassword, ImportUsers, ImportedUsers, ListUsers, PASSWORD_PATH, RemoveUser, ResetPassword,
        UserCredentials,
    },
};
use http::{Method, header};
use std::{
    io::{self, IsTerminal as _},
    path::PathBuf,
    process::ExitCode,
};

#[derive(Subcommand)]
pub(crate) enum User {
    /// Create a local user and print a temporary password, which the user must change
    #[command(after_help = "flotillactl user add ann\nflotillactl user add ann --password-stdin --permanent")]
    Add {
        /// Username, used to log in and in the policy
        name: String,
        #[command(flatten)]
        password: NewPassword,
        /// Create the user even if the name exists in the password file, LDAP or OIDC
        #[arg(long)]
        force: bool,
    },
    /// List local users
    #[command(alias = "ls", after_help = "flotillactl user list")]
    List,
    Passwd(Passwd),
    /// Reset a user's password to a temporary one, and revoke their sessions
    #[command(after_help = "flotillactl user reset ann")]
    Reset {
        /// Username
        name: String,
        #[command(flatten)]
        password: NewPassword,
    },
    /// Disable a user; this blocks their account until it is enabled again
    #[command(after_help = "flotillactl user disable ann")]
    Disable {
        /// Username
        name: String,
    },
    /// Re-enable a disabled user
    #[command(after_help = "flotillactl user enable ann")]
    Enable {
        /// Username
        name: String,
    },
    /// Remove a user and list what is still associated with them
    ///
    /// The name remains blocked, including in the password file, until you run `account release`.
    #[command(alias = "rm", after_help = "flotillactl user remove ann")]
    Remove {
        /// Username
        name: String,
        /// Revoke the robot account secrets issued to the user immediately, instead of after seven days
        #[arg(long)]
        secrets: bool,
    },
    /// Import the users in an htpasswd file as local users, keeping their passwords
    ///
    /// Existing local users are not changed, so the command is safe to repeat. Exits with 1 if a line was skipped.
    #[command(after_help = "flotillactl user import /etc/flotilla/htpasswd")]
    Import {
        /// Password file created with `htpasswd -B`
        file: PathBuf,
        /// Also import names that belong to a different user in the node's password file, LDAP or OIDC
        #[arg(long)]
        force: bool,
    },
}

#[derive(Args)]
pub(crate) struct NewPassword {
    /// Read the password from the first line of standard input, instead of generating one
    #[arg(long)]
    password_stdin: bool,
    /// Do not require a password change before first use
    #[arg(long)]
    permanent: bool,
}

/// Change your own password
#[derive(Args)]
#[command(after_help = "flotillactl user passwd registry.example.com\n\
    flotillactl user passwd -u ann --password-stdin registry.example.com")]
pub(crate) struct Passwd {
    /// Registry host or URL
    registry: Option<String>,
    /// Username; prompted for if omitted
    #[arg(long, short)]
    username: Option<String>,
    /// Read the current and new passwords from the first two lines of standard input
    #[arg(long, requires = "username")]
    password_stdin: bool,
}

pub(crate) async fn run(node: &Node, command: User) -> anyhow::Result<ExitCode> {
    match command {
        User::Add { name, password, force } => {
            let request = AddUser {
                name,
                password: password.password_stdin.then(read_password).transpose()?,
                permanent: password.permanent,
                force,
            };
            node.show(&node.open()?.ask(request).await?, print_credentials)?;
        }
        User::Reset { name, password } => {
            let request = ResetPassword {
                name,
                password: password.password_stdin.then(read_password).transpose()?,
                permanent: password.permanent,
            };
            node.show(&node.open()?.ask(request).await?, print_credentials)?;
        }
        User::List => node.show(&node.open()?.ask(ListUsers::default()).await?, |users| print_list(users))?,
        User::Passwd(arguments) => change_password(node, arguments).await?,
        User::Disable { name } => {
            let request = BlockAccount { account: name, ..Default::default() };
            node.show(&node.open()?.ask(request).await?, account::blocked)?;
        }
        User::Enable { name } => {
            let mut request = UnblockAccount::default();
            request.account.clone_from(&name);
            node.show(&node.open()?.ask(request).await?, |_| output::line(&format!("{name} is enabled")))?;
        }
        User::Remove { name, secrets } => {
            let mut request = RemoveUser::default();
            request.name.clone_from(&name);
            request.ends_secrets = secrets;
            node.show(&node.open()?.ask(request).await?, |details| {
                output::line(&format!("removed the local user {name}"))?;
                account::blocked(details)
            })?;
        }
        User::Import { file, force } => {
            let content =
                text::read(&file, text::FILE_BYTES_MAX).with_context(|| format!("cannot read {}", file.display()))?;
            let request = ImportUsers { htpasswd: Password(content), force, ..Default::default() };

            let result = node.open()?.ask(request).await?;
            node.show(&result, print_import)?;
            if !result.skipped.is_empty() {
                return Ok(ExitCode::FAILURE);
            }
        }
    }
    Ok(ExitCode::SUCCESS)
}

async fn change_password(node: &Node, Passwd { registry, username, password_stdin }: Passwd) -> anyhow::Result<()> {
    let endpoint = match registry {
        Some(registry) => endpoint::registry(&registry)?,
        None => node.registry()?.ok_or_else(|| Usage("name the registry, like registry.example.com".to_owned()))?,
    };
    ensure!(
        password_stdin || io::stdin().is_terminal(),
        Usage("without a terminal, give --username and --password-stdin".to_owned())
    );

    let mut request = ChangePassword { name: username.map_or_else(login::ask_for_name, Ok)?, ..Default::default() };
    if password_stdin {
        request.password = read_password()?;
        request.new_password = read_password().context("the new password must be on the second line")?;
    } else {
        request.password = Password(rpassword::prompt_password("Current password: ")?);
        request.new_password = Password(rpassword::prompt_password("New password: ")?);
        let repeated = rpassword::prompt_password("New password again: ")?;
        ensure!(repeated == request.new_password.0, "the two new passwords differ");
    }

    let registry = endpoint.logged_in(&Credentials::Anonymous).await?;
    let body = bytes::Bytes::from(serde_json::to_vec(&request)?);
    let answer = registry.raw(Method::POST, PASSWORD_PATH, &[(header::CONTENT_TYPE, "application/json")], body).await?;
    if !answer.status.is_success() {
        let reason = answer.oci_errors().pop().map_or_else(|| answer.status.to_string(), |error| error.message);
        bail!("the password was not changed: {reason}");
    }
    node.show(&serde_json::json!({ "changed": request.name }), |_| {
        output::line(&format!("the password is changed; log in again with `docker login {}`", endpoint.host))
    })
}

fn print_credentials(UserCredentials { user, password, warning }: &UserCredentials) -> anyhow::Result<()> {
    output::line(&format!("user:      {}", user.name))?;
    if let Some(password) = password {
        output::line(&format!("password:  {}", password.0))?;
        output::line("Pass it on now: it is not shown again.")?;
    }
    if user.must_change_password {
        output::line(
            "The user must replace this password: by signing in to the web UI, or with `flotillactl user passwd`.",
        )?;
    }
    if user.disabled {
        output::line("The user is disabled: run `flotillactl user enable` to let them log in.")?;
    }
    output::lines("warning: ", warning.as_slice())
}

fn print_list(users: &[users::User]) -> anyhow::Result<()> {
    if users.is_empty() {
        return output::line("there are no local users");
    }
    let row = |user: &users::User| {
        let state = match (user.disabled, user.must_change_password) {
            (true, _) => "disabled",
            (false, true) => "initial password",
            (false, false) => "active",
        };
        let changed = user.password_changed.map_or_else(|| "imported".to_owned(), |time| ago(time.0));
        [user.name.clone(), state.to_owned(), ago(user.created.0), changed]
    };
    Table::new(["NAME", "STATE", "CREATED", "PASSWORD SET"]).print(users.iter().map(row))
}

fn print_import(result: &ImportedUsers) -> anyhow::Result<()> {
    output::lines("skipped: ", &result.skipped)?;
    let imported = count(result.imported.len() as u64, "user");
    output::line(&format!("imported {imported}; {} existed already", result.existing.len()))
}
