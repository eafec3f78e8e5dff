//! Every operation of the table of requests, and every other route that changes state, with every kind of caller.

use super::{provider::Provider, *};
use flotilla_proto::admin::requests::AdminRequest;
use flotilla_tests::identity::github;

const POLICY: &str = r#"
admins: [admin, "robot:gitops"]
auditors: [auditor]
rules:
  - {repositories: ["open/**"], users: [$all], rights: [pull]}
  - {repositories: ["**"], users: [observer], rights: [push, delete, manage]}
  - {repositories: ["web/**"], users: [neighbour], rights: [own]}
  - {repositories: ["pay/**"], users: [owner, "@oidc:leads", "@ci:acme/pay:refs/heads/main"], rights: [own]}
"#;
const DOCUMENT: &str = r#"
rules:
  - {repositories: [pay/api], users: [reader], rights: [pull]}
  - {repositories: ["pay/**"], users: [developer], rights: [push]}
  - {repositories: ["pay/**"], users: [maintainer], rights: [push, delete, manage]}
"#;

/// The users of the password file, and what each has for `pay/api`.
const USERS: [(&str, &str); 9] = [
    ("stranger", "login list"),
    ("neighbour", "login list manage"),
    ("reader", "login list pull"),
    ("developer", "login list pull folder push"),
    ("maintainer", "login list pull folder push delete manage"),
    ("observer", "login list pull folder push delete manage site"),
    ("owner", "login list pull folder push delete manage own"),
    ("auditor", "audit"),
    ("admin", "admin"),
];

const OF_THE_CLUSTER: &str = "Collect Verify GetVerification RemoveNode ReplaceNode PromoteNode \
    TransferLeader SetVoters UpgradeCluster GetBackup TakeStore YieldStore GetAdoption RunAdoption CommitAdoption \
    ResolveAdoption GetWorkers GetLoad GetAddresses GetStores SwitchStore ReplaceStore RetryCertificate \
    PurgeSecondStore";

