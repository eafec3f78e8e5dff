//! One resource, shared among callers.
//!
//! Any caller may fill most of it. The rest is a reserve for callers who hold little, so that they need not wait for slow transfers
//! of others. What becomes free goes to the waiting request of the most urgent class whose caller holds the least.

use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
    time::Duration,
};
use tokio::{
    sync::oneshot,
    time::{Instant, timeout},
};

/// A caller holds little below this fraction of the capacity.
const LITTLE_DIVISOR: u64 = 64;

/// Kinds of work, the most urgent first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Class {
    /// A transfer that has begun. It frees what it holds only if it can go on.
    Begun,
    Pull,
    Push,
    List,
}

pub struct Pool {
    capacity: u64,
    ledger: Mutex<Ledger>,
}

#[derive(Default)]
struct Ledger {
    used: u64,
    held: HashMap<Arc<str>, u64>,
    /// By their numbers, which follow their arrival.
    waiters: BTreeMap<u64, Waiter>,
    next_number: u64,
}

struct Waiter {
    caller: Arc<str>,
    class: Class,
    amount: u64,
    since: Instant,
    grant: oneshot::Sender<Charge>,
}

/// A part of a pool. Dropping it gives it back.
pub struct Charge {
    pool: Arc<Pool>,
    caller: Arc<str>,
    amount: u64,
}

/// Removes a waiter whose request has ended.
struct Queued<'a> {
    pool: &'a Pool,
    number: u64,
}

impl Ledger {
    fn held_by(&self, caller: &str) -> u64 {
        self.held.get(caller).copied().unwrap_or(0)
    }
}

impl Pool {
    pub fn new(capacity: u64) -> Arc<Self> {
        Arc::new(Self { capacity, ledger: Mutex::default() })
    }

    pub fn capacity(&self) -> u64 {
        self.capacity
    }

    pub fn used(&self) -> u64 {
        self.ledger.lock().used
    }

    pub(super) fn holders(&self) -> HashMap<Arc<str>, u64> {
        self.ledger.lock().held.clone()
    }

    /// The caller of each waiting request, with the time for which it has waited.
    pub(super) fn waiters(&self) -> Vec<(Arc<str>, Duration)> {
        self.ledger.lock().waiters.values().map(|waiter| (waiter.caller.clone(), waiter.since.elapsed())).collect()
    }

    fn has_room(&self, ledger: &Ledger, caller: &str, class: Class, amount: u64) -> bool {
        let reserve = self.capacity.div_ceil(if class == Class::Begun { 16 } else { 8 });
        let holds_little = || ledger.held_by(caller) < self.capacity.div_ceil(LITTLE_DIVISOR);
        ledger.used + amount.min(self.capacity) <= self.capacity
            && (ledger.used < self.capacity - reserve || holds_little())
    }

    fn book(self: &Arc<Self>, ledger: &mut Ledger, caller: &Arc<str>, amount: u64) -> Charge {
        ledger.used += amount;
        *ledger.held.entry(caller.clone()).or_default() += amount;
        Charge { pool: self.clone(), caller: caller.clone(), amount }
    }

    /// `None` if the request would have to wait.
    pub fn try_take(self: &Arc<Self>, caller: &Arc<str>, class: Class, amount: u64) -> Option<Charge> {
        let mut ledger = self.ledger.lock();
        self.has_room(&ledger, caller, class, amount).then(|| self.book(&mut ledger, caller, amount))
    }

    /// `None` if there was no room within `limit`.
    pub async fn take(
        self: &Arc<Self>,
        caller: &Arc<str>,
        class: Class,
        amount: u64,
        limit: Duration,
    ) -> Option<Charge> {
        let (grant, granted) = oneshot::channel();
        let _queued = {
            let mut ledger = self.ledger.lock();
            if self.has_room(&ledger, caller, class, amount) {
                return Some(self.book(&mut ledger, caller, amount));
            }
            let number = ledger.next_number;
            ledger.next_number += 1;
            ledger
                .waiters
                .insert(number, Waiter { caller: caller.clone(), class, amount, since: Instant::now(), grant });
            Queued { pool: self, number }
        };
        timeout(limit, granted).await.ok()?.ok()
    }

    fn next_waiter(&self, ledger: &mut Ledger) -> Option<Waiter> {
        let fitting = ledger
            .waiters
            .iter()
            .filter(|(_, waiter)| self.has_room(ledger, &waiter.caller, waiter.class, waiter.amount));
        let (&number, _) = fitting.min_by_key(|(_, waiter)| (waiter.class, ledger.held_by(&waiter.caller)))?;
        ledger.waiters.remove(&number)
    }
}

impl Charge {
    /// Moves a part into a charge of its own.
    pub(super) fn split_off(&mut self, amount: u64) -> Self {
        self.amount -= amount;
        Self { pool: self.pool.clone(), caller: self.caller.clone(), amount }
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        let mut grants = Vec::new();
        let mut ledger = self.pool.ledger.lock();
        ledger.used -= self.amount;
        match ledger.held_by(&self.caller) - self.amount {
            0 => ledger.held.remove(&self.caller),
            rest => ledger.held.insert(self.caller.clone(), rest),
        };
        while let Some(waiter) = self.pool.next_waiter(&mut ledger) {
            grants.push((waiter.grant, self.pool.book(&mut ledger, &waiter.caller, waiter.amount)));
        }
        // A charge that nobody receives is dropped, which takes the lock.
        drop(ledger);
        grants.into_iter().for_each(|(grant, charge)| _ = grant.send(charge));
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        self.pool.ledger.lock().waiters.remove(&self.number);
    }
}
