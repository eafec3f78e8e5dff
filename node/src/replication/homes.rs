//! The pairings of this site for operators: its roles, and the commands that change them.

use crate::{
    clock,
    metadata::{
        self, View,
        state::sites::{is_home, is_own},
    },
    registry::{
        Error, Registry,
        sites::pairing::{HEARD_STEP_MS, begin_epoch},
    },
};
use flotilla_client::words::duration;
use flotilla_proto::{
    admin::replication::{Site, SiteOrder, SteerSite, TAKEOVER_MS},
    browse::Time,
    wire::metadata::{self as wire, SiteRole},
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
    let wire::Pairing { id, .. } = &pairing;
    let mut site = Site::default();
    site.role = match pairing.role() {
        SiteRole::Home => "home",
        SiteRole::Leaving => "handing over",
        SiteRole::Asking if mono < pairing.asks_until_mono => "taking over",
        SiteRole::Asking | SiteRole::Replica if pairing.failover => "standby",
        SiteRole::Asking | SiteRole::Replica => "replica",
    }
    .to_owned();
    let silence_ms = mono.saturating_sub(pairing.heard_mono);
    site.heard = (!is_own(&pairing)).then(|| Time(clock::wall_ms().saturating_sub(silence_ms)));
    if pairing.role() == SiteRole::Leaving {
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
pub(crate) async fn steer(registry: &Registry, SteerSite { rule, order }: SteerSite) -> Result<Site, Error> {
    let pairing = find(&registry.metadata().view()?, &rule)?;
    let mono = registry.metadata().view()?.mono()?;
    if order == SiteOrder::Forget {
        registry.forget_pairing(pairing.clone()).await?;
        return Ok(site(pairing, mono));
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
    Ok(site(registry.update_pairing(&pairing.id, take_over).await?, mono))
}
