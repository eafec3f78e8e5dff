//! The routes and JSON fields of these features, for `interfaces.txt`.

use super::*;
use crate::releases::interfaces::{Lines, fields, response};

/// The interfaces of the version whose server is `program`.
pub(in crate::releases) async fn of(program: &Path) -> Lines {
    let mut site = BucketSite::prepare(program).await;
    site.fill().await;

    let mut lines = Lines::new();
    let token = site.registry.get("/v2/token?scope=repository:team/app:pull").await;
    response("public GET /v2/token", &token.expect(200).unwrap(), &mut lines);

    for (command, arguments) in [
        ("namespace create", "new --owner ann"),
        ("namespace quota", "new 1GiB"),
        ("namespace show", "new"),
        ("namespace transfer", "new --owner bob --yes"),
        ("namespace delete", "new --yes"),
        ("namespace list", ""),
        ("robot list", ""),
        ("inspect", "team/app:undated"),
    ] {
        let output = site.registry.ask(&format!("{command} {arguments}")).await;
        fields(&format!("json flotillactl {command}: "), &output, &mut lines);
    }
    lines
}
