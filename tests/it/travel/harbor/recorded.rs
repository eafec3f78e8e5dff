//! The mock against the responses of a real Harbor, and the migration of that Harbor.

use super::*;
use crate::access::basic;
use flotilla_tests::harbor::recording::{self, ROBOT_SECRET, USER_PASSWORD};
use std::collections::BTreeSet;

/// Recorded routes that no code of ours requests, and that the mock therefore lacks.
const UNUSED_ROUTES: [&str; 3] = ["/users/current", "/statistics", "/summary"];
/// Fields that depend on the moment, the address or the caller, or that the mock derives from other data.
const VARYING_FIELDS: [&str; 12] = [
    "current_time",
    "external_url",
    "registry_url",
    "banner_message",
    "project_creation_restriction",
    "current_user_role_id",
    "current_user_role_ids",
    "creation_time",
    "update_time",
    "pull_count",
    "message",
    "speed",
];
const TRANSLATE: &str = "flotillactl migrate harbor harbor.example.com --secrets robots.csv --users users.csv";
const APPLY: &str = "flotillactl migrate harbor harbor.example.com --apply --yes";
const VERIFY: &str = "flotillactl migrate harbor harbor.example.com --verify";
/// The admin of all projects.
const ANN: (&str, &str) = ("ann", USER_PASSWORD);

impl Source {
    pub(super) async fn recorded() -> Self {
        let store = Debian::start("").await.unwrap();
        let state = State::recorded(&store.listen).await.unwrap();
        Self { harbor: Harbor::start(state.clone(), &store.listen).await.unwrap(), store, state }
    }

    async fn shell_with_exports(&self, node: &Node) -> Place {
        let place = self.shell(node).await;
        for file in ["robots.csv", "users.csv"] {
            fs::copy(recording::path(file), place.path(file)).unwrap();
        }
        place
    }
}

