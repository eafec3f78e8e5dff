//! The problems of the cluster, each in one sentence, with the next step for the operator.
//!
//! Every node keeps the answers from its comparisons with the others (`raft::replica::compare`). So
//! `flotillactl status` shows all members on any node, also without a leader. It lists the problems that each node
//! reports in its answer (`problems`), and those that this module finds by comparing the answers.

use flotilla_base::problems::{Finding, kinds};
use flotilla_metadata::clock;
use flotilla_proto::admin::{Member, Problem, Status};
use flotilla_raft::{CLOCK_TOLERANCE_MS, RaftStore, SLOW};
use std::{cmp::Reverse, collections::BTreeSet, ops::Range, time::Duration};

/// Seconds until the expiry of a certificate below which it is a problem.
const CERTIFICATE_SECONDS_MIN: u64 = 30 * 24 * 3_600;

/// All problems, the most important first. `obstacle` is the reason why the node cannot read or write, if there is one, and
/// `reports` are the problems of single nodes. `dead_after` is `cluster.deadafter`, and `disk_free` is `health.diskfree`.
pub(super) fn problems(
    status: &Status,
    obstacle: Option<Finding>,
    mut reports: Vec<Problem>,
    dead_after: Option<Duration>,
    disk_free: u64,
) -> Vec<Problem> {
    let now = clock::wall_ms() / 1_000;
    // Advice about the members needs a majority.
    let has_leader = obstacle.is_none();
    if let Some(obstacle) = &obstacle {
        reports.retain(|report| !report.text.ends_with(&obstacle.text));
    }
    let mut problems: Vec<Problem> = kinds::NODE.each(obstacle).collect();
    problems.extend(kinds::EXPIRED.each(certificates(status, 0..now)));
    if has_leader {
        problems.extend(kinds::MEMBERS.each(silent_voters(status, dead_after)));
    }
    problems.extend(merged(status, reports));
    problems.extend(kinds::DRILL.each(failed_drills(status)));
    problems.extend(kinds::CLOCK.each(wrong_clocks(status)));
    if has_leader {
        problems.extend(kinds::MEMBERS.each(silent_learners(status).chain(missing_voter(status))));
    }
    problems.extend(kinds::DISK.each(full_disks(status, disk_free)));
    problems.extend(kinds::UPGRADE.each(versions(status)));
    problems.extend(kinds::EXPIRING.each(certificates(status, now..now + CERTIFICATE_SECONDS_MIN)));
    problems.extend(kinds::UPGRADE.each(upgrade(status)));
    problems
}

/// Findings that keep no client from being served. `wall_ms` is the latest time in the metadata.
pub(super) fn notes(status: &Status, wall_ms: u64) -> Vec<String> {
    let slow = |ms: Option<u64>| ms.filter(|ms| Duration::from_millis(*ms) >= SLOW);
    let mut notes = Vec::new();
    for Member { id, sync_ms, round_trip_ms, .. } in &status.members {
        notes.extend(slow(*sync_ms).map(|ms| format!("the disk of node {id} is slow: it takes {ms} ms to sync")));
        notes.extend(slow(*round_trip_ms).map(|ms| format!("the network is slow: node {id} takes {ms} ms to answer")));
    }
    if wrong_clocks(status).next().is_none() && wall_ms > clock::wall_ms().saturating_add(CLOCK_TOLERANCE_MS) {
        let time = clock::rfc3339(wall_ms);
        notes.push(format!(
            "a node's clock was ahead, or all clocks are behind: until {time}, pushes get that timestamp"
        ));
    }
    notes.extend(zones(status));
    notes
}

/// Zones whose loss would leave no majority, and voters without a zone. Nothing if no member has a zone, or there is one voter.
fn zones(status: &Status) -> Vec<String> {
    let voters: Vec<&Member> = status.members.iter().filter(|member| member.voter).collect();
    let zones: BTreeSet<&String> = status.members.iter().filter_map(|member| member.zone.as_ref()).collect();
    if zones.is_empty() || voters.len() < 2 {
        return Vec::new();
    }
    let crowded = zones.iter().filter_map(|zone| {
        let count = voters.iter().filter(|voter| voter.zone.as_ref() == Some(zone)).count();
        let all = voters.len();
        (count * 2 >= all).then(|| {
            format!(
                "zone {zone} has {count} of {all} voters, so its loss would stop all pushes: run nodes in three zones"
            )
        })
    });
    let without = voters.iter().filter(|voter| voter.zone.is_none() && !is_silent(voter));
    let without =
        without.map(|Member { id, address, .. }| format!("node {id} ({address}) has no zone: set cluster.zone"));
    crowded.chain(without).collect()
}

