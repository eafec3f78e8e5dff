//! Lets a site suffer one fault after the other. Each ends before the next, so that a quorum remains or returns.

use super::{Plan, report::Report, site::Site};
use crate::{cluster::Status, crashfs::disk::Trouble, wait_for};
use anyhow::{Context, Result, ensure};
use rand::{
    Rng, SeedableRng,
    rngs::StdRng,
    seq::{IndexedRandom, SliceRandom},
};
use rustix::process::Signal;
use std::{ops::Range, time::Duration};
use tokio::time::{Instant, sleep};

const LIMIT: Duration = Duration::from_secs(60);
/// A run that has not done enough continues for its planned length again, or for this time if that is longer.
const SHORT_OVERTIME: Duration = Duration::from_secs(240);
/// Longest time until a node that is cut off is no longer ready.
const NOTICED: Duration = Duration::from_secs(10);
/// Duration of most faults, in milliseconds.
const SHORT: Range<u64> = 1_000..6_000;
/// Longer than the delays of deletes and sweeps: a node that resumes after this pause has missed both.
const LONG: Range<u64> = 12_000..16_000;
/// The power fails after fewer changes on a disk than this. Even an idle node makes them within a minute.
const CHANGES_MAX: u64 = 200;
/// Share of the packets that a bad link loses.
const LOSS: f64 = 0.15;

/// Count of faults in the report.
pub const HAPPENED: &str = "faults";
/// Counted in the report if the run still lacked something at the end of its overtime. Such a run must not pass.
pub const INCOMPLETE: &str = "runs that did too little";

/// Something that happens to a node, or to the whole site.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The process is killed.
    Kill,
    /// The node stops softly and starts again.
    Restart,
    /// The process hangs.
    Pause,
    /// The process hangs for longer than deletes and sweeps are delayed.
    LongPause,
    /// The power of a node fails.
    PowerLoss,
    /// The power of all nodes fails, and that of the store if it is a directory.
    Blackout,
    /// The disk is full.
    FullDisk,
    /// The disk cannot write any more; the node then starts again with what is on it.
    BrokenDisk,
    /// The other nodes do not reach the node, nor does it reach them.
    Partition,
    /// Packets between the node and the others get lost in one direction.
    OneWay,
    /// Some packets between the node and the others get lost.
    Loss,
    /// The wall clock jumps by an hour, and later back.
    ClockJump,
    /// The node returns with an empty disk.
    Wipe,
    /// An operator removes the node, which then returns with an empty disk.
    Remove,
    /// An operator replaces the node by another, and it returns with an empty disk.
    Replace,
}

impl Fault {
    /// All faults.
    pub const ALL: &[Self] = &[
        Self::Kill,
        Self::Restart,
        Self::Pause,
        Self::LongPause,
        Self::PowerLoss,
        Self::Blackout,
        Self::FullDisk,
        Self::BrokenDisk,
        Self::Partition,
        Self::OneWay,
        Self::Loss,
        Self::ClockJump,
        Self::Wipe,
        Self::Remove,
        Self::Replace,
    ];
}

