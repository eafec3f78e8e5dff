//! What keeps an image from automatic removal. Retention, collection and the eviction of cached images ask here, and so do `why`,
//! the plan of a policy and the page. `retention::decision` adds the rules that name tags.
//!
//! Apply uses these answers from feature level 5 on, so they may only change with a feature level.

use super::keys::{Table, key};
use super::levels;
use super::records::{get, key_suffixes, scan};
use super::tables::{Tables, TablesError};
use super::{cached::is_cached, running, sites};
use bytes::Bytes;
use flotilla_proto::metadata::{GC_DELAYS, HOUR_MS, ITEMS_MAX, WORK_MAX};
use flotilla_proto::{
    oci::{Digest, Reference, attachment},
    wire::metadata as wire,
};
use std::cell::OnceCell;
use std::collections::{BTreeMap, BTreeSet};
use wire::manifest::Waits;

/// Longest time between two records of the pulls of a manifest.
const PULL_STEP_MAX_MS: u64 = 24 * HOUR_MS;
/// Number of the indexes of a manifest that are searched for reports.
const PARENTS_MAX: usize = 100;

/// A reason why an image stays. Times are replicated ones, and may be over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hold {
    /// These sources report that they run it.
    Runs(Vec<String>),
    /// It is a replica by this rule, and its home keeps it.
    Home(String),
    /// registry:2 has it, and may have its clients.
    Adoption,
    /// It has no tag, and refers to an image in another repository, like a signature that cosign stores apart.
    SubjectElsewhere,
    /// It has no tag, but is in use until this time.
    Pulled(u64),
    /// A rollback or an undelete may need it until this time.
    Undo(u64),
    /// Nobody could pull it while its repository was in the trash. Its users have until this time to return.
    Restored(u64),
    /// It has no tag, and waits for its removal until this time.
    Waits(u64),
}

impl Hold {
    /// True if time alone ends it.
    pub fn ends(&self) -> bool {
        self.until() < u64::MAX
    }

    /// Replicated time at which it expires; `u64::MAX` if time alone does not end it.
    pub fn until(&self) -> u64 {
        match self {
            Self::Runs(_) | Self::Adoption | Self::Home(_) | Self::SubjectElsewhere => u64::MAX,
            Self::Pulled(until) | Self::Undo(until) | Self::Restored(until) | Self::Waits(until) => *until,
        }
    }
}

/// Time after a recorded pull of a manifest in which no further one is recorded: a day, or a quarter of the shortest time for which
/// a pull keeps something. With `lastpulled`, it is at most an hour.
pub fn pull_step_ms(rules: &[wire::RetentionRule]) -> u64 {
    let times = rules.iter().flat_map(|rule| [rule.pulled_ms, rule.untagged_ms]).filter(|ms| *ms > 0);
    let ranks_by_pull = rules.iter().filter_map(|rule| rule.counts).any(|counts| counts.pulled_images > 0);
    times.map(|ms| ms / 4).fold(if ranks_by_pull { HOUR_MS } else { PULL_STEP_MAX_MS }, u64::min)
}

/// The same for a manifest without a tag, whose pull keeps its index from `gc.deleteuntagged`; `None` if nothing removes that.
pub fn platform_step_ms(cluster: &wire::Cluster) -> Option<u64> {
    let untagged_ms = cluster.gc.as_ref()?.delays?.untagged_ms;
    (untagged_ms > 0 && levels::PULLED_PLATFORM_KEEPS_INDEX.applies(cluster))
        .then(|| PULL_STEP_MAX_MS.min(untagged_ms / 4))
}

/// True if the actor is the pass that adopts the data of registry:2.
pub fn is_by_adoption(by: Option<&wire::Actor>) -> bool {
    by.is_some_and(|by| by.kind() == wire::ActorKind::Adoption)
}

/// Answers for one repository.
pub struct Holds<'a> {
    tables: &'a dyn Tables,
    cluster: &'a wire::Cluster,
    id: &'a [u8],
    name: &'a str,
    /// The longest `pulled` or `untagged` of the repository's rules.
    use_ms: u64,
    /// The longest `untagged`, and the number of its rule.
    untagged: Option<(u64, usize)>,
    step_ms: u64,
    applied_mono: u64,
    homes: OnceCell<Vec<wire::Pairing>>,
}

