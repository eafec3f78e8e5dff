//! Lists and descriptions of images for operators. They are those of the web page.

use super::{Desk, desk::refusal, names};
use crate::{
    auth::Scope,
    browse::{Browser, Selection},
    registry::{Error, Registry},
    ui::Answer,
};
use anyhow::{Result, bail};
use flotilla_proto::{
    admin::{
        Refused,
        ask::{Inspect, ListImages, ListRepositories, Wanted},
        findings::{Ranking, SearchFindings},
        operations::Need,
        overview::Security,
        repositories::Chart,
    },
    browse::{Image, Images, Repositories},
    oci::{ImageName, Reference, Selector},
};

/// Number of items in a page.
const ITEMS_MAX: usize = 100;

/// Reads with its own threads and limits, so that visitors of the page cannot keep operators waiting.
pub(super) struct Catalog {
    browser: Browser,
}

impl Catalog {
    pub(super) fn new(registry: Registry) -> Self {
        Self { browser: Browser::new(registry) }
    }

    pub(super) async fn repositories(
        &self,
        desk: &Desk,
        ListRepositories { mut page }: ListRepositories,
    ) -> Result<Repositories> {
        page.text.make_ascii_lowercase();
        desk.view().await?;
        let list = self.browser.repositories(&desk.listing()?, String::new(), selection(page, false)?).await;
        Ok(shown_to(desk, list.map_err(refusal)?))
    }

    pub(super) async fn images(&self, desk: &Desk, asked: ListImages) -> Result<Images> {
        let grant = desk.grant(&asked.repository).await?;
        if asked.untagged && !desk.sees_former_images(grant.repository()) {
            bail!(Error::Forbidden(format!("this needs {}", Need::FormerImages.describe(&asked.repository))));
        }
        let selection = selection(asked.page, !asked.signatures)?;
        let list = match asked.untagged {
            true => self.browser.untagged(&grant, selection).await,
            false => self.browser.tags(&grant, selection).await,
        };
        Ok(shown_to(desk, list.map_err(refusal)?))
    }

    pub(super) async fn rank(&self, desk: &Desk, request: &SearchFindings) -> Result<Ranking> {
        desk.view().await?;
        self.browser.rank(&desk.listing()?, request).await.map_err(refusal)
    }

    pub(super) async fn security(&self, scope: Scope) -> Result<Security> {
        self.browser.security(scope).await.map_err(refusal)
    }

    pub(super) async fn inspect(&self, desk: &Desk, Inspect { image, platform }: Inspect) -> Result<Image> {
        let image: ImageName = names::parse(&image, "image")?;
        let platform = platform.map(|digest| names::parse(&digest, "digest")).transpose()?;
        let digest = desk.resolve(&image).await?;
        let reference = match image.selector {
            Selector::Tag(tag) => Reference::Tag(tag),
            Selector::Digest(_) => Reference::Digest(digest),
        };
        let everything = desk.listing().ok().and_then(|listing| listing.everything());
        let sees_former_images = desk.sees_former_images(&image.repository);
        let grant = desk.permit(image.repository)?;
        let found = self.browser.image(&grant, &reference, platform, everything, sees_former_images).await;
        Ok(shown_to(desk, found.map_err(refusal)?))
    }

    pub(super) async fn chart(&self, desk: &Desk, image: &str) -> Result<Chart> {
        let image: ImageName = names::parse(image, "image")?;
        let digest = desk.resolve(&image).await?;
        self.browser.chart(&desk.permit(image.repository)?, digest).await.map_err(refusal)
    }
}

/// Anonymous callers see no login names.
fn shown_to<T: Answer>(desk: &Desk, mut answer: T) -> T {
    if desk.user().is_some_and(|user| user.caller.name().is_none_or(str::is_empty)) {
        answer.hide_users();
    }
    answer
}

fn selection(Wanted { text, order, cursor }: Wanted, folds: bool) -> Result<Selection> {
    let cursor = hex::decode(cursor).map_err(|_| Refused("the cursor must be `next` of the page before".to_owned()))?;
    Ok(Selection { text, order, cursor, limit: ITEMS_MAX, folds, is_page: false })
}
