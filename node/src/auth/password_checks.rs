//! The verification of passwords against hashes that are slow on purpose.
//!
//! Verified passwords are remembered as keyed hashes, because a pull would otherwise compute the slow one about twenty times. It
//! runs outside the async threads, with limited parallelism. Failed attempts of a user delay the next ones. A remembered password
//! skips that delay and the queue only for a network that has already used it; otherwise a right guess would be answered at once.
//!
//! The addresses from which attempts come take turns, and none gets all places in the queue. Behind a load balancer that is not in
//! `http.trustedproxies`, all clients count as one.

use super::{NotVerified, delay::Delays, records::fingerprint};
use flotilla_base::limits::{Class, Pass, Pool, network_of};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::{collections::HashMap, convert::Infallible, net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    sync::{OnceCell, Semaphore},
    task::spawn_blocking,
    time::Instant,
};

/// Time without use after which a remembered password must be verified again. Its known clients need no place in the queue, so
/// that an attacker who fills it with guesses does not lock out active users. A change of the user's hash has effect at once.
pub(super) const REMEMBERED: Duration = Duration::from_secs(12 * 3600);
/// Maximum number of remembered passwords.
pub(super) const REMEMBERED_MAX: usize = 10_000;
/// Maximum number of attempts that wait for their turn. This includes attempts whose clients have disconnected.
pub(super) const WAITING_MAX: u64 = 64;
/// Maximum number of requests that wait for these attempts. It is lower than the default of `limits.requests`, so that other
/// requests are still answered.
pub(super) const ASKING_MAX: u64 = 1_024;
/// Number of addresses whose queues are remembered. Far fewer can have a place at once.
const QUEUES_MAX: usize = 1_024;
/// Number of pairs of a password and a network that are remembered.
pub(super) const KNOWN_CLIENTS_MAX: usize = 50_000;

pub(super) struct PasswordChecks {
    /// Secret key of the hashes in memory: they are useless outside this process.
    key: [u8; 32],
    pub(super) verified: Mutex<HashMap<[u8; 32], Verified>>,
    /// The keys of `verified`, each with a network from which that password has come.
    known_clients: Cache<([u8; 32], Option<IpAddr>), ()>,
    pub(super) verifying: Arc<Semaphore>,
    /// For each address, the attempts that may line up for `verifying`. So another address waits for one round only.
    queues: Cache<Arc<str>, Arc<Semaphore>>,
    parallel: usize,
    asking: Arc<Pool>,
    pub(super) waiting: Arc<Pool>,
    pub(super) delays: Delays,
}

#[derive(Clone)]
pub(super) struct Verified {
    at: Instant,
    /// Result of the first attempt. Other requests with the same password wait for it.
    matches: Arc<OnceCell<bool>>,
}

impl PasswordChecks {
    /// At most `parallel` passwords are verified at once.
    pub(super) fn new(parallel: usize) -> Self {
        Self {
            key: rand::random(),
            verified: Mutex::default(),
            known_clients: Cache::new(KNOWN_CLIENTS_MAX),
            verifying: Arc::new(Semaphore::new(parallel)),
            queues: Cache::new(QUEUES_MAX),
            parallel,
            asking: Pool::new(ASKING_MAX),
            waiting: Pool::new(WAITING_MAX),
            delays: Delays::default(),
        }
    }

    /// `is_right` gets the password and the hash, and does the slow work.
    pub(super) async fn verify(
        &self,
        user: &str,
        password: &str,
        client: Option<IpAddr>,
        hash: &str,
        is_right: impl FnOnce(&str, &str) -> bool + Send + 'static,
    ) -> Result<(), NotVerified> {
        // With the hash, so that a new one makes the node forget the password.
        let key = fingerprint(&self.key, &[user, password, hash]);
        let verdict = self.remembered(key);
        let known_client = (key, client.map(network_of).or_else(Pass::current_network));
        if verdict.get() == Some(&true) && self.known_clients.get(&known_client).is_some() {
            return Ok(());
        }

        let sender = Pass::current_sender();
        let _asks = self.asking.try_take(&sender, Class::Pull, 1).ok_or(NotVerified::Busy)?;
        let get_in_line = || async {
            self.delays.wait(user, client).await?;
            self.waiting.try_take(&sender, Class::Pull, 1).ok_or(NotVerified::Busy)
        };
        if verdict.get() == Some(&true) {
            // It needs no hash, but must be delayed and refused exactly when a wrong guess would be.
            drop(get_in_line().await?);
        }

        // Concurrent requests with the same password, such as the many requests of one pull, share one attempt and its place.
        let attempt = || async {
            let _place = get_in_line().await?;
            let new_queue = || Ok::<_, Infallible>(Arc::new(Semaphore::new(self.parallel)));
            let Ok(queue) = self.queues.get_or_insert_with(&sender, new_queue);
            let _next_of_sender = queue.acquire().await.expect("the semaphore is never closed");
            let turn = self.verifying.clone().acquire_owned().await.expect("the semaphore is never closed");
            let password = password.to_owned();
            let hash = hash.to_owned();
            let verified = spawn_blocking(move || {
                let _until_done = turn; // the request may be cancelled meanwhile
                is_right(&password, &hash)
            });
            let matches = verified.await.unwrap_or(false);
            match matches {
                true => self.delays.succeeded(user),
                false => self.delays.failed(user, client),
            }
            Ok(matches)
        };

        if !*verdict.get_or_try_init(attempt).await? {
            self.verified.lock().remove(&key);
            return Err(NotVerified::Wrong);
        }
        self.known_clients.insert(known_client, ());
        Ok(())
    }

    fn remembered(&self, key: [u8; 32]) -> Arc<OnceCell<bool>> {
        let mut verified = self.verified.lock();
        let now = Instant::now();
        if let Some(entry) = verified.get_mut(&key).filter(|entry| now - entry.at < REMEMBERED) {
            if entry.matches.get() == Some(&true) {
                entry.at = now;
            }
            return entry.matches.clone();
        }
        if verified.len() >= REMEMBERED_MAX {
            // Remove the entries of abandoned attempts first: guesses must not push out verified passwords.
            verified.retain(|_, entry| now - entry.at < REMEMBERED && entry.matches.get() == Some(&true));
        }
        if verified.len() >= REMEMBERED_MAX {
            verified.clear();
        }
        let entry = Verified { at: now, matches: Arc::default() };
        verified.insert(key, entry.clone());
        entry.matches
    }
}
