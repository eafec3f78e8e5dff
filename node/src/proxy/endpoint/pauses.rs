//! Pauses of all nodes (`PauseUpstream`). The state has one for each kind of scope, and the leader ends them.

use super::{
    Endpoint, Error, Image,
    limits::{Kind, LONG, LONGEST, Refused, Scope},
};
use flotilla_client::error::Refusal;
use flotilla_metadata::{View, clock::millis};
use flotilla_proto::wire::metadata as wire;
use std::time::Duration;
use tokio::time::Instant;
use tracing::{info, warn};

/// Maximum by which the replicated time is behind, in milliseconds.
const LAG_MS: u64 = 5_000;
/// Time after the end of a pause after which nodes no longer wait for the leader, in milliseconds.
const FORGOTTEN_MS: u64 = 60_000;
/// Kind of a scope: true if it has one repository, and the kind of its requests.
type Slot = (bool, Kind);
const SLOTS: [Slot; 4] = [(false, Kind::Other), (false, Kind::Pull), (true, Kind::Other), (true, Kind::Pull)];

impl Endpoint {
    /// Name of a pause in the state.
    fn key(&self, slot: Slot) -> String {
        let suffix = match slot {
            (false, Kind::Other) => "",
            (false, Kind::Pull) => " pulls",
            (true, Kind::Other) => " repository",
            (true, Kind::Pull) => " repository pulls",
        };
        format!("{}{suffix}", self.name)
    }

    /// A pause, and the time until its end.
    fn shared(&self, view: &View, slot: Slot) -> Result<Option<(wire::Pause, Duration)>, Error> {
        let mono = view.mono()?;
        let pause = view.pause(&self.key(slot))?.filter(|pause| mono < pause.until_mono.saturating_add(FORGOTTEN_MS));
        let left = pause.as_ref().map(|pause| Duration::from_millis(pause.until_mono.saturating_sub(mono)));
        Ok(pause.zip(left))
    }

    /// Time until a request may be sent; `None` if it may now.
    pub(super) fn limited(&self, image: &Image, kind: Kind) -> Result<Option<Duration>, Error> {
        let (mut left, view) = (self.state.lock().limits.left(&image.remote, kind), self.metadata.view()?);
        for Scope { repository, kind } in Scope::around(&image.remote, kind) {
            let shared = self.shared(&view, (repository.is_some(), kind))?;
            let applies = shared.filter(|(pause, _)| repository.is_none_or(|name| name.as_str() == pause.repository));
            left = left.max(applies.map(|(_, left)| left));
        }
        Ok(left)
    }

    /// The widest pause of all nodes as the rest of a sentence, and the time until its end.
    pub(super) fn widest_pause(&self) -> Option<(String, Duration)> {
        let view = self.metadata.view().ok()?;
        let (slot, (pause, left)) = SLOTS.into_iter().find_map(|slot| Some((slot, self.shared(&view, slot).ok()??)))?;
        Some((refuses(slot, &pause.repository), left))
    }

    /// Pauses after a refusal. `reference` is for the request that finds out if the limit is over.
    pub(super) async fn limit(&self, image: &Image, kind: Kind, reference: &str, refusal: &Refusal) -> Error {
        self.metrics.asked("limited");
        let other = self.metadata.view().ok().and_then(|view| self.shared(&view, (true, kind)).ok().flatten());
        let other_since =
            other.filter(|(pause, _)| pause.repository != image.remote.as_str()).and_then(|(pause, left)| {
                Instant::now().checked_sub(Duration::from_millis(pause.pause_ms).saturating_sub(left))
            });
        let is_exhausted = self.record_quota(&refusal.headers) == Some(0);
        let refused = Refused { retry_after: refusal.retry_after, is_exhausted, other_since };
        // Takes effect at once, and also if the pause cannot be replicated.
        let (scope, length) = self.state.lock().limits.refuse(&image.remote, kind, refused);
        if length >= LONG {
            let (slot, repository) = ((scope.repository.is_some(), scope.kind), image.remote.to_string());
            let (text, pause_ms) = (refuses(slot, &repository), millis(length).saturating_add(LAG_MS));
            let pause =
                wire::PauseUpstream { upstream: self.key(slot), pause_ms, repository, reference: reference.to_owned() };
            match self.metadata.change(pause).await {
                Ok(_) => warn!("{} {text}: all nodes pause for {} s", self.name, length.as_secs()),
                Err(error) => warn!(%error, "{} {text}, but only this node knows it", self.name),
            }
        }
        self.away(true, length)
    }

    /// Ends the pauses whose time is over, or prolongs them. Returns their number. Only the leader calls this.
    pub(in crate::proxy) async fn review_pauses(&self) -> anyhow::Result<u64> {
        let mut reviewed = 0;
        for slot in SLOTS {
            let (upstream, view) = (self.key(slot), self.metadata.view()?);
            let mono = view.mono()?;
            let Some(pause) = view.pause(&upstream)?.filter(|pause| pause.until_mono <= mono) else { continue };
            drop(view);
            let is_prolonged = slot == (false, Kind::Pull) && self.has_no_pulls(&pause).await;
            let pause_ms = if is_prolonged { pause.pause_ms.saturating_mul(2).min(millis(LONGEST)) } else { 0 };
            let wire::Pause { repository, reference, .. } = pause;
            self.metadata.change(wire::PauseUpstream { upstream, pause_ms, repository, reference }).await?;
            match pause_ms {
                0 => info!("a pause of {} has ended", self.name),
                _ => info!("{} still permits no pulls: the next attempt is in {} s", self.name, pause_ms / 1_000),
            }
            reviewed += 1;
        }
        Ok(reviewed)
    }

    /// True if the registry says that no pulls are left. A `HEAD` does not count as one.
    async fn has_no_pulls(&self, pause: &wire::Pause) -> bool {
        let (Ok(remote), Ok(reference)) = (pause.repository.parse(), pause.reference.parse()) else { return false };
        let headers = match self.client.head_manifest(&remote, &reference).await {
            Ok(found) => found.map(|found| found.headers),
            Err(error) => error.limit().map(|refusal| refusal.headers.clone()),
        };
        let has_none = headers.is_some_and(|headers| self.record_quota(&headers) == Some(0));
        self.metrics.asked(if has_none { "limited" } else { "ok" });
        has_none
    }
}

fn refuses((has_one, kind): Slot, repository: &str) -> String {
    let what = if kind == Kind::Pull { "pulls of manifests" } else { "requests" };
    if has_one { format!("accepts no more {what} for {repository}") } else { format!("accepts no more {what} for now") }
}
