//! Renames repositories and namespaces. Rules follow names, so a rename is refused if it would leave images less protected.

use super::prelude::*;
use crate::{
    admin::names,
    auth::{
        Caller, Pull, matches,
        plan::{Change, OwnershipEffects},
        rename,
    },
    remotes, retention,
    trust::InForce,
};
use flotilla_base::config::ReplicationRule;
use flotilla_client::words::duration;
use flotilla_metadata::{self as metadata, View, query::Order, state::sites};
use flotilla_proto::{
    admin::namespaces::namespace_of,
    admin::renames::{FORWARD, RenameNamespace, RenameRepository},
    metadata::{HOUR_MS, RENAMED_MAX},
    oci::{Digest, RepositoryName},
    time,
    wire::metadata::{self as wire, change_step::Kind},
};
use std::collections::BTreeSet;
use tracing::info;

const FORWARD_MS_MAX: u64 = 365 * 24 * HOUR_MS;
/// Maximum number of repositories that a plan names.
const LISTED_MAX: usize = 1_000;

/// The present and the new name of a repository.
type Move = (RepositoryName, RepositoryName);

impl Handler<OwnershipEffects> for RenameRepository {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| {
        let event =
            AuditEvent { source: valid::<RepositoryName>(&request.from), ..AuditEvent::about("repository", "rename") };
        event.repository(&request.to).dry_run(request.dry_run)
    });

    async fn run(self, context: &Context) -> Result<OwnershipEffects> {
        let (from, to) = (names::repository_name(&self.from)?, names::repository_name(&self.to)?);
        let command = command(self.from, self.to, self.forward)?;
        let view = context.view().await?;
        names::repository(&view, &from)?;

        let plan = RenamePlan {
            steps: vec![Kind::RenameRepository(command.clone())],
            moves: vec![(from, to)],
            effects: OwnershipEffects::default(),
            command,
        };
        plan.finish(context, view, self.plan.as_deref(), self.dry_run).await
    }
}

impl Handler<OwnershipEffects> for RenameNamespace {
    const PERMISSIONS: &[Requirement<Self>] = permissions![Admin];
    const EFFECT: Effect<Self> = Effect::Changes(|request| AuditEvent {
        source: text(&request.from),
        namespace: text(&request.to),
        ..AuditEvent::about("namespace", "rename").dry_run(request.dry_run)
    });

    async fn run(self, context: &Context) -> Result<OwnershipEffects> {
        let (from, to) = (names::namespace(&self.from)?, names::namespace(&self.to)?);
        let command = command(from.to_owned(), to.to_owned(), self.forward)?;
        let view = context.view().await?;
        context.management()?.ensure_access_may_change()?;

        let mut effects = OwnershipEffects::default();
        let mut steps = vec![Kind::RenameNamespace(command.clone())];
        steps.extend(rename::access_steps(&view, from, to, &mut effects)?);

        let repositories = view.repository_records(&format!("{from}/"), None, RENAMED_MAX + 1)?;
        if repositories.len() > RENAMED_MAX {
            refuse!(Conflict, "{from} has more than {RENAMED_MAX} repositories: rename some of them one by one first");
        }
        let mut moves = Vec::new();
        for wire::Repository { name, .. } in repositories {
            moves.push((names::repository_name(&name)?, names::repository_name(&name.replacen(from, to, 1))?));
        }
        RenamePlan { command, steps, moves, effects }.finish(context, view, self.plan.as_deref(), self.dry_run).await
    }
}

fn command(from: String, to: String, forward: Option<String>) -> Result<wire::Rename> {
    let Some(forward_ms) = time::span(forward.as_deref().unwrap_or(FORWARD)).filter(|ms| *ms <= FORWARD_MS_MAX) else {
        refuse!(Invalid, "the time to forward pulls must be like 0, 12h or 30d, and at most 365d");
    };
    Ok(wire::Rename { from, to, forward_ms })
}

struct RenamePlan {
    command: wire::Rename,
    steps: Vec<Kind>,
    moves: Vec<Move>,
    effects: OwnershipEffects,
}

impl RenamePlan {
    /// Checks the plan, and stores it unless this is a dry run.
    async fn finish(
        self,
        context: &Context,
        view: View,
        previewed_id: Option<&str>,
        is_dry_run: bool,
    ) -> Result<OwnershipEffects> {
        let Self { command: wire::Rename { from, to, forward_ms }, steps, moves, mut effects } = self;
        let steps = Vec::from_iter(steps.into_iter().map(|kind| wire::ChangeStep { kind: Some(kind) }));
        let lines =
            moves.iter().take(LISTED_MAX).map(|(old, new)| Change::adds(format!("repository {old} becomes {new}")));
        effects.changes.splice(..0, lines);
        if forward_ms > 0 {
            effects
                .changes
                .push(Change::adds(format!("pulls of {from} work for {}; pushes are denied", duration(forward_ms))));
        }
        effects.warnings.extend(rename::mentions_in_policy(&view, &from)?);

        let (checking, tried_steps) = (context.clone(), steps.clone());
        let public = spawn_blocking(move || check(&checking, &view, &tried_steps, &moves)).await??;
        effects
            .warnings
            .splice(..0, public.map(|name| format!("the policy lets anonymous clients pull {name}").into()));

        effects.ensure_as_previewed(previewed_id)?;
        if !is_dry_run {
            context.management()?.change_together(context.actor(), steps).await?;
            info!("{} renamed {from} to {to}", context.who());
        }
        Ok(effects)
    }
}

