//! Application of log entries: one match with an arm per command. The other files of this module implement the commands,
//! grouped by subject.

use super::events::Cause;
use super::keys::{Table, key};
use super::levels;
use super::mutant::Mutant;
use super::records;
use super::removal::Removal;
use super::tables::{TablesError, TablesMut};
use crate::{Command, Outcome};
use flotilla_proto::{metadata::supported_level, wire::metadata as wire};

/// Error for a command that this version does not know. If the node skipped it, its state would differ from the others, so the
/// node must stop.
#[derive(Debug, thiserror::Error)]
#[error("unknown command in operation {operation} of log entry {index}: upgrade this node, its version is too old")]
pub struct UnknownCommand {
    /// Index of the entry.
    pub index: u64,
    /// Position of the operation in the entry.
    pub operation: usize,
}

/// Error for a feature level that this version does not support: it would apply entries differently from the other nodes.
#[derive(Debug, thiserror::Error)]
#[error(
    "the cluster has feature level {level}, this version supports 1 to {}: start a matching version",
    supported_level()
)]
pub struct UnknownFeatureLevel {
    /// Feature level of the cluster.
    pub level: u32,
}

/// Applies one log entry and returns one outcome per operation, in order. `index` is the log index of the entry.
///
/// The result is deterministic: equal tables and equal entries give equal tables and outcomes, regardless of how operations are
/// batched. After an error (failed or damaged tables, or [`UnknownCommand`] or [`UnknownFeatureLevel`] inside the
/// [`TablesError`]) the tables are partly changed: drop the transaction and stop the node.
pub fn apply(tables: &mut dyn TablesMut, index: u64, batch: &wire::Batch) -> Result<Vec<wire::Outcome>, TablesError> {
    run(tables, index, batch, None)
}

/// Like [`apply`], with one rule disabled.
#[cfg(test)]
pub(crate) fn apply_broken(
    tables: &mut dyn TablesMut,
    index: u64,
    batch: &wire::Batch,
    mutant: Option<Mutant>,
) -> Result<Vec<wire::Outcome>, TablesError> {
    run(tables, index, batch, mutant)
}

fn run(
    tables: &mut dyn TablesMut,
    index: u64,
    batch: &wire::Batch,
    #[cfg_attr(not(test), expect(unused_variables, reason = "only tests break rules"))] mutant: Option<Mutant>,
) -> Result<Vec<wire::Outcome>, TablesError> {
    let mut commands = Vec::with_capacity(batch.operations.len());
    for (operation, item) in batch.operations.iter().enumerate() {
        let command = item.command.as_ref().and_then(|command| command.kind.as_ref());
        commands.push((item, command.ok_or_else(|| TablesError(Box::new(UnknownCommand { index, operation })))?));
    }
    let before: Option<wire::Cluster> = records::get(tables, &key(Table::Cluster, &[]))?;
    let new = || wire::Cluster { feature_level: levels::FIRST_LEVEL, ..wire::Cluster::default() };
    let cluster = before.clone().unwrap_or_else(new);
    let mut machine = Machine {
        tables,
        index,
        cluster,
        cause: Cause::default(),
        removal: None,
        #[cfg(test)]
        mutant,
    };
    machine.knows_level(machine.cluster.feature_level)?;
    let mut outcomes = Vec::with_capacity(commands.len());
    for (operation, command) in commands {
        outcomes.push(machine.operate(operation, command)?);
    }
    if before.as_ref() != Some(&machine.cluster) {
        records::put(machine.tables, &key(Table::Cluster, &[]), &machine.cluster)?;
    }
    Ok(outcomes)
}

/// Runs `steps` outside of the log, on tables that no cluster replicates: for a dry run, or during a restore.
pub(super) fn offline<T>(
    tables: &mut dyn TablesMut,
    steps: impl FnOnce(&mut Machine<'_>) -> Result<T, TablesError>,
) -> Result<T, TablesError> {
    let record = key(Table::Cluster, &[]);
    let cluster = records::get(tables, &record)?.unwrap_or_default();
    let mut machine = Machine {
        tables,
        index: 0,
        cluster,
        cause: Cause::default(),
        removal: None,
        #[cfg(test)]
        mutant: None,
    };

    let result = steps(&mut machine)?;
    records::put(machine.tables, &record, &machine.cluster)?;
    Ok(result)
}

/// The state machine while it applies one entry.
pub(super) struct Machine<'a> {
    pub(super) tables: &'a mut dyn TablesMut,
    pub(super) index: u64,
    /// Read at the start of an entry and written back at its end.
    pub(super) cluster: wire::Cluster,
    pub(super) cause: Cause,
    /// Set during a removal.
    pub(super) removal: Option<Removal>,
    #[cfg(test)]
    pub(super) mutant: Option<Mutant>,
}

