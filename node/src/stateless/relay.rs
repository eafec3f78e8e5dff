//! Passes a request on to a member, and its response back. If the member fails in the middle of a manifest or a blob,
//! another one sends the rest. The same happens if the cache cannot supply a block. In both cases, the client's request
//! is repeated for the missing bytes, and the answer must have the same `ETag`.
//!
//! A member breaks a response off if its upstream has sent wrong bytes. Continuing that response would complete it, so the digest of a
//! whole blob is checked here, too.
//!
//! A member's bytes are relayed without being shared if a range lies far ahead of an upstream download (a lazy
//! pull), if the cluster has no leader, or if a download of the same layer has just failed, had wrong bytes or could
//! not be stored. Repeating a client's request counts as another pull.

use super::{
    Error, RemoteBlob, StatelessNode,
    members::{AnswerBody, MemberAnswer, MemberRequest, SILENCE_MAX},
    metrics::ByteSource,
    protocol::{OFFER, Offer, STATELESS, Wants, range_header, value_in},
    server::Server,
};
use bytes::Bytes;
use flotilla_base::limits::FREE_BYTES_MAX;
use flotilla_blobstore::{self as blobstore, ByteStream};
use flotilla_client::http::Reply;
use flotilla_proto::oci::{Digest, Hasher};
use futures_util::{StreamExt as _, stream};
use http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, header};
use std::{ops::Range, sync::Arc, time::Duration};
use tracing::{debug, warn};

/// Number of requests for the rest of a body that may fail in a row.
const FAILURES_MAX: u32 = 3;
const CONTENT_DIGEST: HeaderName = HeaderName::from_static("docker-content-digest");

/// The response of a member.
pub(crate) struct Relayed {
    pub(crate) status: StatusCode,
    pub(crate) headers: HeaderMap,
    pub(crate) body: RelayedBody,
}

pub(crate) enum RelayedBody {
    Whole(Bytes),
    Stream {
        stream: ByteStream,
        length: u64,
    },
    /// The member has allowed the request for a blob, and leaves it to this node to send the bytes.
    Blob(RemoteBlob),
}

impl StatelessNode {
    pub(crate) async fn relay(self: &Arc<Self>, request: MemberRequest) -> Result<Relayed, Error> {
        let result = self.ask_members(request).await;
        // The readiness names all other failures, but probes do not show this one.
        if let Err(error @ Error::WrongAnswer(_)) = &result {
            self.failure_warnings.warn(|| format!("a proxy may have changed the response of a member: {error}"));
        }
        result
    }

    async fn ask_members(self: &Arc<Self>, mut request: MemberRequest) -> Result<Relayed, Error> {
        request.headers.insert(STATELESS, Wants::Offer.header_value());
        let MemberAnswer { status, mut headers, body, .. } = self.members.send(&request, FREE_BYTES_MAX).await?;

        let is_offer = headers.remove(OFFER).is_some();
        let body = match body {
            AnswerBody::Received(pieces) if is_offer => {
                let offer = Offer::from_json(&pieces.concat()).ok_or(Error::WrongAnswer("it is no offer"))?;
                RelayedBody::Blob(self.blob_for_client(offer, request))
            }
            AnswerBody::Received(mut pieces) if pieces.len() == 1 => RelayedBody::Whole(pieces.remove(0)),
            AnswerBody::Received(pieces) => RelayedBody::Whole(pieces.concat().into()),
            AnswerBody::Arriving { reply, length, member } => {
                let start = resumable_start(&request, status, &headers);
                let is_whole_blob = status == StatusCode::OK && start.is_some() && request.target.contains("/blobs/");
                let digest = value_in::<Digest>(&headers, &CONTENT_DIGEST).filter(|_| is_whole_blob);
                let download = Download {
                    node: self.clone(),
                    check: digest.map(|digest| (Hasher::new(digest.algorithm()), digest)),
                    repeat: headers.get(header::ETAG).filter(|_| start.is_some()).map(|etag| repeat(request, etag)),
                    rest: start.map_or(0..length, |start| start..start + length),
                    connection: Some(Connection { reply, member, unwanted: 0 }),
                };
                RelayedBody::Stream { stream: download.into_stream(), length }
            }
        };
        Ok(Relayed { status, headers, body })
    }

    /// The bytes `range` of the content with this entity tag, as a member sends them for the client's request.
    pub(super) fn download(
        self: &Arc<Self>,
        request: MemberRequest,
        etag: &HeaderValue,
        range: Range<u64>,
    ) -> ByteStream {
        Download { node: self.clone(), repeat: Some(repeat(request, etag)), rest: range, connection: None, check: None }
            .into_stream()
    }
}

/// The offset in the content at which the body of a response begins; `None` if a second request could not continue it.
fn resumable_start(request: &MemberRequest, status: StatusCode, headers: &HeaderMap) -> Option<u64> {
    match status {
        _ if request.method != Method::GET => None,
        StatusCode::OK => Some(0),
        // A response with several ranges has no `Content-Range`.
        StatusCode::PARTIAL_CONTENT => {
            let range = headers.get(header::CONTENT_RANGE)?.to_str().ok()?.strip_prefix("bytes ")?;
            range.split_once('-')?.0.parse().ok()
        }
        _ => None,
    }
}

