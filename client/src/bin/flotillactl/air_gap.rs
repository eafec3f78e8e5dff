//! The commands `export`, `import` and `inventory`.

use crate::{
    Node,
    copy::{Listed, Platforms, classify, label, needs_own_copy, resolve, route, with_default},
    endpoint::{self, Endpoint},
    job::{Job, TagTerms},
    output::{self, Usage},
};
use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use flotilla_client::{
    text,
    transfer::{self, Copier, Document, Error, Layout, Name, Remote, Source as _, UNPACKED_BYTES_MAX},
};
use flotilla_proto::metadata::UNKNOWN_PUSH_TIME;
use flotilla_proto::oci::{Digest, Reference, RepositoryName, Tag, cosign};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use parking_lot::Mutex;
use std::{
    collections::{BTreeSet, HashMap, HashSet},
    path::{Path, PathBuf},
    process::ExitCode,
    sync::Arc,
};
use tokio::sync::OnceCell;

const INVENTORY_BYTES_MAX: u64 = 256 << 20;
/// Number of requests that `inventory` sends at the same time.
const INVENTORY_REQUESTS: usize = 16;

/// Export images with their platforms and signatures to a tar file or OCI layout
///
/// The output can be read by `import`, docker, podman, ctr and skopeo. Exits with 1 if an image could not be exported;
/// the output still contains the other images.
#[derive(Args)]
#[command(
    after_help = "flotillactl export registry.example.com/pay/api:v1 registry.example.com/pay/web:v1 -o pay.tar\n\
    flotillactl export registry.example.com/pay/api --all-tags --without have.txt -o news.tar"
)]
pub(crate) struct Export {
    /// Images to export, including the registry host
    #[arg(required = true, value_name = "IMAGE")]
    images: Vec<String>,
    /// Output tar file. A directory, or a path ending in a slash, is written as an OCI layout and keeps its existing
    /// images
    #[arg(long, short, value_name = "FILE")]
    output: PathBuf,
    /// Export all tags, instead of `latest`, for names without a tag
    #[arg(long)]
    all_tags: bool,
    #[command(flatten)]
    platforms: Platforms,
    /// Omit the layers listed in this file, which `flotillactl inventory` produced for the destination registry
    #[arg(long, value_name = "FILE")]
    without: Option<PathBuf>,
}

/// Import all images from a file created by `export`, docker, podman, ctr, skopeo or cosign
///
/// Only content that is missing from the registry is uploaded. Exits with 1 if an image could not be imported.
#[derive(Args)]
#[command(
    after_help = "flotillactl import pay.tar registry.internal\nflotillactl import pay.tar registry.internal/vendor"
)]
pub(crate) struct Import {
    /// Directory or tar file, optionally compressed with gzip or zstd
    file: PathBuf,
    /// Destination registry, with an optional repository prefix. For a single-image file, this can be a full image name
    /// with a tag
    #[arg(value_name = "HOST[/PREFIX]")]
    to: String,
    /// Do not overwrite tags that exist with a different digest; count them as failures
    #[arg(long)]
    if_absent: bool,
    /// Maximum uncompressed size of a compressed file. It is extracted in TMPDIR
    #[arg(long, value_name = "MIB", default_value_t = UNPACKED_BYTES_MAX >> 20)]
    max_unpacked_mib: u64,
}

/// List the layers of all tagged images in repositories, for use with `export --without`
#[derive(Args)]
#[command(after_help = "flotillactl inventory registry.internal/vendor/pay/api")]
pub(crate) struct Inventory {
    /// Repositories, including the registry host
    #[arg(required = true, value_name = "REPOSITORY")]
    repositories: Vec<String>,
}

/// The first copy that needs the connection opens it.
type LazyRemote = Arc<OnceCell<Remote>>;

/// One connection for each repository, because a login can be for a namespace.
#[derive(Default)]
struct Remotes {
    open: Mutex<HashMap<(Endpoint, RepositoryName), LazyRemote>>,
    for_pushes: bool,
}

impl Remotes {
    async fn get(&self, endpoint: &Endpoint, repository: &RepositoryName) -> anyhow::Result<Remote> {
        let cell = self.open.lock().entry((endpoint.clone(), repository.clone())).or_default().clone();
        let remote = cell.get_or_try_init(|| endpoint.open(repository)).await?.clone();
        Ok(if self.for_pushes { remote.for_pushes() } else { remote })
    }
}

