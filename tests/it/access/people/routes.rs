//! The routes that change state and are no operations: those of clients, of sites, of the API and of the page. `operations` walks
//! them with its callers.

use super::*;
use flotilla_proto::wire::{
    metadata as wire,
    site::{self, request::Kind},
};
use prost::Message as _;
use std::{collections::BTreeSet, path::Path};

/// A name, the header `Authorization` or the cookie, and the words for what the caller has in `pay/api`.
pub(super) type Caller<'a> = (&'a str, String, &'a str);

/// The enums with which the server names its routes. Each of their variants needs a row, or a place in [`CHANGE_NOTHING`].
const ENUMS: [(&str, &[&str]); 4] = [
    ("node/src/http/route.rs", &["Route"]),
    ("node/src/http/v2/endpoint.rs", &["Endpoint"]),
    ("node/src/http/web/target.rs", &["Target", "Work", "RobotAction", "Change"]),
    ("proto/generated/flotilla.site.v1.rs", &["Kind"]),
];

/// Variants that only read, or only lead to the variants of another enum or to the table of operations. `Route::Token` checks
/// credentials, and no right.
const CHANGE_NOTHING: &str = "Route::Root Route::Probe Route::Token Route::Site Route::Blocks Route::Search Route::Ui Route::Api \
    Route::Endpoint Route::Moved Route::Nothing Endpoint::Base Endpoint::Catalog Endpoint::Discover Endpoint::Tags \
    Endpoint::Referrers Target::Read Target::Change Target::Stored Target::Robots Target::Operation Target::Work Work::Overview \
    Work::Chart Work::OwnAccess Kind::GetSurvey Kind::GetInventory Kind::GetScan";

/// The variant, the request, its body, and what a caller needs, with `|` between alternatives. `DIGEST` is in no repository, and
/// no request changes anything that a later one sees.
const ROWS: &str = r#"
- [Endpoint::Uploads, POST /v2/pay/api/blobs/uploads/, "", push]
- [Endpoint::Upload, PATCH /v2/pay/api/blobs/uploads/UPLOAD, "", push]
- [Endpoint::Upload, "PUT /v2/pay/api/blobs/uploads/UPLOAD?digest=DIGEST", "", push]
- [Endpoint::Upload, DELETE /v2/pay/api/blobs/uploads/UPLOAD, "", push]
- [Endpoint::Manifest, PUT /v2/pay/api/manifests/none, "{}", push]
- [Endpoint::Manifest, DELETE /v2/pay/api/manifests/none, "", delete]
- [Endpoint::Blob, DELETE /v2/pay/api/blobs/DIGEST, "", delete]
- [Change::Delete, POST /api/v1/delete/pay/api, '{"references": ["none"]}', delete]
- [Change::Undelete, POST /api/v1/undelete/pay/api, '{"references": ["none"]}', delete]
- [RobotAction::All, POST /api/v1/robots, '{"name": "", "allow": []}', manage | admin]
- [RobotAction::Rotate, POST /api/v1/robots/rotate, '{"name": "none"}', manage | admin]
- [RobotAction::Delete, POST /api/v1/robots/delete, '{"name": "none"}', manage | admin]
- [Target::EndLogin, POST /api/v1/logins/end, '{"id": "none"}', person]
- [Target::Scan, POST /api/v1/scans, "{}", scan]
- [Target::Scan, POST /api/v1/scans/pay/api@DIGEST, "{}", scan]
- [Target::Running, POST /api/v1/running/walk, '{"images": []}', report]
- [Change::Delete, POST /ui/-/delete/pay/api, reference=none, delete]
- [Change::Undelete, POST /ui/-/undelete/pay/api, reference=none, delete]
- [RobotAction::All, POST /ui/-/robots, name=, manage | admin]
- [RobotAction::Rotate, POST /ui/-/robots/rotate, name=none&overlap=0, manage | admin]
- [RobotAction::Delete, POST /ui/-/robots/delete, name=none&sure=yes, manage | admin]
- [Target::Logins, POST /ui/-/logins, "", person]
- [Target::EndLogin, POST /ui/-/logins/end, id=none, person]
- [Work::Namespace, POST /ui/-/namespaces/pay/webhooks, action=delete-webhook&name=none, own | admin]
- [Work::Namespaces, POST /ui/-/namespaces, namespace=pay, admin]
- [Work::Admin, POST /ui/-/admin/accounts, action=block&account=none, admin]
- [Work::Admin, POST /ui/-/admin/accounts, action=unblock&account=none, admin]
- [Work::Admin, POST /ui/-/admin/accounts, action=release&account=none, admin]
- [Work::Admin, POST /ui/-/admin/users, action=add&name=, admin]
- [Work::Admin, POST /ui/-/admin/users, action=reset&name=none&confirmed=yes, admin]
- [Work::Admin, POST /ui/-/admin/users, action=remove&name=none&confirmed=yes, admin]
- [Work::Admin, POST /ui/-/admin/users, action=disable&name=none, admin]
- [Work::Admin, POST /ui/-/admin/users, action=enable&name=none, admin]
- [Work::EditRobot, POST /ui/-/robots/edit, name=none, manage | admin]
- [Work::Admin, POST /ui/-/admin/policy, action=apply&version=99&text=a, admin]
- [Work::Admin, POST /ui/-/admin/cache, name=none, admin]
- [Work::Admin, POST /ui/-/admin/replication, action=pause&rule=none, admin]
- [Work::Admin, POST /ui/-/admin/collection, mode=on, admin]
- [Work::Admin, POST /ui/-/admin/ownership, action=quota&namespace=pay&quota=none, admin]
- [Work::Admin, POST /ui/-/admin/ownership, action=transfer&namespace=pay, admin]
- [Work::Admin, POST /ui/-/admin/ownership, action=delete&namespace=pay, admin]
- [Work::About, POST /ui/-/about/pay/api, text=a&version=99, push | admin]
- [Work::DeleteRepository, POST /ui/-/delete-repository/pay/spare, name=pay/spare, delete | admin]
- [Work::UndeleteRepository, POST /ui/-/undelete-repository/pay/none, "", delete | admin]
- [Work::Tag, POST /ui/-/tag/pay/api, digest=DIGEST&repository=pay/api&tag=none&confirmed=pay/api%3Anone, push | admin]
- [Work::Rollback, POST /ui/-/rollback/pay/api, tag=none&from=DIGEST&to=DIGEST, push | admin]
"#;

