//! Types and formats that are stored, or exchanged with other programs. No I/O, no async code, no clock.
//!
//! * [`oci`]: types of the OCI specifications, with their parsers.
//! * [`wire`]: generated protobuf messages of the log, the snapshots and the cluster port.
//! * [`metadata`]: limits and outcomes of log commands.
//! * [`admin`]: JSON requests and responses of the operator API.
//! * [`browse`]: lists and descriptions of images, for the API of the web page and for operators.
//! * [`audit`]: chain of the audit log.
//! * [`time`]: times as text.
//! * [`units`]: parsers for durations and sizes.

pub mod admin;
pub mod audit;
pub mod browse;
pub mod metadata;
pub mod oci;
pub mod pattern;
pub mod tag_pattern;
pub mod time;
pub mod trust;
pub mod units;

/// Generated from `proto/*.proto`, which documents each message, by the test `generated`.
pub mod wire {
    /// Log commands, outcomes and records.
    #[expect(missing_docs, reason = "documented in proto/metadata.proto")]
    pub mod metadata {
        include!("../generated/flotilla.metadata.v1.rs");
    }
    /// Calls between clusters.
    #[expect(missing_docs, reason = "documented in proto/site.proto")]
    #[expect(clippy::large_enum_variant, reason = "generated code")]
    pub mod site {
        include!("../generated/flotilla.site.v1.rs");
    }
    /// Calls between nodes.
    #[expect(missing_docs, reason = "documented in proto/cluster.proto")]
    #[expect(clippy::allow_attributes, reason = "generated code")]
    pub mod cluster {
        include!("../generated/flotilla.cluster.v1.rs");
    }
}
