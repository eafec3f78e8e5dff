//! Description of one image or artifact.

use super::{
    Browser, Error, NAMED_MAX,
    attached::{self, attached_to},
    configs,
    documents::{self, Manifest, Manifests},
    last_pull,
    model::{self, Clues},
    named, repository, resolve, tags_of, visible_indexes,
};
use crate::{
    auth::{Everything, Grant, Pull},
    retention::runs_in,
};
use flotilla_metadata::{View, query::RepositoryId};
use flotilla_proto::{
    browse::{self, Content, Former, FormerImage, Image, Layer, Platform},
    oci::{Digest, Reference, RepositoryName, Tag},
};
use futures_util::future::try_join_all;

/// Number of layers that are shown.
const LAYERS_MAX: usize = 64;

/// The blobs that say more about a manifest.
struct Blobs {
    /// Of an image or a chart.
    config: Option<Digest>,
    model: Option<Clues>,
}

impl Browser {
    /// Describes an image. Of an index, it shows the manifest `platform`, or else the first one. With `everything`, it also counts
    /// the other repositories that have each layer. Without `sees_former_images`, a tag has no history.
    pub(crate) async fn image(
        &self,
        grant: &Grant<Pull>,
        reference: &Reference,
        platform: Option<Digest>,
        everything: Option<Everything>,
        sees_former_images: bool,
    ) -> Result<Image, Error> {
        let (name, reference) = (grant.repository().clone(), reference.clone());
        let registry = self.registry.clone();
        let read = self.read(move |view| {
            let (mut image, blobs) =
                describe(view, &name, &reference, platform, everything.is_some(), sees_former_images)?;
            let rules = registry.rules(view, name.as_str())?;
            match &reference {
                Reference::Tag(tag) => {
                    let found = repository(view, &name)?;
                    image.kept = rules.kept(view, (name.as_str(), &found), &[tag.as_str()])?.into_values().next();
                    if sees_former_images {
                        add_history(view, found.id, tag, &mut image)?;
                    }
                }
                Reference::Digest(digest) => {
                    image.kept = rules.kept_untagged(view, (name.as_str(), &repository(view, &name)?), digest)?
                }
            }
            Ok((image, blobs))
        });
        let (mut image, Blobs { config, model }) = read.await?;
        let parse = |bytes: &[u8]| (configs::platform(bytes), serde_json::from_slice(bytes).ok());
        // Without its config, the page shows the rest.
        if let Some((content, config)) = image.content.as_mut().zip(config)
            && let Ok((platform, config)) = self.configs.read(grant, config, parse).await
        {
            if image.platforms.is_empty() {
                image.platforms.extend(platform.map(|name| Platform {
                    name,
                    digest: content.digest.clone(),
                    state: None,
                }));
            }
            content.config = config.map(|config| apply(config, &mut content.layers));
        }
        if let Some((content, clues)) = image.content.as_mut().zip(model) {
            content.model = Some(Box::pin(self.model(grant, clues)).await);
        }
        if let Some(shown) = image.content.as_ref().and_then(|content| content.digest.parse().ok()) {
            image.trust = self.registry.trust().details(grant, shown).await?;
        }
        self.hide_quarantined_content(grant, &mut image)?;
        image.state = self.state(grant, &image.digest, image.tag.as_deref()).await?;
        let states =
            try_join_all(image.platforms.iter().map(|platform| self.state(grant, &platform.digest, None))).await?;
        for (platform, state) in image.platforms.iter_mut().zip(states) {
            platform.state = state;
        }

        let states = try_join_all(image.former_images.keys().map(|digest| self.state(grant, digest, None))).await?;
        for (former, state) in image.former_images.values_mut().zip(states) {
            former.state = state;
        }
        Ok(image)
    }

    /// An image may be in `blocked` for a secret in its configuration or its layers, and whoever knows their digests can download them.
    fn hide_quarantined_content(&self, grant: &Grant<Pull>, image: &mut Image) -> Result<(), Error> {
        let is_quarantined = |digest: &str| {
            digest.parse().map_or(Ok(false), |digest| self.registry.trust().is_quarantined(grant, digest))
        };
        if is_quarantined(&image.digest)? {
            image.annotations.clear();
        }
        if is_quarantined(image.content.as_ref().map_or(&image.digest, |content| &content.digest))? {
            image.content = None;
            image.attached.clear();
        }
        Ok(())
    }
}

