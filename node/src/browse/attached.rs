//! Signatures, attestations and other artifacts that belong to an image: its referrers, and what cosign attaches by tags.

use super::documents::{Manifests, cut};
use super::{Error, NAMED_MAX};
use flotilla_metadata::{View, query::RepositoryId};
use flotilla_proto::browse::Attached;
use flotilla_proto::oci::{Digest, content::Kind, cosign};
use std::collections::BTreeSet;

/// Artifact types and digests of some of the manifests that are attached to `subject`.
pub(super) fn attached_to(view: &View, id: RepositoryId, subject: &Digest) -> Result<Vec<(String, Digest)>, Error> {
    let mut attached = Vec::new();
    for (tag, content) in cosign::tags(subject) {
        attached.extend(view.tag(id, &tag)?.map(|tagged| (content.to_owned(), tagged.digest)));
    }
    for digest in view.referrers(id, subject, None, NAMED_MAX)? {
        let artifact_type = view.manifest(id, &digest)?.and_then(|manifest| manifest.artifact_type);
        attached.push((artifact_type.unwrap_or_default(), digest));
    }
    Ok(attached)
}

pub(super) fn describe(manifests: &mut Manifests<'_>, artifact_type: &str, digest: Digest) -> Result<Attached, Error> {
    let manifest = manifests.read(Some(digest))?;
    let bundle = manifest.as_ref().filter(|_| is_bundle(artifact_type));
    Ok(Attached {
        kind: bundle.map_or(Kind::of_type(artifact_type).as_str(), |bundle| bundle.kind()).to_owned(),
        artifact_type: cut(artifact_type, 100),
        digest: digest.to_string(),
        sbom: manifest.and_then(|manifest| manifest.sbom()).map(|layer| layer.to_string()),
    })
}

/// Kinds of what is attached to `subject`, each once.
pub(super) fn kinds(manifests: &mut Manifests<'_>, subject: &Digest) -> Result<Vec<String>, Error> {
    let ((view, id), mut kinds) = (manifests.source(), BTreeSet::new());
    for (artifact_type, digest) in attached_to(view, id, subject)? {
        let bundle = manifests.read(is_bundle(&artifact_type).then_some(digest))?;
        kinds.insert(bundle.map_or(Kind::of_type(&artifact_type).as_str(), |bundle| bundle.kind()));
    }
    Ok(kinds.into_iter().map(str::to_owned).collect())
}

/// True if the tag attaches something to an image that the repository has.
pub(super) fn belongs_to_image(view: &View, id: RepositoryId, tag: &str) -> bool {
    let Ok(Some(image)) = view.subject_of_tag(id, tag) else { return false };
    matches!(view.manifest(id, &image), Ok(Some(_)))
}

/// True if only the manifest tells a signature from an attestation.
fn is_bundle(artifact_type: &str) -> bool {
    artifact_type.contains("sigstore.bundle")
}
