//! What a registry must not give away under default settings. `people::anonymous` walks all routes.

use super::{users::add_user, *};
use flotilla_proto::wire::site::{self, request::Kind};
use flotilla_tests::http::digest_of;
use futures_util::future::join_all;
use prost::Message as _;
use std::{fs, os::unix::fs::PermissionsExt as _};

const INDEX: &str = "application/vnd.oci.image.index.v1+json";

async fn start(sections: &str) -> Cluster {
    Cluster::builder().nodes(1).sections(sections).start().await.unwrap()
}

fn text(response: &Response) -> String {
    String::from_utf8_lossy(&response.body).into_owned()
}

async fn failure(node: &Node, arguments: &[&str]) -> String {
    let ended = node.operate(arguments, LIMIT).await.unwrap();
    assert!(!ended.status.success(), "{ended:?}");
    String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap()
}

async fn operate(node: &Node, authorization: &str, operation: &str, request: Value) -> Response {
    let fields = [("content-type", "application/json"), ("authorization", authorization)];
    let (path, fields) =
        (format!("/api/v1/operations/{operation}"), &fields[..=usize::from(!authorization.is_empty())]);
    node.client().send_body(Method::POST, &path, fields, full(request.to_string().into())).await.unwrap()
}

/// Pushes an index with one child, by its tag or else by its digest.
async fn put_index(node: &Node, tag: Option<&str>, child: &str, note: &str) -> (String, Response) {
    let child = json!({"mediaType": INDEX, "digest": child, "size": 1});
    let body = json!({"schemaVersion": 2, "mediaType": INDEX, "manifests": [child], "annotations": {"note": note}})
        .to_string();
    let digest = digest_of(body.as_bytes());
    let path = format!("/v2/pay/api/manifests/{}", tag.unwrap_or(&digest));
    let answer = node.client().send_body(Method::PUT, &path, &[("content-type", INDEX)], full(body.into())).await;
    (digest, answer.unwrap())
}

#[tokio::test]
async fn only_those_who_may_change_a_repository_find_its_overwritten_images() {
    let cluster = start(users::ENABLED).await;
    let node = &cluster.nodes[0];
    apply(node, "rules: [{repositories: 'pay/**', users: $all, rights: push}]").await;
    // The old index shares its platform with the new one.
    let platform = node.client().push_image("pay/api", "platform", "platform").await.unwrap();
    let (leaked, _) = put_index(node, Some("latest"), &platform, "a token").await;
    put_index(node, Some("latest"), &platform, "clean").await;
    let (untagged, _) = put_index(node, Some("gone"), &platform, "another token").await;
    node.ask(&["delete", "pay/api:gone"]).await;

    let policy =
        "rules: [{repositories: '**', users: $all, rights: pull}, {repositories: '**', users: ann, rights: push}]";
    apply(node, policy).await;
    let (ann, bob) = (add_user(node, "ann").await, add_user(node, "bob").await);

    let answers = async |caller: &str| {
        let mut answers = Vec::new();
        for path in ["untagged/pay/api", "deleted/pay/api", "images/pay/api:latest", "images/pay/api:platform"] {
            answers.push((path.to_owned(), text(&get(node, caller, &format!("/api/v1/{path}")).await)));
        }
        for path in [format!("digests/{}", &leaked[7..14]), "deletion/pay/api?reference=platform".to_owned()] {
            answers.push((path.clone(), text(&get(node, caller, &format!("/api/v1/{path}")).await)));
        }
        for (operation, request) in [
            ("ListImages", json!({"repository": "pay/api", "untagged": true})),
            ("Inspect", json!({"image": "pay/api:latest"})),
            ("Inspect", json!({"image": format!("pay/api@{}", &leaked[..14])})),
            ("Explain", json!({"what": "pay/api:platform"})),
            ("GetTrash", json!({"repository": "pay/api"})),
        ] {
            answers.push((request.to_string(), text(&operate(node, caller, operation, request).await)));
        }

        let inventory = site::GetInventory { repository: "pay/api".to_owned(), references: Vec::new() };
        let request = site::Request { kind: Some(Kind::GetInventory(inventory)), ..Default::default() };
        let fields = [("flotilla-pushed", "?"), ("authorization", caller)];
        let (client, fields) = (node.client(), &fields[..=usize::from(!caller.is_empty())]);
        let answer = client.send_body(Method::POST, "/v2/_flotilla/site", fields, full(request.encode_to_vec().into()));
        answers.push(("inventory".to_owned(), text(&answer.await.unwrap().expect(200).unwrap())));
        answers
    };
    let reveals = |answer: &str| [&leaked, &untagged].iter().any(|digest| answer.contains(&digest[7..]));
    for (request, answer) in answers(&ann).await {
        assert!(reveals(&answer), "{request}: {answer}");
    }
    for (request, answer) in [answers(&bob).await, answers("").await].concat() {
        assert!(!reveals(&answer), "{request}: {answer}");
    }

    let page = text(&get(node, "", "/ui/pay/api").await);
    assert!(page.contains("latest") && !page.contains("-/untagged/") && !page.contains("-/deleted/"), "{page}");
    get(node, "", &format!("/v2/pay/api/manifests/{leaked}")).await.expect(200).unwrap();
}

