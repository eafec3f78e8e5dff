//! The owners, the quota and the robots of a team.

use super::*;

#[tokio::test]
async fn the_settings_have_the_owners_and_the_quota_and_only_admins_change_them() {
    let site = Site::with_team(1).await;
    site.write("policy.yml", format!("{POLICY}quotas: [{{namespace: pay, bytes: 500MiB}}]\n"));
    site.apply("").await;
    site.ok("namespace quota pay 2TiB").await;
    let settings = site.ask("ann", "GetNamespace", json!({"namespace": "pay"})).await;
    assert_eq!(settings["quota"], 2_u64 << 40);
    assert_eq!(site.node().metric(r#"flotilla_quota_bytes{path="pay"}"#).await as u64, 2 << 40);
    let text = settings["text"].as_str().unwrap();
    assert!(text.contains("owners: [\"ann\"]\nquota: 2TiB\n"), "{text}");

    let apply = async |name: &str, text: String| {
        let version = site.ask("admin", "GetNamespace", json!({"namespace": "pay"})).await["version"].clone();
        site.call(name, "ApplyNamespace", json!({"namespace": "pay", "text": text, "replaces": version})).await
    };
    for change in [text.replace("2TiB", "3TiB"), text.replace("[\"ann\"]", "[ann, bob]")] {
        let (status, answer) = apply("ann", change).await;
        assert!(status == 400 && answer.to_string().contains("only an admin can change"), "{answer}");
    }
    assert_eq!(apply("ann", text.replace("bob", "carol")).await.0, 200);

    // A file from before these keys leaves them alone.
    assert_eq!(apply("admin", "rules: []".to_owned()).await.0, 200);
    assert!(site.ok("namespace get pay").await.contains("quota: 2TiB"));
    assert_eq!(apply("admin", "owners:\n- bob\n# Members\nrules: []\nquota: default\n".to_owned()).await.0, 200);
    assert!(site.ok("namespace get pay").await.ends_with("\nowners: [\"bob\"]\n# Members\nrules: []\n"));
    assert_eq!(site.call("ann", "GetNamespace", json!({"namespace": "pay"})).await.0, 403);
}

#[tokio::test]
async fn an_admin_creates_the_robot_of_a_team_and_its_owner_rotates_it() {
    let site = Site::with_team(1).await;
    let create = async |name: &str, allow: &str| {
        site.call("admin", "CreateRobot", json!({"name": name, "allow": ["pay/**:pull,push", allow]})).await
    };
    let (_, created) = create("pay/train", "base/**:pull").await;
    site.push(&basic("train", created["secret"].as_str().unwrap()), "pay/model", "v1").await;

    let rotated = site.ask("ann", "RotateRobot", json!({"name": "pay/train", "overlap": "0"})).await;
    assert_eq!(site.pull(&basic("pay/train", created["secret"].as_str().unwrap()), "pay/model", "v1").await, 401);
    assert_eq!(site.pull(&basic("pay/train", rotated["secret"].as_str().unwrap()), "pay/model", "v1").await, 200);

    // An owner gets no secret for more than she has, and no robot of a team can own it.
    assert_eq!(create("pay/wide", "shop/**:pull").await.0, 200);
    assert_eq!(site.call("ann", "RotateRobot", json!({"name": "pay/wide"})).await.0, 403);
    assert_eq!(create("pay/owner", "pay/**:own").await.0, 403);
    site.ask("ann", "DeleteRobot", json!({"name": "pay/wide"})).await;

    site.ok("robot create pay/puller --allow base/**:pull").await;
    site.ok("namespace transfer pay --owner bob --yes").await;
    assert_eq!(site.ask("admin", "ListRobots", json!({})).await["robots"], json!([]));
}

#[tokio::test]
async fn the_metrics_have_the_default_quota_of_each_namespace_and_of_a_repository_outside_them() {
    let site = Site::empty(1, "").await;
    let rules = "rules: [{repositories: ['**'], users: [ann], rights: [push]}]";
    site.write("policy.yml", format!("{rules}\nquotas: [{{namespace: '*', bytes: 1MiB}}]\n"));
    site.apply("").await;
    for repository in ["solo", "solo-two", "web/one", "web/two", "zoo/app"] {
        site.push(&user("ann"), repository, "v1").await;
    }

    for path in ["solo", "solo-two", "web", "zoo"] {
        assert_eq!(
            site.node().metric(&format!("flotilla_quota_bytes{{path=\"{path}\"}}")).await as u64,
            1 << 20,
            "{path}"
        );
    }
}
