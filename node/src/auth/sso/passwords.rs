//! Passwords of the directory's users. podman and scripts send theirs with each request for a token, so a node remembers them as
//! keyed hashes, in memory only.
//!
//! A cached password is verified again after a minute. During an outage, it is accepted only if the cluster knows of no
//! change to the account. A repeated wrong password is forwarded to the directory only once a minute.

use super::{
    Person, TOO_MANY_GROUPS,
    accounts::{Answer, Asked, Stored},
    directory::Directory,
    entry::USER_BYTES_MAX,
    groups::Groups,
    ldap::{Connection, Error},
};
use crate::auth::{
    NotVerified,
    delay::{Delays, MEMORY},
    password_checks::KNOWN_CLIENTS_MAX,
    records::{Records, fingerprint, unavailable},
};
use flotilla_base::limits::{Class, Pass, Pool, network_of};
use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use parking_lot::Mutex;
use quick_cache::sync::Cache;
use std::{collections::HashMap, net::IpAddr, sync::Arc, time::Duration};
use tokio::{
    task::JoinSet,
    time::{Instant, timeout},
};
use tracing::{debug, warn};

/// Maximum number of passwords that are being verified, each on its own connection.
const ATTEMPTS_MAX: u64 = 64;
/// Maximum number of requests that wait for them. It is far lower than the default of `limits.requests`.
const ASKING_MAX: u64 = 256;
/// Maximum number of right passwords, of wrong ones, and of users with wrong ones that are remembered.
const REMEMBERED_MAX: usize = 20_000;
/// Longest password in bytes.
const PASSWORD_BYTES_MAX: usize = 1_024;

/// Longest wait until the cluster has stored an answer. Pulls must go on without a leader.
const STORE_WAIT: Duration = Duration::from_secs(2);
/// Number of times that the directory is asked if other answers about the account keep arriving in between.
const ROUNDS_MAX: usize = 3;

const AWAY: NotVerified =
    NotVerified::Source("the directory is not responding, so LDAP users cannot log in with a password");

/// Age that the directory's answer about a password may have.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Freshness {
    /// The directory is asked now. This is for the start of a login.
    Now,
    /// An earlier answer may do.
    Recent,
}

type Key = [u8; 32];
type Verified = Result<Arc<Person>, NotVerified>;
type Attempt = Shared<BoxFuture<'static, Verified>>;

/// Verifies passwords.
pub(super) struct Passwords {
    pub(super) directory: Directory,
    /// Secret key of the hashes.
    key: [u8; 32],
    /// With the time at which the directory was asked.
    right: Cache<Key, (Instant, Arc<Person>)>,
    /// The keys of `right`, each with a network from which that password has come. Only these skip the delay of guesses.
    known_clients: Cache<(Key, Option<IpAddr>), ()>,
    /// A client with an old password repeats it, and the directory would count each time.
    wrong: Cache<Key, Instant>,
    /// Guesses that were made while the directory was down. Each was delayed and counted once, and its retries are not.
    unanswered: Cache<Key, ()>,
    /// Number and last time of the guesses for each user, including those that are under way.
    guesses: Cache<String, Arc<Mutex<(usize, Instant)>>>,
    /// Attempts go on without their clients, so that every wrong password is counted.
    attempts: Mutex<(HashMap<Key, Attempt>, JoinSet<Verified>)>,
    /// The addresses of the clients share these two.
    connections: Arc<Pool>,
    asking: Arc<Pool>,
    delays: Delays,
}

/// A password that is being verified.
struct Typed {
    key: Key,
    user: String,
    password: String,
    client: Option<IpAddr>,
    /// False if it was right before. Then it does not count for `auth.ldap.attempts`, and `wait` does not delay it.
    is_guess: bool,
    /// `None` on a node without a state.
    records: Option<Arc<Records>>,
}

fn admit(records: Option<&Records>, person: Arc<Person>) -> Verified {
    match records {
        Some(records) => records.admit(person),
        None => Ok(person),
    }
}

