//! Access after a restore of an earlier time. A caller may only do what both that time and the end of the backup allow, so the restore
//! that undoes an attack revives neither a revoked secret nor anything that the intruder has granted.

use super::{Arc, BlobStore, Config, Moment, Place, Source, drill, is_unrestorable, lines};
use crate::remotes;
use crate::{
    auth::{
        Htpasswd, Policy, Users as _,
        intersection::{Permissions, Reduced, intersect_robot},
        stamp_of,
    },
    backup::{
        history::may_have_revocation,
        lineage::{self, Continuation, Lineage},
        read::Archive,
    },
};
use anyhow::Result;
use bytes::Bytes;
use flotilla_client::words::shell_word;
use flotilla_metadata::{Command, View, clock};
use flotilla_proto::admin::namespaces::namespace_of;
use flotilla_proto::{
    metadata::{FULL_ACCESS_LEVELS, MINIMUM_LEVEL},
    wire::metadata as wire,
};
use flotilla_raft::offline::Restored;
use std::collections::{BTreeMap, BTreeSet};

const REPEAT_REVOCATIONS: &str = "repeat any later revocations";

/// What the operator has to know.
#[derive(Default)]
pub(super) struct Report {
    /// The access of the restored time that stays removed, one line each.
    pub(super) withheld: Vec<String>,
    pub(super) warnings: Vec<String>,
}

/// Access at the end of a backup.
struct Latest {
    cluster: wire::Cluster,
    permissions: Permissions,
    robots: BTreeMap<String, wire::Robot>,
    accounts: BTreeMap<String, wire::Person>,
    local_users: Vec<(String, wire::LocalUser)>,
    /// The name of each repository, by its id.
    repositories: BTreeMap<Bytes, String>,
    replication_rules: BTreeMap<String, wire::Remote>,
}

/// Removes from the restored `state` all access that is gone at the end of the backup of the cluster at `place`.
pub(super) async fn keep_revocations(
    config: &Config,
    state: &Restored,
    store: &Arc<dyn BlobStore>,
    place: Place,
    report: &mut Report,
) -> Result<()> {
    let Some(mut latest) = Latest::read(config, store, place, report).await? else { return Ok(()) };
    latest.limit_replication(state, report)?;
    latest.carry_blocks_to_former_names(&state.view()?)?;
    if latest.cluster.access.is_none() {
        return Ok(());
    }

    // Below this level, blocks and local users cannot be stored. A higher one could prevent the rollback of an upgrade.
    let level = latest.cluster.feature_level.min(MINIMUM_LEVEL);
    let restored = state.view()?.cluster()?;
    if restored.feature_level < level {
        state.change(vec![Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level })])?;
    }
    if restored.access.is_none_or(|access| access.policy_version == 0) {
        let settings = Some(&latest.permissions.policy).filter(|policy| policy.version > 0);
        let policy = settings.map(|settings| Permissions::policy_like(&configured(config, &restored), settings));
        state.keep_closed(policy.as_ref())?;
        let warning = "this time is before the first policy, so it only grants what the configuration did: apply your policy again";
        report.warnings.extend(policy.map(|_| warning.to_owned()));
    }

    latest.limit_permissions(config, state, report)?;
    latest.limit_robots(state, report)?;
    latest.limit_accounts(config, state, report).await
}

/// The cluster whose backup has the last revocations of the registry that `restored` belongs to. Usually that is the `owner` of the
/// store.
pub(super) async fn last_to_revoke(
    store: &Arc<dyn BlobStore>,
    owner: Option<Place>,
    restored: &Place,
) -> Result<Place> {
    // The owner may be another registry, which has started there by accident.
    let lineage = Lineage::read(&**store).await?;
    let root = |place: &Place| lineage.ancestors(place).last().unwrap_or(place).clone();
    let mut place = owner.filter(|owner| root(owner) == root(restored)).unwrap_or_else(|| restored.clone());

    // An operator may try several times. Each attempt lacks the grants that came after its time, but has not revoked them.
    for _ in lineage.places() {
        let replaced = lineage::replaced_by(&**store, &place).await?.pop_first();
        let Some(before) = replaced.or_else(|| lineage.ancestors(&place).next().cloned()) else { break };
        let is_attempt = place != *restored
            && root(&before) == root(restored)
            && Continuation::of(&**store, &place).await?.is_none();
        if !is_attempt || may_have_revocation(&Archive::open(store, place.clone()).await?).await? {
            break;
        }
        place = before;
    }
    Ok(place)
}

/// The policy that was in force in a cluster without a stored one.
fn configured(config: &Config, cluster: &wire::Cluster) -> Policy {
    match Policy::configured(config) {
        _ if config.users_need_rules() && !FULL_ACCESS_LEVELS.contains(&cluster.feature_level) => {
            Policy::new(Vec::new())
        }
        policy if policy.is_open() && cluster.access.is_some() => Policy::authenticated(),
        policy => policy,
    }
}

