//! Tells the operator which restore points a purge affects, and where copies remain.

use crate::metadata::{self, View, state::sites};
use flotilla_client::words::duration;
use flotilla_proto::oci::RepositoryName;

/// `repository` is that of the purged image. It is `None` when the trash is emptied.
pub(super) fn after_purge(view: &View, repository: Option<&RepositoryName>) -> Result<Vec<String>, metadata::Error> {
    let cluster = view.cluster()?;
    let window = duration(view.gc()?.0.delete_ms);
    let mut notes = vec![format!(
        "The restore points of the last {window} lose the purged images, and older ones that shared a freed layer. A restore \
         names them, and restores everything else."
    )];

    if cluster.second_store.is_some() {
        notes.push(
            "The second store keeps its copy for backup.deletedelay. On a node, `flotillactl store purge` deletes it now."
                .to_owned(),
        );
    }
    if cluster.adoption.is_some_and(|adoption| adoption.committed_mono.is_none()) {
        notes.push("The data of registry:2 is not touched until `flotillactl adopt commit`.".to_owned());
    }
    for pairing in view.pairings()? {
        if repository.is_none_or(|name| sites::applies_to(&pairing, name.as_str())) {
            notes.push(format!(
                "The other side of the replication rule {} keeps its copy, or moves it to its trash. Purge it there, too.",
                pairing.rule
            ));
        }
    }

    let Some(name) = repository else { return Ok(notes) };
    if view.repository(name)?.is_some_and(|repository| repository.cached) {
        notes.push("The next pull fetches the image from its upstream again, unless it is deleted there.".to_owned());
    }
    notes.push(
        "Copies may remain in the blob caches of members and stateless nodes, in old object versions of the bucket, and in other \
         registries and clients that have pulled the image. If it contained a secret, revoke that secret."
            .to_owned(),
    );
    Ok(notes)
}
