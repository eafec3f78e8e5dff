//! Sends a request to a member, and to further ones if that fails and the request is safe to repeat.

use super::{
    Error,
    fleet::NodeReport,
    pool::{LOOKUP_INTERVAL, Pool},
    protocol::{BLOCKS_PATH, OFFER, REPORT, STATELESS, Wants},
    server::{GONE_AFTER, Health, PROBE_INTERVAL, Server, content_length, unless_stalled},
};
use bytes::Bytes;
use flotilla_base::{config::Host, telemetry::spans};
use flotilla_client::http::{Body, Client, Reply};
use futures_util::{FutureExt as _, StreamExt as _, stream::FuturesUnordered};
use http::{HeaderMap, HeaderValue, Method, StatusCode};
use rand::seq::IteratorRandom as _;
use std::{
    convert::Infallible,
    future::pending,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};
use tokio::time::{Instant, sleep};
use tracing::debug;

/// Number of members that one request is sent to at most.
const ATTEMPTS_MAX: usize = 4;
/// Time after which a push gives up on a silent member. It is long, because the push cannot go on at another one.
pub(super) const SILENCE_MAX: Duration = Duration::from_secs(60);
/// Largest response without a `Content-Length`. Only a proxy before the members would send one.
const UNSIZED_BYTES_MAX: usize = 16 << 20;
/// Largest offer.
const OFFER_BYTES_MAX: usize = 16 << 10;
/// Number of members whose failures the readiness names.
const REASONS_MAX: usize = 3;

/// A request for a member.
#[derive(Clone)]
pub(crate) struct MemberRequest {
    pub(crate) method: Method,
    /// The path with the query.
    pub(crate) target: String,
    pub(crate) headers: HeaderMap,
    pub(crate) content: RequestContent,
}

/// The body of a [`MemberRequest`].
#[derive(Clone)]
pub(crate) enum RequestContent {
    /// The request changes nothing, so several members may get it.
    Repeatable(Bytes),
    /// Only one member may get the request. The function is called again only if nothing of its last body was read.
    Once(Arc<dyn Fn() -> Body + Send + Sync>),
}

impl MemberRequest {
    pub(super) fn get(target: String, headers: HeaderMap) -> Self {
        Self { method: Method::GET, target, headers, content: RequestContent::Repeatable(Bytes::new()) }
    }

    /// False for a request that this node makes itself, for blocks or for the rest of a body.
    fn is_clients_own(&self) -> bool {
        Wants::of(&self.headers) == Some(Wants::Offer) && !self.is_for_blocks()
    }

    fn is_for_blocks(&self) -> bool {
        self.target.starts_with(BLOCKS_PATH)
    }

    fn is_repeatable(&self) -> bool {
        matches!(self.content, RequestContent::Repeatable(_))
    }
}

/// The response of a member.
pub(super) struct MemberAnswer {
    pub(super) status: StatusCode,
    pub(super) headers: HeaderMap,
    pub(super) body: AnswerBody,
    /// The moment at which its head has arrived.
    pub(super) began: Instant,
}

pub(super) enum AnswerBody {
    Received(Vec<Bytes>),
    /// The body is still to be read from this member.
    Arriving {
        reply: Box<Reply>,
        length: u64,
        member: Arc<Server>,
    },
}

pub(super) struct Members {
    pool: Arc<Pool>,
    client: Client,
    /// Counts requests, so that they go to the members in turn.
    turn: AtomicUsize,
}

impl Members {
    pub(super) fn new(hosts: &[Host], client: &Client) -> Self {
        // Many nodes that begin at the same member would all send their first requests there.
        let turn = AtomicUsize::new(usize::from(rand::random::<u16>()));
        Self { pool: Pool::new(hosts), client: client.clone(), turn }
    }

    pub(super) fn pool(&self) -> Arc<Pool> {
        self.pool.clone()
    }

