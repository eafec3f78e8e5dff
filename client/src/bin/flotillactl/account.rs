//! The command `account`.

use crate::{
    Node, login,
    output::{self, Table, ago, count, left},
};
use clap::Subcommand;
use flotilla_proto::{
    admin::accounts::{
        self, Accounts, BlockAccount, Details, ListAccounts, ReceivedSecret, ReleaseName, ShowAccount, UnblockAccount,
    },
    browse::with_display_name,
};
use serde_json::json;

#[derive(Subcommand)]
pub(crate) enum Account {
    /// List local users, password file users, and LDAP and OIDC users who have logged in
    #[command(alias = "ls", after_help = "flotillactl account list\nflotillactl account list ann")]
    List {
        /// List only accounts whose name or display name contains this text
        text: Option<String>,
    },
    /// Show an account's groups and login sessions, and the robot account secrets issued to the user
    #[command(after_help = "flotillactl account show ldap:ann")]
    Show {
        /// Account name or ID
        account: String,
    },
    /// Block an account on all nodes and revoke its login sessions
    ///
    /// Also lists the robot account secrets issued to the user. From now on they can only pull, and after seven days they are
    /// revoked. The webhooks that the user has added are paused.
    #[command(after_help = "flotillactl account block ldap:ann --reason HR-1234")]
    Block {
        /// Account name or ID
        account: String,
        /// Reason for the block, shown to other operators
        #[arg(long, value_name = "TEXT")]
        reason: Option<String>,
        /// Revoke the robot account secrets issued to the user immediately; jobs that use them fail until they get new secrets
        #[arg(long)]
        secrets: bool,
        /// Block the name even if it has never logged in and no identity source recognizes it
        #[arg(long)]
        force: bool,
    },
    /// Unblock an account; its revoked login sessions are not restored
    #[command(after_help = "flotillactl account unblock ldap:ann")]
    Unblock {
        /// Account name or ID
        account: String,
    },
    /// Release a username so that another account can use it
    ///
    /// A name is only released once nothing is granted to it. With `SOURCE:*`, the next account to log in with each name
    /// receives its permissions.
    #[command(after_help = "flotillactl account release ldap:ann\nflotillactl account release 'oidc:*'")]
    Release {
        /// Username, or `SOURCE:*` for all accounts from an identity source that are not blocked
        name: String,
    },
}

pub(crate) async fn run(node: &Node, command: Account) -> anyhow::Result<()> {
    let connection = node.open()?;
    match command {
        Account::List { text } => {
            let request = ListAccounts { text: text.unwrap_or_default() };
            node.show(&connection.ask(request).await?, list)
        }
        Account::Show { account } => {
            let request = ShowAccount { account };
            node.show(&connection.ask(request).await?, show)
        }
        Account::Block { account, reason, secrets, force } => {
            let request = BlockAccount { account, reason: reason.unwrap_or_default(), ends_secrets: secrets, force };
            node.show(&connection.ask(request).await?, blocked)
        }
        Account::Unblock { account } => {
            let request = UnblockAccount { account };
            node.show(&connection.ask(request).await?, |details| {
                output::line(&format!(
                    "{} is not blocked; its state is {}",
                    name(&details.account),
                    state(&details.account)
                ))
            })
        }
        Account::Release { name } => {
            let released = connection.ask(ReleaseName { name }).await?;
            node.show(&json!({ "released": released }), |_| {
                output::line(&format!("released {}", count(released, "name")))
            })
        }
    }
}

fn name(account: &accounts::Account) -> String {
    with_display_name(&account.name, account.display_name.as_deref())
}

fn state(account: &accounts::Account) -> String {
    let since = account.blocked.map(|since| format!(" {}", ago(since.0))).unwrap_or_default();
    let reason = account.reason.as_ref().map(|reason| format!(": {reason}")).unwrap_or_default();
    format!("{}{since}{reason}", account.state)
}

fn list(list: &Accounts) -> anyhow::Result<()> {
    let row = |account: &accounts::Account| {
        [name(account), account.confirmed.map_or_else(|| "-".to_owned(), |at| ago(at.0)), state(account)]
    };
    Table::new(["NAME", "CONFIRMED", "STATE"]).print(list.accounts.iter().map(row))?;
    match list.count.saturating_sub(list.accounts.len() as u64) {
        0 if list.accounts.is_empty() => output::line("there are no such accounts"),
        0 => Ok(()),
        more => output::line(&format!("and {}: add a part of the name", count(more, "further account"))),
    }
}

fn show(details: &Details) -> anyhow::Result<()> {
    let account = &details.account;
    let fields = [
        ("name:", name(account)),
        ("id:", account.id.clone().unwrap_or_default()),
        ("former names:", account.former_names.join(", ")),
        ("state:", state(account)),
        ("confirmed:", account.confirmed.map(|at| ago(at.0)).unwrap_or_default()),
        ("groups:", details.groups.join(", ")),
        ("logins:", details.logins.len().to_string()),
        ("robot secrets:", details.secrets.len().to_string()),
    ];
    for (label, value) in fields.iter().filter(|(_, value)| !value.is_empty()) {
        output::line(&format!("{label:<15} {value}"))?;
    }
    output::lines("outlasts it:    ", &details.left_behind)?;
    output::lines("note:           ", &details.notes)?;
    if !details.logins.is_empty() {
        output::line("")?;
        login::table(&details.logins)?;
    }
    secrets(&details.secrets)
}

pub(crate) fn blocked(details: &Details) -> anyhow::Result<()> {
    output::line(&format!("{} is blocked, and its logins have ended", name(&details.account)))?;
    output::lines("warning: ", &details.left_behind)?;
    output::lines("note: ", &details.notes)?;
    secrets(&details.secrets)?;
    if details.secrets.iter().any(|secret| !secret.expired) {
        output::line("")?;
        output::line(
            "The person may still know these secrets, so they can only pull from now on. Replace them with `flotillactl robot rotate`, or end them now with `flotillactl account block NAME --secrets`.",
        )?;
    }
    Ok(())
}

fn secrets(secrets: &[ReceivedSecret]) -> anyhow::Result<()> {
    let row = |secret: &ReceivedSecret| {
        let end = match secret.expires {
            _ if secret.expired => "ended".to_owned(),
            Some(end) => format!("in {}", left(end.0)),
            None => "never".to_owned(),
        };
        let which = if secret.is_former { "former" } else { "present" };
        let received = secret.received.map_or_else(|| "maybe, as its creator".to_owned(), |at| ago(at.0));
        [secret.robot.clone(), which.to_owned(), received, end, secret.allow.join(" ")]
    };
    if !secrets.is_empty() {
        output::line("")?;
    }
    Table::new(["ROBOT", "SECRET", "RECEIVED", "EXPIRES", "RIGHTS"]).print(secrets.iter().map(row))
}
