//! What a manifest contains. Quotas, trust and the web UI ask here.

mod runnable;

pub use runnable::{Probe, Runnability, diff_ids};

use serde::Deserialize;

/// Words in media types and artifact types, with the content that they stand for. The first match wins.
const WORDS: [(Kind, &[&str]); 10] = [
    (Kind::Model, &["vnd.ollama.", "vnd.docker.ai.", "vnd.cncf.model."]),
    (Kind::SociIndex, &["vnd.amazon.soci.index."]),
    (Kind::Attestation, &["vnd.docker.attestation."]),
    (Kind::Image, &["vnd.oci.image.", "vnd.docker."]),
    (Kind::Chart, &["helm"]),
    (Kind::BuildCache, &["buildkit.cache"]),
    (Kind::Sbom, &["spdx", "cyclonedx", "sbom"]),
    (Kind::Provenance, &["provenance", "slsa"]),
    (Kind::Attestation, &["in-toto", "dsse"]),
    (Kind::Signature, &["signature", "sigstore", "cosign"]),
];

/// The content of a manifest, as its media types state it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// An image for one platform.
    Image,
    /// A list of images.
    Index,
    /// A cache of BuildKit, in either of its forms.
    BuildCache,
    /// A Helm chart.
    Chart,
    /// A model for machine learning.
    Model,
    /// A signature of an image.
    Signature,
    /// A list of the packages in an image.
    Sbom,
    /// A statement about the build of an image.
    Provenance,
    /// Any other statement about an image.
    Attestation,
    /// The tables with which the SOCI snapshotter loads the layers of an image lazily.
    SociIndex,
    /// Anything else.
    #[default]
    Other,
}

#[derive(Deserialize)]
struct Parts {
    #[serde(rename = "artifactType")]
    artifact_type: Option<String>,
    config: Option<Part>,
    layers: Option<Vec<Part>>,
    manifests: Option<Vec<Part>>,
    annotations: Option<Annotations>,
}

#[derive(Deserialize)]
struct Part {
    #[serde(rename = "mediaType")]
    media_type: Option<String>,
}

#[derive(Deserialize)]
struct Annotations {
    /// Bundles of Sigstore have one artifact type, whatever they state.
    #[serde(rename = "dev.sigstore.bundle.predicateType")]
    predicate: Option<String>,
}

impl Part {
    fn media_type(&self) -> &str {
        self.media_type.as_deref().unwrap_or_default()
    }
}

impl Kind {
    /// Classifies the body of a manifest.
    pub fn of(body: &[u8]) -> Self {
        let Ok(parts) = serde_json::from_slice::<Parts>(body) else { return Self::Other };
        if let Some(predicate) = parts.annotations.and_then(|annotations| annotations.predicate) {
            return match Self::of_type(&predicate) {
                _ if predicate.contains("/cosign/sign/") => Self::Signature,
                kind @ (Self::Sbom | Self::Provenance) => kind,
                _ => Self::Attestation,
            };
        }
        let main_part = parts.config.as_ref().or(parts.manifests.iter().flatten().next_back());
        let stated = parts.artifact_type.as_deref().filter(|stated| !stated.is_empty());
        let kind = stated.or(main_part.map(Part::media_type)).map_or(Self::Other, Self::of_type);
        let first_layer = parts.layers.iter().flatten().next().map(|layer| Self::of_type(layer.media_type()));
        match (kind, first_layer) {
            (Self::Image, _) if parts.config.is_none() => Self::Index,
            // These often have the config of an image.
            (Self::Image, Some(kind @ (Self::Signature | Self::Attestation | Self::Sbom | Self::Model)))
            | (kind, _) => kind,
        }
    }

    /// Classifies a media type, an artifact type or the type of a predicate.
    pub fn of_type(text: &str) -> Self {
        let known = WORDS.iter().find(|(_, words)| words.iter().any(|word| text.contains(word)));
        known.map_or(Self::Other, |(kind, _)| *kind)
    }

    /// Its name on the page and in the API. For users, an index is an image with platforms.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Image | Self::Index => "image",
            Self::BuildCache => "build cache",
            Self::Chart => "chart",
            Self::Model => "model",
            Self::Signature => "signature",
            Self::Sbom => "SBOM",
            Self::Provenance => "provenance",
            Self::Attestation => "attestation",
            Self::SociIndex => "SOCI index",
            Self::Other => "artifact",
        }
    }
}

/// True unless the manifest alone shows that no engine runs it, whatever its [`Kind`]. [`Runnability`] also considers the blobs.
pub fn is_runnable(body: &[u8]) -> bool {
    Runnability::of(body) != Runnability::Inert
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    const CONFIG: &str = "application/vnd.oci.image.config.v1+json";
    const DOCKER_CONFIG: &str = "application/vnd.docker.container.image.v1+json";
    const LAYER: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
    const CACHE: &str = "application/vnd.buildkit.cacheconfig.v0";
    const SIGNING: &str = "application/vnd.dev.cosign.simplesigning.v1+json";

    fn parts(types: &[&str]) -> Vec<serde_json::Value> {
        types.iter().map(|kind| json!({"mediaType": kind})).collect()
    }

    #[test]
    fn media_types_state_the_kind_of_a_manifest() {
        for (config, layers, kind) in [
            (CONFIG, &[LAYER][..], Kind::Image),
            (DOCKER_CONFIG, &[], Kind::Image),
            (DOCKER_CONFIG, &["application/vnd.ollama.image.model", LAYER], Kind::Model),
            ("application/vnd.docker.ai.model.config.v0.1+json", &[], Kind::Model),
            (CONFIG, &[SIGNING, LAYER], Kind::Signature),
            (CONFIG, &[SIGNING], Kind::Signature),
            (CONFIG, &["application/vnd.in-toto+json", "text/spdx"], Kind::Attestation),
            ("application/vnd.cncf.helm.config.v1+json", &[LAYER], Kind::Chart),
            (CACHE, &[LAYER], Kind::BuildCache),
            ("application/vnd.amazon.soci.index.v2+json", &["application/octet-stream"], Kind::SociIndex),
            ("application/vnd.oci.empty.v1+json", &[LAYER], Kind::Other),
        ] {
            let body = json!({"config": {"mediaType": config}, "layers": parts(layers)});
            assert_eq!(Kind::of(body.to_string().as_bytes()), kind, "{body}");
        }
    }

    #[test]
    fn an_index_lists_images_or_is_a_build_cache() {
        for (listed, kind) in [
            (&["application/vnd.oci.image.manifest.v1+json"][..], Kind::Index),
            (&[LAYER, CACHE], Kind::BuildCache),
            (&[], Kind::Other),
        ] {
            let body = json!({"manifests": parts(listed)}).to_string();
            assert_eq!(Kind::of(body.as_bytes()), kind);
            assert!(!is_runnable(body.as_bytes()));
        }
    }
}
