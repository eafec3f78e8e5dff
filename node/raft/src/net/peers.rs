//! Connections to other nodes. Each peer has four, so that a heartbeat never waits behind a megabyte of entries: for appends, for
//! control (heartbeats, votes), for snapshots, and for forwarded proposals and reads.

use super::{
    link::{Connection, Link},
    names,
    tls::Tls,
};
use crate::types::{DiskId, NodeInfo};
use flotilla_proto::wire::cluster::{
    forward_client::ForwardClient, join_client::JoinClient, outage_client::OutageClient, raft_client::RaftClient,
};
use futures_util::future::BoxFuture;
use http::Uri;
use hyper_util::rt::TokioIo;
use parking_lot::Mutex;
use std::{
    collections::HashMap,
    io,
    task::{Context, Poll},
    time::Duration,
};
use tokio::sync::watch;
use tonic::{
    Request, Status,
    codegen::Service,
    metadata::{Ascii, MetadataMap, MetadataValue},
    service::{Interceptor, interceptor::InterceptedService},
    transport::{Channel, Endpoint},
};

/// Largest size of a message in bytes, for clients and servers.
pub(crate) const MESSAGE_BYTES_MAX: usize = 16 << 20;
const CHANNELS_MAX: usize = 256;
/// Time from a change of the certificates to the renewal of the connections. So the files can be replaced on all nodes at once.
const RENEWAL_DELAY: Duration = Duration::from_secs(5);

/// Purpose of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Lane {
    /// Log entries.
    Append,
    /// Heartbeats, votes and leadership transfers.
    Control,
    /// Snapshots.
    Snapshot,
    /// Proposals and read indexes for the leader; discovery.
    Forward,
}

/// The sender and the receiver of a call, checked by the receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Envelope {
    /// Id of the cluster that both belong to.
    pub cluster_id: String,
    /// The sender.
    pub from_node: u64,
    /// Its disk.
    pub from_disk: DiskId,
    /// The receiver.
    pub to_node: u64,
    /// Its disk.
    pub to_disk: DiskId,
}

/// Identity of this node in its cluster.
#[derive(Clone, Debug)]
pub struct LocalNode {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Name of the cluster.
    pub cluster_name: String,
    /// Node id that it votes with.
    pub node_id: u64,
    /// Its address, disk id and name.
    pub info: NodeInfo,
    /// True if it had a log before.
    pub log_seen: bool,
}

impl LocalNode {
    /// Headers for calls to another member. Fails if the cluster id is not a valid header value.
    pub fn seal(&self, to_node: u64, to: &NodeInfo) -> Result<Seal, Status> {
        let envelope = Envelope {
            cluster_id: self.cluster_id.clone(),
            from_node: self.node_id,
            from_disk: self.info.disk_id,
            to_node,
            to_disk: to.disk_id,
        };
        envelope.sealed()
    }
}

/// Header with the id of the cluster.
pub(crate) const CLUSTER: &str = "flotilla-cluster";
const FROM_NODE: &str = "flotilla-from-node";
const FROM_DISK: &str = "flotilla-from-disk";
const TO_NODE: &str = "flotilla-to-node";
const TO_DISK: &str = "flotilla-to-disk";

impl Envelope {
    /// Reads the envelope from the headers of a call.
    pub(crate) fn read(metadata: &MetadataMap) -> Option<Self> {
        let text = |key| metadata.get(key)?.to_str().ok();
        let disk = |key| DiskId::from_bytes(&hex::decode(text(key)?).ok()?);
        Some(Self {
            cluster_id: text(CLUSTER)?.to_owned(),
            from_node: text(FROM_NODE)?.parse().ok()?,
            from_disk: disk(FROM_DISK)?,
            to_node: text(TO_NODE)?.parse().ok()?,
            to_disk: disk(TO_DISK)?,
        })
    }

