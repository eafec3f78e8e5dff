//! The check whether a data directory is a copy. `tests/it/accidents/second_process.rs` has real copies.

use super::cluster::{Cluster, soon, until};
use crate::replica::backup_log::{BackupLog, Objection, Testimony};
use async_trait::async_trait;
use flotilla_metadata::{Command, MetadataStore as _};
use flotilla_proto::wire::metadata as meta;
use futures_util::{StreamExt as _, stream};
use std::sync::{Arc, atomic::Ordering};
use tokio_util::sync::CancellationToken;

const COPY: &str = "this data directory is a copy";
/// The node that is still calling while the others start.
const LATE: usize = 2;

/// A blob store whose archive agrees with every log.
#[derive(Debug, Default)]
struct Store {
    /// Cancelled by the first call.
    called: CancellationToken,
    /// Calls wait for this, and are then answered. `None` if nobody answers.
    answer: Option<CancellationToken>,
}

#[async_trait]
impl BackupLog for Store {
    async fn consult(&self, _: &meta::Store) -> Result<Option<Testimony>, Objection> {
        Ok(Some(Testimony { end: Default::default(), entries: Box::new(|_| stream::empty().boxed()) }))
    }

    async fn ensure_alone(&self, _: &meta::Store) -> Result<(), String> {
        self.called.cancel();
        let Some(answer) = &self.answer else { return Ok(()) };
        answer.cancelled().await;
        Err(COPY.to_owned())
    }
}

/// Kills three nodes, gives them new addresses, and starts only [`LATE`]. Returns while it waits for the `answer` to its call.
async fn moved_and_calling(answer: &CancellationToken) -> Cluster {
    let mut cluster = Cluster::new(3);
    cluster.sources.backup_log = Some(Arc::new(Store::default()));
    cluster.start_all().await;
    for command in [Command::CreateStore(Default::default()), Command::MarkStore(Default::default())] {
        cluster.store(0).propose(command, soon()).await.unwrap();
    }
    cluster.assert_same_state().await;
    for node in 0..3 {
        cluster.kill(node).await;
        cluster.addresses[node] = crate::ports::address();
    }

    let called = CancellationToken::new();
    let unanswered = cluster.sources.clone();
    cluster.sources.backup_log = Some(Arc::new(Store { called: called.clone(), answer: Some(answer.clone()) }));
    cluster.start(LATE).await;
    cluster.sources = unanswered;
    tokio::time::timeout_at(soon(), called.cancelled()).await.expect("the node calls");
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_node_is_no_copy_if_its_own_members_answer_its_call() {
    let answer = CancellationToken::new();
    let mut cluster = moved_and_calling(&answer).await;
    for node in 0..LATE {
        cluster.start(node).await;
    }
    cluster.leader().await;
    answer.cancel();

    let late = cluster.store(LATE);
    late.barrier(soon()).await.unwrap();
    let was_held = late.host.opened.get().unwrap().has_seen_held.load(Ordering::Relaxed);
    assert!(!was_held, "the node has taken itself for a copy");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_moved_node_is_a_copy_if_its_call_is_answered_while_no_member_runs() {
    let answer = CancellationToken::new();
    let cluster = moved_and_calling(&answer).await;
    answer.cancel();

    until("the objection", || cluster.store(LATE).obstacle().filter(|reason| reason == COPY)).await;
}
