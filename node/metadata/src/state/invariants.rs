//! Consistency checks of the whole metadata. Each violation starts with the name of its invariant:
//!
//! - S2: every reference has its target.
//! - S3: counts are equal to the number of records they count, and indexes match their records.
//! - S4: every object of the blob store has one owner and one state.
//! - L3: a manifest that nothing holds is in a queue.
//!
//! A check scans all records. It is used by tests, by the worker `recount` and by `flotillactl verify`.

mod access;
mod events;
mod purges;
mod pushes;
mod retention;
mod scans;
mod sum;
mod walk;

use super::cached::is_cached;
use super::foreign_layers::is_foreign_layer;
use super::keys::{Table, key, segment};
use super::records::decode;
use super::tables::{Tables, TablesError};
use flotilla_proto::metadata::{TOKEN_KEYS_MAX, TOKEN_SECRET_BYTES};
use flotilla_proto::wire::metadata as wire;
use std::collections::{BTreeMap, BTreeSet};
use sum::Sum;
use walk::{Tally, count, each, each_pair};
use wire::{manifest::Waits, object::State};

/// Maximum number of reported violations.
const FOUND_MAX: usize = 10_000;

/// Scans the whole state and returns one sentence per violation; empty if the state is consistent. It keeps little in memory:
/// the repositories, the open sessions and 17 bytes for each link. Fails if a table cannot be read or a record cannot be
/// decoded.
pub fn violations(tables: &dyn Tables) -> Result<Vec<String>, TablesError> {
    let mut check = Check { tables, found: Vec::new() };
    check.sessions()?;
    check.blobs()?;
    check.manifests()?;
    check.tags()?;
    check.pushes()?;
    check.trash()?;
    check.trash_index()?;
    check.removed()?;
    check.retention()?;
    check.objects()?;
    check.memory()?;
    check.spent_forms()?;
    check.token_keys()?;
    check.access()?;
    check.events()?;
    check.totals()?;
    Ok(check.found)
}

struct Check<'a> {
    tables: &'a dyn Tables,
    found: Vec<String>,
}

/// Expected entries of an index table: exactly one for each record that needs one.
struct Index {
    table: Table,
    wanted: Sum,
}

impl Index {
    fn of(table: Table) -> Self {
        Self { table, wanted: Sum::default() }
    }
}

type Checked = Result<(), TablesError>;

