//! The copy of the policy, the documents of namespaces, the robots, the local users and the blocks of accounts, for a standby.

use super::{Sites, Visitor, names};
use crate::{
    auth::{Policy, Role},
    registry::Error,
};
use bytes::Bytes;
use flotilla_metadata::{View, state::sites::is_home};
use flotilla_proto::{
    metadata::{CONTENT_LEVEL, SAFE_ACCESS_LEVEL, WORK_MAX, changes::Change},
    wire::{metadata as wire, site},
};
use prost::Message as _;
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use tracing::info;

/// The text without its first line, which has the version.
fn content(policy: &wire::Policy) -> &str {
    policy.text.split_once('\n').map_or("", |(_, rest)| rest)
}

/// The parts of a policy or a document that decide if two sites have the same.
fn comparable(policy: &wire::Policy) -> wire::Policy {
    // The text says all, except in a copy that was stored below feature level 6, without some fields. The other site hashes the same.
    let counts_images = |keep: &wire::KeepRules| keep.retention.iter().any(|rule| rule.counts.is_some());
    wire::Policy {
        keep: policy.keep.clone().filter(counts_images),
        trust: policy.trust.clone().filter(crate::trust::names_a_source),
        text: content(policy).to_owned(),
        suspensions: policy.suspensions.clone(),
        assignment: policy.assignment.clone(),
        contact: policy.contact.clone(),
        ..Default::default()
    }
}

/// A robot without the fields that differ between sites.
fn essence(robot: &wire::Robot) -> wire::Robot {
    let mut robot = wire::Robot { used_day: 0, ..robot.clone() };
    for secret in robot.secret.iter_mut().chain(&mut robot.former) {
        secret.until_mono = None;
        secret.until_wall = None;
        secret.grace_until_wall = None;
    }
    robot
}

/// The same with the ends of its secrets by the wall clock, which a held copy may have shortened.
fn essence_with_ends(robot: &wire::Robot) -> (wire::Robot, Vec<Option<u64>>) {
    (essence(robot), robot.secret.iter().chain(&robot.former).map(|secret| secret.until_wall).collect())
}

fn is_account(robot: &str, account: &str) -> bool {
    account.strip_prefix("robot:") == Some(robot)
}

pub(super) fn read(view: &View, account: &str) -> Result<site::AccessCopy, Error> {
    let cluster = view.cluster()?;
    let confirmed = cluster.retention.is_some_and(|retention| retention.confirmed);
    let policy = view.policy()?.map(|policy| wire::Policy { confirmed, ..policy });
    let mut copy = site::AccessCopy {
        account: account.to_owned(),
        mono: cluster.mono,
        has_level_7: cluster.feature_level >= 7,
        policy,
        cluster_id: cluster.store.unwrap_or_default().cluster_id,
        ..Default::default()
    };
    for (name, _) in view.namespaces()? {
        let document = view.document(&name)?;
        if !content(&document).is_empty() {
            copy.documents.push(site::NamedDocument { name, document: Some(document) });
        }
    }
    let robots = view.robots()?.into_iter().filter(|(name, _)| !is_account(name, account));
    copy.robots.extend(robots.map(|(name, robot)| site::NamedRobot { name, robot: Some(robot) }));
    copy.users.extend(view.local_users()?.into_iter().map(|(name, user)| site::NamedUser { name, user: Some(user) }));
    view.each_account(|found| {
        copy.accounts.extend(names::of_account(&found));
        if found.record.block.is_some() {
            copy.blocks.push(wire::BlockAccount { account: found.key, block: found.record.block });
        }
        Ok(())
    })?;
    Ok(copy)
}

/// Equal at two sites that need no copy.
pub(crate) fn hash(mut copy: site::AccessCopy) -> Bytes {
    copy.mono = 0;
    copy.has_level_7 = false;
    copy.cluster_id.clear();
    copy.accounts.clear();
    for policy in copy.documents.iter_mut().flat_map(|named| &mut named.document).chain(&mut copy.policy) {
        *policy = comparable(policy);
    }
    for robot in copy.robots.iter_mut().flat_map(|named| &mut named.robot) {
        *robot = essence(robot);
    }
    for blocked in &mut copy.blocks {
        blocked.block = None;
    }
    Sha256::digest(copy.encode_to_vec()).to_vec().into()
}

