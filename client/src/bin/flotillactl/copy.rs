//! The command `copy`, and the names and tags that `export` and `import` read in the same way.

use crate::{
    Node, endpoint,
    job::{IMAGES_AT_ONCE, Job, TagTerms},
    output::Usage,
};
use anyhow::{Context as _, ensure};
use clap::Args;
use flotilla_client::{
    harbor::TagTimes,
    transfer::{Copier, Head, Name, Remote, Route, Source, Target},
};
use flotilla_proto::{
    metadata::UNKNOWN_PUSH_TIME,
    oci::{Digest, Reference, RepositoryName, Tag, attachment, cosign, platform},
};
use futures_util::{StreamExt as _, stream};
use std::process::ExitCode;

/// Copy an image with its platforms and signatures, within a registry or between registries
///
/// Uses the public port with Docker's credentials and certificates. Within one registry, no layers are transferred.
/// Exits with 1 if an image was not copied.
#[derive(Args)]
#[command(
    after_help = "flotillactl copy registry.example.com/staging/api:v1 registry.example.com/prod/api --if-absent\n\
    flotillactl copy registry.example.com/pay/api registry.example.com/billing/api --all-tags\n\
    flotillactl copy docker.io/alpine:3 http://10.0.0.5:5000/base/alpine:3"
)]
pub(crate) struct Copy {
    /// Source image by tag or digest, including the registry host
    from: String,
    /// Destination image; the tag defaults to the source tag
    to: String,
    /// Copy all tags of the source repository, with their push times; write both names without a tag
    #[arg(long)]
    all_tags: bool,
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

/// A tag of a repository.
pub(crate) struct Listed {
    pub(crate) name: Name,
    /// Set if the tag attaches something to this image.
    pub(crate) subject: Option<Digest>,
}

/// The two ends of `copy`.
struct Ends {
    source: Remote,
    target: Remote,
    is_within: bool,
    if_absent: bool,
    all_tags: bool,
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

/// Tells the tags of images from those of their attachments.
pub(crate) async fn classify(source: &Remote, repository: &Name, tags: Vec<Tag>) -> Vec<Listed> {
    let classify_one = async |tag: Tag| {
        let name = Name { reference: Some(Reference::Tag(tag.clone())), ..repository.clone() };
        // If the tag cannot be read, its copy reports that.
        let subject = subject_of(source, &name, &tag).await.unwrap_or_default();
        Listed { name, subject }
    };
    stream::iter(tags).map(classify_one).buffered(IMAGES_AT_ONCE).collect().await
}

/// The image to which a tag attaches its target; `None` for the tag of an image.
async fn subject_of(source: &Remote, name: &Name, tag: &Tag) -> anyhow::Result<Option<Digest>> {
    if attachment::digest_in_referrers_tag(tag.as_str()).is_none() {
        return Ok(cosign::subject(tag.as_str()));
    }
    Ok(source.manifest(&name.repository, resolve(source, name).await?).await?.subject_under(tag))
}

/// True if the tag of an attachment needs a copy of its own, after those of the images. It needs none if it has come with its
/// image, or if that is a platform which was left out.
pub(crate) async fn needs_own_copy(job: &Job, source: &Remote, tag: &Listed, has_all_platforms: bool) -> bool {
    let Some(image) = tag.subject else { return true };
    let repository = &tag.name.repository;
    !job.has_visited(repository, image)
        && (has_all_platforms || !matches!(source.resolve(repository, &Reference::Digest(image)).await, Ok(Some(_))))
}

impl Ends {
    async fn copy(&self, job: &Job, from: &Name, to: &Name) -> anyhow::Result<Digest> {
        let Self { source, is_within, if_absent, all_tags, .. } = self;
        let head = head_of(source, from).await?;
        let mut target = self.target.clone();
        let mut terms = TagTerms { if_absent: *if_absent, renews: !all_tags, pushed: None };

        // A single image that gets a new tag, or comes from a Flotilla, is a promotion, which counts as a push.
        let is_promotion = !all_tags && (*is_within || head.pushed.is_some() || from.reference != to.reference);
        if let Some(Reference::Tag(tag)) = from.reference.as_ref().filter(|_| !is_promotion) {
            terms.pushed = head.pushed;
            if head.pushed.is_none() {
                let times = times_at(source, &from.repository, tag).await?;
                terms.pushed = Some(times.pushed.into());
                if let Some(pulled) = times.pulled {
                    target = target.with_last_pull(pulled)?;
                }
            }
        }

        let route = Route {
            is_within: *is_within,
            keeps_time: *all_tags,
            ..route(source, &from.repository, &target, &to.repository)
        };
        Ok(job.copy(route, head.digest, to, terms).await?.digest)
    }
}

pub(crate) async fn copy(node: &Node, command: Copy) -> anyhow::Result<ExitCode> {
    let Copy { from: written, to, all_tags, if_absent, platforms } = command;
    let ((there, from), (here, to)) = (endpoint::image(&written)?, endpoint::image(&to)?);
    ensure!(
        !all_tags || from.reference.is_none() && to.reference.is_none(),
        Usage("--all-tags copies a repository: write both names without a tag or a digest".to_owned())
    );
    let ends = Ends {
        source: there.open(&from.repository).await?,
        target: here.open(&to.repository).await?.for_pushes(),
        is_within: there.host == here.host,
        if_absent,
        all_tags,
    };

    let (tags, to) = if all_tags {
        let tags = ends.source.tags(&from.repository).await?.filter(|tags| !tags.is_empty());
        let tags = tags.with_context(|| format!("{from} does not exist, or has no tag"))?;
        (classify(&ends.source, &from, tags).await, to)
    } else {
        let to = Name { reference: to.reference.or(label(&written)?.reference), ..to };
        (vec![Listed { name: with_default(from), subject: None }], to)
    };

    let has_all_platforms = platforms.are_all();
    let mut job = Job::new(platforms.copier());
    let (images, attachments): (Vec<_>, Vec<_>) = tags.iter().partition(|tag| tag.subject.is_none());
    for tags in [images, attachments] {
        let copy_tag = async |tag: &Listed| {
            needs_own_copy(&job, &ends.source, tag, has_all_platforms).await.then_some(())?;
            let to = Name { reference: to.reference.clone().or_else(|| tag.name.reference.clone()), ..to.clone() };
            let result = ends.copy(&job, &tag.name, &to).await;
            Some((to, result))
        };
        let results = job.run_all(tags.into_iter().map(&copy_tag)).await;
        for (to, result) in results.into_iter().flatten() {
            job.note(&to, result);
        }
    }
    job.finish(node)
}
