//! The members of the cluster. The leader makes the changes, whichever node is asked.

use super::prelude::*;
use anyhow::anyhow;
use flotilla_base::config::address;
use flotilla_metadata::MetadataStore;
use flotilla_proto::{
    admin::{
        Membership, Refused,
        requests::{PromoteNode, RemoveNode, ReplaceNode, SetVoters, TransferLeader},
    },
    wire::metadata as wire,
};
use flotilla_raft::{ChangeError, Node, NodeChange, RaftStore};
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

/// Longest wait for the leader.
const LEADER_WAIT: Duration = Duration::from_secs(20);

impl Handler for RemoveNode {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|request| node_event("remove", Some(&request.node)));

    async fn run(self, context: &Context) -> Result<Membership> {
        let raft = &context.services()?.raft;
        let nodes = members(raft).await?;
        change(raft, NodeChange::Remove(find(&nodes, &self.node)?.id)).await
    }
}

impl Handler for ReplaceNode {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        by: request.by.as_deref().and_then(text),
        ..node_event("replace", Some(&request.node))
    });

    async fn run(self, context: &Context) -> Result<Membership> {
        let raft = &context.services()?.raft;
        let nodes = members(raft).await?;
        let old = find(&nodes, &self.node)?;
        let by = self.by.map(|by| find(&nodes, &by)).transpose()?;
        // Otherwise, nodes in the wrong order would remove the new one.
        if !old.voter {
            let id = old.id;
            refuse!(Conflict, "node {id} is not a voter: to remove it, run flotillactl node remove {id}");
        }
        change(raft, NodeChange::Replace { node: old.id, by: by.map(|by| by.id) }).await
    }
}

impl Handler for PromoteNode {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|request| node_event("promote", Some(&request.node)));

    async fn run(self, context: &Context) -> Result<Membership> {
        let raft = &context.services()?.raft;
        let nodes = members(raft).await?;
        change(raft, NodeChange::Promote(find(&nodes, &self.node)?.id)).await
    }
}

impl Handler for TransferLeader {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|request| node_event("transfer", request.to.as_deref()));

    async fn run(self, context: &Context) -> Result<Membership> {
        let raft = &context.services()?.raft;
        let nodes = members(raft).await?;
        let to = self.to.map(|to| find(&nodes, &to)).transpose()?;
        change(raft, NodeChange::Transfer(to.map(|to| to.id))).await
    }
}

impl Handler for SetVoters {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> =
        Effect::Changes(|request| AuditEvent { count: Some(request.count), ..AuditEvent::new("voters") });

    async fn run(self, context: &Context) -> Result<Membership> {
        let Self { count } = self;
        let raft = &context.services()?.raft;
        if ![1, 3, 5, 7].contains(&count) {
            refuse!(Invalid, "the number of voters must be 1, 3, 5 or 7");
        }
        if raft.has_declared_voters() {
            refuse!(Conflict, "cluster.voters in the configuration sets the number of voters: change it there");
        }
        members(raft).await?;
        let metadata: &dyn MetadataStore = &**raft;
        metadata.change(wire::SetVoters { count, first: false }).await?;
        info!("an operator set the number of voters to {count}");
        membership(raft, None)
    }
}

fn node_event(name: &'static str, node: Option<&str>) -> AuditEvent {
    AuditEvent { node: node.and_then(text), ..AuditEvent::about("node", name) }
}

/// The members, including every change that was acknowledged before the call.
pub(super) async fn members(raft: &RaftStore) -> Result<Vec<Node>> {
    let read = raft.barrier(Instant::now() + LEADER_WAIT).await;
    read.map_err(|error| anyhow!(raft.obstacle().unwrap_or_else(|| error.to_string())))?;
    Ok(raft.status().nodes)
}

/// The only node with this ID, name or address, or else with this host or its first label.
fn find<'a>(nodes: &'a [Node], text: &str) -> Result<&'a Node, Refused> {
    let is_meant = |node: &&Node| node.id.to_string() == text || node.name == text || node.address == text;
    let mut found: Vec<&Node> = nodes.iter().filter(is_meant).collect();
    if found.is_empty() {
        found.extend(nodes.iter().filter(|node| has_host(&node.address, text)));
    }
    match found[..] {
        [node] => Ok(node),
        [] => Err(Refused::NotFound(format!("no member is named {text:?}; see flotillactl node list"))),
        _ => {
            let ids: Vec<String> = found.iter().map(|node| node.id.to_string()).collect();
            Err(Refused::Invalid(format!("{text:?} matches nodes {}: use the ID", ids.join(" and "))))
        }
    }
}

fn has_host(address: &str, text: &str) -> bool {
    let Some((host, _)) = address::split(address) else { return false };
    // The first part of an IP address would look like an ID.
    host == text || host.split('.').next() == Some(text) && text.parse::<u64>().is_err()
}

async fn change(raft: &RaftStore, change: NodeChange) -> Result<Membership> {
    raft.change_nodes(change, Instant::now() + LEADER_WAIT).await.map_err(|error| match error {
        ChangeError::Refused(reason) => Error::Refused(Refused::Conflict(reason)),
        ChangeError::Unavailable(reason) => Error::Failed(anyhow!(reason)),
    })?;
    info!("an operator changed the members: {change:?}");
    let removed = match change {
        NodeChange::Remove(node) | NodeChange::Replace { node, .. } => Some(node),
        NodeChange::Promote(_) | NodeChange::Transfer(_) | NodeChange::Resign(_) => None,
    };
    // A node that was removed cannot read any more.
    if removed != raft.status().node_id {
        members(raft)
            .await
            .map_err(|error| error.incomplete("the change took effect, but the members could not be read after it"))?;
    }
    membership(raft, removed)
}

/// The members as this node knows them, without `removed`.
fn membership(raft: &RaftStore, removed: Option<u64>) -> Result<Membership> {
    let status = raft.status();
    let left = status.nodes.iter().filter(|node| Some(node.id) != removed);
    let (voters, learners): (Vec<&Node>, Vec<&Node>) = left.partition(|node| node.voter);
    let ids = |nodes: Vec<&Node>| nodes.iter().map(|node| node.id).collect();
    let wanted = raft.view()?.cluster()?.voters;
    Ok(Membership { voters: ids(voters), learners: ids(learners), leader: status.leader, wanted })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_found_by_whatever_names_it_alone() {
        let node = |id, address: &str| Node {
            id,
            name: format!("name-{id}"),
            address: address.to_owned(),
            disk_id: Default::default(),
            voter: true,
        };
        let nodes =
            [node(1, "a:1"), node(2, "b:1"), node(65_601, "b:1"), node(7, "pod-3.all.svc:1"), node(8, "3.0.0.1:1")];
        for (text, id) in
            [("1", 1), ("a:1", 1), ("name-2", 2), ("65601", 65_601), ("pod-3", 7), ("pod-3.all.svc", 7), ("3.0.0.1", 8)]
        {
            assert_eq!(find(&nodes, text).unwrap().id, id);
        }
        let refused = |text| find(&nodes, text).unwrap_err().to_string();
        assert_eq!(refused("b:1"), "\"b:1\" matches nodes 2 and 65601: use the ID");
        assert_eq!(refused("3"), "no member is named \"3\"; see flotillactl node list");
    }
}
