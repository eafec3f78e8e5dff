//! Reads the result of each store's last drill, so that all nodes can show it in their status.

use super::SecondaryStore;
use crate::{
    backup::last_drill::{self, LastDrill},
    storage::{monitor::Found, roles::StoreId},
};
use flotilla_proto::wire::cluster as wire;
use std::{collections::BTreeMap, convert::Infallible, time::Duration};
use tokio::time::{Instant, sleep, timeout};

const INTERVAL: Duration = Duration::from_secs(5);
/// The interval if requests cost money.
const INTERVAL_BILLED: Duration = Duration::from_secs(60);
const READ_TIMEOUT: Duration = Duration::from_secs(10);

impl SecondaryStore {
    /// Runs while this node leads, and the stores keep their roles.
    pub(super) async fn keep_reading_drills(&self) -> Infallible {
        let is_billed = self.stores.ids().iter().any(|id| self.stores.get(*id).is_billed());
        let began = Instant::now();
        let mut known: BTreeMap<StoreId, Option<LastDrill>> = BTreeMap::new();
        loop {
            // A restored cluster links its archive in the second store to the earlier one when it takes over that store.
            let is_in_use = |id: &&StoreId| self.monitors.report(**id).found() == Some(Found::Ours);
            for id in self.stores.ids().iter().filter(is_in_use) {
                // The monitor reports a store that fails. Its last known result stays.
                if let Ok(Ok(drill)) = timeout(READ_TIMEOUT, self.read_drill(*id, known.get(id).copied())).await {
                    known.insert(*id, drill);
                }
            }

            let to_wire = |(id, drill): (&StoreId, &Option<LastDrill>)| {
                let LastDrill { wall_ms, verdict } = (*drill)?;
                let is_second_store = *id != self.stores.primary_id();
                Some(wire::LastDrill { is_second_store, wall: wall_ms, has_passed: verdict.has_passed })
            };
            self.raft.report_drills(known.iter().filter_map(to_wire).collect());

            let has_read_all = known.len() == self.stores.ids().len();
            let is_starting = !has_read_all && began.elapsed() < INTERVAL_BILLED;
            sleep(if is_billed && !is_starting { INTERVAL_BILLED } else { INTERVAL }).await;
        }
    }

    /// `before` is the previous result of this function, if there is one. It saves the search in the archives of earlier clusters.
    async fn read_drill(&self, id: StoreId, before: Option<Option<LastDrill>>) -> anyhow::Result<Option<LastDrill>> {
        let store = &**self.stores.get(id);
        let place = self.place()?;
        match (last_drill::find(store, &place).await?, before) {
            (Some(drill), _) => Ok(Some(drill)),
            (None, Some(before)) => Ok(before),
            (None, None) => last_drill::find_inherited(store, &place).await,
        }
    }
}
