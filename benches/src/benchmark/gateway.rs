//! An S3 proxy in front of MinIO that emulates the objects of the seeded blobs.
//!
//! Each new leader lists the bucket, and marks the blobs whose objects are missing as suspect. So the objects must seem to
//! exist. But uploading a million of them takes longer than the benchmark, and MinIO would take the nodes' cores to list and
//! delete them. The gateway keeps only their keys, and answers `ListObjectsV2` and `DeleteObjects` for them. It forwards all
//! other requests unchanged.

use anyhow::{Context as _, Result};
use bytes::Bytes;
use clap::Args;
use http::{Method, Request, Response, header};
use http_body_util::{BodyExt as _, Either, Full, Limited};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::{TokioExecutor, TokioIo},
};
use parking_lot::Mutex;
use std::{
    collections::{BTreeMap, BTreeSet},
    fs, io,
    net::Ipv4Addr,
    ops::Bound,
    path::{Path, PathBuf},
    sync::Arc,
};
use tokio::{net::TcpListener, task::JoinSet};

/// Size of each seeded object.
pub(super) const OBJECT_BYTES: u64 = 4096;
/// Path of the counters of the answered requests. No bucket can have this name.
pub(super) const METRICS_PATH: &str = "/-/metrics";
pub(super) const REQUESTS_METRIC: &str = "gateway_requests_total";
const LIST_ACTION: &str = "ListObjectsV2";
/// MinIO's name for `DeleteObjects`, so that the report has one figure for both.
const DELETE_ACTION: &str = "DeleteMultipleObjects";
/// Keys in one page of a listing, as in S3.
const PAGE_KEYS_MAX: usize = 1_000;
const DELETE_BYTES_MAX: usize = 2 << 20;
const CONNECTIONS_MAX: usize = 10_000;

type Body = Either<Incoming, Full<Bytes>>;

#[derive(Args)]
pub(crate) struct Options {
    /// Port of MinIO on 127.0.0.1.
    #[arg(long)]
    to: u16,
    /// Port to listen on.
    #[arg(long)]
    port: u16,
    /// Directory with a file for each object to emulate. It is read once, at the start.
    #[arg(long)]
    objects: Option<PathBuf>,
}

struct Gateway {
    client: Client<HttpConnector, Body>,
    minio_port: u16,
    objects: Mutex<Objects>,
}

/// The emulated objects.
#[derive(Default)]
struct Objects {
    keys: BTreeSet<String>,
    /// The directory that contains all keys. MinIO has nothing in it, because a recovered cluster writes under a new prefix.
    prefix: Option<String>,
    /// Answered requests by S3 action.
    requests: BTreeMap<&'static str, u64>,
}

/// Serves until the process is stopped.
pub(crate) async fn run(options: &Options) -> Result<()> {
    let mut keys = BTreeSet::new();
    if let Some(directory) = &options.objects {
        collect_keys(directory, "", &mut keys).with_context(|| format!("cannot read {}", directory.display()))?;
    }

    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let client = Client::builder(TokioExecutor::new()).build(connector);
    let gateway = Arc::new(Gateway { client, minio_port: options.to, objects: Mutex::new(Objects::new(keys)) });

    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, options.port)).await?;
    let mut connections = JoinSet::new();
    loop {
        if connections.len() >= CONNECTIONS_MAX {
            connections.join_next().await;
        }
        let (stream, _) = listener.accept().await.context("cannot accept a connection")?;
        stream.set_nodelay(true)?;

        let gateway = gateway.clone();
        let service = service_fn(move |request| gateway.clone().handle(request));
        connections.spawn(http1::Builder::new().serve_connection(TokioIo::new(stream), service));
        while connections.try_join_next().is_some() {}
    }
}

fn collect_keys(directory: &Path, prefix: &str, keys: &mut BTreeSet<String>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let key = format!("{prefix}{}", entry.file_name().display());
        if entry.file_type()?.is_dir() {
            collect_keys(&entry.path(), &format!("{key}/"), keys)?;
        } else {
            keys.insert(key);
        }
    }
    Ok(())
}

impl Gateway {
    /// An error closes the connection, and the S3 client retries.
    async fn handle(self: Arc<Self>, request: Request<Incoming>) -> Result<Response<Body>> {
        let (head, body) = request.into_parts();
        if head.uri.path() == METRICS_PATH {
            return Ok(Response::new(Either::Right(self.objects.lock().metrics().into())));
        }

        let query = url::form_urlencoded::parse(head.uri.query().unwrap_or_default().as_bytes());
        let query: BTreeMap<String, String> = query.into_owned().collect();

        let is_list = head.method == Method::GET && query.contains_key("list-type");
        if is_list && let Some(listing) = self.objects.lock().list(&query) {
            return xml(listing);
        }

        let is_delete = head.method == Method::POST && query.contains_key("delete");
        if !is_delete {
            return self.forward(Request::from_parts(head, Either::Left(body))).await;
        }

        let body = Limited::new(body, DELETE_BYTES_MAX).collect().await.map_err(anyhow::Error::from_boxed)?.to_bytes();
        let result = self.objects.lock().delete(str::from_utf8(&body)?);
        match result {
            Some(result) => xml(result),
            None => self.forward(Request::from_parts(head, Either::Right(body.into()))).await,
        }
    }