/// Each other operation: what a caller needs, with `|` between alternatives, and a request that changes nothing. Admins need nothing.
pub(super) const PUBLIC: &str = r#"
Explain: [login push | audit, {what: "pay/api:v1"}]
GetTrash: [login push | audit, {repository: pay/api}]
Undelete: [delete, {repository: pay/api, reference: none}]
DeleteRepository: [delete, {name: pay/none}]
GetProxy: [audit, {}]
PurgeProxy: [admin, {}]
GetEvents: [audit, {}]
GetAuditMarks: [audit, {}]
ListRepositories: [list | audit, {}]
ListImages: [pull | audit, {repository: pay/api}]
Inspect: [pull | audit, {image: "pay/api:v1"}]
DeleteImage: [delete, {repository: pay/api, reference: none}]
GetPolicy: [audit, {}]
PlanPolicy: [audit, {text: "rules: []"}]
ApplyPolicy: [admin, {text: "rules: []", replaces: 99}]
CheckAccess: [own | audit, {user: reader, repository: pay/api, action: pull}]
TestAccess: [admin, {user: reader}]
CreateRobot: [manage, {name: "", allow: []}]
RotateRobot: [manage | robot, {name: none}]
DeleteRobot: [manage, {name: none}]
ListRobots: [manage | audit, {}]
ListLogins: [audit, {}]
EndLogins: [admin, {which: none}]
ListAccounts: [audit, {}]
ShowAccount: [audit, {account: reader}]
BlockAccount: [admin, {account: none}]
UnblockAccount: [admin, {account: none}]
ReleaseName: [admin, {name: none}]
ListUsers: [audit, {}]
AddUser: [admin, {name: ""}]
ResetPassword: [admin, {name: none}]
RemoveUser: [admin, {name: none}]
ImportUsers: [admin, {htpasswd: ""}]
EditRobot: [manage, {name: none}]
ListExpiringRobots: [manage | audit, {}]
ExportConfiguration: [audit, {}]
PlanConfiguration: [audit, {files: {}}]
ApplyConfiguration: [admin, {files: {}, plan: ""}]
ListRemotes: [audit, {}]
SetRemote: [admin, {kind: upstream, settings: {}}]
DeleteRemote: [admin, {kind: upstream, name: none}]
RenameRepository: [admin, {from: pay/none, to: pay/new}]
RenameNamespace: [admin, {from: none, to: new}]
ListPullers: [own | audit, {image: "pay/api:v1"}]
ListRunningImages: [audit, {source: none}]
ListAccess: [own | audit, {repository: pay/api}]
Rollback: [push, {repository: pay/api, tag: none, from: "", to: ""}]
GetRetention: [login list | audit, {}]
UndoRun: [admin, {run: 99}]
GetUsage: [folder | audit, {path: pay}]
GetStorage: [audit, {}]
CheckPatterns: [login list | audit, {}]
PurgeRepository: [admin, {name: pay/none}]
PurgeImage: [admin, {image: "pay/api:none"}]
EmptyTrash: [admin, {dry_run: true}]
UndeleteRepository: [delete, {name: pay/none}]
ListDeletedRepositories: [login list | audit, {}]
ListSources: [audit, {}]
ForgetSource: [admin, {name: none}]
GetReplication: [audit, {}]
PlanReplication: [admin, {rule: none}]
SteerReplication: [admin, {order: resume}]
SteerSite: [admin, {rule: none, order: forget}]
ListDifferences: [audit, {rule: none}]
ConfirmSite: [admin, {rule: none}]
PlanTakeover: [audit, {rule: none}]
AcceptTag: [admin, {image: "pay/api:v1"}]
SearchFindings: [list | audit, {by: cve}]
GetOwnAccess: [login | audit, {}]
PlanTag: [push | audit, {from: "pay/api:v1", to: "pay/api:v1"}]
GetStatus: [audit, {}]
GetCollection: [audit, {}]
SetCollection: [admin, {mode: "on"}]
GetOverview: [login list | audit, {}]
DescribeNamespaces: [login list | audit, {}]
ListMembers: [own | audit, {namespace: pay}]
GetPolicyHistory: [audit, {}]
GetCaller: [login | audit, {}]
ListNamespaces: [login list | audit, {}]
GetNamespace: [own | audit, {namespace: pay}]
PlanNamespace: [own | audit, {namespace: pay, text: "rules: []"}]
ApplyNamespace: [own, {namespace: pay, text: "rules: []", replaces: 99}]
GetActivity: [own | audit, {namespace: pay}]
ListWebhooks: [own | audit, {namespace: pay}]
AddWebhook: [own, {namespace: pay, name: a, url: none}]
EditWebhook: [own, {namespace: pay, name: none}]
ConfirmWebhook: [own, {namespace: pay, name: none}]
DeleteWebhook: [own, {namespace: pay, name: none}]
TestWebhook: [own, {namespace: pay, name: none}]
TagImage: [push, {from: "pay/api:v1", to: "pay/api:v1"}]
GetDescription: [pull | audit, {repository: pay/api}]
SetDescription: [push, {repository: pay/api, text: a, replaces: 99}]
GetChart: [pull | audit, {image: "pay/api:v1"}]
ListBrokenImages: [audit, {}]
CreateNamespace: [admin, {namespace: pay}]
TransferNamespace: [admin, {namespace: pay, dry_run: true}]
DeleteNamespace: [admin, {namespace: pay, dry_run: true}]
ImportRobot: [admin, {name: "", allow: [], hash: "", salt: ""}]
SetNamespaceQuota: [admin, {namespace: pay, quota: none}]
"#;

pub(super) async fn operate(node: &Node, authorization: &str, operation: &str, request: &Value) -> Response {
    let fields = [("content-type", "application/json"), ("authorization", authorization)];
    let (path, fields) =
        (format!("/api/v1/operations/{operation}"), &fields[..=usize::from(!authorization.is_empty())]);
    node.client().send_body(Method::POST, &path, fields, full(request.to_string().into())).await.unwrap()
}

