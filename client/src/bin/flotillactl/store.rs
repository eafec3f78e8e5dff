//! `flotillactl store`: decisions about the owner of the blob store.

use crate::{Node, output};
use clap::Subcommand;
use flotilla_proto::admin::ask::{TakeStore, YieldStore};

#[derive(Subcommand)]
pub(crate) enum Store {
    /// Make this node's cluster the owner of the blob store; refused while another owner runs
    ///
    /// A node with metadata takes the store back. A node without metadata restores it from the archive.
    #[command(after_help = "flotillactl store take")]
    Take,
    /// Give up this node's metadata, and continue with that of the store's owner; refused while the node serves
    ///
    /// The node keeps its metadata in a folder of the data directory, and starts again. It then joins its peers. If they have no
    /// metadata either, the archive is restored.
    #[command(after_help = "flotillactl store yield")]
    Yield {
        /// Also if the node only lacks a majority; changes that the archive lacks are given up
        #[arg(long)]
        force: bool,
    },
}

pub(crate) async fn run(node: &Node, command: Store) -> anyhow::Result<()> {
    let decided = match command {
        Store::Take => node.open()?.ask(TakeStore {}).await?,
        Store::Yield { force } => node.open()?.ask(YieldStore { force }).await?,
    };
    node.show(&decided, |decided| output::line(&decided.message))
}
