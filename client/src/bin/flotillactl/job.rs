//! The copies of one `copy`, `export` or `import`: many at once, with their progress and their summary.

use crate::{
    Node,
    output::{self, count, short, size},
};
use anyhow::{anyhow, ensure};
use flotilla_client::{
    progress::{Done, Progress},
    transfer::{Copied, Copier, Document, Error, Name, Route, Tagging, Totals, Turns},
};
use flotilla_proto::metadata::PushTime;
use flotilla_proto::oci::{Digest, Reference, RepositoryName};
use futures_util::{StreamExt as _, stream};
use parking_lot::Mutex;
use serde::Serialize;
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    pin::pin,
    process::ExitCode,
    time::Duration,
};

/// Number of images that are copied at once.
pub(crate) const IMAGES_AT_ONCE: usize = 32;
/// Time between two updates of the bar.
const TICK: Duration = Duration::from_millis(200);

pub(crate) struct Job {
    copier: Copier,
    progress: Progress,
    images: Vec<Outcome>,
    /// The manifests whose attachments need no copy of their own, by their repositories at the source.
    visited: Mutex<HashMap<RepositoryName, HashSet<Digest>>>,
    /// Of two copies to the same tag, the later one wins.
    tag_turns: Turns<String>,
    /// Of two copies of the same image, one sends it, and the other finds it there.
    image_turns: Turns<(RepositoryName, Digest)>,
}

/// The terms on which a copy sets its tag.
#[derive(Clone, Copy, Default)]
pub(crate) struct TagTerms {
    pub(crate) if_absent: bool,
    /// Sets a tag again that has the image already, so that a promotion counts for retention.
    pub(crate) renews: bool,
    /// The push time that the tag gets; `None` for now.
    pub(crate) pushed: Option<PushTime>,
}

#[derive(Serialize)]
struct Outcome {
    name: String,
    digest: Option<String>,
    error: Option<String>,
}

#[derive(Serialize)]
struct Summary {
    images: Vec<Outcome>,
    #[serde(flatten)]
    totals: Totals,
    warnings: BTreeSet<String>,
}

impl Job {
    pub(crate) fn new(copier: Copier) -> Self {
        Self {
            copier,
            progress: Progress::shown(),
            images: Vec::new(),
            visited: Mutex::default(),
            tag_turns: Turns::default(),
            image_turns: Turns::default(),
        }
    }

    /// Runs many copies at once, and shows their progress. The results are in the order of `copies`.
    pub(crate) async fn run_all<T>(&self, copies: impl IntoIterator<Item = impl Future<Output = T>>) -> Vec<T> {
        let numbered = stream::iter(copies).enumerate().map(|(number, copy)| async move { (number, copy.await) });
        let mut all = pin!(numbered.buffer_unordered(IMAGES_AT_ONCE).collect::<Vec<_>>());
        let mut ticks = tokio::time::interval(TICK);
        loop {
            tokio::select! {
                mut results = &mut all => {
                    results.sort_by_key(|(number, _)| *number);
                    return results.into_iter().map(|(_, result)| result).collect();
                }
                _ = ticks.tick() => {
                    let Totals { bytes, wanted, .. } = self.copier.meter().totals();
                    self.progress.set("copying", Done::Bytes(bytes, wanted));
                }
            }
        }
    }

