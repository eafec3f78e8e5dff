//! Deletes, garbage collection and retention.

use super::*;

/// Tags move, and tags, images and indexes go to the trash and back. The upgrade finds a record in each indexed table.
pub(super) fn deletes(log: &mut Recorder) {
    let (one, two) = (image("one"), image("two"));
    let platforms = index(&[&image("amd64"), &image("arm64")]);
    log.push(APP, &one, &["v1", "latest"]);
    log.push(APP, &two, &["v2", "latest"]);
    log.push(OTHER, &platforms, &["v1"]);
    log.untag(APP, "v1");
    log.delete(APP, &two);
    log.upgrade();

    log.undelete_tag(APP, "v1");
    log.undelete(APP, &two);
    log.delete(OTHER, &platforms);
    log.undelete(OTHER, &platforms);
    log.delete(OTHER, &platforms);
    log.delete(APP, &one);
}

pub(super) fn deletes_with_events(log: &mut Recorder) {
    let settings = Some(wire::EventSettings { on: true, keep_ms: UNDO_MS, bytes_max: 1 << 20 });
    log.request(Command::ConfigureEvents(wire::ConfigureEvents { settings, endpoints: Vec::new() }));
    deletes(log);
}

pub(super) fn deleted_repositories(log: &mut Recorder) {
    for repository in [APP, OTHER] {
        log.push(repository, &image("one"), &["v1"]);
    }
    log.request(Command::DeleteRepository(wire::DeleteRepository { repository: APP.to_owned(), guard: None }));
    log.upgrade();

    let trash = || Command::TrashRepository(wire::TrashRepository { repository: OTHER.to_owned(), guard: None });
    let undelete = wire::UndeleteRepository { repository: OTHER.to_owned(), new_name: OTHER.to_owned() };
    log.request(trash());
    log.request(Command::UndeleteRepository(undelete));
    log.request(trash());
}

/// An index and an image lose their tags by a push, and stay for a rollback. The index gets its tag back.
pub(super) fn replaced_images(log: &mut Recorder) {
    log.collect_untagged();
    log.set_retention(keep_last());
    let platforms = index(&[&image("amd64")]);
    log.push(APP, &platforms, &["latest"]);
    log.push(APP, &image("next"), &["latest"]);
    log.upgrade();
    log.push(APP, &platforms, &["latest"]);
}

/// `gc.deleteuntagged` meets an image whose lease was renewed, and an index of which only a platform was pulled.
pub(super) fn untagged_images(log: &mut Recorder) {
    log.collect_untagged();
    let (renewed, platform) = (image("renewed"), image("platform"));
    log.push(APP, &renewed, &[]);
    log.push(APP, &index(&[&platform]), &[]);
    log.upgrade();

    log.wait(1);
    log.touch(APP, &renewed);
    log.pull(APP, &platform);
}

pub(super) fn retention(log: &mut Recorder) {
    log.set_retention(wire::RetentionRule { pulled_ms: 4 * TICK_MS, ..keep_last() });

    // Clients pull this image by its digest.
    let pulled = image("pulled");
    log.push(APP, &pulled, &["pulled"]);
    log.pull(APP, &pulled);
    log.retire_tag(APP, "pulled");

    // A platform of a nested index is pulled after retention has looked.
    let platform = image("platform");
    log.push(APP, &index(&[&index(&[&platform])]), &["nested"]);
    log.pull(APP, &platform);
    log.retire_tag_as_of(APP, "nested", 0);

    // A rollback of `latest` may need this index.
    log.push(APP, &index(&[&image("amd64")]), &["build", "latest"]);
    log.push(APP, &image("next"), &["latest"]);
    log.retire_tag(APP, "build");

    // The referrer of this image must stay as long as the run can be undone.
    let plain = image("plain");
    log.push(APP, &plain, &["plain"]);
    log.push(APP, &referrer("sbom", &plain), &[]);
    log.retire_tag(APP, "plain");
    log.upgrade();
    log.collect_for(4);
    log.undo_last_run();
}

/// A delete trips the breaker. Retention then proposes a removal, and an operator resumes collection.
pub(super) fn breaker(log: &mut Recorder) {
    log.configure_gc(wire::GcDelays { breaker_permille: 0, breaker_floor: 1, ..DELAYS });
    log.set_retention(keep_last());
    let deleted = image("deleted");
    log.push(APP, &deleted, &["v1"]);
    log.push(APP, &image("old"), &["v2"]);
    log.delete(APP, &deleted);
    log.collect_for(4);

    log.retire_tag(APP, "v2");
    log.request(Command::SetGcMode(wire::SetGcMode::default()));
}
