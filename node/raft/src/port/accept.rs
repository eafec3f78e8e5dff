//! Accepts connections on the cluster port, authenticates their clients, and passes the calls to `service`.

use super::{
    lines,
    service::{Peer, Port},
    transfer::{self, Begun},
};
use crate::{
    error::Error,
    host::Host,
    net::{
        link::{Accepted, Connection, Users},
        tls::Tls,
    },
};
use flotilla_base::config;
use futures_util::StreamExt as _;
use hyper::{body::Incoming, server::conn::http2, service::service_fn};
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use sha2::{Digest as _, Sha256};
use std::{
    collections::VecDeque,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};
use tokio_util::sync::CancellationToken;
use tonic::{body::Body, codegen::Service as _};

/// Largest number of clients that are authenticated at the same time. A further one replaces the oldest, so that clients that send
/// nothing do not keep the nodes from connecting.
pub(crate) const HANDSHAKES_MAX: usize = 256;
/// Pause after a failed accept, for example if the process is out of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// Sender of a call. Each request has it as an extension.
#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// Its address.
    pub from: IpAddr,
    /// SHA-256 of its certificate, in hex. `None` without TLS.
    pub certificate: Option<String>,
}

/// Opens the cluster port and serves it until the node stops.
pub(crate) async fn listen(host: &Arc<Host>, cluster: &config::Cluster, tls: Option<Tls>) -> Result<(), Error> {
    let users = match tls {
        Some(_) => Users::All,
        None if config::address::is_loopback(&cluster.addr) => Users::Own,
        None => return Err(Error::Plaintext(cluster.addr.clone())),
    };
    let failed = |source| Error::Listen { address: cluster.addr.clone(), source };
    // The listener must be created on the runtime that serves it.
    let listening = host.runtime.spawn((host.options.link.listen)(cluster.addr.clone(), users)).await;
    let accepted = listening.map_err(|error| failed(error.into()))?.map_err(failed)?;
    let server = Arc::new(Server::new(host.clone(), tls));
    host.spawn(server.run(accepted));
    Ok(())
}

struct Server {
    host: Arc<Host>,
    port: Port,
    tls: Option<Tls>,
    http2: http2::Builder<TokioExecutor>,
}

impl Server {
    fn new(host: Arc<Host>, tls: Option<Tls>) -> Self {
        let mut http2 = http2::Builder::new(TokioExecutor::new());
        http2
            .timer(TokioTimer::new())
            .keep_alive_interval(PING_INTERVAL)
            .keep_alive_timeout(PING_INTERVAL)
            .initial_stream_window_size(4 << 20)
            .initial_connection_window_size(8 << 20)
            // After a pause of this process, all heartbeats of this time arrive cancelled.
            .max_pending_accept_reset_streams(1024)
            .max_concurrent_streams(1024);
        Self { port: Port::new(&host), host, tls, http2 }
    }

    async fn run(self: Arc<Self>, mut accepted: Accepted) {
        let accept = async {
            // Dropping a guard ends the handshake of its connection.
            let mut handshakes = VecDeque::new();
            while let Some(next) = accepted.next().await {
                match next {
                    Ok((stream, from)) => {
                        let replaced = CancellationToken::new();
                        handshakes.push_back(replaced.clone().drop_guard());
                        if handshakes.len() > HANDSHAKES_MAX {
                            handshakes.pop_front();
                        }
                        let server = self.clone();
                        // Streams of peers never end by themselves, so connections are dropped when the node stops.
                        self.host.tasks.spawn(async move {
                            let stopping = &server.host.stopping;
                            stopping.run_until_cancelled(server.connection(stream, from, replaced)).await
                        });
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept a connection on the cluster port");
                        tokio::time::sleep(ACCEPT_PAUSE).await;
                    }
                }
            }
        };
        self.host.stopping.run_until_cancelled(accept).await;
    }

    /// Serves a connection until it ends, or until its client is no longer trusted. `replaced` ends the handshake.
    async fn connection(&self, stream: Connection, from: SocketAddr, replaced: CancellationToken) {
        let (stream, client) = match &self.tls {
            None => (stream, None),
            Some(tls) => match replaced.run_until_cancelled(tls.accept(&from.to_string(), stream)).await {
                Some(Ok((stream, client))) => (stream, Some(client)),
                Some(Err(error)) => return tracing::debug!(%error, %from, "the TLS handshake failed"),
                None => return tracing::debug!(%from, "the TLS handshake took too long: other clients wait"),
            },
        };
        let stream = match Begun::wait(stream).await {
            Ok(stream) if stream.is_transfer() => return transfer::serve(&self.host, stream),
            Ok(stream) => stream,
            Err(error) => return tracing::debug!(%error, %from, "a connection of the cluster port sent nothing"),
        };
        let certificate = client.as_ref().and_then(|client| client.chain.first().map(Sha256::digest));
        let caller = Caller { from: from.ip().to_canonical(), certificate: certificate.map(hex::encode) };
        let port = self.port.clone();
        let service = service_fn(move |mut request: http::Request<Incoming>| {
            request.extensions_mut().insert(caller.clone());
            port.clone().call(request.map(Body::new))
        });
        let served = async {
            if stream.is_line() {
                return lines::serve(Peer(self.host.clone()), stream).await;
            }
            self.http2.serve_connection(TokioIo::new(stream), service).await.map_err(io::Error::other)
        };
        let distrusted = async {
            match (&self.tls, &client) {
                (Some(tls), Some(client)) => tls.clone().distrusts(client).await,
                _ => std::future::pending().await,
            }
        };
        tokio::select! {
            biased; // the second future is polled only while the connection waits
            ended = served => {
                if let Err(error) = ended {
                    tracing::debug!(%error, %from, "a connection of the cluster port ended early");
                }
            }
            () = distrusted => tracing::warn!(%from, "closed a connection: the CA of its certificate was removed"),
        }
    }
}
