//! Immutable tags, rights for some tags, quotas, histories and pulls, as clients see them. `retention::worker` has retention.

use super::{
    accounts::{Stage, basic},
    *,
};
use crate::admin::testing::TestOperator;
use flotilla_metadata::{Outcome, state::invariants};
use flotilla_proto::admin::retention::Rollback;
use serde_json::{Value, json};
use std::time::Duration;

const OPEN: &str = "rules: [{repositories: '**', users: $all, rights: [push, delete]}]";

pub(super) async fn stage(keys: &str) -> Stage {
    let stage = Stage::new(&["ann", "release", "scanner"]).await;
    stage.apply(&format!("{OPEN}\n{keys}")).await;
    stage
}

/// The message of a refusal.
#[track_caller]
pub(super) fn denied(answer: Answer) -> String {
    let answer = answer.expect(403);
    assert_eq!(answer.code(), "DENIED");
    answer.json()["errors"][0]["message"].as_str().unwrap().to_owned()
}

impl Cluster {
    pub(super) async fn by(&self, user: &str, method: Method, path: &str, body: &str) -> Answer {
        let kind = if path.starts_with("/api/") { "application/json" } else { MANIFEST };
        self.send(method, path, &[("authorization", &basic(user, "secret")), ("content-type", kind)], body.to_owned())
            .await
    }

    pub(super) async fn remove(&self, path: &str) -> Answer {
        self.send(Method::DELETE, path, &[], "").await
    }

    pub(super) async fn image(&self, name: &str) -> Value {
        self.by("ann", Method::GET, &format!("/api/v1/images/{name}"), "").await.expect(200).json()
    }

    pub(super) fn operator(&self) -> TestOperator {
        TestOperator::new(self.registries[0].clone())
    }
}

#[tokio::test]
async fn no_way_changes_an_immutable_tag() {
    let stage = stage("immutable: [{repositories: 'pay/**', tags: '*', except: '*-rc*'}]").await;
    let cluster = &stage.cluster;
    let (first, same) = cluster.push_image("pay/api", "v1", b"first").await;
    let (second, other) = cluster.push_image("pay/api", "v2-rc1", b"second").await;
    let path = |reference: &str| format!("/v2/pay/api/manifests/{reference}");
    for (tag, body) in [("v1", &same), ("v2-rc1", &same), ("a-rc", &same)] {
        cluster.put(&path(tag), &[], body.clone()).await.expect(201);
    }
    let [list, other_list] = ["first", "second"].map(|name| {
        let media_type = "application/vnd.oci.image.index.v1+json";
        json!({"schemaVersion": 2, "mediaType": media_type, "manifests": [], "annotations": {"name": name}})
    });
    for list in [list, other_list] {
        let headers = [("content-type", "application/vnd.oci.image.index.v1+json")];
        cluster
            .send(Method::PUT, &path(&format!("sha256-{}", first.hex())), &headers, list.to_string())
            .await
            .expect(201);
    }
    for body in [&same, &other] {
        cluster.put(&path(&format!("sha256-{}.sig", first.hex())), &[], body.clone()).await.expect(201);
    }
    let mut said = vec![
        denied(cluster.put(&path("v1"), &[], other.clone()).await),
        denied(cluster.put(&path(&format!("{second}?tag=new&tag=v1")), &[], other).await),
        denied(cluster.remove(&path("v1")).await),
        denied(cluster.remove(&path(&first.to_string())).await),
    ];
    let body = json!({"references": ["v1", first.to_string()]}).to_string();
    let results = cluster.by("ann", Method::POST, "/api/v1/delete/pay/api", &body).await.expect(200).json();
    said.extend([0, 1].map(|at| results["results"][at]["error"]["message"].to_string()));
    let (repository, tag, from, to) = ("pay/api".to_owned(), "v1".to_owned(), first.to_string(), second.to_string());
    let operator = cluster.operator();
    let by_operator = [
        operator.delete("pay/api", "v1").await,
        operator.delete_repository("pay/api").await,
        operator.run(Rollback { repository, tag, from, to }).await,
    ];
    said.extend(by_operator.map(|refused| refused.unwrap_err().to_string()));
    assert!(said.iter().all(|text| text.contains("the tag pay/api:v1 is immutable")), "{said:#?}");
    let image = cluster.image("pay/api:v1").await;
    assert_eq!((&image["tags"], &image["kept"]["immutable"]), (&json!(["a-rc", "v1", "v2-rc1"]), &json!(true)));
    cluster.get(&path("new")).await.expect(404);
    cluster.remove(&path("new")).await.expect(404);

    // The commands of a proposer that has not seen the policy, or a tag.
    let outdated = Outcome::Forbidden(wire::Forbidden { reason: None });
    let unseen = wire::Guard { version: 1, tag_writes: Some(0), ..Default::default() };
    let repository = "pay/api".to_owned();
    for command in [
        Command::DeleteTag(wire::DeleteTag { repository: repository.clone(), tag: "v1".into(), ..Default::default() }),
        Command::DeleteRepository(wire::DeleteRepository {
            repository: repository.clone(),
            guard: Some(unseen.clone()),
        }),
    ] {
        assert_eq!(cluster.metadata.apply(command).unwrap(), outdated);
    }
    let delete = wire::DeleteManifest { repository, digest: first.to_bytes().into(), tags_max: 9, guard: Some(unseen) };
    assert!(matches!(cluster.metadata.apply(Command::DeleteManifest(delete)).unwrap(), Outcome::Forbidden(_)));
    stage.apply(OPEN).await;
    cluster.remove(&path("v1")).await.expect(202);
}

