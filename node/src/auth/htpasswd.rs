//! Users and passwords from a file in the format of `htpasswd -B` (only bcrypt). The file is read again when it changes.
//!
//! An unknown user takes the same time as a wrong password.

use super::{NotVerified, Users, password_checks::PasswordChecks};
use anyhow::Context;
use async_trait::async_trait;
use base64::Engine;
use flotilla_base::files::{OnDemand, Refusal, Watched};
use futures_util::future::BoxFuture;
use sha2::{Digest, Sha256};
use std::{
    collections::{BTreeMap, HashMap},
    net::IpAddr,
    path::Path,
};
use tracing::{debug, info, warn};

/// Cost of the hash that is verified for unknown users, if the file has no hashes.
const COST: u32 = 10;
/// Highest cost that is verified, which is the highest that `htpasswd` writes. It takes seconds, and each further step doubles that.
pub(super) const COST_MAX: u32 = 17;
/// Largest file in bytes: about 900,000 users.
const FILE_BYTES_MAX: u64 = 64 << 20;
/// Number of ignored lines that a warning names.
const IGNORED_NAMED: usize = 10;

/// The users of one file.
pub(crate) struct Htpasswd {
    users: OnDemand<Hashes>,
    checks: PasswordChecks,
}

struct Hashes {
    /// Hashes by user.
    hashes: HashMap<String, String>,
    /// Hash that is verified for unknown users.
    stand_in: String,
    /// Equal for files with the same users and hashes, in any order.
    fingerprint: u64,
}

/// A handle on the current content of a password file, for the node's status.
#[derive(Clone)]
pub(crate) struct PasswordFile(OnDemand<Hashes>);

impl PasswordFile {
    pub(crate) fn fingerprint(&self) -> u64 {
        self.0.last().0.fingerprint
    }

    pub(crate) fn problem(&self) -> Option<String> {
        let text = "the password file has no usable entry: each line needs the form user:bcrypt-hash";
        self.0.last().0.hashes.is_empty().then(|| text.to_owned())
    }
}

/// The lines of a password file.
#[derive(Default)]
pub(super) struct Entries {
    /// Hashes by user. Of several lines for a user, the last one counts.
    pub(super) hashes: BTreeMap<String, String>,
    /// Numbers of the lines that are neither an entry, nor empty, nor a comment.
    pub(super) ignored_lines: Vec<usize>,
}

#[async_trait]
impl Users for Htpasswd {
    async fn verify(&self, user: &str, password: &str, client: Option<IpAddr>) -> Result<(), NotVerified> {
        let users = self.users.get().await;
        let (hash, known) = match users.hashes.get(user) {
            Some(hash) => (hash, true),
            None => (&users.stand_in, false),
        };
        let matches = move |password: &str, hash: &str| verify_bcrypt(password, hash) && known;
        self.checks.verify(user, password, client, hash, matches).await
    }

    async fn knows(&self, user: &str) -> bool {
        self.users.get().await.hashes.contains_key(user)
    }

    async fn names(&self) -> Vec<String> {
        self.users.get().await.hashes.keys().cloned().collect()
    }

    async fn stamp(&self, user: &str) -> Option<String> {
        Some(stamp_of(self.users.get().await.hashes.get(user)?))
    }
}

impl Htpasswd {
    /// Opens a file. At most `parallel` passwords are verified at once.
    pub(crate) fn open(path: &Path, parallel: usize) -> anyhow::Result<Self> {
        let own = path.to_owned();
        let users = Watched::open(vec![path.to_owned()], FILE_BYTES_MAX, move |files| {
            // A line in another encoding must not keep the old file in force, with a user who was removed.
            files
                .parse(&own, |bytes| Ok(Hashes::parse(&flotilla_client::text::decode(bytes))))
                .context("cannot read the password file")
        })?;
        Ok(Self { users: OnDemand::new(users), checks: PasswordChecks::new(parallel) })
    }

    /// See `OnDemand::watch`.
    pub(crate) fn watch(&self) -> (Refusal, BoxFuture<'static, ()>) {
        self.users.watch()
    }

    pub(crate) fn content(&self) -> PasswordFile {
        PasswordFile(self.users.clone())
    }

