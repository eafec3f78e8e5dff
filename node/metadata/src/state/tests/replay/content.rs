//! Manifests for the scenes, with real bodies and digests. The content of a blob is a short label.

use bytes::Bytes;
use flotilla_proto::oci::{Algorithm, Digest};
use sha2::{Digest as _, Sha256};

const IMAGE: &str = "application/vnd.oci.image.manifest.v1+json";
const INDEX: &str = "application/vnd.oci.image.index.v1+json";
const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const FOREIGN_LAYER: &str = "application/vnd.oci.image.layer.nondistributable.v1.tar+gzip";

#[derive(Clone)]
pub(super) struct Manifest {
    /// `None` for an index.
    pub(super) config: Option<String>,
    /// A layer with a URL, which a client need not upload.
    pub(super) foreign_layer: Option<String>,
    pub(super) children: Vec<Manifest>,
    pub(super) subject: Option<Box<Manifest>>,
}

pub(super) fn image(config: &str) -> Manifest {
    Manifest { config: Some(config.to_owned()), foreign_layer: None, children: Vec::new(), subject: None }
}

pub(super) fn index(children: &[&Manifest]) -> Manifest {
    let children = children.iter().copied().cloned().collect();
    Manifest { config: None, foreign_layer: None, children, subject: None }
}

pub(super) fn referrer(config: &str, subject: &Manifest) -> Manifest {
    Manifest { subject: Some(Box::new(subject.clone())), ..image(config) }
}

pub(super) fn digest_of(content: &str) -> Digest {
    Digest::new(Algorithm::Sha256, &Sha256::digest(content)).expect("32 bytes")
}

/// The digest of `content` in its stored form.
pub(super) fn stored_digest_of(content: &str) -> Bytes {
    digest_of(content).to_bytes().into()
}

/// The fields of a descriptor, without the braces.
fn descriptor(media_type: &str, content: &str) -> String {
    format!(r#""mediaType":"{media_type}","digest":"{}","size":{}"#, digest_of(content), content.len())
}

impl Manifest {
    pub(super) fn media_type(&self) -> &'static str {
        if self.config.is_some() { IMAGE } else { INDEX }
    }

    pub(super) fn body(&self) -> String {
        let describe = |manifest: &Self| format!("{{{}}}", descriptor(manifest.media_type(), &manifest.body()));
        let content = match &self.config {
            Some(config) => {
                let layer = self.foreign_layer.as_ref().map(|layer| descriptor(FOREIGN_LAYER, layer));
                let layer = layer.map(|layer| format!(r#"{{{layer},"urls":["https://layers.test/base"]}}"#));
                format!(r#""config":{{{}}},"layers":[{}]"#, descriptor(CONFIG, config), layer.unwrap_or_default())
            }
            None => format!(r#""manifests":[{}]"#, Vec::from_iter(self.children.iter().map(describe)).join(",")),
        };
        let subject = self.subject.as_ref().map(|subject| format!(r#","subject":{}"#, describe(subject)));
        format!(r#"{{"schemaVersion":2,"mediaType":"{}",{content}{}}}"#, self.media_type(), subject.unwrap_or_default())
    }

    /// The digest in its stored form.
    pub(super) fn digest(&self) -> Bytes {
        stored_digest_of(&self.body())
    }

    /// The tag `sha256-<digest>`, under which clients list the referrers of this manifest.
    pub(super) fn digest_tag(&self) -> String {
        digest_of(&self.body()).to_string().replace(':', "-")
    }

    /// The tag of cosign's signature.
    pub(super) fn signature_tag(&self) -> String {
        format!("{}.sig", self.digest_tag())
    }
}
