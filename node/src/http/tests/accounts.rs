//! Tests of robots, workloads and their logins that need control over time. `tests/it/access` has real clients and nodes.

mod foreign;
mod limits;
mod ownership;
mod teams;

use super::{
    access::{passwords, seed},
    identity::{self, AUDIENCE, GITHUB, GITLAB, Signer, github, gitlab, with},
    web::{OURS, sign_in},
    *,
};
use crate::auth::{
    Policy, Workloads,
    robots::Manager,
    token::own::{Issuer, Settings as TokenSettings},
};
use base64::{
    Engine as _,
    engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD},
};
use flotilla_base::config;
use flotilla_metadata::state::{change_cluster, hand_over, invariants};
use flotilla_proto::{
    admin::access::{CreateRobot, RotateRobot},
    metadata::FEATURE_LEVEL,
};
use serde_json::{Value, json};
use std::time::Duration;

const POLICY: &str = r#"
groups: {team-pay: [ann], release: [bob]}
rules:
  - {repositories: ["{team}/**"], users: ["@team-{team}"], rights: [pull, push, manage]}
  - {repositories: ["**"], users: ["@release"], rights: [delete]}
  - {repositories: ["{project}/**"], users: ["@ci:acme/{project}:refs/heads/main"], rights: [push, manage]}
  - {repositories: ["base/**"], users: [$authenticated], rights: [pull]}
"#;
const HOUR: Duration = Duration::from_secs(3_600);

/// A registry with users, tokens, and the sources `ci` (GitHub) and `lab` (GitLab).
pub(super) struct Stage {
    pub(super) cluster: Cluster,
    pub(super) signer: Signer,
}

pub(super) fn basic(user: &str, password: &str) -> String {
    format!("Basic {}", STANDARD.encode(format!("{user}:{password}")))
}

impl Stage {
    pub(super) async fn new(users: &[&str]) -> Self {
        Self::at_level(users, FEATURE_LEVEL).await
    }

    /// Below the minimum level, the stage is for writing the data of earlier releases.
    pub(super) async fn at_level(users: &[&str], level: u32) -> Self {
        let (signer, file) = (Signer::rsa("one"), tempfile::NamedTempFile::new().unwrap());
        std::fs::write(file.path(), json!({"keys": [signer.jwk()]}).to_string()).unwrap();
        let source = |fields| with(json!({"audience": AUDIENCE, "jwks": file.path()}), &fields);
        let sources = [
            source(json!({"name": "ci", "issuer": GITHUB, "claims": {"repository_owner_id": 1234},
                "groups": ["{repository|lower}:{ref}", "{nested.io/teams}"]})),
            source(json!({"name": "lab", "issuer": GITLAB, "claims": {"project_path": ["x/y", "acme/*"]},
                "groups": "{project_path}:{ref_path}"})),
        ];
        let text = json!({"storage": "filesystem", "auth": {"workloads": sources}}).to_string();
        let workloads = Workloads::open(&config::from_yaml(&text, []).unwrap().config.workloads).unwrap();
        let access = Access::new(Policy::authenticated(), Some(passwords(users)), None).with_workloads(workloads);
        let cluster = Cluster::accessed(1, access).await;
        cluster
            .metadata
            .corrupt(|tables| change_cluster(tables, |it| it.feature_level = it.feature_level.min(level)).unwrap());
        cluster.metadata.apply(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level })).unwrap();
        cluster
            .access
            .add_issuer(Arc::new(Issuer::new(cluster.metadata.clone(), TokenSettings::new("c", "flotilla"))), true);
        Self { cluster, signer }
    }

    async fn usual() -> Self {
        let stage = Self::new(&["ann", "bob", "ci-pay"]).await;
        stage.apply(POLICY).await;
        for name in ["pay/api", "base/os", "web/app"] {
            seed(&stage.cluster, name);
        }
        stage
    }

    pub(super) async fn apply(&self, text: &str) {
        let management = self.cluster.access.management().unwrap();
        management.apply(None, text, management.policy().await.unwrap().version, None).await.unwrap();
    }

    /// Returns the secret.
    pub(super) async fn robot(&self, name: &str, allow: &[&str]) -> String {
        let asked = CreateRobot {
            name: name.to_owned(),
            allow: allow.iter().map(|entry| (*entry).to_owned()).collect(),
            life: None,
        };
        self.cluster.access.robots().unwrap().create(&Manager::of_operator(), asked).await.unwrap().secret
    }

    pub(super) async fn get(&self, authorization: &str, path: &str) -> Answer {
        self.cluster.send(Method::GET, path, &[("authorization", authorization)], "").await
    }

    async fn pull(&self, authorization: &str, repository: &str) -> Answer {
        self.get(authorization, &format!("/v2/{repository}/tags/list")).await
    }

    /// The answer of the token service to `docker login`, with a scope.
    async fn login(&self, authorization: &str) -> Value {
        self.get(authorization, "/auth/token?offline_token=true&scope=repository:pay/api:pull,push")
            .await
            .expect(200)
            .json()
    }

    async fn refresh(&self, token: &Value) -> Answer {
        let form = format!(
            "grant_type=refresh_token&scope=repository%3Apay%2Fapi%3Apull&refresh_token={}",
            token.as_str().unwrap()
        );
        self.cluster.send(Method::POST, "/auth/token", &[], form).await
    }

    pub(super) async fn post(&self, authorization: &str, path: &str, body: Value) -> Answer {
        let fields = [("authorization", authorization), ("content-type", "application/json")];
        self.cluster.send(Method::POST, &format!("/api/v1/{path}"), &fields, body.to_string()).await
    }

    fn job(&self, claims: &Value) -> String {
        basic("any", &self.signer.sign(claims))
    }

    pub(super) fn is_consistent(&self) {
        assert_eq!(invariants::violations(&*self.cluster.metadata.snapshot()).unwrap(), [""; 0]);
    }
}

