//! Checks the lines of audit logs. Reads each file once, in any order, and remembers only the first and the last line of each log
//! in it. The nodes of a cluster can share a file.

use anyhow::ensure;
use flotilla_proto::{
    admin::AuditMark,
    audit::{End, Line, LineHash, hash},
};
use serde::Serialize;
use std::{
    cmp::Ordering,
    collections::{BTreeMap, btree_map},
    io::{BufRead, Read},
};

/// Maximum length of a line. Longer ones are not from an audit log.
const LINE_BYTES_MAX: u64 = 1 << 20;
/// Maximum number of logs in one file.
const LOGS_MAX: usize = 10_000;

/// Result of a verification.
#[derive(Debug, Default, Serialize)]
pub(super) struct Report {
    pub(super) logs: Vec<Log>,
    /// Problems that belong to none of these logs.
    pub(super) problems: Vec<String>,
}

/// A log of a node.
#[derive(Debug, Default, Serialize)]
pub(super) struct Log {
    pub(super) id: String,
    /// Number of the first line.
    pub(super) first: u64,
    /// Number of the last line.
    pub(super) last: u64,
    /// Last line that the cluster knows.
    pub(super) mark: Option<AuditMark>,
    /// Number of times that the node was killed.
    pub(super) crashes: u64,
    /// Number of lines that the node could not write.
    pub(super) lost: u64,
    /// The first wrong line, and missing lines at the start and the end.
    pub(super) problems: Vec<String>,
}

impl Report {
    /// True if each log was compared with a line that the cluster knows. Otherwise somebody could have written it anew.
    pub(super) fn is_confirmed(&self) -> bool {
        self.logs.iter().all(|log| log.mark.as_ref().is_some_and(|mark| mark.number >= log.first))
    }

    /// All problems.
    pub(super) fn problems(&self) -> impl Iterator<Item = &String> {
        self.logs.iter().flat_map(|log| &log.problems).chain(&self.problems)
    }
}

/// Lines of one log in one file.
struct Part {
    file: String,
    /// Time of the first line.
    since: String,
    first: Entry,
    last: Entry,
    crashes: u64,
    lost: u64,
    /// True if it has the last line that the cluster knows.
    has_mark: bool,
    /// The first problem, behind the line with this number.
    problem: Option<(u64, String)>,
}

/// A line.
#[derive(Clone, Copy)]
struct Entry {
    /// Position in the file.
    at: u64,
    number: u64,
    previous: LineHash,
    hash: LineHash,
    /// Number of lines that may be missing before this one, because the node was killed.
    unsure: u64,
}

impl Part {
    fn new(file: &str, line: &Line<'_>, entry: Entry) -> Self {
        let (file, since) = (file.to_owned(), line.time.to_owned());
        Self { file, since, first: entry, last: entry, crashes: 0, lost: 0, has_mark: false, problem: None }
    }

    /// Reason why the log cannot continue with a line of a file.
    fn conflict(&self, file: &str, next: &Entry) -> Option<(u64, String)> {
        let Entry { at, number, hash, .. } = self.last;
        let expected = number.saturating_add(1);
        let problem = match next.number.cmp(&expected) {
            Ordering::Equal if next.previous == hash => return None,
            Ordering::Equal => format!("{}:{at}: line {number} was changed, or its hash in the next line", self.file),
            Ordering::Greater if next.number - expected <= next.unsure => return None,
            Ordering::Greater => {
                let last = next.number - 1;
                format!("{file}:{}: lines {expected} to {last} are missing before this one", next.at)
            }
            Ordering::Less => format!("{file}:{}: line {} was added or moved", next.at, next.number),
        };
        Some((number, problem))
    }

    fn add(&mut self, next: Entry) {
        if self.problem.is_none() {
            self.problem = self.conflict(&self.file, &next);
        }
        if next.number > self.last.number {
            self.last = next;
        }
    }
}

/// Checker of a set of files.
#[derive(Default)]
pub(super) struct Checker {
    /// Last lines that the cluster knows.
    marks: BTreeMap<u128, (End, AuditMark)>,
    logs: BTreeMap<u128, Vec<Part>>,
    problems: Vec<String>,
}

impl Checker {
    pub(super) fn new(marks: Vec<AuditMark>) -> Self {
        let marks = marks.into_iter().filter_map(|mark| mark.end().map(|end| (end.log, (end, mark))));
        Self { marks: marks.collect(), ..Self::default() }
    }

