//! Who may act for another site. A pairing and a report of use overrule this site's retention, and a standby refuses pushes, so the
//! right to push somewhere is not enough (`Policy::may_act_for_site`). Everybody else is an ordinary client.
//!
//! Earlier releases paired for any account. Such a pairing goes on as it is, but cannot grow, and an operator must confirm it.

use super::Visitor;
use crate::{
    auth::{Lookup, Policy, Right, covers},
    registry::Error,
};
use flotilla_metadata::{
    View,
    state::sites::{applies_to, is_home, is_own},
};
use flotilla_proto::wire::{
    metadata::{self as wire, Admission, SiteRole},
    site::request::Kind,
};

/// The right that the account of a rule needs. A standby refuses the pushes of all others, so `push` is not enough for that.
pub(super) fn needed_right(pairing: &wire::Pairing) -> Right {
    if pairing.failover { Right::Delete } else { Right::Push }
}

/// The gate. Returns the reason if the visitor may not make this request for the site with the id `site`.
///
/// The other requests only use the visitor's rights on a repository, or need a pairing that it has made.
pub(super) fn refusal(view: &View, visitor: &Visitor, site: &str, request: &Kind) -> Result<Option<String>, Error> {
    let Visitor::Account { policy, caller, .. } = visitor else { return Ok(None) };
    let (right, rule) = match request {
        Kind::Meet(meet) => match &meet.pairing {
            Some(theirs) => (needed_right(theirs), &theirs.rule),
            None => return Ok(None),
        },
        Kind::ReportUse(report) => (Right::Pull, &report.name),
        Kind::GetSurvey(_) | Kind::GetInventory(_) | Kind::GetScan(_) | Kind::PutScan(_) | Kind::GetAccess(_) => {
            return Ok(None);
        }
        Kind::Remove(_) | Kind::Release(_) | Kind::PutAccess(_) => return Ok(None),
    };
    if policy.may_act_for_site(caller, right) {
        return Ok(None);
    }

    let account = visitor.name();
    let continues = |known: &wire::Pairing| {
        let is_same_rule = !is_own(known) && known.peer() == site && known.rule == *rule && known.account == account;
        is_same_rule && is_inherited(known) && stays_within(known, request)
    };
    if view.pairings()?.iter().any(continues) {
        return Ok(None);
    }

    Ok(Some(format!(
        "{account} may not act for another site: that needs a robot that an operator has created, an admin, or the permission `{}` on all repositories",
        right.as_str()
    )))
}

/// True if a request asks for no more than its pairing has.
fn stays_within(known: &wire::Pairing, request: &Kind) -> bool {
    match request {
        Kind::Meet(meet) => meet
            .pairing
            .as_ref()
            .is_some_and(|theirs| theirs.failover == known.failover && theirs.repositories == known.repositories),
        Kind::ReportUse(report) => report.used.iter().all(|image| applies_to(known, &image.repository)),
        _ => false,
    }
}

/// True for a pairing that was made below feature level 6, and has not passed the gate since.
fn is_inherited(pairing: &wire::Pairing) -> bool {
    matches!(pairing.admission(), Admission::Unchecked | Admission::Unconfirmed | Admission::Confirmed)
}

/// Brings the pairing of another site's rule in line with the present rights of its account.
pub(crate) fn review(pairing: &mut wire::Pairing, account: &Lookup, policy: &Policy) {
    let right = needed_right(pairing);
    let (passes_gate, scope) = match account {
        Lookup::Active(caller) => (policy.may_act_for_site(caller, right), super::scope_of(policy, caller, right)),
        Lookup::Gone => (false, Vec::new()),
        Lookup::Unknown => {
            // If the account passes the gate, its next visit admits the pairing.
            if pairing.admission() == Admission::Unchecked {
                pairing.set_admission(Admission::Unconfirmed);
            }
            return;
        }
    };
    let may_pair = passes_gate && !scope.is_empty();
    let has_a_right_left = overlap(&scope, &pairing.scope) && overlap(&scope, &pairing.repositories);

    match pairing.admission() {
        // Only a visit renews it: a new robot may have the name of the deleted one.
        Admission::Ended => {}
        _ if may_pair => pairing.set_admission(Admission::ByRight),
        // It protects its images until an operator has decided, even if its account is gone.
        Admission::Unchecked | Admission::Unconfirmed => pairing.set_admission(Admission::Unconfirmed),
        Admission::Confirmed if has_a_right_left => {}
        Admission::ByRight | Admission::Confirmed => end(pairing),
    }
}

/// True if a pattern of one list covers a pattern of the other.
fn overlap(some: &[String], others: &[String]) -> bool {
    some.iter().any(|one| others.iter().any(|other| covers(one, other) || covers(other, one)))
}

/// The record stays, so that the two sites still agree on the home if the rule returns. A move that was under way is called off.
fn end(pairing: &mut wire::Pairing) {
    pairing.set_admission(Admission::Ended);
    pairing.set_role(if is_home(pairing) { SiteRole::Home } else { SiteRole::Replica });
    pairing.copies_access = false;
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::{Caller, Rule, Who};
    use Admission::{ByRight, Confirmed, Ended, Unchecked, Unconfirmed};

    #[test]
    fn a_pairing_follows_the_rights_of_its_account() {
        let may_push = |user: &str, pattern: &str| Rule {
            repositories: vec![pattern.into()],
            who: vec![Who::User(user.into())],
            rights: vec![Right::Push],
        };
        let policy = Policy::new(vec![may_push("all", "**"), may_push("pay", "pay/**"), may_push("web", "web/**")]);
        let user = |name: &str| Lookup::Active(Caller::User(name.into()));

        for (before, account, after) in [
            (Unchecked, user("all"), ByRight),
            (Unchecked, user("pay"), Unconfirmed),
            (Unchecked, Lookup::Unknown, Unconfirmed),
            (Unconfirmed, Lookup::Gone, Unconfirmed),
            (Unconfirmed, user("all"), ByRight),
            (Confirmed, user("pay"), Confirmed),
            (Confirmed, user("web"), Ended),
            (Confirmed, Lookup::Gone, Ended),
            (ByRight, user("all"), ByRight),
            (ByRight, Lookup::Unknown, ByRight),
            (ByRight, user("pay"), Ended),
            (ByRight, Lookup::Gone, Ended),
            (Ended, user("all"), Ended),
        ] {
            let mut pairing = wire::Pairing {
                role: SiteRole::Replica.into(),
                repositories: vec!["pay/**".to_owned()],
                scope: vec!["**".to_owned()],
                admission: before.into(),
                ..Default::default()
            };
            review(&mut pairing, &account, &policy);
            assert_eq!(pairing.admission(), after, "from {before:?}");
        }
    }

    #[test]
    fn a_home_that_was_handing_over_takes_pushes_again_and_keeps_its_epoch() {
        let mut pairing =
            wire::Pairing { role: SiteRole::Leaving.into(), epoch: 7, admission: ByRight.into(), ..Default::default() };
        review(&mut pairing, &Lookup::Gone, &Policy::open());
        assert_eq!((pairing.admission(), pairing.role(), pairing.epoch), (Ended, SiteRole::Home, 7));
    }
}
