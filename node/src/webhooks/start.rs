//! Opens the endpoints of the section `notifications`.

use super::{RegistryUrl, Setup, Source, Webhooks};
use anyhow::Context;
use flotilla_base::config::{Config, address};
use flotilla_raft::RaftStore;
use prometheus_client::registry::Registry as MetricsRegistry;
use std::{fs, sync::Arc};

/// Opens the endpoints, if there are any, as the successor of `earlier`.
pub(crate) fn open(
    config: &Config,
    raft: &Arc<RaftStore>,
    metrics: &mut MetricsRegistry,
    earlier: Option<&Webhooks>,
) -> anyhow::Result<Option<Webhooks>> {
    // In a cluster, the address of a node that was removed is unknown.
    let alone = if config.cluster.is_none() { own_address(config) } else { String::new() };
    let (leader, members) = (raft.clone(), raft.clone());
    let setup = Setup {
        metadata: raft.clone(),
        leads: Arc::new(move || leader.is_leader()),
        source: Arc::new(move |id| source(&members, id, &alone)),
        include_references: config.notifications.include_references,
    };
    let directory = config.data_dir.join("pulls");
    let webhooks = Webhooks::open(&config.notifications, &directory, config.events.size, setup, metrics, earlier)
        .context("notifications")?;
    Ok(webhooks.map(|webhooks| Webhooks { registry_url: RegistryUrl::new(config), ..webhooks }))
}

/// Describes the node with this ID, or this one for 0. `alone` is its address if it has no section `cluster`.
fn source(raft: &RaftStore, id: u64, alone: &str) -> Source {
    let status = raft.status();
    let id = if id == 0 { status.node_id.unwrap_or_default() } else { id };
    let address = status.nodes.into_iter().find(|node| node.id == id).map(|node| node.address);
    let addr = address.filter(|address| !address.is_empty()).unwrap_or_else(|| alone.to_owned());
    Source { addr, id: id.to_string() }
}

/// Host name with the public port, as in registry:2.
pub(super) fn own_address(config: &Config) -> String {
    let host = fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let port = address::split(&config.http.addr).map(|(_, port)| format!(":{port}")).unwrap_or_default();
    format!("{}{port}", host.trim())
}
