//! Pulls of what is in the trash. They show that a removal was a mistake while it can still be undone.

use super::Registry;
use crate::auth::{Grant, Pull};
use crate::metadata::query::Removed;
use flotilla_proto::oci::{Reference, RepositoryName};
use flotilla_proto::wire::metadata::ActorKind;
use parking_lot::Mutex;
use std::{collections::VecDeque, time::Duration};
use tokio::time::Instant;
use tracing::warn;

/// Number of images that a node remembers.
const MISSED_MAX: usize = 10;
/// Time for which a pull is a problem.
const REPORTED_FOR: Duration = Duration::from_secs(3_600);

/// The last pulls of what was removed automatically, oldest first.
pub(super) type Missed = Mutex<VecDeque<(RepositoryName, Reference, Instant)>>;

fn is_automatic(removed: &Removed) -> bool {
    matches!(removed.by, ActorKind::Retention | ActorKind::Collection)
}

fn advice(name: &RepositoryName, reference: &Reference, removed: &Removed) -> String {
    let image = format!("{name}{}{reference}", if matches!(reference, Reference::Tag(_)) { ':' } else { '@' });
    let cause = match removed.by {
        _ if removed.with_repository => {
            return format!(
                "{image} is in the trash with its repository; `flotillactl repository undelete {name}` restores it"
            );
        }
        ActorKind::Retention => "retention has moved it to the trash",
        ActorKind::Collection => "garbage collection has moved it to the trash",
        _ => "it was deleted, and is in the trash",
    };
    format!("{cause}; `flotillactl undelete {image}` restores it")
}

impl Registry {
    /// If a manifest that was not found is in the trash, returns how to get it back. If the pull `counts`, it is reported.
    pub(crate) fn note_miss(&self, grant: &Grant<Pull>, reference: &Reference, counts: bool) -> Option<String> {
        let name = grant.repository();
        let removed = self.0.metadata.view().ok()?.removed(name, reference).ok()??;
        let advice = advice(name, reference, &removed);
        if counts {
            warn!(repository = %name, "a client has asked for a removed image: {advice}");
        }
        // Scripts check their own deletes, so those are no problem of the cluster.
        if counts && is_automatic(&removed) {
            let mut missed = self.0.missed.lock();
            missed.retain(|(other_name, other, _)| other_name != name || other != reference);
            if missed.len() == MISSED_MAX {
                missed.pop_front();
            }
            missed.push_back((name.clone(), reference.clone(), Instant::now()));
        }
        Some(advice)
    }

    /// One sentence for each recent pull of an image that is still in the trash.
    pub(crate) fn missed_pulls(&self) -> Vec<String> {
        let missed = self.0.missed.lock().clone();
        let recent = missed.iter().filter(|(.., at)| at.elapsed() < REPORTED_FOR);
        let describe = |(name, reference, _): &(RepositoryName, Reference, Instant)| {
            let removed = self.0.metadata.view().ok()?.removed(name, reference).ok()?.filter(is_automatic)?;
            Some(format!("a client has asked for a removed image: {}", advice(name, reference, &removed)))
        };
        recent.filter_map(describe).collect()
    }
}
