//! Decides if an engine could run a manifest. Trust rules judge every manifest for which this cannot be ruled out.
//!
//! The pusher chooses the media types, and each engine ignores some of them (`tests/it/trust/engines.rs`):
//!
//! - docker and containerd need a config with `rootfs`. They differ in the config types that they accept, so only content counts.
//! - containerd does not read a layer if it has unpacked the `diff_ids` of the config before, for any image.
//! - podman unpacks layers of any type, even with the config `{}`. It fails if one of them is not an archive. It checks the type of
//!   the config only in an OCI manifest.
//! - All of them ignore `artifactType`, `subject` and the annotations of the manifest.

use crate::oci::{
    Digest, ManifestKind,
    json::{self, Json},
    media_type::is_manifest,
};
use std::sync::{Arc, OnceLock};

/// Largest config that is examined.
const CONFIG_BYTES_MAX: u64 = 1 << 20;
/// Maximum number of layers that are examined.
const LAYER_PROBES_MAX: usize = 3;
/// Size of a header in a tar archive.
const TAR_HEADER_BYTES: usize = 512;
const IMAGE_CONFIGS: [&str; 2] =
    ["application/vnd.oci.image.config.v1+json", "application/vnd.docker.container.image.v1+json"];
/// Words in the media types of programs that are not images: WebAssembly, plugins of docker and checkpoints of containerd.
const PROGRAM_WORDS: [&str; 3] = ["wasm", "vnd.docker.plugin.", "vnd.containerd."];
/// Words in the media types of layers that engines support. Not all of these are tar archives.
const LAYER_WORDS: [&str; 5] = ["vnd.oci.image.layer.", "vnd.docker.image.rootfs.", "encrypted", "erofs", "wasm"];
/// Prefixes of the annotations with which an engine mounts a layer without reading its start.
const LAZY_ANNOTATIONS: [&str; 3] = ["containerd.io/snapshot", "io.containers.", "io.github.containers."];
/// First bytes of gzip, bzip2, xz and zstd.
const COMPRESSIONS: [&[u8]; 4] = [b"\x1f\x8b\x08", b"BZh", b"\xfd7zXZ", b"\x28\xb5\x2f\xfd"];

/// The verdict on a manifest, before any blob is read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Runnability {
    /// An engine may run it.
    Runnable,
    /// No engine runs it. The children of an index have their own verdicts.
    Inert,
    /// It is inert if one of these probes rules out running it, and runnable otherwise. Apply them in order: the probe of a layer
    /// rules out nothing until the probe of the config, if there is one, has seen its blob.
    Doubtful(Vec<Probe>),
}

/// A check of the first bytes of a blob. Its result is valid only for the manifest that it was made for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The blob to read.
    pub blob: Digest,
    /// Number of bytes to read, at most 1 MiB. The blob may be shorter.
    pub bytes: u64,
    role: Role,
    /// The `diff_ids` of the config, shared by the probes of a manifest. Never set if the config alone makes it runnable.
    diff_ids: Arc<OnceLock<Vec<Digest>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Role {
    /// A config that podman accepts without `rootfs`.
    ImageConfig,
    OtherConfig,
    Layer,
}

impl Runnability {
    /// Classifies the body of a manifest. A malformed or ambiguous one is runnable.
    pub fn of(manifest: &[u8]) -> Self {
        json::parse(manifest).ok().and_then(|document| Self::read(&document)).unwrap_or(Self::Runnable)
    }

    fn read(document: &Json) -> Option<Self> {
        let config = field(document, "config")?;
        let layers = list(document, "layers")?;
        let entries = list(document, "manifests")?;
        if has(document, "fsLayers") {
            return None;
        }
        match (config, layers, entries) {
            (Json::Null, [], _) => Self::of_index(entries),
            (_, _, []) => Self::of_parts(text(document, "mediaType")?, config, layers),
            _ => None,
        }
    }

