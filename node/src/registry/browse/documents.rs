//! Manifests and configs, as far as people want to see them. Anybody who may push decides their content, so texts and lists are
//! cut while they are read.

use super::Error;
use crate::metadata::{View, query::RepositoryId};
use flotilla_proto::oci::{Digest, content::Kind};
use serde::{
    Deserialize, Deserializer,
    de::{self, IgnoredAny, MapAccess, SeqAccess, Visitor},
};
use std::{collections::BTreeMap, fmt, marker::PhantomData};

/// Longest text in bytes.
const TEXT_MAX: usize = 240;
/// Largest number of labels, annotations, variables, ports or arguments.
const ITEMS_MAX: usize = 30;
/// Bytes of manifests after which a list reads no further ones.
const BYTES_MAX: usize = 8 << 20;

/// Cuts a text to about `limit` bytes of HTML. Replaces characters that are invisible or change the direction of the text.
pub(super) fn cut(text: &str, limit: usize) -> String {
    let (mut shown, mut bytes) = (String::new(), 0);
    for letter in text.chars() {
        bytes += if "<>&\"".contains(letter) { 5 } else { letter.len_utf8() };
        if bytes > limit {
            return shown + "…";
        }
        let is_hidden = letter.is_control() || matches!(letter, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}');
        shown.push(if is_hidden { ' ' } else { letter });
    }
    shown
}

/// The beginning of a text. `null` counts as empty, here and in the following types.
#[derive(Default)]
pub(super) struct Text(pub(super) String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(cut(&Option::<String>::deserialize(deserializer)?.unwrap_or_default(), TEXT_MAX)))
    }
}

/// The first `N` items of a list, or of a map with their keys.
#[derive(Default)]
pub(super) struct First<T, const N: usize = ITEMS_MAX> {
    pub(super) keys: Vec<String>,
    pub(super) items: Vec<T>,
}

impl First<Text> {
    pub(super) fn texts(self) -> Vec<String> {
        self.items.into_iter().map(|text| text.0).collect()
    }

    pub(super) fn pairs(&self) -> BTreeMap<String, String> {
        self.keys.iter().cloned().zip(self.items.iter().map(|text| text.0.clone())).collect()
    }
}

impl<'de, T: Deserialize<'de> + Default, const N: usize> Deserialize<'de> for First<T, N> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(FirstVisitor(PhantomData))
    }
}

struct FirstVisitor<T, const N: usize>(PhantomData<T>);

