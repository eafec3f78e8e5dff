//! The plan for the local users.

use super::Refusals;
use crate::{
    migrate::{folder::User, is_refusal},
    output,
};
use anyhow::{Context as _, anyhow, ensure};
use flotilla_client::admin;
use flotilla_proto::admin::users::{ImportUsers, ListUsers, RemoveUser};
use std::collections::HashMap;

/// Number of users in one request.
const BATCH: usize = 1_000;

#[derive(Default)]
pub(super) struct UserPlan {
    /// Lines of a password file, for the users who are new or have another password.
    imports: Vec<String>,
    /// The names of those that the registry will accept.
    pub(super) accepted: Vec<String>,
    removals: Vec<String>,
    changes: Vec<String>,
}

impl UserPlan {
    pub(super) async fn read(registry: &admin::Node, users: Vec<User>) -> anyhow::Result<Self> {
        let mut plan = Self::default();
        let listed = match registry.ask(ListUsers::default()).await {
            Ok(listed) => listed,
            // Without hashes, the users may well be in a password file.
            Err(error) if is_refusal(&error) && users.iter().all(|user| user.hash.is_none()) => return Ok(plan),
            Err(error) => return Err(error).context("nothing was changed, because users.yml cannot be applied"),
        };
        let has_own_password: HashMap<String, bool> =
            listed.into_iter().map(|user| (user.name, !user.has_harbor_password)).collect();

        let mut candidates = Vec::new();
        for User { name, hash, deleted } in users {
            ensure!(
                !name.contains([':', '\n']),
                "nothing was changed: {name:?} in users.yml cannot be the name of a user"
            );
            match (has_own_password.get(&name), hash) {
                (Some(false), _) if deleted => {
                    plan.changes.push(format!("- {name}"));
                    plan.removals.push(name);
                }
                (Some(true), _) if deleted => {
                    plan.changes.push(format!("warning: {name} was deleted at Harbor, but has a password of this registry, and stays"));
                }
                (Some(true), Some(_)) => plan.changes.push(format!(
                    "warning: {name} already has a password of this registry, keeps it, and gets the permissions that this name has at Harbor"
                )),
                (present, Some(hash)) if !deleted => {
                    plan.changes.extend(present.is_none().then(|| format!("+ {name}")));
                    candidates.push(format!("{name}:{}\n", hash.0));
                }
                _ => {}
            }
        }

        // The policy gives permissions by name, so the operator must see conflicting names before it is applied.
        for lines in candidates.chunks(BATCH) {
            let mut check = import_request(lines);
            check.dry_run = true;
            let checked = registry.ask(check).await.context("nothing was changed: cannot check users.yml")?;
            plan.changes.extend(checked.skipped.iter().map(|reason| format!("warning: not imported: {reason}")));
            plan.accepted.extend(checked.imported);

            let is_up_to_date = |line: &String| {
                line.split_once(':').is_some_and(|(name, _)| checked.existing.iter().any(|it| it == name))
            };
            plan.imports.extend(lines.iter().filter(|line| !is_up_to_date(line)).cloned());
        }
        Ok(plan)
    }

    pub(super) fn print(&self) -> anyhow::Result<()> {
        if !self.changes.is_empty() {
            output::line("== users")?;
        }
        output::lines("", &self.changes)
    }

    pub(super) async fn apply(&self, registry: &admin::Node, refusals: &mut Refusals) -> anyhow::Result<()> {
        for name in &self.removals {
            let mut request = RemoveUser::default();
            request.name.clone_from(name);
            if let Err(error) = registry.ask(request).await {
                refusals.note(name, error.into())?;
            }
        }

        for lines in self.imports.chunks(BATCH) {
            let request = import_request(lines);
            let imported =
                registry.ask(request).await.context("cannot import the users; the same command completes it")?;
            for reason in imported.skipped {
                refusals.note("some users", anyhow!(reason))?;
            }
        }
        Ok(())
    }
}

fn import_request(lines: &[String]) -> ImportUsers {
    let mut request = ImportUsers::default();
    request.htpasswd.0 = lines.concat();
    request
}
