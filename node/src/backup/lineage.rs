//! Links from the archive of a restored cluster to the archive that it was restored from. Each restore begins a new archive, so the
//! history of a registry may consist of several. A cluster that has taken the store from another one, without continuing its history,
//! links to that one, too. So the store shows which cluster was the last, even if its marker is an old copy.

use super::{format::Place, read, write};
use anyhow::Context;
use bytes::Bytes;
use flotilla_blobstore::{BlobStore, Key};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::{BTreeMap, BTreeSet};

/// Text in a link if the whole archive was restored.
const ALL: &str = "all";
/// Number of archives whose links are read in parallel.
const LOOKS: usize = 16;

/// Archive that a cluster was restored from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Parent {
    pub(crate) place: Place,
    /// Last entry that was restored; `None`: all.
    pub(crate) last: Option<u64>,
}

impl Parent {
    /// Finds the link in the archive of `child`. `None` if this cluster was not restored.
    pub(crate) async fn of(store: &dyn BlobStore, child: &Place) -> anyhow::Result<Option<Self>> {
        let prefix = prefix(child);
        let page = store.list(&prefix, None).await.context("cannot list the archive")?;
        Ok(page.objects.first().and_then(|link| Self::parse(link.key.strip_prefix(&prefix)?)))
    }

    fn parse(name: &str) -> Option<Self> {
        let [cluster_id, incarnation, last]: [&str; 3] = name.split('/').collect::<Vec<_>>().try_into().ok()?;
        let last = if last == ALL { None } else { Some(last.parse().ok()?) };
        Some(Self { place: Place { cluster_id: cluster_id.to_owned(), incarnation: incarnation.to_owned() }, last })
    }

    /// Writes the link of a new cluster. Its name has all information.
    pub(crate) async fn link(&self, store: &dyn BlobStore, child: &Place) -> anyhow::Result<()> {
        let Self { place: Place { cluster_id, incarnation }, last } = self;
        let last = last.map_or_else(|| ALL.to_owned(), |last| last.to_string());
        let key = Key::archived(&format!("{}{cluster_id}/{incarnation}/{last}", prefix(child)))?;
        write::object(store, key, vec![Bytes::from_static(b"\n")]).await
    }
}

fn prefix(child: &Place) -> String {
    format!("{}parent/", child.prefix())
}

/// The claim of a restored or recovered cluster to have the whole history of its parent. The second store may have been down at
/// that time, and disprove it later (`history`). There is none if an operator has chosen a moment or a history, or
/// if an earlier release has made the cluster. Unlike the link to the [`Parent`], it is written when the last entry is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Continuation {
    pub(crate) parent: Place,
    /// The last entry of the parent that the cluster has.
    pub(crate) index: u64,
}

impl Continuation {
    pub(crate) async fn of(store: &dyn BlobStore, child: &Place) -> anyhow::Result<Option<Self>> {
        let prefix = Self::prefix(child);
        let page = store.list(&prefix, None).await.context("cannot list the archive")?;
        // A recovery that was repeated may have written several. They sort by index.
        Ok(page.objects.last().and_then(|link| Self::parse(link.key.strip_prefix(&prefix)?)))
    }

    pub(crate) async fn record(&self, store: &dyn BlobStore, child: &Place) -> anyhow::Result<()> {
        let Self { parent: Place { cluster_id, incarnation }, index } = self;
        // No key may be written twice.
        let random: u32 = rand::random();
        let key =
            Key::archived(&format!("{}{cluster_id}/{incarnation}/{index:020}-{random:08x}", Self::prefix(child)))?;
        write::object(store, key, vec![Bytes::from_static(b"\n")]).await
    }

    fn parse(name: &str) -> Option<Self> {
        let (link, _random) = name.rsplit_once('-')?;
        let Parent { place, last } = Parent::parse(link)?;
        Some(Self { parent: place, index: last? })
    }

    fn prefix(child: &Place) -> String {
        format!("{}continues/", child.prefix())
    }
}

/// Records that the cluster at `new` has taken the store from the one at `old`.
pub(crate) async fn record_replaced(store: &dyn BlobStore, new: &Place, old: &Place) -> anyhow::Result<()> {
    if replaced_by(store, new).await?.contains(old) {
        return Ok(());
    }
    let key = Key::archived(&format!("{}replaced/{}/{}", new.prefix(), old.cluster_id, old.incarnation))?;
    write::object(store, key, vec![Bytes::from_static(b"\n")]).await
}

/// The clusters from which the one at `new` has taken the store, without continuing their history.
pub(crate) async fn replaced_by(store: &dyn BlobStore, new: &Place) -> anyhow::Result<BTreeSet<Place>> {
    let (prefix, mut replaced) = (format!("{}replaced/", new.prefix()), BTreeSet::new());
    let place = |key: &str| {
        let (cluster_id, incarnation) = key.strip_prefix(&prefix)?.split_once('/')?;
        Some(Place { cluster_id: cluster_id.to_owned(), incarnation: incarnation.to_owned() })
    };
    read::each(store, &prefix, None, |link| replaced.extend(place(&link.key))).await?;
    Ok(replaced)
}

