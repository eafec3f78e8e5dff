//! Behaviour of AWS, R2 and SeaweedFS that Garage lacks.

use super::*;
use base64::{Engine as _, prelude::BASE64_STANDARD};

const LIST: server::Kind = (Method::GET, "list-type");

macro_rules! page {
    ([$($key:literal),*], $token:literal) => {
        Fault::Answer(200, concat!(
            "<ListBucketResult><IsTruncated>true</IsTruncated><NextContinuationToken>", $token, "</NextContinuationToken>",
            $("<Contents><Key>root/", $key, "</Key></Contents>",)*
            "</ListBucketResult>"
        ))
    };
}

#[tokio::test]
async fn every_write_has_its_checksum_and_the_configured_properties() {
    let some = |text: &str| Some(text.to_owned());
    let (key_id, storage_class, object_acl) = (some("k"), some("STANDARD"), some("private"));
    let (store, server, _guard) =
        local_with(config::S3 { encrypt: true, key_id, storage_class, object_acl, ..Default::default() }).await;
    let long = contract::sample(LONG);
    store.write_marker(Bytes::from_static(b"{}")).await.unwrap();
    contract::put(&store, &contract::key(), b"bytes").await;
    contract::put(&store, &contract::key(), &long).await;
    let heads = server.heads.lock().clone();
    let mut sums: Vec<_> = heads.iter().filter_map(|(_, head)| head.get("content-md5")?.to_str().ok()).collect();
    let (first, second) = long.split_at(contract::PART);
    let mut expected = [&b"{}"[..], b"bytes", first, second].map(|body| BASE64_STANDARD.encode(Md5::digest(body)));
    sums.sort_unstable();
    expected.sort_unstable();
    assert_eq!(sums, expected);
    let objects: Vec<_> = heads.iter().filter(|(query, _)| !query.contains("uploadId")).collect();
    assert_eq!(objects.len(), 3);
    for (query, head) in objects {
        let names = ["server-side-encryption", "server-side-encryption-aws-kms-key-id", "storage-class", "acl"];
        let values = names.map(|name| head[format!("x-amz-{name}")].to_str().unwrap());
        assert_eq!(values, ["aws:kms", "k", "STANDARD", "private"], "{query}");
    }
}

#[test]
fn a_storage_class_is_sent_in_upper_case_and_must_be_readable() {
    let class = |name: &str| {
        let text = format!("storage: {{s3: {{bucket: b, region: r, storageclass: {name}}}}}");
        let config::Driver::S3(s3) = config::from_yaml(&text, []).ok()?.config.storage.driver else { unreachable!() };
        s3.storage_class
    };
    let classes = ["standard_ia", "GLACIER_IR", "glacier", "DEEP_ARCHIVE"].map(class);
    assert_eq!(classes.each_ref().map(Option::as_deref), [Some("STANDARD_IA"), Some("GLACIER_IR"), None, None]);
}

#[tokio::test]
async fn a_listing_passes_empty_pages_and_repeated_keys() {
    let (store, server, _guard) = local().await;
    for page in [page!(["a/1"], "t1"), page!([], "t2"), page!(["a/2", "a/2", "a/3"], "t3")] {
        server.fail(LIST, page, 1);
    }
    let page = store.list("a/", Some("a/1")).await.unwrap();
    let keys: Vec<_> = page.objects.iter().map(|object| object.key.as_str()).collect();
    assert_eq!((keys, page.more), (vec!["a/2", "a/3"], true));
    assert!(server.seen()[2].contains("continuation-token=t2"));

    server.fail(LIST, page!([], "same"), 2);
    assert!(matches!(store.list("a/", None).await, Err(Error::Unavailable { .. })), "the token does not advance");
    server.fail(LIST, page!(["a/3", "a/2"], "t"), 1);
    assert!(matches!(store.list("a/", None).await, Err(Error::Refused { .. })), "out of order");
}

#[tokio::test]
async fn throttling_is_waited_out_but_failures_are_not() {
    let (store, server, _guard) = local().await;
    server.fail((Method::PUT, ""), Fault::Answer(429, "<Error><Code>TooManyRequests</Code></Error>"), 3);
    server.fail((Method::PUT, ""), Fault::SlowDown, 3);
    let key = contract::key();
    contract::put(&store, &key, b"bytes").await;
    assert_eq!((server.pending(), server.seen().len()), (0, 7));
    server.fail(LIST, Fault::Answer(503, "<html>no server is available</html>"), 9);
    assert!(matches!(store.list("", None).await, Err(Error::Unavailable { .. })));
    assert_eq!(server.seen().len(), 5);
}

#[tokio::test]
async fn objects_are_deleted_one_by_one_after_status_501() {
    let ((store, server, _guard), key) = (local().await, contract::key());
    contract::put(&store, &key, b"bytes").await;
    server.fail((Method::POST, "delete"), Fault::Answer(501, "<Error><Code>NotImplemented</Code></Error>"), 1);
    assert!(store.delete(vec![key.clone()]).await[0].result.is_ok());
    assert_eq!((server.pending(), store.length(&key).await.unwrap()), (0, None));
}

/// Writes a short and a long object. True if their three bodies had a CRC-32C, and false if they had MD5 and a signed SHA-256.
async fn sends_crcs(store: &S3, server: &Server) -> bool {
    server.heads.lock().clear();
    for length in [5, LONG] {
        contract::put(store, &contract::key(), &contract::sample(length)).await;
    }
    let heads = server.heads.lock();
    let bodies = heads.iter().filter(|(query, _)| query.contains("PutObject") || query.contains("partNumber"));
    let kinds = bodies.map(|(_, head)| {
        [
            head.contains_key("x-amz-checksum-crc32c"),
            head.contains_key("content-md5"),
            head["x-amz-content-sha256"].len() == 64,
        ]
    });
    let kinds: Vec<_> = kinds.collect();
    let has_crcs = kinds[0][0];
    assert_eq!(kinds, [[has_crcs, !has_crcs, !has_crcs]; 3]);
    has_crcs
}

#[tokio::test]
async fn crcs_are_sent_only_while_the_store_verifies_and_accepts_them() {
    let (store, server, _guard) = local().await;
    let bad_digest = Fault::Answer(400, "<Error><Code>BadDigest</Code></Error>");
    let unknown = Fault::Answer(400, "<Error><Code>Unknown</Code></Error>");
    // By itself, this service ignores the checksums of parts. With two faults, it rejects the right one, too.
    for (fault, rejected_parts, passes) in
        [(bad_digest, 0, false), (bad_digest, 2, false), (unknown, 1, false), (bad_digest, 1, true)]
    {
        server.fail((Method::PUT, "partNumber"), fault, rejected_parts);
        store.0.try_crcs(&store.0.base.path(&contract::key())).await;
        assert!(store.uploads("").await.unwrap().is_empty());
        assert_eq!(sends_crcs(&store, &server).await, passes, "{rejected_parts} times {fault:?}");
    }

    server.fail((Method::PUT, "PutObject"), Fault::Refused, 1);
    let mut writer = store.writer(contract::key()).await.unwrap();
    writer.write(Bytes::from_static(b"bytes")).await.unwrap();
    writer.finish().await.unwrap_err();
    assert!(!sends_crcs(&store, &server).await);
}
