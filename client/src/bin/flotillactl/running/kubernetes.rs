//! Lists the pods and workloads of a Kubernetes cluster.

use super::workloads::Object;
use crate::pod;
use anyhow::{Context as _, bail, ensure};
use bytes::Bytes;
use flotilla_client::{platform, text};
use serde::Deserialize;
use std::{collections::BTreeSet, env, process::Stdio, time::Duration};
use tokio::{process::Command, time::timeout};
use url::form_urlencoded;

/// API groups and resources. The `ClusterRole` of the chart has the same.
const RESOURCES: [(&str, &str); 8] = [
    ("apis/apps", "deployments"),
    ("apis/apps", "replicasets"),
    ("apis/apps", "statefulsets"),
    ("apis/apps", "daemonsets"),
    ("apis/batch", "cronjobs"),
    ("apis/batch", "jobs"),
    ("api", "replicationcontrollers"),
    ("api", "pods"),
];
/// Number of objects on a page.
const PAGE_ITEMS: usize = 250;
/// Maximum number of pages of one resource.
const PAGES_MAX: usize = 10_000;
/// Longest wait for a page.
const PAGE_LIMIT: Duration = Duration::from_secs(60);
/// Longest wait for all pages of one resource from kubectl.
const LIST_LIMIT: Duration = Duration::from_secs(300);

/// The way to the API server.
pub(super) enum Kubernetes {
    /// With the service account of this pod.
    Pod { url: String },
    /// Through `kubectl`, which knows all ways to log in.
    Kubectl { context: String },
}

#[derive(Deserialize)]
struct Page {
    metadata: PageMetadata,
    items: Vec<Object>,
}

#[derive(Deserialize)]
struct PageMetadata {
    /// Empty on the last page.
    #[serde(default, rename = "continue")]
    next: String,
}

impl Kubernetes {
    /// Prefers a kubeconfig to the service account, as `kubectl` does. The context is chosen once, so that a later
    /// `kubectl config use-context` does not replace the report with that of another cluster.
    pub(super) async fn find(context: Option<String>) -> anyhow::Result<Self> {
        if let Some(context) = context {
            return Ok(Self::Kubectl { context });
        }
        let variable = |name| env::var(name).ok().filter(|value| !value.is_empty());
        let has_default = platform::home().is_some_and(|home| home.join(".kube/config").exists());
        let has_kubeconfig = has_default || variable("KUBECONFIG").is_some();
        if !has_kubeconfig && let Some(url) = pod::api_url() {
            return Ok(Self::Pod { url });
        }
        let current = kubectl(&["config", "current-context"]).await;
        let current = current.context("found no Kubernetes cluster (for a list of images, pass --file)")?;
        Ok(Self::Kubectl { context: text::decode(&current).trim().to_owned() })
    }

    /// The images of all namespaces. Fails if any page is missing.
    pub(super) async fn images(&self) -> anyhow::Result<BTreeSet<String>> {
        match self {
            Self::Kubectl { context } => list_by_kubectl(context).await,
            Self::Pod { url } => {
                let api = pod::Api::open(url)?;
                list_all(async |path| api.get(path).await).await
            }
        }
    }
}

/// Lets kubectl make the paths: up to version 1.33, `get --raw` drops the path of the server's URL, and may reach another cluster.
async fn list_by_kubectl(context: &str) -> anyhow::Result<BTreeSet<String>> {
    let mut images = BTreeSet::new();
    for (group, resource) in RESOURCES {
        let name =
            group.strip_prefix("apis/").map_or_else(|| resource.to_owned(), |group| format!("{resource}.{group}"));
        let list = async {
            let arguments = ["--context", context, "get", &name, "--all-namespaces", "--output=json"];
            let json = timeout(LIST_LIMIT, kubectl(&arguments)).await.context("the API server does not answer")??;
            serde_json::from_slice::<Page>(&json).context("the answer is not a list")
        };

        let all = list.await.with_context(|| format!("cannot list the {resource} of Kubernetes"))?;
        all.items.iter().for_each(|object| object.add_images(&mut images));
    }
    Ok(images)
}

async fn list_all(get: impl AsyncFn(&str) -> anyhow::Result<Bytes>) -> anyhow::Result<BTreeSet<String>> {
    let mut images = BTreeSet::new();
    for (group, resource) in RESOURCES {
        let listed = list(&get, &format!("/{group}/v1/{resource}")).await;
        images.extend(listed.with_context(|| format!("cannot list the {resource} of Kubernetes"))?);
    }
    Ok(images)
}

async fn list(get: &impl AsyncFn(&str) -> anyhow::Result<Bytes>, path: &str) -> anyhow::Result<BTreeSet<String>> {
    let mut images = BTreeSet::new();
    let mut next = String::new();
    for _ in 0..PAGES_MAX {
        let path = format!("{path}?limit={PAGE_ITEMS}&continue={next}");
        let json = timeout(PAGE_LIMIT, get(&path)).await.context("the API server does not answer")??;
        let page: Page = serde_json::from_slice(&json).context("the answer is not a list")?;
        page.items.iter().for_each(|object| object.add_images(&mut images));
        if page.metadata.next.is_empty() {
            return Ok(images);
        }
        next = form_urlencoded::byte_serialize(page.metadata.next.as_bytes()).collect();
    }
    bail!("the list has more than {PAGES_MAX} pages")
}

async fn kubectl(arguments: &[&str]) -> anyhow::Result<Bytes> {
    let mut command = Command::new("kubectl");
    command.args(arguments).stdin(Stdio::null()).kill_on_drop(true);
    let ended = command.output().await.context("cannot run kubectl")?;
    let said = String::from_utf8_lossy(&ended.stderr);
    ensure!(
        ended.status.success(),
        "kubectl failed ({}): {}",
        ended.status,
        said.trim().lines().last().unwrap_or_default()
    );
    Ok(ended.stdout.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn page(image: &str, next: &str) -> String {
        json!({"metadata": {"continue": next}, "items": [{"spec": {"containers": [{"image": image}]}}]}).to_string()
    }

    /// Lists a cluster whose pods have this second page.
    async fn with_second_page(second: Option<&str>) -> anyhow::Result<BTreeSet<String>> {
        list_all(async |path| match path.strip_prefix("/api/v1/pods?limit=250&continue=") {
            Some("") => Ok(page("first", "a+b=").into()),
            Some("a%2Bb%3D") => Ok(second.context("410 Gone")?.to_owned().into()),
            _ => Ok(page("other", "").into()),
        })
        .await
    }

    #[tokio::test]
    async fn a_listing_has_all_pages_or_fails() {
        let whole = page("second", "");
        assert_eq!(Vec::from_iter(with_second_page(Some(&whole)).await.unwrap()), ["first", "other", "second"]);
        let endless = page("second", "a+b=");
        for second in [None, Some(&whole[..20]), Some(r#"{"kind": "Status", "metadata": {}}"#), Some(&endless)] {
            let error = with_second_page(second).await.unwrap_err();
            assert_eq!(error.to_string(), "cannot list the pods of Kubernetes");
        }
    }
}
