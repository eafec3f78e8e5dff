//! Queries of the reports of running images.

use super::{Error, Table, View, decode, get, key, scan, text};
use flotilla_proto::wire::metadata as wire;

impl View {
    /// All sources with their names.
    pub fn running_sources(&self) -> Result<Vec<(String, wire::RunningSource)>, Error> {
        let all = scan(self.tables(), Table::RunningSource, &[], usize::MAX)?.into_iter();
        all.map(|(entry, value)| Ok((String::from_utf8_lossy(&entry[1..]).into_owned(), decode(&entry, value)?)))
            .collect()
    }

    /// A cluster or host that reports the images that it runs; `None` if the name is unknown.
    pub fn running_source(&self, name: &str) -> Result<Option<wire::RunningSource>, Error> {
        Ok(get(self.tables(), &key(Table::RunningSource, &[name.as_bytes()]))?)
    }

    /// The last report of a source.
    pub fn reported(&self, source: &str) -> Result<Vec<wire::RunningImage>, Error> {
        self.page(Table::Reported, &[source.as_bytes(), b"\0"], None, usize::MAX, |fields| {
            let (repository, reference) = text(fields)?.split_once('\0')?;
            Some(wire::RunningImage { repository: repository.to_owned(), reference: reference.to_owned() })
        })
    }

    /// The sources of the first reported references of a repository, each once.
    pub fn sources_in(&self, repository: &str) -> Result<Vec<String>, Error> {
        const REFERENCES_READ_MAX: usize = 100;
        let source = |fields: &[u8]| Some(text(fields)?.split_once('\0')?.1.to_owned());
        let mut sources =
            self.page(Table::Running, &[repository.as_bytes(), b"\0"], None, REFERENCES_READ_MAX, source)?;
        sources.sort();
        sources.dedup();
        Ok(sources)
    }

    /// Says where images of a repository run, if any are reported.
    pub fn running_images_of(&self, repository: &str) -> Result<Option<String>, Error> {
        let sources = self.sources_in(repository)?;
        Ok((!sources.is_empty()).then(|| format!("images of {repository} run in {}", sources.join(", "))))
    }
}
