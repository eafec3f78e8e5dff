//! The command `running`. `report` sends the images that `kubernetes` or `file` has listed.

mod file;
mod kubernetes;
mod mirror;
mod reference;
mod report;
mod workloads;

use crate::{
    Node,
    output::{self, Table},
};
use clap::Subcommand;
use flotilla_proto::admin::running::{ForgetSource, ListRunningImages, ListSources, Source};

#[derive(Subcommand)]
pub(crate) enum Running {
    Report(Box<report::Arguments>),
    /// List the sources (clusters and hosts) that report running images, or the images that one of them runs
    #[command(
        alias = "ls",
        alias = "status",
        after_help = "flotillactl running list\nflotillactl running list prod-eu"
    )]
    List {
        /// Source name
        source: Option<String>,
    },
    /// Remove a decommissioned source, so that its last report no longer protects images
    #[command(after_help = "flotillactl running forget staging")]
    Forget {
        /// Source name
        name: String,
    },
}

pub(crate) async fn run(node: &Node, command: Running) -> anyhow::Result<()> {
    match command {
        Running::Report(arguments) => report::run(node, &arguments).await,
        Running::List { source: Some(source) } => {
            node.show(&node.open()?.ask(ListRunningImages { source }).await?, |images| output::lines("", images))
        }
        Running::List { source: None } => {
            node.show(&node.open()?.ask(ListSources::default()).await?, |sources| list(sources))
        }
        Running::Forget { name } => {
            let mut request = ForgetSource::default();
            request.name.clone_from(&name);
            node.open()?.ask(request).await?;
            node.show(&serde_json::json!({ "forgotten": name }), |_| {
                output::line(&format!("{name} is forgotten, and keeps no images any more"))
            })
        }
    }
}

fn list(sources: &[Source]) -> anyhow::Result<()> {
    if sources.is_empty() {
        return output::line("no source has reported its images");
    }
    let row = |source: &Source| {
        [
            source.name.clone(),
            source.by.clone(),
            source.references.to_string(),
            source.heard.map(|heard| output::ago(heard.0)).unwrap_or_default(),
            if source.silent { "silent" } else { "ok" }.to_owned(),
        ]
    };
    Table::new(["SOURCE", "ACCOUNT", "REFERENCES", "LAST RECORDED", "STATE"]).print(sources.iter().map(row))
}
