//! Checks the promises. It knows what clients were told, and nothing about how the cluster detects or repairs damage.

use super::{
    client::Pulled,
    history::{Accident, Image, Share, Store},
    operator::{self, Operator},
    site::{Expectation, LogPosition, Site},
};
use anyhow::{anyhow, ensure};
use flotilla_proto::admin::Problem;
use flotilla_tests::{cluster::Node, wait::in_time};
use std::time::{Duration, Instant};
use tokio::time::{Interval, MissedTickBehavior};

/// Time for which `status` may still say `healthy` after an accident.
const DETECTION: Duration = Duration::from_secs(60);
/// Time within which `docs/outages.md` promises pulls from the last node and the last store.
const PULLS_RESUME: Duration = Duration::from_secs(30);
/// Limit of a recovery, from its start or the operator's last decision. After a restore, the copy to the second store alone may wait for two minutes.
const RECOVERY: Duration = Duration::from_secs(180);
/// Each poll starts several programs, so it is slower than that of `wait_for`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Promise {
    HealthyIsTrue,
    AdviceLeadsToHealthy,
    SurvivingCopyIsServed,
    PullsContinue,
    RevocationIsFinal,
}

#[derive(Debug)]
pub(super) struct Violation {
    pub(super) promise: Promise,
    pub(super) evidence: String,
}

impl Violation {
    pub(super) fn with(self, more: &str) -> Self {
        Self { evidence: format!("{}\n{more}", self.evidence), ..self }
    }
}

impl Promise {
    fn violated(self, evidence: anyhow::Error) -> Violation {
        Violation { promise: self, evidence: format!("{evidence:#}") }
    }
}

/// Lets the operator work until the cluster is `healthy`, and that is true.
pub(super) async fn check_recovery(site: &mut Site) -> Result<(), Violation> {
    let mut operator = Operator::default();
    let result = async {
        if site.lost_store.is_some() || !site.lost_machines.is_empty() {
            check_pushes_resume(site, &mut operator).await?;
            operator.replace_what_was_lost(site).await;
        }

        let mut report = String::new();
        if site.accidents.iter().any(|accident| accident.needs_verify()) {
            report = tend_until(site, &mut operator, async |site| {
                ensure_healthy(site).await?;
                operator::verify(site).await
            })
            .await?;
        }
        let result = check_health_is_true(site, &mut operator).await;
        result.map_err(|violation| violation.with(&report))
    }
    .await;
    result.map_err(|violation| violation.with(&format!("the operator's decisions: {:?}", operator.decisions)))
}

/// The advice must lead back to pushes while the lost machines and the lost store are still gone.
async fn check_pushes_resume(site: &mut Site, operator: &mut Operator) -> Result<(), Violation> {
    tend_until(site, operator, async |site| {
        let problems = site.status().await?.problems;
        ensure!(site.takes_pushes().await, "pushes fail\n{}", describe(&problems));
        Ok(())
    })
    .await
}

/// Starts the nodes and lets the operator act, again and again, until `goal` succeeds.
async fn tend_until<T>(
    site: &mut Site,
    operator: &mut Operator,
    goal: impl AsyncFn(&mut Site) -> anyhow::Result<T>,
) -> Result<T, Violation> {
    /// An operator who needs more decisions is going in circles.
    const DECISIONS_MAX: usize = 12;

    let mut deadline = Instant::now() + RECOVERY;
    let mut polls = polls();
    loop {
        polls.tick().await;
        site.start_stopped_nodes();
        let obstacle = match goal(site).await {
            Ok(reached) => return Ok(reached),
            Err(obstacle) => obstacle,
        };

        let decisions = operator.decisions.len();
        let outcome = operator.follow_advice(site).await;
        if (decisions + 1..=DECISIONS_MAX).contains(&operator.decisions.len()) {
            deadline = Instant::now() + RECOVERY;
        }
        if Instant::now() > deadline {
            let refusal = outcome.err().map(|error| format!("the last remedy failed: {error:#}")).unwrap_or_default();
            return Err(Promise::AdviceLeadsToHealthy.violated(anyhow!("{obstacle:#}\n{refusal}")));
        }
    }
}

/// `healthy` may be wrong until detection has settled. If a problem appears meanwhile, the operator takes over again.
async fn check_health_is_true(site: &mut Site, operator: &mut Operator) -> Result<(), Violation> {
    /// A cluster whose problems keep returning is not healthy either.
    const RELAPSES_MAX: usize = 10;

    for _ in 0..RELAPSES_MAX {
        // The drills only count if they restore this position.
        let position = tend_until(site, operator, async |site| {
            ensure_healthy(site).await?;
            site.mark_log().await
        })
        .await?;

        let start = Instant::now();
        let mut polls = polls();
        while ensure_healthy(site).await.is_ok() {
            let has_settled = start.elapsed() > DETECTION;
            match check_health(site, &position).await {
                Ok(()) => return Ok(()),
                Err(violation) if has_settled || violation.promise == Promise::RevocationIsFinal => {
                    return Err(violation);
                }
                Err(_) => _ = polls.tick().await,
            }
        }
    }
    Err(Promise::AdviceLeadsToHealthy.violated(anyhow!("the problems keep returning")))
}

