//! Takes over the data of registry:2 where it lies, in passes over its tree that change none of its files.
//!
//! `layout` says what a path means, `examine` reads a link and its manifest, and `pass` goes through all links. It
//! hands them to a target: the cluster (`intake`), or a tally (`rehearsal`). So a rehearsal finds what a pass would
//! find. Its `findings` are the list that a commit needs (`proof`), and `choice` resolves its conflicts.
//!
//! The leader walks the links in byte order, and proposes them in batches. The state remembers the digest of each
//! adopted link until the commit. So a pass needs no cursor, and can tell a change in the old tree from one in this
//! registry (`metadata::state::adoption`).
//!
//! Each link that is not served with the same digest is a finding. The report stores the first findings and a hash of
//! all. A commit needs a pass without changes or conflicts, and the operator must accept a hash that covers the
//! findings and the lost blobs.
//!
//! In a directory, a blob gets a hard link under the key of an upload session, and is then an object like any other. In
//! a bucket, the state records its old key. Until the commit, collection only forgets such an object, and does not
//! condemn it. After the commit, no old key is recorded again, and `gc::old_tree` deletes those that the state
//! lacks. `guard` keeps the collector of registry:2 away from the others.

mod choice;
mod examine;
mod findings;
mod guard;
mod intake;
mod layout;
#[cfg(test)]
#[path = "../../../tests/src/old_tree.rs"]
mod old_tree;
mod pass;
mod proof;
mod rehearsal;
mod target;
#[cfg(test)]
mod tests;

pub(crate) use choice::Choice;
pub(crate) use guard::CollectorGuard;
pub(crate) use intake::Adopter;
pub(crate) use proof::list;
pub(crate) use rehearsal::{Rehearsed, rehearse};

use flotilla_client::words::count;
use flotilla_metadata::{Error, View};
use flotilla_proto::admin::adoption::Adoption;

/// State of the adoption for operators; `None` if the cluster has adopted nothing.
pub(crate) fn status(view: &View) -> Result<Option<Adoption>, Error> {
    let (cluster, (delays, _)) = (view.cluster()?, view.gc()?);
    let Some(adoption) = cluster.adoption else { return Ok(None) };
    let cleans_at =
        adoption.committed_mono.filter(|_| adoption.owns_tree).map(|at| at.saturating_add(delays.delete_ms));
    Ok(Some(Adoption {
        wanted: adoption.wanted,
        done: adoption.done,
        committed: adoption.committed_mono.is_some(),
        owns_tree: adoption.owns_tree,
        cleans_in_ms: cleans_at.map(|at| at.saturating_sub(cluster.mono)),
        report: findings::report(view.adoption_report()?),
        list: None,
    }))
}

/// Reasons why images of registry:2 may not be served, for `flotillactl status`. The adoption is not committed.
pub(crate) fn problems(adoption: &Adoption) -> Vec<String> {
    let report = &adoption.report;
    if let Some(problem) = &report.problem {
        return vec![format!("the pass over the registry:2 data is failing: {problem}")];
    }
    if adoption.wanted > adoption.done {
        return vec!["a pass over the data of registry:2 is running: its newest images may be missing".to_owned()];
    }
    let mut problems = Vec::new();
    let conflicts = report.conflicts.unwrap_or(0);
    if conflicts > 0 {
        problems.push(format!("the adoption has {} with the tags of registry:2", count(conflicts, "conflict")));
    }
    if report.left > conflicts {
        problems
            .push(format!("the adoption has left {} of registry:2 behind", count(report.left - conflicts, "entry")));
    }
    problems
}
