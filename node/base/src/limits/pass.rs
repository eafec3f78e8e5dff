//! The claims of one request.

use super::{Admission, BEGUN_WAIT_MAX, Charge, Class, Pool, Rate, Resource, WAIT_MAX};
use flotilla_client::words::duration;
use flotilla_proto::admin::load::Usage;
use std::{
    net::{IpAddr, Ipv6Addr},
    sync::{
        Arc, LazyLock, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};
use tokio::{
    task::futures::TaskLocalFuture,
    time::{Instant, timeout},
};

tokio::task_local! {
    pub(super) static CURRENT: Arc<Pass>;
}

/// The reason for a 429.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    #[error("this node is short of {}: try again later, with fewer requests at once", .0.describe())]
    Short(Resource),
    #[error("the policy allows this caller {} requests in {}: try again later, or ask for a higher rate", .0.requests, duration(.0.period_ms))]
    Rate(Rate),
}

/// The network of a client: its IPv4 address, or its IPv6 /64, because a client with one IPv6 address usually has the whole /64.
pub fn network_of(client: IpAddr) -> IpAddr {
    match client.to_canonical() {
        IpAddr::V6(v6) => IpAddr::V6(Ipv6Addr::from_bits(v6.to_bits() >> 64 << 64)),
        v4 => v4,
    }
}

pub struct Pass {
    admission: Arc<Admission>,
    class: Class,
    /// Bytes of its body that the client may send whether or not the node reads them.
    sent_ahead: u64,
    began: Instant,
    /// The network of the client, or of the proxy if that is not trusted.
    network: Option<IpAddr>,
    /// Set by [`Pass::identify`].
    caller: OnceLock<Arc<str>>,
    repository: OnceLock<Box<str>>,
    place: OnceLock<Option<Charge>>,
    /// For the body of the request or of its response.
    pub(super) body: OnceLock<Charge>,
    pub(super) has_small_pieces: AtomicBool,
    refusal: OnceLock<Refusal>,
}

impl Pass {
    pub fn new(admission: &Arc<Admission>, class: Class, sent_ahead: u64, address: Option<IpAddr>) -> Arc<Self> {
        Arc::new(Self {
            admission: admission.clone(),
            class,
            sent_ahead,
            began: Instant::now(),
            network: address.map(network_of),
            caller: OnceLock::new(),
            repository: OnceLock::new(),
            place: OnceLock::new(),
            body: OnceLock::new(),
            has_small_pieces: AtomicBool::new(false),
            refusal: OnceLock::new(),
        })
    }

    /// The pass of the request for which the caller runs; `None` for the node's own work, and in tasks that a request has started.
    pub fn current() -> Option<Arc<Self>> {
        CURRENT.try_with(Arc::clone).ok()
    }

    /// The network from which the current request has come.
    pub fn current_network() -> Option<IpAddr> {
        CURRENT.try_with(|pass| pass.network).ok()?
    }

    /// The same as a caller of a [`Pool`], for work that is shared before an account is known.
    pub fn current_sender() -> Arc<str> {
        Self::current_network().map(|network| network.to_string()).unwrap_or_default().into()
    }

    /// Makes this the current pass of `work`.
    pub fn scope<F: Future>(self: &Arc<Self>, work: F) -> TaskLocalFuture<Arc<Self>, F> {
        CURRENT.scope(self.clone(), work)
    }

    /// Names the account, robot or address whose share the request uses, and counts the request.
    pub fn identify(&self, caller: Arc<str>, repository: Option<&str>) {
        _ = self.caller.set(caller);
        _ = repository.map(|name| self.repository.set(name.into()));
        self.count(|used| used.requests += 1);
    }

    fn caller(&self) -> &Arc<str> {
        static UNKNOWN: LazyLock<Arc<str>> = LazyLock::new(|| "(not identified)".into());
        self.caller.get().unwrap_or(&UNKNOWN)
    }

    pub fn pool(&self, resource: Resource) -> &Arc<Pool> {
        self.admission.pool(resource)
    }

