//! Keyless signatures: the registry and the real `cosign verify` judge the same bundles.

use super::*;
use flotilla_tests::{
    http::OCI_MANIFEST,
    sigstore::{BUNDLE, NOT_AFTER, NOT_BEFORE, Signing, Sigstore},
};

const REPOSITORY: &str = "prod/pay/api";
const ISSUER: &str = "https://token.actions.githubusercontent.com";
const IDENTITY: &str = "https://github.com/acme/pay/.github/workflows/release.yml@refs/heads/main";
/// The accepted identities, as a pattern for the policy and as a regular expression for cosign.
const PATTERN: &str = "https://github.com/acme/*/.github/workflows/release.yml@refs/heads/main";
const REGEXP: &str = r"^https://github\.com/acme/[^/]*/\.github/workflows/release\.yml@refs/heads/main$";

impl Site {
    /// Gives the root to the registry and to cosign. The robot is exempt, so that cosign can read a blocked image.
    async fn trust_root(&self, root: &Value) {
        let text = format!("{root:#}");
        std::fs::write(self.place.path("trusted_root.json"), &text).unwrap();
        let roots = json!({"sigstore": text});
        let keys = json!({"ci": {"root": "sigstore", "issuer": ISSUER, "identity": PATTERN}});
        let trust = json!([{"repositories": ["prod/**"], "signedby": ["ci"], "exempt": ["robot:ci"]}]);
        self.apply(&format!("roots: {roots}\nkeys: {keys}\ntrust: {trust}")).await;
    }

    /// Pushes an image, and as its referrer the bundle that `sign` makes from valid values.
    async fn push_with_bundle(&self, tag: &str, sign: impl FnOnce(Signing<'_>) -> Value) {
        let client = self.cluster.client();
        let config = json!({"architecture": "amd64", "os": "linux", "author": tag}).to_string();
        let config = self.store(REPOSITORY, "application/vnd.oci.image.config.v1+json", config.into()).await;
        let image = json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": config, "layers": []}).to_string();
        let digest = client.put_manifest(REPOSITORY, tag, image.as_bytes()).await.unwrap();
        let bundle = sign(Signing { issuer: ISSUER, identity: IDENTITY, digest: &digest, time: NOT_BEFORE + 1 });
        let referrer = json!({
            "schemaVersion": 2,
            "mediaType": OCI_MANIFEST,
            "artifactType": BUNDLE,
            "config": self.store(REPOSITORY, "application/vnd.oci.empty.v1+json", "{}".into()).await,
            "layers": [self.store(REPOSITORY, BUNDLE, bundle.to_string().into()).await],
            "subject": {"mediaType": OCI_MANIFEST, "digest": digest, "size": image.len()},
        })
        .to_string();
        client.put_manifest(REPOSITORY, &digest_of(referrer.as_bytes()), referrer.as_bytes()).await.unwrap();
    }

    /// Asserts that cosign and the registry both accept the image, or both refuse it.
    async fn assert_verdicts(&self, tag: &str, is_valid: bool) {
        let command = format!(
            "cosign verify --trusted-root trusted_root.json --certificate-oidc-issuer {ISSUER} \
             --certificate-identity-regexp '{REGEXP}' registry.example.com/{REPOSITORY}:{tag}"
        );
        let verdict = self.place.sh(&command).await;
        assert_eq!(verdict.is_ok(), is_valid, "cosign on {tag}: {verdict:?}");
        if let Err(error) = verdict {
            assert!(format!("{error:#}").contains("no matching attestations"), "cosign read no bundle: {error:#}");
        }
        let refusal = self.refusal(REPOSITORY, tag).await;
        assert_eq!(refusal.is_none(), is_valid, "the registry on {tag}: {refusal:?}");
    }
}

#[tokio::test]
#[ignore = "needs cosign"]
async fn the_verdict_on_a_keyless_signature_equals_that_of_cosign() {
    let site = Site::start("cosign", 1).await;
    let trusted = Sigstore::generate().unwrap();
    let foreign = Sigstore::generate().unwrap();
    let sign = |signing: Signing<'_>| trusted.sign(signing).unwrap();
    site.trust_root(&trusted.trusted_root()).await;
    site.push_with_bundle("good", sign).await;
    site.assert_verdicts("good", true).await;

    let other_branch = format!("{IDENTITY}-next");
    let other_digest = digest_of(b"another image");
    site.push_with_bundle("identity", |good| sign(Signing { identity: &other_branch, ..good })).await;
    site.push_with_bundle("issuer", |good| sign(Signing { issuer: "https://id.example.com", ..good })).await;
    site.push_with_bundle("digest", |good| sign(Signing { digest: &other_digest, ..good })).await;
    site.push_with_bundle("root", |good| foreign.sign(good).unwrap()).await;
    site.push_with_bundle("early", |good| sign(Signing { time: NOT_BEFORE - 1, ..good })).await;
    site.push_with_bundle("late", |good| sign(Signing { time: NOT_AFTER + 1, ..good })).await;
    for tag in ["identity", "issuer", "digest", "root", "early", "late"] {
        site.assert_verdicts(tag, false).await;
    }

    // One part comes from another valid bundle for the same image.
    for (tag, part) in [("envelope", "/dsseEnvelope"), ("entry", "/verificationMaterial/tlogEntries")] {
        let mix = |good: Signing<'_>| {
            let mut bundle = sign(good);
            *bundle.pointer_mut(part).unwrap() = sign(good).pointer(part).unwrap().clone();
            bundle
        };
        site.push_with_bundle(tag, mix).await;
        site.assert_verdicts(tag, false).await;
    }

