use prometheus_client::{metrics::counter::Counter, registry::Registry};

/// Declares [`Metrics`]: for each counter its field, its name and its description.
macro_rules! counters {
    ($($field:ident: $name:literal, $help:literal;)*) => {
        /// Metrics of garbage collection on this node, `flotilla_gc_*`. Clones share the counters.
        #[derive(Clone, Debug, Default)]
        pub(crate) struct Metrics {
            $(pub(crate) $field: Counter,)*
        }

        impl Metrics {
            /// Registers the metrics with `registry`.
            pub(crate) fn register(registry: &mut Registry) -> Self {
                let all = Self::default();
                let room = registry.sub_registry_with_prefix("flotilla_gc");
                $(room.register($name, $help, all.$field.clone());)*
                all
            }
        }
    };
}

counters! {
    links: "links_collected", "Unreferenced blob links removed from repositories";
    blobs: "blobs_collected", "Blobs garbage collected after their last link was removed";
    bytes: "collected_bytes", "Total size of the blobs that were garbage collected";
    manifests: "manifests_removed", "Manifests removed because they were no longer referenced";
    trash: "trash_purged", "Deleted manifests and tags purged from the trash";
    drained: "records_drained", "Metadata records removed after their repository was deleted";
    started: "deletes_started", "Objects queued for deletion from the blob store";
    deleted: "objects_deleted", "Objects whose deletion the blob store confirmed";
    delete_failures: "delete_failures", "Failed attempts to delete an object from the blob store";
    hours: "hours_swept", "Hourly groups of upload sessions that were checked for leftover objects";
    strays: "strays_deleted", "Orphaned objects (those without a metadata record) deleted from the blob store";
    uploads: "uploads_aborted", "Abandoned uploads to the blob store that were aborted";
    scrubbed: "objects_scrubbed", "Objects in the metadata database that were checked against the blob store";
    missing: "objects_missing", "Checks that found an object missing from the blob store or with the wrong size";
    suspects: "suspects_marked", "Blobs marked as suspect because an object is missing or damaged";
    healed: "suspects_healed", "Suspect blobs that were later found to be intact";
    recounts: "recounts", "Completed recounts (consistency checks) of this node's metadata database";
    miscounts: "miscounts", "Discrepancies found by recounts. Any discrepancy pauses garbage collection";
}