impl Latest {
    /// A damaged end is one reason to restore an earlier time, so this reads as much as it can.
    async fn read(
        config: &Config,
        store: &Arc<dyn BlobStore>,
        place: Place,
        report: &mut Report,
    ) -> Result<Option<Self>> {
        let read = |view: &View| {
            let accounts = if view.has_accounts()? { view.people("", "", usize::MAX)? } else { Vec::new() };
            Ok(Self {
                cluster: view.cluster()?,
                permissions: Permissions::read(view, config.has_users())?,
                robots: view.robots()?.into_iter().collect(),
                accounts: accounts.into_iter().collect(),
                local_users: view.local_users()?,
                repositories: view
                    .repository_records("", None, usize::MAX)?
                    .into_iter()
                    .map(|it| (it.id, it.name))
                    .collect(),
                replication_rules: view.remotes(wire::RemoteKind::ReplicationRule)?,
            })
        };
        let peek = async {
            let Some(source) = Source::find(store, place, Moment::Newest).await? else { return Ok(None) };
            drill::peek_at_end(source, read).await.map(Some)
        };

        match peek.await {
            Ok(Some((latest, damaged_after))) => {
                let warning = |point| {
                    format!("the end of the archive cannot be read, and is damaged after {point}: {REPEAT_REVOCATIONS}")
                };
                report.warnings.extend(damaged_after.map(warning));
                Ok(Some(latest))
            }
            Ok(None) => Ok(None),
            Err(error) if is_unrestorable(&error) => {
                report
                    .warnings
                    .push(format!("the end of the archive cannot be read ({error:#}): {REPEAT_REVOCATIONS}"));
                Ok(None)
            }
            Err(error) => Err(error.context("cannot look for later revocations: run the restore again")),
        }
    }

    /// A rule that was deleted or changed later must not send images to its former target again.
    fn limit_replication(&self, state: &Restored, report: &mut Report) -> Result<()> {
        let kind = wire::RemoteKind::ReplicationRule;
        let mut steps = Vec::new();
        let rules = state.view()?.remotes(kind)?;
        for (name, rule) in rules {
            if self.replication_rules.get(&name).is_none_or(|latest| latest.settings != rule.settings) {
                report
                    .withheld
                    .push(format!("replication rule {name}: it is deleted, because it was changed or deleted later"));
                let deletion = wire::change_step::Kind::SetRemote(remotes::deletion(kind, &name, &rule));
                steps.push(wire::ChangeStep { kind: Some(deletion) });
            }
        }
        if !steps.is_empty() {
            state.change(vec![Command::ChangeTogether(wire::ChangeTogether { steps })])?;
        }
        Ok(())
    }

    /// The digests that a namespace has blocked also stay blocked where its repositories were at the restored time.
    fn carry_blocks_to_former_names(&mut self, restored: &View) -> Result<()> {
        let mut moves = BTreeSet::new();
        for repository in restored.repository_records("", None, usize::MAX)? {
            let later = self.repositories.get(&repository.id).and_then(|name| namespace_of(name));
            let both = namespace_of(&repository.name).zip(later).filter(|(former, later)| former != later);
            moves.extend(both.map(|(former, later)| (former.to_owned(), later.to_owned())));
        }

        let documents = &mut self.permissions.documents;
        for (former, later) in moves {
            let Some(trust) = documents.get(&later).and_then(|document| document.trust.clone()) else { continue };
            documents.entry(former).or_default().trust.get_or_insert_default().blocked.extend(trust.blocked);
        }
        Ok(())
    }

    fn limit_permissions(&self, config: &Config, state: &Restored, report: &mut Report) -> Result<()> {
        let view = state.view()?;
        let permissions = Permissions::read(&view, config.has_users())?;
        let is_confirmed = view.cluster()?.retention.is_some_and(|retention| retention.confirmed);
        drop(view);

        let mut policy_version = permissions.policy.version;
        let mut commands = Vec::new();
        for Reduced { namespace, record, changes } in permissions.intersect(&self.permissions) {
            let place = namespace.as_ref().map_or("policy".to_owned(), |name| format!("namespace {name}"));
            report.withheld.extend(changes.iter().map(|change| format!("{place}: {change}")));

            let record = wire::Policy { applied_wall: clock::wall_ms(), ..record };
            commands.push(match namespace {
                Some(name) => {
                    let summary = "kept the revocations from before a restore".to_owned();
                    Command::SetNamespace(wire::SetNamespace { name, document: Some(record), policy_version, summary })
                }
                None => {
                    policy_version = record.version;
                    Command::SetPolicy(wire::SetPolicy {
                        policy: Some(wire::Policy { confirmed: is_confirmed, ..record }),
                    })
                }
            });
        }
        Ok(state.change(commands)?)
    }