impl<'de, T: Deserialize<'de> + Default, const N: usize> Visitor<'de> for FirstVisitor<T, N> {
    type Value = First<T, N>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list or a map")
    }

    fn visit_unit<E: de::Error>(self) -> Result<Self::Value, E> {
        Ok(First::default())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut first = First::default();
        while let Some(item) = list.next_element()? {
            first.items.extend((first.items.len() < N).then_some(item));
        }
        Ok(first)
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut first = First::default();
        while let Some((key, item)) = map.next_entry::<String, T>()? {
            if first.items.len() < N {
                first.keys.push(cut(&key, 80));
                first.items.push(item);
            }
        }
        Ok(first)
    }
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Manifest {
    #[serde(skip)]
    kind: Kind,
    artifact_type: Text,
    pub(super) config: Option<Descriptor>,
    pub(super) layers: First<Descriptor, 10_000>,
    pub(super) manifests: First<Descriptor, 64>,
    pub(super) annotations: First<Text>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct Descriptor {
    pub(super) media_type: Text,
    digest: Text,
    pub(super) size: u64,
    pub(super) platform: Option<Platform>,
    pub(super) annotations: Option<Annotations>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Annotations {
    #[serde(rename = "org.opencontainers.image.title")]
    pub(super) title: Option<Text>,
    #[serde(rename = "in-toto.io/predicate-type", alias = "predicateType")]
    pub(super) predicate: Option<Text>,
    /// BuildKit lists provenance and SBOM beside the platforms, with this annotation.
    #[serde(rename = "vnd.docker.reference.digest")]
    attests: Option<Text>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Platform {
    os: Text,
    architecture: Text,
    variant: Text,
}

/// Config of an image, or of a Helm chart.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Config {
    pub(super) config: Option<Process>,
    pub(super) history: First<Step, 1_000>,
    pub(super) name: Text,
    pub(super) version: Text,
    #[serde(rename = "appVersion")]
    pub(super) app_version: Text,
    pub(super) description: Text,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(super) struct Process {
    pub(super) entrypoint: First<Text, 15>,
    pub(super) cmd: First<Text, 15>,
    pub(super) user: Text,
    pub(super) working_dir: Text,
    pub(super) exposed_ports: First<IgnoredAny>,
    pub(super) env: First<Text>,
    pub(super) labels: First<Text>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(super) struct Step {
    pub(super) created_by: Text,
    pub(super) empty_layer: bool,
}

impl Platform {
    /// For example `linux/arm/v7`.
    pub(super) fn name(&self) -> Option<String> {
        let parts = [&self.os, &self.architecture, &self.variant].map(|part| part.0.as_str());
        Some(cut(parts.join("/").trim_matches('/'), 24)).filter(|name| !name.is_empty())
    }
}

impl Descriptor {
    pub(super) fn digest(&self) -> Option<Digest> {
        self.digest.0.parse().ok()
    }

    /// Digest of the image that this manifest of an index describes.
    pub(super) fn attests(&self) -> Option<&str> {
        Some(&self.annotations.as_ref()?.attests.as_ref()?.0)
    }
}

impl Manifest {
    pub(super) fn artifact_type(&self) -> &str {
        match self.config.as_ref().or(self.manifests.items.last()) {
            Some(part) if self.artifact_type.0.is_empty() => &part.media_type.0,
            _ => &self.artifact_type.0,
        }
    }

    pub(super) fn kind(&self) -> &'static str {
        self.kind.as_str()
    }

    /// The layer with an SBOM, which may be inside an attestation.
    pub(super) fn sbom(&self) -> Option<Digest> {
        let is_sbom = |layer: &&Descriptor| {
            let predicate = layer.annotations.as_ref().and_then(|about| about.predicate.as_ref());
            Kind::of_type(&predicate.unwrap_or(&layer.media_type).0) == Kind::Sbom
        };
        let layers = &self.layers.items;
        layers.iter().find(is_sbom).or(layers.first().filter(|_| self.kind == Kind::Sbom))?.digest()
    }

    /// Manifests of an index that clients run.
    pub(super) fn platforms(&self) -> impl Iterator<Item = &Descriptor> {
        self.manifests.items.iter().filter(|child| child.attests().is_none() && child.platform.is_some())
    }

    /// Its layers. An index without platforms, like a build cache, has other parts instead.
    pub(super) fn parts(&self) -> &[Descriptor] {
        if self.config.is_some() { &self.layers.items } else { &self.manifests.items }
    }

    /// Bytes that a pull transfers, as the manifest states them.
    pub(super) fn size(&self) -> u64 {
        self.parts().iter().chain(&self.config).fold(0, |sum, part| sum.saturating_add(part.size))
    }
}

/// Reads the manifests of a repository for one page.
pub(super) struct Manifests<'a> {
    view: &'a View,
    id: RepositoryId,
    bytes: usize,
}

impl<'a> Manifests<'a> {
    pub(super) fn new(view: &'a View, id: RepositoryId) -> Self {
        Self { view, id, bytes: 0 }
    }

    /// The state and the repository that it reads.
    pub(super) fn source(&self) -> (&'a View, RepositoryId) {
        (self.view, self.id)
    }

    /// `None` if the manifest is absent or has unexpected fields, or if too much has been read already.
    pub(super) fn read(&mut self, digest: Option<Digest>) -> Result<Option<Manifest>, Error> {
        let Some(digest) = digest.filter(|_| self.bytes < BYTES_MAX) else { return Ok(None) };
        let Some(body) = self.view.manifest_body(self.id, &digest)? else { return Ok(None) };
        self.bytes += body.len();
        Ok(serde_json::from_slice(&body).ok().map(|manifest| Manifest { kind: Kind::of(&body), ..manifest }))
    }

    /// The first of these platforms that the repository has. A cache has only those that were pulled.
    pub(super) fn first<'b>(
        &mut self,
        platforms: impl Iterator<Item = &'b Descriptor>,
    ) -> Result<Option<(Digest, Manifest)>, Error> {
        for digest in platforms.map(Descriptor::digest) {
            if let Some(found) = digest.zip(self.read(digest)?) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }
}
