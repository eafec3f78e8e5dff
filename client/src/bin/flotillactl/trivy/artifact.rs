//! Prepares the scan of an artifact that Trivy refuses for its media types.
//!
//! The artifacts of Flux and Timoni are built like images: archives, and a config that lists them. Engines ignore some media types,
//! so a real image could hide behind these. Hence no type is exempt from the rules. The scanner saves the same config and layers
//! with the types of an image, and Trivy reports what is in them.

use anyhow::{Context as _, bail, ensure};
use flate2::read::MultiGzDecoder;
use flotilla_client::{Registry, registry::digest_of, text};
use flotilla_proto::oci::{Digest, Hasher, ManifestKind, Reference, RepositoryName};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    io::Read as _,
    path::{Path, PathBuf},
};
use tokio::{io::AsyncWriteExt as _, task::spawn_blocking};

const CONFIG_TYPE: &str = "application/vnd.oci.image.config.v1+json";
/// Trivy recognizes the compression by the content.
const LAYER_TYPE: &str = "application/vnd.oci.image.layer.v1.tar+gzip";
/// Largest artifact, and largest unpacked layer.
const BYTES_MAX: u64 = 4 << 30;

/// An OCI layout that is being written.
struct Layout<'a> {
    registry: &'a Registry,
    repository: RepositoryName,
    folder: &'a Path,
    bytes: u64,
}

/// Writes an artifact like `team/app@sha256:…` into an empty folder, as an OCI layout with one image.
pub(super) async fn save_as_image(registry: &Registry, artifact: &str, folder: &Path) -> anyhow::Result<()> {
    let (repository, digest) = artifact.split_once('@').context("the name has no digest")?;
    let mut layout = Layout { registry, repository: repository.parse()?, folder, bytes: 0 };
    let manifest = registry.get_manifest(&layout.repository, &Reference::Digest(digest.parse()?)).await?;
    let manifest: Value = serde_json::from_slice(&manifest.body)?;

    let config_digest = parse_digest(&manifest["config"]["digest"])?;
    let config = layout.download(config_digest, CONFIG_TYPE).await?;
    let diff_ids = read_diff_ids(&layout.file_of(config_digest)?)?;
    let listed_layers = manifest["layers"].as_array().context("the artifact has no layers")?;
    ensure!(listed_layers.len() == diff_ids.len(), "the config of the artifact does not list its layers");

    // containerd skips a layer if it has unpacked its `diff_id` before. With a false one, it would run what no scan has seen.
    let mut layers = Vec::new();
    for (listed, diff_id) in listed_layers.iter().zip(diff_ids) {
        let digest = parse_digest(&listed["digest"])?;
        layers.push(layout.download(digest, LAYER_TYPE).await?);
        let file = layout.file_of(digest)?;
        let is_listed = digest == diff_id || spawn_blocking(move || unpacks_to(&file, diff_id)).await??;
        ensure!(is_listed, "the config of the artifact lists other layers than its manifest");
    }

    let media_type = ManifestKind::OciManifest.as_str();
    let image = json!({"schemaVersion": 2, "mediaType": media_type, "config": config, "layers": layers}).to_string();
    let digest = digest_of(image.as_bytes());
    let index = json!({"schemaVersion": 2, "manifests": [descriptor(media_type, digest, image.len() as u64)]});
    fs::write(layout.file_of(digest)?, image)?;
    fs::write(folder.join("index.json"), index.to_string())?;
    Ok(fs::write(folder.join("oci-layout"), r#"{"imageLayoutVersion": "1.0.0"}"#)?)
}

impl Layout<'_> {
    /// The place of a blob. Creates its folder.
    fn file_of(&self, digest: Digest) -> anyhow::Result<PathBuf> {
        let folder = self.folder.join("blobs").join(digest.algorithm().to_string());
        fs::create_dir_all(&folder)?;
        Ok(folder.join(digest.hex()))
    }

    /// Saves a blob, and returns its descriptor.
    async fn download(&mut self, digest: Digest, media_type: &str) -> anyhow::Result<Value> {
        let before = self.bytes;
        let mut file = tokio::fs::File::create(self.file_of(digest)?).await?;
        let mut blob = self.registry.get_blob(&self.repository, &digest, None).await?;
        while let Some(chunk) = blob.chunk().await? {
            self.bytes += chunk.len() as u64;
            ensure!(self.bytes <= BYTES_MAX, "the artifact is larger than 4 GiB");
            file.write_all(&chunk).await?;
        }
        file.flush().await?;
        Ok(descriptor(media_type, digest, self.bytes - before))
    }
}

fn descriptor(media_type: &str, digest: Digest, size: u64) -> Value {
    json!({"mediaType": media_type, "digest": digest.to_string(), "size": size})
}

fn parse_digest(value: &Value) -> anyhow::Result<Digest> {
    value.as_str().unwrap_or_default().parse().context("the artifact has an invalid digest")
}

fn read_diff_ids(config: &Path) -> anyhow::Result<Vec<Digest>> {
    let bytes = text::read_bytes(config, text::FILE_BYTES_MAX)?;
    flotilla_proto::oci::content::diff_ids(&bytes).context("the config of the artifact is not that of an image")
}

/// True if the content of a gzip file has this digest.
fn unpacks_to(file: &Path, expected: Digest) -> anyhow::Result<bool> {
    let mut content = MultiGzDecoder::new(File::open(file)?).take(BYTES_MAX);
    let mut hasher = Hasher::new(expected.algorithm());
    let mut buffer = vec![0; 64 << 10];
    loop {
        match content.read(&mut buffer) {
            Ok(0) if content.limit() == 0 => bail!("a layer of the artifact unpacks to 4 GiB or more"),
            Ok(0) => return Ok(hasher.finish() == expected),
            Ok(length) => hasher.update(&buffer[..length]),
            Err(error) => return Err(error).context("a layer of the artifact is not gzip"),
        }
    }
}
