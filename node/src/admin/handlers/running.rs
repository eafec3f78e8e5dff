//! The sources that report running images.

use super::prelude::*;
use crate::retention::running::{RunningImages, is_silent};
use flotilla_proto::{
    admin::running::{ForgetSource, ListRunningImages, ListSources, Source},
    browse::Time,
    wire::metadata as wire,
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

impl Handler for ListRunningImages {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Vec<String>> {
        let view = context.view().await?;
        if view.running_source(&self.source)?.is_none() {
            return Err(unknown(&self.source));
        }
        let name = |image: wire::RunningImage| {
            let separator = if image.reference.contains(':') { '@' } else { ':' };
            format!("{}{separator}{}", image.repository, image.reference)
        };
        Ok(view.reported(&self.source)?.into_iter().map(name).collect())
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
            return Err(unknown(&name));
        }
        info!("{} removed the report of {name}", context.who());
        Ok(())
    }
}

fn unknown(name: &str) -> Error {
    Refused::NotFound(format!("there is no source {name:?}; `flotillactl running list` shows all")).into()
}
