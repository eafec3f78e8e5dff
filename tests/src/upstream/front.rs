use crate::token_server::SERVICE;
use anyhow::{Result, bail, ensure};
use base64::{Engine as _, engine::general_purpose::URL_SAFE_NO_PAD};
use bytes::Bytes;
use flotilla_client::http::{Body, Client, Reply, Settings};
use futures_util::stream;
use http::{HeaderName, Method, Request, Response, StatusCode, header, request::Parts};
use hyper::{body::Incoming, server::conn::http1, service::service_fn};
use hyper_util::rt::TokioIo;
use parking_lot::{Mutex, MutexGuard};
use serde_json::Value;
use std::{io, mem, sync::Arc, time::Duration};
use tokio::{
    net::TcpListener,
    task::{JoinSet, yield_now},
    time::{Instant, sleep_until},
};

/// Changes to the responses; none by default.
#[derive(Clone, Debug, Default)]
pub struct Behavior {
    /// Closes every connection without a response.
    pub off: bool,
    /// Status of all responses, and the seconds in their `Retry-After`.
    pub refusal: Option<(u16, Option<u64>)>,
    /// Redirects blobs and manifests to another port. Like S3, that port refuses requests with credentials.
    pub redirects: bool,
    /// Speed of a blob in bytes per second.
    pub speed: Option<u64>,
    /// Number of bytes after which a blob breaks off.
    pub breaks_after: Option<u64>,
    /// Changes the first byte of each blob.
    pub damages: bool,
    /// Refuses `HEAD` for blobs, like public.ecr.aws.
    pub refuses_head: bool,
}

/// A recorded request.
#[derive(Clone, Debug)]
pub struct Seen {
    /// Its method.
    pub method: Method,
    /// Its path, without the query.
    pub path: String,
    /// Its `Authorization`.
    pub authorization: Option<String>,
    /// True if it went to the port to which requests are redirected.
    pub is_store: bool,
    /// Status of the response; 0 if there was none.
    pub status: u16,
}

impl Seen {
    /// True if the request transferred content: a blob or a manifest.
    pub fn is_fetch(&self) -> bool {
        let is_content = self.path.contains("/blobs/") || self.path.contains("/manifests/");
        self.method == Method::GET && is_content && [200, 206].contains(&self.status)
    }
}

/// The server in front of the registry.
pub(super) struct Front {
    client: Client,
    registry: String,
    /// Address to which requests are redirected.
    store: String,
    /// URL of the token server; `None` if everybody may pull.
    realm: Option<String>,
    behavior: Mutex<Behavior>,
    seen: Mutex<Vec<Seen>>,
}

impl Front {
    pub(super) fn new(registry: String, store: String, realm: Option<String>) -> Result<Self> {
        let client = Client::new(Settings { proxies: None, ..Settings::default() })?;
        Ok(Self { client, registry, store, realm, behavior: Mutex::default(), seen: Mutex::default() })
    }

    pub(super) fn behave(&self, behavior: Behavior) {
        *lock(&self.behavior) = behavior;
    }

    pub(super) fn seen(&self) -> Vec<Seen> {
        mem::take(&mut lock(&self.seen))
    }

    pub(super) async fn serve(self: Arc<Self>, listener: TcpListener, is_store: bool) {
        let mut connections = JoinSet::new();
        while let Ok((stream, _)) = listener.accept().await {
            let front = self.clone();
            connections.spawn(async move {
                let service = service_fn(move |request| front.clone().answer(is_store, request));
                // Ignore errors: the front breaks connections on purpose.
                let _ = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
            });
            while connections.try_join_next().is_some() {}
        }
    }

    /// Answers and records a request. An error closes the connection without a response.
    async fn answer(self: Arc<Self>, is_store: bool, request: Request<Incoming>) -> Result<Response<Body>> {
        let (head, _) = request.into_parts();
        let response = self.respond(is_store, &head).await;
        lock(&self.seen).push(Seen {
            path: head.uri.path().to_owned(),
            authorization: authorization(&head).map(str::to_owned),
            is_store,
            status: response.as_ref().map_or(0, |response| response.status().as_u16()),
            method: head.method,
        });
        response
    }

    async fn respond(&self, is_store: bool, head: &Parts) -> Result<Response<Body>> {
        let behavior = lock(&self.behavior).clone();
        ensure!(!behavior.off, "off");
        if let Some((status, wait)) = behavior.refusal {
            let wait = wait.map(|seconds| (header::RETRY_AFTER, seconds.to_string()));
            return plain(status, wait);
        }
        let (path, authorization) = (head.uri.path(), authorization(head));
        if is_store && authorization.is_some() {
            return plain(400, None);
        }
        if let (Some(realm), false) = (&self.realm, is_store)
            && !authorization.is_some_and(|token| permits(token, repository(path)))
        {
            return plain(401, Some((header::WWW_AUTHENTICATE, challenge(realm, repository(path)))));
        }
        let is_blob = path.contains("/blobs/");
        if is_blob && behavior.refuses_head && head.method == Method::HEAD {
            return plain(401, None);
        }
        if (is_blob || path.contains("/manifests/")) && behavior.redirects && !is_store {
            return plain(307, Some((header::LOCATION, format!("http://{}{path}?signature=1", self.store))));
        }
        self.forward(head, if is_blob { behavior } else { Behavior::default() }).await
    }