#[tokio::test]
async fn each_operation_and_route_admits_exactly_its_callers() {
    let (issuer, provider) = (Issuer::start().await, Provider::start().await);
    let (file, hash) = (issuer.dir.path().join("users"), bcrypt::hash("secret", 4).unwrap());
    std::fs::write(&file, USERS.map(|(user, _)| format!("{user}:{hash}\n")).concat()).unwrap();
    let mut auth = provider.auth(json!({}));
    auth["htpasswd"] = json!({"realm": "tests", "path": file});
    auth["workloads"] = json!([issuer.source()]);
    auth["local"] = json!({"enabled": true});
    let sections = format!("auth: {auth}\naccess: {{observers: [observer]}}\nevents: {{enabled: true}}\n");
    let cluster = Cluster::builder().nodes(1).sections(&sections).start().await.unwrap();
    let node = &cluster.nodes[0];
    apply(node, "rules: [{repositories: '**', users: $all, rights: push}]").await;
    for repository in ["pay/api", "pay/spare", "hidden/api"] {
        node.client().push_image(repository, "v1", "the same").await.unwrap();
    }
    apply(node, POLICY).await;
    let user = |name| basic(name, "secret");
    let document = json!({"namespace": "pay", "text": DOCUMENT, "replaces": 0});
    operate(node, &user("owner"), "ApplyNamespace", &document).await.expect(200).unwrap();
    provider.set("1", "lead@example.com", &["leads"]);

    let owns = "login list pull folder push delete own";
    let (cookie, login_of_provider) = provider.log_in(node, "1").await;
    let created = create_robot(node, &user("maintainer"), "own").await;
    let mut callers = Vec::from(USERS.map(|(name, has)| (name, user(name), has)));
    callers.extend([
        ("nobody", String::new(), "list"),
        ("a forged token", "Bearer forged".to_owned(), ""),
        ("an admin's token", bearer(&login(node, &user("admin")).await), "login"),
        ("an owner's token for pulls", bearer(&login(node, &user("owner")).await), "login pull"),
        ("a robot", robot(node, "ci").await, "login list pull folder push robot site"),
        ("a team's robot", secret_in(created, "pay/own"), "login list pull folder push robot"),
        ("a robot in admins", robot(node, "gitops").await, "admin push"),
        ("a job", basic("job", &issuer.signer.sign(&github("pay", "main"))), owns),
        ("a login of OpenID Connect", login_of_provider, "login list pull folder push delete own person"),
    ]);
    let public: Value = serde_yaml_ng::from_str(PUBLIC).unwrap();
    let mut flaws = Vec::new();
    for operation in AdminRequest::NAMES {
        for (caller, authorization, has) in &callers {
            let answer = operate(node, authorization, operation, &public[operation][1]).await;
            let (status, body) = (answer.status.as_u16(), text(&answer));
            let is_right = if OF_THE_CLUSTER.split(' ').any(|name| name == *operation) {
                status == 404 || status == 401 && has.is_empty()
            } else {
                let needs = public[operation][0].as_str().unwrap_or_else(|| panic!("{operation} lacks a row"));
                let is_met = |needs: &str| needs.split(' ').all(|need| has.split(' ').any(|word| word == need));
                // An admitted caller can also get 403, from the operation itself.
                let is_kept_out =
                    status == 401 || status == 403 && body.contains("this needs ") && !body.contains("not a token");
                let is_admitted = [200, 400, 403, 404, 405, 409, 412].contains(&status) && !is_kept_out;
                let may_call = has.starts_with("admin") || needs.split(" | ").any(is_met);
                (if may_call { is_admitted } else { is_kept_out }) && !body.contains("invalid request")
            };
            let sees_all = has.starts_with("admin") || *has == "audit" || *caller == "observer";
            if !is_right || !sees_all && body.contains("hidden/") {
                flaws.push(format!("{operation} by {caller}: {status} {body:.200}"));
            }
        }
    }

    let mut visitors =
        vec![("nobody", String::new(), "list"), ("a sign-in", cookie, "pull push delete manage own person")];
    for (name, has) in USERS {
        visitors.push((name, sign_in_with(node, name, "secret").await, has));
    }
    flaws.extend(routes::walk(node, &callers, &visitors).await);
    assert!(flaws.is_empty(), "{flaws:#?}");

    // A request with two names needs the rights for both.
    operate(node, &user("owner"), "DeleteRepository", &json!({"name": "pay/api"})).await.expect(200).unwrap();
    for (operation, request) in [
        ("TagImage", json!({"from": "hidden/api:v1", "to": "pay/api:v2"})),
        ("TagImage", json!({"from": "pay/api:v1", "to": "hidden/api:v2"})),
        ("PlanTag", json!({"from": "hidden/api:v1", "to": "pay/api:v2"})),
        ("PlanTag", json!({"from": "pay/spare:v1", "to": "hidden/api:v2"})),
        ("UndeleteRepository", json!({"name": "pay/api", "new_name": "hidden/new"})),
        ("Explain", json!({"repository": "pay/api", "what": "hidden/api:v1"})),
    ] {
        let answer = operate(node, &user("owner"), operation, &request).await;
        assert!(answer.status.is_client_error(), "{operation} {request}: {answer:?}");
    }
}