    /// True if the file had this user when it was last read.
    pub(crate) fn had(&self, user: &str) -> bool {
        self.users.last().0.hashes.contains_key(user)
    }
}

impl Entries {
    /// Reads lines of the form `user:hash` or `user:hash:comment`.
    pub(super) fn parse(text: &str, is_hash: impl Fn(&str) -> bool) -> Self {
        let mut entries = Self::default();
        for (number, line) in (1_usize..).zip(text.lines()) {
            let line = line.trim();
            if line.is_empty() || line.starts_with('#') {
                continue;
            }
            let mut fields = line.split(':');
            match fields.next().zip(fields.next().map(str::trim)) {
                Some((user, hash)) if is_hash(hash) && !user.contains(char::REPLACEMENT_CHARACTER) => {
                    entries.hashes.insert(user.to_owned(), hash.to_owned());
                }
                Some(_) | None => entries.ignored_lines.push(number),
            }
        }
        entries
    }
}

impl Hashes {
    /// Other lines than entries are ignored, so that they keep no change from taking effect.
    fn parse(text: &str) -> Self {
        let Entries { hashes, ignored_lines } = Entries::parse(text, is_bcrypt);
        let ignored = ignored_lines.len();
        if ignored > 0 {
            let named: Vec<String> = ignored_lines.iter().take(IGNORED_NAMED).map(ToString::to_string).collect();
            let (lines, more) = (named.join(", "), if ignored > IGNORED_NAMED { " and more" } else { "" });
            warn!(
                ignored,
                "ignoring line {lines}{more} of the password file: expected `user:bcrypt-hash` (htpasswd -B), with a cost of \
                 at most {COST_MAX}, and one encoding for the whole file, such as UTF-8"
            );
        }

        let mut hasher = Sha256::new();
        hashes.iter().for_each(|(user, hash)| hasher.update(format!("{user}:{hash}\n")));
        let digest = hasher.finalize();
        let fingerprint = u64::from_be_bytes(std::array::from_fn(|at| digest[at]));

        let cost = hashes.values().filter_map(|hash| bcrypt_cost(hash)).max().unwrap_or(COST);
        info!(users = hashes.len(), "loaded the password file");
        Self { hashes: hashes.into_iter().collect(), stand_in: stand_in(cost), fingerprint }
    }
}

/// A hash to verify for unknown users. A random one is enough: no known password matches it, and it takes no bcrypt run to create.
pub(super) fn stand_in(cost: u32) -> String {
    let [salt, hash] =
        [&rand::random::<[u8; 16]>()[..], &rand::random::<[u8; 32]>()[..23]].map(|b| bcrypt::BASE_64.encode(b));
    format!("$2b${cost:02}${salt}{hash}")
}

/// True if the password matches the hash. Blocks for a time that depends only on the cost of the hash.
pub(super) fn verify_bcrypt(password: &str, hash: &str) -> bool {
    let Some(cost) = bcrypt_cost(hash) else { return false };
    let Ok(matches) = bcrypt::verify(password, hash) else { return false };
    debug!(cost, "computed a bcrypt hash");
    matches
}

/// See [`Users::stamp`]. It is of no use without the salt in the hash.
pub(crate) fn stamp_of(hash: &str) -> String {
    hex::encode(&Sha256::digest(hash)[..16])
}

/// True if bcrypt can verify this hash.
pub(super) fn is_bcrypt(hash: &str) -> bool {
    hash.len() == 60 && hash.parse::<bcrypt::HashParts>().is_ok() && bcrypt_cost(hash).is_some()
}

