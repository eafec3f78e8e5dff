//! HTTP/1.1 over a plain socket: sends any bytes, and parses one response at a time, as strictly as RFC 9112 requires.

use crate::in_time;
use anyhow::{Context, Result, bail, ensure};
use std::{fmt::Display, panic::Location, time::Duration};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    time::timeout,
};

/// Timeout of a response; then the server counts as hanging.
pub const LIMIT: Duration = Duration::from_secs(10);
/// Error of [`Wire::exchange`] if the connection ends before the first byte of a response.
pub const ENDED: &str = "the connection ended";
const HEAD_MAX: usize = 64 << 10;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Framing {
    /// `Content-Length`, but not for a GET or HEAD without a body.
    Length,
    Chunked,
    /// Only what the headers of the test say.
    Own,
    /// There is nothing but the head, and nothing is added to it.
    Raw,
}

/// A request, or any other bytes.
#[derive(Clone, Debug)]
pub struct Request {
    /// The line of the test that made it.
    pub at: &'static Location<'static>,
    head: Vec<u8>,
    body: Vec<u8>,
    framing: Framing,
    tail: Vec<(Vec<u8>, usize)>,
    /// True if the sending side is closed afterwards.
    pub ends: bool,
}

/// A request; `line` is the method and the target.
#[track_caller]
pub fn request(line: impl AsRef<[u8]>) -> Request {
    let head = [line.as_ref(), b" HTTP/1.1\r\nHost: registry\r\n"].concat();
    Request { framing: Framing::Length, ..raw(head) }
}

/// Bytes that are sent as they are.
#[track_caller]
pub fn raw(bytes: impl Into<Vec<u8>>) -> Request {
    let (at, head) = (Location::caller(), bytes.into());
    Request { at, head, body: Vec::new(), framing: Framing::Raw, tail: Vec::new(), ends: false }
}

macro_rules! methods {
    ($($name:ident $method:literal)*) => {$(
        #[doc = concat!("A ", $method, " request.")]
        #[track_caller]
        pub fn $name(target: impl Display) -> Request {
            request(format!("{} {target}", $method))
        }
    )*};
}
methods! { get "GET" head "HEAD" post "POST" put "PUT" patch "PATCH" delete "DELETE" }

impl Request {
    /// Adds header lines, which are separated by CR LF. An empty text adds none.
    #[must_use]
    pub fn with(mut self, lines: impl AsRef<[u8]>) -> Self {
        if !lines.as_ref().is_empty() {
            self.head.extend([lines.as_ref(), b"\r\n"].concat());
        }
        self
    }

    /// Sets the body.
    #[must_use]
    pub fn body(mut self, body: impl AsRef<[u8]>) -> Self {
        self.body = body.as_ref().to_vec();
        self
    }

    /// Sends the body in chunks.
    #[must_use]
    pub fn chunked(mut self) -> Self {
        self.framing = Framing::Chunked;
        self
    }

    /// Sends these bytes after the head. Only the headers of the test say what they are.
    #[must_use]
    pub fn then(mut self, bytes: impl AsRef<[u8]>) -> Self {
        self.framing = Framing::Own;
        self.body(bytes)
    }

    /// Sends these bytes so many times after those before.
    #[must_use]
    pub fn repeat(mut self, bytes: impl Into<Vec<u8>>, times: usize) -> Self {
        self.tail.push((bytes.into(), times));
        self
    }

    /// Closes the sending side afterwards.
    #[must_use]
    pub fn end(mut self) -> Self {
        self.ends = true;
        self
    }

    /// True for a HEAD, whose response has no body.
    pub fn is_head(&self) -> bool {
        self.head.starts_with(b"HEAD ")
    }

    /// All bytes but the repeated ones.
    pub fn bytes(&self) -> Vec<u8> {
        let (head, body) = (&self.head[..], &self.body[..]);
        match self.framing {
            Framing::Raw => head.to_vec(),
            Framing::Own => [head, b"\r\n", body].concat(),
            Framing::Length if body.is_empty() && (self.is_head() || head.starts_with(b"GET ")) => {
                [head, b"\r\n"].concat()
            }
            Framing::Length => [head, format!("Content-Length: {}\r\n\r\n", body.len()).as_bytes(), body].concat(),
            Framing::Chunked => {
                let mut bytes = [head, b"Transfer-Encoding: chunked\r\n\r\n"].concat();
                for chunk in body.chunks(body.len().div_ceil(3).max(1)) {
                    bytes.extend([format!("{:x}\r\n", chunk.len()).as_bytes(), chunk, b"\r\n"].concat());
                }
                [&bytes[..], b"0\r\n\r\n"].concat()
            }
        }
    }
}

