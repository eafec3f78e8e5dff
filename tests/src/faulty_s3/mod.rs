//! A proxy that makes a store fail like S3 services do: it occasionally loses a response after the operation took effect, sends a
//! request twice, returns 200 with an error in the body, reports a partial bulk delete, or returns `SlowDown`.
//!
//! Requests pass unchanged, including `Host`, so their signatures stay valid. A seeded generator chooses the faults in the order
//! of arrival. [`operation`] classifies the requests, [`fault`] defines the faults of each operation.

pub mod fault;
pub mod operation;
#[cfg(test)]
mod tests;

use crate::{
    http::{AnyBody, exchange, full},
    ports,
};
use anyhow::{Result, bail};
use bytes::Bytes;
pub use fault::{Fault, Rates};
use futures_util::stream;
use http::{HeaderValue, Request, Response, StatusCode, header};
use http_body::Frame;
use http_body_util::{BodyExt, Full, StreamBody, combinators::BoxBody};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use operation::Operation;
use parking_lot::{Mutex, MutexGuard};
use rand::{Rng, SeedableRng, rngs::StdRng};
use std::{collections::BTreeMap, convert::Infallible, fmt, io, sync::Arc, time::Duration};
use tokio::{net::TcpListener, task::JoinSet, time::sleep};

type Body = BoxBody<Bytes, io::Error>;
/// A buffered request that can be sent twice.
type Held = Request<Bytes>;

/// A running proxy.
pub struct FaultyS3 {
    /// `host:port` it listens on.
    pub listen: String,
    inner: Arc<Inner>,
    _task: JoinSet<()>,
}

struct Inner {
    store: String,
    state: Mutex<State>,
    /// Requests to be repeated later.
    late: Mutex<JoinSet<()>>,
}

struct State {
    random: StdRng,
    rates: Rates,
    chances: BTreeMap<(Operation, Fault), u32>,
    counters: Counters,
}

/// Counts of requests and faults, by operation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Number of requests.
    pub requests: BTreeMap<Operation, u64>,
    /// Number of faults.
    pub faults: BTreeMap<(Operation, Fault), u64>,
}

impl Counters {
    /// Number of all faults.
    pub fn injected(&self) -> u64 {
        self.faults.values().sum()
    }

    /// Number of faults of one kind.
    pub fn of_fault(&self, fault: Fault) -> u64 {
        self.faults.iter().filter(|((_, kind), _)| *kind == fault).map(|(_, count)| count).sum()
    }

    /// Number of requests of one operation.
    pub fn of(&self, operation: Operation) -> u64 {
        self.requests.get(&operation).copied().unwrap_or(0)
    }
}

impl fmt::Display for Counters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (operation, count) in &self.requests {
            write!(f, "{count:>8} {operation:?}")?;
            for ((_, fault), count) in self.faults.iter().filter(|((of, _), _)| of == operation) {
                write!(f, ", {count} {fault:?}")?;
            }
            writeln!(f)?;
        }
        write!(f, "{:>8} faults", self.injected())
    }
}

impl FaultyS3 {
    /// Starts a proxy in front of `store` (`host:port`), without faults at first.
    pub async fn start(store: &str, seed: u64) -> Result<Self> {
        let listen = ports::address();
        let listener = TcpListener::bind(&listen).await?;
        let random = StdRng::seed_from_u64(seed);
        let (rates, chances, counters) = (Rates::none(), BTreeMap::new(), Counters::default());
        let state = Mutex::new(State { random, rates, chances, counters });
        let inner = Arc::new(Inner { store: store.to_owned(), state, late: Mutex::default() });
        let (mut task, shared) = (JoinSet::new(), inner.clone());
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let inner = shared.clone();
                connections.spawn(async move {
                    let service = service_fn(move |request| forward(inner.clone(), request));
                    // Ignore errors: the proxy breaks connections on purpose.
                    let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
                });
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { listen, inner, _task: task })
    }

    /// Sets the rates of faults for the following requests.
    pub fn set(&self, rates: Rates) {
        self.inner.lock().rates = rates;
    }

    /// Counts so far.
    pub fn counters(&self) -> Counters {
        self.inner.lock().counters.clone()
    }
}

impl Inner {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    fn decide(&self, operation: Operation) -> (Option<Fault>, u64) {
        let mut state = self.lock();
        let State { random, rates, chances, counters } = &mut *state;
        *counters.requests.entry(operation).or_default() += 1;
        let fault = rates.draw(operation, random, chances);
        if let Some(fault) = fault {
            *counters.faults.entry((operation, fault)).or_default() += 1;
        }
        (fault, random.random())
    }