/// Cost of a hash, if it is within the limits.
fn bcrypt_cost(hash: &str) -> Option<u32> {
    let cost = hash.get(4..6)?.parse().ok()?;
    (4..=COST_MAX).contains(&cost).then_some(cost)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::password_checks::{ASKING_MAX, REMEMBERED, REMEMBERED_MAX, WAITING_MAX};
    use flotilla_base::{
        files::INTERVAL,
        limits::{Admission, Class, Pass},
    };
    use futures_util::{FutureExt, StreamExt, stream::FuturesUnordered};
    use std::{io::Write, time::Duration};
    use tokio::time::Instant;

    const LATER: Duration = Duration::from_secs(10);

    /// A line as `htpasswd -Bbn` prints it, with a low cost.
    fn line(user: &str, password: &str) -> String {
        let hash = bcrypt::hash_with_result(password, 4).unwrap().format_for_version(bcrypt::Version::TwoY);
        format!("{user}:{hash}\n")
    }

    fn file(text: &str) -> tempfile::NamedTempFile {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        file.write_all(text.as_bytes()).unwrap();
        file
    }

    #[test]
    fn a_name_in_another_encoding_than_the_file_counts_as_an_ignored_line() {
        let text = flotilla_client::text::decode(b"\xef\xbb\xbfann:hash\nj\xfcrg:hash\n");
        let entries = Entries::parse(&text, |hash| hash == "hash");
        assert_eq!(
            (Vec::from_iter(entries.hashes.into_keys()), entries.ignored_lines),
            (vec!["ann".to_owned()], vec![2])
        );
    }

    #[tokio::test]
    async fn users_are_known_by_their_passwords() {
        let odd = format!("old:$apr1$x$y\n{}nothing\n", line("odd", "x").replace("$04$", "$99$"));
        let file = file(&format!("# users\n\n{}{}{odd}", line("ann", "se:crét"), line("bob", "")));
        let users = Htpasswd::open(file.path(), 2).unwrap();
        for (user, password, expected) in [
            ("ann", "se:crét", true),
            ("ann", "secret", false),
            ("ann", "", false),
            ("bob", "", true),
            ("old", "x", false),
            ("odd", "x", false),
            ("eve", "x", false),
            ("", "", false),
        ] {
            for _ in 0..2 {
                assert_eq!(users.verify(user, password, None).await.is_ok(), expected, "{user} {password}");
            }
        }
        assert_eq!(users.checks.verified.lock().len(), 2, "only what is right is remembered");
        assert!(Htpasswd::open(Path::new("/nowhere/htpasswd"), 2).is_err());
    }

    #[tokio::test(start_paused = true)]
    async fn a_changed_file_counts_at_once() {
        let mut file = file(&line("ann", "one"));
        let users = Htpasswd::open(file.path(), 2).unwrap();
        assert!(users.verify("ann", "one", None).await.is_ok());
        file.as_file_mut().set_len(0).unwrap();
        std::fs::write(file.path(), format!("{}{}", line("ann", "two"), line("bob", "x"))).unwrap();
        tokio::time::advance(INTERVAL).await;
        assert!(users.verify("ann", "one", None).await.is_err());
        assert!(users.verify("ann", "two", None).await.is_ok() && users.verify("bob", "x", None).await.is_ok());
        drop(file);
        tokio::time::advance(INTERVAL).await;
        assert!(users.verify("ann", "two", None).await.is_ok(), "the last content goes on");
    }

    #[tokio::test(start_paused = true)]
    async fn a_replaced_file_of_the_same_length_and_time_counts() {
        let (old, new) = (file(&line("ann", "one")), file(&line("ann", "two")));
        let users = Htpasswd::open(old.path(), 2).unwrap();
        assert_eq!(users.verify("ann", "one", None).await, Ok(()));
        new.as_file().set_modified(old.as_file().metadata().unwrap().modified().unwrap()).unwrap();
        std::fs::rename(new.path(), old.path()).unwrap();
        tokio::time::advance(INTERVAL).await;
        assert_eq!(users.verify("ann", "one", None).await, Err(NotVerified::Wrong));
        assert_eq!(users.verify("ann", "two", None).await, Ok(()));
    }

    #[tokio::test(start_paused = true)]
    async fn a_password_in_use_needs_no_place_among_those_that_wait() {
        let file = file(&line("ann", "one"));
        let users = Htpasswd::open(file.path(), 1).unwrap();
        users.verify("ann", "one", None).await.unwrap();
        let _places = users.checks.waiting.try_take(&"others".into(), Class::Pull, WAITING_MAX).unwrap();
        for _ in 0..3 {
            tokio::time::advance(REMEMBERED * 2 / 3).await;
            assert_eq!(users.verify("ann", "one", None).await, Ok(()));
        }
        tokio::time::advance(REMEMBERED).await;
        assert_eq!(users.verify("ann", "one", None).await, Err(NotVerified::Busy));
    }

    #[tokio::test]
    async fn an_unknown_user_costs_as_much_as_a_wrong_password() {
        let file = file(&line("ann", "one").replace("$04$", "$06$"));
        let users = Htpasswd::open(file.path(), 2).unwrap();
        let stand_in = users.users.get().await.stand_in.clone();
        assert!(stand_in.contains("$06$") && matches!(bcrypt::verify("x", &stand_in), Ok(false)), "{stand_in}");
    }

    #[tokio::test]
    async fn guesses_do_not_push_out_what_is_right() {
        let file = file(&line("ann", "one"));
        let users = Htpasswd::open(file.path(), 1).unwrap();
        users.verify("ann", "one", None).await.unwrap();
        let _places = users.checks.waiting.try_take(&"others".into(), Class::Pull, WAITING_MAX).unwrap();
        for guess in 0..=REMEMBERED_MAX {
            assert_eq!(users.verify("ann", &guess.to_string(), None).await, Err(NotVerified::Busy));
        }
        assert_eq!(users.verify("ann", "one", None).await, Ok(()));
    }

    #[tokio::test]
    async fn one_password_sent_many_times_at_once_is_one_attempt() {
        let file = file(&line("ann", "one"));
        let users = Htpasswd::open(file.path(), 1).unwrap();
        let turn = users.checks.verifying.acquire().await.unwrap();
        let right = (0..2 * WAITING_MAX).map(|_| users.verify("ann", "one", None));
        let wrong = (0..2 * WAITING_MAX).map(|_| users.verify("ann", "two", None));
        let free = async { drop(turn) };
        let (right, wrong, ()) =
            tokio::join!(futures_util::future::join_all(right), futures_util::future::join_all(wrong), free);
        assert!(right.iter().all(|result| *result == Ok(())), "{right:?}");
        assert!(wrong.iter().all(|result| *result == Err(NotVerified::Wrong)), "{wrong:?}");
        assert_eq!(users.checks.delays.of("ann", None), Duration::ZERO, "one failure, not {}", wrong.len());
    }

    #[tokio::test(start_paused = true)]
    async fn a_right_guess_of_a_password_in_use_waits_like_a_wrong_one() {
        let file = file(&line("ann", "one"));
        let users = Htpasswd::open(file.path(), 1).unwrap();
        let (office, attacker) = (Some([192, 0, 2, 1].into()), Some([198, 51, 100, 1].into()));
        users.verify("ann", "one", office).await.unwrap();
        (0..10).for_each(|_| users.checks.delays.failed("ann", attacker));

        let start = tokio::time::Instant::now();
        users.verify("ann", "one", office).await.unwrap();
        assert_eq!(start.elapsed(), Duration::ZERO);
        users.verify("ann", "one", attacker).await.unwrap();
        assert!(start.elapsed() > Duration::from_secs(2));

        // A full queue does not tell the right guess from the wrong ones either.
        users.checks.delays.succeeded("ann");
        let take_place = || users.checks.waiting.try_take(&"".into(), flotilla_base::limits::Class::Pull, 1);
        let _places = Vec::from_iter(std::iter::from_fn(take_place));
        assert_eq!(users.verify("ann", "one", Some([203, 0, 113, 1].into())).await, Err(NotVerified::Busy));
    }

    #[tokio::test(start_paused = true)]
    async fn who_guesses_many_passwords_at_once_waits_all_the_same() {
        let file = file(&line("ann", "one"));
        let users = Htpasswd::open(file.path(), 1).unwrap();
        let here = Some([192, 0, 2, 1].into());
        (0..10).for_each(|_| users.checks.delays.failed("ann", None));
        (0..10).for_each(|_| users.checks.delays.failed("bob", None));
        let guesses: Vec<_> = (0..WAITING_MAX).map(|n| n.to_string()).collect();
        let guesses = guesses.iter().map(|guess| users.verify("ann", guess, here));
        let (guesses, bob) = tokio::join!(futures_util::future::join_all(guesses), users.verify("bob", "x", here));
        assert_eq!(bob, Err(NotVerified::Wrong), "not pushed out by those who guess for another");
        assert_eq!(guesses.iter().filter(|guess| **guess == Err(NotVerified::Wrong)).count(), 8);
        assert!(guesses.iter().all(|guess| matches!(guess, Err(NotVerified::Wrong | NotVerified::Busy))));
    }

    #[tokio::test(start_paused = true)]
    async fn who_guesses_from_unknown_addresses_does_not_shut_out_the_right_password() {
        let file = file(&line("ann", "one"));
        let users = Htpasswd::open(file.path(), 2).unwrap();
        (0..10).for_each(|_| users.checks.delays.failed("ann", None));
        let guess = |number: u64| {
            let users = &users;
            async move {
                for round in 0.. {
                    let _refused = users.verify("ann", &format!("{number} {round}"), None).await;
                }
            }
        };
        let guesses = futures_util::future::join_all((0..WAITING_MAX).map(guess));
        let right = async {
            tokio::time::sleep(LATER).await;
            let begun = Instant::now();
            (users.verify("ann", "one", None).await, begun.elapsed())
        };
        tokio::select! {
            _ = guesses => unreachable!("they go on"),
            (result, took) = right => assert!(result.is_ok() && took < 2 * LATER, "{result:?} after {took:?}"),
        }
    }

    #[tokio::test]
    async fn a_flood_of_guesses_delays_another_address_by_one_round() {
        let file = file(&line("ann", "one"));
        let users = Htpasswd::open(file.path(), 1).unwrap();
        let from = |last: u8| Pass::new(&Admission::new(None, 0, 0), Class::Pull, 0, Some([192, 0, 2, last].into()));
        let turn = users.checks.verifying.acquire().await.unwrap();

        let names: Vec<String> = (0..2 * WAITING_MAX).map(|number| number.to_string()).collect();
        let guesses = names.iter().map(|name| from(1).scope(users.verify(name, "guess", None)));
        let mut attempts: FuturesUnordered<_> = guesses.collect();
        // The guesses that find no place are refused, and the others wait.
        for _ in 0..2 * WAITING_MAX - WAITING_MAX * 7 / 8 {
            assert_eq!(attempts.next().await, Some(Err(NotVerified::Busy)));
        }
        let mut own = Box::pin(from(2).scope(users.verify("ann", "one", None)));
        assert_eq!((&mut own).now_or_never(), None);
        drop(turn);

        let mut guesses_before = 0;
        let result = loop {
            tokio::select! {
                result = &mut own => break result,
                Some(_) = attempts.next() => guesses_before += 1,
            }
        };
        assert!(result.is_ok() && guesses_before <= 2, "{result:?} after {guesses_before} guesses");
    }

    #[test]
    fn a_costly_hash_is_neither_accepted_nor_computed() {
        let hash = |cost: u32| line("", "x").trim()[1..].replace("$04$", &format!("${cost}$"));
        assert!(is_bcrypt(&hash(COST_MAX)) && !is_bcrypt(&hash(COST_MAX + 1)));
        assert!(!verify_bcrypt("x", &hash(31)));
    }

    #[tokio::test]
    async fn attempts_that_wait_are_bounded() {
        let file = file(&line("ann", "one"));
        let users = Htpasswd::open(file.path(), 1).unwrap();
        let places = users.checks.waiting.try_take(&"others".into(), Class::Pull, WAITING_MAX).unwrap();
        assert_eq!(users.verify("ann", "one", None).await, Err(NotVerified::Busy));
        drop(places);
        let _turn = users.checks.verifying.acquire().await.unwrap();
        // An eighth of the places is left for other addresses.
        let more = ASKING_MAX / 8;
        let mut asked: FuturesUnordered<_> = (0..ASKING_MAX).map(|_| users.verify("ann", "two", None)).collect();
        for _ in 0..more {
            assert_eq!(asked.next().await, Some(Err(NotVerified::Busy)));
        }
        assert_eq!(asked.next().now_or_never(), None, "the others wait");
    }
}
