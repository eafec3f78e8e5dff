//! The images that clusters report as running, resolved to their manifests.

use super::{Error, resolve};
use flotilla_metadata::View;
use flotilla_proto::oci::{Digest, Reference, RepositoryName};
use std::collections::BTreeSet;

pub(super) struct ReportedImage {
    pub(super) repository: RepositoryName,
    pub(super) reference: Reference,
    /// `None` if the registry does not hold it.
    pub(super) digest: Option<Digest>,
}

/// Each reported reference in the wanted repositories, once.
pub(super) fn reported_images(view: &View, is_wanted: impl Fn(&str) -> bool) -> Result<Vec<ReportedImage>, Error> {
    let mut names: BTreeSet<(String, String)> = BTreeSet::new();
    for (source, _) in view.running_sources()? {
        let wanted = view.reported(&source)?.into_iter().filter(|image| is_wanted(&image.repository));
        names.extend(wanted.map(|image| (image.repository, image.reference)));
    }

    let mut images = Vec::new();
    for (repository, reference) in names {
        let Ok(repository) = repository.parse::<RepositoryName>() else { continue };
        let Ok(reference) = reference.parse::<Reference>() else { continue };
        let digest = stored_digest(view, &repository, &reference)?;
        images.push(ReportedImage { repository, reference, digest });
    }
    Ok(images)
}

fn stored_digest(view: &View, name: &RepositoryName, reference: &Reference) -> Result<Option<Digest>, Error> {
    let Some(repository) = view.repository(name)? else { return Ok(None) };
    let digest = match resolve(view, repository.id, reference) {
        Err(Error::ManifestUnknown(_)) => return Ok(None),
        digest => digest?,
    };
    Ok(view.manifest(repository.id, &digest)?.map(|_| digest))
}