impl Passwords {
    pub(super) fn new(directory: Directory) -> Self {
        Self {
            directory,
            key: rand::random(),
            right: Cache::new(REMEMBERED_MAX),
            known_clients: Cache::new(KNOWN_CLIENTS_MAX),
            wrong: Cache::new(REMEMBERED_MAX),
            unanswered: Cache::new(REMEMBERED_MAX),
            guesses: Cache::new(REMEMBERED_MAX),
            attempts: Mutex::default(),
            connections: Pool::new(ATTEMPTS_MAX),
            asking: Pool::new(ASKING_MAX),
            delays: Delays::default(),
        }
    }

    pub(super) fn guessed_name(&self, user: &str) -> Option<String> {
        Some(self.directory.name(&self.directory.lookup(user))).filter(|name| self.guesses.contains_key(name))
    }

    pub(super) async fn verify(
        self: &Arc<Self>,
        records: Option<Arc<Records>>,
        user: &str,
        password: &str,
        client: Option<IpAddr>,
        freshness: Freshness,
    ) -> Verified {
        if !(1..=USER_BYTES_MAX).contains(&user.len()) || !(1..=PASSWORD_BYTES_MAX).contains(&password.len()) {
            return Err(NotVerified::Wrong);
        }
        let user = self.directory.lookup(user);
        let settings = &self.directory.settings;
        let key = fingerprint(&self.key, &[&user, password]);
        let known_client = (key, client.map(network_of).or_else(Pass::current_network));
        if self.right.contains_key(&key) && self.known_clients.get(&known_client).is_none() {
            // It may be a right guess, so it must wait like a wrong one.
            let _place = self.asking.try_take(&Pass::current_sender(), Class::Pull, 1).ok_or(NotVerified::Busy)?;
            self.delays.wait(&user, client).await?;
            self.known_clients.insert(known_client, ());
        }
        let right = self.right.get(&key).map(|(at, person)| (at.elapsed(), person));
        let typed = Typed {
            key,
            user,
            password: password.to_owned(),
            client,
            is_guess: right.is_none(),
            records: records.clone(),
        };
        let right = right.filter(|(age, _)| freshness == Freshness::Recent && *age < settings.outage);
        let is_wrong = self.wrong.get(&key).is_some_and(|at| at.elapsed() < settings.interval / 10);
        // If the record refuses a remembered password, the directory may know better by now.
        match right.clone().map(|(age, person)| (age, admit(records.as_deref(), person))) {
            Some((age, Ok(person))) if age < settings.interval / 10 => return Ok(person),
            // Half of the interval is left for the token that the client gets.
            Some((age, Ok(person))) if age < settings.interval / 2 || self.directory.failure().is_some() => {
                let _in_the_background = self.begin(typed);
                return Ok(person);
            }
            None if is_wrong && freshness == Freshness::Recent => return Err(NotVerified::Wrong),
            Some(_) | None => {}
        }
        match (self.wait(typed).await, right) {
            (Err(NotVerified::Source(_)), Some((_, person))) => admit(records.as_deref(), person),
            (verified, _) => verified.inspect(|_| self.known_clients.insert(known_client, ())),
        }
    }

    async fn wait(self: &Arc<Self>, typed: Typed) -> Verified {
        let _place = self.asking.try_take(&Pass::current_sender(), Class::Pull, 1).ok_or(NotVerified::Busy)?;
        if typed.is_guess && !self.unanswered.contains_key(&typed.key) {
            self.delays.wait(&typed.user, typed.client).await?;
        }
        self.begin(typed).ok_or(NotVerified::Busy)?.await
    }

    /// The attempt for this password, which all its requests share; `None` if there are too many.
    fn begin(self: &Arc<Self>, typed: Typed) -> Option<Attempt> {
        let (attempts, tasks) = &mut *self.attempts.lock();
        while tasks.try_join_next().is_some() {}
        if let Some(running) = attempts.get(&typed.key) {
            return Some(running.clone());
        }
        let connection = self.connections.try_take(&Pass::current_sender(), Class::Pull, 1)?;
        let (this, key) = (self.clone(), typed.key);
        let attempt = async move {
            let verified = this.attempt(&typed).await;
            this.attempts.lock().0.remove(&key);
            drop(connection);
            verified
        };
        let attempt = attempt.boxed().shared();
        tasks.spawn(attempt.clone());
        attempts.insert(key, attempt.clone());
        Some(attempt)
    }

