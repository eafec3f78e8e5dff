use super::{Error, Registry};
use crate::auth::{Listing, Scope};
use flotilla_metadata::{View, query::Listed};
use flotilla_proto::browse::Order;

/// Longer lists give way to pulls.
pub(super) const SHORT_MAX: usize = 1_000;

/// One page of a listing, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Page {
    /// The names.
    pub names: Vec<String>,
    /// Set if more may follow: the next page starts after this name.
    pub next_after: Option<String>,
}

impl Page {
    /// A page of at most `limit` names. `names` must have been read with a limit of `limit + 1`, to detect a next page.
    pub(crate) fn cut(mut names: Vec<String>, limit: usize) -> Self {
        let more = names.len() > limit;
        names.truncate(limit);
        Self { next_after: names.last().filter(|_| more).cloned(), names }
    }
}

impl Registry {
    /// At most `limit` names after `last` of the repositories that the caller may read.
    pub(crate) async fn repositories(
        &self,
        listing: &Listing,
        last: Option<&str>,
        limit: usize,
    ) -> Result<Page, Error> {
        let view = self.view().await?;
        if listing.everything().is_some() && limit <= SHORT_MAX {
            let names = view.repositories(last, limit + 1)?;
            return Ok(Page::cut(names.iter().map(ToString::to_string).collect(), limit));
        }
        drop(view);
        let metadata = self.0.metadata.clone();
        let scope = listing.catalog_scope();
        let after = last.unwrap_or_default().to_owned();
        let read = move || {
            let listed = list_in_scope(&metadata.view()?, &scope, "", after.as_bytes(), limit + 1, &|_| true)?;
            Ok(Page::cut(listed.into_iter().map(|listed| listed.name).collect(), limit))
        };
        self.0.threads.in_turn(read).await?
    }
}

/// Up to `limit` repositories in `folder` that are in `scope` and `wanted`, sorted by name, starting after the cursor `after`.
pub(crate) fn list_in_scope(
    view: &View,
    scope: &Scope,
    folder: &str,
    after: &[u8],
    limit: usize,
    wanted: &dyn Fn(&str) -> bool,
) -> Result<Vec<Listed>, Error> {
    let is_listed = |name: &str| wanted(name) && scope.contains(name);

    let mut listed = Vec::new();
    for start in scope.starts(folder) {
        listed.extend(view.list_repositories(Order::Name, start, after, limit - listed.len(), &is_listed)?);
    }
    Ok(listed)
}
