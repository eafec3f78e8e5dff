//! Rates, and the index by digest. `tests/it/crowds.rs` has real crowds.

use super::{
    accounts::{Stage, basic},
    retention::stage,
    *,
};
use std::time::Duration;

#[tokio::test]
async fn the_first_rate_that_names_a_caller_counts() {
    let stage = stage(
        "groups: {ops: [ann]}
rates:
  - {users: [release], requests: unlimited}
  - {users: ['@ops', 'robot:ci'], requests: 2/h}
  - {users: $anonymous, requests: 3/m}
  - {users: $all, requests: 4/s}",
    )
    .await;
    let access = &stage.cluster.access;
    let robot = basic("ci", &stage.robot("ci", &["**:pull"]).await);
    let [release, ann, other] = ["release", "ann", "scanner"].map(|name| basic(name, "secret"));
    for (credentials, requests) in [
        (Some(&release), None),
        (Some(&ann), Some(2)),
        (Some(&robot), Some(2)),
        (None, Some(3)),
        (Some(&other), Some(4)),
    ] {
        let caller = access.caller(credentials.map(String::as_str), None).await.unwrap();
        assert_eq!(access.policy().rate(&caller).map(|rate| rate.requests), requests);
    }
    for credentials in [&ann, &ann, &robot] {
        stage.get(credentials, "/v2/_catalog").await.expect(200);
    }
    let refused = stage.get(&ann, "/api/v1/repositories").await.expect(429);
    assert_eq!((refused.code().as_str(), refused.field("retry-after")), ("TOOMANYREQUESTS", "1800"));

    for (rates, problem) in [
        ("{users: ann, requests: 100}", "not a rate"),
        ("{users: ann, requests: 0/s}", "not a rate"),
        ("{users: $anon, requests: 1/s}", "not a valid name"),
        ("{users: $all, requests: 1/s}, {users: ann, requests: 2/s}", "none after"),
    ] {
        let plan = access.management().unwrap().plan(&format!("rules: []\nrates: [{rates}]")).await.unwrap();
        assert!(plan.mistakes[0].problem.contains(problem), "{rates}");
    }
}

#[tokio::test]
async fn the_index_by_digest_is_filled_beside_changes_after_an_upgrade() {
    let stage = Stage::at_level(&["ann"], 4).await;
    stage.apply("rules: [{repositories: ['*', '*/**'], users: $all, rights: [push, delete]}]").await;
    let cluster = &stage.cluster;
    let (image, _) = cluster.push_image("a", "v1", b"layer").await;
    cluster.push_image("b", "v1", b"layer").await;
    for number in 0..2_500_u128 {
        let digest = digest_of(b"layer").to_bytes().into();
        let new_repository_id = number.to_be_bytes().to_vec().into();
        cluster
            .metadata
            .apply(Command::MountBlob(wire::MountBlob {
                from: None,
                to: format!("r{number}"),
                digest,
                new_repository_id,
            }))
            .unwrap();
    }
    cluster
        .metadata
        .apply(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level: flotilla_proto::metadata::MINIMUM_LEVEL }))
        .unwrap();
    cluster.remove(&format!("/v2/b/manifests/{image}")).await.expect(202);
    cluster.push_image("c", "v1", b"layer").await;
    for examined in [2_503, 3] {
        let view = cluster.metadata.view().unwrap();
        assert_eq!(view.candidates_for([(image, image)]).unwrap().len(), examined);
        assert_eq!(
            Vec::from_iter(view.why(None, &image).unwrap().places.into_iter().map(|place| place.repository)),
            ["a", "b", "c"]
        );
        stage.is_consistent();
        cluster.metadata.advance(Duration::from_secs(1)).unwrap();
    }
}