    async fn attempt(&self, typed: &Typed) -> Verified {
        let asked = Instant::now();
        let answer = self.ask_and_store(typed).await;
        let is_retry = self.unanswered.remove(&typed.key).is_some();
        let error = match answer? {
            Ok(Some(person)) => {
                let person = admit(typed.records.as_deref(), Arc::new(person))?;
                self.delays.succeeded(&typed.user);
                self.wrong.remove(&typed.key);
                self.right.insert(typed.key, (asked, person.clone()));
                return Ok(person);
            }
            // Like an unknown user, so that the limit does not show who exists.
            Ok(None) => Error::Password("it was not asked".to_owned()),
            Err(Error::Server(_)) => {
                // A remembered password still works, so this answer rules out a guess. It does not count for the network, whose
                // delay would outlast the outage.
                if typed.is_guess {
                    self.unanswered.insert(typed.key, ());
                    if !is_retry {
                        self.delays.failed(&typed.user, None);
                    }
                }
                return Err(AWAY);
            }
            Err(Error::Entry(error)) => {
                warn!("the groups of {} cannot be read: {error:#}", self.directory.name(&typed.user));
                return Err(NotVerified::Source(
                    "the directory is not responding to the lookup of the groups of this account",
                ));
            }
            Err(error) => error,
        };
        if let Some((_, (_, person))) = self.right.remove(&typed.key)
            && let Some(records) = &typed.records
        {
            // Other nodes may remember this password, too. If this fails, the next review tells them.
            _ = timeout(STORE_WAIT, self.review(records, &person.key)).await;
        }
        if let Error::TooManyGroups = error {
            warn!("{} cannot log in: {error}; set a narrower auth.ldap.groupbase", self.directory.name(&typed.user));
            return Err(NotVerified::Ended(TOO_MANY_GROUPS));
        }
        // The reason for an absent user has the name, which may be a password in the wrong field.
        if let Error::Password(_) = error {
            debug!("{} is refused: {error}", self.directory.name(&typed.user));
        }
        self.wrong.insert(typed.key, asked);
        self.delays.failed(&typed.user, typed.client);
        Err(NotVerified::Wrong)
    }

    /// The answer of the directory. Fails if the cluster refuses the account that it has accepted.
    async fn ask_and_store(&self, typed: &Typed) -> Result<Result<Option<Person>, Error>, NotVerified> {
        let ask = |asked| self.directory.ask(move |connection| self.log_in(connection, typed, asked));
        let Some(records) = &typed.records else { return Ok(ask(Asked::default()).await) };
        for _ in 0..ROUNDS_MAX {
            let answer = ask(records.metadata.view().and_then(|view| Asked::of(&view)).map_err(unavailable)?).await;
            let Ok(Some(person)) = &answer else { return Ok(answer) };
            match timeout(STORE_WAIT, records.store_person(person)).await {
                Ok(Ok(Stored::Overtaken)) => {}
                Ok(Ok(Stored::Refused(reason))) => return Err(reason),
                Ok(Ok(Stored::Yes) | Err(_)) | Err(_) => return Ok(answer),
            }
        }
        Err(NotVerified::Busy)
    }

    /// Looks up an account, and stores the answer. Returns the person if the directory accepts them.
    pub(super) async fn review(&self, records: &Records, key: &str) -> anyhow::Result<Option<Box<Person>>> {
        for _ in 0..ROUNDS_MAX {
            let (asked, Some(account)) = records.read_account(key)? else { return Ok(None) };
            let answer = self.directory.review(&account, asked).await?;
            if records.store_answers(asked, &[(&account, answer.clone())]).await? > 0 {
                return Ok(if let Answer::Accepted(person) = answer { Some(person) } else { None });
            }
        }
        anyhow::bail!("the account keeps changing")
    }

    /// `None` if the user has no attempts left.
    async fn log_in(&self, connection: Connection, typed: &Typed, asked: Asked) -> Result<Option<Person>, Error> {
        let user = connection.find(&typed.user).await?;
        let name = self.directory.name(&user.name);
        if typed.is_guess && !self.count_guess(&name) {
            return Ok(None);
        }
        connection.bind(&user, &typed.password).await?;
        self.guesses.remove(&name);
        self.directory.person(&mut Groups::new(&connection), &user, asked).await.map(Some)
    }

