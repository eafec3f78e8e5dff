//! What a program can tell from an answer without reading its sentence.

use super::*;

#[tokio::test]
async fn each_kind_of_refusal_has_its_status_and_code() {
    let site = Site::with_team(1).await;
    site.write("teams/pay.yml", format!("{PAY}immutable: [{{repositories: ['pay/**'], tags: ['v*']}}]\n"));
    site.apply("").await;
    site.push(&user("ann"), "pay/api", "v1").await;

    for (name, operation, request, status, code) in [
        ("admin", "CreateNamespace", json!({"namespace": "Bad Name"}), 400, "INVALID"),
        ("admin", "CreateNamespace", json!({"namespace": 5}), 400, "INVALID"),
        ("admin", "ApplyPolicy", json!({"text": "rules: [", "replaces": 1}), 400, "INVALID"),
        ("bob", "GetPolicy", json!({}), 403, "DENIED"),
        ("admin", "ListImages", json!({"repository": "pay/none"}), 404, "NAME_UNKNOWN"),
        ("admin", "Inspect", json!({"image": "pay/api:none"}), 404, "MANIFEST_UNKNOWN"),
        ("admin", "DeleteRobot", json!({"name": "none"}), 404, "NOT_FOUND"),
        ("ann", "DeleteWebhook", json!({"namespace": "pay", "name": "none"}), 404, "NOT_FOUND"),
        ("admin", "GetProxy", json!({}), 405, "UNSUPPORTED"),
        ("admin", "CreateNamespace", json!({"namespace": "pay", "owners": ["bob"]}), 409, "ALREADY_EXISTS"),
        ("admin", "ApplyPolicy", json!({"text": POLICY, "replaces": 7}), 412, "OUTDATED"),
        ("admin", "DeleteImage", json!({"repository": "pay/api", "reference": "v1"}), 423, "IMMUTABLE"),
    ] {
        let (found, answer) = site.call(name, operation, request).await;
        assert_eq!((found, answer["errors"][0]["code"].as_str().unwrap()), (status, code), "{operation}: {answer}");
    }

    for (command, code) in
        [("namespace create pay --owner bob", "ALREADY_EXISTS"), ("namespace show taem", "NOT_FOUND")]
    {
        let ended = site.run(&format!("{command} --json")).await;
        assert_eq!((ended.code, ended.stdout.as_str()), (1, ""));
        assert_eq!(ended.stderr.parse::<Value>().unwrap()["errors"][0]["code"], code);
    }
    assert_eq!(get(site.node(), &user("admin"), "/api/v1/robots").await.status, 200);
}

#[tokio::test]
async fn reading_the_same_settings_twice_gives_the_same_bytes() {
    let site = Site::with_team(3).await;
    site.push(&user("ann"), "pay/api", "v1").await;
    site.ok("robot create pay/ci --allow pay/**:pull").await;
    site.ok("robot rotate pay/ci").await;
    site.ok("webhook add pay chat https://hooks.example.com/chat --event finding").await;

    let of_pay = json!({"namespace": "pay"});
    for (operation, request) in [
        ("ListRobots", json!({})),
        ("GetPolicy", json!({})),
        ("ListNamespaces", json!({})),
        ("ExportConfiguration", json!({})),
        ("ListImages", json!({"repository": "pay/api"})),
        ("Inspect", json!({"image": "pay/api:v1"})),
        ("GetNamespace", of_pay.clone()),
        ("ListMembers", of_pay.clone()),
        ("ListWebhooks", of_pay),
    ] {
        let mut answers = Vec::new();
        for node in &site.cluster.nodes {
            let authorization = user("admin");
            let fields = [("authorization", authorization.as_str()), ("content-type", "application/json")];
            let (path, body) = (format!("/api/v1/operations/{operation}"), full(request.to_string().into()));
            answers.push(
                node.client().send_body(Method::POST, &path, &fields, body).await.unwrap().expect(200).unwrap().body,
            );
        }
        assert!(answers.iter().all(|answer| *answer == answers[0]), "{operation}: {answers:?}");
    }
}
