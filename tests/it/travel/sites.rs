//! A cluster replicates to another one and to registry:2, over lines that fail.

use super::*;
use flotilla_tests::{haproxy::Haproxy, in_time};
use std::time::Instant;

async fn until_both_rules_are_idle(node: &Node) {
    wait_for("two idle rules", LIMIT, || async {
        let output = node.operate(&["replication", "status"], LIMIT).await.ok()?;
        let status = String::from_utf8_lossy(&output.stdout);
        (status.lines().filter(|line| line.ends_with("up to date")).count() == 2).then_some(())
    })
    .await;
}

/// Restarts the nodes one by one with another `events.keep`.
async fn restart_with_events_kept_for(cluster: &mut Cluster, keep: &str) {
    for number in 0..cluster.nodes.len() {
        cluster.nodes[number].kill();
        cluster.nodes[number].environment.push(("REGISTRY_EVENTS_KEEP".to_owned(), keep.to_owned()));
        cluster.restart(number).await.unwrap();
    }
}

async fn until_events_have_expired(node: &Node, repository: &str) {
    let are_gone = || async { (!node.ask(&["events"]).await.contains(repository)).then_some(()) };
    wait_for("the end of the events", LIMIT, are_gone).await;
}

/// Waits until a rule has queued a job for this item, and has failed to do it.
async fn until_failing(node: &Node, rule_name: &str, item_name: &str) {
    wait_for(&format!("a failure of rule {rule_name} for {item_name}"), LIMIT, || async {
        let output = node.operate(&["replication", "status", "--json"], LIMIT).await.ok()?;
        let status: Value = serde_json::from_slice(&output.stdout).ok()?;
        let rule = status["rules"].as_array()?.iter().find(|rule| rule["name"] == rule_name)?;

        let is_the_failure = |item: &Value| item["name"] == item_name && item["state"] == "failing";
        rule["items"].as_array()?.iter().any(is_the_failure).then_some(())
    })
    .await;
}

#[tokio::test]
#[ignore = "needs cosign, docker-registry, haproxy"]
async fn all_targets_end_with_the_same_tags_and_signatures_after_cuts_and_killed_leaders() {
    let dir = tempfile::tempdir().unwrap();
    let cosign = Cosign::new(dir.path()).await;
    let mut west = Cluster::builder().start().await.unwrap();
    let debian = Debian::start("").await.unwrap();
    let balancer = Haproxy::start(&west.addresses()).await.unwrap();
    let lines = [Relay::start(&balancer.listen).await.unwrap(), Relay::start(&debian.listen).await.unwrap()];
    let rule = |name, url| json!({"name": name, "to": url, "repositories": ["prod/**"], "deletes": true});
    let rules = json!([
        rule("a", format!("http://{}", lines[0].listen)),
        rule("b", format!("http://{}/east", lines[1].listen))
    ]);
    let mut east = with_rules(3, rules).start().await.unwrap();
    let (source, set) = (east.client(), |line| lines.iter().for_each(|relay| relay.set(line)));
    let targets = [
        (Client::new([&balancer.listen]), &balancer.listen, ""),
        (Client::new([&debian.listen]), &debian.listen, "east/"),
    ];
    let (signer, mut signed) = (east.nodes[0].http.clone(), Vec::new());
    let arrives = async |signed: &[String]| {
        for (target, host, prefix) in &targets {
            for repository in ["prod/api", "prod/web"] {
                until_same((&source, repository), (target, &format!("{prefix}{repository}"))).await;
            }
            for image in signed {
                let is_verified = || async {
                    cosign.verify(&format!("{host}/{prefix}{image}")).await.inspect_err(|why| println!("{why}")).ok()
                };
                wait_for("the signatures", LIMIT, is_verified).await;
            }
        }
    };

    source.push_image("staging/api", "v0", "not for the rule").await.unwrap();
    for round in 0..6 {
        set([Line::Takes(Duration::from_millis(10)), Line::Cut][round % 2]);
        lines[0].break_every(20_000, 2);
        push_large(&source, "prod/web", &format!("v{round}"), round as u64, 300_000).await;
        let digest = source.push_image("prod/api", &format!("v{round}"), &round.to_string()).await.unwrap();
        source.push_image("prod/api", "latest", &round.to_string()).await.unwrap();
        if round % 3 == 1 {
            cosign.sign(&format!("{signer}/prod/api@{digest}")).await;
            signed.push(format!("prod/api@{digest}"));
        }
        if [3, 4].contains(&round) {
            // Another tag has the same digest, and registry:2 deletes only by digest.
            source.push_image("prod/api", &format!("twin{round}"), &(round - 3).to_string()).await.unwrap();
            delete(&source, "prod/api", &format!("v{}", round - 3)).await;
        }
        let site = if round % 3 == 2 { &mut west } else { &mut east };
        let leader = site.leader().await;
        site.nodes[leader].kill();
        site.nodes[leader].start().unwrap();
        site.wait_ready().await;
    }
    set(Line::FAST);
    arrives(&signed).await;

    set(Line::Cut);
    delete(&source, "prod/web", "v2").await;
    let digest = source.push_image("prod/api", "latest", "during the outage").await.unwrap();
    cosign.sign(&format!("{signer}/prod/api@{digest}")).await;

    // The outage outlasts the events. A short `events.keep` from the start could drop one before the rule has read it.
    until_failing(&east.nodes[0], "b", "prod/web:v2").await;
    restart_with_events_kept_for(&mut east, "1s").await;
    until_events_have_expired(&east.nodes[0], "prod/").await;
    set(Line::FAST);
    arrives(&[format!("prod/api@{digest}")]).await;
    assert_eq!(tags(&targets[0].0, "staging/api").await, Some(BTreeMap::new()));

    // If an event expires during an election, the new leader cannot know what it was about, and compares everything.
    restart_with_events_kept_for(&mut east, "1h").await;
    until_both_rules_are_idle(&east.nodes[0]).await;

    // A Flotilla is checked every few seconds, but registry:2 is left alone.
    let before = lines[1].bytes();
    source.push_image("staging/api", "v1", "not for the rule either").await.unwrap();
    let leader = east.leader().await;
    east.nodes[leader].kill();
    east.restart(leader).await.unwrap();
    // A new leader has read the event, and has sent nothing either.
    source.push_image("staging/api", "v2", "nor this one").await.unwrap();
    until_both_rules_are_idle(&east.nodes[leader]).await;
    assert_eq!(lines[1].bytes(), before);

    source.push_image("prod/api", "fresh", "small").await.unwrap();
    let began = Instant::now();
    until_same((&source, "prod/api"), (&targets[0].0, "prod/api")).await;
    println!("a small image was at the other site after {:?}", began.elapsed());
    assert!(began.elapsed() < in_time(Duration::from_secs(5)));
}

