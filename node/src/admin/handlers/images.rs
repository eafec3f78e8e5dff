//! Lists and descriptions of repositories and images. They are those of the web UI.

use super::prelude::*;
use crate::{
    admin::{names, permissions::Permission},
    browse::Selection,
    ui::Answer,
};
use flotilla_proto::{
    admin::{
        findings::{Ranking, SearchFindings},
        repositories::{Chart, Description, GetChart, GetDescription, SetDescription},
        requests::{Inspect, ListImages, ListRepositories, Wanted},
    },
    browse::{Image, Images, Repositories},
    oci::{ImageName, Reference, Selector},
};

/// Number of items in a page.
const ITEMS_MAX: usize = 100;

impl Handler for ListRepositories {
    const PERMISSIONS: &[Requirement<Self>] = permissions![List];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Repositories> {
        let Self { mut page } = self;
        page.text.make_ascii_lowercase();
        context.view().await?;
        let list = context.browser().repositories(&context.listing()?, String::new(), selection(page, false)?).await;
        Ok(shown_to(context, list?))
    }
}

impl Handler for ListImages {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Pull(repository)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Images> {
        let grant = context.grant_for_existing(&self.repository).await?;
        if self.untagged && !context.sees_former_images(grant.repository()) {
            return Err(Error::Forbidden(format!(
                "this needs {}",
                Permission::FormerImages.describe(&self.repository)
            )));
        }
        let selection = selection(self.page, !self.signatures)?;
        let list = match self.untagged {
            true => context.browser().untagged(&grant, selection).await,
            false => context.browser().tags(&grant, selection).await,
        };
        Ok(shown_to(context, list?))
    }
}

impl Handler for Inspect {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Pull(image)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Image> {
        let Self { image, platform } = self;
        let image: ImageName = names::parse(&image, "image")?;
        let platform = platform.map(|digest| names::parse(&digest, "digest")).transpose()?;
        let digest = context.resolve(&image).await?;
        let reference = match image.selector {
            Selector::Tag(tag) => Reference::Tag(tag),
            Selector::Digest(_) => Reference::Digest(digest),
        };
        let everything = context.listing().ok().and_then(|listing| listing.everything());
        let sees_former_images = context.sees_former_images(&image.repository);
        let grant = context.grant(image.repository)?;
        let found = context.browser().image(&grant, &reference, platform, everything, sees_former_images).await;
        Ok(shown_to(context, found?))
    }
}

impl Handler for GetChart {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Pull(image)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Chart> {
        let image: ImageName = names::parse(&self.image, "image")?;
        let digest = context.resolve(&image).await?;
        Ok(context.browser().chart(&context.grant(image.repository)?, digest).await?)
    }
}

impl Handler for SearchFindings {
    const PERMISSIONS: &[Requirement<Self>] = permissions![List];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Ranking> {
        context.metadata().catch_up().await?;
        Ok(context.browser().rank(&context.listing()?, &self).await?)
    }
}

impl Handler for GetDescription {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Pull(repository)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Description> {
        Ok(context.registry().description(&context.grant_for_existing(&self.repository).await?).await?)
    }
}

impl Handler for SetDescription {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Push(repository)];
    const EFFECT: Effect<Self> =
        Effect::Changes(|request| AuditEvent::about("repository", "describe").repository(&request.repository));

    async fn run(self, context: &Context) -> Result<()> {
        let grant = context.grant_for_existing(&self.repository).await?;
        Ok(context.registry().describe(&grant, self.text, self.replaces).await?)
    }
}

/// Anonymous callers see no login names.
fn shown_to<T: Answer>(context: &Context, mut answer: T) -> T {
    if context.restricted_user().is_some_and(|user| user.caller.name().is_none_or(str::is_empty)) {
        answer.hide_users();
    }
    answer
}

fn selection(Wanted { text, order, cursor }: Wanted, folds: bool) -> Result<Selection> {
    let cursor = hex::decode(cursor)
        .map_err(|_| Error::Refused(Refused::Invalid("the cursor must be `next` of the page before".to_owned())))?;
    Ok(Selection { text, order, cursor, limit: ITEMS_MAX, folds, is_page: false })
}