/// The client's request without its conditions, which have been decided.
fn repeat(mut request: MemberRequest, etag: &HeaderValue) -> Repeat {
    for name in [header::IF_MATCH, header::IF_NONE_MATCH, header::IF_RANGE] {
        request.headers.remove(name);
    }
    request.headers.insert(STATELESS, Wants::Bytes.header_value());
    Repeat { request, etag: etag.clone() }
}

/// What is needed to ask for the same content again.
struct Repeat {
    request: MemberRequest,
    /// It is the digest. A tag may have moved since the first response.
    etag: HeaderValue,
}

/// A body that members send.
struct Download {
    node: Arc<StatelessNode>,
    /// `None` if the body cannot be continued.
    repeat: Option<Repeat>,
    /// The offsets in the content that are still to be passed on.
    rest: Range<u64>,
    connection: Option<Connection>,
    /// For a whole blob: the hash of the bytes so far, and the digest that they must have in the end.
    check: Option<(Hasher, Digest)>,
}

struct Connection {
    reply: Box<Reply>,
    member: Arc<Server>,
    /// Number of bytes that come before the wanted ones, because members send a manifest only as a whole.
    unwanted: u64,
}

impl Download {
    fn into_stream(self) -> ByteStream {
        let next = async |mut download: Self| {
            if download.rest.is_empty() {
                return Ok(None);
            }
            match download.next_piece().await {
                Ok(piece) => Ok(Some((piece, download))),
                Err(error) => {
                    let context = format!("no member sends the rest of a response: {error}");
                    warn!("{context}");
                    Err(blobstore::Error::Unavailable { context, source: None })
                }
            }
        };
        stream::try_unfold(self, next).boxed()
    }

    async fn next_piece(&mut self) -> Result<Bytes, Error> {
        let mut failures = 0;
        loop {
            match self.try_next_piece().await {
                Ok(piece) => {
                    self.rest.start += piece.len() as u64;
                    self.node.metrics.count_fetched(ByteSource::Relay, piece.len() as u64);
                    return self.verify(&piece).map(|()| piece);
                }
                Err(error) => {
                    self.node.metrics.count_failure(ByteSource::Relay);
                    failures += 1;
                    // For a 503, a second member has been asked already, and each may have waited long for an upstream.
                    let is_answered = matches!(error, Error::Status(_));
                    if self.repeat.is_none() || is_answered || failures > FAILURES_MAX {
                        return Err(error);
                    }
                    debug!("asking again for the rest of a response: {error}");
                }
            }
        }
    }

    /// Fails in place of the last piece if the blob has another digest.
    fn verify(&mut self, piece: &[u8]) -> Result<(), Error> {
        self.check.iter_mut().for_each(|(hasher, _)| hasher.update(piece));
        let Some((hasher, digest)) = self.check.take_if(|_| self.rest.is_empty()) else { return Ok(()) };
        if hasher.finish() == digest { Ok(()) } else { Err(Error::WrongAnswer("the blob does not match its digest")) }
    }

    /// After a failure, the connection is gone.
    async fn try_next_piece(&mut self) -> Result<Bytes, Error> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.connect().await?,
        };
        let patience = if self.repeat.is_some() { Duration::ZERO } else { SILENCE_MAX };

        loop {
            let next =
                connection.member.unless_silent(patience, connection.member.next_piece(&mut connection.reply)).await?;
            let mut piece = next.ok_or(Error::WrongAnswer("its body is too short"))?;

            let skipped = connection.unwanted.min(piece.len() as u64);
            connection.unwanted -= skipped;
            let mut wanted = piece.split_off(skipped as usize);
            wanted.truncate(usize::try_from(self.rest.end - self.rest.start).unwrap_or(usize::MAX));
            if !wanted.is_empty() {
                self.connection = Some(connection);
                return Ok(wanted);
            }
        }
    }

    async fn connect(&self) -> Result<Connection, Error> {
        let Repeat { request, etag } = self.repeat.as_ref().ok_or(Error::WrongAnswer("it cannot be continued"))?;
        let mut request = request.clone();
        request.headers.insert(header::RANGE, range_header(&self.rest));
        let answer = self.node.members.send(&request, 0).await?;

        let start = resumable_start(&request, answer.status, &answer.headers).ok_or(Error::Status(answer.status))?;
        let is_same_content = answer.headers.get(header::ETAG) == Some(etag);
        match answer.body {
            AnswerBody::Arriving { reply, member, .. } if is_same_content && start <= self.rest.start => {
                Ok(Connection { reply, member, unwanted: self.rest.start - start })
            }
            AnswerBody::Arriving { .. } | AnswerBody::Received(_) => Err(Error::WrongAnswer("it has other content")),
        }
    }
}
