//! Signatures, referrers, tags that look like digests, and scans.

use super::*;

/// Attaches a signature of cosign, a referrer, and the index that lists that referrer.
fn sign(log: &mut Recorder, signed: &Manifest) {
    log.push(APP, &image("signature"), &[&signed.signature_tag()]);
    log.push(APP, &index(&[&referrer("sbom", signed)]), &[&signed.digest_tag()]);
}

pub(super) fn signed_image(log: &mut Recorder) {
    let signed = image("signed");
    log.push(APP, &signed, &["v1"]);
    sign(log, &signed);
    log.delete(APP, &signed);
    log.upgrade();
    log.undelete(APP, &signed);
    log.delete(APP, &signed);
}

pub(super) fn signed_image_without_tag(log: &mut Recorder) {
    log.collect_untagged();
    let signed = image("signed");
    log.push(APP, &signed, &[]);
    sign(log, &signed);
}

/// Both are due in the same sweep, the referrer first.
pub(super) fn referrer_before_its_subject(log: &mut Recorder) {
    log.collect_untagged();
    let subject = image("subject");
    log.push(APP, &referrer("sbom", &subject), &[]);
    log.wait(1);
    log.push(APP, &subject, &[]);
}

/// The subject is kept for a rollback, but is in no queue, because an untagged index lists it.
pub(super) fn referrer_of_replaced_platform(log: &mut Recorder) {
    log.collect_untagged();
    log.set_retention(keep_last());
    let platform = image("platform");
    log.push(APP, &platform, &["latest"]);
    log.push(APP, &image("next"), &["latest"]);
    log.push(APP, &referrer("sbom", &platform), &[]);
    log.wait(1);
    log.push(APP, &index(&[&platform]), &[]);
}

/// Pushes an image to one repository, and its untagged referrer to another.
fn push_subject_elsewhere(log: &mut Recorder) {
    let subject = image("subject");
    log.push(OTHER, &subject, &["v1"]);
    log.push(APP, &referrer("signature", &subject), &[]);
}

pub(super) fn subject_elsewhere_under_retention(log: &mut Recorder) {
    log.set_retention(wire::RetentionRule { untagged_ms: 2 * TICK_MS, ..keep_last() });
    push_subject_elsewhere(log);
    log.collect_for(4);
    log.retire_untagged(APP);
}

pub(super) fn subject_elsewhere_under_collection(log: &mut Recorder) {
    log.collect_untagged();
    push_subject_elsewhere(log);
}

/// A manifest whose only tag is `sha256-<digest>`.
struct DigestTagged {
    manifest: Manifest,
    tag: String,
}

