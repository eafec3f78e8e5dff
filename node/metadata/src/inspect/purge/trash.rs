//! Plans the emptying of the trash, one repository at a time: first its deleted manifests and tags, then the parts that these held,
//! and then the links. Each step reads the result of the one before from the overlay.

use super::PurgePlan;
use crate::{
    Command, Error, View,
    overlay::Overlay,
    state::{
        Tables, TablesError, apply,
        holds::Holds,
        keys::{Table, key},
        purge::{RunningTags, each, is_hidden, is_pending},
    },
};
use bytes::Bytes;
use flotilla_proto::{
    browse::Time,
    metadata::{WORK_MAX, batch_of, operation},
    wire::metadata as wire,
};
use std::collections::{BTreeMap, BTreeSet};
use wire::manifest::Waits;

/// Number of items after which a plan takes no further repository. This limits its memory.
const ITEMS_MAX: usize = 200_000;
/// Number of manifests in one command. Each changes records for all its layers.
const MANIFESTS_PER_COMMAND: usize = 100;

/// For each blob, the number of its links that the purge removes.
type RemovedLinks = BTreeMap<Bytes, u64>;

struct Planner<'a> {
    view: &'a View,
    until_wall: u64,
    plan: PurgePlan,
    links: RemovedLinks,
    items: usize,
}

impl View {
    /// Plans the purge of everything that was deleted up to `until_wall`. Collection must be on. Blocks.
    pub fn plan_trash_purge(&self, until_wall: u64) -> Result<PurgePlan, Error> {
        let links = self.count_hidden_links()?;
        let mut planner = Planner { view: self, until_wall, plan: PurgePlan::default(), links, items: 0 };

        let mut repositories: Vec<wire::Repository> = Vec::new();
        for table in [Table::Repository, Table::Draining] {
            repositories.extend(all(self.tables(), table, &[])?.into_iter().map(|(_, repository)| repository));
        }
        for repository in &repositories {
            if planner.items >= ITEMS_MAX {
                planner.plan.report.more = true;
                break;
            }
            match repository.draining {
                true => planner.add_deleted_repository(repository)?,
                false => planner.add_repository(repository)?,
            }
        }

        let Planner { mut plan, links, .. } = planner;
        plan.blobs = self.stored_copies(&self.freed_blobs(&links)?)?;
        plan.report.deleted_until = Some(Time(until_wall));
        plan.report.bytes = plan.blobs.values().map(|copies| copies.bytes).sum();
        Ok(plan)
    }

    fn count_hidden_links(&self) -> Result<RemovedLinks, Error> {
        let mut counts = RemovedLinks::new();
        let mut page = self.hidden_links(None, WORK_MAX)?;
        while !page.is_empty() {
            for link in &page {
                *counts.entry(link.digest.clone()).or_default() += 1;
            }
            page = self.hidden_links(page.last(), WORK_MAX)?;
        }
        Ok(counts)
    }

    /// The blobs that lose all their links, and those that collection has removed and whose objects wait for `gc.deletedelay`.
    fn freed_blobs(&self, links: &RemovedLinks) -> Result<BTreeSet<Bytes>, Error> {
        let waiting = self.condemned_lists(&|digest| matches!(self.stored_blob(digest), Ok(None)))?;
        let mut freed = BTreeSet::from_iter(waiting.into_iter().map(|(_, digest)| digest));
        for (digest, removed) in links {
            if self.stored_blob(digest)?.is_some_and(|blob| blob.links == *removed) {
                freed.insert(digest.clone());
            }
        }
        Ok(freed)
    }
}

/// All records of a table whose keys begin with `id`, each with the rest of its key.
fn all<M: prost::Message + Default>(
    tables: &dyn Tables,
    table: Table,
    id: &[u8],
) -> Result<Vec<(Bytes, M)>, TablesError> {
    let mut records = Vec::new();
    each(tables, &key(table, &[id]), |rest, record| {
        records.push((Bytes::copy_from_slice(rest), record));
        Ok(true)
    })?;
    Ok(records)
}

