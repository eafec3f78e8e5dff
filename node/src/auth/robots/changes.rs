//! Lists, creates, edits, rotates and deletes robots.

use super::{
    ALLOWED_MAX, Allowed, DAY_MS, IMPORTED_ALLOWED_MAX, LIFE_MS_MAX, Manager, NAME_BYTES_MAX, PREFIX, Robot, Robots,
    SECRET_PREFIX, end_after, end_of, has_ended,
    imported::is_imported,
    is_full_name, is_of_operator,
    manager::refuse_ownership,
    problems::{leaver, lost_permissions},
    short_name, stamp, unknown,
};
use crate::auth::{
    Access, Obstacle,
    records::{Error, Stored, hash},
};
use bytes::Bytes;
use flotilla_client::words::duration;
use flotilla_metadata::{View, backup, clock};
use flotilla_proto::{admin::Refused, refuse};
use flotilla_proto::{
    admin::{
        access::{self, CreateRobot, Credentials, EditRobot, LIFE, OVERLAP, RotateRobot},
        namespaces::namespace_of,
    },
    browse::Time,
    metadata::{CONFIGURATION_LEVEL, ROBOTS_MAX, changes::Change},
    time,
    wire::metadata as wire,
};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, HashMap};

/// Maximum number of robots in a namespace, so that one team leaves room for the others.
pub(crate) const NAMESPACE_ROBOTS_MAX: usize = 1_000;

/// The robots that a manager sees, by their full names.
struct Seen(BTreeMap<String, wire::Robot>);

impl Seen {
    fn read(view: &View, manager: &Manager) -> Result<Self, Error> {
        Ok(Self(view.robots()?.into_iter().filter(|(name, record)| manager.sees(name, record)).collect()))
    }

    /// The full name for a name that may lack its namespace.
    fn resolve(&self, name: &str) -> Result<String, Error> {
        if self.0.contains_key(name) {
            return Ok(name.to_owned());
        }
        match self.0.keys().filter(|full| short_name(full) == name).collect::<Vec<_>>()[..] {
            [] => Err(unknown(name)),
            [full] => Ok(full.clone()),
            [one, other, ..] => Err(Error::Refused(Refused::Conflict(format!(
                "several robots are named {name}: add the namespace, like {one} or {other}"
            )))),
        }
    }

    /// Like [`Seen::resolve`], if the manager may change that robot. An operator's robot may pair sites, scan or report for the whole
    /// registry, so a user gets no secret for it and cannot end it.
    fn resolve_for_change(&self, manager: &Manager, name: &str) -> Result<String, Error> {
        let name = self.resolve(name)?;
        if is_of_operator(&self.0[&name]) && !manager.is_operator_or_admin() {
            refuse!(Denied, "an operator has created the robot {name}, so only an operator or an admin can change it");
        }
        Ok(name)
    }

    /// True if another robot has the same short name.
    fn has_namesake(&self, name: &str) -> bool {
        self.0.keys().any(|other| other != name && short_name(other) == short_name(name))
    }
}

impl Robots {
    /// The robots whose repositories the manager manages.
    pub(crate) async fn list(&self, access: &Access, manager: &Manager) -> Result<access::Robots, Error> {
        let Seen(seen) = Seen::read(&self.records.view().await?, manager)?;
        let users = access.users_of_file().await;
        let policy = access.newest_policy();

        let list = move |view: &View| {
            let mono = view.mono()?;
            let mut namesakes = HashMap::<&str, usize>::new();
            seen.keys().for_each(|name| *namesakes.entry(short_name(name)).or_default() += 1);

            let mut robots = Vec::new();
            for (name, record) in &seen {
                let mut robot = describe(name, namesakes[short_name(name)] > 1, record.clone(), mono);
                robot.lost_permissions = lost_permissions(view, policy.rules(), &users, record)?;
                robots.push(robot);
            }
            Ok(access::Robots { robots })
        };
        Ok(self.records.scan(list).await?)
    }

    /// The name with its namespace of a robot that the manager sees.
    pub(crate) async fn full_name(&self, manager: &Manager, name: &str) -> Result<String, Error> {
        Seen::read(&self.records.view().await?, manager)?.resolve(name)
    }

