//! The problems of the cluster, each in one sentence, with the next step for the operator.

use crate::{
    clock,
    raft::{CLOCK_TOLERANCE_MS, RaftStore, SLOW},
};
use flotilla_proto::admin::{Member, Status};
use std::{collections::BTreeSet, time::Duration};

/// Seconds until the expiry of a certificate below which it is a problem.
const CERTIFICATE_SECONDS_MIN: u64 = 30 * 24 * 3_600;

/// All problems, the most important first. `obstacle` is the reason why the node cannot read or write, if there is one; `dead_after`
/// is `cluster.deadafter`, and `disk_free` is `health.diskfree`.
pub(super) fn problems(
    status: &Status,
    obstacle: Option<String>,
    dead_after: Option<Duration>,
    disk_free: u64,
) -> Vec<String> {
    // The other problems are its consequences, or their advice needs a majority.
    if let Some(obstacle) = obstacle {
        return vec![obstacle];
    }
    let now = clock::wall_ms() / 1_000;
    let expired = certificate(status, now);
    let expiring = certificate(status, now + CERTIFICATE_SECONDS_MIN).filter(|_| expired.is_none());
    let (first, rest) = (
        [expired, silent_voter(status, dead_after)],
        [
            wrong_clock(status),
            silent_learner(status),
            missing_voter(status),
            full_disk(status, disk_free),
            versions(status),
            expiring,
            upgrade(status),
        ],
    );
    first.into_iter().flatten().chain(reported(status)).chain(rest.into_iter().flatten()).collect()
}

/// Findings that keep no client from being served. `wall_ms` is the latest time in the metadata.
pub(super) fn notes(status: &Status, wall_ms: u64) -> Vec<String> {
    let slow = |ms: Option<u64>| ms.filter(|ms| Duration::from_millis(*ms) >= SLOW);
    let mut notes = Vec::new();
    for Member { id, sync_ms, round_trip_ms, .. } in &status.members {
        notes.extend(slow(*sync_ms).map(|ms| format!("the disk of node {id} is slow: it takes {ms} ms to sync")));
        notes.extend(slow(*round_trip_ms).map(|ms| format!("the network is slow: node {id} takes {ms} ms to answer")));
    }
    if wrong_clock(status).is_none() && wall_ms > clock::wall_ms().saturating_add(CLOCK_TOLERANCE_MS) {
        let time = clock::rfc3339(wall_ms);
        notes.push(format!("a clock was ahead, or all are behind: until {time}, pushes are shown with this time"));
    }
    notes
}

/// Problems that the members report about themselves. Those of this node come first, and each is named once.
fn reported(status: &Status) -> Vec<String> {
    let mut members: Vec<&Member> = status.members.iter().collect();
    members.sort_by_key(|member| Some(member.id) != status.node_id);
    let mut seen = BTreeSet::new();
    let text = |member: &Member| {
        let problem = member.problem.clone().filter(|problem| seen.insert(problem.clone()))?;
        let is_own = Some(member.id) == status.node_id;
        Some(if is_own { problem } else { format!("node {} ({}): {problem}", member.id, member.address) })
    };
    members.into_iter().filter_map(text).collect()
}

fn wrong_clock(status: &Status) -> Option<String> {
    let clocks = status.members.iter().filter_map(|member| Some((member.clock_ahead_ms?, member)));
    let (ahead, Member { id, address, .. }) = clocks.max_by_key(|(ahead, _)| ahead.unsigned_abs())?;
    let (by, side) = (time((ahead.unsigned_abs() + 500) / 1_000), if ahead > 0 { "ahead of" } else { "behind" });
    (ahead.unsigned_abs() > CLOCK_TOLERANCE_MS)
        .then(|| format!("the clock of node {id} ({address}) is {by} {side} the others: correct it"))
}

/// True if the member has not answered recently.
fn is_silent(member: &Member) -> bool {
    member.silent_ms.is_none_or(|silent| Duration::from_millis(silent) >= RaftStore::SILENT)
}

/// A learner that answers.
fn spare(status: &Status) -> Option<&Member> {
    status.members.iter().find(|member| !member.voter && !is_silent(member))
}

/// Silent voter or learner that has not answered for the longest time, and a sentence about it.
fn silent(status: &Status, voter: bool) -> Option<(&Member, String)> {
    let silent = status.members.iter().filter(|member| member.voter == voter && is_silent(member));
    let member = silent.max_by_key(|member| member.silent_ms.unwrap_or(u64::MAX))?;
    let since = member.silent_ms.map_or("yet".to_owned(), |silent| format!("for {}", time(silent / 1_000)));
    Some((member, format!("node {} ({}) has not answered {since}: start it", member.id, member.address)))
}

