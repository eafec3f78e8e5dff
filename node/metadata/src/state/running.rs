//! Reports of the images that run. They are stored by names, so they also protect what is pushed or restored later.

use super::apply::{Applied, Machine, UNSUPPORTED};
use super::keys::{Table, key};
use super::records::{damaged, scan};
use super::repositories::is_name;
use super::tables::{Tables, TablesError};
use crate::Outcome;
use flotilla_proto::{metadata::WORK_MAX, oci::Digest, wire::metadata as wire};

/// Number of the sources of a reference that are read.
const SOURCES_NAMED: usize = 10;

/// True if a source reports anything of the repository.
pub(super) fn has_reports(tables: &dyn Tables, repository: &str) -> Result<bool, TablesError> {
    Ok(!scan(tables, Table::Running, &[repository.as_bytes(), b"\0"], 1)?.is_empty())
}

/// The first sources that report a tag or a digest.
pub(super) fn sources_of(tables: &dyn Tables, repository: &str, reference: &str) -> Result<Vec<String>, TablesError> {
    let fields = format!("{repository}\0{reference}\0");
    let found = scan(tables, Table::Running, &[fields.as_bytes()], SOURCES_NAMED)?;
    Ok(found.iter().map(|(entry, _)| String::from_utf8_lossy(&entry[1 + fields.len()..]).into_owned()).collect())
}

/// The keys of a reference in the tables `Running` and `Reported`.
fn entries(source: &str, wire::RunningImage { repository, reference }: &wire::RunningImage) -> [Vec<u8>; 2] {
    [
        key(Table::Running, &[format!("{repository}\0{reference}\0{source}").as_bytes()]),
        key(Table::Reported, &[format!("{source}\0{repository}\0{reference}").as_bytes()]),
    ]
}

impl Machine<'_> {
    pub(super) fn report_running(&mut self, command: &wire::ReportRunning) -> Applied {
        let images = || command.added.iter().chain(&command.removed);
        let mut names = images().flat_map(|image| [&image.repository, &image.reference]).chain([&command.source]);
        if images().count() > WORK_MAX || names.any(|name| !is_name(name) || name.contains('\0')) {
            return Ok(UNSUPPORTED);
        }
        let record = key(Table::RunningSource, &[command.source.as_bytes()]);
        let mut source: wire::RunningSource = self.get(&record)?.unwrap_or_default();
        if source.version != command.version {
            return Ok(Outcome::Done(wire::Done { count: 0 }));
        }
        source.version += 1;
        for image in &command.added {
            let entries = entries(&command.source, image);
            source.references += u64::from(self.tables.get(&entries[0])?.is_none());
            entries.iter().try_for_each(|entry| self.mark(entry))?;
        }
        for image in &command.removed {
            let entries = entries(&command.source, image);
            if self.tables.get(&entries[0])?.is_some() {
                source.references = source.references.saturating_sub(1);
                entries.iter().try_for_each(|entry| self.delete(entry))?;
                self.record_stop(image, command.source.starts_with(super::sites::SOURCE_PREFIX))?;
            }
        }
        if let Some(by) = &command.by {
            source.by.clone_from(by);
            source.silence_ms = command.silence_ms;
            source.heard_mono = self.cluster.mono;
            source.heard_wall = self.cluster.wall;
        }
        match command.by.is_none() && source.references == 0 {
            true => self.delete(&record)?,
            false => self.put(&record, &source)?,
        }
        Ok(Outcome::Done(wire::Done { count: 1 }))
    }

    /// Lets the reports of a repository follow it to its new name.
    pub(super) fn move_reports(&mut self, from: &str, to: &str) -> Result<(), TablesError> {
        for (entry, _) in scan(&*self.tables, Table::Running, &[from.as_bytes(), b"\0"], usize::MAX)? {
            let fields = String::from_utf8_lossy(&entry[from.len() + 2..]);
            let (reference, source) = fields.split_once('\0').ok_or_else(|| damaged("running image", &entry))?;
            let [old, new] = [from, to].map(|name| {
                entries(source, &wire::RunningImage { repository: name.to_owned(), reference: reference.to_owned() })
            });

            // The source counts its references, so it keeps both if it reports both names.
            if self.tables.get(&new[0])?.is_none() {
                old.iter().try_for_each(|entry| self.delete(entry))?;
                new.iter().try_for_each(|entry| self.mark(entry))?;
            }
        }
        Ok(())
    }

    /// An image was in use until now, which counts as its last pull.
    fn record_stop(&mut self, image: &wire::RunningImage, is_elsewhere: bool) -> Result<(), TablesError> {
        let Some(mut repository) = self.repository(&image.repository)? else { return Ok(()) };
        let digest = match image.reference.parse::<Digest>() {
            Ok(digest) => Some(digest.to_bytes().into()),
            Err(_) => self.tag(&repository.id, &image.reference)?.map(|tag| tag.digest),
        };
        let manifests =
            Vec::from_iter(digest.map(|digest| wire::LinkId { repository_id: repository.id.clone(), digest }));
        self.record_pulls(&manifests, is_elsewhere)?;
        self.wake_retention(&mut repository);
        self.put_repository(&repository)
    }
}
