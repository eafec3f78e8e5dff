//! The agreement of two sites on the home. Each has a record, and the site with the rule shows its own to the other one.
//!
//! A planned move has three steps: the standby is `Asking`; the home is `Leaving`, and refuses pushes; when nothing is left to
//! copy, the rule begins a new epoch. A forced move begins one at once. A site that sees a higher epoch takes the other role.

use super::{MALFORMED, Sites, Visitor, are_patterns, is_label, is_pairing_of, permission::needed_right, source_name};
use crate::{auth::Caller, registry::Error, retention::running::RunningImages};
use flotilla_metadata::{
    self as metadata, View,
    state::sites::{has_ended, is_home, is_own},
};
use flotilla_proto::{
    metadata::HOUR_MS,
    wire::{
        metadata::{self as wire, Admission, SiteRole},
        site,
    },
};
use tracing::info;

/// Maximum number of rules of other sites.
const GUESTS_MAX: usize = 100;
const ATTEMPTS: u32 = 8;
/// Longest address of another site, in bytes.
const URL_BYTES_MAX: usize = 256;
/// Shortest time between two records of a visit.
pub(crate) const HEARD_STEP_MS: u64 = HOUR_MS / 6;

/// Adjusts a site's role to the record of the other site.
pub(crate) fn settle(own: &mut wire::Pairing, other: &wire::Pairing, mono: u64) {
    if other.epoch > own.epoch {
        enter_epoch(own, other.epoch, if is_home(other) { SiteRole::Replica } else { SiteRole::Home });
    }
    let is_asked = own.failover && other.epoch == own.epoch && other.role() == SiteRole::Asking;
    own.set_role(match own.role() {
        SiteRole::Home | SiteRole::Leaving if is_asked => SiteRole::Leaving,
        SiteRole::Leaving => SiteRole::Home,
        SiteRole::Asking if mono >= own.asks_until_mono => SiteRole::Replica,
        role => role,
    });
}

/// Begins an epoch. It is at least the time of day, so that of two forced moves the later one wins, also after a restore.
pub(crate) fn begin_epoch(own: &mut wire::Pairing, role: SiteRole, wall: u64) {
    enter_epoch(own, wall.max(own.epoch.saturating_add(1)), role);
}

fn enter_epoch(own: &mut wire::Pairing, epoch: u64, role: SiteRole) {
    own.epoch = epoch;
    own.access_from.clear();
    own.access_to.clear();
    own.set_role(role);
}

/// The id of the record for another site's rule. A site that was set up anew continues the record of the lost one.
fn guest_id(view: &View, site: &str, account: &str, theirs: &wire::Pairing) -> Result<String, Error> {
    let mut guests = view.pairings()?;
    guests.retain(|pairing| !is_own(pairing));
    let known = guests.iter().find(|known| known.peer() == site && known.rule == theirs.rule);
    let is_similar = |known: &&wire::Pairing| {
        let has_effect = !has_ended(known) || is_home(known);
        has_effect
            && (known.failover || known.epoch > 0)
            && known.repositories.iter().any(|pattern| theirs.repositories.contains(pattern))
    };
    match known.or_else(|| guests.iter().find(is_similar)) {
        Some(known) if known.peer() == site || is_home(known) && known.account == account => Ok(known.id.clone()),
        Some(known) => Err(Error::Conflict(format!(
            "these repositories are paired with another site: if that is lost, run flotillactl replication takeover {0} --force at the target, or else replication forget {0}",
            known.id
        ))),
        None if guests.len() >= GUESTS_MAX => Err(Error::Conflict(format!(
            "{GUESTS_MAX} rules of other sites copy to this one: run flotillactl replication forget for those that are gone"
        ))),
        None => Ok(format!("{}@{site}", theirs.rule)),
    }
}

impl Sites {
    /// Changes or creates a pairing, and returns it. Writes only if something differs.
    pub(crate) async fn update_pairing(
        &self,
        id: &str,
        change: impl Fn(&mut wire::Pairing, &wire::Cluster) -> Result<(), Error>,
    ) -> Result<wire::Pairing, Error> {
        for _ in 0..ATTEMPTS {
            let view = self.registry.view().await?;
            let before = view.pairing(id)?.unwrap_or_else(|| wire::Pairing { id: id.to_owned(), ..Default::default() });
            let mut pairing = before.clone();
            change(&mut pairing, &view.cluster()?)?;
            drop(view);

            self.pause_if_unprotected(&before, &pairing).await?;
            if pairing == before
                || self
                    .registry
                    .change(wire::SetPairing { pairing: Some(pairing.clone()), removes: false })
                    .await?
                    .count
                    > 0
            {
                if before.version == 0 && !is_own(&pairing) {
                    info!("replication {id}: {} has paired this site as a replica", pairing.account);
                }
                if pairing.epoch != before.epoch {
                    info!(
                        "replication {id}: the home is now {} site",
                        if is_home(&pairing) { "this" } else { "the other" }
                    );
                }
                return Ok(pairing);
            }
        }
        Err(metadata::Error::Overloaded.into())
    }

    /// Removes a pairing, and the report of its other site.
    pub(crate) async fn forget_pairing(&self, pairing: wire::Pairing) -> Result<(), Error> {
        RunningImages::of(&self.registry).forget_source(&source_name(pairing.peer(), &pairing.rule)).await?;
        match self.registry.change(wire::SetPairing { pairing: Some(pairing), removes: true }).await?.count {
            0 => {
                Err(Error::Conflict("the rule has just been in use: remove it from the configuration first".to_owned()))
            }
            _ => Ok(()),
        }
    }

