//! Parser for manifests: Docker schema 2 manifests and lists, OCI image manifests and indexes. It has size limits, and rejects
//! documents that different clients would read differently. Fields that a registry does not need can have any value. The manifest
//! itself is stored as received.

use super::json::{self, Json};
use super::media_type::{essence, is_foreign, is_manifest};
use super::{Descriptor, Digest, ManifestKind};
use std::collections::BTreeMap;

/// Largest manifest in bytes.
pub const MANIFEST_BYTES_MAX: usize = 4 << 20;
/// Maximum number of descriptors in a manifest.
pub const DESCRIPTORS_MAX: usize = 10_000;
/// Maximum number of manifests in a chain in which each lists the next.
pub const NESTING_MAX: usize = 16;
/// Longest artifact type in bytes: media types have at most 255 characters (RFC 6838, section 4.2).
const ARTIFACT_TYPE_BYTES_MAX: usize = 1_024;

/// Parts of a manifest that a registry needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// Type of the manifest.
    pub kind: ManifestKind,
    /// Config, layers, and index entries that are not manifests; sorted by digest, without duplicates. The layers of `elsewhere`
    /// are not included.
    pub blobs: Vec<Descriptor>,
    /// Layers that can be stored elsewhere (`urls` on a foreign or non-distributable media type).
    pub elsewhere: Vec<ForeignLayer>,
    /// Manifests of an index; sorted by digest, without duplicates.
    pub children: Vec<Descriptor>,
    /// `subject`
    pub subject: Option<Descriptor>,
    /// `artifactType`, or else the media type of the config; `None` if it is too long
    pub artifact_type: Option<String>,
    /// `annotations` by key, without those that are not strings
    pub annotations: BTreeMap<String, String>,
}

/// A layer that need not be in the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ForeignLayer {
    /// Its digest.
    pub digest: Digest,
    /// `urls`: where clients find it.
    pub urls: Vec<String>,
}

/// Errors of manifest parsing.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// Larger than [`MANIFEST_BYTES_MAX`].
    #[error("the manifest is larger than 4 MiB")]
    TooLarge,
    /// More than [`DESCRIPTORS_MAX`].
    #[error("the manifest has more than 10,000 descriptors")]
    TooManyDescriptors,
    /// More than [`NESTING_MAX`].
    #[error("the index would be part of more than {NESTING_MAX} levels of manifests")]
    TooDeep,
    /// Not valid JSON, or JSON with trailing data, too deep nesting, or too many values.
    #[error("the manifest is not valid JSON: {0}")]
    Json(#[source] serde_json::Error),
    /// Not one of the four supported media types, or a schema 1 document.
    #[error("the manifest's media type {0:?} is not supported")]
    MediaType(String),
    /// `Content-Type` and `mediaType` differ.
    #[error("Content-Type {header:?} disagrees with the manifest's mediaType {field:?}")]
    MediaTypeMismatch {
        /// `Content-Type` of the request.
        header: String,
        /// `mediaType` of the document.
        field: String,
    },
    /// A field is missing, has a wrong type, or is not allowed.
    #[error("the manifest's field {field}: {problem}")]
    Field {
        /// Path of the field.
        field: String,
        /// Description of the problem.
        problem: &'static str,
    },
}

impl Manifest {
    /// Parses `body`, sent with `content_type`.
    pub fn parse(body: &[u8], content_type: Option<&str>) -> Result<Self, ManifestError> {
        Self::read(body, content_type, ManifestReader { descriptors: 0, checks_sizes: true })
    }

    /// Like [`Manifest::parse`], for a manifest that a registry has accepted already: a `size` may have any type.
    pub fn parse_stored(body: &[u8], media_type: &str) -> Result<Self, ManifestError> {
        Self::read(body, Some(media_type), ManifestReader { descriptors: 0, checks_sizes: false })
    }

    /// The layers of `elsewhere`, without those that the manifest also lists as ordinary blobs.
    pub fn foreign_layers(&self) -> impl Iterator<Item = Digest> {
        let is_required = |digest: &Digest| self.blobs.binary_search_by_key(digest, |blob| blob.digest).is_ok();
        self.elsewhere.iter().map(|layer| layer.digest).filter(move |digest| !is_required(digest))
    }

