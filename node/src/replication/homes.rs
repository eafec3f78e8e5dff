//! The pairings of this site for operators: its roles, and the commands that change them.

use crate::{
    registry::Error,
    replication::sites::{
        Depth, Sites,
        pairing::{HEARD_STEP_MS, begin_epoch},
    },
};
use flotilla_client::words::duration;
use flotilla_metadata::{
    self as metadata, View, clock,
    state::sites::{is_home, is_own},
};
use flotilla_proto::{
    admin::replication::{Site, SiteOrder, SteerSite, TAKEOVER_MS, TakeoverPlan},
    browse::Time,
    wire::metadata::{self as wire, Admission, SiteRole},
};

/// Time without a recorded visit after which the rule of another site is a problem.
const SILENCE_MS: u64 = 3 * HEARD_STEP_MS;

pub(crate) fn describe(view: &View) -> Result<Vec<Site>, metadata::Error> {
    let mono = view.mono()?;
    Ok(view
        .pairings()?
        .into_iter()
        .filter(|pairing| !pairing.peer().is_empty())
        .map(|pairing| site(pairing, mono))
        .collect())
}

fn site(pairing: wire::Pairing, mono: u64) -> Site {
    let wire::Pairing { id, account, .. } = &pairing;
    let mut site = Site {
        role: match pairing.role() {
            SiteRole::Home => "home",
            SiteRole::Leaving => "handing over",
            SiteRole::Asking if mono < pairing.asks_until_mono => "taking over",
            SiteRole::Asking | SiteRole::Replica if pairing.failover => "standby",
            SiteRole::Asking | SiteRole::Replica => "replica",
        }
        .to_owned(),
        ..Default::default()
    };
    let silence_ms = mono.saturating_sub(pairing.heard_mono);
    site.heard = (!is_own(&pairing)).then(|| Time(clock::wall_ms().saturating_sub(silence_ms)));
    site.account = (!is_own(&pairing)).then(|| account.clone());
    site.ended = pairing.admission() == Admission::Ended;

    if site.ended && is_home(&pairing) {
        site.problem = Some(format!(
            "the pairing has ended, because {account} has lost its right: give the rule an account that may pair. Until then, the other site may not know that this one is the home, and take pushes, too"
        ));
    } else if site.ended {
        site.problem = Some(format!(
            "the pairing has ended, because {account} has lost its right: give the rule an account that may pair, or run flotillactl replication forget {id}"
        ));
    } else if pairing.admission() == Admission::Unconfirmed {
        site.problem = Some(format!(
            "{account} has paired this site, but may not act for another site: run flotillactl replication confirm {id}, or else replication forget {id}"
        ));
    } else if pairing.role() == SiteRole::Leaving {
        site.problem = Some(format!(
            "pushes are refused while the home moves; if that does not end, run flotillactl replication takeover {id} --force"
        ));
    } else if !is_own(&pairing) && silence_ms > SILENCE_MS {
        let effect =
            if is_home(&pairing) { "nothing is copied there" } else { "nothing arrives, and nothing is removed here" };
        site.problem = Some(format!(
            "the other site has been silent for {}, so {effect}; if its rule is gone, run flotillactl replication forget {id}",
            duration(silence_ms)
        ));
    }
    site.id = pairing.id;
    site.repositories = pairing.repositories;
    site
}

fn find(view: &View, name: &str) -> Result<wire::Pairing, Error> {
    let mut all = view.pairings()?;
    all.retain(|pairing| !pairing.peer().is_empty());
    let is_exact = all.iter().any(|pairing| pairing.id == name);
    let meant: Vec<_> =
        all.iter().filter(|pairing| name == if is_exact { &pairing.id } else { &pairing.rule }).collect();
    let known = || all.iter().map(|pairing| pairing.id.as_str()).collect::<Vec<_>>().join(", ");
    match meant[..] {
        [pairing] => Ok(pairing.clone()),
        _ if all.is_empty() => {
            Err(Error::Conflict("no replication rule has paired this site with another Flotilla".to_owned()))
        }
        _ => Err(Error::Conflict(format!("name one of these rules: {}", known()))),
    }
}

