//! The list of all that a commit gives up: the findings of the last pass, and the blobs that the store has lost.

use super::findings::Summary;
use flotilla_metadata::{Error, View};
use flotilla_proto::{
    admin::adoption::List,
    oci::{Algorithm, Hasher},
};

/// Number of blob records that are read at once.
const PAGE: usize = 1_000;
/// Maximum number of lost blobs that a list names. Its hash covers all.
const LOST_MAX: usize = 1_000;
/// Number of hex digits of the hash.
const HASH_DIGITS: usize = 16;

/// `None` unless this version has finished the last pass. Reads all blob records if a blob is lost.
pub(crate) fn list(view: &View) -> Result<Option<List>, Error> {
    let report = view.adoption_report()?;
    let Some(summary) = Summary::of(&report) else { return Ok(None) };
    let mut hasher = Hasher::new(Algorithm::Sha256);
    hasher.update(summary.hash.as_bytes());
    let mut list = List::default();
    let suspects = view.cluster()?.suspects;
    let mut after = None;
    while list.lost < suspects {
        let page = view.blobs(after.as_ref(), PAGE)?;
        let Some((last, _)) = page.last() else { break };
        after = Some(*last);
        for (digest, _) in page.iter().filter(|(_, blob)| blob.suspect) {
            hasher.update(&digest.to_bytes());
            list.lost += 1;
            if list.lost_blobs.len() < LOST_MAX {
                list.lost_blobs.push(digest.to_string());
            }
        }
    }
    list.entries = report.left + summary.changed_here + list.lost;
    list.hash = hasher.finish().hex().chars().take(HASH_DIGITS).collect();
    Ok(Some(list))
}