impl Check<'_> {
    fn expect(&mut self, holds: bool, what: impl FnOnce() -> String) {
        self.named("S3", holds, what);
    }

    fn named(&mut self, invariant: &str, holds: bool, what: impl FnOnce() -> String) {
        if !holds && self.found.len() < FOUND_MAX {
            self.found.push(format!("{invariant}: {}", what()));
        }
    }

    /// All repositories, including deleted ones that are not drained yet.
    fn repositories(&self) -> Result<Vec<wire::Repository>, TablesError> {
        let mut all = Vec::new();
        for table in [Table::Repository, Table::Draining] {
            each(self.tables, table, &[], |_, repository| {
                all.push(repository);
                Ok(())
            })?;
        }
        Ok(all)
    }

    /// Adds an expected entry to an index and checks that it exists.
    fn wants(&mut self, index: &mut Index, entry: &[&[u8]]) -> Checked {
        let entry = key(index.table, entry);
        index.wanted.add(&entry[1..]);
        let there = self.tables.get(&entry)?.is_some();
        self.expect(there, || format!("index {:?} has no entry {}", index.table, hex::encode(&entry[1..])));
        Ok(())
    }

    /// Checks that an index has only the expected entries. Call it after [`Self::wants`] for all records.
    fn mirrors(&mut self, index: &Index) -> Checked {
        let (wanted, entries) = (index.wanted, self.sum(index.table)?);
        self.expect(entries == wanted, || {
            let (entries, wanted) = (entries.count, wanted.count);
            format!("index {:?} does not match its records: {entries} entries, {wanted} expected", index.table)
        });
        Ok(())
    }

    fn sum(&self, table: Table) -> Result<Sum, TablesError> {
        let mut sum = Sum::default();
        each_pair(self.tables, table, &[], |entry, _| {
            sum.add(entry);
            Ok(())
        })?;
        Ok(sum)
    }

    fn sessions(&mut self) -> Checked {
        let mut due = Index::of(Table::SessionDue);
        let mut open: BTreeMap<u64, u64> = BTreeMap::new();
        each(self.tables, Table::Session, &[], |id, session: wire::Session| {
            let at = session.idle_by_mono.min(session.hard_by_mono);
            self.wants(&mut due, &[&at.to_be_bytes(), id])?;
            *open.entry(session.hour).or_default() += 1;
            let (segments, length) = self.list(id)?;
            self.expect(segments == u64::from(session.segments) && length == session.offset, || {
                format!("session {} has a wrong segment count or offset", hex::encode(id))
            });
            let ended = self.tables.get(&key(Table::Ended, &[id]))?.is_some();
            self.expect(!ended, || format!("session {} is both open and ended", hex::encode(id)));
            Ok(())
        })?;
        self.mirrors(&due)?;
        let mut same = true;
        each(self.tables, Table::Hour, &[], |hour, record: wire::Hour| {
            let hour = hour.try_into().map_or(u64::MAX, u64::from_be_bytes);
            same &= open.remove(&hour).unwrap_or(0) == record.open;
            Ok(())
        })?;
        self.expect(same && open.is_empty(), || "session buckets have wrong counts of open sessions".to_owned());
        Ok(())
    }

    /// Number and total length of the segments of a list.
    fn list(&self, list: &[u8]) -> Result<(u64, u64), TablesError> {
        let (mut count, mut length) = (0, 0);
        each(self.tables, Table::Segment, &[list], |_, segment: wire::Segment| {
            (count, length) = (count + 1, length + segment.length);
            Ok(())
        })?;
        Ok((count, length))
    }

    fn blobs(&mut self) -> Checked {
        let (mut links, mut due, mut stored) = (Tally::default(), Index::of(Table::LinkDue), 0);
        for repository in self.repositories()? {
            let (mut referenced, mut missing, mut bodies) = (Tally::default(), Tally::default(), 0);
            each(self.tables, Table::Manifest, &[&repository.id], |_, manifest: wire::Manifest| {
                bodies += manifest.size;
                for blob in manifest.blobs.iter().collect::<BTreeSet<_>>() {
                    let entry = key(Table::Missing, &[&repository.id, blob]);
                    let may_be_missing = is_cached(&manifest) || is_foreign_layer(&manifest, blob);
                    let is_missing = may_be_missing && self.tables.get(&entry)?.is_some();
                    if is_missing { missing.add(blob) } else { referenced.add(blob) }
                }
                Ok(())
            })?;
            let (mut referenced, mut missing) = (referenced.counts(), missing.counts());
            each(self.tables, Table::Missing, &[&repository.id], |digest, link: wire::Link| {
                let references = missing.of(digest);
                self.expect(references == link.references, || {
                    format!("{} has a wrong reference count of a missing blob", repository.name)
                });
                Ok(())
            })?;
            let (mut count, mut bytes) = (0, 0);
            each(self.tables, Table::Link, &[&repository.id], |digest, link: wire::Link| {
                count += 1;
                if link.references == 0 {
                    self.wants(&mut due, &[&link.eligible_mono.to_be_bytes(), &repository.id, digest])?;
                }
                links.add(digest);
                let blob = self.tables.get(&key(Table::Blob, &[digest]))?;
                self.named("S2", blob.is_some(), || format!("{} has a link to a missing blob", repository.name));
                if let Some(blob) = blob {
                    bytes += decode::<wire::Blob>(digest, blob)?.size;
                }
                let references = referenced.of(digest);
                self.expect(references == link.references, || {
                    format!("{} has a wrong reference count", repository.name)
                });
                Ok(())
            })?;
            self.named("S2", !referenced.has_others(), || {
                format!("{} has a manifest whose blob is not linked", repository.name)
            });
            stored += count;
            self.expect(repository.links == count, || format!("{} has a wrong link count", repository.name));
            self.expect(repository.bytes == bytes + bodies, || format!("{} has a wrong byte count", repository.name));
        }
        self.mirrors(&due)?;
        let all = count(self.tables, Table::Link, &[])?;
        self.named("S2", all == stored, || "there are links without a repository".to_owned());
        let mut links = links.counts();
        each(self.tables, Table::Blob, &[], |digest, blob: wire::Blob| {
            let linked = links.of(digest) + u64::from(self.tables.get(&key(Table::Report, &[digest]))?.is_some());
            self.expect(blob.links == linked && linked > 0, || {
                format!("blob {} has a wrong link count", hex::encode(digest))
            });
            let same = self.list(&blob.segment_list)? == (u64::from(blob.segments), blob.size);
            self.expect(same || blob.segments == 0 && blob.size == 0, || {
                format!("blob {} has a wrong size or segment count", hex::encode(digest))
            });
            Ok(())
        })
    }

    fn manifests(&mut self) -> Checked {
        let (mut bodies, mut parents) = (Index::of(Table::ManifestBody), Index::of(Table::Parent));
        let mut referrers = Index::of(Table::Referrer);
        let mut queues = [Table::ManifestDue, Table::Untagged, Table::Used].map(Index::of);
        let mut seen = 0;
        for repository in self.repositories()? {
            let id = &repository.id;
            let mut manifests = 0;
            each(self.tables, Table::Manifest, &[id], |digest, manifest: wire::Manifest| {
                manifests += 1;
                self.wants(&mut bodies, &[id, digest])?;
                let body = self.tables.get(&key(Table::ManifestBody, &[id, digest]))?;
                let size = body.map(|body| body.len() as u64);
                self.expect(size == Some(manifest.size), || {
                    format!("{} has a manifest with a wrong body size", repository.name)
                });
                for child in manifest.children.iter().collect::<BTreeSet<_>>() {
                    self.wants(&mut parents, &[id, child, digest])?;
                }
                if let Some(subject) = &manifest.subject {
                    self.wants(&mut referrers, &[id, subject, digest])?;
                }
                self.queues(&repository, digest, &manifest, &mut queues)?;
                let tags = count(self.tables, Table::TagOf, &[id, digest])?;
                self.expect(manifest.tags == tags, || {
                    format!("{} has a manifest with a wrong tag count", repository.name)
                });
                Ok(())
            })?;
            seen += manifests;
            self.expect(repository.manifests == manifests, || {
                format!("{} has a wrong manifest count", repository.name)
            });
        }
        let stored = count(self.tables, Table::Manifest, &[])?;
        self.named("S2", stored == seen, || "there are manifests without a repository".to_owned());
        self.scans()?;
        self.locations()?;
        for queue in &queues {
            self.mirrors(queue)?;
        }
        self.mirrors(&bodies)?;
        self.mirrors(&parents)?;
        self.mirrors(&referrers)
    }

    /// Checks that a manifest is in a queue or that something holds it.
    fn queues(
        &mut self,
        repository: &wire::Repository,
        digest: &[u8],
        manifest: &wire::Manifest,
        [lost, untagged, used]: &mut [Index; 3],
    ) -> Checked {
        let id = repository.id.as_ref();
        match manifest.waits {
            Some(Waits::LostMono(at)) => self.wants(lost, &[&at.to_be_bytes(), id, digest])?,
            Some(Waits::UntaggedMono(since)) => self.wants(untagged, &[&since.to_be_bytes(), id, digest])?,
            Some(Waits::UsedMono(at)) => self.wants(used, &[&at.to_be_bytes(), id, digest])?,
            None => {}
        }
        let (waits, cached) = (manifest.waits.is_some(), is_cached(manifest));
        self.expect(!waits || cached || manifest.tags == 0, || {
            format!("{} has a queued manifest with a tag", repository.name)
        });
        self.expect(cached || !repository.cached, || {
            format!("{} has a pushed manifest, but only cached ones are recorded", repository.name)
        });
        let mut held = waits || manifest.tags > 0 || repository.draining;
        held = held || count(self.tables, Table::Parent, &[id, digest])? > 0;
        if let Some(subject) = &manifest.subject {
            // Referrers of a removed manifest in `LostSubjects` will be queued by a later sweep.
            for table in [Table::Manifest, Table::LostSubjects] {
                held = held || self.tables.get(&key(table, &[id, subject]))?.is_some();
            }
        }
        self.named("L3", held, || {
            format!("{} has a manifest that nothing holds and that is not queued", repository.name)
        });
        Ok(())
    }

    fn trash(&mut self) -> Checked {
        let (mut bodies, mut due) = (Index::of(Table::TrashBody), Index::of(Table::TrashDue));
        each(self.tables, Table::Trash, &[], |entry, trashed: wire::Trashed| {
            self.wants(&mut due, &[&trashed.until_mono.to_be_bytes(), entry])?;
            self.wants(&mut bodies, &[entry])
        })?;
        self.mirrors(&bodies)?;
        self.mirrors(&due)?;
        let (mut of, mut tags_due) = (Index::of(Table::TrashTagOf), Index::of(Table::TrashTagDue));
        each(self.tables, Table::TrashTag, &[], |entry, trashed: wire::TrashedTag| {
            self.wants(&mut tags_due, &[&trashed.until_mono.to_be_bytes(), entry])?;
            if trashed.with_manifest {
                let (repository, tag) = entry.split_at_checked(16).unwrap_or_default();
                self.wants(&mut of, &[repository, &trashed.digest, tag])?;
            }
            Ok(())
        })?;
        self.mirrors(&of)?;
        self.mirrors(&tags_due)?;
        let ids: BTreeSet<_> = self.repositories()?.into_iter().map(|repository| repository.id).collect();
        for table in [Table::Trash, Table::TrashTag, Table::LostSubjects] {
            let mut known = true;
            each_pair(self.tables, table, &[], |entry, _| {
                known &= entry.get(..16).is_some_and(|id| ids.contains(id));
                Ok(())
            })?;
            self.named("S2", known, || format!("there are records of {table:?} without a repository"));
        }
        Ok(())
    }

    fn tags(&mut self) -> Checked {
        let mut index = Index::of(Table::TagOf);
        for repository in self.repositories()? {
            let mut tags = 0;
            each(self.tables, Table::Tag, &[&repository.id], |name, tag: wire::Tag| {
                tags += 1;
                self.wants(&mut index, &[&repository.id, &tag.digest, name])?;
                let manifest = self.tables.get(&key(Table::Manifest, &[&repository.id, &tag.digest]))?;
                self.named("S2", manifest.is_some(), || {
                    format!("{} has a tag that points to a missing manifest", repository.name)
                });
                Ok(())
            })?;
            self.expect(repository.tags == tags, || format!("{} has a wrong tag count", repository.name));
        }
        self.mirrors(&index)
    }

    /// Checks that every segment list has exactly one owner, and that every segment has a live object of its own and vice
    /// versa.
    fn objects(&mut self) -> Checked {
        let mut segments = Index::of(Table::Segment);
        each(self.tables, Table::Session, &[], |list, session: wire::Session| {
            self.owns(&mut segments, list, 0..session.segments)
        })?;
        each(self.tables, Table::Blob, &[], |_, blob: wire::Blob| {
            self.owns(&mut segments, &blob.segment_list, 0..blob.segments)
        })?;
        each(self.tables, Table::Garbage, &[], |entry, list: wire::GarbageList| {
            self.owns(&mut segments, &entry[8..], list.next..list.segments)
        })?;
        each(self.tables, Table::Condemned, &[], |entry, list: wire::CondemnedList| {
            self.owns(&mut segments, &entry[8..], list.next..list.segments)
        })?;
        // Missing segments are already reported. If the owners expect at least as many segments as exist, but not the same
        // ones, two owners expect the same segment.
        let (wanted, stored) = (segments.wanted, self.sum(Table::Segment)?);
        let once = wanted == stored || wanted.count < stored.count;
        self.named("S4", once, || "a segment list has two owners".to_owned());
        self.mirrors(&segments)?;

        let (mut live, mut deleting) = (0, Index::of(Table::Deleting));
        each(self.tables, Table::Object, &[], |name, object: wire::Object| {
            match object.state {
                Some(State::Live(_)) => live += 1,
                Some(State::Deleting(_)) => self.wants(&mut deleting, &[name])?,
                None => self.named("S4", false, || "an object has no state".to_owned()),
            }
            Ok(())
        })?;
        self.mirrors(&deleting)?;
        let mut own = 0;
        each(self.tables, Table::Segment, &[], |entry, segment: wire::Segment| {
            let list = entry.get(..16).unwrap_or_default();
            let record = key(Table::Object, &[segment.key.as_bytes()]);
            let object = match self.tables.get(&record)? {
                Some(object) => decode::<wire::Object>(&record, object)?.state,
                None => None,
            };
            let is_own = matches!(&object, Some(State::Live(of)) if of == list);
            own += u64::from(is_own);
            self.named("S4", is_own, || {
                format!("object {} is not live or belongs to another segment list", segment.key)
            });
            Ok(())
        })?;
        self.named("S4", live == own, || {
            format!("there are {live} live objects, but {own} segments with a live object")
        });
        Ok(())
    }

    fn owns(&mut self, segments: &mut Index, list: &[u8], range: std::ops::Range<u32>) -> Checked {
        for n in range {
            self.wants(segments, &[&segment(list, n)[1..]])?;
        }
        Ok(())
    }

    fn memory(&mut self) -> Checked {
        let mut at = Index::of(Table::RememberedAt);
        each(self.tables, Table::Remembered, &[], |id, record: wire::Remembered| {
            self.wants(&mut at, &[&record.at_mono.to_be_bytes(), id])
        })?;
        self.mirrors(&at)?;
        let mut at = Index::of(Table::EndedAt);
        each(self.tables, Table::Ended, &[], |id, record: wire::Ended| {
            self.wants(&mut at, &[&record.at_mono.to_be_bytes(), id])
        })?;
        self.mirrors(&at)
    }

    fn spent_forms(&mut self) -> Checked {
        let mut at = Index::of(Table::SpentFormAt);
        each(self.tables, Table::SpentForm, &[], |id, record: wire::SpentForm| {
            self.wants(&mut at, &[&record.at_mono.to_be_bytes(), id])
        })?;
        self.mirrors(&at)
    }

    /// Checks that only the newest key signs, and that the others were replaced after they were created.
    fn token_keys(&mut self) -> Checked {
        let mut keys = Vec::new();
        each(self.tables, Table::TokenKey, &[], |id, key: wire::TokenKey| {
            keys.push((id.to_vec(), key));
            Ok(())
        })?;
        let signing: Vec<_> = keys.iter().filter(|(_, key)| key.replaced_mono.is_none()).collect();
        self.expect(keys.len() <= TOKEN_KEYS_MAX, || format!("there are too many token keys: {}", keys.len()));
        self.expect(signing.len() == keys.len().min(1), || {
            format!("expected one signing token key, found {}", signing.len())
        });
        for (id, key) in &keys {
            let replaced = key.replaced_mono.unwrap_or(u64::MAX);
            let newer = signing.iter().any(|(_, newest)| newest.made_mono < replaced.min(key.made_mono));
            let sound = id.len() == 16 && key.secret.len() == TOKEN_SECRET_BYTES;
            self.expect(sound && key.made_mono <= replaced && !newer, || {
                "a token key has a wrong length or inconsistent times".to_owned()
            });
        }
        Ok(())
    }

    fn totals(&mut self) -> Checked {
        let cluster: wire::Cluster = match self.tables.get(&key(Table::Cluster, &[]))? {
            Some(value) => decode(&key(Table::Cluster, &[]), value)?,
            None => wire::Cluster::default(),
        };
        let (mut blobs, mut bytes, mut suspects) = (0, 0, 0);
        each(self.tables, Table::Blob, &[], |_, blob: wire::Blob| {
            blobs += 1;
            bytes += blob.size;
            suspects += u64::from(blob.suspect);
            Ok(())
        })?;
        let sessions = count(self.tables, Table::Session, &[])?;
        let repositories = self.repositories()?;
        let ids: BTreeSet<_> = repositories.iter().map(|repository| &repository.id).collect();
        self.expect(ids.len() == repositories.len(), || "two repositories share an id".to_owned());
        let (mut names, mut draining) = (Index::of(Table::RepositoryName), Index::of(Table::Draining));
        for repository in &repositories {
            let index = if repository.draining { &mut draining } else { &mut names };
            self.wants(index, &[&repository.id])?;
        }
        self.mirrors(&names)?;
        self.mirrors(&draining)?;
        self.expect(cluster.repositories == names.wanted.count, || {
            "the total number of repositories is wrong".to_owned()
        });
        self.expect(cluster.suspects == suspects, || "the total number of suspect blobs is wrong".to_owned());
        self.expect(cluster.blobs == blobs, || "the total number of blobs is wrong".to_owned());
        self.expect(cluster.blob_bytes == bytes, || "the total size of all blobs is wrong".to_owned());
        self.expect(cluster.sessions == sessions, || "the total number of open sessions is wrong".to_owned());
        let spent_forms = count(self.tables, Table::SpentForm, &[])?;
        self.expect(cluster.spent_forms == spent_forms, || "the total number of spent forms is wrong".to_owned());
        Ok(())
    }
}
