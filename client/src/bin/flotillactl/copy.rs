//! The command `copy`, and the copies and the summary that `export` and `import` share with it.

use crate::{
    Node, endpoint,
    output::{self, count, short, size},
};
use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use flotilla_client::{
    harbor::TagTimes,
    progress::{Done, Progress},
    transfer::{self, Copied, Copier, Error, Head, Name, Remote, Route, Source, Tagging, Target, Totals},
};
use flotilla_proto::{
    metadata::UNKNOWN_PUSH_TIME,
    oci::{Digest, Reference, RepositoryName, Tag, platform},
};
use serde::Serialize;
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    pin::pin,
    process::ExitCode,
    time::Duration,
};

/// Time between two updates of the bar.
const TICK: Duration = Duration::from_millis(200);

/// Copy an image with its platforms and signatures, within a registry or between registries
///
/// Uses the public port with Docker's credentials and certificates. Within one registry, no layers are transferred.
/// Exits with 1 if the image was not copied.
#[derive(Args)]
#[command(
    after_help = "flotillactl copy registry.example.com/staging/api:v1 registry.example.com/prod/api --if-absent\n\
    flotillactl copy docker.io/alpine:3 http://10.0.0.5:5000/base/alpine:3"
)]
pub(crate) struct Copy {
    /// Source image by tag or digest, including the registry host
    from: String,
    /// Destination image; the tag defaults to the source tag
    to: String,
    /// Fail if the tag exists with a different digest. On a Flotilla registry, only one of two concurrent copies
    /// succeeds
    #[arg(long)]
    if_absent: bool,
    #[command(flatten)]
    platforms: Platforms,
}

#[derive(Args)]
pub(crate) struct Platforms {
    /// Include only these platforms of a multi-platform image, such as linux/amd64,linux/arm64
    #[arg(long, value_delimiter = ',', value_name = "OS/ARCH")]
    platform: Vec<platform::Wanted>,
}

impl Platforms {
    pub(crate) fn are_all(&self) -> bool {
        self.platform.is_empty()
    }

    pub(crate) fn copier(self) -> Copier {
        Copier::new(None).with_platforms(self.platform)
    }
}

/// The copies of one command.
pub(crate) struct Job {
    copier: Copier,
    progress: Progress,
    images: Vec<Outcome>,
    /// The manifests whose attachments need no copy of their own, by their repositories at the source.
    visited: HashMap<RepositoryName, HashSet<Digest>>,
    /// Sets a tag again that has the image already, so that a promotion counts for retention. An import must not: it would
    /// put all tags into the order of its file.
    renews_tags: bool,
    /// The push time that the tags get; `None` for now.
    pub(crate) pushed: Option<u64>,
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

pub(crate) fn route<'a>(
    source: &'a dyn Source,
    from: &'a RepositoryName,
    target: &'a dyn Target,
    to: &'a RepositoryName,
) -> Route<'a> {
    Route { source, from, target, to, is_within: false, keeps_time: false }
}

/// Without a tag or a digest, a name means `latest`.
pub(crate) fn with_default(name: Name) -> Name {
    Name { reference: name.reference.or("latest".parse().ok()), ..name }
}

/// The name that the copy of an image gets. Of a tag and a digest, the digest selects the image, and the tag names it.
pub(crate) fn label(written: &str) -> anyhow::Result<Name> {
    let tagged = endpoint::image(written.rsplit_once('@').map_or(written, |(tagged, _)| tagged))?.1;
    Ok(if tagged.reference.is_some() { tagged } else { with_default(endpoint::image(written)?.1) })
}

pub(crate) async fn resolve(source: &dyn Source, name: &Name) -> anyhow::Result<Digest> {
    Ok(head_of(source, name).await?.digest)
}

async fn head_of(source: &dyn Source, name: &Name) -> anyhow::Result<Head> {
    let head = source.resolve(&name.repository, name.reference.as_ref().context("no tag")?).await?;
    head.with_context(|| format!("{name} does not exist"))
}

