//! The findings of reports in memory. A digest fixes a report, so no entry becomes outdated.
//!
//! Most findings occur in many reports, so each is kept once. Every search reads the reports in the same order, and evicting the
//! oldest would always drop the one that is needed next. So a full cache takes no more, until unused reports have gone.

use flotilla_metadata::{Error, View};
use flotilla_proto::{oci::Digest, trust::Finding};
use parking_lot::Mutex;
use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

const BYTES_MAX: usize = 128 << 20;
/// Estimate for the allocations of a finding or a report, beside its content.
const OVERHEAD_BYTES: usize = 256;

/// A finding, prepared for searches.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Entry {
    pub(crate) finding: Finding,
    /// Its id and its package in lower case, with a NUL between them.
    pub(crate) search_text: String,
}

/// The findings of a report, worst first.
pub(crate) type Entries = Arc<[Arc<Entry>]>;

impl Entry {
    pub(crate) fn new(finding: Finding) -> Arc<Self> {
        let search_text = format!("{}\0{}", finding.id, finding.package).to_lowercase();
        Arc::new(Self { finding: Finding { seen: None, ..finding }, search_text })
    }

    fn bytes(&self) -> usize {
        let versions = self.finding.installed.len() + self.finding.fixed.as_ref().map_or(0, String::len);
        OVERHEAD_BYTES + 2 * self.search_text.len() + versions
    }
}

fn list_bytes(entries: &Entries) -> usize {
    OVERHEAD_BYTES + size_of_val(&**entries)
}

#[derive(Default)]
pub(crate) struct ReportCache(Mutex<Content>);

#[derive(Default)]
struct Content {
    reports: HashMap<Digest, Entries>,
    distinct: BTreeSet<Arc<Entry>>,
    bytes: usize,
}

impl Content {
    /// The one copy of a finding that all reports share.
    fn share(&mut self, entry: Arc<Entry>) -> Arc<Entry> {
        if let Some(known) = self.distinct.get(&entry) {
            return known.clone();
        }
        self.bytes += entry.bytes();
        self.distinct.insert(entry.clone());
        entry
    }
}

impl ReportCache {
    pub(crate) fn get(&self, report: &Digest) -> Option<Entries> {
        self.0.lock().reports.get(report).cloned()
    }

    /// Prepares all findings of a report, and keeps them if there is room.
    pub(crate) fn insert(&self, report: Digest, findings: impl Iterator<Item = Finding>) -> Entries {
        let prepared: Vec<Arc<Entry>> = findings.map(Entry::new).collect();
        let mut content = self.0.lock();
        if content.bytes >= BYTES_MAX || content.reports.contains_key(&report) {
            return prepared.into();
        }

        let entries: Entries = prepared.into_iter().map(|entry| content.share(entry)).collect();
        content.bytes += list_bytes(&entries);
        content.reports.insert(report, entries.clone());
        entries
    }

    /// Once the cache is half full, drops the reports that no image has any more.
    pub(crate) fn make_room(&self, view: &View) -> Result<(), Error> {
        let cached: Vec<Digest> = match &*self.0.lock() {
            content if content.bytes < BYTES_MAX / 2 => return Ok(()),
            content => content.reports.keys().copied().collect(),
        };
        for report in cached {
            if view.blob_anywhere(&report)?.is_none() {
                self.0.lock().reports.remove(&report);
            }
        }

        let mut content = self.0.lock();
        content.distinct.retain(|entry| Arc::strong_count(entry) > 1);
        let of_findings: usize = content.distinct.iter().map(|entry| entry.bytes()).sum();
        content.bytes = of_findings + content.reports.values().map(list_bytes).sum::<usize>();
        Ok(())
    }
}
