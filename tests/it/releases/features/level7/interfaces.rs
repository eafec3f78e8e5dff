//! The routes and JSON fields of these features, for `interfaces.txt`.

use super::*;
use crate::releases::interfaces::{Lines, fields, response};

/// The interfaces of the version whose server is `program`.
pub(in crate::releases) async fn of(program: &Path) -> Lines {
    let mut registry = configured(program);
    let audit = registry.scratch_file("audit");
    registry.configure("audit", &json!({"enabled": true, "path": audit}));
    fill(&mut registry).await;

    let mut lines = Lines::new();
    let password = registry.ask("user add fritz").await["password"].take();
    let changed = users::change_password(&registry, "fritz", password.as_str().unwrap(), "chosen by fritz").await;
    response("public POST /api/v1/password", &changed, &mut lines);

    registry.push("team/app", "old", "old").await;
    let file = users::write_file(&registry, "hans");
    for (command, arguments) in [
        ("user add", "gina"),
        ("user reset", "gina"),
        ("user disable", "gina"),
        ("user list", ""),
        ("user enable", "gina"),
        ("user remove", "gina"),
        ("user import", &file),
        ("robot edit", "builder --allow pay/**:pull"),
        ("storage", ""),
        ("delete --purge", "team/app:old --yes"),
        ("gc purge", "--yes"),
    ] {
        let output = registry.ask(&format!("{command} {arguments}")).await;
        fields(&format!("json flotillactl {command}: "), &output, &mut lines);
    }

    registry.stop().await;
    for line in fs::read_to_string(audit).unwrap().lines() {
        let line: Value = serde_json::from_str(line).unwrap();
        fields(&format!("json audit {}: ", line["event"]), &line, &mut lines);
    }
    lines
}