#[tokio::test]
async fn local_users_of_a_new_cluster_need_a_rule() {
    let cluster = start(users::ENABLED).await;
    let node = &cluster.nodes[0];
    let ann = add_user(node, "ann").await;
    let refused = get(node, &ann, "/v2/pay/api/tags/list").await.expect(401).unwrap();
    assert!(text(&refused).contains("access.rules"), "{refused:?}");

    apply(node, "rules: [{repositories: 'pay/**', users: ann, rights: pull}]").await;
    assert!(may_pull(node, &ann).await);
}

#[tokio::test]
async fn passwords_go_to_plain_http_only_if_the_client_has_used_it() {
    let cluster = start(&format!("{}access: {{tokens: {{enabled: true}}}}\n", users::ENABLED)).await;
    let node = &cluster.nodes[0];
    let own_port = format!("registry.example.com:{}", node.http.rsplit(':').next().unwrap());
    for (host, proto, scheme) in [
        ("registry.example.com", "", "https"),
        ("registry.example.com:8443", "", "https"),
        ("registry.example.com", "http", "http"),
        (own_port.as_str(), "", "http"),
        (own_port.as_str(), "https", "https"),
        ("localhost:8080", "", "http"),
    ] {
        let fields = [("host", host), ("x-forwarded-proto", proto)];
        let fields = &fields[..=usize::from(!proto.is_empty())];
        let answer = node.client().send_body(Method::GET, "/v2/", fields, empty()).await.unwrap();
        let challenge = answer.header("www-authenticate");
        assert!(challenge.contains(&format!("realm=\"{scheme}://{host}/")), "{host} {proto}: {challenge}");
    }
}

#[tokio::test]
async fn added_and_imported_users_follow_one_rule_for_names() {
    let cluster = Cluster::builder().sections(users::ENABLED).start().await.unwrap();
    let node = &cluster.nodes[0];
    add_user(node, "gone").await;
    node.ask(&["user", "remove", "gone"]).await;

    let hash = bcrypt::hash("secret", 4).unwrap();
    let names = ["Gone", "carl ", "carl\u{200b}", "y$(id)", "Dora", "dora"];
    let costly = format!("slow:{}\n", hash.replace("$04$", "$24$"));
    let file = cluster.dir().join("users");
    fs::write(&file, names.map(|name| format!("{name}:{hash}\n")).concat() + &costly).unwrap();
    node.operate(&["user", "import", &file.display().to_string()], LIMIT).await.unwrap();

    let spellings = ["anna", "Anna", "ANNA", "aNNa", "annA", "AnnA"];
    let racing = spellings.iter().zip(cluster.nodes.iter().cycle());
    join_all(racing.map(async |(name, node)| node.operate(&["user", "add", name], LIMIT).await.unwrap())).await;

    let users = ask_json(node, &["user", "list"]).await;
    let mut names: Vec<_> =
        users.as_array().unwrap().iter().map(|user| user["name"].as_str().unwrap().to_lowercase()).collect();
    names.sort();
    assert_eq!(names, ["anna", "dora"]);
}

