//! Purges: their rules, and that a plan predicts their effects.

mod everywhere;
mod parts;
mod whole_images;

use super::*;
use crate::state::levels;
use crate::{
    inspect::{ImageRefusal, PurgePlan, PurgeTarget},
    state::{LaterPurges, repeat_purges},
};
use flotilla_proto::{
    metadata::{HOUR_MS, PURGE_PLANS_LEVEL},
    oci::cosign,
};
use std::collections::BTreeSet;

/// Blob `n` has `n` bytes. Manifests have numbers from 100 on.
#[derive(Clone)]
struct Registry {
    tables: MemoryTables,
    index: u64,
}

impl Registry {
    fn new() -> Self {
        Self::at_level(PURGE_PLANS_LEVEL)
    }

    fn at_level(level: u32) -> Self {
        let mut registry = Self { tables: MemoryTables::new(), index: 0 };
        registry.run(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level }));
        (0..3).for_each(|_| registry.pass(1));
        registry
    }

    /// Each command has a later wall time than the one before.
    fn run(&mut self, command: Command) -> Outcome {
        let outcome = self.run_unchecked(command);
        self.assert_consistent();
        outcome
    }

    fn run_unchecked(&mut self, command: Command) -> Outcome {
        self.index += 1;
        one(&mut self.tables, self.index, operation(Bytes::new(), self.index, command))
    }

    fn assert_consistent(&self) {
        assert_eq!(violations(&self.tables).unwrap(), Vec::<String>::new());
    }

    fn view(&self) -> View {
        View::new(Arc::new(self.tables.clone()))
    }

    fn pass(&mut self, elapsed_ms: u64) {
        self.run(Command::Tick(wire::Tick { elapsed_ms, term: 1 }));
    }

    fn new_id(&self) -> Bytes {
        Bytes::copy_from_slice(&u128::from(self.index).to_be_bytes())
    }

    fn upload(&mut self, repository: u8, blob: u8) {
        self.upload_unchecked(repository, blob);
        self.assert_consistent();
    }

    fn upload_unchecked(&mut self, repository: u8, blob: u8) {
        let session_id = self.new_id();
        let open = wire::OpenSession {
            session_id: session_id.clone(),
            repository: name(repository),
            algorithm: 1,
            idle_ms: HOUR_MS,
            hard_ms: HOUR_MS,
        };
        self.run_unchecked(Command::OpenSession(open));

        let segment = wire::Segment { key: format!("0/{}", self.index), length: blob.into(), ..Default::default() };
        self.run_unchecked(Command::CommitBlob(wire::CommitBlob {
            session_id,
            at: 0,
            segment: Some(segment),
            digest: stored(blob),
            size: blob.into(),
            new_repository_id: self.new_id(),
        }));
    }

    /// Uploads the blobs that the repository lacks. Numbers from 100 on among the `content` are children.
    fn push(&mut self, repository: u8, manifest: u8, content: &[u8], subject: Option<u8>, tag: &str) {
        let (children, blobs): (Vec<u8>, Vec<u8>) = content.iter().partition(|number| **number >= 100);
        for blob in &blobs {
            if !self.serves(repository, *blob) {
                self.upload(repository, *blob);
            }
        }
        self.run(Command::PutManifest(wire::PutManifest {
            repository: name(repository),
            digest: stored(manifest),
            blobs: blobs.into_iter().map(stored).collect(),
            children: children.into_iter().map(stored).collect(),
            subject: subject.map(stored),
            tags: Vec::from_iter(Some(tag.to_owned()).filter(|tag| !tag.is_empty())),
            new_repository_id: self.new_id(),
            ..Default::default()
        }));
    }

    fn delete(&mut self, repository: u8, manifest: u8) {
        let delete =
            wire::DeleteManifest { repository: name(repository), digest: stored(manifest), tags_max: 9, guard: None };
        self.run(Command::DeleteManifest(delete));
    }

    fn undelete(&mut self, repository: u8, manifest: u8) -> bool {
        let undelete =
            wire::UndeleteManifest { repository: name(repository), digest: stored(manifest), tags_max: 9, guard: None };
        matches!(self.run(Command::UndeleteManifest(undelete)), Outcome::Undeleted(_))
    }

    fn mark_suspect(&mut self, blob: u8) {
        if let Some(found) = self.view().blob_anywhere(&digest(blob)).unwrap() {
            self.run(Command::MarkSuspect(wire::MarkSuspect {
                digest: stored(blob),
                segment_list: found.segment_list,
            }));
        }
    }

    fn report_running(&mut self, reference: &str) {
        let added = vec![wire::RunningImage { repository: name(0), reference: reference.to_owned() }];
        let by = Some("robot".to_owned());
        self.run(Command::ReportRunning(wire::ReportRunning {
            source: "prod".to_owned(),
            by,
            added,
            ..Default::default()
        }));
    }

    fn serves(&self, repository: u8, blob: u8) -> bool {
        let view = self.view();
        let found = view.repository(&name(repository).parse().unwrap()).unwrap();
        found.is_some_and(|found| view.blob(found.id, &digest(blob)).unwrap().is_some())
    }

    fn count(&self, table: Table) -> usize {
        records::scan(&self.tables, table, &[], usize::MAX).unwrap().len()
    }

    /// `REPOSITORY@DIGEST` for each live and deleted manifest, with the id of its repository.
    fn manifests(&self) -> BTreeSet<(String, Vec<u8>)> {
        let view = self.view();
        let records =
            [Table::Manifest, Table::Trash].map(|table| records::scan(&self.tables, table, &[], usize::MAX).unwrap());
        let name = |(record, _): (Vec<u8>, _)| {
            let repository = view.repository_record(&record[1..17]).unwrap().unwrap().name;
            (format!("{repository}@{}", crate::inspect::digest_text(&record[17..])), record[1..17].to_vec())
        };
        records.into_iter().flatten().map(name).collect()
    }

    fn has(&self, repository: u8, manifest: u8) -> bool {
        self.manifests().iter().any(|(image, _)| *image == format!("{}@{}", name(repository), digest(manifest)))
    }

    fn plan(&self, repository: u8, manifest: u8) -> Result<PurgePlan, ImageRefusal> {
        let target = PurgeTarget::Image(name(repository).parse().unwrap(), digest(manifest));
        self.view().plan_image_purge(&target).unwrap()
    }

    fn purge(&mut self, repository: u8, manifest: u8) -> Result<PurgePlan, ImageRefusal> {
        let plan = self.plan(repository, manifest)?;
        self.execute(&plan);
        Ok(plan)
    }

    fn purge_everywhere(&mut self, content: u8) -> Result<PurgePlan, ImageRefusal> {
        let plan = self.view().plan_image_purge(&PurgeTarget::Everywhere(digest(content))).unwrap()?;
        self.execute(&plan);
        assert!(self.manifests().iter().all(|(image, _)| !image.ends_with(&digest(content).to_string())));
        assert_eq!(self.view().blob_anywhere(&digest(content)).unwrap(), None);
        Ok(plan)
    }

    /// The first step of a purge, as a node does it.
    fn remove_manifests(&mut self, plan: &PurgePlan) {
        if self.view().cluster().unwrap().feature_level == levels::PURGE_RECORDS.0 {
            let wire::PurgeManifests { repository, images, .. } = plan.image_commands[0].clone();
            self.run(Command::PurgeImage(wire::PurgeImage { repository, digest: images[0].clone(), guard: None }));
            return;
        }
        for command in &plan.image_commands {
            while let Outcome::ManifestShrunk(_) = self.run(Command::PurgeManifests(command.clone())) {}
        }
    }

    /// Both steps. Checks that exactly the listed manifests and bytes go.
    fn execute(&mut self, plan: &PurgePlan) {
        let before = self.manifests();
        self.remove_manifests(plan);
        assert_eq!(self.free(&|digest| plan.blobs.contains_key(digest)), plan.report.bytes);

        let after = self.manifests();
        let gone = Vec::from_iter(before.difference(&after).map(|(image, _)| image));
        let mut listed = Vec::from_iter(plan.report.manifests.iter().map(|manifest| &manifest.image));
        listed.sort();
        assert_eq!(gone, listed);
        assert!(plan.report.kept_manifests.iter().all(|kept| after.iter().any(|(image, _)| *image == kept.image)));

        let is_stored = |text: &str| self.view().blob_anywhere(&text.parse().unwrap()).unwrap().is_some();
        assert!(plan.report.layers.iter().all(|layer| !is_stored(&layer.digest)));
        assert!(plan.report.kept_layers.iter().all(|layer| is_stored(&layer.digest)));
    }

    /// The same for the trash.
    fn empty_trash(&mut self, until_wall: u64) -> PurgePlan {
        let plan = self.view().plan_trash_purge(until_wall).unwrap();
        for command in plan.trash_commands.clone() {
            self.run(Command::EmptyTrash(command));
        }
        for repository_id in plan.repositories.clone() {
            self.run(Command::DrainRepository(wire::DrainRepository { repository_id, limit: 1_000 }));
        }
        assert_eq!(self.free(&|_| true), plan.report.bytes);
        plan
    }

    /// Frees all hidden links, and the selected condemned lists. Returns the bytes that this releases.
    fn free(&mut self, is_selected: &dyn Fn(&[u8]) -> bool) -> u64 {
        let view = self.view();
        let links = view.hidden_links(None, 500).unwrap();
        let lists = view.condemned_lists(is_selected).unwrap().into_iter().map(|(id, _)| id).collect();
        match self.run(Command::FreePurged(wire::FreePurged { links, lists, ..Default::default() })) {
            Outcome::Collected(freed) => freed.bytes,
            other => panic!("{other:?}"),
        }
    }
}