fn comparable(mut body: Value) -> Value {
    match &mut body {
        Value::Array(items) => items.iter_mut().for_each(|item| *item = comparable(item.take())),
        Value::Object(fields) => {
            // Harbor's own side of a replication rule has the id 0.
            fields.retain(|name, value| name != "id" || *value != 0);
            fields.retain(|name, _| !VARYING_FIELDS.contains(&name.as_str()));
            fields.values_mut().for_each(|field| *field = comparable(field.take()));
        }
        _ => {}
    }
    body
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn the_mock_answers_like_the_recorded_harbor() {
    let source = Source::recorded().await;
    let mock = Client::new([&source.harbor.address]);
    let compare = async |login: &str, responses: &Value| {
        let authorization = basic(login, READER_SECRET);
        let headers = Vec::from_iter((!login.is_empty()).then_some(("authorization", authorization.as_str())));
        let mut compared = 0;
        for (path, recorded) in responses.as_object().unwrap() {
            if UNUSED_ROUTES.iter().any(|route| path.contains(route)) {
                continue;
            }

            let answer = mock.send_body(Method::GET, path, &headers, empty()).await.unwrap();
            assert_eq!(recorded["status"], answer.status.as_u16(), "{login} {path}");
            for (name, value) in recorded["headers"].as_object().unwrap() {
                let expected = value.as_str().unwrap().replace("127.0.0.1:18080", &source.harbor.address);
                assert_eq!(answer.header(name), expected, "{login} {path}");
            }
            let body = serde_json::from_slice(&answer.body).unwrap();
            assert_eq!(comparable(body), comparable(recorded["body"].clone()), "{login} {path}");
            compared += 1;
        }
        compared
    };

    let mut compared = 0;
    for (login, responses) in recording::read("answers.json").as_object().unwrap() {
        compared += compare(login, responses).await;
    }
    source.harbor.edit(State::use_recorded_ldap);
    compared += compare(READER, &recording::read("ldap.json")).await;
    assert!(compared > 80, "{compared}");
}

async fn status_of(node: &Node, login: (&str, &str), path: &str) -> u16 {
    let authorization = basic(login.0, login.1);
    let headers = [("authorization", authorization.as_str()), ACCEPT];
    node.client().send_body(Method::HEAD, path, &headers, empty()).await.unwrap().status.as_u16()
}

/// Pushes a new image. Returns the status of its manifest, and its digest.
async fn push_as(node: &Node, login: (&str, &str), repository: &str, tag: &str, label: &str) -> (u16, String) {
    let authorization = basic(login.0, login.1);
    let headers = [("authorization", authorization.as_str()), ("content-type", flotilla_tests::http::OCI_MANIFEST)];
    let config = json!({"label": label}).to_string();
    let digest = digest_of(config.as_bytes());
    let upload = format!("/v2/{repository}/blobs/uploads/?digest={digest}");
    let client = node.client();
    client
        .send_body(Method::POST, &upload, &headers[..1], full(config.clone().into()))
        .await
        .unwrap()
        .expect(201)
        .unwrap();

    let body = manifest(&digest, config.len() as u64, &[]);
    let path = format!("/v2/{repository}/manifests/{tag}");
    let answer = client.send_body(Method::PUT, &path, &headers, full(body.clone().into())).await.unwrap();
    (answer.status.as_u16(), digest_of(body.as_bytes()))
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn the_teams_of_the_recorded_harbor_can_work_after_the_move() {
    let source = Source::recorded().await;
    let receiver = Mock::start(|_| async { reply(200, &[], "") }).await.unwrap();
    source.harbor.edit(|state| {
        state.registries[0]["url"] = source.store.url().into();
        for webhook in &mut state.project_mut("pay").unwrap().webhooks {
            webhook["targets"][0]["address"] = receiver.url.as_str().into();
        }
    });
    let mut cluster = Cluster::builder().nodes(1).sections(crate::access::users::ENABLED).start().await.unwrap();
    let place = &source.shell_with_exports(&cluster.nodes[0]).await;

    place.sh(TRANSLATE).await.unwrap();
    let report = fs::read_to_string(place.path("harbor-migration/report.txt")).unwrap();
    let losses = report.split("\n\n").take_while(|paragraph| paragraph.starts_with("Will stop working"));
    assert_has(&String::from_iter(losses), &["to-second-site", "approved", "robot$migration (artifact, catalog"]);
    assert_eq!(fs::metadata(place.path("harbor-migration/users.yml")).unwrap().permissions().mode() & 0o777, 0o600);

    // Another frank has an account here already, and the operator must learn that he gets the permissions of Harbor's frank.
    let namesake = "frank:$2y$04$KCS4BpyY8w6OuOPuy6q5x.DJfaWj3Op/cYYkDFtr1Up4xpK2QjFqG\n";
    fs::write(place.path("htpasswd"), namesake).unwrap();
    place.sh("flotillactl user import htpasswd").await.unwrap();
    assert_has(&place.sh(APPLY).await.unwrap(), &["warning: frank already has a password of this registry", "+ dora"]);

    add_configuration(&mut cluster, place).await;
    let node = &cluster.nodes[0];
    compared(node).await;
    assert_has(&place.sh(VERIFY).await.unwrap(), &[": 0 differences"]);

    let image = "/v2/pay/api/manifests/v1.0.0";
    assert_eq!(status_of(node, ("dora", USER_PASSWORD), image).await, 200);
    assert_eq!(status_of(node, ("dora", ROBOT_SECRET), image).await, 401);
    assert_eq!(status_of(node, ("robot$pay+deploy", ROBOT_SECRET), image).await, 200);

    changes_at_harbor_are_followed(&source, node, place).await;
    the_plan_equals_the_dry_run(place).await;

    assert_eq!(push_as(node, ANN, "shop/service-0", "v2", "within the quota").await.0, 201);
    for (repository, second_push) in [("ml/app/cache", 201), ("ml/app", 403)] {
        assert_eq!(push_as(node, ANN, repository, "next", "first").await.0, 201);
        assert_eq!(push_as(node, ANN, repository, "next", "second").await.0, second_push, "{repository}");
    }
    webhooks_equal_the_recording(node, &receiver).await;

    assert_has(&refusal(place, VERIFY).await, &["ml/app:next exists only here", "ml/app/cache@sha256:"]);
}

async fn changes_at_harbor_are_followed(source: &Source, node: &Node, place: &Place) {
    // bob is deleted, carol gets a new password, and the members of `pay` cannot be read for a while.
    source.harbor.edit(|state| {
        state.users.retain(|user| user["username"] != "bob");
        state.project_mut("pay").unwrap().members.retain(|member| member["entity_name"] != "bob");
        state.project_mut("shop").unwrap().project["metadata"]["retention_id"] = "99".into();
        state.forbidden.push("/projects/3/members".to_owned());
    });
    let users = fs::read_to_string(place.path("users.csv")).unwrap();
    let carol = users.lines().find(|line| line.starts_with("5,carol")).unwrap();
    fs::write(place.path("users.csv"), users.replace(carol, "5,carol,83d3d6f3e7cacb040423adf7ced63d21,salt,sha256"))
        .unwrap();

    let partial = refusal(place, TRANSLATE).await;
    assert_has(
        &partial,
        &["projects that cannot be read", "pay (", "retention policies that cannot be read", "shop ("],
    );
    assert_has(&refusal(place, APPLY).await, &["all is applied except pay"]);
    assert_has(&refusal(place, VERIFY).await, &["the project pay cannot be compared"]);
    for (login, status) in [
        (("bob", USER_PASSWORD), 401),
        (("carol", USER_PASSWORD), 401),
        (("carol", "content"), 200),
        (("robot$pay+deploy", ROBOT_SECRET), 200),
    ] {
        assert_eq!(status_of(node, login, "/v2/").await, status, "{login:?}");
    }

    source.harbor.edit(|state| state.forbidden.clear());
    place.sh(&format!("{TRANSLATE}; {APPLY}; {VERIFY}")).await.unwrap();
}

async fn the_plan_equals_the_dry_run(place: &Place) {
    let plan = refusal(place, "flotillactl migrate harbor harbor.example.com --apply --finish </dev/null").await;
    let removals = plan.lines().filter(|line| line.starts_with("remove ") || line.starts_with("later "));
    let ours: BTreeSet<&str> =
        removals.filter_map(|line| line.split_whitespace().nth(1)).filter(|name| !name.contains('@')).collect();

    let dry_run = recording::read("retention-dry-run.json");
    let deleted = dry_run.as_object().unwrap().iter().filter(|(_, verdict)| *verdict == "DEL");
    assert_eq!(ours, deleted.map(|(tag, _)| tag.as_str()).collect(), "{plan}");

    let confirmation = plan.rsplit_once("confirm it with ").map_or("", |(_, option)| option.trim());
    place.sh(&format!("{APPLY} --finish {confirmation}")).await.unwrap();
}

/// The same JSON with the type of each value in its place.
fn shape(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(shape).collect(),
        Value::Object(fields) => fields.iter().map(|(name, field)| (name.clone(), shape(field))).collect(),
        Value::Number(number) => json!(if number.is_i64() { "integer" } else { "number" }),
        Value::String(_) => json!("string"),
        other => other.clone(),
    }
}

async fn webhooks_equal_the_recording(node: &Node, receiver: &Mock) {
    let robot = "robot$pay+ci";
    let (_, digest) = push_as(node, (robot, ROBOT_SECRET), "pay/api", "next", "for the webhooks").await;
    node.ask(&["delete", &format!("pay/api@{digest}")]).await;

    let requests = std::cell::RefCell::new(Vec::new());
    wait_for("a push and a deletion in both formats", LIMIT, || async {
        requests.borrow_mut().extend(receiver.seen());
        (requests.borrow().len() >= 4).then_some(())
    })
    .await;

    let mut recorded = recording::read("webhooks.json");
    for request in requests.take() {
        let body: Value = serde_json::from_slice(request.body()).unwrap();
        let expected = recorded[body["type"].as_str().unwrap()].take();
        assert_eq!(expected["content-type"], header(&request, "content-type"), "{body}");
        assert_eq!(shape(&body), shape(&expected["body"]));
        let is_push = body["type"] == "PUSH_ARTIFACT" || body["type"] == "harbor.artifact.pushed";
        assert_eq!(body["operator"] == robot, is_push, "{body}");

        // Argo CD Image Updater and Kargo read `tag`, and Keel reads the tag in `resource_url`. All three take the host from there.
        let data = body.get("event_data").unwrap_or(&body["data"]);
        let url = format!("{}/pay/api:next", node.http);
        assert_eq!(data["resources"], json!([{"digest": digest, "tag": "next", "resource_url": url}]));
        let names = json!({"name": "api", "namespace": "pay", "repo_full_name": "pay/api", "repo_type": "private"});
        assert_eq!(data["repository"], with(names, &json!({"date_created": data["repository"]["date_created"]})));
    }
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn each_apply_warns_only_of_what_is_true_and_writes_only_what_has_changed() {
    let source = Source::recorded().await;
    source.harbor.edit(|state| {
        state.project_mut("shop").unwrap().project["metadata"]["prevent_vul"] = "true".into();

        // One robot may only push. Another one may pull in one project, and only push in a second one.
        let may = |action: &str, project: &str| {
            json!({"kind": "project", "namespace": project, "access": [{"action": action, "resource": "repository"}]})
        };
        for robot in &mut state.robots {
            let only_pushes = robot["name"] == "robot$cluster";
            robot["permissions"] =
                if only_pushes { json!([may("push", "ci")]) } else { json!([may("pull", "pay"), may("push", "ml")]) };
        }
    });
    let cluster = Cluster::builder().nodes(1).sections(crate::access::users::ENABLED).start().await.unwrap();
    let node = &cluster.nodes[0];
    let place = &source.shell_with_exports(node).await;

    let left_out = ["Will stop working: robots that may push", "robot$cluster (in ci)", "robot$migration (in ml)"];
    assert_has(&place.sh(TRANSLATE).await.unwrap(), &left_out);

    // The operator adds a member, and misspells her name.
    let document = place.path("harbor-migration/namespaces/pay.yml");
    let mut edited: Value = serde_yaml_ng::from_str(&fs::read_to_string(&document).unwrap()).unwrap();
    edited["rules"][0]["users"].as_array_mut().unwrap().push("karol".into());
    fs::write(&document, edited.to_string()).unwrap();

    let first = place.sh(APPLY).await.unwrap();
    let unknown = Vec::from_iter(first.lines().filter(|line| line.contains("matches no one")));
    assert_eq!(unknown, ["warning: `karol` matches no one: the registry has no such user"]);
    assert_has(&first, &["+ frank", "+ bob", "and 3 robots"]);

    // Harbor answers 412 to the copy until this setting is off.
    source.harbor.edit(|state| state.project_mut("shop").unwrap().project["metadata"]["prevent_vul"] = "false".into());
    let second = place.sh(&format!("{TRANSLATE}; {APPLY}")).await.unwrap();
    assert_has(&second, &["trust rules that Harbor does not have now are kept", "and 0 robots"]);
    assert!(!second.contains("has got its secret here"), "{second}");
    assert_has(&node.ask(&["namespace", "get", "shop"]).await, &["severity"]);

    // No image was copied, so there are differences, but none about a robot.
    let verified = refusal(place, VERIFY).await;
    let (warnings, differences): (Vec<&str>, Vec<&str>) =
        verified.lines().partition(|line| line.starts_with("warning"));
    assert_has(&warnings.join("\n"), &left_out);
    assert!(differences.iter().all(|line| !line.contains("robot")), "{verified}");

    let robots = fs::read_to_string(place.path("robots.csv")).unwrap();
    let with_new_secret = robots.lines().map(|line| match line.starts_with("1,pay+ci,") {
        true => "1,pay+ci,83d3d6f3e7cacb040423adf7ced63d21,salt",
        false => line,
    });
    fs::write(place.path("robots.csv"), Vec::from_iter(with_new_secret).join("\n")).unwrap();
    node.ask(&["robot", "rotate", "robot$pay+deploy"]).await;
    let third = place.sh(&format!("{TRANSLATE}; {APPLY}")).await.unwrap();
    assert_has(&third, &["~ robot$pay+ci", "robot$pay+deploy has got its secret here", "and 1 robot;"]);
    assert_eq!(status_of(node, ("robot$pay+ci", "content"), "/v2/").await, 200);
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn nested_ldap_groups_get_no_rights_unnoticed() {
    let source = Source::recorded().await;
    source.harbor.edit(State::use_recorded_ldap);
    let directory = format!(
        "auth: {{ldap: {{urls: ['ldaps://127.0.0.1:{}'], userbase: 'dc=example,dc=com', userfilter: '(uid={{user}})'}}}}\n",
        ports::free()
    );
    let cluster = Cluster::builder().nodes(1).sections(&directory).start().await.unwrap();
    let node = &cluster.nodes[0];
    let place = &source.shell_with_exports(node).await;

    // With LDAP, the rows of `harbor_user` have the hash of a well-known password.
    place.sh(TRANSLATE).await.unwrap();
    assert!(!fs::read_to_string(place.path("harbor-migration/users.yml")).unwrap().contains("pbkdf2"));
    assert_has(&fs::read_to_string(place.path("harbor-migration/config.yml")).unwrap(), &["nested: false"]);

    assert_has(&refusal(place, APPLY).await, &["nothing was changed", "auth.ldap.nested"]);
    assert_has(&node.ask(&["policy", "get"]).await, &["version: 0"]);
    assert_has(&refusal(place, VERIFY).await, &["auth.ldap.nested"]);
    assert_has(&place.sh(&format!("{APPLY} --nested-groups")).await.unwrap(), &["@ldap:registry-admins"]);
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn the_robot_of_the_guide_may_translate_and_a_guest_may_not() {
    let source = Source::recorded().await;
    let cluster = alone().await;
    let place = &source.shell_with_exports(&cluster.nodes[0]).await;
    fs::write(place.path("password"), READER_SECRET).unwrap();
    let translate_as = |login: &str| format!("{TRANSLATE} --username '{login}' --password-file password");

    assert_has(&refusal(place, &translate_as("dora")).await, &["dora lacks a permission"]);
    let output = place.sh(&translate_as("robot$migration")).await.unwrap();
    assert_has(&output, &["6 projects and 4 of 4 robots, and 6 of 6 users", "cannot list the replication rules"]);
}