/// An image to export.
struct Chosen {
    endpoint: Endpoint,
    from: Listed,
    /// Its name in the file.
    name: Name,
}

/// What the arguments of `export` name.
struct Selection {
    images: Vec<Chosen>,
    /// The repositories of `--all-tags` that have no tagged image. They may have untagged signatures of the other images.
    signature_repositories: Vec<SignatureRepository>,
}

struct SignatureRepository {
    endpoint: Endpoint,
    name: Name,
    has_tags: bool,
}

async fn choose(images: &[String], all_tags: bool, sources: &Remotes) -> anyhow::Result<Selection> {
    let mut chosen = Vec::new();
    let mut signature_repositories = Vec::new();
    for written in images {
        let (endpoint, from) = endpoint::image(written)?;
        if !all_tags || from.reference.is_some() {
            let from = Listed { name: with_default(from), subject: None };
            chosen.push(Chosen { endpoint, from, name: label(written)? });
            continue;
        }
        let source = sources.get(&endpoint, &from.repository).await?;
        let tags = source.tags(&from.repository).await?.filter(|tags| !tags.is_empty() || images.len() > 1);
        let tags = tags.with_context(|| format!("{from} does not exist, or has no tag"))?;

        let has_tags = !tags.is_empty();
        let tags = classify(&source, &from, tags).await;
        let has_image = tags.iter().any(|tag| tag.subject.is_none());
        let choose = |tag: Listed| Chosen { endpoint: endpoint.clone(), name: tag.name.clone(), from: tag };
        chosen.extend(tags.into_iter().map(choose));
        if !has_image {
            signature_repositories.push(SignatureRepository { endpoint, name: from, has_tags });
        }
    }
    // Most attachments come with their images, so these go first.
    chosen.sort_by_key(|image| image.from.subject.is_some());

    let mut hosts = HashMap::new();
    for Chosen { name, .. } in &chosen {
        let earlier = hosts.insert(Name { host: None, ..name.clone() }.to_string(), &name.host);
        ensure!(
            earlier.is_none_or(|host| *host == name.host),
            Usage(format!("two registries have {name}: export them to two files"))
        );
    }
    Ok(Selection { images: chosen, signature_repositories })
}

impl SignatureRepository {
    /// Its referrers of these images, named by digest. Fails if it has nothing at all to export.
    async fn referrers(&self, images: &BTreeSet<Digest>, source: &Remote) -> anyhow::Result<Vec<Chosen>> {
        let mut referrers = Vec::new();
        for image in images {
            referrers.extend(source.referrers(&self.name.repository, *image).await?);
        }
        ensure!(self.has_tags || !referrers.is_empty(), "it has no tag, and no signature of the other images");
        let choose = |digest| {
            let name = Name { reference: Some(Reference::Digest(digest)), ..self.name.clone() };
            Chosen { endpoint: self.endpoint.clone(), from: Listed { name: name.clone(), subject: None }, name }
        };
        Ok(referrers.into_iter().map(choose).collect())
    }
}

/// An export that is being written.
struct Exporter {
    job: Job,
    sources: Remotes,
    file: transfer::Export,
    has_all_platforms: bool,
}

impl Exporter {
    /// Copies images into the layout, and notes the results in the job. Fails only at Ctrl-C.
    async fn add(&mut self, images: &[Chosen]) -> anyhow::Result<()> {
        // The file names its entries after one host at a time. Attachments wait for the images, which bring most of them.
        let go_together = |one: &Chosen, other: &Chosen| {
            one.name.host == other.name.host && one.from.subject.is_some() == other.from.subject.is_some()
        };
        for images in images.chunk_by(go_together) {
            self.file.name_after(images[0].name.host.clone());
            // Without this, the temporary file would stay.
            let results = tokio::select! {
                results = self.job.run_all(images.iter().map(|image| self.copy(image))) => results,
                _ = tokio::signal::ctrl_c() => return Err(anyhow!("interrupted")),
            };

            // Only now, so that the index has the order of the command.
            for (Chosen { name, .. }, result) in images.iter().zip(results) {
                let Some(result) = result.transpose() else { continue };
                if let Some((reference, document)) = name.reference.clone().zip(result.as_ref().ok()) {
                    self.file.list(&name.repository, reference, document);
                }
                self.job.note(name, result.map(|document| document.digest));
            }
        }
        Ok(())
    }

