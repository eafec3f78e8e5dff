//! Uploads in several requests, and the merge of their objects.

use super::{world::digest, *};
use crate::{
    auth::{Grant, Pull},
    registry::{Body, Chunk, Error, workers::merge::BlobMerger},
};
use flotilla_proto::oci::{Algorithm, Digest};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};

fn chunk(text: &'static str) -> Chunk {
    Chunk { body: stream::iter([Ok(text.into())]).boxed(), start: None }
}

#[tokio::test]
async fn an_upload_that_began_as_a_whole_blob_goes_on() {
    for (middle, last) in [("", ""), ("b", ""), ("", "c"), ("b", "c")] {
        for algorithm in [Algorithm::Sha256, Algorithm::Sha512] {
            let world = World::new().await;
            let World { registry, grant, .. } = &world;
            let id = world.begin("a").await;
            assert_eq!(world.view().session(id.as_bytes()).unwrap().unwrap().hash_state[0], 2);

            registry.write_chunk(grant, id, chunk(middle)).await.unwrap();

            // The stored digest must count neither for further bytes nor as any other.
            for (wrong, last) in [(digest(b"a"), "c"), (digest(b"other"), last)] {
                let refusal = registry.finish_upload(grant, id, wrong, chunk(last)).await;
                assert!(matches!(refusal, Err(Error::DigestMismatch { .. })), "{refusal:?}");
            }
            let right = Digest::of(algorithm, format!("a{middle}{last}").as_bytes());
            registry.finish_upload(grant, id, right, chunk(last)).await.unwrap();
        }
    }
}

/// A registry with the blob "ab" in two objects.
async fn with_chunks() -> (World, Digest) {
    let world = World::new().await;
    let id = world.begin("a").await;
    world.registry.finish_upload(&world.grant, id, digest(b"ab"), chunk("b")).await.unwrap();
    (world, digest(b"ab"))
}

fn pull_grant(world: &World) -> Grant<Pull> {
    Grant::of_operator(world.grant.repository().clone(), None)
}

async fn is_redirected(world: &World, digest: Digest) -> bool {
    let blob = world.registry.blob(&pull_grant(world), digest).await.unwrap().value;
    world.registry.blob_url(&blob, None).await.unwrap().is_some()
}

async fn merge_queued(world: &World) -> u64 {
    passes(&mut BlobMerger::new(world.registry.clone(), u64::MAX)).await
}

#[tokio::test]
async fn chunks_are_merged_after_their_push_and_stay_for_earlier_readers() {
    let (mut world, blob) = with_chunks().await;
    world.put_manifest("v1", &[blob]);
    let earlier = world.registry.blob(&pull_grant(&world), blob).await.unwrap().value;

    pause(&world);
    assert_eq!(merge_queued(&world).await, 0);
    resume(&world);
    assert_eq!(merge_queued(&world).await, 1);
    assert!(is_redirected(&world, blob).await);

    world.advance(24 * HOUR - MS);
    world.collect().await;
    let pieces: Vec<_> = world.registry.read_blob(earlier, 0..2).await.unwrap().try_collect().await.unwrap();
    assert_eq!(pieces, ["a", "b"]);

    world.advance(MS);
    world.collect().await;
    assert_eq!(world.keys(), [world.key_of(&blob)]);
    let cluster = world.view().cluster().unwrap();
    assert_eq!([cluster.repositories, cluster.blobs, cluster.blob_bytes, cluster.sessions], [1, 1, 2, 0]);
}

#[tokio::test]
async fn wrong_bytes_are_never_swapped_in_and_a_later_pull_tries_again() {
    let (world, blob) = with_chunks().await;
    for _ in 0..3 {
        let refusal = world.registry.merges().run(blob, None, |_| chunk("ax").body).await;
        assert!(matches!(refusal, Err(Error::BlobDamaged(_))), "{refusal:?}");
    }
    assert_eq!(merge_queued(&world).await, 0);
    assert_eq!(world.keys().len(), 2);

    world.advance(2 * HOUR);
    assert!(!is_redirected(&world, blob).await);
    assert_eq!(merge_queued(&world).await, 1);
}

#[tokio::test]
async fn a_running_merge_keeps_others_away_and_does_not_bring_a_collected_blob_back() {
    let (mut world, blob) = with_chunks().await;
    let registry = world.registry.clone();
    let [has_begun, may_go_on] = [CancellationToken::new(), CancellationToken::new()];
    let hold = |body: Body| {
        let has_begun = has_begun.clone();
        let may_go_on = may_go_on.clone();
        let later = async move {
            has_begun.cancel();
            may_go_on.cancelled().await;
            body
        };
        stream::once(later).flatten().boxed()
    };
    let meanwhile = async {
        has_begun.cancelled().await;
        assert_eq!(merge_queued(&world).await, 0);
        world.advance(25 * HOUR);
        assert_eq!(passes(&mut world.workers.collect).await, 1);
        may_go_on.cancel();
    };
    let merges = registry.merges();
    let (has_merged, ()) = tokio::join!(merges.run(blob, None, hold), meanwhile);
    assert!(!has_merged.unwrap());

    world.advance(25 * HOUR);
    world.collect().await;
    assert!(world.keys().is_empty() && world.view().blob_anywhere(&blob).unwrap().is_none());
}

#[tokio::test(start_paused = true)]
async fn the_swap_waits_for_the_second_store() {
    let (world, blob) = with_chunks().await;
    world.store.second_store_lags.store(true, Relaxed);
    let catch_up = async {
        tokio::time::sleep(HOUR).await;
        assert!(world.keys().len() == 3 && !is_redirected(&world, blob).await);
        world.store.second_store_lags.store(false, Relaxed);
    };
    let (merged, ()) = tokio::join!(merge_queued(&world), catch_up);
    assert!(merged == 1 && is_redirected(&world, blob).await);
}
