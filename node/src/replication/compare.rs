//! Comparisons: they only read, and name what needs a look.

use super::{
    link::{Link, Pair, is_current},
    local::{self, failed},
};
use flotilla_client::transfer::{Error, Route};
use flotilla_proto::oci::content::referrers_subject;
use flotilla_proto::oci::{Digest, Reference, RepositoryName, Tag};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use std::collections::{BTreeSet, HashSet};
use tokio::task::spawn_blocking;

/// Number of tags of a repository that are compared at once.
const PARALLEL: usize = 4;

/// Result of the comparison of a repository.
pub(super) struct Differences {
    /// Tags that the target lacks, has with another digest, or has without all of their referrers.
    pub(super) changed: Vec<Tag>,
    /// Tags of the rule that only the target has.
    pub(super) surplus: Vec<Tag>,
}

impl Link {
    /// The repositories of the rule at its source. Names without a star need no catalog, which public registries do not have.
    pub(super) async fn list(&self) -> Result<Vec<String>, Error> {
        let mut names = BTreeSet::new();
        if self.rule.is_push {
            let view = self.local.view()?;
            let all =
                spawn_blocking(move || local::repositories(&view)).await.map_err(|error| Error::Other(error.into()))?;
            names.extend(all.map_err(failed)?.iter().map(ToString::to_string));
        } else {
            names.extend(self.rule.repositories.iter().filter(|pattern| !pattern.contains('*')).cloned());
            if self.rule.repositories.iter().any(|pattern| pattern.contains('*')) {
                let all = self.remote.repositories().await?;
                names.extend(all.iter().filter_map(|name| name.strip_prefix(&self.rule.prefix)).map(str::to_owned));
            }
        }
        Ok(names
            .into_iter()
            .filter(|name| self.has_repository(name) && name.parse::<RepositoryName>().is_ok())
            .collect())
    }

    pub(super) async fn compare(&self, pair: &Pair) -> Result<Differences, Error> {
        let (here, there) = (self.local.tags(&pair.here).await?, self.remote.tags(&pair.there).await?);
        if there.is_none() && !self.rule.is_push && self.rule.repositories.contains(&pair.here.to_string()) {
            return Err(Error::Missing(format!("the repository {}", pair.there)));
        }
        let (source, target) = if self.rule.is_push { (here, there) } else { (there, here) };
        let [source, target] = [source, target].map(|tags| BTreeSet::from_iter(tags.into_iter().flatten()));
        let is_surplus = |tag: &&Tag| self.has_tag(tag.as_str()) && referrers_subject(tag.as_str()).is_none();
        let surplus = target.difference(&source).filter(is_surplus).cloned().collect();
        // Without the API, a new referrer shows as a new fallback tag.
        let probe = flotilla_client::registry::digest_of(b"");
        let lists_referrers = self.rule.is_push || self.remote.lists_referrers(&pair.there, probe).await?;
        let target = &target;
        let differs = stream::iter(source).map(move |tag| async move {
            let differs = self.differs(pair, &tag, target.contains(&tag), lists_referrers).await?;
            Ok::<_, Error>(differs.then_some(tag))
        });
        let changed: Vec<Option<Tag>> = differs.buffer_unordered(PARALLEL).try_collect().await?;
        Ok(Differences { changed: changed.into_iter().flatten().collect(), surplus })
    }

    async fn differs(&self, pair: &Pair, tag: &Tag, is_at_target: bool, lists_referrers: bool) -> Result<bool, Error> {
        let (route, reference) = (self.route(pair), Reference::Tag(tag.clone()));
        if !self.wants(route, tag).await? {
            return Ok(false);
        }
        let check = async {
            let heads = (
                route.source.resolve(route.from, &reference).await?,
                route.target.resolve(route.to, &reference).await?,
            );
            match heads {
                (Some(source), Some(target)) if is_current(source, target) => {
                    Ok::<_, Error>(lists_referrers && self.lacks_referrers(route, source.digest).await?)
                }
                _ => Ok(true),
            }
        };
        match if is_at_target { check.await } else { Ok(true) } {
            // The look at this tag reports the error, and the other tags go on.
            Err(error) if !error.is_transient() => Ok(true),
            differs => differs,
        }
    }

    /// Only at a local source are the platforms and the referrers searched, too: registries count each read of a manifest.
    async fn lacks_referrers(&self, route: Route<'_>, digest: Digest) -> Result<bool, Error> {
        let (mut open, mut seen) = (vec![digest], HashSet::from([digest]));
        while let Some(digest) = open.pop() {
            let referrers = route.referrers(digest).await?;
            if referrers.iter().any(|(_, is_listed)| !is_listed) {
                return Ok(true);
            }
            if self.rule.is_push {
                let children = route.source.manifest(route.from, digest).await?.manifest.children;
                let next = children.iter().map(|child| child.digest).chain(referrers.iter().map(|(digest, _)| *digest));
                open.extend(next.filter(|digest| seen.insert(*digest)));
            }
        }
        Ok(false)
    }
}