    fn read(body: &[u8], content_type: Option<&str>, mut reader: ManifestReader) -> Result<Self, ManifestError> {
        if body.len() > MANIFEST_BYTES_MAX {
            return Err(ManifestError::TooLarge);
        }
        let Json::Object(document) = json::parse(body).map_err(ManifestError::Json)? else {
            return Err(field("", "the document must be an object"));
        };
        refuse_ambiguous(&document, &DOCUMENT, "")?;
        let kind = kind(&document, content_type)?;
        let mut blobs = BTreeMap::new();
        let mut children = BTreeMap::new();
        let mut elsewhere = Vec::new();
        let mut config_type = None;
        if kind.is_index() {
            refuse(&document, &["config", "layers", "fsLayers"])?;
            for (descriptor, _) in reader.list(&document, "manifests")? {
                insert(if is_manifest(&descriptor.media_type) { &mut children } else { &mut blobs }, descriptor);
            }
        } else {
            refuse(&document, &["manifests", "fsLayers"])?;
            let config = reader.one(document.get("config"), "config")?.ok_or(field("config", "it is required"))?;
            config_type = Some(config.media_type.clone()).filter(|text| !text.is_empty());
            insert(&mut blobs, config);
            for (descriptor, urls) in reader.list(&document, "layers")? {
                if urls.is_empty() {
                    insert(&mut blobs, descriptor);
                } else {
                    elsewhere.push(ForeignLayer { digest: descriptor.digest, urls });
                }
            }
        }
        let artifact_type = text(&document, "artifactType").unwrap_or_default().map(str::to_owned).or(config_type);
        Ok(Self {
            kind,
            blobs: blobs.into_values().collect(),
            elsewhere,
            children: children.into_values().collect(),
            subject: reader.one(document.get("subject"), "subject")?,
            artifact_type: artifact_type.filter(|name| name.len() <= ARTIFACT_TYPE_BYTES_MAX),
            annotations: annotations(&document),
        })
    }
}

type Object = BTreeMap<String, Json>;

fn field(field: impl Into<String>, problem: &'static str) -> ManifestError {
    ManifestError::Field { field: field.into(), problem }
}

/// Determines the type of a document. `Content-Type` and `mediaType` are optional, but must agree. Docker documents always have a
/// `mediaType`, so a document without one is an OCI document, even if `Content-Type` is a Docker type. This way, the type depends
/// only on the document, and a push with a wrong `Content-Type` cannot change it.
fn kind(document: &Object, content_type: Option<&str>) -> Result<ManifestKind, ManifestError> {
    match document.get("schemaVersion") {
        Some(Json::Size(2)) => {}
        Some(Json::Size(1)) => return Err(ManifestError::MediaType("schema 1".into())),
        Some(_) | None => return Err(field("schemaVersion", "it must be 2")),
    }
    let header = content_type.map(essence).filter(|text| !text.is_empty());
    let stated = text(document, "mediaType")?;
    if let (Some(header), Some(stated)) = (header, stated)
        && !header.eq_ignore_ascii_case(essence(stated))
    {
        return Err(ManifestError::MediaTypeMismatch { header: header.into(), field: stated.into() });
    }
    let kind = match stated.or(header) {
        Some(name) => ManifestKind::from_media_type(name).ok_or_else(|| ManifestError::MediaType(name.into()))?,
        None if document.contains_key("manifests") => ManifestKind::OciIndex,
        None => ManifestKind::OciManifest,
    };
    Ok(match kind {
        ManifestKind::DockerManifest if stated.is_none() => ManifestKind::OciManifest,
        ManifestKind::DockerList if stated.is_none() => ManifestKind::OciIndex,
        kind => kind,
    })
}

/// Rejects fields of other document types, because clients could read such a document in different ways.
fn refuse(document: &Object, names: &[&str]) -> Result<(), ManifestError> {
    match names.iter().find(|name| document.contains_key(**name)) {
        Some(name) => Err(field(*name, "it is not allowed in a document of this media type")),
        None => Ok(()),
    }
}

/// Fields of a document that decide what it is and what it references.
const DOCUMENT: [&str; 7] = ["schemaVersion", "mediaType", "config", "layers", "manifests", "subject", "fsLayers"];
/// Fields of a descriptor that decide what it references.
const DESCRIPTOR: [&str; 3] = ["mediaType", "digest", "urls"];

/// Rejects these fields if they appear twice or in a different letter case. Clients written in Go ignore the case and use the last
/// of `config` and `Config`, so they could read a different manifest than this registry does.
fn refuse_ambiguous(object: &Object, names: &[&str], place: &str) -> Result<(), ManifestError> {
    for (key, value) in object {
        let Some(name) = names.iter().find(|name| is_same_for_go(key, name)) else { continue };
        let problem = match value {
            Json::Twice => "it appears twice",
            _ if key != name => "the specification uses a different letter case",
            _ => continue,
        };
        return Err(field(if place.is_empty() { key.clone() } else { format!("{place}.{key}") }, problem));
    }
    Ok(())
}

