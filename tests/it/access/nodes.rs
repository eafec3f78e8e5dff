//! Changes of access reach all nodes, and outlast failures and restores.

use super::*;
use crate::{garage, on_garage};
use flotilla_tests::{identity::github, in_time};
use rustix::process::Signal;
use std::time::Instant;

pub(super) fn bearer(login: &Value) -> String {
    format!("Bearer {}", login["token"].as_str().unwrap())
}

/// Waits until the archive has all changes so far, and returns this moment.
pub(super) async fn archived(node: &Node) -> String {
    let applied = node.status().await.unwrap().applied_index;
    let end = async || ask_json(node, &["backup", "status"]).await["spans"][0]["to"]["index"].as_u64();
    wait_for("the archive", LIMIT, || async { end().await.filter(|end| *end >= applied) }).await.to_string()
}

/// Each node must accept the callers before `end`, and refuse them soon after it.
async fn ends(cluster: &Cluster, callers: &[&str], end: impl Future<Output = String>) {
    let until = async |is_allowed: bool| {
        for (node, caller) in cluster.nodes.iter().flat_map(|node| callers.iter().map(move |caller| (node, caller))) {
            wait_for("the change", LIMIT, || async { (may_pull(node, caller).await == is_allowed).then_some(()) })
                .await;
        }
    };
    until(true).await;
    end.await;
    let ended = Instant::now();
    until(false).await;
    assert!(ended.elapsed() < in_time(Duration::from_secs(1)), "{:?}", ended.elapsed());
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_policy_keeps_nodes_with_an_open_configuration_closed() {
    let garage = garage().await;
    let mut cluster = on_garage(&garage).await.start().await.unwrap();
    let digest = cluster.client().push_image("pay/api", "v1", "one").await.unwrap();
    let refused = cluster.nodes[0].operate(&["robot", "create", "a", "--allow", "**:pull"], LIMIT).await.unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("flotillactl policy apply"), "{refused:?}");
    let before = archived(&cluster.nodes[0]).await;
    ends(&cluster, &[""], apply(&cluster.nodes[0], "rules: []")).await;
    let secret = robot(&cluster.nodes[1], "ci-pay").await;
    let by_digest = format!("/v2/pay/api/manifests/{digest}");
    let is_closed = async |node: &Node| {
        for path in ["/v2/", &by_digest, "/v2/_catalog", "/api/v1/repositories", "/api/v1/cluster"] {
            assert_eq!(get(node, "", path).await.status, 401, "{path}");
        }
    };

    // From the first answer of a node with an empty disk on.
    cluster.nodes[2].kill();
    cluster.wipe(2).unwrap();
    cluster.nodes[2].start().unwrap();
    let client = cluster.nodes[2].client();
    let answer = wait_for("the port", LIMIT, || async { client.send(Method::GET, &by_digest).await.ok() }).await;
    assert_eq!(answer.status, 401);

    // Without a leader.
    get(&cluster.nodes[0], &secret, &by_digest).await.expect(200).unwrap();
    archived(&cluster.nodes[0]).await;
    for number in [1, 2] {
        cluster.nodes[number].stop().await.unwrap();
    }
    is_closed(&cluster.nodes[0]).await;
    cluster.nodes[0].kill();

    // After a restore of a moment at which everybody had access.
    let (code, said) = cluster.nodes[0].command("restore", &["--set-aside", "--at", &before]).await;
    assert!(code == 0 && said.contains("only grants what the configuration did"), "{said}");
    cluster.restart(0).await.unwrap();
    is_closed(&cluster.nodes[0]).await;
    assert!(!may_pull(&cluster.nodes[0], &secret).await);
    assert!(
        apply(&cluster.nodes[0], "rules: [{repositories: 'pay/*', users: $all, rights: pull}]")
            .await
            .contains("version 3")
    );
    assert!(may_pull(&cluster.nodes[0], "").await);
    // docker only sends a password if it is asked for one.
    assert!(get(&cluster.nodes[0], "", "/v2/").await.header("www-authenticate").starts_with("Bearer"));
    assert!(
        may_pull(&cluster.nodes[0], &bearer(&login(&cluster.nodes[0], &robot(&cluster.nodes[0], "new").await).await))
            .await
    );
    cluster.nodes[0].ask(&["verify"]).await;
}

#[tokio::test]
#[ignore = "needs garage"]
async fn a_node_without_a_volume_keeps_all_and_a_restore_ends_the_logins() {
    let garage = garage().await;
    let (issuer, storage) = (Issuer::start().await, flotilla_tests::cluster::Storage::garage(&garage).await.unwrap());
    let mut cluster = issuer.cluster().nodes(1).storage(storage).start().await.unwrap();
    apply(&cluster.nodes[0], POLICY).await;
    let job = basic("ci", &issuer.signer.sign(&github("pay", "main")));
    let (secret, begun) = (robot(&cluster.nodes[0], "ci-pay").await, login(&cluster.nodes[0], &job).await);
    cluster.nodes[0].stop().await.unwrap();
    cluster.wipe(0).unwrap();
    cluster.restart(0).await.unwrap();
    let node = &cluster.nodes[0];
    assert!(may_pull(node, &secret).await && may_pull(node, &job).await && !may_pull(node, "").await);
    refresh(&node.client(), &begun).await.expect(200).unwrap();

    let moment = archived(node).await;
    node.ask(&["robot", "delete", "ci-pay"]).await;
    apply(node, "rules: []").await;
    cluster.nodes[0].stop().await.unwrap();
    let (code, said) =
        cluster.nodes[0].command("restore", &["--set-aside", "--undo-revocations", "--at", &moment]).await;
    assert!(code == 0 && said.contains("Version 1 of the policy"), "{said}");
    cluster.restart(0).await.unwrap();
    let node = &cluster.nodes[0];
    assert!(may_pull(node, &secret).await && may_pull(node, &job).await);
    let refused = refresh(&node.client(), &begun).await.expect(401).unwrap();
    assert!(String::from_utf8_lossy(&refused.body).contains("a restore of the registry has revoked this login"));
    assert_eq!(ask_json(node, &["login", "list"]).await["count"], 0);
}

