//! Requests for content that another node has. `port::transfer` answers them.

use super::RaftStore;
use crate::{
    handlers::{Content, Handler},
    net::peers::CLUSTER,
    replica::compare::{self, LATELY},
};
use bytes::Bytes;
use futures_util::{StreamExt as _, TryStreamExt as _};
use http::{Request, Response, header};
use http_body_util::{BodyExt as _, Empty};
use hyper::client;
use hyper_util::rt::TokioIo;
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{io, sync::Arc, time::Duration};
use tokio::runtime::Handle;

impl RaftStore {
    /// Sets the handler for the requests of other nodes. Until then they are refused.
    pub fn serve_transfers(&self, handler: Handler) {
        self.set_transfers(Some(handler));
    }

    pub(crate) fn set_transfers(&self, handler: Option<Handler>) {
        self.host.transfers.store(handler.map(Arc::new));
    }

    /// Id of this node, and of the other members that have recently answered. `None` before it has an id.
    /// A learner knows that of other learners only after a recent call of [`RaftStore::answers`], or while it has no leader.
    pub fn live_members(&self) -> Option<(u64, Vec<u64>)> {
        let replica = &self.host.parts()?.replica;
        let membership = replica.raft.server_metrics().borrow_watched().membership_config.clone();
        let is_live = |node: &u64| match replica.agreement.last(*node) {
            // Busy nodes answer late, and a node that is passed over causes a second fetch.
            Some((since, _)) => since < LATELY * 2,
            None => replica.elapsed() < LATELY * 2,
        };
        Some((replica.me.node_id, compare::others(&replica.me, &membership).into_keys().filter(is_live).collect()))
    }

    /// The other members, each with the time since it last answered this node, or else since this node started.
    pub fn silence_of_members(&self) -> Option<Vec<(u64, Duration)>> {
        let replica = &self.host.parts()?.replica;
        let membership = replica.raft.server_metrics().borrow_watched().membership_config.clone();
        let silence = |node: u64| replica.agreement.last(node).map_or_else(|| replica.elapsed(), |(since, _)| since);
        Some(compare::others(&replica.me, &membership).into_keys().map(|node| (node, silence(node))).collect())
    }

    /// Requests `path` from another member. Returns when the head of the response arrives.
    pub async fn transfer(&self, node: u64, path: &str) -> io::Result<Response<Content>> {
        let replica = &self.host.parts().ok_or(io::ErrorKind::NotConnected)?.replica;
        let membership = replica.raft.server_metrics().borrow_watched().membership_config.clone();
        let info = membership.membership().get_node(&node).ok_or(io::ErrorKind::NotFound)?;
        let stream = replica.peers.connect(&replica.peers.locate(node, &info.address)).await?;
        let (mut sender, connection) =
            client::conn::http1::handshake(TokioIo::new(stream)).await.map_err(io::Error::other)?;
        let stopping = self.host.stopping.clone();
        let connection = async move { stopping.run_until_cancelled(connection).await };
        // Its errors are also those of the response.
        self.host.tasks.spawn_on(connection, &Handle::current());
        let request = Request::get(path).header(header::HOST, "node").header(CLUSTER, &replica.me.cluster_id);
        let request = request.body(Empty::<Bytes>::new()).map_err(io::Error::other)?;
        let response = sender.send_request(request).await.map_err(io::Error::other)?;
        Ok(response.map(|body| {
            let content = body.into_data_stream().map_err(io::Error::other);
            // The connection ends with its sender.
            content.inspect(move |_| _ = &sender).boxed()
        }))
    }
}
