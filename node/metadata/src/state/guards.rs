//! Immutable tags and quotas. The proposer looks up what the policy allows, and writes that into the command as its guard. Apply
//! decides with it, and refuses a guard that was made for another version of the policy, or of the namespace's document.

use super::apply::{Applied, Machine, UNSUPPORTED};
use super::replaced::is_set_aside;
use super::tables::TablesError;
use crate::{Command, Outcome};
use bytes::Bytes;
use flotilla_proto::wire::metadata as wire;
use wire::{forbidden::Reason, restore_within_quotas::Restore};

pub(super) const OUTDATED: Outcome = Outcome::Forbidden(wire::Forbidden { reason: None });

fn forbidden(reason: Reason) -> Outcome {
    Outcome::Forbidden(wire::Forbidden { reason: Some(reason) })
}

/// The refusal, if the guard does not allow this tag to be moved or deleted.
pub(super) fn protect(guard: Option<&wire::Guard>, tag: &[u8]) -> Option<Outcome> {
    let is_free = guard?.free.iter().any(|free| free.as_bytes() == tag);
    (!is_free).then(|| forbidden(Reason::Tag(String::from_utf8_lossy(tag).into_owned())))
}

/// The guard and the repository of a command that can have a guard.
pub(super) fn guard_of(command: &Command) -> Option<(Option<&wire::Guard>, &str)> {
    let (Command::PutManifest(wire::PutManifest { guard, repository, .. })
    | Command::DeleteManifest(wire::DeleteManifest { guard, repository, .. })
    | Command::DeleteImage(wire::DeleteImage { guard, repository, .. })
    | Command::PurgeImage(wire::PurgeImage { guard, repository, .. })
    | Command::PurgeManifests(wire::PurgeManifests { guard, repository, ignores_guard: false, .. })
    | Command::UndeleteManifest(wire::UndeleteManifest { guard, repository, .. })
    | Command::DeleteTag(wire::DeleteTag { guard, repository, .. })
    | Command::TrashRepository(wire::TrashRepository { guard, repository, .. })
    | Command::DeleteRepository(wire::DeleteRepository { guard, repository, .. })) = command
    else {
        return None;
    };
    Some((guard.as_ref(), repository))
}

impl Machine<'_> {
    /// Also true if a pairing forbids the command. Its proposer then finds the reason.
    pub(super) fn has_outdated_guard(&self, command: &Command) -> Result<bool, TablesError> {
        let Some((guard, repository)) = guard_of(command) else { return Ok(false) };
        let replicated = guard.and_then(|guard| guard.replicated.as_ref());
        let fence =
            super::sites::fence(&*self.tables, repository, replicated, matches!(command, Command::PutManifest(_)))?;
        Ok(fence.is_some() || self.is_outdated(guard, repository)?)
    }

    pub(super) fn is_outdated(&self, guard: Option<&wire::Guard>, repository: &str) -> Result<bool, TablesError> {
        let needed = self.cluster.retention.as_ref().map_or(0, |retention| retention.guarded_version);
        let versions = guard.map_or((0, 0), |guard| (guard.version, guard.document_version));
        Ok(versions != (needed, self.namespace_of(repository)?.guarded_version))
    }

    /// The refusal, if the guard does not allow this push.
    pub(super) fn check_push(
        &self,
        repository: &[u8],
        command: &wire::PutManifest,
    ) -> Result<Option<Outcome>, TablesError> {
        let guard = command.guard.as_ref();
        for name in &command.tags {
            if let Some(refusal) = protect(guard, name.as_bytes())
                && self.tag(repository, name)?.is_some_and(|tag| tag.digest != command.digest)
            {
                return Ok(Some(refusal));
            }
        }
        let refusal = self.check_room(guard, repository, &command.blobs, &command.children, 0)?;
        // A rollback always fits.
        if refusal.is_none() || self.manifest(repository, &command.digest)?.as_ref().is_some_and(is_set_aside) {
            return Ok(None);
        }
        self.check_room(guard, repository, &command.blobs, &command.children, self.freed_by(repository, command)?)
    }

    pub(super) fn restore_within_quotas(&mut self, command: &wire::RestoreWithinQuotas) -> Applied {
        for wire::QuotaNeed { namespace, limit, needed } in command.needs.iter().cloned() {
            let used = self.usage(&namespace)?.bytes;
            if used.saturating_add(needed) > limit {
                return Ok(forbidden(Reason::Quota(wire::QuotaExceeded { namespace, limit, used, needed })));
            }
        }

        match &command.restore {
            Some(Restore::UndoRun(command)) => self.undo_run(command),
            Some(Restore::UndeleteRepository(command)) => self.undelete_repository(command),
            None => Ok(UNSUPPORTED),
        }
    }

    /// The refusal, if a manifest with these references does not fit. One that adds no more than `freed` bytes always fits.
    pub(super) fn check_room(
        &self,
        guard: Option<&wire::Guard>,
        repository: &[u8],
        blobs: &[Bytes],
        children: &[Bytes],
        freed: u64,
    ) -> Result<Option<Outcome>, TablesError> {
        let Some(guard) = guard.filter(|guard| !guard.quotas.is_empty()) else { return Ok(None) };
        let needed = self.added_bytes(repository, blobs, children)?.saturating_sub(freed);
        for wire::Quota { namespace, bytes: limit } in guard.quotas.iter().filter(|_| needed > 0).cloned() {
            let used = self.usage(&namespace)?.bytes;
            if used.saturating_add(needed) > limit {
                return Ok(Some(forbidden(Reason::Quota(wire::QuotaExceeded { namespace, limit, used, needed }))));
            }
        }
        Ok(None)
    }
}
