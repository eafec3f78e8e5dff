//! A pull-through cache tells each upstream that is a Flotilla which of its images are in use here.

use super::{
    check::REPORT_LIFE,
    site::{Site, Way, is_site},
};
use crate::{proxy::Proxy, replication::sites::Sites};
use async_trait::async_trait;
use flotilla_base::workers::{Report, Scope, Worker};
use flotilla_client::{self as client, transfer::Error};
use flotilla_proto::wire::{
    metadata as wire,
    site::{self, request::Kind},
};
use std::{collections::HashMap, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Time between two questions to an upstream that has not shown itself as a Flotilla.
const PROBE_INTERVAL: Duration = Duration::from_secs(3_600);
/// After a report, the next one waits this many times as long.
const REST_FACTOR: u32 = 20;

/// It runs on every node, because only one that has fetched from an upstream knows what it is.
pub(crate) struct CacheUse {
    proxy: Proxy,
    upstreams: HashMap<String, Upstream>,
}

struct Upstream {
    due: Instant,
    probed: Instant,
    /// The last report that was accepted, and its time.
    sent: Option<(Vec<wire::RunningImage>, Instant)>,
    has_failed: bool,
}

impl CacheUse {
    pub(crate) const INTERVAL: Duration = Duration::from_secs(5);

    pub(crate) fn new(proxy: Proxy) -> Self {
        Self { proxy, upstreams: HashMap::new() }
    }
}

impl Upstream {
    async fn report(&mut self, here: &Site, client: client::Registry, prefix: &str) -> Result<(), Error> {
        let asked =
            site::GetSurvey { repositories: vec![format!("{prefix}**")], silence_ms: Some(0), ..Default::default() };
        let mut used = here.ask::<site::Survey>(Kind::GetSurvey(asked)).await?.used;
        for image in &mut used {
            image.repository.drain(..prefix.len());
        }
        let is_known = self.sent.as_ref().is_some_and(|(sent, at)| *sent == used && at.elapsed() < REPORT_LIFE);
        if !is_known && is_site(&client).await? {
            let report = site::ReportUse { name: "cache".to_owned(), used: used.clone() };
            Site { way: Way::There(client), ..here.clone() }.ask::<()>(Kind::ReportUse(report)).await?;
        }
        if !is_known {
            self.sent = Some((used, Instant::now()));
        }
        Ok(())
    }
}

#[async_trait]
impl Worker for CacheUse {
    const NAME: &'static str = "cache_use";
    const SCOPE: Scope = Scope::EveryNode;

    async fn pass(&mut self, stop: &CancellationToken) -> anyhow::Result<Report> {
        let registry = self.proxy.registry().clone();
        let other = registry.metadata().view()?.site_id()?;
        let here =
            Site { way: Way::Here { sites: Sites::new(registry), rule: "cache".to_owned() }, other, replicated: None };
        for (prefix, client) in self.proxy.clients() {
            let began = Instant::now();
            let upstream = self.upstreams.entry(prefix.clone()).or_insert(Upstream {
                due: began,
                probed: began,
                sent: None,
                has_failed: false,
            });
            if !client.is_site() && upstream.probed.elapsed() > PROBE_INTERVAL {
                upstream.probed = began;
                let _the_client_remembers = stop.run_until_cancelled(is_site(&client)).await;
            }
            if !client.is_site() || began < upstream.due {
                continue;
            }
            let Some(result) = stop.run_until_cancelled(upstream.report(&here, client, &prefix)).await else { break };
            upstream.due = began + (began.elapsed() * REST_FACTOR).min(REPORT_LIFE);
            // Two nodes may report at the same moment, so a single failure means nothing.
            if std::mem::replace(&mut upstream.has_failed, result.is_err())
                && let Err(error @ Error::Registry(_)) = result
                && !error.is_transient()
            {
                warn!("the upstream of {prefix} does not learn which of its images are in use here: {error}");
                upstream.due = began + PROBE_INTERVAL;
            }
        }
        Ok(Report::default())
    }
}
