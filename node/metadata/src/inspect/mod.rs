//! Reads for operators: length of the GC queues, everything that holds a blob or manifest, a dry run of a collection, and the
//! marks of audit logs. All of them are bounded, and no client request uses them.

mod audit;
mod purge;
mod queues;
mod trial;
mod why;

pub use purge::{ImageRefusal, PurgePlan, PurgeTarget, TagTarget, TargetState, digest_text};
pub use trial::Trial;
