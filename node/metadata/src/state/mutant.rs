//! Mutation tests: they disable one rule of the state machine at a time and check that a named invariant detects it. In normal
//! builds all rules apply, and the checks cost nothing.

use super::apply::Machine;

/// A disabled rule. Each variant describes the faulty behaviour.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Mutant {
    /// `Collect` does not check that a link has no references.
    CollectReferenced,
    /// A lease is not renewed if it ends exactly with the promise.
    RenewLate,
    /// A blob that a manifest lists twice gets two references.
    CountOccurrences,
    /// A lease is only as long as the promise.
    ShortGrace,
    /// Condemned lists are deleted early.
    ShortDelete,
    /// Session buckets are removed early.
    ShortSweep,
    /// Offsets and sizes of chunks and commits need not match the session.
    IgnoreAt,
    /// The result of a session is not remembered.
    ForgetEnd,
    /// Request ids are not remembered, so retries are applied again.
    NoDedupe,
    /// Replicated time follows the proposers' wall clocks.
    MonoFromWall,
    /// Ticks of any term advance replicated time.
    TickOfAnyTerm,
    /// `DeletesDone` removes any listed object, also one that is live.
    DeletesDoneUnasked,
    /// `DrainRepository` removes the repository record after the first step, even if content is left.
    DrainOnce,
    /// A manifest that loses a second holder does not wait longer.
    LoseOnce,
    /// Items in the trash can be undeleted only within the grace period, also while collection is paused.
    ReturnNotInPause,
    /// `SweepManifests` does not check whether something holds a manifest.
    SweepHeld,
    /// An upload replaces the stored bytes only if they are known to be damaged.
    KeepUnproven,
    /// An upload that began before the last commit does not replace a suspect blob.
    KeepSuspect,
    /// A mark applies to the blob even if its bytes were replaced in the meantime.
    MarkAnyList,
    /// Clients can renew, mount and reference a suspect blob.
    UseSuspect,
    /// `MergeBlob` does not check that the blob still exists.
    MergeRemoved,
    /// `FreePurged` does not check that a link is still hidden by the same purge.
    FreeAnyLink,
    /// A purge hides links that an image in the trash needs.
    PurgeIgnoresTrash,
}

impl Machine<'_> {
    /// True if the test disabled `rule`.
    #[cfg(test)]
    pub(super) fn broken(&self, rule: Mutant) -> bool {
        self.mutant == Some(rule)
    }

    /// Always false: only tests disable rules.
    #[cfg(not(test))]
    pub(super) const fn broken(&self, _rule: Mutant) -> bool {
        false
    }
}
