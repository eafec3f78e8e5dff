//! Clients of a node. They push images, delete tags and read them.

use crate::{bug::Bug, world::World};
use bytes::Bytes;
use flotilla_metadata::{MetadataStore, Terms, state::invariants::violations};
use flotilla_proto::{
    metadata::{
        FEATURE_LEVEL,
        changes::{CommitOutcome, DeleteTagOutcome, PutOutcome},
    },
    oci::{Algorithm, Digest},
    wire::metadata as wire,
};
use flotilla_raft::RaftStore;
use std::{sync::Arc, time::Duration};
use tokio::time::{Instant, sleep};

const REPOSITORY: &str = "team/app";
const TAGS: [&str; 2] = ["a", "b"];
/// Time after which a client gives up.
const REQUEST_MAX: Duration = Duration::from_secs(5);
const HOUR_MS: u64 = 3_600_000;

/// Reads until the faults are over. Other clients stop reading when a change waits for a leader.
pub async fn keep_reading(world: Arc<World>, raft: Arc<RaftStore>) {
    while !world.is_healing() {
        sleep(Duration::from_millis(rand::random_range(10..100))).await;
        _ = read(&world, &raft, TAGS[rand::random_range(0..TAGS.len())]).await;
    }
}

/// Changes and reads tags until the faults are over.
pub async fn run(world: Arc<World>, raft: Arc<RaftStore>) {
    while !world.is_healing() {
        sleep(Duration::from_millis(rand::random_range(10..200))).await;
        let tag = TAGS[rand::random_range(0..TAGS.len())];
        // Without an answer, the operation may have had an effect or not.
        _ = match rand::random_range(0..10) {
            0..4 => push(&world, &raft, tag).await,
            4 => delete(&world, &raft, tag).await,
            _ => read(&world, &raft, tag).await,
        };
    }
}

/// Checks a node after all faults: it has every acknowledged push. Does not return before the node serves clients.
pub async fn examine(world: &World, raft: &Arc<RaftStore>) {
    let pushed = world.history().pushed();
    for tag in TAGS {
        // The simulated network does not repeat lost packets, so a connection can be dead until its pings time out.
        while read(world, raft, tag).await.and(push(world, raft, tag).await).is_none() {
            world.note("a node does not serve clients yet");
            sleep(Duration::from_millis(100)).await;
        }
    }
    let view = raft.view().unwrap();
    let repository = view.repository(&REPOSITORY.parse().unwrap()).unwrap().unwrap();
    let is_lost = |push: &u64| view.manifest(repository.id, &digest(*push, "manifest")).unwrap().is_none();
    let lost: Vec<u64> = pushed.into_iter().filter(is_lost).collect();
    assert!(lost.is_empty(), "acknowledged pushes are lost: {lost:?}");
    let violations = violations(view.tables()).unwrap();
    assert!(violations.is_empty(), "the state is not consistent: {violations:#?}");
}

/// Raises the feature level by one, unless it is the highest. Returns the new level if the node answered in time.
pub async fn upgrade(raft: &Arc<RaftStore>) -> Option<u32> {
    let store: Arc<dyn MetadataStore> = raft.clone();
    let level = (store.view().ok()?.cluster().ok()?.feature_level.max(1) + 1).min(FEATURE_LEVEL);
    store.change_with(wire::RaiseFeatureLevel { level }, by(Instant::now() + Duration::from_secs(1))).await.ok()?;
    Some(level)
}

/// Pushes an image with one layer. `None` if the node did not answer in time.
async fn push(world: &World, raft: &Arc<RaftStore>, tag: &str) -> Option<()> {
    let store: Arc<dyn MetadataStore> = raft.clone();
    let (number, deadline) = (world.history().now(), Instant::now() + REQUEST_MAX);
    let id = Bytes::copy_from_slice(&u128::from(number).to_be_bytes());
    let open = wire::OpenSession {
        session_id: id.clone(),
        repository: REPOSITORY.to_owned(),
        algorithm: 1,
        idle_ms: HOUR_MS,
        hard_ms: HOUR_MS,
    };
    store.change_with(open, by(deadline)).await.ok()?;
    let layer = Bytes::from(digest(number, "layer").to_bytes());
    let commit = wire::CommitBlob {
        session_id: id.clone(),
        at: 0,
        segment: Some(wire::Segment { key: format!("object-{number}"), length: 8, ..Default::default() }),
        digest: layer.clone(),
        size: 8,
        new_repository_id: id.clone(),
    };
    let committed = store.change_with(commit, by(deadline)).await.ok()?;
    assert!(matches!(committed, CommitOutcome::BlobCommitted(_)), "an upload is lost: {committed:?}");
    let put = wire::PutManifest {
        repository: REPOSITORY.to_owned(),
        digest: digest(number, "manifest").to_bytes().into(),
        media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
        body: Bytes::from_static(b"{}"),
        blobs: vec![layer],
        tags: vec![tag.to_owned()],
        new_repository_id: id,
        ..Default::default()
    };
    let place = world.history().begin(tag, Some(number));
    let done = match world.bug {
        Some(Bug::RetryWithoutRequestId) => put_again_and_again(&store, &put, deadline).await?,
        _ => store.change_with(put, by(deadline)).await.ok()?,
    };
    assert!(matches!(done, PutOutcome::ManifestPut(_)), "a layer is lost: {done:?}");
    world.history().end(tag, place);
    Some(())
}

async fn put_again_and_again(
    store: &Arc<dyn MetadataStore>,
    put: &wire::PutManifest,
    deadline: Instant,
) -> Option<PutOutcome> {
    while Instant::now() < deadline {
        let soon = Instant::now() + Duration::from_millis(100);
        if let Ok(done) = store.change_with(put.clone(), by(soon)).await {
            return Some(done);
        }
    }
    None
}

async fn delete(world: &World, raft: &Arc<RaftStore>, tag: &str) -> Option<()> {
    let store: Arc<dyn MetadataStore> = raft.clone();
    let delete = wire::DeleteTag { repository: REPOSITORY.to_owned(), tag: tag.to_owned(), expect: None, guard: None };
    let place = world.history().begin(tag, None);
    let done = store.change_with(delete, by(Instant::now() + REQUEST_MAX)).await.ok()?;
    assert!(!matches!(done, DeleteTagOutcome::PreconditionFailed(_)), "{done:?}");
    world.history().end(tag, place);
    Some(())
}

async fn read(world: &World, raft: &Arc<RaftStore>, tag: &str) -> Option<()> {
    let began = world.history().now();
    if world.bug != Some(Bug::ReadWithoutQuorum) || !raft.is_leader() {
        raft.barrier(Instant::now() + REQUEST_MAX).await.ok()?;
    }
    let view = raft.view().ok()?;
    let repository = view.repository(&REPOSITORY.parse().unwrap()).unwrap();
    let target = repository.and_then(|repository| view.tag(repository.id, &tag.parse().unwrap()).unwrap());
    let push = target.map(|target| u64::from_be_bytes(*target.digest.raw().first_chunk().unwrap()));
    world.history().read(tag, began, push);
    Some(())
}

/// Digest that begins with the number of a push.
fn digest(push: u64, content: &str) -> Digest {
    let mut raw = [0; 32];
    raw[..8].copy_from_slice(&push.to_be_bytes());
    raw[8..8 + content.len()].copy_from_slice(content.as_bytes());
    Digest::new(Algorithm::Sha256, &raw).unwrap()
}

fn by(deadline: Instant) -> Terms<'static> {
    Terms { deadline, ..Terms::default() }
}
