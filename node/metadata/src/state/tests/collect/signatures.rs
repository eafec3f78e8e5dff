//! Signatures that cosign attaches by a tag.

use super::*;
use crate::state::levels;

fn tag_of(image: u8, ending: &str) -> String {
    format!("sha256-{}.{ending}", digest(image).hex())
}

fn tags(scene: &Scene) -> Vec<String> {
    let view = scene.view();
    let id = view.repository(&name(0).parse().unwrap()).unwrap().unwrap().id;
    let listed = view.list_tags(crate::query::Order::Name, id, &[], 9, &|_| true).unwrap();
    listed.into_iter().map(|listed| listed.name).collect()
}

/// Image 1 has the signature 2 and the attestation 3.
fn signed(level: u32) -> Scene {
    let scene = Scene::new();
    scene.run(Command::RaiseFeatureLevel(wire::RaiseFeatureLevel { level }));
    for (manifest, tag) in [(1, "v1".to_owned()), (2, tag_of(1, "sig")), (3, tag_of(1, "att"))] {
        scene.put(manifest, &[], &[], None, &[&tag]);
    }
    scene
}

#[test]
fn signatures_go_and_come_back_with_their_image() {
    let scene = signed(levels::COSIGN_TAGS_FOLLOW_IMAGE.0);
    let all = tags(&scene);
    scene.delete(1);
    assert_eq!(tags(&scene), [""; 0]);
    scene.wait(G - 1);
    scene.sweep(false);
    scene.undelete(1);
    assert_eq!(tags(&scene), all);
    scene.delete(1);
    scene.put(1, &[], &[], None, &["v1"]);
    scene.sweep_long(false);
    assert_eq!(tags(&scene), all);
    scene.delete(1);
    scene.sweep_long(false);
    assert_eq!([2, 3].map(|manifest| scene.has(manifest)), [false; 2]);
    scene.put(1, &[], &[], None, &["v1"]);
    assert_eq!(tags(&scene), ["v1"]);
}

#[test]
fn a_pause_keeps_the_signatures_of_an_image_that_had_not_expired() {
    let scene = signed(levels::ALL_REMOVALS_USE_TRASH.0);
    let all = tags(&scene);
    scene.delete(1);
    scene.wait(G - 1);
    scene.sweep(false);

    scene.set_mode(GcMode::Paused);
    scene.sweep_long(false);
    scene.undelete(1);
    assert_eq!(tags(&scene), all);
}

#[test]
fn an_image_that_expired_just_before_a_pause_returns_separately_from_its_signatures() {
    let scene = signed(levels::ALL_REMOVALS_USE_TRASH.0);
    scene.delete(1);
    scene.wait(G);
    // The pause begins after the review of the signatures, and before the trash is emptied.
    scene.sweep(false);
    scene.set_mode(GcMode::Paused);

    scene.undelete(1);
    assert_eq!(tags(&scene), ["v1"]);

    scene.undelete(2);
    scene.run(Command::UndeleteTag(wire::UndeleteTag { repository: name(0), tag: tag_of(1, "sig") }));
    assert_eq!(tags(&scene), [tag_of(1, "sig"), "v1".to_owned()]);
}

#[test]
fn a_signature_that_was_deleted_or_replaced_does_not_come_back() {
    let scene = signed(levels::COSIGN_TAGS_FOLLOW_IMAGE.0);
    scene.untag(&tag_of(1, "sig"));
    scene.delete(1);
    scene.put(4, &[], &[], None, &[&tag_of(1, "att")]);
    scene.undelete(1);
    assert_eq!(tags(&scene), [tag_of(1, "att"), "v1".to_owned()]);
    scene.sweep_long(false);
    assert_eq!([3, 4].map(|manifest| scene.has(manifest)), [false, true]);
}

#[test]
fn signatures_of_collected_images_go_unless_something_else_holds_them() {
    let scene = signed(levels::COSIGN_TAGS_FOLLOW_IMAGE.0);
    scene.put(3, &[], &[], None, &["kept"]);
    scene.put(4, &[], &[], None, &[&tag_of(9, "sig")]); // of an image in another repository
    scene.untag("v1");
    scene.sweep_long(false);
    assert_eq!(tags(&scene).len(), 4, "an image without a tag keeps its signatures");
    scene.sweep_long(true);
    scene.sweep_long(false);
    assert_eq!(tags(&scene), ["kept".to_owned(), tag_of(9, "sig")]);
    assert_eq!([1, 2, 3, 4].map(|manifest| scene.has(manifest)), [false, false, true, true]);
}

#[test]
fn signatures_stay_while_older_nodes_may_be_members() {
    let scene = signed(levels::COSIGN_TAGS_FOLLOW_IMAGE.0 - 1);
    scene.delete(1);
    assert_eq!(tags(&scene), [tag_of(1, "att"), tag_of(1, "sig")]);
}
