//! `flotillactl store`: the first and the second blob store, and decisions about their owner.

use crate::{Node, output, ownership::Confirmation, purge};
use anyhow::{bail, ensure};
use clap::Subcommand;
use flotilla_client::progress::{Done, Progress};
use flotilla_proto::admin::{
    Decided,
    requests::{TakeStore, YieldStore},
    stores::{GetStores, ReplaceStore, SecondStore, StoreChange, Stores, SwitchStore},
};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Time between two questions while a command waits.
const POLL: Duration = Duration::from_millis(500);
/// Time for which a waiting command bears with a node that cannot answer, for example during an election.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Time for which a change of the store waits for a majority.
const MAJORITY_WAIT: Duration = Duration::from_secs(5);
/// Longest wait for the end of a change.
const CHANGE_WAIT: Duration = Duration::from_secs(15 * 60);

const NO_MAJORITY: &str = "There is no quorum, so nothing can be pushed yet: start the other nodes. If their disks are lost, stop \
    this node, and run `flotilla recover --accept-loss CONFIG`; see docs/runbooks/lost-quorum.md";

#[derive(Subcommand)]
pub(crate) enum Store {
    /// Show the status of the first and second stores, and the copy progress
    #[command(after_help = "flotillactl store status\nflotillactl store status --wait")]
    Status {
        /// Wait until the second store has caught up and the cluster can switch to it
        #[arg(long)]
        wait: bool,
    },
    /// Switch to the second store without downtime; the old blob store becomes the second store
    #[command(after_help = "flotillactl store switch")]
    Switch {
        /// Switch although the first store is lost; images whose blobs were not yet copied must be pushed again
        #[arg(long)]
        accept_loss: bool,
    },
    /// Replace a lost blob store with an empty one; all images must be pushed again
    ///
    /// Tags, the policy, robot accounts and all other metadata are kept. `flotillactl broken` lists the affected
    /// images.
    #[command(after_help = "flotillactl store replace --accept-loss")]
    Replace {
        /// Confirm that the blobs are lost
        #[arg(long, required = true)]
        accept_loss: bool,
    },
    /// Delete purged layers from the second store without waiting for backup.deletedelay
    #[command(after_help = "flotillactl store purge --dry-run\nflotillactl store purge")]
    Purge(Confirmation),
    /// Take ownership of the blob store for this node's cluster; rejected while another owner is running
    ///
    /// A node that has metadata reclaims the blob store. A node without metadata restores it from the metadata backup.
    #[command(after_help = "flotillactl store take")]
    Take,
    /// Abandon this node's metadata and use that of the blob store's owner; rejected while the node is serving
    ///
    /// The node moves its metadata to a subdirectory of the data directory, restarts, and joins its peers. If they have
    /// no metadata either, the metadata backup is restored.
    #[command(after_help = "flotillactl store yield")]
    Yield {
        /// Proceed even if the node has only lost quorum; changes missing from the metadata backup are lost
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
            let request = SwitchStore { accept_loss };
            complete(node, asked.ask(request).await?, accept_loss).await
        }
        Store::Replace { accept_loss } => complete(node, asked.ask(ReplaceStore::default()).await?, accept_loss).await,
        Store::Purge(confirmation) => purge::second_store(node, &confirmation).await,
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

/// Waits for the end of a change, and prints the next steps. After a loss, it does not wait until all blobs are copied back.
async fn complete(node: &Node, mut change: StoreChange, is_after_loss: bool) -> anyhow::Result<()> {
    let progress = Progress::shown();
    let began = Instant::now();
    let mut had_majority_at = began;
    let last = watch(node, |stores| {
        let has_changed = stores.generation >= change.generation;
        ensure!(has_changed || stores.is_switching, "the leader could not switch in time; see `flotillactl status`");
        progress.set(if has_changed { "looking for all blobs in the new store" } else { "switching" }, Done::Unknown);

        let is_checked = !stores.is_checking || is_after_loss && stores.is_refilling;
        if has_changed && is_checked {
            return Ok(true);
        }

        if !stores.lacks_majority {
            had_majority_at = Instant::now();
        }
        let is_leaderless = had_majority_at.elapsed() >= MAJORITY_WAIT;
        if is_leaderless && has_changed && is_after_loss {
            return Ok(true);
        }
        ensure!(!is_leaderless, "the change is not complete. {NO_MAJORITY}");
        ensure!(
            began.elapsed() < CHANGE_WAIT,
            "the change is not complete yet, and the cluster goes on with it. `flotillactl store status` shows when it is, and \
             `flotillactl status` what holds it up"
        );
        Ok(false)
    })
    .await?;
    drop(progress);

    if last.lacks_majority {
        change.message = format!("{} {NO_MAJORITY}.", change.message);
    }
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
    // A node that is starting knows nothing about the copy, and reports no bytes.
    if !is_whole && *all_bytes > 0 {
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
