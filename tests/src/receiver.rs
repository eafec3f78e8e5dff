//! A receiver of webhooks that records the events, and fails in several ways if a test wants that.

use crate::ports;
use anyhow::Result;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::{future::pending, io, sync::Arc};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::{TcpListener, TcpStream},
    task::JoinSet,
};

/// Reaction to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reaction {
    /// Status 200.
    Accept,
    /// Status 500.
    Refuse,
    /// No response.
    Ignore,
    /// The connection ends after the receiver has read the event.
    HangUp,
    /// The connection ends, as if the receiver was not running.
    Gone,
}

/// An event that has arrived.
#[derive(Clone, Debug)]
pub struct Delivery {
    /// The event.
    pub event: Value,
    /// True if the receiver has processed it. Otherwise it expects the event again.
    pub is_kept: bool,
}

impl Delivery {
    /// Text at a path in the event, like `/target/repository`; empty if there is none.
    pub fn text(&self, path: &str) -> &str {
        self.event.pointer(path).and_then(Value::as_str).unwrap_or_default()
    }
}

/// A running receiver.
pub struct Receiver {
    /// `host:port`
    pub address: String,
    inbox: Arc<Inbox>,
    _task: JoinSet<()>,
}

struct Inbox {
    react: Box<dyn Fn() -> Reaction + Send + Sync>,
    deliveries: Mutex<Vec<Delivery>>,
}

impl Receiver {
    /// Starts a receiver that calls `react` for each request.
    pub async fn start(react: impl Fn() -> Reaction + Send + Sync + 'static) -> Result<Self> {
        let address = ports::address();
        let listener = TcpListener::bind(&address).await?;
        let inbox = Arc::new(Inbox { react: Box::new(react), deliveries: Mutex::default() });
        let (shared, mut task) = (inbox.clone(), JoinSet::new());
        task.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(stream, shared.clone()));
                while connections.try_join_next().is_some() {}
            }
        });
        Ok(Self { address, inbox, _task: task })
    }

    /// The section `notifications` with this receiver as its endpoint, and further keys of the endpoint.
    pub fn section(&self, more: &str) -> String {
        format!("notifications: {{endpoints: [{{name: tests, url: 'http://{}/hook'{more}}}]}}\n", self.address)
    }

    /// All events so far.
    pub fn deliveries(&self) -> MutexGuard<'_, Vec<Delivery>> {
        self.inbox.deliveries.lock()
    }
}

/// Answers the requests of a connection until it ends.
async fn serve(stream: TcpStream, inbox: Arc<Inbox>) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    loop {
        let mut length = 0;
        loop {
            let mut line = String::new();
            if stream.read_line(&mut line).await? == 0 {
                return Ok(());
            }
            match line.trim_end().split_once(':') {
                Some((name, value)) if name.eq_ignore_ascii_case("content-length") => {
                    length = value.trim().parse().unwrap_or(0);
                }
                None if line.trim_end().is_empty() => break,
                _ => {}
            }
        }
        let mut body = vec![0; length];
        stream.read_exact(&mut body).await?;
        let reaction = (inbox.react)();
        if reaction == Reaction::Gone {
            return Ok(());
        }
        let is_kept = matches!(reaction, Reaction::Accept | Reaction::HangUp);
        let body: Value = serde_json::from_slice(&body)?;
        let events = body["events"].as_array().into_iter().flatten();
        let deliveries = events.map(|event| Delivery { event: event.clone(), is_kept });
        inbox.deliveries.lock().extend(deliveries);
        let status = match reaction {
            Reaction::Accept => "200 OK",
            Reaction::Refuse => "500 Internal Server Error",
            Reaction::Ignore => pending().await,
            Reaction::HangUp | Reaction::Gone => return Ok(()),
        };
        stream.write_all(format!("HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").as_bytes()).await?;
    }
}
