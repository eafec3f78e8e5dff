//! Tags and referrers of upstreams. If an upstream cannot be asked, they come from the cache, or from its last answer.

use super::{Error, Image, Proxy, UPSTREAM_WAIT, last::question};
use crate::{
    auth::{Grant, Pull},
    registry::{Page, Referrer, Referrers},
};
use flotilla_client::registry as client;
use flotilla_proto::oci::{Digest, Reference};
use std::{sync::Arc, time::Duration};
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::timeout,
};

/// Maximum number of lists that a node fetches at once. Everybody who may push to an upstream can make them large.
const FETCHES_MAX: usize = 8;
/// Maximum memory of all remembered lists, in bytes.
const BYTES_MAX: usize = 64 << 20;
/// Approximate memory of a text in a list, apart from its content.
const TEXT_BYTES: usize = 48;

/// Limits the memory of lists.
pub(super) struct Room {
    fetches: Semaphore,
    bytes: Arc<Semaphore>,
}

impl Default for Room {
    fn default() -> Self {
        Self { fetches: Semaphore::new(FETCHES_MAX), bytes: Arc::new(Semaphore::new(BYTES_MAX)) }
    }
}

impl Room {
    /// Reserves the memory of a list, if there is enough left.
    fn hold<T>(&self, items: Vec<T>, bytes: fn(&T) -> usize) -> List<T> {
        let bytes = u32::try_from(items.iter().map(bytes).sum::<usize>()).unwrap_or(u32::MAX);
        List { items, room: self.bytes.clone().try_acquire_many_owned(bytes).ok() }
    }
}

/// A sorted list of an upstream.
pub(super) struct List<T> {
    items: Vec<T>,
    /// Without it, the list must not be remembered.
    room: Option<OwnedSemaphorePermit>,
}

impl Proxy {
    /// At most `limit` tags of an image after `last`. The second value is true if they come from the cache.
    pub(crate) async fn tags(
        &self,
        grant: &Grant<Pull>,
        image: &Image,
        last: Option<&str>,
        limit: usize,
    ) -> Result<(Page, bool), Error> {
        let (proxy, wanted) = (self.clone(), image.clone());
        let look = move || async move {
            let fetch = async {
                let mut tags = proxy.upstream(&wanted).tags(&wanted).await?;
                tags.sort_unstable();
                Ok(tags)
            };
            proxy.fetch_list(&wanted, fetch, |tag| TEXT_BYTES + tag.len()).await
        };
        let remote = async {
            let tags = self.0.tags.get(image.repository().clone(), look).await?;
            let next = tags.items.iter().filter(|tag| last.is_none_or(|last| tag.as_str() > last));
            Ok(Page::cut(next.take(limit.saturating_add(1)).cloned().collect(), limit))
        };
        self.list(image, remote, self.0.parts.registry.tags(grant, last, limit).await.ok()).await
    }

    /// At most `limit` referrers of `subject` after the digest `after`, optionally of one artifact type. The second value is true if
    /// they come from the cache.
    pub(crate) async fn referrers(
        &self,
        grant: &Grant<Pull>,
        image: &Image,
        subject: &Digest,
        artifact_type: Option<&str>,
        after: Option<Digest>,
        limit: usize,
    ) -> Result<(Referrers, bool), Error> {
        let is_next = |referrer: &&Referrer| {
            after.is_none_or(|after| referrer.digest > after)
                && artifact_type.is_none_or(|wanted| referrer.artifact_type.as_deref() == Some(wanted))
        };
        let page = |all: &[Referrer]| Referrers::first_of(all.iter().filter(is_next), limit);
        let question = question(image, subject);
        let (last, stored) = (
            self.0.last.get(&question),
            self.0.parts.registry.referrers(grant, subject, artifact_type, after, limit).await,
        );
        // An empty list would mean that there are none.
        let stored = stored.ok().filter(|found| !found.page.is_empty());
        let had_some = last.as_ref().map_or(stored.is_some(), |last| !last.is_empty());
        let (proxy, wanted, of) = (self.clone(), image.clone(), *subject);
        let look = move || async move {
            let fetch = async {
                let found = sorted(proxy.upstream(&wanted).referrers(&wanted, &of).await?);
                // Status 404 looks like an empty list, also if the upstream has lost the whole image.
                if found.is_empty() && had_some {
                    proxy.upstream(&wanted).head(&wanted, &Reference::Digest(of)).await?;
                }
                proxy.0.last.set(question, Some(&found));
                Ok(found)
            };
            proxy.fetch_list(&wanted, fetch, memory_of).await
        };
        let remote =
            async { Ok(page(&self.0.referrers.get((image.repository().clone(), *subject), look).await?.items)) };
        match self.list(image, remote, last.as_deref().map(page).or(stored)).await {
            Err(error) if error.is_outage() && self.was_none(image, &question).await => Ok((page(&[]), true)),
            Err(Error::Absent { .. }) => Ok((page(&[]), false)),
            listed => listed,
        }
    }

