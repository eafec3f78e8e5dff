//! Pulls use the second store, and the first one is repaired from it.

use super::*;
use flotilla_tests::relay::Line;
use http::Method;

#[tokio::test]
async fn missing_and_damaged_objects_are_served_and_repaired() {
    let mut cluster = Cluster::builder().nodes(1).prepare().unwrap();
    let [first, second] = ["first", "second"].map(|name| folder(&cluster, name));
    start_with(&mut cluster, &directory(&first), Some(&directory(&second))).await;
    let node = &cluster.nodes[0];
    let lengths = [1_001, 1_002, 3 << 20, 1_004, 1_005];
    let mut layers = Vec::new();
    for length in lengths {
        layers.push((push(&node.client(), &format!("v{length}"), length).await, object(&first, length).await.unwrap()));
    }
    copied(node).await;
    let [missing, small, large, unpulled, twice] = &layers[..] else { unreachable!() };
    let originals = Vec::from_iter(layers.iter().map(|(_, file)| fs::read(file).unwrap()));

    fs::remove_file(&missing.1).unwrap();
    pull(node, &missing.0).await.unwrap();
    flip(&small.1, 7);
    pull(node, &small.0).await.unwrap();
    // The start of the damaged block may have been sent before its end was read.
    flip(&large.1, 3 << 19);
    if pull(node, &large.0).await.is_err() {
        pull(node, &large.0).await.unwrap();
    }
    flip(&unpulled.1, 7);
    flip(&twice.1, 7);
    flip(&object(&second, 1_005).await.unwrap(), 8);
    assert_eq!(ctl(node, "verify --hash").await.0, 1);
    pull(node, &unpulled.0).await.unwrap();
    assert!(pull(node, &twice.0).await.is_err());

    wait_for("the repairs", LIMIT, || async {
        let are_repaired = (0..4).all(|number| fs::read(&layers[number].1).ok().as_ref() == Some(&originals[number]));
        (are_repaired && ctl(node, "broken").await == (1, "team/app:v1005\n".to_owned())).then_some(())
    })
    .await;
    push(&node.client(), "v1005", 1_005).await;
    assert_eq!(ctl(node, "broken").await, (0, String::new()));
    node.ask(&["verify", "--hash"]).await;

    // The comparison of a new leader repairs the second store.
    copied(node).await;
    fs::remove_file(object(&second, 1_001).await.unwrap()).unwrap();
    cluster.nodes[0].stop().await.unwrap();
    cluster.restart(0).await.unwrap();
    wait_for("the repair of the second store", LIMIT, || object(&second, 1_001)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repair_whose_write_fails_is_reported_and_repeated() {
    let bucket = Bucket::start().await;
    let mut cluster = Cluster::builder().nodes(1).redirects().prepare().unwrap();
    let second = folder(&cluster, "second");
    start_with(&mut cluster, &bucket.driver(), Some(&directory(&second))).await;
    let node = &cluster.nodes[0];
    let layer = push(&node.client(), "v1", 400_000).await;
    copied(node).await;

    // The damaged object has the right length, so a failed write looks like one whose response was lost.
    let (name, original) = bucket.content.contents().into_iter().find(|(_, bytes)| bytes.len() == 400_000).unwrap();
    let mut damaged = original.to_vec();
    damaged[0] ^= 1;
    bucket.content.put(&name, &damaged);
    let unwritable = name.clone();
    bucket.set_fault(move |asked| {
        let path = percent_encoding::percent_decode_str(asked.uri().path()).decode_utf8_lossy();
        let fails = asked.method() == Method::PUT && path.ends_with(&unwritable);
        fails.then(|| gcs::error(500, "InternalError").map(full))
    });

    let (code, page) = ctl(node, "verify --hash").await;
    assert!(code != 0 && page.contains("cannot repair"), "{page}");
    // No client is redirected to the damaged object.
    pull(node, &layer).await.unwrap();

    bucket.set_fault(|_| None);
    node.wait_log("copied an object from the second store").await;
    assert!(bucket.content.contents()[&name] == original, "the log has a repair, but the object is damaged");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn while_the_bucket_is_down_or_lacks_a_blob_nobody_is_redirected_to_it() {
    let bucket = Bucket::start().await;
    let mut cluster = Cluster::builder().nodes(1).redirects().prepare().unwrap();
    let second = folder(&cluster, "second");
    start_with(&mut cluster, &bucket.driver(), Some(&directory(&second))).await;
    let node = &cluster.nodes[0];
    let mut layers = Vec::new();
    for length in [300_001, 300_002, 300_003, 300_004, 300_005] {
        layers.push(push(&node.client(), &format!("v{length}"), length).await);
    }
    copied(node).await;
    let is_redirected = async |path: &str| node.client().send(Method::GET, path).await.unwrap().status == 307;
    wait_for("a redirect", LIMIT, || async { is_redirected(&layers[0]).await.then_some(()) }).await;

    let (name, _) = bucket.content.objects().into_iter().find(|(_, length)| *length == 300_001).unwrap();
    let delete = http::Request::delete(format!("/{}/{name}", gcs::BUCKET))
        .header("authorization", format!("Bearer {}", gcs::TOKEN));
    assert!(bucket.content.answer(&delete.body(bytes::Bytes::new()).unwrap()).status().is_success());
    pull(node, &layers[0]).await.unwrap();
    wait_for("the repair", LIMIT, || ready(bucket.content.objects().contains_key(&name).then_some(()))).await;

    // A cold storage class answers HEAD as usual.
    let (cold, _) = bucket.content.objects().into_iter().find(|(_, length)| *length == 300_005).unwrap();
    bucket.refuse("InvalidObjectState", move |asked| {
        let path = percent_encoding::percent_decode_str(asked.uri().path()).decode_utf8_lossy();
        asked.method() == Method::GET && path.ends_with(&cold)
    });
    pull(node, &layers[4]).await.unwrap();

    for (line, layer) in [(Line::Silent, &layers[1]), (Line::Cut, &layers[2])] {
        bucket.way.set(line);
        pull(node, layer).await.unwrap();
    }
    cluster.nodes[0].start().unwrap();
    let node = &cluster.nodes[0];
    wait_for("a pull after a start", LIMIT, || async { pull(node, &layers[3]).await.ok() }).await;
}
