//! The upgrade of the cluster to a new feature level. Older versions cannot start after it, so operators decide when it happens.

use super::nodes;
use super::prelude::*;
use flotilla_metadata::MetadataStore;
use flotilla_proto::{
    admin::{Upgrade, requests::UpgradeCluster},
    metadata::{IMPROVEMENTS, MINIMUM_LEVEL},
    wire::{cluster::CompareResponse, metadata as wire},
};
use flotilla_raft::{Node, RaftStore};
use std::{collections::BTreeMap, time::Duration};
use tracing::info;

impl Handler for UpgradeCluster {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent::new("upgrade").dry_run(request.dry_run));

    async fn run(self, context: &Context) -> Result<Upgrade> {
        let raft = &context.services()?.raft;
        let nodes = nodes::members(raft).await?;
        let level = raft.view()?.cluster()?.feature_level;
        let mut upgrade = plan(level, &nodes, &raft.answers().await);
        if raft.upgrade_awaits_policy() {
            let obstacle =
                "users have full access only by a default that the upgrade ends: apply a policy, or set access.rules";
            upgrade.obstacles.push(obstacle.to_owned());
            upgrade.possible = level;
        }
        let Upgrade { possible, ref obstacles, .. } = upgrade;
        if self.dry_run || possible == level && obstacles.is_empty() {
            return Ok(upgrade);
        }
        if possible == level {
            return Err(Error::Refused(Refused::Conflict(obstacles.join("; "))));
        }
        let metadata: &dyn MetadataStore = &**raft;
        metadata.change(wire::RaiseFeatureLevel { level: possible }).await?;
        info!("an operator upgraded the cluster to feature level {possible}");
        Ok(Upgrade { level: possible, ..upgrade })
    }
}

/// Compares the feature level of the cluster with those that its members support. `answers` are their last answers, each with the
/// time since it arrived.
fn plan(level: u32, nodes: &[Node], answers: &BTreeMap<u64, (Duration, CompareResponse)>) -> Upgrade {
    let recent = |node: &Node| {
        let answer = answers.get(&node.id).filter(|(since, _)| *since < RaftStore::SILENT);
        answer.map(|(_, answer)| answer)
    };
    let supported: Vec<Option<u32>> = nodes.iter().map(|node| Some(recent(node)?.feature_level)).collect();
    let newest = supported.iter().copied().flatten().fold(level, u32::max);
    // `None`, for a node that does not answer, is the smallest value.
    let possible = supported.into_iter().min().flatten().unwrap_or(level).max(level);
    let obstacle = |node: &Node| {
        let Node { id, address, .. } = node;
        match recent(node) {
            None => Some(format!(
                "node {id} ({address}) is unreachable: restart it, or remove it with flotillactl node remove {id}"
            )),
            Some(answer) if answer.feature_level < newest => {
                Some(format!("node {id} ({address}) runs version {}: update it", answer.version))
            }
            Some(_) => None,
        }
    };
    let obstacles = if newest > level { nodes.iter().filter_map(obstacle).collect() } else { Vec::new() };
    let next = if possible > level { possible } else { newest };
    let brings = IMPROVEMENTS.iter().zip(MINIMUM_LEVEL + 1..).filter(|(_, of)| (level + 1..=next).contains(of));
    Upgrade { level, possible, obstacles, brings: brings.map(|(text, _)| (*text).to_owned()).collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Plan for a cluster of level 7. Each node has answered with its feature level, or not at all.
    fn plan_of(levels: &[Option<u32>]) -> Upgrade {
        let node = |id: u64| Node {
            id,
            name: String::new(),
            address: format!("n{id}:1"),
            disk_id: Default::default(),
            voter: true,
        };
        let nodes: Vec<Node> = (1..).zip(levels).map(|(id, _)| node(id)).collect();
        let answer = |level: u32| CompareResponse {
            feature_level: level,
            version: format!("0.{level}.0"),
            ..CompareResponse::default()
        };
        let answers = (1..).zip(levels).map(|(id, level)| match level {
            Some(level) => (id, (Duration::ZERO, answer(*level))),
            None => (id, (RaftStore::SILENT, answer(9))),
        });
        plan(7, &nodes, &answers.collect())
    }

    #[test]
    fn the_cluster_can_use_what_every_node_supports() {
        let brings = vec![IMPROVEMENTS[0].to_owned()];
        let obstacles = Vec::new();
        assert_eq!(plan_of(&[Some(8); 3]), Upgrade { level: 7, possible: 8, obstacles, brings });
        assert_eq!(plan_of(&[Some(7); 3]), Upgrade { level: 7, possible: 7, ..Upgrade::default() });
        assert_eq!(plan_of(&[Some(9), Some(8)]).possible, 8);
    }

    #[test]
    fn old_and_silent_nodes_prevent_an_upgrade_and_are_named() {
        let upgrade = plan_of(&[Some(8), Some(7), None]);
        let silent = "node 3 (n3:1) is unreachable: restart it, or remove it with flotillactl node remove 3";
        assert_eq!(upgrade.possible, 7);
        assert_eq!(upgrade.obstacles, ["node 2 (n2:1) runs version 0.7.0: update it", silent]);
        assert_eq!(upgrade.brings.len(), 1);
        assert!(plan_of(&[Some(7), None]).obstacles.is_empty(), "there is nothing to upgrade to");
    }
}
