//! A takeover loses nothing: not to the new home's retention, to a site without its store, or to an older tag.

use super::*;
use flotilla_tests::{
    cluster::Storage,
    gcs::{self, Gcs},
};
use std::{
    future::ready,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

#[tokio::test]
async fn a_new_home_whose_retention_is_stricter_waits_for_an_operator() {
    let west = alone().await;
    let east = with_rules(1, to(&west.nodes[0].http, json!({"failover": true}))).start().await.unwrap();
    let home = &east.nodes[0];
    let standby = &west.nodes[0];
    let keeps = |last: u64| json!([{"repositories": ["team/**"], "tags": ["*"], "last": last}]);
    for node in [home, standby] {
        keep(node, json!({"retention": keeps(1)})).await;
    }
    // The rule has no `access`, so only the home has the owner's document.
    let document = home.config.with_extension("document").display().to_string();
    std::fs::write(&document, json!({"retention": keeps(100)}).to_string()).unwrap();
    home.ask(&["namespace", "apply", "team", &document]).await;
    let releases = ["v1", "v2", "v3"];
    for tag in releases {
        east.client().push_image("team/app", tag, tag).await.unwrap();
    }
    // For some time, the standby also keeps this one because it was pulled at the home.
    assert_eq!(pull(&east.client(), "team/app", "v2").await, 200);
    until_printed(standby, "running list", "site:").await;
    compared(home).await;

    let removals = "retention would remove 1 of the home's tags and images at once and 1 later";
    let policy = standby.config.with_extension("policy");
    let plan = printed(standby, &format!("policy plan {}", policy.display())).await;
    assert!(plan.contains(removals) && plan.contains("after a takeover, retention would remove it at once"), "{plan}");
    assert!(printed(standby, "replication takeover west --dry-run").await.contains(removals));
    assert!(printed(standby, "replication status").await.contains("standby"));

    let said = printed(standby, "replication takeover west").await;
    assert!(said.contains(removals) && said.contains("this site is the home"), "{said}");
    assert!(printed(standby, "status").await.contains("garbage collection is paused: this site has taken over west@"));
    assert!(printed(standby, "retention status").await.contains("retention waits"));
    compared(home).await;
    for site in [&east, &west] {
        assert_eq!(names(&site.client(), "team/app").await, releases);
    }

    // The operator wants these rules.
    standby.ask(&["gc", "resume"]).await;
    until_names(&east.client(), "team/app", &["v2", "v3"]).await;

    // The first home would remove nothing, so it does not wait.
    compared(home).await;
    assert!(!printed(home, "replication takeover west").await.contains("would remove"));
    home.wait_healthy().await;
}

#[tokio::test]
async fn a_standby_without_its_store_is_not_up_to_date_and_does_not_get_the_home() {
    let [refuses_reads, refuses_writes] = [(); 2].map(|()| Arc::new(AtomicBool::new(false)));
    let reads = refuses_reads.clone();
    let writes = refuses_writes.clone();
    let content = Gcs::default();
    let bucket = Mock::start(move |asked: Asked| {
        let refuses = if asked.uri().path().starts_with("/token") {
            false
        } else if asked.method() == Method::GET || asked.method() == Method::HEAD {
            reads.load(Ordering::SeqCst)
        } else {
            writes.load(Ordering::SeqCst)
        };
        ready(if refuses { gcs::error(403, "AccessDenied") } else { content.answer(&asked) }.map(full))
    })
    .await
    .unwrap();
    let driver = json!({"bucket": gcs::BUCKET, "credentials": Gcs::key(&bucket.address)});
    let west = Cluster::builder().nodes(1).storage(Storage::Other(format!("gcs: {driver}"))).start().await.unwrap();
    let east = with_rules(1, to(&west.nodes[0].http, json!({"failover": true}))).start().await.unwrap();
    let home = &east.nodes[0];
    let standby = &west.nodes[0];
    east.client().push_image("app", "v1", "v1").await.unwrap();
    compared(home).await;

    for (fault, problem) in
        [(&refuses_writes, "cannot write to its blob store"), (&refuses_reads, "cannot read its blob store")]
    {
        fault.store(true, Ordering::SeqCst);
        let refusal = printed(standby, "replication takeover west").await;
        assert!(refusal.contains(problem), "{refusal}");
        let rule = until_rule(home, problem, |rule| rule["problem"].to_string().contains(problem)).await;
        assert_ne!(rule["waiting"], 0);
        east.client().push_image("app", "v1", "v1").await.unwrap();

        fault.store(false, Ordering::SeqCst);
        compared(home).await;
    }
    assert!(printed(standby, "replication takeover west").await.contains("this site is the home"));
}

#[tokio::test]
async fn a_tag_that_was_set_later_at_the_returning_site_is_held_with_both_digests() {
    let west = alone().await;
    let line = Relay::start(&west.nodes[0].http).await.unwrap();
    let east = with_rules(1, to(&line.listen, json!({"failover": true}))).start().await.unwrap();
    let old = east.client().push_image("app", "prod", "old").await.unwrap();
    let new = east.client().push_image("app", "v2", "new").await.unwrap();
    compared(&east.nodes[0]).await;

    // Both sites have the image, so only its tag shows the promotion.
    line.set(Line::Cut);
    east.client().push_image("app", "prod", "new").await.unwrap();
    west.nodes[0].ask(&["replication", "takeover", "west", "--force"]).await;
    line.set(Line::FAST);
    let rule = until_rule(&east.nodes[0], "a held tag", |rule| rule["held"] == 1).await;
    let problem = rule["problem"].to_string();
    assert!(problem.contains("app:prod") && problem.contains(&format!("source {old}, target {new}")), "{problem}");
    assert_eq!(tags(&east.client(), "app").await.unwrap()["prod"], new);

    // The promotion is repeated at the new home.
    west.client().push_image("app", "prod", "new").await.unwrap();
    assert_eq!(until_idle(&east.nodes[0]).await["held"], 0);
}

#[tokio::test]
async fn a_tag_that_is_set_at_the_target_during_a_copy_is_held() {
    let west = alone().await;
    let line = Relay::start(&west.nodes[0].http).await.unwrap();
    let east = with_rules(1, to(&line.listen, json!({}))).start().await.unwrap();
    east.client().push_image("app", "moved", "old").await.unwrap();
    compared(&east.nodes[0]).await;

    for (held, tag) in (1..).zip(["moved", "new"]) {
        // The rule has decided when the layer is on its way.
        line.hold_after(100_000);
        east.client().push_image("app", tag, &tag.repeat(100_000)).await.unwrap();
        line.wait_held().await;
        let hotfix = west.client().push_image("app", tag, "hotfix").await.unwrap();
        line.set(Line::FAST);

        until_rule(&east.nodes[0], "a held tag", |rule| rule["held"] == held).await;
        assert_eq!(tags(&west.client(), "app").await.unwrap()[tag], hotfix);
    }
}

#[tokio::test]
async fn a_standby_takes_all_copies_and_forgets_a_planned_move_when_it_restarts() {
    let mut west = alone().await;
    let east = with_rules(1, to(&west.nodes[0].http, json!({"failover": true}))).start().await.unwrap();
    let home = &east.nodes[0];
    keep(&west.nodes[0], json!({"quotas": [{"namespace": "team", "bytes": "1KB"}]})).await;
    for tag in ["v1", "v2"] {
        east.client().push_image("team/app", tag, &tag.repeat(1_000)).await.unwrap();
    }
    compared(home).await;
    assert_eq!(names(&west.client(), "team/app").await, ["v1", "v2"]);

    home.ask(&["replication", "pause", "west"]).await;
    tokio::select! {
        said = printed(&west.nodes[0], "replication takeover west") => panic!("the rule is paused: {said}"),
        _ = until_printed(&west.nodes[0], "replication status", "taking over") => {}
    }
    west.nodes[0].kill();
    west.restart(0).await.unwrap();
    home.ask(&["replication", "resume", "west"]).await;
    compared(home).await;

    assert!(printed(&west.nodes[0], "replication status").await.contains(": standby"));
    east.client().push_image("team/app", "v3", "v3").await.unwrap();
}
