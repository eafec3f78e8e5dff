//! This cluster as one of several sites: its pairings, the changes that they forbid, and the memory of removals.

use super::access::done;
use super::apply::{Applied, Machine, UNSUPPORTED};
use super::keys::{Table, key};
use super::records::{decode, scan};
use super::tables::{Tables, TablesError};
use bytes::Bytes;
use flotilla_proto::{
    metadata::WORK_MAX,
    oci::Digest,
    pattern::matches,
    wire::metadata::{self as wire, ActorKind, SiteRole},
};

/// Start of the names of the sources through which other sites report their use. No other source has a colon.
pub const SOURCE_PREFIX: &str = "site:";
/// Number of the last removals that are remembered.
const TOMBSTONES_MAX: u64 = 500_000;

/// A reason to refuse a change.
pub enum Fence {
    /// A rule makes it, and the home has moved since the rule has looked.
    Outdated,
    /// A client pushes, but by this pairing the home is the other site, or moves there.
    Standby(Box<wire::Pairing>),
}

pub(crate) fn pairings(tables: &dyn Tables) -> Result<Vec<wire::Pairing>, TablesError> {
    scan(tables, Table::Pairing, &[], usize::MAX)?.into_iter().map(|(entry, value)| decode(&entry, value)).collect()
}

/// True if the rule is in this site's configuration.
pub fn is_own(pairing: &wire::Pairing) -> bool {
    !pairing.url.is_empty()
}

/// True if this site is the source of the replication, also while it hands that role over to the other site.
pub fn is_home(pairing: &wire::Pairing) -> bool {
    matches!(pairing.role(), SiteRole::Home | SiteRole::Leaving)
}

/// True if the account of the other site's rule has lost its right. The pairing then keeps no image and refuses no push, but
/// removals are still remembered for the day on which the rule returns.
pub fn has_ended(pairing: &wire::Pairing) -> bool {
    pairing.admission() == wire::Admission::Ended
}

/// True if the rule names the repository, and its account has had the right to it.
pub fn applies_to(pairing: &wire::Pairing, repository: &str) -> bool {
    let names = |patterns: &[String]| patterns.iter().any(|pattern| matches(pattern, repository));
    names(&pairing.repositories) && (is_own(pairing) || names(&pairing.scope))
}

fn pairings_of(tables: &dyn Tables, repository: &str) -> Result<Vec<wire::Pairing>, TablesError> {
    let mut all = pairings(tables)?;
    all.retain(|pairing| applies_to(pairing, repository));
    Ok(all)
}

/// The pairings by which another Flotilla decides what a repository keeps. If two sites copy it to each other, neither does.
pub(crate) fn homes_of(tables: &dyn Tables, repository: &str) -> Result<Vec<wire::Pairing>, TablesError> {
    let (outgoing, mut incoming): (Vec<_>, Vec<_>) = pairings_of(tables, repository)?.into_iter().partition(is_home);
    incoming.retain(|pairing| !has_ended(pairing));
    incoming.retain(|pairing| !pairing.peer().is_empty() && outgoing.iter().all(|other| other.peer != pairing.peer));
    Ok(incoming)
}

/// The reason why replication forbids a change to a repository, if there is one. `replicated` is set if a replication rule makes
/// the change.
pub fn fence(
    tables: &dyn Tables,
    repository: &str,
    replicated: Option<&wire::Replicated>,
    is_push: bool,
) -> Result<Option<Fence>, TablesError> {
    let pairings = pairings_of(tables, repository)?;
    if let Some(replicated) = replicated {
        match pairings.iter().find(|pairing| pairing.id == replicated.pairing) {
            Some(pairing) if pairing.epoch != replicated.epoch => return Ok(Some(Fence::Outdated)),
            Some(pairing) if pairing.failover => return Ok(None),
            Some(_) | None => {}
        }
    }
    let refuses_pushes =
        |pairing: &wire::Pairing| pairing.failover && pairing.role() != SiteRole::Home && !has_ended(pairing);
    let standby = pairings.into_iter().find(|pairing| is_push && refuses_pushes(pairing));
    Ok(standby.map(|pairing| Fence::Standby(Box::new(pairing))))
}

/// An empty reference stands for the whole repository.
pub(crate) fn tombstone_key(repository: &str, reference: &[u8]) -> Vec<u8> {
    key(Table::Tombstone, &[repository.as_bytes(), b"\0", reference])
}

