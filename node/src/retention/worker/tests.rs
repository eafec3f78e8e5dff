//! The policy, the worker and collection together, on one state in memory whose time the tests set.

mod copies;
mod harbor;
mod histories;
mod random;
mod removals;
mod shapes;
mod world;

use super::*;
use flotilla_metadata::{Command, Outcome};
use std::sync::Arc;
use world::*;

/// Checks that the answer about each single tag is the one that a run gets from all tags.
fn compare_single_fates(world: &World) {
    let view = world.registry.metadata().view().unwrap();
    for name in view.repositories(None, 100).unwrap() {
        let rules = world.registry.rules(&view, name.as_str()).unwrap();
        let place = (name.as_str(), &view.repository(&name).unwrap().unwrap());
        for decision in rules.decisions(&view, place, &|_| true).unwrap() {
            assert_eq!(
                format!("{:?}", rules.fates_of(&view, place, &[&decision.tag.name]).unwrap()),
                format!("[{decision:?}]")
            );
        }
    }
}

fn tags(start: &str, count: usize) -> Vec<String> {
    (0..count).map(|n| format!("{start}-{n}")).collect()
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
async fn ten_thousand_tags_come_back_just_before_undo_ends() {
    let mut world = World::new();
    for n in 0..250 {
        world.push_signed_index("app", n * 10, &tags(&format!("build-{n}"), 40));
    }
    world.push("app", 9_000, &[], &["latest"]);
    let (before, used) = (world.content(), world.used("app"));
    world.wait(2 * DAY);
    let wrong = "retention: [{repositories: ['**'], tags: ['build-*'], pushed: 1d}]";
    let removals = world.plan(wrong).await;
    assert_eq!((removals.tags, removals.listed.len(), removals.all_tags), (10_000, 10_000, 10_251));
    for number in [None, Some(9_999), Some(10_001)] {
        assert!(world.try_apply(wrong, number).await.unwrap_err().to_string().contains("would remove 10000 of"));
    }
    world.apply(wrong).await;
    let began = Instant::now();
    assert_eq!(world.run().await, 10_000);
    assert!(began.elapsed() >= Duration::from_secs(19), "it is paced");
    assert_eq!(world.tags("app"), ["latest"]);
    for wait in [0, DAY, 6 * DAY - 1] {
        world.wait(wait);
        world.collect();
    }
    // Each image had a signature and a referrer of 10 bytes.
    assert_eq!(used - world.used("app"), removals.bytes + 250 * 20);
    let undone = world.operator.undo(1).await.unwrap();
    assert_eq!((undone.tags, undone.left), (10_000, 0));
    world.wait(30 * DAY);
    assert_eq!(world.run().await, 0, "the wrong rule is still in force");
    world.collect();
    assert!(world.content() == before && world.used("app") == used);
    world.check();
}

#[tokio::test(start_paused = true)]
async fn it_waits_for_collection_and_for_room_in_the_feed() {
    let mut world = World::new();
    world.push("app", 1, &[], &tags("pr", 2_000));
    world.wait(DAY);
    let mode = |mode: wire::GcMode| Command::SetGcMode(wire::SetGcMode { mode: mode.into(), reason: String::new() });
    world.apply_command(mode(wire::GcMode::Paused));
    world.apply("retention: [{repositories: [app], tags: ['pr-*'], pushed: 1d}]").await;
    assert_eq!(world.run().await, 0);
    assert!(world.operator.retention().await.unwrap().waits.unwrap().contains("garbage collection is not on"));

    let settings = Some(wire::EventSettings { on: true, keep_ms: DAY, bytes_max: 100_000 });
    world.apply_command(Command::ConfigureEvents(wire::ConfigureEvents { settings, endpoints: Vec::new() }));
    world.push("other", 2, &[], &["v1"]);
    world.apply_command(mode(wire::GcMode::On));
    let removed = world.run().await;
    assert!((100..2_000).contains(&removed), "{removed}");
    assert_eq!(world.view().cluster().unwrap().events.unwrap().dropped, 0);
    assert!(world.operator.retention().await.unwrap().waits.unwrap().contains("events.size"));
    world.wait(DAY);
    world.store.advance(Duration::from_secs(1)).unwrap();
    assert!(world.run().await > 0);
}

#[tokio::test(start_paused = true)]
async fn while_nothing_is_due_it_writes_nothing_and_reads_no_tags() {
    let mut work = Vec::new();
    for count in [10, 5_000] {
        let mut world = World::new();
        world.push("app", 1, &[], &tags("pr", count));
        world.apply("retention: [{repositories: ['**'], tags: ['pr-*'], last: 3, pushed: 14d}]").await;
        world.run().await;
        world.wait(13 * DAY);
        let (state, reads) = (world.store.snapshot(), world.reads());
        assert_eq!(world.run().await, 0);
        assert!(Arc::ptr_eq(&state, &world.store.snapshot()));
        work.push(world.reads() - reads);
        world.wait(DAY);
        assert_eq!(world.run().await, count as u64 - 3);
    }
    assert_eq!(work[0], work[1]);
}

#[tokio::test(start_paused = true)]
async fn a_command_spares_what_has_changed_since_it_was_made() {
    let world = World::new();
    for (image, tag) in (1..).zip(["pushed", "pulled", "unused"]) {
        world.push("app", image, &[], &[tag]);
    }
    world.wait(DAY);
    let policy = "retention: [{repositories: [app], tags: ['*'], pulled: 1d}]";
    world.apply(policy).await;
    let (view, name) = (world.view(), "app".parse().unwrap());
    let repository = view.repository(&name).unwrap().unwrap();
    let decisions =
        world.registry.rules(&view, "app").unwrap().decisions(&view, ("app", &repository), &|_| true).unwrap();
    let tags: Vec<_> = decisions.into_iter().map(|decision| decision.tag).collect();
    let remove = |policy_version| {
        Command::RemoveTags(wire::RemoveTags {
            policy_version,
            document_version: 0,
            repository: "app".into(),
            tags: tags.clone(),
        })
    };
    world.push("app", 1, &[], &["pushed"]);
    world.pull("app", 2).await;
    assert_eq!(world.apply_command(remove(2)), Outcome::Done(wire::Done { count: 0 }));
    world.apply_command(remove(1));
    assert_eq!(world.tags("app"), ["pulled", "pushed"]);
}

#[tokio::test(start_paused = true)]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
async fn older_data_is_counted_beside_pushes_and_counts_as_pushed_at_the_upgrade() {
    let mut world = World::at_level(3);
    (0..2_100).for_each(|n| world.push(["pay/a", "pay/b"][n as usize % 2], 10 + n, &[], &[format!("old-{n}")]));
    world.wait(100 * DAY);
    world.raise(flotilla_proto::metadata::MINIMUM_LEVEL);
    assert!(world.operator.usage(String::new()).await.unwrap().counting);
    world.check();
    for n in 0..200 {
        let repository = ["pay/a", "pay/b"][n as usize % 2];
        world.delete(repository, 2_109 - (n ^ 1)).await;
        world.push(repository, 5_000 + n, &[], &["new"]);
    }
    world.check();
    world.store.advance(Duration::from_secs(1)).unwrap();
    let usage = world.operator.usage("pay".to_owned()).await.unwrap();
    // Each repository has the three shared layers.
    assert_eq!((usage.counting, usage.total.bytes, usage.parts.len()), (false, 2_100 * 10 + 2 * 3 * 100, 2));
    world.check();
    world.apply("retention: [{repositories: ['**'], tags: ['old-*'], pushed: 1d}]").await;
    assert_eq!(world.run().await, 0);
    world.wait(DAY);
    assert_eq!(world.run().await, 1_900);
}
