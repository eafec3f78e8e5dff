//! Uploads in several requests.

use super::{world::digest, *};
use crate::registry::{Chunk, Error};
use flotilla_proto::{
    metadata::LARGE_BLOBS_LEVEL,
    oci::{Algorithm, Digest},
};
use futures_util::{StreamExt as _, stream};

fn chunk(text: &'static str) -> Chunk {
    Chunk { body: stream::iter([Ok(text.into())]).boxed(), start: None }
}

fn raise_level(world: &World, level: u32) {
    world.apply(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level }));
}

#[tokio::test]
async fn an_upload_that_began_as_a_whole_blob_goes_on_also_across_an_upgrade() {
    for (level, state_version) in [(LARGE_BLOBS_LEVEL - 1, 1), (LARGE_BLOBS_LEVEL, 2)] {
        for (middle, last) in [("", ""), ("b", ""), ("", "c"), ("b", "c")] {
            for algorithm in [Algorithm::Sha256, Algorithm::Sha512] {
                let world = World::new().await;
                let World { registry, grant, .. } = &world;
                raise_level(&world, level);
                let id = world.begin("a").await;
                assert_eq!(world.view().session(id.as_bytes()).unwrap().unwrap().hash_state[0], state_version);

                raise_level(&world, LARGE_BLOBS_LEVEL);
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
}
