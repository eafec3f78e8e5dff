//! The sources that report running images.

use super::prelude::*;
use crate::retention::running::{RunningImages, is_silent};
use flotilla_proto::{
    admin::running::{ForgetSource, ListSources, Source},
    browse::Time,
};
use tracing::info;

impl Handler for ListSources {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Vec<Source>> {
        let view = context.view().await?;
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
}

impl Handler for ForgetSource {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        reference: text(&request.name),
        ..AuditEvent::about("source", "forget")
    });

    async fn run(self, context: &Context) -> Result<()> {
        let Self { name } = self;
        let was_known = RunningImages::of(context.registry()).forget_source(&name).await?;
        if !was_known {
            refuse!(NotFound, "there is no source {name:?}; `flotillactl running list` shows all");
        }
        info!("{} removed the report of {name}", context.who());
        Ok(())
    }
}