#[tokio::test]
async fn a_secret_expires_while_the_cluster_is_down() {
    let mut cluster = start("").await;
    apply(&cluster.nodes[0], "rules: []").await;
    let arguments = ["robot", "create", "ci", "--allow", "pay/**:pull", "--life", "8s"];
    let created = ask_json(&cluster.nodes[0], &arguments).await;
    let end = tokio::time::Instant::now() + Duration::from_secs(8);
    cluster.nodes[0].kill();

    tokio::time::sleep_until(end).await;
    cluster.restart(0).await.unwrap();
    assert!(!may_pull(&cluster.nodes[0], &basic("ci", created["secret"].as_str().unwrap())).await);
}

#[tokio::test]
async fn other_users_of_the_machine_cannot_read_an_existing_backup() {
    let mut cluster = start("").await;
    let folders = fs::read_dir(cluster.dir()).unwrap().map(|entry| entry.unwrap().path().join("backup"));
    let candidates: Vec<_> = folders.collect();
    let backup = wait_for("the backup", LIMIT, || async { candidates.iter().find(|path| path.is_dir()) }).await;
    cluster.nodes[0].stop().await.unwrap();
    fs::set_permissions(backup, fs::Permissions::from_mode(0o775)).unwrap();

    cluster.restart(0).await.unwrap();
    let mode = || fs::metadata(backup).unwrap().permissions().mode() & 0o777;
    wait_for("mode 770", LIMIT, || async { (mode() == 0o770).then_some(()) }).await;
}

#[tokio::test]
async fn a_terminal_shows_every_rule_of_a_namespace() {
    let cluster = start(users::ENABLED).await;
    let node = &cluster.nodes[0];
    apply(node, "owners: {public: true}\nrules: [{repositories: 'pay/**', users: bob, rights: own}]").await;
    let text = "rules: [{repositories: ['pay/**'], users: [$all], rights: [pull]}]\r# no rules yet\n";
    let request = json!({"namespace": "pay", "text": text, "replaces": 0});
    operate(node, &add_user(node, "bob").await, "ApplyNamespace", request).await.expect(200).unwrap();

    let shown = node.ask(&["namespace", "get", "pay"]).await;
    assert!(shown.contains("$all") && !shown.contains('\r'), "{shown:?}");
}

#[tokio::test]
async fn a_script_does_not_give_an_immutable_tag_to_a_blocked_image() {
    let cluster = start("").await;
    let node = &cluster.nodes[0];
    node.client().push_image("dev/api", "rc", "unscanned").await.unwrap();
    let policy = "rules: [{repositories: '**', users: $all, rights: [push, delete]}]
immutable: [{repositories: '**', tags: 'v[0-9]*'}]
trust: [{repositories: 'prod/**', severity: high}]";
    apply(node, policy).await;

    assert!(failure(node, &["tag", "dev/api:rc", "prod/api:v1"]).await.contains("add --yes"));
    let refused = operate(node, "", "TagImage", json!({"from": "dev/api:rc", "to": "prod/api:v1"})).await;
    assert!(refused.status == 428 && text(&refused).contains("allow_blocked"), "{refused:?}");
    get(node, "", "/v2/prod/api/manifests/v1").await.expect(404).unwrap();

    node.ask(&["tag", "dev/api:rc", "prod/api:v1", "--yes"]).await;
    get(node, "", "/v2/prod/api/manifests/v1").await.expect(403).unwrap();
}

#[tokio::test]
async fn an_image_has_at_most_16_levels() {
    let cluster = start("").await;
    let node = &cluster.nodes[0];
    let mut top = node.client().push_image("pay/api", "v1", "image").await.unwrap();
    for _ in 2..=16 {
        let (digest, answer) = put_index(node, None, &top, "").await;
        answer.expect(201).unwrap();
        top = digest;
    }
    let (_, answer) = put_index(node, None, &top, "").await;
    assert!(answer.status == 400 && text(&answer).contains("more than 16 levels"), "{answer:?}");
}
