//! Requests about the sources that report running images.

use super::{Desk, desk::refusal};
use crate::retention::running::{RunningImages, is_silent};
use anyhow::{Result, ensure};
use flotilla_proto::{
    admin::{Refused, running::Source},
    browse::Time,
};
use tracing::info;

impl Desk {
    pub(crate) async fn running_sources(&self) -> Result<Vec<Source>> {
        self.registry().metadata().catch_up().await?;
        let view = self.registry().metadata().view()?;
        let mono = view.mono()?;
        let mut sources = Vec::new();
        for (name, record) in view.running_sources()? {
            let source = Source {
                name,
                references: record.references,
                heard: Some(Time(record.heard_wall)),
                silent: is_silent(&record, mono),
                by: record.by,
            };
            sources.push(source);
        }
        Ok(sources)
    }

    pub(crate) async fn forget_source(&self, name: &str) -> Result<()> {
        let was_known = RunningImages::of(self.registry()).forget_source(name).await.map_err(refusal)?;
        ensure!(was_known, Refused(format!("there is no source {name:?}; `flotillactl running list` shows all")));
        info!("an operator removed the report of {name}");
        Ok(())
    }
}
