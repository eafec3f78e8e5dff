//! Reads for pulls. The secondary store supplies what the primary lacks, has damaged, or does not deliver in time.

use super::{Pair, Stores};
use async_trait::async_trait;
use flotilla_blobstore::{
    BlobStore, ByteStream, Error, Key,
    resume::{Reopen, resuming},
};
use futures_util::{StreamExt as _, TryStreamExt as _, future::BoxFuture, stream};
use std::{collections::BTreeSet, ops::Range, pin::pin, time::Duration};
use tokio::{
    sync::Notify,
    time::{Instant, timeout},
};

/// Time for which a read waits for one store before it also asks the other.
const HEDGE_DELAY: Duration = Duration::from_secs(1);
/// Time for which reads ask both stores at once, after the primary was slow or has failed.
const DISTRUST: Duration = Duration::from_secs(5);
/// Longest wait for the copy of an object that is damaged in the primary.
const COPY_WAIT: Duration = Duration::from_secs(10);
/// Longest wait for the first bytes of a response.
const FIRST_BYTES_WAIT: Duration = Duration::from_secs(20);
/// Largest number of objects that wait for their repair. Further ones are found again by their next read.
const DAMAGED_MAX: usize = 10_000;

/// Faults of the primary store that reads have met.
#[derive(Default)]
pub(super) struct ReadFaults {
    /// Objects that it lacks or has damaged. They are read from the secondary until the healer has looked at them.
    damaged: BTreeSet<Key>,
    distrusted_until: Option<Instant>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Side {
    Primary,
    Secondary,
}

/// The store that gets a request first, and the time after which the other one gets it, too.
#[derive(Clone, Copy)]
struct Order {
    preferred: Side,
    delay: Duration,
}

/// The same request for both stores. Neither is sent before it is awaited.
struct Requests<'a, T> {
    primary: BoxFuture<'a, Result<T, Error>>,
    secondary: BoxFuture<'a, Result<T, Error>>,
}

impl Stores {
    pub(super) async fn read_either(&self, pair: Pair, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
        let mut object = MirroredObject { stores: self.clone(), pair, key: key.clone(), last_used: Side::Primary };
        let response = object.open(self.order_for(key), range.clone()).await?;
        Ok(resuming(object, response, range))
    }

    /// True if a read of this object would use the secondary store.
    pub(super) async fn needs_secondary(&self, pair: &Pair, key: &Key) -> bool {
        let requests = Requests {
            primary: Box::pin(probe(&*pair.primary, key)),
            secondary: Box::pin(probe(&*pair.secondary, key)),
        };
        matches!(self.ask_either(key, self.order_for(key), requests).await, Ok((Side::Secondary, ())))
    }

    /// Queues a damaged object for the healer. Returns true if reads get its copy until then.
    pub(super) async fn prefer_secondary(&self, pair: &Pair, key: &Key, length: u64) -> bool {
        let found = timeout(COPY_WAIT, pair.secondary.length(key)).await;
        let has_copy = matches!(found, Ok(Ok(Some(found))) if found == length);
        self.record_damage(key) && has_copy
    }

    /// The objects that wait for their repair.
    pub(crate) fn damaged(&self) -> Vec<Key> {
        self.0.read_faults.lock().damaged.iter().cloned().collect()
    }

    /// Lets reads of an object use the primary store again.
    pub(crate) fn forget_damage(&self, key: &Key) {
        self.0.read_faults.lock().damaged.remove(key);
    }

    /// Returns false if there is no room.
    fn record_damage(&self, key: &Key) -> bool {
        let damaged = &mut self.0.read_faults.lock().damaged;
        if damaged.len() < DAMAGED_MAX {
            damaged.insert(key.clone());
        }
        damaged.contains(key)
    }

    fn order_for(&self, key: &Key) -> Order {
        let faults = self.0.read_faults.lock();
        if faults.damaged.contains(key) {
            return Order { preferred: Side::Secondary, delay: COPY_WAIT };
        }

        let is_distrusted = faults.distrusted_until.is_some_and(|until| Instant::now() < until);
        Order { preferred: Side::Primary, delay: if is_distrusted { Duration::ZERO } else { HEDGE_DELAY } }
    }

