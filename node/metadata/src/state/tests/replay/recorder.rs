//! Proposes commands as clients and workers would, applies them, and keeps the log.

use super::{
    History, apply_and_hash,
    content::{Manifest, stored_digest_of},
};
use crate::{
    Command, Outcome,
    state::{
        MemoryTables,
        invariants::violations,
        keys::{Table, key},
        records,
    },
};
use bytes::Bytes;
use flotilla_proto::{
    metadata::{TICK_MAX_MS, operation},
    wire::metadata as wire,
};

/// The wall clock at the start of each history, in Unix milliseconds.
pub(super) const START_WALL: u64 = 1_800_000_000_000;
/// The unit of all delays: the time of one tick.
pub(super) const TICK_MS: u64 = TICK_MAX_MS;
/// The policy's `undo`, if it has one. It is the longest delay.
pub(super) const UNDO_MS: u64 = 8 * TICK_MS;
/// The delays of garbage collection, without `gc.deleteuntagged` and with a breaker that does not trip.
pub(super) const DELAYS: wire::GcDelays = wire::GcDelays {
    grace_ms: 2 * TICK_MS,
    promise_ms: TICK_MS,
    delete_ms: TICK_MS,
    sweep_ms: TICK_MS,
    hour_ms: 4 * TICK_MS,
    untagged_ms: 0,
    breaker_permille: 1_000,
    breaker_floor: 1 << 30,
};
/// The limit of each worker's command.
const LIMIT: u32 = 100;

pub(super) struct Recorder {
    tables: MemoryTables,
    history: History,
    /// The level after [`Recorder::upgrade`].
    final_level: u32,
    last_id: u128,
}

