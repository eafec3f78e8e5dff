//! Requests between the nodes. For each digest, the nodes have an order, which depends only on their IDs. A node asks the live ones
//! before it, and only then the upstream. So no node waits for one that waits for it, and usually a single one asks the upstream.
//!
//! A node waits for another one only while that is live. One that hangs keeps its connections open, so they never show it.

use super::{Blob, Error, Found, Image, Proxy};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_proto::oci::Hasher;
use flotilla_proto::oci::{Algorithm, Digest, RepositoryName};
use flotilla_raft::{Content, Handler, RaftStore};
use futures_util::{FutureExt as _, StreamExt as _, TryStreamExt as _, stream};
use http::{HeaderMap, HeaderName, HeaderValue, Request, Response, StatusCode, header};
use std::{future::ready, io, sync::Arc, time::Duration};
use tokio::time::{Instant, sleep, timeout};
use tracing::debug;
use uuid::Uuid;

/// Longest wait for the responses of all earlier nodes. It is longer than their wait for one address of the upstream, and ends while the client
/// still waits, so that this node can ask the upstream itself.
const MEMBERS_WAIT: Duration = Duration::from_secs(17);
/// Longest wait for the next bytes of a live node.
const STALL_MAX: Duration = Duration::from_secs(60);
/// Time between two checks that a node is still live, while nothing arrives from it.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(250);
/// Header with the size of the whole blob.
const SIZE: HeaderName = HeaderName::from_static("flotilla-size");
/// Header with the attempt of the download that supplies the blob.
const ATTEMPT: HeaderName = HeaderName::from_static("flotilla-attempt");

/// A blob that another node is downloading.
pub(super) struct ArrivingAtNode {
    /// Size of the whole blob.
    pub(super) size: u64,
    pub(super) attempt: Uuid,
    /// The requested bytes. They end when the blob is stored.
    pub(super) content: Content,
}

/// The nodes of the cluster.
#[async_trait]
pub(crate) trait Nodes: Send + Sync + 'static {
    /// Id of this node, and of the other live ones. `None` before this node has an ID.
    fn live(&self) -> Option<(u64, Vec<u64>)>;

    /// The same, after asking the nodes about which nothing recent is known.
    async fn find_live(&self) -> Option<(u64, Vec<u64>)> {
        self.live()
    }

    /// Requests `path` from another node.
    async fn get(&self, node: u64, path: &str) -> io::Result<Response<Content>>;
}

#[async_trait]
impl Nodes for RaftStore {
    fn live(&self) -> Option<(u64, Vec<u64>)> {
        self.live_members()
    }

    async fn find_live(&self) -> Option<(u64, Vec<u64>)> {
        self.hear_all_members().await;
        self.live_members()
    }

    async fn get(&self, node: u64, path: &str) -> io::Result<Response<Content>> {
        self.transfer(node, path).await
    }
}

/// Kind of content, and the first part of its path.
const BLOBS: &str = "blobs";
const MANIFESTS: &str = "manifests";
/// The same for the question if the last answer of the upstream was "there is none", and the longest wait for the response.
const NONE: &str = "none";
const NONE_MAX: Duration = Duration::from_secs(1);

/// The time at which a node that begins to ask the earlier ones turns to the upstream.
pub(super) fn members_deadline() -> Instant {
    Instant::now() + MEMBERS_WAIT
}

/// Waits for something that `node` sends. Fails as soon as that node no longer counts as live.
async fn while_live<T>(nodes: &dyn Nodes, node: u64, arrival: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let silence = async {
        loop {
            sleep(LIVENESS_INTERVAL).await;
            let (_, live) = nodes.find_live().await.unwrap_or_default();
            if !live.contains(&node) {
                return io::Error::new(io::ErrorKind::TimedOut, "the node has stopped responding");
            }
        }
    };
    tokio::select! {
        biased;
        arrived = arrival => arrived,
        error = silence => Err(error),
    }
}

impl Proxy {
    /// The live nodes that are before this one in the order for `digest`.
    pub(super) async fn earlier(&self, digest: &Digest) -> Vec<u64> {
        let Some((me, others)) = self.0.parts.nodes.find_live().await else { return Vec::new() };
        let rank = |node: &u64| {
            let mut hasher = Hasher::new(Algorithm::Sha256);
            hasher.update(&digest.to_bytes());
            hasher.update(&node.to_be_bytes());
            hasher.finish()
        };
        let (mine, mut earlier) = (rank(&me), others);
        earlier.retain(|node| rank(node) < mine);
        earlier.sort_by_cached_key(rank);
        earlier
    }

