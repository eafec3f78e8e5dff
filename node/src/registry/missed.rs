//! Pulls and reports of what is in the trash. They show that a removal was a mistake while it can still be undone.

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
/// Time for which a miss is a problem.
const REPORTED_FOR: Duration = Duration::from_secs(3_600);
const ASKED: &str = "a client has asked for a removed image";

/// The last misses, oldest first.
pub(super) type Missed = Mutex<VecDeque<Miss>>;

#[derive(Clone)]
pub(super) struct Miss {
    name: RepositoryName,
    reference: Reference,
    /// The beginning of the problem's text.
    event: String,
    at: Instant,
}

/// `app:v1` or `app@sha256:…`.
pub(super) fn image_name(name: &RepositoryName, reference: &Reference) -> String {
    format!("{name}{}{reference}", if matches!(reference, Reference::Tag(_)) { ':' } else { '@' })
}

fn advice(name: &RepositoryName, reference: &Reference, removed: Option<&Removed>) -> String {
    let image = image_name(name, reference);
    let Some(removed) = removed else { return format!("{image} has left the trash; push it again") };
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
        let advice = advice(name, reference, Some(&removed));
        if counts {
            warn!(repository = %name, "{ASKED}: {advice}");
        }
        // Scripts check their own deletes, so those are no problem of the cluster.
        if counts && removed.is_automatic() {
            self.remember_miss(name, reference, ASKED.to_owned());
        }
        Some(advice)
    }

    pub(super) fn remember_miss(&self, name: &RepositoryName, reference: &Reference, event: String) {
        let mut missed = self.0.missed.lock();
        missed.retain(|other| other.name != *name || other.reference != *reference);
        if missed.len() == MISSED_MAX {
            missed.pop_front();
        }
        missed.push_back(Miss { name: name.clone(), reference: reference.clone(), event, at: Instant::now() });
    }

    /// One sentence for each recent miss of an image that is not back.
    pub(crate) fn missed_images(&self) -> Vec<String> {
        let missed = self.0.missed.lock().clone();
        let mut texts = Vec::new();
        for Miss { name, reference, event, at } in &missed {
            let Ok(view) = self.0.metadata.view() else { break };
            if at.elapsed() >= REPORTED_FOR || matches!(view.has_image(name, reference), Ok(true)) {
                self.0.missed.lock().retain(|other| other.name != *name || other.reference != *reference);
            } else if let Ok(removed) = view.removed(name, reference) {
                texts.push(format!("{event}: {}", advice(name, reference, removed.as_ref())));
            }
        }
        texts
    }
}
