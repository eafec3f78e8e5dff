use prometheus_client::{metrics::counter::Counter, registry::Registry};

/// Declares [`Metrics`]: for each counter its field, its name and its description.
macro_rules! counters {
    ($($field:ident: $name:literal, $help:literal;)*) => {
        /// Metrics of garbage collection on this node, `flotilla_gc_*`. Clones share the counters.
        #[derive(Clone, Debug, Default)]
        pub struct Metrics {
            $(pub(super) $field: Counter,)*
        }

        impl Metrics {
            /// Registers the metrics with `registry`.
            pub fn register(registry: &mut Registry) -> Self {
                let all = Self::default();
                let room = registry.sub_registry_with_prefix("flotilla_gc");
                $(room.register($name, $help, all.$field.clone());)*
                all
            }
        }
    };
}

counters! {
    links: "links_collected", "Unreferenced links that were removed";
    blobs: "blobs_collected", "Blobs whose last link was removed";
    bytes: "collected_bytes", "Bytes of the blobs that were collected";
    manifests: "manifests_removed", "Manifests that were removed because nothing held them";
    trash: "trash_purged", "Deleted manifests and tags that were removed from the trash";
    drained: "records_drained", "Records of deleted repositories that were removed";
    started: "deletes_started", "Objects that were queued for deletion from the store";
    deleted: "objects_deleted", "Objects that the store confirmed as deleted";
    delete_failures: "delete_failures", "Failed attempts to delete an object";
    hours: "hours_swept", "Session buckets that were swept";
    strays: "strays_deleted", "Unrecorded objects that were deleted";
    uploads: "uploads_aborted", "Abandoned uploads to the store that were aborted";
    scrubbed: "objects_scrubbed", "Recorded objects that were compared with the store";
    missing: "objects_missing", "Checks that found a recorded object missing or with a wrong length";
    suspects: "suspects_marked", "Blobs that were marked as suspect";
    healed: "suspects_healed", "Suspect blobs that were found intact again";
    recounts: "recounts", "Complete recounts of the state";
    miscounts: "miscounts", "Differences that recounts found";
}
