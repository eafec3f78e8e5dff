//! An operator who does only what `status` advises. It reads the `source` and the `remedies` of a problem, and never its text.
//!
//! Like a person, it also knows which machines and stores it cannot bring back. Only then does it use the later remedies of a
//! problem, which may give up data. Where `status` leaves the choice of a history to a person, the topology has it.

use super::{
    history::{Loss, Store},
    site::{Expectation, Site, status_of},
};
use crate::disaster::{LIMIT, ctl, set_stores};
use anyhow::{Context as _, Result, bail, ensure};
use flotilla_proto::admin::{Problem, Remedy, access::Robots, stores::BrokenImage};
use flotilla_tests::cluster::Node;
use std::collections::BTreeMap;

/// Number of times that a command is refused before the next remedy is tried. Nodes need a while to agree on a loss.
const ATTEMPTS: u32 = 10;

/// Lasts for one recovery.
#[derive(Default)]
pub(super) struct Operator {
    /// The commands that have changed the stores or the cluster.
    pub(super) decisions: Vec<Remedy>,
    refusals: BTreeMap<Remedy, u32>,
}

/// A remedy for one node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Action {
    remedy: Remedy,
    node: usize,
    /// True if it chooses one of two histories.
    ends_conflict: bool,
}

impl Operator {
    /// Reads the status of each running node, and acts on it.
    pub(super) async fn follow_advice(&mut self, site: &mut Site) -> Result<()> {
        let mut actions = Vec::new();
        for (number, node) in site.cluster.nodes.iter().enumerate() {
            let Ok(status) = status_of(node).await else { continue };
            let is_own = |problem: &&Problem| {
                problem.nodes.is_empty() || status.node_id.is_some_and(|id| problem.nodes.contains(&id))
            };
            for mut problem in status.problems.iter().filter(is_own).cloned() {
                if problem.source == "robots" {
                    rotate_ended_secrets(node).await?;
                }

                // A lost blob may belong to no image.
                let asks_for_pushes = problem.remedies.contains(&Remedy::PushBrokenImages);
                if asks_for_pushes && broken_images(node).await.is_ok_and(|images| images.is_empty()) {
                    problem.remedies.retain(|remedy| *remedy != Remedy::PushBrokenImages);
                }
                actions.extend(self.choose(site, &problem, number));
            }
        }

        // The order of `Remedy` is that of the manual: first the stores, then the cluster.
        actions.sort();
        actions.dedup_by_key(|action| action.remedy);
        let (routine, decisions): (Vec<Action>, Vec<Action>) =
            actions.into_iter().partition(|it| is_routine(it.remedy));

        // A decision changes the problems, so the status has to be read again after it.
        if let Some(decision) = decisions.first() {
            let result = self.decide(site, *decision).await;
            *self.refusals.entry(decision.remedy).or_default() += u32::from(result.is_err());
            return result;
        }
        for action in routine {
            act(site, action).await?;
        }
        Ok(())
    }

    /// `None` if the operator has done all that it can for this problem.
    fn choose(&self, site: &Site, problem: &Problem, node: usize) -> Option<Action> {
        if let [Remedy::Decide, take_second_store @ Remedy::RestoreSecondStore, keep_cluster, ..] = problem.remedies[..]
        {
            let remedy = if site.topology.prefers_disks { keep_cluster } else { take_second_store };
            return Some(Action { remedy, node, ends_conflict: true });
        }

        let has_given_up_store = self.decisions.iter().any(|remedy| gives_up_store(*remedy));
        let can_fix_stores = site.lost_store.is_none() && site.loss_of(Store::First) != Some(Loss::Emptied);
        let is_possible = |remedy: &Remedy| match remedy {
            Remedy::Decide => false,
            Remedy::StartNodes => site.lost_machines.is_empty(),
            Remedy::FixFirstStore | Remedy::FixSecondStore => can_fix_stores || has_given_up_store,
            _ => true,
        };
        let rounds_refused = |remedy: &Remedy| self.refusals.get(remedy).map_or(0, |count| count / ATTEMPTS);
        let remedy = problem.remedies.iter().copied().filter(is_possible).min_by_key(rounds_refused)?;

        // The oracle has started the nodes and ended the outages before it asks the operator.
        let is_done = matches!(remedy, Remedy::StartNodes | Remedy::FixFirstStore | Remedy::FixSecondStore);
        (!is_done).then_some(Action { remedy, node, ends_conflict: false })
    }

    async fn decide(&mut self, site: &mut Site, action: Action) -> Result<()> {
        act(site, action).await?;
        self.decisions.push(action.remedy);

        // The status has said that the other history is given up.
        if action.ends_conflict && action.remedy == Remedy::RestoreSecondStore {
            site.withdraw_promises(|expectation, _| expectation == Expectation::Acknowledged);
        } else if action.ends_conflict {
            site.withdraw_promises(|expectation, is_in_snapshot| {
                expectation == Expectation::BackedUp && !is_in_snapshot
            });
        }
        Ok(())
    }