    // Each part of the root is needed, and a new root also applies to an image that has been verified.
    for part in ["certificateAuthorities", "ctlogs", "tlogs"] {
        let mut root = trusted.trusted_root();
        root[part] = foreign.trusted_root()[part].take();
        site.trust_root(&root).await;
        site.assert_verdicts("good", false).await;
    }
    site.trust_root(&foreign.trusted_root()).await;
    site.assert_verdicts("root", true).await;
}

#[tokio::test]
#[ignore = "needs cosign"]
async fn a_refusal_says_what_was_found_and_a_signer_can_name_its_source() {
    const SOURCE: &str = "https://github.com/acme/pay";
    const MAIN: &str = "refs/heads/main";
    let site = Site::start("cosign", 1).await;
    let sigstore = Sigstore::generate().unwrap();
    let trust = async |root: Value| {
        let signer = json!({"root": "a", "issuer": ISSUER, "identity": PATTERN, "repository": SOURCE, "ref": MAIN});
        let rule = "{repositories: 'prod/**', signedby: ci, exempt: 'robot:ci'}";
        site.apply(&format!("roots: {{a: {root}}}\nkeys: {{ci: {signer}}}\ntrust: [{rule}]")).await;
    };
    trust(sigstore.trusted_root()).await;

    let sign = |signing: Signing<'_>| sigstore.sign_from(signing, SOURCE, MAIN).unwrap();
    let attest = |signing: Signing<'_>| {
        let mut bundle = sign(signing);
        bundle["dsseEnvelope"]["payload"] = STANDARD.encode(r#"{"predicateType": "https://spdx.dev/Document"}"#).into();
        bundle
    };
    let other_digest = digest_of(b"another image");
    site.push_with_bundle("good", sign).await;
    site.push_with_bundle("identity", |good| sign(Signing { identity: "https://a.test/x", ..good })).await;
    site.push_with_bundle("digest", |good| sign(Signing { digest: &other_digest, ..good })).await;
    site.push_with_bundle("caller", |good| sigstore.sign_from(good, "https://github.com/a/b", MAIN).unwrap()).await;
    site.push_with_bundle("branch", |good| sigstore.sign_from(good, SOURCE, "refs/heads/try").unwrap()).await;
    site.push_with_bundle("no-source", |good| sigstore.sign(good).unwrap()).await;
    site.push_with_bundle("attested", attest).await;

    let explains = async |tag: &str, words: &str| {
        let printed = site.place.sh(&format!("! flotillactl trust why {REPOSITORY}:{tag}")).await.unwrap();
        assert!(printed.contains(words), "{tag}: {printed}");
        assert!(site.refusal(REPOSITORY, tag).await.unwrap().contains(words), "{tag}");
    };
    assert_eq!(site.refusal(REPOSITORY, "good").await, None);
    explains("identity", &format!("by https://a.test/x (issuer {ISSUER}, ")).await;
    explains("identity", "which does not match `identity`").await;
    explains("digest", "found a signature of another image").await;
    explains("caller", "https://github.com/a/b, ref refs/heads/main), which does not match `repository`").await;
    explains("branch", "ref refs/heads/try), which does not match `ref`").await;
    explains("no-source", "which does not match `repository` and `ref`").await;
    explains("attested", "found an attestation (https://spdx.dev/Document)").await;

    let mut without_log = sigstore.trusted_root();
    without_log["tlogs"] = Sigstore::generate().unwrap().trusted_root()["tlogs"].take();
    trust(without_log).await;
    explains("good", "unknown transparency log").await;
}