    /// Copies an image to the reference of `name`.
    pub(crate) async fn copy(
        &self,
        route: Route<'_>,
        digest: Digest,
        name: &Name,
        TagTerms { if_absent, renews, pushed }: TagTerms,
    ) -> anyhow::Result<Document> {
        // If the image fails, its signatures are left out, too.
        self.visited.lock().entry(route.from.clone()).or_default().insert(digest);

        let is_tagged = matches!(name.reference, Some(Reference::Tag(_)));
        let _tag_turn = if is_tagged { Some(self.tag_turns.take(name.to_string()).await) } else { None };
        let tagging = match &name.reference {
            Some(Reference::Tag(tag)) => {
                let present = route.target.resolve(route.to, &Reference::Tag(tag.clone())).await?;
                ensure!(!if_absent || present.is_none_or(|present| present.digest == digest), Error::Taken);
                // Only a Flotilla tells the time of a tag. Other registries may refuse a repeated push.
                let is_done = present.is_some_and(|present| {
                    let is_renewed = renews && present.pushed.is_some();
                    present.digest == digest && !is_renewed
                });
                (!is_done).then_some(Tagging { tag, if_absent, pushed })
            }
            Some(Reference::Digest(wanted)) if *wanted != digest => {
                return Err(anyhow!("the image has the digest {digest}"));
            }
            Some(Reference::Digest(_)) | None => None,
        };

        let _image_turn = self.image_turns.take((route.to.clone(), digest)).await;
        let Copied { document, manifests } = self.copier.copy_or_reduce(route, digest, tagging).await?;
        self.visited.lock().entry(route.from.clone()).or_default().extend(manifests);
        Ok(document)
    }

    /// True if this image of the source has been copied together with its attachments, or has failed.
    pub(crate) fn has_visited(&self, repository: &RepositoryName, image: Digest) -> bool {
        self.visited.lock().get(repository).is_some_and(|manifests| manifests.contains(&image))
    }

    /// The manifests for which [`Job::has_visited`] is true in any repository.
    pub(crate) fn all_visited(&self) -> BTreeSet<Digest> {
        self.visited.lock().values().flatten().copied().collect()
    }

    pub(crate) fn has_success(&self) -> bool {
        self.images.iter().any(|image| image.error.is_none())
    }

    pub(crate) fn note(&mut self, name: &Name, result: anyhow::Result<Digest>) {
        let explain = |error: &anyhow::Error| {
            let cause = error.chain().find_map(|cause| match cause.downcast_ref() {
                Some(Error::Registry(error)) => Some(error),
                _ => cause.downcast_ref::<flotilla_client::Error>(),
            });
            let advice = match cause {
                Some(cause) if cause.refusal().is_some_and(|refusal| refusal.status == 401) => {
                    "; run docker login for this registry, or ask for the right"
                }
                Some(cause) if cause.is_distrust() => {
                    "; put its CA into /etc/docker/certs.d/HOST/ca.crt, or name it in SSL_CERT_FILE"
                }
                Some(cause) if format!("{error:#}").contains("corrupt message") && cause.status().is_none() => {
                    "; write http:// before a registry without TLS"
                }
                _ => "",
            };
            output::describe(error) + advice
        };
        let (error, digest) = (result.as_ref().err().map(explain), result.ok().map(|digest| digest.to_string()));
        self.images.push(Outcome { name: name.to_string(), digest, error });
    }

    pub(crate) fn finish(self, node: &Node) -> anyhow::Result<ExitCode> {
        drop(self.progress);
        let summary = Summary {
            images: self.images,
            totals: self.copier.meter().totals(),
            warnings: self.copier.take_warnings(),
        };
        let failed = summary.images.iter().filter(|image| image.error.is_some()).count() as u64;
        node.show(&summary, |Summary { images, totals, warnings }| {
            for Outcome { name, digest, error } in images {
                match (digest, error) {
                    (Some(digest), _) => output::line(&format!("{name}  {}", short(digest)))?,
                    (None, error) => {
                        output::complain(&format!("{name} failed: {}", error.as_deref().unwrap_or_default()))
                    }
                }
            }
            let Totals { bytes, sent, mounted, attachments, kept, .. } = *totals;
            warnings.iter().for_each(|warning| output::complain(warning));
            if kept > 0 {
                output::complain(&format!(
                    "{} left as it is, because the target has other signatures there",
                    count(kept, "signature tag")
                ));
            }
            output::line(&format!(
                "{} done, {failed} failed; sent {} ({}), mounted {mounted}, copied {}",
                count(images.len() as u64 - failed, "image"),
                count(sent, "blob"),
                size(bytes),
                count(attachments, "attachment"),
            ))
        })?;
        Ok(if failed == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}