    /// The full name of one of the robots that `is_visible` selects.
    pub(in crate::auth) async fn full_name_among(
        &self,
        name: &str,
        is_visible: impl Fn(&str, &wire::Robot) -> bool,
    ) -> Result<String, Error> {
        let mut seen = Seen::read(&self.records.view().await?, &Manager::of_operator())?;
        seen.0.retain(|full_name, robot| is_visible(full_name, robot));
        seen.resolve(name)
    }

    /// Creates a robot. That of a user belongs to their team, and that of an admin to the namespace in its name, if it has one.
    pub(crate) async fn create(&self, manager: &Manager, asked: CreateRobot) -> Result<Credentials, Error> {
        let CreateRobot { name, allow, life } = asked;
        if !is_full_name(&name) {
            let form = "lower-case letters and digits, with `-`, `_` or `.` between them";
            refuse!(Invalid, "the name of a robot has up to {NAME_BYTES_MAX} {form}, like ci-pay");
        }
        let allowed = Allowed::parse_list(&allow, ALLOWED_MAX)?;

        let view = self.view_for_change(manager).await?;
        let (full_name, team) = place(manager, &name, &allowed)?;
        let seen = Seen::read(&view, manager)?;
        if view.robot(&full_name)?.is_some() || seen.0.contains_key(&name) {
            refuse!(AlreadyExists, "there is a robot named {name} already: rotate it, or choose another name");
        }
        ensure_room(&view, &full_name)?;
        let of_namespace = team.is_none() && full_name.contains('/');
        if of_namespace && view.cluster()?.feature_level < CONFIGURATION_LEVEL {
            refuse!(
                Conflict,
                "this needs feature level {CONFIGURATION_LEVEL}: run `flotillactl cluster upgrade` first"
            );
        }
        let receiver = manager.receiver();
        let record = wire::Robot {
            allow: allowed.iter().map(ToString::to_string).collect(),
            life_ms: self.choose_life(life.as_deref(), life_ms(LIFE)?)?,
            created_wall: clock::wall_ms(),
            created_by: if manager.user.is_some() { receiver.name.clone() } else { String::new() },
            team,
            of_namespace,
            ..wire::Robot::default()
        };
        self.give_secret(view, &full_name, seen.has_namesake(&full_name), record, receiver).await
    }

    /// Replaces the permissions of a robot. The manager needs all that the creation of such a robot would need.
    pub(crate) async fn edit(&self, manager: &Manager, asked: EditRobot) -> Result<access::Robot, Error> {
        let entries_max = if manager.is_operator_or_admin() { IMPORTED_ALLOWED_MAX } else { ALLOWED_MAX };
        let allowed = Allowed::parse_list(&asked.allow, entries_max)?;
        let view = self.view_for_change(manager).await?;
        let seen = Seen::read(&view, manager)?;
        let name = seen.resolve_for_change(manager, &asked.name)?;
        let before = &seen.0[&name];
        let mono = view.mono()?;
        drop(view);
        if let Some(seen) = &asked.replaces {
            ensure_same_permissions(&name, seen, &before.allow)?;
        }

        let stored = self.records.stored();
        let rules = if let Stored::Policy(policy) = &stored { Some(policy.rules()) } else { None };
        let team = manager.team_after_edit(rules, &name, before, &allowed)?;
        let robot = wire::Robot { allow: allowed.iter().map(ToString::to_string).collect(), team, ..before.clone() };

        let expected = before.secret.clone().unwrap_or_default().hash;
        let change = Some(wire::SetRobot { name: name.clone(), expected, robot: Some(robot.clone()) });
        if robot.allow != before.allow {
            let update = wire::UpdateRobot { change, expected_allow: before.allow.clone() };
            self.propose(&name, update, &manager.receiver().name).await?;
        } else {
            self.records.await_backup().await?;
        }
        Ok(describe(&name, seen.has_namesake(&name), robot, mono))
    }

