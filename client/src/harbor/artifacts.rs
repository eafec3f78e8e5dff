//! The manifests of a repository, which Harbor calls artifacts, with their tags and times. Reading them is no pull.

use super::{Api, unless_refused};
use crate::Error;
use flotilla_proto::{
    oci::{RepositoryName, Tag},
    time,
};
use serde::Deserialize;

/// An image, index or other manifest, as Harbor's API lists it.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Artifact {
    /// The digest of the manifest, like `sha256:...`.
    pub digest: String,
    /// Empty for an untagged artifact.
    pub tags: Vec<ArtifactTag>,
    /// The platforms of an index.
    references: Vec<Child>,
    /// Signatures and other attachments.
    accessories: Vec<Accessory>,
    pull_time: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct ArtifactTag {
    pub name: String,
    push_time: String,
    pull_time: String,
}

#[derive(Debug, Deserialize)]
struct Child {
    child_digest: String,
}

#[derive(Debug, Deserialize)]
struct Accessory {
    digest: String,
}

/// In Unix milliseconds.
#[derive(Clone, Copy, Debug)]
pub struct TagTimes {
    /// The last push of the tag itself.
    pub pushed: u64,
    /// The last pull of the tag's image.
    pub pulled: Option<u64>,
}

impl Artifact {
    /// The last pull by digest or by any tag. For "never", Harbor writes the year 1, which is no Unix time.
    pub fn pulled(&self) -> Option<u64> {
        self.tags.iter().map(|tag| &tag.pull_time).chain([&self.pull_time]).filter_map(|at| time::parse(at)).max()
    }

    /// The digests of its platforms and attachments.
    pub fn parts(&self) -> impl Iterator<Item = &str> {
        let platforms = self.references.iter().map(|child| child.child_digest.as_str());
        platforms.chain(self.accessories.iter().map(|accessory| accessory.digest.as_str()))
    }
}

impl Api {
    /// The tagged and untagged images of a repository.
    pub async fn artifacts(&self, repository: &RepositoryName) -> Result<Vec<Artifact>, Error> {
        self.list(&format!("{}?with_tag=true&sort=id", path_of(repository))).await
    }

    /// The same, with the platforms of indexes as further items, and with the attachments of each.
    pub async fn artifacts_with_parts(&self, repository: &RepositoryName) -> Result<Vec<Artifact>, Error> {
        self.list(&format!("{}?with_tag=true&with_accessory=true&q=base%3D*&sort=id", path_of(repository))).await
    }

    /// `None` if Harbor does not tell them.
    pub async fn times(&self, repository: &RepositoryName, tag: &Tag) -> Result<Option<TagTimes>, Error> {
        let path = format!("{}/{tag}?with_tag=true", path_of(repository));
        let Some(artifact) = unless_refused(self.get::<Artifact>(&path).await)? else { return Ok(None) };

        let own = artifact.tags.iter().find(|other| other.name == tag.as_str());
        let pushed = own.and_then(|own| time::parse(&own.push_time));
        Ok(pushed.map(|pushed| TagTimes { pushed, pulled: artifact.pulled() }))
    }
}

/// Harbor wants the slashes within a name escaped twice.
fn path_of(repository: &RepositoryName) -> String {
    let mut parts = repository.as_str().split('/');
    let project = parts.next().unwrap_or_default();
    format!("/projects/{project}/repositories/{}/artifacts", Vec::from_iter(parts).join("%252F"))
}
