//! The lists of images in the files of several tools. Each is turned into the entries of an OCI index.

use super::{
    Error, Layout,
    archive::{Compression, inner_path},
    layout::{INDEX, NAMES, blocking},
};
use crate::registry::digest_of;
use bytes::Bytes;
use flotilla_proto::oci::{Algorithm, Digest, Hasher, MANIFEST_BYTES_MAX, ManifestKind};
use futures_util::TryStreamExt as _;
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::HashMap, io};

/// The list of `docker save`, or the manifest in skopeo's `dir:`.
const MANIFEST: &str = "manifest.json";
const LIST_BYTES_MAX: u64 = 64 << 20;
/// Memory for the parsed index. It is enough for 150,000 usual entries.
const TREE_BYTES_MAX: usize = 400 << 20;

/// An estimate of the memory that JSON takes as a `Value`, beside its texts. It can be a hundred times the size of the file.
fn tree_bytes(json: &[u8]) -> usize {
    let cost = |byte: &u8| match byte {
        // The smallest node of a map has room for eleven fields.
        b'{' => 700,
        b'[' | b',' => 150,
        _ => 0,
    };
    json.iter().map(cost).sum()
}

/// An image in the list of `docker save` and `podman save`.
#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Saved {
    config: String,
    repo_tags: Option<Vec<String>>,
    layers: Option<Vec<String>>,
}

/// A file that the list names by its path.
#[derive(Clone, Copy)]
struct Hashed {
    digest: Digest,
    size: u64,
    compression: Compression,
}

impl Layout {
    pub(super) fn invalid(&self, problem: &str) -> Error {
        Error::Invalid(format!("{} cannot be read as images: {problem}", self.path.display()))
    }

    /// The descriptors of all images and attachments.
    pub(super) async fn descriptors(&self) -> Result<Vec<Value>, Error> {
        let index = self.whole(INDEX, LIST_BYTES_MAX).await?;
        if let Some(index) = &index {
            if tree_bytes(index) > TREE_BYTES_MAX {
                return Err(self.invalid("its index.json has too many entries or fields"));
            }
            let mut index: Value =
                serde_json::from_slice(index).map_err(|_| self.invalid("its index.json is not JSON"))?;
            // Some versions of docker leave the index empty for an image without a tag.
            if let Some(entries) =
                index.get_mut("manifests").and_then(Value::as_array_mut).filter(|entries| !entries.is_empty())
            {
                return self.with_cosign_attachments(std::mem::take(entries)).await;
            }
        }
        match self.whole(MANIFEST, LIST_BYTES_MAX).await? {
            Some(list) if list.trim_ascii_start().starts_with(b"[") => self.saved_images(&list).await,
            Some(manifest) => Ok(vec![self.add_manifest(manifest)]),
            None if index.is_some() => Ok(Vec::new()),
            None => Err(self.invalid("it has no index.json and no manifest.json. If it has folders with images, import one of these. `docker export` writes no image, and files of docker before 1.10 are not supported")),
        }
    }

    /// `cosign save` marks its entries with a kind in place of their tags, and stores referrers without an entry.
    async fn with_cosign_attachments(&self, mut entries: Vec<Value>) -> Result<Vec<Value>, Error> {
        let image = entries.iter().find(|entry| matches!(cosign_kind(entry), Some("image" | "imageIndex")));
        let Some(stem) = image.and_then(|image| Some(image["digest"].as_str()?.replace(':', "-"))) else {
            return Ok(entries);
        };
        for entry in &mut entries {
            let ending = match cosign_kind(entry) {
                Some("sigs") => "sig",
                Some("atts") => "att",
                _ => continue,
            };
            entry["annotations"] = json!({NAMES[1]: format!("{stem}.{ending}")});
        }
        let mut names: Vec<String> = self.content.lock().spots.keys().cloned().collect();
        if self.tar.is_none() {
            let folder = self.path.join("blobs/sha256");
            names = blocking(&self.path, move || {
                folder.read_dir()?.map(|file| Ok(file?.file_name().to_string_lossy().into_owned())).collect()
            })
            .await?;
        }
        for name in names {
            if let Ok(digest) = format!("sha256:{}", name.trim_start_matches("blobs/sha256/")).parse::<Digest>()
                && self.document(digest).await.is_ok_and(|document| document.manifest.subject.is_some())
            {
                entries.push(json!({"digest": digest.to_string()}));
            }
        }
        Ok(entries)
    }

    fn add_manifest(&self, body: Bytes) -> Value {
        let digest = digest_of(&body);
        self.content.lock().manifests.insert(digest, body);
        json!({"digest": digest.to_string()})
    }

