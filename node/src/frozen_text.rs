//! The only messages of our own that code may match on. All other messages can be reworded freely.
//!
//! Each of them stands in for an error code, because a release has stored or sent it in a field that only takes text, or because a
//! public Rust type cannot get another field. Use a typed value for anything new.

/// Texts that earlier releases have stored, or still send. They must never change.
pub(crate) mod released {
    /// Part of the stored reason of a GC pause: a home has stopped protecting the images of this site.
    pub(crate) const LOST_HOME: &str =
        "see with `flotillactl policy plan` what goes without the home, then run `flotillactl gc resume`";

    /// Prefixes of the stored findings of an adoption, which give their kind.
    pub(crate) const ADOPTION_CONFLICT: &str = "conflict: ";
    pub(crate) const ADOPTION_CHANGED_HERE: &str = "changed here: ";

    /// The stored reason of a replication task for a tag that the source lacks.
    pub(crate) const SURPLUS_TAG: &str = "only the target has this tag";

    /// The leader's reply to a removed node that asks to join.
    pub(crate) fn node_removed(node: u64) -> String {
        format!("node {node} was removed from the cluster")
    }
}

/// Texts in public Rust types of earlier releases. Only this process matches on them, so these constants may be reworded.
pub(crate) mod internal {
    /// In `metadata::Error::NoQuorum`: a pull has failed only because the state without a leader lacks the content.
    pub(crate) const DEGRADED_MISS: &str = "the last known state lacks the content";

    /// In `config::Notice`: the key is unknown, resembles a section, or is repeated.
    pub(crate) const KEY_UNKNOWN: &str = "unknown setting";
    pub(crate) const KEY_MISSPELT: &str = "correct its spelling or indentation";
    pub(crate) const KEY_REPEATED: &str = "is there more than once: the last value counts";
}