impl<'a> Holds<'a> {
    /// Starts without retention rules, which [`Self::under`] adds. `id` and `name` are those of the repository.
    pub fn new(tables: &'a dyn Tables, cluster: &'a wire::Cluster, id: &'a [u8], name: &'a str) -> Self {
        Self {
            tables,
            cluster,
            id,
            name,
            use_ms: 0,
            untagged: None,
            step_ms: PULL_STEP_MAX_MS,
            applied_mono: 0,
            homes: OnceCell::new(),
        }
    }

    /// Adds the rules of a policy that is in force from `applied_mono` on.
    pub fn under(mut self, rules: &[wire::RetentionRule], applied_mono: u64) -> Self {
        for (number, rule) in (1..).zip(rules) {
            if rule.set.as_ref().is_some_and(|set| set.has_repository(self.name)) {
                // A push of several platforms relies on the grace period.
                let untagged_ms = (rule.untagged_ms > 0).then(|| rule.untagged_ms.max(self.delays().grace_ms));
                self.use_ms = self.use_ms.max(rule.pulled_ms).max(untagged_ms.unwrap_or(0));
                self.untagged = self.untagged.max(untagged_ms.map(|ms| (ms, number)));
            }
        }
        Self { step_ms: pull_step_ms(rules), applied_mono, ..self }
    }

    fn delays(&self) -> wire::GcDelays {
        self.cluster.gc.as_ref().and_then(|gc| gc.delays).unwrap_or(GC_DELAYS)
    }

    /// Number of the retention rule that removes untagged images here, in place of `gc.deleteuntagged`.
    pub fn untagged_rule(&self) -> Option<usize> {
        self.untagged.map(|(_, number)| number)
    }

    /// The reason that keeps a tag, or without one an image, for the longest time.
    pub fn of(&self, digest: &[u8], manifest: &wire::Manifest, tag: Option<&str>) -> Result<Option<Hold>, TablesError> {
        let sources = self.sources(digest, manifest, tag)?;
        if !sources.is_empty() {
            return Ok(Some(Hold::Runs(sources)));
        }
        if let Some(home) = self.home(manifest, tag)? {
            return Ok(Some(home));
        }
        if self.is_in_old_tree(digest)? {
            return Ok(Some(Hold::Adoption));
        }
        let restored = self.restored(manifest)?;
        if manifest.tags > 0 {
            return Ok(restored);
        }
        if levels::SUBJECT_KEEPS_REFERRERS_ELSEWHERE.applies(self.cluster) && self.has_subject_elsewhere(manifest)? {
            return Ok(Some(Hold::SubjectElsewhere));
        }
        let undo = Hold::Undo(self.undo_end(manifest)?);
        let used_until = self.used_until(manifest)?.max(self.platform_used_until(manifest)?);
        let holds = [self.wait(manifest).map(Hold::Waits), Some(undo), restored, used_until.map(Hold::Pulled)];
        Ok(holds.into_iter().flatten().max_by_key(Hold::until))
    }

    /// True for an untagged referrer whose subject is in another repository, or in the trash there. A referrer that has lost its
    /// subject in this repository does not count: it goes with that copy of the image.
    pub fn has_subject_elsewhere(&self, manifest: &wire::Manifest) -> Result<bool, TablesError> {
        let is_untagged = matches!(manifest.waits, Some(Waits::UntaggedMono(_)));
        let Some(subject) = manifest.subject.as_ref().filter(|_| is_untagged) else { return Ok(false) };

        let mut is_elsewhere = false;
        for table in [Table::Manifest, Table::Trash] {
            if self.tables.get(&key(table, &[self.id, subject]))?.is_some() {
                return Ok(false);
            }
            is_elsewhere |= !scan(self.tables, Table::Location, &[subject, &[table as u8]], 1)?.is_empty();
        }
        Ok(is_elsewhere)
    }

    /// The hold of a home that has not released the tag, or without one the manifest.
    pub fn home(&self, manifest: &wire::Manifest, tag: Option<&str>) -> Result<Option<Hold>, TablesError> {
        let homes = match self.homes.get() {
            Some(homes) => homes,
            None => {
                let homes = sites::homes_of(self.tables, self.name)?;
                self.homes.get_or_init(|| homes)
            }
        };
        if homes.is_empty() || is_cached(manifest) {
            return Ok(None);
        }
        let released_by = match tag {
            Some(tag) => {
                &get::<wire::Tag>(self.tables, &key(Table::Tag, &[self.id, tag.as_bytes()]))?
                    .unwrap_or_default()
                    .released_by
            }
            None => &manifest.released_by,
        };
        Ok(homes.iter().find(|home| !released_by.contains(&home.id)).map(|home| Hold::Home(home.rule.clone())))
    }

