//! Reasons why a node does not serve, and what it knows about the other members.

use super::RaftStore;
use crate::{
    measures::SLOW,
    members::wanted_voters,
    quorum::{WITHOUT_MAJORITY, no_majority},
    replica::{Replica, compare, feature_level},
    status,
    types::Membership,
};
use flotilla_base::problems::Finding;
use flotilla_metadata::clock::{self, millis};
use flotilla_proto::{admin::Remedy, wire::cluster as wire};
use openraft::async_runtime::watch::WatchReceiver as _;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Time after its start for which a node stays unready while a voter that answers it has not reached it. It covers the 30 s for
/// which the DNS of Kubernetes may return an old address.
const UNREACHED_MAX: Duration = Duration::from_secs(45);

/// Measures of a member, as this node sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Measured {
    /// Time that it takes to answer.
    pub round_trip: Option<Duration>,
    /// Milliseconds by which its clock is ahead of the time on which most nodes agree.
    pub clock_ahead_ms: Option<i64>,
}

/// Measures of this node's disk, and of its peers.
#[derive(Clone, Debug)]
pub struct Vitals {
    /// Free bytes on the disk of the data directory.
    pub disk_free: u64,
    /// Size of this disk in bytes.
    pub disk_size: u64,
    /// Time that a synced write of the log takes.
    pub sync: Duration,
    /// For the address of each peer that has answered: the entries that this node has applied, and the peer had not.
    pub lags: BTreeMap<String, u64>,
}

impl RaftStore {
    /// Time without an answer after which a member counts as silent.
    pub const SILENT: Duration = Duration::from_secs(2);

    /// Reason why this node cannot read or write, and what to do about it. `None` if it follows a leader.
    pub fn obstacle(&self) -> Option<String> {
        self.obstacle_with_remedies().map(|obstacle| obstacle.text)
    }

    pub fn obstacle_with_remedies(&self) -> Option<Finding> {
        let obstacle = self.find_obstacle()?;
        // Nodes that reject each other's certificates are running, and a recovery would give up their changes.
        if lacks_quorum(&obstacle) && self.host.peers.has_tls_failures() {
            let text = "TLS handshakes on the cluster port fail, so this node cannot reach a quorum: see the log, and give each \
                        node the current CA and a valid certificate; see docs/runbooks/certificates.md";
            return Some(text.to_owned().into());
        }
        Some(obstacle)
    }

    /// True if too few voters answer this node.
    pub fn has_lost_quorum(&self) -> bool {
        self.find_obstacle().as_ref().is_some_and(lacks_quorum)
    }

    fn find_obstacle(&self) -> Option<Finding> {
        if let Some(damage) = self.damage() {
            let text = format!("{damage}; no other node has a leader: see docs/damage.md");
            return Some(Finding::new(text, [Remedy::StartNodes, Remedy::RepairDisk]));
        }
        if let Some(obstacle) = self.host.obstacle().or_else(|| self.host.fence_with_remedies()) {
            return Some(obstacle);
        }
        if let Some(parts) = self.host.parts()
            && let Some(leader) = parts.replica.live_leader()
        {
            // A leader without a majority still sends heartbeats, but confirms no reads.
            if parts.barrier.fresh_age().is_some_and(|age| age >= Self::SILENT) {
                let members = parts.replica.raft.server_metrics().borrow_watched().membership_config.clone();
                let missing = no_majority(members.membership(), |id| id == leader || answers(&parts.replica, id));
                if let Some(missing) = missing {
                    return Some(Finding::new(missing, WITHOUT_MAJORITY));
                }
            }
            let text = || format!("this node is catching up with the leader, node {leader}: wait for it");
            return is_catching_up(&parts.replica, leader).then(|| text().into());
        }
        if self.host.peers.certificate_expiry().is_some_and(|expiry| expiry <= clock::wall_ms() / 1_000) {
            return Some(
                "the certificate of this node has expired, and other nodes reject it: renew it".to_owned().into(),
            );
        }
        let reason = self.wait_without_leader();
        // Without the details: they change with each attempt, and each new reason is logged.
        let text = match self.host.peers.has_tls_failures() {
            true => {
                format!("TLS handshakes on the cluster port fail: see the log, and check the certificates; {reason}")
            }
            false => reason,
        };
        Some(Finding::new(text, self.remedies_without_leader()))
    }