#[tokio::test]
async fn a_moment_before_the_first_robot_is_closed_too() {
    let issuer = Issuer::start().await;
    let mut cluster = issuer.cluster().nodes(1).start().await.unwrap();
    let before = archived(&cluster.nodes[0]).await;
    robot(&cluster.nodes[0], "ci-pay").await;
    cluster.nodes[0].stop().await.unwrap();
    let (code, said) = cluster.nodes[0].command("restore", &["--set-aside", "--at", &before]).await;
    assert_eq!(code, 0, "{said}");
    let config = std::fs::read_to_string(&cluster.nodes[0].config).unwrap();
    std::fs::write(&cluster.nodes[0].config, config.split_once("auth: ").unwrap().0).unwrap();
    cluster.restart(0).await.unwrap();
    assert!(!may_pull(&cluster.nodes[0], "").await);
}

mod deadlines {
    use super::*;

    #[tokio::test]
    async fn every_node_refuses_within_a_second_and_pulls_write_nothing() {
        let issuer = Issuer::start().await;
        let mut cluster = issuer.cluster().start().await.unwrap();
        let [first, second, third] = [0, 1, 2].map(|number| &cluster.nodes[number]);
        let more = (0..999).map(|n| {
            format!(
                "  - {{repositories: ['other-{n}/{{x}}/**'], users: ['@ci:a-long-name-{n}/{{x}}'], rights: [pull]}}\r\n"
            )
        });
        let large: Vec<u8> =
            format!("\u{feff}{POLICY}{}", more.collect::<String>()).encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert!(apply(first, large).await.ends_with("1,001 changes; version 1 is in force\n"));

        // What one node gives out works on the next one at once.
        let job = basic("ci", &issuer.signer.sign(&github("pay", "main")));
        let (robot_secret, begun) = (robot(first, "ci-pay").await, login(second, &job).await);
        refresh(&third.client(), &begun).await.expect(200).unwrap();
        let robot_token = bearer(&login(third, &robot_secret).await);
        let before = first.status().await.unwrap().applied_index;
        for node in cluster.nodes.iter().cycle().take(100) {
            for caller in [&job, &bearer(&begun), &robot_secret, &robot_token] {
                assert!(may_pull(node, caller).await);
            }
            refresh(&node.client(), &begun).await.expect(200).unwrap();
        }
        // Time passes in the log, and each node may note the day on which the robot was used.
        assert!(first.status().await.unwrap().applied_index - before < 30);
        wait_for("the day of use", LIMIT, || async {
            ask_json(second, &["robot", "list"]).await["robots"][0]["last_used"].as_str().map(drop)
        })
        .await;

        let id = ask_json(first, &["login", "list"]).await["logins"][0]["id"].as_str().unwrap().to_owned();
        ends(&cluster, &[&bearer(&begun)], third.ask(&["login", "end", &id])).await;
        ends(&cluster, &[&robot_secret, &robot_token], second.ask(&["robot", "delete", "ci-pay"])).await;
        let check = ["access", "check", "ci:job", "pay/api", "push", "--group", "ci:acme/pay:refs/heads/main"];
        let said = first.ask(&check).await;
        assert!(
            said.contains("by rule 1 of version 1") && said.contains("member of ci:acme/pay:refs/heads/main"),
            "{said}"
        );
        ends(&cluster, &[&job, &bearer(&login(first, &job).await)], apply(third, "rules: []")).await;
        for (arguments, code) in [(&check[..], 1), (&["access", "check", "robot:ci-pay", "pay/api", "pull"], 2)] {
            assert_eq!(first.operate(arguments, LIMIT).await.unwrap().status.code(), Some(code));
        }

        // Of two operators who began with the same version, one is refused.
        let got = first.ask(&["policy", "get"]).await;
        let edits = [(first, "a"), (second, "b")].map(async |(node, name)| {
            let file = cluster.dir().join(name);
            std::fs::write(&file, format!("{got}groups: {{{name}: [ann]}}\n")).unwrap();
            node.operate(&["policy", "apply", &file.display().to_string()], LIMIT).await.unwrap().status.code().unwrap()
        });
        assert_eq!(futures_util::future::join_all(edits).await.iter().sum::<i32>(), 1);

        // A node that was frozen during a change does not answer by what it knew before.
        let leader = cluster.leader().await;
        let (frozen, secret) = ((leader + 1) % 3, robot(&cluster.nodes[leader], "late").await);
        assert!(may_pull(&cluster.nodes[frozen], &secret).await);
        cluster.nodes[frozen].process().signal(Signal::STOP);
        cluster.nodes[leader].ask(&["robot", "delete", "late"]).await;
        let pid = rustix::process::Pid::from_raw(cluster.nodes[frozen].process().pid().cast_signed()).unwrap();
        let thaw = async {
            // The promise holds from one second after the change, so this time is the condition.
            tokio::time::sleep(Duration::from_secs(1)).await;
            rustix::process::kill_process(pid, Signal::CONT).unwrap();
        };
        assert!(!tokio::join!(may_pull(&cluster.nodes[frozen], &secret), thaw).0);
    }
}
