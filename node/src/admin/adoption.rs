//! Requests about the adoption of registry:2's data.

use super::{Desk, names};
use crate::adopt;
use anyhow::{Context as _, Result, bail, ensure};
use flotilla_client::words::count;
use flotilla_proto::{
    admin::{
        Refused,
        adoption::{Adoption, CommitAdoption, List, ResolveAdoption},
    },
    metadata::WORK_MAX,
    wire::metadata::{AdoptBases, UpdateAdoption, update_adoption::Step},
};
use tracing::info;

const COMMITTED: &str = "the adoption is committed, so the old tree is not read any more";
const RUNNING: &str = "a pass is running: wait for its end";

impl Desk {
    /// State of the adoption.
    pub(crate) async fn adoption(&self) -> Result<Adoption> {
        let metadata = self.registry().metadata();
        metadata.catch_up().await?;
        let never = "this cluster has adopted no data of registry:2: it must start with adopt.enabled: true, and with a \
                     root directory that contains docker/registry/v2";
        Ok(adopt::status(&metadata.view()?)?.ok_or_else(|| Refused(never.to_owned()))?)
    }

    /// Asks for another pass.
    pub(crate) async fn run_adoption(&self, deletes: bool) -> Result<Adoption> {
        self.adoption().await?;
        let wanted = self.change(UpdateAdoption { step: Some(Step::Repeat(deletes)) }).await?.count;
        ensure!(wanted > 0, Refused(COMMITTED.to_owned()));
        Ok(Adoption { wanted, ..self.adoption().await? })
    }

    /// State of the adoption with the list of what a commit would give up, which counts as shown from now on.
    pub(crate) async fn review_adoption(&self) -> Result<Adoption> {
        let adoption = self.adoption_with_list().await?;
        if let Some(list) = &adoption.list {
            *self.shown_list.lock() = Some(list.hash.clone());
        }
        Ok(adoption)
    }

    /// Chooses a side for a repository or a tag, and asks for the pass that carries that out.
    pub(crate) async fn resolve_adoption(&self, asked: ResolveAdoption) -> Result<Adoption> {
        let repository = names::repository_name(&asked.repository)?;
        let tag = asked.tag.map(|tag| names::parse(&tag, "tag")).transpose()?;
        ensure!(!self.adoption().await?.committed, Refused(COMMITTED.to_owned()));
        let choice = adopt::Choice { repository, tag, side: asked.side };
        for bases in choice.bases(self.registry()).await?.chunks(WORK_MAX) {
            let step = Some(Step::Rebase(AdoptBases { bases: bases.to_vec() }));
            ensure!(self.change(UpdateAdoption { step }).await?.count > 0, Refused(COMMITTED.to_owned()));
        }
        self.run_adoption(false).await
    }

    /// Ends the adoption if its list is empty, or the operator has accepted it.
    pub(crate) async fn commit_adoption(&self, asked: CommitAdoption) -> Result<Adoption> {
        let accepted = asked.accept.or_else(|| self.shown_list.lock().clone().filter(|_| asked.accept_loss));
        let accepted = accepted.as_deref();
        let adoption = self.adoption_with_list().await?;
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
                if self.change(UpdateAdoption { step: Some(Step::Commit(true)) }).await?.count > 0 {
                    info!(entries = list.entries, list = %list.hash, "an operator committed the adoption of the data of registry:2");
                    return Ok(Adoption { list: Some(list.clone()), ..self.adoption().await? });
                }
                RUNNING.to_owned()
            }
        };
        bail!(Refused(format!("nothing was committed: {reason}")))
    }

    /// The report and the list come from one view, so the hash belongs to the findings beside it.
    async fn adoption_with_list(&self) -> Result<Adoption> {
        self.adoption().await?;
        let view = self.registry().metadata().view()?;
        let read = move || {
            let mut adoption = adopt::status(&view)?.context("the state has no adoption")?;
            if !adoption.committed && adoption.done >= adoption.wanted {
                adoption.list = adopt::list(&view)?;
            }
            Ok(adoption)
        };
        tokio::task::spawn_blocking(read).await.context("the query failed")?
    }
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
