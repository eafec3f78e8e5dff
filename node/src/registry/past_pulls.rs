//! The pulls that another registry has served for images that were copied here. Without them, retention would take an old image
//! that is in use for one that nobody pulls.

use flotilla_metadata::{Error, MetadataStore};
use flotilla_proto::{
    metadata::WORK_MAX,
    oci::{Digest, RepositoryName},
    wire::metadata as wire,
};

/// The source counts the copy as a pull, and its clock may be this far ahead.
const OWN_PULL_MS: u64 = 10 * 60_000;

/// The last pull of a manifest, in Unix milliseconds.
pub(crate) struct PastPull {
    pub(crate) digest: Digest,
    pub(crate) at_wall: u64,
}

/// The moment at which the source was asked for its pulls.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Asked {
    BeforeCopy,
    AfterCopy,
}

/// Writes nothing for unknown manifests, or for those with a later pull.
pub(crate) async fn record(
    metadata: &dyn MetadataStore,
    name: &RepositoryName,
    pulls: &[PastPull],
    asked: Asked,
) -> Result<(), Error> {
    for chunk in pulls.chunks(WORK_MAX) {
        if let Some(command) = command_for(metadata, name, chunk, asked)? {
            metadata.change(command).await?;
        }
    }
    Ok(())
}

fn command_for(
    metadata: &dyn MetadataStore,
    name: &RepositoryName,
    pulls: &[PastPull],
    asked: Asked,
) -> Result<Option<wire::RecordPastPulls>, Error> {
    let view = metadata.view()?;
    let Some(repository) = view.repository(name)? else { return Ok(None) };

    let mut newer = Vec::new();
    for &PastPull { digest, at_wall } in pulls {
        let Some(manifest) = view.manifest(repository.id, &digest)? else { continue };
        let may_be_the_copy = asked == Asked::AfterCopy && at_wall <= manifest.created_wall + OWN_PULL_MS;
        if at_wall > manifest.pulled_wall && !may_be_the_copy {
            newer.push(wire::PastPull { digest: digest.to_bytes().into(), at_wall });
        }
    }

    let repository_id = repository.id.as_bytes().to_vec().into();
    Ok((!newer.is_empty()).then_some(wire::RecordPastPulls { repository_id, pulls: newer }))
}
