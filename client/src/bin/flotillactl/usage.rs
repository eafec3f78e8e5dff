//! The command `usage`.

use crate::{
    Node,
    output::{self, Table, ago, size},
    storage,
};
use clap::Args;
use flotilla_proto::{
    admin::{
        retention::{GetUsage, Usage, Used},
        storage::GetStorage,
    },
    browse::Time,
};

/// Show the storage usage, quota, tag count, last push and last pull of namespaces
///
/// Layers shared by several repositories are counted in each. Deleted images and images kept for rollback are not
/// counted. UNTAGGED is the part of USED that only untagged images reference.
#[derive(Args)]
#[command(after_help = "flotillactl usage\nflotillactl usage team")]
pub(crate) struct Arguments {
    /// Repository path, including everything under it [default: the whole registry]
    path: Option<String>,
}

pub(crate) async fn run(node: &Node, Arguments { path }: Arguments) -> anyhow::Result<()> {
    let asked = node.open()?;
    let usage = asked.ask(GetUsage { path: path.clone().unwrap_or_default() }).await?;

    // Usage leaves out much of what the store holds. A caller without a role gets no breakdown.
    let wants_breakdown = path.is_none() && !node.json;
    let storage = if wants_breakdown { asked.ask(GetStorage::default()).await.ok() } else { None };
    node.show(&usage, print)?;
    if let Some(storage) = storage.filter(|storage| storage.bytes > 0) {
        output::complain(&format!("{}; see `flotillactl storage`", storage::summary(&storage)));
    }
    Ok(())
}

fn print(usage: &Usage) -> anyhow::Result<()> {
    let row = |used: &Used| {
        let time = |time: Option<Time>| time.map_or_else(|| "-".to_owned(), |time| ago(time.0));
        let quota =
            |quota: u64| format!("{} ({} %)", size(quota), u128::from(used.bytes) * 100 / u128::from(quota.max(1)));
        [
            if used.path.is_empty() { "(all)".to_owned() } else { used.path.clone() },
            size(used.bytes),
            used.quota.map_or_else(|| "-".to_owned(), quota),
            used.repositories.to_string(),
            used.tags.to_string(),
            time(used.pushed),
            time(used.pulled),
            size(used.untagged_bytes),
        ]
    };
    let rows = [&usage.total].into_iter().chain(&usage.parts).map(row);
    Table::new(["PATH", "USED", "QUOTA", "REPOSITORIES", "TAGS", "LAST PUSH", "LAST PULL", "UNTAGGED"]).print(rows)?;
    if usage.more {
        output::complain("the list is incomplete");
    }
    if usage.counting {
        output::complain("the images from before the upgrade are still being counted");
    }
    Ok(())
}