    /// Follows the addresses of the members, and probes them. `report` learns if any is ready, or else why none is.
    /// `describe_node` gives the content of each probe. `before_ready` gets the first ready member after a time without one.
    pub(super) async fn watch<F: Future<Output = ()>>(
        &self,
        report: impl Fn(Result<(), String>),
        describe_node: impl Fn() -> NodeReport,
        before_ready: impl Fn(Arc<Server>) -> F,
    ) -> Infallible {
        let create = |address, base_url| {
            let headers = HeaderMap::from_iter([(STATELESS, Wants::Bytes.header_value())]);
            let health = Health::Unready("not asked yet".to_owned());
            Some(Server::new(address, base_url, &self.client, headers, health))
        };
        let mut lookup_failures = Vec::new();
        let mut next_lookup = Instant::now();
        let mut has_ready_member = false;

        loop {
            if !has_ready_member || Instant::now() >= next_lookup {
                lookup_failures = self.pool.look_up(create).await;
                next_lookup = Instant::now() + LOOKUP_INTERVAL;
            }

            let members = self.pool.servers();
            let headers = HeaderMap::from_iter(describe_node().to_header().map(|value| (REPORT, value)));
            members.iter().for_each(|member| member.probe_headers.lock().clone_from(&headers));

            // The first ready member is reported at once, whatever time a silent one takes.
            let mut probes: FuturesUnordered<_> =
                members.iter().map(|member| member.probe().map(move |health| (member, health))).collect();
            let had_ready_member = std::mem::take(&mut has_ready_member);
            while let Some((member, health)) = probes.next().await {
                if health == Health::Ready {
                    if !had_ready_member && !has_ready_member {
                        before_ready(member.clone()).await;
                    }
                    has_ready_member = true;
                    report(Ok(()));
                }
            }

            if !has_ready_member {
                report(Err(why_none_is_ready(&members, &lookup_failures)));
            }
            sleep(PROBE_INTERVAL).await;
        }
    }

    /// Any ready member. It does not count as a turn, so that the requests of clients stay evenly spread.
    pub(super) fn any_ready(&self) -> Option<Arc<Server>> {
        self.pool.servers().iter().filter(|member| member.is_ready()).choose(&mut rand::rng()).cloned()
    }

    /// The members in the order in which the next request tries them: ready ones in turn, and then the others. Those that
    /// are gone are left out, so that without any member a client can turn to its next host at once.
    fn in_order(&self) -> Vec<Arc<Server>> {
        let (mut members, mut others): (Vec<_>, Vec<_>) = self
            .pool
            .servers()
            .iter()
            .filter(|member| !member.is_gone())
            .cloned()
            .partition(|member| member.is_ready());
        if !members.is_empty() {
            let first = self.turn.fetch_add(1, Ordering::Relaxed) % members.len();
            members.rotate_left(first);
        }

        others.sort_by_cached_key(|member| matches!(member.health(), Health::Silent(_)));
        members.extend(others);
        members.truncate(ATTEMPTS_MAX);
        members
    }