    /// Requests a manifest from another node. `None` if the next node should be asked.
    pub(super) async fn manifest_of(
        &self,
        node: u64,
        image: &Image,
        digest: &Digest,
    ) -> Option<Result<(String, Bytes), Error>> {
        let response = match self.ask(node, image, MANIFESTS, digest, 0).await? {
            Ok(response) => response,
            Err(error) => return Some(Err(error)),
        };
        let media_type = response.headers().get(header::CONTENT_TYPE)?.to_str().ok()?.to_owned();
        let body = response.into_body().try_fold(Vec::<u8>::new(), |mut body, bytes| {
            body.extend_from_slice(&bytes);
            ready(Ok(body))
        });
        Some(Ok((media_type, while_live(&*self.0.parts.nodes, node, body).await.ok()?.into())))
    }

    /// Requests the bytes of a blob from `from` on from another node. `Ok(None)` if the blob is stored already, and `None` if the
    /// next node should be asked.
    pub(super) async fn blob_of(
        &self,
        node: u64,
        image: &Image,
        digest: &Digest,
        from: u64,
    ) -> Option<Result<Option<ArrivingAtNode>, Error>> {
        let response = match self.ask(node, image, BLOBS, digest, from).await? {
            Ok(response) => response,
            Err(error) => return Some(Err(error)),
        };
        if response.status() == StatusCode::NO_CONTENT {
            return Some(Ok(None));
        }
        let size = response.headers().get(SIZE)?.to_str().ok()?.parse().ok()?;
        // A node of the previous release names no attempt.
        let attempt = response.headers().get(ATTEMPT).and_then(|value| Uuid::try_parse_ascii(value.as_bytes()).ok());
        let attempt = attempt.unwrap_or_else(Uuid::new_v4);

        let nodes = self.0.parts.nodes.clone();
        let content = stream::try_unfold((response.into_body(), nodes), move |(mut content, nodes)| async move {
            let next = timeout(STALL_MAX, while_live(&*nodes, node, content.try_next())).await??;
            io::Result::Ok(next.map(|bytes| (bytes, (content, nodes))))
        });
        Some(Ok(Some(ArrivingAtNode { size, attempt, content: content.boxed() })))
    }

    /// True if the last answer that another node has received was "there is none".
    pub(super) async fn is_none_at(&self, node: u64, image: &Image, question: &Digest) -> bool {
        matches!(timeout(NONE_MAX, self.ask(node, image, NONE, question, 0)).await, Ok(Some(Ok(_))))
    }

    /// Sends a request to another node. `None` if it fails there, but may succeed on the next one.
    async fn ask(
        &self,
        node: u64,
        image: &Image,
        kind: &str,
        digest: &Digest,
        from: u64,
    ) -> Option<Result<Response<Content>, Error>> {
        let path = format!("/{kind}/{digest}/{from}/{}", image.repository());
        let nodes = &*self.0.parts.nodes;
        let response = match while_live(nodes, node, nodes.get(node, &path)).await {
            Ok(response) => response,
            Err(error) => {
                debug!(%error, "node {node} does not respond to a request for {path}");
                return None;
            }
        };
        let upstream = self.upstream(image);
        let error = match response.status() {
            StatusCode::OK | StatusCode::NO_CONTENT => return Some(Ok(response)),
            StatusCode::NOT_FOUND => upstream.absent(),
            StatusCode::FORBIDDEN => Error::Denied(upstream.name.clone()),
            StatusCode::BAD_GATEWAY => Error::Wrong(upstream.name.clone()),
            StatusCode::GATEWAY_TIMEOUT => Error::Stalled(upstream.name.clone()),
            StatusCode::TOO_MANY_REQUESTS => upstream.away(true, retry_after(response.headers())),
            _ => return None,
        };
        Some(Err(error))
    }

