//! The bounded summary of a scan, and what a rule says about it.

use super::names;
use flotilla_client::words::{count, duration};
use flotilla_proto::{
    browse::Time,
    time::rfc3339,
    trust::{Finding, Severity},
    wire::metadata as wire,
};
use std::{cmp::Reverse, collections::HashMap};

/// Number of findings of an image that rules judge one by one. The others count by their severity.
pub(crate) const LISTED_MAX: usize = 100;
/// Number of findings that do not count, and are named in a verdict.
const NOTES_MAX: usize = 3;

/// The severity of a finding, and true if it has a fix.
fn class(finding: &wire::Finding) -> (usize, bool) {
    (finding.since_mono.len().saturating_sub(1), finding.fixable_mono.is_some())
}

/// Number of findings that an entry stands for.
fn weight(finding: &wire::Finding) -> u64 {
    finding.more.max(1)
}

/// A listed finding as people see it.
pub(crate) fn describe(finding: &wire::Finding) -> Finding {
    Finding {
        id: finding.id.clone(),
        package: finding.package.clone(),
        installed: finding.installed.clone(),
        severity: Severity::numbered(class(finding).0),
        fixed: finding.fixable_mono.map(|_| finding.fixed.clone()),
        seen: Some(Time(finding.seen_wall)),
    }
}

/// Numbers of findings by severity.
pub(crate) fn counts(findings: &wire::Findings) -> Vec<u64> {
    let of = |severity| findings.worst.iter().filter(|finding| class(finding).0 == severity).map(weight).sum();
    (0..Severity::ALL.len()).map(of).collect()
}

/// The summary of a result. `before` is that of the last scan, whose times it keeps: the same result gives the same summary.
pub(crate) fn summarize(
    mut found: Vec<Finding>,
    before: Option<&wire::Findings>,
    now: &wire::Cluster,
) -> wire::Findings {
    found.sort_unstable();
    found.dedup();
    found.sort_by_key(|finding| Reverse((finding.severity, finding.fixed.is_some())));
    let earlier = before.iter().flat_map(|before| &before.worst);
    // Of several versions of a package, the worst one.
    let listed: HashMap<_, _> = earlier.clone().rev().map(|it| ((it.id.as_str(), it.package.as_str()), it)).collect();
    let counted: HashMap<_, _> = earlier.filter(|it| it.more > 0).map(|it| (class(it), it)).collect();
    let fresh = before.map_or(0, |before| now.mono.saturating_add_signed(before.clock_offset_ms).max(1));
    let mut worst = Vec::<wire::Finding>::new();
    for Finding { id, package, installed, severity, fixed, .. } in found {
        let own = (severity as usize, fixed.is_some());
        let known = listed.get(&(id.as_str(), package.as_str())).or(counted.get(&own)).copied();
        let since = |at: usize| known.and_then(|known| known.since_mono.get(at).copied()).unwrap_or(fresh);
        let times = wire::Finding {
            since_mono: (0..=own.0).map(since).collect(),
            fixable_mono: own.1.then(|| known.and_then(|known| known.fixable_mono).unwrap_or(fresh)),
            seen_wall: known.map_or(now.wall, |known| known.seen_wall),
            ..Default::default()
        };
        if worst.len() < LISTED_MAX {
            worst.push(wire::Finding { id, package, installed, fixed: fixed.unwrap_or_default(), ..times });
        } else if let Some(rest) = worst.last_mut().filter(|last| last.more > 0 && class(last) == own) {
            rest.since_mono.iter_mut().zip(times.since_mono).for_each(|(all, one)| *all = one.min(*all));
            rest.fixable_mono = rest.fixable_mono.min(times.fixable_mono);
            (rest.seen_wall, rest.more) = (rest.seen_wall.min(times.seen_wall), rest.more + 1);
        } else {
            worst.push(wire::Finding { more: 1, ..times });
        }
    }
    wire::Findings { worst, clock_offset_ms: before.map_or(0, |before| before.clock_offset_ms), ..Default::default() }
}