    /// Time until which its pulls keep a manifest without a tag.
    pub(super) fn used_until(&self, manifest: &wire::Manifest) -> Result<Option<u64>, TablesError> {
        // Whoever removed its index or its tag has judged the pulls before that.
        let judged = manifest.alone_mono.filter(|_| matches!(manifest.waits, Some(Waits::LostMono(_))));
        let pulled = self.last_pull(manifest)?.filter(|pulled| self.use_ms > 0 && Some(*pulled) > judged);
        Ok(pulled.map(|pulled| self.pulled_at_most(pulled).saturating_add(self.use_ms)))
    }

    /// Time until which the pulls of its platforms keep an index from `gc.deleteuntagged`. A pull of the index itself renews its wait.
    fn platform_used_until(&self, manifest: &wire::Manifest) -> Result<Option<u64>, TablesError> {
        let Some(step_ms) = platform_step_ms(self.cluster) else { return Ok(None) };
        let is_left_to_collection = matches!(manifest.waits, Some(Waits::UntaggedMono(_))) && self.untagged.is_none();
        if !is_left_to_collection || manifest.children.is_empty() {
            return Ok(None);
        }
        Ok(self.last_pull(manifest)?.map(|pulled| (pulled + step_ms).saturating_add(self.delays().untagged_ms)))
    }

    /// End of the wait of an untagged image, as far as its queue does not see to that.
    fn wait(&self, manifest: &wire::Manifest) -> Option<u64> {
        let Some(Waits::UntaggedMono(queued)) = manifest.waits else { return None };
        let committed = self.committed(manifest.by.as_ref());
        Some(match self.untagged {
            Some((ms, _)) => manifest.alone_mono.unwrap_or(queued).max(committed.unwrap_or(0)).saturating_add(ms),
            None => committed?.saturating_add(self.delays().untagged_ms),
        })
    }

    /// For adopted content, the time of the commit. Its age counts from there, because earlier pulls may have gone to registry:2.
    pub fn committed(&self, by: Option<&wire::Actor>) -> Option<u64> {
        self.cluster.adoption.as_ref().filter(|_| is_by_adoption(by))?.committed_mono
    }

    fn restored(&self, manifest: &wire::Manifest) -> Result<Option<Hold>, TablesError> {
        let repository: Option<wire::Repository> = get(self.tables, &key(Table::Repository, &[self.name.as_bytes()]))?;
        let applies =
            |it: &wire::TrashedRepository| it.until_mono > self.cluster.mono && manifest.created_wall <= it.at_wall;
        Ok(repository.and_then(|it| it.restored).filter(applies).map(|restored| Hold::Restored(restored.until_mono)))
    }

    fn is_in_old_tree(&self, digest: &[u8]) -> Result<bool, TablesError> {
        let adopts = self.cluster.adoption.as_ref().is_some_and(|adoption| adoption.committed_mono.is_none());
        let Some(digest) = Digest::from_bytes(digest).filter(|_| adopts) else { return Ok(false) };
        let link = format!("{}/_manifests/revisions/{}/{}/link", self.name, digest.algorithm(), digest.hex());
        Ok(self.tables.get(&key(Table::Adopted, &[link.as_bytes()]))?.is_some())
    }

    fn undo_end(&self, manifest: &wire::Manifest) -> Result<u64, TablesError> {
        let Some(subject) = &manifest.subject else { return Ok(manifest.held_mono) };
        let trashed: Option<wire::Trashed> = get(self.tables, &key(Table::Trash, &[self.id, subject]))?;
        Ok(trashed.map_or(0, |trashed| trashed.until_mono).max(manifest.held_mono))
    }

    /// The latest moment at which a manifest may have been pulled, if its last record is from `recorded`. An earlier policy may have
    /// had a longer step.
    pub fn pulled_at_most(&self, recorded: u64) -> u64 {
        (recorded + self.step_ms).max(self.applied_mono).min(recorded + PULL_STEP_MAX_MS)
    }

