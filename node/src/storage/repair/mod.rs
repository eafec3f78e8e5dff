//! Finds the objects that a store lacks (`comparison`), copies them between the stores (`transfer`), and decides if a blob is lost
//! (`healer`). Everything that checks a store uses these: pulls, collection, the copy, `verify` and `restore`.

pub(crate) mod comparison;
mod healer;
#[cfg(test)]
mod tests;
pub(crate) mod transfer;

pub(crate) use healer::{Healer, Losses};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};

/// Runs the futures, a limited number at a time, until one fails.
pub(crate) async fn run_all<T>(
    limit: usize,
    futures: Vec<impl Future<Output = anyhow::Result<T>>>,
) -> anyhow::Result<Vec<T>> {
    stream::iter(futures).buffer_unordered(limit).try_collect().await
}
