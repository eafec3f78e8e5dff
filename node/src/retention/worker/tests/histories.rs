//! Random histories with every way to remove an image. `FLOTILLA_CASES` sets their number.

use super::*;
use flotilla_proto::oci::Reference;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};

const IMAGES: u32 = 8;
const TAGS: [&str; 3] = ["a", "b", "c"];
const RULES: [&str; 3] = ["tags: '*', pulled: 3d", "tags: '*', last: 1, pulled: 3d, untagged: 2d", "untagged: 3d"];

/// 4 to 6 are indexes with common platforms, and 7 lists an index and an image.
fn push(world: &World, image: u32, tags: &[&str]) {
    let children = match image {
        ..4 => return world.push("app", image, &[], tags),
        7 => [3, 4],
        _ => [image - 4, image - 3],
    };
    for child in children {
        push(world, child, NO_TAGS);
    }
    world.put("app", image, tags, wire::PutManifest { children: children.map(stored).into(), ..Default::default() });
}

/// Lets a day pass in which `used` are in use, and returns the number of images that go.
async fn day(world: &mut World, used: &[u32], seed: u64) -> usize {
    let before: Vec<_> = (0..IMAGES).filter(|image| world.has("app", *image)).collect();
    world.pass(DAY).await;
    let gone: Vec<_> = before.into_iter().filter(|image| !world.has("app", *image)).collect();
    for image in &gone {
        assert!(!used.contains(image), "seed {seed}: {image} is in use");
        let removed = world.view().removed(&"app".parse().unwrap(), &Reference::Digest(digest(*image))).unwrap();
        assert!(removed.is_some(), "seed {seed}: {image} is not in the trash");
    }
    gone.len()
}

async fn history(seed: u64) -> usize {
    let random = &mut StdRng::seed_from_u64(seed);
    let mut world = World::new();
    let rule = RULES.choose(random).unwrap();
    world
        .apply(&format!(
            "retention: [{{repositories: app, {rule}}}]\nundo: 2d\nquotas: [{{namespace: app, bytes: 1GB}}]"
        ))
        .await;
    push(&world, 0, NO_TAGS);
    let mut running = IMAGES;
    let mut removed = 0;
    for _ in 0..40 {
        let image = random.random_range(0..IMAGES);
        let tag = *TAGS.choose(random).unwrap();
        let reference = if random.random() { tag.to_owned() } else { digest(image).to_string() };
        match random.random_range(0..14) {
            0..4 => push(&world, image, &[tag]),
            4 => push(&world, image, NO_TAGS),
            5 if world.has("app", image) => world.sign("app", image),
            5 => _ = world.blob("app", 100 + image, 7),
            // Both are refused if there is no such image.
            6 => _ = world.operator.delete("app", &reference).await,
            7 => _ = world.operator.undelete("app", &reference).await,
            8 => {
                running = image;
                world.report(&[format!("app@{}", digest(image))]).await;
            }
            9 => {
                world.operator.delete_repository("app").await.unwrap();
                world.pass(DAY).await;
                world.check();
                world.undelete_repository("app").await.unwrap();
            }
            _ => {
                world.wait(1);
                world.pull("app", image).await;
                removed += day(&mut world, &[running, image], seed).await;
            }
        }
        world.check();
    }
    world.report(&[]).await;
    for tag in world.tags("app") {
        world.operator.delete("app", &tag).await.unwrap();
    }
    for _ in 0..8 {
        world.pass(4 * DAY).await;
    }
    assert_eq!((world.view().cluster().unwrap().blobs, world.used("app")), (0, 0), "seed {seed}");
    world.check();
    removed
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
async fn what_is_in_use_stays_and_all_else_leaves_through_the_trash() {
    let cases = std::env::var("FLOTILLA_CASES").map_or(100, |cases| cases.parse().unwrap());
    let mut removed = 0;
    for seed in 0..cases {
        removed += history(seed).await;
    }
    assert!(removed as u64 > cases, "only {removed} images were removed");
}