/// One response.
#[derive(Clone, Debug, Default)]
pub struct Answer {
    /// Status of the final response.
    pub status: u16,
    /// Statuses of the interim responses before it.
    pub interim: Vec<u16>,
    /// Header fields in order; names in lower case.
    pub fields: Vec<(String, String)>,
    /// Body without chunk framing.
    pub body: Vec<u8>,
    /// True if the connection closes after this response.
    pub closes: bool,
}

impl Answer {
    /// All header fields with this name.
    pub fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.fields.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// First header field with this name; empty if absent.
    pub fn field(&self, name: &str) -> &str {
        self.fields.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str()).unwrap_or_default()
    }

    /// True if there is a header field with this name.
    pub fn has(&self, name: &str) -> bool {
        self.fields.iter().any(|(key, _)| key == name)
    }

    /// The body as text.
    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.body).into_owned()
    }

    /// The body as JSON; null if it is not JSON.
    pub fn json(&self) -> serde_json::Value {
        serde_json::from_slice(&self.body).unwrap_or_default()
    }
}

/// A connection.
pub struct Wire {
    reader: OwnedReadHalf,
    writer: OwnedWriteHalf,
    /// Received bytes that are not parsed yet.
    received: Vec<u8>,
}

impl Wire {
    /// Connects to `host:port`.
    pub async fn connect(address: &str) -> Result<Self> {
        let stream = TcpStream::connect(address).await?;
        stream.set_nodelay(true)?;
        let (reader, writer) = stream.into_split();
        Ok(Self { reader, writer, received: Vec::new() })
    }

    /// Sends bytes. Errors are ignored: if the server has stopped reading, its response shows the reason.
    pub async fn send(&mut self, bytes: impl AsRef<[u8]>) {
        let _ = timeout(LIMIT, self.writer.write_all(bytes.as_ref())).await;
    }

    /// Closes the sending side.
    pub async fn half_close(&mut self) {
        let _ = self.writer.shutdown().await;
    }

    /// Sends a request and reads at the same time, because the response may arrive before the last byte is sent.
    pub async fn exchange(&mut self, request: &Request) -> Result<Answer> {
        let limit = in_time(LIMIT);
        let answer = timeout(limit, self.exchange_patiently(request)).await;
        answer.with_context(|| format!("no whole answer within {limit:?}; {} bytes wait", self.received.len()))?
    }

    async fn exchange_patiently(&mut self, request: &Request) -> Result<Answer> {
        let Self { reader, writer, received } = self;
        let sending = async {
            writer.write_all(&request.bytes()).await?;
            for (bytes, times) in &request.tail {
                for _ in 0..*times {
                    writer.write_all(bytes).await?;
                }
            }
            if request.ends {
                writer.shutdown().await?;
            }
            Ok::<_, std::io::Error>(())
        };
        let mut sending = std::pin::pin!(sending);
        let mut answer = std::pin::pin!(answer(reader, received, request.is_head()));
        tokio::select! {
            answer = &mut answer => {
                let answer = answer?;
                if !answer.closes {
                    sending.await.context("the server neither reads the body nor closes")?;
                }
                Ok(answer)
            }
            // An error of sending is ignored: the response, or its absence, shows the reason.
            _ = &mut sending => answer.await,
        }
    }

    /// Reads the next response.
    pub async fn answer(&mut self, is_head: bool) -> Result<Answer> {
        let answer = answer(&mut self.reader, &mut self.received, is_head);
        timeout(LIMIT, answer).await.context("no whole answer within 10 s")?
    }

    /// Reads exactly `count` further bytes.
    pub async fn bytes(&mut self, count: usize) -> Result<Vec<u8>> {
        timeout(LIMIT, exactly(&mut self.reader, &mut self.received, count)).await?
    }