    fn of_index(entries: &[Json]) -> Option<Self> {
        for entry in entries {
            let media_type = text(entry, "mediaType")?;
            // containerd does not ask the registry for such a child, so no rule could refuse it.
            let is_elsewhere = !list(entry, "urls")?.is_empty() || !text(entry, "data")?.is_empty();
            if (is_manifest(media_type) && is_elsewhere) || contains_any(media_type, &PROGRAM_WORDS) {
                return Some(Self::Runnable);
            }
        }
        Some(Self::Inert)
    }

    fn of_parts(media_type: &str, config: &Json, layers: &[Json]) -> Option<Self> {
        let config_type = text(config, "mediaType")?;
        let is_oci = media_type.is_empty() || media_type == ManifestKind::OciManifest.as_str();
        let has_image_config = !is_oci || IMAGE_CONFIGS.contains(&config_type);
        let has_image_layers = layers.is_empty() || layers.iter().any(|layer| is_image_layer(layer).unwrap_or(true));
        // docker and containerd take this type for that of an image config, and no known artifact has it for all its parts.
        let is_untyped = |part: &Json| text(part, "mediaType") == Some("application/octet-stream");
        let lacks_types = is_untyped(config) && (has_image_layers || layers.iter().all(is_untyped));
        if lacks_types || (has_image_config && has_image_layers) || contains_any(config_type, &PROGRAM_WORDS) {
            return Some(Self::Runnable);
        }

        let diff_ids = Arc::new(OnceLock::new());
        let probe = |blob, bytes, role| Probe { blob, bytes, role, diff_ids: Arc::clone(&diff_ids) };
        let mut probes = Vec::new();
        let config = digest(field(config, "digest")?)?;
        if config != Digest::of(config.algorithm(), b"{}") {
            let role = if has_image_config { Role::ImageConfig } else { Role::OtherConfig };
            probes.push(probe(config, CONFIG_BYTES_MAX, role));
        } else if has_image_config {
            diff_ids.get_or_init(Vec::new);
        } else {
            return Some(Self::Inert);
        }
        if !has_image_layers {
            for layer in layers.iter().take(LAYER_PROBES_MAX) {
                probes.push(probe(digest(field(layer, "digest")?)?, TAR_HEADER_BYTES as u64, Role::Layer));
            }
        }
        Some(Self::Doubtful(probes))
    }
}

impl Probe {
    /// True if no engine can run the manifest. `start` is the first [`bytes`](Self::bytes) of the blob. `size` is the size of the
    /// stored blob, not the one that the manifest states.
    pub fn rules_out(&self, start: &[u8], size: u64) -> bool {
        if (start.len() as u64) < size.min(self.bytes) {
            return false;
        }
        match self.role {
            Role::ImageConfig | Role::OtherConfig => self.config_rules_out(start, size).unwrap_or(false),
            Role::Layer => {
                // With other `diff_ids`, containerd would take the layers of another image in place of this one.
                let is_needed = self.diff_ids.get().is_some_and(|ids| ids.is_empty() || ids.contains(&self.blob));
                is_needed && !may_be_layer(start)
            }
        }
    }

    fn config_rules_out(&self, start: &[u8], size: u64) -> Option<bool> {
        let is_whole = start.len() as u64 == size;
        match start.trim_ascii_start() {
            // Go reads `null` like an empty object.
            [b'{', ..] | [b'n', b'u', b'l', b'l', ..] if is_whole => {}
            [] | [b'{' | b'n', ..] if !is_whole => return None,
            _ => return Some(true),
        }
        let config = json::parse(start).ok()?;
        let process = field(&config, "config")?;
        let has_command = matches!(process, Json::Object(_)) && (has(process, "Cmd") || has(process, "Entrypoint"));
        // Runtimes for WebAssembly read layers of their own types.
        let is_wasm = matches!(field(&config, "architecture")?, Json::Text(name) if name.starts_with("wasm"));
        if has_command || is_wasm {
            return Some(false);
        }
        if self.role == Role::OtherConfig && !has(&config, "rootfs") {
            return Some(true);
        }
        let diff_ids = listed_diff_ids(&config)?;
        self.diff_ids.get_or_init(|| diff_ids);
        Some(false)
    }
}

