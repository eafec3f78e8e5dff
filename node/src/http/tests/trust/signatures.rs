//! Many and large signatures, and those of indexes.

use super::*;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use rcgen::{KeyPair, SigningKey as _};

const BUNDLE: &str = "application/vnd.dev.sigstore.bundle.v0.3+json";

pub(super) fn keys(key: &KeyPair) -> String {
    format!("keys: {{release: {}}}\n", json!(key.public_key_pem()))
}

async fn signed_site() -> (Site, KeyPair) {
    let key = KeyPair::generate().unwrap();
    (Site::new(&(keys(&key) + "trust: [{repositories: '**', signedby: release, exempt: bob}]")).await, key)
}

impl Site {
    async fn attach(&self, name: &str, reference: Option<String>, fields: Value) -> Digest {
        let config = json!({"mediaType": "application/vnd.oci.image.config.v1+json", "digest": digest_of(b"{}").to_string(), "size": 2});
        let body =
            identity::with(json!({"schemaVersion": 2, "mediaType": MANIFEST, "config": config}), &fields).to_string();
        let digest = digest_of(body.as_bytes());
        self.stage
            .cluster
            .put(&format!("/v2/{name}/manifests/{}", reference.unwrap_or(digest.to_string())), &[], body)
            .await
            .expect(201);
        digest
    }

    /// Attaches a bundle, with `padding` bytes more than it needs.
    pub(super) async fn sign(&self, name: &str, digest: Digest, key: &KeyPair, padding: usize) -> Digest {
        let statement = json!({"subject": [{"digest": {"sha256": digest.hex()}}], "predicateType": "https://sigstore.dev/cosign/sign/v1"}).to_string();
        let signature = key
            .sign(format!("DSSEv1 28 application/vnd.in-toto+json {} {statement}", statement.len()).as_bytes())
            .unwrap();
        let envelope = json!({"payload": STANDARD.encode(statement), "payloadType": "application/vnd.in-toto+json", "signatures": [{"sig": STANDARD.encode(signature)}]});
        let bundle = json!({ "dsseEnvelope": envelope }).to_string() + &" ".repeat(padding);
        let layer = json!({"mediaType": BUNDLE, "digest": self.stage.cluster.push_blob(name, bundle.as_bytes()).await.to_string(), "size": 1});
        let subject = json!({"mediaType": MANIFEST, "digest": digest.to_string(), "size": 1});
        self.attach(name, None, json!({"artifactType": BUNDLE, "layers": [layer], "subject": subject})).await
    }

    /// Sets the tag of the older form, with one signature for each key.
    async fn sign_by_tag(&self, name: &str, digest: Digest, keys: &[&KeyPair]) {
        let critical = json!({"type": "cosign container image signature", "image": {"docker-manifest-digest": digest.to_string()}});
        let payload = json!({ "critical": critical }).to_string();
        let blob = self.stage.cluster.push_blob(name, payload.as_bytes()).await.to_string();
        let layer = |key: &&KeyPair| {
            let annotations =
                json!({"dev.cosignproject.cosign/signature": STANDARD.encode(key.sign(payload.as_bytes()).unwrap())});
            json!({"mediaType": "application/vnd.dev.cosign.simplesigning.v1+json", "digest": blob, "size": payload.len(), "annotations": annotations})
        };
        self.attach(
            name,
            Some(format!("sha256-{}.sig", digest.hex())),
            json!({"layers": Vec::from_iter(keys.iter().map(layer))}),
        )
        .await;
    }
}

#[tokio::test]
#[cfg_attr(debug_assertions, ignore = "slow: use --release")]
async fn one_right_signature_is_found_among_a_thousand_and_a_huge_one_is_not_read() {
    let ((site, key), wrong) = (signed_site().await, KeyPair::generate().unwrap());
    let (one, two, cluster) = (site.push("a", "one").await, site.push("a", "two").await, &site.stage.cluster);
    for _ in 0..1_000 {
        site.sign("a", one, &wrong, 0).await;
    }
    site.sign_by_tag("a", two, &[&wrong; 1_000]).await;
    let before = cluster.blobs.keys();
    site.sign("a", two, &key, 8 << 20).await;
    cluster.blobs.refuse(cluster.blobs.keys().into_iter().filter(|key| !before.contains(key)));
    for tag in ["one", "two"] {
        assert!(
            blocked(site.pull("a", tag).await).contains("no signature by release; found a signature by another key")
        );
    }
    site.sign("a", one, &key, 0).await;
    site.sign_by_tag("a", two, &[&[&key][..], &[&wrong; 1_000]].concat()).await;
    for tag in ["one", "two"] {
        site.pull("a", tag).await.expect(200);
    }
}

#[tokio::test]
async fn the_signature_of_an_index_covers_its_images_while_it_exists() {
    let (site, key) = signed_site().await;
    let (listed, unlisted, cluster) =
        (site.push("a", "listed").await, site.push("a", "unlisted").await, &site.stage.cluster);
    let inner = site.push_index("a", "inner", &[listed]).await;
    let outer = site.push_index("a", "outer", &[inner]).await;
    site.push_index("a", "both", &[listed, unlisted]).await;
    let signature = site.sign("a", outer, &key, 0).await;
    site.pull("a", signature).await.expect(200);
    site.pull("a", listed).await.expect(200);
    blocked(site.pull("a", unlisted).await);
    cluster.send(Method::DELETE, &format!("/v2/a/manifests/{signature}"), &[], "").await.expect(202);
    blocked(site.pull("a", listed).await);
    site.sign_by_tag("a", inner, &[&key]).await;
    site.pull("a", listed).await.expect(200);
    site.apply(&(keys(&KeyPair::generate().unwrap()) + "trust: [{repositories: a, signedby: release, exempt: bob}]"))
        .await;
    blocked(site.pull("a", listed).await);
}
