//! Access after a restore. An earlier moment must not open the registry, or let in people who have left since.

use super::{Arc, BlobStore, Config, Marker, Moment, Source, drill, lines};
use crate::{
    auth::{
        Htpasswd, Users as _,
        robots::{Ended, WorkingSecrets},
    },
    clock,
    metadata::View,
    raft::offline::Restored,
};
use flotilla_client::progress::Done;
use flotilla_client::words::shell_word;
use flotilla_proto::{metadata::LOCAL_USERS_LEVEL, wire::metadata as wire};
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
    local_users: Vec<(String, wire::LocalUser)>,
    /// The local users, and those of the password file.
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
            let local_users = view.local_users()?;
            Ok(Self {
                is_known: true,
                is_closed,
                policy: view.policy()?,
                accounts,
                secrets,
                local_users,
                ..Self::default()
            })
        };
        let mut later = drill::peek(&newest, read).await.unwrap_or_default();
        later.users = users_of_file(config).await;
        later.users.extend(later.local_users.iter().map(|(name, _)| name.clone()));
        later
    }

    /// Changes the restored state. Returns warnings for the operator.
    pub(super) fn carry_over(mut self, state: &Restored) -> anyhow::Result<Vec<String>> {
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
        warnings.extend(self.disable_successors(&state.view()?)?);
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
        warnings.extend(self.carry_over_local_users(state)?);
        if self.is_known {
            let ended = self.secrets.end_revived(&state.view()?, &self.users)?;
            for Ended { name, record, leavers } in ended {
                state.replace_robot(&name, &record)?;
                let leavers = Vec::from_iter(leavers).join(" and ");
                warnings.push(format!(
                    "the secret of the robot {name} that {leavers} received stays ended, because they have left; \
                     `flotillactl robot rotate {}` gives a new one",
                    shell_word(&name)
                ));
            }
        }
        Ok(warnings)
    }

    /// Blocks the local users whose name was released after the restored moment. The restored policy means its former holder.
    fn disable_successors(&mut self, restored: &View) -> anyhow::Result<Vec<String>> {
        let local: BTreeSet<&String> = self.local_users.iter().map(|(name, _)| name).collect();
        let mut warnings = Vec::new();
        for (name, account) in self.accounts.iter_mut().filter(|(name, _)| local.contains(name)) {
            let restored_revision = restored.person(name)?.map_or(0, |account| account.revision);
            let was_released_later =
                account.standing() == wire::Standing::Released && account.revision > restored_revision;
            if was_released_later && account.block.is_none() {
                let reason = "the restored policy may mean an earlier user with this name".to_owned();
                account.block = Some(wire::AccountBlock { at_wall: clock::wall_ms(), reason });
                warnings.push(format!(
                    "{name} is disabled, because the name has passed to another person after this moment: check its permissions in \
                     the policy, then run `flotillactl user enable {}`",
 shell_word(name)
                ));
            }
        }
        Ok(warnings)
    }

    /// Local users keep their latest passwords, and removed ones stay removed. Returns a warning if that makes a difference, or is
    /// not possible.
    fn carry_over_local_users(&self, state: &Restored) -> anyhow::Result<Option<String>> {
        let view = state.view()?;
        let restored = view.local_users()?;
        let can_store_users = view.cluster()?.feature_level >= LOCAL_USERS_LEVEL;
        drop(view);

        if !self.is_known {
            let warning = "local users have the passwords of this moment, and those who were removed later are back: check \
                           `flotillactl user list`";
            return Ok((!restored.is_empty()).then(|| warning.to_owned()));
        }
        if restored == self.local_users {
            return Ok(None);
        }
        if !can_store_users {
            let warning = "this moment is before the local users, so the passwords of the password file work again: run \
                           `flotillactl cluster upgrade`, then import or add the users again";
            return Ok(Some(warning.to_owned()));
        }

        state.replace_local_users(&self.local_users)?;
        let warning = "local users were added, removed or given new passwords after this moment, and these changes stay: if you \
                       restore because of a break-in, check `flotillactl user list`";
        Ok(Some(warning.to_owned()))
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
