//! Reports pushed repositories whose names the configuration gives to an upstream. They were pushed before the upstream was added,
//! or through a node that lacks it. A reload that would cause this is refused.

use super::{Proxy, names::Names};
use async_trait::async_trait;
use flotilla_base::{
    config,
    problems::kinds,
    workers::{Report, Scope, Supervisor, Worker},
};
use flotilla_metadata::View;
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::{task::spawn_blocking, time::Instant};
use tokio_util::sync::CancellationToken;

/// Shortest time between two searches.
const INTERVAL: Duration = Duration::from_secs(5);
/// A search reads all repositories, so the pause after it is this many times as long as the search.
const PAUSE_FACTOR: u32 = 200;

pub(super) struct Conflicts {
    proxy: Proxy,
    found: Arc<Mutex<Vec<String>>>,
    next: Instant,
}

impl Conflicts {
    pub(super) fn run(proxy: Proxy, supervisor: &Supervisor) {
        let found = Arc::<Mutex<Vec<String>>>::default();
        supervisor.run(Self { proxy, found: found.clone(), next: Instant::now() }, INTERVAL);
        supervisor.problems().register(kinds::CACHE, move || problem(&found.lock()));
    }
}

/// Fails if a changed section `proxy` would make pushed repositories read-only. Blocks.
pub(crate) fn check_reload(
    present: Option<&config::Proxy>,
    next: Option<&config::Proxy>,
    view: &View,
) -> anyhow::Result<()> {
    let Some(next) = next.filter(|next| Some(*next) != present) else { return Ok(()) };
    let present = present.map(Names::new);
    let is_writable = |name: &str| present.as_ref().is_none_or(|names| names.canonical(name).is_none());

    let hidden = Names::new(next).hidden(view, is_writable)?;
    anyhow::ensure!(
        hidden.is_empty(),
        "proxy would give the names of pushed repositories to an upstream, and make them read-only ({}): use a named entry of \
         proxy.upstreams whose name none of them begins with, or add them to proxy.local",
        hidden.join(", ")
    );
    Ok(())
}

/// The problem of these repositories, if there are any.
pub(super) fn problem(names: &[String]) -> Option<String> {
    (!names.is_empty()).then(|| {
        format!("these repositories have pushed images, but their names belong to an upstream: {}", names.join(", "))
    })
}

#[async_trait]
impl Worker for Conflicts {
    const NAME: &'static str = "proxy_conflicts";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, _: &CancellationToken) -> anyhow::Result<Report> {
        let began = Instant::now();
        if began >= self.next {
            let proxy = self.proxy.clone();
            let found =
                spawn_blocking(move || proxy.names().hidden(&proxy.0.parts.metadata.view()?, |_| true)).await??;
            *self.found.lock() = found;
            self.next = began + began.elapsed() * PAUSE_FACTOR;
        }
        Ok(Report::default())
    }
}