fn bearer(answer: &Value) -> String {
    format!("Bearer {}", answer["access_token"].as_str().unwrap())
}

fn message(answer: Answer) -> String {
    answer.expect(401).json()["errors"][0]["message"].as_str().unwrap().to_owned()
}

#[tokio::test]
async fn a_robot_has_its_list_and_nothing_of_the_user_with_its_name() {
    let stage = Stage::usual().await;
    let secret = stage.robot("ci-pay", &["pay/**:push"]).await;
    let (robot, user) = (basic("ci-pay", &secret), basic("ci-pay", "secret"));
    for (caller, repository, status) in
        [(&robot, "pay/api", 200), (&robot, "base/os", 401), (&user, "pay/api", 401), (&user, "base/os", 200)]
    {
        stage.pull(caller, repository).await.expect(status);
    }
    stage.pull(&basic("ann", &secret), "pay/api").await.expect(401);
    for caller in [&robot, &user] {
        assert_eq!(stage.login(caller).await.get("refresh_token"), None);
    }
    let (robots, operator) = (stage.cluster.access.robots().unwrap(), Manager::of_operator());
    assert_eq!(robots.list(&stage.cluster.access, &operator).await.unwrap().robots[0].last_used, None);
    for noted in [1, 0] {
        stage.pull(&robot, "pay/api").await.expect(200);
        assert_eq!(robots.record_uses().await.unwrap(), noted);
    }
    assert!(robots.list(&stage.cluster.access, &operator).await.unwrap().robots[0].last_used.is_some());

    // A robot of the same name gets nothing of the tokens of the one before.
    let token = bearer(&stage.login(&robot).await);
    stage.pull(&token, "pay/api").await.expect(200);
    robots.delete(&operator, "ci-pay").await.unwrap();
    stage.robot("ci-pay", &["**:push"]).await;
    for caller in [&robot, &token] {
        stage.pull(caller, "pay/api").await.expect(401);
    }
    stage.is_consistent();
}

#[tokio::test]
async fn secrets_end_with_their_life_and_after_the_overlap() {
    let stage = Stage::usual().await;
    let rotate = async |overlap: Option<&str>| {
        let asked = RotateRobot { name: "ci".to_owned(), overlap: overlap.map(str::to_owned), ..Default::default() };
        basic(
            "ci",
            &stage.cluster.access.robots().unwrap().rotate(&Manager::of_operator(), asked).await.unwrap().secret,
        )
    };
    let first = basic("ci", &stage.robot("ci", &["pay/*:pull"]).await);
    let second = rotate(None).await;
    for (hours, statuses) in [(23, [200, 200]), (1, [401, 200]), (89 * 24 - 1, [401, 200]), (1, [401, 401])] {
        stage.cluster.metadata.advance(HOUR * hours).unwrap();
        for (caller, status) in [&first, &second].into_iter().zip(statuses) {
            stage.pull(caller, "pay/api").await.expect(status);
        }
    }
    assert!(message(stage.pull(&second, "pay/api").await).contains("expired"));
    // An overlap brings no expired secret back, and without one its tokens end, too.
    let third = rotate(None).await;
    let token = bearer(&stage.login(&third).await);
    stage.pull(&second, "pay/api").await.expect(401);
    let fourth = rotate(Some("0")).await;
    for (caller, status) in [(&third, 401), (&token, 401), (&fourth, 200)] {
        stage.pull(caller, "pay/api").await.expect(status);
    }
}

