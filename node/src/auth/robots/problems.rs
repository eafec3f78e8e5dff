//! Secrets that need an operator: those in use that end soon, and those that a leaver has received.

use super::{DAY_MS, Robots, has_ended};
use crate::{
    clock,
    metadata::{self, View},
};
use flotilla_client::words::duration;
use flotilla_proto::{
    metadata::HOUR_MS,
    wire::metadata::{self as wire, Standing},
};
use std::time::Duration;
use tokio::time::Instant;

/// A secret ends soon in the last quarter of its life, but not earlier than this.
const WARNING_MS_MAX: u64 = 14 * DAY_MS;
/// A robot is in use for this number of days after a request.
const IN_USE_DAYS: u64 = 7;
/// The same two for a former secret.
const FORMER_WARNING_MS: u64 = 6 * HOUR_MS;
const FORMER_IN_USE: Duration = Duration::from_secs(3_600);
/// Time after a rotation in which tokens and running jobs still have the former secret.
const HANDOVER_MS: u64 = 15 * 60_000;

/// The name of the person who has received a secret, if they are blocked or their source refuses them.
pub(super) fn leaver(view: &View, secret: &wire::RobotSecret) -> Result<Option<String>, metadata::Error> {
    let Some(receiver) = &secret.receiver else { return Ok(None) };
    let Some(account) = view.account(&receiver.account_key)? else { return Ok(None) };
    let has_left = account.record.block.is_some()
        || matches!(account.record.standing(), Standing::Absent | Standing::Refused | Standing::Released)
            && account.id().is_some();
    Ok(has_left.then(|| account.name().to_owned()))
}

fn ending(name: &str, record: &wire::Robot, mono: u64) -> Option<String> {
    let left = record.secret.as_ref()?.until_mono?.saturating_sub(mono);
    let is_in_use = record.used_day + IN_USE_DAYS >= clock::wall_ms() / DAY_MS;
    if !is_in_use || left > WARNING_MS_MAX.min(record.life_ms / 4) {
        return None;
    }
    Some(match left {
        0 => format!("the robot {name} was in use, and its secret has expired"),
        left => format!("the robot {name} is in use, and its secret expires in {}", duration(left)),
    })
}

impl Robots {
    /// The problems that the records show.
    pub(crate) async fn problems(&self) -> Result<Vec<String>, metadata::Error> {
        let find = |view: &View| {
            let mono = view.mono()?;
            let mut problems = Vec::new();
            for (name, record) in view.robots()? {
                problems.extend(ending(&name, &record, mono));
                if let Some(secret) = &record.secret
                    && !has_ended(secret, mono)
                    && let Some(leaver) = leaver(view, secret)?
                {
                    problems.push(format!(
                        "{leaver} has lost their access, but has received the secret of the robot {name}"
                    ));
                }
            }
            Ok(problems)
        };
        self.records.scan(find).await
    }

    /// Remembers the use of a secret that a rotation has replaced, if it ends soon.
    pub(super) fn note_former_use(&self, name: &str, record: &wire::Robot, used: &wire::RobotSecret, mono: u64) {
        let Some(present) = record.secret.as_ref().filter(|present| present.hash != used.hash) else { return };
        let is_settled =
            present.until_mono.is_none_or(|until| until.saturating_sub(record.life_ms) + HANDOVER_MS <= mono);
        if is_settled && !has_ended(used, mono) && has_ended(used, mono + FORMER_WARNING_MS) {
            self.former_uses.lock().insert(name.to_owned(), Instant::now());
        }
    }

    /// The problems that only this node has seen.
    pub(crate) fn former_secrets_in_use(&self) -> Vec<String> {
        let mut uses = self.former_uses.lock();
        uses.retain(|_, last| last.elapsed() < FORMER_IN_USE);
        uses.keys().map(|name| format!("a client still uses the former secret of the robot {name}, which ends with the overlap: give it the new one")).collect()
    }
}
