//! The descriptions of repositories.

use super::{Error, Registry};
use crate::auth::{Grant, Pull, Push};
use flotilla_proto::admin::repositories::{DESCRIPTION_BYTES_MAX, Description};
use flotilla_proto::refuse;
use flotilla_proto::wire::metadata as wire;

impl Registry {
    pub(crate) async fn description(&self, grant: &Grant<Pull>) -> Result<Description, Error> {
        let view = self.view().await?;
        let repository =
            view.repository(grant.repository())?.ok_or_else(|| Error::NameUnknown(grant.repository().clone()))?;
        let stored = view.description(repository.id)?;
        Ok(Description { version: stored.version, text: stored.text })
    }

    /// Replaces the description, if it still has the version `replaces`.
    pub(crate) async fn describe(&self, grant: &Grant<Push>, text: String, replaces: u64) -> Result<(), Error> {
        if text.len() > DESCRIPTION_BYTES_MAX {
            return Err(Error::Invalid("a description has at most 16 KiB"));
        }
        if !grant.has_all_tags() {
            return Err(Error::Forbidden(format!(
                "this requires permission to push all tags of {}",
                grant.repository()
            )));
        }
        let description = Some(wire::Description { version: replaces.saturating_add(1), text });
        match self
            .write(grant, wire::SetDescription { repository: grant.repository().to_string(), description })
            .await?
            .count
        {
            0 => refuse!(Outdated, "somebody else has changed the description meanwhile"),
            _ => Ok(()),
        }
    }
}