#[tokio::test]
async fn managers_give_no_more_than_they_have_and_machines_nothing() {
    let stage = Stage::usual().await;
    let (ann, wanted) =
        (basic("ann", "secret"), |allow: &str| json!({"name": "mine", "allow": allow.split(' ').collect::<Vec<_>>()}));
    let other = stage.robot("other", &["pay/**:pull", "web/**:pull"]).await;
    stage.robot("cleaner", &["pay/**:delete"]).await;
    for (allow, status) in [
        ("pay/**:delete", 403),
        ("**:pull", 403),
        ("pay*/**:pull", 403),
        ("base/os:pull", 403),
        ("pay/**:pull web/app:pull", 403),
        ("pay/**:manage", 400),
        ("{team}/**:pull", 400),
        ("pay/**", 400),
    ] {
        stage.post(&ann, "robots", wanted(allow)).await.expect(status);
    }
    let token = stage.login(&ann).await;
    for caller in [basic("bob", "secret"), basic("other", &other), stage.job(&github("pay", "main")), bearer(&token)] {
        assert!(
            stage
                .post(&caller, "robots", wanted("pay/**:pull"))
                .await
                .expect(401)
                .field("www-authenticate")
                .starts_with("Basic")
        );
        stage.get(&caller, "/api/v1/robots").await.expect(401);
    }
    let created = stage.post(&ann, "robots", wanted("pay/eu/*:push pay/api:pull")).await.expect(200).json();
    stage.pull(&basic("mine", created["secret"].as_str().unwrap()), "pay/api").await.expect(200);
    stage.post(&ann, "robots", wanted("pay/api:pull")).await.expect(409);
    let list = stage.get(&ann, "/api/v1/robots").await.expect(200).json();
    let names: Vec<_> =
        list["robots"].as_array().unwrap().iter().map(|robot| (&robot["name"], &robot["created_by"])).collect();
    assert_eq!(json!(names), json!([["cleaner", null], ["mine", "ann"]]));
    stage.robot("site", &["pay/**:pull"]).await;
    // She sees the robots of operators, but cannot change them, even if she has all their rights.
    for (action, name, status) in [
        ("rotate", "other", 404),
        ("delete", "other", 404),
        ("rotate", "cleaner", 403),
        ("delete", "cleaner", 403),
        ("rotate", "site", 403),
        ("delete", "site", 403),
        ("rotate", "mine", 200),
    ] {
        stage.post(&ann, &format!("robots/{action}"), json!({ "name": name })).await.expect(status);
    }
}

#[tokio::test]
async fn the_page_shows_a_secret_once_and_asks_before_it_ends_one() {
    let stage = Stage::usual().await;
    let cookie = sign_in(&stage.cluster, "ann").await;
    let post = async |path: &str, form: &str, status: u16| {
        let answer = stage
            .cluster
            .send(Method::POST, &format!("/ui/-/{path}"), &[OURS, ("cookie", &cookie)], form.to_owned())
            .await;
        String::from_utf8_lossy(&answer.expect(status).body).into_owned()
    };
    let refused = post("robots", "name=%3Cb%3E&repositories=pay%2F**&right=pull", 400).await;
    for kept in [r#"value="&lt;b&gt;""#, r#"value="pay/**""#, r#"value="pull" checked"#] {
        assert!(refused.contains(kept), "{refused}");
    }
    let page =
        post("robots", "name=mine&repositories=pay%2Fapi&right=pull&right=push&pulls=pay%2Fx&life=1h", 200).await;
    let secret = &page[page.find("flotilla_robot_").unwrap()..][..79];
    let list = stage.cluster.send(Method::GET, "/ui/-/robots", &[("cookie", &cookie)], "").await.expect(200).body;
    let list = String::from_utf8_lossy(&list);
    assert!(list.contains("pay/api:pull,push") && !list.contains(secret), "{list}");
    stage
        .cluster
        .send(Method::POST, "/ui/-/robots/delete", &[("cookie", &cookie)], "name=mine&sure=yes")
        .await
        .expect(403);
    for action in ["robots/rotate", "robots/delete"] {
        assert!(!post(action, "name=mine", 200).await.contains("flotilla_robot_"));
        stage.pull(&basic("mine", secret), "pay/api").await.expect(200);
    }
    post("robots/delete", "name=mine&sure=yes", 303).await;
    stage.pull(&basic("mine", secret), "pay/api").await.expect(401);
    let bob = sign_in(&stage.cluster, "bob").await;
    stage.cluster.send(Method::GET, "/ui/-/robots", &[("cookie", &bob)], "").await.expect(403);
}