fn silent_voter(status: &Status, dead_after: Option<Duration>) -> Option<String> {
    let (member, text) = silent(status, true)?;
    Some(match (spare(status), dead_after) {
        (None, _) if status.voters_wanted > 3 => format!(
            "{text}; no other node can take its seat: add one, or lower the number (flotillactl cluster voters {}, or cluster.voters)",
            status.voters_wanted - 2
        ),
        (None, _) => format!("{text}; no other node can take its seat: add one"),
        (Some(_), Some(after)) => format!("{text}; another node takes its seat after {}", time(after.as_secs())),
        (Some(_), None) => format!("{text}, or replace it with flotillactl node replace {}", member.id),
    })
}

fn silent_learner(status: &Status) -> Option<String> {
    let (member, text) = silent(status, false)?;
    Some(format!("{text}, or remove it with flotillactl node remove {}", member.id))
}

fn missing_voter(status: &Status) -> Option<String> {
    let (voters, wanted) = (status.members.iter().filter(|member| member.voter).count(), status.voters_wanted);
    let next = || match spare(status) {
        Some(learner) => format!("node {} becomes one when it has caught up", learner.id),
        None => "start another node".to_owned(),
    };
    (voters < wanted as usize).then(|| format!("{voters} of {wanted} voters: {}", next()))
}

fn full_disk(status: &Status, percent_min: u64) -> Option<String> {
    let free = |member: &Member| Some((member.disk_free? / (member.disk_size? / 100).max(1), member.id));
    let (percent, id) = status.members.iter().filter_map(free).min()?;
    (percent < percent_min).then(|| format!("node {id} has {percent} % of its disk free"))
}

/// Certificate for the cluster port that expires first, if it expires before `end`, in Unix seconds.
fn certificate(status: &Status, end: u64) -> Option<String> {
    let expiries = status.members.iter().filter_map(|member| Some((member.certificate_expiry?, member)));
    let (expiry, Member { id, address, .. }) = expiries.min_by_key(|(expiry, _)| *expiry)?;
    let expires = match expiry.checked_sub(clock::wall_ms() / 1_000) {
        Some(left) => format!("expires in {}", time(left)),
        None => "has expired, and other nodes refuse it".to_owned(),
    };
    (expiry < end).then(|| format!("the certificate of node {id} ({address}) {expires}: renew it"))
}

fn versions(status: &Status) -> Option<String> {
    let versions: BTreeSet<&str> = status.members.iter().filter_map(|member| member.version.as_deref()).collect();
    let versions: Vec<&str> = versions.into_iter().collect();
    (versions.len() > 1).then(|| format!("nodes run versions {}: complete the upgrade", versions.join(" and ")))
}

/// A newer feature level that all members support.
fn upgrade(status: &Status) -> Option<String> {
    let supported = status.members.iter().map(|member| member.feature_level).min().flatten()?;
    let is_newer = 0 < status.feature_level && status.feature_level < supported;
    let next = "to use it, run flotillactl cluster upgrade; after that, older versions cannot start";
    is_newer.then(|| format!("all nodes support feature level {supported}: {next}"))
}

