//! The command `node`, which shows and changes the members of the cluster.

use crate::{Node, output, status};
use clap::Subcommand;
use flotilla_proto::admin::{
    Membership,
    requests::{GetStatus, PromoteNode, RemoveNode, ReplaceNode, TransferLeader},
};

#[derive(Subcommand)]
pub(crate) enum Members {
    /// List cluster members
    #[command(after_help = "flotillactl node list", alias = "ls")]
    List,
    /// Remove a node from the cluster; if it is a voter, an up-to-date node is promoted to replace it
    #[command(after_help = "flotillactl node remove node-3.example:5100")]
    Remove {
        /// ID, name or address of the node
        node: String,
    },
    /// Replace a voter; it is removed only if another node can be promoted
    #[command(after_help = "flotillactl node replace 3 65540")]
    Replace {
        /// ID, name or address of the node to remove
        node: String,
        /// Node to promote [default: any other up-to-date node]
        by: Option<String>,
    },
    /// Promote a node to voter, filling a vacancy or replacing an unreachable voter
    #[command(after_help = "flotillactl node promote 65540")]
    Promote {
        /// ID, name or address of the node
        node: String,
    },
    /// Transfer leadership to another voter
    #[command(after_help = "flotillactl node transfer\n\
        flotillactl node transfer 2")]
    Transfer {
        /// ID, name or address of the new leader [default: the voter with the most complete log]
        node: Option<String>,
    },
}

pub(crate) async fn members(at: &Node, command: Members) -> anyhow::Result<()> {
    match command {
        Members::List => {
            let status = at.open()?.ask(GetStatus { hash: false }).await?;
            at.show(&status.members, |members| status::members(members))
        }
        Members::Remove { node } => {
            let seats = at.open()?.ask(RemoveNode { node: node.clone() }).await?;
            at.show(&seats, |seats| output::line(&format!("node {node} is removed; {}", voters(seats))))
        }
        Members::Replace { node, by } => {
            let seats = at.open()?.ask(ReplaceNode { node: node.clone(), by }).await?;
            at.show(&seats, |seats| output::line(&format!("node {node} is replaced; {}", voters(seats))))
        }
        Members::Promote { node } => {
            let seats = at.open()?.ask(PromoteNode { node: node.clone() }).await?;
            at.show(&seats, |seats| output::line(&format!("node {node} is a voter; {}", voters(seats))))
        }
        Members::Transfer { node } => {
            let seats = at.open()?.ask(TransferLeader { to: node }).await?;
            at.show(&seats, |seats| match seats.leader {
                Some(leader) => output::line(&format!("node {leader} leads")),
                None => output::line("the next leader is not known yet"),
            })
        }
    }
}

fn voters(seats: &Membership) -> String {
    let voters: Vec<String> = seats.voters.iter().map(u64::to_string).collect();
    format!("voters: {}", voters.join(", "))
}
