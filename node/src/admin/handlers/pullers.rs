//! The accounts that have pulled an image.

use super::prelude::*;
use crate::{admin::names, auth::ANONYMOUS};
use flotilla_metadata::View;
use flotilla_proto::{
    admin::pullers::{ListPullers, Puller, Pullers},
    browse::Time,
    metadata::PULLER_HISTORY_MS,
    oci::{ImageName, Selector},
};
use std::{cmp::Reverse, collections::BTreeMap};

/// Maximum number of accounts in an answer.
const LISTED_MAX: usize = 10_000;

impl Handler for ListPullers {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Own(image)];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Pullers> {
        let image: ImageName = names::parse(&self.image, "image")?;
        let view = context.view().await?;
        spawn_blocking(move || pullers(&view, &image)).await?
    }
}

fn pullers(view: &View, image: &ImageName) -> Result<Pullers> {
    let id = names::repository(view, &image.repository)?;
    let whole_digest = if let Selector::Digest(prefix) = &image.selector { prefix.whole() } else { None };
    let digest = whole_digest.map_or_else(|| names::content(view, image), Ok)?;

    // A client that knows the digest of its platform does not ask for the index.
    let platforms = view.platforms(id, &digest)?;

    let oldest = view.cluster()?.wall.saturating_sub(PULLER_HISTORY_MS);
    let mut last_pulls = BTreeMap::<String, u64>::new();
    for digest in platforms.into_iter().chain([digest]) {
        for (account, at_wall) in view.pullers(id, &digest)?.into_iter().filter(|(_, at_wall)| *at_wall >= oldest) {
            let last = last_pulls.entry(if account.is_empty() { ANONYMOUS.to_owned() } else { account }).or_default();
            *last = at_wall.max(*last);
        }
    }

    let count = last_pulls.len() as u64;
    let mut pullers = Vec::from_iter(last_pulls.into_iter().map(|(account, at)| Puller { account, at: Time(at) }));
    pullers.sort_by_key(|puller| Reverse(puller.at.0));
    pullers.truncate(LISTED_MAX);
    Ok(Pullers { digest: digest.to_string(), pullers, count })
}