    /// Fetches a list when it is its turn. Also returns the time for which the result may be remembered.
    async fn fetch_list<T>(
        &self,
        image: &Image,
        fetch: impl Future<Output = Result<Vec<T>, Error>>,
        bytes: fn(&T) -> usize,
    ) -> (Result<Arc<List<T>>, Error>, Duration) {
        let room = &self.0.list_room;
        let Ok(_turn) = timeout(UPSTREAM_WAIT, room.fetches.acquire()).await else {
            return (Err(Error::busy(&self.upstream(image).name)), Duration::ZERO);
        };
        let result = fetch.await.map(|items| Arc::new(room.hold(items, bytes)));
        let life =
            if result.as_ref().is_ok_and(|list| list.room.is_none()) { Duration::ZERO } else { self.life(&result) };
        (result, life)
    }

    /// The list of the upstream. If the upstream fails or is slow, the `cached` one; then the second value is true. Without one, it
    /// does not wait for the end of an outage: clients also ask for referrers while they pull cached images.
    async fn list<T>(
        &self,
        image: &Image,
        remote: impl Future<Output = Result<T, Error>>,
        cached: Option<T>,
    ) -> Result<(T, bool), Error> {
        let Some(cached) = cached else { return Ok((remote.await?, false)) };
        // A long list takes many requests, so a working upstream gets more time than for a tag.
        match timeout(self.upstream(image).patience() * 4, remote).await {
            Ok(Ok(list)) => Ok((list, false)),
            Ok(Err(error @ Error::Absent { is_stated: true, .. })) if self.0.config.follow_deletes => Err(error),
            Ok(Err(_)) | Err(_) => Ok((cached, true)),
        }
    }
}

/// Approximate memory of a referrer in bytes.
pub(super) fn memory_of(referrer: &Referrer) -> usize {
    let annotations = referrer.annotations.iter().flat_map(|(key, value)| [key, value]);
    let texts = annotations.chain(&referrer.artifact_type).chain([&referrer.media_type]);
    size_of::<Referrer>() + texts.map(|text| TEXT_BYTES + text.len()).sum::<usize>()
}

fn sorted(found: Vec<client::Referrer>) -> Vec<Referrer> {
    let convert = |client::Referrer { digest, media_type, size, artifact_type, annotations }| Referrer {
        digest,
        media_type,
        size,
        artifact_type,
        annotations,
    };
    let mut referrers: Vec<_> = found.into_iter().map(convert).collect();
    referrers.sort_unstable_by_key(|referrer| referrer.digest);
    referrers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_only_remembered_while_there_is_room() {
        let room = Room::default();
        let hold = |bytes: usize| room.hold(vec![bytes / 2; 2], |bytes| *bytes);
        let first = hold(BYTES_MAX - 100);
        assert!(first.room.is_some() && hold(100).room.is_some());
        assert!(hold(102).room.is_none() && hold(usize::MAX).room.is_none());
        drop(first);
        assert!(hold(BYTES_MAX).room.is_some());
    }
}
