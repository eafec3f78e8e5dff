use super::NotVerified;
use flotilla_base::limits::{Pass, network_of};
use parking_lot::Mutex;
use std::{collections::HashMap, net::IpAddr, time::Duration};
use tokio::{
    sync::Semaphore,
    time::{Instant, sleep},
};

/// Number of failures of a user that cause no delay.
const USER_FREE: u32 = 3;
/// Number of failures of an address that cause no delay. It is higher because many users may share an address.
const ADDRESS_FREE: u32 = 20;
/// The first delay; it doubles with each further failure.
const FIRST: Duration = Duration::from_millis(100);
/// The longest delay.
const LONGEST: Duration = Duration::from_secs(5);
/// Time without another failure after which the failures are forgotten.
pub(super) const MEMORY: Duration = Duration::from_secs(900);
/// Maximum number of users and addresses that are remembered.
const ENTRIES_MAX: usize = 10_000;

/// Maximum number of attempts that wait at once: of one user from one network, and of all users from one network. Otherwise a
/// client that sends many guesses at once would wait no longer than for one, and would take the places of other clients.
const WAITING_OF_USER: u32 = 8;
const WAITING_OF_NETWORK: u32 = 16;
/// The same limit for a user if the addresses of the clients are unknown. It is higher because the client with the right password
/// must find a place among the guesses. It waits as long as they do, but it gets in.
const WAITING_OF_UNKNOWN: u32 = 256;
/// Maximum number of attempts from all known addresses that wait at once.
pub(super) const DELAYED_MAX: usize = 64;

/// Slows down clients that guess the password of one user, or the passwords of many users from one address.
pub(super) struct Delays {
    failures: Mutex<HashMap<Crowd, Failures>>,
    waiting: Mutex<HashMap<Crowd, u32>>,
    /// Only attempts with a known address take these places. Otherwise guesses could take all of them.
    delayed: Semaphore,
}

/// A group of attempts: of one user or of all users, and from one network if the address is known.
type Crowd = (Option<String>, Option<IpAddr>);

/// A place in the queue of waiting attempts. Dropping it frees the place.
pub(super) struct Queued<'a> {
    delays: &'a Delays,
    crowds: Vec<Crowd>,
}

struct Failures {
    count: u32,
    last: Instant,
}

impl Default for Delays {
    fn default() -> Self {
        Self { failures: Mutex::default(), waiting: Mutex::default(), delayed: Semaphore::new(DELAYED_MAX) }
    }
}

impl Delays {
    /// Waits for the delay of an attempt. Fails if too many others do.
    pub(super) async fn wait(&self, user: &str, client: Option<IpAddr>) -> Result<(), NotVerified> {
        let delay = self.of(user, client);
        if !delay.is_zero() {
            let _place = client.map(|_| self.delayed.try_acquire()).transpose().map_err(|_| NotVerified::Busy)?;
            let _among_its_own = self.place(user, client).ok_or(NotVerified::Busy)?;
            // Random delays: attempts that end their delays at the same time would not all find a place in the next queue.
            sleep(delay.mul_f64(rand::random_range(0.5..1.5))).await;
        }
        Ok(())
    }

    /// Delay of the next attempt.
    pub(super) fn of(&self, user: &str, client: Option<IpAddr>) -> Duration {
        let failures = self.failures.lock();
        let delay = |crowd: Crowd| {
            let count = failures.get(&crowd).filter(|failures| failures.last.elapsed() < MEMORY).map_or(0, |f| f.count);
            let free = if crowd.0.is_some() { USER_FREE } else { ADDRESS_FREE };
            match count.saturating_sub(free) {
                0 => Duration::ZERO,
                more => FIRST.saturating_mul(1 << (more - 1).min(16)).min(LONGEST),
            }
        };
        crowds(user, client).map(delay).max().unwrap_or_default()
    }

