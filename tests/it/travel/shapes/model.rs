//! What a registry must serve after the pushes of some seeds. It is derived from the pushes alone, and never from a registry.

use super::generate::{self, Push, Round, Upload};
use flotilla_proto::oci::Digest;
use flotilla_tests::http::{Client, empty, full};
use http::Method;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const ACCEPT: (&str, &str) =
    ("accept", "application/vnd.oci.image.manifest.v1+json, application/vnd.oci.image.index.v1+json");

/// Something that a repository serves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fact {
    Tag(String, Digest),
    Manifest(Digest),
    Blob(Digest),
    /// Exactly these manifests refer to the first one.
    Referrers(Digest, BTreeSet<Digest>),
}

#[derive(Default)]
pub struct Repository {
    pub tags: BTreeMap<String, Digest>,
    manifests: BTreeMap<Digest, Value>,
    blobs: BTreeSet<Digest>,
}

pub struct Model {
    pushes: Vec<Push>,
    /// As they are after both rounds.
    pub repositories: BTreeMap<String, Repository>,
}

fn digest_in(descriptor: &Value) -> Option<Digest> {
    descriptor["digest"].as_str()?.parse().ok()
}

fn digests_in(list: &Value) -> impl Iterator<Item = Digest> {
    list.as_array().into_iter().flatten().filter_map(digest_in)
}

impl Model {
    pub fn of(seeds: impl Iterator<Item = u64>) -> Self {
        let mut pushes: Vec<Push> = seeds.flat_map(generate::pushes).collect();
        pushes.sort_by_key(|push| push.round == Round::Second);

        let mut repositories = BTreeMap::<String, Repository>::new();
        for Push { repository, upload, .. } in &pushes {
            let repository = repositories.entry(repository.clone()).or_default();
            match upload {
                Upload::Blob(digest, _) => _ = repository.blobs.insert(*digest),
                Upload::Manifest(manifest, tag) => {
                    repository.manifests.insert(manifest.digest, serde_json::from_slice(&manifest.body).unwrap());
                    repository.tags.extend(tag.clone().map(|tag| (tag, manifest.digest)));
                }
            }
        }
        Self { pushes, repositories }
    }

    pub async fn push(&self, client: &Client, round: Round) {
        for Push { repository, upload, .. } in self.pushes.iter().filter(|push| push.round == round) {
            let (method, path, media_type, body) = match upload {
                Upload::Blob(digest, bytes) => {
                    (Method::POST, format!("blobs/uploads/?digest={digest}"), "application/octet-stream", bytes)
                }
                Upload::Manifest(manifest, tag) => {
                    let query = tag.as_ref().map(|tag| format!("?tag={tag}")).unwrap_or_default();
                    (Method::PUT, format!("manifests/{}{query}", manifest.digest), manifest.media_type, &manifest.body)
                }
            };
            let path = format!("/v2/{repository}/{path}");
            let answer = client.send_body(method, &path, &[("content-type", media_type)], full(body.clone())).await;
            answer.unwrap().expect(201).unwrap();
        }
    }

    pub async fn push_all(&self, client: &Client) {
        self.push(client, Round::First).await;
        self.push(client, Round::Second).await;
    }

    /// Checks the `expected` facts of each repository, under its name with a prefix. Returns a line for each one that is false.
    pub async fn violations(
        &self,
        client: &Client,
        prefix: &str,
        expected: impl Fn(&Repository) -> BTreeSet<Fact>,
    ) -> Vec<String> {
        let mut violations = Vec::new();
        for (name, repository) in &self.repositories {
            for fact in expected(repository) {
                let name = format!("{prefix}{name}");
                violations.extend(fact.check(client, &name).await.err().map(|problem| format!("{name}: {problem}")));
            }
        }
        violations
    }
}

impl Repository {
    /// All that tags reach, and the referrers whose subject is in another repository.
    pub fn everything(&self) -> BTreeSet<Fact> {
        let is_detached =
            |manifest: &Value| digest_in(&manifest["subject"]).is_some_and(|it| !self.manifests.contains_key(&it));
        let detached = self.manifests.iter().filter(|(_, manifest)| is_detached(manifest)).map(|(digest, _)| *digest);
        &self.tagged() | &self.reached_from(detached.collect())
    }

