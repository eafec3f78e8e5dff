//! Compares the tags of one repository, with the platforms and signatures of their images.

use super::Findings;
use crate::{
    migrate::is_refusal,
    output::{self, count, short},
};
use anyhow::Context as _;
use flotilla_client::{
    admin,
    harbor::{Api, Artifact, settings::Project},
};
use flotilla_proto::{
    admin::ask::{GetProxy, Inspect, ListImages},
    browse::Summary,
    trust::Admission,
};
use std::collections::{BTreeSet, HashMap};

/// An untagged image that was pulled within this time is probably deployed by its digest.
const IN_USE_MS: u64 = 30 * 24 * 3_600_000;

pub(super) async fn compare(harbor: &Api, registry: &admin::Node, repository: &str) -> anyhow::Result<Findings> {
    let read = async { anyhow::Ok(harbor.artifacts_with_parts(&repository.parse()?).await?) };
    let artifacts = read.await.with_context(|| format!("cannot read {repository} at Harbor"))?;
    let by_digest: HashMap<&str, &Artifact> =
        artifacts.iter().map(|artifact| (artifact.digest.as_str(), artifact)).collect();
    let all_parts: BTreeSet<&str> = artifacts.iter().flat_map(Artifact::parts).collect();

    let mut findings = Findings::default();
    let mut tags_here = tags(registry, repository).await?;
    let is_blocked = |image: &&Summary| image.state.as_ref().is_some_and(|state| state.pull == Admission::Blocked);
    let blocked = tags_here.values().filter(is_blocked).count() as u64;
    if blocked > 0 {
        findings.warnings.insert(format!("trust rules block {} of {repository} here", count(blocked, "tag")));
    }

    for artifact in &artifacts {
        let image = format!("{repository}@{}", artifact.digest);
        let is_here = if !artifact.tags.is_empty() {
            compare_tags(repository, artifact, &mut tags_here, &mut findings)
        } else if all_parts.contains(artifact.digest.as_str()) {
            // It is checked with its index.
            continue;
        } else {
            exists(registry, &image).await?
        };

        if is_here {
            for part in parts_below(artifact, &by_digest) {
                if !exists(registry, &format!("{repository}@{part}")).await? {
                    findings.differences.insert(format!("{image} lacks its platform or signature {part}"));
                }
            }
        } else if artifact.tags.is_empty() {
            if let Some(pulled) = artifact.pulled().filter(|pulled| pulled + IN_USE_MS > output::now()) {
                findings
                    .differences
                    .insert(format!("{image} is missing: it has no tag, but was pulled {}", output::ago(pulled)));
            }
            findings.untagged.push(image);
        }
    }

    // Harbor lists signatures without their tags.
    tags_here.retain(|_, image| !all_parts.contains(image.digest.as_str()));
    if let Some(example) = tags_here.keys().min() {
        findings.warnings.insert(format!(
            "{repository} has {} that Harbor lacks, like {example}",
            count(tags_here.len() as u64, "tag")
        ));
    }
    Ok(findings)
}

/// Takes the tags of an image out of `tags_here`. Returns true if one of them has that image.
fn compare_tags(
    repository: &str,
    artifact: &Artifact,
    tags_here: &mut HashMap<String, Summary>,
    findings: &mut Findings,
) -> bool {
    let mut is_here = false;
    for tag in &artifact.tags {
        findings.tags += 1;
        let difference = match tags_here.remove(&tag.name) {
            None => "is missing".to_owned(),
            Some(here) if here.digest != artifact.digest => {
                format!("is {} here, and {} at Harbor", short(&here.digest), short(&artifact.digest))
            }
            Some(_) => {
                is_here = true;
                continue;
            }
        };
        findings.differences.insert(format!("{repository}:{} {difference}", tag.name));
    }
    is_here
}

/// The platforms and signatures of an image, and theirs in turn.
fn parts_below<'a>(image: &'a Artifact, by_digest: &HashMap<&str, &'a Artifact>) -> BTreeSet<&'a str> {
    let mut parts = BTreeSet::new();
    let mut open: Vec<&str> = image.parts().collect();
    while let Some(digest) = open.pop() {
        if parts.insert(digest) {
            open.extend(by_digest.get(digest).into_iter().flat_map(|part| part.parts()));
        }
    }
    parts
}

/// The images by their tags; none for an unknown repository.
async fn tags(registry: &admin::Node, repository: &str) -> anyhow::Result<HashMap<String, Summary>> {
    let mut request = ListImages { repository: repository.to_owned(), signatures: true, ..ListImages::default() };
    let mut tags = HashMap::new();
    while let Some(page) = unless_unknown(registry.ask(request.clone()).await)? {
        tags.extend(page.images.into_iter().filter_map(|image| Some((image.tag.clone()?, image))));
        let Some(next) = page.next else { break };
        request.page.cursor = next;
    }
    Ok(tags)
}

async fn exists(registry: &admin::Node, image: &str) -> anyhow::Result<bool> {
    Ok(unless_unknown(registry.ask(Inspect { image: image.to_owned(), platform: None }).await)?.is_some())
}

/// Each proxy project needs an upstream of its name.
pub(super) async fn compare_upstreams(registry: &admin::Node, projects: &[Project]) -> anyhow::Result<Findings> {
    let upstreams = unless_unknown(registry.ask(GetProxy {}).await)?.map(|cache| cache.upstreams).unwrap_or_default();
    let lacks_upstream =
        |project: &&Project| project.is_proxy() && upstreams.iter().all(|upstream| upstream.name != project.name);
    let differences = projects
        .iter()
        .filter(lacks_upstream)
        .map(|project| format!("the proxy project {} has no upstream here", project.name));
    Ok(Findings { differences: differences.collect(), ..Findings::default() })
}

fn unless_unknown<T>(answer: Result<T, admin::Error>) -> Result<Option<T>, admin::Error> {
    match answer {
        Err(error) if is_refusal(&error) => Ok(None),
        answer => answer.map(Some),
    }
}