    /// `None` for an attachment that needs no copy.
    async fn copy(&self, Chosen { endpoint, from, name }: &Chosen) -> anyhow::Result<Option<Document>> {
        let repository = &name.repository;
        let source = self.sources.get(endpoint, repository).await?;
        if !needs_own_copy(&self.job, &source, from, self.has_all_platforms).await {
            return Ok(None);
        }

        let digest = resolve(&source, &from.name).await?;
        let unnamed = Name { reference: None, ..name.clone() };
        let route = route(&source, repository, &self.file, repository);
        self.job.copy(route, digest, &unnamed, TagTerms::default()).await.map(Some)
    }
}

fn read_inventory(path: &Path) -> anyhow::Result<Vec<(RepositoryName, Digest)>> {
    let content = text::read(path, INVENTORY_BYTES_MAX).with_context(|| format!("cannot read {}", path.display()))?;
    let parse = |line: &str| {
        let (repository, digest) = line.trim().split_once('@')?;
        repository.parse().ok().zip(digest.parse().ok())
    };
    let lines = (1..).zip(content.lines()).filter(|(_, line)| !line.trim().is_empty());
    lines
        .map(|(number, line)| {
            parse(line)
                .with_context(|| format!("line {number} of {} is not from flotillactl inventory", path.display()))
        })
        .collect()
}

pub(crate) async fn export(node: &Node, command: Export) -> anyhow::Result<ExitCode> {
    let Export { images, output: path, all_tags, platforms, without } = command;
    ensure!(path.as_os_str() != "-", Usage("name a file: the archive is not written in order".to_owned()));
    let delivered = without.as_deref().map(read_inventory).transpose()?.unwrap_or_default();
    let sources = Remotes::default();
    let Selection { images, signature_repositories } = choose(&images, all_tags, &sources).await?;
    let is_folder = path.is_dir() || path.to_string_lossy().ends_with(std::path::is_separator);
    let export =
        if is_folder { transfer::Export::to_folder(&path).await? } else { transfer::Export::to_tar(&path).await? };
    let has_all_platforms = platforms.are_all();
    let mut exporter =
        Exporter { job: Job::new(platforms.copier()), sources, file: export.without(delivered), has_all_platforms };
    exporter.add(&images).await?;

    let exported = exporter.job.all_visited();
    for repository in signature_repositories {
        let source = exporter.sources.get(&repository.endpoint, &repository.name.repository).await?;
        match repository.referrers(&exported, &source).await {
            Ok(referrers) => exporter.add(&referrers).await?,
            Err(error) => exporter.job.note(&repository.name, Err(error)),
        }
    }

    let Exporter { job, file, .. } = exporter;
    if job.has_success() {
        file.finish().await?;
    }
    job.finish(node)
}

/// The image that an entry of a layout signs by a tag of cosign. A copy of that image includes the signature.
fn signed_image(name: &Name) -> Option<Digest> {
    match &name.reference {
        Some(Reference::Tag(tag)) => cosign::subject(tag.as_str()),
        Some(Reference::Digest(_)) | None => None,
    }
}

