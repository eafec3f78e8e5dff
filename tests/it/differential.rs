//! Sends the same requests to Debian's `docker-registry` and to this registry: responses must be equal or differ as documented.

use flotilla_tests::{
    differential::{groups, material::Material, proxy, rules::Ledger, run},
    upstream::Upstream,
};
use tempfile::TempDir;

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn every_answer_is_as_of_docker_registry_or_a_listed_difference() {
    let dir = TempDir::new().unwrap();
    let material = Material::new(dir.path().join("files")).unwrap();
    let upstream = Upstream::start().await.unwrap();
    let mut groups = groups(&material);
    groups.push(proxy::group(&material, &upstream).await.unwrap());
    let mut ledger = Ledger::default();
    for group in groups {
        if let Err(error) = run(&group, &material, dir.path(), &mut ledger).await {
            ledger.failures.push(format!("{}: {error:#}", group.name));
        }
    }
    println!("{}", ledger.summary());
    let mut failures = std::mem::take(&mut ledger.failures);
    failures.extend(ledger.rotten());
    assert!(failures.is_empty(), "{} failures\n{}", failures.len(), failures.join("\n"));
    assert!(ledger.requests >= 150, "a short script");
}
