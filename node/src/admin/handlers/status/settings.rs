//! Finds the nodes whose settings differ from those of the others.

use flotilla_base::{config, problems::kinds};
use flotilla_proto::admin::Problem;
use std::{collections::BTreeMap, time::Duration};

/// Time for which settings may differ during a rolling restart.
const ROLLOUT: Duration = Duration::from_secs(15 * 60);

/// The settings of one node.
pub(super) struct Settings {
    pub(super) id: u64,
    pub(super) address: String,
    /// Time since its start.
    pub(super) uptime: Duration,
    /// Fingerprints of the keys that its version knows.
    pub(super) keys: BTreeMap<String, u64>,
}

/// Differences between the nodes.
#[derive(Default)]
pub(super) struct Differences {
    pub(super) problems: Vec<Problem>,
    /// Those that a rollout explains.
    pub(super) notes: Vec<String>,
}

/// Compares each node with the value that most nodes have. In a tie, the node that has run longest is right.
pub(super) fn compare(nodes: &[Settings]) -> Differences {
    let mut found = Differences::default();
    if nodes.windows(2).all(|pair| pair[0].keys == pair[1].keys) {
        return found;
    }
    for node in nodes {
        let [mut authentication, mut lasting, mut recent] = [const { Vec::new() }; 3];
        for (key, value) in &node.keys {
            let Some((_, since)) = usual(nodes, key).filter(|(usual, _)| usual != value) else { continue };
            if key == config::Fingerprints::PASSWORD_FILE {
                let text = format!(
                    "the password file of node {} ({}) differs from that of other nodes",
                    node.id, node.address
                );
                found.problems.extend(kinds::PASSWORD_FILES_DIFFER.each(Some(text)));
            } else if config::Fingerprints::is_authentication(key) {
                authentication.push(key.as_str());
            } else if since.min(node.uptime) >= ROLLOUT {
                lasting.push(key);
            } else {
                recent.push(key);
            }
        }
        let Settings { id, address, .. } = node;
        let text = |keys: Vec<&str>| {
            (!keys.is_empty()).then(|| format!("node {id} ({address}) differs from other nodes in {}", keys.join(", ")))
        };
        found.problems.extend(kinds::AUTHENTICATION.each(text(authentication)));
        found.problems.extend(kinds::SETTINGS.each(text(lasting)));
        found.notes.extend(text(recent).map(|text| format!("{text}: complete the rollout")));
    }
    found
}

/// The most common fingerprint of a key, and the longest time for which a node has run with it.
fn usual(nodes: &[Settings], key: &str) -> Option<(u64, Duration)> {
    let mut groups = BTreeMap::<u64, (usize, Duration)>::new();
    for node in nodes {
        let Some(value) = node.keys.get(key) else { continue };
        let (count, uptime) = groups.entry(*value).or_default();
        *count += 1;
        *uptime = node.uptime.max(*uptime);
    }
    groups.into_iter().max_by_key(|(_, group)| *group).map(|(value, (_, uptime))| (value, uptime))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Problems and number of notes for nodes with these values of `key`, and these minutes since their start.
    fn compared(key: &str, nodes: &[(Option<u64>, u64)]) -> (Vec<String>, usize) {
        let nodes = (1..).zip(nodes).map(|(id, (value, minutes))| Settings {
            id,
            address: format!("n{id}"),
            uptime: Duration::from_secs(minutes * 60),
            keys: value.map(|value| (key.to_owned(), value)).into_iter().collect(),
        });
        let found = compare(&nodes.collect::<Vec<_>>());
        (found.problems.into_iter().map(|problem| problem.text).collect(), found.notes.len())
    }

    #[test]
    fn a_difference_is_a_problem_when_it_outlasts_a_rollout() {
        let named = (vec!["node 3 (n3) differs from other nodes in gc.grace".to_owned()], 0);
        assert_eq!(compared("gc.grace", &[(Some(1), 99), (Some(1), 99), (Some(2), 14)]), (vec![], 1));
        assert_eq!(compared("gc.grace", &[(Some(1), 99), (Some(1), 0), (Some(2), 15)]), named);
        assert_eq!(compared("gc.grace", &[(Some(2), 14), (Some(2), 1), (Some(1), 99)]), (vec![], 1));
        assert_eq!(compared("gc.grace", &[(Some(2), 15), (Some(2), 1), (Some(1), 99)]), named, "it was left out");
    }

    #[test]
    fn a_difference_in_authentication_is_a_problem_at_once() {
        let named = vec!["node 1 (n1) differs from other nodes in access.rules".to_owned()];
        assert_eq!(compared("access.rules", &[(Some(2), 0), (Some(1), 1)]), (named, 0));
    }

    #[test]
    fn a_key_that_a_version_lacks_is_no_difference() {
        assert_eq!(compared("auth.new", &[(None, 99), (None, 99), (Some(1), 99)]), (vec![], 0));
    }
}