    /// The first successful answer, and the store that gave it.
    async fn ask_either<T>(&self, key: &Key, order: Order, requests: Requests<'_, T>) -> Result<(Side, T), Error> {
        let mut is_object_at_fault = false;
        let primary = async {
            let answer = requests.primary.await;
            is_object_at_fault = answer.as_ref().is_err_and(may_be_damage);
            Ok((Side::Primary, answer?))
        };
        let secondary = async { Ok((Side::Secondary, requests.secondary.await?)) };
        let answer = match order.preferred {
            Side::Primary => hedge(primary, secondary, order.delay).await,
            Side::Secondary => hedge(secondary, primary, order.delay).await,
        };

        // A race from an equal start says nothing about the primary: the secondary may just be nearer.
        let had_head_start = order.preferred == Side::Primary && !order.delay.is_zero();
        if is_object_at_fault {
            self.record_damage(key);
        } else if had_head_start && matches!(answer, Ok((Side::Secondary, _))) {
            self.0.read_faults.lock().distrusted_until = Some(Instant::now() + DISTRUST);
        }
        answer
    }
}

/// The first success of two requests. `other` begins after `delay`, or as soon as `preferred` has failed. The error is only
/// [`Error::NotFound`] if both say so.
async fn hedge<T>(
    preferred: impl Future<Output = Result<T, Error>>,
    other: impl Future<Output = Result<T, Error>>,
    delay: Duration,
) -> Result<T, Error> {
    let preferred_failed = Notify::new();
    let mut preferred = pin!(preferred);
    let mut other = pin!(async {
        _ = timeout(delay, preferred_failed.notified()).await;
        other.await
    });

    tokio::select! {
        biased;
        answer = &mut preferred => {
            let Err(error) = answer else { return answer };
            preferred_failed.notify_one();
            other.await.map_err(|other_error| more_telling(error, other_error))
        }
        answer = &mut other => {
            let Err(other_error) = answer else { return answer };
            preferred.await.map_err(|error| more_telling(error, other_error))
        }
    }
}

/// True if the healer should look at an object whose read has failed with this error.
fn may_be_damage(error: &Error) -> bool {
    matches!(error, Error::NotFound { .. } | Error::Refused { .. }) || error.is_read_fault()
}

fn more_telling(error: Error, other: Error) -> Error {
    if matches!(error, Error::NotFound { .. }) { other } else { error }
}

/// Reads the first byte. A store also tells the length of an object that it refuses to send, such as one in a cold storage class.
async fn probe(store: &dyn BlobStore, key: &Key) -> Result<(), Error> {
    begin_read(store, key, 0..1).await?.try_for_each(async |_| Ok(())).await
}

/// Begins a read, and waits for its first bytes: a store may send the headers, and then nothing.
async fn begin_read(store: &dyn BlobStore, key: &Key, range: Range<u64>) -> Result<ByteStream, Error> {
    let mut response = store.read_once(key, range).await?;
    let Ok(first) = timeout(FIRST_BYTES_WAIT, response.try_next()).await else {
        return Err(Error::unavailable(format!("GET {key}: no data for {} s", FIRST_BYTES_WAIT.as_secs())));
    };
    Ok(match first {
        Ok(Some(piece)) => stream::iter([Ok(piece)]).chain(response).boxed(),
        Ok(None) => stream::empty().boxed(),
        // As part of the stream, so that it is resumed like a later break.
        Err(error) => stream::iter([Err(error)]).boxed(),
    })
}

/// An object that either store can supply.
struct MirroredObject {
    stores: Stores,
    pair: Pair,
    key: Key,
    last_used: Side,
}

impl MirroredObject {
    async fn open(&mut self, order: Order, range: Range<u64>) -> Result<ByteStream, Error> {
        let requests = Requests {
            primary: Box::pin(begin_read(&*self.pair.primary, &self.key, range.clone())),
            secondary: Box::pin(begin_read(&*self.pair.secondary, &self.key, range)),
        };
        let (side, response) = self.stores.ask_either(&self.key, order, requests).await?;

        self.last_used = side;
        if side == Side::Secondary {
            self.stores.secondary_reads().inc();
            return Ok(response);
        }

        // The read continues in the secondary if the body breaks off, so nobody else would see this error.
        let stores = self.stores.clone();
        let key = self.key.clone();
        let report = move |error: &Error| {
            if may_be_damage(error) {
                stores.record_damage(&key);
            }
        };
        Ok(response.inspect_err(report).boxed())
    }
}

#[async_trait]
impl Reopen for MirroredObject {
    const STALL_LIMIT: Duration = HEDGE_DELAY;

    fn name(&self) -> &str {
        self.key.as_str()
    }

    async fn reopen(&mut self, rest: Range<u64>) -> Result<ByteStream, Error> {
        let order = match self.last_used {
            Side::Primary => Order { preferred: Side::Secondary, delay: HEDGE_DELAY },
            Side::Secondary => self.stores.order_for(&self.key),
        };
        self.open(order, rest).await
    }
}
