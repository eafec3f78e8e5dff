//! The requests that read, write, list and delete objects.

use super::{
    Service, Shared,
    failure::{Failure, Kind},
    transport::PAYLOAD,
};
use crate::{
    Error, Key, Operation,
    bucket::{
        ATTEMPT, ATTEMPTS, BACKOFF, BACKOFF_MAX, Base, Bucket, COMPLETE, Content, Entry, Listing, Multipart, PAGE,
        Part, SHORT, TRANSFER, hash,
    },
    budget::Payload,
};
use async_trait::async_trait;
use bytes::Bytes;
use flotilla_base::backoff::Backoff;
use futures_util::{StreamExt as _, TryStreamExt as _};
use md5::Md5;
use object_store::{
    GetOptions, ObjectMeta, ObjectStoreExt as _, PutPayload, list::PaginatedListOptions, multipart::PartId, path::Path,
};
use std::{ops::Range, time::Duration};
use tokio::time::{sleep, timeout};

impl Shared {
    /// Repeats a request. A store that fails gets a few attempts, so that clients soon learn of it. A store that throttles is
    /// waited for until `limit`. `action` and `path` describe the request.
    async fn send<T, F: Future<Output = object_store::Result<T>>>(
        &self,
        (operation, limit): (Operation, Duration),
        (action, path): (&str, &str),
        attempt: impl Fn() -> F,
    ) -> Result<T, Error> {
        let attempts = async {
            let mut left = ATTEMPTS;
            let mut backoff = Backoff::new(BACKOFF, BACKOFF_MAX);
            loop {
                let failure = match timeout(ATTEMPT, attempt()).await {
                    Ok(Ok(answer)) => return Ok(answer),
                    Ok(Err(error)) => Failure::of(&error),
                    Err(_) => Failure { kind: Kind::Temporary, text: format!("no answer in {} s", ATTEMPT.as_secs()) },
                };
                match failure.kind {
                    Kind::Throttled => {}
                    Kind::Internal | Kind::Temporary | Kind::UploadLost if left > 1 => left -= 1,
                    _ => return Err(failure.into_error(action, path)),
                }
                self.base.metrics.retried(operation);
                sleep(backoff.next_pause().mul_f64(rand::random_range(0.5..1.0))).await;
            }
        };
        self.base.send(operation, limit, attempts).await
    }

    /// The client that reaches an object, and its name there.
    pub(super) async fn locate(&self, path: &str) -> Result<(&dyn Service, Path), Error> {
        let location = Path::parse(path).map_err(|error| Error::refused(error.to_string()))?;
        Ok((self.slashed_for(path).await?.unwrap_or(&*self.service), location))
    }

    /// A whole object; `None` if it does not exist.
    pub(super) async fn get_small(&self, path: &str) -> Result<Option<Bytes>, Error> {
        let (service, location) = self.locate(path).await?;
        let attempt = || async { service.get(&location).await?.bytes().await };
        match self.send((Operation::Read, SHORT), ("GET", path), attempt).await {
            Err(Error::NotFound { .. }) => Ok(None),
            other => other.map(Some),
        }
    }

    pub(super) async fn put_small(&self, path: &str, content: Bytes) -> Result<(), Error> {
        let mut buffer = self.base.budget.buffer();
        buffer.push(content).await?;
        self.put_within(SHORT, path, &buffer.freeze()).await
    }

    async fn put_within(&self, limit: Duration, path: &str, payload: &Payload) -> Result<(), Error> {
        let (service, location) = self.locate(path).await?;
        let md5 = hash::<Md5>(payload).await?.into();
        let attempt = || PAYLOAD.scope((payload.clone(), md5), service.put(&location, PutPayload::new()));
        self.send((Operation::Put, limit), ("PUT", path), attempt).await.map(drop)
    }

    pub(super) async fn delete(&self, key: &Key) -> Result<(), Error> {
        let path = self.base.path(key);
        let ((service, location), slash) = (self.locate(&path).await?, self.slash(&path).await?);
        let attempt = || async {
            match &self.container {
                Some(container) => container.delete(&format!("{slash}{path}")).await,
                None => service.delete(&location).await,
            }
        };
        match self.send((Operation::Delete, SHORT), ("DELETE", &path), attempt).await {
            Err(Error::NotFound { .. }) => Ok(()),
            other => other,
        }
    }

