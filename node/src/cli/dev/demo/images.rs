//! Builds the sample images, charts, signatures and scan results, and pushes them.

use super::{operations, post};
use anyhow::Result;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use bytes::Bytes;
use flate2::{Compression, write::GzEncoder};
use flotilla_client::{Registry, registry::digest_of};
use flotilla_proto::{
    admin::repositories::SetDescription,
    browse::Time,
    oci::{Digest, ManifestKind, Reference, RepositoryName},
    trust::Finding,
};
use rcgen::{KeyPair, SigningKey as _};
use serde::Deserialize;
use serde_json::{Value, json};
use std::{collections::BTreeMap, io::Write as _};

const NOTICE: &str = "This is a sample of `flotilla dev --demo`. It has no program, and its findings are made up.";
const VERSIONS: [&str; 3] = ["1.0.0", "1.1.0", "1.2.0"];
const LAYER_KB: usize = 200;
const IMAGE_CONFIG: &str = "application/vnd.oci.image.config.v1+json";

/// An entry of `samples.yml`.
#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct SampleRepository {
    name: String,
    about: String,
    kind: Kind,
    /// Oldest first. One that is there twice gets a history.
    tags: Option<Vec<String>>,
    /// Size of each image.
    kb: Option<usize>,
    findings: Vec<String>,
    signed: bool,
    unscanned: bool,
}

#[derive(Clone, Copy, Default, Deserialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    #[default]
    Single,
    /// An image for two platforms.
    Multi,
    Chart,
}

pub(super) struct Pusher {
    pub(super) registry: Registry,
    pub(super) scanner: Registry,
    pub(super) database: Time,
    pub(super) key: KeyPair,
    pub(super) findings: BTreeMap<String, Finding>,
}

/// The push of one tag.
struct Build<'a> {
    pusher: &'a Pusher,
    sample: &'a SampleRepository,
    repository: RepositoryName,
    number: usize,
    tag: &'a str,
}

/// A manifest that was pushed.
struct Pushed {
    digest: Digest,
    descriptor: Value,
}

impl Pusher {
    pub(super) async fn fill(&self, sample: &SampleRepository) -> Result<()> {
        let tags = sample.tags.clone().unwrap_or_else(|| VERSIONS.map(str::to_owned).into());
        for (number, tag) in tags.iter().enumerate() {
            Build { pusher: self, sample, repository: sample.name.parse()?, number, tag }.push().await?;
        }

        let text = format!("Sample: {}.\n\n{NOTICE}\n", sample.about);
        Ok(operations(&self.registry)
            .ask(SetDescription { repository: sample.name.clone(), text, replaces: 0 })
            .await?)
    }
}