#[tokio::test]
async fn a_rule_can_give_rights_for_some_tags() {
    let stage = stage("").await;
    let cluster = &stage.cluster;
    let (digest, body) = cluster.push_image("pay/api", "latest", b"layer").await;
    stage
        .apply(
            "rules:
  - {repositories: 'pay/**', users: ann, rights: [push, delete], tags: '*', except: latest}
  - {repositories: 'pay/**', users: ann, rights: manage}
  - {repositories: 'pay/**', users: release, rights: push}",
        )
        .await;
    let path = |reference: &str| format!("/v2/pay/api/manifests/{reference}");
    cluster.by("ann", Method::PUT, &path("dev"), &body).await.expect(201);
    for (method, reference) in [
        (Method::PUT, "latest".to_owned()),
        (Method::PUT, format!("{digest}?tag=latest")),
        (Method::DELETE, "latest".to_owned()),
        (Method::DELETE, digest.to_string()),
    ] {
        assert!(
            denied(cluster.by("ann", method, &path(&reference), &body).await)
                .ends_with("do not cover the tag latest: use a permitted tag, or ask its owners")
        );
    }
    cluster.by("ann", Method::GET, &path("latest"), "").await.expect(200);
    cluster.by("ann", Method::DELETE, &path("dev"), "").await.expect(202);
    cluster.by("release", Method::PUT, &path("latest"), &body).await.expect(201);
    let robot =
        cluster.by("ann", Method::POST, "/api/v1/robots", r#"{"name": "mine", "allow": ["pay/**:push"]}"#).await;
    let robot = basic("mine", robot.expect(200).json()["secret"].as_str().unwrap());
    for (tag, status) in [("dev", 201), ("latest", 403)] {
        cluster
            .send(Method::PUT, &path(tag), &[("authorization", &robot), ("content-type", MANIFEST)], body.clone())
            .await
            .expect(status);
    }
}

#[tokio::test]
async fn a_quota_counts_what_images_reference() {
    let stage = stage("quotas: [{namespace: pay, bytes: 304B}, {namespace: pay/small, bytes: 50}]").await;
    let cluster = &stage.cluster;
    let used = async || cluster.operator().usage("pay".to_owned()).await.unwrap().total.bytes;
    let put = async |name: &str, layer: &[u8]| {
        let blobs = [(cluster.push_blob(name, b"{}").await, 2), (cluster.push_blob(name, layer).await, layer.len())];
        cluster.put(&format!("/v2/{name}/manifests/v1"), &[], manifest(&blobs, "")).await
    };
    cluster.push_image("payroll", "v1", &[0; 999]).await;
    assert!(
        denied(put("pay/small/a", &[0; 100]).await).contains("uses 0 of its 50 bytes (50 B), and the image adds 102")
    );
    let (child, body) = cluster.push_image("pay/api", "child", &[1; 100]).await;
    cluster.push_image("pay", "v1", &[1; 100]).await;
    assert!(denied(put("pay/api", &[2; 101]).await).contains("uses 204 of its 304 bytes"));
    put("pay/api", &[3; 100]).await.expect(201);
    assert_eq!(used().await, 304);
    let upload = cluster.send(Method::POST, "/v2/pay/new/blobs/uploads/", &[], "").await;
    assert!(denied(upload).starts_with("the quota of pay is used up"));
    let folder = cluster.by("ann", Method::GET, "/api/v1/repositories/pay", "").await.expect(200).json();
    assert_eq!(folder["namespace"], json!({"used": 304, "quota": 304}));

    // The delete of an index makes room at once, although its child stays for a day.
    let index = json!({"schemaVersion": 2, "mediaType": INDEX,
        "manifests": [{"mediaType": MANIFEST, "digest": child.to_string(), "size": body.len()}]});
    let (index, fields) = (index.to_string(), [("content-type", INDEX)]);
    let by_digest = format!("/v2/pay/api/manifests/{}", digest_of(index.as_bytes()));
    cluster.send(Method::PUT, &by_digest, &fields, index.clone()).await.expect(201);
    cluster.remove("/v2/pay/api/manifests/child").await.expect(202);
    cluster.remove(&by_digest).await.expect(202);
    assert_eq!(used().await, 204);
    put("pay/api", &[4; 100]).await.expect(201);
    denied(cluster.send(Method::PUT, &by_digest, &fields, index.clone()).await);
    let undelete = json!({"references": [digest_of(index.as_bytes()).to_string()]}).to_string();
    let results = cluster.by("ann", Method::POST, "/api/v1/undelete/pay/api", &undelete).await.json();
    assert_eq!(results["results"][0]["error"]["code"], "QUOTA_EXCEEDED");
    cluster.operator().delete_repository("pay").await.unwrap();
    cluster.send(Method::PUT, &by_digest, &fields, index).await.expect(201);
    assert_eq!(used().await, 302);
    assert_eq!(invariants::violations(&*cluster.metadata.snapshot()).unwrap(), [""; 0]);
}

#[tokio::test]
async fn a_tag_has_a_history_of_ten_moves() {
    let stage = stage("").await;
    let (cluster, mut pushed) = (&stage.cluster, Vec::new());
    for n in 0..13 {
        if n == 11 {
            cluster.remove("/v2/app/manifests/latest").await.expect(202);
        }
        cluster.push_image("app", "latest", &[n]).await;
        pushed.insert(0, cluster.push_image("app", "latest", &[n]).await.0.to_string());
    }
    let history = async || {
        let image = cluster.image("app:latest").await;
        let all = [&image].into_iter().chain(image["history"].as_array().unwrap());
        all.map(|target| target["digest"].as_str().unwrap().to_owned()).collect::<Vec<_>>()
    };
    assert_eq!(history().await, pushed[..11]);
    let back =
        Rollback { repository: "app".into(), tag: "latest".into(), from: pushed[0].clone(), to: pushed[1].clone() };
    cluster.operator().run(back.clone()).await.unwrap();
    assert_eq!(history().await[..3], [1, 0, 1].map(|at| pushed[at].clone()));
    assert!(cluster.operator().run(back).await.unwrap_err().to_string().contains("changed by somebody else"));
}

#[tokio::test]
async fn a_manifest_is_recorded_once_a_day_and_not_for_scanners() {
    let stage = stage("groups: {scanners: [scanner]}\nignorepulls: ['@scanners', 'robot:trivy']").await;
    let (cluster, robot) = (&stage.cluster, basic("trivy", &stage.robot("trivy", &["**:pull"]).await));
    let (digest, _) = cluster.push_image("app", "v1", b"layer").await;
    let (by_tag, by_digest) = ("/v2/app/manifests/v1", &format!("/v2/app/manifests/{digest}"));
    let record = async || cluster.registries[0].pulls().record(&cluster.registries[0], None).await.unwrap();
    cluster.by("scanner", Method::GET, by_tag, "").await.expect(200);
    cluster.send(Method::GET, by_tag, &[("authorization", &robot)], "").await.expect(200);
    assert_eq!((record().await, cluster.image("app:v1").await["pulled"].is_null()), (0, true));
    for (method, path) in [(Method::HEAD, by_tag), (Method::GET, by_digest)] {
        for recorded in [1, 0] {
            cluster.by("ann", method.clone(), path, "").await.expect(200);
            assert_eq!(record().await, recorded);
            cluster.metadata.advance(Duration::from_secs(12 * 3_600)).unwrap();
        }
    }
    assert!(cluster.image("app:v1").await["pulled"].is_string());
}

#[tokio::test]
async fn a_mistake_in_the_file_removes_nothing() {
    let stage = stage("").await;
    let management = stage.cluster.access.management().unwrap();
    let rule = |keys: &str| format!("retention: [{{repositories: '**', {keys}}}]");
    for (keys, problem) in [
        (rule("tags: '*'"), "it keeps nothing"),
        (rule("last: 3"), "`tags` is missing"),
        (rule("tags: '*', last: 0"), "`last` must be a number"),
        (rule("tags: '*', last: 3, pulled: "), "`pulled` is not a duration"),
        (rule("tags: '*', pushed: 14"), "`pushed` is not a duration"),
        (rule("tags: '*', last: 3, excpet: latest"), "unknown key `excpet`"),
        (rule("tags: '*', last: 3, except: '^v.*$'"), "not a valid tag pattern"),
        (rule("tags: '*', last: 3, except: [1.10]"), "is not a valid name"),
        ("immutable: {repositories: '**', tags: 'v*'}".to_owned(), "expected a list"),
        ("quotas: [{namespace: 'pay/**', bytes: 1GiB}]".to_owned(), "`namespace` is not a valid path"),
        ("retention: [{repositories: a, tags: v*, untagged: 7d}]".to_owned(), "it keeps nothing"),
        ("quotas: [{namespace: pay, bytes: 1Gb}]".to_owned(), "`bytes` must be a size"),
        ("quotas: [{namespace: pay, bytes: 1}, {namespace: pay, bytes: 2}]".to_owned(), "has two quotas"),
        ("ignorepulls: [$all]".to_owned(), "is not a valid name"),
        ("undo: 400d".to_owned(), "more than a year"),
    ] {
        let mistakes = management.plan(&format!("{OPEN}\n{keys}")).await.unwrap().mistakes;
        assert!(mistakes.len() == 1 && mistakes[0].problem.contains(problem), "{keys}: {mistakes:?}");
    }

    // JSON is written anew, and must mean the same.
    let set = json!({"repositories": ["**"], "tags": ["v*"], "except": ["*-rc"]});
    let document = json!({"rules": [{"repositories": "a", "users": "ann", "rights": "push", "tags": "a*", "except": "ab"}],
        "immutable": [set], "retention": [{"repositories": "a", "tags": "*", "last": 2, "pushed": "90m", "pulled": "2w"}],
        "quotas": [{"namespace": "123", "bytes": 1_536}], "undo": "36h", "ignorepulls": "robot:a"});
    stage.apply(&document.to_string()).await;
    let plan = management.plan(&management.policy().await.unwrap().text).await.unwrap();
    assert!(plan.mistakes.is_empty() && plan.changes.is_empty() && !plan.is_new, "{plan:?}");
}
