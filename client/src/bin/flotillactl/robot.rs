//! The command `robot`.

use crate::{
    Node,
    output::{self, Table, left},
};
use clap::Subcommand;
use flotilla_client::admin;
use flotilla_proto::admin::access::{
    self, CheckPatterns, CreateRobot, Credentials, DeleteRobot, EditRobot, ListExpiringRobots, ListRobots, OVERLAP,
    RotateRobot,
};
use serde_json::json;

#[derive(Subcommand)]
pub(crate) enum Robot {
    /// Create a robot account and print its secret, which is shown only once
    ///
    /// To log in, use the robot account's name as the username and the secret as the password.
    #[command(after_help = "flotillactl robot create ci-pay --allow 'pay/**:pull,push' --life 90d")]
    Create {
        /// Robot account name: lowercase letters, digits, `-`, `_` and `.`. An admin gives it to a team with a name like pay/ci
        name: String,
        /// Repository pattern and the permissions to grant (pull, push, delete, own, scan, report); can be repeated
        #[arg(long, required = true, value_name = "PATTERN:PERMISSIONS")]
        allow: Vec<String>,
        /// The secret expires in this time, or `never` [default: 90d, or less if the policy limits it]
        #[arg(long, value_name = "TIME")]
        life: Option<String>,
    },
    /// Replace a robot account's permissions; its secret remains valid
    #[command(after_help = "flotillactl robot edit ci-pay --allow 'pay/**:pull,push' --allow 'base/**:pull'")]
    Edit {
        /// Robot account name, such as ci-pay or pay/ci
        name: String,
        /// Same format as for `create`. Specify all entries, including those you want to keep
        #[arg(long, required = true, value_name = "PATTERN:PERMISSIONS")]
        allow: Vec<String>,
    },
    /// Rotate a robot account's secret; the old secret remains valid for a grace period
    #[command(after_help = "flotillactl robot rotate ci-pay\nflotillactl robot rotate ci-pay --overlap 0")]
    Rotate {
        /// Robot account name, such as ci-pay or pay/ci
        name: String,
        /// How long the old secret remains valid; use 0 if it has leaked
        #[arg(long, default_value = OVERLAP, value_name = "TIME")]
        overlap: String,
        /// Revoke the current secret and keep the previous one, if the result of the last rotation was lost
        #[arg(long, conflicts_with = "overlap")]
        keep_previous: bool,
        /// The new secret expires in this time, or `never` [default: the lifetime of the current secret]
        #[arg(long, value_name = "TIME")]
        life: Option<String>,
    },
    /// List robot accounts with their permissions and last-used dates
    #[command(alias = "ls", after_help = "flotillactl robot list")]
    List,
    /// Delete a robot account and immediately revoke its secrets and tokens
    #[command(alias = "rm", after_help = "flotillactl robot delete ci-pay")]
    Delete {
        /// Robot account name, such as ci-pay or pay/ci
        name: String,
    },
}

pub(crate) async fn run(node: &Node, command: Robot) -> anyhow::Result<()> {
    let (asked, plain) = (node.open()?, |name: &str| name.strip_prefix("robot:").unwrap_or(name).to_owned());
    match command {
        Robot::Create { name, allow, life } => {
            node.show(&asked.ask(CreateRobot { name, allow: allow.clone(), life }).await?, credentials)?;
            warn_of_patterns(&asked, &allow).await;
            Ok(())
        }
        Robot::Edit { name, allow } => {
            let request = EditRobot { name: plain(&name), allow: allow.clone(), replaces: None };
            node.show(&asked.ask(request).await?, |robot| {
                output::line(&format!("the robot {} now has: {}", robot.full_name(), robot.allow.join(" ")))
            })?;
            warn_of_patterns(&asked, &allow).await;
            Ok(())
        }
        Robot::Rotate { name, overlap, keep_previous, life } => node.show(
            &asked
                .ask(RotateRobot { name: plain(&name), overlap: Some(overlap), keep_previous, life, replaces: None })
                .await?,
            credentials,
        ),
        Robot::List => {
            let list = asked.ask(ListRobots {}).await?;
            node.show(&list, |list| match list.robots.is_empty() {
                true => output::line("there are no robots"),
                false => Table::new(["NAME", "LAST USED", "EXPIRES", "CREATED BY", "GIVEN TO", "RIGHTS"])
                    .print(list.robots.iter().map(row)),
            })?;
            for robot in &list.robots {
                if let Some(reason) = &robot.lost_permissions {
                    output::complain(&format!("warning: robot {}: {reason}", robot.full_name()));
                }
            }
            print_warnings(asked.ask(ListExpiringRobots::default()).await);
            Ok(())
        }
        Robot::Delete { name } => {
            asked.ask(DeleteRobot { name: plain(&name) }).await?;
            node.show(&json!({ "deleted": name }), |_| output::line(&format!("the robot {name} is deleted")))
        }
    }
}

async fn warn_of_patterns(node: &admin::Node, allow: &[String]) {
    let check = CheckPatterns {
        repositories: allow.iter().filter_map(|entry| Some(entry.split_once(':')?.0.to_owned())).collect(),
    };
    print_warnings(node.ask(check).await);
}

/// An error is ignored: the command has done its work by now.
fn print_warnings(warnings: Result<Vec<String>, admin::Error>) {
    warnings.unwrap_or_default().iter().for_each(|warning| output::complain(&format!("warning: {warning}")));
}

fn expires(robot: &access::Robot) -> String {
    match robot.expires {
        _ if robot.expired => "expired".to_owned(),
        Some(end) => format!("in {}", left(end.0)),
        None => "never".to_owned(),
    }
}

fn row(robot: &access::Robot) -> [String; 6] {
    let or = |text: &Option<String>, other: &str| text.clone().unwrap_or_else(|| other.to_owned());
    [
        robot.full_name(),
        or(&robot.last_used, "never"),
        expires(robot),
        or(&robot.created_by, "an operator"),
        or(&robot.received_by, "-"),
        robot.allow.join(" "),
    ]
}

fn credentials(Credentials { robot, secret, warning }: &Credentials) -> anyhow::Result<()> {
    output::page(&format!(
        "user:     {}\nsecret:   {secret}\nrights:   {}\nexpires:  {}",
        robot.name,
        robot.allow.join(" "),
        expires(robot)
    ))?;
    if let Some(end) = robot.former_expires {
        output::line(&format!("The previous secret works for another {}.", left(end.0)))?;
    }
    output::lines("warning: ", warning.as_slice())?;
    output::line("Store the secret now: it is not shown again.")
}