/// The digests of the unpacked layers in a config, as engines read them. `None` if it is malformed or ambiguous.
pub fn diff_ids(config: &[u8]) -> Option<Vec<Digest>> {
    listed_diff_ids(&json::parse(config).ok()?)
}

fn listed_diff_ids(config: &Json) -> Option<Vec<Digest>> {
    list(field(config, "rootfs")?, "diff_ids")?.iter().map(digest).collect()
}

/// True if the descriptor is that of a layer which some engine supports.
fn is_image_layer(layer: &Json) -> Option<bool> {
    let is_lazy = match field(layer, "annotations")? {
        Json::Object(pairs) => pairs.keys().any(|key| LAZY_ANNOTATIONS.iter().any(|prefix| key.starts_with(prefix))),
        _ => false,
    };
    Some(is_lazy || contains_any(text(layer, "mediaType")?, &LAYER_WORDS))
}

/// True if an engine may get a file system from a blob that starts with these bytes.
fn may_be_layer(start: &[u8]) -> bool {
    let is_empty_archive = start.iter().take(TAR_HEADER_BYTES).all(|byte| *byte == 0);
    let is_compressed = COMPRESSIONS.iter().any(|magic| start.starts_with(magic));
    let is_skippable_zstd_frame = matches!(start, [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..]);
    // The digest of the text "DIGEST DIGEST" is the chain ID under which containerd keeps these two layers.
    let is_chain = matches!(start, [b's', b'h', b'a', _, _, _, b':', ..]);
    is_empty_archive
        || is_compressed
        || is_skippable_zstd_frame
        || is_chain
        || start.first_chunk().is_some_and(is_tar_header)
}

/// True if the checksum is right. The oldest format has no other mark, and Go accepts the sum of signed bytes, too.
fn is_tar_header(header: &[u8; TAR_HEADER_BYTES]) -> bool {
    let checksum = 148..156;
    let digits = header[checksum.clone()].iter().skip_while(|byte| !byte.is_ascii_digit());
    let stated =
        digits.take_while(|byte| byte.is_ascii_digit()).fold(0, |sum, digit| sum * 8 + i32::from(digit - b'0'));
    let mut header = *header;
    header[checksum].fill(b' ');
    let unsigned: i32 = header.iter().map(|byte| i32::from(*byte)).sum();
    let signed: i32 = header.iter().map(|byte| i32::from(i8::from_ne_bytes([*byte]))).sum();
    stated == unsigned || stated == signed
}

fn contains_any(media_type: &str, words: &[&str]) -> bool {
    words.iter().any(|word| media_type.contains(word))
}

/// Reads a field as Go does, in any letter case. An absent field is null. `None` if it appears twice, or `object` is not an object.
fn field<'a>(object: &'a Json, name: &str) -> Option<&'a Json> {
    let pairs = match object {
        Json::Object(pairs) => pairs,
        Json::Null => return Some(object),
        _ => return None,
    };
    let fold = |letter: char| if letter == 'ſ' { 's' } else { letter.to_ascii_lowercase() };
    let mut found = pairs.iter().filter(|(key, _)| key.chars().map(fold).eq(name.chars().map(fold)));
    match (found.next(), found.next()) {
        (None, _) => Some(&Json::Null),
        (Some((_, Json::Twice)), _) | (_, Some(_)) => None,
        (Some((_, value)), None) => Some(value),
    }
}

/// True unless the field is certainly absent or null.
fn has(object: &Json, name: &str) -> bool {
    !matches!(field(object, name), Some(Json::Null))
}

fn text<'a>(object: &'a Json, name: &str) -> Option<&'a str> {
    match field(object, name)? {
        Json::Text(text) => Some(text),
        Json::Null => Some(""),
        _ => None,
    }
}

fn list<'a>(object: &'a Json, name: &str) -> Option<&'a [Json]> {
    match field(object, name)? {
        Json::List(items) => Some(items),
        Json::Null => Some(&[]),
        _ => None,
    }
}

fn digest(value: &Json) -> Option<Digest> {
    let Json::Text(text) = value else { return None };
    text.parse().ok()
}

#[cfg(test)]
mod tests;
