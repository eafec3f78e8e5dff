//! The command `storage`.

use crate::{
    Node,
    output::{self, Table, ago, size},
};
use anyhow::ensure;
use clap::Args;
use flotilla_client::words::count;
use flotilla_proto::admin::storage::{Comparison, GetStorage, Storage};

/// Show blob store usage by category, and when space will be freed
///
/// Each layer is counted once, in the first category that references it. Deleting a namespace or repository frees its
/// EXCLUSIVE bytes; its SHARED bytes are also used by others.
#[derive(Args)]
#[command(after_help = "flotillactl storage\nflotillactl storage team\nflotillactl storage --compare")]
pub(crate) struct Arguments {
    /// List the repositories in this namespace [default: list all namespaces]
    namespace: Option<String>,
    /// Also list all objects in the blob store, and report those that belong to no category
    #[arg(long)]
    compare: bool,
}

pub(crate) async fn run(node: &Node, Arguments { namespace, compare }: Arguments) -> anyhow::Result<()> {
    let request = GetStorage { namespace: namespace.unwrap_or_default(), compare };

    // The node waits for some seconds before it answers that it is still computing.
    let asked = node.open()?;
    let mut storage = asked.ask(request.clone()).await?;
    if storage.pending {
        output::complain("the node is still computing; in a large registry, this can take some minutes");
    }
    while storage.pending {
        storage = asked.ask(request.clone()).await?;
    }

    let namespace = &request.namespace;
    ensure!(
        namespace.is_empty() || !storage.holders.is_empty(),
        "there is no repository in {namespace}; `flotillactl storage` shows all namespaces"
    );
    node.show(&storage, |storage| print(storage, if namespace.is_empty() { "NAMESPACE" } else { "REPOSITORY" }))
}

/// The sizes of the categories in one line.
pub(crate) fn summary(storage: &Storage) -> String {
    let used = storage.categories.iter().filter(|category| category.bytes > 0);
    let parts: Vec<String> =
        used.map(|category| format!("{} {}", category.title.to_lowercase(), size(category.bytes))).collect();
    format!("the store has {}: {}", size(storage.bytes), parts.join(", "))
}

fn print(storage: &Storage, kind_of_holder: &'static str) -> anyhow::Result<()> {
    let measured = storage.measured.map(|time| ago(time.0)).unwrap_or_default();
    output::line(&format!("{} in the store, measured {measured}", size(storage.bytes)))?;
    for category in &storage.categories {
        output::line("")?;
        output::line(&format!("{:<20}{:>10}", category.title, size(category.bytes)))?;
        if category.bytes > 0 {
            output::line(&format!("  {}", category.freed))?;
            output::line(&format!("  To free it sooner: {}", category.sooner))?;
        }
    }

    output::line("")?;
    let rows = storage.holders.iter().map(|it| [it.name.clone(), size(it.exclusive_bytes), size(it.shared_bytes)]);
    Table::new([kind_of_holder, "EXCLUSIVE", "SHARED"]).print(rows)?;
    if storage.more_holders > 0 {
        output::line(&format!("and {} smaller ones", storage.more_holders))?;
    }
    storage.comparison.as_ref().map_or(Ok(()), print_comparison)
}

fn print_comparison(comparison: &Comparison) -> anyhow::Result<()> {
    output::line("")?;
    output::line(&format!("The store lists {}. These objects are in no category:", size(comparison.listed_bytes)))?;
    for remainder in &comparison.remainders {
        let objects = count(remainder.objects, "object");
        output::line(&format!("{:>10} in {objects}: {}", size(remainder.bytes), remainder.text))?;
    }

    if comparison.missing_bytes > 0 {
        let missing = size(comparison.missing_bytes);
        output::line(&format!(
            "{missing} were not listed: deleted in the meantime, or lost. Run `flotillactl verify`."
        ))?;
    }
    output::lines("note: ", &comparison.notes)
}