/// The times of a tag at a registry that is no Flotilla.
async fn times_at(source: &Remote, repository: &RepositoryName, tag: &Tag) -> anyhow::Result<TagTimes> {
    let unknown = TagTimes { pushed: UNKNOWN_PUSH_TIME, pulled: None };
    let Some(harbor) = source.harbor().await? else { return Ok(unknown) };
    Ok(harbor.times(repository, tag).await?.unwrap_or(unknown))
}

impl Job {
    pub(crate) fn new(copier: Copier) -> Self {
        Self {
            copier,
            progress: Progress::shown(),
            images: Vec::new(),
            visited: HashMap::new(),
            renews_tags: false,
            pushed: None,
        }
    }

    /// Copies an image to the reference of `name`, while it shows the progress.
    pub(crate) async fn copy(
        &mut self,
        route: Route<'_>,
        digest: Digest,
        name: &Name,
        if_absent: bool,
    ) -> anyhow::Result<transfer::Document> {
        // If the image fails, its signatures are left out, too.
        let visited = self.visited.entry(route.from.clone()).or_default();
        visited.insert(digest);

        let tagging = match &name.reference {
            Some(Reference::Tag(tag)) => {
                let present = route.target.resolve(route.to, &Reference::Tag(tag.clone())).await?;
                ensure!(!if_absent || present.is_none_or(|present| present.digest == digest), Error::Taken);
                // Only a Flotilla tells the time of a tag. Other registries may refuse a repeated push.
                let is_done = present.is_some_and(|present| {
                    let is_renewed = self.renews_tags && present.pushed.is_some();
                    present.digest == digest && !is_renewed
                });
                (!is_done).then_some(Tagging { tag, if_absent, pushed: self.pushed })
            }
            Some(Reference::Digest(wanted)) if *wanted != digest => {
                return Err(anyhow!("the image has the digest {digest}"));
            }
            Some(Reference::Digest(_)) | None => None,
        };
        let (mut copy, mut ticks) =
            (pin!(self.copier.copy_or_reduce(route, digest, tagging)), tokio::time::interval(TICK));
        loop {
            tokio::select! {
                copied = &mut copy => {
                    let Copied { document, manifests } = copied?;
                    visited.extend(manifests);
                    return Ok(document);
                }
                _ = ticks.tick() => {
                    let Totals { bytes, wanted, .. } = self.copier.meter().totals();
                    self.progress.set("copying", Done::Bytes(bytes, wanted));
                }
            }
        }
    }

    /// True if this image of the source has been copied together with its attachments, or has failed.
    pub(crate) fn has_visited(&self, repository: &RepositoryName, image: Digest) -> bool {
        self.visited.get(repository).is_some_and(|manifests| manifests.contains(&image))
    }

    /// The manifests for which [`Job::has_visited`] is true in any repository.
    pub(crate) fn all_visited(&self) -> BTreeSet<Digest> {
        self.visited.values().flatten().copied().collect()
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

pub(crate) async fn copy(node: &Node, Copy { from, to, if_absent, platforms }: Copy) -> anyhow::Result<ExitCode> {
    let ((there, from), own, (here, to)) = (endpoint::image(&from)?, label(&from)?, endpoint::image(&to)?);
    let (from, to) = (with_default(from), Name { reference: to.reference.or(own.reference), ..to });
    let source = there.open(&from.repository).await?;
    let mut target = here.open(&to.repository).await?.for_pushes();
    let is_within = there.host == here.host;
    let mut job = Job::new(platforms.copier());
    job.renews_tags = true;
    let result = async {
        let head = head_of(&source, &from).await?;

        // A new tag, or one from a Flotilla, is a promotion, which counts as a push.
        let is_promotion = is_within || head.pushed.is_some() || from.reference != to.reference;
        if let Some(Reference::Tag(tag)) = from.reference.as_ref().filter(|_| !is_promotion) {
            let times = times_at(&source, &from.repository, tag).await?;
            job.pushed = Some(times.pushed);
            if let Some(pulled) = times.pulled {
                target = target.with_last_pull(pulled)?;
            }
        }

        let route = Route { is_within, ..route(&source, &from.repository, &target, &to.repository) };
        Ok(job.copy(route, head.digest, &to, if_absent).await?.digest)
    }
    .await;
    job.note(&to, result);
    job.finish(node)
}
