//! `flotillactl store purge`: deletes all purged objects from the second store at once. Only operators may ask for that.

use super::{
    super::prelude::*,
    remainders::{missing_backup, old_versions, unknown_copies},
};
use crate::{admin::Services, second_store::is_live_in_first_store};
use flotilla_client::words;
use flotilla_metadata::MetadataStore as _;
use flotilla_proto::{
    admin::purge::{Place, Purge, PurgeSecondStore, Remainder},
    metadata::WORK_MAX,
};
use std::collections::BTreeSet;
use tracing::warn;

impl Handler for PurgeSecondStore {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> =
        Effect::Changes(|request| AuditEvent::about("store", "purge").deletion().dry_run(request.dry_run));

    async fn run(self, context: &Context) -> Result<Purge> {
        let Self { dry_run, last_purge } = self;
        let until = last_purge.map(hex::decode).transpose();
        let until = until
            .map_err(|_| Error::Refused(Refused::Invalid("last_purge is not the token of a dry run".to_owned())))?;
        let Services { raft, secondary, .. } = context.services()?;
        let store = secondary.ensure_purgeable().await?.secondary;

        // The backup follows the copies of its blobs. So after this wait, no copy of a purged layer is still on its way.
        let mut report = Purge::default();
        if !dry_run && !secondary.await_backup(&store, raft.applied_index()).await {
            report.remaining.push(missing_backup(&*store));
        }

        let pending = secondary.describe_scheduled_purges()?;
        let pending = pending.into_iter().map(|purge| format!("This includes {purge}.")).collect();
        let mut has_unfinished_purges = !raft.view()?.hidden_links(None, 1)?.is_empty();
        let mut keys = BTreeSet::new();
        let mut last: Option<Vec<u8>> = None;
        loop {
            let view = raft.view()?;
            let mut page = view.purges(last.as_deref(), WORK_MAX)?;
            page.retain(|(record, _)| until.as_ref().is_none_or(|until| record <= until));
            let Some((end, _)) = page.last() else { break };
            last = Some(end.clone());

            for (record, purged) in &page {
                for key in view.purged_objects(record, purged)? {
                    match is_live_in_first_store(&view, &key)? {
                        true => has_unfinished_purges = true,
                        false => _ = keys.insert(key),
                    }
                }
            }
        }

        if dry_run {
            report.bytes = secondary.copies_among(&keys).await?.iter().map(|(_, length)| length).sum();
        } else {
            report.bytes = secondary.delete_purged(&keys).await?;
            warn!("an operator deleted {} of purged layers from the second store", words::size(report.bytes));
            secondary.end_finished_purges().await?;
        }

        if has_unfinished_purges {
            let detail = "Some purged layers are still in the first store: run this again later.".to_owned();
            report.remaining.push(Remainder::new(Place::FirstStore, detail));
        }
        if !keys.is_empty() {
            let cluster = raft.view()?.cluster()?;
            report.remaining.extend(unknown_copies(secondary, &cluster));
            report.remaining.extend(old_versions(&*store, &keys, cluster.wall).await);
        }
        report.complete = !dry_run && report.remaining.is_empty();
        report.last_purge = Some(hex::encode(last.unwrap_or_default()));
        report.notes = pending;
        report.notes.push("No restore can bring the purged images back after this.".to_owned());
        Ok(report)
    }
}