    /// Returns the first answer of a member. A body of up to `buffered_max` bytes is read here, so that another member can still
    /// take over if it breaks off. So is any offer, and any body without a stated length.
    pub(super) async fn send(&self, request: &MemberRequest, buffered_max: u64) -> Result<MemberAnswer, Error> {
        let mut untried = self.in_order().into_iter().peekable();
        let mut attempts = FuturesUnordered::new();
        let mut first_503 = None;
        let mut last_error = Error::NoMember;

        // Each round begins one more attempt, because an earlier one has failed, or the newest has become silent.
        loop {
            let newest = untried.next();
            attempts.extend(newest.clone().map(|member| attempt(member, request, buffered_max)));

            // The silent attempt goes on, because its member may only be busy.
            let may_overtake = request.is_repeatable() && untried.peek().is_some();
            let newest_is_silent = async {
                match newest.filter(|_| may_overtake) {
                    Some(member) => member.silence(Duration::ZERO).await,
                    None => pending().await,
                }
            };
            let finished = tokio::select! {
                biased;
                finished = attempts.next() => finished,
                () = newest_is_silent => continue,
            };

            match finished {
                // No attempt runs, and no member is left.
                None => return first_503.ok_or(last_error),
                Some(Ok(answer)) => {
                    // A 503 may be about this member alone. A second one shows that it is about the cluster.
                    let wants_second_opinion = answer.status == StatusCode::SERVICE_UNAVAILABLE
                        && request.is_repeatable()
                        && first_503.is_none()
                        && untried.peek().is_some_and(|member| member.is_ready());
                    if !wants_second_opinion {
                        return Ok(answer);
                    }
                    first_503 = Some(answer);
                }
                Some(Err(error)) => {
                    let was_not_sent = matches!(error, Error::Http(flotilla_client::Error::Connect { .. }));
                    if !request.is_repeatable() && !was_not_sent {
                        return Err(error);
                    }
                    debug!("a request to a member has failed: {error}");
                    // A wrong address among the members must not hide that the right ones are down.
                    if !matches!(error, Error::Loop) || matches!(last_error, Error::NoMember) {
                        last_error = error;
                    }
                }
            }
        }
    }
}

async fn attempt(member: Arc<Server>, request: &MemberRequest, buffered_max: u64) -> Result<MemberAnswer, Error> {
    let body = match &request.content {
        RequestContent::Repeatable(bytes) => Body::from(bytes.clone()),
        RequestContent::Once(body) => body(),
    };

    let exchange = async {
        let headers = in_current_trace(request.headers.clone());
        let head = member.send(request.method.clone(), &request.target, headers, body);
        // A client has its own timeout, and may wait for an upstream or a rate limit.
        let mut reply = if request.is_for_blocks() { unless_stalled(head).await? } else { head.await? };
        let began = Instant::now();
        if reply.status == StatusCode::LOOP_DETECTED {
            return Err(Error::Loop);
        }

        let knows_protocol = reply.headers.remove(STATELESS).is_some();
        let refuses_protocol = !knows_protocol && !reply.status.is_success() && !request.is_clients_own();
        let lacks_path = request.is_for_blocks() && reply.status == StatusCode::NOT_FOUND;
        if refuses_protocol || lacks_path {
            return Err(Error::NotAMember);
        }

        let is_offer = reply.headers.contains_key(OFFER);
        // The response to a `HEAD` states the length of a body that it does not have.
        let length = content_length(&reply).filter(|_| request.method != Method::HEAD);
        let status = reply.status;
        let headers = std::mem::take(&mut reply.headers);
        let body = match length {
            _ if is_offer => AnswerBody::Received(member.read_pieces(&mut reply, OFFER_BYTES_MAX).await?),
            Some(length) if length > buffered_max => {
                AnswerBody::Arriving { reply: Box::new(reply), length, member: member.clone() }
            }
            Some(_) | None => AnswerBody::Received(member.read_pieces(&mut reply, UNSIZED_BYTES_MAX).await?),
        };
        Ok(MemberAnswer { status, headers, body, began })
    };
    let patience = if request.is_repeatable() { GONE_AFTER } else { SILENCE_MAX };
    member.unless_silent(patience, exchange).await
}

/// Makes the current span the parent of the other server's.
pub(super) fn in_current_trace(mut headers: HeaderMap) -> HeaderMap {
    if let Some(parent) = spans::traceparent().and_then(|text| HeaderValue::from_str(&text).ok()) {
        headers.insert("traceparent", parent);
    }
    headers
}

fn why_none_is_ready(members: &[Arc<Server>], lookup_failures: &[String]) -> String {
    let of_members = members.iter().filter_map(|member| match member.health() {
        Health::Unready(reason) | Health::Silent(reason) => Some(format!("{}: {reason}", member.address)),
        Health::Ready => None,
    });
    let reasons: Vec<String> = lookup_failures.iter().cloned().chain(of_members).take(REASONS_MAX).collect();
    format!("no member is ready: {}", reasons.join("; "))
}
