//! The command `replication plan`.

use crate::{
    Node,
    config::read_secrets,
    output::{self, count, line, size},
    policy,
};
use anyhow::{Context as _, ensure};
use clap::Args;
use flotilla_proto::admin::{
    remotes::RemoteSettings,
    replication::{PlanReplication, ReplicationPlan},
};
use std::{collections::BTreeMap, path::PathBuf};

#[derive(Args)]
pub(crate) struct Plan {
    /// Replication rule name [default: all rules in the file]
    #[arg(required_unless_present = "file")]
    rule: Option<String>,
    /// YAML file with a list of new or changed rules, or `-` for standard input
    #[arg(long)]
    file: Option<PathBuf>,
    /// YAML file that maps `replication/NAME/password` to the password of a rule in the file
    #[arg(long, value_name = "FILE", requires = "file")]
    secrets: Option<PathBuf>,
}

pub(crate) async fn run(node: &Node, arguments: Plan) -> anyhow::Result<()> {
    let admin = node.open()?;
    let mut plans = BTreeMap::new();
    for (name, request) in arguments.requests()? {
        plans.insert(name, admin.ask(request).await?);
    }
    node.show(&plans, |plans| plans.iter().try_for_each(|(name, plan)| print(name, plan)))
}

impl Plan {
    /// Each request with the name of its rule.
    fn requests(self) -> anyhow::Result<Vec<(String, PlanReplication)>> {
        let Some(file) = self.file else {
            let request = PlanReplication { rule: self.rule.clone(), ..Default::default() };
            return Ok(vec![(self.rule.unwrap_or_default(), request)]);
        };
        let rules: Vec<RemoteSettings> = serde_yaml_ng::from_str(&policy::read(&file)?).with_context(|| {
            format!("{} must be a list of rules, like `- {{name: vendor, from: …}}`", file.display())
        })?;
        let mut secrets = self.secrets.as_deref().map(read_secrets).transpose()?.unwrap_or_default();

        let mut requests = Vec::new();
        for settings in rules {
            let name = settings.get("name").and_then(|name| name.as_str()).unwrap_or_default().to_owned();
            if self.rule.as_ref().is_none_or(|wanted| *wanted == name) {
                let password = secrets.remove(&format!("replication/{name}/password"));
                requests.push((name, PlanReplication { rule: None, settings: Some(settings), password }));
            }
        }
        ensure!(
            !requests.is_empty(),
            "the file has no rule{}",
            self.rule.map(|name| format!(" {name}")).unwrap_or_default()
        );
        Ok(requests)
    }
}

fn print(name: &str, plan: &ReplicationPlan) -> anyhow::Result<()> {
    let (images, bytes) = (count(plan.images, "image"), size(plan.bytes));
    line(&format!("{name} would copy {images}, {bytes}; the target has {} already", plan.present))?;
    for copy in &plan.copies {
        line(&format!("  {}  {}", copy.name, size(copy.bytes)))?;
    }
    output::lines("  warning: ", &plan.warnings)
}
