//! `flotilla config check --running`: checks that a new configuration leads to the store of a cluster that runs, and lists
//! the upgrade steps for that cluster.

use super::{stores::open_stores, upgrade_steps};
use crate::storage::marker::Marker;
use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use flotilla_base::config::Config;
use flotilla_blobstore::BlobStore;
use flotilla_client::http::{Client, Settings};
use futures_util::future::join_all;
use http::Request;
use std::{net::SocketAddr, time::Duration};
use tokio::{net::lookup_host, time::timeout};

/// Longest wait for the marker of a store.
const STORE_WAIT: Duration = Duration::from_secs(30);
/// Longest wait for a node.
const NODE_WAIT: Duration = Duration::from_secs(5);
/// Largest number of nodes that are asked.
const NODES_MAX: usize = 32;
/// Largest size of their answers in bytes.
const ANSWER_BYTES_MAX: usize = 64 << 10;

const MOVE: &str = "To move to another store, see docs/second-store.md";

/// A node that belongs to a cluster.
struct Member {
    version: String,
    /// `None` for versions that do not tell it.
    cluster_id: Option<String>,
}

/// Reads the markers of the stores in `config`, and compares them with the nodes whose ops address is `ops`. Writes nothing.
///
/// # Errors
/// If a store cannot be read, or a node with this configuration would not find its cluster's store.
pub(crate) async fn check_running(config: &Config, ops: &str) -> anyhow::Result<String> {
    let stores = open_stores(config).await?;
    let first = stores.current();
    let name = first.describe();
    let marker = read_marker(&**first).await?;
    let members = members(ops).await?;
    if members.is_empty() {
        return Ok(format!("# warning: no node of a cluster answers at {ops}, so {name} was only read\n"));
    }
    let Some(marker) = marker else {
        bail!("{name} is not the store of the running cluster: it has no flotilla.json. Correct `storage`. {MOVE}");
    };
    let ids = Vec::from_iter(members.iter().filter_map(|member| member.cluster_id.as_deref()));
    ensure!(
        ids.is_empty() || ids.contains(&marker.cluster_id.as_str()),
        "{name} belongs to cluster {}, and not to the running one: correct `storage`. {MOVE}",
        marker.cluster_id
    );
    ensure!(
        !marker.role.is_copy(),
        "{name} is the second store of the running cluster: run `flotillactl store switch` first"
    );

    let mut page = format!("# {name} is the store of the running cluster\n");
    if let Some(pair) = stores.pair()
        && let Some(other) =
            read_marker(&*pair.secondary).await?.filter(|other| !other.is_related(&marker) && !other.role.is_copy())
    {
        let second = pair.secondary.describe();
        page += &format!("# warning: {second} has the marker of cluster {}: check backup.store\n", other.cluster_id);
    }

    if let Some(other) = members.iter().find(|member| member.version != env!("CARGO_PKG_VERSION")) {
        page += &upgrade_steps::describe(config, &other.version).await;
    }
    Ok(page)
}

async fn read_marker(store: &dyn BlobStore) -> anyhow::Result<Option<Marker>> {
    let read = timeout(STORE_WAIT, Marker::read(store)).await.context("it does not answer").flatten();
    read.with_context(|| format!("cannot read {}", store.describe()))
}

/// Asks each address of the name.
async fn members(ops: &str) -> anyhow::Result<Vec<Member>> {
    ensure!(
        flotilla_base::config::address::split(ops).is_some(),
        "--running needs a host and a port, like node-1.example:5001"
    );
    let client = Client::new(Settings { proxies: None, ..Settings::default() })?;
    // The name of a Service without pods has no address.
    let addresses = lookup_host(ops).await.into_iter().flatten().take(NODES_MAX);
    let asked = addresses.map(|address| timeout(NODE_WAIT, member(&client, address)));
    Ok(join_all(asked).await.into_iter().flatten().flatten().collect())
}

async fn member(client: &Client, address: SocketAddr) -> Option<Member> {
    let get = async |path: &str| {
        let request = Request::get(format!("http://{address}{path}")).body(Bytes::new().into()).ok()?;
        let answer = client.send(request).await.ok()?.read(ANSWER_BYTES_MAX).await.ok()?;
        answer.status.is_success().then_some(answer.body)
    };
    let variables: serde_json::Value = serde_json::from_slice(&get("/debug/vars").await?).ok()?;
    let cluster_id = variables["registry"]["cluster_id"].as_str().map(str::to_owned);
    let version = variables["registry"]["version"].as_str().unwrap_or("an unknown version").to_owned();
    (cluster_id.is_some() || get("/readyz").await.is_some()).then_some(Member { version, cluster_id })
}
