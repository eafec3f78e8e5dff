//! The only owner of a namespace leaves. It goes to another team, and is later deleted and created again.

use super::{operations::operate, *};
use flotilla_tests::{
    directory::BASE,
    http::{digest_of, manifest},
};

struct Company {
    cluster: Cluster,
    chat: Mock,
}

impl Company {
    /// A command of the operator, at the third node.
    async fn run(&self, command: &str) -> String {
        self.cluster.nodes[2].ask(&Vec::from_iter(command.split(' '))).await
    }

    async fn ask(&self, user: &str, operation: &str, request: Value) -> Value {
        let answer = operate(&self.cluster.nodes[1], &own(user), operation, &request).await;
        serde_json::from_slice(&answer.expect(200).unwrap().body).unwrap()
    }

    async fn push(&self, user: &str, tag: &str) {
        let client = self.cluster.nodes[1].client();
        let authorization = own(user);
        let fields =
            [("authorization", authorization.as_str()), ("content-type", "application/vnd.oci.image.manifest.v1+json")];
        let config = digest_of(b"{}");
        let upload = format!("/v2/pay/api/blobs/uploads/?digest={config}");
        client.send_body(Method::POST, &upload, &fields[..1], full("{}".into())).await.unwrap().expect(201).unwrap();

        let body = full(manifest(&config, 2, &[]).into());
        client
            .send_body(Method::PUT, &format!("/v2/pay/api/manifests/{tag}"), &fields, body)
            .await
            .unwrap()
            .expect(201)
            .unwrap();
    }

    /// An owner names herself and a member, adds a webhook and a robot, and pushes. Returns the credentials of all three.
    async fn move_in(&self, owner: &str, member: &str) -> [String; 3] {
        let version = self.ask(owner, "GetNamespace", json!({"namespace": "pay"})).await["version"].clone();
        let text =
            format!("rules: [{{repositories: 'pay/**', users: ['ldap:{owner}', 'ldap:{member}'], rights: own}}]");
        self.ask(owner, "ApplyNamespace", json!({"namespace": "pay", "text": text, "replaces": version})).await;
        let url = format!("{}/{owner}", self.chat.url);
        self.ask(owner, "AddWebhook", json!({"namespace": "pay", "name": owner, "url": url, "events": ["push"]})).await;
        let robot = secret_in(create_robot(&self.cluster.nodes[1], &own(owner), "ci").await, "pay/ci");

        self.push(owner, &format!("by-{owner}")).await;
        wait_for("the event", LIMIT, || async { self.receivers().contains(&owner.to_owned()).then_some(()) }).await;

        let team = [own(owner), own(member), robot];
        self.all_nodes_answer(&team, 200).await;
        team
    }

    /// The owners whose webhooks have got something since the last call. Each must have got only its own push.
    fn receivers(&self) -> Vec<String> {
        let mut owners = Vec::new();
        for request in self.chat.seen() {
            let owner = request.uri().path().trim_start_matches('/');
            let event = String::from_utf8_lossy(request.body());
            assert!(event.contains(&format!("by-{owner}")), "{owner} has got {event}");
            owners.push(owner.to_owned());
        }
        owners
    }

