//! Manifests and configs, as far as people want to see them. Anybody who may push decides their content, so texts and lists are
//! cut while they are read.

use super::Error;
use flotilla_metadata::{View, query::RepositoryId};
use flotilla_proto::{
    browse::Client,
    oci::{Digest, content::Kind},
};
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
pub(crate) fn cut(text: &str, limit: usize) -> String {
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
pub(crate) struct Text(pub(crate) String);

impl<'de> Deserialize<'de> for Text {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Ok(Self(cut(&Option::<String>::deserialize(deserializer)?.unwrap_or_default(), TEXT_MAX)))
    }
}

/// The first `N` items of a list, or of a map with their keys.
#[derive(Default)]
pub(crate) struct First<T, const N: usize = ITEMS_MAX> {
    pub(crate) keys: Vec<String>,
    pub(crate) items: Vec<T>,
}

impl First<Text> {
    pub(crate) fn texts(self) -> Vec<String> {
        self.items.into_iter().map(|text| text.0).collect()
    }

    pub(crate) fn pairs(&self) -> BTreeMap<String, String> {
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
pub(crate) struct Manifest {
    #[serde(skip)]
    kind: Kind,
    artifact_type: Text,
    pub(crate) config: Option<Descriptor>,
    pub(crate) layers: First<Descriptor, 10_000>,
    pub(crate) manifests: First<Descriptor, 64>,
    pub(crate) annotations: First<Text>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Descriptor {
    pub(crate) media_type: Text,
    digest: Text,
    pub(crate) size: u64,
    pub(crate) platform: Option<Platform>,
    pub(crate) annotations: Option<Annotations>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Annotations {
    #[serde(rename = "org.opencontainers.image.title")]
    title: Option<Text>,
    /// ModelPack and Docker's models name their files with this one.
    #[serde(rename = "org.cncf.model.filepath")]
    model_path: Option<Text>,
    #[serde(rename = "in-toto.io/predicate-type", alias = "predicateType")]
    pub(crate) predicate: Option<Text>,
    /// BuildKit lists provenance and SBOM beside the platforms, with this annotation.
    #[serde(rename = "vnd.docker.reference.digest")]
    attests: Option<Text>,
    /// A SOCI index is listed with the platform of its image, and with this annotation.
    #[serde(rename = "com.amazon.soci.image-manifest-digest")]
    soci_image: Option<Text>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Platform {
    os: Text,
    architecture: Text,
    variant: Text,
    /// A Windows image runs only on a matching version.
    #[serde(rename = "os.version")]
    os_version: Text,
}

/// An entry of an index that is no platform itself, but belongs to one.
pub(crate) struct ListedArtifact<'a> {
    /// Digest of that platform.
    pub(crate) subject: &'a str,
    pub(crate) artifact_type: &'static str,
}

/// Config of an image, or of a Helm chart.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Config {
    pub(crate) config: Option<Process>,
    pub(crate) history: First<Step, 1_000>,
    pub(crate) name: Text,
    pub(crate) version: Text,
    #[serde(rename = "appVersion")]
    pub(crate) app_version: Text,
    pub(crate) description: Text,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Process {
    pub(crate) entrypoint: First<Text, 15>,
    pub(crate) cmd: First<Text, 15>,
    pub(crate) user: Text,
    pub(crate) working_dir: Text,
    pub(crate) exposed_ports: First<IgnoredAny>,
    pub(crate) env: First<Text>,
    pub(crate) labels: First<Text>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct Step {
    pub(crate) created_by: Text,
    pub(crate) empty_layer: bool,
}

impl Platform {
    /// For example `linux/arm/v7`, or `windows/amd64:10.0.20348.2700` as crane writes it.
    pub(crate) fn name(&self) -> Option<String> {
        let parts = [&self.os, &self.architecture, &self.variant].map(|part| part.0.as_str());
        let name = cut(parts.join("/").trim_matches('/'), 24);
        match self.os_version.0.as_str() {
            _ if name.is_empty() => None,
            "" => Some(name),
            version => Some(format!("{name}:{}", cut(version, 20))),
        }
    }
}

impl Descriptor {
    pub(crate) fn digest(&self) -> Option<Digest> {
        self.digest.0.parse().ok()
    }

    /// The path of the file that this layer has.
    pub(crate) fn path(&self) -> Option<&str> {
        let annotations = self.annotations.as_ref()?;
        Some(&annotations.model_path.as_ref().or(annotations.title.as_ref())?.0)
    }

    /// `None` unless this entry of an index is an attestation or a SOCI index.
    pub(crate) fn listed_artifact(&self) -> Option<ListedArtifact<'_>> {
        let annotations = self.annotations.as_ref()?;
        let (subject, artifact_type) = match &annotations.attests {
            Some(subject) => (subject, "application/vnd.in-toto+json"),
            None => (annotations.soci_image.as_ref()?, "application/vnd.amazon.soci.index.v2+json"),
        };
        Some(ListedArtifact { subject: &subject.0, artifact_type })
    }
}

impl Manifest {
    pub(crate) fn artifact_type(&self) -> &str {
        match self.config.as_ref().or(self.manifests.items.last()) {
            Some(part) if self.artifact_type.0.is_empty() => &part.media_type.0,
            _ => &self.artifact_type.0,
        }
    }

    pub(crate) fn kind(&self) -> &'static str {
        self.kind.as_str()
    }

    /// The program that fetches its content.
    pub(crate) fn client(&self) -> Client {
        let layers = &self.layers.items;
        let has_type = |word: &str| {
            let mut types = layers.iter().chain(&self.config).map(|part| part.media_type.0.as_str());
            self.artifact_type().contains(word) || types.any(|media_type| media_type.contains(word))
        };
        let has_title = |layer: &Descriptor| layer.annotations.as_ref().is_some_and(|about| about.title.is_some());
        match self.kind {
            Kind::Image | Kind::Index => Client::Docker,
            Kind::Chart => Client::Helm,
            _ if has_type("vnd.ollama.") => Client::Ollama,
            _ if has_type("vnd.docker.ai.") => Client::DockerModel,
            _ if has_type("vnd.cncf.model.") => Client::Modctl,
            _ if layers.is_empty() || layers.iter().any(has_title) => Client::Oras,
            _ => Client::OrasCopy,
        }
    }

    /// The layer with an SBOM, which may be inside an attestation.
    pub(crate) fn sbom(&self) -> Option<Digest> {
        let is_sbom = |layer: &&Descriptor| {
            let predicate = layer.annotations.as_ref().and_then(|about| about.predicate.as_ref());
            Kind::of_type(&predicate.unwrap_or(&layer.media_type).0) == Kind::Sbom
        };
        let layers = &self.layers.items;
        layers.iter().find(is_sbom).or(layers.first().filter(|_| self.kind == Kind::Sbom))?.digest()
    }

    /// Manifests of an index that clients run.
    pub(crate) fn platforms(&self) -> impl Iterator<Item = &Descriptor> {
        self.manifests.items.iter().filter(|child| child.listed_artifact().is_none() && child.platform.is_some())
    }

    /// Its layers. An index without platforms, like a build cache, has other parts instead.
    pub(crate) fn parts(&self) -> &[Descriptor] {
        if self.config.is_some() { &self.layers.items } else { &self.manifests.items }
    }

    /// Bytes that a pull transfers, as the manifest states them.
    pub(crate) fn size(&self) -> u64 {
        self.parts().iter().chain(&self.config).fold(0, |sum, part| sum.saturating_add(part.size))
    }
}

/// Reads the manifests of a repository for one page.
pub(crate) struct Manifests<'a> {
    view: &'a View,
    id: RepositoryId,
    bytes: usize,
}

impl<'a> Manifests<'a> {
    pub(crate) fn new(view: &'a View, id: RepositoryId) -> Self {
        Self { view, id, bytes: 0 }
    }

    /// The state and the repository that it reads.
    pub(crate) fn source(&self) -> (&'a View, RepositoryId) {
        (self.view, self.id)
    }

    /// `None` if the manifest is absent or has unexpected fields, or if too much has been read already.
    pub(crate) fn read(&mut self, digest: Option<Digest>) -> Result<Option<Manifest>, Error> {
        let Some(digest) = digest.filter(|_| self.bytes < BYTES_MAX) else { return Ok(None) };
        let Some(body) = self.view.manifest_body(self.id, &digest)? else { return Ok(None) };
        self.bytes += body.len();
        Ok(serde_json::from_slice(&body).ok().map(|manifest| Manifest { kind: Kind::of(&body), ..manifest }))
    }

    /// The first of these platforms that the repository has. A cache has only those that were pulled.
    pub(crate) fn first<'b>(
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

/// The name under which an index lists a platform.
pub(crate) fn platform_name(view: &View, id: RepositoryId, index: Digest, platform: Digest) -> Option<String> {
    let index = Manifests::new(view, id).read(Some(index)).ok()??;
    index.platforms().find(|child| child.digest() == Some(platform))?.platform.as_ref()?.name()
}