/// Everything that the metadata has, and the blobs with the rest.
fn describe(
    view: &View,
    name: &RepositoryName,
    reference: &Reference,
    platform: Option<Digest>,
    sees_all: bool,
    sees_former_images: bool,
) -> Result<(Image, Blobs), Error> {
    let id = repository(view, name)?.id;
    let digest = resolve(view, id, reference)?;
    let record = view.manifest(id, &digest)?.ok_or_else(|| Error::ManifestUnknown(reference.clone()))?;
    let tag = match reference {
        Reference::Tag(tag) => {
            view.tag(id, tag)?.map(|tagged| (tag.to_string(), view.stamp(tagged.at_wall, tagged.by)))
        }
        Reference::Digest(_) => None,
    };
    let (tag, pushed) = tag.unzip();
    let mut manifests = Manifests::new(view, id);
    let top = manifests.read(Some(digest))?;
    let (is_readable, top) = (top.is_some(), top.unwrap_or_default());
    let child = manifests.first(top.platforms().filter(|child| platform.is_none() || child.digest() == platform))?;
    let shown = match &child {
        Some((digest, child)) => Some((*digest, child)),
        None => (is_readable && top.platforms().next().is_none()).then_some((digest, &top)),
    };
    let platforms = top.platforms().take(NAMED_MAX).filter_map(|child| {
        Some(Platform { name: child.platform.as_ref()?.name()?, digest: child.digest()?.to_string(), state: None })
    });
    let mut attached = attached_to(view, id, &digest)?;
    if let Some((child, _)) = &child {
        attached.extend(attached_to(view, id, child)?);
        let child = child.to_string();
        for entry in &top.manifests.items {
            let Some((artifact, digest)) = entry.listed_artifact().zip(entry.digest()) else { continue };
            // BuildKit may also push its attestation as a referrer.
            let is_known = attached.iter().any(|(_, known)| *known == digest);
            if artifact.subject == child && !is_known {
                attached.push((artifact.artifact_type.to_owned(), digest));
            }
        }
    }
    let attached =
        attached.iter().take(NAMED_MAX).map(|(kind, digest)| attached::describe(&mut manifests, kind, *digest));
    let mut attached = attached.collect::<Result<Vec<_>, _>>()?;
    attached.sort_by(|one, other| one.kind.cmp(&other.kind));
    let subject = record.subject.as_deref().and_then(Digest::from_bytes);
    let image = Image {
        repository: name.to_string(),
        tag,
        digest: digest.to_string(),
        media_type: record.media_type,
        pushed: pushed.unwrap_or_else(|| view.stamp(record.created_wall, record.by)),
        platforms: platforms.collect(),
        content: shown.map(|(digest, manifest)| content(view, &digest, manifest, sees_all)).transpose()?,
        annotations: top.annotations.pairs(),
        attached,
        tags: tags_of(view, id, &digest, NAMED_MAX)?,
        tag_count: record.tags,
        indexes: visible_indexes(view, id, &digest, sees_former_images)?,
        subject: subject.map(|subject| named(view, id, &subject)).transpose()?,
        pulled: last_pull(record.pulled_wall),
        runs: runs_in(view, name, &Reference::Digest(digest))?,
        kept: None,
        history: Vec::new(),
        former_images: Default::default(),
        trust: None,
        state: None,
    };
    let configured = shown.filter(|(_, manifest)| matches!(manifest.kind(), "image" | "chart"));
    let config = configured.and_then(|(_, manifest)| manifest.config.as_ref()?.digest());
    Ok((image, Blobs { config, model: shown.and_then(|(digest, manifest)| Clues::of(digest, manifest)) }))
}

fn add_history(view: &View, id: RepositoryId, tag: &Tag, image: &mut Image) -> Result<(), Error> {
    for former in view.history(id, tag)? {
        let Some(digest) = Digest::from_bytes(&former.digest) else { continue };
        let (set, exists) = (view.stamp(former.at_wall, former.by), view.manifest(id, &digest)?.is_some());
        image.history.push(Former { digest: digest.to_string(), set, exists });
        if exists {
            let tags = tags_of(view, id, &digest, NAMED_MAX)?;
            image.former_images.insert(digest.to_string(), FormerImage { tags, state: None });
        }
    }
    Ok(())
}

fn content(view: &View, digest: &Digest, manifest: &Manifest, sees_all: bool) -> Result<Content, Error> {
    let mut layers = Vec::new();
    for part in manifest.parts().iter().take(LAYERS_MAX) {
        let Some(digest) = part.digest() else { continue };
        let predicate = part.annotations.as_ref().and_then(|about| about.predicate.as_ref());
        let media_type = &part.media_type.0;
        // Ollama's layers have no names, but each has a type of its own, such as `template`.
        let path = part.path().or_else(|| media_type.strip_prefix("application/vnd.ollama.image."));
        let file_name = path.and_then(|path| path.rsplit('/').next());
        layers.push(Layer {
            digest: digest.to_string(),
            size: part.size,
            description: path.unwrap_or(predicate.map_or(media_type, |predicate| &predicate.0)).to_owned(),
            file_name: file_name.map(|name| format!("{name}{}", model::archive_ending(part))),
            other_repositories: if sees_all { Some(view.links_of(&digest)?.saturating_sub(1)) } else { None },
        });
    }
    Ok(Content {
        digest: digest.to_string(),
        kind: manifest.kind().to_owned(),
        artifact_type: manifest.artifact_type().to_owned(),
        size: manifest.size(),
        layers,
        layer_count: manifest.parts().len(),
        config_digest: manifest.config.as_ref().and_then(|config| config.digest()).map(|digest| digest.to_string()),
        config: None,
        model: None,
        client: manifest.client(),
    })
}

/// Gives the layers the commands that made them, and returns the rest of the config.
fn apply(config: documents::Config, layers: &mut [Layer]) -> browse::Config {
    let steps = config.history.items.into_iter().filter(|step| !step.empty_layer);
    for (layer, step) in layers.iter_mut().zip(steps).filter(|(_, step)| !step.created_by.0.is_empty()) {
        step.created_by.0.trim_start_matches("/bin/sh -c #(nop)").trim().clone_into(&mut layer.description);
    }
    let process = config.config.unwrap_or_default();
    let mut labels = process.labels.pairs();
    let chart = [
        ("name", config.name),
        ("version", config.version),
        ("appVersion", config.app_version),
        ("description", config.description),
    ];
    labels.extend(chart.into_iter().filter(|(_, text)| !text.0.is_empty()).map(|(key, text)| (key.to_owned(), text.0)));
    browse::Config {
        command: process.entrypoint.items.into_iter().chain(process.cmd.items).map(|word| word.0).collect(),
        user: process.user.0,
        directory: process.working_dir.0,
        ports: process.exposed_ports.keys,
        environment: process.env.texts(),
        labels,
    }
}
