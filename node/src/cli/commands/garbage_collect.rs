//! `flotilla garbage-collect`: sends a request to the running node with this configuration, so the registry keeps running.

use flotilla_base::config::{Config, Driver};
use flotilla_client::admin::{self, SOCKET};
use flotilla_proto::admin::{Collect, Collected, Collection, requests::GetCollection};
use std::{fmt::Write as _, io::ErrorKind};

/// Output of the command.
#[derive(Default)]
pub(crate) struct Output {
    /// Lines in the format of registry:2, which scripts parse. Empty if no node is running.
    pub report: String,
    /// Explanation for people, if there is something to explain.
    pub note: Option<String>,
    /// Reason of the breaker, if it has paused garbage collection.
    pub breaker: Option<String>,
}

/// Asks the running node of this configuration to collect garbage in its cluster. Scripts for registry:2 stop the registry first:
/// without a running node there is nothing to do.
///
/// # Errors
/// If the node's socket may not be opened, or if the node refuses. Then nothing was deleted.
pub(crate) async fn garbage_collect(config: &Config, collect: Collect) -> anyhow::Result<Output> {
    let node = admin::Node::Socket(config.data_dir.join(SOCKET));
    let collected = match node.ask(collect).await {
        Ok(collected) => collected,
        Err(admin::Error::Unreachable { path, source }) => {
            let path = path.display();
            return match source.kind() {
                ErrorKind::NotFound | ErrorKind::ConnectionRefused => Ok(Output {
                    note: Some(format!(
                        "no node runs on this configuration (nothing listens at {path}), so nothing was deleted. This command \
                         is not needed: a node deletes garbage by itself while it serves"
                    )),
                    ..Output::default()
                }),
                _ => Err(anyhow::anyhow!(
                    "cannot connect to the node at {path} ({source}): run this as the node's user or as root"
                )),
            };
        }
        Err(admin::Error::Refused { text, .. }) => return Err(anyhow::anyhow!(text)),
        Err(other) => return Err(other.into()),
    };
    // If this fails, only the explanation is missing.
    let collection = node.ask(GetCollection {}).await.ok();
    let note = collection.and_then(|collection| waiting(&collection, &config.storage.driver));
    Ok(Output { report: report(&collected), note, breaker: collected.breaker })
}

/// Explains that deleted data is still there, and for how long; `None` if nothing waits.
fn waiting(collection: &Collection, driver: &Driver) -> Option<String> {
    let count = |names: &[&str]| -> u64 {
        let queues = collection.queues.iter().filter(|queue| names.contains(&queue.name.as_str()));
        queues.map(|queue| queue.waiting - queue.due.min(queue.waiting)).sum()
    };
    let (deleted, blobs, removed) =
        (count(&["trash_manifests", "trash_tags"]), count(&["links"]), count(&["condemned"]));
    if deleted + blobs + removed == 0 {
        return None;
    }
    let place = match driver {
        Driver::Filesystem(filesystem) => filesystem.root_directory.display().to_string(),
        Driver::S3(s3) => format!("bucket {}", s3.bucket),
        Driver::Azure(azure) => format!("container {}", azure.container),
        Driver::Gcs(gcs) => format!("bucket {}", gcs.bucket),
    };
    let [grace, delay] = [collection.delays.grace_ms, collection.delays.delete_ms].map(hours);
    Some(format!(
        "waiting: {deleted} deleted manifests and tags, {blobs} unused blobs, and the data of {removed} removed blobs. The node \
         deletes them by itself: blobs {grace} after their last use, and their data in {place} another {delay} later \
         (gc.grace, gc.deletedelay)"
    ))
}

fn hours(ms: u64) -> String {
    let minutes = ms / 60_000;
    if minutes.is_multiple_of(60) { format!("{} h", minutes / 60) } else { format!("{minutes} min") }
}

/// Report in the format of registry:2.
fn report(collected: &Collected) -> String {
    let Collected { marked, blobs, manifests, .. } = collected;
    let mut page = String::new();
    // Writing to a string cannot fail.
    for manifest in manifests {
        let _ = writeln!(page, "manifest eligible for deletion: {manifest}");
    }
    let _ = writeln!(
        page,
        "\n{marked} blobs marked, {} blobs and {} manifests eligible for deletion",
        blobs.len(),
        manifests.len()
    );
    for blob in blobs {
        let _ = writeln!(page, "blob eligible for deletion: {blob}");
    }
    page
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admin;
    use flotilla_base::{config, lifecycle::Lifecycle};
    use flotilla_proto::admin::{Delays, Queue, requests::AdminRequest};

    #[tokio::test]
    async fn the_running_node_is_asked_and_its_answer_is_what_scripts_read() {
        let dir = tempfile::tempdir().unwrap();
        let env = [("REGISTRY_STORAGE_FILESYSTEM_ROOTDIRECTORY".to_owned(), dir.path().display().to_string())];
        let config = config::from_yaml("", env).unwrap().config;
        let collect = Collect { dry_run: true, delete_untagged: true };
        let nobody = garbage_collect(&config, collect).await.unwrap();
        assert!(nobody.report.is_empty() && nobody.note.unwrap().contains("a node deletes garbage by itself"));

        std::fs::create_dir_all(&config.data_dir).unwrap();
        let listener = admin::socket::bind(&config.data_dir.join(SOCKET)).unwrap();
        let lifecycle = Lifecycle::new();
        // A node that refuses to delete.
        lifecycle.spawn(admin::socket::serve(listener, lifecycle.clone(), |_, json| async move {
            let answer = match serde_json::from_slice(&json).unwrap() {
                AdminRequest::Collect(Collect { dry_run: false, .. }) => {
                    return (409, r#"{"error":"not today: nothing was deleted"}"#.into());
                }
                AdminRequest::Collect(_) => {
                    let (blobs, manifests) = (vec!["sha256:b".into()], vec!["sha256:m".into()]);
                    serde_json::to_vec(&Collected { marked: 3, blobs, manifests, ..Collected::default() })
                }
                AdminRequest::GetCollection(_) => {
                    let queue = |name: &str| Queue { name: name.into(), waiting: 5, due: 1, ..Queue::default() };
                    let delays = Delays { grace_ms: 86_400_000, delete_ms: 1_800_000, ..Delays::default() };
                    serde_json::to_vec(&Collection { delays, queues: vec![queue("links")], ..Collection::default() })
                }
                other => panic!("{other:?}"),
            };
            (200, answer.unwrap().into())
        }));
        let done = garbage_collect(&config, collect).await.unwrap();
        let lines = "manifest eligible for deletion: sha256:m\n\n3 blobs marked, 1 blobs and 1 manifests eligible for \
                     deletion\nblob eligible for deletion: sha256:b\n";
        assert_eq!(done.report, lines);
        let note = done.note.unwrap();
        let place = dir.path().display().to_string();
        for part in ["4 unused blobs", "24 h after", "30 min later", &place] {
            assert!(note.contains(part), "{part}: {note}");
        }
        let refused = garbage_collect(&config, Collect::default()).await.err().unwrap().to_string();
        assert_eq!(refused, "not today: nothing was deleted");
        lifecycle.stop();
    }
}
