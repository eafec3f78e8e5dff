//! Foreign layers that are pushed after their manifest, at the current feature level and across the upgrade to it.

use super::{HOUR, Shorten, world::*};
use crate::{gc::foreign_layers::Scan, registry::NewManifest};
use flotilla_metadata::{Command, Outcome, state::invariants};
use flotilla_proto::{metadata::CONTENT_LEVEL, oci::Digest, wire::metadata as wire};
use serde_json::json;

fn raise(world: &World, level: u32) {
    world.apply(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level }));
}

/// Pushes an image whose foreign layer has the name of its tag as content, without that layer.
async fn push_manifest(world: &World, tag: &str) -> Digest {
    let config = json!({"digest": world.push("{}").await.to_string(), "size": 2});
    let layer = json!({
        "mediaType": "application/vnd.docker.image.rootfs.foreign.diff.tar.gzip",
        "digest": digest(tag.as_bytes()).to_string(),
        "urls": ["https://layers.example.com/base"],
    });
    let new = NewManifest {
        reference: &tag.parse().unwrap(),
        tags: Vec::new(),
        content_type: None,
        body: json!({"schemaVersion": 2, "config": config, "layers": [layer]}).to_string().into(),
        condition: None,
        pushed: None,
    };
    world.registry.put_manifest(&world.grant, new).await.unwrap().digest
}

fn delete(world: &World, image: Digest) {
    let delete =
        wire::DeleteManifest { repository: "team/app".into(), digest: image.to_bytes().into(), ..Default::default() };
    assert!(matches!(world.apply(Command::DeleteManifest(delete)), Outcome::Done(_)));
}

fn undelete(world: &World, image: Digest) {
    let undelete =
        wire::UndeleteManifest { repository: "team/app".into(), digest: image.to_bytes().into(), ..Default::default() };
    assert!(matches!(world.apply(Command::UndeleteManifest(undelete)), Outcome::Undeleted(_)));
}

/// Lets the grace period pass, and returns those of the blobs that still exist.
async fn survivors(world: &mut World, blobs: &[Digest]) -> Vec<Digest> {
    world.advance(26 * HOUR);
    world.collect().await;
    let view = world.view();
    assert_eq!(invariants::violations(view.tables()).unwrap(), [""; 0]);
    blobs.iter().copied().filter(|blob| view.blob_anywhere(blob).unwrap().is_some()).collect()
}

#[tokio::test]
async fn a_late_foreign_layer_stays_as_long_as_its_image() {
    let mut world = World::new().await;
    raise(&world, CONTENT_LEVEL);
    let image = push_manifest(&world, "v1").await;
    delete(&world, image);
    undelete(&world, image);

    let blobs = [world.push("v1").await, world.push("unused").await];
    assert_eq!(survivors(&mut world, &blobs).await, [blobs[0]]);
    delete(&world, image);
    assert_eq!(survivors(&mut world, &blobs).await, []);
}

#[tokio::test]
async fn a_layer_that_an_older_release_left_unreferenced_stays_before_and_after_the_level_is_raised() {
    let mut world = World::new().await;
    raise(&world, CONTENT_LEVEL - 1);
    // More than one step of the scan.
    let mut layers = Vec::new();
    for tag in (0..150).map(|number| format!("v{number}")) {
        push_manifest(&world, &tag).await;
        layers.push(world.push(tag.clone()).await);
        push_manifest(&world, &tag).await;
    }
    let all = [&layers[..], &[world.push("unused").await]].concat();
    assert_eq!(survivors(&mut world, &all).await, layers);
    raise(&world, CONTENT_LEVEL);
    assert_eq!(survivors(&mut world, &all).await, layers, "the scan has not run yet");

    let deleted = push_manifest(&world, "v0").await;
    delete(&world, deleted);
    assert_eq!(passes(&mut Shorten::<Scan>::new(world.setup.clone())).await, 150);
    assert!(world.view().references_foreign_layers().unwrap());
    undelete(&world, deleted);
    assert_eq!(survivors(&mut world, &all).await, layers);
}