/// Repository 0 has the index 102, tagged `v1`, with two platforms, an attachment and a signature. Its blobs are 1, 2, 4, 8 and 16.
fn with_signed_index() -> Registry {
    let mut registry = Registry::new();
    registry.push(0, 100, &[1, 2], None, "");
    registry.push(0, 101, &[1, 4], None, "");
    registry.push(0, 102, &[100, 101], None, "v1");
    registry.push(0, 103, &[8], Some(102), "");
    let (signature, _) = cosign::tags(&digest(102)).next().unwrap();
    registry.push(0, 104, &[16], None, signature.as_str());
    registry
}

#[test]
fn an_image_goes_with_all_its_parts_whether_it_is_live_or_deleted() {
    let tables = [Table::Manifest, Table::Tag, Table::Trash, Table::TrashTag, Table::Link, Table::Blob];
    for (is_deleted, is_named) in [(false, true), (true, true), (true, false)] {
        let mut registry = with_signed_index();
        if is_deleted {
            registry.delete(0, 102);
        }

        let plan = if is_named { registry.purge(0, 102).unwrap() } else { registry.empty_trash(u64::MAX) };
        assert_eq!((plan.report.bytes, plan.report.lost.first), (31, vec!["team/app0:v1".to_owned()]));
        assert_eq!(tables.map(|table| registry.count(table)), [0; 6]);
        assert!(!registry.undelete(0, 102));
    }
}