    fn remedies_without_leader(&self) -> &'static [Remedy] {
        let Some(parts) = self.host.parts() else {
            return if self.host.silent_peers.get().is_some() { &[Remedy::StartNodes] } else { &[] };
        };
        let members = parts.replica.raft.server_metrics().borrow_watched().membership_config.clone();
        let has_members = members.nodes().next().is_some();
        let lacks_majority = no_majority(members.membership(), |id| answers(&parts.replica, id)).is_some();
        if has_members && lacks_majority { &WITHOUT_MAJORITY } else { &[] }
    }

    /// Reason why a node without a leader waits.
    fn wait_without_leader(&self) -> String {
        let Some(parts) = self.host.parts() else {
            if let Some(reason) = self.host.peer_obstacle.get() {
                return Arc::unwrap_or_clone(reason);
            }
            return match (self.host.refusal.get(), self.host.silent_peers.get()) {
                (Some(reason), _) => format!("the cluster rejected this node: {reason}"),
                (None, Some(peers)) => format!("waiting for {peers}, listed in cluster.peers"),
                (None, None) => "waiting to become a member of a cluster".to_owned(),
            };
        };
        let replica = &parts.replica;
        let membership = replica.raft.server_metrics().borrow_watched().membership_config.clone();
        let answers = |id: u64| answers(replica, id);
        let last = |id: u64| Some((id, replica.agreement.last(id).filter(|_| answers(id))?.1));
        let answered: Vec<_> = membership.voter_ids().filter_map(last).collect();
        if let Some((id, answer)) = answered.iter().find(|(_, answer)| answer.is_held) {
            return format!("node {id} does not vote: {}", answer.problem);
        }
        let reason = no_leader(membership.membership(), answers, is_replaying(replica));
        let syncs = answered.iter().map(|(id, answer)| (Duration::from_millis(answer.sync_ms), *id));
        let sync = syncs.chain([(replica.log.sync_time(), replica.me.node_id)]).max().unwrap_or_default();
        let trips = answered.iter().filter_map(|(id, _)| Some((replica.agreement.measures.round_trip(*id)?, *id)));
        // Rounded, because each new reason is logged.
        let about = |time: Duration| (millis(time) + 25) / 50 * 50;
        match (sync, trips.max().unwrap_or_default()) {
            ((time, id), _) if time >= SLOW => {
                format!("{reason}; the disk of node {id} is slow: it takes about {} ms to sync", about(time))
            }
            (_, (time, id)) if time >= SLOW => {
                format!("{reason}; the network is slow: node {id} takes about {} ms to answer", about(time))
            }
            _ => reason,
        }
    }

    /// Reason why no other node should be stopped yet, although this one has read through the leader: the others have not reached
    /// it, or it lacks the seat that it is to take.
    pub fn unsettled(&self) -> Option<String> {
        let (replica, opened) = (&self.host.parts()?.replica, self.host.opened.get()?);
        let (me, server) = (replica.me.node_id, replica.raft.server_metrics().borrow_watched().clone());
        let members = server.committed_membership_config.membership();
        let is_needed = |id: &u64| {
            server.current_leader == Some(*id) || replica.agreement.reaches(*id) && replica.elapsed() < UNREACHED_MAX
        };
        if let Some(id) = members.voter_ids().filter(is_needed).find(|id| *id != me && !opened.was_called_by(*id)) {
            let address = &replica.me.info.address;
            return Some(format!(
                "waiting for node {id} to reach this node at {address}: its DNS may have an old address"
            ));
        }
        if replica.agreement.is_cut_off() {
            return Some("waiting for the other nodes to reach this one".to_owned());
        }
        let voters: BTreeSet<u64> = members.voter_ids().collect();
        let set = replica.state.view().and_then(|view| view.cluster()).map_or(0, |cluster| cluster.voters);
        let is_replaced =
            |id: &u64| *id < me && members.get_node(id).is_some_and(|info| info.address == replica.me.info.address);
        let is_due = match members.get_joint_config().as_slice() {
            // The next change may be for this node.
            [before, _] => !before.contains(&me),
            _ if voters.contains(&me) => false,
            _ => {
                voters.len() < wanted_voters(set, self.host.cluster.as_ref(), voters.len())
                    || voters.iter().any(is_replaced)
            }
        };
        is_due.then(|| "waiting for the leader to promote this node to voter".to_owned())
    }

    /// True if another node leads, and has just reported that it has no problem.
    pub fn has_sound_leader(&self) -> bool {
        self.host.has_sound_leader()
    }

    /// Measures of a member, which may be this node.
    pub fn measured(&self, node: u64) -> Measured {
        let Some(parts) = self.host.parts() else { return Measured::default() };
        let (replica, measures) = (&parts.replica, &parts.replica.agreement.measures);
        let clock = if node == replica.me.node_id { Some(clock::wall_ms()) } else { measures.clock(node) };
        let agreed = Some(replica.wall_ms()).filter(|agreed| *agreed > 0);
        let clock_ahead_ms = clock.zip(agreed).and_then(|(clock, agreed)| clock.checked_signed_diff(agreed));
        Measured { round_trip: measures.round_trip(node), clock_ahead_ms }
    }

    /// Measures for monitoring; `None` before this node has an id.
    pub fn vitals(&self) -> Option<Vitals> {
        let replica = &self.host.parts()?.replica;
        let (applied, (disk_free, disk_size)) = (replica.state.applied_index(), replica.disk.space());
        let lag = |node: status::Node| {
            Some((node.address, applied.saturating_sub(replica.agreement.last(node.id)?.1.applied)))
        };
        let lags = self.status().nodes.into_iter().filter_map(lag).collect();
        Some(Vitals { disk_free, disk_size, sync: replica.log.sync_time(), lags })
    }

    /// Reason why this node does not serve clients, or why their pushes are not safe.
    pub fn problem(&self) -> Option<String> {
        self.host.list_problems().into_iter().next().map(|problem| problem.text)
    }

    /// Waits until each member has recently been asked. Without this, a learner has no answers of other learners.
    pub async fn hear_all_members(&self) {
        if let Some(parts) = self.host.parts() {
            parts.replica.agreement.scope.include_all().await;
        }
    }

    /// Last answer of each member to a comparison, and the time since it arrived. Contains this node, too. Members that have not
    /// answered since this node began to ask them are missing.
    pub async fn answers(&self) -> BTreeMap<u64, (Duration, wire::CompareResponse)> {
        self.hear_all_members().await;
        self.known_answers().await
    }

    /// True if the users have full access only by the default of an earlier release, which the next feature level ends.
    pub fn upgrade_awaits_policy(&self) -> bool {
        self.host.parts().is_some_and(|parts| feature_level::upgrade_awaits_policy(&parts.replica))
    }

    /// True once the state has the lowest feature level at which a node serves.
    pub fn has_minimum_level(&self) -> bool {
        self.host.parts().is_some_and(|parts| parts.replica.has_minimum_level.initialized())
    }

    /// The reason why this node should not have started Raft, if a member is too old for that level.
    pub fn old_member_reason(&self) -> Option<String> {
        let replica = &self.host.parts()?.replica;
        feature_level::SupportedLevels::of(replica).old_member_reason(replica.state.feature_level().ok()?)
    }

    /// True if this node does not ask that member at present.
    pub fn skips_member(&self, node: u64) -> bool {
        self.host.parts().is_some_and(|parts| parts.replica.agreement.scope.skips(node))
    }

    /// Like [`RaftStore::answers`], without asking the members that this node skips.
    pub async fn known_answers(&self) -> BTreeMap<u64, (Duration, wire::CompareResponse)> {
        let (Some(parts), Some(opened)) = (self.host.parts(), self.host.opened.get()) else { return BTreeMap::new() };
        let (me, agreement) = (parts.replica.me.node_id, &parts.replica.agreement);
        let others = self.status().nodes.into_iter().filter_map(|node| Some((node.id, agreement.last(node.id)?)));
        let mut answers: BTreeMap<_, _> = others.collect();
        // A problem may have ended since, and a node that has just become ready must not be reported.
        let mut troubled =
            compare::others(&opened.me, &parts.replica.raft.server_metrics().borrow_watched().membership_config);
        troubled.retain(|id, _| {
            agreement.reaches(*id) && answers.get(id).is_some_and(|(_, answer)| !answer.problem.is_empty())
        });
        let again = compare::ask_all(&opened, &self.host.peers, agreement, &troubled).await;
        answers.extend(again.into_iter().map(|(id, heard)| (id, (Duration::ZERO, heard.answer))));
        if let Ok(answer) = status::answer(&self.host, &opened, me, wire::CompareRequest::default()).await {
            answers.insert(me, (Duration::ZERO, answer));
        }
        answers
    }

    /// Tells the other nodes of reloaded settings.
    pub fn set_fingerprints(&self, fingerprints: flotilla_base::config::Fingerprints) {
        let mut settings = self.host.settings.write();
        let password_file = settings.keys.get(flotilla_base::config::Fingerprints::PASSWORD_FILE).copied();
        *settings = fingerprints.with_password_file(password_file);
    }

    /// Tells the other nodes of changed users in the password file.
    pub fn set_password_file_fingerprint(&self, content: u64) {
        let mut settings = self.host.settings.write();
        *settings = settings.with_password_file(Some(content));
    }

    /// Fingerprints by key, from the settings in the answer of a member.
    pub fn fingerprints(&self, settings: &wire::Settings) -> BTreeMap<String, u64> {
        if settings.keys.is_empty() {
            return self.host.settings.read().keys.clone();
        }
        settings.keys.iter().map(|setting| (setting.key.clone(), setting.fingerprint)).collect()
    }

    /// True if the configuration has `cluster.voters`.
    pub fn has_declared_voters(&self) -> bool {
        self.host.cluster.as_ref().is_some_and(|cluster| cluster.voters.is_some())
    }

    /// `cluster.deadafter`. `None` if it is off, or if this node has no section `cluster`.
    pub fn dead_after(&self) -> Option<Duration> {
        self.host.cluster.as_ref()?.dead_after
    }
}