/// The home's policy or document as the next version here; `None` if this site has it.
fn successor(present: &wire::Policy, home: wire::Policy) -> Option<wire::Policy> {
    let version = present.version + 1;
    let retention = |policy: &wire::Policy| policy.keep.clone().unwrap_or_default().retention;
    (comparable(present) != comparable(&home)).then(|| wire::Policy {
        version,
        text: format!("version: {version}\n{}", content(&home)),
        retention_version: if retention(present) == retention(&home) { present.retention_version } else { version },
        admitted: 0,
        ..home
    })
}

impl Sites {
    pub(super) async fn replace_access(
        &self,
        visitor: &Visitor,
        replicated: &wire::Replicated,
        mut home: site::AccessCopy,
    ) -> Result<(), Error> {
        visitor.ensure_admin()?;
        let pairing = self.pairing_of(visitor, &replicated.pairing).await?;
        if !pairing.failover || is_home(&pairing) || pairing.epoch != replicated.epoch {
            return Err(Error::Conflict("this site is not the standby".to_owned()));
        }
        if home.only_adds {
            return self.add_blocks_and_names(home).await;
        }

        let level = self.registry.metadata().view()?.cluster()?.feature_level;
        for policy in home.documents.iter_mut().flat_map(|named| &mut named.document).chain(&mut home.policy) {
            policy.retention_matches_digest_tags &= level >= CONTENT_LEVEL;
            policy.applied_with_auth = policy.applied_with_auth.filter(|_| level >= SAFE_ACCESS_LEVEL);
        }
        for robot in home.robots.iter_mut().flat_map(|named| &mut named.robot) {
            for secret in robot.secret.iter_mut().chain(&mut robot.former) {
                secret.until_wall = secret.until_wall.filter(|_| level >= SAFE_ACCESS_LEVEL);
                // No copy follows when the home cancels a grace period. One does when it revokes the secret.
                secret.grace_until_wall = None;
            }
        }

        let policy = home.policy.ok_or_else(|| Error::Conflict("the home has no policy".to_owned()))?;
        if let Visitor::Account { caller, .. } = visitor
            && Policy::role_under(policy.clone(), caller) != Role::Admin
        {
            return Err(Error::Conflict(format!(
                "the home's policy would lock the rule out: add {} to its `admins`",
                visitor.name()
            )));
        }
        let view = self.registry.view().await?;
        let present = self.registry.threads().in_turn(move || read(&view, &home.account)).await??;

        // Blocks are lifted last, so that an enabled user's old password never works.
        let lifted = self.add_blocks(present.blocks, home.blocks).await?;
        self.replace_users(present.users, home.users).await?;
        for account in lifted {
            self.registry.change(wire::BlockAccount { account, block: None }).await?;
        }

        self.replace_robots(present.robots, home.robots, present.mono.wrapping_sub(home.mono).cast_signed()).await?;
        if let Some(policy) = successor(&present.policy.unwrap_or_default(), policy) {
            self.change_access(wire::SetPolicy { policy: Some(policy) }).await?;
        }
        // A document that the home lacks becomes empty.
        let mut documents: BTreeMap<_, _> = present.documents.into_iter().map(|named| (named.name, None)).collect();
        documents.extend(home.documents.into_iter().map(|named| (named.name, named.document)));
        for (name, document) in documents {
            let view = self.registry.metadata().view()?;
            let Some(document) = successor(&view.document(&name)?, document.unwrap_or_default()) else { continue };
            let policy_version = view.cluster()?.access.unwrap_or_default().policy_version;
            drop(view);
            self.follow_namespace_deletion(visitor, &pairing, &name, &document).await?;
            let summary = "took over the document of the home site".to_owned();
            self.change_access(wire::SetNamespace { name, document: Some(document), policy_version, summary }).await?;
        }
        // After the blocks: a binding would turn the block of a name into that of an account.
        self.bind_names(home.accounts).await?;
        info!("replication {} has copied the policy, the documents and the robots of the home", pairing.id);
        Ok(())
    }

