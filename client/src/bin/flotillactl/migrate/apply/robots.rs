//! The plan for the robots.

use super::Refusals;
use crate::{
    migrate::folder::{Robot, SaltedHash},
    output::{self, count},
};
use flotilla_client::admin;
use flotilla_proto::admin::access::{self, DeleteRobot, ImportRobot, ListRobots};
use std::collections::HashMap;

pub(super) enum Step {
    Import(ImportRobot),
    Delete(DeleteRobot),
}

/// Prints the changes, and lets the registry check each robot. Only the registry can tell if a secret has changed.
pub(super) async fn plan(
    registry: &admin::Node,
    robots: Vec<Robot>,
    refusals: &mut Refusals,
) -> anyhow::Result<Vec<Step>> {
    let listed = registry.ask(ListRobots {}).await?.robots;
    let present: HashMap<String, access::Robot> = listed.into_iter().map(|robot| (robot.full_name(), robot)).collect();

    output::line("== robots")?;
    let mut steps = Vec::new();
    let mut without_secret = 0;
    for Robot { name, namespace, allow, expires, secret, .. } in robots {
        let before = present.get(&name);
        if allow.is_empty() {
            if before.is_some() {
                output::line(&format!("- {name}"))?;
                steps.push(Step::Delete(DeleteRobot { name }));
            }
            continue;
        }
        let Some(SaltedHash { hash, salt }) = secret else {
            without_secret += 1;
            if let Some(before) = before.filter(|before| before.allow != allow) {
                output::line(&format!(
                    "warning: {name} keeps {}, but has {} at Harbor",
                    before.allow.join(" "),
                    allow.join(" ")
                ))?;
            }
            continue;
        };

        let change = match before {
            None => format!("+ {name}  {}", allow.join(" ")),
            Some(before) if before.allow == allow => format!("~ {name}  another secret or expiry date"),
            Some(before) => format!("~ {name}  {}, in place of {}", allow.join(" "), before.allow.join(" ")),
        };
        let request = ImportRobot { name: name.clone(), allow, expires, hash, salt, namespace, dry_run: false };
        match registry.ask(ImportRobot { dry_run: true, ..request.clone() }).await {
            Ok(true) => {
                output::line(&change)?;
                steps.push(Step::Import(request));
            }
            // It is up to date.
            Ok(false) if before.is_some_and(|robot| robot.has_harbor_secret) => {}
            Ok(false) => output::line(&format!("warning: {name} has got its secret here, and stays as it is"))?,
            Err(error) => refusals.note(&name, error.into())?,
        }
    }

    if without_secret > 0 {
        output::line(&format!("warning: skipping {} without a secret; see --secrets", count(without_secret, "robot")))?;
    }
    Ok(steps)
}

impl Step {
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Import(request) => &request.name,
            Self::Delete(request) => &request.name,
        }
    }

    pub(super) async fn apply(&self, registry: &admin::Node) -> anyhow::Result<()> {
        match self {
            Self::Delete(request) => registry.ask(request.clone()).await?,
            Self::Import(request) => _ = registry.ask(request.clone()).await?,
        }
        Ok(())
    }
}
