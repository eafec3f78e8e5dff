//! `DeleteImage` and the return of its parts. The index 102 lists 100 and 101, and has the referrer 103 and the signature 104.

use super::*;
use crate::query::{RepositoryId, TrashRows};

const ALL: [u8; 5] = [100, 101, 102, 103, 104];

impl Registry {
    pub(super) fn delete_image(&mut self, repository: u8, manifest: u8, tags_version: Option<String>) -> Outcome {
        let delete =
            wire::DeleteImage { repository: name(repository), digest: stored(manifest), guard: None, tags_version };
        self.run(Command::DeleteImage(delete))
    }

    /// Runs collection for much longer than its grace period.
    fn outlast_grace(&mut self) {
        let delays = wire::GcDelays { grace_ms: 60_000, promise_ms: 1_000, ..flotilla_proto::metadata::GC_DELAYS };
        self.run(Command::ConfigureGc(wire::ConfigureGc { delays: Some(delays) }));
        (0..4).for_each(|_| self.act(&Action::Collect));
    }

    fn id(&self) -> RepositoryId {
        self.view().repository(&name(0).parse().unwrap()).unwrap().unwrap().id
    }

    fn pullable(&self) -> Vec<u8> {
        (100..110).filter(|it| self.view().manifest(self.id(), &digest(*it)).unwrap().is_some()).collect()
    }

    fn rows(&self) -> usize {
        let (view, rows) = (self.view(), TrashRows::OnePerRestore);
        view.deleted_manifests(self.id(), rows, None, 9).unwrap().len()
            + view.deleted_tags(self.id(), rows, None, 9).unwrap().len()
    }
}

#[test]
fn an_image_goes_and_returns_with_its_platforms_and_attachments() {
    let mut registry = with_signed_index();
    registry.push(0, 105, &[32], Some(100), "");
    registry.outlast_grace();
    let bytes = registry.view().usage(&name(0)).unwrap().bytes;

    registry.delete_image(0, 102, None);
    assert_eq!((registry.pullable(), registry.count(Table::Tag), registry.rows()), (vec![], 0, 1));
    assert_eq!(registry.view().usage(&name(0)).unwrap().bytes, 0);

    assert!(registry.undelete(0, 102));
    assert_eq!(registry.pullable(), [100, 101, 102, 103, 104, 105]);
    assert_eq!([Table::Tag, Table::Trash, Table::TrashTag].map(|table| registry.count(table)), [2, 0, 0]);
    assert_eq!(registry.view().usage(&name(0)).unwrap().bytes, bytes);

    registry.outlast_grace();
    assert_eq!(registry.pullable().len(), 6);
}

#[test]
fn a_platform_stays_for_its_own_tag_or_another_index_and_returns_with_either_index() {
    let mut registry = with_signed_index();
    registry.push(0, 100, &[1, 2], None, "amd64");
    registry.push(0, 105, &[101], None, "v2");
    registry.delete_image(0, 102, None);
    assert_eq!(registry.pullable(), [100, 101, 105]);

    registry.delete_image(0, 105, None);
    assert_eq!(registry.pullable(), [100]);
    assert!(registry.undelete(0, 102));
    assert_eq!(registry.pullable(), ALL);
}

#[test]
fn a_platform_stays_for_a_push_whose_index_is_still_to_come() {
    let mut registry = with_signed_index();
    registry.push(0, 101, &[1, 4], None, "");
    registry.delete_image(0, 102, None);
    registry.push(0, 105, &[101], None, "v2");
    assert_eq!(registry.pullable(), [101, 105]);
}

#[test]
fn a_new_push_brings_the_attachments_back_but_not_a_withdrawn_one() {
    let mut registry = with_signed_index();
    registry.push(0, 105, &[32], Some(102), "");
    registry.delete_image(0, 105, None);
    registry.delete_image(0, 102, None);
    assert_eq!(registry.view().parts_in_trash(registry.id(), &digest(102)).unwrap(), []);

    registry.push(0, 100, &[1, 2], None, "");
    registry.push(0, 101, &[1, 4], None, "");
    registry.push(0, 102, &[100, 101], None, "v1");
    assert_eq!((registry.pullable(), registry.count(Table::Tag)), (ALL.to_vec(), 2));
}

#[test]
fn leftovers_that_were_deleted_one_by_one_are_found_for_the_restore() {
    let mut registry = with_signed_index();
    [102, 100, 101, 103, 104].into_iter().for_each(|manifest| registry.delete(0, manifest));
    let parts = registry.view().parts_in_trash(registry.id(), &digest(102)).unwrap();
    assert_eq!(BTreeSet::from_iter(parts), BTreeSet::from([100, 101, 103, 104].map(digest)));
}

#[test]
fn an_image_stays_if_it_has_gained_a_tag_since_it_was_shown() {
    let mut registry = with_signed_index();
    let version = |registry: &Registry| registry.view().tags_version(registry.id(), &digest(102)).unwrap();
    let shown = version(&registry);
    registry.push(0, 102, &[100, 101], None, "prod");
    assert!(matches!(registry.delete_image(0, 102, shown), Outcome::PreconditionFailed(_)));
    assert_eq!(registry.pullable(), ALL);

    assert!(matches!(registry.delete_image(0, 102, version(&registry)), Outcome::Done(_)));
}

#[test]
fn an_image_that_does_not_fit_restores_none_of_its_parts() {
    let mut registry = with_signed_index();
    registry.delete_image(0, 102, None);
    // The platforms would fit, but not the attachments as well.
    let guard = wire::Guard { quotas: vec![wire::Quota { namespace: name(0), bytes: 30 }], ..Default::default() };
    let undelete = wire::UndeleteManifest { repository: name(0), digest: stored(102), tags_max: 9, guard: Some(guard) };
    assert!(matches!(registry.run(Command::UndeleteManifest(undelete)), Outcome::Forbidden(_)));
    assert_eq!(registry.pullable(), [0; 0]);
}

#[test]
fn collection_frees_all_of_a_deleted_image() {
    let mut registry = with_signed_index();
    registry.outlast_grace();
    registry.delete_image(0, 102, None);
    registry.outlast_grace();
    assert_eq!([Table::Manifest, Table::Trash, Table::Link].map(|table| registry.count(table)), [0; 3]);
}

#[test]
fn a_withdrawn_signature_returns_neither_with_a_shared_platform_nor_with_an_image_that_was_pushed_again() {
    let mut registry = with_signed_index();
    registry.push(0, 105, &[32], Some(101), "");
    registry.push(0, 106, &[101], None, "v2");
    [102, 105, 106].into_iter().for_each(|manifest| _ = registry.delete_image(0, manifest, None));
    assert_eq!(registry.view().parts_in_trash(registry.id(), &digest(102)).unwrap(), []);

    registry.push(0, 100, &[1, 2], None, "");
    registry.push(0, 101, &[1, 4], None, "");
    registry.push(0, 102, &[100, 101], None, "v3");
    registry.delete_image(0, 103, None);
    assert_eq!(registry.view().parts_in_trash(registry.id(), &digest(102)).unwrap(), []);
}

#[test]
fn an_image_has_its_own_row_once_its_deleted_tag_is_in_use_again() {
    let mut registry = with_signed_index();
    let untag = wire::DeleteTag { repository: name(0), tag: "v1".to_owned(), ..Default::default() };
    registry.run(Command::DeleteTag(untag));
    registry.delete_image(0, 102, None);
    assert_eq!(registry.rows(), 1);

    registry.push(0, 105, &[32], None, "v1");
    assert_eq!(registry.rows(), 2);
}
