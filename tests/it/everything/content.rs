//! The bytes of images, indexes, attachments and signatures.

use super::site::BREAKER_BYTES;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use flotilla_tests::http::{OCI_MANIFEST, digest_of};
use rcgen::{KeyPair, SigningKey};
use serde_json::{Value, json};

const OCI_INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const LAYER: &str = "application/vnd.oci.image.layer.v1.tar";

/// A blob or a manifest.
#[derive(Clone)]
pub struct Piece {
    pub media_type: &'static str,
    pub digest: String,
    pub text: String,
}

impl Piece {
    fn new(media_type: &'static str, text: String) -> Self {
        Self { media_type, digest: digest_of(text.as_bytes()), text }
    }

    fn manifest(media_type: &'static str, mut fields: Value) -> Self {
        fields["schemaVersion"] = json!(2);
        fields["mediaType"] = json!(media_type);
        Self::new(media_type, fields.to_string())
    }

    /// The configuration that all images share.
    pub fn config() -> Self {
        Self::new(CONFIG, json!({"os": "linux", "architecture": "amd64"}).to_string())
    }

    fn descriptor(&self) -> Value {
        json!({"mediaType": self.media_type, "digest": self.digest, "size": self.text.len()})
    }
}

/// An image or an index, with all that must stay and return with it.
#[derive(Clone)]
pub struct Content {
    pub manifest: Piece,
    pub platforms: Vec<Piece>,
    /// A manifest whose subject is the image.
    pub attachment: Option<Piece>,
    /// The manifest of cosign's tag.
    pub signature: Option<Piece>,
    pub blobs: Vec<Piece>,
}

impl Content {
    /// An image whose only layer is this text.
    pub fn image(layer: &str) -> Self {
        let config = Piece::config();
        let layer = Piece::new(LAYER, layer.to_owned());
        let fields = json!({"config": config.descriptor(), "layers": [layer.descriptor()]});
        Self::new(Piece::manifest(OCI_MANIFEST, fields), vec![config, layer])
    }

    /// An image that is larger than `gc.breaker`.
    pub fn heavy(label: &str) -> Self {
        Self::image(&format!("{label}{}", " ".repeat(BREAKER_BYTES)))
    }

    pub fn index(label: &str) -> Self {
        let mut entries = Vec::new();
        let mut platforms = Vec::new();
        let mut blobs = vec![Piece::config()];
        for architecture in ["amd64", "arm64"] {
            let image = Self::image(&format!("{label} for {architecture}"));
            let mut entry = image.manifest.descriptor();
            entry["platform"] = json!({"os": "linux", "architecture": architecture});
            entries.push(entry);
            platforms.push(image.manifest);
            blobs.extend(image.blobs.into_iter().filter(|blob| blob.media_type == LAYER));
        }
        Self { platforms, ..Self::new(Piece::manifest(OCI_INDEX, json!({"manifests": entries})), blobs) }
    }

    fn new(manifest: Piece, blobs: Vec<Piece>) -> Self {
        Self { manifest, platforms: Vec::new(), attachment: None, signature: None, blobs }
    }

    pub fn attach_sbom(&mut self) {
        let sbom = Piece::new("application/spdx+json", json!({"name": self.digest()}).to_string());
        let config = Piece::new("application/vnd.oci.empty.v1+json", "{}".to_owned());
        let fields = json!({
            "artifactType": sbom.media_type,
            "config": config.descriptor(),
            "layers": [sbom.descriptor()],
            "subject": self.manifest.descriptor(),
        });
        self.attachment = Some(Piece::manifest(OCI_MANIFEST, fields));
        self.blobs.extend([config, sbom]);
    }

    pub fn sign(&mut self, key: &KeyPair) {
        let claim = json!({"critical": {
            "type": "cosign container image signature",
            "image": {"docker-manifest-digest": self.digest()},
        }});
        let payload = Piece::new("application/vnd.dev.cosign.simplesigning.v1+json", claim.to_string());
        let signature = STANDARD.encode(key.sign(payload.text.as_bytes()).unwrap());
        let mut layer = payload.descriptor();
        layer["annotations"] = json!({"dev.cosignproject.cosign/signature": signature});
        let fields = json!({"config": Piece::config().descriptor(), "layers": [layer]});
        self.signature = Some(Piece::manifest(OCI_MANIFEST, fields));
        self.blobs.push(payload);
    }

    pub fn digest(&self) -> &str {
        &self.manifest.digest
    }

    /// All manifests with their references, in the order of a push.
    pub fn manifests(&self, tag: Option<&str>) -> Vec<(String, &Piece)> {
        let parts = self.platforms.iter().chain(&self.attachment);
        let mut all: Vec<_> = parts.map(|part| (part.digest.clone(), part)).collect();
        all.push((tag.unwrap_or(self.digest()).to_owned(), &self.manifest));
        if let Some(signature) = &self.signature {
            all.push((format!("{}.sig", self.digest().replace(':', "-")), signature));
        }
        all
    }
}
