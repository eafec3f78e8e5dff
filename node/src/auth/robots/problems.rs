//! Secrets that need an operator: those in use that end soon, or that have lost their rights. `left_behind` has those of leavers.

use super::{Allowed, DAY_MS, Manager, Robots, has_ended, receiver, time_left};
use crate::auth::{
    Access,
    lookup::leaver_name,
    pattern::covers,
    records::Error,
    rules::{Identity, Rules},
};
use flotilla_client::words::duration;
use flotilla_metadata::{self as metadata, View, clock};
use flotilla_proto::{admin::namespaces::namespace_of, metadata::HOUR_MS, wire::metadata as wire};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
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

/// The name of the person who has received a secret, if they are blocked or their source refuses them. `users` are those of the
/// password file.
pub(super) fn leaver(
    view: &View,
    users: &BTreeSet<String>,
    robot: &wire::Robot,
    secret: &wire::RobotSecret,
) -> Result<Option<String>, metadata::Error> {
    leaver_name(view, users, &receiver(robot, secret).account_key)
}

fn is_in_use(record: &wire::Robot) -> bool {
    record.used_day + IN_USE_DAYS >= clock::wall_ms() / DAY_MS
}

/// True if the robot has a team, and the rules give it nothing of the robot's list.
fn has_lost_all_rights(rules: &Rules, record: &wire::Robot) -> bool {
    let Some(team) = &record.team else { return false };
    let is_kept = |entry: &Allowed| {
        let mut given =
            entry.rights.iter().flat_map(|right| rules.given(Identity::of_team(team), *right, &entry.pattern));
        given.any(|(own, _)| covers(&own, &entry.pattern) || covers(&entry.pattern, &own))
    };
    !Allowed::of(record).iter().filter(|entry| team.repositories.contains(&entry.pattern)).any(is_kept)
}

/// The reason why a robot cannot do what its list says. `users` are those of the password file.
pub(super) fn lost_permissions(
    view: &View,
    rules: &Rules,
    users: &BTreeSet<String>,
    record: &wire::Robot,
) -> Result<Option<String>, metadata::Error> {
    if has_lost_all_rights(rules, record) {
        let reason =
            "its team has lost these permissions: restore them, or have a member of the new team rotate the secret";
        return Ok(Some(reason.to_owned()));
    }

    let mono = view.mono()?;
    let Some(secret) = record.secret.as_ref().filter(|secret| !has_ended(secret, mono)) else { return Ok(None) };
    let explain = |name: String| format!("it can only pull, because {name} has lost their access: rotate the secret");
    Ok(leaver(view, users, record, secret)?.map(explain))
}

/// True if the secret was ended by a restore, or because its receiver has left. An operator has to see that effect.
fn is_revoked(record: &wire::Robot) -> bool {
    record.secret.as_ref().is_some_and(|secret| secret.until_mono == Some(0))
}

fn ending(name: &str, record: &wire::Robot, mono: u64) -> Option<String> {
    let left = time_left(record.secret.as_ref()?, mono)?;
    if !is_in_use(record) || left > WARNING_MS_MAX.min(record.life_ms / 4) {
        return None;
    }
    Some(match left {
        0 if is_revoked(record) => format!("the robot {name} was in use, and its secret was revoked"),
        0 => format!("the robot {name} was in use, and its secret has expired"),
        left => format!("the robot {name} is in use, and its secret expires in {}", duration(left)),
    })
}

/// Problems by their namespaces.
#[derive(Default)]
pub(in crate::auth) struct Findings(BTreeMap<String, Vec<String>>);

impl Findings {
    pub(in crate::auth) fn add(&mut self, namespace: &str, text: String) {
        let texts = self.0.entry(namespace.to_owned()).or_default();
        if texts.last() != Some(&text) {
            texts.push(text);
        }
    }

    /// The first problem of each namespace, then the second, and so on. So one team cannot fill a list that is cut off.
    pub(in crate::auth) fn interleaved(self) -> impl Iterator<Item = String> {
        let mut ranked: Vec<(usize, String)> =
            self.0.into_values().flat_map(|texts| texts.into_iter().enumerate()).collect();
        ranked.sort_by_key(|(rank, _)| *rank);
        ranked.into_iter().map(|(_, text)| text)
    }
}

impl Robots {
    /// The problems that the records show.
    pub(crate) async fn problems(&self, access: &Access) -> Result<Vec<String>, metadata::Error> {
        let policy = access.policy();
        let find = move |view: &View| {
            let mono = view.mono()?;
            let mut findings = Findings::default();
            for (name, record) in view.robots()? {
                let namespace = namespace_of(&name).unwrap_or_default();
                let is_for_team = !namespace.is_empty() && !is_revoked(&record);
                if let Some(text) = ending(&name, &record, mono).filter(|_| !is_for_team) {
                    findings.add(namespace, text);
                }
                if is_in_use(&record) && has_lost_all_rights(policy.rules(), &record) {
                    findings.add(
                        namespace,
                        format!(
                            "the robot {name} is in use, but the policy no longer grants its permissions to its team"
                        ),
                    );
                }
            }
            Ok(findings.interleaved().collect())
        };
        self.records.scan(find).await
    }

    /// A warning for each robot of the manager that is in use, and whose secret ends soon or has ended.
    pub(crate) async fn expiring(&self, manager: &Manager) -> Result<Vec<String>, Error> {
        let view = self.records.view().await?;
        let mono = view.mono()?;
        let robots = view.robots()?.into_iter().filter(|(name, record)| manager.sees(name, record));
        Ok(robots.filter_map(|(name, record)| ending(&name, &record, mono)).collect())
    }

    /// Adds an event to the namespace of each such robot, once for each secret. Returns the number of events.
    pub(crate) async fn warn_teams(&self) -> Result<u64, Error> {
        let find = |view: &View| {
            let mono = view.mono()?;
            let mut warnings = Vec::new();
            for (robot, record) in view.robots()?.into_iter().filter(|(name, _)| namespace_of(name).is_some()) {
                let Some((text, secret)) = ending(&robot, &record, mono).zip(record.secret) else { continue };
                if !view.has_expiry_warning(&robot, &secret.hash)? {
                    let detail = format!("warns that {text}: rotate it");
                    warnings.push(wire::WarnOfExpiry { robot, secret_hash: secret.hash, detail });
                }
            }
            Ok(warnings)
        };

        let mut count = 0;
        for warning in self.records.scan(find).await? {
            count += self.records.change(warning).await?;
        }
        Ok(count)
    }

    /// Remembers the use of a secret that a rotation has replaced, if it ends soon.
    pub(super) fn record_former_use(&self, name: &str, record: &wire::Robot, used: &wire::RobotSecret, mono: u64) {
        let Some(present) = record.secret.as_ref().filter(|present| present.hash != used.hash) else { return };
        let is_settled =
            present.until_mono.is_none_or(|until| until.saturating_sub(record.life_ms) + HANDOVER_MS <= mono);
        if is_settled && time_left(used, mono).is_some_and(|left| (1..=FORMER_WARNING_MS).contains(&left)) {
            self.former_uses.lock().insert(name.to_owned(), Instant::now());
        }
    }

    /// The problems that only this node has seen.
    pub(crate) fn former_secrets_in_use(&self) -> Vec<String> {
        let mut uses = self.former_uses.lock();
        uses.retain(|_, last| last.elapsed() < FORMER_IN_USE);
        uses.keys().map(|name| format!("a client still uses the previous secret of the robot {name}, which expires after the overlap period: switch the client to the new secret")).collect()
    }
}
