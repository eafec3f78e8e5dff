//! Explains what keeps an image, a layer or an object of the store.

use super::prelude::*;
use crate::{
    admin::names::{self, repository_name},
    auth::Pull,
    registry::Registry,
    retention::runs_in,
};
use flotilla_blobstore::Key;
use flotilla_metadata::View;
use flotilla_proto::{
    admin::{Why, requests::Explain},
    oci::{Digest, DigestPrefix, ImageName, Reference},
};

/// Without a repository, `what` may also be an object key, an image, or the beginning of a digest.
impl Handler for Explain {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Login, FormerImages(repository | what)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Why> {
        let Self { repository, mut what } = self;
        let mut name = repository.as_deref().map(repository_name).transpose()?;
        let view = context.view().await?;
        let is_restricted = context.restricted_user().is_some();
        if is_restricted && name.is_none() {
            let image: ImageName = names::parse(&what, "image")?;
            what = names::content(&view, &image)?.to_string();
            name = Some(image.repository);
        }
        name.clone().map(|name| context.grant::<Pull>(name)).transpose()?;
        let registry = context.registry().clone();

        let find = move |view: &View| -> Result<Why> {
            if let Ok(digest) = what.parse::<Digest>() {
                return Ok(view.why(name.as_ref(), &digest)?);
            }
            if name.is_some() {
                refuse!(Invalid, "{what:?} is not a valid digest");
            }
            if what.parse::<Key>().is_ok() {
                let object = Some(view.why_object(&what)?);
                return Ok(Why { asked: what, object, ..Why::default() });
            }
            if let Ok(prefix) = what.parse::<DigestPrefix>() {
                let found = prefix.whole().map_or_else(|| names::anywhere(view, &prefix), |digest| Ok(Some(digest)))?;
                let digest = found.ok_or_else(|| {
                    Error::Refused(Refused::NotFound(format!("no image or layer has a digest that begins with {what}")))
                })?;
                return Ok(view.why(None, &digest)?);
            }
            let Ok(image) = what.parse::<ImageName>() else {
                refuse!(
                    Invalid,
                    "{what:?} is neither a digest nor an object key (without the root directory), nor an image like team/app:v1"
                );
            };
            Ok(view.why(Some(&image.repository), &names::content(view, &image)?)?)
        };
        let why = spawn_blocking(move || with_rules(&view, &registry, find(&view)?)).await??;
        // The store would tell what other repositories have.
        Ok(if is_restricted { Why { blob: None, condemned: Vec::new(), ..why } } else { why })
    }
}

/// Adds what the rules say about each tag, and what else keeps the manifest.
fn with_rules(view: &View, registry: &Registry, mut why: Why) -> Result<Why> {
    for place in why.places.iter_mut().filter(|place| !place.deleted) {
        let Some((manifest, repository)) =
            place.manifest.as_mut().zip(view.repository(&repository_name(&place.repository)?)?)
        else {
            continue;
        };
        let tags: Vec<_> = manifest.tags.iter().map(|holder| holder.tag.as_str()).collect();
        let rules = registry.rules(view, &place.repository)?;
        let mut kept = rules.kept(view, (&place.repository, &repository), &tags)?;
        manifest.tags.iter_mut().for_each(|holder| holder.kept = kept.remove(&holder.tag).map(|kept| kept.reason));
        let digest = names::parse(&why.asked, "digest")?;
        manifest.runs = runs_in(view, &repository_name(&place.repository)?, &Reference::Digest(digest))?;
        manifest.kept = rules.kept_untagged(view, (&place.repository, &repository), &digest)?.map(|kept| kept.reason);
    }
    Ok(why)
}
