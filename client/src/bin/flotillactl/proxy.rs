//! The command `proxy`, for the pull-through cache.

use crate::{
    Node,
    output::{self, count, size},
};
use clap::Subcommand;
use flotilla_proto::admin::{
    CacheStatus, Purged,
    requests::{AcceptTag, GetProxy, PurgeProxy},
};

#[derive(Subcommand)]
pub(crate) enum Proxy {
    /// Show the status of the upstream registries, and the cache size and hits
    #[command(after_help = "flotillactl proxy status")]
    Status,
    /// Update a cached tag to the current upstream image without waiting for proxy.minage
    #[command(after_help = "flotillactl proxy accept docker.io/library/alpine:3")]
    Accept {
        /// Image name, including the tag
        image: String,
    },
    /// Remove cached images; the next pull fetches them again
    #[command(after_help = "flotillactl proxy purge ghcr.io/org/app")]
    Purge {
        /// Upstream registry (ghcr.io) or image name (ghcr.io/org/app). If omitted, all cached images are removed
        name: Option<String>,
        /// Also remove images that are reported as running; the upstream may no longer have them
        #[arg(long)]
        force: bool,
    },
}

pub(crate) async fn run(node: &Node, command: Proxy) -> anyhow::Result<()> {
    match command {
        Proxy::Status => node.show(&node.open()?.ask(GetProxy {}).await?, status),
        Proxy::Accept { image } => {
            let digest = node.open()?.ask(AcceptTag { image: image.clone() }).await?;
            node.show(&digest, |digest| output::line(&format!("{image} is {digest}")))
        }
        Proxy::Purge { name, force } => node.show(&node.open()?.ask(PurgeProxy { name, force }).await?, purged),
    }
}

fn status(status: &CacheStatus) -> anyhow::Result<()> {
    for upstream in &status.upstreams {
        output::line(&format!("{} ({})", upstream.name, upstream.url))?;
        output::line(&match &upstream.problem {
            Some(problem) => format!("  problem: {problem}"),
            None => "  reachable".to_owned(),
        })?;
        if let Some(paused) = upstream.paused_ms {
            output::line(&format!("  paused: the next attempt is in {}", output::duration(paused)))?;
        }
        if let Some(remaining) = upstream.remaining {
            output::line(&format!("  requests left: {remaining}"))?;
        }
        for alternative in &upstream.alternatives {
            let state = alternative.problem.as_deref().unwrap_or("reachable");
            output::line(&format!("  alternative {}: {state}", alternative.url))?;
        }
        output::line(&format!("  cached: {}, {}", count(upstream.repositories, "repository"), size(upstream.bytes)))?;
    }
    let bytes: u64 = status.upstreams.iter().map(|upstream| upstream.bytes).sum();
    let limit = status.size.map_or_else(|| "no limit".to_owned(), |limit| format!("limit {}", size(limit)));
    let all = status.hits + status.misses;
    let share = (status.hits * 100).checked_div(all).map(|share| format!(" ({share}%)")).unwrap_or_default();
    output::line(&format!("cache: {}, {limit}", size(bytes)))?;
    output::line(&format!("hits of this node since its start: {} of {all} requests{share}", status.hits))
}

fn purged(Purged { repositories, bytes }: &Purged) -> anyhow::Result<()> {
    output::line(&format!("{} with {} removed from the cache", count(*repositories, "repository"), size(*bytes)))
}