    /// Gives a robot a new secret. The present one works for a while; one from before that ends at once. With
    /// `keep_previous`, it is the other way round.
    pub(crate) async fn rotate(&self, manager: &Manager, asked: RotateRobot) -> Result<Credentials, Error> {
        let view = self.view_for_change(manager).await?;
        let seen = Seen::read(&view, manager)?;
        let name = seen.resolve_for_change(manager, &asked.name)?;
        let mut record = self.retire_secret(seen.0[&name].clone(), &asked, &view.cluster()?)?;
        let allowed = Allowed::of(&record);
        match (&manager.user, &record.team) {
            (None, _) => {}
            (Some(user), Some(team)) => record.team = Some(user.team_after_rotation(team, &allowed)?),
            // From now on, it has no more than the team of those who hold its secret.
            (Some(user), None) if record.of_namespace => {
                user.may_take(&name)?;
                record.team = Some(user.team_for(&allowed)?);
            }
            (Some(user), None) => {
                user.may_take(&name)?;
                user.may_give(&allowed)?;
            }
        }
        self.give_secret(view, &name, seen.has_namesake(&name), record, manager.receiver()).await
    }

    /// Gives the robot of a team a new secret for its present one. Whoever has received that counts as the receiver of the new one.
    pub(crate) async fn rotate_own(
        &self,
        access: &Access,
        robot: &Robot,
        asked: RotateRobot,
    ) -> Result<Credentials, Error> {
        let beyond = |text: &str| Err(Error::Refused(Refused::Denied(text.to_owned())));
        let name = &robot.name[PREFIX.len()..];
        if ![name, short_name(name)].contains(&asked.name.as_str()) || asked.life.is_some() {
            return beyond("a robot can rotate only its own secret, and cannot choose the life");
        }
        let users = access.users_of_file().await;
        let view = self.records.view().await?;
        self.records.ensure_users_may_change_access()?;
        let record = view.robot(name)?.ok_or_else(|| unknown(name))?;
        let Some(secret) = record.secret.clone().filter(|secret| stamp(&secret.hash) == robot.stamp) else {
            return beyond("this secret was replaced already: only the newest one can be rotated");
        };
        if leaver(&view, &users, &record, &secret)?.is_some() {
            return beyond(
                "the person who received this secret has lost their access: a member of the team must rotate it",
            );
        }
        let record = self.retire_secret(record, &asked, &view.cluster()?)?;
        self.give_secret(view, name, asked.name == name, record, secret.receiver.unwrap_or_default()).await
    }

    /// Deletes a robot.
    pub(crate) async fn delete(&self, manager: &Manager, name: &str) -> Result<(), Error> {
        let seen = Seen::read(&self.view_for_change(manager).await?, manager)?;
        let name = seen.resolve_for_change(manager, name)?;
        self.set(&name, seen.0[&name].secret.clone(), None, &manager.receiver().name).await
    }

    /// A view with all earlier changes, if the manager may change robots at this site.
    pub(super) async fn view_for_change(&self, manager: &Manager) -> Result<View, Error> {
        let view = self.records.view().await?;
        if manager.user.is_some() {
            self.records.ensure_users_may_change_access()?;
        }
        Ok(view)
    }

    /// The longest life that the policy allows for a new secret.
    pub(super) fn life_limit_ms(&self) -> Option<u64> {
        let Stored::Policy(policy) = self.records.stored() else { return None };
        policy.rules().secret_life_ms
    }

    /// The life of a new secret; 0 for no end. The policy shortens the `usual` one, and refuses a longer one that was `wanted`.
    fn choose_life(&self, wanted: Option<&str>, usual: u64) -> Result<u64, Error> {
        let life = wanted.map_or(Ok(usual), life_ms)?;
        match self.life_limit_ms().filter(|limit| life == 0 || life > *limit) {
            Some(limit) if wanted.is_some() => Err(Obstacle::SecretLifeTooLong { limit: duration(limit) }.into()),
            limit => Ok(limit.unwrap_or(life)),
        }
    }

