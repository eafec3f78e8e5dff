//! One address of a member or a peer: its connections, and what is known about its health.
//!
//! A slow answer does not show that a server has failed: it may wait for a rate, an upstream or the bucket. So a request that has to
//! wait asks the server's `/readyz` beside it, and only gives up if that stays silent, too. Any byte from the server counts
//! as an answer, because on a congested link a probe may wait behind the blocks.

use super::{Error, avoidance::Avoidance};
use bytes::Bytes;
use flotilla_client::http::{Body, Client, Reply};
use futures_util::{
    FutureExt as _,
    future::{BoxFuture, Shared},
};
use http::{HeaderMap, Method, Request, StatusCode, header};
use parking_lot::Mutex;
use std::{io, iter::successors, net::SocketAddr, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// Time between two probes of a server.
pub(super) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest wait for the answer to a probe.
const PROBE_MAX: Duration = Duration::from_secs(3);
/// Silence after which a server counts as gone. It takes two probes, so that one lost packet is not enough.
pub(super) const GONE_AFTER: Duration = Duration::from_secs(6);
/// Longest time without progress of a transfer from a server that answers its probes. A peer may first have to fetch the block over
/// a slow link. But behind a load balancer, a member may be gone although the probes are answered.
const STALL_MAX: Duration = Duration::from_secs(60);
/// Longest answer to a probe.
const PROBE_BYTES_MAX: usize = 4 << 10;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Health {
    Ready,
    /// It takes no new requests, for this reason. Running ones may still end well, as during a graceful stop.
    Unready(String),
    /// Nothing comes back from it.
    Silent(String),
}

pub(super) struct Server {
    pub(super) address: SocketAddr,
    pub(super) avoidance: Mutex<Avoidance>,
    /// Scheme and host, as configured. The certificate must be valid for this host.
    base_url: String,
    client: Client,
    /// Added to each request that does not have them.
    headers: HeaderMap,
    health: Mutex<Health>,
    /// The last sign of life, or else the moment at which this node has learned the address.
    last_heard: Mutex<Instant>,
    last_probe: Mutex<Option<Probe>>,
    /// Added to each probe.
    pub(super) probe_headers: Mutex<HeaderMap>,
}

/// A probe whose result all who ask within [`PROBE_INTERVAL`] share.
struct Probe {
    began: Instant,
    result: Shared<BoxFuture<'static, Health>>,
}

impl Server {
    pub(super) fn new(
        address: SocketAddr,
        base_url: String,
        client: &Client,
        headers: HeaderMap,
        health: Health,
    ) -> Self {
        Self {
            address,
            avoidance: Mutex::default(),
            base_url,
            client: client.pinned_to(address),
            headers,
            health: Mutex::new(health),
            last_heard: Mutex::new(Instant::now()),
            last_probe: Mutex::default(),
            probe_headers: Mutex::default(),
        }
    }

    pub(super) fn health(&self) -> Health {
        self.health.lock().clone()
    }

    pub(super) fn is_ready(&self) -> bool {
        *self.health.lock() == Health::Ready && !self.avoidance.lock().is_active(Instant::now())
    }

    /// True if nothing has come from the server for [`GONE_AFTER`], although it was asked.
    pub(super) fn is_gone(&self) -> bool {
        matches!(*self.health.lock(), Health::Silent(_)) && self.last_heard.lock().elapsed() >= GONE_AFTER
    }

    fn record_sign_of_life(&self) {
        *self.last_heard.lock() = Instant::now();
    }

    /// Sends a request for `target`, a path with its query, and waits for the head of the response.
    pub(super) async fn send(
        &self,
        method: Method,
        target: &str,
        headers: HeaderMap,
        body: Body,
    ) -> Result<Reply, Error> {
        let request = self.request(method, target, headers, body)?;
        let result = self.client.send(request).await;
        // Any other failure may be that of the client whose body is passed on.
        if let Err(error @ flotilla_client::Error::Connect { .. }) = &result {
            *self.health.lock() = health_after(error);
        }
        let reply = result?;
        self.record_sign_of_life();
        Ok(reply)
    }

    /// The next piece of a response of this server.
    pub(super) async fn next_piece(&self, reply: &mut Reply) -> Result<Option<Bytes>, Error> {
        let piece = reply.chunk().await?;
        self.record_sign_of_life();
        Ok(piece)
    }

    /// Reads a whole body of at most `bytes_max`, in the pieces in which it arrives. It may take any time while it makes progress.
    pub(super) async fn read_pieces(&self, reply: &mut Reply, bytes_max: usize) -> Result<Vec<Bytes>, Error> {
        let mut pieces = Vec::new();
        let mut length = 0;
        while let Some(piece) = unless_stalled(self.next_piece(reply)).await? {
            length += piece.len();
            if length > bytes_max {
                return Err(Error::WrongAnswer("its body is too long"));
            }
            pieces.push(piece);
        }
        Ok(pieces)
    }

    fn request(
        &self,
        method: Method,
        target: &str,
        mut headers: HeaderMap,
        body: Body,
    ) -> Result<Request<Body>, flotilla_client::Error> {
        for (name, value) in &self.headers {
            headers.entry(name).or_insert_with(|| value.clone());
        }
        let builder = Request::builder().method(method).uri(format!("{}{target}", self.base_url));
        let mut request = builder.body(body).map_err(flotilla_client::Error::Request)?;
        *request.headers_mut() = headers;
        Ok(request)
    }

    /// Asks the server if it is ready, and records the answer.
    pub(super) async fn probe(&self) -> Health {
        let health = self.ask_health().await;
        self.health.lock().clone_from(&health);
        health
    }

    /// The same without an effect on the choice of servers.
    pub(super) async fn ask_health(&self) -> Health {
        let began = Instant::now();
        let result = {
            let mut last_probe = self.last_probe.lock();
            last_probe.take_if(|probe| probe.began.elapsed() >= PROBE_INTERVAL);
            let probe = last_probe.get_or_insert_with(|| {
                let request = self.request(Method::GET, "/readyz", self.probe_headers.lock().clone(), Body::empty());
                Probe { began: Instant::now(), result: ask_readiness(self.client.clone(), request).boxed().shared() }
            });
            probe.result.clone()
        };

        match result.await {
            Health::Silent(_) if *self.last_heard.lock() > began => match self.health() {
                Health::Silent(_) => Health::Ready,
                known => known,
            },
            silent @ Health::Silent(_) => silent,
            answer => {
                self.record_sign_of_life();
                answer
            }
        }
    }

    /// Returns when the server has answered no probe for `patience`. With zero, that is after the first silent probe: an
    /// interval and the wait for its answer from now.
    pub(super) async fn silence(&self, patience: Duration) {
        let mut last_answer = Instant::now();
        loop {
            sleep(PROBE_INTERVAL).await;
            match self.probe().await {
                Health::Ready | Health::Unready(_) => last_answer = Instant::now(),
                Health::Silent(_) if last_answer.elapsed() >= patience => return,
                Health::Silent(_) => {}
            }
        }
    }

    /// Runs `work`, which waits for this server, until the server has been silent for `patience`.
    pub(super) async fn unless_silent<T>(
        &self,
        patience: Duration,
        work: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, Error> {
        tokio::select! {
            biased;
            result = work => result,
            () = self.silence(patience) => Err(Error::Silent),
        }
    }
}

async fn ask_readiness(client: Client, request: Result<Request<Body>, flotilla_client::Error>) -> Health {
    let exchange = async { client.send(request?).await?.read(PROBE_BYTES_MAX).await };
    match timeout(PROBE_MAX, exchange).await {
        Ok(Ok(answer)) if answer.status == StatusCode::OK => Health::Ready,
        Ok(Ok(answer)) if answer.status == StatusCode::LOOP_DETECTED => Health::Unready(Error::Loop.to_string()),
        Ok(Ok(answer)) => {
            let text = String::from_utf8_lossy(&answer.body);
            let reason = flotilla_client::text::visible(text.trim());
            Health::Unready(format!("/readyz answers {}: {reason}", answer.status.as_u16()))
        }
        Ok(Err(error)) => health_after(&error),
        Err(_) => Health::Silent(format!("no answer within {} s", PROBE_MAX.as_secs())),
    }
}

/// A refused connection is no silence. Either the server stops gracefully and finishes its requests, or its process has ended, and
/// then they fail at once.
fn health_after(error: &flotilla_client::Error) -> Health {
    let causes = || successors(Some(error as &dyn std::error::Error), |cause| cause.source());
    let is_refused = causes()
        .filter_map(|cause| cause.downcast_ref::<io::Error>())
        .any(|cause| cause.kind() == io::ErrorKind::ConnectionRefused);

    let reason = causes().last().map(ToString::to_string).unwrap_or_default();
    if is_refused { Health::Unready(reason) } else { Health::Silent(reason) }
}

pub(super) fn content_length(reply: &Reply) -> Option<u64> {
    reply.headers.get(header::CONTENT_LENGTH)?.to_str().ok()?.parse().ok()
}

/// Waits for the next step of a transfer: the head of a response, or a piece of its body.
pub(super) async fn unless_stalled<T>(step: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(STALL_MAX, step).await.unwrap_or(Err(Error::Stalled))
}
