//! Access after a restore. An earlier moment must not open the registry, or let in people who have left since.

use super::{Arc, BlobStore, Config, Marker, Moment, Source, drill, lines};
use crate::{
    auth::{
        Htpasswd, Users as _,
        robots::{Ended, WorkingSecrets},
    },
    metadata::View,
    raft::offline::Restored,
};
use flotilla_client::progress::Done;
use flotilla_proto::wire::metadata as wire;
use std::collections::BTreeSet;

/// Access at the end of the archive of the cluster that owns the store.
#[derive(Default)]
pub(super) struct Later {
    /// False if the end of the archive cannot be read. That must not prevent the restore.
    is_known: bool,
    is_closed: bool,
    policy: Option<wire::Policy>,
    accounts: Vec<(String, wire::Person)>,
    secrets: WorkingSecrets,
    /// The users of the password file.
    users: BTreeSet<String>,
}

impl Later {
    pub(super) async fn read(
        config: &Config,
        blobs: &Arc<dyn BlobStore>,
        owner: Option<&Marker>,
        shown: &Source,
    ) -> Self {
        shown.progress.set("looking for later changes of access", Done::Unknown);
        let place = owner.map_or_else(|| shown.archive.place.clone(), Into::into);
        let Ok(Some(newest)) = Source::find(blobs, place, Moment::Newest).await else { return Self::default() };
        let read = |view: &View| {
            let accounts = if view.has_accounts()? { view.people("", "", usize::MAX)? } else { Vec::new() };
            let is_closed = view.cluster()?.access.is_some();
            let secrets = WorkingSecrets::of(view)?;
            Ok(Self { is_known: true, is_closed, policy: view.policy()?, accounts, secrets, ..Self::default() })
        };
        Self { users: users_of_file(config).await, ..drill::peek(&newest, read).await.unwrap_or_default() }
    }

    /// Changes the restored state. Returns warnings for the operator.
    pub(super) fn carry_over(self, state: &Restored) -> anyhow::Result<Vec<String>> {
        let mut warnings = Vec::new();
        if !self.is_known && state.view()?.cluster()?.access.is_some() {
            let warning =
                "the end of the archive cannot be read: block again the accounts that you blocked after this moment";
            warnings.push(warning.to_owned());
        }
        if self.is_closed && state.view()?.policy()?.is_none() {
            state.keep_closed(self.policy.as_ref())?;
            if self.policy.is_some() {
                warnings.push("this moment is before the first policy, so the last one stays in force".to_owned());
            }
        }
        if !self.accounts.is_empty() && state.view()?.has_accounts()? {
            state.replace_accounts(&self.accounts)?;
        } else {
            for (key, person) in self.accounts.iter().filter(|(_, person)| person.block.is_some()) {
                let name = if person.name.is_empty() { key } else { &person.name };
                warnings.push(format!(
                    "{name} is no longer blocked: run `flotillactl cluster upgrade`, then `account block` again"
                ));
            }
        }
        if self.is_known {
            let ended = self.secrets.end_revived(&state.view()?, &self.users)?;
            for Ended { name, record, leavers } in ended {
                state.replace_robot(&name, &record)?;
                let leavers = Vec::from_iter(leavers).join(" and ");
                warnings.push(format!(
                    "the secret of the robot {name} that {leavers} received stays ended, because they have left; \
                     `flotillactl robot rotate {name}` gives a new one"
                ));
            }
        }
        Ok(warnings)
    }
}

/// A file that cannot be read has no users. That only ends secrets which did not work any more at the end of the archive.
async fn users_of_file(config: &Config) -> BTreeSet<String> {
    match config.htpasswd.as_ref().and_then(|file| Htpasswd::open(&file.path, 1).ok()) {
        Some(users) => users.names().await.into_iter().collect(),
        None => BTreeSet::new(),
    }
}

/// Says who has access after the restore: robots that were deleted since, and their secrets, are back.
pub(super) fn describe(config: &Config, view: &View) -> anyhow::Result<String> {
    if view.cluster()?.access.is_none() {
        return Ok(format!(
            "There is no policy and no robot, so the configuration decides: {}.\n",
            config.permissions()
        ));
    }
    let rules = match view.policy()? {
        Some(policy) => format!("Version {} of the policy is in force", policy.version),
        None => "There is no policy".to_owned(),
    };
    let robots: Vec<_> =
        view.robots()?.iter().map(|(name, robot)| format!("{name}  {}", robot.allow.join(" "))).collect();
    let advice = match robots.is_empty() {
        true => "There is no robot.",
        false => {
            "These robots work with the secrets that they had then, except where a warning says otherwise; delete or \
             rotate again what you revoked since:"
        }
    };
    let mut text = format!("{rules}, and all logins have ended. {advice}\n{}", lines("  ", &robots));
    let documents = view
        .namespaces()?
        .into_iter()
        .filter(|(_, record)| !record.deleted)
        .map(|(name, record)| format!("{name}  version {}", record.version));
    let webhooks = view.webhooks(None)?.into_iter().map(|(namespace, name, _)| format!("{namespace}  {name}"));
    for (advice, items) in [
        (
            "These namespaces have the members and the public repositories of that moment; tell their owners:",
            Vec::from_iter(documents),
        ),
        ("These webhooks have lost their URLs; their owners must add them again:", Vec::from_iter(webhooks)),
    ] {
        if !items.is_empty() {
            text += &format!("{advice}\n{}", lines("  ", &items));
        }
    }
    Ok(text)
}