impl Machine<'_> {
    pub(super) fn set_pairing(&mut self, command: &wire::SetPairing) -> Applied {
        let Some(pairing) = &command.pairing else { return Ok(UNSUPPORTED) };
        let record = key(Table::Pairing, &[pairing.id.as_bytes()]);
        if self.get::<wire::Pairing>(&record)?.unwrap_or_default().version != pairing.version {
            return done(0);
        }
        if command.removes {
            self.delete(&record)?;
        } else {
            self.put(&record, &wire::Pairing { version: pairing.version + 1, ..pairing.clone() })?;
        }
        done(1)
    }

    pub(super) fn release_copies(&mut self, command: &wire::ReleaseCopies) -> Applied {
        if command.released.len() + command.kept.len() + command.spared.len() > WORK_MAX {
            return Ok(UNSUPPORTED);
        }
        let Some(mut repository) = self.repository(&command.repository)? else { return done(0) };
        for (references, is_released) in [(&command.released, true), (&command.kept, false)] {
            let mark = |released_by: &mut Vec<String>| {
                released_by.retain(|pairing| *pairing != command.pairing);
                if is_released {
                    released_by.push(command.pairing.clone());
                }
            };
            for reference in references {
                if let Some(mut tag) = self.tag(&repository.id, reference)? {
                    mark(&mut tag.released_by);
                    self.put(&key(Table::Tag, &[&repository.id, reference.as_bytes()]), &tag)?;
                } else if let Ok(digest) = reference.parse::<Digest>()
                    && let Some(mut manifest) = self.manifest(&repository.id, &digest.to_bytes())?
                {
                    mark(&mut manifest.released_by);
                    self.put(&key(Table::Manifest, &[&repository.id, &digest.to_bytes()]), &manifest)?;
                }
            }
        }
        let spared_document = self.namespace_of(&repository.name)?.version;
        for name in &command.spared {
            if let Some(tag) = self.tag(&repository.id, name)? {
                let tag = wire::Tag { spared_version: self.policy_version(), spared_document, ..tag };
                self.put(&key(Table::Tag, &[&repository.id, name.as_bytes()]), &tag)?;
            }
        }
        // This also causes another comparison. A site without retention reports no tag as spared, so that would never end.
        if !command.released.is_empty() || !command.kept.is_empty() {
            self.wake_retention(&mut repository);
            self.put_repository(&repository)?;
        }
        done(1)
    }

    /// The record of a repository, if it is not deleted and a pairing names it.
    fn paired(&self, id: &[u8]) -> Result<Option<wire::Repository>, TablesError> {
        if scan(&*self.tables, Table::Pairing, &[], 1)?.is_empty() {
            return Ok(None);
        }
        let repository = self.repository_by_id(id)?;
        let is_paired =
            !repository.draining && !repository.cached && !pairings_of(&*self.tables, &repository.name)?.is_empty();
        Ok(is_paired.then_some(repository))
    }

    /// Remembers the removal of a tag, or of a manifest by its stored digest.
    pub(super) fn add_tombstone(&mut self, id: &[u8], reference: &[u8], digest: &[u8]) -> Result<(), TablesError> {
        let Some(repository) = self.paired(id)? else { return Ok(()) };
        let record = tombstone_key(&repository.name, reference);
        let numbered = |number: u64| key(Table::TombstoneNumber, &[&number.to_be_bytes()]);
        if let Some(earlier) = self.get::<wire::Tombstone>(&record)? {
            self.delete(&numbered(earlier.number))?;
        }
        self.cluster.tombstones += 1;
        let number = self.cluster.tombstones;
        let oldest = numbered(number.saturating_sub(TOMBSTONES_MAX));
        if let Some(forgotten) = self.tables.get(&oldest)? {
            self.delete(&forgotten)?;
            self.delete(&oldest)?;
        }
        let is_automatic =
            self.actor().is_some_and(|actor| matches!(actor.kind(), ActorKind::Retention | ActorKind::Collection));
        let follows = self.cause.follows.as_ref();
        let tombstone = wire::Tombstone {
            number,
            digest: Bytes::copy_from_slice(digest),
            at_wall: follows.map_or(self.cluster.wall, |home| home.at_wall),
            automatic: follows.map_or(is_automatic, |home| home.automatic),
            followed: follows.is_some(),
        };
        self.put(&record, &tombstone)?;
        self.tables.put(&numbered(number), &record)
    }

    /// Lets the next comparison notice a new result.
    pub(super) fn count_scan(&mut self, id: &[u8]) -> Result<(), TablesError> {
        let Some(mut repository) = self.paired(id)? else { return Ok(()) };
        repository.scan_writes += 1;
        self.put_repository(&repository)
    }
}