const DIGEST: &str = "sha256:0000000000000000000000000000000000000000000000000000000000000000";
const UPLOAD: &str = "00000000-0000-0000-0000-000000000000";

pub(super) struct Row {
    variant: String,
    pub(super) request: String,
    pub(super) body: Vec<u8>,
    needs: String,
}

/// The names in these requests are not valid, or belong to no pairing. So they change nothing after the check of the caller.
fn rows_of_sites() -> Vec<Row> {
    let meet = |failover| {
        let pairing = wire::Pairing { rule: "no name".to_owned(), failover, ..Default::default() };
        Kind::Meet(site::Meet { pairing: Some(pairing), ..Default::default() })
    };
    let report = site::ReportUse { name: "no name".to_owned(), used: Vec::new() };
    let repository = || "pay/api".to_owned();
    let scan = site::PutScan { repository: repository(), ..Default::default() };
    let release = wire::ReleaseCopies { repository: repository(), ..Default::default() };
    let removal = site::Remove { repository: repository(), ..Default::default() };

    let rows = [
        ("Meet", meet(false), "site | admin"),
        ("Meet", meet(true), "site | admin"),
        ("ReportUse", Kind::ReportUse(report), "site | admin"),
        ("PutScan", Kind::PutScan(scan), "scan"),
        // It changes nothing, but has the hashes of all secrets.
        ("GetAccess", Kind::GetAccess(site::GetAccess::default()), "admin"),
        // No caller has made a pairing.
        ("Release", Kind::Release(release), "pairing"),
        ("Remove", Kind::Remove(removal), "pairing"),
        ("PutAccess", Kind::PutAccess(site::AccessCopy::default()), "pairing"),
    ];
    let row = |(variant, kind, needs): (&str, Kind, &str)| {
        let request =
            site::Request { kind: Some(kind), site: "other".to_owned(), replicated: Some(Default::default()) };
        Row {
            variant: format!("Kind::{variant}"),
            request: "POST /v2/_flotilla/site".to_owned(),
            body: request.encode_to_vec(),
            needs: needs.to_owned(),
        }
    };
    rows.map(row).into()
}