#[tokio::test]
async fn a_job_reaches_only_its_project_and_is_no_person() {
    let stage = Stage::usual().await;
    for (claims, statuses) in [
        (github("pay", "main"), [200, 401, 401]),
        (github("Pay", "main"), [200, 401, 401]),
        (with(github("pay", "main"), &json!({"aud": ["other", AUDIENCE]})), [200, 401, 401]),
        (
            with(github("pay", "x"), &json!({"nested.io": {"teams": ["a", "acme/web:refs/heads/main"]}})),
            [401, 200, 401],
        ),
        (github("pay", "main2"), [401; 3]),
        (github("pay/api", "main"), [401; 3]),
        (github("..", "main"), [401; 3]),
        (github("", "main"), [401; 3]),
        (github("*", "main"), [401; 3]),
        (with(github("pay:refs", "main"), &json!({"ref": "heads/main"})), [401; 3]),
        (with(github("x", "x"), &json!({"sub": "ann", "nested.io": {"teams": "team-pay"}})), [401; 3]),
        // The same group from another source.
        (gitlab("pay", "main"), [401; 3]),
    ] {
        stage.get(&stage.job(&claims), "/auth/token").await.expect(200);
        for (repository, status) in ["pay/api", "web/app", "base/os"].into_iter().zip(statuses) {
            assert_eq!(stage.pull(&stage.job(&claims), repository).await.status, status, "{repository}: {claims}");
        }
    }
}

#[tokio::test]
async fn a_rule_can_name_all_branches_and_groups_within_groups() {
    let stage = Stage::usual().await;
    stage
        .apply(
            r#"
groups: {inner: ["@ci:acme/web:refs/heads/main", "@team-web"], team-web: ["@inner"]}
rules:
  - {repositories: ["{project}/**"], users: ["@ci:acme/{project}:refs/heads/**"], rights: [pull]}
  - {repositories: ["base/**"], users: ["@team-web"], rights: [pull]}"#,
        )
        .await;
    for (claims, statuses) in [
        (github("pay", "feature/x"), [200, 401]),
        (github("pay", "PAY-12"), [200, 401]),
        (github("pay", ""), [401, 401]),
        (with(github("pay", "x"), &json!({"ref": "refs/tags/x"})), [401, 401]),
        (github("web", "main"), [401, 200]),
    ] {
        for (repository, status) in ["pay/api", "base/os"].into_iter().zip(statuses) {
            assert_eq!(stage.pull(&stage.job(&claims), repository).await.status, status, "{repository}: {claims}");
        }
    }
}

#[tokio::test]
async fn a_token_needs_no_key_id_if_there_is_one_key() {
    let stage = Stage::usual().await;
    let token = stage.signer.sign_without_id(&github("pay", "main"));
    stage.pull(&basic("any", &token), "pay/api").await.expect(200);
}

