//! The images of the sample company.

use super::{
    NEVER, OCI_INDEX, Repository, SECONDS_PER_DAY, State, items, project_of, sample::AWKWARD_TEXT, text, timestamp,
};
use crate::{
    http::{Client, OCI_MANIFEST, digest_of, full},
    identity::now,
    images::Layout,
};
use anyhow::{Context as _, Result};
use bytes::Bytes;
use http::Method;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

const OCI_CONFIG: &str = "application/vnd.oci.image.config.v1+json";
const SPDX: &str = "application/spdx+json";

impl State {
    /// Pushes 25 tiny manifests to the `registry:2` at `host:port`, and records them in the projects `team-00` to `team-03`
    /// of [`State::company`]. Times are relative to now; tags and digests are the same in every run.
    pub async fn push_images(&mut self, registry: &str) -> Result<()> {
        let client = Client::new([registry]);
        let mut pusher = Pusher { state: self, client, repository: String::new(), next_id: 1, now: now() };

        pusher.begin("team-00/api", AWKWARD_TEXT)?;
        for number in 0..12 {
            let commit = hex::encode(Sha256::digest(format!("commit {number}")));
            pusher.image("amd64", &[&commit[..7]], 34 - 3 * number).await?;
        }
        // An old image is still in use, so the order of the pulls differs from that of the pushes.
        for (position, age_days) in [(1, 1), (5, 15), (10, 2)] {
            let time = pusher.days_ago(age_days);
            let artifact = &mut pusher.current()?.artifacts[position];
            artifact["pull_time"] = json!(time);
            artifact["tags"][0]["pull_time"] = json!(time);
        }

        pusher.begin("team-01/web", "# Web\n\nThe public site.")?;
        pusher.image("amd64", &[], 50).await?;
        pusher.image("amd64", &["v1.0.0"], 40).await?;
        pusher.image("amd64", &["v1.1.0"], 20).await?;
        pusher.image("amd64", &["v2.0.0", "latest"], 5).await?;

        pusher.begin("team-02/tools/ci/builder", "")?;
        pusher.image("amd64", &["v1"], 60).await?;
        pusher.image("amd64", &["v2"], 6).await?;

        pusher.begin("team-02/multi", "Two platforms")?;
        pusher.index("v1", 8).await?;

        pusher.begin("team-03/signed", "Only v1 is signed")?;
        let subject = pusher.image("amd64", &["v1"], 9).await?;
        pusher.signature(&subject, 9).await?;
        pusher.referrer(&subject, 9).await?;
        pusher.image("amd64", &["v2"], 2).await?;
        Ok(())
    }
}

/// Pushes to one repository after the other. Blobs and manifests are passed around as OCI descriptors.
struct Pusher<'a> {
    state: &'a mut State,
    client: Client,
    repository: String,
    next_id: u64,
    now: u64,
}