#[test]
fn layers_and_platforms_that_others_need_stay_and_their_holders_are_named() {
    let mut registry = with_signed_index();
    registry.push(0, 105, &[100], None, "old");
    registry.delete(0, 105);
    registry.push(1, 106, &[4], None, "copy");
    registry.upload(2, 8);

    let report = registry.purge(0, 102).unwrap().report;
    let holders = Vec::from_iter(report.kept_layers.iter().map(|it| (it.bytes, it.holders.first.join(", "))));
    let platform = format!("team/app0@{}", digest(100));
    let expected = [
        (1, platform.clone()),
        (2, platform),
        (4, "team/app1:copy".to_owned()),
        (8, "team/app2 (unfinished push)".to_owned()),
    ];
    assert_eq!((report.bytes, holders), (16, expected.to_vec()));
    assert_eq!([1, 2, 4, 8].map(|blob| registry.serves(0, blob)), [true, true, false, false]);
    assert!(registry.undelete(0, 105));
}

#[test]
fn the_layers_of_parts_that_stay_are_named_at_any_depth() {
    let mut registry = Registry::new();
    registry.push(0, 100, &[1], None, "");
    registry.push(0, 101, &[100], None, "inner");
    registry.push(0, 102, &[101], None, "outer");
    registry.push(0, 103, &[2], Some(102), "provenance");
    registry.push(0, 104, &[4], Some(103), "");

    let report = registry.purge(0, 102).unwrap().report;
    let holders = Vec::from_iter(report.kept_layers.iter().map(|it| (it.bytes, it.holders.first.join(", "))));
    let expected = [
        (1, "team/app0:inner".to_owned()),
        (2, "team/app0:provenance".to_owned()),
        (4, format!("team/app0@{}", digest(104))),
    ];
    assert_eq!((report.bytes, holders), (0, expected.to_vec()));
}

