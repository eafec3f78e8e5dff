//! Lets a process find out if the cluster that owns the blob store runs. It writes an object `call/<n>` to the archive of the
//! cluster, and a node of the cluster writes `answer/<n>`. Both sides list these folders: NFS remembers that a name was missing.

use crate::backup::{format::Place, read::each, write};
use anyhow::Context;
use bytes::Bytes;
use flotilla_blobstore::{BlobStore, Error, Key};
use futures_util::TryStreamExt as _;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, time::Duration};
use tokio::time::{Instant, sleep, timeout};

/// Time between two looks for calls.
const LOOK: Duration = Duration::from_secs(1);
/// Addition to it, and to the wait for an answer, if requests cost money.
const THRIFT: Duration = Duration::from_secs(1);
/// Limits of the time for one look. The next one uses another connection, and gets more time: the store may only be slow.
const LOOK_MAX: (Duration, Duration) = (Duration::from_secs(4), Duration::from_secs(32));
/// Shortest wait of a node for an answer.
pub(super) const ANSWER_WAIT: Duration = Duration::from_secs(2);
/// The same for a command of an operator. It outlasts a restart of the owner, or a short failure of its network.
pub(super) const ANSWER_WAIT_LONG: Duration = Duration::from_secs(10);
/// Time between two looks for an answer.
const POLL: Duration = Duration::from_millis(200);
/// Number of calls, and of answers, that are kept: nodes may still wait for the last ones.
const KEPT: u64 = 100;
/// Time without a new call after which all are deleted.
const QUIET: Duration = Duration::from_secs(600);
/// Longest time between two listings. Requests for single objects cost less, and are enough while there are no calls.
const LIST_EVERY: Duration = Duration::from_secs(600);
/// Time after the deletion of all calls in which a caller may still continue their numbers.
const LATE: Duration = Duration::from_secs(30);
/// Number of the last calls that are read.
const READ_MAX: usize = 8;
/// Largest size of a call in bytes, and of the description of its caller in characters.
const CALL_MAX: (u64, usize) = (4_096, 300);
/// Additional wait for an answer, as a multiple of the time that the store took for the call: an answer needs several requests.
const SLOW: u32 = 4;
const CALLS: &str = "call";
const ANSWERS: &str = "answer";

/// Content of a call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Caller {
    /// Description for the operator of the owner.
    pub(super) who: String,
    /// Cluster address, if the caller is a node without metadata.
    #[serde(default)]
    pub(super) address: String,
}

impl Caller {
    /// A process on this machine.
    pub(crate) fn new(what: &str) -> Self {
        let host = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
        Self { who: format!("{what} on the host {}", host.trim()), address: String::new() }
    }

    /// The node without metadata at `address`.
    pub(super) fn node(address: &str) -> Self {
        let at = if address.is_empty() { String::new() } else { format!(" ({address})") };
        Self { address: address.to_owned(), ..Self::new(&format!("a node without metadata{at}")) }
    }
}

/// Calls and answers in the archive of a cluster. Both are counted from 0.
pub(super) struct Line<'a> {
    pub(super) store: &'a dyn BlobStore,
    pub(super) place: Place,
}