/// The links between all archives of a store.
pub(crate) struct Lineage(BTreeMap<Place, Links>);

struct Links {
    parent: Option<Place>,
    replaced: BTreeSet<Place>,
}

impl Lineage {
    /// Reads all links.
    pub(crate) async fn read(store: &dyn BlobStore) -> anyhow::Result<Self> {
        let links = |place: Place| async move {
            let (parent, replaced) = tokio::try_join!(Parent::of(store, &place), replaced_by(store, &place))?;
            anyhow::Ok((place, Links { parent: parent.map(|parent| parent.place), replaced }))
        };
        Ok(Self(stream::iter(read::places(store).await?).map(links).buffer_unordered(LOOKS).try_collect().await?))
    }

    /// True if `new` has replaced `old`, and `old` has not taken the store back.
    fn follows(&self, new: &Place, old: &Place) -> bool {
        let replaced = |new: &Place, old: &Place| self.0.get(new).is_some_and(|links| links.replaced.contains(old));
        (self.parent(new) == Some(old) || replaced(new, old)) && !replaced(old, new)
    }

    /// The archive that the one at `place` was restored from.
    pub(super) fn parent(&self, place: &Place) -> Option<&Place> {
        self.0.get(place)?.parent.as_ref()
    }

    /// The archives that the one at `place` was restored from, the latest first.
    pub(crate) fn ancestors<'a>(&'a self, place: &Place) -> impl Iterator<Item = &'a Place> {
        std::iter::successors(self.parent(place), |place| self.parent(place)).take(self.0.len())
    }

    /// All archives.
    pub(crate) fn places(&self) -> impl Iterator<Item = &Place> {
        self.0.keys()
    }

    /// True if the history of `new` begins with that of `old`, and `old` has not taken the store back.
    pub(crate) fn continues(&self, new: &Place, old: &Place) -> bool {
        self.ancestors(new).any(|place| place == old) && self.after(old).contains(new)
    }

    /// All clusters that have replaced the one at `place`, or one of these.
    pub(crate) fn after(&self, place: &Place) -> BTreeSet<Place> {
        let (mut later, mut open) = (BTreeSet::new(), vec![place]);
        while let Some(old) = open.pop() {
            let new = self.places().filter(|new| *new != place && self.follows(new, old));
            open.extend(new.filter(|new| later.insert((*new).clone())));
        }
        later
    }

    /// The last cluster that has run after the one at `place`. `None` if there is none.
    pub(crate) async fn successor(&self, store: &dyn BlobStore, place: &Place) -> anyhow::Result<Option<Place>> {
        let mut later: Vec<Place> = self.after(place).into_iter().collect();
        later.sort_by_cached_key(|place| self.after(place).len());
        for place in later {
            if !store.list(&place.logs(), None).await.context("cannot list the archive")?.objects.is_empty() {
                return Ok(Some(place));
            }
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flotilla_blobstore::memory::Memory;

    #[tokio::test]
    async fn the_successor_is_the_last_cluster_that_has_run() {
        let store = Memory::new();
        let place = |id: &str| Place { cluster_id: id.to_owned(), incarnation: "1".to_owned() };
        let successor = async |id| {
            let found = Lineage::read(&store).await.unwrap().successor(&store, &place(id)).await.unwrap();
            found.map(|place| place.cluster_id).unwrap_or_default()
        };
        let run = async |id| {
            let key = Key::archived(&format!("{}0/1", place(id).logs())).unwrap();
            write::object(&store, key, vec![Bytes::from_static(b"entries")]).await.unwrap();
        };
        run("a").await;
        for (child, parent) in [("b", "a"), ("c", "b")] {
            Parent { place: place(parent), last: None }.link(&store, &place(child)).await.unwrap();
        }
        assert_eq!(successor("a").await, "", "restores that were interrupted");
        run("c").await;
        assert_eq!([successor("a").await, successor("b").await, successor("c").await], ["c", "c", ""]);
        for other in ["b", "c"] {
            record_replaced(&store, &place("a"), &place(other)).await.unwrap();
        }
        assert_eq!([successor("a").await, successor("c").await], ["", "a"], "the store was taken back");
        assert!(!Lineage::read(&store).await.unwrap().continues(&place("c"), &place("a")));
    }

    #[tokio::test]
    async fn a_link_names_the_archive_and_the_last_entry() {
        let store = Memory::new();
        let place = |id: &str| Place { cluster_id: format!("cluster-{id}"), incarnation: "1a".to_owned() };
        for (child, last) in [("2", None), ("3", Some(700))] {
            let parent = Parent { place: place("1"), last };
            parent.link(&store, &place(child)).await.unwrap();
            assert_eq!(Parent::of(&store, &place(child)).await.unwrap(), Some(parent));
        }
        assert_eq!(Parent::of(&store, &place("1")).await.unwrap(), None);
    }
}
