//! The command `pullers`.

use crate::{
    Node,
    output::{self, Table},
};
use clap::Args;
use flotilla_proto::{
    admin::pullers::{ListPullers, Pullers},
    oci::ImageName,
    time,
};

/// List the accounts that have pulled an image in the last 90 days
///
/// Pulls of its platforms are included. An account's actual last pull can be up to an hour later than the one shown.
#[derive(Args)]
#[command(after_help = "flotillactl pullers team/app:v1")]
pub(crate) struct Arguments {
    /// Image, by tag or digest; after a purge, use its full digest
    image: ImageName,
}

pub(crate) async fn run(node: &Node, Arguments { image }: Arguments) -> anyhow::Result<()> {
    node.show(&node.open()?.ask(ListPullers { image: image.to_string() }).await?, list)
}

fn list(Pullers { digest, pullers, count }: &Pullers) -> anyhow::Result<()> {
    if pullers.is_empty() {
        return output::line(&format!("no pull of {} is recorded", output::short(digest)));
    }
    let rows =
        pullers.iter().map(|puller| [puller.account.clone(), time::rfc3339(puller.at.0), output::ago(puller.at.0)]);
    Table::new(["ACCOUNT", "LAST PULL", ""]).print(rows)?;
    match count.saturating_sub(pullers.len() as u64) {
        0 => Ok(()),
        hidden => output::line(&format!("and {hidden} more")),
    }
}
