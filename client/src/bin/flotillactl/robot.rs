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
    /// Create a robot, and print its secret for the only time
    ///
    /// The robot logs in with its name as the user, and the secret as the password.
    #[command(after_help = "flotillactl robot create ci-pay --allow 'pay/**:pull,push' --life 90d")]
    Create {
        /// Its name: lower-case letters, digits, `-`, `_` and `.`
        name: String,
        /// A pattern of repositories with some of pull, push, delete, own, scan and report; can be repeated
        #[arg(long, required = true, value_name = "PATTERN:RIGHTS")]
        allow: Vec<String>,
        /// Time after which its secret expires, or `never`; by default 90d, or less if the policy limits it
        #[arg(long, value_name = "TIME")]
        life: Option<String>,
    },
    /// Replace the permissions of a robot; its secret keeps working
    #[command(after_help = "flotillactl robot edit ci-pay --allow 'pay/**:pull,push' --allow 'base/**:pull'")]
    Edit {
        /// Its name, like ci-pay or pay/ci
        name: String,
        /// As for `create`. Give all entries, also those that stay
        #[arg(long, required = true, value_name = "PATTERN:RIGHTS")]
        allow: Vec<String>,
    },
    /// Give a robot a new secret; the current one works for a while
    #[command(after_help = "flotillactl robot rotate ci-pay\nflotillactl robot rotate ci-pay --overlap 0")]
    Rotate {
        /// Its name, like ci-pay or pay/ci
        name: String,
        /// Time for which the current secret still works; 0 for one that has leaked
        #[arg(long, default_value = OVERLAP, value_name = "TIME")]
        overlap: String,
        /// Time after which the new secret expires, or `never`; by default, as for the current one
        #[arg(long, value_name = "TIME")]
        life: Option<String>,
    },
    /// List the robots, with their rights and the day of their last use
    #[command(alias = "ls", after_help = "flotillactl robot list")]
    List,
    /// Delete a robot; its secrets and tokens stop working at once
    #[command(alias = "rm", after_help = "flotillactl robot delete ci-pay")]
    Delete {
        /// Its name, like ci-pay or pay/ci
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
            let mut request = EditRobot::default();
            request.name = plain(&name);
            request.allow.clone_from(&allow);
            node.show(&asked.ask(request).await?, |robot| {
                output::line(&format!("the robot {} now has: {}", robot.full_name(), robot.allow.join(" ")))
            })?;
            warn_of_patterns(&asked, &allow).await;
            Ok(())
        }
        Robot::Rotate { name, overlap, life } => {
            node.show(&asked.ask(RotateRobot { name: plain(&name), overlap: Some(overlap), life }).await?, credentials)
        }
        Robot::List => {
            node.show(&asked.ask(ListRobots {}).await?, |list| match list.robots.is_empty() {
                true => output::line("there are no robots"),
                false => Table::new(["NAME", "LAST USED", "EXPIRES", "CREATED BY", "GIVEN TO", "RIGHTS"])
                    .print(list.robots.iter().map(row)),
            })?;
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
    let mut check = CheckPatterns::default();
    check.repositories = allow.iter().filter_map(|entry| Some(entry.split_once(':')?.0.to_owned())).collect();
    print_warnings(node.ask(check).await);
}

/// An error is ignored: the command has done its work by now, and an older node does not know these requests.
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

fn credentials(Credentials { robot, secret }: &Credentials) -> anyhow::Result<()> {
    output::page(&format!(
        "user:     {}\nsecret:   {secret}\nrights:   {}\nexpires:  {}",
        robot.name,
        robot.allow.join(" "),
        expires(robot)
    ))?;
    if let Some(end) = robot.former_expires {
        output::line(&format!("The previous secret works for another {}.", left(end.0)))?;
    }
    output::line("Store the secret now: it is not shown again.")
}