    pub(super) async fn pairing_of(&self, visitor: &Visitor, id: &str) -> Result<wire::Pairing, Error> {
        let pairing = self.registry.view().await?.pairing(id)?.filter(|pairing| visitor.may_use(pairing));
        pairing.ok_or_else(|| Error::Conflict("this site does not know the rule".to_owned()))
    }

    /// `None` if the pairing belongs to another account. That caller then is a usual client, whose pushes a standby refuses.
    pub(crate) fn accept_mark(
        &self,
        caller: &Caller,
        claimed: wire::Replicated,
    ) -> Result<Option<wire::Replicated>, Error> {
        let pairing = self.registry.metadata().view()?.pairing(&claimed.pairing)?;
        Ok(pairing.is_none_or(|pairing| is_pairing_of(caller, &pairing)).then_some(claimed))
    }

    pub(super) async fn meet(&self, visitor: &Visitor, site: &str, asked: site::Meet) -> Result<site::Met, Error> {
        let own_site = self.registry.view().await?.site_id()?;
        let Some(theirs) = asked.pairing else { return Ok(site::Met { site: own_site, ..Default::default() }) };
        if site.is_empty()
            || !is_label(&theirs.rule)
            || !are_patterns(&theirs.repositories)
            || theirs.epoch > u64::MAX / 2
        {
            return Err(MALFORMED);
        }
        if site == own_site {
            return Err(Error::Conflict(
                "the rule names its own cluster, or one that was restored from its backup".to_owned(),
            ));
        }
        let right = needed_right(&theirs);
        let scope = visitor.scope(right);
        if scope.is_empty() {
            return Err(Error::Forbidden(format!("the rule's account needs the permission `{}`", right.as_str())));
        }
        let account = visitor.name();
        let id = guest_id(&self.registry.metadata().view()?, site, &account, &theirs)?;

        // Without the right, the gate has only let the visitor continue a pairing from an earlier release.
        let has_right = visitor.may_act_for_site(right);
        let copies_access = theirs.copies_access && visitor.ensure_admin().is_ok();
        let is_plain_url = asked.url.len() <= URL_BYTES_MAX && asked.url.bytes().all(|byte| byte.is_ascii_graphic());

        let change = |own: &mut wire::Pairing, cluster: &wire::Cluster| {
            if own.version == 0 && !has_right {
                return Err(Error::Forbidden("an operator has just removed this pairing".to_owned()));
            } else if own.version == 0 && theirs.failover && !is_home(&theirs) {
                return Err(Error::Conflict(format!(
                    "the home has lost its data: restore it, or run flotillactl replication takeover {} --force at the standby",
                    theirs.rule
                )));
            } else if own.version == 0 {
                own.set_role(SiteRole::Replica);
            } else if own.account != account
                && !has_ended(own)
                && !own.scope.iter().all(|earlier| scope.iter().any(|pattern| crate::auth::covers(pattern, earlier)))
            {
                return Err(Error::Conflict(format!(
                    "an account with different permissions has used this rule: run flotillactl replication forget {id} at the target"
                )));
            }
            if own.version == 0 || cluster.mono >= own.heard_mono + HEARD_STEP_MS {
                own.heard_mono = cluster.mono;
            }
            own.peer = Some(site.to_owned());
            own.rule.clone_from(&theirs.rule);
            own.repositories.clone_from(&theirs.repositories);
            own.failover = theirs.failover;
            own.account.clone_from(&account);
            if has_right {
                own.scope.clone_from(&scope);
                own.set_admission(Admission::ByRight);
                own.copies_access = copies_access;
                own.peer_url = if is_plain_url { asked.url.clone() } else { String::new() };
            }
            settle(own, &theirs, cluster.mono);
            Ok(())
        };
        let pairing = self.update_pairing(&id, change).await?;
        Ok(site::Met { site: own_site, pairing: Some(pairing), ..Default::default() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use SiteRole::{Asking, Home, Leaving, Replica};

    #[test]
    fn a_site_takes_its_role_from_the_other_one() {
        let pairing = |(role, epoch): (SiteRole, u64)| wire::Pairing {
            role: role.into(),
            epoch,
            failover: true,
            asks_until_mono: 10,
            ..Default::default()
        };
        for (own, other, mono, expected) in [
            ((Home, 1), (Replica, 1), 0, (Home, 1)),
            ((Home, 1), (Asking, 1), 0, (Leaving, 1)),
            ((Home, 2), (Asking, 1), 0, (Home, 2)),
            ((Leaving, 1), (Replica, 1), 0, (Home, 1)),
            ((Leaving, 1), (Home, 2), 0, (Replica, 2)),
            ((Asking, 1), (Leaving, 1), 9, (Asking, 1)),
            ((Asking, 1), (Leaving, 1), 10, (Replica, 1)),
            ((Asking, 1), (Replica, 2), 10, (Home, 2)),
            ((Home, 1), (Home, 2), 0, (Replica, 2)),
            ((Home, 2), (Home, 1), 0, (Home, 2)),
        ] {
            let mut settled = pairing(own);
            settle(&mut settled, &pairing(other), mono);
            assert_eq!(settled, pairing(expected), "{own:?} meets {other:?}");
        }
    }
}
