//! The routes and JSON fields of these features, for `interfaces.txt`.

use super::*;
use crate::releases::interfaces::{Lines, fields, response};
use flotilla_tests::http::Response;

const PASSWORD: &str = "secret";
/// Keys of a policy whose plan removes tags and blocks images.
const STRICTER: &str = "retention: [{repositories: 'ci/**', tags: '*', last: 1}]
trust: [{repositories: 'prod/**', severity: low}]
";

/// The interfaces of the version whose server is `program`.
pub(in crate::releases) async fn of(program: &Path) -> Lines {
    let mut site = Site::prepare(program).await;
    let audit = site.scratch_file("audit");
    site.configure("audit", &json!({"enabled": true, "path": audit}));
    add_admin(&mut site);
    let facts = fill(&mut site).await;
    hold_a_tag(&site).await;

    let mut lines = Lines::new();
    read_routes(&site, &mut lines).await;
    robot_routes(&site, &mut lines).await;
    scan_routes(&site, &facts.robots.scanner, &mut lines).await;
    login_routes(&site, &facts.logins.client, &mut lines).await;
    commands(&site, &mut lines).await;
    site.stop().await;
    for line in fs::read_to_string(audit).unwrap().lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        fields(&format!("json audit {}: ", line["event"]), &line, &mut lines);
    }
    lines
}

/// Adds the user `admin`, who may see the cluster and manage robots.
fn add_admin(site: &mut Site) {
    let file = site.scratch_file("htpasswd");
    fs::write(&file, format!("admin:{}\n", bcrypt::hash(PASSWORD, 5).unwrap())).unwrap();
    site.configure("access", &json!({"observers": ["admin"]}));
    site.cluster.nodes[0].environment.extend([
        ("REGISTRY_AUTH_HTPASSWD_REALM".to_owned(), "tests".to_owned()),
        ("REGISTRY_AUTH_HTPASSWD_PATH".to_owned(), file.display().to_string()),
    ]);
}

/// Causes a conflict, so that the status of replication has an item and a problem.
async fn hold_a_tag(site: &Site) {
    site.target.client().push_image("shared/app", "pending", "newer").await.unwrap();
    site.run("replication resume west").await;
    site.until("replication status", |status| status["rules"][0]["held"] == 1).await;
}

async fn get_as(site: &Site, authorization: &str, path: &str) -> Response {
    site.send(Method::GET, path, &[("authorization", authorization)], "").await.expect(200).unwrap()
}

async fn read_routes(site: &Site, lines: &mut Lines) {
    let admin = basic("admin", PASSWORD);
    for path in [
        "/api/v1/findings/CVE-2099-0001",
        "/api/v1/images/prod/blocked:v1",
        "/api/v1/images/prod/failed:v1",
        "/api/v1/images/kept/app:latest",
        "/api/v1/tags/prod/blocked",
        "/api/v1/tags/kept/app",
        "/api/v1/repositories/kept",
        "/api/v1/repositories/kept/full",
    ] {
        response(&format!("public GET {path}"), &get_as(site, &admin, path).await, lines);
    }
    let cluster = json_of(get_as(site, &admin, "/api/v1/cluster").await);
    fields("json public GET /api/v1/cluster: .replication", &cluster["replication"], lines);
    let blocked = "/v2/prod/blocked/manifests/v1";
    response(&format!("public GET {blocked}"), &site.get(blocked).await, lines);
}

async fn robot_routes(site: &Site, lines: &mut Lines) {
    let admin = basic("admin", PASSWORD);
    for (path, body) in [
        ("/api/v1/robots", json!({"name": "reader", "allow": ["pay/**:pull"], "life": "1d"})),
        ("/api/v1/robots/rotate", json!({"name": "reader", "overlap": "1h", "life": "2d"})),
        ("/api/v1/robots", json!({"name": "unused", "allow": ["pay/**:pull"]})),
        ("/api/v1/robots/delete", json!({"name": "unused"})),
    ] {
        response(&format!("public POST {path}"), &site.post(&admin, path, &body).await.expect(200).unwrap(), lines);
    }
    response("public GET /api/v1/robots", &get_as(site, &admin, "/api/v1/robots").await, lines);
}

async fn scan_routes(site: &Site, scanner: &str, lines: &mut Lines) {
    let newer_database = json!({"database": "2025-02-01T00:00:00Z", "cursor": ""});
    let due = site.post(scanner, "/api/v1/scans", &newer_database).await;
    response("public POST /api/v1/scans", &due.expect(200).unwrap(), lines);
    let recorded = scans::push_scanned(site, scanner, "prod/new", &json!({"findings": []})).await;
    response("public POST /api/v1/scans/IMAGE", &recorded.expect(200).unwrap(), lines);
}

async fn login_routes(site: &Site, secret: &str, lines: &mut Lines) {
    response("public GET /ui/-/provider", &site.get("/ui/-/provider").await, lines);
    response("public GET /auth/token", &logins::request_login(site, "deploy").await.expect(200).unwrap(), lines);
    response("public POST /auth/token", &logins::refresh(site, secret).await.expect(200).unwrap(), lines);
    let ann = basic("ann", secret);
    let list = get_as(site, &ann, "/api/v1/logins").await;
    response("public GET /api/v1/logins", &list, lines);
    let ended = site.post(&ann, "/api/v1/logins/end", &json!({"id": json_of(list)["logins"][0]["id"]})).await;
    response("public POST /api/v1/logins/end", &ended.expect(200).unwrap(), lines);
}

async fn commands(site: &Site, lines: &mut Lines) {
    let mistaken = policy::write(site, "rules: [{repositories: '**', users: $all, rights: [fly]}]");
    fields("json flotillactl policy plan: ", &site.ask(&format!("policy plan {mistaken}")).await, lines);
    let stricter = policy::write(site, &format!("{}{STRICTER}", policy::FIRST));
    let host = &site.node().http;
    for (command, arguments) in [
        ("policy get", ""),
        ("policy plan", &stricter),
        ("access check", "oidc:carl pay/api delete"),
        ("access test", "admin"),
        ("robot create", "other --allow pay/**:pull"),
        ("robot rotate", "builder"),
        ("robot list", ""),
        ("robot delete", "other"),
        ("login list", ""),
        ("login end", "ci:build"),
        ("trust why", "prod/blocked:v1"),
        ("trust why", "prod/failed:v1"),
        ("trust find", "CVE-2099-0001"),
        ("repository list", "kept/"),
        ("tags", "kept/app"),
        ("inspect", "kept/app:latest"),
        ("why", "kept/app:latest"),
        ("usage", "kept"),
        ("usage", "kept/full"),
        ("history", "kept/app:latest"),
        ("rollback", "kept/app:latest"),
        ("copy", &format!("http://{host}/kept/app:v1 http://{host}/kept/copy:first")),
        ("export", &format!("http://{host}/kept/app:v1 --output exported.tar")),
        ("import", &format!("exported.tar http://{host}/kept/imported")),
        ("delete", "kept/copy:first"),
        ("replication status", ""),
        ("replication pause", "west"),
        ("replication resume", "west"),
        ("adopt status", ""),
        ("adopt run", ""),
        ("adopt commit", "--accept-loss"),
        ("backup status", ""),
        ("retention status", ""),
        ("policy apply", &format!("{stricter} --remove 1")),
        ("retention undo", "1"),
    ] {
        fields(&format!("json flotillactl {command}: "), &site.ask(&format!("{command} {arguments}")).await, lines);
    }
}
