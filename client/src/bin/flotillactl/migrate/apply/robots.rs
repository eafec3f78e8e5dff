//! The plan for the robots.

use super::Refusals;
use crate::{
    migrate::folder::{Robot, SaltedHash},
    output::{self, count},
};
use flotilla_client::admin;
use flotilla_proto::admin::access::{DeleteRobot, ImportRobot, ListRobots};
use std::collections::HashMap;

pub(super) enum Step {
    Import(ImportRobot),
    Delete(DeleteRobot),
}

/// Prints the changes, and lets the registry check each robot. A robot with the same rights is imported again, because its secret or its end may have changed.
pub(super) async fn plan(
    registry: &admin::Node,
    robots: Vec<Robot>,
    refusals: &mut Refusals,
) -> anyhow::Result<Vec<Step>> {
    let listed = registry.ask(ListRobots {}).await?.robots;
    let present: HashMap<String, Vec<String>> =
        listed.into_iter().map(|robot| (robot.full_name(), robot.allow)).collect();

    output::line("== robots")?;
    let mut steps = Vec::new();
    let mut without_secret = 0;
    for Robot { name, namespace, allow, expires, secret, .. } in robots {
        if allow.is_empty() {
            if present.contains_key(&name) {
                output::line(&format!("- {name}"))?;
                steps.push(Step::Delete(DeleteRobot { name }));
            }
            continue;
        }
        let Some(SaltedHash { hash, salt }) = secret else {
            without_secret += 1;
            if let Some(before) = present.get(&name).filter(|before| **before != allow) {
                output::line(&format!(
                    "warning: {name} keeps {}, but has {} at Harbor",
                    before.join(" "),
                    allow.join(" ")
                ))?;
            }
            continue;
        };

        let change = match present.get(&name) {
            None => Some(format!("+ {name}  {}", allow.join(" "))),
            Some(before) if *before == allow => None,
            Some(before) => Some(format!("~ {name}  {}, in place of {}", allow.join(" "), before.join(" "))),
        };
        let request = ImportRobot { name: name.clone(), allow, expires, hash, salt, namespace, dry_run: false };
        match registry.ask(ImportRobot { dry_run: true, ..request.clone() }).await {
            Ok(true) => {
                output::lines("", change.as_slice())?;
                steps.push(Step::Import(request));
            }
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
