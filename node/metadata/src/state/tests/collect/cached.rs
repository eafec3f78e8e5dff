//! Manifests of the pull-through cache.

use super::*;

fn cache(scene: &Scene, d: u8, blobs: &[u8], tags: &[&str]) -> Outcome {
    let manifest = wire::PutManifest {
        repository: name(0),
        digest: stored(d),
        media_type: "m".to_owned(),
        body: Bytes::from(vec![b' '; usize::from(d)]),
        blobs: blobs.iter().map(|d| stored(*d)).collect(),
        tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
        new_repository_id: id(99),
        ..Default::default()
    };
    scene.run(Command::CacheManifest(wire::CacheManifest { manifest: Some(manifest) }))
}

/// Evicts the manifest that was not used for the longest time.
fn evict(scene: &Scene) {
    let until_mono = scene.view().mono().unwrap();
    let evicted = scene.run(Command::EvictManifests(wire::EvictManifests { until_mono, limit: 1 }));
    assert_eq!(evicted, Outcome::Done(wire::Done { count: 1 }));
}

/// Manifests, tags and blobs of the repository.
fn counts(scene: &Scene) -> [u64; 3] {
    let repository = scene.view().repository(&name(0).parse().unwrap()).unwrap().unwrap();
    [repository.manifests, repository.tags, repository.links]
}

#[test]
fn the_blobs_of_a_cached_manifest_can_arrive_later_or_never() {
    let mut scene = Scene::new();
    assert!(matches!(cache(&scene, 50, &[1, 2], &["v1"]), Outcome::ManifestPut(_)));
    scene.push(0, 1, 10);
    scene.wait(2 * G);
    assert_eq!(scene.collect().links, 0);
    assert_eq!(counts(&scene), [1, 1, 1]);
    evict(&scene);
    assert_eq!(counts(&scene), [0, 0, 0]);
}

#[test]
fn only_its_last_use_keeps_a_cached_manifest() {
    let mut scene = Scene::new();
    cache(&scene, 50, &[1], &["v1"]);
    scene.push(0, 1, 10);
    scene.wait(1_000);
    cache(&scene, 51, &[1], &["v2"]);
    scene.wait(1_000);
    let repository = scene.view().repository(&name(0).parse().unwrap()).unwrap().unwrap().id;
    let used = wire::LinkId { repository_id: repository.as_bytes().to_vec().into(), digest: stored(50) };
    scene.run(Command::UseManifests(wire::UseManifests { manifests: vec![used], ..Default::default() }));
    evict(&scene);
    assert!(scene.view().manifest(repository, &digest(50)).unwrap().is_some());
    assert_eq!(counts(&scene), [1, 1, 1]);
    evict(&scene);
    assert_eq!(counts(&scene), [0, 0, 0]);
}

#[test]
fn the_breaker_does_not_count_what_the_upstream_has() {
    let mut scene = Scene::new();
    cache(&scene, 50, &[1], &["v1"]);
    scene.push(0, 1, 10);
    evict(&scene);
    scene.wait(2 * D);
    scene.start_delete();
    let view = scene.view();
    assert_eq!((view.due_condemned(1).unwrap(), view.breaker().unwrap().0), (vec![], 0));
}

#[test]
fn a_blob_that_another_repository_has_outlives_the_cache() {
    let mut scene = Scene::new();
    scene.push(1, 1, 10);
    cache(&scene, 50, &[1], &["v1"]);
    scene.push(0, 1, 10);
    evict(&scene);
    assert_eq!(counts(&scene), [0, 0, 0]);
    assert!(scene.view().blob_anywhere(&digest(1)).unwrap().is_some());
}

#[test]
fn no_cached_manifest_gets_into_a_repository_with_pushed_ones() {
    let mut scene = Scene::new();
    scene.push(0, 1, 10);
    scene.put(50, &[1], &[], None, &["v1"]);
    assert!(matches!(cache(&scene, 51, &[1], &["v1"]), Outcome::Unsupported(_)));
    assert_eq!(counts(&scene), [1, 1, 1]);
}

#[test]
fn an_undelete_does_not_turn_cached_manifests_into_pushed_ones() {
    let scene = Scene::new();
    // After a change of the configuration, clients can delete them.
    cache(&scene, 50, &[1], &["v1"]);
    scene.untag("v1");
    let tag = wire::UndeleteTag { repository: name(0), tag: "v1".to_owned() };
    assert!(matches!(scene.run(Command::UndeleteTag(tag)), Outcome::Undeleted(_)));
    scene.delete(50);
    cache(&scene, 50, &[1], &[]);
    assert!(matches!(scene.undelete(50), Outcome::Undeleted(_)));
    assert_eq!(counts(&scene), [1, 1, 0]);
    evict(&scene);
    assert_eq!(counts(&scene), [0, 0, 0]);
}

#[test]
fn an_undeleted_manifest_is_a_pushed_one_also_beside_cached_ones() {
    let mut scene = Scene::new();
    scene.push(0, 1, 10);
    scene.put(50, &[1], &[], None, &["v1"]);
    scene.delete(50);
    cache(&scene, 51, &[1], &["v2"]);
    assert!(matches!(scene.undelete(50), Outcome::Undeleted(_)));
    evict(&scene);
    assert_eq!(counts(&scene), [1, 1, 1]);
}

#[test]
fn a_pushed_manifest_is_queued_when_the_cached_index_above_it_goes() {
    let mut scene = Scene::new();
    let index = wire::PutManifest {
        repository: name(0),
        digest: stored(60),
        children: vec![stored(50)],
        new_repository_id: id(99),
        ..Default::default()
    };
    scene.run(Command::CacheManifest(wire::CacheManifest { manifest: Some(index) }));
    scene.push(0, 1, 10);
    scene.put(50, &[1], &[], None, &[]);
    evict(&scene);
    scene.sweep_long(false);
    assert_eq!(counts(&scene)[0], 0);
}

#[test]
fn the_longest_pause_of_an_upstream_counts_until_it_is_ended() {
    let scene = Scene::new();
    let pause = |pause_ms| {
        let (upstream, repository, reference) = ("docker.io".to_owned(), "library/nginx".to_owned(), "v1".to_owned());
        scene.run(Command::PauseUpstream(wire::PauseUpstream { upstream, pause_ms, repository, reference }));
        scene.view().pause("docker.io").unwrap().map(|pause| pause.pause_ms)
    };
    assert_eq!([5_000, 60_000, 10_000, 0].map(pause), [Some(5_000), Some(60_000), Some(60_000), None]);
}

#[test]
fn a_pushed_index_cannot_rely_on_a_cached_manifest() {
    let mut scene = Scene::new();
    cache(&scene, 50, &[1], &[]);
    assert!(matches!(scene.put(60, &[], &[50], None, &["v1"]), Outcome::ManifestRejected(_)));
    scene.push(0, 1, 10);
    scene.put(50, &[1], &[], None, &[]);
    assert!(matches!(scene.put(60, &[], &[50], None, &["v1"]), Outcome::ManifestPut(_)));
}
