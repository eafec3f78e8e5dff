//! Pulls and reports of what is in the trash. They show that a removal was a mistake while it can still be undone.

use crate::auth::{Grant, Pull};
use flotilla_metadata::{MetadataStore, query::Removed};
use flotilla_proto::oci::{Reference, RepositoryName};
use flotilla_proto::wire::metadata::ActorKind;
use parking_lot::Mutex;
use std::{collections::VecDeque, sync::Arc, time::Duration};
use tokio::time::Instant;
use tracing::warn;

/// Number of images that a node remembers.
const MISSED_MAX: usize = 10;
/// Time for which a miss is a problem.
const REPORTED_FOR: Duration = Duration::from_secs(3_600);
const ASKED: &str = "a client requested a deleted image";

/// The removed images that this node was asked for.
pub(crate) struct Misses {
    metadata: Arc<dyn MetadataStore>,
    /// Oldest first.
    recent: Mutex<VecDeque<Miss>>,
}

#[derive(Clone)]
struct Miss {
    name: RepositoryName,
    reference: Reference,
    /// The beginning of the problem's text.
    event: String,
    at: Instant,
}

/// `app:v1` or `app@sha256:…`.
pub(crate) fn image_name(name: &RepositoryName, reference: &Reference) -> String {
    format!("{name}{}{reference}", if matches!(reference, Reference::Tag(_)) { ':' } else { '@' })
}

fn advice(name: &RepositoryName, reference: &Reference, removed: Option<&Removed>) -> String {
    let image = image_name(name, reference);
    let Some(removed) = removed else { return format!("{image} is no longer in the trash; push it again") };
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

impl Misses {
    pub(super) fn new(metadata: Arc<dyn MetadataStore>) -> Self {
        Self { metadata, recent: Mutex::default() }
    }

    /// If a manifest that was not found is in the trash, returns how to get it back. If the pull `counts`, it is reported.
    pub(crate) fn note(&self, grant: &Grant<Pull>, reference: &Reference, counts: bool) -> Option<String> {
        let name = grant.repository();
        let removed = self.metadata.view().ok()?.removed(name, reference).ok()??;
        let advice = advice(name, reference, Some(&removed));
        if counts {
            warn!(repository = %name, "{ASKED}: {advice}");
        }
        // Scripts check their own deletes, so those are no problem of the cluster.
        if counts && removed.is_automatic() {
            self.remember(name, reference, ASKED.to_owned());
        }
        Some(advice)
    }

    pub(crate) fn remember(&self, name: &RepositoryName, reference: &Reference, event: String) {
        let mut missed = self.recent.lock();
        missed.retain(|other| other.name != *name || other.reference != *reference);
        if missed.len() == MISSED_MAX {
            missed.pop_front();
        }
        missed.push_back(Miss { name: name.clone(), reference: reference.clone(), event, at: Instant::now() });
    }

    /// One sentence for each recent miss of an image that is not back.
    pub(crate) fn problems(&self) -> Vec<String> {
        let missed = self.recent.lock().clone();
        let mut texts = Vec::new();
        for Miss { name, reference, event, at } in &missed {
            let Ok(view) = self.metadata.view() else { break };
            if at.elapsed() >= REPORTED_FOR || matches!(view.has_image(name, reference), Ok(true)) {
                self.recent.lock().retain(|other| other.name != *name || other.reference != *reference);
            } else if let Ok(removed) = view.removed(name, reference) {
                texts.push(format!("{event}: {}", advice(name, reference, removed.as_ref())));
            }
        }
        texts
    }
}