    /// These files have no manifests, so each image gets a new one. Its layers stay as they are.
    async fn saved_images(&self, list: &[u8]) -> Result<Vec<Value>, Error> {
        let images: Vec<Saved> =
            serde_json::from_slice(list).map_err(|error| self.invalid(&format!("its manifest.json: {error}")))?;
        let mut files = HashMap::new();
        let mut descriptors = Vec::new();
        for image in &images {
            for path in image.layers.iter().flatten().chain([&image.config]) {
                if !files.contains_key(path) {
                    files.insert(path.clone(), self.hash(path).await?);
                }
            }
            let descriptor = self.add_manifest(self.manifest_for(image, &files).await?);
            match image.repo_tags.as_deref() {
                None | Some([]) => descriptors.push(descriptor),
                Some(names) => descriptors.extend(
                    names.iter().map(|name| json!({"digest": descriptor["digest"], "annotations": {NAMES[0]: name}})),
                ),
            }
        }
        Ok(descriptors)
    }

    async fn manifest_for(&self, image: &Saved, files: &HashMap<String, Hashed>) -> Result<Bytes, Error> {
        let describe = |file: Hashed, kind: &str| json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": file.digest.to_string(), "size": file.size});
        let config = self.whole(&self.inside(&image.config).await?, MANIFEST_BYTES_MAX as u64).await?;
        let config: Value = serde_json::from_slice(&config.unwrap_or_default()).unwrap_or_default();
        let paths = image.layers.as_deref().unwrap_or_default();
        let expected = config["rootfs"]["diff_ids"].as_array().map_or(&[][..], Vec::as_slice);
        // The config is named after its digest.
        let stated = image.config.trim_end_matches(".json").rsplit(['/', ':']).next().unwrap_or_default();
        let is_altered =
            format!("sha256:{stated}").parse().is_ok_and(|stated: Digest| stated != files[&image.config].digest);
        if is_altered || expected.len() != paths.len() {
            return Err(self.invalid(&format!("the config {:?} is damaged", image.config)));
        }
        let mut layers = Vec::new();
        for (path, expected) in paths.iter().zip(expected) {
            let file = files[path];
            layers.push(describe(
                file,
                match file.compression {
                    Compression::None if *expected != file.digest.to_string() => {
                        return Err(self.invalid(&format!("the layer {path:?} is damaged")));
                    }
                    Compression::None => "layer.v1.tar",
                    Compression::Gzip => "layer.v1.tar+gzip",
                    Compression::Zstd => "layer.v1.tar+zstd",
                },
            ));
        }
        let config = describe(files[&image.config], "config.v1+json");
        let kind = ManifestKind::OciManifest.as_str();
        Ok(json!({"schemaVersion": 2, "mediaType": kind, "config": config, "layers": layers}).to_string().into())
    }

    /// The name of a file. Fails if the path, or a link in a folder, leads to the outside.
    async fn inside(&self, path: &str) -> Result<String, Error> {
        let folder = self.tar.is_none().then(|| self.path.clone());
        let path = path.to_owned();
        blocking(&self.path, move || {
            let name = inner_path(&path)?;
            if let Some(folder) = folder
                && let Ok(real) = folder.join(&name).canonicalize()
                && !real.starts_with(folder.canonicalize()?)
            {
                return Err(io::Error::other(format!("{name:?} is a link to a file outside of it")));
            }
            Ok(name)
        })
        .await
    }

    /// Reads a file, and makes it a blob of the layout.
    async fn hash(&self, path: &str) -> Result<Hashed, Error> {
        let name = self.inside(path).await?;
        let (file, spot) =
            self.find(&name).await?.ok_or_else(|| self.invalid(&format!("it lacks the file {name:?}")))?;
        let size = spot.end - spot.start;
        let mut pieces = self.pieces(file, spot);
        let mut hasher = Hasher::new(Algorithm::Sha256);
        let mut compression = None;
        while let Some(piece) = pieces.try_next().await? {
            compression.get_or_insert_with(|| Compression::of(&piece));
            hasher.update(&piece);
        }
        let digest = hasher.finish();
        self.content.lock().files.insert(digest, name);
        Ok(Hashed { digest, size, compression: compression.unwrap_or(Compression::None) })
    }
}

fn cosign_kind(entry: &Value) -> Option<&str> {
    entry["annotations"]["kind"].as_str()?.strip_prefix("dev.cosignproject.cosign/")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_index_of_millions_of_tiny_objects_is_refused_before_it_is_parsed() {
        let folder = tempfile::tempdir().unwrap();
        let index = format!(r#"{{"manifests":[{}0]}}"#, r#"{"a":0},"#.repeat(2_000_000));
        std::fs::write(folder.path().join(INDEX), index).unwrap();

        let refusal = Layout::open(folder.path()).await.err().unwrap().to_string();
        assert!(refusal.contains("too many entries"), "{refusal}");
    }
}
