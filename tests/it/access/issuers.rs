//! The keys of an issuer change, and the issuer fails.

use super::*;
use flotilla_tests::identity::github;

#[tokio::test]
async fn keys_rotate_and_a_silent_issuer_locks_out_no_known_key() {
    let issuer = Issuer::start().await;
    let mut cluster = issuer.cluster().nodes(1).start().await.unwrap();
    let status = async |node: &Node, signer: &Signer| {
        get(node, &basic("ci", &signer.sign(&github("pay", "main"))), "/auth/token").await.status.as_u16()
    };
    let problem = async |node: &Node| ask_json(node, &["status"]).await["problem"].as_str().map(str::to_owned);
    let (first, second, third) = (&issuer.signer, Signer::fresh("second"), Signer::fresh("third"));
    let node = &cluster.nodes[0];
    assert!(!may_pull(node, "").await && !may_pull(node, &basic("ci", &first.sign(&github("pay", "main")))).await);
    assert_eq!([status(node, first).await, status(node, &second).await], [200, 401]);
    *issuer.keys.lock() = vec![second.jwk()];
    assert_eq!([status(node, &second).await, status(node, first).await], [200, 401]);

    // Invented key ids cause no flood at the issuer.
    issuer.server.seen();
    assert_eq!(futures_util::future::join_all((0..50).map(|_| status(node, &third))).await, [401; 50]);
    assert!(issuer.server.seen().len() <= 10);

    issuer.keys.lock().clear();
    assert_eq!([status(node, &third).await, status(node, &second).await], [503, 200]);
    let said = wait_for("the problem", LIMIT, || problem(node)).await;
    assert!(said.contains("the keys of ci in auth.workloads") && said.contains("503"), "{said}");
    node.wait_metric(r#"flotilla_workload_keys_failing{source="ci"}"#, |failing| failing == 1.0).await;

    cluster.nodes[0].kill();
    cluster.restart(0).await.unwrap();
    let node = &cluster.nodes[0];
    assert_eq!(status(node, &second).await, 503);
    *issuer.keys.lock() = vec![second.jwk(), third.jwk()];
    assert_eq!([status(node, &second).await, status(node, &third).await], [200, 200]);
    // A set without a usable key withdraws all.
    let usable = std::mem::replace(&mut *issuer.keys.lock(), vec![json!({"kty": "oct"})]);
    assert_eq!([status(node, first).await, status(node, &second).await], [503, 503]);
    *issuer.keys.lock() = usable;
    assert_eq!(status(node, &second).await, 200);
    wait_for("the end of the problem", LIMIT, || async { problem(node).await.is_none().then_some(()) }).await;
}

#[tokio::test]
async fn a_job_logs_in_without_a_leader() {
    let issuer = Issuer::start().await;
    let mut cluster = issuer.cluster().start().await.unwrap();
    apply(&cluster.nodes[0], POLICY).await;
    let job = basic("ci", &issuer.signer.sign(&github("pay", "main")));
    let earlier = login(&cluster.nodes[0], &job).await;
    cluster.nodes[1..].iter_mut().for_each(Node::kill);
    let node = &cluster.nodes[0];
    let later = login(node, &job).await;
    assert!(later["refresh_token"].is_null(), "no login can be stored");
    get(node, &format!("Bearer {}", later["token"].as_str().unwrap()), "/v2/").await.expect(200).unwrap();
    refresh(&node.client(), &earlier).await.expect(200).unwrap();
}
