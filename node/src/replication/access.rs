//! The copy of the policy, the documents, the robots and the blocks to a standby. It replaces all of them, so it waits
//! for an operator if that could let somebody back in. Bound names and `removals` never wait.
//!
//! The rule's pairing stores a hash of what the last copy left at the standby. If the standby now has another hash, it
//! has changes of its own, and the next copy waits. A standby that was only restored to an older state is an exception.

mod removals;

use super::{link::Course, local::failed, selection::Selection as _};
use crate::replication::sites::access_hash;
use bytes::Bytes;
use flotilla_client::transfer::Error;
use flotilla_metadata::clock;
use flotilla_proto::metadata::{PREVIOUS_RELEASE, REVOCATION_LEVEL};
use flotilla_proto::wire::{
    metadata as wire,
    site::{self, AccessCopy, request::Kind},
};
use std::collections::{BTreeMap, BTreeSet};

const RESTORED: &str = "the home was restored, and the copy would undo later changes at the standby";
const OWN: &str =
    "the standby has robots, users, documents or blocks that the home lacks, and the copy would remove them";
const CHANGED: &str = "the standby has changes that the home lacks, and the copy would undo them";
/// Stands for the id of the standby while a copy is incomplete, so that its part does not count as a change there.
const INCOMPLETE: &str = "incomplete";
/// Number of the differences that a reason names.
const NAMED_MAX: usize = 8;

fn names(copy: &AccessCopy) -> BTreeSet<(&str, &String)> {
    let robots = copy.robots.iter().map(|robot| ("robot", &robot.name));
    let documents = copy.documents.iter().map(|document| ("document", &document.name));
    let users = copy.users.iter().map(|user| ("user", &user.name));
    robots.chain(documents).chain(users).chain(copy.blocks.iter().map(|block| ("block", &block.account))).collect()
}

/// The reason to wait for an operator. `last` has the record of the last copy.
fn obstacle(last: &wire::Pairing, home: &AccessCopy, standby: &AccessCopy) -> Option<&'static str> {
    if last.access_hash.is_empty() {
        return (!names(standby).is_subset(&names(home))).then_some(OWN);
    }
    if !last.access_from.is_empty() && last.access_from != home.cluster_id {
        return Some(RESTORED);
    }
    // A restored standby has an older state, not changes of its own.
    let is_behind = !last.access_to.is_empty() && last.access_to != standby.cluster_id;
    (!is_behind && access_hash(standby.clone()) != last.access_hash).then_some(CHANGED)
}

/// The hash of the password of each user, and of the secret of each robot.
fn credentials(copy: &AccessCopy) -> BTreeMap<(&str, &String), &[u8]> {
    let users = copy
        .users
        .iter()
        .filter_map(|named| Some((("user", &named.name), named.user.as_ref()?.password_hash.as_bytes())));
    let robots = copy
        .robots
        .iter()
        .filter_map(|named| Some((("robot", &named.name), &*named.robot.as_ref()?.secret.as_ref()?.hash)));
    users.chain(robots).collect()
}

/// Adds the accounts whose credentials differ, and the robots, users, documents and blocks that only one site has.
fn explain(reason: &str, home: &AccessCopy, standby: &AccessCopy) -> String {
    let at_home = credentials(home);
    let changed =
        credentials(standby).into_iter().filter(|(key, hash)| at_home.get(key).is_some_and(|other| other != hash));
    let changed = changed.map(|((kind, name), _)| format!("{kind} {name} has different credentials"));

    let home = names(home);
    let standby = names(standby);
    let only_standby = standby.difference(&home).map(|(kind, name)| format!("{kind} {name} only at the standby"));
    let only_home = home.difference(&standby).map(|(kind, name)| format!("{kind} {name} only at the home"));
    let named: Vec<String> = only_standby.chain(changed).chain(only_home).take(NAMED_MAX).collect();
    if named.is_empty() { reason.to_owned() } else { format!("{reason} ({})", named.join(", ")) }
}

/// A copy that only adds the blocks and the bound names of the home. `None` if the standby has them all, or has no policy.
fn additions(home: AccessCopy, mut standby: AccessCopy) -> Option<AccessCopy> {
    let blocked: BTreeSet<String> = standby.blocks.iter().map(|block| block.account.clone()).collect();
    let new_blocks: Vec<_> = home.blocks.into_iter().filter(|block| !blocked.contains(&block.account)).collect();
    let bound: BTreeSet<_> = standby.accounts.iter().map(|account| (&account.id, &account.names)).collect();
    let has_new_names = home.accounts.iter().any(|account| !bound.contains(&(&account.id, &account.names)));
    if new_blocks.is_empty() && !has_new_names || standby.policy.is_none() {
        return None;
    }

    standby.blocks.extend(new_blocks);
    Some(AccessCopy { accounts: home.accounts, only_adds: true, ..standby })
}

impl Course {
    pub(super) fn get_access(&self) -> site::GetAccess {
        site::GetAccess { account: self.pairings.theirs.account.clone(), knows_level_7: true }
    }

