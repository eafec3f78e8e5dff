//! Work for scanners. No work is reserved: an image is due until it has a result, so a scanner that dies loses nothing.
//! Each gets a random one of the due images, so several seldom scan the same.
//!
//! Scanners get new manifests from a list of the last ten minutes, and walk all others with a cursor of their own.

use super::TrustService;
use crate::{
    auth::{Grant, Scope},
    registry::{
        Error,
        walk::{Place, Walk},
    },
};
use flotilla_metadata::{View, query::RepositoryId};
use flotilla_proto::{
    metadata::HOUR_MS,
    oci::Digest,
    trust::{Due, Wanted},
    wire::metadata as wire,
};
use rand::seq::SliceRandom as _;
use tokio::task::spawn_blocking;

/// Shortest time between two log entries that only say that a scanner is there.
const HEARD_STEP_MS: u64 = 60_000;
/// Number of manifests that one question examines, of the new ones and of all, and of due ones among which it chooses.
const EXAMINED_MAX: usize = 5_000;
const CHOICES: usize = 32;

impl TrustService {
    /// An image in `scope` that has no result by a database as new as the scanner's. New images come first. The older ones are only
    /// examined with a cursor.
    pub(crate) async fn due_scan(&self, scope: Scope, Wanted { database, cursor }: Wanted) -> Result<Due, Error> {
        let cluster = self.registry.view().await?.cluster()?;
        check_database(database.0, &cluster)?;
        let is_news =
            |last: wire::Scanning| cluster.mono >= last.heard_mono + HEARD_STEP_MS || database.0 > last.database_wall;
        if cluster.scanning.is_none_or(is_news) {
            self.registry.change(wire::RecordScanner { database_wall: database.0 }).await?;
        }
        let view = self.registry.metadata().view()?;
        let trust = self.clone();
        let found = spawn_blocking(move || candidates(&trust, &view, &scope, database.0, cursor)).await;
        let (mut due, next) = found.map_err(|error| Error::Internal(error.to_string()))??;
        due.shuffle(&mut rand::rng());
        for (name, id, digest) in due {
            let Some(body) = self.registry.metadata().view()?.manifest_body(id, &digest)? else { continue };
            // If it cannot be read, its scan fails, and it holds up no other image.
            if self.is_runnable(&Grant::of_operator(name.clone(), None), digest, &body).await.unwrap_or(true) {
                return Ok(Due { image: Some(format!("{name}@{digest}")), next });
            }
        }
        Ok(Due { image: None, next })
    }
}

/// A result by a database from the future would keep all later ones out.
pub(super) fn check_database(database_wall: u64, now: &wire::Cluster) -> Result<(), Error> {
    match database_wall > now.wall + HOUR_MS {
        true => Err(Error::Invalid("the time of the scanner's database is in the future")),
        false => Ok(()),
    }
}

/// True if a result is from below feature level 5, or its report is damaged. A scan by the same database completes it.
pub(super) fn lacks_report(view: &View, id: RepositoryId, digest: &Digest) -> Result<bool, Error> {
    let findings = view.stored_findings(id, digest)?.unwrap_or_default();
    Ok(match Digest::from_bytes(&findings.report) {
        Some(report) => view.blob_anywhere(&report)?.is_none_or(|blob| blob.suspect),
        None => findings.first_wall == 0,
    })
}

/// Some due manifests that may be images, and the next cursor.
fn candidates(
    trust: &TrustService,
    view: &View,
    scope: &Scope,
    database_wall: u64,
    cursor: Option<String>,
) -> Result<(Vec<Place>, Option<String>), Error> {
    let (mono, mut due) = (view.mono()?, Vec::new());
    let if_due = |(name, id, digest): Place| {
        let scan = view.scan(id, &digest)?.unwrap_or_default();
        let is_due = (scan.at_wall == 0
            || scan.database_wall < database_wall
            || scan.database_wall == database_wall && lacks_report(view, id, &digest)?)
            && mono >= scan.retry_mono
            && !view.is_standby(name.as_str())?
            && view
                .manifest_body(id, &digest)?
                .is_some_and(|body| trust.known_as_runnable(digest, &body) != Some(false));
        Ok::<_, Error>(is_due.then_some((name, id, digest)))
    };
    for place in view.arrivals(EXAMINED_MAX)?.into_iter().filter(|(name, ..)| scope.contains(name.as_str())) {
        due.extend(if_due(place)?);
        if due.len() == CHOICES {
            break;
        }
    }
    let mut next = cursor;
    if let Some(cursor) = next.as_ref().filter(|_| due.is_empty()) {
        let mut walk = Walk::new(cursor, |name| scope.contains(name))?;
        for _ in 0..EXAMINED_MAX {
            let Some(place) = walk.next(view)? else {
                next = next.filter(|_| !due.is_empty());
                break;
            };
            due.extend(if_due(place)?);
            // The cursor stays before the first due image.
            match due.len() {
                0 => next = Some(walk.cursor()),
                CHOICES => break,
                _ => {}
            }
        }
    }
    Ok((due, next))
}
