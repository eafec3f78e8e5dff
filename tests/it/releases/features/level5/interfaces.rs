//! The routes and JSON fields of these features, for `interfaces.txt`.

use super::*;
use crate::releases::interfaces::{Lines, fields, response};

/// The interfaces of the version whose server is `program`.
pub(in crate::releases) async fn of(program: &Path) -> Lines {
    let mut sites = Sites::prepare(program).await;
    sites.fill().await;

    let mut lines = Lines::new();
    routes(&sites.home, &mut lines).await;
    commands(&sites.home, &mut lines).await;
    fields(
        "json flotillactl replication takeover: ",
        &sites.standby.ask("replication takeover west").await,
        &mut lines,
    );
    lines
}

async fn routes(home: &Registry, lines: &mut Lines) {
    response("public GET /api/v1/reports/IMAGE", &home.get(&images::report_path(home).await).await, lines);

    let reporter = robots::credentials(home, "robot rotate reporter").await;
    let accepted = home.post(&reporter, "/api/v1/running/staging", &json!({"images": ["prod/app:running"]})).await;
    response("public POST /api/v1/running/SOURCE", &accepted.expect(200).unwrap(), lines);

    // Other tests keep this document true.
    let admin = teams::user("root");
    let document = json_of(home.send(Method::GET, "/api/v1/openapi.json", &[("authorization", &admin)], "").await);
    for (path, methods) in document["paths"].as_object().unwrap() {
        lines.extend(methods.as_object().unwrap().keys().map(|method| format!("operation {method} {path}")));
    }
    for (name, schema) in document["components"]["schemas"].as_object().unwrap() {
        let properties = schema["properties"].as_object().into_iter().flatten();
        lines.extend(properties.map(|(property, _)| format!("schema {name}.{property}")));
    }
}

async fn commands(home: &Registry, lines: &mut Lines) {
    let document = policy::write(home, "rules: []");
    for (command, arguments) in [
        ("namespace list", ""),
        ("namespace get", "pay"),
        ("namespace plan", &format!("pay {document}")),
        ("namespace activity", "pay"),
        ("webhook test", "pay deploy"),
        ("webhook list", "pay"),
        ("repository describe", "pay/api"),
        ("repository trash", ""),
        ("robot list", ""),
        ("access who", "pay/api"),
        ("account list", ""),
        ("account show", "eve"),
        ("account block", "bob"),
        ("account unblock", "bob"),
        ("running list", ""),
        ("why", "prod/app:running"),
        ("trust find", "openssl"),
        ("store status", "--wait"),
        ("broken", ""),
    ] {
        fields(&format!("json flotillactl {command}: "), &home.ask(&format!("{command} {arguments}")).await, lines);
    }
}