    fn limit_robots(&self, state: &Restored, report: &mut Report) -> Result<()> {
        let view = state.view()?;
        let (cluster, robots) = (view.cluster()?, view.robots()?);
        drop(view);

        let mut commands = Vec::new();
        for (name, before) in robots {
            let mut robot = before.clone();
            let losses = match self.robots.get(&name) {
                Some(latest) => intersect_robot(&mut robot, &cluster, latest, self.cluster.mono),
                None => vec!["it stays deleted".to_owned()],
            };
            report.withheld.extend(losses.iter().map(|loss| format!("robot {name}: {loss}")));

            let robot = self.robots.contains_key(&name).then_some(robot);
            if robot.as_ref() != Some(&before) {
                let expected = before.secret.unwrap_or_default().hash;
                commands.push(Command::SetRobot(wire::SetRobot { name, expected, robot }));
            }
        }
        Ok(state.change(commands)?)
    }

    /// Accounts and local users get their latest records. Those whom the restored time would not have let in are blocked.
    async fn limit_accounts(mut self, config: &Config, state: &Restored, report: &mut Report) -> Result<()> {
        let mut blocks = self.blocks_of_restored_time(&state.view()?)?;
        let password_file = config.htpasswd.as_ref().and_then(|file| Htpasswd::open(&file.path, 1).ok());
        for (name, user) in &self.local_users {
            let restored = state.view()?.local_user(name)?;
            let was_in_file = match &password_file {
                Some(file) if user.changed_wall == 0 => file.stamp(name).await == Some(stamp_of(&user.password_hash)),
                _ => false,
            };
            let reason = match restored {
                Some(restored) if restored.password_hash == user.password_hash => continue,
                None if was_in_file => continue,
                Some(_) => "the password was changed after the restored time",
                None => "the user was added after the restored time",
            };
            blocks.entry(name.clone()).or_insert(reason);
        }

        for (key, account) in self.accounts.iter().filter(|(_, account)| account.block.is_some()) {
            if state.view()?.person(key)?.is_none_or(|restored| restored.block.is_none()) {
                let name = if account.name.is_empty() { key } else { &account.name };
                report.withheld.push(format!("account {name}: it stays blocked or removed"));
            }
        }

        for (key, reason) in blocks {
            let account = self.accounts.entry(key.clone()).or_default();
            if account.block.is_none() {
                account.block = Some(wire::AccountBlock { at_wall: clock::wall_ms(), reason: reason.to_owned() });
                let name = if account.name.is_empty() { &key } else { &account.name };
                let word = shell_word(name);
                let remedy = match self.local_users.iter().any(|(user, _)| user == name) {
                    true => format!("`flotillactl user reset {word}` and `user enable {word}`"),
                    false => format!("`flotillactl account unblock {word}`"),
                };
                report
                    .withheld
                    .push(format!("account {name}: it is blocked, because {reason}; if you trust it, run {remedy}"));
            }
        }

        if !self.accounts.is_empty() {
            state.replace_accounts(&Vec::from_iter(self.accounts))?;
        }
        Ok(state.replace_local_users(&self.local_users)?)
    }

    /// The keys of the accounts that were blocked then, or whose name meant somebody else, each with the reason.
    fn blocks_of_restored_time(&self, restored: &View) -> Result<BTreeMap<String, &'static str>> {
        let mut blocks = BTreeMap::new();
        for (key, account) in &self.accounts {
            // An account without an id may have got one since.
            let mut earlier = restored.person(key)?;
            if earlier.is_none() && !account.name.is_empty() {
                earlier = restored.person(&account.name)?;
            }
            let earlier = earlier.unwrap_or_default();

            let was_released = account.standing() == wire::Standing::Released && account.revision > earlier.revision;
            let has_another_id = !account.name.is_empty()
                && restored.account(&account.name)?.is_some_and(|holder| holder.id().is_some_and(|id| id != key));
            if was_released && account.name.is_empty() || has_another_id && account.names.contains(&account.name) {
                blocks.insert(key.clone(), "the name belonged to another person at the restored time");
            } else if earlier.block.is_some() {
                blocks.insert(key.clone(), "it was blocked at the restored time");
            }
        }
        Ok(blocks)
    }
}

/// Says who has access after the restore.
pub(super) fn describe(config: &Config, view: &View, withheld: &[String]) -> Result<String> {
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
    let mut text = format!("{rules}, and all logins have ended.\n");

    let webhooks = view.webhooks(None)?.into_iter().map(|(namespace, name, _)| format!("{namespace}  {name}"));
    for (heading, items) in [
        (
            "This access is withheld, because the restored time and the end of the backup do not both allow it. Grant it again \
             where it is needed. A restore with --undo-revocations would bring all of it back, including any stolen secret:",
            withheld,
        ),
        ("These webhooks have lost their URLs; their owners must add them again:", &Vec::from_iter(webhooks)),
    ] {
        if !items.is_empty() {
            text += &format!("{heading}\n{}", lines("  ", items));
        }
    }
    Ok(text)
}
