//! The command `cluster`, which changes settings of the whole cluster.

use crate::{Node, output, prepare};
use clap::Subcommand;
use flotilla_proto::admin::{
    Membership, Upgrade,
    requests::{SetVoters, UpgradeCluster},
};

#[derive(Subcommand)]
pub(crate) enum Cluster {
    Prepare(Box<prepare::Arguments>),
    /// Set the target number of voters
    #[command(after_help = "flotillactl cluster voters 5")]
    Voters {
        /// Number of voters: 1, 3, 5 or 7
        count: u32,
    },
    /// Enable the features of a new version once all nodes run it; older versions cannot start afterwards
    #[command(after_help = "flotillactl cluster upgrade --dry-run")]
    Upgrade {
        /// Show what would change and which nodes block the upgrade, without upgrading
        #[arg(long)]
        dry_run: bool,
    },
}

pub(crate) async fn run(at: &Node, command: Cluster) -> anyhow::Result<()> {
    match command {
        Cluster::Prepare(arguments) => prepare::run(&arguments),
        Cluster::Voters { count } => at.show(&at.open()?.ask(SetVoters { count }).await?, voters),
        Cluster::Upgrade { dry_run } => at.show(&at.open()?.ask(UpgradeCluster { dry_run }).await?, upgrade),
    }
}

fn voters(seats: &Membership) -> anyhow::Result<()> {
    let has = seats.voters.len();
    // Learners become voters by themselves.
    let advice = match (seats.wanted as usize).saturating_sub(has + seats.learners.len()) {
        0 => String::new(),
        1 => ": start another node".to_owned(),
        missing => format!(": start {missing} more nodes"),
    };
    output::line(&format!("the cluster wants {} voters and has {has}{advice}", seats.wanted))
}

fn upgrade(upgrade: &Upgrade) -> anyhow::Result<()> {
    let Upgrade { level, possible, obstacles, brings } = upgrade;
    let is_possible = possible > level;
    output::line(&match () {
        () if is_possible => format!("the cluster uses feature level {level}, and all nodes support level {possible}"),
        () if obstacles.is_empty() => format!("the cluster uses feature level {level}, the newest of its nodes"),
        () => format!("the cluster uses feature level {level}; a newer one is not possible yet"),
    })?;
    obstacles.iter().try_for_each(|obstacle| output::line(&format!("- {obstacle}")))?;
    brings.iter().try_for_each(|improvement| output::line(&format!("new: {improvement}")))?;
    if is_possible {
        output::line("to use it, run `flotillactl cluster upgrade`; after that, older versions cannot start")?;
    }
    Ok(())
}
