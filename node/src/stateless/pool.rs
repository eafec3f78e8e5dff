//! The servers that a setting names. Each of its names may have many addresses, and they change.

use super::server::Server;
use flotilla_base::config::Host;
use flotilla_client::http::{host_of, port_of};
use futures_util::future::join_all;
use http::Uri;
use parking_lot::RwLock;
use std::{
    collections::{BTreeMap, HashMap},
    io,
    net::SocketAddr,
    sync::Arc,
    time::Duration,
};
use tokio::{net::lookup_host, time::timeout};

/// Time between two lookups of the names.
pub(super) const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// Longest wait for a lookup.
const LOOKUP_MAX: Duration = Duration::from_secs(5);
/// Largest number of servers. Further addresses are ignored.
const SERVERS_MAX: usize = 4_096;

pub(super) struct Pool {
    names: Vec<Name>,
    servers: RwLock<Arc<[Arc<Server>]>>,
}

struct Name {
    base_url: String,
    /// From the last lookup that has succeeded, so that a failure of DNS takes no server away.
    addresses: RwLock<Vec<SocketAddr>>,
}

impl Pool {
    /// A pool that is empty until [`Pool::look_up`].
    pub(super) fn new(hosts: &[Host]) -> Arc<Self> {
        let name = |host: &Host| Name {
            base_url: format!("{}://{}", host.scheme, host.authority),
            addresses: RwLock::default(),
        };
        Arc::new(Self { names: hosts.iter().map(name).collect(), servers: RwLock::default() })
    }

    /// In the order of their addresses.
    pub(super) fn servers(&self) -> Arc<[Arc<Server>]> {
        self.servers.read().clone()
    }

    /// Brings the servers in line with DNS. `create` gets each new address with its base URL, and may leave it out. Returns a
    /// sentence for each name whose lookup has failed.
    pub(super) async fn look_up(&self, create: impl Fn(SocketAddr, String) -> Option<Server>) -> Vec<String> {
        let results = join_all(self.names.iter().map(|name| addresses_of(&name.base_url))).await;

        let mut failures = Vec::new();
        let mut base_urls = BTreeMap::new();
        for (name, result) in self.names.iter().zip(results) {
            match result {
                Ok(addresses) => *name.addresses.write() = addresses,
                Err(error) => failures.push(format!("{}: {error}", name.base_url)),
            }
            base_urls.extend(name.addresses.read().iter().map(|address| (*address, &name.base_url)));
        }

        // A known server keeps its connections and its health.
        let known: HashMap<SocketAddr, Arc<Server>> =
            self.servers().iter().map(|server| (server.address, server.clone())).collect();
        let servers = base_urls.into_iter().filter_map(|(address, base_url)| match known.get(&address) {
            Some(server) => Some(server.clone()),
            None => create(address, base_url.clone()).map(Arc::new),
        });
        let servers = servers.take(SERVERS_MAX).collect();
        *self.servers.write() = servers;
        failures
    }
}

async fn addresses_of(base_url: &str) -> io::Result<Vec<SocketAddr>> {
    let url: Uri = base_url.parse().map_err(io::Error::other)?;
    let addresses = timeout(LOOKUP_MAX, lookup_host((host_of(&url), port_of(&url)))).await??;
    Ok(addresses.collect())
}
