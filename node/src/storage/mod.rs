//! The blob stores of a cluster: their markers, their roles and their health. `backup`, `fencing`, `degraded` and
//! `second_store` build on this module, and share its terms and promises.
//!
//! # Terms
//!
//! - The **primary** store takes the pushes. An optional **secondary** store has a copy. The manual and all messages call them the
//!   first and the second store.
//! - Each store has a **marker**, which names the cluster that owns it, and its role. The primary is the one with the highest
//!   *generation* that is no copy.
//! - Each store has an **archive**: snapshots of the metadata, and the log after them. A store is *whole* if it also has all
//!   objects that its archive names. The **lag** is the age of the oldest change that could not be restored from it.
//! - The leader writes a **heartbeat** to each store while it misses a member.
//! - A node whose **fence** is closed changes and confirms nothing.
//!
//! # Promises
//!
//! 1. One node and one whole store serve pulls. A node that sees a heartbeat leaves them to that leader.
//! 2. One whole store is enough to restore the registry, up to its lag.
//! 3. A blob is lost only if no store has it. A store that refuses or hangs has lost nothing.
//! 4. Only one cluster changes a store. Silence is no proof that its owner has stopped.
//!
//! `tests/it/disaster/random` checks the first three with random combinations of failures.
//!
//! # Parts
//!
//! Each uses only those above it. The first three do not know Raft, so that the registry and collection can use them.
//!
//! | part | job | runs on |
//! |---|---|---|
//! | `marker` | the format of the marker, and the check before a write or a delete | |
//! | `diagnosis` | whether a failed read means a damaged object or an unavailable store | every reader |
//! | `roles` | which store is the primary; reads that use both | every node |
//! | `task` | results and retries of the tasks that use a store | |
//! | `monitor` | one for each store: its owner, its failures and its hazards | every node |
//!
//! # Waiting
//!
//! Tasks wait on three watch channels: `RaftStore::wait_until` for the leader, the term and the record of the store;
//! `Stores::wait_until` for the roles; and the reports of the monitors. A task of the leader runs in a `select!` beside the wait
//! for the end of its term, so it must be safe to cancel at every `await`, as it is at a crash.

pub(crate) mod diagnosis;
pub(crate) mod marker;
pub(crate) mod monitor;
pub(crate) mod roles;
pub(crate) mod task;