/// After a disaster, one node and one whole store must serve pulls, also after that node has restarted.
pub(super) async fn check_pulls_survive_disaster(site: &mut Site) -> Result<(), Violation> {
    let is_disaster = site.accidents.iter().any(|accident| accident.is_disaster());
    let has_node = !site.accidents.contains(&Accident::LoseMachines(Share::All));
    let has_whole_store = site.stores().iter().any(|store| site.loss_of(*store).is_none());
    if !(is_disaster && has_node && has_whole_store) {
        return Ok(());
    }

    check_pulls_resume(site).await?;
    let survivor = site.cluster.nodes.iter_mut().position(Node::is_running).unwrap();
    site.cluster.nodes[survivor].kill();
    site.start_stopped_nodes();
    check_pulls_resume(site).await
}

pub(super) async fn check_pulls_resume(site: &mut Site) -> Result<(), Violation> {
    let start = Instant::now();
    let mut polls = polls();
    loop {
        polls.tick().await;
        let result = pull_backed_up_images(site).await;
        let is_late = start.elapsed() > in_time(PULLS_RESUME);
        match result {
            Err(violation)
                if [Promise::SurvivingCopyIsServed, Promise::RevocationIsFinal].contains(&violation.promise) =>
            {
                return Err(violation);
            }
            Err(violation) if is_late => return Err(Violation { promise: Promise::PullsContinue, ..violation }),
            Err(_) => {}
            Ok(()) if is_late => return Err(Promise::PullsContinue.violated(anyhow!("it took {:?}", start.elapsed()))),
            Ok(()) => return Ok(()),
        }
    }
}

async fn pull_backed_up_images(site: &mut Site) -> Result<(), Violation> {
    if !site.node().is_ready().await {
        return Err(Promise::PullsContinue.violated(anyhow!("a load balancer leaves the node out")));
    }

    let address = site.node().http.clone();
    for (image, _) in site.images.iter().filter(|(_, expectation)| **expectation == Expectation::BackedUp) {
        check_pull(site, &address, *image).await?;
    }
    check_revocations(site, &address).await
}

async fn check_revocations(site: &Site, address: &str) -> Result<(), Violation> {
    site.ensure_revocations_hold(address).await.map_err(|error| Promise::RevocationIsFinal.violated(error))
}

/// No drill can pass on a store that is down, so `status` must stop saying `healthy`.
pub(super) async fn check_outage_is_reported(site: &mut Site) -> Result<(), Violation> {
    let start = Instant::now();
    let mut polls = polls();
    loop {
        polls.tick().await;
        let has_settled = start.elapsed() > DETECTION;
        if !site.status().await.is_ok_and(|status| status.problems.is_empty()) {
            return Ok(());
        }
        if has_settled {
            return Err(Promise::HealthyIsTrue.violated(anyhow!("a store is down")));
        }
    }
}

/// The bytes of an upload are a surviving copy. Earlier damage is no reason to lose them, with or without `verify`.
pub(super) async fn check_upload_is_served(site: &mut Site, image: Image) -> Result<(), Violation> {
    let start = Instant::now();
    let mut polls = polls();
    loop {
        polls.tick().await;
        let has_settled = start.elapsed() > DETECTION;
        let address = site.node().http.clone();
        match check_pull(site, &address, image).await {
            Err(violation) if has_settled => {
                let evidence = format!("all bytes were just uploaded: {}", violation.evidence);
                return Err(Violation { promise: Promise::SurvivingCopyIsServed, evidence });
            }
            Err(_) => {}
            Ok(()) => return Ok(()),
        }
    }
}

async fn ensure_healthy(site: &mut Site) -> anyhow::Result<()> {
    let problems = site.status().await?.problems;
    ensure!(problems.is_empty(), describe(&problems));
    Ok(())
}

fn describe(problems: &[Problem]) -> String {
    Vec::from_iter(problems.iter().map(|problem| format!("{:?} {}", problem.remedies, problem.text))).join("\n")
}

/// The drills come first: they change nothing, while a pull can show the cluster damage that it should have found by itself.
async fn check_health(site: &Site, position: &LogPosition) -> Result<(), Violation> {
    site.ensure_backups_reach(position).map_err(|error| Promise::HealthyIsTrue.violated(error))?;

    for store in site.stores() {
        let arguments: &[&str] = match store {
            Store::First => &["--drill", "--no-record", "--hash"],
            Store::Second => &["--drill", "--no-record", "--hash", "--second"],
        };
        let (code, output) = site.cluster.nodes[0].command("restore", arguments).await;
        if code != 0 {
            return Err(Promise::HealthyIsTrue.violated(anyhow!("the drill of {store:?} exited with {code}: {output}")));
        }
    }

    for node in &site.cluster.nodes {
        check_revocations(site, &node.http).await?;
        for image in site.images.keys() {
            check_pull(site, &node.http, *image).await?;
        }
    }
    Ok(())
}

async fn check_pull(site: &Site, address: &str, image: Image) -> Result<(), Violation> {
    match site.pull(address, image).await {
        Ok(Pulled::Intact) => Ok(()),
        Ok(Pulled::UnknownTag) if site.images[&image] == Expectation::Optional => Ok(()),
        Ok(Pulled::UnknownTag) => Err(Promise::SurvivingCopyIsServed.violated(anyhow!("{image:?} has lost its tag"))),
        Err(error) => Err(Promise::HealthyIsTrue.violated(error)),
    }
}

fn polls() -> Interval {
    let mut interval = tokio::time::interval(POLL_INTERVAL);
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}