    /// All tags, manifests and blobs that were pushed, even if no tag reaches them.
    pub fn all_content(&self) -> BTreeSet<Fact> {
        let tags = self.tags.iter().map(|(tag, target)| Fact::Tag(tag.clone(), *target));
        let manifests = self.manifests.keys().copied().map(Fact::Manifest);
        tags.chain(manifests).chain(self.blobs.iter().copied().map(Fact::Blob)).collect()
    }

    /// The tags, and all that they reach.
    pub fn tagged(&self) -> BTreeSet<Fact> {
        let mut facts = self.reached_from(self.tags.values().copied().collect());
        facts.extend(self.tags.iter().map(|(tag, target)| Fact::Tag(tag.clone(), *target)));
        facts
    }

    /// Leaves out the lists of the referrers of an image here, and their tags. The referrers API replaces them.
    pub fn without_lists(&self, mut facts: BTreeSet<Fact>) -> BTreeSet<Fact> {
        for image in self.manifests.keys() {
            let tag = format!("sha256-{}", image.hex());
            let Some(list) = self.tags.get(&tag).copied().filter(|target| target != image) else { continue };
            for fact in [Fact::Tag(tag, list), Fact::Manifest(list), Fact::Referrers(list, BTreeSet::new())] {
                facts.remove(&fact);
            }
        }
        facts
    }

    /// These manifests with their blobs, platforms and attachments, as far as they were pushed.
    pub fn reached_from(&self, mut open: Vec<Digest>) -> BTreeSet<Fact> {
        let mut facts = BTreeSet::new();
        while let Some(digest) = open.pop() {
            let Some(manifest) = self.manifests.get(&digest).filter(|_| facts.insert(Fact::Manifest(digest))) else {
                continue;
            };
            let blobs = digests_in(&manifest["layers"]).chain(digest_in(&manifest["config"]));
            facts.extend(blobs.filter(|blob| self.blobs.contains(blob)).map(Fact::Blob));
            open.extend(digests_in(&manifest["manifests"]));

            let referrers = self.manifests.iter().filter(|(_, other)| digest_in(&other["subject"]) == Some(digest));
            let referrers: BTreeSet<Digest> = referrers.map(|(referrer, _)| *referrer).collect();
            open.extend(&referrers);
            facts.insert(Fact::Referrers(digest, referrers));

            let signatures = self.tags.iter().filter(|(tag, _)| tag.starts_with(&format!("sha256-{}.", digest.hex())));
            for (tag, signature) in signatures {
                facts.insert(Fact::Tag(tag.clone(), *signature));
                open.push(*signature);
            }
        }
        facts
    }

    /// True if an index at or below this manifest lists one that was never pushed.
    pub fn is_sparse(&self, image: Digest) -> bool {
        self.manifests
            .get(&image)
            .is_none_or(|manifest| digests_in(&manifest["manifests"]).any(|it| self.is_sparse(it)))
    }
}

impl Fact {
    pub async fn check(&self, client: &Client, repository: &str) -> Result<(), String> {
        let path = match self {
            Self::Tag(tag, _) => format!("manifests/{tag}"),
            Self::Manifest(digest) => format!("manifests/{digest}"),
            Self::Blob(digest) => format!("blobs/{digest}"),
            Self::Referrers(subject, _) => format!("referrers/{subject}"),
        };
        let answer =
            client.send_body(Method::GET, &format!("/v2/{repository}/{path}"), &[ACCEPT], empty()).await.unwrap();
        if answer.status != 200 {
            return Err(format!("{path} has the status {}", answer.status));
        }

        match self {
            Self::Tag(_, digest) | Self::Manifest(digest) | Self::Blob(digest) => {
                let stated = answer.header("docker-content-digest");
                let is_right = Digest::of(digest.algorithm(), &answer.body) == *digest && stated == digest.to_string();
                is_right.then_some(()).ok_or_else(|| format!("{path} is {stated}, and not {digest}"))
            }
            Self::Referrers(_, expected) => {
                let list: Value = serde_json::from_slice(&answer.body).unwrap();
                let listed: BTreeSet<Digest> = digests_in(&list["manifests"]).collect();
                (listed == *expected)
                    .then_some(())
                    .ok_or_else(|| format!("{path} lists {listed:?}, and not {expected:?}"))
            }
        }
    }
}