    fn count(&self, change: impl Fn(&mut Usage)) {
        if let Some(caller) = self.caller.get() {
            self.admission.counts.lock().add(caller, self.repository.get().map(Box::as_ref), change);
        }
    }

    pub fn count_bytes(&self, bytes: usize) {
        self.count(|used| used.bytes += bytes as u64);
    }

    /// The first refusal of a claim. It is the cause of the request's failure, whatever error has reached its handler.
    pub fn refusal(&self) -> Option<Refusal> {
        self.refusal.get().copied()
    }

    fn refuse(&self, refusal: Refusal) -> Refusal {
        if self.refusal.set(refusal).is_ok() {
            self.count(|used| used.refused += 1);
            self.admission.counts.lock().note(refusal);
        }
        refusal
    }

    fn has_place(&self) -> bool {
        self.place.get_or_init(|| self.pool(Resource::Places).try_take(self.caller(), self.class, 1)).is_some()
    }

    /// Delays the request until the caller's rate allows it. Most clients give up at a 429, but not at a delay.
    pub async fn keep_to(&self, rate: Rate) -> Result<(), Refusal> {
        self.keep_to_shared(self.caller(), rate).await
    }

    /// The same for a rate that all requests with this key share.
    pub async fn keep_to_shared(&self, key: &Arc<str>, rate: Rate) -> Result<(), Refusal> {
        let limiter = self.admission.limiter(key, rate);
        let is_allowed = limiter.try_acquire(1)
            || self.has_place() && timeout(WAIT_MAX, Box::pin(limiter.acquire_one())).await.is_ok();
        if is_allowed { Ok(()) } else { Err(self.refuse(Refusal::Rate(rate))) }
    }

    pub fn sent_ahead(&self) -> u64 {
        self.sent_ahead
    }

    pub(super) fn has_begun(&self) -> bool {
        self.body.get().is_some()
    }

    /// Waits for a part of a resource.
    pub async fn take(&self, resource: Resource, amount: u64) -> Result<Charge, Refusal> {
        if !self.has_place() {
            return Err(self.refuse(Refusal::Short(Resource::Places)));
        }
        let (class, limit) = if self.has_begun() {
            (Class::Begun, BEGUN_WAIT_MAX)
        } else {
            (self.class, WAIT_MAX.saturating_sub(self.began.elapsed()))
        };
        let charge = self.pool(resource).take(self.caller(), class, amount, limit).await;
        charge.ok_or_else(|| self.refuse(Refusal::Short(resource)))
    }

    /// Waits for memory that the request holds until its end.
    pub(super) async fn hold(&self, bytes: u64) -> Result<(), Refusal> {
        _ = self.body.set(self.take(Resource::Memory, bytes).await?);
        Ok(())
    }

    /// The same for the body of the request.
    pub async fn receive(&self, bytes: u64) -> Result<(), Refusal> {
        if self.sent_ahead > 0 && self.has_place() {
            _ = self.body.set(self.take_now(bytes)?);
            return Ok(());
        }
        self.hold(bytes).await
    }

    /// Takes memory that is allocated already, so that a wait would save nothing.
    pub(super) fn take_now(&self, bytes: u64) -> Result<Charge, Refusal> {
        let charge = self.pool(Resource::Memory).try_take(self.caller(), Class::Begun, bytes);
        charge.ok_or_else(|| self.refuse(Refusal::Short(Resource::Memory)))
    }

    /// Memory with which the current request is faster, but that it can do without. `None` once half of the budget is used.
    pub fn take_spare(bytes: u64) -> Option<Charge> {
        Self::current()?.try_take_spare(bytes)
    }

    /// The same for this request.
    pub fn try_take_spare(&self, bytes: u64) -> Option<Charge> {
        if !self.admission.has_spare_memory(bytes) {
            return None;
        }
        self.pool(Resource::Memory).try_take(self.caller(), self.class, bytes)
    }

    /// True if the current request must read files in pieces of [`SMALL_PIECE`](super::SMALL_PIECE).
    pub fn wants_small_pieces() -> bool {
        CURRENT.try_with(|pass| pass.has_small_pieces.load(Ordering::Relaxed)).unwrap_or(false)
    }
}
