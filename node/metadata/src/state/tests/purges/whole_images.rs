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
    let bytes = registry.view().usage(&name(0)).unwrap().bytes;

    registry.delete_image(0, 102, None);
    assert_eq!((registry.pullable(), registry.count(Table::Tag), registry.rows()), (vec![], 0, 1));
    assert_eq!(registry.view().usage(&name(0)).unwrap().bytes, 0);

    assert!(registry.undelete(0, 102));
    assert_eq!(registry.pullable(), [100, 101, 102, 103, 104, 105]);
    assert_eq!([Table::Tag, Table::Trash, Table::TrashTag].map(|table| registry.count(table)), [2, 0, 0]);
    assert_eq!(registry.view().usage(&name(0)).unwrap().bytes, bytes);

    (0..3).for_each(|_| registry.act(&Action::Collect));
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
fn an_image_that_does_not_fit_restores_none_of_its_platforms() {
    let mut registry = with_signed_index();
    registry.delete_image(0, 102, None);
    // Each platform would fit alone.
    let guard = wire::Guard { quotas: vec![wire::Quota { namespace: name(0), bytes: 6 }], ..Default::default() };
    let undelete = wire::UndeleteManifest { repository: name(0), digest: stored(102), tags_max: 9, guard: Some(guard) };
    assert!(matches!(registry.run(Command::UndeleteManifest(undelete)), Outcome::Forbidden(_)));
    assert_eq!(registry.pullable(), [0; 0]);
}

#[test]
fn collection_frees_all_of_a_deleted_image() {
    let mut registry = with_signed_index();
    registry.delete_image(0, 102, None);
    (0..60).for_each(|_| registry.act(&Action::Collect));
    assert_eq!([Table::Manifest, Table::Trash, Table::Link].map(|table| registry.count(table)), [0; 3]);
}