    /// Waits until the server closes the connection. A reset counts as an end too: the server did not read the rest of a body.
    ///
    /// # Errors
    /// If it sends anything before, or does not close the connection in time.
    pub async fn end(&mut self) -> Result<()> {
        let rest = async { while more(&mut self.reader, &mut self.received).await.is_ok() {} };
        let ended = timeout(LIMIT, rest).await;
        ensure!(self.received.is_empty(), "something follows: {}", shown(&self.received));
        ended.context("the connection stays open")
    }
}

/// The first bytes as printable text.
pub fn shown(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(300)]).escape_debug().to_string()
}

async fn answer(reader: &mut OwnedReadHalf, received: &mut Vec<u8>, is_head: bool) -> Result<Answer> {
    let mut interim = Vec::new();
    loop {
        let mut answer = parse(&head_of(reader, received).await?)?;
        if answer.status < 200 && answer.status != 101 {
            interim.push(answer.status);
            continue;
        }
        answer.interim = interim;
        if is_head || matches!(answer.status, 101 | 204 | 304) {
            return Ok(answer);
        }
        ensure!(answer.all("content-length").count() <= 1, "several lengths");
        answer.body = match (answer.field("content-length"), answer.field("transfer-encoding")) {
            ("", "chunked") => chunks(reader, received).await?,
            ("", coding) => bail!("framed by {coding:?}"),
            (length, "") => exactly(reader, received, length.parse().context("a length")?).await?,
            (_, coding) => bail!("a length and the coding {coding:?}"),
        };
        return Ok(answer);
    }
}

async fn head_of(reader: &mut OwnedReadHalf, received: &mut Vec<u8>) -> Result<Vec<u8>> {
    loop {
        if let Some(at) = received.windows(4).position(|four| four == b"\r\n\r\n") {
            return Ok(received.drain(..at + 4).take(at).collect());
        }
        ensure!(received.len() < HEAD_MAX, "an endless head: {}", shown(received));
        match more(reader, received).await {
            Err(error) if !received.is_empty() => {
                return Err(error.context(format!("half a head: {}", shown(received))));
            }
            result => result?,
        }
    }
}

fn parse(head: &[u8]) -> Result<Answer> {
    let head = std::str::from_utf8(head).context("a head that is no text")?;
    let mut lines = head.split("\r\n");
    let first = lines.next().unwrap_or_default();
    let (version, rest) = first.split_once(' ').with_context(|| format!("status line {first:?}"))?;
    ensure!(version == "HTTP/1.1" || version == "HTTP/1.0", "status line {first:?}");
    let status = rest.get(..3).and_then(|code| code.parse().ok()).with_context(|| format!("status line {first:?}"))?;
    let mut answer = Answer { status, ..Answer::default() };
    for line in lines {
        let (name, value) = line.split_once(':').with_context(|| format!("header line {line:?}"))?;
        ensure!(!name.is_empty() && !name.contains([' ', '\t']), "header line {line:?}");
        ensure!(!value.chars().any(|c| c.is_control() && c != '\t'), "header line {line:?}");
        answer.fields.push((name.to_ascii_lowercase(), value.trim().to_owned()));
    }
    let connection = answer.field("connection").to_ascii_lowercase();
    answer.closes = connection.contains("close") || (version == "HTTP/1.0" && !connection.contains("keep-alive"));
    Ok(answer)
}

async fn chunks(reader: &mut OwnedReadHalf, received: &mut Vec<u8>) -> Result<Vec<u8>> {
    let mut body = Vec::new();
    loop {
        let end = loop {
            match received.windows(2).position(|two| two == b"\r\n") {
                Some(end) => break end,
                None => more(reader, received).await?,
            }
        };
        let line: Vec<u8> = received.drain(..end + 2).take(end).collect();
        let size = usize::from_str_radix(std::str::from_utf8(&line)?, 16).context("the size of a chunk")?;
        body.extend(exactly(reader, received, size).await?);
        ensure!(exactly(reader, received, 2).await? == b"\r\n", "a chunk without its end");
        if size == 0 {
            return Ok(body);
        }
    }
}

async fn exactly(reader: &mut OwnedReadHalf, received: &mut Vec<u8>, length: usize) -> Result<Vec<u8>> {
    while received.len() < length {
        more(reader, received).await?;
    }
    Ok(received.drain(..length).collect())
}

async fn more(reader: &mut OwnedReadHalf, received: &mut Vec<u8>) -> Result<()> {
    received.reserve(16 << 10);
    ensure!(reader.read_buf(received).await? > 0, ENDED);
    Ok(())
}
