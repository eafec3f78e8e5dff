//! Blobs that arrive twice, late, from an upstream, or from registry:2.

use super::*;
use flotilla_proto::metadata::{OLD_TREE, UNKNOWN_PUSH_TIME};
use wire::{adopt_item::Change, update_adoption::Step};

const FOREIGN_LAYER: &str = "foreign layer";

/// A blob is uploaded again, first with one store and then with two.
pub(super) fn second_upload(log: &mut Recorder) {
    log.request(Command::CreateStore(wire::CreateStore::default()));
    log.push(APP, &image("one"), &["v1"]);
    log.upload(APP, "one");

    // `apply` itself refuses this command below its level.
    let step = wire::update_stores::Step::Report(wire::SecondStore { id: 1, is_whole: true, ..Default::default() });
    log.append(None, vec![Command::UpdateStores(wire::UpdateStores { step: Some(step) })]);
    log.upload(APP, "one");
    log.upgrade();
    log.upload(OTHER, "one");
}

fn windows_image() -> Manifest {
    Manifest { foreign_layer: Some(FOREIGN_LAYER.to_owned()), ..image("windows") }
}

/// The second `PUT` of a manifest names more blobs than the first: under the same tag, and by its digest.
pub(super) fn late_foreign_layer(log: &mut Recorder) {
    for (repository, tags) in [(APP, &["v1"][..]), (OTHER, &[])] {
        log.push(repository, &windows_image(), &["v1"]);
        log.upload(repository, FOREIGN_LAYER);
        log.push(repository, &windows_image(), tags);
    }
    log.upgrade();
}

/// After the second `PUT`, the image goes to the trash and returns, once by an undelete and once by a push.
pub(super) fn late_foreign_layer_of_deleted_image(log: &mut Recorder) {
    let windows = windows_image();
    log.push(APP, &windows, &["v1"]);
    log.upload(APP, FOREIGN_LAYER);
    log.push(APP, &windows, &["v2"]);
    log.delete(APP, &windows);
    log.undelete(APP, &windows);
    log.delete(APP, &windows);
    log.push(APP, &windows, &["v3"]);
}

/// A manifest is cached, cached again with one more blob, and evicted.
pub(super) fn cache(log: &mut Recorder) {
    const CACHED: &str = "hub.test/app";
    let windows = windows_image();
    for blob in ["windows", FOREIGN_LAYER] {
        log.upload(CACHED, blob);
        let manifest = Some(log.put_command(CACHED, &windows, &["v1"]));
        log.request(Command::CacheManifest(wire::CacheManifest { manifest }));
    }
    log.wait(1);
    log.pull(CACHED, &windows);
    log.upgrade();
    log.request(Command::EvictManifests(wire::EvictManifests { until_mono: log.cluster().mono, limit: 10 }));
}

/// The link of registry:2 for a manifest.
fn revision_link(manifest: &Manifest) -> String {
    format!("{APP}/_manifests/revisions/sha256/{}/link", digest_of(&manifest.body()).hex())
}

/// The link of registry:2 for a tag.
fn tag_link(name: &str) -> String {
    format!("{APP}/_manifests/tags/{name}/current/link")
}

fn adopted_item(link: String, change: Change) -> wire::AdoptItem {
    let at_wall = START_WALL - TICK_MS;
    wire::AdoptItem { link, at_wall, repository: APP.to_owned(), change: Some(change), ..Default::default() }
}

fn steer(step: Step) -> Command {
    Command::UpdateAdoption(wire::UpdateAdoption { step: Some(step) })
}

fn adopt(log: &mut Recorder, config: &str, tag: Option<&str>) {
    let manifest = image(config);
    let key = format!("{OLD_TREE}blobs/{}/data", digest_of(config).hex());
    let segment = Some(wire::Segment { key, length: config.len() as u64, ..Default::default() });
    let blob = wire::AdoptBlob { digest: stored_digest_of(config), segment_list: log.new_id(), segment };

    let put = Change::Manifest(Box::new(log.put_command(APP, &manifest, &[])));
    let mut items = vec![wire::AdoptItem { blobs: vec![blob], ..adopted_item(revision_link(&manifest), put) }];
    if let Some(name) = tag {
        let change = Change::Tag(wire::AdoptTag { name: name.to_owned(), digest: manifest.digest() });
        items.push(adopted_item(tag_link(name), change));
    }
    log.request(Command::Adopt(wire::Adopt { items, ..Default::default() }));
}

/// Retention and collection meet adopted images before the commit. A copy from another registry has no push time.
pub(super) fn adoption(log: &mut Recorder) {
    log.collect_untagged();
    log.set_retention(keep_last());
    log.request(steer(Step::Begin(true)));
    adopt(log, "tagged", Some("v1"));
    adopt(log, "untagged", None);

    let forgotten = wire::AdoptBase { link: revision_link(&image("gone")), digest: None };
    log.request(steer(Step::Rebase(wire::AdoptBases { bases: vec![forgotten] })));
    log.retire_tag(APP, "v1");
    log.collect_for(4);

    log.request(steer(Step::Report(wire::AdoptionReport { pass: 1, finished: true, ..Default::default() })));
    log.request(steer(Step::Commit(true)));

    log.upload(OTHER, "copied");
    let copy = log.put_command(OTHER, &image("copied"), &["v1"]);
    log.request(Command::PutManifest(wire::PutManifest { pushed_wall: Some(UNKNOWN_PUSH_TIME), ..copy }));
}

/// registry:2 loses two tags that are named after a running image: one of that image itself, and one of another image.
pub(super) fn adopted_digest_tags(log: &mut Recorder) {
    let (own_tag, other_tag) = (image("first").digest_tag(), image("second").digest_tag());
    log.request(steer(Step::Begin(true)));
    for (config, tag) in [("first", "v1"), ("second", "v2"), ("first", own_tag.as_str()), ("third", other_tag.as_str())]
    {
        adopt(log, config, Some(tag));
    }

    let running = ["v1", "v2"].map(|tag| wire::RunningImage { repository: APP.to_owned(), reference: tag.to_owned() });
    log.request(Command::ReportRunning(wire::ReportRunning {
        source: "production".to_owned(),
        by: Some("ann".to_owned()),
        added: running.to_vec(),
        ..Default::default()
    }));

    let gone = [own_tag, other_tag].map(|tag| adopted_item(tag_link(&tag), Change::GoneTag(tag)));
    log.request(Command::Adopt(wire::Adopt { items: gone.to_vec(), ..Default::default() }));
}