/// Manifests whose tags look like those of referrer lists.
struct DigestTags {
    tagged: Vec<DigestTagged>,
    /// The other images that some of the tags are named after, with their own tags.
    namesakes: Vec<(Manifest, &'static str)>,
}

/// Pushes an image and an index for each of three kinds of tag: named after the manifest itself, after another image of the
/// repository, and after an image that is not there. Also pushes an empty index under its own digest, and a real list of referrers.
fn push_digest_tags(log: &mut Recorder) -> DigestTags {
    let namesakes = vec![(image("first"), "v1"), (image("second"), "v2"), (image("third"), "v3")];
    let after = |namesake: &Manifest, manifest| DigestTagged { tag: namesake.digest_tag(), manifest };
    let after_itself = |manifest: Manifest| DigestTagged { tag: manifest.digest_tag(), manifest };
    let tagged = vec![
        after_itself(image("a")),
        after_itself(index(&[&image("b")])),
        after_itself(index(&[])),
        after(&namesakes[0].0, image("c")),
        after(&namesakes[1].0, index(&[&image("d")])),
        after(&namesakes[2].0, index(&[&referrer("sbom", &namesakes[2].0)])),
        after(&image("absent"), image("e")),
        after(&image("also absent"), index(&[&image("f")])),
    ];

    for (manifest, tag) in &namesakes {
        log.push(APP, manifest, &[tag]);
    }
    for DigestTagged { manifest, tag } in &tagged {
        log.push(APP, manifest, &[tag]);
    }
    DigestTags { tagged, namesakes }
}

pub(super) fn digest_tags_pulled_and_untagged(log: &mut Recorder) {
    log.collect_untagged();
    let DigestTags { tagged, .. } = push_digest_tags(log);
    for DigestTagged { manifest, tag } in &tagged {
        log.pull(APP, manifest);
        log.untag(APP, tag);
        log.undelete_tag(APP, tag);
    }
    log.collect_for(4);
    for DigestTagged { tag, .. } in &tagged {
        log.untag(APP, tag);
    }
}

pub(super) fn digest_tags_deleted(log: &mut Recorder) {
    let DigestTags { tagged, namesakes } = push_digest_tags(log);
    let namesakes = namesakes.iter().map(|(manifest, _)| manifest);
    let all: Vec<&Manifest> = namesakes.chain(tagged.iter().map(|it| &it.manifest)).collect();
    for manifest in &all {
        log.delete(APP, manifest);
        log.undelete(APP, manifest);
    }
    for manifest in &all {
        log.delete(APP, manifest);
    }
}

pub(super) fn digest_tags_under_retention(log: &mut Recorder) {
    log.set_retention(wire::RetentionRule { pulled_ms: 2 * TICK_MS, untagged_ms: 2 * TICK_MS, ..keep_last() });
    let DigestTags { tagged, namesakes } = push_digest_tags(log);
    log.pull(APP, &tagged[0].manifest);
    log.pull(APP, &tagged[1].manifest);

    for (_, tag) in &namesakes {
        log.retire_tag(APP, tag);
    }
    log.undo_last_run();
    for DigestTagged { tag, .. } in &tagged {
        log.retire_tag(APP, tag);
    }
    log.undo_last_run();

    // Restored tags are spared until the policy changes.
    log.set_retention(wire::RetentionRule { untagged_ms: 2 * TICK_MS, ..keep_last() });
    for DigestTagged { tag, .. } in &tagged {
        log.retire_tag(APP, tag);
    }
    log.collect_for(10);
    log.retire_untagged(APP);
}

/// The proposer decides which tags are immutable, and lists the others in its guard. Here it first protects each tag, and then none.
pub(super) fn digest_tags_immutable(log: &mut Recorder) {
    let retention = vec![wire::RetentionRule { set: Some(all_tags()), ..keep_last() }];
    let keep = wire::KeepRules { immutable: vec![all_tags()], retention, undo_ms: UNDO_MS, ..Default::default() };
    log.set_policy(wire::Policy { keep: Some(keep), ..Default::default() });
    let DigestTags { tagged, .. } = push_digest_tags(log);
    let replacement = image("replacement");
    log.push(APP, &replacement, &[]);
    log.upgrade();

    for is_free in [false, true] {
        for DigestTagged { manifest, tag } in &tagged {
            let free = if is_free { vec![tag.clone()] } else { Vec::new() };
            let guard = log.guard(APP).map(|guard| wire::Guard { free, ..guard });

            let moved = wire::PutManifest { guard: guard.clone(), ..log.put_command(APP, &replacement, &[tag]) };
            let moved_back = wire::PutManifest { guard: guard.clone(), ..log.put_command(APP, manifest, &[tag]) };
            let untag =
                wire::DeleteTag { repository: APP.to_owned(), tag: tag.clone(), expect: None, guard: guard.clone() };
            let delete =
                wire::DeleteManifest { repository: APP.to_owned(), digest: manifest.digest(), tags_max: 1, guard };

            // `request` would fail the scene at the first refusal.
            let commands = vec![
                Command::PutManifest(moved),
                Command::DeleteTag(untag),
                Command::PutManifest(moved_back),
                Command::DeleteManifest(delete),
            ];
            log.append(None, commands);
        }
    }
}

pub(super) fn digest_tags_purged(log: &mut Recorder) {
    let DigestTags { tagged, namesakes } = push_digest_tags(log);

    // A purge also erases a deleted tag that is named after its image.
    log.untag(APP, &tagged[3].tag);
    log.upgrade();
    for (manifest, _) in &namesakes {
        log.purge(APP, manifest);
    }
    for DigestTagged { manifest, .. } in &tagged {
        log.purge(APP, manifest);
    }
}

pub(super) fn digest_tags_in_emptied_trash(log: &mut Recorder) {
    let DigestTags { tagged, namesakes } = push_digest_tags(log);
    let namesakes: Vec<&Manifest> = namesakes.iter().map(|(manifest, _)| manifest).collect();
    for manifest in namesakes.iter().copied().chain(tagged.iter().map(|it| &it.manifest)) {
        log.delete(APP, manifest);
    }
    log.empty_trash(APP, &namesakes);
    log.empty_trash(APP, &[]);
}

/// The result of a scan is copied with its image, and follows it into the trash and back.
pub(super) fn scans(log: &mut Recorder) {
    let scanned = image("scanned");
    log.request(Command::RecordScanner(wire::RecordScanner { database_wall: START_WALL }));
    log.push(APP, &scanned, &["v1"]);
    log.request(Command::RecordScan(wire::RecordScan {
        repository_id: log.repository_id(APP),
        digest: scanned.digest(),
        scan: Some(wire::Scan { version: 1, at_wall: START_WALL, database_wall: START_WALL, ..Default::default() }),
        findings: Some(wire::Findings { scope: vec!["**".to_owned()], ..Default::default() }),
        news: String::new(),
    }));
    log.upgrade();

    log.push(OTHER, &scanned, &["v1"]);
    log.delete(APP, &scanned);
    log.undelete(APP, &scanned);
    log.delete(APP, &scanned);
}
