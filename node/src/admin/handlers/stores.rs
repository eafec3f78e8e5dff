//! The blob stores: their owner, their roles, their backup and their integrity.

use super::prelude::*;
use crate::{admin::Services, backup, registry::broken};
use flotilla_proto::admin::{
    Backup, Decided, Verification, Verify,
    requests::{GetBackup, GetVerification, TakeStore, YieldStore},
    stores::{BrokenImages, GetStores, ListBrokenImages, ReplaceStore, StoreChange, Stores, SwitchStore},
};

impl Handler for GetBackup {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Backup> {
        let Services { raft, verifier, .. } = context.services()?;
        Ok(backup::status(&**raft, verifier.store()).await?)
    }
}

impl Handler for TakeStore {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|_| AuditEvent::about("store", "take"));

    async fn run(self, context: &Context) -> Result<Decided> {
        let Services { raft, fencing, .. } = context.services()?;
        Ok(Decided { message: fencing.take(raft).await? })
    }
}

impl Handler for YieldStore {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|_| AuditEvent::about("store", "yield"));

    async fn run(self, context: &Context) -> Result<Decided> {
        let Services { raft, fencing, .. } = context.services()?;
        Ok(Decided { message: fencing.give_up(raft, &context.admin.lifecycle, self.force).await? })
    }
}

impl Handler for GetStores {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Stores> {
        Ok(context.services()?.secondary.status().await?)
    }
}

impl Handler for SwitchStore {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|_| AuditEvent::about("store", "switch"));

    async fn run(self, context: &Context) -> Result<StoreChange> {
        Ok(context.services()?.secondary.switch(self.accept_loss).await?)
    }
}

impl Handler for ReplaceStore {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|_| AuditEvent::about("store", "replace"));

    async fn run(self, context: &Context) -> Result<StoreChange> {
        Ok(context.services()?.secondary.replace().await?)
    }
}

impl Handler for Verify {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|_| AuditEvent::new("verify"));

    async fn run(self, context: &Context) -> Result<Verification> {
        Ok(context.services()?.verifier.start(self)?)
    }
}

impl Handler for GetVerification {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Verification> {
        Ok(context.services()?.verifier.look())
    }
}

impl Handler for ListBrokenImages {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Audit];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<BrokenImages> {
        let view = context.view().await?;
        Ok(spawn_blocking(move || broken::page(&view, &self.cursor, &Default::default())).await??)
    }
}
