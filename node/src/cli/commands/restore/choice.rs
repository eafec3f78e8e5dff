//! Decides which store's history a restore without `--second` takes.

use super::Wanted;
use crate::{
    backup::{
        format::Place,
        history::{self, Newest},
        read::Archive,
    },
    cli::commands::stores::stores_without_metadata,
    storage::marker::Marker,
};
use anyhow::bail;
use flotilla_base::config::Config;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum History {
    /// The second store has nothing newer, or cannot be asked. If it turns out to have more, that is a conflict.
    InFirstStore,
    InSecondStore,
    /// The operator has chosen a moment or a store, and so has given up all other changes.
    Chosen,
}

/// Fails if the stores have different histories, and the operator has not chosen one.
pub(super) async fn choose_history(config: &Config, wanted: &Wanted) -> anyhow::Result<History> {
    if wanted.at.is_some() {
        return Ok(History::Chosen);
    }

    let stores = stores_without_metadata(config).await?;
    let owner = Marker::read(&**stores.current()).await?;
    let Some(owner) = owner.filter(|owner| !owner.role.is_copy()) else { return Ok(History::InFirstStore) };
    let first = Archive::open(stores.current(), Place::from(&owner)).await?;
    let newest = history::newest(&first, &stores).await?;

    // `--cluster` has other uses, so it only gives up the second store if the conflict is known.
    if wanted.cluster.is_some() {
        let has_conflict = owner.has_conflict() || matches!(newest, Newest::Conflict(_));
        return Ok(if has_conflict { History::Chosen } else { History::InFirstStore });
    }

    match newest {
        Newest::Second { archive, has_changes: true } => {
            // Entries after a hole in the first store must not be dropped silently. A restore from there reports the hole.
            let (first_end, second_end) = tokio::try_join!(first.end(), archive.end())?;
            let has_all = second_end.map(|end| end.index) >= first_end.map(|end| end.index);
            Ok(if has_all { History::InSecondStore } else { History::InFirstStore })
        }
        Newest::First | Newest::Second { has_changes: false, .. } => Ok(History::InFirstStore),
        Newest::Conflict(conflict) => bail!(
            "{conflict}. Add --second to restore the second store, or --cluster {} to restore the first. Nothing was changed",
            owner.cluster_id
        ),
    }
}