/// Disturbs the site as planned, and then until `lacks` returns nothing or the overtime ends (see [`INCOMPLETE`]). All nodes are
/// running and ready when it returns.
pub async fn disturb(site: &mut Site, plan: &Plan, report: &Report, lacks: impl Fn() -> Option<String>) -> Result<()> {
    let mut random = StdRng::seed_from_u64(plan.seed);
    let possible: Vec<_> = plan.faults.iter().copied().filter(|fault| site.allows(*fault)).collect();
    let (begun, mut next, mut number) = (Instant::now(), Vec::new(), 0);
    let mut deadline = None;
    loop {
        if begun.elapsed() >= plan.length && number >= plan.faults_min {
            let Some(lacking) = lacks() else { return Ok(()) };
            let deadline = *deadline.get_or_insert_with(|| Instant::now() + plan.length.max(SHORT_OVERTIME));
            if Instant::now() >= deadline {
                println!("after {:?}, the run still lacks {lacking}", begun.elapsed());
                report.count(INCOMPLETE);
                return Ok(());
            }
        }
        // A fixed schedule; it does not wait for a condition.
        sleep(random.random_range(Duration::ZERO..=plan.pause_max)).await;
        if next.is_empty() {
            next.clone_from(&possible);
            next.shuffle(&mut random);
        }
        let Some(fault) = next.pop() else { continue };
        number += 1;
        // Every other victim is the leader, whose loss has the largest effect.
        let victim = match number % 2 {
            0 => site.cluster.leader().await,
            _ => random.random_range(0..site.cluster.nodes.len()),
        };
        println!("{:>6.1} s, fault {number}: {fault:?}, node {victim}", begun.elapsed().as_secs_f64());
        suffer(site, fault, victim, &mut random).await.with_context(|| format!("fault {number}: {fault:?}"))?;
        site.cluster.wait_ready().await;
        report.count(HAPPENED);
    }
}

async fn suffer(site: &mut Site, fault: Fault, victim: usize, random: &mut StdRng) -> Result<()> {
    match fault {
        Fault::Kill => {
            site.cluster.nodes[victim].kill();
            some_time(random, SHORT).await;
            site.cluster.restart(victim).await?;
        }
        Fault::Restart => {
            site.cluster.nodes[victim].stop().await?;
            site.cluster.restart(victim).await?;
        }
        Fault::Pause | Fault::LongPause => {
            site.cluster.nodes[victim].process().signal(Signal::STOP);
            some_time(random, if fault == Fault::Pause { SHORT } else { LONG }).await;
            site.cluster.nodes[victim].process().signal(Signal::CONT);
        }
        Fault::PowerLoss => {
            let changes = random.random_range(0..CHANGES_MAX);
            lose_power(site, &[victim], changes, random).await?;
        }
        Fault::Blackout => {
            let all: Vec<_> = (0..site.cluster.nodes.len()).collect();
            let changes = random.random_range(0..CHANGES_MAX);
            lose_power(site, &all, changes, random).await?;
        }
        Fault::FullDisk => {
            site.disks[victim].set(Trouble::Full);
            some_time(random, SHORT).await;
            site.disks[victim].set(Trouble::None);
        }
        Fault::BrokenDisk => {
            site.disks[victim].set(Trouble::Broken);
            some_time(random, SHORT).await;
            lose_power(site, &[victim], 0, random).await?;
        }
        Fault::Partition | Fault::OneWay | Fault::Loss => lose_packets(site, fault, victim, random).await?,
        Fault::ClockJump => {
            site.clocks[victim].set(if random.random() { "+1h" } else { "-1h" });
            some_time(random, SHORT).await;
            site.clocks[victim].set("+0");
        }
        Fault::Wipe => renew(site, victim, None).await?,
        Fault::Remove => renew(site, victim, Some("remove")).await?,
        Fault::Replace => renew(site, victim, Some("replace")).await?,
    }
    Ok(())
}

async fn some_time(random: &mut StdRng, milliseconds: Range<u64>) {
    sleep(Duration::from_millis(random.random_range(milliseconds))).await;
}

/// Cuts the power of some nodes after `changes` further changes on the disk of one of them, and starts them again. If no node is
/// left, the store loses its power too.
async fn lose_power(site: &mut Site, victims: &[usize], mut changes: u64, random: &mut StdRng) -> Result<()> {
    let is_blackout = victims.len() == site.cluster.nodes.len();
    let disks: Vec<usize> = if is_blackout { (0..site.disks.len()).collect() } else { victims.to_vec() };
    loop {
        let first = &site.disks[*victims.choose(random).context("no victim")?];
        first.cut_power_after(changes);
        wait_for("the power to fail", LIMIT, || async { first.is_off().then_some(()) }).await;
        for node in victims {
            site.cluster.nodes[*node].kill();
        }
        for disk in &disks {
            site.disks[*disk].restart(random)?;
        }
        for node in victims {
            site.cluster.nodes[*node].start()?;
        }
        // Sometimes it fails again while the nodes recover.
        if random.random_ratio(3, 4) {
            return Ok(());
        }
        changes = random.random_range(0..CHANGES_MAX);
    }
}

