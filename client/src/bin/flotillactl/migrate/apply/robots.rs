//! The plan for the robots.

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

/// Prints the changes. A robot with the same rights is imported again, because its secret or its end may have changed.
pub(super) async fn plan(registry: &admin::Node, robots: Vec<Robot>) -> anyhow::Result<Vec<Step>> {
    let listed = registry.ask(ListRobots {}).await?.robots;
    let present: HashMap<String, Vec<String>> =
        listed.into_iter().map(|robot| (robot.full_name(), robot.allow)).collect();

    output::line("== robots")?;
    let mut steps = Vec::new();
    let mut without_secret = 0;
    for Robot { name, allow, expires, secret, .. } in robots {
        if allow.is_empty() {
            if present.contains_key(&name) {
                output::line(&format!("- {name}"))?;
                steps.push(Step::Delete(DeleteRobot { name }));
            }
            continue;
        }
        let Some(SaltedHash { hash, salt }) = secret else {
            without_secret += 1;
            continue;
        };

        match present.get(&name) {
            None => output::line(&format!("+ {name}  {}", allow.join(" ")))?,
            Some(before) if *before == allow => {}
            Some(before) => output::line(&format!("~ {name}  {}, in place of {}", allow.join(" "), before.join(" ")))?,
        }
        steps.push(Step::Import(ImportRobot { name, allow, expires, hash, salt }));
    }

    if without_secret > 0 {
        output::line(&format!("warning: skipping {} without a secret; see --secrets", count(without_secret, "robot")))?;
    }
    Ok(steps)
}

impl Step {
    pub(super) fn name(&self) -> &str {
        match self {
            Self::Import(ImportRobot { name, .. }) | Self::Delete(DeleteRobot { name }) => name,
        }
    }

    pub(super) async fn apply(&self, registry: &admin::Node) -> anyhow::Result<()> {
        match self {
            Self::Delete(request) => registry.ask(request.clone()).await?,
            Self::Import(request) => {
                let is_imported = registry.ask(request.clone()).await?;
                if !is_imported {
                    output::line(&format!("warning: {} has got its secret here, and stays as it is", request.name))?;
                }
            }
        }
        Ok(())
    }
}