/// Fails if the repositories cannot move. Returns the first new name under which a private one becomes public. Blocks.
fn check(context: &Context, view: &View, steps: &[wire::ChangeStep], moves: &[Move]) -> Result<Option<RepositoryName>> {
    for (old, new) in moves {
        for name in [old, new] {
            context.registry().check_local(name)?;
            if sites::fence(view.tables(), name.as_str(), None, true).map_err(metadata::Error::from)?.is_some() {
                refuse!(Conflict, "this site is not the home of {name}: rename it there");
            }
        }
        if view.repository(old)?.is_some_and(|repository| repository.cached) {
            refuse!(Conflict, "{old} is cached, and cannot be renamed: run `flotillactl proxy purge` first");
        }
        if view.repository(new)?.is_some() {
            refuse!(AlreadyExists, "there is a repository {new} already: choose another name");
        }
    }
    let Some(after) = view.after(steps).map_err(metadata::Error::from)? else {
        refuse!(
            Conflict,
            "the registry has reached its limit of robots or of namespaces with settings: delete one first"
        );
    };
    for (_, new) in moves {
        if let Some(present) = after.renamed(new.as_str())? {
            refuse!(Conflict, "{new} is a former name of {present}, and its pulls are still forwarded");
        }
    }

    let (old_side, new_side) = (Side::of(view)?, Side::of(&after)?);
    let (config, _) = remotes::merge(&context.node_config()?, view)?;
    for (old, new) in moves {
        ensure_copies_stay(&config.replication, old, new)?;
        ensure_tags_stay(&old_side, &new_side, old, new)?;
        ensure_images_stay_blocked(&old_side, &new_side, old, new)?;
    }

    let policy = context.access().newest_policy();
    let is_public = |name: &RepositoryName| policy.grant::<Pull>(&Caller::Anonymous, name).is_ok();
    Ok(moves.iter().find(|(old, new)| is_public(new) && !is_public(old)).map(|(_, new)| new.clone()))
}

/// The state before or after a rename, with its rules.
struct Side<'a> {
    view: &'a View,
    retention: retention::Latest,
    trust_of_policy: InForce,
}

impl<'a> Side<'a> {
    fn of(view: &'a View) -> Result<Self> {
        let trust_of_policy = InForce::of_policy(view.policy()?.unwrap_or_default());
        Ok(Self { view, retention: retention::Latest::default(), trust_of_policy })
    }

    fn trust(&self, name: &RepositoryName) -> Result<InForce> {
        Ok(match namespace_of(name.as_str()) {
            Some(namespace) => self.trust_of_policy.with(namespace, self.view.document(namespace)?),
            None => self.trust_of_policy.clone(),
        })
    }
}

/// To a replication rule, a rename is the deletion of the old name. The other registry must get the new one instead.
fn ensure_copies_stay(rules: &[ReplicationRule], old: &RepositoryName, new: &RepositoryName) -> Result<()> {
    for rule in rules.iter().filter(|rule| rule.is_push) {
        let copies = |name: &RepositoryName| rule.repositories.iter().any(|pattern| matches(pattern, name.as_str()));
        if copies(old) && !copies(new) {
            let name = &rule.remote.name;
            refuse!(
                Conflict,
                "the replication rule {name} copies {old}, but would not copy {new}: add it to the rule first"
            );
        }
    }
    Ok(())
}

fn ensure_tags_stay(before: &Side<'_>, after: &Side<'_>, old: &RepositoryName, new: &RepositoryName) -> Result<()> {
    let old_rules = before.retention.at(before.view, old.as_str())?;
    let new_rules = after.retention.at(after.view, new.as_str())?;
    let loses_protection = |tag: &str| {
        old_rules.immutable(before.view, old.as_str(), tag).is_some()
            && new_rules.immutable(after.view, new.as_str(), tag).is_none()
    };
    let id = names::repository(before.view, old)?;
    if let Some(tag) = before.view.list_tags(Order::Name, id, &[], 1, &loses_protection)?.first() {
        refuse!(
            Immutable,
            "{old}:{0} is immutable, but {new}:{0} would not be: add an `immutable` rule for it first",
            tag.name
        );
    }

    let removed_anyway = old_rules.removals_in(before.view, old)?;
    for (image, is_due) in new_rules.removals_in(after.view, new)? {
        if removed_anyway.get(&image).is_none_or(|was_due| is_due && !was_due) {
            refuse!(
                Conflict,
                "retention would remove {new}{image} sooner than under its old name: make the rules alike first"
            );
        }
    }
    Ok(())
}

fn ensure_images_stay_blocked(
    before: &Side<'_>,
    after: &Side<'_>,
    old: &RepositoryName,
    new: &RepositoryName,
) -> Result<()> {
    let (old_trust, new_trust) = (before.trust(old)?, after.trust(new)?);
    let id = names::repository(before.view, old)?;
    let blocked = |trust: &InForce| {
        BTreeSet::from_iter(
            trust.sets().flat_map(|(_, set)| &set.blocked).filter_map(|it| Digest::from_bytes(&it.digest)),
        )
    };
    for digest in blocked(&old_trust).difference(&blocked(&new_trust)) {
        if before.view.digests_like(id, &names::parse(&digest.to_string(), "digest")?)?.contains(digest) {
            refuse!(Conflict, "{old}@{digest} is blocked, but would not be in {new}: block it there first");
        }
    }

    let demands =
        |rule: &wire::TrustRule| wire::TrustRule { repositories: Vec::new(), exempt: Vec::new(), ..rule.clone() };
    let new_demands = Vec::from_iter(new_trust.rules_for(new.as_str()).map(demands));
    if old_trust.rules_for(old.as_str()).any(|rule| !rule.warns && !new_demands.contains(&demands(rule))) {
        refuse!(Conflict, "a trust rule for {old} would not apply to {new}: add the same rule for it first");
    }
    Ok(())
}