impl Recorder {
    /// Plays a scene in a new cluster at `level`, and then lets all delays pass.
    pub(super) fn record(name: String, level: u32, final_level: u32, scene: fn(&mut Self)) -> History {
        let history = History { name, ..History::default() };
        let mut recorder = Self { tables: MemoryTables::new(), history, final_level, last_id: 0 };
        recorder.append(None, vec![Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level }), tick()]);
        recorder.configure_gc(DELAYS);
        recorder.wait(1);

        scene(&mut recorder);
        recorder.collect_for(20);
        recorder.history
    }

    /// Marks the place in a scene at which the cluster is upgraded. The scene is also recorded without that.
    pub(super) fn upgrade(&mut self) {
        for level in self.cluster().feature_level + 1..=self.final_level {
            self.append(None, vec![Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level })]);
        }
    }

    // ------------------------------------------------------------ the log

    /// Applies one entry, whatever the feature level is. `request` is `None` for a worker.
    pub(super) fn append(&mut self, request: Option<wire::RequestInfo>, commands: Vec<Command>) -> Vec<Outcome> {
        let index = self.history.entries.len() as u64;
        let wall = START_WALL + self.cluster().mono + index;
        let mut entry = wire::Batch::default();
        for command in commands {
            let request_id = if request.is_some() { self.new_id() } else { Bytes::new() };
            entry.operations.push(wire::Operation { request: request.clone(), ..operation(request_id, wall, command) });
        }

        let (outcomes, hash) = apply_and_hash(&mut self.tables, index, &entry);
        assert_eq!(violations(&self.tables).unwrap(), [""; 0], "{}, after {entry:?}", self.history.name);
        self.history.entries.push(entry);
        self.history.hashes.push(hash);
        outcomes.into_iter().filter_map(|outcome| outcome.kind).collect()
    }

    /// Applies the commands of a user as one entry, unless the feature level does not have them yet.
    fn request_all(&mut self, commands: Vec<Command>) {
        let level = self.cluster().feature_level;
        if !commands.iter().all(|command| command.row().is_known_at(level)) {
            return;
        }

        let actor = Some(wire::Actor { kind: wire::ActorKind::User.into(), name: "ann".to_owned() });
        let request = wire::RequestInfo { actor, url: "https://registry.test".to_owned(), ..Default::default() };
        for outcome in self.append(Some(request), commands) {
            let is_mistake = matches!(outcome, Outcome::Unsupported(_) | Outcome::Forbidden(_));
            assert!(!is_mistake, "{}: {outcome:?} for {:?}", self.history.name, self.history.entries.last());
        }
    }

    /// Applies the command of a user, unless the feature level does not have it yet.
    pub(super) fn request(&mut self, command: Command) {
        self.request_all(vec![command]);
    }

    pub(super) fn new_id(&mut self) -> Bytes {
        self.last_id += 1;
        Bytes::copy_from_slice(&self.last_id.to_be_bytes())
    }

    // ------------------------------------------------------------ the state

    fn record_at<M: prost::Message + Default>(&self, table: Table, fields: &[&[u8]]) -> Option<M> {
        records::get(&self.tables, &key(table, fields)).unwrap()
    }

    /// The keys of a table, or of a part of it, without their common start.
    fn keys(&self, table: Table, fields: &[&[u8]]) -> Vec<Bytes> {
        let start = key(table, fields).len();
        let pairs = records::scan(&self.tables, table, fields, usize::MAX).unwrap();
        pairs.into_iter().map(|(key, _)| Bytes::from(key).slice(start..)).collect()
    }

    pub(super) fn cluster(&self) -> wire::Cluster {
        self.record_at(Table::Cluster, &[]).unwrap_or_default()
    }

    pub(super) fn policy_version(&self) -> u64 {
        self.cluster().access.unwrap_or_default().policy_version
    }

    /// Empty if there is no such repository.
    pub(super) fn repository_id(&self, name: &str) -> Bytes {
        self.record_at::<wire::Repository>(Table::Repository, &[name.as_bytes()]).unwrap_or_default().id
    }

    fn has_blob(&self, repository: &str, content: &str) -> bool {
        let link = key(Table::Link, &[&self.repository_id(repository), &stored_digest_of(content)]);
        self.tables.contains_key(&link)
    }

    /// The guard of a push that moves no tag.
    pub(super) fn guard(&self, repository: &str) -> Option<wire::Guard> {
        let cluster = self.cluster();
        let namespace = crate::state::namespaces::record_for(&self.tables, &cluster, repository).unwrap();
        let version = cluster.retention.unwrap_or_default().guarded_version;
        let guard = wire::Guard { version, document_version: namespace.guarded_version, ..Default::default() };
        (guard != wire::Guard::default()).then_some(guard)
    }

    // ------------------------------------------------------------ clients

    pub(super) fn upload(&mut self, repository: &str, content: &str) {
        let session_id = self.new_id();
        let open = wire::OpenSession {
            session_id: session_id.clone(),
            repository: repository.to_owned(),
            algorithm: 1,
            idle_ms: TICK_MS,
            hard_ms: TICK_MS,
        };

        let size = content.len() as u64;
        let commit = wire::CommitBlob {
            session_id,
            at: 0,
            segment: Some(wire::Segment {
                key: format!("object-{}", self.last_id),
                length: size,
                ..Default::default()
            }),
            digest: stored_digest_of(content),
            size,
            new_repository_id: self.new_id(),
        };
        self.request_all(vec![Command::OpenSession(open), Command::CommitBlob(commit)]);
    }

    /// The command for a `PUT`. It names a foreign layer only if the repository has it.
    pub(super) fn put_command(&mut self, repository: &str, manifest: &Manifest, tags: &[&str]) -> wire::PutManifest {
        let foreign_layer = manifest.foreign_layer.iter().filter(|layer| self.has_blob(repository, layer));
        let blobs = manifest.config.iter().chain(foreign_layer).map(|content| stored_digest_of(content)).collect();
        wire::PutManifest {
            repository: repository.to_owned(),
            digest: manifest.digest(),
            media_type: manifest.media_type().to_owned(),
            body: manifest.body().into(),
            blobs,
            children: manifest.children.iter().map(Manifest::digest).collect(),
            subject: manifest.subject.as_deref().map(Manifest::digest),
            tags: tags.iter().map(|tag| (*tag).to_owned()).collect(),
            new_repository_id: self.new_id(),
            guard: self.guard(repository),
            ..Default::default()
        }
    }

    /// Pushes a manifest, after the config and the children that the repository is missing.
    pub(super) fn push(&mut self, repository: &str, manifest: &Manifest, tags: &[&str]) {
        for child in &manifest.children {
            if !self.tables.contains_key(&key(Table::Manifest, &[&self.repository_id(repository), &child.digest()])) {
                self.push(repository, child, &[]);
            }
        }
        if let Some(config) = manifest.config.as_ref().filter(|config| !self.has_blob(repository, config)) {
            self.upload(repository, config);
        }
        let put = self.put_command(repository, manifest, tags);
        self.request(Command::PutManifest(put));
    }

    pub(super) fn pull(&mut self, repository: &str, manifest: &Manifest) {
        let pulled = wire::LinkId { repository_id: self.repository_id(repository), digest: manifest.digest() };
        self.request(Command::UseManifests(wire::UseManifests { manifests: vec![pulled], ..Default::default() }));
    }

    /// A `HEAD` that renews the lease of an untagged manifest.
    pub(super) fn touch(&mut self, repository: &str, manifest: &Manifest) {
        let touch = wire::TouchManifest { repository: repository.to_owned(), digest: manifest.digest() };
        self.request(Command::TouchManifest(touch));
    }

    pub(super) fn untag(&mut self, repository: &str, tag: &str) {
        let delete = wire::DeleteTag { repository: repository.to_owned(), tag: tag.to_owned(), ..Default::default() };
        self.request(Command::DeleteTag(delete));
    }

    pub(super) fn delete(&mut self, repository: &str, manifest: &Manifest) {
        let repository = repository.to_owned();
        let delete = wire::DeleteManifest { repository, digest: manifest.digest(), tags_max: LIMIT, guard: None };
        self.request(Command::DeleteManifest(delete));
    }

    // ------------------------------------------------------------ operators

    pub(super) fn undelete(&mut self, repository: &str, manifest: &Manifest) {
        let repository = repository.to_owned();
        let undelete = wire::UndeleteManifest { repository, digest: manifest.digest(), tags_max: LIMIT, guard: None };
        self.request(Command::UndeleteManifest(undelete));
    }

    pub(super) fn undelete_tag(&mut self, repository: &str, tag: &str) {
        self.request(Command::UndeleteTag(wire::UndeleteTag {
            repository: repository.to_owned(),
            tag: tag.to_owned(),
        }));
    }

    pub(super) fn purge(&mut self, repository: &str, manifest: &Manifest) {
        let purge = wire::PurgeImage { repository: repository.to_owned(), digest: manifest.digest(), guard: None };
        self.request(Command::PurgeImage(purge));
        self.free_hidden_links(repository);
    }

    /// Empties the trash of a repository, except for the manifests in `kept`.
    pub(super) fn empty_trash(&mut self, repository: &str, kept: &[&Manifest]) {
        let id = self.repository_id(repository);
        let mut manifests = self.keys(Table::Trash, &[&id]);
        manifests.retain(|digest| kept.iter().all(|kept| kept.digest() != digest));

        self.request(Command::EmptyTrash(wire::EmptyTrash {
            until_wall: self.cluster().wall,
            manifests,
            tags: self.keys(Table::TrashTag, &[&id]).iter().map(|tag| text(tag)).collect(),
            parts: self.keys(Table::Manifest, &[&id]),
            links: self.keys(Table::Link, &[&id]),
            repository_id: id,
        }));
        self.free_hidden_links(repository);
    }

    /// Proposes all links of the repository; `apply` frees only the hidden ones.
    fn free_hidden_links(&mut self, repository: &str) {
        let id = self.repository_id(repository);
        let with_lease = |digest: Bytes| {
            let link: wire::Link = self.record_at(Table::Link, &[&id, &digest]).unwrap();
            wire::HiddenLink { repository_id: id.clone(), digest, lease: link.eligible_mono }
        };
        let links = self.keys(Table::Link, &[&id]).into_iter().map(with_lease).collect();
        self.request(Command::FreePurged(wire::FreePurged { links, ..Default::default() }));
    }

    pub(super) fn configure_gc(&mut self, delays: wire::GcDelays) {
        self.append(None, vec![Command::ConfigureGc(wire::ConfigureGc { delays: Some(delays) })]);
    }

    /// Turns on `gc.deleteuntagged`, with the length of the grace period.
    pub(super) fn collect_untagged(&mut self) {
        self.configure_gc(wire::GcDelays { untagged_ms: DELAYS.grace_ms, ..DELAYS });
    }

    pub(super) fn set_policy(&mut self, policy: wire::Policy) {
        let policy = wire::Policy { version: self.policy_version() + 1, confirmed: true, ..policy };
        self.request(Command::SetPolicy(wire::SetPolicy { policy: Some(policy) }));
    }

    /// Applies a policy with [`UNDO_MS`], and with one retention rule for all tags.
    pub(super) fn set_retention(&mut self, rule: wire::RetentionRule) {
        let retention = vec![wire::RetentionRule { set: Some(all_tags()), ..rule }];
        let keep = wire::KeepRules { retention, undo_ms: UNDO_MS, ..Default::default() };
        self.set_policy(wire::Policy { keep: Some(keep), ..Default::default() });
    }

    // ------------------------------------------------------------ workers

    /// Retention proposes to remove a tag. It has seen the pulls up to `pulled_mono`.
    pub(super) fn retire_tag_as_of(&mut self, repository: &str, name: &str, pulled_mono: u64) {
        let tag: wire::Tag =
            self.record_at(Table::Tag, &[&self.repository_id(repository), name.as_bytes()]).unwrap_or_default();
        self.request(Command::RemoveTags(wire::RemoveTags {
            policy_version: self.policy_version(),
            repository: repository.to_owned(),
            tags: vec![wire::DueTag { name: name.to_owned(), order: tag.order, pulled_mono }],
            document_version: 0,
        }));
    }

    /// Retention proposes to remove a tag, and has seen all pulls.
    pub(super) fn retire_tag(&mut self, repository: &str, name: &str) {
        self.retire_tag_as_of(repository, name, self.cluster().mono);
    }

    /// Retention proposes to remove all manifests of a repository; `apply` removes the untagged ones that are due.
    pub(super) fn retire_untagged(&mut self, repository: &str) {
        self.request(Command::RemoveImages(wire::RemoveImages {
            policy_version: self.policy_version(),
            repository: repository.to_owned(),
            digests: self.keys(Table::Manifest, &[&self.repository_id(repository)]),
            document_version: 0,
        }));
    }

    pub(super) fn undo_last_run(&mut self) {
        let run = self.cluster().retention.unwrap_or_default().runs;
        self.request(Command::UndoRun(wire::UndoRun { run, after: Bytes::new() }));
    }

    /// Lets time pass without garbage collection.
    pub(super) fn wait(&mut self, ticks: usize) {
        self.append(None, vec![tick(); ticks]);
    }

    /// Lets time pass, with a pass of garbage collection after every second tick.
    pub(super) fn collect_for(&mut self, ticks: usize) {
        for _ in 0..ticks / 2 {
            let mut commands = vec![
                tick(),
                tick(),
                Command::SweepManifests(wire::SweepManifests { limit: LIMIT, untagged: false }),
                Command::PurgeTrash(wire::PurgeTrash { limit: LIMIT }),
                Command::Collect(wire::Collect { limit: LIMIT, links: Vec::new() }),
                Command::StartDelete(wire::StartDelete { limit: LIMIT }),
            ];
            for repository_id in self.keys(Table::Draining, &[]) {
                commands.push(Command::DrainRepository(wire::DrainRepository { repository_id, limit: LIMIT }));
            }
            let keys = self.keys(Table::Deleting, &[]).iter().map(|key| text(key)).collect();
            commands.push(Command::DeletesDone(wire::DeletesDone { keys }));
            self.append(None, commands);
        }
    }
}

pub(super) fn all_tags() -> wire::TagSet {
    wire::TagSet { repositories: vec!["**".to_owned()], tags: vec!["*".to_owned()], ..Default::default() }
}

fn tick() -> Command {
    Command::Tick(wire::Tick { elapsed_ms: TICK_MS, term: 1 })
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}