/// The reason why findings pass a rule that has a severity, or as the error why they do not.
pub(crate) fn judge(
    rule: &wire::TrustRule,
    (exceptions, repository): (&[wire::TrustException], &str),
    findings: &wire::Findings,
    now: &wire::Cluster,
) -> Result<String, String> {
    let mono = now.mono.saturating_add_signed(findings.clock_offset_ms);
    let least = rule.severity.unwrap_or_default() as usize;
    let (mut counting, mut notes) = (Vec::new(), Vec::new());
    for finding in &findings.worst {
        let fixable = if rule.fixable { finding.fixable_mono } else { Some(0) };
        let Some((severe, fixable)) = finding.since_mono.get(least).zip(fixable) else { continue };
        let since = fixable.max(*severe);
        let left = if since == 0 { 0 } else { since.saturating_add(rule.new_findings_ms).saturating_sub(mono) };
        let exception = exceptions.iter().find(|exception| {
            exception.digest.is_empty()
                && exception.finding.eq_ignore_ascii_case(&finding.id)
                && now.wall < exception.until_wall
                && names(&exception.repositories, repository)
        });
        let name = if finding.more > 0 { "an unlisted finding" } else { &finding.id };
        match exception {
            Some(exception) => notes.push(format!("{name} has an exception until {}", rfc3339(exception.until_wall))),
            None if left > 0 => notes.push(format!("{name} is new, and counts in {}", duration(left))),
            None => counting.push(finding),
        }
    }
    let all: u64 = counting.iter().copied().map(weight).sum();
    match counting.first() {
        Some(first) if first.more > 0 => Err(format!("{} beyond the {LISTED_MAX} listed ones", count(all, "finding"))),
        Some(first) if all > 1 => Err(format!("{}, and {}", describe(first), count(all - 1, "more finding"))),
        Some(first) => Err(describe(first).to_string()),
        None if notes.is_empty() => {
            let fix = if rule.fixable { " with a fix" } else { "" };
            Ok(format!("no finding{fix} is {} or worse", Severity::numbered(least)))
        }
        None => {
            notes.dedup();
            let more = if notes.len() > NOTES_MAX { "; and more" } else { "" };
            notes.truncate(NOTES_MAX);
            Ok(notes.join("; ") + more)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn finding(id: &str, severity: Severity, is_fixed: bool) -> Finding {
        let (id, package, installed) = (id.to_owned(), "openssl".to_owned(), "1".to_owned());
        Finding { id, package, installed, severity, fixed: is_fixed.then(|| "2".to_owned()), seen: None }
    }

    fn at(mono: u64) -> wire::Cluster {
        wire::Cluster { mono, wall: mono, ..Default::default() }
    }

    fn blocks(findings: &wire::Findings, severity: Severity, fixable: bool, mono: u64) -> bool {
        let rule =
            wire::TrustRule { severity: Some(severity as u32), fixable, new_findings_ms: 100, ..Default::default() };
        judge(&rule, (&[], "a"), findings, &at(mono)).is_err()
    }

    #[test]
    fn a_finding_is_new_for_a_rule_when_it_begins_to_matter_to_that_rule() {
        let first = summarize(vec![finding("A", Severity::High, false)], None, &at(10));
        let worse = summarize(vec![finding("A", Severity::Critical, false)], Some(&first), &at(1_000));
        let fixed = summarize(vec![finding("A", Severity::Critical, true)], Some(&worse), &at(1_050));
        assert!(blocks(&first, Severity::High, false, 10) && blocks(&fixed, Severity::High, false, 1_050));
        assert!(!blocks(&worse, Severity::Low, true, 9_000));
        for (fixable, from) in [(false, 1_100), (true, 1_150)] {
            assert_eq!([from - 1, from].map(|mono| blocks(&fixed, Severity::Critical, fixable, mono)), [false, true]);
        }
        assert_eq!(fixed.worst[0].seen_wall, 10);
    }

    #[test]
    fn unlisted_findings_count_and_keep_their_times() {
        let mut found: Vec<_> = (0..150).map(|n| finding(&format!("A{n}"), Severity::Critical, false)).collect();
        let first = summarize(found.clone(), None, &at(10));
        found.extend([finding("B", Severity::High, true), finding("B", Severity::High, true)]);
        let second = summarize(found.clone(), Some(&first), &at(1_000));
        assert_eq!((second.worst.len(), counts(&second)), (LISTED_MAX + 2, vec![0, 0, 0, 1, 150]));
        assert_eq!([1_099, 1_100].map(|mono| blocks(&second, Severity::High, true, mono)), [false, true]);
        found.reverse();
        assert_eq!(summarize(found, Some(&second), &at(5_000)), second);
    }
}
