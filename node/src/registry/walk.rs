//! A walk over the manifests of many repositories, in parts of a bounded size.

use super::Error;
use flotilla_metadata::{
    View,
    query::{Order, RepositoryId},
};
use flotilla_proto::oci::{Digest, RepositoryName};
use std::vec::IntoIter;

/// Number of manifests that are read at a time.
const PAGE: usize = 500;

/// A manifest with its repository.
pub(crate) type Place = (RepositoryName, RepositoryId, Digest);

/// Visits repositories by name, and their manifests by digest.
pub(crate) struct Walk<F> {
    wanted: F,
    /// The last manifest that was visited, or a repository that is finished.
    last: (String, Option<Digest>),
    /// The manifests after it in its repository, as far as they were read.
    page: Option<(RepositoryName, RepositoryId, IntoIter<Digest>)>,
}

impl<F: Fn(&str) -> bool> Walk<F> {
    /// Continues after a cursor; an empty one is the start.
    pub(crate) fn new(cursor: &str, wanted: F) -> Result<Self, Error> {
        let invalid = |_| Error::Invalid("`cursor` must be the value `next` of the answer before");
        let (name, digest) = cursor.split_once('@').map_or((cursor, None), |(name, digest)| (name, Some(digest)));
        let digest = digest.map(str::parse).transpose().map_err(invalid)?;
        Ok(Self { last: (name.to_owned(), digest.filter(|_| wanted(name))), wanted, page: None })
    }

    /// The cursor after the last manifest that was visited.
    pub(crate) fn cursor(&self) -> String {
        let (name, digest) = &self.last;
        digest.map_or_else(|| name.clone(), |digest| format!("{name}@{digest}"))
    }

    pub(crate) fn next(&mut self, view: &View) -> Result<Option<Place>, Error> {
        loop {
            if let Some((name, id, digests)) = &mut self.page
                && let Some(digest) = digests.next()
            {
                self.last.1 = Some(digest);
                return Ok(Some((name.clone(), *id, digest)));
            }
            let after = self.last.1.take();
            if after.is_none() {
                let mut next = view.list_repositories(Order::Name, "", self.last.0.as_bytes(), 1, &self.wanted)?;
                let Some(next) = next.pop() else { return Ok(None) };
                self.last.0 = next.name;
            }
            if let Ok(name) = self.last.0.parse()
                && let Some(repository) = view.repository(&name)?
            {
                self.page =
                    Some((name, repository.id, view.manifests(repository.id, after.as_ref(), PAGE)?.into_iter()));
            }
        }
    }
}