impl Pusher<'_> {
    fn begin(&mut self, name: &str, description: &str) -> Result<()> {
        let id = 1 + self.state.projects.iter().map(|project| project.repositories.len()).sum::<usize>();
        let project = self.state.project_mut(project_of(name)).with_context(|| format!("{name} has no project"))?;
        project.repositories.push(Repository {
            id,
            name: name.to_owned(),
            description: description.to_owned(),
            artifacts: Vec::new(),
        });

        self.repository = name.to_owned();
        Ok(())
    }

    fn current(&mut self) -> Result<&mut Repository> {
        self.state.repository_mut(&self.repository).context("no repository was begun")
    }

    fn artifact(&mut self, descriptor: &Value) -> Result<&mut Value> {
        let mut artifacts = self.current()?.artifacts.iter_mut();
        artifacts.find(|artifact| artifact["digest"] == descriptor["digest"]).context("the artifact was not pushed")
    }

    fn days_ago(&self, days: u64) -> String {
        timestamp(self.now - days * SECONDS_PER_DAY)
    }

    async fn blob(&self, media_type: &str, content: impl Into<Bytes>) -> Result<Value> {
        let content = content.into();
        let digest = digest_of(&content);
        self.client.push_blob(&self.repository, &digest, full(content.clone())).await?;

        Ok(json!({"mediaType": media_type, "digest": digest, "size": content.len()}))
    }

    async fn image(&mut self, architecture: &str, tags: &[&str], age_days: u64) -> Result<Value> {
        // Docker only accepts a real tar as a layer.
        let dir = tempfile::tempdir()?;
        let layout = Layout::image(dir.path(), self.next_id, &[100])?;
        let generated: Value = serde_json::from_slice(&layout.read(&layout.digest)?)?;
        let layer = &generated["layers"][0];
        self.blob(text(&layer["mediaType"]), layout.read(text(&layer["digest"]))?).await?;

        let rootfs = json!({"type": "layers", "diff_ids": [layer["digest"]]});
        let config = json!({"architecture": architecture, "os": "linux", "config": {}, "rootfs": rootfs});
        let config = self.blob(OCI_CONFIG, config.to_string()).await?;

        self.manifest(&image_manifest(&config, layer), tags, age_days).await
    }

    async fn index(&mut self, tag: &str, age_days: u64) -> Result<()> {
        let mut children = Vec::new();
        for architecture in ["amd64", "arm64"] {
            let mut child = self.image(architecture, &[], age_days).await?;
            child["platform"] = json!({"architecture": architecture, "os": "linux"});
            children.push(child);
        }
        let index = json!({"schemaVersion": 2, "mediaType": OCI_INDEX, "manifests": children});
        let index = self.manifest(&index, &[tag], age_days).await?;

        for descriptor in &children {
            let child = self.artifact(descriptor)?.clone();
            let parent = self.artifact(&index)?;
            let reference = json!({
                "parent_id": parent["id"], "child_id": child["id"], "child_digest": child["digest"],
                "platform": descriptor["platform"], "urls": null,
            });
            append(&mut parent["references"], reference);
            parent["size"] = json!(size(parent) + size(&child));
        }
        Ok(())
    }

    /// A signature in the form of cosign, attached only by its tag. No key verifies it.
    async fn signature(&mut self, subject: &Value, age_days: u64) -> Result<()> {
        let payload = json!({"optional": null, "critical": {
            "identity": {"docker-reference": self.repository},
            "image": {"docker-manifest-digest": subject["digest"]},
            "type": "cosign container image signature",
        }});
        let mut layer = self.blob("application/vnd.dev.cosign.simplesigning.v1+json", payload.to_string()).await?;
        layer["annotations"] = json!({"dev.cosignproject.cosign/signature": "c2FtcGxl"});
        let config = self.blob(OCI_CONFIG, "{}").await?;

        let tag = format!("{}.sig", text(&subject["digest"]).replace(':', "-"));
        let signature = self.manifest(&image_manifest(&config, &layer), &[&tag], age_days).await?;
        self.attach(subject, &signature, "signature.cosign")
    }

    /// An SBOM, attached only by its `subject`.
    async fn referrer(&mut self, subject: &Value, age_days: u64) -> Result<()> {
        let config = self.blob("application/vnd.oci.empty.v1+json", "{}").await?;
        let layer = self.blob(SPDX, r#"{"spdxVersion":"SPDX-2.3"}"#).await?;
        let mut manifest = image_manifest(&config, &layer);
        manifest["artifactType"] = json!(SPDX);
        manifest["subject"] = subject.clone();

        let referrer = self.manifest(&manifest, &[], age_days).await?;
        self.artifact(&referrer)?["type"] = json!("UNKNOWN");
        self.attach(subject, &referrer, "subject.accessory")
    }

    fn attach(&mut self, subject: &Value, accessory: &Value, kind: &str) -> Result<()> {
        let accessory = self.artifact(accessory)?.clone();
        let subject = self.artifact(subject)?;
        let row = json!({
            "id": accessory["id"], "artifact_id": accessory["id"], "digest": accessory["digest"], "type": kind,
            "size": accessory["size"], "icon": "", "creation_time": accessory["push_time"],
            "subject_artifact_id": subject["id"], "subject_artifact_digest": subject["digest"],
            "subject_artifact_repo": subject["repository_name"],
        });

        append(&mut subject["accessories"], row);
        Ok(())
    }

    async fn manifest(&mut self, manifest: &Value, tags: &[&str], age_days: u64) -> Result<Value> {
        let content = Bytes::from(manifest.to_string());
        let digest = digest_of(&content);
        let headers = [("content-type", text(&manifest["mediaType"]))];
        for reference in [&[digest.as_str()], tags].concat() {
            let path = format!("/v2/{}/manifests/{reference}", self.repository);
            self.client.send_body(Method::PUT, &path, &headers, full(content.clone())).await?.expect(201)?;
        }

        let descriptor = json!({"mediaType": manifest["mediaType"], "digest": digest, "size": content.len()});
        self.record(manifest, &descriptor, tags, age_days)?;
        Ok(descriptor)
    }

    fn record(&mut self, manifest: &Value, descriptor: &Value, tags: &[&str], age_days: u64) -> Result<()> {
        let id = self.next_id;
        self.next_id += 1;
        let repository_id = self.current()?.id;
        let push_time = self.days_ago(age_days);

        let bytes =
            size(descriptor) + size(&manifest["config"]) + items(&manifest["layers"]).iter().map(size).sum::<u64>();
        let project = self.state.project_mut(project_of(&self.repository)).context("the project is missing")?;
        if let Some(used) = project.quota.pointer_mut("/used/storage") {
            *used = json!(used.as_u64().unwrap_or_default() + bytes);
        }

        // Harbor's `media_type` is that of the config, if there is one.
        let media_type = &manifest.get("config").unwrap_or(manifest)["mediaType"];
        let mut artifact = json!({
            "id": id, "type": "IMAGE", "digest": descriptor["digest"], "size": bytes,
            "project_id": project.id(), "repository_id": repository_id, "repository_name": self.repository,
            "media_type": media_type, "manifest_media_type": manifest["mediaType"],
            "artifact_type": manifest.get("artifactType").unwrap_or(media_type),
            "push_time": push_time, "pull_time": NEVER,
            "tags": null, "references": null, "accessories": null, "labels": null,
        });
        for (tag_id, name) in (id * 10..).zip(tags) {
            let tag = json!({
                "id": tag_id, "artifact_id": id, "repository_id": repository_id, "name": name, "immutable": false,
                "push_time": push_time, "pull_time": NEVER,
            });
            append(&mut artifact["tags"], tag);
        }

        self.current()?.artifacts.push(artifact);
        Ok(())
    }
}

fn image_manifest(config: &Value, layer: &Value) -> Value {
    json!({"schemaVersion": 2, "mediaType": OCI_MANIFEST, "config": config, "layers": [layer]})
}

fn size(described: &Value) -> u64 {
    described["size"].as_u64().unwrap_or_default()
}

/// Appends to a list, which may be null.
fn append(list: &mut Value, item: Value) {
    *list = items(list).iter().cloned().chain([item]).collect();
}
