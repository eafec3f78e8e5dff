//! The start of a node with data of format 1.
//!
//! The nodes of a cluster cannot convert their data each for itself: they have applied different parts of the log with the old
//! state machine, so their states would differ. Instead, a node waits until no voter runs the old version any more. The node with the
//! best log then converts its data, and becomes the only member. The others set theirs aside and join it. A single node does
//! not have to wait. The old files are kept, and nothing is changed before the choice.

use super::{
    choice::{self, Choice},
    discovery,
};
use crate::{
    error::Error,
    host::{Host, Wait},
    net::names,
    offline::format1::{
        Old, failed,
        switch::{self, Switch},
    },
    replica::backup_log::Objection,
    storage::identity::Member,
    types::log_id_to_wire,
};
use flotilla_proto::wire::cluster as wire;
use futures_util::future::join_all;
use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    sync::Arc,
    time::Duration,
};

/// Pause between two rounds of questions to the other nodes.
const POLL: Duration = Duration::from_millis(500);

/// Returns when the data directory has the current format: it has the converted data, or is empty, so that the node joins.
pub(super) async fn upgrade(host: &Arc<Host>) -> Result<(), Error> {
    let identity = host.identity.get();
    switch::settle(&host.dir, identity.format == 1).map_err(failed)?;
    if identity.format != 1 {
        return Ok(());
    }
    let Some(member) = identity.member else { return set_aside(host) };
    let (dir, owned) = (host.dir.clone(), member.clone());
    let old = host.options.threads.block(move || Old::read(&dir, owned).and_then(Old::intact)).await;
    let has_peers = host.cluster.as_ref().is_some_and(names::has_several);
    let old = match old.map_err(|error| failed(io::Error::other(error)))? {
        Ok(old) if old.last().is_none() => return set_aside(host),
        // The others may do without this node.
        Err(damage @ Error::Damaged { .. }) if has_peers => Err(damage),
        old => Ok(old?),
    };
    let is_chosen = wait_for_choice(host, &member, old.as_ref()).await?;
    let _turn = host.turn.lock().await;
    match old {
        Ok(old) if is_chosen => {
            say(host, "converting the data of format 1".to_owned());
            let (owned, runtime) = (host.clone(), host.runtime.clone());
            let convert = move || runtime.block_on(old.convert(&owned.dir, &owned.identity, owned.info()));
            let kept = host.options.threads.block(convert).await.map_err(io::Error::other).flatten().map_err(failed)?;
            tracing::info!("converted the data of format 1; the old files are in {}", kept.display());
        }
        _ => set_aside(host)?,
    }
    host.unconverted.store(None);
    host.wait.store(None);
    Ok(())
}

/// Returns true if this node is to convert its data, and false if another one has.
async fn wait_for_choice(host: &Host, member: &Member, old: Result<&Old, &Error>) -> Result<bool, Error> {
    let last_log = old.ok().and_then(Old::last).as_ref().map(log_id_to_wire);
    let unconverted = wire::Unconverted { node_id: member.node_id, last_log };
    host.unconverted.store(Some(Arc::new(unconverted)));
    let own = old.ok().map(|old| (unconverted, old.membership()));
    let members = own.iter().flat_map(|(me, members)| members.nodes().filter(|(id, _)| **id != me.node_id));
    let members: Vec<&String> = members.map(|(_, info)| &info.address).collect();
    let disk_id = host.identity.get().disk_id.to_bytes();
    loop {
        let peers = host.listed_peers().await;
        let addresses: BTreeSet<&String> = members.iter().copied().chain(&peers).collect();
        let ask = async |address: &String| Some((address.clone(), discovery::ask(host, address).await?));
        let answers = join_all(addresses.iter().copied().map(ask)).await.into_iter().flatten();
        let answers: BTreeMap<_, _> = answers.filter(|(_, answer)| answer.disk_id != disk_id).collect();
        let reason = match (choice::choose(&member.cluster_id, own, &answers), old) {
            (Choice::Convert, Ok(old)) => match objection(host, old).await? {
                Some(reason) => reason,
                None => return Ok(true),
            },
            (Choice::Convert | Choice::Join, _) => return Ok(false),
            (Choice::Wait(reason), _) => reason,
        };
        let damage = old.err().map(|damage| format!(" ({damage})")).unwrap_or_default();
        say(
            host,
            format!("this node has data of format 1{damage}, and has changed nothing: {reason}; see docs/upgrading.md"),
        );
        tokio::time::sleep(POLL).await;
    }
}

/// Reason why the blob store forbids a conversion now. An archive shows that this data was converted before, and has gone on.
async fn objection(host: &Host, old: &Old) -> Result<Option<String>, Error> {
    let (Some(backup_log), Some(store)) = (host.sources.backup_log.clone(), old.store()) else {
        return Ok(None);
    };
    let consulted =
        host.outside.spawn(async move { backup_log.consult(&store).await.map(|archive| archive.is_some()) });
    match consulted.await.map_err(|error| failed(io::Error::other(error)))? {
            Ok(has_archive) => Ok(has_archive.then(|| {
                "this data was converted before, and the blob store has the archive of what followed. To continue with the \
                 archive, stop this node and run `flotilla restore --set-aside CONFIG`. To continue with this data, move the \
                 folder `backup` out of the blob store"
                    .to_owned()
            })),
            Err(Objection::Wait(reason) | Objection::Away(reason) | Objection::Replaced(reason)) => Ok(Some(reason)),
            Err(Objection::Fail(reason)) => Err(Error::WrongStore(reason)),
        }
}

/// Logs the reason why this node does not serve, and shows it in the status.
fn say(host: &Host, reason: String) {
    let wait = Wait { is_for_others: true, ..Wait::because(reason) };
    if host.wait.get().is_none_or(|before| *before != wait) {
        tracing::warn!("{}", wait.reason);
        host.wait.store(Some(Arc::new(wait)));
    }
}

fn set_aside(host: &Host) -> Result<(), Error> {
    let kept = Switch::begin(&host.dir).and_then(|switch| switch.finish(|| host.identity.renew())).map_err(failed)?;
    tracing::info!("moved the data of format 1 to {}; this node starts as a new one", kept.display());
    Ok(())
}
