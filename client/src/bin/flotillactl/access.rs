//! The command `access`.

use crate::{
    Node,
    output::{self, Table},
    repository,
};
use anyhow::ensure;
use clap::Subcommand;
use flotilla_client::text;
use flotilla_proto::admin::access::{CheckAccess, Password, TestAccess, Trial, Verdict};
use flotilla_proto::{
    admin::accounts::{AccessEntry, AccessList, ListAccess},
    admin::namespaces::of_document,
    admin::own_access::{GetOwnAccess, OwnAccess, OwnRights},
    browse::with_display_name,
};
use std::{
    collections::BTreeMap,
    io::{self, BufRead as _, Read as _},
    process::ExitCode,
};

/// Exit code if the question has no answer.
pub(crate) const UNDECIDED: u8 = 2;
/// Longest line with a password in bytes.
const LINE_BYTES_MAX: u64 = 4_096;

#[derive(Subcommand)]
pub(crate) enum Access {
    /// Check whether a user has a permission, and show the rule and group that grant it
    ///
    /// Exits with 0 if the action is allowed, 1 if it is denied, and 2 if the check could not be completed.
    #[command(after_help = "flotillactl access check ann pay/api push\n\
        flotillactl access check robot:ci-pay pay/api delete\n\
        flotillactl access check ci:job api/server push --group ci:acme/api:refs/heads/main")]
    Check {
        /// Username, `robot:NAME`, `SOURCE:NAME` (such as `ldap:ann`), or `$anonymous`
        user: String,
        /// Repository name
        repository: String,
        /// Permission to check
        #[arg(value_parser = ["pull", "push", "delete", "manage", "own", "scan", "report"])]
        action: String,
        /// Group that the identity provider assigns to the user; can be repeated
        #[arg(long = "group", value_name = "GROUP")]
        groups: Vec<String>,
    },
    /// Show your groups and permissions, and whom to contact for more access
    #[command(after_help = "flotillactl access me --registry registry.example.com")]
    Me,
    /// List the groups, robot accounts and users with access to a repository, and the rules that grant it
    #[command(after_help = "flotillactl access who pay/api")]
    Who {
        /// Repository name
        repository: String,
    },
    /// Test a user's authentication against the password file, each LDAP server and the OIDC provider
    ///
    /// Prints each step. Exits with 0 if an identity source accepts the user, 1 if none does, and 2 if the test could
    /// not be completed.
    #[command(after_help = "flotillactl access test ann\nflotillactl access test ldap:ann --password-stdin")]
    Test {
        /// Username as entered at login. Prefix it with `SOURCE:` to test only that identity source
        user: String,
        /// Also verify the password against each server; it is read from the first line of standard input
        #[arg(long)]
        password_stdin: bool,
    },
}

pub(crate) async fn run(node: &Node, command: Access) -> ExitCode {
    match answer(node, command).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => output::failed(&error, ExitCode::from(UNDECIDED)),
    }
}

async fn answer(node: &Node, command: Access) -> anyhow::Result<bool> {
    match command {
        Access::Check { user, repository, action, groups } => {
            let repository = repository::name(&repository)?.to_string();
            let what = format!("{action} in {repository}");
            let verdict = node.open()?.ask(CheckAccess { user, groups, repository, action }).await?;
            node.show(&verdict, |verdict| describe(verdict, &what))?;
            Ok(verdict.allowed)
        }
        Access::Me => {
            node.show(&node.open()?.ask(GetOwnAccess::default()).await?, list_own_access)?;
            Ok(true)
        }
        Access::Who { repository } => {
            let request = ListAccess { repository: repository::name(&repository)?.to_string() };
            node.show(&node.open()?.ask(request).await?, list_access)?;
            Ok(true)
        }
        Access::Test { user, password_stdin } => {
            let password = password_stdin.then(read_password).transpose()?;
            let trial = node.open()?.ask(TestAccess { user, password }).await?;
            node.show(&trial, list_steps)?;
            Ok(trial.user.is_some())
        }
    }
}

