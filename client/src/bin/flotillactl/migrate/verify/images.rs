//! Compares the tags and untagged images of one repository in both directions, with their platforms and signatures.

use super::Findings;
use crate::{
    migrate::is_refusal,
    output::{self, count, short},
};
use flotilla_client::{
    admin,
    harbor::{Api, Artifact, settings::Project},
};
use flotilla_proto::{
    admin::{
        namespaces::namespace_of,
        requests::{GetProxy, Inspect, ListImages, ListRepositories},
    },
    browse::Summary,
    trust::Admission,
};
use std::collections::{BTreeSet, HashMap};

/// The repositories that either side has in the projects, except in proxy projects.
pub(super) async fn repositories_of_both(
    registry: &admin::Node,
    projects: &[Project],
) -> anyhow::Result<BTreeSet<String>> {
    let copied = || projects.iter().filter(|project| !project.is_proxy());
    let at_harbor = copied().flat_map(|project| &project.details.repositories);
    let mut names: BTreeSet<String> = at_harbor.map(|repository| repository.name.clone()).collect();

    let namespaces: BTreeSet<&str> = copied().map(|project| project.name.as_str()).collect();
    let is_in_project = |name: &String| namespace_of(name).is_some_and(|namespace| namespaces.contains(namespace));
    let mut request = ListRepositories::default();
    loop {
        let page = registry.ask(request.clone()).await?;
        names.extend(page.repositories.into_iter().map(|repository| repository.name).filter(is_in_project));
        let Some(next) = page.next else { return Ok(names) };
        request.page.cursor = next;
    }
}

pub(super) async fn compare(harbor: &Api, registry: &admin::Node, repository: &str) -> anyhow::Result<Findings> {
    let read = async { anyhow::Ok(harbor.artifacts_with_parts(&repository.parse()?).await?) };
    let artifacts = match read.await {
        Ok(artifacts) => artifacts,
        Err(error) => {
            let difference = format!("{repository} cannot be read at Harbor: {}", output::describe(&error));
            return Ok(Findings { differences: [difference].into(), ..Findings::default() });
        }
    };
    let by_digest: HashMap<&str, &Artifact> =
        artifacts.iter().map(|artifact| (artifact.digest.as_str(), artifact)).collect();
    let all_parts: BTreeSet<&str> = artifacts.iter().flat_map(Artifact::parts).collect();

    let mut findings = Findings::default();
    let tagged = ListImages { repository: repository.to_owned(), signatures: true, ..ListImages::default() };
    let mut tags_here: HashMap<String, Summary> =
        list(registry, tagged).await?.into_iter().filter_map(|image| Some((image.tag.clone()?, image))).collect();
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
            findings.differences.insert(format!("{image} is missing"));
            findings.untagged.push(image);
        }
    }

    // Harbor lists signatures without their tags.
    tags_here.retain(|_, image| !all_parts.contains(image.digest.as_str()));
    findings.differences.extend(tags_here.keys().map(|tag| format!("{repository}:{tag} exists only here")));

    let untagged = ListImages { repository: repository.to_owned(), untagged: true, ..ListImages::default() };
    for Summary { digest, .. } in list(registry, untagged).await? {
        if !by_digest.contains_key(digest.as_str()) && !all_parts.contains(digest.as_str()) {
            findings.differences.insert(format!("{repository}@{digest} exists only here"));
        }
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

/// All pages; nothing for an unknown repository.
async fn list(registry: &admin::Node, mut request: ListImages) -> anyhow::Result<Vec<Summary>> {
    let mut images = Vec::new();
    while let Some(page) = unless_unknown(registry.ask(request.clone()).await)? {
        images.extend(page.images);
        let Some(next) = page.next else { break };
        request.page.cursor = next;
    }
    Ok(images)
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