    async fn all_nodes_answer(&self, callers: &[String], status: u16) {
        for node in &self.cluster.nodes {
            for caller in callers {
                becomes(node, caller, status).await;
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn nobody_keeps_or_inherits_a_right_or_an_event() {
    let directory = Directory::open_ldap().await.unwrap();
    let cluster = start(3, json!({"ldap": open_ldap(&directory, json!({}))})).await;
    let chat = Mock::start(|_| async { reply(200, &[], "") }).await.unwrap();
    let mut policy = json!({
        "admins": ["ldap:root"],
        "owners": {"webhooks": [chat.url]},
        "rules": [{"repositories": "**", "users": "ldap:root", "rights": "push"}, {"repositories": "pay/**", "users": "ldap:ann", "rights": "own"}],
    });
    apply(&cluster.nodes[0], policy.to_string()).await;
    let mut company = Company { cluster, chat };
    let first_team = company.move_in("ann", "u1").await;

    // ann leaves, and the policy drops her.
    directory.change(&format!("dn: uid=ann,ou=people,{BASE}\nchangetype: delete\n")).await.unwrap();
    company.run("account block ldap:ann").await;
    for problem in ["webhook confirm pay ann", "namespace transfer pay", "robot pay/ci"] {
        status_says(&company.cluster.nodes[0], problem).await;
    }
    let release = company.cluster.nodes[0].operate(&["account", "release", "ldap:ann"], LIMIT).await.unwrap();
    let refusal = String::from_utf8(release.stderr).unwrap();
    assert!(!release.status.success() && refusal.contains("ldap:ann owns pay"), "{refusal}");
    policy["rules"].as_array_mut().unwrap().pop();
    let plan = apply(&company.cluster.nodes[0], policy.to_string()).await;
    assert!(
        plan.contains("suspended: the rights from its document") && plan.contains("suspended: its webhook ann"),
        "{plan}"
    );
    company.all_nodes_answer(&first_team[1..], 401).await;
    company.push("root", "while-suspended").await;

    // The team of bob gets the images. Neither a new policy nor a new leader undoes that.
    company.ask("root", "TransferNamespace", json!({"namespace": "pay", "owners": ["@ldap:team-web"]})).await;
    policy["undo"] = "2d".into();
    apply(&company.cluster.nodes[0], policy.to_string()).await;
    let leader = company.cluster.leader().await;
    company.cluster.nodes[leader].kill();
    company.cluster.restart(leader).await.unwrap();
    company.cluster.wait_ready().await;
    let second_team = company.move_in("bob", "u2").await;
    company.all_nodes_answer(&first_team, 401).await;

    // A script deletes nothing without --yes.
    let unconfirmed = company.cluster.nodes[0].operate(&["namespace", "delete", "pay"], LIMIT).await.unwrap();
    assert!(
        !unconfirmed.status.success()
            && String::from_utf8_lossy(&unconfirmed.stdout).contains("- repository pay/api (3 tags")
    );
    company.run("namespace delete pay --yes").await;
    assert!(!company.run("namespace list").await.contains("pay"));

    // The next owner finds an empty namespace.
    company.run("namespace create pay --owner ldap:u3 --quota 1MB").await;
    let activity = company.ask("u3", "GetActivity", json!({"namespace": "pay"})).await;
    assert_eq!(activity["entries"].as_array().unwrap().len(), 1, "{activity}");
    assert_eq!(company.ask("u3", "ListDeletedRepositories", json!({})).await, json!([]));
    operate(&company.cluster.nodes[0], &own("u3"), "UndeleteRepository", &json!({"name": "pay/api"}))
        .await
        .expect(404)
        .unwrap();
    company.move_in("u3", "u4").await;
    company.all_nodes_answer(&[&first_team[1..], &second_team].concat(), 401).await;
    assert_eq!(company.ask("u3", "GetNamespace", json!({"namespace": "pay"})).await["quota"], 1_000_000);

    company.run("repository undelete pay/api --as archive/api").await;
    company.cluster.wait_equal_hash().await;
    assert!(company.receivers().iter().all(|owner| owner == "u3"));
}

#[tokio::test]
#[ignore = "needs slapd"]
async fn a_document_for_all_groups_does_not_enlarge_the_token_of_a_user_in_hundreds() {
    let directory = Directory::open_ldap().await.unwrap();
    let cluster = start(1, json!({"ldap": open_ldap(&directory, json!({}))})).await;
    let node = &cluster.nodes[0];
    apply(node, "rules: [{repositories: 'pay/**', users: 'ldap:ann', rights: own}]").await;
    let groups = Vec::from_iter((0..480).map(|n| format!("@ldap:the project with the rather long name {n}")));
    let text = json!({"rules": [{"repositories": "pay/api", "users": groups, "rights": "pull"}]}).to_string();
    operate(node, &own("ann"), "ApplyNamespace", &json!({"namespace": "pay", "text": text, "replaces": 0}))
        .await
        .expect(200)
        .unwrap();

    let answer = get(node, &own("busy"), "/auth/token?scope=repository:pay/api:pull&scope=registry:catalog:*").await;
    let token = bearer(&serde_json::from_slice(&answer.expect(200).unwrap().body).unwrap());
    assert!(token.len() < 1_000, "{token}");
    assert!(may_pull(node, &token).await);
}
