//! The adoption of registry:2's data.

use super::prelude::*;
use crate::{admin::names, adopt};
use anyhow::Context as _;
use flotilla_client::words::count;
use flotilla_proto::{
    admin::adoption::{Adoption, CommitAdoption, GetAdoption, List, ResolveAdoption, RunAdoption, Side},
    metadata::WORK_MAX,
    wire::metadata::{AdoptBases, UpdateAdoption, update_adoption::Step},
};
use tracing::info;

const COMMITTED: &str = "the adoption is committed, so the old tree is not read any more";
const RUNNING: &str = "a pass is running: wait for its end";

/// A review adds the list of what a commit would give up, which counts as shown from then on.
impl Handler for GetAdoption {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Reads;

    async fn run(self, context: &Context) -> Result<Adoption> {
        if !self.review {
            return status(context).await;
        }
        let adoption = status_with_list(context).await?;
        if let Some(list) = &adoption.list {
            *context.admin.shown_adoption_list.lock() = Some(list.hash.clone());
        }
        Ok(adoption)
    }
}

impl Handler for RunAdoption {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|_| AuditEvent::about("store", "adopt"));

    async fn run(self, context: &Context) -> Result<Adoption> {
        status(context).await?;
        let wanted = context.change(UpdateAdoption { step: Some(Step::Repeat(self.deletes)) }).await?.count;
        if wanted == 0 {
            refuse!(Conflict, "{COMMITTED}");
        }
        Ok(Adoption { wanted, ..status(context).await? })
    }
}

/// Chooses a side for a repository or a tag, and asks for the pass that carries that out.
impl Handler for ResolveAdoption {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        let mode = if request.side == Side::There { "again" } else { "keep" };
        AuditEvent::about("store", "adopt")
            .repository(&request.repository)
            .tag(request.tag.as_deref().unwrap_or_default())
            .mode(mode)
    });

    async fn run(self, context: &Context) -> Result<Adoption> {
        let repository = names::repository_name(&self.repository)?;
        let tag = self.tag.map(|tag| names::parse(&tag, "tag")).transpose()?;
        if status(context).await?.committed {
            refuse!(Conflict, "{COMMITTED}");
        }
        let choice = adopt::Choice { repository, tag, side: self.side };
        for bases in choice.bases(context.registry()).await?.chunks(WORK_MAX) {
            let step = Some(Step::Rebase(AdoptBases { bases: bases.to_vec() }));
            if context.change(UpdateAdoption { step }).await?.count == 0 {
                refuse!(Conflict, "{COMMITTED}");
            }
        }
        RunAdoption { deletes: false }.run(context).await
    }
}

/// Ends the adoption if its list is empty, or the operator has accepted it.
impl Handler for CommitAdoption {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Operator];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        reference: request.accept.as_deref().and_then(text),
        ..AuditEvent::about("store", "commit")
    });

    async fn run(self, context: &Context) -> Result<Adoption> {
        let accepted =
            self.accept.or_else(|| context.admin.shown_adoption_list.lock().clone().filter(|_| self.accept_loss));
        let accepted = accepted.as_deref();
        let adoption = status_with_list(context).await?;
        let conflicts = adoption.report.conflicts.unwrap_or(0);
        let reason = match &adoption.list {
            _ if adoption.committed => return Ok(adoption),
            _ if adoption.wanted > adoption.done => RUNNING.to_owned(),
            _ if adoption.report.changed > 0 => format!(
                "the last pass has adopted {}, so registry:2 may still be written to: stop it, and repeat this",
                count(adoption.report.changed, "change")
            ),
            _ if conflicts > 0 => format!(
                "the last pass has found {}: take the side of registry:2 with `flotillactl adopt again NAME`, or this \
                 side with `flotillactl adopt keep NAME`",
                count(conflicts, "conflict")
            ),
            None => "an older version has run the last pass: repeat this".to_owned(),
            Some(list) if list.entries > 0 && accepted != Some(list.hash.as_str()) => unaccepted(list, accepted),
            Some(list) => {
                if context.change(UpdateAdoption { step: Some(Step::Commit(true)) }).await?.count > 0 {
                    info!(entries = list.entries, list = %list.hash, "an operator committed the adoption of the data of registry:2");
                    return Ok(Adoption { list: Some(list.clone()), ..status(context).await? });
                }
                RUNNING.to_owned()
            }
        };
        refuse!(Conflict, "nothing was committed: {reason}")
    }
}

async fn status(context: &Context) -> Result<Adoption> {
    let never = "this cluster has adopted no data of registry:2: it must start with adopt.enabled: true, and with a \
                 root directory that contains docker/registry/v2";
    adopt::status(&context.view().await?)?.ok_or_else(|| Error::Refused(Refused::Conflict(never.to_owned())))
}

/// The report and the list come from one view, so the hash belongs to the findings beside it.
async fn status_with_list(context: &Context) -> Result<Adoption> {
    status(context).await?;
    let view = context.metadata().view()?;
    let read = move || {
        let mut adoption = adopt::status(&view)?.context("the state has no adoption")?;
        if !adoption.committed && adoption.done >= adoption.wanted {
            adoption.list = adopt::list(&view)?;
        }
        Ok(adoption)
    };
    spawn_blocking(read).await?
}

/// Explains why a list stops the commit.
fn unaccepted(list: &List, accepted: Option<&str>) -> String {
    let mut reasons = Vec::new();
    if accepted.is_some() {
        reasons.push("the list differs from the one that you have accepted".to_owned());
    }
    if list.entries > list.lost {
        reasons
            .push(format!("this registry does not serve {} of registry:2", count(list.entries - list.lost, "entry")));
    }
    if list.lost > 0 {
        reasons.push(format!("the store has lost or damaged {} (docs/damage.md)", count(list.lost, "blob")));
    }
    format!("{}. Read the list; to give it up, run flotillactl adopt commit --accept {}", reasons.join("; "), list.hash)
}