    /// Reads a file.
    pub(super) fn read(&mut self, file: &str, mut lines: impl BufRead) -> anyhow::Result<()> {
        let (mut parts, mut text) = (BTreeMap::new(), Vec::new());
        // Positions of the first line that is not from an audit log, and of the first such line right before the current one.
        let (mut stray, mut torn) = (None, None);
        for at in 1_u64.. {
            text.clear();
            let length = lines.by_ref().take(LINE_BYTES_MAX).read_until(b'\n', &mut text)? as u64;
            if length < LINE_BYTES_MAX && !text.ends_with(b"\n") {
                // The end of the file. An incomplete line is still being written, or the node was killed meanwhile.
                break;
            }
            let Some(line) = Line::parse(&text) else {
                torn = torn.or((text != b"\n").then_some(at));
                continue;
            };
            self.add(file, at, &text, &line, &mut parts);
            ensure!(parts.len() <= LOGS_MAX, "{file} has lines of more than {LOGS_MAX} logs");
            // The lines before `crash` and `lost` may be incomplete.
            if !matches!(line.event, "crash" | "lost") {
                stray = stray.or(torn);
            }
            torn = None;
        }
        self.problems.extend(stray.or(torn).map(|at| format!("{file}:{at}: this is not a line of an audit log")));
        parts.into_iter().for_each(|(log, part)| self.logs.entry(log).or_default().push(part));
        Ok(())
    }

    fn add(&self, file: &str, at: u64, text: &[u8], line: &Line<'_>, parts: &mut BTreeMap<u128, Part>) {
        let unsure = if line.event == "crash" { line.lines } else { 0 };
        let entry = Entry { at, number: line.number, previous: line.previous, hash: hash(text), unsure };
        let part = match parts.entry(line.log) {
            btree_map::Entry::Vacant(place) => place.insert(Part::new(file, line, entry)),
            btree_map::Entry::Occupied(place) => {
                let part = place.into_mut();
                part.add(entry);
                part
            }
        };
        match line.event {
            "crash" => part.crashes += 1,
            "lost" => part.lost = part.lost.saturating_add(line.lines),
            _ => {}
        }
        let mark = self.marks.get(&line.log).filter(|(mark, _)| mark.number == line.number);
        part.has_mark |= mark.is_some();
        if mark.is_some_and(|(mark, _)| mark.hash != entry.hash) {
            let number = line.number;
            let problem =
                format!("{file}:{at}: line {number} or one before it was changed: the cluster has another hash");
            part.problem.get_or_insert((number, problem));
        }
    }

    /// Joins the files. The first line of each log must be `from` or an earlier one.
    pub(super) fn report(self, from: u64) -> Report {
        let mut report = Report { logs: Vec::new(), problems: self.problems };
        // Time of the first line of each node.
        let mut since = BTreeMap::new();
        for (id, mut parts) in self.logs {
            parts.sort_by_key(|part| part.first.number);
            let mark = self.marks.get(&id).map(|(_, mark)| mark.clone());
            if let (Some(mark), Some(part)) = (&mark, parts.first()) {
                let earliest = since.entry(mark.node.clone()).or_insert_with(|| part.since.clone());
                if part.since < *earliest {
                    earliest.clone_from(&part.since);
                }
            }
            report.logs.push(join(id, &parts, mark, from));
        }
        for (_, mark) in self.marks.into_values() {
            let is_known = report.logs.iter().any(|log| log.id == mark.log);
            // Older logs may have been deleted when the files were rotated.
            if !is_known && since.get(&mark.node).is_some_and(|since| *since < mark.time) {
                let AuditMark { log, number, node, time, .. } = mark;
                report.problems.push(format!("log {log} of node {node} is missing: it had {number} lines on {time}"));
            }
        }
        if report.logs.is_empty() {
            report.problems.push("the files have no lines of an audit log".to_owned());
        }
        report
    }
}

