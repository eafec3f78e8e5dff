//! What is in use stays, and what goes can be restored.

use super::*;
use crate::{
    auth::{Caller, Policy, Right, Rule, Who},
    retention::running::RunningImages,
};
use flotilla_proto::{
    admin::{retention::UndeleteRepository, running},
    metadata::GC_DELAYS,
    oci::attachment::referrers_tag,
};

const STRICTEST: &str = "retention: [{repositories: '**', tags: '*', pushed: 1s, untagged: 1s}]\nundo: 2d";

impl World {
    fn with_breaker() -> Self {
        let world = Self::new();
        let delays = Some(wire::GcDelays { breaker_floor: 50, ..GC_DELAYS });
        world.apply_command(Command::ConfigureGc(wire::ConfigureGc { delays }));
        world
    }

    fn has_tripped(&self) -> bool {
        self.view().gc().unwrap().1.breaker
    }

    fn push_builds(&self, images: std::ops::Range<u32>) {
        images.for_each(|n| self.push("app", n, &[], &[format!("b{n}")]));
    }

    async fn undelete(&self, image: u32) {
        self.operator.undelete("app", &digest(image).to_string()).await.unwrap();
    }

    pub(super) async fn undelete_repository(&self, new_name: &str) -> anyhow::Result<()> {
        let request = UndeleteRepository { name: "app".to_owned(), new_name: Some(new_name.to_owned()) };
        Ok(self.operator.run(request).await?)
    }
}

#[tokio::test(start_paused = true)]
async fn the_breaker_trips_at_the_delete_and_keeps_the_trash() {
    let mut world = World::with_breaker();
    world.push_builds(0..10);
    let before = world.content();
    for image in 0..10 {
        world.delete("app", image).await;
    }
    assert!(world.has_tripped());
    world.pass(30 * DAY).await;
    for image in 0..10 {
        world.undelete(image).await;
    }
    assert_eq!(world.content(), before);
    world.check();
}

#[tokio::test(start_paused = true)]
async fn untagged_images_pass_the_trash_and_one_resume_admits_all_that_are_due() {
    let mut world = World::with_breaker();
    (0..30).for_each(|n| world.push("app", n, &[], &["prod"]));
    world.pass(DAY).await;
    assert!(world.has_tripped() && !world.has("app", 2) && world.has("app", 28));
    world.undelete(2).await;
    world.operator.set_mode("on", "").await.unwrap();
    for _ in 0..4 {
        world.pass(DAY).await;
    }
    assert!(!world.has_tripped());
    assert_eq!(world.view().cluster().unwrap().blobs, 2);
}