    /// Records the clusters of the last copy, and the state that it has left at the standby.
    pub(super) async fn record_access(&self, from: &str, to: &str, hash: &Bytes) -> Result<(), Error> {
        let change = |own: &mut wire::Pairing, cluster: &wire::Cluster| {
            if own.epoch == self.pairings.own.epoch {
                let is_news = own.access_hash != hash || own.access_to != to || own.access_synced_wall == 0;
                if is_news && to != INCOMPLETE && cluster.feature_level >= REVOCATION_LEVEL {
                    own.access_synced_wall = clock::wall_ms();
                }
                from.clone_into(&mut own.access_from);
                to.clone_into(&mut own.access_to);
                own.access_hash = hash.clone();
            }
            Ok(())
        };
        self.link.sites.update_pairing(self.rule().name(), change).await.map(drop).map_err(failed)
    }

    /// Returns the reason if the copy is held.
    pub(super) async fn copy_access(&self, is_confirmed: bool) -> Result<Option<String>, Error> {
        let target = self.target.site()?;
        let home: AccessCopy = self.source.site()?.ask(Kind::GetAccess(self.get_access())).await?;
        let standby: AccessCopy = target.ask(Kind::GetAccess(self.get_access())).await?;
        if !home.has_level_7 || !standby.has_level_7 {
            // Not a hold: an error is retried, so revocations arrive as soon as that site is upgraded.
            return Err(Error::Invalid(format!(
                "the other site is below feature level 7: upgrade it to {PREVIOUS_RELEASE} and run flotillactl cluster upgrade \
                 there, or upgrade it to this version"
            )));
        }

        let last = self.link.own_pairing().await?;
        if let Some(reason) = obstacle(&last, &home, &standby).filter(|_| !is_confirmed) {
            let reason = explain(reason, &home, &standby);
            if let Some(copy) = additions(home.clone(), standby) {
                target.ask::<()>(Kind::PutAccess(copy)).await?;
            }
            let standby: AccessCopy = target.ask(Kind::GetAccess(self.get_access())).await?;
            if let Some(copy) = removals::apply(&home, standby, last.access_synced_wall) {
                target.ask::<()>(Kind::PutAccess(copy)).await?;
            }
            return Ok(Some(reason));
        }
        let from = home.cluster_id.clone();
        self.record_access(&from, INCOMPLETE, &access_hash(standby)).await?;
        target.ask::<()>(Kind::PutAccess(home)).await?;
        let copied: AccessCopy = target.ask(Kind::GetAccess(self.get_access())).await?;
        let to = copied.cluster_id.clone();
        self.record_access(&from, &to, &access_hash(copied)).await?;
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(cluster: &str, robots: &str) -> AccessCopy {
        let robot = |name: &str| site::NamedRobot { name: name.to_owned(), robot: None };
        let robots = robots.split_whitespace().map(robot).collect();
        AccessCopy { cluster_id: cluster.to_owned(), robots, ..Default::default() }
    }

    #[test]
    fn the_reason_names_a_password_that_was_reset_at_the_standby() {
        let with_users = |users: &[(&str, &str)]| {
            let user = |(name, hash): &(&str, &str)| site::NamedUser {
                name: (*name).to_owned(),
                user: Some(wire::LocalUser { password_hash: (*hash).to_owned(), ..Default::default() }),
            };
            AccessCopy { users: users.iter().map(user).collect(), ..Default::default() }
        };
        let home = with_users(&[("ann", "old"), ("bob", "new user"), ("eve", "same")]);
        let standby = with_users(&[("ann", "reset"), ("eve", "same")]);

        assert_eq!(
            explain("held", &home, &standby),
            "held (user ann has different credentials, user bob only at the home)"
        );
    }

    #[test]
    fn a_copy_waits_if_it_could_undo_a_revocation() {
        let copied = |from: &str, to: &str| wire::Pairing {
            access_from: from.to_owned(),
            access_to: to.to_owned(),
            access_hash: access_hash(state("", "a b")),
            ..Default::default()
        };
        for (case, last, home, standby, expected) in [
            ("first copy", wire::Pairing::default(), state("east", "a"), state("west", ""), None),
            ("own robots", wire::Pairing::default(), state("east", "a"), state("west", "b"), Some(OWN)),
            ("change at the home", copied("east", "west"), state("east", "a c"), state("west", "a b"), None),
            ("change at the standby", copied("east", "west"), state("east", "a b"), state("west", "a"), Some(CHANGED)),
            ("restored home", copied("east", "west"), state("east 2", "a"), state("west", "a b"), Some(RESTORED)),
            ("restored standby", copied("east", "west"), state("east", "a b"), state("west 2", "a"), None),
            ("broken copy", copied("east", INCOMPLETE), state("east", "c"), state("west", "a"), None),
            ("former home", copied("", ""), state("west", "a"), state("east", "a b"), None),
            ("former home with changes", copied("", ""), state("west", "a b"), state("east", "a"), Some(CHANGED)),
        ] {
            assert_eq!(obstacle(&last, &home, &standby), expected, "{case}");
        }
    }
}
