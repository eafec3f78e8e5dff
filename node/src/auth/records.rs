//! The records about access in the cluster's state, as this node reads and changes them.
//!
//! Access is decided from the local state, before the barrier of a request. A node reads the version of the policy
//! again after 50 ms. A request first waits for a barrier in two cases:
//!
//! - The node's last barrier is older than 900 ms, so it may have missed a revocation. The request continues only with
//!   a leader, or once the node has found that no leader serves anywhere (`degraded`).
//! - The local state lacks the credentials. Another node may just have issued them.

use super::{NotVerified, Person, Policy};
use flotilla_metadata::{
    self as metadata, MetadataStore, Terms, View,
    state::sites::{is_home, is_own},
};
use flotilla_proto::{admin::Refused, metadata::changes::Change, wire::metadata as wire};
use parking_lot::{Mutex, RwLock};
use sha2::{Digest as _, Sha256};
use std::{collections::BTreeMap, sync::Arc, time::Duration};
use tokio::{sync::Semaphore, task::spawn_blocking, time::Instant};
use tracing::{debug, info};

/// Time after which the version of the policy is read again.
const FRESH: Duration = Duration::from_millis(50);
/// Age of the last barrier from which a request waits for another one. A node that is well passes one sooner by itself.
const BEHIND: Duration = Duration::from_millis(900);
/// Longest wait for it: the decision to serve without a leader fits. The short one is for a registry that is open to everybody.
const BEHIND_WAIT: Duration = Duration::from_secs(20);
const SHORT_WAIT: Duration = Duration::from_millis(250);
/// Longest wait for a record that another node may know.
const RECORD_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of requests that wait for such a record. Anybody can invent secrets, and without a leader the wait is long.
const ASKING_MAX: usize = 512;

const OUT_OF_TOUCH: NotVerified =
    NotVerified::Source("this node cannot reach the cluster leader, so it cannot check permissions; try again later");

