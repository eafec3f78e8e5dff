//! Lasting connections for the calls of read barriers, which a busy node makes thousands of times in a second. A gRPC call passes
//! several tasks and two runtimes. On a line, the reader itself writes one small message and reads one.
//!
//! A caller owns a line until it has the answer, and closes it if it gives up. So no answer is ever taken for that of a later
//! question. Lines are only a shortcut: without one, the caller uses gRPC.

use super::{
    link::{Connection, Stream},
    peers::{LocalNode, Peers},
};
use crate::types::NodeInfo;
use flotilla_proto::wire::cluster::{self as wire, line_question::Call};
use futures_util::{FutureExt as _, future::BoxFuture};
use parking_lot::Mutex;
use prost::Message;
use std::{collections::HashMap, io, sync::Arc, time::Duration};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _, BufReader},
    runtime::Handle,
    time::{Instant, timeout},
};
use tonic::Status;

/// First byte of a line.
pub(crate) const FIRST_BYTE: u8 = b'L';
/// A line that was idle for this long is not used again: its other end may be gone without a word.
pub(crate) const IDLE_MAX: Duration = Duration::from_secs(3);
/// Shortest time between two new lines to a node, and the longest wait for one.
const DIAL_INTERVAL: Duration = Duration::from_secs(2);
/// Number of idle lines to each node.
const LINES_MAX: usize = 4;

pub(crate) async fn send(stream: &mut impl Stream, message: &impl Message) -> io::Result<()> {
    let mut bytes = u16::try_from(message.encoded_len()).map_err(io::Error::other)?.to_be_bytes().to_vec();
    message.encode(&mut bytes)?;
    stream.write_all(&bytes).await?;
    stream.flush().await
}

pub(crate) async fn receive<M: Message + Default>(stream: &mut impl Stream) -> io::Result<M> {
    let mut bytes = vec![0; stream.read_u16().await?.into()];
    stream.read_exact(&mut bytes).await?;
    Ok(M::decode(&*bytes)?)
}

/// The lines of this node to the others.
pub struct Lines {
    pub peers: Arc<Peers>,
    me: LocalNode,
    /// Runtime of the readers.
    runtime: Handle,
    by_node: Mutex<HashMap<u64, ToNode>>,
}

#[derive(Default)]
struct ToNode {
    idle: Vec<Line>,
    dialed: Option<Instant>,
}

struct Line {
    stream: BufReader<Connection>,
    used: Instant,
    /// Ready once the certificates have changed.
    renewal: BoxFuture<'static, ()>,
}

impl Line {
    async fn exchange(&mut self, message: &impl Message) -> io::Result<wire::LineAnswer> {
        self.used = Instant::now();
        send(&mut self.stream, message).await?;
        receive(&mut self.stream).await
    }

    fn is_usable(&mut self) -> bool {
        self.used.elapsed() < IDLE_MAX && self.renewal.as_mut().now_or_never().is_none()
    }
}

impl Lines {
    pub fn new(me: LocalNode, peers: Arc<Peers>, runtime: Handle) -> Arc<Self> {
        Arc::new(Self { peers, me, runtime, by_node: Mutex::default() })
    }

    /// Makes a call to a member. `None` if there is no line to it now.
    pub async fn call<R: Message + Default>(
        self: &Arc<Self>,
        id: u64,
        node: &NodeInfo,
        call: Call,
    ) -> Option<Result<R, Status>> {
        let mut line = self.take(id, node)?;
        let answer = line.exchange(&wire::LineQuestion { call: Some(call) }).await.ok()?;
        self.put(id, line);
        match answer.code {
            0 => R::decode(answer.response).ok().map(Ok),
            code => Some(Err(Status::new(code.into(), answer.message))),
        }
    }

    /// Takes an idle line. If there is none, one is opened for later calls.
    fn take(self: &Arc<Self>, id: u64, node: &NodeInfo) -> Option<Line> {
        let is_recent = |dialed: Instant| dialed.elapsed() < DIAL_INTERVAL;
        let mut by_node = self.by_node.lock();
        by_node.retain(|_, lines| {
            lines.idle.retain_mut(Line::is_usable);
            !lines.idle.is_empty() || lines.dialed.is_some_and(is_recent)
        });
        let lines = by_node.entry(id).or_default();
        if lines.idle.is_empty() && !lines.dialed.is_some_and(is_recent) {
            lines.dialed = Some(Instant::now());
            self.runtime.spawn(self.clone().dial(id, node.clone()));
        }
        lines.idle.pop()
    }

    fn put(&self, id: u64, line: Line) {
        let mut by_node = self.by_node.lock();
        let idle = &mut by_node.entry(id).or_default().idle;
        if idle.len() < LINES_MAX {
            idle.push(line);
        }
    }

    async fn dial(self: Arc<Self>, id: u64, node: NodeInfo) {
        match timeout(DIAL_INTERVAL, self.open(id, node)).await.map_err(io::Error::from).flatten() {
            Ok(line) => self.put(id, line),
            Err(error) => tracing::debug!(%error, "cannot open a line to node {id}"),
        }
    }

    async fn open(&self, id: u64, node: NodeInfo) -> io::Result<Line> {
        let hello = wire::LineHello {
            cluster_id: self.me.cluster_id.clone(),
            from_node: self.me.node_id,
            from_disk: self.me.info.disk_id.to_bytes(),
            to_node: id,
            to_disk: node.disk_id.to_bytes(),
        };
        let renewal = self.peers.renewal().boxed();
        let mut stream = self.peers.connect(&self.peers.address_of(id).unwrap_or(node.address)).await?;
        stream.write_u8(FIRST_BYTE).await?;
        let mut line = Line { stream: BufReader::new(stream), used: Instant::now(), renewal };
        // A node without lines begins HTTP/2, which reads as an empty message.
        if line.exchange(&hello).await?.message != hello.cluster_id {
            return Err(io::ErrorKind::Unsupported.into());
        }
        Ok(line)
    }
}
