//! A layer that was merged from chunks, and tags with timestamps from another registry.

use super::*;
use crate::stateless::push_in_chunks;
use bytes::Bytes;
use flotilla_tests::http::{OCI_MANIFEST, digest_of, full, manifest, path_of};

/// Longer than one checksum block, and not a multiple of the chunk size.
const LAYER_BYTES: u64 = 1_200_000;
const CHUNK_BYTES: usize = 500_000;
const PUSHED: &str = "2020-01-02T03:04:05.000Z";
const PULLED: &str = "2021-01-02T03:04:05.000Z";
const UNKNOWN_PUSH_TIME: &str = "9999-01-01T00:00:00.000Z";

fn layer() -> Bytes {
    (0..LAYER_BYTES).map(|offset| (offset % 251) as u8).collect()
}

pub(super) async fn fill(registry: &Registry) {
    let client = registry.node().client();
    let layer_path = push_in_chunks(&client, &layer(), CHUNK_BYTES).await;
    wait_for("the merge", LIMIT, || async { registry.get(&layer_path).await.expect(307).ok() }).await;

    let config = digest_of(b"{}");
    client.push_blob("team/app", &config, full("{}".into())).await.unwrap();
    let image = manifest(&config, 2, &[(digest_of(&layer()), LAYER_BYTES)]);
    for (tag, pushed) in [("copied", PUSHED), ("undated", UNKNOWN_PUSH_TIME)] {
        let headers = [("content-type", OCI_MANIFEST), ("flotilla-pushed", pushed), ("flotilla-pulled", PULLED)];
        let path = format!("/v2/team/app/manifests/{tag}");
        registry.send(Method::PUT, &path, &headers, &image).await.expect(201).unwrap();
    }
}

pub(super) async fn check(registry: &Registry, bucket: &Bucket) {
    let copied = registry.ask("inspect team/app:copied").await;
    assert_eq!(copied["pushed"]["at"], PUSHED);
    assert_eq!(copied["pulled"], PULLED);

    let redirect = registry.get(&format!("/v2/team/app/blobs/{}", digest_of(&layer()))).await.expect(307).unwrap();
    let object = bucket.client().get(&path_of(redirect.header("location"))).await.unwrap();
    assert!(object.body == layer());
}