pub(crate) async fn import(node: &Node, command: Import) -> anyhow::Result<ExitCode> {
    let Import { file, to, if_absent, max_unpacked_mib } = command;
    let (endpoint, prefix) = endpoint::split(&to)?;
    let prefix = prefix.trim_end_matches('/');
    let whole_name = if prefix.contains(':') { Some(endpoint::image(&to)?.1) } else { None };
    ensure!(
        whole_name.is_some() || prefix.is_empty() || prefix.parse::<RepositoryName>().is_ok(),
        Usage(format!("{prefix} cannot begin the name of a repository"))
    );
    let layout = Layout::open_within(&file, max_unpacked_mib.saturating_mul(1 << 20)).await?;
    let mut images = layout.images();
    images.sort_by_key(|(name, _)| signed_image(name).is_some());
    ensure!(!images.is_empty(), "{} has no image", file.display());
    ensure!(
        whole_name.is_none()
            || images.iter().all(|(name, digest)| *digest == images[0].1 || signed_image(name).is_some()),
        Usage(format!("{} has several images: write a prefix without a tag", file.display()))
    );
    if whole_name.is_some() {
        images.truncate(1);
    }
    let name_at_target = |name: &Name| {
        let own = if Layout::is_named(&name.repository) { name.repository.as_str() } else { "" };
        let repository = format!("{prefix}/{own}").trim_matches('/').parse().ok();
        let host = Some(endpoint.host.clone());
        whole_name.clone().or(repository.map(|repository| Name { host, repository, reference: name.reference.clone() }))
    };
    let targets = Remotes { for_pushes: true, ..Remotes::default() };
    // A file has no push times. A tag that the command names is a new one.
    let terms = TagTerms { if_absent, renews: false, pushed: whole_name.is_none().then_some(UNKNOWN_PUSH_TIME.into()) };

    let mut job = Job::new(Copier::new(None).allowing_gaps());
    let (signatures, images): (Vec<_>, Vec<_>) = images.into_iter().partition(|(name, _)| signed_image(name).is_some());
    for entries in [images, signatures] {
        let mut copies = Vec::new();
        for (name, digest) in entries {
            if signed_image(&name).is_some_and(|image| job.has_visited(&name.repository, image)) {
                continue;
            }
            match name_at_target(&name) {
                Some(to) => copies.push((name.repository, digest, to)),
                None => job.note(
                    &name,
                    Err(anyhow!("it gets no valid name; if the file names no repository, write HOST/REPOSITORY")),
                ),
            }
        }

        let copy = async |(from, digest, to): &(RepositoryName, Digest, Name)| {
            let target = targets.get(&endpoint, &to.repository).await?;
            job.copy(route(&layout, from, &target, &to.repository), *digest, to, terms).await
        };
        let results = job.run_all(copies.iter().map(&copy)).await;
        for ((_, _, to), result) in copies.iter().zip(results) {
            let is_untagged = matches!(to.reference, Some(Reference::Digest(_))) && whole_name.is_none();
            if is_untagged && result.as_ref().is_ok_and(|document| document.manifest.subject.is_none()) {
                output::complain(&format!("{to} gets no tag; for a file with one image, write HOST/REPOSITORY:TAG"));
            }
            job.note(to, result.map(|document| document.digest));
        }
    }
    job.finish(node)
}

pub(crate) async fn inventory(node: &Node, Inventory { repositories }: Inventory) -> anyhow::Result<ExitCode> {
    let mut lines = BTreeSet::new();
    for written in repositories {
        let (endpoint, Name { repository, reference, .. }) = endpoint::image(&written)?;
        ensure!(reference.is_none(), Usage(format!("{written} is an image: name its repository")));
        let remote = endpoint.open(&repository).await?;
        let Some(tags) = remote.tags(&repository).await? else {
            output::complain(&format!("{written} does not exist, so it has no layers"));
            continue;
        };
        let blobs = blobs_of(&remote, &repository, tags).await?;
        lines.extend(blobs.iter().map(|blob| format!("{repository}@{blob}")));
    }
    node.show(&lines, |lines| lines.iter().try_for_each(|line| output::line(line)))?;
    Ok(ExitCode::SUCCESS)
}

/// The blobs of the images with these tags, and of their platforms.
async fn blobs_of(remote: &Remote, repository: &RepositoryName, tags: Vec<Tag>) -> Result<BTreeSet<Digest>, Error> {
    let heads = stream::iter(tags).map(async |tag| remote.resolve(repository, &Reference::Tag(tag)).await);
    let heads: Vec<_> = heads.buffer_unordered(INVENTORY_REQUESTS).try_collect().await?;
    let mut unread: Vec<Digest> = heads.into_iter().flatten().map(|head| head.digest).collect();

    let mut seen = HashSet::new();
    let mut blobs = BTreeSet::new();
    while !unread.is_empty() {
        unread.retain(|digest| seen.insert(*digest));
        let documents = stream::iter(std::mem::take(&mut unread)).map(|digest| remote.manifest(repository, digest));
        let mut documents = documents.buffer_unordered(INVENTORY_REQUESTS);
        while let Some(document) = documents.next().await {
            let manifest = match document {
                // An index may lack platforms, and trust rules may block an image.
                Err(Error::Missing(_)) => continue,
                Err(Error::Registry(error)) if error.has_code("UNTRUSTED") => continue,
                document => document?.manifest,
            };
            unread.extend(manifest.children.iter().map(|child| child.digest));
            blobs.extend(manifest.blobs.iter().map(|blob| blob.digest));
        }
    }
    Ok(blobs)
}