/// True if Go reads both keys into the same field.
fn is_same_for_go(one: &str, other: &str) -> bool {
    let fold = |c: char| match c {
        'ſ' => 's',
        '\u{212a}' => 'k',
        c => c.to_ascii_lowercase(),
    };
    one.chars().map(fold).eq(other.chars().map(fold))
}

/// Reads a string. Empty and null count as absent.
fn text<'a>(object: &'a Object, name: &str) -> Result<Option<&'a str>, ManifestError> {
    match object.get(name) {
        None | Some(Json::Null) => Ok(None),
        Some(Json::Text(text)) => Ok(Some(text.as_str()).filter(|text| !text.is_empty())),
        Some(_) => Err(field(name, "it must be a string")),
    }
}

/// Reads a list of strings. Null counts as empty.
fn texts(object: &Object, name: &str) -> Result<Vec<String>, ManifestError> {
    let items = match object.get(name) {
        None | Some(Json::Null) => return Ok(Vec::new()),
        Some(Json::List(items)) => items,
        Some(_) => return Err(field(name, "it must be a list")),
    };
    let texts = items.iter().map(|item| match item {
        Json::Text(text) => Ok(text.clone()),
        _ => Err(field(name, "its entries must be strings")),
    });
    texts.collect()
}

/// The annotations that are strings. The list of referrers contains them, and others would make it invalid.
fn annotations(document: &Object) -> BTreeMap<String, String> {
    let Some(Json::Object(pairs)) = document.get("annotations") else { return BTreeMap::new() };
    let mut annotations = BTreeMap::new();
    for (name, value) in pairs {
        if let Json::Text(value) = value {
            annotations.insert(name.clone(), value.clone());
        }
    }
    annotations
}

/// Adds a descriptor. If a digest is listed with different sizes, none of them counts.
fn insert(set: &mut BTreeMap<Digest, Descriptor>, new: Descriptor) {
    let size = new.size;
    let known = set.entry(new.digest).or_insert(new);
    if known.size != size {
        known.size = None;
    }
}

/// Reads descriptors and counts them.
struct ManifestReader {
    descriptors: usize,
    /// True to reject a `size` with which clients written in Go cannot read the manifest.
    checks_sizes: bool,
}

impl ManifestReader {
    /// Reads a list of descriptors, each with its `urls` if it can be stored elsewhere. Null counts as empty, because Go writes
    /// empty lists as null.
    fn list(&mut self, document: &Object, name: &str) -> Result<Vec<(Descriptor, Vec<String>)>, ManifestError> {
        let items = match document.get(name) {
            Some(Json::List(items)) => items.as_slice(),
            Some(Json::Null) => &[],
            None if name == "layers" => &[],
            None => return Err(field(name, "it is required")),
            Some(_) => return Err(field(name, "it must be a list")),
        };
        if items.len() > DESCRIPTORS_MAX {
            return Err(ManifestError::TooManyDescriptors);
        }
        let mut descriptors = Vec::with_capacity(items.len());
        for item in items {
            let descriptor = self.one(Some(item), name)?.ok_or(field(name, "an entry is null"))?;
            let urls = match item {
                Json::Object(entry) if is_foreign(&descriptor.media_type) => texts(entry, "urls")?,
                _ => Vec::new(),
            };
            descriptors.push((descriptor, urls));
        }
        Ok(descriptors)
    }

    fn one(&mut self, value: Option<&Json>, place: &str) -> Result<Option<Descriptor>, ManifestError> {
        let object = match value {
            None | Some(Json::Null) => return Ok(None),
            Some(Json::Object(object)) => object,
            Some(_) => return Err(field(place, "it must be a descriptor")),
        };
        self.descriptors += 1;
        if self.descriptors > DESCRIPTORS_MAX {
            return Err(ManifestError::TooManyDescriptors);
        }
        refuse_ambiguous(object, &DESCRIPTOR, place)?;
        let digest = text(object, "digest")?.ok_or_else(|| field(format!("{place}.digest"), "it is required"))?;
        let digest =
            digest.parse().map_err(|_| field(format!("{place}.digest"), "it must be a sha256 or sha512 digest"))?;
        let is_readable = |size: &Json| matches!(size, Json::Size(_) | Json::Negative | Json::Null | Json::Twice);
        if self.checks_sizes && object.iter().any(|(key, size)| is_same_for_go(key, "size") && !is_readable(size)) {
            return Err(field(format!("{place}.size"), "it must be an integer"));
        }
        let size = match object.get("size") {
            Some(Json::Size(size)) => Some(*size),
            _ => None,
        };
        let media_type = text(object, "mediaType")?.unwrap_or_default().to_owned();
        Ok(Some(Descriptor { media_type, digest, size }))
    }
}

#[cfg(test)]
mod tests;
