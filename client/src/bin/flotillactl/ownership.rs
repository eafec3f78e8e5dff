//! The commands of `namespace` for admins.

use crate::{Node, output, repository::agrees};
use anyhow::ensure;
use clap::{Args, Subcommand};
use flotilla_proto::admin::renames::{FORWARD, RenameNamespace};
use flotilla_proto::admin::{
    ownership::{CreateNamespace, DeleteNamespace, NamespaceChange, SetNamespaceQuota, TransferNamespace},
    requests::Request,
};
use std::io::{self, IsTerminal as _};

#[derive(Subcommand)]
pub(crate) enum Ownership {
    /// Create a namespace with owners and a quota
    ///
    /// These are stored separately from the policy, so `policy apply` does not remove them.
    #[command(after_help = "flotillactl namespace create pay --owner @ldap:lead-pay --quota 500GiB")]
    Create {
        /// Namespace name
        namespace: String,
        /// Owner (a user or @group); can be repeated
        #[arg(long = "owner", value_name = "NAME")]
        owners: Vec<String>,
        /// Storage quota; overrides the policy's default
        #[arg(long, value_name = "SIZE")]
        quota: Option<String>,
    },
    /// Transfer a namespace and its images to new owners
    ///
    /// The previous team's members, robot accounts and webhooks are removed, and any suspension is lifted. Other
    /// settings are kept.
    #[command(
        after_help = "flotillactl namespace transfer pay --owner @ldap:lead-shop\nflotillactl namespace transfer pay --owner ldap:bob --keep-team"
    )]
    Transfer {
        /// Namespace name
        namespace: String,
        /// New owner (a user or @group); can be repeated. If omitted, only the owners in the policy apply
        #[arg(long = "owner", value_name = "NAME")]
        owners: Vec<String>,
        /// Keep the members, robot accounts and webhooks
        #[arg(long)]
        keep_team: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Set a namespace's storage quota
    #[command(after_help = "flotillactl namespace quota pay 2TiB")]
    Quota {
        /// Namespace name
        namespace: String,
        /// Quota size, or `default` for the policy's default
        size: String,
    },
    /// Delete a namespace, move its repositories to the trash, and release its name
    ///
    /// Its settings, robot accounts, webhooks and activity log are deleted permanently.
    #[command(after_help = "flotillactl namespace delete pay --dry-run\nflotillactl namespace delete pay --yes")]
    Delete {
        /// Namespace name
        namespace: String,
        /// Delete the namespace even if some of its images are reported as running
        #[arg(long)]
        force: bool,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Rename a namespace with its repositories, settings, robot accounts and webhooks
    ///
    /// The policy is not changed. Robot accounts keep their secrets.
    #[command(after_help = "flotillactl namespace rename pay payments")]
    Rename(Rename),
}

// The arguments that rename a namespace or a repository.
#[derive(Args)]
pub(crate) struct Rename {
    /// Current name
    pub(crate) from: String,
    /// New name
    pub(crate) to: String,
    /// How long pulls of the old name keep working, with the permissions of the new name
    #[arg(long, default_value = FORWARD, value_name = "TIME")]
    pub(crate) forward: String,
    #[command(flatten)]
    pub(crate) confirmation: Confirmation,
}

#[derive(Args)]
pub(crate) struct Confirmation {
    /// Show the plan without changing anything
    #[arg(long)]
    pub(crate) dry_run: bool,
    /// Skip the confirmation prompt; required in scripts
    #[arg(long, short)]
    pub(crate) yes: bool,
}

pub(crate) async fn run(node: &Node, command: Ownership) -> anyhow::Result<()> {
    match command {
        Ownership::Create { namespace, owners, quota } => {
            let done = format!("{namespace} is created");
            send(node, CreateNamespace { namespace, owners, quota }, &done).await
        }
        Ownership::Quota { namespace, size } => {
            let done = format!("the quota of {namespace} is set");
            send(node, SetNamespaceQuota { namespace, quota: size }, &done).await
        }
        Ownership::Transfer { namespace, owners, keep_team, confirmation } => {
            let request = |dry_run, plan| TransferNamespace {
                namespace: namespace.clone(),
                owners: owners.clone(),
                keep_team,
                plan,
                dry_run,
            };
            confirm_and_send(node, request, &confirmation, &format!("{namespace} is transferred")).await
        }
        Ownership::Rename(Rename { from, to, forward, confirmation }) => {
            let request = |dry_run, plan| RenameNamespace {
                from: from.clone(),
                to: to.clone(),
                forward: Some(forward.clone()),
                plan,
                dry_run,
            };
            confirm_and_send(node, request, &confirmation, &format!("{from} is now {to}")).await
        }
        Ownership::Delete { namespace, force, confirmation } => {
            let request = |dry_run, plan| DeleteNamespace { namespace: namespace.clone(), force, plan, dry_run };
            let done = format!("{namespace} is deleted; `flotillactl repository trash` shows what can be restored");
            confirm_and_send(node, request, &confirmation, &done).await
        }
    }
}

/// `request` gets the fields `dry_run` and `plan`. An older node returns no plan ID, and so is sent none.
pub(crate) async fn confirm_and_send<R: Request<Answer = NamespaceChange>>(
    node: &Node,
    request: impl Fn(bool, Option<String>) -> R,
    confirmation: &Confirmation,
    conclusion: &str,
) -> anyhow::Result<()> {
    if confirmation.dry_run {
        return send(node, request(true, None), "nothing was changed").await;
    }

    let connection = node.open()?;
    let preview = connection.ask(request(true, None)).await?;
    let confirmed = request(false, preview.plan.clone());
    if confirmation.yes {
        return send(node, confirmed, conclusion).await;
    }

    node.show(&preview, describe)?;
    ensure!(io::stdin().is_terminal(), "nothing was changed: add --yes to apply this plan");
    ensure!(agrees("Apply this plan?")?, "nothing was changed");
    node.show(&connection.ask(confirmed).await?, |_| output::line(conclusion))
}

async fn send(node: &Node, request: impl Request<Answer = NamespaceChange>, conclusion: &str) -> anyhow::Result<()> {
    node.show(&node.open()?.ask(request).await?, |change| {
        describe(change)?;
        output::line(conclusion)
    })
}

fn describe(change: &NamespaceChange) -> anyhow::Result<()> {
    output::lines("", &change.changes)?;
    output::lines("warning: ", &change.warnings)
}