    /// Replicated time of the last recorded pull of a manifest or of one below it.
    pub fn last_pull(&self, manifest: &wire::Manifest) -> Result<Option<u64>, TablesError> {
        let below = self.below(manifest)?;
        Ok(below.values().chain([manifest]).filter(|it| it.pulled_wall > 0).map(|it| it.pulled_mono).max())
    }

    /// Like [`Holds::last_pull`], but only by clients of this site, and also for a cached image. Other sites learn of this use.
    pub fn last_local_pull(&self, manifest: &wire::Manifest) -> Result<Option<u64>, TablesError> {
        let recorded = |manifest: &wire::Manifest| match manifest.waits {
            _ if manifest.pulled_elsewhere => None,
            Some(Waits::UsedMono(used)) => Some(used),
            _ => (manifest.pulled_wall > 0).then_some(manifest.pulled_mono),
        };
        let below = self.below(manifest)?;
        Ok(below.values().chain([manifest]).filter_map(recorded).max())
    }

    /// The manifests that an index lists, also through other indexes; about [`ITEMS_MAX`] at most.
    pub fn below(&self, manifest: &wire::Manifest) -> Result<BTreeMap<Bytes, wire::Manifest>, TablesError> {
        let mut found = BTreeMap::new();
        let mut next = manifest.children.clone();
        let mut queued = next.len();
        while let Some(digest) = next.pop() {
            let Some(child) = get::<wire::Manifest>(self.tables, &key(Table::Manifest, &[self.id, &digest]))? else {
                continue;
            };
            if queued < ITEMS_MAX && !found.contains_key(&digest) {
                queued += child.children.len();
                next.extend_from_slice(&child.children);
            }
            found.insert(digest, child);
        }
        Ok(found)
    }

    /// The sources that report an image, one of its platforms, or `tag`. Without a tag, all its tags and indexes count.
    pub fn sources(
        &self,
        digest: &[u8],
        manifest: &wire::Manifest,
        tag: Option<&str>,
    ) -> Result<Vec<String>, TablesError> {
        if !running::has_reports(self.tables, self.name)? {
            return Ok(Vec::new());
        }
        let mut digests = vec![Bytes::copy_from_slice(digest)];
        let mut references = Vec::from_iter(tag.map(str::to_owned));
        if tag.is_none() {
            digests.extend(self.entries(Table::Parent, digest, PARENTS_MAX)?);
            for digest in &digests {
                let tags = self.entries(Table::TagOf, digest, WORK_MAX)?;
                references.extend(tags.iter().map(|tag| String::from_utf8_lossy(tag).into_owned()));
            }
        }
        digests.extend(self.below(manifest)?.into_keys());
        references.extend(digests.iter().filter_map(|digest| Some(Digest::from_bytes(digest)?.to_string())));
        let mut sources = BTreeSet::new();
        for reference in references {
            sources.extend(running::sources_of(self.tables, self.name, &reference)?);
        }
        Ok(sources.into_iter().collect())
    }

    /// The [`Holds::sources`] that would miss a tag or a manifest. For an attachment, these are also those of its image.
    pub fn sources_of(&self, reference: &Reference) -> Result<Vec<String>, TablesError> {
        let read = |digest: &[u8]| get::<wire::Manifest>(self.tables, &key(Table::Manifest, &[self.id, digest]));
        let (digest, tag) = match reference {
            Reference::Tag(tag) => {
                let record: Option<wire::Tag> =
                    get(self.tables, &key(Table::Tag, &[self.id, tag.as_str().as_bytes()]))?;
                (record.unwrap_or_default().digest, Some(tag.as_str()))
            }
            Reference::Digest(digest) => (digest.to_bytes().into(), None),
        };
        let Some(manifest) = read(&digest)? else { return Ok(Vec::new()) };
        let own = self.sources(&digest, &manifest, tag)?;
        match tag.and_then(attachment::named_after).map(|image| image.to_bytes().into()).or(manifest.subject) {
            Some(image) if own.is_empty() => self.sources(&image, &read(&image)?.unwrap_or_default(), None),
            _ => Ok(own),
        }
    }

    /// The last fields of the entries that an index table has for a manifest.
    fn entries(&self, table: Table, digest: &[u8], limit: usize) -> Result<Vec<Bytes>, TablesError> {
        key_suffixes(self.tables, table, &[self.id, digest], limit)
    }
}
