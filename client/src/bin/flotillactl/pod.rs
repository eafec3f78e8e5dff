//! Requests to the API server of Kubernetes, with the service account of the pod that this program runs in.

use anyhow::{Context as _, bail};
use bytes::Bytes;
use flotilla_client::{
    http::{Body, Client, Settings},
    text,
};
use http::{Request, StatusCode, header};
use serde_json::Value;
use std::{env, path::Path, time::Duration};
use tokio::time::timeout;

/// Folder with the token of a pod's service account, and the CA of the API server.
const ACCOUNT: &str = "/var/run/secrets/kubernetes.io/serviceaccount";
/// Largest answer that is read, in bytes.
const ANSWER_BYTES_MAX: usize = 128 << 20;
/// Longest wait for the creation of an object.
const CREATE_LIMIT: Duration = Duration::from_secs(60);

/// URL of the API server; `None` outside of a pod.
pub(crate) fn api_url() -> Option<String> {
    let variable = |name| env::var(name).ok().filter(|value| !value.is_empty());
    let host = variable("KUBERNETES_SERVICE_HOST")?;
    let host = if host.contains(':') { format!("[{host}]") } else { host };
    Some(format!("https://{host}:{}", variable("KUBERNETES_SERVICE_PORT").unwrap_or_else(|| "443".to_owned())))
}

/// A client of the API server.
pub(crate) struct Api {
    client: Client,
    url: String,
}

impl Api {
    pub(crate) fn open(url: &str) -> anyhow::Result<Self> {
        let authorities = Some(account_file("ca.crt")?.into_bytes());
        // A proxy of the environment is meant for the registry.
        let client = Client::new(Settings { authorities, proxies: None, ..Settings::default() })?;
        Ok(Self { client, url: url.to_owned() })
    }

    pub(crate) async fn get(&self, path: &str) -> anyhow::Result<Bytes> {
        let (status, body) = self.send(Request::get(format!("{}{path}", self.url)), Body::empty()).await?;
        ensure_success(status, &body)?;
        Ok(body)
    }

    /// Creates a Secret in the namespace of this pod. Returns false if one with its name exists.
    pub(crate) async fn create_secret(&self, secret: &Value) -> anyhow::Result<bool> {
        let url = format!("{}/api/v1/namespaces/{}/secrets", self.url, account_file("namespace")?.trim());
        let request = Request::post(url).header(header::CONTENT_TYPE, "application/json");
        let answer = self.send(request, Bytes::from(secret.to_string()).into());
        let (status, body) = timeout(CREATE_LIMIT, answer).await.context("the API server does not answer")??;
        if status == StatusCode::CONFLICT && field(&body, "reason").is_some_and(|reason| reason == "AlreadyExists") {
            return Ok(false);
        }
        ensure_success(status, &body)?;
        Ok(true)
    }

    async fn send(&self, request: http::request::Builder, body: Body) -> anyhow::Result<(StatusCode, Bytes)> {
        // The kubelet replaces the token before it expires.
        let bearer = format!("Bearer {}", account_file("token")?.trim());
        let request = request.header(header::AUTHORIZATION, bearer).header(header::ACCEPT, "application/json");
        let answer = self.client.send(request.body(body)?).await?.read(ANSWER_BYTES_MAX).await?;
        Ok((answer.status, answer.body))
    }
}

fn ensure_success(status: StatusCode, body: &[u8]) -> anyhow::Result<()> {
    if !status.is_success() {
        bail!("status {status}: {}", field(body, "message").as_deref().unwrap_or("no reason was given"));
    }
    Ok(())
}

/// A field of the object that describes a failure.
fn field(body: &[u8], name: &str) -> Option<String> {
    Some(serde_json::from_slice::<Value>(body).ok()?[name].as_str()?.to_owned())
}

fn account_file(name: &str) -> anyhow::Result<String> {
    text::read(&Path::new(ACCOUNT).join(name), text::FILE_BYTES_MAX)
        .with_context(|| format!("cannot read {ACCOUNT}/{name} (the pod needs automountServiceAccountToken)"))
}
