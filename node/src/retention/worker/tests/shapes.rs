//! Images that are easy to miscount: builds with a tag for each platform, tags that are named after a digest, and signatures in a
//! repository of their own.

use super::*;
use flotilla_proto::{metadata::CONTENT_LEVEL, oci::attachment::referrers_tag};

impl World {
    fn push_platforms(&self, release: u32) {
        for (platform, name) in [(1, "amd64"), (2, "arm64")] {
            self.push("app", release * 10 + platform, &[], &[format!("{release}-{name}")]);
        }
    }

    fn push_index(&self, release: u32) {
        self.push("app", release * 10, &[release * 10 + 1, release * 10 + 2], &[release.to_string()]);
    }

    fn push_releases(&self, releases: std::ops::RangeInclusive<u32>) {
        for release in releases {
            self.push_platforms(release);
            self.push_index(release);
        }
    }
}

fn tags_of(releases: &[u32]) -> Vec<String> {
    releases.iter().flat_map(|release| ["", "-amd64", "-arm64"].map(|ending| format!("{release}{ending}"))).collect()
}

#[tokio::test(start_paused = true)]
async fn the_tagged_platforms_of_a_build_count_as_one_image_also_while_it_is_pushed() {
    let mut world = World::new();
    world.push_releases(1..=4);
    world.apply("retention: [{repositories: app, tags: '*', lastimages: 3}]").await;
    compare_single_fates(&world);
    world.pass(DAY).await;
    assert_eq!(world.tags("app"), tags_of(&[2, 3, 4]));

    world.push_platforms(5);
    world.pass(DAY / 2).await;
    assert_eq!(world.tags("app").len(), 3 * 3 + 2, "the index may still come");
    world.push_index(5);
    world.pass(DAY).await;
    assert_eq!(world.tags("app"), tags_of(&[3, 4, 5]));

    world.push("app", 60, &[], &["single"]);
    world.pass(DAY / 2).await;
    world.pass(DAY).await;
    assert_eq!(world.tags("app"), [tags_of(&[4, 5]), vec!["single".to_owned()]].concat());
}

#[tokio::test(start_paused = true)]
async fn the_pulls_of_two_platforms_of_a_build_take_one_place() {
    let mut world = World::new();
    world.apply("retention: [{repositories: app, tags: '*', lastimages: 1, lastpulled: 2}]").await;
    world.push_releases(1..=4);
    for platform in [11, 21, 31, 32] {
        world.wait(DAY / 12);
        world.pull("app", platform).await;
    }
    world.pass(DAY).await;
    assert_eq!(world.tags("app"), tags_of(&[2, 3, 4]));
}

#[tokio::test(start_paused = true)]
async fn older_rules_match_digest_tags_only_after_they_are_changed() {
    let mut world = World::at_level(CONTENT_LEVEL - 1);
    let own_tag = |image| referrers_tag(&digest(image)).to_string();
    let rules = |last| format!("retention: [{{repositories: app, tags: '*', last: {last}}}]");
    world.apply(&rules(1)).await;
    (1..=3).for_each(|image| world.push("app", image, &[], &[own_tag(image)]));
    world.sign("app", 3);

    world.raise(CONTENT_LEVEL);
    world.apply(&format!("{}\nundo: 3d", rules(1))).await;
    world.pass(DAY).await;
    assert_eq!(world.tags("app").len(), 4);

    assert_eq!(world.plan(&rules(2)).await.tags, 1);
    world.apply(&rules(2)).await;
    compare_single_fates(&world);
    world.pass(DAY).await;
    assert_eq!(world.tags("app"), [own_tag(2), own_tag(3), signature_tag(3)]);
}

#[tokio::test(start_paused = true)]
async fn an_image_under_its_own_digest_can_be_immutable_and_a_list_of_referrers_cannot() {
    let world = World::new();
    let [own, list] = [1, 2].map(|image| referrers_tag(&digest(image)).to_string());
    world.push("app", 1, &[], &[&own]);
    world.put("app", 3, &[&list], wire::PutManifest { body: r#"{"manifests": []}"#.into(), ..Default::default() });
    world.try_apply("immutable: [{repositories: app, tags: '*'}]", None).await.unwrap();

    let view = world.view();
    let rules = world.registry.rules(&view, "app").unwrap();
    assert_eq!([own, list, signature_tag(1)].map(|tag| rules.immutable(&view, "app", &tag)), [Some(1), None, None]);
}

#[tokio::test(start_paused = true)]
async fn a_signature_in_another_repository_stays_as_long_as_its_image() {
    let mut world = World::new();
    world.apply("retention: [{repositories: signatures, untagged: 2d}]").await;
    let [_, signature] = World::attached(1);
    for repository in ["app", "promoted"] {
        world.push(repository, 1, &[], &["v1"]);
    }
    for repository in ["signatures", "collected", "promoted"] {
        world.sign(repository, 1);
    }

    // The signatures of one copy of the image go with that copy.
    world.delete("promoted", 1).await;
    for _ in 0..3 {
        world.pass(10 * DAY).await;
    }
    let exist = |world: &World| ["signatures", "collected", "promoted"].map(|name| world.has(name, signature));
    assert_eq!(exist(&world), [true, true, false]);

    world.delete("app", 1).await;
    for next_signature in 2..5 {
        world.pass(10 * DAY).await;
        world.sign("signatures", next_signature);
    }
    assert_eq!(exist(&world), [false; 3]);
    world.check();
}