pub(super) fn rows() -> Vec<Row> {
    let table = ROWS.replace("DIGEST", DIGEST).replace("UPLOAD", UPLOAD);
    let table: Vec<[String; 4]> = serde_yaml_ng::from_str(&table).unwrap();
    let row = |[variant, request, body, needs]: [String; 4]| Row { variant, request, body: body.into(), needs };
    table.into_iter().map(row).chain(rows_of_sites()).collect()
}

/// The variants of an enum in a source file, like `Route::Root`.
pub(super) fn variants(source: &str, name: &str) -> Vec<String> {
    let (_, rest) = source.split_once(&format!("enum {name} {{")).unwrap();
    let lines = rest.lines().map(str::trim).take_while(|line| *line != "}");
    let declarations = lines.filter(|line| line.starts_with(|letter: char| letter.is_ascii_uppercase()));
    declarations.map(|line| format!("{name}::{}", line.split(['(', ',', ' ']).next().unwrap())).collect()
}

fn assert_each_route_has_a_row(rows: &[Row]) {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap();
    let mut routes = BTreeSet::new();
    for (file, names) in ENUMS {
        let source = std::fs::read_to_string(root.join(file)).unwrap();
        routes.extend(names.iter().flat_map(|name| variants(&source, name)));
    }

    let known = rows.iter().map(|row| row.variant.as_str()).chain(CHANGE_NOTHING.split_whitespace());
    let known: BTreeSet<String> = known.map(str::to_owned).collect();
    let differences: Vec<_> = routes.symmetric_difference(&known).collect();
    assert!(differences.is_empty(), "these routes lack a row, or no longer exist: {differences:?}");
}

pub(super) fn is_refusal(answer: &Response) -> bool {
    let is_sent_to_sign_in = answer.status == 303 && answer.header("location").starts_with("/ui/-/sign-in");
    let texts = ["may not act for another site", "this site does not know the rule"];
    [401, 403].contains(&answer.status.as_u16())
        || is_sent_to_sign_in
        || texts.iter().any(|refusal| text(answer).contains(refusal))
}

/// Returns the answers that do not fit their rows. `visitors` are the callers of the page.
pub(super) async fn walk(node: &Node, callers: &[Caller<'_>], visitors: &[Caller<'_>]) -> Vec<String> {
    let rows = rows();
    assert_each_route_has_a_row(&rows);

    let mut flaws = Vec::new();
    for Row { variant, request, body, needs } in &rows {
        let (method, path) = request.split_once(' ').unwrap();
        let (field, senders) = if path.starts_with("/ui/") { ("cookie", visitors) } else { ("authorization", callers) };

        for (caller, credentials, has) in senders {
            let mut fields =
                vec![("content-type", "application/json"), ("sec-fetch-site", "same-origin"), ("flotilla-pushed", "?")];
            fields.extend((!credentials.is_empty()).then_some((field, credentials.as_str())));
            let client = node.client();
            let answer =
                client.send_body(method.parse().unwrap(), path, &fields, full(body.clone().into())).await.unwrap();

            if variant == "Work::DeleteRepository" && !is_refusal(&answer) {
                node.ask(&["repository", "undelete", "pay/spare"]).await;
            }

            let is_met = needs.split(" | ").any(|need| has.split(' ').any(|word| word == need));
            // The node has no cache, which is the answer to an admin who purges it.
            let lacks_route = answer.status == 405 && path != "/ui/-/admin/cache";
            let is_broken = answer.status.is_server_error() || lacks_route;
            if is_broken || is_refusal(&answer) == is_met {
                flaws.push(format!("{variant}, {request} by {caller}: {} {:.200}", answer.status, text(&answer)));
            }
        }
    }
    flaws
}
