//! The command `login`.

use crate::{
    Node,
    output::{self, Table, count},
};
use clap::Subcommand;
use flotilla_proto::admin::access::{self, EndLogins, ListLogins, LoginKind, Logins};
use flotilla_proto::browse::with_display_name;

#[derive(Subcommand)]
pub(crate) enum Login {
    /// List the logins of jobs, and of users of LDAP and OpenID Connect, the newest first
    #[command(alias = "ls", after_help = "flotillactl login list\nflotillactl login list acme/api")]
    List {
        /// Only users whose name contains this text
        text: Option<String>,
    },
    /// End a login, or all logins of a user
    ///
    /// An identity token that has not expired can log in again, and so can a user whom the source still accepts. To keep a
    /// person out, use `account block`; for a job, change the policy.
    #[command(after_help = "flotillactl login end ci:repo:acme/api:ref:refs/heads/main")]
    End {
        /// The id of a login, or a user, as `list` shows them
        which: String,
    },
}

pub(crate) async fn run(node: &Node, command: Login) -> anyhow::Result<()> {
    match command {
        Login::List { text } => {
            node.show(&node.open()?.ask(ListLogins { text: text.unwrap_or_default() }).await?, list)
        }
        Login::End { which } => node.show(&node.open()?.ask(EndLogins { which }).await?, |ended| {
            output::line(&format!("ended {}", count(ended.count, "login")))
        }),
    }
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
