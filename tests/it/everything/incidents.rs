//! Events that interrupt the daily work. Each happens once in a chapter.

use super::{
    Story,
    policy::{LAST_MAX, Policy},
    users::RECORDING,
};
use flotilla_proto::metadata::OLD_TREE;
use flotilla_tests::{bucket::Store, wait::PATIENCE, wait_for};
use rand::Rng;
use std::{cmp::Reverse, fs, path::PathBuf, time::Duration};

/// Time for which clients work with two nodes.
const DOWNTIME: Duration = Duration::from_secs(2);
/// Number of objects that the first store loses with the leader.
const LOST_OBJECTS: usize = 20;

#[derive(Clone, Copy, Debug)]
pub enum Incident {
    ChangePolicy,
    KillLeader,
    Restore,
}

pub const ALL: [Incident; 3] = [Incident::ChangePolicy, Incident::KillLeader, Incident::Restore];

impl Story {
    pub async fn suffer(&mut self, incident: Incident) {
        self.tell(format!("{incident:?}"));
        match incident {
            Incident::ChangePolicy => self.change_policy().await,
            Incident::KillLeader => self.kill_leader().await,
            Incident::Restore => self.restore().await,
        }
        self.observe().await;
        self.play_until_healthy(incident).await;
    }

    async fn play_until_healthy(&mut self, incident: Incident) {
        let end = self.now + PATIENCE;
        while let Err(problems) = self.site.operate("status --check").await {
            if self.now > end {
                return self.violation(&format!("the cluster does not become healthy after {incident:?}"), problems);
            }
            self.play_round().await;
        }
    }

    /// Changes a quota, and sometimes also a retention rule.
    async fn change_policy(&mut self) {
        let last = self.random.random_range(1..=LAST_MAX);
        self.apply(Policy { last, team_quota_gib: self.policy.team_quota_gib + 1, ..self.policy }).await.unwrap();
    }

    /// The power cut that ends the leader also costs the first store its newest objects.
    async fn kill_leader(&mut self) {
        let newest = self.newest_copied_objects().await;
        let leader = self.site.cluster.leader().await;
        self.site.cluster.nodes[leader].kill();
        for path in newest {
            // Garbage collection may have been faster.
            _ = fs::remove_file(path);
        }

        self.site.killed = Some(leader);
        self.site.cluster.leader().await;
        self.site.cluster.wait_ready().await;
        self.play_for(DOWNTIME).await;
        self.site.cluster.restart(leader).await.unwrap();
        self.site.killed = None;
    }

    /// Some files of the first store that the second one has, too.
    async fn newest_copied_objects(&self) -> Vec<PathBuf> {
        let stores = self.site.read("store status").await;
        let [first, second] = [&stores["first"], &stores["second"]["location"]].map(|description| {
            let description = description.as_str().unwrap();
            PathBuf::from(&description[description.find('/').unwrap()..])
        });

        let objects = Store::Directory(first.clone());
        let objects = wait_for("a listing", PATIENCE, || async { objects.objects().await.ok() }).await;
        // A restore writes the marker again. Without it, the cluster waits for an operator, and this story has none.
        let may_be_lost = |key: &str| key != "flotilla.json" && !key.starts_with(OLD_TREE);
        let copied = objects.keys().filter(|key| may_be_lost(key) && second.join(key).exists());
        let mut paths = Vec::from_iter(copied.map(|key| first.join(key)));
        paths.sort_by_cached_key(|path| Reverse(path.metadata().and_then(|file| file.modified()).ok()));
        paths.truncate(LOST_OBJECTS);
        assert!(!paths.is_empty());
        paths
    }

    /// All nodes are killed and lose their disks. New ones restore the archive.
    pub async fn restore(&mut self) {
        self.wait_for_archive().await;
        for node in &mut self.site.cluster.nodes {
            node.kill();
        }
        for number in 0..self.site.cluster.nodes.len() {
            self.site.cluster.wipe(number).unwrap();
        }
        for image in &mut self.images {
            image.pulls.retain(|pull| *pull + RECORDING <= self.now);
        }
        self.site.start().await;
        self.site.operate("gc resume").await.unwrap();
    }

    /// The second store becomes the first one. The files of the nodes stay as they are, also for later restores.
    pub async fn switch_stores(&mut self) {
        self.tell("the stores change roles");
        self.site.operate("store status --wait").await.unwrap();
        self.site.operate("store switch").await.unwrap();
        self.observe().await;
    }

    /// Waits until the archive has all that the story has seen.
    async fn wait_for_archive(&self) {
        let mut applied = 0;
        for node in &self.site.cluster.nodes {
            applied = applied.max(node.status().await.unwrap().applied_index);
        }
        wait_for("the archive", PATIENCE, || async {
            let backup = self.site.read("backup status").await;
            (backup["spans"].as_array()?.last()?["to"]["index"].as_u64()? >= applied).then_some(())
        })
        .await;
    }
}