/// Pass a barrier first.
pub(crate) async fn plan_takeover(sites: &Sites, rule: &str) -> Result<TakeoverPlan, Error> {
    let pairing = find(&sites.registry().metadata().view()?, rule)?;
    if is_home(&pairing) {
        return Ok(TakeoverPlan::default());
    }
    sites.plan_takeover(&pairing).await
}

/// Accepts a pairing from an earlier release whose account does not pass the gate. Pass a barrier first.
pub(crate) async fn confirm(sites: &Sites, rule: &str) -> Result<Site, Error> {
    let id = find(&sites.registry().metadata().view()?, rule)?.id;
    let mono = sites.registry().metadata().view()?.mono()?;

    let accept = |own: &mut wire::Pairing, _: &wire::Cluster| {
        let obstacle = match own.admission() {
            _ if is_own(own) || own.version == 0 => "only the rule of another site needs a confirmation",
            Admission::Ended => "this pairing has ended: give its rule an account that may pair",
            Admission::ByRight => return Ok(()),
            Admission::Unchecked | Admission::Unconfirmed | Admission::Confirmed => {
                own.set_admission(Admission::Confirmed);
                return Ok(());
            }
        };
        Err(Error::Conflict(obstacle.to_owned()))
    };
    Ok(site(sites.update_pairing(&id, accept).await?, mono))
}

/// Fails if a planned move to this site could not end well. A forced one is the operator's last resort, and is never refused.
async fn ensure_fit_for_move(sites: &Sites, pairing: &wire::Pairing) -> Result<(), Error> {
    if pairing.admission() == Admission::Ended {
        let account = &pairing.account;
        return Err(Error::Conflict(format!("the home cannot hand over, because {account} has lost its right here")));
    }
    match sites.store_problem(Depth::Full).await {
        Some(problem) => Err(Error::Conflict(format!(
            "this site {problem}, so it could take no pushes: see flotillactl status and its log"
        ))),
        None => Ok(()),
    }
}

/// Ends the requests for a planned move. A node calls this at its start: the time of a request stands still while its cluster is
/// down, so the home would move long after the operator's command has failed.
pub(crate) async fn cancel_moves(sites: &Sites) -> Result<(), Error> {
    let cancel = |own: &mut wire::Pairing, _: &wire::Cluster| {
        if own.role() == SiteRole::Asking {
            own.set_role(SiteRole::Replica);
        }
        Ok(())
    };
    let pairings = sites.registry().metadata().view()?.pairings()?;
    for pairing in pairings.iter().filter(|pairing| pairing.role() == SiteRole::Asking) {
        sites.update_pairing(&pairing.id, cancel).await?;
    }
    Ok(())
}

/// Pass a barrier first.
pub(crate) async fn steer(sites: &Sites, SteerSite { rule, order }: SteerSite) -> Result<Site, Error> {
    let pairing = find(&sites.registry().metadata().view()?, &rule)?;
    let mono = sites.registry().metadata().view()?.mono()?;
    if order == SiteOrder::Forget && is_home(&pairing) && !is_own(&pairing) {
        return Err(Error::Conflict(
            "this site has taken over, and the other one would become the home again if its rule returns: remove the rule \
             there, and add --force"
                .to_owned(),
        ));
    }
    if matches!(order, SiteOrder::Forget | SiteOrder::Discard) {
        sites.forget_pairing(pairing.clone()).await?;
        return Ok(site(pairing, mono));
    }
    if order == SiteOrder::TakeOver && !is_home(&pairing) {
        ensure_fit_for_move(sites, &pairing).await?;
    }
    let take_over = |own: &mut wire::Pairing, cluster: &wire::Cluster| {
        let is_forced = order == SiteOrder::Force;
        if is_forced && (own.failover || !is_own(own)) {
            begin_epoch(own, SiteRole::Home, cluster.wall);
        } else if !is_home(own) && own.failover {
            own.set_role(SiteRole::Asking);
            own.asks_until_mono = cluster.mono + TAKEOVER_MS;
        } else if !is_home(own) {
            let next =
                if is_own(own) { "remove the rule, and run flotillactl replication forget" } else { "add --force" };
            return Err(Error::Conflict(format!(
                "the home hands over only by a rule with `to` and `failover: true`; if it is lost, {next}"
            )));
        }
        Ok(())
    };
    Ok(site(sites.update_pairing(&pairing.id, take_over).await?, mono))
}