    /// Handler for the requests of other nodes. It does not keep the cache open.
    pub(crate) fn handler(&self) -> Handler {
        let proxy = Arc::downgrade(&self.0);
        Arc::new(move |request: Request<()>| {
            let proxy = proxy.upgrade().map(Proxy);
            let answer = async move {
                let answer = proxy?.answer(request.uri().path()).await?;
                Some(answer.unwrap_or_else(|error| refusal(&error)))
            };
            answer.map(|answer| answer.unwrap_or_else(|| empty(StatusCode::SERVICE_UNAVAILABLE))).boxed()
        })
    }

    /// `None` if the path is invalid, or if it is not for an image of an upstream of this node.
    async fn answer(&self, path: &str) -> Option<Result<Response<Content>, Error>> {
        let mut parts = path.strip_prefix('/')?.splitn(4, '/');
        let (kind, digest) = (parts.next()?, parts.next()?.parse::<Digest>().ok()?);
        let (from, name) = (parts.next()?.parse::<u64>().ok()?, parts.next()?.parse::<RepositoryName>().ok()?);
        let image = self.image_cached_as(&name)?;
        match kind {
            BLOBS => Some(self.send_blob(&image, digest, from).await),
            MANIFESTS => Some(self.send_manifest(&image, digest).await),
            NONE => self.0.last.is_none(&digest).then(|| Ok(empty(StatusCode::NO_CONTENT))),
            _ => None,
        }
    }

    async fn send_manifest(&self, image: &Image, digest: Digest) -> Result<Response<Content>, Error> {
        let Found { manifest, body, .. } = self.by_digest(&image.grant.to(), image, digest).await?;
        let mut response = Response::new(stream::iter(body.map(Ok)).boxed());
        if let Ok(media_type) = HeaderValue::from_str(&manifest.media_type) {
            response.headers_mut().insert(header::CONTENT_TYPE, media_type);
        }
        Ok(response)
    }

    async fn send_blob(&self, image: &Image, digest: Digest, from: u64) -> Result<Response<Content>, Error> {
        let arriving = match self.open_blob(&image.grant.to(), image, digest).await? {
            Blob::Stored(_) => return Ok(empty(StatusCode::NO_CONTENT)),
            Blob::Arriving(arriving) => arriving,
        };
        let size = arriving.size();
        let attempt = HeaderValue::from_str(&arriving.attempt().to_string()).expect("a UUID is valid in a header");
        let bytes = arriving.read(from.min(size)..size).map_err(io::Error::other);
        // The response ends when the blob is stored, or fails.
        let stored = async move { arriving.stored().await.map_err(io::Error::other) };
        let end = stream::once(stored).try_filter_map(|()| ready(Ok(None)));
        let mut response = Response::new(bytes.chain(end).boxed());
        response.headers_mut().insert(SIZE, HeaderValue::from(size));
        response.headers_mut().insert(ATTEMPT, attempt);
        Ok(response)
    }
}

fn empty(status: StatusCode) -> Response<Content> {
    let mut response = Response::new(stream::empty().boxed());
    *response.status_mut() = status;
    response
}

/// Response for an error.
fn refusal(error: &Error) -> Response<Content> {
    let (status, seconds) = match error {
        Error::Absent { .. } => (StatusCode::NOT_FOUND, None),
        Error::Denied(_) => (StatusCode::FORBIDDEN, None),
        // The other node then asks the upstream itself, and so gets the reason.
        Error::Untrusted { .. } => (StatusCode::SERVICE_UNAVAILABLE, None),
        Error::Wrong(_) => (StatusCode::BAD_GATEWAY, None),
        // Otherwise each node would wait for the upstream in its turn.
        Error::Stalled(_) => (StatusCode::GATEWAY_TIMEOUT, None),
        Error::Away { limited: true, retry_after, .. } => (StatusCode::TOO_MANY_REQUESTS, Some(retry_after.as_secs())),
        Error::Away { limited: false, .. } | Error::Unusable(..) | Error::Registry(_) => {
            (StatusCode::SERVICE_UNAVAILABLE, None)
        }
    };
    let mut response = empty(status);
    if let Some(seconds) = seconds {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(seconds));
    }
    response
}

fn retry_after(headers: &HeaderMap) -> Duration {
    let seconds = headers.get(header::RETRY_AFTER).and_then(|value| value.to_str().ok()?.parse().ok());
    Duration::from_secs(seconds.unwrap_or_default())
}
