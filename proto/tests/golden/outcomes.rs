//! The outcomes of commands.

use super::*;

/// One of each outcome. This match has no `_` arm either.
fn outcomes() -> Vec<(&'static str, Outcome)> {
    let (cluster_id, incarnation, token) = ("c".to_owned(), "i".to_owned(), "t".to_owned());
    let all = vec![
        Outcome::Done(wire::Done { count: 3 }),
        Outcome::StoreCreated(wire::StoreCreated { cluster_id, incarnation, token }),
        Outcome::SessionOpened(wire::SessionOpened { hour: 12 }),
        Outcome::ChunkRecorded(wire::ChunkRecorded { offset: 300 }),
        Outcome::SessionUnknown(wire::SessionUnknown { ended: Some(ended()) }),
        Outcome::OffsetMismatch(wire::OffsetMismatch { offset: 300 }),
        Outcome::SessionFull(wire::SessionFull { offset: 300 }),
        Outcome::BlobCommitted(committed()),
        Outcome::BlobMounted(wire::BlobMounted { size: 300 }),
        Outcome::BlobUnknown(wire::BlobUnknown {}),
        Outcome::BlobReferenced(wire::BlobReferenced { references: 2 }),
        Outcome::LinksTouched(wire::LinksTouched { renewed: 2, missing: vec![digest(4)] }),
        Outcome::Collected(wire::Collected { links: 3, blobs: 2, bytes: 1 << 33 }),
        Outcome::ManifestPut(wire::ManifestPut { digest: digest(5), created: true }),
        Outcome::ManifestRejected(wire::ManifestRejected {
            missing_blobs: vec![digest(4)],
            missing_children: vec![digest(7)],
        }),
        Outcome::PreconditionFailed(wire::PreconditionFailed { actual: Some(digest(5)) }),
        Outcome::ManifestUnknown(wire::ManifestUnknown {}),
        Outcome::ManifestReferenced(wire::ManifestReferenced { parents: vec![digest(7)] }),
        Outcome::ManifestShrunk(wire::ManifestShrunk {}),
        Outcome::TagUnknown(wire::TagUnknown {}),
        Outcome::ManifestsSwept(wire::ManifestsSwept { reviewed: 3, removed: 2, more: true }),
        Outcome::Undeleted(wire::Undeleted { tags: 2, more: true }),
        Outcome::TagTaken(wire::TagTaken { digest: digest(5) }),
        Outcome::NodeIdAllocated(wire::NodeIdAllocated { node_id: 65_541 }),
        Outcome::RepositoryUnknown(wire::RepositoryUnknown {}),
        Outcome::Unsupported(wire::Unsupported {}),
        Outcome::Forbidden(wire::Forbidden {
            reason: Some(wire::forbidden::Reason::Quota(wire::QuotaExceeded {
                namespace: name(),
                limit: 1,
                used: 2,
                needed: 3,
            })),
        }),
        Outcome::RunUndone(wire::RunUndone { tags: 1, next: bytes(1, 3) }),
        Outcome::Adopted(wire::Adopted {
            refusals: vec![wire::AdoptRefusal { item: 1, obstacle: wire::AdoptObstacle::Quota.into() }],
        }),
    ];
    let named = |outcome: Outcome| {
        let name = match &outcome {
            Outcome::Done(_) => "done",
            Outcome::StoreCreated(_) => "store_created",
            Outcome::SessionOpened(_) => "session_opened",
            Outcome::ChunkRecorded(_) => "chunk_recorded",
            Outcome::SessionUnknown(_) => "session_unknown",
            Outcome::OffsetMismatch(_) => "offset_mismatch",
            Outcome::SessionFull(_) => "session_full",
            Outcome::BlobCommitted(_) => "blob_committed",
            Outcome::BlobMounted(_) => "blob_mounted",
            Outcome::BlobUnknown(_) => "blob_unknown",
            Outcome::BlobReferenced(_) => "blob_referenced",
            Outcome::LinksTouched(_) => "links_touched",
            Outcome::Collected(_) => "collected",
            Outcome::ManifestsSwept(_) => "manifests_swept",
            Outcome::Undeleted(_) => "undeleted",
            Outcome::TagTaken(_) => "tag_taken",
            Outcome::ManifestPut(_) => "manifest_put",
            Outcome::ManifestRejected(_) => "manifest_rejected",
            Outcome::PreconditionFailed(_) => "precondition_failed",
            Outcome::ManifestUnknown(_) => "manifest_unknown",
            Outcome::ManifestReferenced(_) => "manifest_referenced",
            Outcome::ManifestShrunk(_) => "manifest_shrunk",
            Outcome::TagUnknown(_) => "tag_unknown",
            Outcome::NodeIdAllocated(_) => "node_id_allocated",
            Outcome::RepositoryUnknown(_) => "repository_unknown",
            Outcome::Unsupported(_) => "unsupported",
            Outcome::Forbidden(_) => "forbidden",
            Outcome::RunUndone(_) => "run_undone",
            Outcome::Adopted(_) => "adopted",
        };
        (name, outcome)
    };
    all.into_iter().map(named).collect()
}

#[test]
fn outcomes_keep_their_bytes() {
    let wrapped = |(name, outcome)| (name, wire::Outcome { kind: Some(outcome) });
    check("outcomes.txt", &outcomes().into_iter().map(wrapped).collect::<Vec<_>>());
}