#[tokio::test(start_paused = true)]
async fn steady_retention_trips_the_breaker_only_until_it_is_confirmed() {
    let policy = "retention: [{repositories: app, tags: '*', pushed: 1d}]\nundo: 1d";
    for number in [Some(10), None] {
        let mut world = World::with_breaker();
        world.push_builds(0..10);
        let plan = world.plan(policy).await;
        assert_eq!((plan.tags, plan.listed_later.len(), plan.number), (0, 10, Some(10)));
        assert_eq!(plan.emptied_later, ["app"]);
        world.try_apply(policy, number).await.unwrap();
        world.pass(DAY).await;
        assert_eq!(world.has_tripped(), number.is_none());
        world.operator.set_mode("on", "").await.unwrap();
        for day in 1..6 {
            world.push_builds(day * 10..day * 10 + 10);
            world
                .try_apply(&format!("{policy}\nignorepulls: [user{day}]"), Some(world.plan(policy).await.tags))
                .await
                .unwrap();
            world.pass(DAY).await;
            assert!(!world.has_tripped() && world.tags("app").is_empty());
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_removal_of_few_tags_needs_its_number_if_one_was_just_pulled() {
    let world = World::new();
    world.push("other", 9, &[], &tags("v", 60));
    world.push_builds(0..3);
    let policy = "retention: [{repositories: app, tags: '*', last: 1}]";
    assert!(!world.plan(policy).await.needs_number);
    world.pull("app", 0).await;
    assert!(world.plan(policy).await.listed[0].pulled.is_some());
    world.try_apply(policy, None).await.unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_pull_of_a_platform_keeps_an_untagged_index_for_pulled() {
    let mut world = World::new();
    world.apply("retention: [{repositories: app, tags: '*', pulled: 30d}]\nundo: 2d").await;
    let delays = Some(wire::GcDelays { untagged_ms: DAY, ..GC_DELAYS });
    world.apply_command(Command::ConfigureGc(wire::ConfigureGc { delays }));
    for repository in ["app", "other"] {
        world.push_signed_index(repository, 10, &tags("prod", 1));
        world.push(repository, 20, &[], &tags("prod", 1));
        world.pull(repository, 11).await;
    }
    world.pass(30 * DAY).await;
    assert!(world.has("app", 10) && !world.has("other", 10));
    let why = world.operator.why(Some("app"), &digest(10).to_string()).await.unwrap();
    assert!(why.places[0].manifest.as_ref().unwrap().kept.as_ref().unwrap().contains("in use"));
    world.pass(DAY).await;
    assert!(!world.has("app", 10));
    world.pass(2 * DAY - 1).await;
    world.undelete(10).await;
    assert!([11, 12].into_iter().chain(World::attached(10)).all(|part| world.has("app", part)));
}

#[tokio::test(start_paused = true)]
async fn a_platform_outlasts_its_deleted_index_only_if_it_is_pulled_afterwards() {
    let mut world = World::new();
    world.apply("retention: [{repositories: app, tags: '*', pulled: 30d}]\nundo: 2d").await;
    world.push("app", 10, &[11, 12], &["v1"]);
    world.pull("app", 11).await;
    world.pull("app", 12).await;
    // A client deletes only the manifest that it names.
    let grant = crate::auth::Grant::of_operator("app".parse().unwrap(), None);
    world.registry.delete_manifest(&grant, digest(10), None).await.unwrap();
    world.wait(1);
    world.pull("app", 12).await;
    world.pass(29 * DAY).await;
    assert!(!world.has("app", 11) && world.has("app", 12));
}

#[tokio::test(start_paused = true)]
async fn what_runs_stays_until_its_silent_source_is_forgotten() {
    let mut world = World::new();
    world.push("app", 10, &[11, 12], &["index"]);
    world.push("app", 1, &[], NO_TAGS);
    world.push_builds(2..4);
    let running = [
        format!("docker-pullable://registry:5000/app@{}", digest(11)),
        format!("app@{}", digest(1)),
        "a.example/app:b2".to_owned(),
    ];
    let others = (0..2_500).map(|n| format!("other:v{n}"));
    let report: Vec<_> = running.into_iter().chain(others).collect();
    world.report(&report).await;
    let state = world.store.snapshot();
    world.report(&report).await;
    assert!(Arc::ptr_eq(&state, &world.store.snapshot()), "an unchanged report has written something");
    assert_eq!(world.plan(STRICTEST).await.listed_running.len(), 3);
    world.apply(STRICTEST).await;
    world.pass(100 * DAY).await;
    assert_eq!(world.tags("app"), ["b2", "index"]);
    assert!(
        world.has("app", 1)
            && world.operator.run(flotilla_proto::admin::running::ListSources {}).await.unwrap()[0].silent
    );
    world.check();
    world.operator.run(flotilla_proto::admin::running::ForgetSource { name: "prod".to_owned() }).await.unwrap();
    world.pass(2 * DAY).await;
    assert!(world.tags("app").is_empty() && !world.has("app", 1));
    assert!(world.operator.run(flotilla_proto::admin::running::ListSources {}).await.unwrap().is_empty());
    world.check();
}

#[tokio::test(start_paused = true)]
async fn a_cached_image_that_runs_is_not_evicted() {
    let world = World::new();
    for (n, tag) in [(1, "runs"), (2, "idle")] {
        let manifest = Some(wire::PutManifest {
            repository: "docker.io/app".to_owned(),
            digest: stored(n),
            tags: vec![tag.to_owned()],
            new_repository_id: vec![7; 16].into(),
            ..Default::default()
        });
        world.apply_command(Command::CacheManifest(wire::CacheManifest { manifest }));
    }
    world.report(&["docker.io/app:runs".to_owned()]).await;
    world.apply_command(Command::EvictManifests(wire::EvictManifests { until_mono: DAY, limit: 10 }));
    assert_eq!(world.tags("docker.io/app"), ["runs"]);
}

#[tokio::test(start_paused = true)]
async fn a_rule_removes_untagged_images_as_a_run() {
    let policy = "retention: [{repositories: app, untagged: 3d}]";
    let mut world = World::new();
    world.apply(policy).await;
    world.pass(DAY).await;
    world.push_signed_index("app", 10, &[]);
    world.push_builds(1..2);
    let before = world.content();
    world.pass(3 * DAY - 1).await;
    assert_eq!(world.operator.usage("app".to_owned()).await.unwrap().total.untagged_bytes, 220);
    world.pass(1_000).await;
    assert!(!world.has("app", 10));
    assert_eq!(world.tags("app"), ["b1"]);
    world.pass(7 * DAY - 1).await;
    world.check();
    let undone = world.operator.undo(1).await.unwrap();
    assert_eq!((undone.untagged, undone.left), (1, 0));
    world.pass(DAY).await;
    assert_eq!(world.content(), before);
}

#[tokio::test(start_paused = true)]
async fn an_image_does_not_count_while_it_is_kept_for_a_rollback() {
    let mut world = World::new();
    world.apply("retention: [{repositories: app, untagged: 30d}]").await;
    world.push("app", 10, &[3, 4], &["latest"]);
    world.push("app", 20, &[4, 5], &["latest"]);
    for (wait, used) in [(0, 220), (7 * DAY - 1, 220), (1, 330), (23 * DAY, 220)] {
        world.pass(wait).await;
        assert_eq!(world.used("app"), used);
        world.check();
    }
}

#[tokio::test(start_paused = true)]
async fn an_undeleted_tag_pushes_no_newer_one_out_and_outlasts_other_changes_of_the_policy() {
    let mut world = World::new();
    let policy = "retention: [{repositories: app, tags: '*', last: 1}]";
    world.apply(policy).await;
    world.push_builds(1..2);
    world.delete("app", 1).await;
    world.push_builds(2..3);
    world.pass(7 * DAY - 1).await;
    world.undelete(1).await;
    world.apply(&format!("{policy}\ngroups: {{team: [ann]}}")).await;
    world.pass(DAY).await;
    assert_eq!(world.tags("app"), ["b1", "b2"]);
    world.apply(&policy.replace("'*'", "'b*'")).await;
    world.pass(DAY).await;
    assert_eq!(world.tags("app"), ["b2"]);
}

#[tokio::test(start_paused = true)]
async fn the_list_of_referrers_goes_and_returns_with_its_image() {
    let world = World::new();
    let [list, namesake] = [1, 2].map(|image| referrers_tag(&digest(image)).to_string());
    world.push_builds(1..3);
    world.sign("app", 1);
    let children = vec![stored(World::attached(1)[1])];
    world.put("app", 3, &[list], wire::PutManifest { children, ..Default::default() });
    world.push("app", 4, &[5], &[&namesake]);
    let before = world.tags("app");
    world.delete("app", 1).await;
    world.delete("app", 2).await;
    assert_eq!(world.tags("app"), [namesake]);
    world.undelete(1).await;
    world.undelete(2).await;
    assert_eq!(world.tags("app"), before);
}

#[tokio::test(start_paused = true)]
async fn a_repository_returns_within_undo_unless_it_is_purged() {
    let mut world = World::new();
    world.try_apply("undo: 7d", None).await.unwrap();
    world.push_builds(0..3);
    world.operator.delete_repository("app").await.unwrap();
    assert_eq!(world.used("app"), 0);
    world.push_builds(3..4);
    world.pass(7 * DAY - 1).await;
    assert!(world.undelete_repository("app").await.unwrap_err().to_string().contains("--as"));
    world.operator.purge_repository("app").await.unwrap();
    world.undelete_repository("team/rescued").await.unwrap();
    assert_eq!((world.tags("team/rescued").len(), world.used("team")), (3, 330));
    world.undelete_repository("app").await.unwrap_err();
    world.check();
    world.operator.delete_repository("team/rescued").await.unwrap();
    world.operator.purge_repository("team/rescued").await.unwrap();
    world.collect();
    assert_eq!(world.view().cluster().unwrap().blobs, 0);
    world.check();
}

/// Adopts `v1` to `v4`. `times` are those of the links of the manifest and of the tag.
fn adopt(world: &World, times: fn(u64) -> [u64; 2]) {
    use wire::{adopt_item::Change, update_adoption::Step};
    let steer = |step| world.apply_command(Command::UpdateAdoption(wire::UpdateAdoption { step: Some(step) }));
    steer(Step::Begin(false));
    for n in 1..5 {
        let repository = "app".to_owned();
        let put = wire::PutManifest {
            repository: repository.clone(),
            digest: stored(n),
            new_repository_id: vec![7; 16].into(),
            ..Default::default()
        };
        let links = [
            (format!("app/_manifests/revisions/sha256/{}/link", digest(n).hex()), Change::Manifest(put.into())),
            (
                format!("app/_manifests/tags/v{n}/current/link"),
                Change::Tag(wire::AdoptTag { name: format!("v{n}"), digest: stored(n) }),
            ),
        ];
        let items = links.into_iter().zip(times(n.into())).map(|((link, change), at_wall)| wire::AdoptItem {
            link,
            at_wall,
            repository: repository.clone(),
            change: Some(change),
            ..Default::default()
        });
        world.apply_command(Command::Adopt(wire::Adopt { items: items.collect(), ..Default::default() }));
    }
    steer(Step::Report(wire::AdoptionReport { pass: 1, finished: true, ..Default::default() }));
}

#[tokio::test(start_paused = true)]
async fn adopted_tags_age_from_the_commit_and_stay_if_their_order_is_doubtful() {
    let as_pushed: fn(u64) -> [u64; 2] = |n| [n * 100, n * 100 + 1];
    let as_copied: fn(u64) -> [u64; 2] = |n| [n, 100 + n];
    for (times, kept) in [(as_pushed, 1), (as_copied, 4)] {
        let mut world = World::new();
        adopt(&world, times);
        world.apply("retention: [{repositories: app, tags: '*', last: 1, pulled: 3d}]").await;
        world.pass(30 * DAY).await;
        let step = Some(wire::update_adoption::Step::Commit(true));
        world.apply_command(Command::UpdateAdoption(wire::UpdateAdoption { step }));
        world.pass(2 * DAY).await;
        super::compare_single_fates(&world);
        assert_eq!(world.tags("app").len(), 4);
        world.pass(DAY).await;
        assert_eq!(world.tags("app").len(), kept);
    }
}

#[tokio::test(start_paused = true)]
async fn a_tag_that_is_gone_in_the_old_registry_stays_while_it_runs() {
    let world = World::new();
    adopt(&world, |n| [n, n]);
    world.report(&["app:v1".to_owned()]).await;
    let items = ["v1", "v2"].map(|tag| wire::AdoptItem {
        link: format!("app/_manifests/tags/{tag}/current/link"),
        repository: "app".to_owned(),
        change: Some(wire::adopt_item::Change::GoneTag(tag.to_owned())),
        ..Default::default()
    });
    world.apply_command(Command::Adopt(wire::Adopt { items: items.into(), ..Default::default() }));
    assert_eq!(world.tags("app"), ["v1", "v3", "v4"]);
}

#[tokio::test(start_paused = true)]
async fn an_image_in_use_outlasts_its_last_tag_and_counts_again_after_undo() {
    let mut world = World::new();
    world.apply("retention: [{repositories: app, tags: '*', last: 1, untagged: 30d}]\nundo: 2d").await;
    for (index, tag) in [(10, "pinned"), (20, "tested")] {
        world.push("app", index, &[index + 1], &[tag]);
        world.pull("app", index).await;
    }
    world.push_builds(1..2);
    world.pass(1).await;
    assert_eq!((world.tags("app").len(), world.used("app")), (1, 110));
    world.wait(DAY);
    world.pull("app", 10).await;
    world.pass(20 * DAY).await;
    assert!(world.has("app", 10) && !world.has("app", 20));
    assert_eq!(world.used("app"), 220);
    world.check();
}

#[tokio::test(start_paused = true)]
async fn a_referrer_returns_with_its_image_each_time() {
    let mut world = World::new();
    world.push("app", 1, &[], NO_TAGS);
    world.sign("app", 1);
    let before = world.content();
    for _ in 0..3 {
        world.pass(DAY).await;
        assert!(!world.has("app", 1));
        world.undelete(1).await;
        assert_eq!(world.content(), before);
    }
}

#[tokio::test(start_paused = true)]
async fn a_restored_repository_is_left_alone_for_undo() {
    let mut world = World::new();
    world.apply(STRICTEST).await;
    world.push("app", 0, &[], NO_TAGS);
    world.push_builds(1..2);
    let before = world.content();
    world.operator.delete_repository("app").await.unwrap();
    world.pass(DAY).await;
    world.undelete_repository("app").await.unwrap();
    world.pass(2 * DAY - 1_000).await;
    assert_eq!(world.content(), before);
    world.pass(1_000).await;
    assert!(!world.has("app", 0) && !world.has("app", 1));
}

#[tokio::test(start_paused = true)]
async fn a_late_report_restores_what_retention_has_removed_and_names_what_was_deleted() {
    let mut world = World::new();
    world.apply(STRICTEST).await;
    world.push_builds(1..4);
    world.delete("app", 3).await;
    world.pass(DAY).await;
    world.report(&["app:b1".to_owned(), format!("app@{}", digest(2)), "app:b3".to_owned()]).await;
    assert_eq!(
        world.registry.misses().problems(),
        ["prod runs a removed image: it was deleted, and is in the trash; `flotillactl undelete app:b3` restores it"]
    );
    world.pass(30 * DAY).await;
    assert_eq!([1, 2, 3].map(|image| world.has("app", image)), [true, true, false]);
    assert!(world.registry.misses().problems()[0].contains("app:b3 is no longer in the trash"));
}

#[tokio::test(start_paused = true)]
async fn deletes_that_trip_the_breaker_do_not_stop_confirmed_retention() {
    let mut world = World::with_breaker();
    world.apply("retention: [{repositories: other, tags: '*', last: 1}]").await;
    world.push_builds(0..10);
    world.operator.delete_repository("app").await.unwrap();
    assert!(world.has_tripped());

    (20..23).for_each(|n| world.push("other", n, &[], &[format!("b{n}")]));
    world.pass(30 * DAY).await;
    assert_eq!(world.tags("other"), ["b22"]);

    world.pass(30 * DAY).await;
    assert_eq!(world.operator.undo(1).await.unwrap().tags, 2, "the trash lasts as long as the pause");
    world.check();
}

#[tokio::test(start_paused = true)]
async fn a_report_protects_the_copies_of_a_mirror_within_its_scope() {
    let mut world = World::new();
    for (repository, image) in [("mirror/pause", 1), ("secret/pause", 1), ("library/nginx", 2), ("mirror/late", 3)] {
        world.push(repository, image, &[], &["v1"]);
    }
    let repositories = vec!["mirror/**".to_owned(), "library/**".to_owned()];
    let rule = Rule { repositories, who: vec![Who::Anyone], rights: vec![Right::Pull] };
    let scope = Policy::new(vec![rule]).listing(&Caller::Anonymous).unwrap().scope();
    let mut report = running::Report {
        images: vec![format!("k8s.io/pause@{}", digest(1)), "nginx:v1".to_owned(), "quay.io/nginx:v1".to_owned()],
        ..Default::default()
    };

    let accepted =
        RunningImages::of(&world.registry).report("prod", "robot:prod", scope.clone(), report.clone()).await.unwrap();
    assert_eq!(accepted.unmatched, ["quay.io/nginx:v1"]);
    world.apply(STRICTEST).await;
    world.pass(DAY).await;
    assert!(world.has("mirror/pause", 1) && world.has("library/nginx", 2));
    assert!(!world.has("secret/pause", 1) && !world.has("mirror/late", 3));

    report.images.push(format!("k8s.io/late@{}", digest(3)));
    RunningImages::of(&world.registry).report("prod", "robot:prod", scope, report).await.unwrap();
    assert!(world.has("mirror/late", 3));
}

#[tokio::test(start_paused = true)]
async fn a_rule_counts_tags_or_images_or_pulled_images() {
    for (keys, expected) in [
        ("last: 3", &["b4", "c0", "c4"][..]),
        ("lastimages: 3", &["b0", "b3", "b4", "c0", "c3", "c4"]),
        ("last: 1, lastpulled: 2", &["b1", "b3", "c0", "c1", "c3"]),
    ] {
        let mut world = World::new();
        world.apply(&format!("retention: [{{repositories: app, tags: '*', {keys}}}]")).await;
        (0..5).for_each(|n| world.push("app", n, &[], &[format!("b{n}"), format!("c{n}")]));
        world.push("app", 0, &[], &["c0"]);
        for image in [1, 2, 3, 1] {
            world.wait(DAY / 12);
            world.pull("app", image).await;
        }

        compare_single_fates(&world);
        world.pass(DAY).await;
        assert_eq!(world.tags("app"), expected, "{keys}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pull_that_was_too_soon_to_be_recorded_does_not_lose_its_place() {
    let mut world = World::new();
    world.apply("retention: [{repositories: app, tags: '*', lastpulled: 1, last: 1}]").await;
    world.push_builds(0..3);
    for image in [0, 1, 0] {
        world.wait(60_000);
        world.pull("app", image).await;
    }
    world.pass(DAY).await;
    assert_eq!(world.tags("app"), ["b0", "b1", "b2"]);

    world.pull("app", 0).await;
    world.pass(DAY).await;
    assert_eq!(world.tags("app"), ["b0", "b2"]);
}

#[tokio::test]
async fn counts_of_pulled_images_need_a_key_for_new_images() {
    let refusal = World::new().try_apply("retention: [{repositories: app, tags: '*', lastpulled: 1}]", None).await;
    assert!(refusal.unwrap_err().to_string().contains("before its first pull"));
}

#[tokio::test(start_paused = true)]
async fn a_platform_that_is_pulled_by_digest_keeps_its_untagged_index() {
    let mut world = World::new();
    let delays = Some(wire::GcDelays { untagged_ms: 2 * DAY, ..GC_DELAYS });
    world.apply_command(Command::ConfigureGc(wire::ConfigureGc { delays }));
    world.push("app", 10, &[11, 12], NO_TAGS);
    world.push("app", 20, &[21, 22], NO_TAGS);
    for _ in 0..6 {
        world.pull("app", 11).await;
        world.pass(DAY).await;
    }
    assert!(world.has("app", 10) && world.has("app", 12) && !world.has("app", 20));

    world.pass(3 * DAY).await;
    assert!(!world.has("app", 10));
    world.check();
}