#[tokio::test]
#[ignore = "needs docker-registry"]
async fn a_rule_that_has_missed_events_copies_the_pushes_and_reports_the_deletions() {
    let debian = Debian::start("").await.unwrap();
    let mut east = Cluster::builder().nodes(1).sections("events: {enabled: true, keep: 1s}\n").prepare().unwrap();
    let source = east.client();
    let target = Client::new([&debian.listen]);

    let without_rule = std::fs::read_to_string(&east.nodes[0].config).unwrap();
    let rules = json!({"rules": to(&debian.listen, json!({"deletes": true}))});
    let with_rule = format!("{without_rule}replication: {rules}\n");
    let restart_with = async |cluster: &mut Cluster, config: &str| {
        cluster.nodes[0].kill();
        std::fs::write(&cluster.nodes[0].config, config).unwrap();
        cluster.restart(0).await.unwrap();
    };

    restart_with(&mut east, &with_rule).await;
    source.push_image("app", "old", "old").await.unwrap();
    until_names(&target, "app", &["old"]).await;
    until_idle(&east.nodes[0]).await;

    restart_with(&mut east, &without_rule).await;
    source.push_image("app", "new", "new").await.unwrap();
    delete(&source, "app", "old").await;
    until_events_have_expired(&east.nodes[0], "app").await;

    restart_with(&mut east, &with_rule).await;
    let has_compared = |rule: &Value| rule["reported"] == 1 && rule["waiting"] == 0;
    let rule = until_rule(&east.nodes[0], "a reported tag", has_compared).await;

    assert_eq!(rule["items"][0]["name"], "app:old");
    assert_eq!(Vec::from_iter(tags(&target, "app").await.unwrap().into_keys()), ["new", "old"]);
}

#[tokio::test]
async fn a_layer_over_a_line_that_breaks_ten_times_costs_less_than_one_and_a_half_times_its_size() {
    const SIZE: u64 = 32 << 20;
    for direction in ["to", "from"] {
        let other = alone().await;
        let line = Relay::start(&other.nodes[0].http).await.unwrap();
        let rule = json!({"name": "a", direction: format!("http://{}", line.listen), "repositories": ["**"], "interval": "2s"});
        let ours = with_rules(1, json!([rule])).start().await.unwrap();
        let (source, target) =
            if direction == "to" { (ours.client(), other.client()) } else { (other.client(), ours.client()) };
        line.break_every(SIZE / 11, 10);
        let layer = push_large(&source, "app", "v1", 1, SIZE).await;
        until_same((&source, "app"), (&target, "app")).await;
        println!("{direction}: the layer has cost {:.2} times its size", line.bytes() as f64 / SIZE as f64);
        assert!(line.breaks_left() == 0 && line.bytes() < SIZE * 3 / 2);
        assert_eq!(digest_of(&target.get(&format!("/v2/app/blobs/{layer}")).await.unwrap().body), layer);
    }
}