fn list_own_access(access: &OwnAccess) -> anyhow::Result<()> {
    output::line(&format!("you are {}", access.name.as_deref().unwrap_or("not logged in")))?;
    output::lines("role: ", access.role.as_slice())?;
    output::lines("group: @", &access.groups)?;

    let row = |entry: &OwnRights| {
        let contact = entry.contact.clone().unwrap_or_default();
        [entry.repositories.clone(), entry.rights.join(","), entry.source.clone(), contact]
    };
    Table::new(["REPOSITORIES", "RIGHTS", "BY", "CONTACT"]).print(access.rights.iter().map(row))?;
    if access.rights.is_empty() {
        output::line("no rule gives you access to a repository")?;
    }
    if access.more > 0 {
        output::line(&format!("and {} more", access.more))?;
    }
    output::lines("contact of the registry: ", access.contact.as_slice())
}

fn list_access(list: &AccessList) -> anyhow::Result<()> {
    let row = |entry: &AccessEntry| {
        let rule = match (entry.number, entry.namespace.as_deref()) {
            (Some(number), namespace) => format!("rule {number}{}", of_document(namespace)),
            (None, Some(namespace)) => format!("an admin's choice as owner of {namespace}"),
            (None, None) => format!("its own list: {}", entry.rule),
        };
        let group = entry.group.as_ref().map(|group| format!(", through @{group}")).unwrap_or_default();
        [with_display_name(&entry.who, entry.display_name.as_deref()), entry.rights.join(","), rule + &group]
    };
    Table::new(["WHO", "RIGHTS", "BY"]).print(list.entries.iter().map(row))?;
    match list.count.saturating_sub(list.entries.len() as u64) {
        0 if list.entries.is_empty() => output::line("only operators can reach this repository")?,
        0 => {}
        more => output::line(&format!("and {more} more"))?,
    }
    let rules: BTreeMap<_, &String> = list
        .entries
        .iter()
        .filter_map(|entry| Some(((entry.namespace.as_deref(), entry.number?), &entry.rule)))
        .collect();
    for ((namespace, number), rule) in rules {
        output::line(&format!("rule {number}{}: {rule}", of_document(namespace)))?;
    }
    output::lines("note: ", &list.notes)
}

pub(crate) fn read_password() -> anyhow::Result<Password> {
    let mut line = Vec::new();
    io::stdin().lock().take(LINE_BYTES_MAX).read_until(b'\n', &mut line)?;
    let password = text::decode(&line).lines().next().unwrap_or_default().to_owned();
    ensure!(!password.is_empty(), "standard input has no password");
    Ok(Password(password))
}

fn list_steps(Trial { user, groups, steps }: &Trial) -> anyhow::Result<()> {
    for steps in steps.chunk_by(|one, next| one.source == next.source) {
        output::line(&steps[0].source)?;
        for step in steps {
            output::line(&format!("  {:<6}  {}: {}", if step.ok { "ok" } else { "FAILED" }, step.step, step.detail))?;
        }
    }
    match user {
        Some(user) => output::line(&format!("yes: rules name this user {user}"))?,
        None if steps.is_empty() => output::line("no: this node has no auth.htpasswd, auth.ldap or auth.oidc")?,
        None => output::line("no: no source accepts this user")?,
    }
    output::lines("group: @", groups)
}

fn describe(verdict: &Verdict, what: &str) -> anyhow::Result<()> {
    let Verdict { allowed, user, version, number, namespace, rule, group, groups, notes } = verdict;
    let rules =
        if *version == 0 { "the node's configuration".to_owned() } else { format!("version {version} of the policy") };
    output::line(&if *allowed { format!("yes: {user} may {what}") } else { format!("no: {user} may not {what}") })?;
    output::line(&match (rule, number) {
        (Some(rule), _) if !allowed => format!("the caller cannot log in; otherwise this would apply: {rule}"),
        (Some(rule), Some(number)) if namespace.is_some() => {
            format!("by rule {number}{}: {rule}", of_document(namespace.as_deref()))
        }
        (Some(rule), Some(number)) => format!("by rule {number} of {rules}: {rule}"),
        (Some(_), None) if namespace.is_some() => "as an owner whom an admin has named".to_owned(),
        (Some(entry), None) => format!("by its own list: {entry}"),
        (None, _) if user.starts_with("robot:") => "its list does not have this, or its team does not".to_owned(),
        (None, _) => format!("no rule of {rules} gives this"),
    })?;
    match group {
        Some(group) => output::line(&format!("as a member of {group}"))?,
        None if !allowed && !groups.is_empty() => output::line(&format!("its groups: {}", groups.join(", ")))?,
        None => {}
    }
    output::lines("note: ", notes)
}
