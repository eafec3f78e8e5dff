//! `untagged`: a mirror also copies the images that have no tag. The distribution specification cannot list them, so this needs
//! Harbor's own API.

use super::{
    compare::Differences,
    decision::Action,
    link::{Link, Naming},
    sync::Pair,
};
use flotilla_client::{
    harbor::{Api, Artifact},
    transfer::{Error, Remote},
};
use flotilla_proto::{oci::Reference, pattern::matches, wire::metadata as wire};

pub(super) async fn required_api(source: &Remote) -> Result<Api, Error> {
    let not_harbor = "the source does not respond like a Harbor, which `untagged` requires: check the rule's URL";
    source.harbor().await?.ok_or_else(|| Error::Invalid(not_harbor.to_owned()))
}

impl Link {
    /// The repositories in the projects that the rule can match. Unlike Harbor's catalog, this includes those without tags.
    pub(super) async fn harbor_repositories(&self, source: &Remote) -> Result<Vec<String>, Error> {
        let harbor = required_api(source).await?;
        let patterns = Naming::of_other_registry(&self.rule).patterns(&self.rule);
        let can_match = |project: &str| {
            let mut first_parts = patterns.iter().filter_map(|pattern| pattern.split('/').next());
            first_parts.any(|part| part.contains("**") || matches(part, project))
        };

        let mut names = Vec::new();
        for project in harbor.projects().await?.iter().filter(|project| can_match(&project.name)) {
            names.extend(harbor.repositories(&project.name).await?.into_iter().map(|repository| repository.name));
        }
        Ok(names)
    }
}

impl Pair<'_> {
    /// The tasks for the untagged images among `artifacts` that are missing or incomplete here.
    pub(super) async fn missing_images(
        &self,
        artifacts: &[Artifact],
        is_confirmed: bool,
    ) -> Result<Differences, Error> {
        let mut missing = Differences::new();
        if !self.course.rule().untagged {
            return Ok(missing);
        }

        for artifact in artifacts.iter().filter(|artifact| artifact.tags.is_empty()) {
            let Ok(digest) = artifact.digest.parse() else { continue };
            let reference = Reference::Digest(digest);

            let needs_copy = if self.target.has(digest).await? {
                // This also adds the signatures that the source has withdrawn.
                let lists_referrers = true;
                self.lacks_parts(digest, lists_referrers, &mut missing).await
            } else {
                let facts = self.facts(&reference, None).await;
                facts.map(|facts| self.case(&reference, &facts, is_confirmed).decide() == Action::Copy)
            };
            // The job for this image reports a lasting error, and the other images go on.
            if needs_copy.or_else(|error| if error.is_transient() { Err(error) } else { Ok(true) })? {
                let task = wire::Task {
                    bulk: true,
                    confirmed: is_confirmed,
                    pulled_wall: artifact.pulled(),
                    ..Default::default()
                };
                missing.push((reference, task));
            }
        }
        Ok(missing)
    }
}