    /// Makes the present secret the former one, and sets the life of the next.
    fn retire_secret(
        &self,
        record: wire::Robot,
        asked: &RotateRobot,
        cluster: &wire::Cluster,
    ) -> Result<wire::Robot, Error> {
        if asked.replaces.as_ref().is_some_and(|shown| *shown != secret_id(&record)) {
            let reason = "the secret has been rotated in the meantime, and was not rotated again";
            return Err(Error::Refused(Refused::Outdated(reason.to_owned())));
        }

        let overlap = asked.overlap.as_deref().unwrap_or(OVERLAP);
        let overlap = time::span(overlap).filter(|ms| *ms <= LIFE_MS_MAX);
        let overlap = overlap.ok_or_else(|| {
            Error::Refused(Refused::Invalid("the overlap must be a time like 0, 1h or 7d".to_owned()))
        })?;
        let end = |mut secret: wire::RobotSecret| {
            match overlap {
                // Nodes whose time lags must refuse it, too.
                0 => secret.until_mono = Some(0),
                _ => end_after(&mut secret, overlap, cluster),
            }
            secret
        };
        let life_ms = self.choose_life(asked.life.as_deref(), record.life_ms)?;
        let former = if asked.keep_previous { record.former.clone() } else { record.secret.clone().map(end) };
        Ok(wire::Robot { former, life_ms, ..record })
    }

    async fn give_secret(
        &self,
        view: View,
        name: &str,
        shows_namespace: bool,
        mut record: wire::Robot,
        receiver: wire::Receiver,
    ) -> Result<Credentials, Error> {
        let cluster = view.cluster()?;
        let by = receiver.name.clone();
        drop(view);
        let before = record.secret.take();
        let secret = add_secret(&mut record, receiver, &cluster);

        // An error would withhold the new secret, although it is in effect.
        let (stored, lacks_backup) = backup::track_missing(self.set(name, before, Some(record.clone()), &by)).await;
        stored?;
        let warning = lacks_backup.then(|| backup::MISSING.to_owned());
        Ok(Credentials { robot: describe(name, shows_namespace, record, cluster.mono), secret, warning })
    }

    /// Replaces or deletes a robot whose present secret is `before`, without changing its list.
    /// `by` is the user, or empty for an operator.
    pub(in crate::auth) async fn set(
        &self,
        name: &str,
        before: Option<wire::RobotSecret>,
        robot: Option<wire::Robot>,
        by: &str,
    ) -> Result<(), Error> {
        // `robot` has the list that the caller has read. If the stored one differs by now, this change would undo an edit.
        let kept_list = robot.as_ref().filter(|_| before.is_some()).map(|robot| robot.allow.clone());

        let change = wire::SetRobot { name: name.to_owned(), expected: before.unwrap_or_default().hash, robot };
        match kept_list {
            Some(expected_allow) => {
                self.propose(name, wire::UpdateRobot { change: Some(change), expected_allow }, by).await
            }
            None => self.propose(name, change, by).await,
        }
    }

    pub(super) async fn propose(
        &self,
        name: &str,
        change: impl Change<Outcome = wire::Done>,
        by: &str,
    ) -> Result<(), Error> {
        let kind = if by.is_empty() { wire::ActorKind::Operator } else { wire::ActorKind::User };
        match self.records.change_by(Some(wire::Actor { kind: kind.into(), name: by.to_owned() }), change).await? {
            0 => Err(Error::Refused(Refused::Outdated(format!(
                "somebody else has just changed the robot {name}: try again"
            )))),
            _ => Ok(()),
        }
    }
}

/// Gives a record a new secret, and returns that.
pub(super) fn add_secret(record: &mut wire::Robot, receiver: wire::Receiver, cluster: &wire::Cluster) -> String {
    let secret = format!("{SECRET_PREFIX}{}", hex::encode(rand::random::<[u8; 32]>()));
    let hash = Bytes::copy_from_slice(&hash(&secret));
    let stored = record.secret.insert(wire::RobotSecret { hash, receiver: Some(receiver), ..Default::default() });
    if record.life_ms > 0 {
        end_after(stored, record.life_ms, cluster);
    }
    secret
}