    /// Brings back the lost store, and lets the lost machines start with empty disks.
    pub(super) async fn replace_what_was_lost(&self, site: &mut Site) {
        site.lost_machines.clear();
        site.lost_store = None;
        site.end_outages();

        if self.decisions.contains(&Remedy::RestoreInPlace) {
            for number in 0..site.topology.nodes {
                site.cluster.nodes[number].stop().await.unwrap();
                set_stores(&site.cluster.nodes[number], site.driver(Store::First), Some(site.driver(Store::Second)));
            }
        }
    }
}

/// True for a remedy that changes neither the stores' roles nor the cluster, and can be repeated.
fn is_routine(remedy: Remedy) -> bool {
    matches!(remedy, Remedy::PushBrokenImages | Remedy::ResumeGc | Remedy::Purge | Remedy::FreeDiskSpace)
}

fn gives_up_store(remedy: Remedy) -> bool {
    matches!(remedy, Remedy::SwitchStore | Remedy::ReplaceStore | Remedy::RestoreInPlace | Remedy::RestoreSecondStore)
}

/// The commands that stop all nodes get `--force`, which saves the time in which they would make sure of that.
async fn act(site: &mut Site, Action { remedy, node: number, .. }: Action) -> Result<()> {
    let node = &site.cluster.nodes[number];
    match remedy {
        Remedy::PushBrokenImages => push_broken_images(site).await,
        Remedy::ResumeGc => run_online(node, "gc resume").await,
        Remedy::Purge => run_online(node, "gc purge --yes").await,
        Remedy::ReplaceStore => run_online(node, "store replace --accept-loss").await,
        Remedy::TakeStore => run_online(node, "store take").await,
        Remedy::YieldStore => run_online(node, "store yield").await,
        Remedy::SwitchStore => {
            run_online(node, "store switch --accept-loss").await?;
            site.swap_stores();
            Ok(())
        }
        Remedy::Recover => run_offline(site, number, "recover --accept-loss --force").await,
        Remedy::KeepDisks => run_offline(site, number, "recover --accept-loss --ignore-archive --force").await,
        Remedy::RestoreSecondStore => run_offline(site, number, "restore --second --set-aside --force").await,
        Remedy::RestoreInPlace => {
            if site.lost_store == Some(Store::First) {
                site.swap_stores();
            }
            site.cluster.nodes.iter().for_each(|node| set_stores(node, site.driver(Store::First), None));
            run_offline(site, number, "restore --force").await
        }
        Remedy::ConfirmLoss => Ok(std::fs::remove_dir_all(node.data.join("damaged"))?),
        _ => bail!("no accident should need {remedy:?}"),
    }
}

async fn run_online(node: &Node, command: &str) -> Result<()> {
    let (code, output) = ctl(node, command).await;
    ensure!(code == 0, "{command}: {output}");
    Ok(())
}

/// Stops all nodes, and runs a command of `flotilla` on one of them.
async fn run_offline(site: &mut Site, number: usize, command: &str) -> Result<()> {
    for node in &mut site.cluster.nodes {
        // One that exits with an error is stopped, too.
        _ = node.stop().await;
    }

    let words = Vec::from_iter(command.split(' '));
    let (code, output) = site.cluster.nodes[number].command(words[0], &words[1..]).await;
    ensure!(code == 0, "{command}: {output}");
    Ok(())
}

/// Looks for damage that leaves no other trace. Fails if the command could not finish. What it cannot repair must appear in `status`.
pub(super) async fn verify(site: &mut Site) -> Result<String> {
    const UNFINISHED: i32 = 2;

    let (code, output) = ctl(site.node(), "verify --hash").await;
    let report = format!("verify --hash exited with {code}: {output}");
    ensure!(code != UNFINISHED, report);
    Ok(report)
}

/// A restore revokes a secret that was rotated after the restored time, and so leaves its robot without one.
async fn rotate_ended_secrets(node: &Node) -> Result<()> {
    let output = node.operate(&["robot", "list", "--json"], LIMIT).await?;
    let list: Robots = serde_json::from_slice(&output.stdout).context("output of `robot list`")?;
    for robot in list.robots.iter().filter(|robot| robot.expired) {
        run_online(node, &format!("robot rotate {}", robot.name)).await?;
    }
    Ok(())
}

async fn broken_images(node: &Node) -> Result<Vec<BrokenImage>> {
    let output = node.operate(&["broken", "--json"], LIMIT).await?;
    serde_json::from_slice(&output.stdout).context("output of `broken`")
}

async fn push_broken_images(site: &mut Site) -> Result<()> {
    let broken = broken_images(site.node()).await?;
    ensure!(!broken.is_empty(), "`broken` lists no image");

    for BrokenImage { digest, .. } in broken {
        let image =
            site.images.keys().find(|image| image.digest() == digest).context("nobody has pushed this image")?;
        site.push(*image).await?;
    }
    Ok(())
}