#[tokio::test]
async fn wrong_tokens_are_refused_like_a_wrong_password() {
    let stage = Stage::usual().await;
    let (good, signer, stranger) = (github("pay", "main"), &stage.signer, Signer::fresh("one"));
    let unsigned = |header: Value| [&header, &good].map(|part| URL_SAFE_NO_PAD.encode(part.to_string())).join(".");
    let hmac = unsigned(json!({"alg": "HS256", "kid": "one"}));
    let public = jsonwebtoken::EncodingKey::from_secret(signer.jwk().to_string().as_bytes());
    let mut tokens = vec![
        unsigned(json!({"alg": "none", "kid": "one"})) + ".",
        format!(
            "{hmac}.{}",
            jsonwebtoken::crypto::sign(hmac.as_bytes(), &public, jsonwebtoken::Algorithm::HS256).unwrap()
        ),
        stranger.sign(&good),
        stranger.sign_with(&json!({"jwk": stranger.jwk(), "kid": "two"}), &good),
        signer.sign(&with(gitlab("pay", "main"), &json!({"project_path": "acme2/pay"}))),
    ];
    let headers =
        [json!({"jwk": signer.jwk()}), json!({"jku": GITHUB}), json!({"crit": ["b64"]}), json!({"kid": null})];
    tokens.extend(headers.iter().map(|fields| signer.sign_with(fields, &good)));
    let claims = [
        json!({"iss": "https://token.actions.githubusercontent.com/"}),
        json!({"iss": GITLAB}),
        json!({"aud": "other"}),
        json!({"aud": null}),
        json!({"repository_owner_id": "12345"}),
        json!({"repository_owner_id": null}),
        json!({"exp": identity::now() - 1}),
        json!({"exp": null}),
        json!({"nbf": identity::now() + 600}),
        json!({"sub": ""}),
    ];
    tokens.extend(claims.iter().map(|fields| signer.sign(&with(good.clone(), fields))));
    tokens.push(format!("flotilla_robot_{}", "0".repeat(64)));
    for path in ["/auth/token?offline_token=true", "/v2/pay/api/tags/list", "/v2/pay/none/tags/list"] {
        let usual = stage.get(&basic("any", &stranger.sign(&good)), path).await;
        for password in tokens.iter().map(String::as_str) {
            let answer = stage.get(&basic("any", password), path).await;
            assert_eq!(
                (answer.field("www-authenticate"), &answer.body),
                (usual.field("www-authenticate"), &usual.body)
            );
            assert_eq!(message(answer), "the username or password is incorrect", "{password}");
        }
    }
    assert_eq!(stage.cluster.access.logins().unwrap().list("").await.unwrap().count, 0);
}

#[tokio::test]
async fn a_login_lasts_six_hours_and_says_why_it_has_ended() {
    let stage = Stage::usual().await;
    let logins = stage.cluster.access.logins().unwrap();
    let mut begun = Vec::new();
    for branch in ["main", "main", "other"] {
        begun.push(stage.login(&stage.job(&github("pay", branch))).await);
    }
    let [kept, ended, other] = [0, 1, 2].map(|n| &begun[n]["refresh_token"]);
    let forged = json!(format!("{}x", &kept.as_str().unwrap()[..kept.as_str().unwrap().len() - 1]));
    for wrong in [forged, json!("flotilla_login_ä_ä"), json!("")] {
        stage.refresh(&wrong).await.expect(401);
    }
    logins.end(ended.as_str().unwrap().split('_').nth(2).unwrap()).await.unwrap();
    assert_eq!(logins.end("ci:repo:acme/pay:ref:refs/heads/other").await.unwrap().count, 1);
    for answer in [
        stage.refresh(ended).await,
        stage.pull(&basic("any", other.as_str().unwrap()), "pay/api").await,
        stage.pull(&bearer(&begun[1]), "pay/api").await,
    ] {
        assert_eq!(message(answer), "an operator has revoked this login");
    }
    stage.cluster.metadata.advance(HOUR * 6 - Duration::from_secs(1)).unwrap();
    let refreshed = stage.refresh(kept).await.expect(200).json();
    stage.pull(&bearer(&refreshed), "pay/api").await.expect(200);
    let as_password = stage.login(&basic("any", kept.as_str().unwrap())).await;
    stage.pull(&bearer(&as_password), "pay/api").await.expect(200);
    assert_eq!(as_password.get("refresh_token"), None);
    assert_eq!((refreshed.get("refresh_token"), logins.list("acme/pay").await.unwrap().count), (None, 1));
    stage.is_consistent();
    stage.cluster.metadata.advance(Duration::from_secs(1)).unwrap();
    assert!(message(stage.refresh(kept).await).contains("this login has expired: log in again"));
    assert!(stage.cluster.metadata.view().unwrap().logins().unwrap().is_empty());

    let before = stage.login(&stage.job(&github("pay", "main"))).await;
    stage.cluster.metadata.corrupt(|tables| hand_over(tables, 1, wire::Store::default()).unwrap());
    assert!(message(stage.refresh(&before["refresh_token"]).await).contains("a restore of the registry has revoked"));
    let after = stage.login(&stage.job(&github("pay", "main"))).await;
    stage.refresh(&after["refresh_token"]).await.expect(200);
    stage.is_consistent();
}
