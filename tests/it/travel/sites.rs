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
    let sections = format!("replication: {}\nevents: {{keep: 1s}}\n", json!({ "rules": rules }));
    let mut east = Cluster::builder().sections(&sections).start().await.unwrap();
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
    let node = &east.nodes[0];
    let are_gone = || async { (!node.ask(&["events"]).await.contains("prod/")).then_some(()) };
    wait_for("the end of the events", LIMIT, are_gone).await;
    set(Line::FAST);
    arrives(&[format!("prod/api@{digest}")]).await;
    assert_eq!(tags(&targets[0].0, "staging/api").await, Some(BTreeMap::new()));

    // If an event expires during an election, the new leader cannot know what it was about, and compares everything.
    for number in 0..east.nodes.len() {
        east.nodes[number].kill();
        east.nodes[number].environment.push(("REGISTRY_EVENTS_KEEP".to_owned(), "1h".to_owned()));
        east.restart(number).await.unwrap();
    }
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