#[test]
fn a_platform_and_a_running_image_are_refused_and_the_trash_keeps_what_runs() {
    for reference in ["v1".to_owned(), digest(102).to_string(), digest(100).to_string()] {
        let mut registry = with_signed_index();
        assert_eq!(registry.purge(0, 100).unwrap_err(), ImageRefusal::ListedBy("team/app0:v1".to_owned()));

        registry.report_running(&reference);
        let runs = ImageRefusal::Runs("team/app0:v1".to_owned(), vec!["prod".to_owned()]);
        assert_eq!(registry.purge(0, 102).unwrap_err(), runs);
        registry.delete(0, 102);
        assert_eq!(registry.purge(0, 102).unwrap_err(), runs);

        let report = registry.empty_trash(u64::MAX).report;
        assert_eq!((report.bytes, report.running.first), (0, vec!["team/app0:v1".to_owned()]));
        assert!(registry.undelete(0, 102));
        assert_eq!([Table::Manifest, Table::Tag].map(|table| registry.count(table)), [5, 2]);
    }
}

#[test]
fn an_image_that_runs_under_a_deleted_tag_stays() {
    let mut registry = with_signed_index();
    registry.report_running("v1");
    registry.run(Command::DeleteTag(wire::DeleteTag {
        repository: name(0),
        tag: "v1".to_owned(),
        ..Default::default()
    }));
    let runs = ImageRefusal::Runs(format!("team/app0@{}", digest(102)), vec!["prod".to_owned()]);
    assert_eq!(registry.purge(0, 102).unwrap_err(), runs);

    registry.delete(0, 102);
    assert_eq!(registry.empty_trash(u64::MAX).report.bytes, 0);
    assert!(registry.undelete(0, 102));
}

#[test]
fn a_platform_of_an_index_in_the_trash_is_refused() {
    let mut registry = with_signed_index();
    registry.delete(0, 102);
    assert_eq!(registry.purge(0, 100).unwrap_err(), ImageRefusal::ListedBy("team/app0:v1".to_owned()));
    assert!(registry.undelete(0, 102));
}

#[test]
fn a_mount_without_a_source_needs_a_link_that_is_not_hidden() {
    let mut registry = Registry::new();
    registry.push(0, 100, &[1, 2], None, "leak");
    registry.push(1, 101, &[2], None, "other");
    registry.remove_manifests(&registry.plan(0, 100).unwrap());

    for blob in [1, 2] {
        let mount =
            wire::MountBlob { from: None, to: name(2), digest: stored(blob), new_repository_id: registry.new_id() };
        registry.run(Command::MountBlob(mount));
    }
    assert_eq!([1, 2].map(|blob| registry.serves(2, blob)), [false, true]);
}

