//! Requests `/readyz` at the nodes' ops addresses.

use super::{balancer::Backends, files::Node};
use flotilla_client::http::{Body, Client, Settings};
use http::{Request, StatusCode};
use std::{net::SocketAddr, sync::Arc, time::Duration};
use tokio::time::{MissedTickBehavior, interval, timeout};

const FIRST_POLL: Duration = Duration::from_millis(20);
const POLL: Duration = Duration::from_millis(250);
const ANSWER_MAX: Duration = Duration::from_secs(1);

/// A client that uses no proxy, because the nodes are on this machine.
pub(super) fn client() -> anyhow::Result<Client> {
    Ok(Client::new(Settings { proxies: None, ..Settings::default() })?)
}

/// Waits until every node is ready.
pub(super) async fn all_ready(client: &Client, nodes: &[Node]) {
    let each = nodes.iter().map(|node| async move {
        let mut poll = interval(FIRST_POLL);
        poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            poll.tick().await;
            if ready(client, node.ops).await {
                return;
            }
        }
    });
    futures_util::future::join_all(each).await;
}

/// Keeps the readiness of the load balancer's backends up to date. Never returns.
pub(super) async fn watch(client: &Client, backends: Arc<Backends>) {
    let mut poll = interval(POLL);
    poll.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        poll.tick().await;
        let looks = backends.all.iter().map(|backend| async { backend.mark(ready(client, backend.ops).await) });
        futures_util::future::join_all(looks).await;
    }
}

async fn ready(client: &Client, ops: SocketAddr) -> bool {
    let ask = async {
        let request = Request::get(format!("http://{ops}/readyz")).body(Body::empty()).ok()?;
        let reply = client.send(request).await.ok()?;
        let status = reply.status;
        reply.discard().await;
        Some(status)
    };
    timeout(ANSWER_MAX, ask).await == Ok(Some(StatusCode::OK))
}