fn lacks_quorum(obstacle: &Finding) -> bool {
    obstacle.remedies == WITHOUT_MAJORITY
}

/// True for this node, and for a member that has answered recently.
fn answers(replica: &Replica, id: u64) -> bool {
    id == replica.me.node_id || replica.agreement.last(id).is_some_and(|(since, _)| since < RaftStore::SILENT)
}

/// True if this node is far behind its leader, and has the disk space to follow it.
fn is_catching_up(replica: &Replica, leader: u64) -> bool {
    // A new node does not know the leader as a member before it has a snapshot or enough of the log.
    let is_new = replica.leader().is_none();
    let applied = replica.agreement.last(leader).map_or(0, |(_, answer)| answer.applied);
    let lag = applied.saturating_sub(replica.state.applied_index());
    (is_new || lag > replica.options.lag_max) && !replica.disk.is_full()
}

/// True if the state is far behind this node's own log. openraft takes no messages while its queue for the state is full, so such
/// a node may not hear a leader that is there.
fn is_replaying(replica: &Replica) -> bool {
    replica.unapplied() > replica.options.lag_max
}

/// Reason why this node hears no leader. `answers` returns true for nodes that answer.
fn no_leader(membership: &Membership, answers: impl Fn(u64) -> bool, is_replaying: bool) -> String {
    if membership.nodes().next().is_none() {
        return "waiting for the cluster's Raft log".to_owned();
    }
    match no_majority(membership, answers) {
        Some(missing) => missing,
        None if is_replaying => "this node is still applying its log: wait for it".to_owned(),
        None => "an election is in progress".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{DiskId, NodeInfo};

    #[test]
    fn a_node_without_a_leader_says_what_is_missing() {
        let info = |id: u64| NodeInfo { name: String::new(), address: format!("n{id}:1"), disk_id: DiskId::default() };
        let nodes: BTreeMap<u64, NodeInfo> = (1..=4).map(|id| (id, info(id))).collect();
        let joint = Membership::new(vec![[1, 2, 3].into(), [1, 2, 4].into()], nodes).unwrap();
        assert_eq!(no_leader(&joint, |id| id < 3, false), "an election is in progress");
        assert_eq!(no_leader(&joint, |id| id < 3, true), "this node is still applying its log: wait for it");
        let text = "no quorum: node 2 (n2:1) and node 4 (n4:1) are unreachable: restart them; if their disks are lost, \
                    see flotilla recover";
        assert_eq!(no_leader(&joint, |id| id == 1 || id == 3, false), text);
        assert_eq!(no_leader(&joint, |id| id == 1 || id == 3, true), text);
        let two = Membership::new(vec![[1, 2].into()], BTreeMap::from([(1, info(1)), (2, info(2))])).unwrap();
        let text = "no quorum: node 2 (n2:1) is unreachable: restart it; if its disk is lost, see flotilla recover";
        assert_eq!(no_leader(&two, |id| id == 1, false), text);
        assert_eq!(no_leader(&Membership::default(), |_| true, false), "waiting for the cluster's Raft log");
    }
}
