//! The accounts that have pulled each manifest. These records outlast the manifest, so that the readers of a leaked image are still
//! known after its purge. Nothing else depends on them, so they can follow the wall clock.

use super::apply::{Machine, is_digest, is_id};
use super::keys::{Table, key, split_timed, timed};
use super::records::{damaged, scan};
use super::tables::TablesError;
use flotilla_proto::{
    metadata::{LAST_PULLS_MAX, PULLER_HISTORY_MS},
    wire::metadata as wire,
};

/// Number of old records that can be deleted for each new one.
const DROPPED_PER_PULL: usize = 4;

pub(crate) fn last_pull_key(repository_id: &[u8], digest: &[u8], account: &str) -> Vec<u8> {
    key(Table::LastPull, &[repository_id, digest, account.as_bytes()])
}

impl Machine<'_> {
    pub(super) fn record_pullers(&mut self, pulls: &[wire::PullBy]) -> Result<(), TablesError> {
        for wire::PullBy { manifest, account, at_wall } in pulls {
            let Some(manifest) = manifest.as_ref().filter(|it| is_id(&it.repository_id) && is_digest(&it.digest))
            else {
                continue;
            };
            let record = last_pull_key(&manifest.repository_id, &manifest.digest, account);
            let at_wall = self.cluster.wall.min(*at_wall);
            match self.get::<wire::LastPull>(&record)? {
                Some(before) if before.at_wall >= at_wall => continue,
                Some(before) => self.delete(&timed(Table::LastPullAt, before.at_wall, &record))?,
                None => self.cluster.last_pulls += 1,
            }
            self.put(&record, &wire::LastPull { at_wall })?;
            self.mark(&timed(Table::LastPullAt, at_wall, &record))?;
        }
        self.drop_old_pullers(pulls.len() * DROPPED_PER_PULL)
    }

    /// Deletes up to `limit` records that have expired, or that are too many.
    fn drop_old_pullers(&mut self, limit: usize) -> Result<(), TablesError> {
        if limit == 0 {
            return Ok(());
        }
        for (entry, _) in scan(&*self.tables, Table::LastPullAt, &[], limit)? {
            let (at_wall, record) = split_timed(&entry).ok_or_else(|| damaged("time of a pull", &entry))?;
            let has_expired = self.cluster.wall.saturating_sub(at_wall) > PULLER_HISTORY_MS;
            if !has_expired && self.cluster.last_pulls <= LAST_PULLS_MAX {
                break;
            }
            self.delete(record)?;
            self.delete(&entry)?;
            self.cluster.last_pulls = self.cluster.last_pulls.saturating_sub(1);
        }
        Ok(())
    }
}
