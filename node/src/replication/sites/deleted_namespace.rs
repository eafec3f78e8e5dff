//! A standby moves the repositories of a deleted namespace to the trash before it takes over the namespace's next document.
//!
//! Single deletions arrive on their own, and may be held. Without this step, the next owners would find the former team's images.

use super::{Sites, Visitor};
use crate::{auth::Delete, registry::Error};
use flotilla_metadata::state::sites::applies_to;
use flotilla_proto::{metadata::WORK_MAX, wire::metadata as wire};

/// A repository that this site has got this long after the deletion may still be a late copy of a deleted one. If it is in fact one
/// of the next owners, the rule copies it again.
const LATE_COPY_MS: u64 = 60_000;

/// The time of the deletion, if the home's document has one that this site has not followed yet.
fn new_deletion(present: &wire::Policy, home: &wire::Policy) -> Option<u64> {
    let present = present.assignment.clone().unwrap_or_default();
    let home = home.assignment.as_ref()?;
    let was_followed = present.deleted && present.deletion_wall == home.deletion_wall;
    (home.history_epoch > present.history_epoch && home.deletion_wall > 0 && !was_followed)
        .then_some(home.deletion_wall)
}

impl Sites {
    /// `home` is the document of the namespace at the home.
    pub(super) async fn follow_namespace_deletion(
        &self,
        visitor: &Visitor,
        pairing: &wire::Pairing,
        namespace: &str,
        home: &wire::Policy,
    ) -> Result<(), Error> {
        let present = self.registry.metadata().view()?.document(namespace)?;
        let Some(at_wall) = new_deletion(&present, home) else { return Ok(()) };

        let is_of_former_team = |repository: &wire::Repository| {
            // At a first pairing, this site may have a namespace of its own with that name.
            let is_copy = repository
                .pushed_by
                .as_ref()
                .is_some_and(|by| by.name == pairing.account || by.name.starts_with("replication:"));
            let is_shared = applies_to(pairing, &repository.name) && (is_copy || present.version > 0);
            is_shared && !repository.cached && repository.created_wall <= at_wall.saturating_add(LATE_COPY_MS)
        };
        let follows = Some(wire::Tombstone { at_wall, ..Default::default() });
        let replicated = wire::Replicated { pairing: pairing.id.clone(), epoch: pairing.epoch, follows };

        let mut after: Option<String> = None;
        loop {
            let page = self.registry.metadata().view()?.repository_records(
                &format!("{namespace}/"),
                after.as_deref(),
                WORK_MAX,
            )?;
            let Some(last) = page.last() else { return Ok(()) };
            after = Some(last.name.clone());

            for repository in page.into_iter().filter(is_of_former_team) {
                // The home has checked the immutable tags. Those of the former document, which is still in force here, have ended.
                let rules = self.registry.rules(&self.registry.metadata().view()?, &repository.name)?;
                let guard = Some(wire::Guard { replicated: Some(replicated.clone()), ..rules.guard() });
                let grant = visitor.grant::<Delete>(&repository.name)?;
                self.registry.write(&grant, wire::TrashRepository { repository: repository.name, guard }).await?;
            }
        }
    }
}