/// Names each reported problem once, with all nodes that have it. Within a severity, those of this node come first.
fn merged(status: &Status, mut reports: Vec<Problem>) -> Vec<Problem> {
    let other_node = |problem: &Problem| problem.nodes.first().copied().filter(|id| Some(*id) != status.node_id);
    reports.sort_by_key(|report| (report.severity, other_node(report)));
    let mut problems: Vec<Problem> = Vec::new();
    for report in reports {
        match problems.iter_mut().find(|problem| problem.text == report.text) {
            Some(same) => same.nodes.extend(report.nodes),
            None => problems.push(report),
        }
    }
    for problem in problems.iter_mut().filter(|problem| other_node(problem).is_some()) {
        let members = status.members.iter().filter(|member| problem.nodes.contains(&member.id));
        let names: Vec<_> = members.map(|member| format!("node {} ({})", member.id, member.address)).collect();
        problem.text = format!("{}: {}", names.join(", "), problem.text);
    }
    problems
}

fn failed_drills(status: &Status) -> impl Iterator<Item = String> {
    status.drills.iter().filter(|drill| !drill.has_passed).map(|drill| {
        let store = if drill.is_second_store { "second" } else { "first" };
        format!(
            "the last restore drill of the {store} store failed, at {}: a restore may lose images",
            clock::rfc3339(drill.wall)
        )
    })
}

fn wrong_clocks(status: &Status) -> impl Iterator<Item = String> {
    status.members.iter().filter_map(|Member { id, address, clock_ahead_ms, .. }| {
        let ahead = clock_ahead_ms.filter(|ahead| ahead.unsigned_abs() > CLOCK_TOLERANCE_MS)?;
        let by = time((ahead.unsigned_abs() + 500) / 1_000);
        let side = if ahead > 0 { "ahead of" } else { "behind" };
        Some(format!("the clock of node {id} ({address}) is {by} {side} the others: correct it"))
    })
}

/// True if the member has not answered recently.
fn is_silent(member: &Member) -> bool {
    member.silent_ms.is_none_or(|silent| Duration::from_millis(silent) >= RaftStore::SILENT)
}

/// A learner that answers.
fn spare(status: &Status) -> Option<&Member> {
    status.members.iter().find(|member| !member.voter && !is_silent(member))
}

/// The silent voters or learners, each with a sentence about it. The one with the longest silence comes first.
fn silent(status: &Status, voter: bool) -> impl Iterator<Item = (&Member, String)> {
    let mut silent: Vec<&Member> =
        status.members.iter().filter(|member| member.voter == voter && is_silent(member)).collect();
    silent.sort_by_key(|member| Reverse(member.silent_ms.unwrap_or(u64::MAX)));
    silent.into_iter().map(|member| {
        let state = match member.silent_ms {
            Some(silent) => format!("has been unreachable for {}", time(silent / 1_000)),
            None => "is unreachable".to_owned(),
        };
        (member, format!("node {} ({}) {state}: restart it", member.id, member.address))
    })
}

fn silent_voters(status: &Status, dead_after: Option<Duration>) -> impl Iterator<Item = String> {
    silent(status, true).map(move |(member, text)| match (spare(status), dead_after) {
        (None, _) if status.voters_wanted > 3 => format!(
            "{text}; no spare node can replace it as a voter: add one, or lower the number (flotillactl cluster voters {}, or cluster.voters)",
            status.voters_wanted - 2
        ),
        (None, _) => format!("{text}; no spare node can replace it as a voter: add one"),
        (Some(_), Some(after)) => format!("{text}; a spare node will replace it as a voter after {}", time(after.as_secs())),
        (Some(_), None) => format!("{text}, or replace it with flotillactl node replace {}", member.id),
    })
}

fn silent_learners(status: &Status) -> impl Iterator<Item = String> {
    silent(status, false)
        .map(|(member, text)| format!("{text}, or remove it with flotillactl node remove {}", member.id))
}

fn missing_voter(status: &Status) -> Option<String> {
    let (voters, wanted) = (status.members.iter().filter(|member| member.voter).count(), status.voters_wanted);
    let next = || match spare(status) {
        Some(learner) => format!("node {} becomes one when it has caught up", learner.id),
        None => "start another node".to_owned(),
    };
    (voters < wanted as usize).then(|| format!("{voters} of {wanted} voters: {}", next()))
}