impl Line<'_> {
    /// True if the cluster answers within `patience`.
    pub(super) async fn is_answered(&self, caller: &Caller, patience: Duration) -> anyhow::Result<bool> {
        let (calls, answers) = tokio::try_join!(self.numbers(CALLS), self.numbers(ANSWERS))?;
        let number = calls.last().max(answers.last()).map_or(0, |last| last.saturating_add(1));
        let begun = Instant::now();
        write::object(self.store, self.key(CALLS, number)?, vec![serde_json::to_vec(caller)?.into()]).await?;
        let deadline = Instant::now() + patience + self.thrift() + begun.elapsed() * SLOW;
        while Instant::now() < deadline {
            sleep(POLL).await;
            if self.numbers(ANSWERS).await?.last() >= Some(&number) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// True if the last call has an answer by now.
    pub(super) async fn was_answered(&self) -> anyhow::Result<bool> {
        let (calls, answers) = tokio::try_join!(self.numbers(CALLS), self.numbers(ANSWERS))?;
        Ok(calls.last().is_some_and(|last| answers.contains(last)))
    }

    /// True if the cluster has recently answered a node without metadata at one of these addresses. That node may have been made anew
    /// since, so only the store remembers it.
    pub(super) async fn has_answered(&self, addresses: &BTreeSet<String>) -> anyhow::Result<bool> {
        for number in self.numbers(ANSWERS).await?.into_iter().rev().take(READ_MAX) {
            if self.caller(number).await.is_some_and(|caller| addresses.contains(&caller.address)) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Answers calls, and tells `called` who has made them, and `failed` why the last look has
    /// failed. Never returns. In a directory, or with `always_lists`, each look is a listing.
    pub(super) async fn answer(
        &self,
        always_lists: bool,
        called: impl Fn(&str) + Send + Sync,
        failed: impl Fn(Option<String>) + Send + Sync,
    ) {
        let mut known = Known { next: None, called: Instant::now(), listed: None, is_busy: true };
        let mut limit = LOOK_MAX.0;
        loop {
            let begun = Instant::now();
            let looked = timeout(limit, self.look(always_lists || self.store.links(), &mut known, &called)).await;
            // A look with an answer takes several requests.
            limit = (begun.elapsed() * if looked.is_ok() { SLOW } else { 2 }).clamp(LOOK_MAX.0, LOOK_MAX.1);
            let failure = looked.context("the blob store is not responding").flatten().err();
            failed(
                failure.map(|error| format!("cannot answer other processes that ask for the blob store: {error:#}")),
            );
            sleep(LOOK + self.thrift()).await;
        }
    }

    fn thrift(&self) -> Duration {
        if self.store.is_billed() { THRIFT } else { Duration::ZERO }
    }

    async fn look(
        &self,
        is_directory: bool,
        known: &mut Known,
        called: &(impl Fn(&str) + Send + Sync),
    ) -> anyhow::Result<()> {
        if is_directory && known.listed.is_none() {
            self.make_folders().await?;
        }
        let is_due = is_directory || known.is_busy || known.listed.is_none_or(|at| at.elapsed() >= LIST_EVERY);
        // `length` would need a second request to be sure that the object is missing.
        if !is_due && let Err(error) = self.store.read(&self.key(CALLS, 0)?, 0..1).await {
            return if matches!(error, Error::NotFound { .. }) { Ok(()) } else { Err(error.into()) };
        }
        let (calls, answers) = tokio::try_join!(self.numbers(CALLS), self.numbers(ANSWERS))?;
        let last = calls.last().max(answers.last()).copied();
        // A caller may have listed the objects just before they were deleted.
        let was_busy = known.is_busy && known.called.elapsed() < QUIET + LATE && known.next > Some(0);
        (known.listed, known.is_busy) = (Some(Instant::now()), last.is_some() || was_busy);
        let open = calls.iter().rev().take(READ_MAX).filter(|number| !answers.contains(number));
        for number in open {
            write::object(self.store, self.key(ANSWERS, *number)?, vec![Bytes::from_static(b"\n")]).await?;
        }
        // An earlier call may be this node's own. A node that waits calls again.
        let next = *known.next.get_or_insert(last.map_or(0, |last| last.saturating_add(1)));
        if let Some(last) = calls.last().filter(|last| last.saturating_add(1) != next) {
            (known.next, known.called) = (Some(last.saturating_add(1)), Instant::now());
            called(&self.caller(*last).await.map_or("another process".to_owned(), |caller| caller.who));
        }
        let is_old = |number: &&u64| known.called.elapsed() >= QUIET || Some(number.saturating_add(KEPT)) <= last;
        let old = [(CALLS, &calls), (ANSWERS, &answers)].into_iter().flat_map(|(kind, numbers)| {
            numbers.iter().filter(is_old).take(KEPT as usize).filter_map(move |number| self.key(kind, *number).ok())
        });
        let old: Vec<Key> = old.collect();
        if !old.is_empty() {
            // What is left is deleted after the next look.
            drop(self.store.delete(old).await);
        }
        Ok(())
    }

    /// Makes sure that both folders exist, so that nobody looks for them in vain.
    async fn make_folders(&self) -> anyhow::Result<()> {
        for prefix in [CALLS, ANSWERS].map(|kind| self.prefix(kind)) {
            let key = Key::archived(&format!("{prefix}folder"))?;
            if self.store.length(&key).await?.is_none() {
                write::object(self.store, key, vec![Bytes::from_static(b"\n")]).await?;
            }
        }
        Ok(())
    }

    /// `None` if the call cannot be read, or is of a version that does not name its caller.
    async fn caller(&self, number: u64) -> Option<Caller> {
        let pieces = self.store.read(&self.key(CALLS, number).ok()?, 0..CALL_MAX.0).await.ok()?;
        let caller: Caller = serde_json::from_slice(&pieces.try_collect::<Vec<_>>().await.ok()?.concat()).ok()?;
        Some(Caller { who: caller.who.chars().filter(|it| !it.is_control()).take(CALL_MAX.1).collect(), ..caller })
    }

    fn prefix(&self, kind: &str) -> String {
        format!("{}{kind}/", self.place.prefix())
    }

    fn key(&self, kind: &str, number: u64) -> anyhow::Result<Key> {
        Ok(Key::archived(&format!("{}{number:08}", self.prefix(kind)))?)
    }

    async fn numbers(&self, kind: &str) -> anyhow::Result<BTreeSet<u64>> {
        let (prefix, mut numbers) = (self.prefix(kind), BTreeSet::new());
        let number = |key: &str| key.strip_prefix(&prefix)?.parse::<u64>().ok();
        let listed = each(self.store, &prefix, None, |listed| numbers.extend(number(&listed.key))).await;
        listed.with_context(|| format!("cannot list {prefix}"))?;
        Ok(numbers)
    }
}

/// Knowledge of a node that answers calls.
struct Known {
    /// Number after that of the last call.
    next: Option<u64>,
    /// Time at which this call was found.
    called: Instant,
    /// Time of the last listing.
    listed: Option<Instant>,
    /// True if the next call may have another number than 0.
    is_busy: bool,
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_blobstore::memory::Memory;
    use parking_lot::Mutex;

    fn line(store: &Memory) -> Line<'_> {
        Line { store, place: Place { cluster_id: "c".to_owned(), incarnation: "i".to_owned() } }
    }

    #[tokio::test(start_paused = true)]
    async fn a_running_cluster_answers_whatever_was_deleted() {
        for is_directory in [false, true] {
            let (store, caller, callers) = (Memory::new(), Caller::node("n1:5001"), Mutex::new(Vec::new()));
            let (line, twins) = (line(&store), BTreeSet::from([caller.address.clone()]));
            assert!(!line.is_answered(&caller, ANSWER_WAIT).await.unwrap());
            assert!(!line.was_answered().await.unwrap() && !line.has_answered(&twins).await.unwrap());
            let scene = async {
                for gone in ["nothing", "/call/", "/answer/", "/", "nothing"] {
                    store.delete(store.keys().into_iter().filter(|key| key.as_str().contains(gone)).collect()).await;
                    sleep(LOOK * 3).await;
                    assert!(line.is_answered(&caller, ANSWER_WAIT).await.unwrap(), "without {gone}");
                    assert!(line.was_answered().await.unwrap() && line.has_answered(&twins).await.unwrap());
                }
                assert!(!line.has_answered(&["n2:5001".to_owned()].into()).await.unwrap());
                sleep(QUIET * 2).await;
                assert!(!line.has_answered(&twins).await.unwrap(), "the calls were not deleted");
                assert!(line.is_answered(&caller, ANSWER_WAIT).await.unwrap());
            };
            tokio::select! {
                () = line.answer(is_directory, |who| callers.lock().push(who.to_owned()), drop) => {}
                () = scene => {}
            }
            let callers = callers.into_inner();
            assert!(
                callers.len() >= 6 && callers.iter().all(|who| who.contains("(n1:5001) on the host")),
                "{callers:?}"
            );
        }
    }

    #[tokio::test(start_paused = true)]
    async fn old_calls_are_deleted_and_their_numbers_are_not_used_again() {
        let (store, caller) = (Memory::new(), Caller::new("a test"));
        let line = line(&store);
        let scene = async {
            for _ in 0..KEPT * 2 {
                assert!(line.is_answered(&caller, ANSWER_WAIT).await.unwrap());
            }
        };
        tokio::select! {
            () = line.answer(false, |_| {}, drop) => {}
            () = scene => {}
        }
        for kind in [CALLS, ANSWERS] {
            assert_eq!(line.numbers(kind).await.unwrap(), (KEPT..KEPT * 2).collect());
        }
    }
}