    /// The header `Host` stays, because the request's signature covers it.
    async fn forward(&self, mut request: Request<Body>) -> Result<Response<Body>> {
        let path = request.uri().path_and_query().context("the request has no path")?;
        *request.uri_mut() = format!("http://127.0.0.1:{}{path}", self.minio_port).parse()?;
        Ok(self.client.request(request).await?.map(Either::Left))
    }
}

fn xml(text: String) -> Result<Response<Body>> {
    Ok(Response::builder().header(header::CONTENT_TYPE, "application/xml").body(Either::Right(text.into()))?)
}

// The keys of Flotilla's objects have no characters that XML escapes.
impl Objects {
    fn new(keys: BTreeSet<String>) -> Self {
        // The keys are sorted, so what the first and the last have in common, all have.
        let prefix = keys.first().zip(keys.last()).and_then(|(first, last)| {
            // A key ends with `<hour>/<shard>/<name>`.
            let directory = format!("{}/", first.rsplitn(4, '/').nth(3)?);
            last.starts_with(&directory).then_some(directory)
        });
        Self { keys, prefix, requests: BTreeMap::new() }
    }

    fn is_emulated(&self, key: &str) -> bool {
        self.prefix.as_ref().is_some_and(|prefix| key.starts_with(prefix))
    }

    /// The response to `ListObjectsV2`; `None` if MinIO has to answer it.
    fn list(&mut self, query: &BTreeMap<String, String>) -> Option<String> {
        let prefix = query.get("prefix").filter(|prefix| self.is_emulated(prefix))?;
        *self.requests.entry(LIST_ACTION).or_default() += 1;

        // A continuation token is the last key of the previous page.
        let start = match query.get("continuation-token").or(query.get("start-after")) {
            Some(after) if after >= prefix => Bound::Excluded(after.as_str()),
            _ => Bound::Included(prefix.as_str()),
        };
        let mut keys = self.keys.range::<str, _>((start, Bound::Unbounded)).take_while(|key| key.starts_with(prefix));
        let page: Vec<&String> = keys.by_ref().take(PAGE_KEYS_MAX).collect();

        let mut result = match page.last().filter(|_| keys.next().is_some()) {
            Some(last) => {
                format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{last}</NextContinuationToken>")
            }
            None => "<IsTruncated>false</IsTruncated>".to_owned(),
        };
        result
            .extend(page.iter().map(|key| format!("<Contents><Key>{key}</Key><Size>{OBJECT_BYTES}</Size></Contents>")));
        Some(format!("<ListBucketResult>{result}</ListBucketResult>"))
    }

    /// Deletes the emulated objects that the body of `DeleteObjects` names. Returns the response; `None` if the request also
    /// names other objects. MinIO then reports all as deleted, because S3 does so for keys that do not exist.
    fn delete(&mut self, request: &str) -> Option<String> {
        let keys: Vec<&str> =
            request.split("<Key>").skip(1).filter_map(|rest| Some(rest.split_once("</Key>")?.0)).collect();
        for key in &keys {
            self.keys.remove(*key);
        }
        if !keys.iter().all(|key| self.is_emulated(key)) {
            return None;
        }

        *self.requests.entry(DELETE_ACTION).or_default() += 1;
        let deleted: String = keys.iter().map(|key| format!("<Deleted><Key>{key}</Key></Deleted>")).collect();
        Some(format!("<DeleteResult>{deleted}</DeleteResult>"))
    }

    fn metrics(&self) -> String {
        self.requests
            .iter()
            .map(|(action, count)| format!("{REQUESTS_METRIC}{{name=\"{action}\"}} {count}\n"))
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn objects(count: usize) -> Objects {
        Objects::new((0..count).map(|number| format!("root/old/7/ab/{number:04}")).collect())
    }

    fn list(objects: &mut Objects, query: &[(&str, &str)]) -> Option<String> {
        objects.list(&query.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect())
    }

    #[test]
    fn a_listing_continues_after_its_token() {
        let mut objects = objects(1_001);

        let first = list(&mut objects, &[("prefix", "root/old/")]).unwrap();
        let second =
            list(&mut objects, &[("prefix", "root/old/"), ("continuation-token", "root/old/7/ab/0999")]).unwrap();

        assert!(first.contains("<NextContinuationToken>root/old/7/ab/0999<"));
        assert!(second.contains("<IsTruncated>false<"));
        assert_eq!([first, second].map(|page| page.matches("<Key>").count()), [1_000, 1]);
        assert_eq!(objects.metrics(), "gateway_requests_total{name=\"ListObjectsV2\"} 2\n");
    }

    #[test]
    fn other_prefixes_are_left_to_minio() {
        assert_eq!(list(&mut objects(3), &[("prefix", "root/new/")]), None);
        assert_eq!(list(&mut objects(0), &[("prefix", "root/old/")]), None);
        assert!(!list(&mut objects(3), &[("prefix", "root/old/6/")]).unwrap().contains("<Key>"));
    }

    #[test]
    fn a_delete_is_forwarded_only_if_it_names_a_real_object() {
        let mut objects = objects(3);

        let answered = objects.delete("<Object><Key>root/old/7/ab/0000</Key></Object>");
        let forwarded = objects.delete("<Key>root/old/7/ab/0001</Key><Key>root/new/1/ab/0000</Key>");

        assert!(answered.unwrap().contains("<Deleted><Key>root/old/7/ab/0000</Key>"));
        assert_eq!(forwarded, None);
        assert_eq!(Vec::from_iter(objects.keys), ["root/old/7/ab/0002"]);
    }
}