    /// Takes a place in the queue; `None` if it is full.
    pub(super) fn place(&self, user: &str, client: Option<IpAddr>) -> Option<Queued<'_>> {
        let network = client.map(network_of);
        let of_network = network.map(|network| ((None, Some(network)), WAITING_OF_NETWORK));
        let of_user = if network.is_some() { WAITING_OF_USER } else { WAITING_OF_UNKNOWN };
        // The peer may be a load balancer, but its guesses must not take the places of other peers.
        let sender = network.or_else(Pass::current_network);
        let crowds = [((Some(user.to_owned()), sender), of_user)].into_iter().chain(of_network);
        let mut waiting = self.waiting.lock();
        if crowds.clone().any(|(crowd, most)| waiting.get(&crowd).is_some_and(|count| *count >= most)) {
            return None;
        }
        let crowds: Vec<Crowd> = crowds.map(|(crowd, _)| crowd).collect();
        crowds.iter().for_each(|crowd| *waiting.entry(crowd.clone()).or_default() += 1);
        Some(Queued { delays: self, crowds })
    }

    pub(super) fn failed(&self, user: &str, client: Option<IpAddr>) {
        let mut failures = self.failures.lock();
        let now = Instant::now();
        if failures.len() >= ENTRIES_MAX {
            failures.retain(|_, failures| now - failures.last < MEMORY);
        }
        if failures.len() >= ENTRIES_MAX {
            failures.clear();
        }
        for crowd in crowds(user, client) {
            let entry = failures.entry(crowd).or_insert(Failures { count: 0, last: now });
            let before = if now - entry.last < MEMORY { entry.count } else { 0 };
            *entry = Failures { count: before.saturating_add(1), last: now };
        }
    }

    /// Ends the delay of the user, but not of the address. Otherwise a client that knows one password could guess others at full
    /// speed.
    pub(super) fn succeeded(&self, user: &str) {
        let of_user: Crowd = (Some(user.to_owned()), None);
        self.failures.lock().remove(&of_user);
    }
}

impl Drop for Queued<'_> {
    fn drop(&mut self) {
        let mut waiting = self.delays.waiting.lock();
        for crowd in &self.crowds {
            if let Some(count) = waiting.get_mut(crowd) {
                *count -= 1;
            }
            waiting.retain(|_, count| *count > 0); // there are few
        }
    }
}

/// The attempts whose failures count for a client: those of the same user, and those from the same network.
fn crowds(user: &str, client: Option<IpAddr>) -> impl Iterator<Item = Crowd> {
    [(Some(user.to_owned()), None)].into_iter().chain(client.map(|client| (None, Some(network_of(client)))))
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::advance;

    #[tokio::test(start_paused = true)]
    async fn delays_grow_with_failures_and_are_forgotten() {
        let delays = Delays::default();
        let mut seen = Vec::new();
        for _ in 0..12 {
            seen.push(delays.of("ann", None).as_millis());
            delays.failed("ann", None);
        }
        assert_eq!(seen, [0, 0, 0, 0, 100, 200, 400, 800, 1_600, 3_200, 5_000, 5_000]);
        assert_eq!(delays.of("bob", None), Duration::ZERO);
        advance(MEMORY).await;
        assert_eq!(delays.of("ann", None), Duration::ZERO);
        delays.failed("ann", None);
        let ann: Crowd = (Some("ann".into()), None);
        assert_eq!(delays.failures.lock()[&ann].count, 1);
        (0..4).for_each(|_| delays.failed("ann", None));
        delays.succeeded("ann");
        assert_eq!(delays.of("ann", None), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn who_guesses_for_many_users_is_slowed_down_by_address() {
        let delays = Delays::default();
        let [here, near, far] =
            ["2001:db8::1", "2001:db8::ffff:2", "2001:db8:0:1::1"].map(|address| Some(address.parse().unwrap()));
        for n in 0..ADDRESS_FREE {
            assert_eq!(delays.of("x", here), Duration::ZERO);
            delays.failed(&n.to_string(), here);
        }
        delays.failed("one more", here);
        assert_eq!([here, near, far].map(|client| delays.of("x", client).as_millis()), [100, 100, 0]);
        delays.succeeded("x");
        assert_eq!(delays.of("x", here), FIRST);
    }

    #[test]
    fn few_wait_at_once_for_one_user_and_from_one_network() {
        let delays = Delays::default();
        let [here, there] = ["192.0.2.1", "192.0.2.2"].map(|address| Some(address.parse().unwrap()));
        let many = |user: &str, client| (0..1_000).map_while(|_| delays.place(user, client)).collect::<Vec<_>>();
        for _ in 0..2 {
            let [ann, bob, eve, away, unknown] =
                [("ann", here), ("bob", here), ("eve", here), ("ann", there), ("ann", None)].map(|(u, c)| many(u, c));
            assert_eq!([ann, bob, eve, away, unknown].map(|places| places.len()), [8, 8, 0, 8, 256]);
            assert!(delays.waiting.lock().is_empty());
        }
    }

    #[test]
    fn what_is_remembered_is_bounded() {
        let delays = Delays::default();
        (0..2 * ENTRIES_MAX).for_each(|n| delays.failed(&n.to_string(), None));
        assert!(delays.failures.lock().len() <= ENTRIES_MAX);
    }
}