#[test]
fn what_is_deleted_after_the_preview_can_still_be_undeleted() {
    let mut registry = with_signed_index();
    registry.push(0, 105, &[1, 32], None, "old");
    registry.delete(0, 105);
    let preview = registry.view().cluster().unwrap().wall;
    registry.delete(0, 102);

    assert_eq!(registry.empty_trash(preview).report.bytes, 32);
    assert!(registry.undelete(0, 102));
    assert_eq!([Table::Manifest, Table::Tag].map(|table| registry.count(table)), [5, 2]);
}

#[test]
fn older_copies_go_with_their_blob_and_stay_while_it_lives() {
    let mut registry = Registry::new();
    registry.push(0, 100, &[1], None, "kept");
    registry.push(0, 101, &[2], None, "purged");
    [1, 2].into_iter().for_each(|blob| registry.upload(0, blob));

    assert_eq!(registry.empty_trash(u64::MAX).report.bytes, 0);
    assert_eq!(registry.purge(0, 101).unwrap().report.bytes, 2 + 2);
    assert_eq!(registry.count(Table::Condemned), 1);
}

#[test]
fn a_suspect_blob_goes_with_the_trash_unless_an_image_needs_it() {
    let mut registry = Registry::new();
    registry.push(0, 100, &[1], None, "broken");
    [2, 4].into_iter().for_each(|blob| registry.upload(0, blob));
    [1, 2].into_iter().for_each(|blob| registry.mark_suspect(blob));

    assert_eq!(registry.empty_trash(u64::MAX).report.bytes, 2);
    let is_stored = |blob| registry.view().blob_anywhere(&digest(blob)).unwrap().is_some();
    assert_eq!([1, 2, 4].map(is_stored), [true, false, true]);
    assert_eq!(registry.view().cluster().unwrap().suspects, 1);
}