/// Formats seconds in the largest unit that is exact, or off by less than a tenth.
fn time(seconds: u64) -> String {
    let units = [(86_400, "d"), (3_600, "h"), (60, "m")];
    let fits = |unit: u64| seconds >= 10 * unit || (seconds >= unit && seconds.is_multiple_of(unit));
    let (unit, name) = units.into_iter().find(|(unit, _)| fits(*unit)).unwrap_or((1, "s"));
    format!("{}{name}", seconds / unit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    /// Status of a healthy cluster of three voters. Its JSON comes from a node that does not know the newer fields.
    fn healthy() -> Status {
        let member =
            |id: u64| json!({"id": id, "name": "n", "address": format!("n{id}:1"), "disk_id": "", "voter": true});
        let status = json!({
            "node_id": 1, "name": "n", "cluster_id": "c", "disk_id": "", "version": "0.1.0", "role": "leader", "leader": 1,
            "term": 1, "last_log": 9, "committed": 9, "applied_index": 9, "purged": 0, "readiness": "ready",
            "members": [member(1), member(2), member(3)], "repositories": 0, "blobs": 0, "blob_bytes": 0, "sessions": 0,
        });
        let mut status: Status = serde_json::from_value(status).unwrap();
        assert_eq!((status.problem.take(), status.voters_wanted, status.feature_level), (None, 0, 0));
        status.voters_wanted = 3;
        for member in &mut status.members {
            member.silent_ms = Some(500);
            member.version = Some("0.1.0".to_owned());
            (member.disk_free, member.disk_size) = (Some(500), Some(1_000));
        }
        status
    }

    fn problem(status: &Status, obstacle: Option<String>, dead_after: Option<Duration>) -> Option<String> {
        problems(status, obstacle, dead_after, 15).into_iter().next()
    }

    /// Problem of the healthy cluster after `change`.
    fn after(change: impl FnOnce(&mut Status)) -> String {
        let mut status = healthy();
        change(&mut status);
        problem(&status, None, Some(Duration::from_secs(600))).unwrap_or_default()
    }

    /// Adds node 4, a learner.
    fn add(status: &mut Status) {
        status.members.push(Member { id: 4, address: "n4:1".to_owned(), voter: false, ..status.members[0].clone() });
    }

    #[test]
    fn each_problem_has_a_sentence_with_the_next_step() {
        assert_eq!(after(|_| {}), "");
        let minutes = |minutes: u64| Some(minutes * 60_000);
        assert_eq!(
            after(|status| status.members[1].silent_ms = minutes(3)),
            "node 2 (n2:1) has not answered for 3m: start it; no other node can take its seat: add one"
        );
        let with_spare = |status: &mut Status| {
            add(status);
            status.members[1].silent_ms = None;
        };
        assert_eq!(
            after(with_spare),
            "node 2 (n2:1) has not answered yet: start it; another node takes its seat after 10m"
        );
        let mut status = healthy();
        with_spare(&mut status);
        assert_eq!(
            problem(&status, None, None).unwrap(),
            "node 2 (n2:1) has not answered yet: start it, or replace it with flotillactl node replace 2"
        );
        assert_eq!(problem(&status, Some("no majority".to_owned()), None).unwrap(), "no majority");
        let silent_learner = |status: &mut Status| {
            add(status);
            status.members[3].silent_ms = minutes(2 * 24 * 60);
        };
        assert_eq!(
            after(silent_learner),
            "node 4 (n4:1) has not answered for 2d: start it, or remove it with flotillactl node remove 4"
        );
        assert_eq!(after(|status| status.voters_wanted = 5), "3 of 5 voters: start another node");
        let joining = |status: &mut Status| {
            add(status);
            status.voters_wanted = 5;
        };
        assert_eq!(after(joining), "3 of 5 voters: node 4 becomes one when it has caught up");
        assert_eq!(after(|status| status.members[1].disk_free = Some(120)), "node 2 has 12 % of its disk free");
        assert_eq!([51, 50].map(|percent| full_disk(&healthy(), percent).is_some()), [true, false]);
        assert_eq!(
            after(|status| status.members[1].version = Some("0.2.0".to_owned())),
            "nodes run versions 0.1.0 and 0.2.0: complete the upgrade"
        );
        assert_eq!(
            after(|status| status.members[2].problem = Some("not ready".to_owned())),
            "node 3 (n3:1): not ready"
        );
        assert_eq!(after(|status| status.members[1].clock_ahead_ms = Some(-2_000)), "");
        assert_eq!(
            after(|status| status.members[1].clock_ahead_ms = Some(-7_200_100)),
            "the clock of node 2 (n2:1) is 2h behind the others: correct it"
        );
        let updated = |status: &mut Status| {
            status.feature_level = 1;
            status.members.iter_mut().for_each(|member| member.feature_level = Some(2));
        };
        assert!(after(updated).contains("feature level 2: to use it, run flotillactl cluster upgrade"));
    }

    #[test]
    fn certificates_are_a_problem_before_they_expire() {
        let day = 24 * 3_600;
        let expires = |status: &mut Status, seconds| {
            status.members[1].certificate_expiry = Some(clock::wall_ms() / 1_000 + seconds);
        };
        assert_eq!(after(|status| expires(status, 31 * day)), "");
        let soon = "the certificate of node 2 (n2:1) expires in 12d: renew it";
        assert_eq!(after(|status| expires(status, 12 * day + 60)), soon);
        let expired = |status: &mut Status| {
            status.members[1].certificate_expiry = Some(1);
            // The other nodes cannot reach it for this reason.
            status.members[1].silent_ms = Some(180_000);
        };
        let refused = "the certificate of node 2 (n2:1) has expired, and other nodes refuse it: renew it";
        assert_eq!(after(expired), refused);
    }

    #[test]
    fn times_are_short() {
        let times = [5, 60, 185, 600, 5_400, 7_200, 200_000, 172_800].map(time);
        assert_eq!(times, ["5s", "1m", "185s", "10m", "90m", "2h", "55h", "2d"]);
    }
}
