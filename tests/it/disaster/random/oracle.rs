//! Checks the three promises. It knows what clients were told, and nothing about how the cluster detects or repairs damage.

use super::{
    client::Pulled,
    history::{Image, Store},
    operator,
    site::{Expectation, LogPosition, Site},
};
use anyhow::anyhow;
use std::time::{Duration, Instant};
use tokio::time::{Interval, MissedTickBehavior};

/// Time for which `status` may still say `healthy` after an accident.
const DETECTION: Duration = Duration::from_secs(60);
/// Limit of a recovery. After a restore, the copy to the second store alone may wait for two minutes.
const RECOVERY: Duration = Duration::from_secs(180);
/// Each poll starts several programs, so it is slower than that of `wait_for`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Promise {
    HealthyIsTrue,
    AdviceLeadsToHealthy,
    SurvivingCopyIsServed,
}

pub(super) struct Violation {
    pub(super) promise: Promise,
    pub(super) evidence: String,
}

impl Promise {
    fn violated(self, evidence: anyhow::Error) -> Violation {
        Violation { promise: self, evidence: format!("{evidence:#}") }
    }
}

/// A period in which each poll has found the cluster `healthy`.
struct HealthyPeriod {
    start: Instant,
    /// The drills only count if they restore this position.
    position: LogPosition,
}

/// Lets the operator work until the cluster is `healthy`, and that is true.
pub(super) async fn check_recovery(site: &mut Site) -> Result<(), Violation> {
    let mut needs_verify = site.accidents.iter().any(|accident| accident.needs_verify());
    let mut verify_output = String::new();
    let mut deadline = Instant::now() + RECOVERY;
    let mut healthy: Option<HealthyPeriod> = None;

    let mut polls = polls();
    loop {
        polls.tick().await;
        site.start_stopped_nodes();

        let position = match tend(site).await {
            Ok(()) if needs_verify => {
                verify_output = operator::verify(site).await;
                needs_verify = false;
                deadline = Instant::now() + RECOVERY;
                continue;
            }
            Ok(()) => match &healthy {
                Some(period) => Ok(period.position.clone()),
                None => site.mark_log().await,
            },
            Err(problems) => Err(problems),
        };

        let position = match position {
            Ok(position) => position,
            Err(problems) if Instant::now() > deadline => {
                return Err(Promise::AdviceLeadsToHealthy.violated(anyhow!("{problems:#}\n{verify_output}")));
            }
            Err(_) => {
                healthy = None;
                continue;
            }
        };

        let period = healthy.get_or_insert(HealthyPeriod { start: Instant::now(), position });
        let has_settled = period.start.elapsed() > DETECTION;
        match check_health(site, &period.position).await {
            Ok(()) => return Ok(()),
            Err(violation) if has_settled => {
                return Err(Violation { evidence: format!("{}\n{verify_output}", violation.evidence), ..violation });
            }
            Err(_) => {}
        }
    }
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

/// Succeeds if `status` says `healthy`. Otherwise the operator acts once, and the error has the problems.
async fn tend(site: &mut Site) -> anyhow::Result<()> {
    let problems = site.status().await?.problems;
    if problems.is_empty() {
        return Ok(());
    }

    let outcome = operator::follow_advice(site, &problems).await;
    let texts = Vec::from_iter(problems.iter().map(|problem| format!("[{}] {}", problem.source, problem.text)));
    Err(match outcome {
        Ok(()) => anyhow!(texts.join("\n")),
        Err(error) => anyhow!("{}\nthe remedy failed: {error:#}", texts.join("\n")),
    })
}

/// The drills come first: they change nothing, while a pull can show the cluster damage that it should have found by itself.
async fn check_health(site: &Site, position: &LogPosition) -> Result<(), Violation> {
    site.ensure_backups_reach(position).map_err(|error| Promise::HealthyIsTrue.violated(error))?;

    for store in site.stores() {
        let arguments: &[&str] = match store {
            Store::First => &["--drill", "--hash"],
            Store::Second => &["--drill", "--hash", "--second"],
        };
        let (code, output) = site.cluster.nodes[0].command("restore", arguments).await;
        if code != 0 {
            return Err(Promise::HealthyIsTrue.violated(anyhow!("the drill of {store:?} exited with {code}: {output}")));
        }
    }

    for node in &site.cluster.nodes {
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