/// Errors of requests about the policy, robots and logins.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Error {
    #[error(transparent)]
    Refused(#[from] Refused),
    /// A refusal that the CLI and the web UI word differently.
    #[error(transparent)]
    Obstacle(#[from] super::Obstacle),
    /// The metadata cannot be read or changed.
    #[error(transparent)]
    Metadata(#[from] metadata::Error),
}

/// The kind of records about access that the state has.
#[derive(Clone)]
pub(super) enum Stored {
    /// It never had a policy, a robot or a login.
    Nothing,
    /// It has or had robots or logins, but no policy.
    Accounts,
    Policy(Policy),
}

/// The facts about the cluster that decide how clients are asked to log in.
#[derive(Clone, Copy, Default)]
pub(super) struct LoginFacts {
    pub(super) feature_level: u32,
    pub(super) has_robots: bool,
}

/// Reads and changes the records.
pub(super) struct Records {
    pub(super) metadata: Arc<dyn MetadataStore>,
    /// True if the configuration has a section `auth`. It decides how the policy is read (`open_rules`).
    has_auth: bool,
    /// With the time at which it was read.
    known: RwLock<(Stored, Option<Instant>)>,
    /// Read together with `known`.
    facts: RwLock<LoginFacts>,
    /// Time of the last barrier that failed.
    failed: Mutex<Option<Instant>>,
    asking: Semaphore,
    /// The people whom this node has refused because their name is taken, by that name.
    pub(super) namesakes: Mutex<BTreeMap<String, (Person, Instant)>>,
}

/// The answer to credentials while the state cannot be read.
pub(super) fn unavailable(error: impl std::fmt::Display) -> NotVerified {
    debug!("credentials cannot be verified now: {error}");
    NotVerified::Unavailable
}

/// The form in which a secret is stored. Secrets have 256 random bits, so a fast hash is enough.
pub(super) fn hash(secret: &str) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// The form in which a node remembers a password. `key` is a secret of the process.
pub(super) fn fingerprint(key: &[u8; 32], texts: &[&str]) -> [u8; 32] {
    let mut hasher = Sha256::new_with_prefix(key);
    for text in texts {
        hasher.update((text.len() as u64).to_le_bytes());
        hasher.update(text);
    }
    hasher.finalize().into()
}

impl Records {
    pub(super) fn new(metadata: Arc<dyn MetadataStore>, has_auth: bool) -> Self {
        // Nothing is permitted until the state was read.
        let known = RwLock::new((Stored::Policy(Policy::new(Vec::new())), None));
        Self {
            metadata,
            has_auth,
            known,
            facts: RwLock::default(),
            failed: Mutex::default(),
            asking: Semaphore::new(ASKING_MAX),
            namesakes: Mutex::default(),
        }
    }

    /// The records as they were read a moment ago.
    pub(super) fn stored(&self) -> Stored {
        let (stored, looked) = self.known.read().clone();
        if looked.is_some_and(|looked| looked.elapsed() < FRESH) { stored } else { self.look() }
    }

    pub(super) fn login_facts(&self) -> LoginFacts {
        self.stored();
        *self.facts.read()
    }

    /// Reads the local state now. Returns the last result if it cannot be read.
    pub(super) fn look(&self) -> Stored {
        let (looked, before) = (Instant::now(), self.known.read().0.clone());
        let former = if let Stored::Policy(policy) = &before { Some(policy) } else { None };
        let mut facts = LoginFacts::default();
        let read = self.metadata.view().and_then(|view| {
            let cluster = view.cluster()?;
            facts.feature_level = cluster.feature_level;
            facts.has_robots = cluster.access.is_some_and(|access| access.robots > 0);
            match cluster.access.map(|access| access.policy_version) {
                None => Ok(Stored::Nothing),
                Some(0) => Ok(Stored::Accounts),
                Some(_) if former.is_some_and(|policy| policy.is_current(&cluster)) => Ok(before.clone()),
                Some(version) => {
                    if former.is_none_or(|policy| policy.version() != version) {
                        info!("version {version} of the policy is in force; the configuration gives no rights");
                    }
                    Ok(Stored::Policy(Policy::stored(&view, former, self.has_auth)?))
                }
            }
        });
        let Ok(stored) = read else { return before };
        let mut known = self.known.write();
        // Another thread may have begun later, and finished earlier.
        if known.1 <= Some(looked) {
            *known = (stored, Some(looked));
            *self.facts.write() = facts;
        }
        known.0.clone()
    }

    /// Catches up if this node may have missed a change, for example because it was frozen or is partitioned. Fails if a leader may
    /// be serving elsewhere.
    pub(super) async fn ensure_caught_up(&self) -> Result<(), NotVerified> {
        let age = self.metadata.fresh_age().unwrap_or(Duration::MAX);
        if age < BEHIND || self.metadata.degraded().is_some() {
            return Ok(());
        }

        let is_open = !self.has_auth && matches!(self.stored(), Stored::Nothing);
        if !is_open {
            self.metadata.await_newest_state(Instant::now() + BEHIND_WAIT).await.map_err(|_| OUT_OF_TOUCH)?;
            self.look();
            return Ok(());
        }

        // An open registry has nothing to revoke, so it waits only once in each outage, for a first policy.
        let has_waited = self.failed.lock().is_some_and(|at| at.elapsed() < age);
        if !has_waited {
            match self.metadata.barrier(Instant::now() + SHORT_WAIT).await {
                Ok(()) => drop(self.look()),
                Err(_) => *self.failed.lock() = Some(Instant::now()),
            }
        }
        Ok(())
    }

    /// Finds a record for credentials. If this node lacks it, waits for all earlier changes, because another node may just have
    /// given them out.
    pub(super) async fn find<T>(
        &self,
        read: impl Fn(&View) -> Result<Option<T>, metadata::Error>,
    ) -> Result<Option<T>, NotVerified> {
        let look = || self.metadata.view().and_then(|view| read(&view)).map_err(unavailable);
        if let Some(found) = look()? {
            return Ok(Some(found));
        }
        let _place = self.asking.try_acquire().map_err(|_| NotVerified::Busy)?;
        self.metadata.barrier(Instant::now() + RECORD_WAIT).await.map_err(unavailable)?;
        look()
    }

    /// A view with all earlier changes.
    pub(super) async fn view(&self) -> Result<View, metadata::Error> {
        self.metadata.barrier(Instant::now() + RECORD_WAIT).await?;
        self.look();
        self.metadata.view()
    }

    /// Reads whole tables of the local state, on a thread that may block.
    pub(super) async fn scan<T: Send + 'static>(
        &self,
        read: impl FnOnce(&View) -> Result<T, metadata::Error> + Send + 'static,
    ) -> Result<T, metadata::Error> {
        let view = self.metadata.view()?;
        spawn_blocking(move || read(&view)).await.map_err(|error| metadata::Error::Unexpected(error.to_string()))?
    }

    pub(super) fn has_level(&self, level: u32) -> Result<bool, Error> {
        Ok(self.metadata.view()?.cluster()?.feature_level >= level)
    }

    /// Fails at a standby that gets its access from the home. A change here would hold up that copy, and so the home's revocations.
    pub(super) fn ensure_users_may_change_access(&self) -> Result<(), Error> {
        let pairings = self.metadata.view()?.pairings()?;
        let Some(pairing) = pairings.iter().find(|pairing| pairing.copies_access && !is_home(pairing)) else {
            return Ok(());
        };

        let url = if is_own(pairing) { &pairing.url } else { &pairing.peer_url };
        let home =
            if url.is_empty() { format!("the site with the replication rule {}", pairing.id) } else { url.clone() };
        Err(Error::Refused(Refused::Denied(format!(
            "this site is a standby, and gets its robots, its users and the settings of namespaces from its home: change them at {home}"
        ))))
    }

    /// Proposes a change, and returns the number of changed records.
    pub(super) async fn change<C: Change<Outcome = wire::Done>>(&self, change: C) -> Result<u64, Error> {
        self.change_by(None, change).await
    }

    /// For a command that finds its change already made. That may be a retry, which must not succeed while the metadata backup still
    /// lacks the first attempt. An empty revocation waits for the backup like any other.
    pub(super) async fn await_backup(&self) -> Result<(), Error> {
        self.change(wire::RevokeLogins::default()).await.map(drop)
    }

    /// The same as [`Records::change`] for a change that the activity of a namespace shows.
    pub(super) async fn change_by<C: Change<Outcome = wire::Done>>(
        &self,
        actor: Option<wire::Actor>,
        change: C,
    ) -> Result<u64, Error> {
        let request = actor.map(|actor| wire::RequestInfo { actor: Some(actor), ..Default::default() });
        let count = self.metadata.change_with(change, Terms::by(request.as_ref())).await?.count;
        self.look();
        Ok(count)
    }
}
