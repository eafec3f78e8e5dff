//! The pull-through cache.

use super::prelude::*;
use flotilla_proto::admin::{
    CacheStatus, Purged,
    requests::{AcceptTag, GetProxy, PurgeProxy},
};

impl Handler for GetProxy {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<CacheStatus> {
        Ok(context.proxy()?.status().await?)
    }
}

impl Handler for PurgeProxy {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        AuditEvent::about("cache", "purge").repository(request.name.as_deref().unwrap_or_default())
    });

    async fn run(self, context: &Context) -> Result<Purged> {
        Ok(context.proxy()?.purge(&self, Some(context.request())).await?)
    }
}

impl Handler for AcceptTag {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        let (name, tag) = request.image.split_once(':').unwrap_or((&request.image, "latest"));
        AuditEvent::about("cache", "accept").repository(name).tag(tag)
    });

    async fn run(self, context: &Context) -> Result<String> {
        Ok(context.proxy()?.accept(&self.image).await?.to_string())
    }
}