impl Planner<'_> {
    fn add_deleted_repository(&mut self, repository: &wire::Repository) -> Result<(), Error> {
        if let Some(trashed) = repository.trashed {
            if trashed.at_wall > self.until_wall {
                return Ok(());
            }
            let name = format!("repository {}", repository.name);
            if self.view.has_running(&repository.name)? {
                self.plan.report.running.push(name);
                return Ok(());
            }
            self.plan.report.lost.push(name);
            self.plan.trash_commands.push(self.command(repository));
        }

        self.plan.repositories.push(repository.id.clone());
        for (digest, link) in all::<wire::Link>(self.view.tables(), Table::Link, &repository.id)? {
            *self.links.entry(digest).or_default() += u64::from(!is_hidden(&link));
            self.items += 1;
        }
        Ok(())
    }

    fn add_repository(&mut self, repository: &wire::Repository) -> Result<(), Error> {
        let mut overlay = Overlay::new(self.view.clone());
        self.add_manifests(repository, &mut overlay)?;
        self.add_tags(repository, &mut overlay)?;
        while self.add_parts(repository, &mut overlay)? {}
        self.add_links(repository, &mut overlay)
    }

    fn add_manifests(&mut self, repository: &wire::Repository, overlay: &mut Overlay) -> Result<(), Error> {
        let cluster = self.view.cluster()?;
        let holds = Holds::new(self.view.tables(), &cluster, &repository.id, &repository.name);
        let running = RunningTags::read(overlay, repository)?;

        let mut covered = Vec::new();
        let mut platforms_that_stay = BTreeSet::new();
        for (digest, trashed) in all::<wire::Trashed>(overlay, Table::Trash, &repository.id)? {
            let manifest = trashed.manifest.unwrap_or_default();
            let runs = !running.sources(&holds, &digest, &manifest)?.is_empty();
            if runs {
                self.view
                    .image_names(repository, &digest)?
                    .into_iter()
                    .for_each(|it| self.plan.report.running.push(it));
            }
            if runs || trashed.at_wall > self.until_wall {
                platforms_that_stay.extend(manifest.children);
            } else {
                covered.push(digest);
            }
        }
        covered.retain(|digest| !platforms_that_stay.contains(digest));

        for digest in &covered {
            // A manifest that was pushed again is not lost.
            if overlay.get(&key(Table::Manifest, &[&repository.id, digest]))?.is_none() {
                self.view.image_names(repository, digest)?.into_iter().for_each(|it| self.plan.report.lost.push(it));
            }
        }
        for manifests in covered.chunks(MANIFESTS_PER_COMMAND) {
            self.run(overlay, wire::EmptyTrash { manifests: manifests.to_vec(), ..self.command(repository) })?;
        }
        Ok(())
    }

    fn add_tags(&mut self, repository: &wire::Repository, overlay: &mut Overlay) -> Result<(), Error> {
        let id = repository.id.as_ref();
        let mut covered = all::<wire::TrashedTag>(overlay, Table::TrashTag, id)?;
        covered.retain(|(_, tag)| tag.at_wall <= self.until_wall);
        let text = |name: &Bytes| String::from_utf8_lossy(name).into_owned();
        for chunk in covered.chunks(WORK_MAX) {
            let tags = chunk.iter().map(|(name, _)| text(name)).collect();
            self.run(overlay, wire::EmptyTrash { tags, ..self.command(repository) })?;
        }

        // The others were named with their images.
        for (name, _) in covered.iter().filter(|(_, tag)| !tag.with_manifest && !tag.with_subject) {
            if overlay.get(&key(Table::TrashTag, &[id, name]))?.is_none() {
                self.plan.report.lost.push(format!("tag {}:{}", repository.name, text(name)));
            }
        }
        Ok(())
    }

    /// Returns true if a part was removed. That may have freed further ones.
    fn add_parts(&mut self, repository: &wire::Repository, overlay: &mut Overlay) -> Result<bool, Error> {
        let id = repository.id.as_ref();
        let mut candidates = Vec::new();
        each(overlay, &key(Table::Manifest, &[id]), |digest, manifest: wire::Manifest| {
            let has_lost_subject = match &manifest.subject {
                Some(subject) => overlay.get(&key(Table::LostSubjects, &[id, subject]))?.is_some(),
                None => false,
            };
            if has_lost_subject || matches!(manifest.waits, Some(Waits::LostMono(_))) {
                candidates.push(Bytes::copy_from_slice(digest));
            }
            Ok(true)
        })?;

        let mut has_removed = false;
        for parts in candidates.chunks(MANIFESTS_PER_COMMAND) {
            self.run(overlay, wire::EmptyTrash { parts: parts.to_vec(), ..self.command(repository) })?;
            for part in parts {
                has_removed |= overlay.get(&key(Table::Manifest, &[id, part]))?.is_none();
            }
        }
        Ok(has_removed)
    }

    fn add_links(&mut self, repository: &wire::Repository, overlay: &mut Overlay) -> Result<(), Error> {
        let id = repository.id.as_ref();
        let mut pending = Vec::new();
        each(overlay, &key(Table::Link, &[id]), |digest, link: wire::Link| {
            if is_pending(overlay, repository, digest, &link)? && !is_hidden(&link) {
                pending.push(Bytes::copy_from_slice(digest));
            }
            Ok(true)
        })?;
        for links in pending.chunks(WORK_MAX) {
            self.run(overlay, wire::EmptyTrash { links: links.to_vec(), ..self.command(repository) })?;
        }

        for digest in pending {
            let link = crate::state::records::get(overlay, &key(Table::Link, &[id, &digest]))?;
            if link.as_ref().is_some_and(is_hidden) {
                *self.links.entry(digest).or_default() += 1;
            }
        }
        Ok(())
    }

    /// A command without items.
    fn command(&self, repository: &wire::Repository) -> wire::EmptyTrash {
        let repository_id = repository.id.clone();
        wire::EmptyTrash { repository_id, until_wall: self.until_wall, ..wire::EmptyTrash::default() }
    }

    /// Applies a command to the overlay, and adds it to the plan unless it has changed nothing.
    fn run(&mut self, overlay: &mut Overlay, command: wire::EmptyTrash) -> Result<(), TablesError> {
        let before = overlay.writes();
        apply(overlay, 0, &batch_of(operation(Bytes::new(), 0, Command::EmptyTrash(command.clone()))))?;

        if overlay.writes() > before {
            self.items += command.manifests.len() + command.tags.len() + command.parts.len() + command.links.len();
            self.plan.trash_commands.push(command);
        }
        Ok(())
    }
}