    /// Headers with this envelope. Fails if the cluster id is not a valid header value.
    pub(crate) fn sealed(&self) -> Result<Seal, Status> {
        let value = |text: String| MetadataValue::try_from(text).map_err(|_| Status::internal("invalid cluster id"));
        Ok(Seal([
            (CLUSTER, value(self.cluster_id.clone())?),
            (FROM_NODE, value(self.from_node.to_string())?),
            (FROM_DISK, value(self.from_disk.to_string())?),
            (TO_NODE, value(self.to_node.to_string())?),
            (TO_DISK, value(self.to_disk.to_string())?),
        ]))
    }
}

/// Adds the headers of an [`Envelope`] to every call.
#[derive(Clone)]
pub struct Seal([(&'static str, MetadataValue<Ascii>); 5]);

impl Interceptor for Seal {
    fn call(&mut self, mut request: Request<()>) -> Result<Request<()>, Status> {
        for (key, value) in &self.0 {
            request.metadata_mut().insert(*key, value.clone());
        }
        Ok(request)
    }
}

/// A channel whose calls carry an [`Envelope`].
pub(crate) type Sealed = InterceptedService<Channel, Seal>;

/// All connections of this node.
pub struct Peers {
    link: Link,
    tls: Option<Tls>,
    runtime: tokio::runtime::Handle,
    channels: Mutex<HashMap<(String, Lane), Channel>>,
    /// Changes after each renewal of the connections.
    renewed: watch::Sender<()>,
    /// Addresses of the members. openraft's clients keep the address they were created with.
    addresses: Mutex<HashMap<u64, Place>>,
}

/// Address of a member.
#[derive(Default)]
struct Place {
    /// Address in the membership, once it was looked up.
    listed: Option<String>,
    /// Address at which the member was last found.
    current: String,
}

impl Peers {
    /// Creates an empty set of connections. They will run on `runtime`, whichever runtime uses them.
    pub fn new(link: Link, tls: Option<Tls>, runtime: tokio::runtime::Handle) -> Self {
        let renewed = watch::Sender::new(());
        Self { link, tls, runtime, channels: Mutex::default(), renewed, addresses: Mutex::default() }
    }

    /// Opens new connections some time after the certificates have changed. Never returns.
    pub(crate) async fn renew(&self) {
        let Some(mut tls) = self.tls.clone() else { return std::future::pending().await };
        loop {
            tls.changed().await;
            tokio::time::sleep(RENEWAL_DELAY).await;
            // Calls in progress end on their old connections.
            self.channels.lock().clear();
            self.renewed.send_replace(());
        }
    }

    /// Resolves after the next renewal of the connections. Calls without an end must then end, and begin again.
    pub fn renewal(&self) -> impl Future<Output = ()> + Send + use<> {
        let mut renewed = self.renewed.subscribe();
        async move { _ = renewed.changed().await }
    }

    /// Expiry of this node's certificate in Unix seconds.
    pub fn certificate_expiry(&self) -> Option<u64> {
        self.tls.as_ref()?.expiry()
    }

    /// True if a TLS handshake has failed in the last seconds.
    pub(crate) fn has_tls_failures(&self) -> bool {
        self.tls.as_ref().is_some_and(Tls::has_failures)
    }

    /// Connection to `address` for `lane`. It connects on first use and reconnects after a failure.
    pub fn channel(&self, address: &str, lane: Lane) -> Result<Channel, Status> {
        let key = (address.to_owned(), lane);
        let mut channels = self.channels.lock();
        if let Some(channel) = channels.get(&key) {
            return Ok(channel.clone());
        }
        if channels.len() >= CHANNELS_MAX {
            channels.clear();
        }
        let _runtime = self.runtime.enter();
        let endpoint = endpoint(address).map_err(|error| Status::unavailable(error.to_string()))?;
        let (address, link, tls) = (address.to_owned(), self.link.clone(), self.tls.clone());
        let channel = endpoint.connect_with_connector_lazy(Connector { address, link, tls });
        channels.insert(key, channel.clone());
        Ok(channel)
    }

    /// Opens a connection to `address` that is used for one purpose only, on the runtime of the caller.
    pub async fn connect(&self, address: &str) -> io::Result<Connection> {
        open(self.link.clone(), self.tls.clone(), address.to_owned()).await
    }

    /// Records the address at which a member was found.
    pub fn place(&self, node_id: u64, address: &str) {
        let mut addresses = self.addresses.lock();
        address.clone_into(&mut addresses.entry(node_id).or_default().current);
    }

    /// Current address of a member, which has the address `listed` in the membership. If the member was found at another one, that
    /// one counts until the membership changes.
    pub(crate) fn locate(&self, node_id: u64, listed: &str) -> String {
        let mut addresses = self.addresses.lock();
        let place = addresses.entry(node_id).or_default();
        let before = place.listed.replace(listed.to_owned());
        if place.current.is_empty() || before.is_some_and(|before| before != listed) {
            listed.clone_into(&mut place.current);
        }
        place.current.clone()
    }

    /// Last known address of a member.
    pub fn address_of(&self, node_id: u64) -> Option<String> {
        let addresses = self.addresses.lock();
        addresses.get(&node_id).map(|place| place.current.clone())
    }

    /// Client of the Raft service of a member.
    pub fn raft(&self, address: &str, seal: &Seal, lane: Lane) -> Result<RaftClient<Sealed>, Status> {
        let client = RaftClient::with_interceptor(self.channel(address, lane)?, seal.clone());
        Ok(client.max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Client of the Forward service of a member.
    pub fn forward(&self, node: &NodeInfo, seal: &Seal) -> Result<ForwardClient<Sealed>, Status> {
        let client = ForwardClient::with_interceptor(self.channel(&node.address, Lane::Forward)?, seal.clone());
        Ok(client.max_decoding_message_size(MESSAGE_BYTES_MAX).max_encoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Client of the Outage service of a member.
    pub fn outage(&self, address: &str, seal: &Seal) -> Result<OutageClient<Sealed>, Status> {
        let client = OutageClient::with_interceptor(self.channel(address, Lane::Forward)?, seal.clone());
        Ok(client.max_decoding_message_size(MESSAGE_BYTES_MAX))
    }

    /// Client of the Join service at `address`.
    pub fn join(&self, address: &str) -> Result<JoinClient<Channel>, Status> {
        Ok(JoinClient::new(self.channel(address, Lane::Forward)?))
    }
}

fn endpoint(address: &str) -> Result<Endpoint, tonic::transport::Error> {
    // With `https`, tonic would perform the TLS handshake itself.
    let endpoint = Endpoint::from_shared(format!("http://{}", names::target(address)))?;
    Ok(endpoint
        .http2_keep_alive_interval(Duration::from_secs(2))
        .keep_alive_timeout(Duration::from_secs(4))
        .keep_alive_while_idle(true)
        .initial_stream_window_size(4 << 20)
        .initial_connection_window_size(8 << 20))
}

/// Opens the connections of a channel.
struct Connector {
    address: String,
    link: Link,
    tls: Option<Tls>,
}

impl Service<Uri> for Connector {
    type Response = TokioIo<Connection>;
    type Error = io::Error;
    type Future = BoxFuture<'static, io::Result<Self::Response>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _uri: Uri) -> Self::Future {
        let opened = open(self.link.clone(), self.tls.clone(), self.address.clone());
        Box::pin(async move { opened.await.map(TokioIo::new) })
    }
}

async fn open(link: Link, tls: Option<Tls>, address: String) -> io::Result<Connection> {
    let stream = (link.dial)(names::target(&address).to_owned()).await?;
    match tls {
        Some(tls) => tls.connect(&address, stream).await,
        None => Ok(stream),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_member_that_was_found_keeps_its_address_until_the_membership_changes() {
        let peers = Peers::new(Link::default(), None, tokio::runtime::Handle::current());
        assert_eq!(peers.locate(1, "old:1"), "old:1");
        peers.place(1, "new:1");
        assert_eq!(peers.locate(1, "old:1"), "new:1");
        assert_eq!(peers.locate(1, "third:1"), "third:1");
        peers.place(2, "new:2");
        assert_eq!(peers.locate(2, "old:2"), "new:2", "found before it was looked up");
        assert_eq!(peers.address_of(2).as_deref(), Some("new:2"));
    }
}