    async fn forward(&self, head: &Parts, behavior: Behavior) -> Result<Response<Body>> {
        let mut request = Request::new(Body::empty());
        *request.method_mut() = head.method.clone();
        *request.uri_mut() = format!("http://{}{}", self.registry, head.uri).parse()?;
        for name in [header::ACCEPT, header::RANGE, header::IF_NONE_MATCH] {
            for value in head.headers.get_all(&name) {
                request.headers_mut().append(&name, value.clone());
            }
        }
        let reply = self.client.send(request).await?;
        let mut response = Response::new(Body::empty());
        (*response.status_mut(), *response.headers_mut()) = (reply.status, reply.headers.clone());
        // Hop-by-hop headers of the connection to the registry.
        for name in [header::TRANSFER_ENCODING, header::CONNECTION] {
            response.headers_mut().remove(name);
        }
        if head.method != Method::HEAD {
            let length = reply.headers.get(header::CONTENT_LENGTH);
            let length = length.and_then(|length| length.to_str().ok()?.parse().ok());
            let transfer = Transfer { reply, behavior, began: Instant::now(), sent: 0 };
            let pieces = stream::try_unfold(transfer, |mut transfer| async move {
                let next = transfer.next().await.map_err(io::Error::other)?;
                Ok::<_, io::Error>(next.map(|bytes| (bytes, transfer)))
            });
            *response.body_mut() = Body::stream(pieces, length);
        }
        Ok(response)
    }
}

/// A body on its way to the client.
struct Transfer {
    reply: Reply,
    behavior: Behavior,
    began: Instant,
    sent: u64,
}

impl Transfer {
    async fn next(&mut self) -> Result<Option<Bytes>> {
        let Behavior { speed, breaks_after, damages, .. } = self.behavior;
        if breaks_after == Some(self.sent) {
            // What was sent so far leaves the server while this waits.
            yield_now().await;
            bail!("broken off");
        }
        let Some(mut bytes) = self.reply.chunk().await? else { return Ok(None) };
        if damages && self.sent == 0 && !bytes.is_empty() {
            let mut changed = bytes.to_vec();
            changed[0] ^= 1;
            bytes = changed.into();
        }
        if let Some(limit) = breaks_after {
            bytes.truncate(usize::try_from(limit - self.sent).unwrap_or(usize::MAX));
        }
        self.sent += bytes.len() as u64;
        if let Some(speed) = speed {
            sleep_until(self.began + Duration::from_secs_f64(self.sent as f64 / speed as f64)).await;
        }
        Ok(Some(bytes))
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

/// A response with a short text and one header.
fn plain(status: u16, field: Option<(HeaderName, String)>) -> Result<Response<Body>> {
    let status = StatusCode::from_u16(status)?;
    let mut response = Response::new(Body::from(Bytes::from(format!("{status}\n"))));
    *response.status_mut() = status;
    if let Some((name, value)) = field {
        response.headers_mut().insert(name, value.parse()?);
    }
    Ok(response)
}

fn authorization(head: &Parts) -> Option<&str> {
    head.headers.get(header::AUTHORIZATION)?.to_str().ok()
}

/// Repository in a path; empty for `/v2/`.
fn repository(path: &str) -> &str {
    let ends = ["/blobs/", "/manifests/", "/tags/", "/referrers/"].into_iter().filter_map(|part| path.rfind(part));
    path[..ends.max().unwrap_or_default()].trim_start_matches("/v2/")
}

/// The challenge for a repository. For `/v2/`, it names a repository that does not exist, like ghcr.io.
fn challenge(realm: &str, repository: &str) -> String {
    let repository = if repository.is_empty() { "user/image" } else { repository };
    format!("Bearer realm=\"{realm}\",service=\"{SERVICE}\",scope=\"repository:{repository}:pull\"")
}

/// True if a token permits pulls from the repository. Its signature is not checked.
fn permits(token: &str, repository: &str) -> bool {
    let payload = token.strip_prefix("Bearer ").and_then(|token| token.split('.').nth(1)).unwrap_or_default();
    let payload = URL_SAFE_NO_PAD.decode(payload).unwrap_or_default();
    let payload: Value = serde_json::from_slice(&payload).unwrap_or_default();
    let covers = |access: &Value| {
        let mut actions = access["actions"].as_array().into_iter().flatten();
        access["name"] == repository && actions.any(|action| action == "pull")
    };
    repository.is_empty() || payload["access"].as_array().into_iter().flatten().any(covers)
}
