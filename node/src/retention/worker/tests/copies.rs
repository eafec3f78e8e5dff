//! Tags that come from another registry, with or without their times.

use super::*;
use crate::registry::past_pulls::{self, Asked, PastPull};
use flotilla_proto::metadata::UNKNOWN_PUSH_TIME;

impl World {
    pub(crate) fn now(&self) -> u64 {
        self.view().cluster().unwrap().wall
    }

    pub(crate) fn copy(&self, repository: &str, image: u32, tag: &str, pushed_wall: u64) {
        self.put(repository, image, &[tag], wire::PutManifest { pushed_wall: Some(pushed_wall), ..Default::default() });
    }

    pub(crate) async fn past_pull(&self, repository: &str, image: u32, at_wall: u64, asked: Asked) {
        let pull = PastPull { digest: digest(image), at_wall };
        past_pulls::record(&**self.registry.metadata(), &repository.parse().unwrap(), &[pull], asked).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn tags_without_a_time_stay_until_enough_are_certainly_newer() {
    for count in ["last", "lastimages"] {
        let mut world = World::new();
        world.push("app", 1, &[], &["own"]);
        for (image, tag) in (2..).zip(["a", "b", "c"]) {
            world.store.advance_wall(Duration::from_secs(3_600));
            world.copy("app", image, tag, UNKNOWN_PUSH_TIME);
        }
        world.apply(&format!("retention: [{{repositories: app, tags: '*', {count}: 2}}]")).await;
        assert_eq!(world.run().await, 0);
        compare_single_fates(&world);

        world.store.advance_wall(Duration::from_millis(2 * DAY));
        world.copy("app", 5, "d", UNKNOWN_PUSH_TIME);
        world.wait(DAY);
        assert_eq!(world.run().await, 0, "each of the others may be the second");
        compare_single_fates(&world);

        world.push("app", 6, &[], &["e"]);
        compare_single_fates(&world);
        world.pass(DAY).await;
        assert_eq!(world.tags("app"), ["d", "e"]);
    }
}

#[tokio::test(start_paused = true)]
async fn pulls_at_the_source_count_but_the_copy_itself_does_not() {
    let mut world = World::new();
    world.wait(100 * DAY);
    let copied = world.now();
    for (image, tag) in (1..).zip(["before", "long-ago", "by-the-copy", "later"]) {
        world.copy("app", image, tag, copied - 50 * DAY);
    }
    world.past_pull("app", 1, copied - DAY, Asked::BeforeCopy).await;
    world.past_pull("app", 1, copied - 40 * DAY, Asked::BeforeCopy).await;
    world.past_pull("app", 2, copied - 40 * DAY, Asked::BeforeCopy).await;

    world.store.advance_wall(Duration::from_millis(DAY));
    world.past_pull("app", 3, copied + 1_000, Asked::AfterCopy).await;
    world.past_pull("app", 4, copied + DAY / 2, Asked::AfterCopy).await;
    world.apply("retention: [{repositories: app, tags: '*', pulled: 7d}]").await;
    world.run().await;
    assert_eq!(world.tags("app"), ["before", "later"]);
    world.check();
}

#[tokio::test(start_paused = true)]
async fn whole_images_only_keep_more() {
    let mut world = World::new();
    world.push("app", 1, &[], &["v1", "commit-1"]);
    world.push("app", 2, &[], &["v2", "commit-2", "unnamed"]);
    world.wait(10 * DAY);
    world.push("app", 1, &[], &["prod"]);

    let releases = "{repositories: app, tags: 'v*', lastimages: 1, wholeimages: true}";
    world.apply(&format!("retention: [{releases}, {{repositories: app, tags: 'commit-*', pushed: 1d}}]")).await;
    compare_single_fates(&world);
    world.run().await;
    assert_eq!(world.tags("app"), ["commit-1", "prod", "unnamed", "v1"]);
}