/// Joins the parts of a log, which are sorted by their first lines.
fn join(id: u128, parts: &[Part], mark: Option<AuditMark>, from: u64) -> Log {
    let first = parts.first().map_or(0, |part| part.first.number);
    let last = parts.iter().map(|part| part.last.number).max().unwrap_or_default();
    let mut problems = Vec::new();
    if first > from {
        problems.push(format!("lines {from} to {} are missing at the start", first - 1));
    }
    let within = parts.iter().filter_map(|part| part.problem.clone());
    let between = parts.windows(2).filter_map(|pair| pair[0].conflict(&pair[1].file, &pair[1].first));
    problems.extend(within.chain(between).min().map(|(_, problem)| problem));
    if let Some(AuditMark { number, time, .. }) = mark.as_ref().filter(|mark| mark.number > last) {
        problems.push(format!("lines {} to {number} are missing at the end; they were written by {time}", last + 1));
    }
    // A node marks only lines that it has written, so a kill does not explain this.
    let is_skipped = problems.is_empty() && !parts.iter().any(|part| part.has_mark);
    if let Some(AuditMark { number, time, .. }) = mark.as_ref().filter(|mark| is_skipped && mark.number >= first) {
        problems.push(format!("line {number} is missing; it was written by {time}"));
    }
    let (crashes, lost) = (parts.iter().map(|part| part.crashes).sum(), parts.iter().map(|part| part.lost).sum());
    Log { id: format!("{id:032x}"), first, last, mark, crashes, lost, problems }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOGS: usize = 100;
    const LINES: usize = 1_000;
    /// Lines of each log in one file.
    const LINES_PER_FILE: usize = 100;

    fn random(seed: &mut u64, below: usize) -> usize {
        *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        usize::try_from(*seed >> 33).unwrap() % below
    }

    /// Lines of a log, and the mark of the last one.
    fn log(id: u128, lines: usize) -> (Vec<Vec<u8>>, AuditMark) {
        let mut end = End { log: id, ..End::default() };
        let lines = (0..lines).map(|_| {
            let mut text = Vec::new();
            end.append(b"{\"time\":\"2026-01-31T08:15:02.117Z\",\"event\":\"push\",\"outcome\":\"ok\"}\n", &mut text);
            text
        });
        let lines = lines.collect();
        (lines, marked(&end))
    }

    fn marked(end: &End) -> AuditMark {
        let hash = end.hash.iter().map(|byte| format!("{byte:02x}")).collect();
        let (log, time) = (format!("{:032x}", end.log), "2026-01-31T08:20:00.000Z".to_owned());
        AuditMark { log, number: end.number, hash, node: "a".to_owned(), time }
    }

    /// Changes the lines of a log by hand, in one of several ways. Removed lines become empty.
    fn damage(lines: &mut [Vec<u8>], seed: &mut u64) -> &'static str {
        let line = random(seed, lines.len());
        match random(seed, 5) {
            0 => {
                let place = random(seed, lines[line].len() - 1);
                lines[line][place] ^= 1;
                "a byte was changed"
            }
            1 => {
                lines[line].clear();
                "a line was removed"
            }
            2 => {
                let other = (line + 1 + random(seed, lines.len() - 1)) % lines.len();
                lines.swap(line, other);
                "two lines were swapped"
            }
            3 => {
                let file = line / LINES_PER_FILE * LINES_PER_FILE;
                lines[file..file + LINES_PER_FILE].iter_mut().for_each(Vec::clear);
                "a whole file was removed"
            }
            _ => {
                lines[line..].iter_mut().for_each(Vec::clear);
                "the end was cut off"
            }
        }
    }

    fn check(files: &[(&str, Vec<u8>)], marks: &[AuditMark], from: u64) -> Report {
        let mut checker = Checker::new(marks.to_vec());
        for (name, text) in files {
            checker.read(name, text.as_slice()).unwrap();
        }
        checker.report(from)
    }

    /// Changes each log once, except for the first ones. Returns the number of changes.
    fn changes_are_found(seed: u64) -> usize {
        const UNCHANGED: usize = 10;
        // A changed digit must not make the ID of another log.
        let id_of = |log: usize| log as u128 * ((1 << 64) + 1);
        let mut random = seed;
        let (mut files, mut marks, mut changes) = (vec![Vec::new(); LINES / LINES_PER_FILE], Vec::new(), Vec::new());
        for number in 0..UNCHANGED + LOGS {
            let (mut lines, mark) = log(id_of(number), LINES);
            marks.push(mark);
            changes.push(if number < UNCHANGED { "" } else { damage(&mut lines, &mut random) });
            for (file, lines) in files.iter_mut().zip(lines.chunks(LINES_PER_FILE)) {
                file.extend(lines.concat());
            }
        }
        let mut checker = Checker::new(marks);
        // Rotated files can be given in any order.
        for (number, file) in files.iter().enumerate().rev() {
            checker.read(&number.to_string(), file.as_slice()).unwrap();
        }
        let report = checker.report(1);
        for (number, change) in changes.into_iter().enumerate() {
            let log = report.logs.iter().find(|log| log.id == format!("{:032x}", id_of(number)));
            let is_missed = report.problems.iter().any(|problem| problem.contains(&format!("{:032x}", id_of(number))));
            let is_wrong = log.map_or(is_missed, |log| !log.problems.is_empty());
            assert_eq!(is_wrong, !change.is_empty(), "seed {seed}, log {number}: {change}; {log:?}");
        }
        LOGS
    }

    #[test]
    #[cfg_attr(debug_assertions, ignore = "slow: use --release")]
    fn each_of_a_thousand_changes_in_a_million_lines_is_found() {
        assert_eq!((1..=10).map(changes_are_found).sum::<usize>(), 1_000);
    }

    #[test]
    fn the_first_wrong_line_is_named() {
        let (lines, mark) = log(7, 9);
        let without = |gone: &[usize]| -> Vec<u8> {
            let kept = lines.iter().enumerate().filter(|(at, _)| !gone.contains(&(at + 1)));
            kept.flat_map(|(_, line)| line.clone()).collect()
        };
        let changed = |line: usize| {
            let mut lines = lines.clone();
            lines[line - 1][10] ^= 1;
            lines.concat()
        };
        let moved = || {
            let mut lines = lines.clone();
            lines[2..6].rotate_left(1);
            lines.concat()
        };
        let cut = "lines 8 to 9 are missing at the end; they were written by 2026-01-31T08:20:00.000Z";
        for (text, problems) in [
            (without(&[]), vec![]),
            (without(&[3, 4]), vec!["f:3: lines 3 to 4 are missing before this one"]),
            (without(&[1]), vec!["lines 1 to 1 are missing at the start"]),
            (without(&[8, 9]), vec![cut]),
            (changed(3), vec!["f:3: line 3 was changed, or its hash in the next line"]),
            (changed(9), vec!["f:9: line 9 or one before it was changed: the cluster has another hash"]),
            (moved(), vec!["f:3: lines 3 to 3 are missing before this one"]),
            ([lines.concat(), lines[4].clone()].concat(), vec!["f:10: line 5 was added or moved"]),
            ([lines.concat(), b"{}\n".to_vec()].concat(), vec!["f:10: this is not a line of an audit log"]),
        ] {
            let report = check(&[("f", text)], std::slice::from_ref(&mark), 1);
            assert_eq!(report.problems().collect::<Vec<_>>(), problems);
        }
    }

    #[test]
    fn a_log_that_was_written_anew_differs_from_the_mark() {
        let (_, mark) = log(7, 9);
        let mut end = End { log: 7, ..End::default() };
        let mut text = Vec::new();
        (0..12).for_each(|_| end.append(b"{\"time\":\"t\",\"event\":\"login\"}\n", &mut text));
        let report = check(&[("f", text)], &[mark], 1);
        assert_eq!(report.logs[0].problems, ["f:9: line 9 or one before it was changed: the cluster has another hash"]);
    }

    #[test]
    fn after_a_kill_only_the_last_lines_before_it_may_be_missing() {
        let (mut end, mut text, mut gone) = (End { log: 7, ..End::default() }, Vec::new(), Vec::new());
        let push = b"{\"time\":\"t\",\"event\":\"push\"}\n";
        end.append(push, &mut text);
        (0..3).for_each(|_| end.append(push, &mut gone));
        text.extend_from_slice(b"{\"time\":\n");
        let crash = |lines: u64| format!("{{\"time\":\"t\",\"event\":\"crash\",\"lines\":{lines}}}\n");
        for (lines, problems) in [(3, 0), (2, 1)] {
            let (mut end, mut text) = (end, text.clone());
            end.append(crash(lines).as_bytes(), &mut text);
            end.append(push, &mut text);
            // This line is still being written.
            text.extend_from_slice(b"{\"time\"");
            let report = check(&[("f", text)], &[marked(&end)], 1);
            assert_eq!((report.problems().count(), report.logs[0].crashes), (problems, 1), "{report:?}");
        }
    }

    #[test]
    fn incomplete_lines_of_a_full_disk_are_no_problem() {
        let (mut end, mut text) = (End { log: 7, ..End::default() }, Vec::new());
        end.append(b"{\"time\":\"t\",\"event\":\"push\"}\n", &mut text);
        text.extend_from_slice(b"{\"time\":\n{\"ti\n");
        end.append(b"{\"time\":\"t\",\"event\":\"lost\",\"lines\":2}\n", &mut text);
        let report = check(&[("f", text)], &[marked(&end)], 1);
        assert_eq!((report.problems().count(), report.logs[0].lost), (0, 2), "{report:?}");
    }

    #[test]
    fn a_log_cannot_be_emptied_replaced_or_cut_with_a_forged_kill() {
        let (lines, mark) = log(7, 9);
        let checked = |text| check(&[("f", text)], std::slice::from_ref(&mark), 1);
        assert_eq!(checked(Vec::new()).problems().count(), 1);
        assert!(checked(lines.concat()).is_confirmed() && !checked(log(8, 9).0.concat()).is_confirmed());
        let mut cut = lines[..3].concat();
        mark.end().unwrap().append(b"{\"time\":\"t\",\"event\":\"crash\",\"lines\":6}\n", &mut cut);
        assert!(checked(cut).logs[0].problems[0].starts_with("line 9 is missing"));
    }

    #[test]
    fn a_whole_log_of_a_node_cannot_vanish() {
        let ((lines, mark), (_, mut other)) = (log(7, 9), log(8, 9));
        let files = [("f", lines.concat())];
        let problems = |other: &AuditMark| check(&files, &[mark.clone(), other.clone()], 1).problems;
        assert_eq!(problems(&other).len(), 1);
        // Older than the files.
        other.time = "2026-01-30T00:00:00.000Z".to_owned();
        assert_eq!(problems(&other), [""; 0]);
    }
}