#[derive(Clone, Debug)]
enum Action {
    Push { repository: u8, manifest: u8, tag: &'static str },
    Upload(u8, u8),
    MarkSuspect(u8),
    Delete(u8, u8),
    DeleteImage(u8, u8),
    Undelete(u8, u8),
    DeleteRepository(u8),
    Collect,
    Purge(u8, u8),
    PurgeEverywhere(u8),
    Upgrade,
    EmptyTrash,
}

fn action() -> impl Strategy<Value = Action> {
    let image = || (0..2_u8, 100..108_u8);
    prop_oneof![
        8 => (image(), prop::sample::select(vec!["", "a", "b", "c"]))
            .prop_map(|((repository, manifest), tag)| Action::Push { repository, manifest, tag }),
        1 => (0..2_u8, 1..8_u8).prop_map(|(repository, blob)| Action::Upload(repository, blob)),
        1 => (1..8_u8).prop_map(Action::MarkSuspect),
        3 => image().prop_map(|(repository, manifest)| Action::Delete(repository, manifest)),
        3 => image().prop_map(|(repository, manifest)| Action::DeleteImage(repository, manifest)),
        2 => image().prop_map(|(repository, manifest)| Action::Undelete(repository, manifest)),
        1 => (0..2_u8).prop_map(Action::DeleteRepository),
        1 => Just(Action::Collect),
        2 => image().prop_map(|(repository, manifest)| Action::Purge(repository, manifest)),
        1 => prop_oneof![1..8_u8, 100..108_u8].prop_map(Action::PurgeEverywhere),
        1 => Just(Action::Upgrade),
        1 => Just(Action::EmptyTrash),
    ]
}

impl Registry {
    fn act(&mut self, action: &Action) {
        match *action {
            Action::Push { repository, manifest, tag } => {
                let (content, subject): (&[u8], _) = match manifest {
                    105 => (&[100, 101], None),
                    106 => (&[101, 102], None),
                    107 => (&[7], Some(105)),
                    _ => (&[manifest - 99, manifest - 98], None),
                };
                for child in content.iter().filter(|number| **number >= 100) {
                    self.act(&Action::Push { repository, manifest: *child, tag: "" });
                }
                self.push(repository, manifest, content, subject, tag);
            }
            Action::Upload(repository, blob) => self.upload(repository, blob),
            Action::MarkSuspect(blob) => self.mark_suspect(blob),
            Action::Delete(repository, manifest) => self.delete(repository, manifest),
            Action::DeleteImage(repository, manifest) => {
                self.act(&Action::Upgrade);
                self.delete_image(repository, manifest, None);
            }
            Action::Undelete(repository, manifest) => _ = self.undelete(repository, manifest),
            Action::DeleteRepository(repository) => {
                self.run(Command::TrashRepository(wire::TrashRepository { repository: name(repository), guard: None }));
            }
            Action::Collect => {
                (0..25).for_each(|_| self.pass(HOUR_MS / 2));
                self.run(Command::PurgeTrash(wire::PurgeTrash { limit: 1_000 }));
                self.run(Command::SweepManifests(wire::SweepManifests { limit: 1_000, untagged: false }));
                self.run(Command::Collect(wire::Collect { limit: 1_000, links: Vec::new() }));
                self.run(Command::StartDelete(wire::StartDelete { limit: 1_000 }));
            }
            Action::Purge(repository, manifest) => _ = self.purge(repository, manifest),
            Action::PurgeEverywhere(content) => {
                self.act(&Action::Upgrade);
                _ = self.purge_everywhere(content);
            }
            Action::Upgrade => {
                _ = self.run(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level: PURGE_PLANS_LEVEL }))
            }
            Action::EmptyTrash => _ = self.empty_trash(u64::MAX),
        }
    }

    /// Repeats the purges of a `later` state, as a restore does.
    fn restore(&mut self, later: &Self) {
        let view = self.view();
        let mut purges = LaterPurges::default();
        let mut lists = BTreeSet::new();
        for (entry, record) in later.view().purges(None, usize::MAX).unwrap() {
            purges.records.push((entry, prost::Message::encode_to_vec(&record)));
            purges.blobs.extend((!record.blob.is_empty()).then_some(record.blob));
            let image = (record.repository, record.digest);
            purges.with_recorded_parts.extend(record.has_recorded_parts.then(|| image.clone()));
            match view.object(&record.object).unwrap().and_then(|object| object.state) {
                Some(wire::object::State::Live(list)) => _ = lists.insert(list),
                _ => _ = purges.images.insert(image),
            }
        }
        purges.blobs.extend(view.blobs_with_lists(&lists).unwrap().iter().map(|(it, _)| Bytes::from(it.to_bytes())));

        repeat_purges(&mut self.tables, &purges).unwrap();
        self.assert_consistent();
        assert_eq!(self.view().blobs_with_lists(&lists).unwrap(), []);

        // A repair would fetch the objects of these lists from the second store.
        let condemned = self.view().condemned_lists(&|_| true).unwrap();
        assert!(condemned.iter().all(|(id, _)| !lists.contains(&id.segment_list)));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases()))]

    /// Each command also checks the invariants, and each purge its plan.
    #[test]
    fn a_plan_predicts_the_freed_bytes_and_a_restore_repeats_the_purge(
        level in levels::PURGE_RECORDS.0..=PURGE_PLANS_LEVEL,
        before in prop::collection::vec(action(), 0..25),
        after in prop::collection::vec(action(), 0..15),
    ) {
        let mut registry = Registry::at_level(level);
        before.iter().for_each(|action| registry.act(action));
        let mut restored = registry.clone();
        after.iter().for_each(|action| registry.act(action));

        let mut live = registry.tables.clone();
        live.retain(|entry, _| entry[0] == Table::Tag as u8 && registry.tables.contains_key(&key(Table::RepositoryName, &[&entry[1..17]])));
        registry.empty_trash(u64::MAX);
        prop_assert_eq!(registry.count(Table::Tag), live.len());
        prop_assert_eq!([Table::Trash, Table::TrashTag, Table::Draining].map(|table| registry.count(table)), [0; 3]);

        let breakdown = registry.view().storage_breakdown(&|| false).unwrap().unwrap();
        prop_assert_eq!(breakdown.bytes.get(&crate::query::Purpose::Trash), None);
        restored.restore(&registry);
    }
}