/// Fails with the difference if a robot no longer has the permissions that its editor has `seen`.
fn ensure_same_permissions(name: &str, seen: &[String], present: &[String]) -> Result<(), Error> {
    let added = present.iter().filter(|entry| !seen.contains(entry)).map(|entry| format!("added `{entry}`"));
    let removed = seen.iter().filter(|entry| !present.contains(entry)).map(|entry| format!("removed `{entry}`"));
    let changes: Vec<String> = added.chain(removed).collect();
    if !changes.is_empty() {
        refuse!(Outdated, "someone else has changed the robot {name} in the meantime: they {}", changes.join(", "));
    }
    Ok(())
}

/// The full name and the team of a new robot.
fn place(manager: &Manager, name: &str, allowed: &[Allowed]) -> Result<(String, Option<wire::Team>), Error> {
    let Some(user) = &manager.user else {
        if name.contains('/') {
            refuse_ownership(allowed)?;
        }
        return Ok((name.to_owned(), None));
    };

    let team = user.team_for(allowed)?;
    let short = short_name(name);
    let full_name = user.namespace(&team).map_or_else(|| short.to_owned(), |namespace| format!("{namespace}/{short}"));
    user.may_take(&full_name)?;
    if name.contains('/') && name != full_name {
        refuse!(
            Invalid,
            "a robot gets its namespace from the team that creates it, so this one would be {full_name}: leave out the namespace"
        );
    }
    Ok((full_name, Some(team)))
}

fn namespace(name: &str) -> Option<&str> {
    name.rsplit_once('/').map(|(namespace, _)| namespace)
}

pub(super) fn ensure_room(view: &View, name: &str) -> Result<(), Error> {
    if view.cluster()?.access.is_some_and(|access| access.robots >= ROBOTS_MAX) {
        refuse!(Conflict, "there are {ROBOTS_MAX} robots already: delete some");
    }
    if let Some(own) = namespace_of(name)
        && view.robots()?.iter().filter(|(other, _)| namespace_of(other) == Some(own)).count() >= NAMESPACE_ROBOTS_MAX
    {
        refuse!(Conflict, "{own} has {NAMESPACE_ROBOTS_MAX} robots already: delete some");
    }
    Ok(())
}

/// 0 for `never`.
pub(super) fn life_ms(text: &str) -> Result<u64, Error> {
    let life = time::span(text).filter(|ms| (1..=LIFE_MS_MAX).contains(ms)).or((text == "never").then_some(0));
    Ok(life.ok_or(Obstacle::InvalidSecretLife)?)
}

fn secret_id(record: &wire::Robot) -> String {
    record.secret.as_ref().map(|secret| stamp(&Sha256::digest(&secret.hash))).unwrap_or_default()
}

fn describe(name: &str, shows_namespace: bool, record: wire::Robot, mono: u64) -> access::Robot {
    let end = |secret: &wire::RobotSecret| end_of(secret, mono);
    let day = |day: u64| time::rfc3339(day * DAY_MS).split('T').next().map(str::to_owned);
    let receiver = record.secret.as_ref().and_then(|secret| secret.receiver.as_ref());
    let secret_id = secret_id(&record);
    access::Robot {
        name: if shows_namespace { name } else { short_name(name) }.to_owned(),
        namespace: namespace(name).map(str::to_owned),
        team: record.team.map(|team| team.groups.iter().map(|group| format!("@{group}")).chain(team.users).collect()),
        received_by: receiver.map(|receiver| receiver.name.clone()).filter(|name| !name.is_empty()),
        created: Time(record.created_wall),
        secret_id,
        expires: record.secret.as_ref().and_then(end),
        expired: record.secret.as_ref().is_none_or(|secret| has_ended(secret, mono)),
        lost_permissions: None,
        former_expires: record.former.as_ref().filter(|secret| !has_ended(secret, mono)).and_then(end),
        last_used: Some(record.used_day).filter(|day| *day > 0).and_then(day),
        has_harbor_secret: record.secret.as_ref().is_some_and(is_imported),
        created_by: Some(record.created_by).filter(|user| !user.is_empty()),
        allow: record.allow,
    }
}
