//! `flotilla adopt check`.

use super::stores::primary_without_metadata;
use crate::{
    adopt::{self, Rehearsed},
    proxy,
};
use flotilla_base::config::Config;
use flotilla_client::{
    progress::Progress,
    text::visible,
    words::{count, size},
};

/// Says what an adoption of the store would take over, and what it would leave behind. Writes nothing.
pub(crate) async fn check_adoption(config: &Config) -> anyhow::Result<String> {
    let store = primary_without_metadata(config).await?;
    let Rehearsed { report, blobs, garbage } =
        adopt::rehearse(&*store, proxy::upstreams(config), &Progress::shown()).await?;
    let counts =
        [count(report.repositories, "repository"), count(report.tags, "tag"), count(report.manifests, "manifest")];
    let summary = [
        format!("will be adopted: {}, {} with {}", counts.join(", "), count(blobs.0, "blob"), size(blobs.1)),
        format!("will be left behind: {}", count(report.left, "entry")),
        format!("garbage, which no adopted manifest needs: {} with {}", count(garbage.0, "blob"), size(garbage.1)),
    ];
    Ok(report.lines().into_iter().chain(summary).map(|line| visible(&line).to_string() + "\n").collect())
}
