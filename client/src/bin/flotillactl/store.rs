//! `flotillactl store`: the first and the second blob store, and decisions about their owner.

use crate::{Node, output};
use anyhow::{bail, ensure};
use clap::Subcommand;
use flotilla_client::progress::{Done, Progress};
use flotilla_proto::admin::{
    Decided,
    ask::{TakeStore, YieldStore},
    stores::{GetStores, ReplaceStore, SecondStore, StoreChange, Stores, SwitchStore},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time between two questions while a command waits.
const POLL: Duration = Duration::from_millis(500);
/// Time for which a waiting command bears with a node that cannot answer, for example during an election.
const SILENCE_MAX: Duration = Duration::from_secs(60);

#[derive(Subcommand)]
pub(crate) enum Store {
    /// Show the first and the second store, and how far the copy is
    #[command(after_help = "flotillactl store status\nflotillactl store status --wait")]
    Status {
        /// Wait until the second store has all changes so far, and the cluster could switch to it
        #[arg(long)]
        wait: bool,
    },
    /// Make the second store the first one, while the registry runs; the old one becomes the copy
    #[command(after_help = "flotillactl store switch")]
    Switch {
        /// Switch because the first store is lost; images whose blobs were not copied yet must be pushed again
        #[arg(long)]
        accept_loss: bool,
    },
    /// Continue with an empty store after the loss of the old one; all images must be pushed again
    ///
    /// Tags, the policy, robots and all other metadata stay. `flotillactl broken` lists the images.
    #[command(after_help = "flotillactl store replace --accept-loss")]
    Replace {
        /// Confirm that the blobs are lost
        #[arg(long, required = true)]
        accept_loss: bool,
    },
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
    let asked = node.open()?;
    let show_decided = |decided: Decided| node.show(&decided, |decided| output::line(&decided.message));
    match command {
        Store::Status { wait: false } => node.show(&asked.ask(GetStores::default()).await?, status),
        Store::Status { wait: true } => node.show(&wait_for_copy(node).await?, status),
        Store::Switch { accept_loss } => {
            let mut request = SwitchStore::default();
            request.accept_loss = accept_loss;
            complete(node, asked.ask(request).await?).await
        }
        Store::Replace { .. } => complete(node, asked.ask(ReplaceStore::default()).await?).await,
        Store::Take => show_decided(asked.ask(TakeStore {}).await?),
        Store::Yield { force } => show_decided(asked.ask(YieldStore { force }).await?),
    }
}

/// Asks for the stores until `is_done`.
async fn watch(node: &Node, mut is_done: impl FnMut(&Stores) -> anyhow::Result<bool>) -> anyhow::Result<Stores> {
    let asked = node.open()?;
    let mut answered = Instant::now();
    loop {
        match asked.ask(GetStores::default()).await {
            Ok(stores) if is_done(&stores)? => return Ok(stores),
            Ok(_) => answered = Instant::now(),
            Err(error) if answered.elapsed() > SILENCE_MAX => {
                return Err(anyhow::Error::new(error).context("see `flotillactl store status` on another node"));
            }
            Err(_) => {}
        }
        sleep(POLL).await;
    }
}

async fn wait_for_copy(node: &Node) -> anyhow::Result<Stores> {
    let progress = Progress::shown();
    let mut said = Vec::new();
    let began = Instant::now();
    // The time since `began` before the last question. With a lag up to this, the copy only lacks later changes.
    let mut waited = Duration::ZERO;
    watch(node, |stores| {
        let Some(second) = &stores.second else { bail!("this node has no second store: set backup.store") };
        if !second.is_whole && second.copied_bytes > 0 {
            progress.set("copying", Done::Bytes(second.copied_bytes, second.all_bytes));
        } else if said != second.obstacles {
            second.obstacles.iter().for_each(|obstacle| output::complain(&format!("waiting: {obstacle}")));
            said.clone_from(&second.obstacles);
        }
        let has_caught_up = second.lag_ms.is_some_and(|lag_ms| Duration::from_millis(lag_ms) <= waited);
        waited = began.elapsed();
        Ok(has_caught_up && second.obstacles.is_empty())
    })
    .await
}

/// Waits for the end of a change, and prints the next steps.
async fn complete(node: &Node, change: StoreChange) -> anyhow::Result<()> {
    let progress = Progress::shown();
    watch(node, |stores| {
        let has_changed = stores.generation >= change.generation;
        ensure!(has_changed || stores.is_switching, "the leader could not switch in time; see `flotillactl status`");
        progress.set(if has_changed { "looking for all blobs in the new store" } else { "switching" }, Done::Unknown);
        Ok(has_changed && !stores.is_checking)
    })
    .await?;
    drop(progress);
    node.show(&change, |change| output::line(&change.message))
}

fn status(stores: &Stores) -> anyhow::Result<()> {
    output::line(&format!("first store: {}", stores.first))?;
    if stores.is_checking {
        output::line("  the leader is looking for all blobs in it")?;
    }
    if stores.is_swapped {
        output::line("  this node still has it in backup.store: swap the drivers of storage and backup.store")?;
    }
    let Some(second) = &stores.second else { return output::line("second store: none; see backup.store") };
    let SecondStore { location, is_whole, copied_bytes, all_bytes, last, lag_ms, obstacles, .. } = second;
    output::line(&format!("second store: {location}"))?;
    if !is_whole {
        output::line(&format!("  first copy: {} of {}", output::size(*copied_bytes), output::size(*all_bytes)))?;
    }
    if let Some(last) = last {
        output::line(&format!("  can be restored up to index {}", last.index))?;
    }
    if let Some(lag_ms) = lag_ms {
        output::line(&format!("  lag: {}", output::duration(*lag_ms)))?;
    }
    if stores.is_switching {
        output::line("  the cluster is switching to it")?;
    }
    output::lines("  ", obstacles)
}
