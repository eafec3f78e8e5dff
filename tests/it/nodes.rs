//! Commands of operators that change the members of the cluster.

use crate::mtls::{certificates, operate, section};
use flotilla_tests::{
    cluster::{Cluster, Node},
    wait_for,
};
use serde_json::{Value, json};
use std::time::Duration;
use tempfile::TempDir;

const LIMIT: Duration = Duration::from_secs(60);

/// Runs `flotillactl` over the socket of a node; returns exit code, standard output and standard error.
async fn ask(node: &Node, arguments: &[&str]) -> (Option<i32>, String, String) {
    let ended = node.operate(arguments, LIMIT).await.unwrap();
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    (ended.status.code(), text(&ended.stdout), text(&ended.stderr))
}

async fn id(node: &Node) -> u64 {
    node.status().await.unwrap().node_id.as_u64().unwrap()
}

#[tokio::test]
async fn operators_change_the_members_through_any_node() {
    let dir = TempDir::new().unwrap();
    certificates(dir.path()).unwrap();
    let audit = dir.path().join("audit.json");
    let sections = format!("audit:\n  enabled: true\n  path: {}\n", audit.display());
    let builder = Cluster::builder().cluster_section(&section(dir.path())).sections(&sections);
    let mut cluster = builder.start().await.unwrap();
    let spare = cluster.add().unwrap();
    cluster.restart(spare).await.unwrap();
    let leader = cluster.leader().await;
    let (asked, old) = (&cluster.nodes[(leader + 1) % 3], &cluster.nodes[(leader + 2) % 3]);
    let (leader, asked_id) = (id(&cluster.nodes[leader]).await, id(asked).await);
    let spare_id = id(&cluster.nodes[spare]).await;
    wait_for("the status of all members", LIMIT, || async {
        let (_, out, _) = ask(asked, &["status", "--json"]).await;
        let status: Value = serde_json::from_str(&out).ok()?;
        let members = status["members"].as_array()?;
        let is_known = |member: &Value| member["version"].is_string() && member["role"].is_string();
        (status["voters_wanted"] == 3 && members.len() == 4 && members.iter().all(is_known)).then_some(())
    })
    .await;
    let (code, out, _) = ask(asked, &["node", "list"]).await;
    assert!(code == Some(0) && out.lines().count() == 5 && out.contains("leader") && out.contains("learner"), "{out}");

    let spare_text = spare_id.to_string();
    let (code, _, err) = ask(asked, &["node", "promote", &spare_text]).await;
    assert!(
        code == Some(1) && err.starts_with("flotillactl: all 3 voters answer"),
        "no voter is silent and no seat is free: {err}"
    );
    let (code, _, err) = ask(asked, &["node", "remove", "nobody"]).await;
    assert!(code == Some(1) && err.contains("no member is named \"nobody\""), "{err}");
    let (code, _, err) = ask(asked, &["node", "replace", &spare_text, &old.cluster]).await;
    assert!(code == Some(1) && err.contains("is not a voter"), "the nodes are in the wrong order: {err}");
    assert_eq!(ask(asked, &["node", "replace"]).await.0, Some(2), "the nodes are missing");
    wait_for("the audit line of the refused request", LIMIT, || async {
        let text = std::fs::read_to_string(&audit).ok()?;
        let mut lines = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        let is_it = |line: Value| line["event"] == "replace" && line["outcome"] == "refused";
        lines.any(is_it).then_some(())
    })
    .await;

    // By its address, over the cluster port of a follower.
    let replace = ["node", "replace", &old.cluster, &spare_text, "--json"];
    let (code, out, err) = operate(&asked.cluster, dir.path(), &replace).await;
    assert_eq!(code, Some(0), "{err}");
    let mut voters = vec![leader, asked_id, spare_id];
    voters.sort_unstable();
    let seats: Value = serde_json::from_str(&out).unwrap();
    assert_eq!((&seats["voters"], &seats["learners"], &seats["wanted"]), (&json!(voters), &json!([]), &json!(3)));

    let (code, out, err) = ask(asked, &["node", "transfer", &spare_text]).await;
    assert_eq!((code, out), (Some(0), format!("node {spare_id} leads\n")), "{err}");
    let (code, out, err) = ask(asked, &["node", "remove", &leader.to_string()]).await;
    let wanted = format!("node {leader} is removed; voters: {asked_id}, {spare_id}\n");
    assert_eq!((code, out), (Some(0), wanted), "{err}");
    let (code, _, err) = ask(asked, &["cluster", "voters", "4"]).await;
    assert!(code == Some(1) && err.contains("must be 1, 3, 5 or 7"), "{err}");
    let (code, out, err) = ask(asked, &["cluster", "voters", "5"]).await;
    let wanted = "the cluster wants 5 voters and has 2: start 3 more nodes\n";
    assert_eq!((code, out.as_str()), (Some(0), wanted), "{err}");
    let (_, out, _) = ask(asked, &["status"]).await;
    assert!(out.contains("problem: 2 of 5 voters: start another node"), "{out}");
}

#[tokio::test]
async fn a_node_that_waits_says_once_what_it_waits_for() {
    let mut cluster = Cluster::builder().prepare().unwrap();
    cluster.nodes[0].start().unwrap();
    let node = &cluster.nodes[0];
    let reason =
        format!("waiting for {}, {}, listed in cluster.peers", cluster.nodes[1].cluster, cluster.nodes[2].cluster);
    let said = || node.log_text().matches(&reason).count();
    node.wait_log(&reason).await;
    let (_, out, _) = ask(node, &["status"]).await;
    assert!(out.contains(&format!("problem: {reason}")), "{out}");
    // Nothing else can show that the reason is not repeated.
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(said() <= 2, "{}", node.log_text());
}
