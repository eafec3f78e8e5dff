//! What a machine learning model states about itself: in its config, in its model card, and by the names of its files.

use super::{
    Browser,
    documents::{Descriptor, First, Manifest, Text, cut},
};
use crate::auth::{Grant, Pull};
use flate2::read::GzDecoder;
use flotilla_client::text;
use flotilla_proto::{browse::Model, oci::Digest};
use serde::Deserialize;
use std::io::Read;

/// Endings of files with weights, and their formats. They also tell a model that was pushed as plain files from other artifacts.
const FORMATS: [(&str, &str); 5] = [
    (".safetensors", "safetensors"),
    (".gguf", "gguf"),
    (".onnx", "onnx"),
    ("pytorch_model.bin", "pytorch"),
    (".pt", "pytorch"),
];
/// Number of bytes that are shown of a model card, and of the name of a license.
const CARD_BYTES_MAX: usize = 64 << 10;
const LICENSE_BYTES_MAX: usize = 80;
const LICENSE_ANNOTATION: &str = "org.opencontainers.image.licenses";

/// The facts in the manifest of a model, and the blobs with further ones.
pub(super) struct Clues {
    manifest: Digest,
    format: &'static str,
    license: String,
    config: Option<Digest>,
    card: Option<TextFile>,
    license_text: Option<TextFile>,
}

/// A layer with a single file.
#[derive(Clone, Copy)]
struct TextFile {
    digest: Digest,
    unpack: fn(&[u8]) -> Option<String>,
}

/// The config of ModelPack or Docker, and in the last four fields that of Ollama.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Config {
    descriptor: Origin,
    config: Details,
    model_format: Text,
    model_family: Text,
    /// The number of parameters, such as `7B`.
    model_type: Text,
    file_type: Text,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Origin {
    licenses: First<Text>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Details {
    format: Text,
    architecture: Text,
    #[serde(rename = "paramSize")]
    param_size: Text,
    parameters: Text,
    quantization: Text,
    precision: Text,
}

impl Clues {
    /// `None` unless the manifest is that of a model.
    pub(super) fn of(digest: Digest, manifest: &Manifest) -> Option<Self> {
        let layers = &manifest.layers.items;
        let has_file = |ending: &str| layers.iter().filter_map(Descriptor::path).any(|path| path.ends_with(ending));
        let format = FORMATS.iter().find(|(ending, _)| has_file(ending)).map(|(_, format)| *format);
        let is_model = manifest.kind() == "model" || manifest.kind() == "artifact" && format.is_some();

        let is_card = |layer: &&Descriptor| layer.path().is_some_and(|path| path.eq_ignore_ascii_case("README.md"));
        let is_license = |layer: &&Descriptor| {
            layer.media_type.0.ends_with(".license") || layer.path().is_some_and(|path| path.starts_with("LICENSE"))
        };
        is_model.then(|| Self {
            manifest: digest,
            format: format.unwrap_or_default(),
            license: manifest.annotations.pairs().remove(LICENSE_ANNOTATION).unwrap_or_default(),
            config: manifest.config.as_ref().and_then(Descriptor::digest),
            card: layers.iter().find(is_card).and_then(TextFile::of),
            license_text: layers.iter().find(is_license).and_then(TextFile::of),
        })
    }
}

impl TextFile {
    fn of(layer: &Descriptor) -> Option<Self> {
        let unpack: fn(&[u8]) -> Option<String> = match archive_ending(layer) {
            "" => |bytes| beginning(bytes),
            ".tar" => |bytes| first_file(bytes),
            ".tar.gz" => |bytes| first_file(GzDecoder::new(bytes).take(2 * CARD_BYTES_MAX as u64)),
            _ => return None,
        };
        Some(Self { digest: layer.digest()?, unpack })
    }
}

/// The ending of the archive in which ModelPack has packed the file of a layer; empty for a plain file. oras gives its plain
/// files a type with `tar`, too.
pub(super) fn archive_ending(layer: &Descriptor) -> &'static str {
    match layer.media_type.0.strip_prefix("application/vnd.cncf.model.").and_then(|kind| kind.rsplit('.').next()) {
        Some("tar") => ".tar",
        Some("tar+gzip") => ".tar.gz",
        Some("tar+zstd") => ".tar.zst",
        _ => "",
    }
}

fn first_file(archive: impl Read) -> Option<String> {
    let mut archive = tar::Archive::new(archive);
    let file = archive.entries().ok()?.map_while(Result::ok).find(|entry| entry.header().entry_type().is_file())?;
    beginning(file)
}

fn beginning(file: impl Read) -> Option<String> {
    let mut bytes = Vec::new();
    file.take(CARD_BYTES_MAX as u64).read_to_end(&mut bytes).ok()?;
    let cut_mark = if bytes.len() == CARD_BYTES_MAX { "…" } else { "" };
    Some(format!("{}{cut_mark}", text::decode(&bytes))).filter(|text| !text.is_empty())
}

/// The YAML header of a model card from Hugging Face, and the text after it.
fn split_header(card: &str) -> (&str, &str) {
    card.strip_prefix("---").and_then(|rest| rest.split_once("\n---")).unwrap_or(("", card))
}

fn first_stated<const N: usize>(texts: [&str; N]) -> String {
    texts.into_iter().find(|text| !text.is_empty()).unwrap_or_default().to_owned()
}

impl Browser {
    /// Leaves out what the store does not deliver, and the files of a model that a trust rule blocks.
    pub(super) async fn model(&self, grant: &Grant<Pull>, clues: Clues) -> Model {
        let may_show_files = self.ensure_not_blocked(grant, clues.manifest).await.is_ok();
        let read_text = |file: Option<TextFile>| async move {
            let file = file.filter(|_| may_show_files)?;
            self.configs.read(grant, file.digest, file.unpack).await.ok()?
        };
        let read_config = async {
            let parse = |bytes: &[u8]| serde_json::from_slice::<Config>(bytes).ok();
            self.configs.read(grant, clues.config?, parse).await.ok()?
        };
        let (config, card, license_text) =
            tokio::join!(read_config, read_text(clues.card), read_text(clues.license_text));

        let Config { descriptor, config: details, model_format, model_family, model_type, file_type } =
            config.unwrap_or_default();
        let (header, card) = split_header(card.as_deref().unwrap_or_default());
        let in_header = header.lines().find_map(|line| line.strip_prefix("license:")).unwrap_or_default();
        let title_of_text = license_text.as_deref().unwrap_or_default().trim_start().lines().next().unwrap_or_default();
        let listed = descriptor.licenses.texts().join(", ");
        let license = first_stated([&listed, &clues.license, in_header.trim(), title_of_text]);

        Model {
            format: first_stated([&details.format.0, &model_format.0, clues.format]),
            architecture: first_stated([&details.architecture.0, &model_family.0]),
            parameters: first_stated([&details.param_size.0, &details.parameters.0, &model_type.0]),
            quantization: first_stated([&details.quantization.0, &details.precision.0, &file_type.0]),
            license: cut(&license, LICENSE_BYTES_MAX),
            card: Some(card.to_owned()).filter(|card| !card.trim().is_empty()),
        }
    }
}