/// Outcome of a command. An error stops the node.
pub(super) type Applied = Result<Outcome, TablesError>;

impl Machine<'_> {
    /// Applies an operation, at most once per request id.
    fn operate(&mut self, operation: &wire::Operation, command: &Command) -> Result<wire::Outcome, TablesError> {
        let id = operation.request_id.as_ref();
        if let Some(first) = self.recall(id)? {
            return Ok(first);
        }
        self.cluster.wall = self.cluster.wall.max(operation.proposed_wall);
        if self.broken(Mutant::MonoFromWall) {
            self.cluster.mono = self.cluster.wall;
        }
        self.cause = Cause::of(operation, command, &self.cluster);
        let outcome = wire::Outcome { kind: Some(self.run(command)?) };
        self.remember(id, &outcome)?;
        Ok(outcome)
    }

    fn run(&mut self, command: &Command) -> Applied {
        if self.has_outdated_guard(command)? {
            return Ok(super::guards::OUTDATED);
        }
        match command {
            Command::Tick(command) => self.tick(command),
            Command::CreateStore(command) => self.create_store(command),
            Command::MarkStore(command) => self.mark_store(command),
            Command::UpdateStores(command) => self.update_stores(command),
            Command::RaiseFeatureLevel(command) => self.raise_feature_level(command),
            Command::SetVoters(command) => self.set_voters(command),
            Command::OpenSession(command) => self.open_session(command),
            Command::TouchSession(command) => self.touch_session(command),
            Command::RecordChunk(command) => self.record_chunk(command),
            Command::CommitBlob(command) => self.commit_blob(command),
            Command::MergeBlob(command) => self.merge_blob(command),
            Command::CancelSession(command) => self.cancel_session(command),
            Command::ExpireSessions(command) => self.expire_sessions(command),
            Command::DiscardObject(command) => self.discard_object(command),
            Command::MountBlob(command) => self.mount_blob(command),
            Command::DeleteBlobLink(command) => self.delete_blob_link(command),
            Command::TouchLinks(command) => self.touch_links(command),
            Command::Collect(command) => self.collect(command),
            Command::MarkSuspect(command) => self.set_suspect(&command.digest, &command.segment_list, true),
            Command::ClearSuspect(command) => self.set_suspect(&command.digest, &command.segment_list, false),
            Command::SetChecksums(command) => self.set_checksums(command),
            Command::PutManifest(command) => self.put_manifest_watching_quotas(command),
            Command::ReferenceForeignLayers(command) => self.scan_foreign_layers(command),
            Command::DeleteManifest(command) => self.delete_manifest(command),
            Command::DeleteImage(command) => self.delete_image(command),
            Command::DeleteTag(command) => self.delete_tag(command),
            Command::TouchManifest(command) => self.touch_manifest(command),
            Command::SweepManifests(command) => self.sweep_manifests(command),
            Command::UndeleteManifest(command) => self.undelete_manifest(command),
            Command::UndeleteTag(command) => self.undelete_tag(command),
            Command::PurgeTrash(command) => self.purge_trash(command),
            Command::DeleteRepository(command) => self.delete_repository(command),
            Command::DrainRepository(command) => self.drain_repository(command),
            Command::StartDelete(command) => self.start_delete(command),
            Command::DeletesDone(command) => self.deletes_done(command),
            Command::HoursSwept(command) => self.hours_swept(command),
            Command::ConfigureGc(command) => self.configure_gc(command),
            Command::SetGcMode(command) => self.set_gc_mode(command),
            Command::AllocateNodeId(command) => self.allocate_node_id(command),
            Command::AddTokenKey(command) => self.add_token_key(command),
            Command::EndLogin(command) => self.end_login(command),
            Command::SpendForm(command) => self.spend_form(command),
            Command::SetAcme(command) => self.set_acme(command),
            Command::SetPolicy(command) => self.set_policy(command),
            Command::SetRobot(command) => self.set_robot(command),
            Command::UpdateRobot(command) => self.update_robot(command),
            Command::WarnOfExpiry(command) => self.warn_of_expiry(command),
            Command::SetUsers(command) => self.set_users(command),
            Command::UseRobots(command) => self.use_robots(command),
            Command::BeginLogin(command) => self.begin_login(command),
            Command::RevokeLogins(command) => self.revoke_logins(command),
            Command::SaveReplication(command) => self.save_replication(command),
            Command::UpdateReplication(command) => self.update_replication(command),
            Command::RecordSyncedTags(command) => self.record_synced_tags(command),
            Command::ReviewPeople(command) => self.review_people(command),
            Command::UpdateAccounts(command) => self.update_accounts(command),
            Command::BlockAccount(command) => self.block_account(command),
            Command::ReleaseNames(command) => self.release_names(command),
            Command::SetRefreshToken(command) => self.set_refresh_token(command),
            Command::ForgetLogins(command) => self.forget_logins(command),
            Command::CacheManifest(command) => self.cache_manifest(command),
            Command::RecordPastPulls(command) => self.record_past_pulls(command),
            Command::UseManifests(command) => self.use_manifests(command),
            Command::EvictManifests(command) => self.evict_manifests(command),
            Command::PauseUpstream(command) => self.pause_upstream(command),
            Command::ConfigureEvents(command) => self.configure_events(command),
            Command::MoveCursors(command) => self.move_cursors(command),
            Command::MarkAudit(command) => self.mark_audit(command),
            Command::RemoveTags(command) => self.remove_due_tags(command),
            Command::UndoRun(command) => self.undo_run(command),
            Command::RemoveImages(command) => self.remove_due_images(command),
            Command::TrashRepository(command) => self.trash_repository(command),
            Command::UndeleteRepository(command) => self.undelete_repository(command),
            Command::RestoreWithinQuotas(command) => self.restore_within_quotas(command),
            Command::PurgeImage(command) => self.purge_image(command, &mut Vec::new()),
            Command::PurgeManifests(command) => self.purge_manifests(command),
            Command::ScheduleSecondStorePurge(command) => self.schedule_second_store_purge(command),
            Command::EmptyTrash(command) => self.empty_trash(command),
            Command::FreePurged(command) => self.free_purged(command),
            Command::PurgeCached(command) => self.purge_cached(command),
            Command::ReportRunning(command) => self.report_running(command),
            Command::Adopt(command) => self.adopt(command),
            Command::UpdateAdoption(command) => self.update_adoption(command),
            Command::RecordScanner(command) => self.record_scanner(command),
            Command::RecordScan(command) => self.record_scan(command),
            Command::RecordReport(command) => self.record_report(command),
            Command::RecordBlock(command) => self.record_block(command),
            Command::SetNamespace(command) => self.set_namespace(command),
            Command::SetWebhook(command) => self.set_webhook(command),
            Command::RecordDeliveries(command) => self.record_deliveries(command),
            Command::SetDescription(command) => self.set_description(command),
            Command::ChangeTogether(command) => self.change_together(command),
            Command::SetPairing(command) => self.set_pairing(command),
            Command::ReleaseCopies(command) => self.release_copies(command),
        }
    }

    /// The record under a key.
    pub(super) fn get<M: prost::Message + Default>(&self, key: &[u8]) -> Result<Option<M>, TablesError> {
        records::get(&*self.tables, key)
    }

    /// Writes a record.
    pub(super) fn put(&mut self, key: &[u8], record: &impl prost::Message) -> Result<(), TablesError> {
        records::put(self.tables, key, record)
    }

    /// Writes an index entry.
    pub(super) fn mark(&mut self, key: &[u8]) -> Result<(), TablesError> {
        self.tables.put(key, &[])
    }

    /// Removes a record or an index entry.
    pub(super) fn delete(&mut self, key: &[u8]) -> Result<(), TablesError> {
        self.tables.delete(key)
    }
}

/// Outcome of a malformed command.
pub(super) const UNSUPPORTED: Outcome = Outcome::Unsupported(wire::Unsupported {});

/// True if the id has 16 bytes.
pub(super) fn is_id(id: &[u8]) -> bool {
    id.len() == 16
}

/// True if the digest is in its stored form.
pub(super) fn is_digest(digest: &[u8]) -> bool {
    flotilla_proto::oci::Digest::from_bytes(digest).is_some()
}
