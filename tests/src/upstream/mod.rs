//! An upstream registry for the pull-through cache: Debian's `docker-registry` behind a front that records all requests. The front
//! can demand tokens, redirect, limit the speed, refuse, break off or damage blobs.

mod debian;
mod front;

pub use debian::Debian;
pub use front::{Behavior, Seen};

use crate::{
    http::{Noise, OCI_MANIFEST, digest_of, manifest},
    images::Layout,
    ports,
    token_server::{Named, Signed, TokenServer, User},
};
use anyhow::{Context, Result};
use flotilla_client::{Registry, http::Body};
use flotilla_proto::oci::RepositoryName;
use front::Front;
use futures_util::stream;
use std::sync::Arc;
use tokio::{net::TcpListener, task::JoinSet};

/// A running upstream.
pub struct Upstream {
    /// `host:port` of the front.
    pub listen: String,
    /// Issues the tokens, if the front demands them.
    pub tokens: Option<TokenServer>,
    /// Client of `docker-registry` itself: its requests are not recorded.
    pub registry: Registry,
    front: Arc<Front>,
    _tasks: JoinSet<()>,
    _process: Debian,
}

impl Upstream {
    /// Starts an upstream for everybody.
    pub async fn start() -> Result<Self> {
        Self::start_with(None).await
    }

    /// Starts an upstream that demands tokens. Only `users` get them.
    pub async fn start_private(users: Vec<User>) -> Result<Self> {
        let tokens = TokenServer::start(Signed::Es256, Named::Libtrust, users).await?;
        Self::start_with(Some(tokens)).await
    }

    async fn start_with(tokens: Option<TokenServer>) -> Result<Self> {
        let process = Debian::start("").await?;
        let (listen, store) = (ports::address(), ports::address());
        let realm = tokens.as_ref().map(|tokens| format!("http://{}/token", tokens.listen));
        let front = Arc::new(Front::new(process.listen.clone(), store.clone(), realm)?);
        let mut tasks = JoinSet::new();
        for (address, is_store) in [(&listen, false), (&store, true)] {
            tasks.spawn(front.clone().serve(TcpListener::bind(address).await?, is_store));
        }
        let registry = Registry::new(&process.url())?;
        Ok(Self { listen, tokens, registry, front, _tasks: tasks, _process: process })
    }

    /// Address for `proxy.remoteurl`.
    pub fn url(&self) -> String {
        format!("http://{}", self.listen)
    }

    /// Sets the behavior for the following requests.
    pub fn behave(&self, behavior: Behavior) {
        self.front.behave(behavior);
    }

    /// Requests since the last call, in the order of their responses.
    pub fn seen(&self) -> Vec<Seen> {
        self.front.seen()
    }

    /// Pushes an image or an index under a tag.
    pub async fn push(&self, repository: &str, tag: &str, layout: &Layout) -> Result<()> {
        let repository: RepositoryName = repository.parse()?;
        for (digest, _) in &layout.blobs {
            self.registry.push_blob(&repository, &digest.parse()?, layout.read(digest)?.into()).await?;
        }
        for digest in &layout.manifests {
            let reference = if *digest == layout.digest { tag } else { digest.as_str() };
            let body = layout.read(digest)?;
            let document: serde_json::Value = serde_json::from_slice(&body)?;
            let media_type = document["mediaType"].as_str().context("a manifest has a media type")?;
            self.registry.put_manifest(&repository, &reference.parse()?, media_type, body).await?;
        }
        Ok(())
    }

    /// Pushes an image with one layer of noise, which is never in memory as a whole. Returns the digest of the layer.
    pub async fn push_noise(&self, repository: &str, tag: &str, seed: u64, size: u64) -> Result<String> {
        let name: RepositoryName = repository.parse()?;
        let mut noise = Noise::new(seed, size);
        let layer = noise.digest();
        let body = Body::stream(stream::iter(std::iter::from_fn(move || noise.take().map(Ok))), Some(size));
        self.registry.push_blob(&name, &layer.parse()?, body).await?;
        let config = format!(r#"{{"layer":"{layer}"}}"#);
        let config_digest = digest_of(config.as_bytes());
        let body = manifest(&config_digest, config.len() as u64, &[(layer.clone(), size)]);
        self.registry.push_blob(&name, &config_digest.parse()?, Body::from(bytes::Bytes::from(config))).await?;
        self.registry.put_manifest(&name, &tag.parse()?, OCI_MANIFEST, body.into()).await?;
        Ok(layer)
    }
}