/// Loses packets between a node and all others.
async fn lose_packets(site: &mut Site, fault: Fault, victim: usize, random: &mut StdRng) -> Result<()> {
    let network = site.network.as_ref().context("no network")?;
    let share = if fault == Fault::Loss { LOSS } else { 1.0 };
    let (mut from, mut to) = (true, true);
    if fault == Fault::OneWay {
        from = random.random();
        to = !from;
    }
    for other in (0..site.cluster.nodes.len()).filter(|other| *other != victim) {
        if from {
            network.lose(victim, other, share)?;
        }
        if to {
            network.lose(other, victim, share)?;
        }
    }
    if fault == Fault::Partition {
        let node = &site.cluster.nodes[victim];
        wait_for("the node to notice", NOTICED, || async { (!node.is_ready().await).then_some(()) }).await;
    }
    some_time(random, SHORT).await;
    network.heal()
}

/// Gives a node an empty disk, so that it returns as a new member. Before that, an operator can `remove` or `replace` it.
async fn renew(site: &mut Site, victim: usize, command: Option<&str>) -> Result<()> {
    let Status { node_id: id, role, .. } = site.cluster.nodes[victim].status().await?;
    // Only a voter can be replaced.
    let command = command.map(|command| if role == "learner" { "remove" } else { command });
    if command.is_some() {
        wait_gone(site, victim, &id, command).await;
    }
    site.cluster.nodes[victim].kill();
    match site.disks.get_mut(victim) {
        Some(disk) => disk.replace()?,
        None => site.cluster.wipe(victim)?,
    }
    join(site, victim).await?;
    // The next disk may only be lost after this node, or another, has taken the seat.
    wait_gone(site, victim, &id, None).await;
    Ok(())
}

/// Starts a node with an empty disk, and waits until it is ready. It replays the log, and then what the others have written
/// meanwhile. That takes longer as the run goes on, so the limit of time is for each step. It must be ready before the log has
/// doubled.
async fn join(site: &mut Site, victim: usize) -> Result<()> {
    const APPLIED: &str = "flotilla_raft_applied_index";
    const STEP: f64 = 1_000.0;
    let nodes = &mut site.cluster.nodes;
    let length = nodes[(victim + 1) % nodes.len()].metric(APPLIED).await;
    nodes[victim].start()?;
    let node = &nodes[victim];
    node.wait_metric(APPLIED, |_| true).await;
    let mut applied = 0.0;
    while !node.is_ready().await {
        ensure!(
            applied <= 2.0 * length + STEP,
            "node {victim} is not ready after {applied} entries; the log had {length}"
        );
        applied = wait_for("a step of the replay", LIMIT, || async {
            let now = node.metric(APPLIED).await;
            (now >= applied + STEP || node.is_ready().await).then_some(now)
        })
        .await;
    }
    site.cluster.wait_ready().await;
    Ok(())
}

/// Waits until there are three voters, and the member `id` is gone. Until then, repeats the `command` on another node.
async fn wait_gone(site: &Site, victim: usize, id: &serde_json::Value, command: Option<&str>) {
    let asked = &site.cluster.nodes[(victim + 1) % site.cluster.nodes.len()];
    wait_for("a change of the members", LIMIT, || async {
        if let Some(command) = command {
            // After a lost answer, the repeated command is refused. Only the members tell if it took effect.
            asked.operate(&["node", command, &id.to_string()], LIMIT).await.ok()?;
        }
        let members = asked.status().await.ok()?.members;
        let voters = members.iter().filter(|member| member["voter"] == true).count();
        (voters == 3 && members.iter().all(|member| member["id"] != *id)).then_some(())
    })
    .await;
}