    /// One page of the names that begin with `under`. The crate removes a slash at the start or the end of each.
    pub(super) async fn names(
        &self,
        under: &str,
        start: Option<String>,
        token: Option<&str>,
    ) -> Result<Listing, Error> {
        let options = PaginatedListOptions {
            offset: start.filter(|_| token.is_none()),
            page_token: token.map(str::to_owned),
            max_keys: Some(PAGE.into()),
            ..PaginatedListOptions::default()
        };
        let attempt = || self.service.list_paginated(Some(under).filter(|under| !under.is_empty()), options.clone());
        let page = self.send((Operation::List, SHORT), ("LIST", under), attempt).await?;
        let entry = |object: ObjectMeta| Entry {
            path: object.location.into(),
            length: object.size,
            modified_ms: object.last_modified.timestamp_millis().try_into().unwrap_or(0),
        };
        // Consoles and mounts stand in for a folder by an empty object. Only registry:2 can have left empty files.
        let is_file =
            |entry: &Entry| entry.length > 0 || entry.path.ends_with("/link") || entry.path.ends_with("/data");
        let entries = page.result.objects.into_iter().map(entry).filter(is_file).collect();
        let token = page.page_token.filter(|token| !token.is_empty());
        Ok(Listing { entries, more: token.is_some(), token })
    }
}

#[async_trait]
impl Bucket for Shared {
    fn base(&self) -> &Base {
        &self.base
    }

    async fn get(&self, path: &str, range: Range<u64>) -> Result<Option<(u64, Content)>, Error> {
        let (service, location) = self.locate(path).await?;
        let attempt = || async {
            match service.get_opts(&location, GetOptions::new().with_range(Some(range.clone()))).await {
                Err(error) if Failure::of(&error).kind == Kind::PastTheEnd => Ok(None),
                other => other.map(Some),
            }
        };
        Ok(self.send((Operation::Read, SHORT), ("GET", path), attempt).await?.map(|found| {
            let length = found.range.end - found.range.start;
            (length, found.into_stream().map_err(|error| Failure::of(&error).text).boxed())
        }))
    }

    async fn head(&self, path: &str) -> Result<Option<u64>, Error> {
        let (service, location) = self.locate(path).await?;
        let attempt = || async {
            match service.head(&location).await {
                Ok(found) => Ok(found.size),
                // Only the response to GET has a body, which tells a missing object from a missing bucket.
                Err(_) => {
                    Ok(service.get_opts(&location, GetOptions::new().with_range(Some(0..1_u64))).await?.meta.size)
                }
            }
        };
        match self.send((Operation::Length, SHORT), ("HEAD", path), attempt).await {
            Err(Error::NotFound { .. }) => Ok(None),
            other => other.map(Some),
        }
    }

    async fn put(&self, path: &str, payload: &Payload) -> Result<(), Error> {
        self.put_within(TRANSFER, path, payload).await
    }

    async fn create(&self, path: &str) -> Result<Multipart, Error> {
        let (service, location) = self.locate(path).await?;
        let id = self.send((Operation::Create, SHORT), ("BEGIN", path), || service.create_multipart(&location)).await?;
        Ok(Multipart { id, has_crcs: false })
    }

    async fn put_part(&self, path: &str, upload: &Multipart, number: u16, payload: &Payload) -> Result<String, Error> {
        let ((service, location), id, index) = (self.locate(path).await?, upload.id.clone(), usize::from(number) - 1);
        let md5 = hash::<Md5>(payload).await?.into();
        let attempt =
            || PAYLOAD.scope((payload.clone(), md5), service.put_part(&location, &id, index, PutPayload::new()));
        Ok(self.send((Operation::Part, TRANSFER), ("PUT a part of", path), attempt).await?.content_id)
    }

    async fn complete(&self, path: &str, upload: &Multipart, parts: Vec<Part>) -> Result<(), Error> {
        let ((service, location), id) = (self.locate(path).await?, upload.id.clone());
        let parts: Vec<PartId> = parts.into_iter().map(|part| PartId { content_id: part.tag }).collect();
        let attempt = || service.complete_multipart(&location, &id, parts.clone());
        self.send((Operation::Complete, COMPLETE), ("COMPLETE", path), attempt).await.map(drop)
    }

    async fn cancel(&self, path: &str, id: &str) -> Result<(), Error> {
        let ((service, location), id) = (self.locate(path).await?, id.to_owned());
        self.send((Operation::Abort, SHORT), ("ABORT", path), || service.abort_multipart(&location, &id)).await
    }

    async fn page(&self, under: &str, after: Option<&str>, token: Option<&str>) -> Result<Listing, Error> {
        let slash = self.slash(under).await?;
        // Names with a slash in front sort before digits. Without it they would be out of order, so the root is listed after them.
        let start = after.map(|after| format!("{slash}{after}")).or_else(|| under.is_empty().then(|| "/~".to_owned()));
        let mut page = self.names(&format!("{slash}{under}"), start, token).await?;
        // Older services ignore where a listing should start.
        let early = page.entries.iter().take_while(|entry| after.is_some_and(|after| *entry.path <= *after)).count();
        page.entries.drain(..early);
        Ok(page)
    }
}
