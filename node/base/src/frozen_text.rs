//! The only messages of our own that code may match on. They must never change, while all others can be reworded freely.
//!
//! Each of them stands in for an error code, because a release has stored or sent it in a field that only takes text. Use a typed
//! value for anything new.

/// Part of the stored reason of a GC pause: a home has stopped protecting the images of this site.
pub const LOST_HOME: &str =
    "see with `flotillactl policy plan` what goes without the home, then run `flotillactl gc resume`";

/// Prefixes of the stored findings of an adoption, which give their kind.
pub const ADOPTION_CONFLICT: &str = "conflict: ";
pub const ADOPTION_CHANGED_HERE: &str = "changed here: ";

/// The stored reason of a replication task for a tag that the source lacks.
pub const SURPLUS_TAG: &str = "only the target has this tag";

/// The leader's reply to a removed node that asks to join.
pub fn node_removed(node: u64) -> String {
    format!("node {node} was removed from the cluster")
}