    /// Counts a guess before it is made. False if `auth.ldap.attempts` allows no more.
    fn count_guess(&self, name: &str) -> bool {
        let new = || Ok::<_, std::convert::Infallible>(Arc::new(Mutex::new((0, Instant::now()))));
        let Ok(guesses) = self.guesses.get_or_insert_with(name, new);
        let (count, last) = &mut *guesses.lock();
        let (before, most) = (if last.elapsed() < MEMORY { *count } else { 0 }, self.directory.settings.attempts);
        if Some(before) == most {
            return false;
        }
        (*count, *last) = (before + 1, Instant::now());
        if Some(*count) == most {
            warn!(
                "{name} has the last of auth.ldap.attempts: if it fails, this node refuses new passwords for 15 minutes"
            );
        }
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_base::config::from_yaml;
    use std::net::TcpListener;

    /// The directory listens on the returned socket, and never answers.
    fn with_silent_directory() -> (Arc<Passwords>, TcpListener) {
        let socket = TcpListener::bind("127.0.0.1:0").unwrap();
        let ldap = format!("{{urls: 'ldap://{}', userbase: 'dc=test'}}", socket.local_addr().unwrap());
        let config = from_yaml(&format!("{{storage: filesystem, auth: {{ldap: {ldap}}}}}"), []).unwrap().config;
        (Arc::new(Passwords::new(Directory::open(config.ldap.as_ref().unwrap()).unwrap())), socket)
    }

    #[tokio::test(start_paused = true)]
    async fn guesses_during_an_outage_delay_their_user_only() {
        let (passwords, _socket) = with_silent_directory();
        let office = Some(IpAddr::from([192, 0, 2, 1]));
        for guess in 0..30 {
            let refusal = passwords.verify(None, "ann", &guess.to_string(), office, Freshness::Recent).await;
            assert!(matches!(refusal, Err(NotVerified::Source(_))));
        }
        assert_eq!(passwords.delays.of("ann", office), Duration::from_secs(5));
        assert_eq!(passwords.delays.of("bob", office), Duration::ZERO);
    }

    #[tokio::test(start_paused = true)]
    async fn retries_of_one_password_during_an_outage_are_neither_counted_nor_delayed() {
        let (passwords, _socket) = with_silent_directory();
        let office = Some(IpAddr::from([192, 0, 2, 1]));
        let try_password = async || {
            let refusal = passwords.verify(None, "ann", "one", office, Freshness::Recent).await;
            assert!(matches!(refusal, Err(NotVerified::Source(_))));
        };
        for _ in 0..30 {
            try_password().await;
        }
        assert_eq!(passwords.delays.of("ann", office), Duration::ZERO);

        // With a full queue, an attempt that had to wait would be refused as busy.
        (0..10).for_each(|_| passwords.delays.failed("ann", office));
        let _queue = Vec::from_iter(std::iter::from_fn(|| passwords.delays.place("ann", office)));
        try_password().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_right_guess_of_a_remembered_password_waits_like_a_wrong_one() {
        let (passwords, _socket) = with_silent_directory();
        // The answer is recent, so the directory is not asked.
        let start = Instant::now();
        passwords.right.insert(fingerprint(&passwords.key, &["ann", "one"]), (start, Arc::default()));
        let office = Some(IpAddr::from([192, 0, 2, 1]));
        let attacker = Some(IpAddr::from([198, 51, 100, 1]));
        passwords.verify(None, "ann", "one", office, Freshness::Recent).await.unwrap();
        (0..10).for_each(|_| passwords.delays.failed("ann", attacker));

        passwords.verify(None, "ann", "one", office, Freshness::Recent).await.unwrap();
        assert_eq!(start.elapsed(), Duration::ZERO);
        passwords.verify(None, "ann", "one", attacker, Freshness::Recent).await.unwrap();
        assert!(start.elapsed() > Duration::from_secs(2));
    }
}