    async fn add_blocks_and_names(&self, home: site::AccessCopy) -> Result<(), Error> {
        for blocked in home.blocks.into_iter().filter(|blocked| blocked.block.is_some()) {
            let known = self.registry.metadata().view()?.account(&blocked.account)?;
            if known.is_none_or(|known| known.record.block.is_none()) {
                self.registry.change(blocked).await?;
            }
        }
        self.bind_names(home.accounts).await
    }

    /// Returns the accounts that only this site blocks.
    async fn add_blocks(
        &self,
        present: Vec<wire::BlockAccount>,
        home: Vec<wire::BlockAccount>,
    ) -> Result<BTreeSet<String>, Error> {
        let mut lifted: BTreeSet<String> = present.into_iter().map(|blocked| blocked.account).collect();
        for blocked in home {
            // This site may know the id of an account that the home has blocked by its name.
            let key = self
                .registry
                .metadata()
                .view()?
                .account(&blocked.account)?
                .map_or_else(|| blocked.account.clone(), |known| known.key);
            if !lifted.remove(&key) {
                self.registry.change(blocked).await?;
            }
        }
        Ok(lifted)
    }

    async fn replace_users(&self, present: Vec<site::NamedUser>, home: Vec<site::NamedUser>) -> Result<(), Error> {
        let by_name = |all: Vec<site::NamedUser>| -> BTreeMap<String, wire::LocalUser> {
            all.into_iter().filter_map(|named| Some((named.name, named.user?))).collect()
        };
        let present = by_name(present);
        let home = by_name(home);

        let names: BTreeSet<&String> = present.keys().chain(home.keys()).collect();
        let differing = names.into_iter().filter(|name| present.get(*name) != home.get(*name));
        let change = |name: &String| wire::UserChange {
            name: name.clone(),
            expected_hash: present.get(name).map(|user| user.password_hash.clone()).unwrap_or_default(),
            user: home.get(name).cloned(),
            block: None,
        };
        let changes: Vec<wire::UserChange> = differing.map(change).collect();
        for chunk in changes.chunks(WORK_MAX) {
            let copy = wire::SetUsers { changes: chunk.to_vec(), skips_lookalikes: false };
            if self.registry.change(copy).await?.count < chunk.len() as u64 {
                return Err(Error::Conflict("somebody else has changed a local user at the same time".to_owned()));
            }
        }
        Ok(())
    }

    /// The replicated time of this site is `ahead_ms` later than that of the home.
    async fn replace_robots(
        &self,
        present: Vec<site::NamedRobot>,
        home: Vec<site::NamedRobot>,
        ahead_ms: i64,
    ) -> Result<(), Error> {
        let by_name = |all: Vec<site::NamedRobot>| -> BTreeMap<String, wire::Robot> {
            all.into_iter().filter_map(|named| Some((named.name, named.robot?))).collect()
        };
        let present = by_name(present);
        let home = by_name(home);
        for name in present.keys().chain(home.keys()).collect::<BTreeSet<_>>() {
            let mut robot = home.get(name).cloned();
            if robot.as_ref().map(essence_with_ends) == present.get(name).map(essence_with_ends) {
                continue;
            }
            for secret in robot.iter_mut().flat_map(|robot| robot.secret.iter_mut().chain(&mut robot.former)) {
                secret.until_mono = secret.until_mono.map(|until| until.saturating_add_signed(ahead_ms));
            }
            let expected = present.get(name).and_then(|robot| robot.secret.clone()).unwrap_or_default().hash;
            self.change_access(wire::SetRobot { name: name.clone(), expected, robot }).await?;
        }
        Ok(())
    }

    async fn change_access(&self, change: impl Change<Outcome = wire::Done>) -> Result<(), Error> {
        match self.registry.change(change).await?.count {
            0 => Err(Error::Conflict("somebody else has changed the policy or a robot at the same time".to_owned())),
            _ => Ok(()),
        }
    }
}