impl Build<'_> {
    async fn push(&self) -> Result<()> {
        let pushed = match self.sample.kind {
            Kind::Single => self.push_image("amd64", Some(self.tag)).await?,
            Kind::Multi => self.push_index().await?,
            Kind::Chart => self.push_chart().await?,
        };
        if self.sample.signed {
            self.sign(pushed.digest).await?;
        }

        // So that the page has pulls to show. Those of the blocked samples fail.
        match self.pusher.registry.get_manifest(&self.repository, &self.tag.parse()?).await {
            Err(error) if error.status().is_none_or(|status| status != 403) => Err(error.into()),
            _ => Ok(()),
        }
    }

    async fn push_index(&self) -> Result<Pushed> {
        let mut manifests = Vec::new();
        for architecture in ["amd64", "arm64"] {
            let mut descriptor = self.push_image(architecture, None).await?.descriptor;
            descriptor["platform"] = json!({"os": "linux", "architecture": architecture});
            manifests.push(descriptor);
        }
        self.put(ManifestKind::OciIndex, Some(self.tag), json!({"manifests": manifests})).await
    }

    async fn push_image(&self, architecture: &str, tag: Option<&str>) -> Result<Pushed> {
        let note = format!("{NOTICE}\n{}, build {} for {architecture}\n", self.repository, self.number);
        let padding = vec![0; self.sample.kb.unwrap_or(LAYER_KB) * 1_000];
        let archive = tar(&[("SAMPLE.txt", note.as_bytes()), ("padding", &padding)])?;
        let layer = self.store("application/vnd.oci.image.layer.v1.tar", archive).await?;
        let config = json!({
            "os": "linux",
            "architecture": architecture,
            "config": {"Labels": {"org.opencontainers.image.description": NOTICE}},
            "rootfs": {"type": "layers", "diff_ids": [layer["digest"]]},
            "history": [{"created_by": "COPY SAMPLE.txt padding /"}],
        });
        let pushed = self.put_parts(tag, IMAGE_CONFIG, &config, layer).await?;

        if !self.sample.unscanned {
            let findings: Vec<&Finding> = self.sample.findings.iter().map(|name| &self.pusher.findings[name]).collect();
            let report =
                json!({"digest": pushed.digest.to_string(), "database": self.pusher.database, "findings": findings});
            post(&self.pusher.scanner, &format!("scans/{}@{}", self.repository, pushed.digest), report).await?;
        }
        Ok(pushed)
    }

    async fn push_chart(&self) -> Result<Pushed> {
        let name = self.sample.name.rsplit('/').next().unwrap_or_default();
        let chart = json!({"apiVersion": "v2", "name": name, "version": self.tag, "description": NOTICE});
        let archive = tar(&[
            (&format!("{name}/Chart.yaml"), chart.to_string().as_bytes()),
            (&format!("{name}/README.md"), format!("# {name}\n\n{NOTICE}\n").as_bytes()),
            (&format!("{name}/values.yaml"), format!("replicas: 2\nimage: prod/{name}:{}\n", self.tag).as_bytes()),
        ])?;
        let mut packed = GzEncoder::new(Vec::new(), Compression::default());
        packed.write_all(&archive)?;

        let layer = self.store("application/vnd.cncf.helm.chart.content.v1.tar+gzip", packed.finish()?).await?;
        self.put_parts(Some(self.tag), "application/vnd.cncf.helm.config.v1+json", &chart, layer).await
    }

    /// Signs as cosign does with a `.sig` tag.
    async fn sign(&self, image: Digest) -> Result<Pushed> {
        let critical =
            json!({"type": "cosign container image signature", "image": {"docker-manifest-digest": image.to_string()}});
        let payload = json!({"critical": critical}).to_string().into_bytes();
        let signature = STANDARD.encode(self.pusher.key.sign(&payload)?);

        let mut layer = self.store("application/vnd.dev.cosign.simplesigning.v1+json", payload).await?;
        layer["annotations"] = json!({"dev.cosignproject.cosign/signature": signature});
        self.put_parts(Some(&format!("sha256-{}.sig", image.hex())), IMAGE_CONFIG, &json!({}), layer).await
    }

    /// Uploads a blob, and returns its descriptor.
    async fn store(&self, media_type: &str, content: Vec<u8>) -> Result<Value> {
        let digest = digest_of(&content);
        let descriptor = json!({"mediaType": media_type, "digest": digest.to_string(), "size": content.len()});
        self.pusher.registry.push_blob(&self.repository, &digest, Bytes::from(content).into()).await?;
        Ok(descriptor)
    }

    async fn put_parts(&self, tag: Option<&str>, config_type: &str, config: &Value, layer: Value) -> Result<Pushed> {
        let config = self.store(config_type, config.to_string().into_bytes()).await?;
        self.put(ManifestKind::OciManifest, tag, json!({"config": config, "layers": [layer]})).await
    }

    async fn put(&self, kind: ManifestKind, tag: Option<&str>, mut manifest: Value) -> Result<Pushed> {
        manifest["schemaVersion"] = 2.into();
        manifest["mediaType"] = kind.as_str().into();
        let body = Bytes::from(manifest.to_string());
        let digest = digest_of(&body);
        let descriptor = json!({"mediaType": kind.as_str(), "digest": digest.to_string(), "size": body.len()});

        let reference = tag.map_or(Ok(Reference::Digest(digest)), str::parse)?;
        self.pusher.registry.put_manifest(&self.repository, &reference, kind.as_str(), body).await?;
        Ok(Pushed { digest, descriptor })
    }
}

fn tar(files: &[(&str, &[u8])]) -> Result<Vec<u8>> {
    let mut archive = tar::Builder::new(Vec::new());
    for (path, content) in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(content.len() as u64);
        header.set_mode(0o644);
        archive.append_data(&mut header, path, *content)?;
    }
    Ok(archive.into_inner()?)
}