    async fn send(&self, request: &Held) -> Result<crate::http::Response> {
        let (head, body) = request.clone().into_parts();
        let body: AnyBody = full(body);
        exchange(&self.store, Request::from_parts(head, body)).await
    }

    /// Sends the same request again after a delay.
    fn send_late(self: &Arc<Self>, request: Held, after: Duration) {
        let inner = self.clone();
        let mut late = self.late.lock();
        while late.try_join_next().is_some() {}
        late.spawn(async move {
            sleep(after).await;
            // Nobody waits for this response.
            let _ = inner.send(&request).await;
        });
    }
}

/// Forwards a request and its response, with the chosen fault. An error closes the connection without a response.
async fn forward(inner: Arc<Inner>, request: Request<Incoming>) -> Result<Response<Body>> {
    let (head, body) = request.into_parts();
    let request = Request::from_parts(head, body.collect().await?.to_bytes());
    let operation = Operation::of(&request);
    let (fault, dice) = inner.decide(operation);
    match fault {
        None => Ok(pass(inner.send(&request).await?)),
        Some(Fault::Delay) => {
            let answer = inner.send(&request).await?;
            sleep(Duration::from_millis(dice % 2_000)).await;
            Ok(pass(answer))
        }
        Some(Fault::LostRequest) => bail!("lost before its effect"),
        Some(Fault::LostAnswer) => {
            inner.send(&request).await?;
            bail!("lost after its effect")
        }
        Some(Fault::Twice) => {
            inner.send_late(request.clone(), Duration::from_millis(dice % 3_000));
            Ok(pass(inner.send(&request).await?))
        }
        Some(Fault::SlowDown) => Ok(error(StatusCode::SERVICE_UNAVAILABLE, "SlowDown")),
        Some(Fault::ErrorInside) => {
            // The operation may or may not have taken effect; the response is the same.
            if dice % 2 == 0 {
                inner.send(&request).await?;
            }
            Ok(error(StatusCode::OK, "InternalError"))
        }
        Some(Fault::UploadGone) => {
            inner.send(&request).await?;
            Ok(error(StatusCode::NOT_FOUND, "NoSuchUpload"))
        }
        Some(Fault::PartialDelete) => {
            // Either all keys are deleted and some are reported as failed, or none is deleted and all are reported.
            let effect = dice % 2 == 0;
            if effect {
                inner.send(&request).await?;
            }
            let text = String::from_utf8_lossy(request.body()).into_owned();
            Ok(xml(StatusCode::OK, fault::partial_delete(&text, effect)))
        }
        Some(Fault::CutBody) => Ok(cut(inner.send(&request).await?)),
        Some(Fault::WrongByte) => {
            let mut answer = inner.send(&request).await?;
            let mut bytes = answer.body.to_vec();
            if answer.status.is_success() && !bytes.is_empty() {
                let at = usize::try_from(dice % bytes.len() as u64)?;
                bytes[at] ^= 1;
            }
            answer.body = bytes.into();
            Ok(pass(answer))
        }
    }
}

fn pass(answer: crate::http::Response) -> Response<Body> {
    let mut out = Response::new(whole(answer.body));
    (*out.status_mut(), *out.headers_mut()) = (answer.status, answer.headers);
    // Hop-by-hop headers of the upstream connection.
    for name in [header::TRANSFER_ENCODING, header::CONNECTION] {
        out.headers_mut().remove(name);
    }
    out
}

/// Half of the body with the original `Content-Length`, then the connection closes.
fn cut(answer: crate::http::Response) -> Response<Body> {
    let length = answer.body.len();
    let half = answer.body.slice(..length / 2);
    let mut out = pass(answer);
    if length == 0 {
        return out;
    }
    out.headers_mut().insert(header::CONTENT_LENGTH, HeaderValue::from(length));
    let frames = [Ok(Frame::data(half)), Err(io::Error::other("cut"))];
    *out.body_mut() = BodyExt::boxed(StreamBody::new(stream::iter(frames)));
    out
}

fn error(status: StatusCode, code: &str) -> Response<Body> {
    let text = format!(
        "<?xml version=\"1.0\" encoding=\"UTF-8\"?><Error><Code>{code}</Code><Message>injected</Message></Error>"
    );
    xml(status, text)
}

fn xml(status: StatusCode, text: String) -> Response<Body> {
    let mut answer = Response::new(whole(text.into()));
    *answer.status_mut() = status;
    answer.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/xml"));
    answer
}

fn whole(bytes: Bytes) -> Body {
    Full::new(bytes).map_err(|never: Infallible| match never {}).boxed()
}