fn full_disks(status: &Status, percent_min: u64) -> impl Iterator<Item = String> {
    let free = |member: &Member| Some((member.disk_free? / (member.disk_size? / 100).max(1), member.id));
    let full: BTreeSet<_> =
        status.members.iter().filter_map(free).filter(|(percent, _)| *percent < percent_min).collect();
    full.into_iter().map(|(percent, id)| format!("node {id} has {percent} % of its disk free"))
}

/// Certificates for the cluster port that expire `within` these Unix seconds, the earliest first.
fn certificates(status: &Status, within: Range<u64>) -> impl Iterator<Item = String> {
    let expiries =
        status.members.iter().filter_map(|member| Some((member.certificate_expiry?, member.id, &member.address)));
    let expiries: BTreeSet<_> = expiries.filter(|(expiry, ..)| within.contains(expiry)).collect();
    expiries.into_iter().map(|(expiry, id, address)| {
        let expires = match expiry.checked_sub(clock::wall_ms() / 1_000) {
            Some(left) => format!("expires in {}", time(left)),
            None => "has expired, and other nodes reject it".to_owned(),
        };
        format!("the certificate of node {id} ({address}) {expires}: renew it")
    })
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
        let report = |member: &Member| {
            let mut report = kinds::NODE.problem(member.problem.clone()?);
            report.nodes.push(member.id);
            Some(report)
        };
        let reports = status.members.iter().filter_map(report).collect();
        problems(status, obstacle.map(Finding::from), reports, dead_after, 15)
            .into_iter()
            .next()
            .map(|problem| problem.text)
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
    fn a_zone_with_a_majority_is_a_note() {
        let notes_for = |zones: [&str; 4]| {
            let mut status = healthy();
            add(&mut status);
            for (member, zone) in status.members.iter_mut().zip(zones) {
                member.zone = Some(zone.to_owned()).filter(|zone| !zone.is_empty());
            }
            assert_eq!(problem(&status, None, None), None);
            notes(&status, 0).join("\n")
        };
        assert_eq!([["", "", "", ""], ["a", "b", "c", "a"]].map(notes_for), ["", ""]);
        assert!(notes_for(["a", "b", "b", "c"]).starts_with("zone b has 2 of 3 voters"));
        assert_eq!(notes_for(["a", "", "c", ""]), "node 2 (n2:1) has no zone: set cluster.zone");
    }

    #[test]
    fn each_problem_has_a_sentence_with_the_next_step() {
        assert_eq!(after(|_| {}), "");
        let minutes = |minutes: u64| Some(minutes * 60_000);
        assert_eq!(
            after(|status| status.members[1].silent_ms = minutes(3)),
            "node 2 (n2:1) has been unreachable for 3m: restart it; no spare node can replace it as a voter: add one"
        );
        let with_spare = |status: &mut Status| {
            add(status);
            status.members[1].silent_ms = None;
        };
        assert_eq!(
            after(with_spare),
            "node 2 (n2:1) is unreachable: restart it; a spare node will replace it as a voter after 10m"
        );
        let mut status = healthy();
        with_spare(&mut status);
        assert_eq!(
            problem(&status, None, None).unwrap(),
            "node 2 (n2:1) is unreachable: restart it, or replace it with flotillactl node replace 2"
        );
        assert_eq!(problem(&status, Some("no quorum".to_owned()), None).unwrap(), "no quorum");
        let silent_learner = |status: &mut Status| {
            add(status);
            status.members[3].silent_ms = minutes(2 * 24 * 60);
        };
        assert_eq!(
            after(silent_learner),
            "node 4 (n4:1) has been unreachable for 2d: restart it, or remove it with flotillactl node remove 4"
        );
        assert_eq!(after(|status| status.voters_wanted = 5), "3 of 5 voters: start another node");
        let joining = |status: &mut Status| {
            add(status);
            status.voters_wanted = 5;
        };
        assert_eq!(after(joining), "3 of 5 voters: node 4 becomes one when it has caught up");
        assert_eq!(after(|status| status.members[1].disk_free = Some(120)), "node 2 has 12 % of its disk free");
        assert_eq!([51, 50].map(|percent| full_disks(&healthy(), percent).count()), [3, 0]);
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
        let refused = "the certificate of node 2 (n2:1) has expired, and other nodes reject it: renew it";
        assert_eq!(after(expired), refused);
    }

    #[test]
    fn times_are_short() {
        let times = [5, 60, 185, 600, 5_400, 7_200, 200_000, 172_800].map(time);
        assert_eq!(times, ["5s", "1m", "185s", "10m", "90m", "2h", "55h", "2d"]);
    }
}
