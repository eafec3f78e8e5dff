//! Names of the repositories that a caller may see.

use super::{Error, repository};
use crate::{auth::Scope, registry::list_in_scope};
use flotilla_metadata::{View, query::Listed};
use flotilla_proto::browse::{Folder, Order};
use std::cmp::Reverse;

/// Number of folders that are shown, and of repositories that are counted in each.
const FOLDERS_MAX: usize = 24;
const COUNTED_MAX: usize = 99;
/// Up to this number of repositories are sorted by time. Finding so few in the index would pass all others.
const SORTED_MAX: usize = 200;

pub(super) struct Names<'a> {
    pub(super) view: &'a View,
    pub(super) scope: &'a Scope,
}

impl Names<'_> {
    pub(super) fn by_name(
        &self,
        folder: &str,
        after: &[u8],
        limit: usize,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Listed>, Error> {
        list_in_scope(self.view, self.scope, folder, after, limit, wanted)
    }

    /// The first names that contain a text.
    pub(super) fn containing(&self, text: &str, limit: usize) -> Result<Vec<Listed>, Error> {
        let searched = Names { view: &self.view.searching(text), scope: self.scope };
        searched.by_name("", &[], limit, &|name| name.contains(text))
    }

    pub(super) fn by_time(
        &self,
        folder: &str,
        after: &[u8],
        limit: usize,
        wanted: &dyn Fn(&str) -> bool,
    ) -> Result<Vec<Listed>, Error> {
        let few = self.by_name(folder, &[], SORTED_MAX + 1, &|_| true)?;
        if few.len() > SORTED_MAX {
            let wanted = |name: &str| wanted(name) && self.scope.contains(name);
            return Ok(self.view.list_repositories(Order::Pushed, folder, after, limit, &wanted)?);
        }
        let mut timed = Vec::new();
        for name in few.iter().filter(|listed| wanted(&listed.name)).flat_map(|listed| listed.name.parse()) {
            timed.push((Reverse(repository(self.view, &name)?.pushed_wall), name));
        }
        timed.sort();
        let listed = timed.iter().map(|(at, name)| Listed::pushed(name.as_str(), at.0));
        Ok(listed.filter(|listed| *listed.cursor > *after).collect())
    }

    /// The first folders in a folder, and true if there are more.
    pub(super) fn folders(&self, parent: &str) -> Result<(Vec<Folder>, bool), Error> {
        let end = |name: &str| Some(parent.len() + name.get(parent.len()..)?.find('/')?);
        let (mut folders, mut after) = (Vec::new(), Vec::new());
        while let Some(Listed { mut name, .. }) = self.by_name(parent, &after, 1, &|name| end(name).is_some())?.pop() {
            if folders.len() == FOLDERS_MAX {
                return Ok((folders, true));
            }
            name.truncate(end(&name).unwrap_or_default() + 1);
            let count = self.by_name(&name, &[], COUNTED_MAX + 1, &|_| true)?.len();
            after = [name.as_bytes(), &[0xff]].concat();
            folders.push(Folder { name, repositories: count.min(COUNTED_MAX), more: count > COUNTED_MAX });
        }
        Ok((folders, false))
    }
}
